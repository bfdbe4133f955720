//! The cluster level and the limits, for the user's threads and for clients.

use crate::base::error::CallError;
use crate::node::client::NodeClient;
use crate::node::running::Running;
use crate::protocol::replicated_log::{LevelRequest, LevelStatus, REQUEST};
use std::time::Duration;

/// How long a caller waits for the level. The replica reads it from memory.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Running {
    /// Returns the cluster level, the limits in force, and the versions of the members, as this node knows them.
    ///
    /// # Errors
    /// The node has no replicated log, or is stopping.
    pub fn level_status(&self) -> Result<LevelStatus, CallError> {
        self.call(LevelRequest::Read, READ_TIMEOUT)
    }

    /// Raises the cluster to [`LEVEL_MAX`](crate::map::LEVEL_MAX). All members must be up and run this version.
    /// Versions that do not know that level refuse the directories afterwards. The call is safe to repeat.
    ///
    /// A cluster below level 3 rises to level 3 without this call.
    ///
    /// # Errors
    /// `Refused`: the level is unchanged, and the text names the node in the way. After any other error, the outcome
    /// is unknown.
    pub fn upgrade(&self, timeout: Duration) -> Result<LevelStatus, CallError> {
        self.call(LevelRequest::Raise { accept_limits: false }, timeout)
    }

    /// Sets one of the [`LevelStatus::limits`] on all members, for all later writes. A lower limit deletes no
    /// document and no key.
    ///
    /// ```no_run
    /// # let node = nodewright::Node::new("alpha", 0, 5).has_replicated_log("data").start()?;
    /// node.set_limit("documents.bytes_max", 2 << 30, std::time::Duration::from_secs(10))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// `Refused`: there is no such limit, the value is 0, or [writes wait](LevelStatus::writes_wait). After any
    /// other error, the outcome is unknown, and the call is safe to repeat.
    pub fn set_limit(&self, name: &str, value: u64, timeout: Duration) -> Result<LevelStatus, CallError> {
        self.call(LevelRequest::SetLimit(name.into(), value), timeout)
    }
}

impl NodeClient {
    /// Returns [`Running::level_status`] of the connected node.
    ///
    /// # Errors
    /// As [`NodeClient::send_data`].
    pub fn level_status(&mut self) -> Result<LevelStatus, CallError> {
        self.request_level(&LevelRequest::Read)
    }

    pub(crate) fn request_level(&mut self, request: &LevelRequest) -> Result<LevelStatus, CallError> {
        let answer = self.ask(REQUEST, Vec::new(), &serde_json::to_vec(request).unwrap_or_default())?;
        serde_json::from_slice(&answer).map_err(|error| CallError::Failed(format!("invalid JSON answer: {error}")))
    }
}
