//! Nodewright is a toolbox for distributed systems. You build a node from ready-made parts: failure detection,
//! broadcast, leader election, a replicated log. The same code runs on real machines and in a simulator.
//!
//! Three nodes in one process:
//!
//! ```
//! use nodewright::{Delivery, MessageType, Node, start_together};
//! use std::time::Duration;
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let mut nodes = ["alpha", "beta", "gamma"].map(|name| Node::new(name, 0, 2)); // port 0: any free port; 2 peers
//!     for node in &mut nodes {
//!         node.has_uniform_reliable_delivery()
//!             .on_receive_message(MessageType::UniformReliableDelivery, |message| println!("received {message}"));
//!     }
//!     let cluster = start_together(nodes)?;
//!     let receipt = cluster[0].broadcast(Delivery::Uniform, "hello")?;
//!     receipt.wait_stable(Duration::from_secs(30))?; // until all nodes have the message
//!     cluster.iter().for_each(|node| node.stop());
//!     Ok(())
//! }
//! ```
//!
//! # I want to ...
//!
//! | I want to ... | use | read |
//! |---|---|---|
//! | send a message to all nodes | [`Running::broadcast`] | [guide::guarantees] |
//! | send a message to one node, or ask a question | [`Running::send`], [`Running::request`] | [guide::library] |
//! | know who is online | [`Online`] | [guide::library] |
//! | have a leader | [`Node::has_election`] | [guide::library] |
//! | have the same order of commands on all nodes | [`Node::has_replicated_log`] | [guide::replicated_log] |
//! | replicate my own state | [`machine::StateMachine`] | [guide::state_machines] |
//! | spread work over the nodes by keys | [`actor::Actor`] | [guide::actors] |
//! | publish and subscribe by name | [`topic::Topic`] | [guide::topics] |
//! | store documents | [`Node::has_documents`] | [guide::documents] |
//! | store files | [`Node::has_ring`] | [guide::ring] |
//! | hide data in images | [`stego::embed`] | [guide::steganography] |
//! | share pictures with a limited number of views | [`sharing::Peer`] | [guide::sharing] |
//! | write a part of my own | [`component::NetComponent`] | [guide::library] |
//! | test under crashes and network faults | [`sim::World`] | [guide::simulator] |
//!
//! # Features
//!
//! All features but `postgres` are on by default. [guide::features] shows what each one adds, and how to use the library
//! with fewer dependencies.

// The feature `lab` opens private modules for `tests/lab`: their documentation is for developers.
#![cfg_attr(feature = "lab", allow(missing_docs))]
// Private modules re-export names for the laboratory. The build with `lab` finds the imports that nobody uses.
#![cfg_attr(not(feature = "lab"), allow(unused_imports), warn(unnameable_types))]
// A build with fewer features leaves shared helpers unused.
#![cfg_attr(not(feature = "default"), allow(dead_code, unnameable_types))]

// Actors and topics name the crate as its users do.
extern crate self as nodewright;

pub use base::encoding::{Encoding, EncodingError};
pub use base::error::CallError;
pub use base::lsb;
pub use base::{error, event, id};
pub use bytes::Bytes;
pub use component::{Undecodable, Unsent};
#[cfg(feature = "replicated_log")]
pub use node::ClusterMember;
pub use node::NodeHandle;
pub use node::{Ask, RequestFuture, Responder};
pub use node::{
    AsyncEvents, Body, BoundNode, DeliveryStage, EventStream, Join, LeaderElection, MESSAGE_BYTES_MAX, Message,
    MessageBody, MessageType, Node, NodeClient, NodeError, NodeRef, NodeSender, Online, Peer, Publisher, Receipt,
    ReceiptFuture, Running, Security, SendError, SlowCallback, StartError, TypedMessage, TypedRequest, start_together,
};
#[cfg(feature = "pages")]
pub use node::{Pages, Tls};
pub use protocol::clock::{Lamport, VectorClock};
pub use protocol::delivery::{Delivery, Gap, GapReason, Guarantee, Order};
pub use protocol::election::{Epoch, Fence, LeaderElected, LeaderLost, RankBy, StaleEpoch};
pub use protocol::failure_detector::Suspicion;
pub use protocol::membership::{Member, View};
pub use protocol::request::Params;
pub use runtime::transport::Credentials;
pub use runtime::transport::keys::{ClusterSecret, KeyError, KeyPair, PublicKey};
pub use runtime::{ComponentRestarted, DeadLetter, ExitReason, NodeCounters, NodeRestarted, Pending, use_one_arena};
#[cfg(feature = "actors")]
pub use service::actor;
#[cfg(feature = "cloud")]
pub use service::cloud::Cloud;
pub use service::config::{Config, ConfigError, config_example};
pub use service::topic;

