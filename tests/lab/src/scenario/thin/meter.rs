//! Makes links thin, and judges the bytes that pass them.

use crate::scenario::stacks::millis;
use nodewright::component::Time;
use nodewright::sim::check::Violation;
use nodewright::sim::{FaultPlan, NodeIndex, World};
use std::collections::BTreeMap;
use std::fmt::Display;

/// Bytes on the links for each byte of data.
const FACTOR_MAX: f64 = 1.2;
/// What heartbeats and acknowledgements may take on each link, in bytes per second.
const IDLE_RATE: f64 = 5000.0;

pub(super) fn progress(why: impl Display) -> Violation {
    Violation::new("progress", why.to_string())
}

/// Draws a rate in bytes per second. Low rates are frequent, because they build a queue with fewer bytes.
pub(super) fn draw_rate(world: &mut World) -> u64 {
    1_000_000 * [1, 1, 1, 1, 2, 2, 4, 8][world.rng().usize(..8)]
}

/// Counts bytes from its start on.
pub(super) struct Meter {
    began: Time,
    before: BTreeMap<(NodeIndex, NodeIndex), u64>,
}

impl Meter {
    /// Limits all links of the nodes `thin` to `rate` bytes per second, and draws the delay of all links.
    pub(super) fn start(world: &mut World, thin: &[NodeIndex], rate: u64) -> Self {
        let delay = millis([0, 1, 5, 20][world.rng().usize(..4)]);
        world.set_faults(FaultPlan { delay: (delay, delay + millis(1)), ..FaultPlan::none() });
        let mut before = BTreeMap::new();
        for from in world.all() {
            for to in world.all().filter(|to| *to != from) {
                before.insert((from, to), world.bytes_sent(from, to));
                if thin.contains(&from) || thin.contains(&to) {
                    world.set_bandwidth(from, to, rate);
                }
            }
        }
        Meter { began: world.now(), before }
    }

    /// Checks the bytes that `node` has received, or else all nodes together.
    pub(super) fn judge(&self, world: &mut World, node: Option<NodeIndex>, data_bytes: usize) -> Result<(), Violation> {
        let links = Vec::from_iter(self.before.iter().filter(|((_, to), _)| node.is_none_or(|node| node == *to)));
        let bytes: u64 = links.iter().map(|((from, to), before)| world.bytes_sent(*from, *to) - **before).sum();
        let idle = IDLE_RATE * links.len() as f64 * world.now().since(self.began).as_secs_f64();
        match bytes as f64 <= FACTOR_MAX * data_bytes as f64 + idle {
            true => Ok(()),
            false => {
                Err(Violation::new("sent once", format!("{bytes} bytes were sent for {data_bytes} bytes of data")))
            }
        }
    }
}
