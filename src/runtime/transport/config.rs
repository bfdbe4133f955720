//! Configuration of a node's links.

use super::HandshakeError;
use super::client_cipher::ClientCipher;
use super::clock::TransportClock;
use super::keys::{ClusterSecret, KeyPair, PublicKey};
use super::planted::{Mutant, PlantedMutant};
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::base::time::Time;
use crate::protocol::link::{self, FrameHeader};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use thiserror::Error;

/// Configuration of the links.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's incarnation.
    pub me: Incarnation,
    /// This node's name.
    pub name: Arc<str>,
    /// Where to listen; port 0 lets the system choose.
    pub listen: SocketAddr,
    /// The address announced to peers, if it differs from the listen address.
    pub advertise: Option<SocketAddr>,
    /// The host name from which `advertise` comes. Joining nodes dial the name, and so follow it to a new address.
    pub advertised_host: Option<String>,
    /// The voters' addresses. May include this node's address.
    pub peers: Vec<PeerAddr>,
    /// Seed nodes. If any are given, this node is an observer and connects to one of them, unless `joiner` is set.
    pub join: Vec<PeerAddr>,
    /// Whether this node is a joining node, which connects to all members instead of one seed node. Requires `join`.
    pub joiner: bool,
    /// Whether the node has a log, which [names its cluster](super::Links::announce). True even before the cluster is
    /// founded. A joining node dials only after that announcement.
    pub has_cluster: bool,
    /// Whether the log's directory belongs to a cluster already, so that `peers` no longer decides the initial members.
    pub is_founded: bool,
    /// The entries of `peers` at which this node has reached itself. Shared by all its incarnations.
    pub own_entries: Arc<Mutex<BTreeSet<PeerAddr>>>,
    /// File in which a joining node stores the members' addresses. Read by [`super::known_members`].
    pub members_file: Option<PathBuf>,
    /// Directory in which the node notes where it has last met each peer.
    pub last_addresses_in: Option<PathBuf>,
    /// Maximum number of connected peers, excluding clients. Further peers are rejected with an error, unless they are
    /// configured voters or members of the log.
    pub max_peers: usize,
    /// Authentication and encryption of the links.
    pub security: Security,
    /// The file from which the secret in `security` comes. The links follow a rotation in this file.
    pub secret_file: Option<PathBuf>,
    /// Connection limits and timeouts.
    pub limits: TransportLimits,
    /// Components that this node has: kind and name.
    pub provides: Vec<(Kind, String)>,
    /// The first bytes of each client protocol, and the component that handles it.
    pub dialects: Vec<(&'static [u8], Kind)>,
    /// Encryption for the clients of these protocols that ask for it.
    pub client_cipher: Option<Arc<dyn ClientCipher>>,
    /// Settings of the perfect links.
    pub link: link::Config,
    /// The node's clock.
    pub clock: TransportClock,
    /// Optional callback for sent and received frames.
    pub watch: Option<FrameObserver>,
    #[cfg(test)]
    pub(crate) planted: PlantedMutant,
}

/// Whether a frame is sent or received.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum FrameDirection {
    /// The frame is about to be written.
    Sent,
    /// The frame was received and accepted.
    Arrived,
}

type FrameCallback = dyn Fn(Time, FrameDirection, Incarnation, &FrameHeader) + Send + Sync;

/// A callback that receives each frame header and its peer. Runs under the link's lock, so it must not block or
/// call the links.
#[derive(Clone)]
pub struct FrameObserver(Arc<FrameCallback>);

impl FrameObserver {
    /// Creates an observer that calls `tell` for each frame.
    pub fn new(tell: impl Fn(Time, FrameDirection, Incarnation, &FrameHeader) + Send + Sync + 'static) -> Self {
        FrameObserver(Arc::new(tell))
    }

    pub(super) fn tell(&self, at: Time, passing: FrameDirection, peer: Incarnation, header: &FrameHeader) {
        (self.0)(at, passing, peer, header);
    }
}

