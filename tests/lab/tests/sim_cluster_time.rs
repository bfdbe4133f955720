//! Wrong wall clocks, and the time that the cluster takes from them.

use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::replicated_log::{Config, LevelRequest, ReadDate, ReplicatedLog};
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const DAY: i64 = 86_400_000;
/// Leaves room for clocks that are behind.
const TODAY: i64 = 1000 * DAY;

fn cluster(seed: u64, voters: usize) -> World {
    let mut world = World::new(seed);
    for name in &["a", "b", "c", "d", "e"][..voters] {
        let log = Factory::new(|| ReplicatedLog::new(Config::default()));
        let node = world.add_node(name, ComponentStack { factories: vec![log] });
        world.set_wall_clock(node, TODAY, 0.0);
    }
    world.run_for(4 * SECOND);
    world
}

/// Reads the date on each running node, from now on for six seconds.
#[track_caller]
fn all_show(world: &mut World, today: i64) {
    for _ in 0..20 {
        for node in Vec::from_iter(world.all().filter(|node| world.is_up(*node))) {
            let date = world.call(node, ReadDate, 10 * SECOND).expect("a date") as i64;
            let error = date - today - (world.now().0 / 1_000_000) as i64;
            assert!(error.abs() < 2100, "{node:?} is off by {error} ms");
        }
        world.run_for(SECOND / 3);
    }
}

fn restart(world: &mut World, node: NodeIndex) {
    world.crash(node);
    world.restart(node, true);
}

#[test]
fn a_wrong_clock_moves_no_date_and_is_named() {
    for (seed, (error, drift)) in (0..).zip([(40 * DAY, 0.0), (-40 * DAY, 0.0), (0, 0.5), (0, -0.5)].repeat(3)) {
        let (mut world, wrong) = (cluster(seed, 3), NodeIndex(seed as usize % 3));
        world.set_wall_clock(wrong, TODAY + error, drift);
        all_show(&mut world, TODAY);
        world.all().for_each(|node| restart(&mut world, node));
        all_show(&mut world, TODAY);
        for node in world.all() {
            assert_eq!(world.call(node, LevelRequest::Read, SECOND).unwrap().wrong_clock.is_some(), node == wrong);
        }
        // One clock stands against one, and only the other node remembers the date.
        world.crash(NodeIndex((wrong.0 + 1) % 3));
        for node in [wrong, NodeIndex((wrong.0 + 2) % 3)] {
            restart(&mut world, node);
            all_show(&mut world, TODAY);
        }
    }
}

#[test]
fn a_stopwatch_that_jumps_with_its_wall_clock_moves_no_date() {
    for seed in 0..5 {
        let mut world = cluster(seed, 5);
        (0..2).for_each(|more| world.advance_clock(NodeIndex((seed as usize + more) % 5), 7200 * SECOND));
        all_show(&mut world, TODAY);
    }
}

#[test]
fn the_date_follows_a_majority_after_a_suspend_and_an_outage() {
    for voters in 1..=5 {
        let mut world = cluster(voters as u64, voters);
        world.all().for_each(|node| world.set_wall_clock(node, TODAY + DAY, 0.0));
        all_show(&mut world, TODAY + DAY);
        world.all().take(voters / 2 + 1).for_each(|node| world.set_wall_clock(node, TODAY + 7 * DAY, 0.0));
        world.all().for_each(|node| restart(&mut world, node));
        all_show(&mut world, TODAY + 7 * DAY);
    }
}

#[test]
fn a_node_that_reaches_no_voter_has_no_date() {
    let mut world = cluster(0, 3);
    world.partition(&[NodeIndex(0)]);
    restart(&mut world, NodeIndex(0));
    assert!(world.call(NodeIndex(0), ReadDate, 5 * SECOND).unwrap_err().to_string().contains("majority"));
}

#[test]
fn a_clock_that_was_reset_sets_no_date_although_no_other_majority_has_started() {
    const LATER: i64 = 21_000 * DAY;
    for (seed, voters) in (0..).zip([2, 3].repeat(3)) {
        let (mut world, reset) = (cluster(seed, voters), NodeIndex(seed as usize / 2 % 2));
        world.all().for_each(|node| world.crash(node));
        for node in [0, 1].map(NodeIndex) {
            world.set_wall_clock(node, if node == reset { 0 } else { LATER }, 0.0);
            world.restart(node, true);
        }
        all_show(&mut world, LATER);
        assert!(world.call(reset, LevelRequest::Read, SECOND).unwrap().wrong_clock.is_some());
    }
}
