//! Finds this node among its configured peers, and counts the others.
//!
//! After a container has been replaced, its host name may still resolve to the old address, which may now belong to
//! this node or to another peer. Two names with one address may therefore be one node, or two. A log never corrects the
//! number of its initial members, so a new node with a log refuses such a list. A node that has its cluster already
//! assumes that they are one node, and counts again when a name gets a new address.

use super::config::{Config, LinkStartError, PeerAddr};
use super::hello::{LISTED_HOST_BYTES_MAX, normalized};
use super::peer::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Time limit for resolving the peers' names. It exceeds the resolver's own timeouts, because the number of voters
/// depends on the answers.
const LOOKUP_MAX: Duration = Duration::from_secs(120);

/// A name, and the addresses that it had when the peers were counted.
pub(super) type Resolved = (PeerAddr, Vec<SocketAddr>);

/// The facts that the links take from the host names in a list of peers.
#[derive(Debug, Default)]
pub(super) struct PeerNames {
    /// Whether each host name among the other peers is taken for another node. If dialling such a name reaches this
    /// node, its DNS entry is then considered outdated, and the voters are not counted again.
    pub(super) are_distinct: bool,
    /// See [`HandshakeHello::listed_hosts`](super::hello::HandshakeHello::listed_hosts).
    pub(super) listed_hosts: Vec<String>,
    /// Different host names that led to the same node, and were counted as one voter. An outdated DNS entry may be the
    /// cause, so the node counts again when one of them gets a new address.
    pub(super) doubtful: Vec<Resolved>,
}

/// The ways in which a list can name this node.
struct Myself {
    local: SocketAddr,
    /// The advertised name. A member resolves it anew, because it may have been outdated when the process started.
    name: Option<Resolved>,
    /// The advertised addresses.
    addresses: Vec<SocketAddr>,
    /// The entries at which this node has reached itself.
    answered: BTreeSet<PeerAddr>,
    /// Whether the list has the advertised name.
    is_listed: bool,
}

impl Myself {
    fn new(config: &Config, local: SocketAddr) -> Self {
        let name = config.advertised_host.clone().zip(config.advertise);
        let name = name.map(|(host, address)| PeerAddr { name: None, host, port: address.port() });
        let is_listed = name.as_ref().is_some_and(|name| config.peers.iter().any(|it| it.is_at(&name.host, name.port)));
        let present = name.as_ref().filter(|_| config.is_founded && !is_listed).map(PeerAddr::resolve);
        let addresses = present.filter(|it| !it.is_empty()).unwrap_or(Vec::from_iter(config.advertise));
        // A single entry may lead to another node each time, as that of a load balancer does.
        let answered = if config.peers.len() > 1 { lock(&config.own_entries).clone() } else { BTreeSet::new() };
        Myself { local, name: name.map(|name| (name, addresses.clone())), addresses, answered, is_listed }
    }

    fn advertises(&self, peer: &PeerAddr) -> bool {
        self.name.as_ref().is_some_and(|(name, _)| peer.is_at(&name.host, name.port))
    }

    fn has_address(&self, address: &SocketAddr) -> bool {
        let listens_on_all = self.local.ip().is_unspecified() && address.port() == self.local.port();
        *address == self.local || self.addresses.contains(address) || listens_on_all && is_local(address.ip())
    }

    /// Returns whether an entry stands for this node.
    fn is(&self, peer: &PeerAddr, addresses: &[SocketAddr]) -> Result<bool, LinkStartError> {
        let Some(own) = addresses.iter().find(|address| self.has_address(address)) else {
            return Ok(self.advertises(peer) || self.answered.contains(peer));
        };
        // An IPv4 and an IPv6 address may be one machine.
        let mut alike = addresses.iter().filter(|it| own.is_ipv4() == it.is_ipv4());
        match alike.find(|it| !self.has_address(it) && !is_local(it.ip())) {
            Some(other) => Err(LinkStartError::SeveralMachines(peer.clone(), other.ip())),
            None => Ok(true),
        }
    }
}

