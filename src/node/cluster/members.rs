//! Lists and removes the members of a cluster. The replicated log decides who is a member, and the ring (the file
//! store) follows that decision.

use super::super::builder::Node;
use super::super::handle::NodeHandle;
use super::super::running::Running;
use super::messages::LOCAL_TIMEOUT;
use crate::base::error::CallError;
use crate::base::error::texts::{Cause, DISABLED};
use crate::base::id::NodeId;
use crate::base::time::CENTURY;
use crate::base::words::list;
use crate::protocol::replicated_log::{ReadNames, ReadOutcome};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long a removal waits for the log before it checks again that a majority would remain, because other members may
/// have left meanwhile.
pub(crate) const REMOVAL_STEP: Duration = Duration::from_secs(2);

/// A member of a cluster, as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterMember {
    /// The node's name, or its id if the asked node has never met it.
    pub name: String,
    /// The node's id.
    pub id: NodeId,
    /// What the node advertises, or advertised last, if that is known. That may be a host name with a port.
    pub address: Option<String>,
    /// Whether the node is connected to the asked node, and is not suspected.
    pub is_up: bool,
    /// Whether the node is a member of the replicated log. After a recovery, the ring still lists the earlier nodes.
    pub has_log: bool,
    /// Whether majorities count the node.
    pub votes: bool,
    /// Whether the node leads the replicated log.
    pub leads: bool,
    /// Whether the ring stores files on the node.
    pub stores_files: bool,
}

/// How far a removal has come.
#[derive(Debug, Serialize, Deserialize)]
pub enum Removal {
    /// The machine can be switched off.
    Done,
    /// The removal has begun. The text names the unfinished step.
    Waiting(String),
}

/// Returns the member with this name, address or id.
///
/// # Errors
/// The text fits no member, or several.
pub fn named<'a>(members: &'a [ClusterMember], text: &str) -> Result<&'a ClusterMember, String> {
    let has_id = |it: &&ClusterMember| it.id.to_string() == text || it.id.0.to_string() == text;
    // Addresses are compared as text, and host names are not resolved, because the result may be outdated. So an IP
    // address matches only a member that advertises exactly that address.
    let is_there = |it: &ClusterMember| it.address.as_deref().is_some_and(|address| address.eq_ignore_ascii_case(text));
    let fits = |it: &&ClusterMember| has_id(it) || it.name == text || is_there(it);
    match members.iter().filter(fits).collect::<Vec<_>>()[..] {
        [only] => Ok(only),
        [] => {
            let names: Vec<String> = members.iter().map(|it| it.name.clone()).collect();
            Err(format!("no member is called {text:?}: the members are {}", list(&names, "and")))
        }
        ref several => {
            let describe = |it: &&ClusterMember| format!("{} ({})", it.id, if it.is_up { "up" } else { "down" });
            let ids: Vec<String> = several.iter().map(describe).collect();
            Err(format!("{text:?} fits several members: name one by its id, {}", list(&ids, "or")))
        }
    }
}

impl Node {
    /// Adds a step to [`Running::leave`], in which your own service hands its work to other nodes.
    ///
    /// The steps run in the order of these calls, on the thread that leaves, while the node is still a member. Each
    /// gets the remaining timeout. After an error, the node stays; a later `leave` runs all steps again.
    pub fn before_leave(
        &mut self,
        step: impl Fn(&NodeHandle, Duration) -> Result<(), CallError> + Send + Sync + 'static,
    ) -> &mut Self {
        self.before_leave.push(Box::new(step));
        self
    }
}

impl Running {
    /// Returns the members of the replicated log and of the ring, sorted by name. The call needs no majority, so the
    /// list can be outdated.
    ///
    /// # Errors
    /// The node has no replicated log, is no member, or is stopping.
    pub fn members(&self) -> Result<Vec<ClusterMember>, CallError> {
        let log = self.log_status()?;
        if let Some(why) = log.unusable {
            return Err(CallError::Refused(format!("{DISABLED}: {why}")));
        }
        if log.voters.is_empty() {
            return Err(CallError::Refused("this node is still loading its log, or waiting to join".into()));
        }
        let (names, ring, peers) = (self.call(ReadNames, LOCAL_TIMEOUT)?, self.files().nodes(self)?, self.peers());
        let in_log: BTreeSet<NodeId> = log.voters.iter().chain(&log.learners).map(|it| it.node).collect();
        let in_ring = ring.iter().filter(|(_, it)| it.stores_files).map(|(id, _)| *id).collect();
        let describe = |&id: &NodeId| {
            let is_me = id == self.incarnation().node;
            let peer = peers.iter().find(|peer| peer.incarnation.node == id);
            let name = if is_me { Some(self.name().into()) } else { peer.map(|peer| peer.name.to_string()) };
            // Prefer the advertised host name to the last IP address: the address to which the name resolved at the
            // node's start may belong to another node by now.
            let links = self.handle().links();
            let met_at = links.and_then(|it| it.advertised_name(id).or_else(|| Some(it.last_address(id)?.to_string())));
            ClusterMember {
                name: name.or(names.get(&id).cloned()).unwrap_or(id.to_string()),
                id,
                address: ring.get(&id).map(|it| it.address.clone()).or(met_at),
                is_up: is_me || peer.is_some_and(|peer| peer.alive && peer.connected && !peer.suspected),
                has_log: in_log.contains(&id),
                votes: log.voters.iter().any(|voter| voter.node == id),
                leads: log.leader == Some(id),
                stores_files: ring.get(&id).is_some_and(|it| it.stores_files),
            }
        };
        let mut members: Vec<ClusterMember> = in_log.union(&in_ring).map(describe).collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(members)
    }

