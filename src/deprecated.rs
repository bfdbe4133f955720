//! The names and paths of the first release (commit 4a6ecef), as aliases of today's public API.
//!
//! The documentation hides every alias. The compiler's warning names the replacement; only a name that has merely
//! moved gets no warning, because Rust cannot deprecate a re-export. `guide/upgrading_from_0_1.md` lists what has no alias.
//!
//! An alias must not break a program of a later release. So these names are missing on purpose:
//!
//! - `sim::Batch` and `sim::check::Delivery`: glob imports would clash with `component::Batch` and `Delivery`.
//! - The modules `http`, `time` and `codec`: after `use nodewright::*`, they would clash with crates of these names.
//! - `node::Message`, `node::Documents`, `node::Ring` and `id::Incarnation`: these words now name other types.

#![allow(missing_docs, reason = "the note of each alias names its replacement")]

use crate::component::{
    ComponentStack, Context, EndReason, NetComponent, PeerRole, RestartPolicy, RunMode, To, WiringFault, WiringReport,
};
use crate::error::{CallError, Fault};
use crate::id::Incarnation;
use crate::{Delivery, EventStream, ExitReason, GapReason, Node, NodeClient, Running, SendError};
use std::time::Duration;

// Types

/// Declares deprecated names of types: `Old = path::New;`, with the public path from the crate's root.
macro_rules! renamed {
    ($($old:ident $(<$($generic:tt),+>)? = $first:ident $(::$rest:ident)* $(<$used:tt>)?;)*) => {$(
        #[doc(hidden)]
        #[deprecated = concat!("use `nodewright::", stringify!($first), $("::", stringify!($rest),)* "`")]
        pub type $old $(<$($generic),+>)? = $crate::$first $(::$rest)* $(<$used>)?;
    )*};
}

/// Old names in the public module `component`.
pub(crate) mod component {
    renamed! {
        Boot = component::StartInfo;
        EndedWhy = component::EndReason;
        Exclusion = component::ComponentConflict;
        Failed = component::FailedRange;
        FailedWhy = component::FailureReason;
        Role = component::RestartPolicy;
        Run = component::RunMode;
        Stack = component::ComponentStack;
        Stamp = component::Timestamps;
        Why = component::InclusionReason;
    }
}

/// Old names in the public module `id`.
pub(crate) mod id {
    renamed! { Life = id::Incarnation; }
}

/// Old names in the public module `sim`.
#[cfg(not(as_command))]
pub(crate) mod sim {
    renamed! {
        Counts = sim::EventCounts;
        DiskKept = sim::SurvivingDisk;
        Faults = sim::FaultPlan;
        Outcome = sim::RunResult;
        Record = sim::SimRecord;
        Spell = sim::RecurringFault;
        Tally = sim::SeedSummary;
        Trace = sim::SimTrace;
        What = sim::SimTraceEvent;
    }
}

/// Old names in the public module `sim::check`.
#[cfg(not(as_command))]
pub(crate) mod check {
    renamed! {
        Broadcast = sim::check::BroadcastRecord;
        History = sim::check::DeliveryHistory;
        Timed<C> = sim::check::TimedCall<C>;
    }
}

// Paths

/// Declares a private top-level module of which users reach only `$items`.
///
/// The module's files become its child `inside`, and the crate sees all their names at the usual paths. Rustdoc gets the
/// plain private module. The feature `lab` makes the whole module public instead, without the old names.
///
/// One thing differs for the crate: a path from `crate::` does not reach a private child of a module that is listed
/// here. Write `super::` for such a child.
#[cfg(not(feature = "lab"))]
macro_rules! private_but {
    ($name:ident { $($items:tt)* }) => {
        #[cfg(doc)]
        mod $name;
        #[cfg(not(doc))]
        #[allow(missing_docs)]
        pub mod $name {
            #[warn(missing_docs)]
            #[allow(private_interfaces, reason = "`pub(super)` ends one module below `pub(in crate::node)` here")]
            #[path = "mod.rs"]
            pub(crate) mod inside;
            pub(crate) use self::inside::*;
            $($items)*
        }
    };
    (mod $name:ident { $($items:tt)* }) => {
        pub mod $name {
            use super::inside::$name as inside;
            pub(crate) use self::inside::*;
            $($items)*
        }
    };
}

