//! Waits for a node directly after its start.

use super::error::StartError;
use super::running::Running;
use crate::base::error::Effect;
use crate::runtime::ExitReason;
use thiserror::Error;

/// Lets `node.start().join()` wait for the end of the node in one line.
///
/// ```no_run
/// use nodewright::{Join, Node};
///
/// Node::new("alpha", 8888, 5).start().join().expect("the node runs until it is stopped");
/// ```
pub trait Join {
    /// Waits until the node has ended.
    ///
    /// # Errors
    /// The node did not start, or it ended by a failure.
    fn join(self) -> Result<(), NodeError>;
}

impl Join for Result<Running, StartError> {
    fn join(self) -> Result<(), NodeError> {
        Ok(self?.join()?)
    }
}

impl NodeError {
    /// Returns whether messages and requests of the program took effect.
    pub fn effect(&self) -> Effect {
        match self {
            NodeError::Start(error) => error.effect(),
            NodeError::Ended(_) => Effect::Unknown,
        }
    }
}

/// The reason why a node did not start or did not keep running.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The node started and failed later.
    #[error(transparent)]
    Ended(#[from] ExitReason),
}