impl fmt::Debug for FrameObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FrameWatch")
    }
}

impl Config {
    /// Returns a loopback-only configuration without peers, with default limits.
    pub fn new(me: Incarnation, name: &str, listen: SocketAddr) -> Self {
        Config {
            me,
            name: name.into(),
            listen,
            advertise: None,
            advertised_host: None,
            peers: Vec::new(),
            join: Vec::new(),
            joiner: false,
            has_cluster: false,
            is_founded: false,
            own_entries: Arc::default(),
            members_file: None,
            last_addresses_in: None,
            max_peers: 64,
            security: Security::LoopbackOnly,
            secret_file: None,
            limits: TransportLimits::default(),
            provides: Vec::new(),
            dialects: Vec::new(),
            client_cipher: None,
            link: link::Config::default(),
            clock: TransportClock::start(),
            watch: None,
            #[cfg(test)]
            planted: PlantedMutant::default(),
        }
    }

    pub(super) fn planted(&self) -> PlantedMutant {
        #[cfg(test)]
        let planted = self.planted;
        #[cfg(not(test))]
        let planted = PlantedMutant::default();
        planted
    }
}

/// Selects how links are authenticated and encrypted.
#[derive(Clone, Debug)]
pub enum Security {
    /// Noise with the cluster secret and static keys.
    Secured(Arc<Credentials>),
    /// Unencrypted. The node therefore binds and dials loopback addresses only.
    LoopbackOnly,
    /// Unencrypted, on any address. Must be chosen explicitly.
    Insecure,
}

/// The secret and keys with which nodes authenticate each other.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The cluster secret.
    pub secret: ClusterSecret,
    /// This node's static keys.
    pub keys: KeyPair,
    /// Keys that may connect. `None` admits every node that has the secret.
    pub allowed: Option<BTreeSet<PublicKey>>,
    /// Node names that are bound to a key. A pin also covers the node id that is derived from the name. A pinned key
    /// may connect under its name even if it is not in `allowed`.
    pub pinned: BTreeMap<String, PublicKey>,
    #[cfg(test)]
    pub(super) planted: PlantedMutant,
}

impl Credentials {
    /// Creates credentials that admit every node with the secret.
    pub fn new(secret: ClusterSecret, keys: KeyPair) -> Self {
        Credentials {
            secret,
            keys,
            allowed: None,
            pinned: BTreeMap::new(),
            #[cfg(test)]
            planted: PlantedMutant::default(),
        }
    }

    pub(super) fn planted(&self) -> PlantedMutant {
        #[cfg(test)]
        let planted = self.planted;
        #[cfg(not(test))]
        let planted = PlantedMutant::default();
        planted
    }

    /// Checks whether the node with this name and id may connect with `key`.
    pub(super) fn admits(&self, name: &str, id: NodeId, key: &PublicKey) -> Result<(), HandshakeError> {
        // Compare the id too, or a node with another name could impersonate the pinned node.
        let pin = self.pinned.iter().find(|(pinned, _)| *pinned == name || NodeId::from_name(pinned) == id);
        match (pin, &self.allowed) {
            (Some((_, pinned)), _) if pinned == key => Ok(()),
            (Some(_), _) if self.planted().is(Mutant::PinNotConsulted) => Ok(()),
            (Some((name, _)), _) => Err(HandshakeError::PinnedKey { name: name.clone(), key: key.to_string() }),
            (None, Some(_)) if self.planted().is(Mutant::AllowListNotConsulted) => Ok(()),
            (None, Some(allowed)) if !allowed.contains(key) => Err(HandshakeError::UnknownKey { key: key.to_string() }),
            (None, _) => Ok(()),
        }
    }
}

