//! Tests one delivery guarantee under random faults.
//!
//! Nodes broadcast during a chaos phase. Then the faults stop, crashed nodes restart without their state,
//! and each voter broadcasts once more. In a third of the worlds an observer joins, and half of these observers
//! change their sync source.
//!
//! In a quarter of the uniform worlds, nodes restart in turn without a disk, as fast as they can join,
//! while others are partitioned. This reveals whether acknowledgements count although their sender lost its state.
//!
//! Reliable and uniform worlds end with rare schedules, on average one for 40 calls: see [`episodes`].

mod episodes;

use super::exclusions::{a_majority_remains, is_being_excluded};
use super::stacks::{NAMES, against, chosen, joined, last_words, millis, missing, no_fault, stack_with};
use super::{Goal, PlantedBug, Scenario};
use nodewright::component::ComponentStack;
use nodewright::id::{Incarnation, Kind};
use nodewright::protocol::delivery::{Delivery, Guarantee, Mutant, Order};
use nodewright::protocol::membership;
use nodewright::sim::check::{self, DeliveryHistory, Violation};
use nodewright::sim::{
    EventCounts, FaultClass, FaultPlan, NodeIndex, RecurringFault, RunResult, Setup, SimTrace, SimTraceEvent, World,
};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Returns one scenario for each delivery guarantee.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    Delivery::ALL.into_iter().map(|rung| Box::new(DeliveryScenario { rung }) as Box<dyn Scenario>).collect()
}

struct DeliveryScenario {
    rung: Delivery,
}

const GOALS: [Goal; 9] = [
    Goal { what: "retransmissions", by: &[FaultClass::Loss, FaultClass::Partition] },
    Goal { what: "crashes", by: &[FaultClass::Crash] },
    Goal { what: "crashes between effects", by: &[FaultClass::Crash] },
    Goal { what: "partitions", by: &[FaultClass::Partition] },
    Goal { what: "suspicion", by: &[FaultClass::Crash, FaultClass::Partition, FaultClass::Pause] },
    Goal { what: "frames lost", by: &[FaultClass::Loss] },
    Goal { what: "reconnects", by: &[FaultClass::Cut] },
    Goal { what: "listeners joined", by: &[] },
    Goal { what: "sponsors changed", by: &[] },
];

/// The goals that only an episode reaches.
const EPISODE_GOALS: [Goal; 4] = [
    Goal { what: episodes::BATCH_RETURNED, by: &[FaultClass::Partition] },
    Goal { what: episodes::ALL_AGAINST_ALL, by: &[FaultClass::Partition] },
    Goal { what: episodes::LAST_COPY, by: &[FaultClass::Crash] },
    Goal { what: episodes::CAUSE_LOST, by: &[FaultClass::Crash] },
];
const RELIABLE_GOALS: [Goal; 11] = goals_with(&[EPISODE_GOALS[0], EPISODE_GOALS[3]]);
const UNIFORM_GOALS: [Goal; 11] = goals_with(&[EPISODE_GOALS[1], EPISODE_GOALS[2]]);

const fn goals_with<const N: usize>(more: &[Goal]) -> [Goal; N] {
    let mut goals = [GOALS[0]; N];
    let (common, own) = goals.split_at_mut(GOALS.len());
    common.copy_from_slice(&GOALS);
    own.copy_from_slice(more);
    goals
}

/// The goals that are reachable in a synchronous network.
const SYNCHRONOUS_GOALS: [Goal; 4] = [GOALS[1], GOALS[2], Goal { by: &[FaultClass::Crash], ..GOALS[4] }, GOALS[7]];

