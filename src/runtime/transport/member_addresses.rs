//! Connects a joining node to all members, although their configurations do not list it.
//!
//! The joining node dials its seed nodes. Each member that accepts it sends further addresses in the handshake:
//! all configured members and all nodes that joined earlier. The joining node dials these addresses too.
//! Members never dial the joining node, so they need no configuration, storage or agreement for it. Once it knows
//! a second member, the joining node no longer depends on any single member. Two nodes that join at the same time
//! also find each other: a member that accepts both sends the earlier node's address to the later node.
//!
//! The addresses are stored in a file, so the next start needs no seed node. Each address is dialled as long as
//! the node runs. A member with a host name is known by that name, which is resolved at each dial. A member without
//! one that moves is dialled at both its old and its new address. An address may get a new owner, so a connection stays
//! only if it leads to this node's cluster, or to a member that has lost its disk and is in its place.

use super::admission::ConnectionOrigin;
use super::config::PeerAddr;
use super::dial::{DialBackoff, DialResult, dial};
use super::hello::{HelloRole, MemberAddress};
use super::peer::lock;
use super::private;
use super::state::TransportState;
use crate::base::id::NodeId;
use crate::component::PeerRole;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Between two joining nodes, the node with the lower id waits this long before it redials.
const COURTESY: Duration = Duration::from_secs(1);
/// Time between two looks at whether the log has named its cluster.
const CLAIM_POLL: Duration = Duration::from_millis(10);
/// Time between two lookups of a name that has led to a node which does not advertise it.
pub(super) const LOOKUP_PAUSE: Duration = Duration::from_secs(2);
/// Longest file of addresses that is read.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The addresses that a joining node dials.
#[derive(Debug)]
pub(super) struct MemberAddresses {
    /// Locked, because every dialling thread may add addresses.
    /// An address with `true` leads to another cluster, and is not stored.
    addresses: Mutex<BTreeMap<PeerAddr, bool>>,
    file: Option<PathBuf>,
    max: usize,
}

impl MemberAddresses {
    /// Creates an empty set that holds at most `max` addresses.
    pub(super) fn new(file: Option<PathBuf>, max: usize) -> Self {
        MemberAddresses { addresses: Mutex::default(), file, max }
    }

    /// Adds an address. Returns false if it is already known or the set is full.
    fn add(&self, address: &PeerAddr) -> bool {
        let mut addresses = lock(&self.addresses);
        let is_new = addresses.len() < self.max && !addresses.contains_key(address);
        if is_new {
            addresses.insert(address.clone(), false);
            self.store(&addresses);
        }
        is_new
    }

    /// Records whether a node of another cluster answers at a known address.
    pub(super) fn set_foreign(&self, address: &PeerAddr, is_foreign: bool) {
        let mut addresses = lock(&self.addresses);
        if addresses.get_mut(address).is_some_and(|was| std::mem::replace(was, is_foreign) != is_foreign) {
            self.store(&addresses);
        }
    }

    /// Replaces the file's content with the addresses, one per line.
    fn store(&self, addresses: &BTreeMap<PeerAddr, bool>) {
        let lines = addresses.iter().filter(|(_, is_foreign)| !**is_foreign).map(|(address, _)| format!("{address}\n"));
        if let Some(file) = &self.file
            && let Err(error) = private::replace(file, String::from_iter(lines).as_bytes())
        {
            log::warn!(target: "nodewright::link", "{}: {error}: the next start needs a seed node", file.display());
        }
    }
}