    /// Removes the member with this name, address or id, whether it is up or down. First its files get their copies on
    /// other nodes, then it loses its vote. After `Ok`, its machine can be switched off, and its directory is of no use.
    ///
    /// # Errors
    /// `Refused`: nothing was changed, for example because the others would have no majority. After any other error,
    /// the removal may have begun, and the call is safe to repeat.
    pub fn remove_member(&self, node: &str, timeout: Duration) -> Result<(), CallError> {
        self.remove_member_while(node, timeout, || true)
    }

    /// Like [`Running::remove_member`], but calls `is_wanted` before each step, and gives up once it returns `false`.
    pub(crate) fn remove_member_while(
        &self,
        node: &str,
        timeout: Duration,
        is_wanted: impl Fn() -> bool,
    ) -> Result<(), CallError> {
        let until = Instant::now() + timeout.min(CENTURY);
        let id = named(&self.latest_members(timeout)?, node).map_err(CallError::Refused)?.id;
        let mut has_begun = false;
        while is_wanted() {
            match self.advance_removal(id, false, until.saturating_duration_since(Instant::now()), &is_wanted) {
                Ok(Removal::Done) => return Ok(()),
                Ok(Removal::Waiting(why)) if Instant::now() >= until => return Err(CallError::Failed(why)),
                Ok(Removal::Waiting(_)) => has_begun = true,
                Err(CallError::Refused(why) | CallError::Overloaded(why)) if has_begun => {
                    return Err(CallError::Failed(why));
                }
                Err(error) => return Err(error),
            }
        }
        Err(CallError::Failed("nobody waits for the removal".into()))
    }

    /// Removes this node from its cluster for good, as [`Running::remove_member`] does, and stops it. First it hands its
    /// actors over, and runs the other steps of [`Node::before_leave`]. A node that only [stops](Running::stop) stays a
    /// member, and counts as failed. Without a replicated log, this call only runs the steps and stops.
    ///
    /// ```no_run
    /// # let node = nodewright::Node::new("delta", 0, 8).join(["127.0.0.1:7001"]).has_replicated_log("data").start()?;
    /// node.leave(std::time::Duration::from_secs(60))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As [`Running::remove_member`]. The node keeps running then. Once it has handed its actors over, it hosts none
    /// until its next start. If all nodes leave together, the last one gets an error, and keeps the data.
    pub fn leave(&self, timeout: Duration) -> Result<(), CallError> {
        // An earlier attempt or an operator may have removed this node already. Each step then fails, but the goal is met.
        self.hand_over_and_remove(timeout).or_else(|error| if self.is_removed() { Ok(()) } else { Err(error) })?;
        self.stop();
        Ok(())
    }

    fn hand_over_and_remove(&self, timeout: Duration) -> Result<(), CallError> {
        let (me, until) = (self.incarnation().node, Instant::now() + timeout.min(CENTURY));
        let left = || until.saturating_duration_since(Instant::now());
        let has_log = self.requires(crate::protocol::replicated_log::NAME).is_ok();
        let is_member = has_log && !self.is_removed();
        if is_member && !self.node.before_leave.is_empty() {
            // Checked before the steps: if the removal will be refused, the node must not have handed over its work.
            let members = self.latest_members(timeout)?;
            let own = members.iter().find(|member| member.id == me);
            own.map_or(Ok(()), |own| check_majority(&members, own)).map_err(CallError::Refused)?;
        }
        if is_member || !has_log {
            self.node.before_leave.iter().try_for_each(|step| step(&self.node.node_handle, left()))?;
        }
        if is_member {
            self.remove_member(&me.to_string(), left()).map_err(|error| match error {
                CallError::Refused(why) | CallError::Failed(why) if !self.node.before_leave.is_empty() => {
                    CallError::Failed(format!(
                        "{why}. This node has handed its work over already: repeat `leave`, or restart it to let it work"
                    ))
                }
                error => error,
            })?;
        }
        Ok(())
    }

    fn is_removed(&self) -> bool {
        self.log_status().is_ok_and(|log| log.unusable.is_some_and(|why| Cause::ReplicaRemoved.is_in(&why)))
    }

