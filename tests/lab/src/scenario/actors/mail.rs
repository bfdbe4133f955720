//! Stored messages and deletions under random faults, with the states in the log or in a database that fails, too.

use super::super::stacks::{NAMES, chosen, millis};
use super::super::{Goal, PlantedBug, Scenario, bugs_of, chaos};
use super::bug;
use super::desk::{DEADLINE, DESKS, Desk, Fate, Note, take_runs};
use super::judge::{DURABLE, ENDS, check};
use super::mail_judge::{DELETED, Ending, Entry, IN_ORDER, IN_TIME, ONE_EFFECT, ONE_KEY, judge};
use nodewright::actor::{Actor, Actors, Mutant, SimulatedDatabase, StatesHome, Store, StoreOrder};
use nodewright::component::Time;
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, RunResult, Setup, World};
use nodewright::{CallError, Node};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const STEP: Duration = millis(20);
const TIMEOUT: Duration = millis(3000);
/// After many losses, a simulated link waits up to 3.2 s before it sends again. A call then waits for its timeout at most.
const LATE_CALLS: Duration = millis(3200).saturating_add(TIMEOUT);
/// The keys that get entries by calls, and are deleted.
pub(super) const SHEETS: usize = 8;

const GOALS: [Goal; 8] = [
    Goal { what: "messages handled", by: &[] },
    Goal { what: "messages run again", by: &[] },
    Goal { what: "messages parked", by: &[] },
    Goal { what: "states deleted", by: &[] },
    Goal { what: "outages of a day", by: &[FaultClass::Crash] },
    Goal { what: "states in the database", by: &[] },
    Goal { what: "database outages", by: &[] },
    Goal { what: "moves to the log", by: &[] },
];

const MUTANTS: [(PlantedBug, Mutant); 6] = [
    (bug("sends-unstored", ONE_EFFECT, "a message leaves before it is stored"), Mutant::SendsUnstored),
    (bug("marks-forgotten", ONE_EFFECT, "a new owner takes a message again"), Mutant::MarksForgotten),
    (bug("failures-overtaken", IN_ORDER, "later messages pass a failed one"), Mutant::FailuresOvertaken),
    (bug("ids-drift", ONE_KEY, "a message gets another id after a move"), Mutant::IdsDrift),
    (bug("late-handlers-store", IN_TIME, "a handler stores after its deadline"), Mutant::LateHandlersStore),
    (bug("deleted-actors-live", DELETED, "a deleted actor stays in the memory"), Mutant::DeletedActorsLive),
];
const DATABASE_MUTANTS: [(PlantedBug, Mutant); 1] =
    [(bug("confirms-unshipped", ENDS, "the log drops states that the database lacks"), Mutant::ConfirmsUnshipped)];

const PLANTED: [PlantedBug; MUTANTS.len()] = bugs_of(&MUTANTS);
const DATABASE_PLANTED: [PlantedBug; DATABASE_MUTANTS.len()] = bugs_of(&DATABASE_MUTANTS);

pub(super) struct MailScenario {
    pub(super) has_database: bool,
}

impl Scenario for MailScenario {
    fn name(&self) -> String {
        if self.has_database { "actors.database" } else { "actors.mail" }.into()
    }

    fn about(&self) -> &'static str {
        match self.has_database {
            true => "as actors.mail, while the states move between the log and a database that fails",
            false => "a stored message has one effect or is parked, in order, and a deleted state never returns",
        }
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        if self.has_database { &GOALS } else { &GOALS[..5] }
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        if self.has_database { &DATABASE_PLANTED } else { &PLANTED }
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        take_runs();
        let mutant = if self.has_database { chosen(&DATABASE_MUTANTS, planted) } else { chosen(&MUTANTS, planted) };
        let mut run = MailRun::new(setup, self.has_database.then(|| SimulatedDatabase::new(setup.seed)), mutant);
        run.chaos();
        let result = run.finish().and_then(|ending| {
            let history = run.history.lock().unwrap_or_else(PoisonError::into_inner);
            judge(&history, &ending, &take_runs(), &mut run.counts)
        });
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

struct MailRun<'a> {
    setup: &'a Setup,
    world: World,
    database: Option<SimulatedDatabase>,
    /// The beginnings and the ends of all calls, in their order.
    history: Arc<Mutex<Vec<Entry>>>,
    calls: u32,
    counts: EventCounts,
}

