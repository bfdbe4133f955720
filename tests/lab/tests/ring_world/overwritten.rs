//! Reads of a file that is replaced meanwhile.

use super::RingWorld;
use nodewright::service::ring::member::{Config, Mutant};
use nodewright::sim::NodeIndex;
use std::time::Duration;

/// Returns the answer to a pull that waits for the only holder of the old content, while the file gets a longer one.
fn pull_across_an_overwrite(mutant: Option<Mutant>) -> String {
    let mut ring = RingWorld::start(3, &Config { copies: 1, min_part: 1 << 20, mutant, ..Config::default() });
    ring.until(0, "FILE LIST - - 1\n", |list| list.ends_with("OK\n"));
    let leader = (0..3).find(|node| ring.log(*node).leads).expect("one leads");
    let (holder, reader) = ((leader + 1) % 3, (leader + 2) % 3);
    // The first push through a node stays on that node.
    ring.store(holder, "file", b"old");
    ring.world.pause(NodeIndex(holder));
    let pull = ring.begin(reader, b"FILE PULL file\n".to_vec());
    ring.world.run_for(Duration::from_millis(50));
    ring.store(leader, "file", b"new and longer");
    ring.end(&pull)
}

#[test]
fn a_read_that_looks_again_reads_as_much_as_was_asked_for() {
    assert_eq!(pull_across_an_overwrite(None), "new and longer");
    assert_eq!(pull_across_an_overwrite(Some(Mutant::OldLength)), "new", "the world misses the case");
}