/// Returns the mutants that violate this delivery guarantee.
pub(super) const fn planted(rung: Delivery) -> &'static [PlantedBug] {
    match rung {
        Delivery::BestEffort | Delivery::BestEffortFifo => &[SELF_SKIPPED, FIRST_ERROR],
        Delivery::Reliable => &[NO_RELAY, DEDUPE, INCARNATION],
        Delivery::ReliableFifo => &[NO_RELAY, DEDUPE, INCARNATION, ARRIVAL_FIFO],
        Delivery::ReliableCausal => &[NO_RELAY, DEDUPE, INCARNATION, ARRIVAL_CAUSAL, LAMPORT],
        Delivery::Uniform => &[FIRST_COPY, AMNESIAC, DEDUPE, INCARNATION],
        Delivery::UniformFifo => &[FIRST_COPY, AMNESIAC, DEDUPE, INCARNATION, ARRIVAL_FIFO],
        Delivery::UniformCausal => &[FIRST_COPY, AMNESIAC, DEDUPE, INCARNATION, ARRIVAL_CAUSAL, LAMPORT],
        Delivery::UniformAllAck | Delivery::Total => &[],
    }
}

const SELF_SKIPPED: PlantedBug =
    PlantedBug { name: "self-skipped", property: "validity", about: "a broadcast does not reach its own sender" };
const FIRST_ERROR: PlantedBug = PlantedBug {
    name: "first-error-stops",
    property: "validity",
    about: "the loop over the peers stops at the first that is not there",
};
const DEDUPE: PlantedBug =
    PlantedBug { name: "dedupe-dropped", property: "no duplication", about: "every copy is delivered" };
const NO_RELAY: PlantedBug = PlantedBug {
    name: "no-relay-no-pull",
    property: "agreement",
    about: "neither relays nor asks for what is missing",
};
const INCARNATION: PlantedBug = PlantedBug {
    name: "incarnation-forgotten",
    property: "no creation",
    about: "a node's new life is taken for the old one",
};
const FIRST_COPY: PlantedBug =
    PlantedBug { name: "first-copy", property: "uniform agreement", about: "delivers at the first copy" };
const AMNESIAC: PlantedBug = PlantedBug {
    name: "amnesiac-acks",
    property: "uniform agreement",
    about: "a life without memory acknowledges at once, and what earlier lives acknowledged still counts",
};
const ARRIVAL_FIFO: PlantedBug =
    PlantedBug { name: "on-arrival", property: "FIFO order", about: "delivers in the order of arrival" };
const ARRIVAL_CAUSAL: PlantedBug = PlantedBug { property: "causal order", ..ARRIVAL_FIFO };
const LAMPORT: PlantedBug = PlantedBug {
    name: "lamport-for-vectors",
    property: "causal order",
    about: "waits for as many deliveries as the sender had, of whomever",
};

const FEED_END: PlantedBug = PlantedBug {
    name: "feed-end-trusted",
    property: "no duplication",
    about: "an observer forgets what it has received beyond the end that its sync source names",
};
const CAUSE_SKIPPED: PlantedBug = PlantedBug {
    name: "lost-cause-skipped",
    property: "causal order",
    about: "delivers a message whose cause is lost",
};
const SKIPS: PlantedBug = PlantedBug {
    name: "skips-in-silence",
    property: "no gap after meeting",
    about: "skips what one peer has released, although a silent peer keeps it",
};
const OFFERS_AGAIN: PlantedBug = PlantedBug {
    name: "offers-again",
    property: nodewright::base::invariants::WATERMARKS_RISE,
    about: "unstable batches are offered again",
};
const UNCONFIRMED: PlantedBug = PlantedBug {
    name: "votes-end-at-once",
    property: "a majority remains",
    about: "each voter excludes as soon as it has counted a majority of votes",
};
const UNJOINED: PlantedBug = PlantedBug {
    name: "unjoined-witness",
    property: "uniform agreement",
    about: "a restarted voter confirms exclusions before it has joined",
};
const OF_MEMBERSHIP: [(PlantedBug, membership::Mutant); 2] =
    [(UNCONFIRMED, membership::Mutant::VotesEndAtOnce), (UNJOINED, membership::Mutant::UnjoinedWitness)];

