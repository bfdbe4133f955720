//! Detects a split brain, and fences the side that can safely be stopped.
//!
//! Two clusters are *rivals* if a node of one answers at a member's address of the other. That happens if a wiped node
//! founds a new cluster, or if the old cluster returns after a recovery. Nodes exchange a [`ClusterClaim`] in each
//! handshake. At most one of the rivals may serve.
//!
//! | side | is fenced if |
//! |---|---|
//! | a cluster that was declared lost | it finds its successor, and has taken no write since its last full stop |
//! | a cluster that has never taken a write, or a single founder without data | a cluster with a majority expects one of its members at that address |
//!
//! So a fence never stops a cluster in which users are storing data. If both sides have such writes, both report it,
//! and the operator chooses. A fenced replica serves nothing and keeps its data. The file `FENCE` keeps it fenced
//! across restarts.
//!
//! A second node that runs on a copy of a member's directory is fenced too, and stops. Otherwise it would get the
//! member's vote at the member's next restart, without the entries that the member has stored since.

use super::signal::{Halt, Host};
use crate::base::error::Fault;
use crate::base::error::texts::FENCED;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::{ClusterClaim, ClusterMet, Context, DiskOp, Token};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The file in the log's directory that records a fence.
pub const FENCE: &str = "FENCE";
/// Nodes dial each second, so a handshake that is not repeated within this time is outdated.
const MEETING_LIFE: Duration = Duration::from_secs(5);

/// The content of the file [`FENCE`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ClusterFence {
    cluster: u64,
    rival: u64,
    /// The cause; `None` once the fence is lifted.
    cause: Option<String>,
}

impl ClusterFence {
    /// Reads the file: both ids in the first line, and then the cause.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (ids, cause) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
        let mut ids = ids.split(' ').map(|id| u64::from_str_radix(id, 16).ok());
        let cause = Some(cause.trim_end().to_owned()).filter(|cause| cause != "lifted");
        Some(ClusterFence { cluster: ids.next()??, rival: ids.next()??, cause })
    }

    /// Lifts the fence for good. Returns its cause, unless it was lifted before.
    pub fn lift(&mut self) -> Option<String> {
        self.cause.take()
    }

    /// Returns the text of the file.
    pub fn text(&self) -> String {
        format!("{:016x} {:016x}\n{}\n", self.cluster, self.rival, self.cause.as_deref().unwrap_or("lifted"))
    }
}

/// How this node has learned of a claim.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Contact {
    Dialled,
    Accepted,
    Linked,
}

struct Meeting {
    name: String,
    claim: ClusterClaim,
    at: Time,
}

/// Returns whether the cluster `own` is fenced in favour of `other`. `own_finds`: `own` has found a node of `other` at
/// the address of one of its members. `other_finds`: the reverse.
fn yields(own: &ClusterClaim, other: &ClusterClaim, own_finds: bool, other_finds: bool) -> bool {
    if own.ignores == other.cluster || other.fenced_by.is_some() {
        return false;
    }
    if other.succeeds(own) {
        // Only a majority knows whether the cluster has written: a node that has just restarted does not.
        return own_finds && other.replaces == own.cluster && own.has_majority && !own.has_written;
    }
    other_finds && own.is_unused && other.has_majority && (own.replaces.is_none() || other.has_written)
}

/// This replica's claim, the claims of the nodes that it has met, and its fence.
#[derive(Default)]
pub(super) struct SplitBrainGuard {
    /// `None` until the directory is loaded.
    own: Option<ClusterClaim>,
    /// The cluster of the directory. A peer can disable the replica before its first claim.
    loaded: Option<u64>,
    /// Whether the directory is a copy, which does not claim to be a member.
    is_copy: bool,
    /// The peers to which the current claim was sent.
    told: BTreeSet<NodeId>,
    meetings: BTreeMap<(NodeId, Contact), Meeting>,
    fence: Option<ClusterFence>,
    conflicts: Vec<String>,
    split: Option<String>,
    /// The write of the fence for a copy, and its cause.
    stopping: Option<(Token, String)>,
}

fn stop_as_copy(cause: &str) -> Halt {
    Halt::Fault(Fault::Stop(format!(
        "{cause}. This directory may be a copy: find out which of the two is the member. Move the other directory \
         aside, and give its node a name of its own. If this is the member, then see `nodewright cluster unfence --help`"
    )))
}

