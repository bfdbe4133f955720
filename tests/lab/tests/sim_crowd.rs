//! Clusters of more than 16 members: little idle traffic, and failures are still noticed in time.

use nodewright::Node;
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::machine::{Applied, MachineStopped, StateMachine};
use nodewright::protocol::failure_detector::Suspicion;
use nodewright::protocol::membership::VoterSet;
use nodewright::protocol::replicated_log::ReadStatus;
use nodewright::sim::{NodeIndex, World};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const NODES: usize = 20;
const SECOND: Duration = Duration::from_secs(1);
const T: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize, Default)]
struct Visits(u64);

impl Actor for Visits {
    const NAME: &str = "visits";
    type Message = ();
    type Answer = u64;

    async fn handle(&mut self, (): (), _: &mut ActorContext<Self>) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[derive(Serialize, Deserialize, Default)]
struct Counter<const STEP: u64> {
    count: u64,
}

impl<const STEP: u64> StateMachine for Counter<STEP> {
    const NAME: &str = "counter";
    type Command = ();
    type Output = ();

    fn apply(&mut self, _: Applied, (): ()) {
        self.count += STEP;
    }
}

struct Crowd {
    world: World,
    /// Sorted by id, so the first one gathers the renewals.
    voters: Vec<NodeIndex>,
    learners: Vec<NodeIndex>,
}

impl Crowd {
    /// The first five nodes become the voters.
    fn new(seed: u64, add: impl Fn(usize, &mut Node)) -> Self {
        let mut world = World::new(seed);
        for index in 0..NODES {
            let name = format!("n{index}");
            let mut node = Node::new(&name, 0, NODES);
            add(index, node.has_replicated_log("data"));
            let stack = node.stack().expect("a valid node");
            _ = if index < 5 { world.add_node(&name, stack) } else { world.add_joiner(&name, stack) };
        }
        world.run_for(12 * SECOND);
        let set = world.events::<VoterSet>(NodeIndex(0)).last().expect("a log").2;
        let (mut voters, learners): (Vec<_>, _) =
            world.all().partition(|node| set.seat(world.incarnation(*node).node).is_some());
        voters.sort_by_key(|node| world.incarnation(*node).node);
        Crowd { world, voters, learners }
    }

    fn of_hosts(seed: u64) -> Self {
        Self::new(seed, |_, node| _ = node.has_actors(Actors::new(|_| Visits(0)).durable().shards(60)))
    }

    /// Returns the frames of each node, and the entries, for each second.
    fn rates(&mut self, seconds: u32) -> [u64; 2] {
        let totals = |world: &mut World| {
            [world.counts()["frames"] / NODES as u64, world.call(NodeIndex(0), ReadStatus, T).expect("a log").applied]
        };
        let before = totals(&mut self.world);
        self.world.run_for(seconds * SECOND);
        let after = totals(&mut self.world);
        [0, 1].map(|at| (after[at] - before[at]) / u64::from(seconds))
    }

    fn suspects(&self, node: NodeIndex, peer: NodeIndex) -> bool {
        let events = self.world.events::<Suspicion>(node).map(|(.., event)| event);
        events.filter(|it| it.incarnation == self.world.incarnation(peer)).last().is_some_and(|it| it.suspected)
    }

    fn slow_peers(&mut self, node: NodeIndex) -> usize {
        let row = |peer: NodeIndex| format!("n{} {}", peer.0, self.world.incarnation(peer));
        let rows = Vec::from_iter(self.world.all().map(row));
        let texts = rows.iter().filter_map(|row| self.world.inspect_row(node, "failure_detector", row));
        texts.filter(|text| text.contains("slow heartbeats")).count()
    }

