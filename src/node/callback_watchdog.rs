//! A watchdog thread that detects stuck callbacks and cleans up when the node stops.

use super::callback_host::NodeState;
use super::running::StartedNode;
use std::sync::Arc;
use std::time::Duration;

/// Interval between two checks.
const EVERY: Duration = Duration::from_secs(1);

/// Starts the watchdog thread. When the node stops, the thread wakes all callers that wait for a receipt or for
/// space in a send window, and drops the user's closures.
pub(super) fn over(node: &Arc<StartedNode>) -> Result<(), String> {
    let (incarnations, shared, name) = (node.handle.incarnations(), node.shared.clone(), node.name.clone());
    let watching = move || {
        let mut reported = 0;
        while !matches!(incarnations.recv_timeout(EVERY), Err(flume::RecvTimeoutError::Disconnected)) {
            look(&shared, &name, &mut reported);
        }
        shared.windows.end();
        shared.leader.show(None, None);
        shared.sender.stopped();
        (shared.drop_closures)();
    };
    let spawned = std::thread::Builder::new().name(format!("nw-{}-watch", node.name)).spawn(watching);
    spawned.map(drop).map_err(|error| {
        node.handle.stop();
        node.shared.sender.stopped();
        (node.shared.drop_closures)();
        format!("no thread could be started: {error}")
    })
}

/// Logs a warning if callbacks are running for too long, once per batch.
fn look(shared: &NodeState, name: &str, reported: &mut u64) {
    let stuck = shared.busy.running_for().filter(|(_, time)| *time >= shared.slow_after);
    if let Some((mark, time)) = stuck.filter(|(mark, _)| mark != reported) {
        *reported = mark;
        log::warn!(
            target: "nodewright::app",
            "{name}: a callback has been running for {time:.1?}; other callbacks wait, heartbeats do not"
        );
    }
}
