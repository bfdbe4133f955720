//! Compares the hashes of the replicas' states at fixed indexes.

use super::group::Group;
use super::message::{LogMessage, Message};
use super::signal::Host;
use super::state::ReplicatedState;
use crate::component::{Context, Lane, To};
use std::collections::BTreeMap;

/// Number of entries between two comparisons of the replicas' states.
const HASH_EVERY: u64 = 64;
/// Indexes for which hashes are kept.
const HASHES_MAX: usize = 16;

/// The newest hashes, by index and replica.
#[derive(Default)]
pub(super) struct StateHashes {
    hashes: BTreeMap<u64, BTreeMap<u64, u64>>,
    /// Whether two hashes for one index have ever differed. Until then, each flush saves the search.
    have_differed: bool,
}

impl StateHashes {
    /// Records the hash of the replica `me`, if its state is at a comparison point. A voter sends its hash to all
    /// members; the hashes of learners decide nothing.
    pub(super) fn share(&mut self, me: u64, state: &ReplicatedState, peers: &Group, cx: &mut Context<'_, impl Host>) {
        if state.applied.is_multiple_of(HASH_EVERY) && !state.is_undecided() {
            let (index, hash, group) = (state.applied, state.hash(), state.founders.group());
            self.record(me, index, hash);
            if !state.conf.votes(me) {
                return;
            }
            for peer in state.members.keys().filter_map(|id| peers.incarnation(*id)) {
                cx.send(To::Incarnation(peer), Lane::Control, &Message(LogMessage::Hash { group, index, hash }));
            }
        }
    }

    /// Records a replica's state hash. Returns false if `index` is not a comparison point.
    pub(super) fn record(&mut self, replica: u64, index: u64, hash: u64) -> bool {
        let sound = index.is_multiple_of(HASH_EVERY);
        if sound {
            let known = self.hashes.entry(index).or_default();
            self.have_differed |= known.values().any(|other| *other != hash);
            known.insert(replica, hash);
            while self.hashes.len() > HASHES_MAX {
                self.hashes.pop_first();
            }
        }
        sound
    }

    /// Returns an index at which a majority agrees on a different hash than this replica.
    /// Also returns an index at which all voters have reported and no hash has a majority.
    pub(super) fn diverged(&self, me: u64, voters: &[u64]) -> Option<u64> {
        if !self.have_differed {
            return None;
        }
        let majority = voters.len() / 2 + 1;
        let against = |hashes: &BTreeMap<u64, u64>| {
            let own = hashes.get(&me).filter(|own| hashes.values().any(|hash| hash != *own))?;
            let agree = |hash: &u64| voters.iter().filter(|voter| hashes.get(voter) == Some(hash)).count();
            let spoken = voters.iter().filter(|voter| hashes.contains_key(voter)).count();
            let outvoted = hashes.values().any(|hash| hash != own && agree(hash) >= majority);
            let split = spoken == voters.len() && agree(own) < majority;
            (outvoted || split).then_some(())
        };
        self.hashes.iter().find(|(_, hashes)| against(hashes).is_some()).map(|(index, _)| *index)
    }
}
