//! Durable actors under random faults, while nodes come and go. Each actor is a list that only grows, so its final state
//! is the order in which all calls took effect. Bills, a second type, follow the guide's recipes for effects of a handler.

mod bill;
mod desk;
mod judge;
mod mail;
mod mail_judge;
mod payments;
mod tab;
mod users;

use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use bill::Bill;
use judge::{DURABLE, ENDS, LINEARIZABLE, NOT_EARLY, ONCE, ORDER, PAID_ONCE, TIMERS};
use nodewright::Node;
use nodewright::actor::{Actors, Mutant};
use nodewright::base::invariants;
use nodewright::component::ComponentStack;
use nodewright::protocol::replicated_log::RemoveMember;
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, RunResult, Setup, World};
use payments::Payments;
use std::ops::RangeInclusive;
use std::task::Poll;
use std::time::Duration;
use tab::{KEYS, Order, Tab};
use users::{Awaited, Users};

pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    let mail = |has_database| Box::new(mail::MailScenario { has_database });
    vec![Box::new(ActorsScenario), mail(false), mail(true)]
}

struct ActorsScenario;

const OUTAGES: &[FaultClass] = &[FaultClass::Crash, FaultClass::Partition];
const GOALS: [Goal; 14] = [
    Goal { what: "bills paid", by: &[] },
    Goal { what: "long outages", by: OUTAGES },
    Goal { what: "changes answered", by: &[] },
    Goal { what: "reads answered", by: &[] },
    Goal { what: "relayed", by: &[] },
    Goal { what: "timers fired", by: &[] },
    Goal { what: "panics", by: &[] },
    Goal { what: "keys repeated", by: &[] },
    Goal { what: "joiners", by: &[] },
    Goal { what: "handed over", by: &[] },
    Goal { what: "ousted", by: &[FaultClass::Jump] },
    Goal { what: "unknown outcomes", by: OUTAGES },
    Goal { what: "log_snapshot_installed", by: OUTAGES },
    Goal { what: "all crashed at once", by: &[FaultClass::Crash] },
];

const fn bug(name: &'static str, property: &'static str, about: &'static str) -> PlantedBug {
    PlantedBug { name, property, about }
}

const MUTANTS: [(PlantedBug, Mutant); 13] = [
    (bug("answers-early", DURABLE, "the answer leaves before the state is stored"), Mutant::AnswersEarly),
    (bug("outcomes-forgotten", ONCE, "a new owner handles a repeated call again"), Mutant::OutcomesForgotten),
    (bug("keys-forgotten", ONCE, "a new owner does not know the idempotency keys"), Mutant::KeysForgotten),
    (bug("timers-forgotten", TIMERS, "a new owner does not know the timers"), Mutant::TimersForgotten),
    (bug("resends-reversed", ORDER, "waiting calls leave in the wrong order"), Mutant::ResendsReversed),
    (bug("nobody-watches", ENDS, "the shards of a dead host never move"), Mutant::NobodyWatches),
    (bug("fence-ignored", DURABLE, "a former owner answers what the log has refused"), Mutant::FenceIgnored),
    (bug("reads-trust-lease", LINEARIZABLE, "a former owner answers from its old state"), Mutant::ReadsTrustLease),
    (bug("timers-early", NOT_EARLY, "a timer fires too early after a move"), Mutant::TimersEarly),
    (bug("turns-overlap", invariants::ONE_TURN, "a message for a busy actor starts a turn"), Mutant::TurnsOverlap),
    (bug("timers-unstored", PAID_ONCE, "a timer runs before it is stored"), Mutant::TimersUnstored),
    (bug("failed-timers-dropped", TIMERS, "a failure deletes a timer"), Mutant::FailedTimersDropped),
    (bug("keys-not-held", ONCE, "a key expires while its handler can run again"), Mutant::KeysNotHeld),
];

const PLANTED: [PlantedBug; MUTANTS.len()] = super::bugs_of(&MUTANTS);

const FOUNDERS: usize = 3;
/// How often users act, and look for answers.
const STEP: Duration = millis(10);
const LEASE_MAX_MS: u64 = 2500;

impl Scenario for ActorsScenario {
    fn name(&self) -> String {
        "actors".into()
    }