    fn hosts(&mut self) -> String {
        self.world.inspect_row(self.learners[0], "actor.visits", "hosts").expect("a row")
    }
}

#[test]
fn an_idle_crowd_shares_its_renewals_and_beats_slowly() {
    let mut crowd = Crowd::of_hosts(1);
    // Alone, the hosts would renew 16 times a second, and heartbeats would add 50 frames.
    let [frames, entries] = crowd.rates(15);
    assert!(frames < 130 && entries < 9, "{frames} frames, {entries} entries");
    assert_eq!([crowd.learners[0], crowd.voters[0]].map(|node| crowd.slow_peers(node)), [NODES - 6, 0]);
    assert_eq!(crowd.world.all().flat_map(|node| crowd.world.events::<Suspicion>(node)).count(), 0);
    assert_eq!(crowd.hosts(), NODES.to_string());
}

#[test]
fn a_silent_learner_is_suspected_before_its_lease_ends_and_a_single_cut_later() {
    for seed in 0..2 {
        let mut crowd = Crowd::of_hosts(seed);
        let (a, b, silent) = (crowd.learners[0], crowd.learners[1], crowd.learners[2]);
        crowd.world.run_for(2 * SECOND * seed as u32);
        let visits = crowd.world.handle(a).actors::<Visits>();
        let visit = |world: &mut World, count| {
            let calls = Vec::from_iter((0..100).map(|key| visits.ask_async(&key.to_string(), (), T)));
            calls.into_iter().for_each(|call| assert_eq!(world.block_on(call).unwrap(), count));
        };
        crowd.world.pause(silent);
        crowd.world.run_for(3 * SECOND);
        assert!(crowd.world.all().all(|node| node == silent || crowd.suspects(node, silent)), "seed {seed}");
        visit(&mut crowd.world, 1);
        crowd.world.resume(silent);

        crowd.world.block(a, b);
        crowd.world.block(b, a);
        crowd.world.run_for(Duration::from_millis(8500));
        assert!(crowd.suspects(a, b) && crowd.suspects(b, a) && !crowd.suspects(a, silent), "seed {seed}");
        crowd.world.heal();
        crowd.world.run_for(4 * SECOND);
        assert_eq!(crowd.slow_peers(a), NODES - 6, "seed {seed}");
        visit(&mut crowd.world, 2);
    }
}

#[test]
fn no_other_host_loses_its_lease_with_the_voter_that_gathers_the_renewals() {
    for seed in 0..2 {
        let mut crowd = Crowd::of_hosts(seed);
        let (mut fewest, voter) = (NODES, crowd.voters[0]);
        crowd.world.pause(voter);
        for _ in 0..200 {
            crowd.world.run_for(SECOND / 20);
            fewest = fewest.min(crowd.hosts().parse().unwrap());
        }
        assert_eq!(fewest, NODES - 1, "seed {seed}");
    }
}

#[test]
fn a_detector_with_chosen_times_keeps_them() {
    let mut crowd = Crowd::new(1, |index, node| {
        node.has_phi_detector(if index == 5 { 6.0 } else { 8.0 }, Duration::from_millis(200));
    });
    assert_eq!([5, 6].map(|node| crowd.slow_peers(NodeIndex(node))), [0, NODES - 7]);
}

#[test]
fn learners_report_their_state_only_if_it_differs_or_the_voters_lack_the_machine() {
    let count = |crowd: &mut Crowd| {
        let counter = crowd.world.handle(NodeIndex(NODES - 2)).machine::<Counter<1>>();
        crowd.world.block_on(counter.propose_async((), T)).unwrap();
        let applied = |world: &mut World| world.call(NodeIndex(0), ReadStatus, T).unwrap().applied;
        let before = applied(&mut crowd.world);
        crowd.world.run_for(4 * SECOND);
        (applied(&mut crowd.world) - before, crowd.world.events::<MachineStopped>(NodeIndex(NODES - 2)).count())
    };
    let (entries, stops) = count(&mut Crowd::new(1, |_, node| _ = node.has_state_machine(Counter::<1>::default)));
    assert!((6..12).contains(&entries) && stops == 0, "{entries} entries");

    let mut one_differs = Crowd::new(2, |index, node| match index == NODES - 1 {
        true => _ = node.has_state_machine(Counter::<2>::default),
        false => _ = node.has_state_machine(Counter::<1>::default),
    });
    assert!(count(&mut one_differs).1 > 0);

    let mut only_learners = Crowd::new(3, |index, node| {
        if index >= 5 {
            node.has_state_machine(Counter::<1>::default);
        }
    });
    let (entries, stops) = count(&mut only_learners);
    assert!(entries >= 4 && stops == 0, "a check and a majority of reports, but {entries} entries");
}