    /// Returns the members, with all changes that were acknowledged before.
    pub(super) fn latest_members(&self, timeout: Duration) -> Result<Vec<ClusterMember>, CallError> {
        // The result is not needed: any linearizable read waits until this replica has applied all acknowledged
        // changes.
        self.call(ReadOutcome { key: 0 }, timeout).map_err(|error| match error {
            CallError::TimedOut(_) => CallError::Refused(
                "no majority of the voters answers: start them, or see `nodewright cluster recover`".into(),
            ),
            error => error,
        })?;
        self.members()
    }

    /// Advances the removal of the node `id`, for at most `timeout`. With `skips_files`, the removal does not wait
    /// until the node's files are copied to other nodes.
    pub(super) fn advance_removal(
        &self,
        id: NodeId,
        skips_files: bool,
        timeout: Duration,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Removal, CallError> {
        // If this node removes itself, an earlier attempt can take effect at any moment, and its log then refuses each
        // call. The removal is done in that case, whatever this attempt returns.
        match self.try_removal(id, skips_files, timeout, is_wanted) {
            _ if id == self.incarnation().node && self.is_removed() => Ok(Removal::Done),
            progress => progress,
        }
    }

    fn try_removal(
        &self,
        id: NodeId,
        skips_files: bool,
        timeout: Duration,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Removal, CallError> {
        let members = self.members()?;
        let Some(member) = members.iter().find(|member| member.id == id) else { return Ok(Removal::Done) };
        check_majority(&members, member).map_err(CallError::Refused)?;
        let until = Instant::now() + timeout.min(CENTURY);
        // Usually the ring releases the node first, which needs a write. But a cluster below level 3 takes no writes until
        // its dead members are removed. The log then goes first, and the ring later forgets the node by itself.
        let ring_must_wait = member.has_log && self.level_status()?.writes_wait.is_some();
        let moved = match (skips_files, ring_must_wait) {
            (true, true) => Ok(None),
            (true, false) => self.files().mark(self, id, true).map(|()| None),
            (false, true) if member.stores_files => Err(CallError::Refused(format!(
                "the files of {} cannot be copied until the cluster has risen to level 3, which needs all members \
                 (nothing was changed): start them, or remove those that are lost with `nodewright cluster remove \
                 --force`",
                member.name
            ))),
            (false, _) => self.files().drain(self, id, timeout),
        };
        if let Some(why) = moved? {
            return Ok(Removal::Waiting(why));
        }
        let step = until.saturating_duration_since(Instant::now()).min(REMOVAL_STEP);
        // Copying the files may have taken minutes, so the caller may have given up meanwhile.
        match is_wanted().then(|| self.log_remove(id, step)) {
            Some(Ok(())) => Ok(Removal::Done),
            None | Some(Err(CallError::TimedOut(_))) => {
                Ok(Removal::Waiting(format!("{} still has its vote", member.name)))
            }
            Some(Err(error)) => Err(error),
        }
    }
}

/// Refuses a removal after which the cluster could not work.
fn check_majority(members: &[ClusterMember], leaving: &ClusterMember) -> Result<(), String> {
    let voters = || members.iter().filter(|member| member.votes && member.id != leaving.id);
    let down: Vec<String> = voters().filter(|voter| !voter.is_up).map(|voter| voter.name.clone()).collect();
    match voters().count() {
        0 => Err(format!("{} is the only voter: add another node first", leaving.name)),
        count if 2 * down.len() >= count => Err(format!(
            "without {}, no majority of the voters would be up: start or remove {} first",
            leaving.name,
            list(&down, "and")
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, is_up: bool) -> ClusterMember {
        let (name, id, address) = (name.into(), NodeId(id), Some(format!("10.0.0.{id}:7000")));
        ClusterMember { name, id, address, is_up, has_log: true, votes: true, leads: false, stores_files: false }
    }

    #[test]
    fn a_text_that_fits_several_members_is_refused() {
        let members = [member(1, "alpha", true), member(2, "alpha", false), member(3, "10.0.0.1:7000", true)];
        let found = |text| named(&members, text).map(|member| member.id.0);
        assert_eq!([found("n2"), found("2"), found("10.0.0.2:7000")], [Ok(2), Ok(2), Ok(2)]);
        assert!(found("alpha").is_err_and(|why| why.ends_with("n1 (up) or n2 (down)")));
        assert!(found("10.0.0.1:7000").is_err() && found("7000").is_err());
    }

    #[test]
    fn a_removal_must_leave_a_majority() {
        let members = [member(1, "a", true), member(2, "b", true), member(3, "c", false)];
        assert!(check_majority(&members, &members[0]).is_err_and(|why| why.ends_with("start or remove c first")));
        assert_eq!(check_majority(&members, &members[2]), Ok(()));
        assert!(check_majority(&members[..1], &members[0]).is_err());
    }
}
