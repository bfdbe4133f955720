//! Binds the port and removes this node from the configured peers, before the links start.
//! So the number of voters is known before any component starts.

use super::config::{Config, LinkStartError, PeerAddr, Security};
use super::hello::{HandshakeHello, HelloRole, LISTED_HOST_BYTES_MAX, NAME_BYTES_MAX, PROVIDES_MAX, may_be_one_host};
use super::keys;
use super::links::Links;
use super::peer::lock;
use super::planted::Mutant;
use crate::protocol::link::BLOCK_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpListener};

/// Links with a bound port that have not started to accept or dial.
#[derive(Debug)]
pub struct BoundLinks {
    pub(super) config: Config,
    pub(super) listener: TcpListener,
    pub(super) local: SocketAddr,
    /// Number of configured voters, including this node if it votes. For an observer: the number of `peers`, or
    /// the number of seed nodes if `peers` is empty.
    pub voters: usize,
    /// Whether this node is a voter. False if it joins through seed nodes.
    pub voter: bool,
    /// Whether the peers list this node by its advertised name. Each other name in the list is then another node.
    pub(super) is_listed_by_name: bool,
    /// See [`HandshakeHello::listed_hosts`].
    pub(super) listed_hosts: Vec<String>,
    /// Different names that all lead to this node, with their addresses. One of these may be outdated.
    pub(super) doubtful: Vec<(PeerAddr, Vec<SocketAddr>)>,
}

impl BoundLinks {
    /// Returns the listen address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Replaces the configured peers. Useful when their addresses are known only after binding.
    ///
    /// # Errors
    /// [`LinkStartError::TooManyPeers`].
    pub fn set_peers(&mut self, peers: Vec<PeerAddr>) -> Result<(), LinkStartError> {
        self.config.peers = peers;
        self.without_myself()
    }

    /// Removes duplicates and this node's own address, and counts the voters.
    fn without_myself(&mut self) -> Result<(), LinkStartError> {
        let mut seen = BTreeSet::new();
        let advertised = self.config.advertised_host.clone().zip(self.config.advertise.map(|it| it.port()));
        let is_advertised = |peer: &PeerAddr| advertised.as_ref().is_some_and(|(host, port)| peer.is_at(host, *port));
        let is_listed_by_name = self.config.peers.iter().any(is_advertised);
        // The node's own name may have had the address of a peer when the process started.
        let own_name = advertised.clone().filter(|_| self.config.is_founded && !is_listed_by_name);
        let own_name = own_name.map(|(host, port)| PeerAddr { name: None, host, port }).map(|it| (it.resolve(), it));
        let mut mine = vec![self.local];
        match &own_name {
            Some((addresses, _)) if !addresses.is_empty() => mine.extend(addresses),
            _ => mine.extend(self.config.advertise),
        }
        let any = self.local.ip().is_unspecified();
        let is_own = |address: &SocketAddr| {
            mine.contains(address) || (any && address.port() == self.local.port() && is_local(address.ip()))
        };
        // A single entry may lead to another node each time, as that of a load balancer does.
        let (answered, has_others) = (lock(&self.config.own_entries).clone(), self.config.peers.len() > 1);
        let (mut ambiguous, mut names) = (None, Vec::<PeerAddr>::new());
        // The name of each address; `None` stands for this node.
        let mut names_of = BTreeMap::new();
        let hosts = Option::<Vec<String>>::from_iter(self.config.peers.iter().map(PeerAddr::host_name));
        let (mut has_own_name, mut doubtful) = (advertised.is_some(), Vec::new());
        self.config.peers.retain(|peer| {
            // A name can still have the address of its last container, which may be this node's or another peer's now.
            if is_listed_by_name && peer.host_name().is_some() && !is_advertised(peer) {
                let is_new = !names.iter().any(|it| it.is_at(&peer.host, peer.port));
                names.push(peer.clone());
                return is_new;
            }
            let addresses = peer.resolve();
            let own = addresses.iter().find(|address| is_own(address));
            // An IPv4 and an IPv6 address may be one machine.
            let mut alike = addresses.iter().filter(|it| own.is_some_and(|own| own.is_ipv4() == it.is_ipv4()));
            if let Some(other) = alike.find(|it| !is_own(it) && !is_local(it.ip())) {
                ambiguous = Some(LinkStartError::SeveralMachines(peer.clone(), other.ip()));
            }
            let own = own.is_some() || is_advertised(peer) || has_others && answered.contains(peer);
            // A log never corrects the count of its founders.
            if self.config.has_cluster && peer.host_name().is_some_and(|name| name != "localhost") {
                has_own_name |= own;
                if own && advertised.as_ref().is_some_and(|(host, _)| !may_be_one_host(host, &peer.host)) {
                    doubtful.push((peer.clone(), addresses.clone()));
                }
                for place in addresses.iter().map(|it| Some(*it)).chain(own.then_some(None)) {
                    let earlier = names_of.insert(place, peer.clone()).filter(|it| !it.is_at(&peer.host, peer.port));
                    let twice = earlier.map(|it| LinkStartError::TwoNames(it.to_string(), peer.to_string()));
                    ambiguous = ambiguous.take().or(twice);
                }
            }
            let first = addresses.iter().map(|address| seen.insert(*address)).fold(addresses.is_empty(), |a, b| a | b);
            !own && first
        });
        ambiguous.map_or(Ok(()), Err)?;
        // If the name belongs to another founder, this node would found a cluster without that one.
        if let Some(((peer, _), (host, port))) = doubtful.first().zip(advertised).filter(|_| !self.config.is_founded) {
            return Err(LinkStartError::OtherName(peer.to_string(), format!("{host}:{port}")));
        }
        doubtful.extend(own_name.filter(|_| !doubtful.is_empty()).map(|(addresses, name)| (name, addresses)));
        (self.is_listed_by_name, self.doubtful) = (is_listed_by_name, doubtful);
        let fits = |hosts: &Vec<String>| (1..=LISTED_HOST_BYTES_MAX).contains(&hosts.iter().map(String::len).sum());
        let hosts = hosts.filter(|hosts| has_own_name && fits(hosts));
        self.listed_hosts = hosts.map_or_else(Vec::new, |hosts| {
            Vec::from_iter(hosts.into_iter().chain(self.config.advertised_host.clone()))
        });
        let others = self.config.peers.len();
        self.voter = self.config.join.is_empty();
        self.voters = match (self.voter, others) {
            (true, others) => others + 1,
            (false, 0) => self.config.join.len(),
            (false, others) => others,
        };
        if self.voter && others > self.config.max_peers {
            return Err(LinkStartError::TooManyPeers { configured: others, max: self.config.max_peers });
        }
        Ok(())
    }
}

