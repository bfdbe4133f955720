//! A client's end of a link. A client is not a cluster member. It makes one call at a time, on the caller's thread.
//!
//! A client uses a new random incarnation for each connection. The handshake, records and frames are the same as
//! between members. Components receive a client's blocks like those of any other peer.

use super::clock::TransportClock;
use super::config::{Credentials, LinkStartError, Security};
use super::handshake::{self, HandshakeFailure};
use super::hello::{HandshakeHello, HelloRole};
use super::keys::{self, KeyPair};
use super::records::{FrameParser, RecordBuffer, RecordCipher};
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::Lane;
use crate::protocol::link::{self, BLOCK_BYTES_MAX, FrameHeader, FrameVerdict, Link};
use bytes::Bytes;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};
use thiserror::Error;

/// Maximum number of buffered answers. On overflow the oldest answer is dropped.
const KEPT_MAX: usize = 1024;

/// The error of a client's call. The variant shows whether the request may have taken effect.
#[derive(Debug, Error)]
pub enum ClientError {
    /// The request was not sent, so it had no effect.
    #[error("not done: {0}")]
    NotDone(String),
    /// The request was sent, but no answer arrived. The request may have taken effect.
    #[error("sent, but no answer came ({0}): it may or may not have been done")]
    Unknown(String),
}

/// A client's connection to one node.
#[derive(Debug)]
pub struct ClientLink {
    #[cfg(feature = "lab")]
    me: Incarnation,
    node: RemoteNode,
    socket: TcpStream,
    seal: RecordCipher,
    send_nonce: u64,
    receive_nonce: u64,
    link: Link,
    clock: TransportClock,
    raw: RecordBuffer,
    frames: FrameParser,
    answers: VecDeque<(Kind, Bytes)>,
}

#[derive(Debug)]
struct RemoteNode {
    #[cfg(feature = "lab")]
    incarnation: Incarnation,
    name: String,
    provides: Vec<(Kind, String)>,
}

impl std::fmt::Debug for RecordCipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if matches!(self, RecordCipher::Plain) { "Plain" } else { "Noise" })
    }
}

/// The session's number: a client has only one.
const EPOCH: u64 = 1;