/// The private modules with their true visibilities, from which `lib.rs` exports today's names.
pub(crate) mod inside {
    #[cfg(any(doc, feature = "lab"))]
    pub(crate) use crate::{node, protocol, runtime, service, transport};
    #[cfg(not(any(doc, feature = "lab")))]
    pub(crate) use crate::{
        node::inside as node, protocol::inside as protocol, runtime::inside as runtime, service::inside as service,
        transport::inside as transport,
    };
}

/// Declares the private module `$name` for `lib.rs`, with the paths that the first release had in it.
#[cfg(not(feature = "lab"))]
macro_rules! with_old_paths {
    (node) => {
        private_but!(node {
            pub use self::inside::{
                Body, Config, ConfigError, MESSAGE_BYTES_MAX, MessageType, Node, Peer, Publisher, Receipt, Running,
                Security, SendError, SlowCallback, StartError, config_example, start_together,
            };
            #[cfg(feature = "ring")]
            pub use self::inside::{Durability, RingError};
            #[cfg(feature = "stego_service")]
            pub use self::inside::{StegoClient, TaskError, verify_payload as hides_exactly};
            renamed! {
                Asked<T> = TypedRequest<T>;
                Bound = BoundNode;
                Client = NodeClient;
                Events<E> = EventStream<E>;
                Incoming<'a> = Message;
                Outcome = DeliveryStage;
                Typed<'a, T> = TypedMessage<T>;
                Whom<'a> = NodeRef<'a>;
            }
            #[cfg(feature = "replicated_log")]
            renamed! { Map = map::MapHandle; }
            #[cfg(feature = "documents")]
            renamed! {
                Batch = documents::WriteBatch;
                Follow = documents::CollectionStream;
                Followed = documents::CollectionEvent;
            }
            #[cfg(feature = "stego_service")]
            renamed! { Embedded = stego::TaskImage; }
            pub mod app {
                pub use super::SlowCallback;
            }
            private_but!(mod services {
                renamed! { Asked<T> = TypedRequest<T>; }
            });
        });
    };
    (protocol) => {
        private_but!(protocol {
            private_but!(mod clock {
                pub use self::inside::{Lamport, VectorClock};
            });
            private_but!(mod delivery {
                pub use self::inside::{Delivery, Gap, Guarantee, Order};
                renamed! { GapWhy = GapReason; }
            });
            private_but!(mod election {
                pub use self::inside::{Epoch, Fence, LeaderElected, LeaderLost};
                renamed! {
                    By = RankBy;
                    Outdated = StaleEpoch;
                }
            });
            private_but!(mod failure_detector {
                pub use self::inside::Suspicion;
            });
            private_but!(mod membership {
                pub use self::inside::{Member, View};
            });
            #[cfg(feature = "replicated_log")]
            private_but!(mod replicated_log {
                pub use self::inside::LogLeader;
                renamed! {
                    Key = map::IdempotencyKey;
                    Level = map::Consistency;
                    Member = map::GroupMember;
                    Status = map::ReplicaStatus;
                }
            });
            #[cfg(feature = "replicated_log")]
            private_but!(mod replicated_map {
                pub use self::inside::{Condition, Operation, Transaction};
                renamed! {
                    Change = map::KeyChange;
                    Committed = map::TxnOutcome;
                    Entry = map::KeyValue;
                    Got<T> = map::ReadResult<T>;
                    Page = map::KeyPage;
                    Refusal = map::TxnError;
                    Watched = map::MapChanges;
                }
            });
        });
    };
    (service) => {
        private_but!(service {
            #[cfg(feature = "documents")]
            private_but!(mod documents {
                pub use self::inside::{
                    Access, CollectionOptions, CollectionStats, Document, DocumentError, Find, IndexSpec, IndexState,
                    IndexStats, Write, Written,
                };
                renamed! {
                    Change = documents::DocumentChange;
                    Changed = documents::ChangeKind;
                    Done = documents::CommandResult;
                    Fate = error::Effect;
                    Found = documents::FoundDocument;
                    Got<T> = documents::StoreReadResult<T>;
                    Page = documents::DocumentPage;
                    Plan = documents::QueryPlan;
                    Receipt<T> = documents::WriteReceipt<T>;
                    Refusal = documents::StoreError;
                    Stats = documents::StoreStats;
                    Watched = documents::DocumentChanges;
                }
                private_but!(mod query {
                    pub use self::inside::{Direction, Filter, Patch, PatchError, Path, Projection, QueryError, Sort};
                    private_but!(mod filter { pub use self::inside::Filter; });
                    private_but!(mod patch { pub use self::inside::{Patch, PatchError}; });
                    private_but!(mod path { pub use self::inside::Path; });
                    private_but!(mod projection { pub use self::inside::Projection; });
                    private_but!(mod sort { pub use self::inside::{Direction, Sort}; });
                });
            });
            #[cfg(feature = "ring")]
            private_but!(mod ring {
                private_but!(mod durability { pub use self::inside::Durability; });
                private_but!(mod member {
                    renamed! { Cut = ring::ConnectionReset; }
                });
                private_but!(mod name {
                    pub use self::inside::NameError;
                    renamed! { Name = ring::FileName; }
                });
                private_but!(mod text {
                    pub mod answer {
                        renamed! {
                            Pushed = ring::PushReceipt;
                            Row = ring::FileRow;
                            Stat = ring::FileStat;
                        }
                    }
                    private_but!(mod reply {
                        renamed! { Code = ring::ErrorCode; }
                    });
                });
            });
            #[cfg(feature = "stego")]
            private_but!(mod stego {
                pub use self::inside::{
                    Cost, Cover, Detection, Error, Extracted, Format, Output, Payload, capacity, changed_bits, embed,
                    embed_over, extract, extract_over, probe, report,
                };
                renamed! {
                    Embedded = stego::StegoImage;
                    Found = stego::ProbeResult;
                    Limits = stego::ImageLimits;
                    Options = stego::EmbedOptions;
                    Outcome = stego::ErrorKind;
                    Reading = stego::ExtractOptions;
                    Report = stego::ImageReport;
                    Session = stego::PasswordSession;
                }
                #[cfg(feature = "stego_service")]
                private_but!(mod service {
                    pub use self::inside::{TaskDone, TaskId};
                    renamed! {
                        Stats = stego::StegoStats;
                        Work = stego::TaskInput;
                    }
                });
            });
        });
    };
    (runtime) => {
        private_but!(runtime {
            pub use self::inside::DeadLetter;
            renamed! {
                Counters = NodeCounters;
                Ended = ExitReason;
                NewLife = NodeRestarted;
            }
        });
    };
    (transport) => {
        private_but!(transport {
            pub use self::inside::{Credentials, Security};
            private_but!(mod keys {
                pub use self::inside::{ClusterSecret, KeyError, KeyPair, PublicKey};
            });
        });
    };
}

