//! Tests the verdict on a user's state machine and actors, under faults of programs, disks and clocks.
//!
//! "All is well" must mean that each node serves. After a *Yes*, the node stops and the others restart: what has worked must
//! still work, with all acknowledged data. After the repair, "All is well" must return.

use super::SERVICES_GO_ON;
use super::cluster::running;
use crate::scenario::stacks::{NAMES, millis};
use crate::scenario::{Goal, PlantedBug, Scenario, chaos};
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::machine::{Applied, StateMachine};
use nodewright::map::Transaction;
use nodewright::overview::{Health, MayStop, Overview};
use nodewright::protocol::overview::{ClusterMonitor, Composition, Config, Mutant, ReadOverview};
use nodewright::service::overview_sources;
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, RunResult, Setup, World};
use nodewright::{CallError, Node};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::ops::RangeInclusive;
use std::time::Duration;

const WELL_IS_TRUE: &str = "all is well only if all works";
const TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    static HAS_BUG: Cell<bool> = const { Cell::new(false) };
}

/// Both a machine and an actor. Some nodes run the `FRAGILE` machine.
#[derive(Serialize, Deserialize, Default)]
struct Counter<const FRAGILE: bool>(u64);

impl<const FRAGILE: bool> StateMachine for Counter<FRAGILE> {
    const NAME: &str = "counter";
    type Command = ();
    type Output = u64;

    fn apply(&mut self, _: Applied, (): ()) -> u64 {
        if FRAGILE && HAS_BUG.get() {
            std::panic::resume_unwind(Box::new("a bug"));
        }
        self.0 += 1;
        self.0
    }
}

impl Actor for Counter<false> {
    const NAME: &'static str = "counter";
    type Message = ();
    type Answer = u64;

    async fn handle(&mut self, (): (), _: &mut ActorContext<Self>) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[derive(Clone, Copy, Debug)]
enum Service {
    Machine,
    Actor,
}

const SERVICES: [Service; 2] = [Service::Machine, Service::Actor];

pub(super) struct ServicesScenario;

impl Scenario for ServicesScenario {
    fn name(&self) -> String {
        "overview.services".into()
    }

    fn about(&self) -> &'static str {
        "\"All is well\" and \"may stop\" hold for users' machines and actors, also with faulty disks and clocks"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &[Goal { what: "well", by: &[] }, Goal { what: "yes beside a fault", by: &[] }, Goal { what: "no", by: &[] }]
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &[PlantedBug { name: "proofs-ignored", property: WELL_IS_TRUE, about: "a missing proof counts as good" }]
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        HAS_BUG.set(false);
        let mut world = World::with_separate_randomness(setup.seed);
        let (fragile, hosts) = (world.rng().usize(1..=setup.nodes), world.rng().usize(1..=setup.nodes));
        for (at, name) in NAMES[..setup.nodes].iter().enumerate() {
            let actors = Actors::new(|_| Counter::<false>(0)).durable().shards(2).lease(millis(3000));
            let mut node = Node::new(*name, 0, 5);
            node.has_replicated_log(name).small_snapshots().has_actors(actors.hosts(at + hosts >= setup.nodes));
            match at < fragile {
                true => node.has_state_machine(Counter::<true>::default),
                false => node.has_state_machine(Counter::<false>::default),
            };
            let has = Composition { log: true, mutant: planted.map(|_| Mutant::ProofsIgnored), ..Default::default() };
            let config = Config { sources: overview_sources(&has), has, ..Config::default() };
            world.add_node(name, node.stack().expect("a valid node").with(move || ClusterMonitor::new(config.clone())));
        }
        let mut run = ServicesRun { world, fragile, acknowledged: [0; 2], counts: EventCounts::new() };
        let result = run.becomes_well().and_then(|()| run.inject_faults(setup)).and_then(|()| run.judge());
        let result = result.and_then(|()| run.repair());
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.extend(run.counts);
        outcome
    }
}

struct ServicesRun {
    world: World,
    /// The nodes before this one run the fragile machine.
    fragile: usize,
    /// The last count of each service.
    acknowledged: [u64; 2],
    counts: EventCounts,
}

impl ServicesRun {
    fn any_running(&mut self) -> NodeIndex {
        let nodes = running(&self.world);
        nodes[self.world.rng().usize(..nodes.len())]
    }

    fn overview(&mut self) -> Overview {
        let asker = self.any_running();
        self.world.call(asker, ReadOverview, millis(600)).unwrap_or_default()
    }