/// The names that most programs need: `use nodewright::prelude::*;`.
pub mod prelude {
    #[doc(no_inline)]
    pub use crate::{Delivery, Join, MessageType, Node};
}

/// The state of a cluster as plain values.
///
/// [`Running::overview`] returns the [`Overview`](overview::Overview) of a node with [`Node::has_overview`].
/// [The guide](guide::overview) explains the values.
pub mod overview {
    pub use crate::component::Proof;
    pub use crate::protocol::overview::{
        ClusterHistory, ClusterVerdict, CollectionOverview, ComponentOverview, CopiesPage, DocumentsOverview,
        FileCopies, FileCounts, FilesOverview, Gauges, Health, Hearing, HistoryPoint, HistorySpan, MachineUsage,
        MayStop, NodeGauges, NodeOverview, Overview, PageAccess, PartCopy, RepairProgress, Situation, StateSource,
        StopAdvice, TaskCounts, TasksOverview, TimelineEvent,
    };
}

/// Your own replicated state machines.
///
/// Implement [`StateMachine`](machine::StateMachine), add it with [`Node::has_state_machine`], and use it through
/// [`Running::machine`]. [The tutorial](guide::tutorial) has a complete program, and
/// [`check`](machine::check) tests a machine under random faults. Needs the feature `replicated_log`.
#[cfg(feature = "replicated_log")]
pub mod machine {
    pub use crate::base::encoding::{
        decode_whole, earlier_fingerprints, encode_whole, fingerprint, hash_positions, steady_fingerprint,
    };
    pub use crate::node::{MachineCheck, MachineHandle, check_machine as check};
    pub use crate::protocol::own_machines::{
        Applied, Committed, MachineStopped, OwnMachines, Propose, Read, ReadCluster, ReadTime, StateMachine, Versions,
    };
    pub use crate::protocol::replicated_log::{Consistency, IdempotencyKey, KeyFromText};
}

/// The replicated map: keys and values on all voters, with transactions and watches.
///
/// [`Running::map`] returns the [`MapHandle`](map::MapHandle) of a node with [`Node::has_replicated_log`]. Needs the feature
/// `replicated_log`.
#[cfg(feature = "replicated_log")]
pub mod map {
    pub use crate::node::{Lease, MapHandle};
    pub use crate::protocol::replicated_log::{
        Consistency, DisksFull, FencingToken, GroupMember, IdempotencyKey, KeyFromText, LEVEL_MAX, LevelStatus,
        LogLeader, NodeVersion, ReplicaDisabled, ReplicaStatus,
    };
    pub use crate::protocol::replicated_map::{
        Condition, KeyChange, KeyPage, KeyValue, MapChanges, Operation, ReadResult, Transaction, TxnError, TxnOutcome,
    };

