//! The component: passes this node's proposals and reads to the log, and keeps the checks of its machines going.

use super::calls::{Committed, Propose, Read, ReadCluster, ReadTime};
use super::digest::Digest;
use super::echo::Echo;
use super::entry::{Action, Entry, FIRST_LEVEL, Outcome, encoded, with_tail};
use super::host::MachineHost;
use super::instance::{Instance, MachineTypes};
use super::machine::StateMachine;
use super::slot::{Slot, Stop, applied};
use super::{CHANNEL, NAME};
use crate::base::encoding::from_described;
use crate::base::error::{CallError, ErrorKind, Fault, texts};
use crate::base::event::{Event, EventType};
use crate::base::id::{Kind, NodeId};
use crate::base::time::Time;
use crate::component::{
    Answers, AnyAnswer, AnyReply, Call, Context, Crowd, Input, Inspection, Manifest, NetComponent, Proof, Reply,
    RunMode, with_type,
};
use crate::protocol::membership::VoterSet;
use crate::protocol::replicated_log::{self as log, Consistency, RequestKey, Visit};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time between two looks at the machines.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// In a crowd, a member without a vote gives the voters this time to begin a check, and for their reports.
const VOTERS_FIRST: Duration = Duration::from_millis(400);
const PROVE_EVERY: Duration = Duration::from_secs(1);
const CALL_TIME: Duration = Duration::from_secs(5);
/// A check blocks the log while it encodes the state. So checks are a second apart, plus a second for so many bytes.
const BYTES_PER_SECOND: u64 = 256 << 10;
/// A check comes earlier after so many bytes of commands, or the size of the state if that is more.
const UNCHECKED_BYTES: u64 = 8 << 20;
/// Maximum size of a first state that the log stores.
const INITIAL_BYTES_MAX: u64 = 64 << 10;
const WARN_EVERY: Duration = Duration::from_secs(600);
const UNDECIDED: &str = "its replicas have different states, and their types seem to differ too. Finish the \
    deployment. If all nodes run the same program, `apply` is not deterministic";

/// A state machine refuses proposals and reads on this node. The event is retained, and logged as an error.
///
/// No command is lost: a corrected program continues where the machine has stopped. The log and its other services
/// go on.
///
/// Proposals are refused on all nodes when 64 MiB of commands, plus twice the state, wait for a majority that runs the
/// machine. A node on which the machine has stopped keeps twice that amount, and then disables its replica until it
/// gets the right program.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MachineStopped {
    /// The machine's [`NAME`](StateMachine::NAME).
    pub name: &'static str,
    /// The log index of the command that failed, or at which the replicas were found to differ.
    pub index: u64,
    /// The cause.
    pub why: String,
}

impl Event for MachineStopped {
    const NAME: &'static str = "machine_stopped";
    const RETAINED: bool = true;

    fn retained_key(&self) -> u64 {
        Kind::of(self.name).0.into()
    }
}

/// The component that answers [`Propose`] and [`Read`].
#[non_exhaustive]
pub struct OwnMachines {
    types: MachineTypes,
    majority: u32,
    crowd: Crowd,
    /// Whether this incarnation has seen all that was committed before its start.
    has_caught_up: bool,
    watched: BTreeMap<&'static str, Watched>,
}

/// The last observed status of a machine.
#[derive(Default)]
struct Watched {
    stop: Option<Stop>,
    /// The index of the last check, and when it was first seen.
    check: (u64, Time),
    /// A check that had found a difference before this incarnation began. This program may be the corrected one.
    /// Also the last check before a migration, whose result nobody has compared.
    to_repeat: Option<u64>,
    /// Since when the next check is due.
    due_since: Option<Time>,
    is_proposing: bool,
    is_full: bool,
    /// When the log last got the warning [`UNDECIDED`].
    warned: Option<Time>,
    /// The last proof, and its time.
    proven: Option<(Proof, Time)>,
    /// The first state for the next command. Empty once the machine is known to exist.
    initial: Option<Vec<u8>>,
}