// Variants

/// Declares old names of variants without fields. A constant also works as a pattern.
macro_rules! renamed_variants {
    ($($type:ident::$old:ident = $new:ident;)*) => {$(
        impl $type {
            #[doc(hidden)]
            #[deprecated = concat!("use `", stringify!($type), "::", stringify!($new), "`")]
            #[allow(non_upper_case_globals)]
            pub const $old: Self = Self::$new;
        }
    )*};
}

renamed_variants! {
    EndReason::Decided = Excluded;
    EndReason::Succeeded = Restarted;
    GapReason::BeforeThisLife = BeforeThisIncarnation;
    PeerRole::Listener = Observer;
    RestartPolicy::Leaf = RestartComponent;
    RestartPolicy::Protocol = RestartNode;
    RunMode::InPlace = Inline;
    SendError::BetweenLives = BetweenIncarnations;
}

/// Declares old names of variants with one field. A function creates the variant, but is no pattern.
macro_rules! renamed_constructors {
    ($($type:ident::$old:ident($field:ty) = $new:ident;)*) => {$(
        impl $type {
            #[doc(hidden)]
            #[deprecated = concat!("use `", stringify!($type), "::", stringify!($new), "`")]
            #[allow(non_snake_case)]
            pub fn $old(value: $field) -> Self {
                Self::$new(value)
            }
        }
    )*};
}