    /// The map for your own components, which make these calls with [`Context::call`](crate::component::Context::call).
    ///
    /// The node needs [`Node::has_replicated_log`](crate::Node::has_replicated_log). Each call has the guarantees and
    /// the errors of the function of [`MapHandle`] with the same name.
    ///
    /// ```
    /// use nodewright::component::{Answers, Call, Context, Input, NetComponent, Reply};
    /// use nodewright::map::{Transaction, TxnOutcome, calls::Commit};
    /// use nodewright::{CallError, Node, error::Fault, sim::World};
    /// use std::time::Duration;
    ///
    /// #[derive(Default)]
    /// struct Registrar;
    ///
    /// struct Register(String);
    ///
    /// impl Call for Register {
    ///     type To = Registrar;
    ///     type Reply = TxnOutcome;
    ///     type Error = CallError;
    /// }
    ///
    /// impl Answers<Register> for Registrar {
    ///     fn answer(&mut self, Register(name): Register, reply: Reply<Register>, cx: &mut Context<'_, Self>) {
    ///         let commit = Commit { transaction: Transaction::default().put(name, "registered"), key: None };
    ///         cx.call(commit, reply.deadline(), move |outcome| (reply, outcome));
    ///     }
    /// }
    ///
    /// impl NetComponent for Registrar {
    ///     const NAME: &'static str = "registrar";
    ///     type Message = ();
    ///     type Signal = (Reply<Register>, Result<TxnOutcome, CallError>);
    ///
    ///     fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
    ///         if let Input::Signal((reply, outcome)) = input {
    ///             reply.clone().send(outcome.clone(), cx);
    ///         }
    ///         Ok(())
    ///     }
    /// }
    ///
    /// let mut node = Node::new("alpha", 0, 1);
    /// node.has_replicated_log("data").has_component(Registrar::default);
    /// let mut world = World::new(7);
    /// let alpha = world.add_node("alpha", node.stack()?);
    /// world.call(alpha, Register("ada".into()), Duration::from_secs(10))?;
    /// let map = world.handle(alpha).map();
    /// assert!(world.block_on(map.get_async("ada", Duration::from_secs(10)))?.is_some());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub mod calls {
        pub use crate::protocol::replicated_map::{
            AcquireLease, AwaitLeaseEnd, Commit, CommitFenced, CommitLeased, Get, HeldLease, List, ReleaseLease,
            ReplicatedMap, Watch,
        };
    }
}

/// The document store: collections of JSON documents on all voters of a replicated log.
///
/// [`Documents`](documents::Documents) are the settings for [`Node::has_documents`], and
/// [`DocumentsHandle`](documents::DocumentsHandle) reads and writes in a running node.
/// [`HttpClient`](documents::HttpClient) uses the store from another program. Needs the feature `documents`; the client and the
/// HTTP server need the feature `http`.
#[cfg(feature = "documents")]
pub mod documents {
    pub use crate::protocol::replicated_log::{Consistency, IdempotencyKey, KeyFromText};
    #[cfg(feature = "http")]
    pub use crate::service::documents::api::Http;
    pub use crate::service::documents::api::{
        AsyncChanges, Changes, CollectionEvent, CollectionStream, DocumentIter, Documents, DocumentsHandle, WriteBatch,
        WriteProgress,
    };
    #[cfg(feature = "http")]
    pub use crate::service::documents::http::Problem;
    #[cfg(feature = "http")]
    pub use crate::service::documents::http::client::{
        HttpClient, HttpClientRequest, HttpResponse, RemoteDocument, ServerEvent, ServerEvents, segment,
    };
    pub use crate::service::documents::query::{
        Direction, Filter, Grouping, Patch, PatchError, Path, Projection, QueryError, Sort,
    };
    pub use crate::service::documents::{
        Access, AsDocument, ChangeKind, CollectionOptions, CollectionStats, CommandResult, Document, DocumentChange,
        DocumentChanges, DocumentError, DocumentPage, Find, FindAndUpdate, FoundDocument, IndexSpec, IndexState,
        IndexStats, QueryPlan, Returned, StoreError, StoreReadResult, StoreStats, Write, WriteMany, WriteReceipt,
        Written,
    };
    #[cfg(feature = "http")]
    pub use crate::web::tls::{TlsError, TrustedRoots};
    #[cfg(feature = "http")]
    pub use crate::web::{BearerToken, TokenError};
}

