//! The node: composed by builder calls, started, and controlled through a handle.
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
//! This layer imports no service: a service joins a node as a `Part`.
//!
//! | stage | files |
//! |---|---|
//! | building | `builder` records the calls. `part` is the interface for services; `log_part`, `machines`, `web_servers` and `overview` are the node's own parts |
//! | starting | `compose` resolves the components; `credentials` finds the secret and the token; `start` checks the machine, binds and starts; `log_directory` reads the log's identity |
//! | handles | `running` for the user's threads; `handle` for threads, tasks and the simulator; `map`; `client` for other processes |
//! | sending | `sending` leads through `send_window`, which limits the bytes in flight; `outgoing_request`; `message_body` has the wire format |
//! | receiving | `callback_host` runs the callbacks with a `message`, and fills `peer_directory`; `request_handlers` runs the handlers. Both are ordinary components |
//! | operating | `cluster` changes members and makes backups; `stats`; `overview/health` decides readiness |
//! | testing | `machine_check` tests a user's state machine in the simulator |

mod builder;
pub mod callback_host;
pub(crate) mod client;
#[cfg(feature = "replicated_log")]
pub mod cluster;
mod compose;
pub(crate) mod credentials;
mod error;
mod handle;
#[cfg(feature = "replicated_log")]
mod log_directory;
mod log_part;
#[cfg(feature = "replicated_log")]
mod machine_check;
#[cfg(feature = "replicated_log")]
mod machines;
#[cfg(feature = "replicated_log")]
mod map;
mod message;
mod message_body;
mod outgoing_request;
pub mod overview;
mod part;
mod peer_directory;
pub mod request_handlers;
mod running;
mod send_window;
mod sending;
mod start;
mod stats;
#[cfg(feature = "tokio")]
mod tokio_runtime;
#[cfg(feature = "pages")]
mod web_servers;

pub use crate::component::Peer;
pub use crate::runtime::transport::Security;
pub(crate) use builder::Guard;
pub use builder::{LeaderElection, Node};
pub use callback_host::SlowCallback;
pub use client::NodeClient;
#[cfg(feature = "cli")]
pub(crate) use client::are_several_nodes;
#[cfg(feature = "replicated_log")]
pub use cluster::ClusterMember;
pub use error::{SendError, StartError};
pub use handle::NodeHandle;
#[cfg(feature = "replicated_log")]
pub(crate) use log_directory::{LogFiles, has_group};
#[cfg(feature = "replicated_log")]
pub use machine_check::{MachineCheck, check as check_machine};
#[cfg(feature = "replicated_log")]
pub use machines::MachineHandle;
#[cfg(feature = "replicated_log")]
pub use map::{Lease, MapHandle};
pub use message::{Message, MessageType, TypedMessage};
pub use message_body::MessageBody;
pub use outgoing_request::{NodeRef, RequestFuture};
pub use peer_directory::Online;
pub use request_handlers::{Ask, Responder, TypedRequest};
pub use running::{AsyncEvents, EventStream, Running};
pub use send_window::DeliveryStage;
pub use sending::{Body, MESSAGE_BYTES_MAX, NodeSender, Publisher, Receipt, ReceiptFuture};
pub(crate) use start::MEMBERS;
pub use start::{BoundNode, Join, NodeError, start_together};
#[cfg(feature = "pages")]
pub use web_servers::{Pages, Tls};

// What services are built with, besides the public API. See `part`.
pub(crate) use builder::{DefaultParts, keys::keys as top_level_keys};
pub(crate) use compose::listen_text;
pub(crate) use part::{Assembly, Part, PartId};
#[cfg(feature = "pages")]
pub(crate) use web_servers::{BoundHttpService, HttpService};

use std::collections::BTreeMap;
use std::sync::Arc;

/// The parts of a node under construction. The node's own parts are fields, because its builder calls change them.
#[derive(Default)]
struct Parts {
    log: log_part::LogPart,
    #[cfg(feature = "replicated_log")]
    machines: machines::MachinesPart,
    #[cfg(feature = "pages")]
    web: web_servers::WebPart,
    overview: overview::OverviewPart,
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