impl SplitBrainGuard {
    /// Loads the `fence` from the file `FENCE` of a directory that belongs to `cluster`. A fence of another cluster is
    /// ignored.
    ///
    /// # Errors
    /// The replica is fenced.
    pub(super) fn load(&mut self, fence: Option<ClusterFence>, cluster: Option<u64>) -> Result<(), Halt> {
        self.loaded = cluster;
        self.fence = fence.filter(|fence| Some(fence.cluster) == cluster);
        let Some(cause) = self.fence.as_ref().and_then(|fence| fence.cause.as_ref()) else { return Ok(()) };
        if self.fence.as_ref().is_some_and(|fence| fence.rival == fence.cluster) {
            return Err(stop_as_copy(cause));
        }
        Err(Halt::Disabled(format!(
            "{FENCED}, because {cause}. Its data is kept. To join the other cluster, stop the node, move its \
             directory aside, and start it with --join. To serve this data, see `nodewright cluster unfence --help`"
        )))
    }

    /// Fences the directory, because another process runs with this node's id.
    ///
    /// # Errors
    /// The node stops at once, because its directory holds no member.
    pub(super) fn runs_twice(&mut self, refusal: &str, cx: &mut Context<'_, impl Host>) -> Result<(), Halt> {
        let Some(own) = self.own.as_ref().filter(|_| self.stopping.is_none()) else { return Ok(()) };
        let cause = format!("another node has run with this node's id ({refusal})");
        let Some(cluster) = own.cluster.filter(|_| self.is_copy || own.members.contains(&cx.me().node)) else {
            return Err(Halt::Fault(Fault::Stop(refusal.into())));
        };
        let bytes = ClusterFence { cluster, rival: cluster, cause: Some(cause.clone()) }.text().into();
        self.stopping = Some((cx.disk(DiskOp::Replace { name: FENCE.into(), bytes }), cause));
        Ok(())
    }

    /// # Errors
    /// The operation was the write of [`SplitBrainGuard::runs_twice`], and the node stops.
    pub(super) fn disk_done(&self, token: Token) -> Result<(), Halt> {
        self.stopping.as_ref().filter(|it| it.0 == token).map_or(Ok(()), |(_, cause)| Err(stop_as_copy(cause)))
    }

    pub(super) fn met(&mut self, ClusterMet { node, name, claim, was_dialled }: ClusterMet, at: Time) {
        let contact = if was_dialled { Contact::Dialled } else { Contact::Accepted };
        if self.meetings.len() < 3 * super::MEMBERS_MAX {
            self.meetings.insert((node, contact), Meeting { name, claim, at });
        }
    }

    /// Records the claim that a connected peer has sent. It is newer than that of its handshake.
    pub(super) fn heard(&mut self, node: NodeId, name: String, claim: ClusterClaim, at: Time) {
        self.meetings.retain(|(met, _), _| *met != node);
        self.meetings.insert((node, Contact::Linked), Meeting { name, claim, at });
    }

