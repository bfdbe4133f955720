//! Applies each command once, as the client sessions of Raft do.
//!
//! A session belongs to one run of a peer, not to its profile. So copies of a profile do not disturb each other. A peer has
//! one command in flight, and repeats that command until the answer arrives.

use crate::service::sharing::error::Refusal;
use serde::{Deserialize, Serialize};

const SESSIONS_MAX: usize = 32;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PeerSession {
    /// The log index at which the session began. So a forgotten session never returns.
    id: u64,
    run: u128,
    pub(super) last_number: u64,
    pub(super) last_outcome: Result<(), Refusal>,
}

/// The sessions of one person, the most recently used session first.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct PeerSessions(Vec<PeerSession>);

impl PeerSessions {
    /// Returns the id of the run's session. A new session gets the id `index`.
    pub(super) fn attach(&mut self, run: u128, index: u64) -> u64 {
        if let Some(session) = self.0.iter().find(|session| session.run == run) {
            return session.id;
        }
        self.0.insert(0, PeerSession { id: index, run, last_number: 0, last_outcome: Err(Refusal::Replayed) });
        self.0.truncate(SESSIONS_MAX);
        index
    }

    pub(super) fn get(&mut self, id: u64) -> Option<&mut PeerSession> {
        let at = self.0.iter().position(|session| session.id == id)?;
        self.0[..=at].rotate_right(1);
        self.0.first_mut()
    }
}