/// Limits and timeouts for connections, including unauthenticated ones.
#[derive(Copy, Clone, Debug)]
pub struct TransportLimits {
    /// Connections in a handshake, at least 2. If more clients connect, those that have sent nothing are closed first.
    /// Default: 256.
    pub half_open_max: usize,
    /// How long a handshake may take.
    pub handshake_timeout: Duration,
    /// Maximum number of clients connected at the same time.
    pub clients_max: usize,
    /// How long a connection attempt may take.
    pub connect_timeout: Duration,
    /// Longest pause between two attempts to reach a peer. The first pause is a fiftieth of this value.
    pub redial_after_max: Duration,
    /// How long a leaving node waits for its peers to acknowledge the queued data, and to read that it leaves.
    pub leave_within: Duration,
    /// A link is cut if the other node accepts no data for this long. Default: 10 s.
    pub unanswered_max: Duration,
}

impl Default for TransportLimits {
    fn default() -> Self {
        TransportLimits {
            half_open_max: 256,
            handshake_timeout: Duration::from_secs(5),
            clients_max: 256,
            connect_timeout: Duration::from_secs(2),
            redial_after_max: Duration::from_secs(1),
            leave_within: Duration::from_secs(1),
            unanswered_max: Duration::from_secs(10),
        }
    }
}

/// A peer's configured address: `host:port` or `name@host:port`.
#[derive(Clone, PartialEq, Eq, Debug, Hash, PartialOrd, Ord)]
pub struct PeerAddr {
    /// The node's name, if given.
    pub name: Option<String>,
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl PeerAddr {
    /// Returns the host, unless it is an IP address.
    pub(crate) fn host_name(&self) -> Option<String> {
        self.host.parse::<IpAddr>().is_err().then(|| self.host.clone())
    }

    /// Returns whether this is that host and port. DNS ignores case, and a final dot.
    pub(super) fn is_at(&self, host: &str, port: u16) -> bool {
        self.port == port && self.host.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'))
    }

    /// The addresses that the host has now; empty if it has none.
    pub(crate) fn resolve(&self) -> Vec<SocketAddr> {
        (self.host.as_str(), self.port).to_socket_addrs().map(Iterator::collect).unwrap_or_default()
    }

    /// Resolves all names side by side. A name has no address if its lookup takes longer than `within`.
    pub(super) fn resolve_all(peers: &[PeerAddr], within: Duration) -> Vec<Vec<SocketAddr>> {
        let until = std::time::Instant::now() + within;
        let lookups = Vec::from_iter(peers.iter().map(|peer| {
            peer.host_name()?;
            let ((found, lookup), peer) = (flume::bounded(1), peer.clone());
            // A lookup cannot be cancelled, so nobody waits for its thread.
            let thread = std::thread::Builder::new().name("nw-lookup".into());
            thread.spawn(move || found.send(peer.resolve())).ok().map(|_| lookup)
        }));
        let addresses = |(peer, lookup): (&PeerAddr, Option<flume::Receiver<Vec<SocketAddr>>>)| match lookup {
            Some(lookup) => lookup.recv_deadline(until).unwrap_or_default(),
            None => peer.resolve(),
        };
        peers.iter().zip(lookups).map(addresses).collect()
    }
}

impl From<SocketAddr> for PeerAddr {
    fn from(address: SocketAddr) -> Self {
        PeerAddr { name: None, host: address.ip().to_string(), port: address.port() }
    }
}

impl fmt::Display for PeerAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.name {
            write!(f, "{name}@")?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The text is not a valid peer address.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("'{text}' is not a peer address ({why}): write host:port or name@host:port")]
pub struct PeerAddrError {
    text: String,
    why: &'static str,
}

impl FromStr for PeerAddr {
    type Err = PeerAddrError;

