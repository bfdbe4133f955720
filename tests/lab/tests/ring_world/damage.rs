//! The scenario `ring` must not blame the ring for a part of which it has destroyed all copies.

use super::RingWorld;
use nodewright::service::ring::member::Config;
use nodewright::sim::NodeIndex;
use nodewright_lab::scenario::ring::damage::Damage;
use std::time::Duration;

/// One of two holders is paused, so it damages its copy only after the call has timed out. Then the world wants to
/// destroy the disk of the other holder.
fn file_survives(trusts_silence: bool, entry: usize) -> bool {
    let mut ring = RingWorld::start(3, &Config { copies: 2, min_part: 1 << 20, ..Config::default() });
    ring.world.run_for(Duration::from_secs(2));
    ring.store(entry, "file", b"precious");
    let holders = Vec::from_iter((0..3).filter(|node| ring.parts(*node) > 0).map(NodeIndex));
    assert_eq!(holders.len(), 2, "{}", ring.text(0, "FILE EXPLAIN file\n"));
    let mut damage = Damage::new(2, holders[0]).trusting_silence(trusts_silence);
    ring.world.pause(holders[0]);
    damage.rot(&mut ring.world);
    ring.world.resume(holders[0]);
    ring.world.run_for(Duration::from_millis(50));
    damage.lose_disk(&mut ring.world, holders[1]);
    ring.world.run_for(Duration::from_secs(30));
    ring.text(holders[0].0, "FILE PULL file\n") == "precious"
}

#[test]
fn a_world_destroys_fewer_copies_than_a_part_has() {
    for entry in 0..3 {
        assert_eq!([false, true].map(|trusts_silence| file_survives(trusts_silence, entry)), [true, false]);
    }
}
