//! The component: passes this node's proposals and reads to the log.
//!
//! It also polls the local replica's machines, and proposes the checks and reports with which the replicas compare
//! their states.

use super::digest::Digest;
use super::entry::{Action, Echo, Entry, FIRST_LEVEL, Outcome, encoded, with_tail};
use super::host::MachineHost;
use super::instance::{Instance, MachineTypes};
use super::machine::{Applied, StateMachine};
use super::slot::{Slot, Stop, applied};
use super::{CHANNEL, NAME};
use crate::base::encoding::{from_described, to_whole};
use crate::base::error::{CallError, ErrorKind, Fault, texts};
use crate::base::event::{Event, EventType};
use crate::base::id::{Kind, NodeId};
use crate::base::time::Time;
use crate::component::{
    Answers, AnyAnswer, AnyReply, Call, Context, Crowd, Input, Inspection, Manifest, NetComponent, Proof, Reply,
    RunMode, with_type,
};
use crate::protocol::membership::VoterSet;
use crate::protocol::replicated_log::{self as log, Consistency, FencingToken, IdempotencyKey, RequestKey, Visit};
use bytes::Bytes;
use std::any::type_name_of_val;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// Time between two polls of the machines.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// In a large cluster, a learner leaves the voters this time to begin a check, and to report, before it does so itself.
const VOTERS_FIRST: Duration = Duration::from_millis(400);
const PROVE_EVERY: Duration = Duration::from_secs(1);
const CALL_TIME: Duration = Duration::from_secs(5);
/// A check blocks the log while it encodes the state. So checks are one second apart, plus one more second for each
/// `BYTES_PER_SECOND` bytes of state.
const BYTES_PER_SECOND: u64 = 256 << 10;
/// A check comes earlier after this many bytes of commands, or the size of the state if that is more.
const UNCHECKED_BYTES: u64 = 8 << 20;
/// Maximum size of a first state that the log stores.
const INITIAL_BYTES_MAX: u64 = 64 << 10;
const WARN_EVERY: Duration = Duration::from_secs(600);
const UNDECIDED: &str = "its replicas have different states, and their types seem to differ too. Finish the \
    deployment. If all nodes run the same program, `apply` is not deterministic";

/// A [call](crate::component::Call) that applies a command to the machine `M`. The answer is a [`Committed`].
#[non_exhaustive]
pub struct Propose<M> {
    /// The encoded command and the hashes of its content, or why it cannot be stored.
    pub(super) command: Result<(Vec<u8>, u64, Echo), String>,
    pub(super) key: Option<IdempotencyKey>,
    fence: Option<FencingToken>,
    machine: PhantomData<fn(M)>,
}

impl<M: StateMachine> Propose<M> {
    /// Encodes `command`. The call is refused if the command would not arrive equal.
    pub fn new(command: &M::Command) -> Self {
        // Once it is committed, a command that cannot be decoded would stop the machine.
        let command = to_whole(command).and_then(|bytes| Ok((bytes, Digest::of(command)?.content, Echo::of(command)?)));
        Propose { command, key: None, fence: None, machine: PhantomData }
    }

    /// Applies the command once, even if the call is repeated with this key on any node, for at least 10 minutes.
    #[must_use]
    pub fn key(self, key: IdempotencyKey) -> Self {
        Propose { key: Some(key), ..self }
    }

    /// Applies the command only if the lock of `token` is still held at the command's index.
    #[must_use]
    pub fn fenced(self, token: &FencingToken) -> Self {
        Propose { fence: Some(token.clone()), ..self }
    }
}

/// A command that a majority has synced, and that this node has applied.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Committed<T> {
    /// The command's index and time. For a repeated key, those of the first call.
    pub at: Applied,
    /// The result of [`StateMachine::apply`].
    pub output: T,
}

/// A [call](crate::component::Call) that passes the state of `M` to a closure. The answer is the closure's result.
#[non_exhaustive]
pub struct Read<M, R> {
    consistency: Consistency,
    pub(super) read: Reader<M, R>,
    /// The type name of the closure, which includes the path of the enclosing function. It appears in the warning about
    /// a slow read.
    pub(super) closure: &'static str,
}

type Reader<M, R> = Box<dyn FnOnce(&M, u8) -> R + Send>;

impl<M: StateMachine, R> Read<M, R> {
    /// `read` runs on the thread of the log, so it must be short and must not wait. A closure that takes 100 ms is
    /// named in a warning.
    pub fn new(consistency: Consistency, read: impl FnOnce(&M) -> R + Send + 'static) -> Self {
        Read { consistency, closure: type_name_of_val(&read), read: Box::new(|state, _| read(state)) }
    }

    /// As [`Read::new`]. `read` also gets the cluster level; no later command has a lower [`Applied::level`].
    pub fn with_level(consistency: Consistency, read: impl FnOnce(&M, u8) -> R + Send + 'static) -> Self {
        Read { consistency, closure: type_name_of_val(&read), read: Box::new(read) }
    }
}

/// A [call](crate::component::Call) that returns the cluster's time since 1970, without a write.
///
/// A command proposed now would get this time as its [`Applied::time`], unless the previous command of its machine has
/// a later time. The answer can go back when clocks are corrected. After a start or a pause, the call is refused if no
/// leader is in reach by its deadline.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReadTime {}

