//! The nodes of the scenarios. Their timeouts are short, so that runs are quick.

use super::PlantedBug;
use nodewright::component::{ComponentStack, Factory};
use nodewright::id::Kind;
use nodewright::protocol::delivery::{Broadcast, Config, Delivery, Guarantee, Mutant};
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::protocol::membership::{self, Membership};
use nodewright::sim::check::{SETTLED, Violation};
pub use nodewright::sim::recorded::{against, missing};
use nodewright::sim::{NodeIndex, SimTraceEvent, World};
use std::time::Duration;

/// Names of voters.
pub const NAMES: [&str; 9] = ["alpha", "beta", "gamma", "delta", "epsilon", "zeta", "eta", "theta", "iota"];
/// How long a voter suspects a peer before it votes to exclude the peer.
pub const EXCLUDE_AFTER: Duration = Duration::from_millis(3000);

/// Returns a duration of `n` milliseconds.
pub const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Returns the components of a node with this delivery guarantee, a failure detector and membership.
pub fn stack(rung: Delivery, mutant: Option<Mutant>, exclude_after: Duration) -> ComponentStack {
    stack_with(rung, mutant, None, exclude_after)
}

/// Like [`stack`], with a mutant of the membership.
pub fn stack_with(
    rung: Delivery,
    mutant: Option<Mutant>,
    of_membership: Option<membership::Mutant>,
    exclude_after: Duration,
) -> ComponentStack {
    let config = move || Config { absent_after: millis(60_000), ..Config::new(rung) };
    let detector = match rung.guarantee() {
        Guarantee::UniformAllAck => detector::Config::fixed(millis(1000), millis(200)).assuming_synchrony(),
        _ => detector::Config::phi(8.0, millis(200)),
    };
    let broadcast = Factory::new(move || match mutant {
        Some(mutant) => Broadcast::mutant(config(), mutant),
        None => Broadcast::new(config()),
    });
    let members = membership::Config::new(exclude_after);
    let membership = Factory::new(move || match of_membership {
        Some(mutant) => Membership::mutant(members, mutant),
        None => Membership::new(members),
    });
    ComponentStack { factories: vec![Factory::new(move || Detector::new(detector)), membership, broadcast] }
}

/// Whether a node's delivery is up and counts in majorities.
pub fn joined(world: &mut World, node: NodeIndex, rung: Delivery) -> bool {
    match world.inspect_row(node, rung.name(), "joined") {
        Some(row) => row == "yes",
        None => world.is_up(node),
    }
}

/// Opens the blocked link between two nodes just until `node` knows `peer`. Its detector watches only peers that it knows.
pub fn meet_briefly(world: &mut World, node: NodeIndex, peer: NodeIndex) {
    let (from, me, other) = (world.trace().records().len(), world.incarnation(node), world.incarnation(peer));
    world.unblock(node, peer);
    world.unblock(peer, node);
    let met = |world: &World| {
        let mut own = world.trace().records()[from..].iter().filter(|record| record.incarnation == me);
        own.any(|record| matches!(record.what, SimTraceEvent::Joined(it) if it == other))
    };
    world.run_until(met, millis(1000));
    world.block(node, peer);
    world.block(peer, node);
}

/// Marks the trace as settled and lets the first `voters` nodes broadcast once more.
/// Waits up to eight seconds for the deliveries, then another second to reveal duplicates.
pub(super) fn last_words(world: &mut World, voters: usize, via: Kind) {
    world.mark(SETTLED);
    let from = world.trace().records().len();
    for at in (0..voters).map(NodeIndex) {
        world.broadcast(at, via, format!("last of {}", at.0));
    }
    let wanted = voters * world.len();
    for _ in 0..80 {
        world.run_for(millis(100));
        let records = world.trace().records()[from..].iter();
        let last = |body: &[u8]| body.starts_with(b"last");
        let there =
            records.filter(|it| matches!(&it.what, SimTraceEvent::Delivered { body, .. } if last(body))).count();
        if there >= wanted {
            break;
        }
    }
    world.run_for(millis(1000));
}

/// Checks that no component failed, except through the exclusion of its node.
pub(super) fn no_fault(world: &World) -> Result<(), Violation> {
    let faults = world.all().flat_map(|node| world.component_faults(node));
    for (incarnation, fault) in faults {
        if !matches!(fault, nodewright::error::Fault::Excluded(_)) {
            return Err(Violation::new("no fault", format!("{incarnation}: {fault}")));
        }
    }
    Ok(())
}

/// The bug of a component that `planted` stands for, of those in `table`.
pub(super) fn chosen<M: Copy>(table: &[(PlantedBug, M)], planted: Option<&PlantedBug>) -> Option<M> {
    let planted = planted?;
    table.iter().find(|(it, _)| it == planted).map(|(_, mutant)| *mutant)
}