    fn from_str(text: &str) -> Result<Self, PeerAddrError> {
        let wrong = |why| PeerAddrError { text: text.to_string(), why };
        let (name, address) = match text.trim().split_once('@') {
            Some(("", _)) => return Err(wrong("the name is empty")),
            Some((name, address)) => (Some(name.to_string()), address),
            None => (None, text.trim()),
        };
        let (host, Some(port)) = crate::base::address::split(address) else { return Err(wrong("there is no port")) };
        let port = match port.parse::<u16>() {
            Ok(0) => return Err(wrong("port 0 cannot be dialled")),
            Ok(port) => port,
            Err(_) => return Err(wrong("the port is not a number up to 65535")),
        };
        let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = match inner {
            Some(inner) if inner.parse::<IpAddr>().is_ok() => inner,
            Some(_) => return Err(wrong("the text in brackets is not an IP address")),
            None if host.is_empty() => return Err(wrong("there is no host")),
            None if host.contains(':') => return Err(wrong("an IPv6 address must be in brackets")),
            None if host.contains(|c: char| c.is_whitespace() || c == '/') => return Err(wrong("invalid host name")),
            None => host,
        };
        Ok(PeerAddr { name, host: host.to_string(), port })
    }
}

/// The builder call that an error names if an address cannot be used.
pub(crate) const LISTEN_CALL: &str = ".listen(\"host:port\")";

/// Why links cannot start.
#[derive(Debug, Error)]
pub enum LinkStartError {
    /// The port is taken, or the address is not this machine's.
    #[error("cannot listen on {address}: {error}; choose another with {LISTEN_CALL} or stop what uses it")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The error from the operating system.
        error: std::io::Error,
    },
    /// The address is reachable from other machines, but there is no cluster secret.
    #[error(
        "{address} can be reached from other machines but there is no cluster secret: add .secret_file(\"cluster.secret\") \
         (`nodewright keygen` makes one), or write .insecure() if everyone may link"
    )]
    Unsecured {
        /// The address listened on or dialled.
        address: String,
    },
    /// The number of configured voters exceeds the peer limit.
    #[error("{configured} other peers are configured but at most {max} may be connected: raise the peer limit")]
    TooManyPeers {
        /// Other voters in the list.
        configured: usize,
        /// The limit.
        max: usize,
    },
    /// One entry of the peers stands for this node and for others, so the voters cannot be counted.
    #[error("the peer {0} names this machine and also {1}: list each voter by a name or an address of its own")]
    SeveralMachines(PeerAddr, IpAddr),
    /// Two names among the peers lead to one node, so the voters cannot be counted.
    #[error(
        "the peers {0} and {1} lead to one node, so the voters cannot be counted: list each voter once, or start again \
         when no name has an outdated address"
    )]
    TwoNames(String, String),
    /// A name among the peers leads to this node, which advertises another name.
    #[error(
        "the peer {0} leads to this node, which advertises {1}, so the founders cannot be counted: list this node as \
         {1}, or start again when no name has an outdated address"
    )]
    OtherName(String, String),
    /// A member's id has the bit that marks clients.
    #[error("{0} is a client's id, not a member's")]
    ClientId(NodeId),
    /// A key could not be created or read.
    #[error(transparent)]
    Key(#[from] super::keys::KeyError),
    /// A thread could not be started.
    #[error("a thread could not be started: {0}")]
    Thread(std::io::Error),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_addresses_are_read_or_refused_with_the_reason() {
        let read = |text: &str| text.parse::<PeerAddr>().map(|addr| addr.to_string()).map_err(|e| e.why);
        assert_eq!(read("172.28.0.2:8888"), Ok("172.28.0.2:8888".into()));
        assert_eq!(read(" alpha@node-a:8888 "), Ok("alpha@node-a:8888".into()));
        assert_eq!(read("[::1]:80"), Ok("[::1]:80".into()));
        assert_eq!(read("node-a"), Err("there is no port"));
        assert_eq!(read("node-a:99999"), Err("the port is not a number up to 65535"));
        assert_eq!(read("node-a:0"), Err("port 0 cannot be dialled"));
        assert_eq!(read("::1:80"), Err("an IPv6 address must be in brackets"));
        assert_eq!(read("@a:1"), Err("the name is empty"));
        assert_eq!(read(":80"), Err("there is no host"));
        assert_eq!(read("http://a:80"), Err("an IPv6 address must be in brackets"));
    }
}