/// A look at one machine.
struct Look {
    name: &'static str,
    stop: Option<Stop>,
    check: u64,
    has_diverged: bool,
    disagrees: bool,
    is_migrated: bool,
    /// The nodes with equal states, if the last check has found a difference.
    sides: Vec<Vec<NodeId>>,
    /// Whether the last check has different states, which different types may explain.
    is_undecided: bool,
    is_confirmed: bool,
    is_full: bool,
    unchecked_bytes: u64,
    state_bytes: u64,
    unreported: Option<(Digest, u64)>,
    /// Whether other reports have already said all that this node has to report.
    is_said: bool,
}

impl Look {
    fn at(name: &'static str, slot: &Slot, me: NodeId) -> Self {
        let (checks, unreported) = (slot.checks(), slot.unreported(me));
        Look {
            name,
            stop: slot.state().err(),
            check: checks.last(),
            has_diverged: checks.diverged().is_some(),
            disagrees: slot.disagrees(),
            is_migrated: slot.is_migrated(),
            sides: if checks.diverged() == Some(checks.last()) { checks.sides() } else { Vec::new() },
            is_undecided: checks.diverged().is_none() && checks.sides().len() > 1,
            is_confirmed: checks.is_confirmed(),
            is_full: checks.is_full(),
            unchecked_bytes: checks.unchecked_bytes(),
            state_bytes: checks.state_bytes(),
            is_said: unreported.as_ref().is_some_and(|(digest, _)| checks.confirms(digest)),
            unreported,
        }
    }

    fn is_check_due(&self, since: Duration) -> bool {
        let is_long = self.is_confirmed && self.unchecked_bytes >= UNCHECKED_BYTES.max(self.state_bytes);
        let is_old = since.as_secs() > self.state_bytes / BYTES_PER_SECOND;
        self.stop.is_none() && self.unchecked_bytes > 0 && (is_long || is_old)
    }
}

/// The component's own inputs.
#[allow(unnameable_types, reason = "only the component itself makes and reads its signals")]
pub struct Signal(Step);

type Cx<'a, 'b> = &'a mut Context<'b, OwnMachines>;
type Continuation = Box<dyn FnOnce(&mut OwnMachines, Cx<'_, '_>) + Send>;

enum Step {
    Timer,
    Run(Continuation),
}

#[derive(Clone, PartialEq)]
struct LookTimer;

impl From<LookTimer> for Signal {
    fn from(_: LookTimer) -> Self {
        Signal(Step::Timer)
    }
}

/// The calls are generic, so their outcomes come back as closures.
fn then(run: impl FnOnce(&mut OwnMachines, Cx<'_, '_>) + Send + 'static) -> Signal {
    Signal(Step::Run(Box::new(run)))
}

impl OwnMachines {
    /// Creates the component.
    pub(crate) fn new(types: MachineTypes) -> Self {
        OwnMachines { types, majority: 0, crowd: Crowd::default(), has_caught_up: false, watched: BTreeMap::new() }
    }

    fn look(&self, cx: Cx<'_, '_>) {
        let (me, level) =
            (cx.me().node, if self.has_caught_up { Consistency::Stale } else { Consistency::Linearizable });
        let (visit, result) = Visit::new(CHANNEL, level, move |host: &MachineHost| {
            host.slots().map(|(name, slot)| Look::at(name, slot, me)).collect::<Vec<_>>()
        });
        cx.call(visit, cx.now() + CALL_TIME, move |answer| {
            then(move |this, cx| {
                if let Ok(looks) = result.take(answer) {
                    looks.into_iter().for_each(|look| this.looked(look, cx));
                    this.has_caught_up = true;
                    this.prove(cx);
                }
                cx.set_timer(LookTimer, LOOK_EVERY);
            })
        });
    }