/// Reads the member addresses stored by an earlier incarnation. A missing file gives an empty list.
///
/// # Errors
/// The file cannot be read, or a line is not an address.
pub fn known_members(file: &Path) -> Result<Vec<PeerAddr>, String> {
    let read = match fs::metadata(file) {
        Ok(about) if about.len() > FILE_BYTES_MAX => return Err("too long for a list of members".into()),
        Ok(_) => fs::read_to_string(file),
        Err(error) => Err(error),
    };
    match read {
        Ok(text) => text.lines().map(|line| line.parse::<PeerAddr>().map_err(|error| error.to_string())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    }
}

/// Starts dialling a new address, unless the address limit is reached.
pub(super) fn acquaint(shared: &Arc<TransportState>, address: PeerAddr, node: Option<NodeId>) {
    if node == Some(shared.mine.incarnation.node) || !shared.member_addresses.add(&address) {
        return;
    }
    node.into_iter().for_each(|node| shared.last_addresses.leads_to(&address, node, &shared.members()));
    // The lock orders the lists of two threads.
    let addresses = lock(&shared.member_addresses.addresses);
    lock(&shared.registry).list_hosts(&Vec::from_iter(addresses.keys().filter(|it| it.host_name().is_some()).cloned()));
    drop(addresses);
    spawn(shared, move |shared| keep_linked(shared, &address, node));
}

/// Lets a joining node with a log remember a later one that has dialled it. That one dials nobody if it loses its disk.
pub(super) fn accepted(shared: &Arc<TransportState>, node: NodeId) {
    let who = lock(&shared.registry).peer(node).and_then(|peer| peer.who());
    let are_joiners = shared.mine.role == HelloRole::Joiner && who.is_some_and(|who| who.role == PeerRole::Joiner);
    let Some(sighting) = shared.last_addresses.sighting(node).filter(|_| are_joiners) else { return };
    // Only the side that dials is told of the members, and a founder without peers dials nobody.
    if lock(&shared.registry).ask_for_members(node) {
        acquaint(shared, sighting.advertised(), None);
    } else if shared.has_cluster() {
        acquaint(shared, sighting.advertised(), Some(node));
    }
}

fn spawn(shared: &Arc<TransportState>, work: impl FnOnce(&Arc<TransportState>) + Send + 'static) {
    let spawned = shared.thread_group.spawn(shared, "nw-join", work);
    if let Err(error) = spawned {
        log::warn!(target: "nodewright::link", "a member is not dialled: {error}");
    }
}

/// Starts dialling the addresses received from a member.
pub(super) fn told(shared: &Arc<TransportState>, told: Vec<MemberAddress>) {
    lock(&shared.registry).was_told_members();
    let mut named = Vec::new();
    for MemberAddress { address, node, host } in told {
        match host.and_then(|host| format!("{host}:{}", address.port()).parse::<PeerAddr>().ok()) {
            Some(name) => named.push((name, address, node)),
            None => acquaint(shared, address.into(), node),
        }
    }
    named.iter().for_each(|(name, _, node)| acquaint(shared, name.clone(), *node));
    if named.is_empty() {
        return;
    }
    // A name may mean nothing on this machine, or something else. Its lookup can take long, and a link waits for this thread.
    spawn(shared, move |shared| {
        let is_reached = |node: NodeId| lock(&shared.registry).peer(node).is_some_and(|peer| peer.linked());
        for (name, address, node) in named {
            if !node.is_some_and(is_reached) && !name.resolve().contains(&address) {
                acquaint(shared, address.into(), node);
            }
        }
    });
}

/// Keeps the member at an address connected.
fn keep_linked(shared: &Arc<TransportState>, address: &PeerAddr, mut node: Option<NodeId>) {
    let salt = address.host.bytes().fold(u64::from(address.port), |salt, byte| salt.rotate_left(7) ^ u64::from(byte));
    let mut pauses = DialBackoff::new(shared, salt);
    while lock(&shared.registry).awaits_claim() {
        if !shared.thread_group.pause(CLAIM_POLL) {
            return;
        }
    }
    let is_name = address.host_name().is_some();
    let look_up = || BTreeSet::from_iter(address.resolve());
    // What the name meant at the last dial. Unless the member advertises the name, only that ties the two together.
    let mut meant = BTreeSet::new();
    loop {
        let peer = node.and_then(|node| lock(&shared.registry).peer(node));
        if let Some(peer) = peer.filter(|peer| peer.linked()) {
            if !is_name || node.is_some_and(|node| lock(&shared.registry).advertises(node, &address.host)) {
                peer.wait_unlinked();
            } else {
                peer.wait_closed(Instant::now() + LOOKUP_PAUSE);
                // Behind a load balancer, the node that has answered may be new as well.
                node = node.filter(|_| look_up() == meant && shared.has_cluster());
            }
            let other = peer.who().filter(|who| who.role == PeerRole::Joiner).map(|who| who.incarnation.node);
            let pause = if other > Some(shared.mine.incarnation.node) { COURTESY } else { pauses.next(true) };
            if !shared.thread_group.pause(pause) {
                return;
            }
            continue;
        }
        meant = look_up();
        let pause = match dial(shared, address, ConnectionOrigin::SeedNode, &mut node) {
            DialResult::Session { lasted } => pauses.after_session(lasted),
            DialResult::Failed { .. } => pauses.next(false),
            DialResult::Myself if !is_name || shared.mine.host.as_ref() == Some(&address.host) => return,
            DialResult::Myself => {
                while shared.thread_group.pause(LOOKUP_PAUSE) && look_up() == meant && shared.has_cluster() {}
                Duration::ZERO
            }
        };
        if !shared.thread_group.pause(pause) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_kept_read_again_and_bounded() {
        let dir = std::env::temp_dir().join(format!("nodewright-joiner-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a temporary directory");
        let file = dir.join("members");
        assert_eq!(known_members(&file), Ok(vec![]), "a first start");
        let address = |text: &str| text.parse::<PeerAddr>().expect("an address");
        let member_addresses = MemberAddresses::new(Some(file.clone()), 2);
        assert!(member_addresses.add(&address("127.0.0.1:7001")) && member_addresses.add(&address("beta@node-b:7002")));
        assert!(!member_addresses.add(&address("127.0.0.1:7001")), "known");
        assert!(!member_addresses.add(&address("127.0.0.1:7003")), "no room");
        let kept: BTreeSet<PeerAddr> = known_members(&file).expect("it reads").into_iter().collect();
        assert_eq!(kept, BTreeSet::from([address("127.0.0.1:7001"), address("beta@node-b:7002")]));
        fs::write(&file, "no address\n").expect("written");
        assert!(known_members(&file).is_err());
        fs::remove_dir_all(&dir).expect("removed");
    }
}