renamed_constructors! {
    CallError::Ended(String) = PeerGone;
    ExitReason::NoNewLife(String) = RestartFailed;
    Fault::LifeEnded(String) = Excluded;
    To::Life(Incarnation) = Incarnation;
}

// Methods

/// Declares old methods. The text before each method names its replacement.
macro_rules! methods {
    ($($new:literal fn $old:ident $(<$generic:ident: $bound:path>)? ($($arguments:tt)*) $(-> $result:ty)? $body:block)*) => {$(
        #[doc(hidden)]
        #[deprecated = concat!("use `", $new, "`")]
        pub fn $old $(<$generic: $bound>)? ($($arguments)*) $(-> $result)? $body
    )*};
}

impl Node {
    methods! {
        "join" fn joins<A: AsRef<str>>(&mut self, seeds: impl IntoIterator<Item = A>) -> &mut Self { self.join(seeds) }
        "balance_log_leader" fn log_leader_by_load(&mut self) -> &mut Self { self.balance_log_leader() }
        "stack" fn into_stack(&mut self) -> Result<ComponentStack, WiringReport> { self.stack() }

        "Documents::collections" fn collections(&mut self, names: impl IntoIterator<Item: Into<String>>) -> &mut Self {
            let names: Vec<String> = names.into_iter().map(Into::into).collect();
            self.change_documents(".collections(..)", move |documents| documents.collections = names.clone())
        }
        "Documents::bytes_max" fn documents_bytes_max(&mut self, bytes: u64) -> &mut Self {
            self.change_documents(".documents_bytes_max(..)", move |documents| documents.bytes_max = bytes)
        }
        "LeaderElection::elect_in_minority" fn allow_minority(&mut self) -> &mut Self {
            self.change_election(Some(".allow_minority()"), |election| election.elect_in_minority = true)
        }
        "LeaderElection::timeout" fn election_timeout(&mut self, timeout: Duration) -> &mut Self {
            self.change_election(None, move |election| election.timeout = timeout)
        }
        "LeaderElection::pre_emption" fn election_pre_emption(&mut self) -> &mut Self {
            self.change_election(None, |election| election.pre_emption = true)
        }
    }
}

impl Running {
    methods! {
        "incarnation" fn life(&self) -> Incarnation { self.incarnation() }
        "unreleased_bytes" fn outstanding_bytes(&self, delivery: Delivery) -> u64 { self.unreleased_bytes(delivery) }
    }
}

impl NodeClient {
    methods! { "timeout" fn within(self, timeout: Duration) -> Self { self.timeout(timeout) } }
}

impl<E: crate::event::Event + Clone> EventStream<E> {
    methods! { "next_timeout" fn next_within(&self, timeout: Duration) -> Option<E> { self.next_timeout(timeout) } }
}

impl<C: NetComponent> Context<'_, C> {
    methods! { "exclude" fn end_life(&mut self, incarnation: Incarnation) { self.exclude(incarnation) } }
}

impl WiringFault {
    methods! { "fix" fn mend(&self) -> String { self.fix() } }
}

