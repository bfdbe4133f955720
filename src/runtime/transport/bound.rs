//! Binds the port and removes this node from the configured peers, before the links start.
//! So the number of voters is known before any component starts.

use super::config::{Config, LinkStartError, PeerAddr, Security};
use super::hello::{HandshakeHello, HelloRole, NAME_BYTES_MAX, PROVIDES_MAX};
use super::keys;
use super::links::Links;
use super::peer_list::{PeerNames, other_peers};
use super::planted::Mutant;
use crate::protocol::link::BLOCK_BYTES_MAX;
use std::net::{SocketAddr, TcpListener};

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
    pub(super) names: PeerNames,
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
        (self.config.peers, self.names) = other_peers(&self.config, self.local)?;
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
        let mut bound = BoundLinks { config, listener, local, voters: 0, voter: true, names: PeerNames::default() };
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