/// Returns the configured peers without duplicates and without this node, which listens at `local`.
pub(super) fn other_peers(config: &Config, local: SocketAddr) -> Result<(Vec<PeerAddr>, PeerNames), LinkStartError> {
    let myself = Myself::new(config, local);
    let (mut others, mut seen, mut doubtful) = (Vec::<PeerAddr>::new(), BTreeSet::new(), Vec::new());
    // The name of each address; `None` stands for this node.
    let mut names = BTreeMap::<Option<SocketAddr>, Resolved>::new();
    let is_other = |peer: &PeerAddr| myself.is_listed && peer.host_name().is_some() && !myself.advertises(peer);
    let doubted = Vec::from_iter(config.peers.iter().filter(|peer| !is_other(peer)).cloned());
    let mut resolved = PeerAddr::resolve_all(&doubted, LOOKUP_MAX).into_iter();
    for peer in &config.peers {
        if is_other(peer) {
            let is_new = !others.iter().any(|it| it.is_at(&peer.host, peer.port));
            others.extend(is_new.then(|| peer.clone()));
            continue;
        }
        let addresses = resolved.next().unwrap_or_default();
        let is_own = myself.is(peer, &addresses)?;
        if config.has_cluster && peer.host_name().is_some_and(|name| name != "localhost") {
            for place in addresses.iter().map(|it| Some(*it)).chain(is_own.then_some(None)) {
                let resolved = (peer.clone(), addresses.clone());
                match names.insert(place, resolved.clone()).filter(|(it, _)| !it.is_at(&peer.host, peer.port)) {
                    Some(earlier) if config.is_founded => doubtful.extend([earlier, resolved]),
                    Some((earlier, _)) => return Err(LinkStartError::TwoNames(earlier.to_string(), peer.to_string())),
                    None => {}
                }
            }
        }
        let is_new = addresses.iter().map(|address| seen.insert(*address)).fold(addresses.is_empty(), |a, b| a | b);
        others.extend((is_new && !is_own).then(|| peer.clone()));
    }
    let own_entry = names.remove(&None);
    let own_name = myself.name.as_ref().map(|(name, _)| normalized(&name.host, name.port));
    let has_own_name = own_entry.is_some() || myself.name.is_some();
    if let Some((entry, own)) = own_entry.filter(|(entry, _)| !myself.advertises(entry)).zip(myself.name) {
        // Lists often spell a node's name with a domain added, so assume that such an entry is this node. If that is
        // wrong, the node still cannot found a cluster alone, because the list has other founders.
        let is_harmless = may_be_one_host(&entry.0.host, &own.0.host) && !others.is_empty();
        if config.is_founded {
            doubtful.extend([entry, own]);
        } else if !is_harmless {
            return Err(LinkStartError::OtherName(entry.0.to_string(), own.0.to_string()));
        }
    }
    let has_list = has_own_name && config.join.is_empty() && config.peers.iter().all(|it| it.host_name().is_some());
    let listed_hosts = if has_list { listed_hosts(&config.peers, own_name) } else { Vec::new() };
    let are_distinct = myself.is_listed || config.is_founded && config.advertised_host.is_some();
    Ok((others, PeerNames { are_distinct, listed_hosts, doubtful }))
}

/// Returns the addresses in one spelling. The result is empty if they are too long for a handshake.
pub(super) fn listed_hosts(peers: &[PeerAddr], own: Option<String>) -> Vec<String> {
    let names = Vec::from_iter(peers.iter().map(|peer| normalized(&peer.host, peer.port)).chain(own));
    if names.iter().map(String::len).sum::<usize>() > LISTED_HOST_BYTES_MAX { Vec::new() } else { names }
}

/// Returns whether two names are equal, or one only adds a domain to the other.
fn may_be_one_host(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| name.trim_end_matches('.').split('.'));
    one.zip(other).all(|(one, other)| one.eq_ignore_ascii_case(other))
}

/// Returns whether an interface of this machine has the address. Binding proves nothing: a host may allow any address.
fn is_local(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback()
        || ip.is_unspecified()
        || if_addrs::get_if_addrs().is_ok_and(|all| all.iter().any(|it| it.ip() == ip))
}