impl Links {
    /// Binds the port. Accepting and dialling begin with [`Prepared::start`](super::Prepared::start).
    ///
    /// # Errors
    /// Fails if the configuration is invalid or the port cannot be bound. The message suggests a fix.
    pub fn bind(config: Config) -> Result<BoundLinks, LinkStartError> {
        if config.me.node.is_client() {
            return Err(LinkStartError::ClientId(config.me.node));
        }
        if matches!(config.security, Security::LoopbackOnly)
            && !config.listen.ip().is_loopback()
            && !config.planted().is(Mutant::OpenToAll)
        {
            return Err(LinkStartError::Unsecured { address: config.listen.to_string() });
        }
        let listen = |error| LinkStartError::Listen { address: config.listen, error };
        let listener = TcpListener::bind(config.listen).map_err(listen)?;
        let local = listener.local_addr().map_err(listen)?;
        let (is_listed_by_name, listed_hosts, doubtful) = Default::default();
        let mut bound =
            BoundLinks { config, listener, local, voters: 0, voter: true, is_listed_by_name, listed_hosts, doubtful };
        bound.without_myself()?;
        Ok(bound)
    }
}

/// Builds this node's hello message.
pub(super) fn hello(
    config: &Config,
    local: SocketAddr,
    voters: usize,
    listed_hosts: Vec<String>,
) -> Result<HandshakeHello, LinkStartError> {
    let [a, b, c, d, e, f, g, h, ..] = keys::random()?;
    let mut name = config.name.to_string();
    while name.len() > NAME_BYTES_MAX {
        name.pop();
    }
    let provides = config.provides.iter().take(PROVIDES_MAX).cloned().collect();
    Ok(HandshakeHello {
        incarnation: config.me,
        name,
        boot: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
        role: match (config.join.is_empty(), config.joiner) {
            (true, _) => HelloRole::Voter,
            (_, true) => HelloRole::Joiner,
            (_, false) => HelloRole::Observer,
        },
        listen: Some(config.advertise.unwrap_or(local)),
        block_bytes_max: BLOCK_BYTES_MAX as u32,
        voters: voters as u32,
        provides,
        claim: config.has_cluster.then(Default::default),
        host: config.advertised_host.clone(),
        listed_hosts,
    })
}

/// Returns whether an interface of this machine has the address. Binding proves nothing: a host may allow any address.
fn is_local(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback()
        || ip.is_unspecified()
        || if_addrs::get_if_addrs().is_ok_and(|all| all.iter().any(|it| it.ip() == ip))
}