/// Which bug a name stands for.
pub(super) fn mutant(planted: Option<&PlantedBug>) -> Option<Mutant> {
    Some(match planted?.name {
        "self-skipped" => Mutant::SkipSelf,
        "first-error-stops" => Mutant::StopAtFirstError,
        "dedupe-dropped" => Mutant::DropDedupe,
        "no-relay-no-pull" => Mutant::NoRelayNoPull,
        "incarnation-forgotten" => Mutant::ForgetIncarnation,
        "first-copy" => Mutant::DeliverFirstCopy,
        "amnesiac-acks" => Mutant::CountAmnesiacAcks,
        "on-arrival" => Mutant::DeliverOnArrival,
        "lamport-for-vectors" => Mutant::LamportForVectors,
        "feed-end-trusted" => Mutant::TrustFeedEnd,
        "lost-cause-skipped" => Mutant::LostCauseSkipped,
        "skips-in-silence" => Mutant::SkipsInSilence,
        "offers-again" => Mutant::OffersAgain,
        _ => return None,
    })
}

/// Returns the scenario name for a delivery guarantee, for example `uniform.all-ack`.
pub(super) fn name(rung: Delivery) -> String {
    rung.name().replace('_', "-")
}

pub(super) fn about(rung: Delivery) -> &'static str {
    match rung.guarantee() {
        Guarantee::BestEffort => "what a correct node broadcasts, every correct node delivers",
        Guarantee::Reliable => "all correct nodes deliver the same, even if the sender crashes half way",
        Guarantee::Uniform => "what anyone delivered, also one that crashed since, every correct node delivers",
        Guarantee::UniformAllAck => "uniform for any number of crashes, under synchrony",
    }
}

impl Scenario for DeliveryScenario {
    fn name(&self) -> String {
        name(self.rung)
    }

    fn about(&self) -> &'static str {
        about(self.rung)
    }

    fn goals(&self) -> &'static [Goal] {
        match self.rung.guarantee() {
            Guarantee::UniformAllAck => &SYNCHRONOUS_GOALS,
            Guarantee::Uniform => &UNIFORM_GOALS,
            Guarantee::Reliable => &RELIABLE_GOALS,
            Guarantee::BestEffort => &GOALS,
        }
    }

    fn reaches(&self, goal: &Goal, setup: &Setup) -> bool {
        goal.applies(setup) && (!EPISODE_GOALS.contains(goal) || episodes::is_possible(self.rung.guarantee(), setup))
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        2..=NAMES.len()
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        // The scenarios `core.*` have no observers and no membership, so they lack these mutants.
        match self.rung {
            Delivery::Reliable => &[NO_RELAY, DEDUPE, INCARNATION, FEED_END, OFFERS_AGAIN, SKIPS],
            Delivery::Uniform => &[FIRST_COPY, AMNESIAC, DEDUPE, INCARNATION, UNCONFIRMED, UNJOINED],
            Delivery::ReliableCausal => &[NO_RELAY, DEDUPE, INCARNATION, ARRIVAL_CAUSAL, LAMPORT, CAUSE_SKIPPED],
            rung => planted(rung),
        }
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut run = DeliveryRun::new(self.rung, setup, planted);
        run.chaos();
        let result = run.settle().and_then(|()| run.judge());
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

struct DeliveryRun<'a> {
    rung: Delivery,
    via: Kind,
    setup: &'a Setup,
    stack: ComponentStack,
    exclude_after: Duration,
    world: World,
    /// The number of the call before which an observer joins, and of the call before which it changes its sync source.
    listens: Option<(usize, Option<usize>)>,
    /// The observer and its sync source.
    observer: Option<(NodeIndex, NodeIndex)>,
    /// The faults of the chaos phase, once for each episode that follows.
    episodes: Vec<FaultPlan>,
    counts: EventCounts,
}