/// A [call](crate::component::Call) that returns the id of this node's cluster; 0 while it has none.
///
/// A recovery or restore gives a new id. So it can bind data outside the cluster to one history of the log.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReadCluster {}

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
    /// A check to repeat: it found a difference before this incarnation began, and this program may be the corrected
    /// one. Also the last check before a migration, because nobody has compared the migrated states.
    to_repeat: Option<u64>,
    /// Since when the next check is due.
    due_since: Option<Time>,
    is_proposing: bool,
    is_full: bool,
    /// When the warning [`UNDECIDED`] was last logged.
    warned: Option<Time>,
    /// The last health check that was published, and its time.
    proven: Option<(Proof, Time)>,
    /// The encoded initial state, which each command carries in case it is the machine's first one. Empty once the
    /// machine is known to exist in the log.
    initial: Option<Vec<u8>>,
}

/// The status of one machine, as a poll copies it from the replicated state.
struct PolledMachine {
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
    /// Whether the check is confirmed with this node's digest, so that its report would add nothing.
    is_redundant: bool,
}

impl PolledMachine {
    fn at(name: &'static str, slot: &Slot, me: NodeId) -> Self {
        let (checks, unreported) = (slot.checks(), slot.unreported(me));
        PolledMachine {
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
            is_redundant: unreported.as_ref().is_some_and(|(digest, _)| checks.confirms(digest)),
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
struct PollTimer;

impl From<PollTimer> for Signal {
    fn from(_: PollTimer) -> Self {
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

    fn poll(&self, cx: Cx<'_, '_>) {
        let (me, level) =
            (cx.me().node, if self.has_caught_up { Consistency::Stale } else { Consistency::Linearizable });
        let (visit, result) = Visit::new(CHANNEL, level, move |host: &MachineHost| {
            host.slots().map(|(name, slot)| PolledMachine::at(name, slot, me)).collect::<Vec<_>>()
        });
        cx.call(visit, cx.now() + CALL_TIME, move |answer| {
            then(move |this, cx| {
                if let Ok(machines) = result.take(answer) {
                    machines.into_iter().for_each(|polled| this.handle_poll(polled, cx));
                    this.has_caught_up = true;
                    this.publish_health(cx);
                }
                cx.set_timer(PollTimer, POLL_EVERY);
            })
        });
    }

    fn handle_poll(&mut self, mut polled: PolledMachine, cx: Cx<'_, '_>) {
        let (name, check) = (polled.name, polled.check);
        let watched = self.watched.entry(name).or_default();
        if watched.check.0 != check {
            watched.check = (check, cx.now());
        }
        watched.initial = Some(Vec::new());
        if !self.has_caught_up && (polled.has_diverged || polled.disagrees || polled.is_migrated) {
            watched.to_repeat = Some(check);
        }
        if let Some(stop) = polled.stop.as_mut().filter(|stop| stop.index == check && !polled.sides.is_empty()) {
            stop.why += &describe(&polled.sides, cx);
        }
        // The difference was found before this start. Whether this program differs too is unknown until the check is
        // repeated.
        let is_inherited = |stop: &Stop| stop.is_difference() && watched.to_repeat >= Some(stop.index);
        match (&polled.stop, &watched.stop) {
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
        if polled.is_undecided && watched.warned.is_none_or(|at| cx.now().since(at) >= WARN_EVERY) {
            watched.warned = Some(cx.now());
            ::log::warn!(target: "nodewright::machine", "the state machine '{name}' goes on, but {UNDECIDED}");
        }
        watched.stop.clone_from(&polled.stop);
        watched.is_full = polled.is_full;
        // Learners of a large cluster mostly stay silent. Each entry goes to all members, so the traffic of checks and
        // reports would grow with the square of their number.
        let is_bystander = self.crowd.is_bystander(cx.me().node);
        let is_due = polled.is_check_due(cx.now().since(watched.check.1));
        watched.due_since = is_due.then(|| watched.due_since.unwrap_or(cx.now()));
        let begins = watched.due_since.is_some_and(|since| !is_bystander || cx.now().since(since) >= VOTERS_FIRST);
        let is_early = cx.now().since(watched.check.1) < VOTERS_FIRST;
        let stays_silent = is_bystander && !polled.disagrees && (polled.is_redundant || is_early);
        let report = polled.unreported.take().filter(|_| !stays_silent);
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
        // Ignore the outcome: the next poll shows whether the entry has arrived.
        cx.call(propose, cx.now() + CALL_TIME, move |_| {
            then(move |this, _| this.watched.entry(name).or_default().is_proposing = false)
        });
    }

    /// Publishes the health of each machine for the overview.
    fn publish_health(&mut self, cx: Cx<'_, '_>) {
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
        // Identify the request by its content hash, not by its bytes: a retry has another time, and its hash maps have
        // another order.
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

/// Returns the error for a reused idempotency key. After a deployment has changed the command's type, a retry looks
/// like another request, so the outcome is unknown.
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
        // The machine has stopped, but an earlier attempt with this key may be in its journal. "Not done" would then be
        // wrong, so look the key up.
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
                self.publish_health(cx);
                self.poll(cx);
            }
            Input::Signal(Signal(Step::Timer)) => self.poll(cx),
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
