//! Links over TCP: the pure link core ([`crate::protocol::link`]) on sockets,
//! encrypted with Noise.
//!
//! ```text
//!             handshake: identity, admission, keys     one port: links, client protocols
//!   dial  ->  connect --\                        /-- accept <- first bytes
//!                        session (socket, keys)
//!   push -> link core -> writer: combine frames, encrypt once, write once
//!           link core <- reader: large read, decrypt, complete frames -> sink, once per read
//! ```
//!
//! Each peer has one writer thread, and one reader thread per session. The thread that dials a voter becomes the
//! reader. If the writer is idle, a small block is written directly by the thread that pushes it. When a session
//! ends, the link resumes on the next session. A link ends only when the peer restarts, is excluded or leaves.
//!
//! | file | content |
//! |---|---|
//! | `links` `config` | the handle for the runtime; settings |
//! | `accept` `dial` `thread_group` | the threads that accept and open connections |
//! | `handshake` `hello` `admission` `refusals` | the handshake; its messages; who may connect; recent refusals |
//! | `state` `peer` `records` | sessions and their readers; one peer and its writer; encrypted records |
//! | `peer_list` `member_addresses` `last_addresses` | the configured peers; those that a joining node learns; where peers were met |
//! | `keys` `secrets` `private` | keys and secrets; their rotation; files that only their owner can read |
//! | `client` `client_cipher` | a client's end of a link; encryption for clients of other protocols |

mod accept;
mod admission;
pub mod client;
mod client_cipher;
mod clock;
mod config;
mod dial;
#[cfg(feature = "lab")]
pub mod fuzzing;
mod handshake;
mod hello;
pub mod keys;
mod last_addresses;
mod links;
mod member_addresses;
mod peer;
mod peer_list;
mod planted;
pub mod private;
mod records;
mod refusals;
mod secrets;
mod state;
mod thread_group;

pub use client_cipher::{ClientCipher, ClientConnection, ClientSession, PlainBytes};
pub use clock::TransportClock;
#[cfg(feature = "sharing")]
pub(crate) use config::LISTEN_CALL;
pub use config::{
    Config, Credentials, FrameDirection, FrameObserver, LinkStartError, PeerAddr, PeerAddrError, Security,
    TransportLimits,
};
pub use hello::HandshakeError;
#[cfg(all(feature = "cli", feature = "ring"))]
pub(crate) use last_addresses::LAST_ADDRESSES;
pub(crate) use last_addresses::last_addresses;
pub use links::{BoundLinks, Links, Prepared, TransportCounters};
#[cfg(feature = "lab")]
pub use links::{Disconnect, PeerInfo};
pub use member_addresses::known_members;
pub(crate) use peer::send_at_once;
pub(crate) use private::FileLock;

use crate::base::id::{Incarnation, Kind};
use crate::component::{ClusterMet, Lane, PeerChange};
use bytes::Bytes;

/// Receives data and events from a node's links. The transport calls it the *sink*. The methods run on the links'
/// threads, mostly on readers. While one blocks, no more data is read from that peer.
pub trait LinkEvents: Send + Sync + 'static {
    /// Receives the blocks of one socket read, in order. `credits` holds the number of bytes that `from`
    /// acknowledged, per sending component.
    fn received(&self, from: Incarnation, blocks: &mut Vec<ReceivedBlock>, credits: &[(Kind, u64)]);
    /// A peer's incarnation joined or ended. All `received` calls for an incarnation happen between its `Known`
    /// and its `Ended`.
    fn peer(&self, change: PeerChange);
    /// Takes over a connection whose first bytes belong to a client protocol.
    fn dialect(&self, component: Kind, connection: ClientConnection, first: Vec<u8>);
    /// The node must restart with an incarnation number of at least `at_least`. Either the peers reject this
    /// incarnation, because a majority excluded it or they know a newer one, or the voters must be counted again
    /// (`at_least` is 0 then).
    fn superseded(&self, at_least: u64, why: String);
    /// A handshake has shown a node of another cluster, whether or not a link results.
    fn met(&self, _: ClusterMet) {}
    /// A peer keeps refusing this node, because another process runs with its id.
    fn runs_twice(&self, _refusal: String) {}
}

/// A block from a peer.
#[derive(Debug)]
pub struct ReceivedBlock {
    /// The component it is for.
    pub component: Kind,
    /// The lane it came on.
    #[cfg_attr(not(feature = "lab"), expect(dead_code, reason = "tests check the order within a lane"))]
    pub lane: Lane,
    /// The block.
    pub block: Bytes,
}
