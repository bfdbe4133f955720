//! Files that do not fit.

use super::RingWorld;
use nodewright::id::Kind;
use nodewright::service::ring::member::Config;
use nodewright::sim::{DiskFault, NodeIndex};
use std::time::Duration;

#[test]
fn an_announced_size_that_cannot_fit_does_not_disturb_others() {
    let mut ring = RingWorld::start(3, &Config::default());
    ring.store(0, "first", b"content");
    (0..3).for_each(|node| ring.world.set_disk_space(NodeIndex(node), Some(200 << 20)));
    for node in 0..3 {
        let refused = ring.text(node, &format!("FILE PUSH {} huge\n", 600_u64 << 30));
        assert!(refused.starts_with("ERR FULL the file does not fit"), "{refused}");
        for entry in 0..3 {
            let receipt = ring.push(entry, "small", b"content");
            assert!(receipt.starts_with("STORED ") && receipt.contains(" copies=2 "), "{receipt}");
        }
        let netmap = ring.text(node, "NETMAP GET-ALL\n");
        assert_eq!(netmap.matches("=Alive").count(), 3, "{netmap}");
    }
}

#[test]
fn a_repair_passes_a_node_without_room() {
    for full in 0..4 {
        let repair_after = Duration::from_secs(20);
        let mut ring = RingWorld::start(5, &Config { repair_after: Some(repair_after), ..Config::default() });
        (0..3).for_each(|file| _ = ring.store(0, &format!("file{file}"), &vec![7; 5 << 20]));
        ring.world.set_disk_space(NodeIndex(full), Some(1));
        ring.crash(&[4]);
        ring.world.run_for(5 * repair_after);
        for file in 0..3 {
            let copies = ring.text((full + 1) % 4, &format!("FILE EXPLAIN file{file}\n"));
            assert_eq!(copies.matches(" there ").count(), 10, "{copies}");
        }
    }
}

#[test]
fn a_disk_that_has_failed_a_push_is_left_out_of_the_next_ones() {
    for failing in 0..3 {
        let mut ring = RingWorld::start(3, &Config::default());
        let mut is_stored = |file: usize| {
            ring.world.fail_next_disk(NodeIndex(failing), Kind::of("ring_holder"), DiskFault::Sync);
            ring.push((failing + 1) % 3, &format!("file{file}"), &vec![7; 5 << 20]).starts_with("STORED")
        };
        assert_eq!([0, 1, 2].map(&mut is_stored), [false, true, true]);
    }
}