impl ClientLink {
    /// Connects to the first address that answers. A client without its own key can use [`ClientLink::credentials`].
    ///
    /// # Errors
    /// [`ClientError::NotDone`], with the reason the node gave.
    pub fn connect(address: impl ToSocketAddrs, security: &Security, timeout: Duration) -> Result<Self, ClientError> {
        let not_done = |error: &dyn std::fmt::Display| ClientError::NotDone(error.to_string());
        let mut last = ClientError::NotDone("the host name has no address".to_string());
        let addresses = Vec::from_iter(address.to_socket_addrs().map_err(|error| not_done(&error))?);
        // The timeout starts after the lookup, so that a slow name server does not look like a node that does not
        // answer.
        let deadline = Instant::now() + timeout;
        for (tried, &address) in addresses.iter().enumerate() {
            // A silent address must leave time for the others.
            let share = deadline.saturating_duration_since(Instant::now()) / (addresses.len() - tried) as u32;
            match Self::connect_to(address, security, Instant::now() + share) {
                Ok(client) => return Ok(client),
                // A socket reports a read timeout as `WouldBlock`.
                Err(HandshakeFailure::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    last = not_done(&format!("{address}: it accepts the connection, but does not answer in time"))
                }
                Err(HandshakeFailure::Io(error)) => last = not_done(&format!("{address}: {error}")),
                Err(HandshakeFailure::Refused(why) | HandshakeFailure::Refusing(why)) => {
                    last = not_done(&format!("{address}: {why}"))
                }
            }
        }
        Err(last)
    }

    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        self.socket.peer_addr().ok()
    }

    /// Returns whether the node at `address` admits this client, or `None` if no node runs there.
    #[cfg(all(feature = "cli", feature = "ring"))]
    pub(crate) fn is_admitted(address: SocketAddr, security: &Security, timeout: Duration) -> Option<bool> {
        let security = match security {
            // Without a secret, a client may dial only loopback addresses. So use a random secret: a refusal also
            // proves that a node runs there.
            Security::LoopbackOnly if !address.ip().is_loopback() => {
                &Self::credentials(keys::ClusterSecret::generate().ok()?).ok()?
            }
            security => security,
        };
        match Self::connect_to(address, security, Instant::now() + timeout) {
            Ok(_) => Some(true),
            Err(HandshakeFailure::Refused(_)) => Some(false),
            // A process that is paused or overloaded still takes connections.
            Err(HandshakeFailure::Io(_)) => TcpStream::connect_timeout(&address, timeout).ok().map(|_| false),
            Err(HandshakeFailure::Refusing(_)) => None,
        }
    }

    /// Combines the cluster secret with a new key. This is sufficient for nodes without a list of allowed keys.
    ///
    /// # Errors
    /// The operating system gives no randomness.
    pub fn credentials(secret: keys::ClusterSecret) -> Result<Security, LinkStartError> {
        let credentials = Credentials::new(secret, KeyPair::generate()?);
        Ok(Security::Secured(credentials.into()))
    }

    fn connect_to(address: SocketAddr, security: &Security, deadline: Instant) -> Result<Self, HandshakeFailure> {
        if matches!(security, Security::LoopbackOnly) && !address.ip().is_loopback() {
            let why = "a client needs the cluster secret for any address but loopback";
            return Err(HandshakeFailure::Io(io::Error::other(why)));
        }
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let socket = TcpStream::connect_timeout(&address, left)?;
        socket.set_nodelay(true)?;
        let random = keys::random().map_err(io::Error::other)?;
        let [id, boot] = [0, 8].map(|at| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&random[at..at + 8]);
            u64::from_le_bytes(bytes)
        });
        let me = Incarnation::new(NodeId::client(id), 1);
        let mine = HandshakeHello {
            incarnation: me,
            name: "client".to_string(),
            boot,
            role: HelloRole::Client,
            listen: None,
            block_bytes_max: BLOCK_BYTES_MAX as u32,
            voters: 0,
            provides: Vec::new(),
            claim: None,
            host: None,
            listed_hosts: Vec::new(),
        };
        let agreed = handshake::dial(&socket, security, &mine, deadline, |hello, key| {
            if let (Security::Secured(credentials), Some(key)) = (security, &key) {
                credentials.admits(&hello.name, hello.incarnation.node, key)?;
            }
            Ok(hello)
        })?;
        let clock = TransportClock::start();
        let hello = agreed.judged;
        let mut link = Link::new(link::Config::default());
        link.set_lossless(true);
        link.session(clock.now(), hello.incarnation, EPOCH);
        Ok(ClientLink {
            #[cfg(feature = "lab")]
            me,
            node: RemoteNode {
                #[cfg(feature = "lab")]
                incarnation: hello.incarnation,
                name: hello.name,
                provides: hello.provides,
            },
            socket,
            seal: agreed.seal,
            send_nonce: agreed.send_nonce,
            receive_nonce: agreed.receive_nonce,
            link,
            clock,
            raw: RecordBuffer::new(),
            frames: FrameParser::default(),
            answers: VecDeque::new(),
        })
    }

    /// Returns this client's incarnation, as the node sees it.
    #[cfg(feature = "lab")]
    pub fn me(&self) -> Incarnation {
        self.me
    }

    /// Returns the node's incarnation.
    #[cfg(feature = "lab")]
    pub fn node(&self) -> Incarnation {
        self.node.incarnation
    }

    /// The node's name.
    pub fn node_name(&self) -> &str {
        &self.node.name
    }

    /// Whether the node has a component.
    pub fn provides(&self, component: Kind) -> bool {
        self.node.provides.iter().any(|(kind, _)| *kind == component)
    }

    /// Sends a block to a component and waits for the next block from it.
    ///
    /// # Errors
    /// [`ClientError`], which shows whether the request may have taken effect.
    pub fn call(&mut self, component: Kind, block: Bytes, timeout: Duration) -> Result<Bytes, ClientError> {
        let deadline = Instant::now() + timeout;
        self.send(component, block)?;
        self.next(component, deadline)
    }

    /// Sends a block to a component of the node.
    ///
    /// # Errors
    /// [`ClientError::NotDone`] if the node has no such component or the block
    /// is too long, [`ClientError::Unknown`] if the connection broke meanwhile.
    pub fn send(&mut self, component: Kind, block: Bytes) -> Result<(), ClientError> {
        if !self.provides(component) {
            let name = &self.node.name;
            return Err(ClientError::NotDone(format!("{name} has no component {component:?}")));
        }
        if block.len() > BLOCK_BYTES_MAX {
            return Err(ClientError::NotDone(format!("{} bytes are over the limit of {BLOCK_BYTES_MAX}", block.len())));
        }
        self.link.push(Lane::Control, component, block);
        self.write().map_err(|error| ClientError::Unknown(error.to_string()))
    }

    /// Waits for the next block from a component; blocks from others are kept.
    ///
    /// # Errors
    /// [`ClientError::Unknown`] when the deadline passes or the connection ends.
    pub fn next(&mut self, component: Kind, deadline: Instant) -> Result<Bytes, ClientError> {
        loop {
            if let Some(at) = self.answers.iter().position(|(from, _)| *from == component)
                && let Some((_, block)) = self.answers.remove(at)
            {
                return Ok(block);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ClientError::Unknown("the deadline passed".to_string()));
            }
            self.read(left).map_err(|error| ClientError::Unknown(error.to_string()))?;
        }
    }

    /// Reads once. Waits at most for `left`, or until the link's next deadline.
    fn read(&mut self, left: Duration) -> io::Result<()> {
        let due = self.link.deadline().map(|at| at.since(self.clock.now()));
        let wait = due.map_or(left, |due| due.min(left)).max(Duration::from_millis(1));
        self.socket.set_read_timeout(Some(wait))?;
        match self.raw.read(&self.socket) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                self.link.tick(self.clock.now());
                return self.write();
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            Err(error) => return Err(error),
        }
        if !self.raw.open(&self.seal, &mut self.receive_nonce, &mut self.frames.plain) || !self.frames.split() {
            return Err(io::Error::other("the node sent a malformed frame"));
        }
        let now = self.clock.now();
        for (header, block) in self.frames.whole.drain(..) {
            if self.link.receive(EPOCH, &header, now, &mut Vec::new()) == FrameVerdict::Deliver {
                if self.answers.len() == KEPT_MAX {
                    self.answers.pop_front();
                }
                self.answers.push_back((header.component, block));
            }
        }
        if self.link.ready(now) { self.write() } else { Ok(()) }
    }

    /// Writes all frames that the link is ready to send.
    fn write(&mut self) -> io::Result<()> {
        loop {
            let mut plain = Vec::new();
            self.link.transmit(self.clock.now(), 64 << 10, &mut |header: &FrameHeader, block| {
                plain.extend_from_slice(&header.encode());
                plain.extend_from_slice(block);
            });
            if plain.is_empty() {
                return Ok(());
            }
            let mut sealed = Vec::new();
            let broken = |_| io::Error::other("the record cannot be encrypted");
            self.seal.seal(&mut self.send_nonce, &plain, &mut sealed).map_err(broken)?;
            self.socket.write_all(&sealed)?;
        }
    }
}