impl<'a> MailRun<'a> {
    fn new(setup: &'a Setup, database: Option<SimulatedDatabase>, mutant: Option<Mutant>) -> Self {
        let mut world = World::with_separate_randomness(setup.seed);
        for name in &NAMES[..setup.nodes] {
            let (front, back) = (desks::<0>(&mut world, &database, mutant), desks::<1>(&mut world, &database, mutant));
            let mut node = Node::new(*name, 0, setup.nodes);
            node.has_replicated_log("data").small_snapshots();
            node.has_actors(front.sends_to::<Desk<1>>()).has_actors(back.sends_to::<Desk<0>>());
            world.add_node(name, node.stack().expect("the settings are right"));
        }
        let faults = setup.draw(&mut world.rng().fork(), 2);
        world.run_for(millis(2500));
        chaos::faulty_machine(&mut world, setup, setup.nodes);
        world.set_faults(faults);
        MailRun { setup, world, database, history: Arc::default(), calls: 0, counts: EventCounts::new() }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_insert(0) += 1;
    }

    fn chaos(&mut self) {
        let steps = (self.setup.chaos(millis(700)).as_millis() / STEP.as_millis()).max(1) as usize * self.setup.calls;
        let outage = self.world.rng().usize(0..4 * steps.max(1));
        for step in 0..steps {
            if step == outage && self.setup.faults.has(FaultClass::Crash) {
                self.world.all().for_each(|node| self.world.crash(node));
                self.world.all().for_each(|node| self.world.advance_clock(node, Duration::from_secs(86_400)));
                self.world.all().for_each(|node| self.world.restart(node, true));
                self.count("outages of a day");
            }
            let node = NodeIndex(self.world.rng().usize(0..self.setup.nodes));
            self.act(node);
            self.disturb_database(node);
            self.world.run_for(STEP);
        }
    }

    fn act(&mut self, node: NodeIndex) {
        let (front, rng) = (self.world.handle(node).actors::<Desk<0>>(), self.world.rng());
        let (id, from, to, sheet) =
            (self.calls + 1, rng.usize(..DESKS.len()), rng.usize(..DESKS.len()), rng.usize(..SHEETS));
        let fate = match rng.u32(0..24) {
            0 => Fate::FailsOnce,
            1 => Fate::LateOnce,
            2 => Fate::FailsAlways,
            3..9 => Fate::Replies,
            _ => Fate::Plain,
        };
        let ask = |key: &str, note: Note| front.ask_async(key, note, TIMEOUT);
        match rng.u32(0..64) {
            0..16 => self.record(Entry::Sends(id), ask(DESKS[from], Note::Send { id, to, fate })),
            16 => self.record(Entry::SendsInVain(id), ask(DESKS[from], Note::SendAndFail { id, to })),
            17..27 => self.record(Entry::Appends(id, sheet), ask(&sheet.to_string(), Note::Append(id))),
            27..29 => self.record(Entry::Deletes(id, sheet), front.delete_async(&sheet.to_string(), TIMEOUT)),
            _ => {}
        }
    }

    fn record<T>(&mut self, entry: Entry, call: impl Future<Output = Result<T, CallError>> + Send + 'static) {
        self.calls += 1;
        let (history, id) = (self.history.clone(), self.calls);
        let note = move |entry| history.lock().unwrap_or_else(PoisonError::into_inner).push(entry);
        note(entry);
        self.world.spawn(async move { note(Entry::Ended(id, call.await.err().map(|error| error.effect()))) });
    }

    fn disturb_database(&mut self, node: NodeIndex) {
        let Some(database) = self.database.clone() else { return };
        let order = match self.world.rng().u32(0..400) {
            0..2 => {
                database.set_down(true);
                return self.count("database outages");
            }
            2..12 => return database.set_down(false),
            12..15 => StoreOrder::MoveToLog,
            15..23 => StoreOrder::MoveToDatabase,
            23 => StoreOrder::Pause(millis(1500)),
            24 => StoreOrder::Adopt,
            _ => return,
        };
        if order == StoreOrder::MoveToLog {
            self.count("moves to the log");
        }
        let ordered = self.world.handle(node).actors::<Desk<0>>().manage_store_async(order, TIMEOUT);
        self.world.spawn(async move { _ = ordered.await });
    }