impl ComponentStack {
    methods! {
        "new" fn of<C: NetComponent>(make: impl Fn() -> C + Send + Sync + 'static) -> Self { Self::new(make) }
        "with" fn and<C: NetComponent>(self, make: impl Fn() -> C + Send + Sync + 'static) -> Self { self.with(make) }
    }
}

#[cfg(not(as_command))]
mod simulator {
    use crate::component::ComponentStack;
    use crate::id::{Incarnation, NodeId};
    use crate::sim::check::{DeliveryHistory, Violation};
    use crate::sim::{NodeIndex, RunResult, Seeds, Setup, SimTrace, SimTraceEvent, Smallest, World};
    use std::collections::BTreeSet;
    use std::time::Duration;

    renamed_variants! { SimTraceEvent::Outlived = Superseded; }

    impl World {
        methods! {
            "freeze_components" fn hang(&mut self, node: NodeIndex) { self.freeze_components(node) }
            "block" fn part(&mut self, from: NodeIndex, to: NodeIndex) { self.block(from, to) }
            "unblock" fn join(&mut self, from: NodeIndex, to: NodeIndex) { self.unblock(from, to) }
            "disconnect" fn cut(&mut self, a: NodeIndex, b: NodeIndex) { self.disconnect(a, b) }
            "advance_clock" fn jump(&mut self, node: NodeIndex, by: Duration) { self.advance_clock(node, by) }
            "add_observer" fn add_listener(&mut self, name: &str, stack: ComponentStack, source: NodeIndex) -> NodeIndex {
                self.add_observer(name, stack, source)
            }
            "change_sync_source" fn change_sponsor(&mut self, observer: NodeIndex, source: NodeIndex) {
                self.change_sync_source(observer, source)
            }
            "set_ready_check" fn ready_when(&mut self, ready: impl Fn(&mut World, NodeIndex) -> bool + Send + Sync + 'static) {
                self.set_ready_check(ready)
            }
            "set_consumer_delay" fn set_slowness(&mut self, node: NodeIndex, delay: Duration) {
                self.set_consumer_delay(node, delay)
            }
            "observers" fn listeners(&self) -> BTreeSet<NodeId> { self.observers() }
            "incarnation" fn life(&self, node: NodeIndex) -> Incarnation { self.incarnation(node) }
        }
    }

    impl Seeds {
        methods! {
            "must_happen" fn sometimes(self, goals: &[&'static str]) -> Self { self.must_happen(goals) }
            "start_with" fn measures(self, setup: Setup, smallest: Smallest) -> Self { self.start_with(setup, smallest) }
            "expect_violation" fn catch<R: Into<RunResult>>(
                self,
                world: impl Fn(u64) -> R + Sync,
            ) -> Result<(u64, Violation), String> {
                self.expect_violation(world)
            }
        }
    }

    impl SimTrace {
        methods! { "observers" fn listeners(&self) -> &BTreeSet<NodeId> { self.observers() } }
    }

    impl DeliveryHistory {
        methods! { "is_observer" fn is_listener(&self, incarnation: Incarnation) -> bool { self.is_observer(incarnation) } }
    }
}

#[cfg(feature = "replicated_log")]
mod map {
    use crate::CallError;
    use crate::map::{IdempotencyKey, MapHandle, Transaction, TxnOutcome};
    use std::time::Duration;

    impl MapHandle {
        methods! {
            "commit_with_key" fn commit_once(
                &self,
                key: IdempotencyKey,
                transaction: Transaction,
                timeout: Duration,
            ) -> Result<TxnOutcome, CallError> {
                self.commit_with_key(key, transaction, timeout)
            }
        }
    }
}

#[cfg(feature = "documents")]
mod documents {
    use crate::documents::{Consistency, DocumentError, DocumentsHandle, Find};
    use crate::error::Effect;
    use std::time::Duration;

    impl DocumentsHandle {
        methods! {
            "timeout" fn within(&self, timeout: Duration) -> Self { self.timeout(timeout) }
            "consistency" fn level(&self, consistency: Consistency) -> Self { self.consistency(consistency) }
        }
    }

    impl DocumentError {
        methods! { "effect" fn fate(&self) -> Effect { self.effect() } }
    }

    impl Find {
        methods! {
            "resume_at" fn after(self, cursor: impl Into<String>) -> Self { self.resume_at(cursor) }
            "require_index" fn demanding_index(self) -> Self { self.require_index() }
            "max_examined" fn examining_at_most(self, documents: u64) -> Self { self.max_examined(documents) }
        }
    }
}

#[cfg(feature = "http")]
mod http {
    use crate::Node;
    use crate::documents::{
        BearerToken, HttpClient, HttpClientRequest, IdempotencyKey, Problem, ServerEvent, ServerEvents,
    };
    use std::path::PathBuf;
    use std::time::Duration;

    impl Node {
        methods! {
            "Http::token_file" fn http_token_file(&mut self, path: impl Into<PathBuf>) -> &mut Self {
                let path = path.into();
                self.change_http(move |http| http.token_file = Some(path.clone()))
            }
            "Http::token" fn http_token(&mut self, token: BearerToken) -> &mut Self {
                self.change_http(move |http| http.token = Some(token.clone()))
            }
        }
    }

    impl HttpClient {
        methods! {
            "timeout" fn within(self, timeout: Duration) -> Self { self.timeout(timeout) }
            "idempotency_key" fn next_key(&mut self, key: IdempotencyKey) { self.idempotency_key(key) }
        }
    }

    impl HttpClientRequest {
        methods! { "idempotent" fn reading(self) -> Self { self.idempotent() } }
    }

    impl ServerEvents<'_> {
        methods! {
            "next_timeout" fn next_within(&mut self, timeout: Duration) -> Result<Option<ServerEvent>, Problem> {
                self.next_timeout(timeout)
            }
        }
    }
}

#[cfg(feature = "ring")]
mod ring {
    use crate::Node;
    use crate::ring::{Durability, RingHandle};
    use std::path::PathBuf;
    use std::time::Duration;

    impl Node {
        methods! {
            "Ring::copies" fn ring_copies(&mut self, copies: u8) -> &mut Self {
                self.change_ring(".ring_copies(..)", move |ring| ring.copies = copies)
            }
            "Ring::min_part" fn ring_min_part(&mut self, bytes: u64) -> &mut Self {
                self.change_ring(".ring_min_part(..)", move |ring| ring.min_part = bytes)
            }
            "Ring::exact_split" fn ring_exact_split(&mut self) -> &mut Self {
                self.change_ring(".ring_exact_split()", |ring| ring.exact_split = true)
            }
            "Ring::durability" fn ring_durability(&mut self, durability: Durability) -> &mut Self {
                self.change_ring(".ring_durability(..)", move |ring| ring.durability = durability)
            }
            "Ring::undo" fn ring_undo(&mut self, undo: Duration) -> &mut Self {
                self.change_ring(".ring_undo(..)", move |ring| ring.undo = undo)
            }
            "Ring::token_file" fn ring_token_file(&mut self, path: impl Into<PathBuf>) -> &mut Self {
                let path = path.into();
                self.change_ring(".ring_token_file(..)", move |ring| ring.token_file = Some(path.clone()))
            }
        }
    }

    impl RingHandle {
        methods! { "timeout" fn within(&self, timeout: Duration) -> Self { self.timeout(timeout) } }
    }
}

#[cfg(feature = "stego")]
impl crate::stego::Error {
    methods! { "kind" fn outcome(&self) -> crate::stego::ErrorKind { self.kind() } }
}

#[cfg(feature = "stego_service")]
impl crate::stego::StegoClient {
    methods! {
        "task_timeout" fn task_within(self, timeout: Duration) -> Self { self.task_timeout(timeout) }
        "prefer_server" fn starting_at(self, server: usize) -> Self { self.prefer_server(server) }
    }
}
