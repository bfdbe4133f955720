//! The node: composed by builder calls, started, and controlled through a
//! handle.
//!
//! ```no_run
//! use nodewright::{Delivery, MessageType, Node};
//! use std::time::Duration;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut node = Node::new("alpha", 8888, 5);                  // name, port, maximum number of peers
//! node.listen("172.28.0.2:8888").secret_file("cluster.secret") // without these: loopback only
//!     .has_peers(["172.28.0.2:8888", "172.28.0.3:8888"])       // the node skips its own address
//!     .has_failure_detector(Duration::from_millis(5000), Duration::from_millis(500))   // timeout, period: the fixed-timeout detector
//!     .on_receive_message(MessageType::UniformReliableDelivery, |message| println!("{message}"))
//!     .has_uniform_reliable_delivery();
//! let running = node.start()?;            // Err(WiringReport) lists every fault
//! running.broadcast(Delivery::Uniform, "hello")?;
//! running.join()?;
//! # Ok(())
//! # }
//! ```
//!
//! The order of the calls does not matter. The resolver ([`crate::component::resolve()`]) orders the components
//! and adds missing components that have a default. [`Node::plan`] explains why each component is included.
//! The same calls also build a node for the simulator: see [`Node::stack`].
//!
//! Callbacks run in the component [`app`](callback_host), and request handlers in [`services`]. Both are ordinary
//! components with their own threads. A send window per delivery limits the bytes in flight. A [`Receipt`] reports
//! the progress of a sent message.

mod ask;
mod body;
mod builder;
pub mod callback_host;
mod callback_timer;
mod callback_watchdog;
mod callbacks;
mod check;
pub(crate) mod client;
mod closure_slot;
#[cfg(feature = "replicated_log")]
pub mod cluster;
mod compose;
pub(crate) mod credentials;
mod error;
mod full_mesh;
mod handle;
#[cfg(feature = "replicated_log")]
mod identity;
mod join;
#[cfg(feature = "replicated_log")]
mod leases;
#[cfg(feature = "replicated_log")]
mod levels;
#[cfg(feature = "replicated_log")]
mod log_files;
mod log_part;
#[cfg(feature = "replicated_log")]
mod machine_check;
#[cfg(feature = "replicated_log")]
mod machines;
#[cfg(feature = "replicated_log")]
mod map;
mod message;
mod message_body;
#[cfg(feature = "pages")]
mod monitoring;
mod online;
mod outgoing_request;
pub mod overview;
#[cfg(feature = "pages")]
mod pages;
mod part;
mod peer_directory;
mod publisher;
mod receipt;
mod running;
mod send_path;
mod send_route;
mod send_window;
mod sender;
pub mod services;
mod shown_states;
mod start;
mod stats;
#[cfg(feature = "tokio")]
mod tokio_runtime;
#[cfg(feature = "pages")]
mod web_servers;

pub use crate::component::Peer;
pub use crate::runtime::transport::Security;
pub use ask::Ask;
pub use body::Body;
pub(crate) use builder::Guard;
pub use builder::{LeaderElection, Node};
#[cfg(feature = "pages")]
pub use builder::{Pages, Tls};
pub use callback_host::SlowCallback;
pub(crate) use check::MEMBERS;
pub use client::NodeClient;
#[cfg(feature = "cli")]
pub(crate) use client::are_several_nodes;
#[cfg(feature = "replicated_log")]
pub use cluster::ClusterMember;
pub use error::{SendError, StartError};
pub use handle::NodeHandle;
#[cfg(feature = "replicated_log")]
pub(crate) use identity::has_group;
pub use join::{Join, NodeError};
#[cfg(feature = "replicated_log")]
pub use leases::Lease;
#[cfg(feature = "replicated_log")]
pub(crate) use log_files::LogFiles;
#[cfg(feature = "replicated_log")]
pub use machine_check::{MachineCheck, check as check_machine};
#[cfg(feature = "replicated_log")]
pub use machines::MachineHandle;
#[cfg(feature = "replicated_log")]
pub use map::MapHandle;
pub use message::{Message, MessageType, TypedMessage};
pub use message_body::MessageBody;
pub use online::Online;
pub use outgoing_request::{NodeRef, RequestFuture};
pub use publisher::Publisher;
pub use receipt::{Receipt, ReceiptFuture};
pub use running::{AsyncEvents, EventStream, Running};
pub use send_route::MESSAGE_BYTES_MAX;
pub use send_window::DeliveryStage;
pub use sender::NodeSender;
pub use services::{Responder, TypedRequest};
pub use start::{BoundNode, start_together};

// What services are built with, besides the public API. See `part`.
pub(crate) use builder::{DefaultParts, keys::keys as top_level_keys};
pub(crate) use compose::listen_text;
#[cfg(feature = "pages")]
pub(crate) use pages::{BoundHttpService, HttpService};
pub(crate) use part::{Assembly, Part, PartId};

use std::collections::BTreeMap;
use std::sync::Arc;

/// The parts of a node under construction. The node's own parts are fields, because its builder calls change them.
#[derive(Default)]
struct Parts {
    log: log_part::LogPart,
    #[cfg(feature = "replicated_log")]
    machines: machines::MachinesPart,
    #[cfg(feature = "pages")]
    web: pages::WebPart,
    overview: overview::OverviewPart,
    full_mesh: full_mesh::FullMeshPart,
    added: AddedParts,
}

impl Parts {
    /// Returns all parts, in the order of their ids.
    fn iter(&self) -> impl Iterator<Item = &dyn Part> {
        let mut all: Vec<(PartId, &dyn Part)> = vec![
            (PartId::LOG, &self.log),
            #[cfg(feature = "replicated_log")]
            (PartId::MACHINES, &self.machines),
            #[cfg(feature = "pages")]
            (PartId::WEB, &self.web),
            (PartId::ELECTION, &builder::ElectionPart),
            (PartId::OVERVIEW, &self.overview),
            (PartId::FULL_MESH, &self.full_mesh),
        ];
        for (id, part) in &self.added.0 {
            all.push((*id, &**part));
        }
        all.sort_by_key(|(id, _)| *id);
        all.into_iter().map(|(_, part)| part)
    }
}

/// The parts that services have added. The running node keeps them.
#[derive(Clone, Default)]
struct AddedParts(BTreeMap<PartId, Arc<dyn Part>>);

impl AddedParts {
    fn iter(&self) -> impl Iterator<Item = &Arc<dyn Part>> {
        self.0.values()
    }
}