    /// Ends the faults, and reads all states once no message waits.
    fn finish(&mut self) -> Result<Ending, Violation> {
        chaos::end(&mut self.world);
        self.database.iter().for_each(|database| database.set_down(false));
        // The states before and after a move can be compared only if no call with an unknown effect is still on its way.
        let quiet_from: Time = self.world.now() + if self.database.is_some() { LATE_CALLS } else { Duration::ZERO };
        let mut ending = None;
        // Each failure of a message holds up its key for a second or two.
        for _ in 0..40 {
            let until: Time = quiet_from.max(self.world.now() + millis(3000));
            while self.world.now() < until {
                self.world.all().for_each(|node| self.world.restart(node, true));
                self.world.run_for(millis(500));
            }
            if ending.insert(self.read()?).is_complete() {
                break;
            }
        }
        let ending = ending.expect("the loop has run");
        if let Some(database) = self.database.clone() {
            self.counts.insert("states in the database", database.states() as u64);
            let front = self.world.handle(NodeIndex(0)).actors::<Desk<0>>();
            let (order, home) = match self.world.rng().bool() {
                true => (StoreOrder::MoveToLog, StatesHome::Log),
                false => (StoreOrder::MoveToDatabase, StatesHome::Database),
            };
            self.patiently("the move", async || {
                let status = front.manage_store_async(order, TIMEOUT).await?;
                let is_done = status.home == home && (home == StatesHome::Log || status.states_in_log == 0);
                if is_done { Ok(()) } else { Err(CallError::Failed(format!("{status:?}"))) }
            })?;
            let moved = self.read()?;
            check(moved == ending, DURABLE, || format!("a move has changed {ending:?} to {moved:?}"))?;
        }
        Ok(ending)
    }

    fn read(&mut self) -> Result<Ending, Violation> {
        let node = self.world.handle(NodeIndex(0));
        let (front, back) = (node.actors::<Desk<0>>(), node.actors::<Desk<1>>());
        self.patiently("reading", async || {
            let mut ending = Ending::default();
            for key in DESKS {
                let Desk { sent, got } = front.state_async(key, TIMEOUT).await?.unwrap_or_default();
                ending.desks[0].push((sent, got));
                let Desk { sent, got } = back.state_async(key, TIMEOUT).await?.unwrap_or_default();
                ending.desks[1].push((sent, got));
            }
            for sheet in 0..SHEETS {
                ending.sheets.push(front.state_async(&sheet.to_string(), TIMEOUT).await?.map(|it| it.got));
            }
            let keys = front.list_async("", None, SHEETS, TIMEOUT).await?;
            ending.listed = keys.iter().filter_map(|key| key.parse().ok()).collect();
            let parked =
                [front.parked_async(None, 1000, TIMEOUT).await?, back.parked_async(None, 1000, TIMEOUT).await?];
            let ids = parked.iter().flatten().map(|it| it.message::<Desk<0>>());
            ending.parked = ids.map(|note| if let Ok(Note::Take { id, .. }) = note { id } else { 0 }).collect();
            Ok(ending)
        })
    }

    fn patiently<T>(&mut self, what: &str, attempt: impl AsyncFn() -> Result<T, CallError>) -> Result<T, Violation> {
        for _ in 0..40 {
            match self.world.block_on(attempt()) {
                Ok(result) => return Ok(result),
                Err(_) => self.world.run_for(millis(500)),
            }
        }
        let last = self.world.block_on(attempt());
        last.map_err(|error| Violation::new(ENDS, format!("after all faults stopped, {what} gives: {error}")))
    }
}

/// The nodes of one world differ in their settings.
fn desks<const TYPE: usize>(
    world: &mut World,
    database: &Option<SimulatedDatabase>,
    mutant: Option<Mutant>,
) -> Actors<Desk<TYPE>>
where
    Desk<TYPE>: Actor,
{
    let (actors, rng) = (Actors::new(|_| Desk::default()).durable().shards(3).planted(mutant), world.rng());
    let actors = actors.deadline(DEADLINE).park_after(2).lease(millis(rng.u64(1000..2000))).threads(rng.usize(0..3));
    let actors = actors.rest_after(millis([100, 60_000][rng.usize(0..2)])).live([3, 1000, 1000][rng.usize(0..3)]);
    match database {
        Some(database) => actors.store(Store::simulated(database)).live_bytes([1, 1 << 20][rng.usize(0..2)]),
        None => actors,
    }
}
