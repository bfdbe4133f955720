//! Commands that take effect only while a lock is held. The log checks the token, so this works for every machine.

use super::calls::Propose;
use crate::base::codec::{put_head, take_head};
use crate::base::id::Kind;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The channel of fenced commands, from level 2 on. The body has the token, the real channel and the command.
pub(super) const FENCED: Kind = Kind::of("replicated_log.fenced");

/// Identifies one acquisition of a lock. A write with this token is refused once that holder has lost the lock.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct FencingToken {
    key: Bytes,
    number: u64,
}

impl FencingToken {
    pub(crate) fn new(key: Bytes, number: u64) -> Self {
        FencingToken { key, number }
    }

    /// Returns the name of the lock.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns a number that is higher for each later holder of the lock. Systems outside the cluster can compare it.
    pub fn number(&self) -> u64 {
        self.number
    }
}

impl Propose {
    /// Makes the command depend on `token`, if there is one.
    #[must_use]
    pub fn fenced(self, token: Option<&FencingToken>) -> Self {
        let Some(token) = token else { return self };
        let mut command = Vec::new();
        put_head(&mut command, &(token, self.channel));
        command.extend_from_slice(&self.command);
        Propose { channel: FENCED, command: command.into(), key: self.key }
    }
}

/// Returns the token, if any, the channel and the command of an entry's body; `None` if it is malformed.
pub(super) fn unwrap(channel: Kind, body: &[u8]) -> Option<(Option<FencingToken>, Kind, &[u8])> {
    if channel != FENCED {
        return Some((None, channel, body));
    }
    let ((token, channel), at) = take_head(body)?;
    Some((Some(token), channel, &body[at..]))
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_fence: FencingToken);
