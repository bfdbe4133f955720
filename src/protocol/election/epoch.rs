//! Epochs, and the fence that rejects commands of earlier leaders.

use crate::base::error::Effect;
use crate::base::id::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;
use thiserror::Error;

/// Identifies a leadership. Ordered by number, then by the leader's id, so two leaders never
/// share an epoch. In safe mode the number alone is unique, because it is a log index.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch {
    /// Rises with every leadership.
    pub number: u64,
    /// The leader's node.
    pub leader: NodeId,
}

/// Epoch numbers at or above this limit are invalid: they leave no room for later epochs.
pub(super) const NUMBER_MAX: u64 = 1 << 60;

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.number, self.leader)
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {self}")
    }
}

/// Rejects commands from the leaders of earlier epochs.
///
/// Each receiver of commands has a fence, and every command carries its leader's epoch.
/// The fence must be as durable as the state that it protects: if that state is on disk,
/// store the fence there too.
///
/// ```
/// use nodewright::{Epoch, Fence};
/// use nodewright::id::NodeId;
///
/// let of = |number| Epoch { number, leader: NodeId(1) };
/// let mut fence = Fence::default();
/// assert!(fence.admit(of(7)).is_ok() && fence.admit(of(7)).is_ok());
/// assert!(fence.admit(of(6)).is_err(), "its leader was deposed");
/// ```
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Fence {
    greatest: Option<Epoch>,
}

impl Fence {
    /// Accepts a command of `epoch`. Afterwards the fence rejects all lower epochs.
    ///
    /// # Errors
    /// A higher epoch was admitted before. The caller must not execute the command.
    pub fn admit(&mut self, epoch: Epoch) -> Result<(), StaleEpoch> {
        match self.greatest {
            Some(greatest) if epoch < greatest => Err(StaleEpoch { epoch, greatest }),
            _ => {
                self.greatest = Some(epoch);
                Ok(())
            }
        }
    }

    /// The highest epoch that was admitted.
    pub fn greatest(&self) -> Option<Epoch> {
        self.greatest
    }
}

/// Error for a command from an earlier leader. The command was not executed.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Error)]
#[error("refused (not done): the leader's epoch {epoch} has ended and {greatest} has begun; ask the new leader")]
pub struct StaleEpoch {
    /// The epoch of the rejected command.
    pub epoch: Epoch,
    /// The highest epoch that the fence has admitted.
    pub greatest: Epoch,
}

impl StaleEpoch {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(fence: Fence);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_refuses_what_is_lower_and_stays_where_it_was() {
        let of = |number, leader| Epoch { number, leader: NodeId(leader) };
        let mut fence = Fence::default();
        assert_eq!(fence.admit(of(2, 1)), Ok(()));
        assert_eq!(fence.admit(of(2, 3)), Ok(()), "a higher id in a number is higher");
        let refused = fence.admit(of(2, 1)).expect_err("lower");
        assert!(refused.to_string().contains("not done"), "{refused}");
        assert_eq!(fence.greatest(), Some(of(2, 3)));
        assert!(fence.admit(of(1, 9)).is_err() && fence.admit(of(3, 1)).is_ok());
    }
}