    /// Forgets a peer that has ended.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.meetings.remove(&(node, Contact::Linked));
        self.told.remove(&node);
    }

    /// Returns this node's claim if `peer` lacks it, and counts it as sent.
    pub(super) fn news_for(&mut self, peer: NodeId) -> Option<ClusterClaim> {
        self.own.as_ref().filter(|_| self.told.insert(peer)).cloned()
    }

    /// Completes the claim of a running replica with what its peers know, and checks it against each other cluster's
    /// claim.
    ///
    /// # Errors
    /// The replica is fenced now.
    pub(super) fn review(
        &mut self,
        mut own: ClusterClaim,
        voters: &[NodeId],
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        let (me, now, peers) = (cx.me().node, cx.now(), cx.members());
        self.meetings.retain(|(_, contact), met| *contact == Contact::Linked || now.since(met.at) < MEETING_LIFE);
        let is_present = |(node, contact): &(NodeId, Contact)| {
            *contact != Contact::Linked || peers.get(*node).is_some_and(|peer| peer.connected)
        };
        let present = || self.meetings.iter().filter(|(key, _)| is_present(key));
        let own_peers =
            || present().filter(|((_, how), met)| *how == Contact::Linked && met.claim.cluster == own.cluster);
        let replicas =
            own_peers().filter(|((node, _), met)| met.claim.members.contains(node)).map(|((node, _), _)| *node);
        own.has_majority = 2 * replicas.chain([me]).filter(|node| voters.contains(node)).count() > voters.len();
        own.has_written |= own_peers().map(|(_, met)| &met.claim).chain(&self.own).any(|claim| claim.has_written);
        own.ignores = self.fence.as_ref().map(|fence| fence.rival);

        let mut fence = own_peers().find_map(|(_, met)| {
            let rival = met.claim.fenced_by.filter(|rival| own.ignores != Some(*rival) && !own.has_written)?;
            Some((rival, format!("{} has met a cluster that serves in the place of this one", met.name)))
        });
        let misses_member = own.members.is_empty() || own_peers().count() + 1 < own.members.len();
        (self.conflicts, self.split) = (Vec::new(), None);
        for ((node, contact), Meeting { name, claim, .. }) in present().filter(|(_, met)| own.differs_from(&met.claim))
        {
            let finds = own.members.contains(node) && *contact != Contact::Accepted;
            let is_found = claim.members.contains(&me) && *contact != Contact::Dialled;
            // A cluster can also be recovered from the directory of a removed member. Then neither side lists the
            // other, and only `replaces` links them.
            let is_successor: bool = claim.replaces == own.cluster || own.replaces == claim.cluster;
            let are_rivals: bool = finds || is_found || is_successor && *contact == Contact::Linked;
            if yields(&own, claim, finds, is_found) {
                fence = claim.cluster.zip(Some(match claim.replaces == own.cluster {
                    true => {
                        format!("{name} belongs to the cluster that has replaced this one by a recovery or restore")
                    }
                    false => format!("{name} counts this node as a member of a running cluster with other data"),
                }));
            } else if are_rivals && own.has_majority && claim.has_majority && !claim.is_trial_of(&own) {
                self.split = self.split.take().or((!yields(claim, &own, is_found, finds)).then(|| both_serve(name)));
            } else if is_found && own.is_alone && own.predecessors.is_empty() {
                self.split = Some(format!(
                    "{name} misses this node in a cluster with other data: check that this node's disk is mounted"
                ));
            } else if is_found && own.predecessors.is_empty() && !claim.is_trial_of(&own) {
                // Report a conflict but no split brain: one node without a majority must not make this cluster
                // unhealthy. But it may hold the only real data.
                self.conflicts.push(format!(
                    "{name} misses this node in a cluster with other data: keep {name}'s directory, and check which \
                     data is the right one"
                ));
            } else if *contact == Contact::Dialled
                && (misses_member || claim.members.contains(&me) && own.is_trial_of(claim))
            {
                self.conflicts.push(format!(
                    "{name} belongs to another cluster, and is ignored: correct the address, or move the directory of \
                     the node with the wrong data aside"
                ));
            }
        }
        let cluster = own.cluster.filter(|_| own.members.contains(&me));
        self.announce(own, cx);
        let Some((cluster, (rival, cause))) = cluster.zip(fence) else { return Ok(()) };
        let fence = ClusterFence { cluster, rival, cause: Some(cause) };
        cx.disk(DiskOp::Replace { name: FENCE.into(), bytes: fence.text().into() });
        self.load(Some(fence), Some(cluster))
    }

    /// Reduces the claim to that of a replica that serves nothing. `cluster` is the cluster id to announce if neither
    /// an earlier claim nor the directory has one.
    pub(super) fn retire(&mut self, cluster: Option<u64>, cx: &mut Context<'_, impl Host>) {
        let fence = self.fence.as_ref().filter(|fence| fence.cause.is_some());
        let cluster = self.own.as_ref().and_then(|own| own.cluster).or(self.loaded).or(cluster);
        self.announce(ClusterClaim { cluster, fenced_by: fence.map(|it| it.rival), ..ClusterClaim::default() }, cx);
    }

    /// Announces the claim of a quarantined directory. It expects the other `members`, but counts for no majority.
    pub(super) fn announce_quarantine(
        &mut self,
        members: impl Iterator<Item = NodeId>,
        cx: &mut Context<'_, impl Host>,
    ) {
        self.is_copy = true;
        let members: Vec<NodeId> = members.filter(|node| *node != cx.me().node).collect();
        self.announce(ClusterClaim { cluster: self.loaded, members, ..ClusterClaim::default() }, cx);
    }

    fn announce(&mut self, own: ClusterClaim, cx: &mut Context<'_, impl Host>) {
        if self.own.as_ref() != Some(&own) {
            cx.announce(&own);
            (self.own, self.told) = (Some(own), BTreeSet::new());
        }
    }

    pub(super) fn is_fenced(&self, peer: NodeId) -> bool {
        self.meetings.get(&(peer, Contact::Linked)).is_some_and(|met| met.claim.fenced_by.is_some())
    }

    /// Describes the rivals.
    pub(super) fn conflicts(&self) -> impl Iterator<Item = String> {
        self.split.iter().chain(&self.conflicts).cloned()
    }

    /// Describes a split brain because of which clients must not trust this node.
    pub(super) fn split(&self) -> Option<String> {
        self.split.clone()
    }
}

fn both_serve(name: &str) -> String {
    format!(
        "{name} and this node hold different logs, and both clusters take writes: choose the one that stays, back up \
         the other, and stop its nodes"
    )
}