    fn looked(&mut self, mut look: Look, cx: Cx<'_, '_>) {
        let (name, check) = (look.name, look.check);
        let watched = self.watched.entry(name).or_default();
        if watched.check.0 != check {
            watched.check = (check, cx.now());
        }
        watched.initial = Some(Vec::new());
        if !self.has_caught_up && (look.has_diverged || look.disagrees || look.is_migrated) {
            watched.to_repeat = Some(check);
        }
        if let Some(stop) = look.stop.as_mut().filter(|stop| stop.index == check && !look.sides.is_empty()) {
            stop.why += &describe(&look.sides, cx);
        }
        // An earlier program has differed. Whether this one does too is not known yet.
        let is_inherited = |stop: &Stop| stop.is_difference() && watched.to_repeat >= Some(stop.index);
        match (&look.stop, &watched.stop) {
            (Some(stop), None) if is_inherited(stop) => {
                ::log::warn!(target: "nodewright::machine", "the state machine '{name}' had stopped: comparing again");
            }
            (Some(stop), _) if is_inherited(stop) => {}
            (Some(stop), before) if Some(stop) != before.as_ref() => {
                ::log::error!(target: "nodewright::machine", "{}", stopped(name, stop));
                cx.publish(MachineStopped { name, index: stop.index, why: stop.why.clone() });
            }
            (None, Some(_)) => ::log::info!(target: "nodewright::machine", "the state machine '{name}' runs again"),
            _ => {}
        }
        if look.is_undecided && watched.warned.is_none_or(|at| cx.now().since(at) >= WARN_EVERY) {
            watched.warned = Some(cx.now());
            ::log::warn!(target: "nodewright::machine", "the state machine '{name}' goes on, but {UNDECIDED}");
        }
        watched.stop.clone_from(&look.stop);
        watched.is_full = look.is_full;
        // Each entry goes to all members, so the checks and reports of a whole crowd would grow with its square.
        let is_bystander = self.crowd.is_bystander(cx.me().node);
        let is_due = look.is_check_due(cx.now().since(watched.check.1));
        watched.due_since = is_due.then(|| watched.due_since.unwrap_or(cx.now()));
        let begins = watched.due_since.is_some_and(|since| !is_bystander || cx.now().since(since) >= VOTERS_FIRST);
        let is_early = cx.now().since(watched.check.1) < VOTERS_FIRST;
        let stays_silent = is_bystander && !look.disagrees && (look.is_said || is_early);
        let report = look.unreported.take().filter(|_| !stays_silent);
        let layout = report.as_ref().map(|(digest, _)| digest.layout.clone()).unwrap_or_default();
        let action = match report {
            _ if watched.is_proposing || self.majority == 0 => return,
            Some((digest, bytes)) => Action::Report { check, node: cx.me().node, digest, bytes },
            None if watched.to_repeat == Some(check) || begins => {
                Action::Check { after: check, majority: self.majority }
            }
            None => return,
        };
        watched.is_proposing = true;
        let command = with_tail(&Entry { name, action }, layout.bytes());
        let propose = log::Propose { channel: CHANNEL, command, key: None };
        // The next look shows whether the entry has arrived.
        cx.call(propose, cx.now() + CALL_TIME, move |_| {
            then(move |this, _| this.watched.entry(name).or_default().is_proposing = false)
        });
    }

    /// Tells the overview what the last look has found.
    fn prove(&mut self, cx: Cx<'_, '_>) {
        for name in self.types.keys() {
            let (watched, service) = (self.watched.entry(name).or_default(), format!("state machine '{name}'"));
            let proof = match &watched.stop {
                _ if !self.has_caught_up => Proof::pending(&service),
                Some(stop) => {
                    let next_step = "Its commands are kept: restart the node with a corrected program.";
                    Proof::fails(&service, &format!("it {stop}"), next_step)
                }
                None if watched.is_full => {
                    Proof::fails(&service, "no majority of the voters runs it", "Add it to the other nodes.")
                }
                None => Proof::works(&service),
            };
            if watched.proven.as_ref().is_none_or(|(last, at)| *last != proof || cx.now().since(*at) >= PROVE_EVERY) {
                watched.proven = Some((proof.clone(), cx.now()));
                cx.publish(proof);
            }
        }
    }

    fn requires<M: StateMachine>(&self) -> Result<(), CallError> {
        const ADD: &str = ".has_state_machine(..)";
        Err(CallError::Refused(match self.types.get(M::NAME) {
            Some(kind) if kind.is::<M>() => return Ok(()),
            Some(_) => format!("this node runs another type under the name '{}': add it with {ADD}", M::NAME),
            None => texts::not_composed(format_args!("state machine '{}'", M::NAME), ADD),
        }))
    }