impl<'a> DeliveryRun<'a> {
    fn new(rung: Delivery, setup: &'a Setup, planted: Option<&PlantedBug>) -> Self {
        let mut world = World::with_separate_randomness(setup.seed);
        let mut drawn = world.rng().fork();
        let faults = faults(rung, setup, &mut drawn);
        let exclude_after = millis([500, 1500, 3000][drawn.usize(0..3)]);
        let stack = stack_with(rung, mutant(planted), chosen(&OF_MEMBERSHIP, planted), exclude_after);
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, stack.clone());
        }
        let needs_majority = rung.guarantee() == Guarantee::Uniform;
        world.set_ready_check(move |world, node| {
            joined(world, node, rung) && !(needs_majority && is_being_excluded(world, node))
        });
        let (joins, changes) = (drawn.usize(0..=setup.calls), drawn.usize(0..=setup.calls));
        let listens = (drawn.u32(0..3) == 0).then(|| (joins, drawn.bool().then_some(joins.max(changes))));
        let chances = if episodes::is_possible(rung.guarantee(), setup) { setup.calls.div_ceil(20) } else { 0 };
        let episodes = (0..chances).filter(|_| drawn.bool()).map(|_| faults.clone()).collect();
        world.run_for(millis(100));
        world.set_faults(faults);
        let (via, counts) = (rung.kind(), EventCounts::new());
        DeliveryRun { rung, via, setup, stack, exclude_after, world, listens, observer: None, episodes, counts }
    }

    /// Starts the observer. Returns it with its sync source.
    fn add_observer(&mut self) -> (NodeIndex, NodeIndex) {
        let sync_source = self.any_voter();
        self.counts.insert("listeners joined", 1);
        *self.observer.insert((self.world.add_observer("ear", self.stack.clone(), sync_source), sync_source))
    }

    fn any_voter(&mut self) -> NodeIndex {
        NodeIndex(self.world.rng().usize(0..self.setup.nodes))
    }

    fn chaos(&mut self) {
        let longest = self.setup.chaos(millis(500)).as_nanos() as u64;
        for n in 0..=self.setup.calls {
            if let Some((joins, changes)) = self.listens {
                if n == joins {
                    self.add_observer();
                }
                if let (Some((observer, _)), true) = (self.observer, changes == Some(n)) {
                    let sync_source = self.any_voter();
                    self.world.change_sync_source(observer, sync_source);
                    self.observer = Some((observer, sync_source));
                    self.counts.insert("sponsors changed", 1);
                }
            }
            if n < self.setup.calls {
                let at = self.any_voter();
                self.world.broadcast(at, self.via, format!("m{n}"));
                let pause = Duration::from_nanos(self.world.rng().u64(0..=longest));
                self.world.run_for(pause);
            }
        }
        self.world.heal();
        self.world.restart_all();
        while let Some(faults) = self.episodes.pop() {
            self.episode(&faults);
        }
    }

    /// After the faults have stopped, waits until all nodes have joined and exclusions have ceased.
    /// Then sends the final broadcasts.
    fn settle(&mut self) -> Result<(), Violation> {
        for _ in 0..40 {
            self.world.run_for(millis(500));
            if !self.all_joined() {
                continue;
            }
            self.world.run_for(self.exclude_after + millis(1500));
            if self.all_joined() && self.is_observer_served() {
                last_words(&mut self.world, self.setup.nodes, self.via);
                return Ok(());
            }
        }
        Err(Violation::new("termination", "after all faults stopped, not everyone joins"))
    }

    /// An observer is owed messages from the arrival of its request on. After many losses, its link may pause for seconds
    /// before it sends the request again. A request that never arrives violates the termination.
    fn is_observer_served(&mut self) -> bool {
        let Some((observer, _)) = self.observer else { return true };
        self.world.inspect_row(observer, self.rung.name(), "stream has begun").is_some_and(|row| row == "true")
    }

    fn all_joined(&mut self) -> bool {
        let nodes: Vec<NodeIndex> = self.world.all().collect();
        nodes.into_iter().all(|node| self.world.is_up(node) && joined(&mut self.world, node, self.rung))
    }

    fn judge(&self) -> Result<(), Violation> {
        no_fault(&self.world)?;
        let trace = self.world.trace();
        let told = self.rung.guarantee() != Guarantee::BestEffort;
        let history = DeliveryHistory::of(trace, self.via).reporting(trace, &missing);
        let history = history.listening(self.world.observers(), told);
        judge(self.rung, &history)?;
        if told {
            no_gap_after_meeting(trace, &history)?;
        }
        check::decided_by_majority(trace, &self.world.voters(), &against)?;
        if self.rung.guarantee() == Guarantee::Uniform { a_majority_remains(&self.world) } else { Ok(()) }
    }
}

