//! "May I stop it?" while the voters change.

use nodewright::overview::MayStop;
use nodewright::protocol::overview::{Mutant, ReadOverview};
use nodewright::protocol::replicated_log::ReadStatus;
use nodewright::sim::{NodeIndex, World};
use nodewright_lab::scenario::overview::cluster;
use nodewright_lab::scenario::stacks::{NAMES, millis};

/// One of four nodes returns with an empty disk. Slow disks keep the log between the old and the new voters.
fn a_yes_stops_writes(seed: u64, mutant: Option<Mutant>) -> bool {
    let mut world = World::with_separate_randomness(seed);
    cluster::start(&mut world, 4, 2, false, mutant);
    let status = |world: &mut World, node| world.call(node, ReadStatus, millis(100)).expect("a status");
    let leader = world.all().find(|node| status(&mut world, *node).leads).expect("a leader");
    let [wiped, stopped] = [1, 2].map(|step| NodeIndex((leader.0 + step) % 4));
    world.set_sync_time(stopped, millis(2000));
    world.crash(wiped);
    world.restart(wiped, false);
    assert!((0..2000).any(|_| {
        world.run_for(millis(10));
        status(&mut world, wiped).voters.len() == 3
    }));
    let overview = world.call(leader, ReadOverview, millis(600)).expect("an overview");
    let row = overview.nodes.iter().find(|row| row.name == NAMES[stopped.0]).expect("a row");
    world.crash(stopped);
    row.stop.answer == MayStop::Yes && !cluster::writes_work(&mut world, 0, 3)
}

#[test]
fn the_old_voters_count_until_a_replaced_disk_has_its_vote() {
    for seed in 0..3 {
        assert!(!a_yes_stops_writes(seed, None), "seed {seed}");
        assert!(a_yes_stops_writes(seed, Some(Mutant::OldVotersIgnored)), "seed {seed}");
    }
}