    fn proposal<M: StateMachine>(&mut self, call: Propose<M>) -> Result<(log::ProposeDated, Echo), CallError> {
        self.requires::<M>()?;
        let (body, content, echo) =
            call.command.map_err(|why| CallError::Refused(texts::unencodable_command(M::NAME, why)))?;
        // A repeated call has another time, and its hash maps have another order.
        let key = call.key.map(|key| RequestKey::new(key, &encoded(&(M::NAME, content))));
        let first_state =
            || self.types.get(M::NAME).map(|kind| kind.initial_bytes(INITIAL_BYTES_MAX)).unwrap_or_default();
        let initial = self.watched.entry(M::NAME).or_default().initial.get_or_insert_with(first_state);
        let (bytes, initial) = ((body.len() + initial.len()) as u64, initial.clone());
        let make = Arc::new(move |time_ms: u64| {
            let action = Action::Command { time_ms, body: &body, initial: &initial };
            let command = with_tail(&Entry { name: M::NAME, action }, if key.is_some() { echo.bytes() } else { &[] });
            log::Propose { channel: CHANNEL, command, key }.fenced(call.fence.as_ref())
        });
        Ok((log::ProposeDated { bytes, make }, echo))
    }
}

/// Names the nodes that agree with each other.
fn describe(sides: &[Vec<NodeId>], cx: &Context<'_, OwnMachines>) -> String {
    let name = |node: &NodeId| match cx.members().get(*node) {
        Some(peer) => peer.name.to_string(),
        None if *node == cx.me().node => "this node".into(),
        None => node.to_string(),
    };
    let sides: Vec<String> = sides.iter().map(|side| side.iter().map(name).collect::<Vec<_>>().join(" and ")).collect();
    format!(
        " ({}; if one program on all nodes does not help, move aside the directories of the minority)",
        sides.join(" against ")
    )
}

fn stopped(name: &str, stop: &Stop) -> String {
    format!("the state machine '{name}' {stop}. Its commands are kept: restart the node with a corrected program")
}

fn commit<M: StateMachine>(propose: log::ProposeDated, echo: Echo, reply: Reply<Propose<M>>, cx: Cx<'_, '_>) {
    cx.call(propose, reply.deadline(), move |done| {
        let done = done.map_err(|error| match error {
            error if error.kind() == ErrorKind::KeyReused => reused_key(),
            error => error,
        });
        then(move |_, cx| reply.send(done.and_then(|done| committed::<M>(done.index, &done.reply, echo)), cx))
    });
}

/// After a deployment has changed the command's type, a repeated call looks like another one. So the outcome is unknown.
fn reused_key() -> CallError {
    CallError::Failed(texts::MACHINE_KEY_REUSED.into())
}

fn committed<M: StateMachine>(index: u64, reply: &[u8], echo: Echo) -> Result<Committed<M::Output>, CallError> {
    let name = M::NAME;
    let done = |level, time_ms, output: Result<Bytes, String>| match output.and_then(|bytes| from_described(&bytes)) {
        Ok(output) => Ok(Committed { at: applied(index, level, time_ms), output }),
        Err(why) => Err(CallError::Failed(format!("'{name}' has applied the command, but its output is lost: {why}"))),
    };
    let decoded = postcard::take_from_bytes::<Outcome>(reply);
    if decoded.as_ref().is_ok_and(|(_, echoed)| echo.contradicts(echoed)) {
        return Err(reused_key());
    }
    match decoded.map(|(outcome, _)| outcome) {
        Ok(Outcome::Done { time_ms, output }) => done(FIRST_LEVEL, time_ms, output),
        Ok(Outcome::DoneAt { level, time_ms, output }) => done(level, time_ms, output),
        Ok(Outcome::Kept(why)) => Err(CallError::Failed(format!(
            "the state machine '{name}' {why}. The command is kept at index {index}, and a corrected program applies it"
        ))),
        Ok(Outcome::Refused(why)) => Err(CallError::Refused(format!("the state machine '{name}': {why}"))),
        Err(_) => Err(CallError::Failed(format!("the reply of '{name}' cannot be decoded"))),
    }
}

impl<M: StateMachine> Call for Propose<M> {
    type To = OwnMachines;
    type Reply = Committed<M::Output>;
    type Error = CallError;
}