/// Checks the properties of the delivery guarantee.
pub(super) fn judge(rung: Delivery, history: &DeliveryHistory) -> Result<(), Violation> {
    check::no_creation(history)?;
    check::no_duplication(history)?;
    match rung.order() {
        Order::None => {}
        Order::Fifo | Order::Total => check::fifo_order(history)?,
        Order::Causal => check::causal_order(history)?,
    }
    match rung.guarantee() {
        Guarantee::BestEffort => {}
        Guarantee::Reliable => check::agreement(history)?,
        Guarantee::Uniform | Guarantee::UniformAllAck => check::uniform_agreement(history)?,
    }
    check::validity(history)
}

/// Checks that a voter delivers what another one has broadcast after they had met, if both stay up. A gap is no excuse.
fn no_gap_after_meeting(trace: &SimTrace, history: &DeliveryHistory) -> Result<(), Violation> {
    let mut met = BTreeMap::new();
    for (at, record) in trace.records().iter().enumerate() {
        if let SimTraceEvent::Joined(peer) = record.what {
            met.entry((record.incarnation, peer)).or_insert(at);
        }
    }
    let voters = Vec::from_iter(history.judged().filter(|it| !history.is_observer(*it)));
    for (m, sent) in history.broadcasts.iter().enumerate().filter(|(_, sent)| voters.contains(&sent.origin)) {
        let had_met = |pair| met.get(&pair).is_some_and(|at| *at < sent.at);
        let is_owed = |voter: Incarnation| had_met((voter, sent.origin)) && had_met((sent.origin, voter));
        if let Some(voter) = voters.iter().find(|voter| is_owed(**voter) && !history.delivered(**voter, m)) {
            let (voter, origin) = (history.name(*voter), history.name(sent.origin));
            let text = DeliveryHistory::text(&sent.body);
            return Err(Violation::new(SKIPS.property, format!("{voter} had met {origin}, and skips its '{text}'")));
        }
    }
    Ok(())
}

/// Draws a plan of faults that the delivery guarantee tolerates.
fn faults(rung: Delivery, setup: &Setup, rng: &mut fastrand::Rng) -> FaultPlan {
    let (all_but_one, minority) = (setup.nodes - 1, (setup.nodes - 1) / 2);
    match rung.guarantee() {
        Guarantee::BestEffort | Guarantee::Reliable => setup.draw(rng, all_but_one),
        Guarantee::Uniform => {
            let drawn = setup.draw(rng, minority);
            if rng.u32(0..4) > 0 { drawn } else { setup.faults.allow(rolling(drawn, minority, rng)) }
        }
        // All-ack assumes synchrony: every delay is below the detector's timeout. Crashes last for the whole chaos
        // phase, because a new incarnation must not be the only survivor. It has lost the earlier messages,
        // and no majority is guaranteed to store them.
        Guarantee::UniformAllAck => {
            let drawn = setup.draw(rng, all_but_one);
            let delay = (drawn.delay.0, drawn.delay.1.min(millis(20)));
            let crashes = drawn.crashes.map(|spell| RecurringFault { lasting: Duration::from_secs(100_000), ..spell });
            FaultPlan { delay, loss: 0.0, cuts: None, partitions: None, pauses: None, jumps: None, crashes, ..drawn }
        }
    }
}

/// Returns a plan of rolling restarts without disks: a node crashes as soon as the previous node has rejoined.
fn rolling(drawn: FaultPlan, down_max: usize, rng: &mut fastrand::Rng) -> FaultPlan {
    let often = |every: u64, lasting: u64| Some(RecurringFault { every: millis(every), lasting: millis(lasting) });
    FaultPlan {
        crashes: often(rng.u64(60..300), 100),
        partitions: often(rng.u64(200..1500), 800),
        cuts: None,
        pauses: None,
        jumps: None,
        disk_kept: 0.0,
        down_max,
        ..drawn
    }
}