    fn about(&self) -> &'static str {
        "each durable key is linearizable, no answered change is lost, and every call ends, while nodes come and go"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        FOUNDERS..=7
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn reaches(&self, goal: &Goal, setup: &Setup) -> bool {
        goal.applies(setup) && (goal.what != "joiners" || setup.nodes > FOUNDERS)
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut run = ActorsRun::new(setup, chosen(&MUTANTS, planted));
        run.chaos();
        let result = run.finish().and_then(|lists| judge::judge(run.users.calls(), &lists, &mut run.counts));
        let result = result.and_then(|()| {
            run.payments.outage(&mut run.world, setup, &mut run.counts);
            run.payments.judge(&mut run.world, &mut run.counts)
        });
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

struct ActorsRun<'a> {
    setup: &'a Setup,
    world: World,
    mutant: Option<Mutant>,
    users: Users,
    payments: Payments,
    counts: EventCounts,
    /// The node that hands its shards over.
    leaving: Option<(NodeIndex, Awaited<()>)>,
    /// Nodes that have stopped after a hand-over, and may return.
    away: Vec<NodeIndex>,
    /// Only worlds without jumps of the clocks can tell whether a timer is early.
    has_jumps: bool,
}

impl<'a> ActorsRun<'a> {
    fn new(setup: &'a Setup, mutant: Option<Mutant>) -> Self {
        let (mut world, users, counts) =
            (World::with_separate_randomness(setup.seed), Users::default(), EventCounts::new());
        let has_jumps = setup.faults.has(FaultClass::Jump) && world.rng().u32(0..3) > 0;
        let mut run = ActorsRun {
            setup,
            world,
            mutant,
            users,
            payments: Payments::new(),
            counts,
            leaving: None,
            away: Vec::new(),
            has_jumps,
        };
        for name in &NAMES[..FOUNDERS] {
            let stack = run.stack(name);
            run.world.add_node(name, stack);
        }
        let mut faults = setup.draw(&mut run.world.rng().fork(), 2);
        faults.jumps = faults.jumps.filter(|_| has_jumps);
        run.world.run_for(millis(3000));
        super::chaos::faulty_machine(&mut run.world, setup, FOUNDERS);
        run.world.set_faults(faults);
        run
    }

    /// The nodes of one world differ in their settings.
    fn stack(&mut self, name: &str) -> ComponentStack {
        let rng = self.world.rng();
        let actors = Actors::new(|_| Tab::default()).durable().shards(6).planted(self.mutant);
        let actors = actors.lease(millis(rng.u64(1000..LEASE_MAX_MS))).threads(rng.usize(0..3));
        let actors = actors.rest_after(millis([100, 60_000][rng.usize(0..2)])).live([2, 1000, 1000][rng.usize(0..3)]);
        let mut node = Node::new(name, 0, NAMES.len());
        node.has_replicated_log("data").small_snapshots().has_actors(actors.mailbox([3, 1024][rng.usize(0..2)]));
        let hosts_bills = name == NAMES[payments::HOST.0] || (name == NAMES[1] && rng.bool());
        let bills = Actors::new(|_| Bill::default()).durable().shards(2).lease(millis(2000)).planted(self.mutant);
        node.has_actors(bills.hosts(hosts_bills)).stack().expect("the settings are right")
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_insert(0) += 1;
    }

    fn chaos(&mut self) {
        let steps = (self.setup.chaos(millis(500)).as_millis() / STEP.as_millis()).max(1) as usize * self.setup.calls;
        let mut draw = |count: usize| (0..count).map(|_| self.world.rng().usize(0..steps.max(1))).collect::<Vec<_>>();
        let (joins, leaves, outages, ousts) = (draw(self.setup.nodes - FOUNDERS), draw(3), draw(1), draw(2));
        let has_outage = self.setup.faults.has(FaultClass::Crash) && self.world.rng().u32(0..5) == 0;
        for step in 0..steps {
            joins.iter().filter(|at| **at == step).for_each(|_| self.join());
            if leaves.contains(&step) && self.leaving.is_none() {
                let node = NodeIndex(self.world.rng().usize(..) % self.world.len());
                self.users.remind_all(&self.world, node);
                let handed_over = self.world.handle(node).actors::<Tab>().hand_over_async(millis(3000));
                self.leaving = Some((node, Awaited::new(handed_over)));
            }
            if has_outage && outages.contains(&step) {
                chaos::crash_all(&mut self.world, &mut self.counts);
            }
            if ousts.contains(&step) && self.has_jumps {
                self.oust();
            }
            self.come_and_go();
            self.users.act(&mut self.world, &mut self.counts);
            self.payments.act(&mut self.world);
            self.wait(1);
        }
    }

