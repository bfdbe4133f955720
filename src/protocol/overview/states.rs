//! States that a node's page lists by their keys.

use crate::base::error::CallError;
use bytes::Bytes;

/// The actions that a node's page allows on states.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PageAccess {
    /// List the keys and read the states, with the token or the right `read`.
    Read,
    /// Also delete states, with the token or the right `operate`.
    Delete,
}

/// States with keys, for [`Node::shows_states`](crate::Node::shows_states). The page calls the methods on threads that
/// may block, and shows their errors.
pub trait StateSource: Send + Sync + 'static {
    /// Returns the first `limit` keys that begin with `prefix` and follow `after`, in their order.
    ///
    /// # Errors
    /// The keys cannot be read now.
    fn keys(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<Vec<String>, CallError>;

    /// Returns the state of `key` in CBOR, which the page shows as JSON. `None` means that the key has no state.
    ///
    /// # Errors
    /// The state cannot be read now.
    fn state(&self, key: &str) -> Result<Option<Bytes>, CallError>;

    /// Deletes a state, and returns whether there was one. Only [`PageAccess::Delete`] leads to this call.
    ///
    /// # Errors
    /// [`CallError::effect`] tells whether the state may be deleted.
    fn delete(&self, key: &str) -> Result<bool, CallError>;
}
