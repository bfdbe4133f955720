//! Needless chunks that a compaction moves.

use super::{RingWorld, stack};
use nodewright::component::Factory;
use nodewright::service::ring::chunk_store::{self, ChunkStore};
use nodewright::service::ring::member::{Config, Mutant};
use nodewright::sim::World;
use std::time::Duration;

/// How long a needless chunk stays for running downloads.
const WAIT: Duration = Duration::from_secs(30);

/// Deletes a large and then a small file of one pack. The end of the large chunk starts a compaction, which moves the
/// small one during its wait. Returns how much longer the small chunk stays.
fn lag(mutant: Option<Mutant>, seed: u64) -> Duration {
    let mut stack = stack(Config { copies: 1, undo: WAIT, mutant, ..Config::default() });
    stack.factories[3] =
        Factory::new(|| ChunkStore::new(chunk_store::Config { pack_bytes: 40_000, ..Default::default() }));
    let mut ring = RingWorld { world: World::new(seed) };
    ring.world.add_node("alpha", stack);
    ring.store(0, "large", &[1; 20_000]);
    ring.store(0, "small", &[2; 100]);
    for name in ["large", "small"] {
        assert!(ring.text(0, &format!("FILE DELETE {name}\n")).contains("OK"));
        ring.world.run_for(WAIT / 3);
    }
    let [large, small] = [1, 0].map(|left| {
        let deadline = ring.world.now() + 10 * WAIT;
        while ring.parts(0) > left {
            assert!(ring.world.now() < deadline, "garbage stays");
            ring.world.run_for(Duration::from_millis(500));
        }
        ring.world.now()
    });
    small.since(large)
}

#[test]
fn compactions_do_not_keep_garbage() {
    for seed in 0..5 {
        let (right, planted) = (lag(None, seed), lag(Some(Mutant::WaitsAgain), seed));
        assert!(right < WAIT && planted > WAIT, "seed {seed}: {right:?}, and {planted:?} with the mutant");
    }
}
