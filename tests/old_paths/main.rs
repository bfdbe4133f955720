//! Compiles only if each path of the first release leads to the right item of today, in the library that users get.
//!
//! `cargo check -p nodewright-old-paths --features alone`
#![allow(deprecated)]

use nodewright::*;

/// Asserts that both sides are the same type.
macro_rules! same {
    ($($old:ty = $new:ty;)+) => {
        $(const _: fn(&'static $old) -> &'static $new = |value| value;)+
    };
}

same! {
    component::Boot = component::StartInfo;
    component::EndedWhy = component::EndReason;
    component::Exclusion = component::ComponentConflict;
    component::Failed = component::FailedRange;
    component::FailedWhy = component::FailureReason;
    component::Role = component::RestartPolicy;
    component::Run = component::RunMode;
    component::Stack = component::ComponentStack;
    component::Stamp = component::Timestamps;
    component::Why = component::InclusionReason;
    id::Life = id::Incarnation;
    node::Asked<Online> = TypedRequest<Online>;
    node::Batch = documents::WriteBatch;
    node::Body<'static> = Body<'static>;
    node::Bound = BoundNode;
    node::Client = NodeClient;
    node::Config = Config;
    node::ConfigError = ConfigError;
    node::Durability = ring::Durability;
    node::Embedded = stego::TaskImage;
    node::Events<Online> = EventStream<Online>;
    node::Follow = documents::CollectionStream;
    node::Followed = documents::CollectionEvent;
    node::Incoming<'static> = Message;
    node::Map = map::MapHandle;
    node::MessageType = MessageType;
    node::Node = Node;
    node::Outcome = DeliveryStage;
    node::Peer = Peer;
    node::Publisher = Publisher;
    node::Receipt = Receipt;
    node::RingError = ring::RingError;
    node::Running = Running;
    node::Security = Security;
    node::SendError = SendError;
    node::SlowCallback = SlowCallback;
    node::StartError = StartError;
    node::StegoClient = stego::StegoClient;
    node::TaskError = stego::TaskError;
    node::Typed<'static, Online> = TypedMessage<Online>;
    node::Whom<'static> = NodeRef<'static>;
    node::app::SlowCallback = SlowCallback;
    node::services::Asked<Online> = TypedRequest<Online>;
    protocol::clock::Lamport = Lamport;
    protocol::clock::VectorClock = VectorClock;
    protocol::delivery::Delivery = Delivery;
    protocol::delivery::Gap = Gap;
    protocol::delivery::GapWhy = GapReason;
    protocol::delivery::Guarantee = Guarantee;
    protocol::delivery::Order = Order;
    protocol::election::By = RankBy;
    protocol::election::Epoch = Epoch;
    protocol::election::Fence = Fence;
    protocol::election::LeaderElected = LeaderElected;
    protocol::election::LeaderLost = LeaderLost;
    protocol::election::Outdated = StaleEpoch;
    protocol::failure_detector::Suspicion = Suspicion;
    protocol::membership::Member = Member;
    protocol::membership::View = View;
    protocol::replicated_log::Key = map::IdempotencyKey;
    protocol::replicated_log::Level = map::Consistency;
    protocol::replicated_log::LogLeader = map::LogLeader;
    protocol::replicated_log::Member = map::GroupMember;
    protocol::replicated_log::Status = map::ReplicaStatus;
    protocol::replicated_map::Change = map::KeyChange;
    protocol::replicated_map::Committed = map::TxnOutcome;
    protocol::replicated_map::Condition = map::Condition;
    protocol::replicated_map::Entry = map::KeyValue;
    protocol::replicated_map::Got<Online> = map::ReadResult<Online>;
    protocol::replicated_map::Operation = map::Operation;
    protocol::replicated_map::Page = map::KeyPage;
    protocol::replicated_map::Refusal = map::TxnError;
    protocol::replicated_map::Transaction = map::Transaction;
    protocol::replicated_map::Watched = map::MapChanges;
    runtime::Counters = NodeCounters;
    runtime::DeadLetter = DeadLetter;
    runtime::Ended = ExitReason;
    runtime::NewLife = NodeRestarted;
    service::documents::Access = documents::Access;
    service::documents::Change = documents::DocumentChange;
    service::documents::Changed = documents::ChangeKind;
    service::documents::CollectionOptions = documents::CollectionOptions;
    service::documents::CollectionStats = documents::CollectionStats;
    service::documents::Document = documents::Document;
    service::documents::DocumentError = documents::DocumentError;
    service::documents::Done = documents::CommandResult;
    service::documents::Fate = error::Effect;
    service::documents::Find = documents::Find;
    service::documents::Found = documents::FoundDocument;
    service::documents::Got<Online> = documents::StoreReadResult<Online>;
    service::documents::IndexSpec = documents::IndexSpec;
    service::documents::IndexState = documents::IndexState;
    service::documents::IndexStats = documents::IndexStats;
    service::documents::Page = documents::DocumentPage;
    service::documents::Plan = documents::QueryPlan;
    service::documents::Receipt<Online> = documents::WriteReceipt<Online>;
    service::documents::Refusal = documents::StoreError;
    service::documents::Stats = documents::StoreStats;
    service::documents::Watched = documents::DocumentChanges;
    service::documents::Write = documents::Write;
    service::documents::Written = documents::Written;
    service::documents::query::Direction = documents::Direction;
    service::documents::query::Filter = documents::Filter;
    service::documents::query::Patch = documents::Patch;
    service::documents::query::PatchError = documents::PatchError;
    service::documents::query::Path = documents::Path;
    service::documents::query::Projection = documents::Projection;
    service::documents::query::QueryError = documents::QueryError;
    service::documents::query::Sort = documents::Sort;
    service::documents::query::filter::Filter = documents::Filter;
    service::documents::query::patch::Patch = documents::Patch;
    service::documents::query::patch::PatchError = documents::PatchError;
    service::documents::query::path::Path = documents::Path;
    service::documents::query::projection::Projection = documents::Projection;
    service::documents::query::sort::Direction = documents::Direction;
    service::documents::query::sort::Sort = documents::Sort;
    service::ring::durability::Durability = ring::Durability;
    service::ring::member::Cut = ring::ConnectionReset;
    service::ring::name::Name = ring::FileName;
    service::ring::name::NameError = ring::NameError;
    service::ring::text::answer::Pushed = ring::PushReceipt;
    service::ring::text::answer::Row = ring::FileRow;
    service::ring::text::answer::Stat = ring::FileStat;
    service::ring::text::reply::Code = ring::ErrorCode;
    service::stego::Cost = stego::Cost;
    service::stego::Cover = stego::Cover;
    service::stego::Detection = stego::Detection;
    service::stego::Embedded = stego::StegoImage;
    service::stego::Error = stego::Error;
    service::stego::Extracted = stego::Extracted;
    service::stego::Format = stego::Format;
    service::stego::Found = stego::ProbeResult;
    service::stego::Limits = stego::ImageLimits;
    service::stego::Options = stego::EmbedOptions;
    service::stego::Outcome = stego::ErrorKind;
    service::stego::Output = stego::Output;
    service::stego::Payload = stego::Payload;
    service::stego::Reading = stego::ExtractOptions;
    service::stego::Report = stego::ImageReport;
    service::stego::Session = stego::PasswordSession;
    service::stego::service::Stats = stego::StegoStats;
    service::stego::service::TaskDone = stego::TaskDone;
    service::stego::service::TaskId = stego::TaskId;
    service::stego::service::Work = stego::TaskInput;
    sim::Counts = sim::EventCounts;
    sim::DiskKept = sim::SurvivingDisk;
    sim::Faults = sim::FaultPlan;
    sim::Outcome = sim::RunResult;
    sim::Record = sim::SimRecord;
    sim::Spell = sim::RecurringFault;
    sim::Tally = sim::SeedSummary;
    sim::Trace = sim::SimTrace;
    sim::What = sim::SimTraceEvent;
    sim::check::Broadcast = sim::check::BroadcastRecord;
    sim::check::History = sim::check::DeliveryHistory;
    sim::check::Timed<Online> = sim::check::TimedCall<Online>;
    transport::Credentials = Credentials;
    transport::Security = Security;
    transport::keys::ClusterSecret = ClusterSecret;
    transport::keys::KeyError = KeyError;
    transport::keys::KeyPair = KeyPair;
    transport::keys::PublicKey = PublicKey;
}

/// Functions and constants. Two imports of one name are ambiguous unless they are the same item.
#[allow(unused_imports)]
mod values {
    mod old {
        pub use nodewright::node::{
            MESSAGE_BYTES_MAX, config_example, hides_exactly as verify_payload, start_together,
        };
        pub use nodewright::service::stego::{
            capacity, changed_bits, embed, embed_over, extract, extract_over, probe, report,
        };
    }
    mod both {
        pub use super::old::*;
        pub use nodewright::{stego::*, *};
    }
    use both::{MESSAGE_BYTES_MAX, config_example, start_together, verify_payload};
    use both::{capacity, changed_bits, embed, embed_over, extract, extract_over, probe, report};
}

/// Old names make no glob import of a later program ambiguous.
#[allow(unused_imports)]
mod globs {
    use nodewright::{component::*, id::*, prelude::*, sim::check::*, sim::*, *};

    same! {
        Batch = nodewright::component::Batch;
        Delivery = nodewright::Delivery;
        Incarnation = nodewright::id::Incarnation;
    }
}

fn main() {}
