//! The common interface of the detection algorithms.

use crate::base::time::Time;
use std::time::Duration;

/// Decides whether to suspect one incarnation. Reads no clock: the caller passes the time.
pub(super) trait SilenceEstimator: Send {
    /// A heartbeat arrived.
    fn heartbeat(&mut self, at: Time);
    /// Discards the current interval, because it includes a pause of this node or of the peer.
    fn interrupted(&mut self);
    /// Records a false suspicion: data arrived from the suspected peer.
    fn mistaken(&mut self);
    /// Whether a silence of this length is suspicious.
    fn suspects(&self, silence: Duration) -> bool;
    /// Returns a short description of the estimate, for logs and inspection.
    fn explain(&self, silence: Duration) -> String;
}