    fn join(&mut self) {
        let name = NAMES[self.world.len()];
        let stack = self.stack(name);
        self.world.add_joiner(name, stack);
        self.count("joiners");
    }

    /// Takes the shards from a host whose lease is still valid by its own clock, so that only the fence protects them.
    /// The host hears nothing for a moment, and the clock of another node jumps past all leases.
    fn oust(&mut self) {
        let (count, first) = (self.world.len(), self.world.rng().usize(..));
        let (host, hasty) = (NodeIndex(first % count), NodeIndex((first % count + 1) % count));
        let others: Vec<NodeIndex> = self.world.all().filter(|node| *node != host).collect();
        others.iter().for_each(|other| self.world.block(*other, host));
        self.wait(10);
        self.world.advance_clock(hasty, millis(LEASE_MAX_MS + 100));
        let (writer, reader) = if self.world.rng().bool() { (hasty, host) } else { (host, hasty) };
        for _ in 0..self.world.rng().u32(2..6) {
            self.wait(12);
            self.users.write_and_read(&self.world, writer, reader);
        }
        others.iter().for_each(|other| self.world.unblock(*other, host));
        self.count("ousted");
    }

    fn wait(&mut self, steps: usize) {
        for _ in 0..steps {
            self.world.run_for(STEP);
            self.users.collect(&self.world);
        }
    }

    fn come_and_go(&mut self) {
        if let Some((node, handed_over)) = &mut self.leaving
            && let Poll::Ready(outcome) = handed_over.poll()
        {
            let node = *node;
            self.leaving = None;
            if outcome.is_ok() {
                self.count("handed over");
            }
            if node.0 >= FOUNDERS && self.world.rng().bool() {
                let remove = RemoveMember { node: self.world.incarnation(node).node };
                self.world.call_later(NodeIndex(0), remove, millis(3000));
            }
            self.world.stop(node);
            self.away.push(node);
        }
        if self.world.rng().u32(0..100) == 0 {
            self.away.pop().into_iter().for_each(|node| self.world.restart(node, true));
        }
    }

    /// Ends the faults, kills a host for good, and returns the final lists.
    fn finish(&mut self) -> Result<Vec<Vec<u32>>, Violation> {
        if let Some((node, _)) = self.leaving.take() {
            self.world.crash(node);
        }
        chaos::end(&mut self.world);
        for _ in 0..800 {
            self.world.all().for_each(|node| self.world.restart(node, true));
            self.wait(1);
        }
        self.ask_all(Order::List)?;
        self.world.crash(NodeIndex(1));
        self.ask_all(Order::List)?;
        // The timers that were due during the last move.
        self.world.run_for(millis(2000));
        let early_us = self.ask_all(Order::Earliness)?.concat();
        // A wall clock counts as right while it is within 2 s of the others.
        let allowed_us = if super::chaos::has_faulty_machine(self.setup, FOUNDERS) { 2_000_000 } else { 0 };
        if !self.has_jumps && early_us.iter().any(|us| *us > allowed_us) {
            return Err(Violation::new(NOT_EARLY, format!("the keys' timers were early by {early_us:?} us")));
        }
        self.ask_all(Order::List)
    }

    fn ask_all(&mut self, order: Order) -> Result<Vec<Vec<u32>>, Violation> {
        let tabs = self.world.handle(NodeIndex(0)).actors::<Tab>();
        let read = |key: &&str| {
            let mut attempts = (0..20).map(|_| {
                self.world.run_for(millis(50));
                self.world.block_on(tabs.ask_async(key, order, millis(2000)))
            });
            let last = attempts.by_ref().take(19).find(Result::is_ok).or_else(|| attempts.next());
            last.expect("20 attempts").map_err(|error| {
                let state = self.world.inspect(NodeIndex(0));
                Violation::new(ENDS, format!("after all faults stopped, {key:?} gives: {error}; {state:?}"))
            })
        };
        KEYS.iter().map(read).collect()
    }
}