    fn count_up(&mut self, service: Service, node: NodeIndex) -> Result<Result<(), CallError>, Violation> {
        let (handle, world) = (self.world.handle(node), &mut self.world);
        let count = match service {
            Service::Actor => world.block_on(handle.actors::<Counter<false>>().ask_async("a", (), TIMEOUT)),
            _ if node.0 < self.fragile => world.block_on(handle.machine::<Counter<true>>().propose_async((), TIMEOUT)),
            _ => world.block_on(handle.machine::<Counter<false>>().propose_async((), TIMEOUT)),
        };
        let last = &mut self.acknowledged[service as usize];
        match count {
            Ok(count) if count <= *last => {
                Err(Violation::new("durability", format!("{service:?}: {count} after {last}")))
            }
            count => Ok(count.map(|count| *last = count)),
        }
    }

    fn works_somewhere(&mut self, service: Service) -> Result<bool, Violation> {
        for node in running(&self.world) {
            if self.count_up(service, node)?.is_ok() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn works_everywhere(&mut self) -> Result<(), Violation> {
        for (node, service) in self.world.all().flat_map(|node| SERVICES.map(|service| (node, service))) {
            let wrong = |error| Violation::new(WELL_IS_TRUE, format!("{service:?} on {}: {error}", NAMES[node.0]));
            self.count_up(service, node)?.map_err(wrong)?;
        }
        Ok(())
    }

    fn becomes_well(&mut self) -> Result<(), Violation> {
        for _ in 0..60 {
            self.world.run_for(millis(1000));
            if self.overview().verdict.health == Health::Well {
                return self.works_everywhere();
            }
        }
        Err(Violation::new("green returns", format!("{:?}", self.overview().verdict)))
    }

    fn inject_faults(&mut self, setup: &Setup) -> Result<(), Violation> {
        let faulty = self.any_running();
        HAS_BUG.set(self.world.rng().u32(..3) == 0);
        match self.world.rng().u32(..5) {
            0 => self.world.set_wall_clock(faulty, 1 << 30, 0.0),
            _ if !setup.faults.has(FaultClass::Crash) => {}
            1 => self.world.set_disk_space(faulty, Some(0)),
            2 => self.world.crash(faulty),
            // A running node would notice the damage only at its next hourly reading.
            3 if self.world.damage_file(faulty) => self.restart(faulty),
            _ => {}
        }
        // No simulated node can measure its disk, so only writes show that it is full.
        let writer = self.world.handle(NodeIndex((faulty.0 + 1) % setup.nodes)).map();
        let _ = self.world.block_on(writer.commit_async(Transaction::default().put("key", vec![1; 20_000]), TIMEOUT));
        self.works_somewhere(Service::Machine)?;
        self.world.run_for(millis(5000));
        Ok(())
    }

    fn restart(&mut self, node: NodeIndex) {
        self.world.crash(node);
        self.world.restart(node, true);
    }

    fn judge(&mut self) -> Result<(), Violation> {
        let worked = [self.works_somewhere(Service::Machine)?, self.works_somewhere(Service::Actor)?];
        // A node that got the earlier commands in a snapshot meets its bug only now.
        self.world.run_for(millis(2000));
        let (overview, node) = (self.overview(), self.any_running());
        let is_well = overview.verdict.health == Health::Well;
        if is_well {
            self.counts.insert("well", 1);
            self.works_everywhere()?;
        }
        if !overview.nodes.iter().any(|row| row.name == NAMES[node.0] && row.stop.answer == MayStop::Yes) {
            self.counts.insert("no", 1);
            return Ok(());
        }
        self.counts.insert(if is_well { "yes" } else { "yes beside a fault" }, 1);
        self.world.crash(node);
        for restarted in [Vec::new(), running(&self.world)] {
            restarted.iter().for_each(|other| self.restart(*other));
            for service in SERVICES.into_iter().filter(|service| worked[*service as usize]) {
                if !self.works_somewhere(service)? {
                    let (name, headline) = (NAMES[node.0], &overview.verdict.headline);
                    let why =
                        format!("{headline} {service:?} fails without {name}, after the restart of {restarted:?}");
                    return Err(Violation::new(SERVICES_GO_ON, why));
                }
            }
        }
        Ok(())
    }

    fn repair(&mut self) -> Result<(), Violation> {
        if HAS_BUG.replace(false) {
            (0..self.fragile).for_each(|node| self.world.crash(NodeIndex(node)));
        }
        for node in self.world.all() {
            self.world.set_disk_space(node, None);
            self.world.set_wall_clock(node, 0, 0.0);
        }
        chaos::end(&mut self.world);
        self.becomes_well()
    }
}