/// The ring's file store: large files in parts, with copies on several nodes.
///
/// [`Ring`](ring::Ring) are the settings for [`Node::has_ring`], and [`RingHandle`](ring::RingHandle) reads and writes
/// files in a running node. Other programs use a [`Client`](ring::Client). Needs the feature `ring`.
#[cfg(feature = "ring")]
pub mod ring {
    pub use crate::service::ring::api::{Durability, Ring, RingError, RingHandle};
    pub use crate::service::ring::client::{Client, Download, PushOptions};
    pub use crate::service::ring::client_rules::FolderEntry;
    pub use crate::service::ring::member::ConnectionReset;
    pub use crate::service::ring::name::{FileName, NameError};
    pub use crate::service::ring::text::ClientError;
    pub use crate::service::ring::text::client_replies::{FileRow, FileStat, PushReceipt};
    pub use crate::service::ring::text::reply::{ErrorCode, RequestError};
    pub use crate::web::tls::{TlsError, TrustedRoots};
}

/// Steganography: hides texts and files in images, in this process or by a service of several nodes.
///
/// [`embed`](stego::embed) and [`extract`](stego::extract) work in this process.
/// [`Steganography`](stego::Steganography) has the settings for [`Node::has_steganography`], and
/// [`StegoClient`](stego::StegoClient) sends tasks to the service. Needs the feature `stego`, and the service needs the
/// feature `stego_service`.
#[cfg(feature = "stego")]
pub mod stego {
    #[cfg(feature = "stego_service")]
    pub use crate::service::stego::api::{Steganography, StegoClient, TaskError, TaskImage, verify_payload};
    #[cfg(feature = "stego_service")]
    pub use crate::service::stego::service::{OwnerKey, StegoStats, TaskDone, TaskId, TaskInput};
    pub use crate::service::stego::{
        ColourChunks, Cost, Cover, Detection, EmbedOptions, Error, ErrorKind, ExtractOptions, Extracted, Format,
        ImageLimits, ImageReport, Output, PasswordSession, Payload, ProbeResult, StegoImage, capacity, changed_bits,
        embed, embed_over, extract, extract_over, probe, report,
    };
    #[cfg(feature = "stego_service")]
    pub use crate::web::tls::TrustedRoots;
}

/// Picture sharing: the owner of a picture decides how many times each person may look at it.
///
/// [`Sharing`](sharing::Sharing) has the settings for [`Node::has_sharing_directory`]. Each person runs a
/// [`Peer`](sharing::Peer). [The guide](guide::sharing) states the guarantees. Needs the feature `sharing`.
#[cfg(feature = "sharing")]
pub mod sharing {
    pub use crate::service::sharing::api::{Peer, PeerOptions, PublishOptions, Sharing};
    pub use crate::service::sharing::error::{Refusal, SharingError};
    pub use crate::service::sharing::identity::{PersonId, PictureId};
    pub use crate::service::sharing::invitation::Invitation;
    pub use crate::service::sharing::peer::{
        Catalog, FolderStatus, GrantInfo, GrantOptions, KeyTrust, OpenPicture, PeerStatus, PersonInfo, PictureInfo,
        RequestInfo, SkippedFile, Transfer, TransferRoute,
    };
    pub use crate::service::sharing::records::{CopyState, GrantStatus, PICTURE_BYTES_MAX, RequestStatus};
}

// `src/README.md` explains the layers. The feature `lab` opens the private ones.
cfg_select! {
    feature = "lab" => {
        #[macro_use]
        pub mod base;
        pub mod protocol;
        pub mod runtime;
        pub mod web;
        pub mod node;
        pub mod service;
        #[cfg(feature = "cli")]
        pub mod cli;
    }
    _ => {
        #[macro_use]
        mod base;
        mod protocol;
        mod runtime;
        mod web;
        mod node;
        mod service;
        #[cfg(feature = "cli")]
        mod cli;
    }
}
pub mod component;
pub mod guide;
pub mod sim;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use cli::main as command;

/// The programs in the project's README compile. The package lacks that file, and its tests lack the feature `lab`.
#[cfg(all(doctest, feature = "lab"))]
#[doc = include_str!("../README.md")]
struct Readme;

/// The program in the package's README compiles.
#[cfg(doctest)]
#[doc = include_str!("package.md")]
struct PackageReadme;