impl<M: StateMachine> Answers<Propose<M>> for OwnMachines {
    fn answer(&mut self, call: Propose<M>, reply: Reply<Propose<M>>, cx: Cx<'_, '_>) {
        let reply = reply.limited(call.key.map(|_| cx.now() + log::KEYED_TIMEOUT_MAX));
        let key = call.key;
        let (propose, echo) = match self.proposal(call) {
            Ok(proposal) => proposal,
            Err(error) => return reply.send(Err(error), cx),
        };
        let Some(stop) = self.watched.get(M::NAME).and_then(|watched| watched.stop.as_ref()) else {
            return commit(propose, echo, reply, cx);
        };
        let refusal = CallError::Refused(stopped(M::NAME, stop));
        let Some(key) = key else { return reply.send(Err(refusal), cx) };
        // The first attempt may be among the kept commands. "Not done" would be wrong then.
        cx.call(log::ReadOutcome { key }, reply.deadline(), move |found| {
            then(move |_, cx| match found {
                // Only a proposal shows whether the key was used for this command. It is not applied again.
                Ok(found) if !found.reply.is_empty() => commit(propose, echo, reply, cx),
                found => reply.send(found.and(Err(refusal)), cx),
            })
        });
    }
}

impl<M: StateMachine, R: Send + 'static> Call for Read<M, R> {
    type To = OwnMachines;
    type Reply = R;
    type Error = CallError;
}

impl<M: StateMachine, R: Send + 'static> Answers<Read<M, R>> for OwnMachines {
    fn answer(&mut self, Read { consistency, read, closure }: Read<M, R>, reply: Reply<Read<M, R>>, cx: Cx<'_, '_>) {
        if let Err(error) = self.requires::<M>() {
            return reply.send(Err(error), cx);
        }
        let read: AnyReader =
            Box::new(move |state, level| Some(AnyAnswer::new::<Read<M, R>>(read(with_type(state)?, level))));
        read_machine(M::NAME, consistency, (read, closure), reply.erased(), cx);
    }
}

/// Returns the answer to a [`Read`], or `None` for a state of another type.
type AnyReader = Box<dyn FnOnce(&dyn Instance, u8) -> Option<AnyAnswer> + Send>;

fn read_machine(
    name: &'static str,
    consistency: Consistency,
    (read, closure): (AnyReader, &'static str),
    reply: AnyReply,
    cx: Cx<'_, '_>,
) {
    let (visit, result) = Visit::new(CHANNEL, consistency, move |host: &MachineHost| host.read(name, read));
    cx.call(visit.of_closure(closure), reply.deadline(), move |answer| {
        let refused = move |why| CallError::Refused(format!("the state machine '{name}': {why}"));
        then(move |_, cx| reply.send(result.take(answer).and_then(|read| read.map_err(refused)), cx))
    });
}

impl Call for ReadTime {
    type To = OwnMachines;
    type Reply = Duration;
    type Error = CallError;
}

impl Answers<ReadTime> for OwnMachines {
    fn answer(&mut self, _: ReadTime, reply: Reply<ReadTime>, cx: Cx<'_, '_>) {
        cx.call(log::ReadDate, reply.deadline(), move |date| {
            then(move |_, cx| reply.send(date.map(Duration::from_millis), cx))
        });
    }
}

impl Call for ReadCluster {
    type To = OwnMachines;
    type Reply = u64;
    type Error = CallError;
}

impl Answers<ReadCluster> for OwnMachines {
    fn answer(&mut self, _: ReadCluster, reply: Reply<ReadCluster>, cx: Cx<'_, '_>) {
        cx.call(log::ReadStatus, reply.deadline(), move |status| {
            then(move |_, cx| reply.send(status.map(|it| it.group), cx))
        });
    }
}

impl NetComponent for OwnMachines {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec!["replicated_log"],
            subscribes: vec![EventType::of::<VoterSet>(), EventType::of::<Crowd>()],
            run_mode: RunMode::Inline,
            guarantee: "all replicas apply the same commands in the same order; as durable as the log; a machine that \
                        panics or differs stops alone, and loses no command",
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => {
                self.prove(cx);
                self.look(cx);
            }
            Input::Signal(Signal(Step::Timer)) => self.look(cx),
            Input::Signal(Signal(Step::Run(run))) => run(self, cx),
            Input::Event(event) => {
                if let Some(voters) = event.get::<VoterSet>() {
                    self.majority = voters.seats.len() as u32 / 2 + 1;
                } else if let Some(crowd) = event.get() {
                    self.crowd.clone_from(crowd);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        for name in self.types.keys() {
            let stop = self.watched.get(name).and_then(|watched| watched.stop.as_ref());
            into.row(*name, stop.map_or("runs".to_string(), Stop::to_string));
        }
    }
}
