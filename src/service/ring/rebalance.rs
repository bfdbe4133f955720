//! The status of a rebalance, as stored in the catalog. A rebalance evens out the bytes that the nodes hold. The
//! [`member`](super::member) on the log's leader moves the chunks.

use serde::{Deserialize, Serialize};

/// The default rate, in bytes per second.
pub(super) const DEFAULT_RATE: u64 = 32 << 20;

/// The argument of `NODE REBALANCE`: how fast chunks are moved, or a request to stop or to report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RebalanceRate {
    /// The default rate: 32 MiB per second.
    Usual,
    /// This rate, in bytes per second.
    Bytes(u64),
    /// Stops a running rebalance.
    Stop,
    /// Only reports the progress.
    Status,
}

/// The state of a rebalance.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum RebalanceState {
    /// No rebalance was requested.
    #[default]
    None,
    /// Files are being moved.
    Running,
    /// The rebalance has ended by itself: the loads are even, or it has reached its limit of passes.
    Done,
    /// A client stopped the rebalance.
    Stopped,
}

/// A requested rebalance and its progress.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RebalanceStatus {
    /// Whether the rebalance is running or has ended.
    pub state: RebalanceState,
    /// The rate limit, in bytes per second.
    pub rate: u64,
    /// Number of files with a moved part. A file counts once for each extent, and for each pass that moves it.
    pub moved: u64,
    /// Total size of the moved parts, in bytes.
    pub bytes: u64,
    /// Number of extents that the last pass could not move. Clients see it as a number of files.
    pub left: u64,
}

impl RebalanceStatus {
    /// Returns the status after a client's request, or `None` if the request leaves it unchanged.
    pub fn apply_request(&self, rate: RebalanceRate) -> Option<RebalanceStatus> {
        let running = self.state == RebalanceState::Running;
        // A running rebalance continues at the new rate.
        let start = |rate: u64| {
            if running {
                RebalanceStatus { rate, ..self.clone() }
            } else {
                RebalanceStatus { rate, state: RebalanceState::Running, ..RebalanceStatus::default() }
            }
        };
        match rate {
            RebalanceRate::Status => None,
            RebalanceRate::Stop if !running => None,
            RebalanceRate::Stop => Some(RebalanceStatus { state: RebalanceState::Stopped, ..self.clone() }),
            RebalanceRate::Usual => Some(start(DEFAULT_RATE)),
            RebalanceRate::Bytes(bytes) => Some(start(bytes.max(1))),
        }
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(ring_rebalance: RebalanceStatus);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_goes_on_with_what_runs() {
        let running = RebalanceStatus { state: RebalanceState::Running, rate: 5, moved: 3, bytes: 9, left: 1 };
        let faster = running.apply_request(RebalanceRate::Bytes(7));
        assert_eq!(faster, Some(RebalanceStatus { rate: 7, ..running.clone() }));
        let stopped = running.apply_request(RebalanceRate::Stop).expect("it runs");
        assert_eq!((stopped.state, stopped.moved), (RebalanceState::Stopped, 3));
        assert_eq!(stopped.apply_request(RebalanceRate::Stop), None, "nothing is to be stopped");
        let anew = stopped.apply_request(RebalanceRate::Usual).expect("it begins");
        assert_eq!((anew.state, anew.moved, anew.rate), (RebalanceState::Running, 0, DEFAULT_RATE));
        assert_eq!(running.apply_request(RebalanceRate::Status), None);
    }
}
