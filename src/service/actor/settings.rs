//! The settings of one type of actors.

use super::definition::{Actor, Contained, NAME_BYTES_MAX};
use super::encoding::{Migrations, encode_state, split_version, with_version};
use super::outbox::{Allowances, Run};
use super::store::Store;
use super::tasks::Boxed;
use nodewright::component::Dependencies;
use nodewright::machine::decode_whole;
use nodewright::overview::PageAccess;
use nodewright::{CallError, EncodingError, NodeHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
/// The default of [`Actors::rest_after`] for durable actors.
const REST_AFTER: Duration = Duration::from_secs(120);
/// The default and the limit of [`Actors::key_life`].
pub(super) const KEY_MINUTES: u32 = 10;
const KEY_MINUTES_MAX: u32 = 30 * 24 * 60;

/// The settings for [`Node::has_actors`](nodewright::Node::has_actors).
#[must_use]
#[non_exhaustive]
pub struct Actors<A> {
    pub(super) start: Arc<dyn Fn(&str) -> A + Send + Sync>,
    /// `None` unless the actors are durable.
    pub(super) codec: Option<StateCodec<A>>,
    pub(super) dependencies: Arc<Dependencies>,
    pub(super) migrations: Migrations<A>,
    /// The types that can get stored messages, by name.
    pub(super) receivers: BTreeMap<&'static str, Receiver>,
    pub(super) store: Option<Store>,
    pub(super) limits: Limits,
}

pub(super) struct Receiver {
    pub(super) component: &'static str,
    pub(super) deliver: Deliver,
}

/// Sends stored messages to one type. The text is the name of the sending type.
type Deliver = fn(NodeHandle, &'static str, Vec<Run>) -> Boxed<Result<Allowances, CallError>>;

/// The functions that encode and decode a state. Only durable actors implement serde, so [`Actors::durable`], which has
/// that bound, stores them here.
pub(super) struct StateCodec<A> {
    encode: fn(&Contained<A>) -> Result<Vec<u8>, EncodingError>,
    decode: fn(&[u8]) -> Result<Contained<A>, EncodingError>,
}

impl<A> StateCodec<A> {
    pub(super) fn encode(&self, actor: &Contained<A>, settings: &Actors<A>) -> Result<Vec<u8>, String> {
        let cbor = (self.encode)(actor).map_err(|why| format!("the state {why}"))?;
        Ok(with_version(settings.limits.version, cbor))
    }

    /// Decodes a stored state, or migrates it.
    pub(super) fn decode(&self, state: &[u8], settings: &Actors<A>) -> Result<Contained<A>, String> {
        let (version, cbor) = split_version(state);
        if version != settings.limits.version {
            let migrated = settings.migrations.run(state, settings.limits.version);
            return migrated
                .map(Contained::new)
                .map_err(|why| format!("the stored state is kept, but the state {why}"));
        }
        (self.decode)(cbor).map_err(|why| {
            format!("the stored state is kept, but {why}: run the program that has stored it, or a later one")
        })
    }
}

/// The settings that do not depend on the type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) is_durable: bool,
    pub(super) stores_first_state: bool,
    pub(super) hosts: bool,
    pub(super) shards: u16,
    pub(super) lease: Duration,
    pub(super) deadline: Option<Duration>,
    pub(super) threads: usize,
    pub(super) mailbox: usize,
    pub(super) live: usize,
    rest_after: Option<Duration>,
    pub(super) stored_bytes: u64,
    pub(super) live_bytes: Option<usize>,
    pub(super) version: u16,
    /// The highest version that has a migration.
    newest_migration: Option<u16>,
    pub(super) park_after: Option<u32>,
    pub(super) key_minutes: u32,
    pub(super) page: Option<PageAccess>,
    #[cfg(feature = "lab")]
    pub(super) mutant: Option<super::Mutant>,
}

impl Limits {
    pub(super) fn rest_after(&self) -> Duration {
        self.rest_after.unwrap_or(REST_AFTER)
    }

    /// Returns the highest version of states that this program can read.
    pub(super) fn readable_version(&self) -> u16 {
        self.version.max(self.newest_migration.unwrap_or(0))
    }
}

impl<A: Actor> Actors<A> {
    /// `start` returns the first state for a key. It runs again for that key until a message has changed a durable
    /// state, set a timer or sent a stored message; until then, the actor takes no room in the log. So `start` should
    /// depend only on the key, unless you use [`Actors::store_first_state`].
    ///
    /// A host must also choose what happens to the state of an idle actor: [`Actors::durable`] keeps it, and
    /// [`Actors::rest_after`] alone drops it. Without either, the node refuses to start.
    pub fn new(start: impl Fn(&str) -> A + Send + Sync + 'static) -> Self {
        let limits = Limits {
            is_durable: false,
            stores_first_state: false,
            hosts: true,
            shards: 256,
            lease: Duration::from_secs(5),
            deadline: None,
            threads: 4,
            mailbox: 1024,
            live: 1_000_000,
            rest_after: None,
            stored_bytes: 64 << 20,
            live_bytes: None,
            version: 0,
            newest_migration: None,
            park_after: None,
            key_minutes: KEY_MINUTES,
            page: None,
            #[cfg(feature = "lab")]
            mutant: None,
        };
        let (migrations, (dependencies, receivers)) = (Migrations::new(), Default::default());
        Actors { start: Arc::new(start), codec: None, dependencies, migrations, receivers, store: None, limits }
    }

    /// Stores each new state in the replicated log before the answer leaves. Without this, a state is lost when its
    /// actor rests, moves or panics. Once a cluster has stored the type, only durable nodes can host it.
    ///
    /// An answer without a change also waits for the log, which confirms the owner.
    pub fn durable(mut self) -> Self
    where
        A: Serialize + DeserializeOwned,
    {
        self.codec = Some(StateCodec { encode: encode_state, decode: decode_whole });
        self.limits.is_durable = true;
        self
    }

    /// Lets the log pass the states of durable actors on to a [database](nodewright::guide::postgres), so that they need
    /// not fit into the memory. The states move by themselves once all hosts have this setting.
    ///
    /// A busy actor costs the database one write in each shipment. A busy host gathers the loads of resting actors for
    /// about 20 ms. States of several hundred KiB can fill `stored_bytes` until they are shipped.
    ///
    /// A host that starts may have an older folder. So it loads no state, also none from the log, until it has seen
    /// that the database names its cluster and fits the log. The same holds for `list` and `state` on any node.
    /// A host without this setting gets no shard while another host has it, and otherwise refuses the calls.
    ///
    /// The refusal for a damaged row names its key. While handlers or calls with idempotency keys wait for that row, no
    /// such key of the type ages.
    pub fn store(mut self, store: Store) -> Self {
        self.limits.live_bytes.get_or_insert(64 << 20);
        self.store = Some(store);
        self
    }

    /// The version of a durable state's type. Raise it when `#[serde(default)]` and `alias` cannot describe a change, and
    /// add [`Actors::migrate`] for each earlier version that may still be stored. Default: 0.
    ///
    /// A program that cannot read this version refuses calls to such actors, and keeps their states, timers and stored
    /// messages. A shard that has stored such a state moves only to hosts that can read it, while there is any.
    pub fn version(mut self, version: u16) -> Self {
        self.limits.version = version;
        self
    }

    /// Turns a stored state of the version `from` into the present type. That happens when the actor gets a message, or
    /// by [`ActorHandle::migrate_all`](super::ActorHandle::migrate_all). If the state does not fit `Old` whole, or
    /// `migrate` panics, the message is refused and the state is kept. Messages are not migrated.
    ///
    /// The migrated state is stored, also if the message only reads.
    ///
    /// `from` may also be a later version than this program's. So a new version can be deployed in two steps: first a
    /// program that reads it, and then one that writes it. Both can serve all actors side by side, and you can go back
    /// to the first. That program stores what it has read in its own version, so its migration should lose nothing.
    pub fn migrate<Old: Serialize + DeserializeOwned + 'static>(
        mut self,
        from: u16,
        migrate: impl Fn(Old) -> A + Send + Sync + 'static,
    ) -> Self {
        self.migrations.add(from, migrate);
        self.limits.newest_migration = self.limits.newest_migration.max(Some(from));
        self
    }

    /// Parks a stored message or a durable timer when its handler has failed so many times, for whatever reason; at
    /// least 1. The pause after a failure doubles from a second to a minute, so 60 failures take about an hour. A move
    /// or a restart begins the count anew. `u32::MAX` means never.
    ///
    /// By default, the reason decides. A handler that panics, or whose result can never be stored, is parked after
    /// five runs. One that calls [`fail`](super::ActorContext::fail), passes its deadline or finds the budget used up
    /// is tried again for a day.
    ///
    /// An attempt in which no handler runs does not count, because a later program may succeed. While the actor's
    /// state or a timer's message cannot be read, nothing is parked. A stored message that cannot be decoded waits for
    /// at least a day.
    pub fn park_after(mut self, failures: u32) -> Self {
        self.limits.park_after = Some(failures);
        self
    }

    /// Lets the [page](nodewright::guide::pages) of this node list and show the stored states, or also delete them.
    /// By default, the page shows only numbers.
    pub fn page(mut self, access: PageAccess) -> Self {
        self.limits.page = Some(access);
        self
    }

    /// How long a caller can repeat [`ask_with_key`](super::ActorHandle::ask_with_key): 10 minutes to 30 days, rounded up
    /// to minutes. The keys and their answers count for [`Actors::stored_bytes`]. Default: 10 minutes.
    pub fn key_life(mut self, life: Duration) -> Self {
        self.limits.key_minutes = u32::try_from(life.as_millis().div_ceil(MINUTE.as_millis())).unwrap_or(u32::MAX);
        self
    }

    /// Gives all handlers a value, such as a client or a pool. They find it by its type, with
    /// [`ActorContext::get`](super::ActorContext::get). A later value of the same type replaces this one.
    ///
    /// To use a fake in the simulator, choose a type that both can have, such as `Arc<dyn Payments>`.
    pub fn with<T: Clone + Send + Sync + 'static>(mut self, dependency: T) -> Self {
        Arc::make_mut(&mut self.dependencies).insert(dependency);
        self
    }

    /// The longest time for one handler; above zero. A handler that still waits then is dropped, and one that returns later
    /// stores nothing. The call fails as after a panic; a durable timer or a stored message runs again. Nothing can
    /// interrupt a handler that blocks its thread. Default: no limit, and the verdict warns after 30 s.
    ///
    /// `Running::stop` waits for a handler that blocks its thread. If it blocks for ever, kill the process.
    pub fn deadline(mut self, time: Duration) -> Self {
        self.limits.deadline = Some(time);
        self
    }

    /// Whether the first message of a durable actor stores its state, even if it changes nothing; and so the defaults of
    /// new fields. Use this if the start function or a default draws a number, reads a clock, or may change in a later
    /// program. Each key that is only read then takes room in [`Actors::stored_bytes`]. Default: `false`.
    pub fn store_first_state(mut self, store: bool) -> Self {
        self.limits.stores_first_state = store;
        self
    }

    /// Whether this node runs actors. With `false`, it only calls those of other nodes. Default: `true`.
    pub fn hosts(mut self, hosts: bool) -> Self {
        self.limits.hosts = hosts;
        self
    }

    /// The number of shards: 1 to 4,096. Choose about ten for each host that the cluster may ever have. The first host
    /// of a cluster fixes the number for good. Default: 256.
    ///
    /// Calls to a moving shard wait until its running handlers end. A handler that hangs holds up the others for half a
    /// second, or for 3 s if handlers ask each other. While new handlers keep hanging, the wait is up to 16 s. If
    /// handlers ask actors of their own type, the shard must first handle all messages before these asks.
    pub fn shards(mut self, shards: u16) -> Self {
        self.limits.shards = shards;
        self
    }

    /// How long the keys of a silent host wait before they move: 1 s to 1 h. A host also gives up its actors if the log
    /// has no leader for three quarters of this time. Default: 5 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.limits.lease = lease;
        self
    }

    /// The number of threads that the actors of this type share: 0 to 256. Default: 4.
    ///
    /// With 0, a handler runs on the thread that brings its message, which saves a thread switch. Use that only for
    /// short handlers that never block, not even after a wait: all other messages from that peer wait for the handler.
    ///
    /// An actor with many messages makes way for others after a millisecond.
    pub fn threads(mut self, threads: usize) -> Self {
        self.limits.threads = threads;
        self
    }

    /// The number of messages that may wait for one actor: 1 to 16,384. Further asks are refused, and further tells
    /// wait at their senders. Default: 1,024.
    ///
    /// Large messages reach a limit earlier: one key gets at most half of the 64 MiB that a node has for open calls.
    ///
    /// All mailboxes of a type on one node hold at most 256 MiB.
    pub fn mailbox(mut self, messages: usize) -> Self {
        self.limits.mailbox = messages;
        self
    }

    /// The number of actors that this node keeps in memory. At the limit, idle durable actors rest early; otherwise,
    /// messages for new keys are refused. Default: 1,000,000.
    pub fn live(mut self, actors: usize) -> Self {
        self.limits.live = actors;
        self
    }

    /// The memory for the durable actors that this node keeps, counted as twice their stored size and 256 bytes each.
    /// Above it, idle actors rest early. Default: 64 MiB with a [store](Actors::store), and otherwise no limit.
    ///
    /// Without `use_one_arena`, the system's allocator keeps about a third more memory.
    pub fn live_bytes(mut self, bytes: usize) -> Self {
        self.limits.live_bytes = Some(bytes);
        self
    }

    /// The time without a message after which an actor leaves the memory. An actor that is not durable loses its state
    /// then, so it stays while it has a timer. `Duration::MAX` means never.
    ///
    /// Default: 2 minutes for durable actors. Other actors have no default, so their hosts must call this.
    pub fn rest_after(mut self, idle: Duration) -> Self {
        self.limits.rest_after = Some(idle);
        self
    }

    /// The budget for the states, timers, stored messages, idempotency keys and answers of this type in the log. Above
    /// it, calls fail if they would store more, but timers still run. A burst within 100 ms can pass it. Default: 64 MiB.
    ///
    /// Keys and answers expire by themselves. `delete`, or `forget` in a plain `ask`, makes room. The calls of timers
    /// with idempotency keys may fill the budget twice.
    pub fn stored_bytes(mut self, bytes: u64) -> Self {
        self.limits.stored_bytes = bytes;
        self
    }

    /// Plants a bug.
    #[cfg(feature = "lab")]
    pub fn planted(mut self, mutant: Option<super::Mutant>) -> Self {
        self.limits.mutant = mutant;
        self
    }

    /// Lists each invalid setting: the call as written, its problem, and a valid call.
    pub(super) fn mistakes(&self) -> impl Iterator<Item = (String, &'static str, &'static str)> + use<A> {
        let Limits { shards, lease, deadline, threads, mailbox, live, version, key_minutes, .. } = self.limits;
        let needs_durable = self.limits.readable_version() > 0
            || self.store.is_some()
            || self.limits.page.is_some()
            || !self.receivers.is_empty();
        let address = self.store.as_ref().and_then(|store| store.database().err());
        let is_plain = A::NAME.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        let checks = [
            (
                is_plain && (1..=NAME_BYTES_MAX).contains(&A::NAME.len()),
                format!("Actor::NAME = {:?}", A::NAME),
                "a name has 1 to 48 letters, digits, '_' or '-'",
                "const NAME: &str = \"cart\";",
            ),
            ((1..=4096).contains(&shards), format!("Actors::shards({shards})"), "must be 1 to 4,096", ".shards(256)"),
            (
                (Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&lease),
                format!("Actors::lease({lease:?})"),
                "must be 1 s to 1 h",
                ".lease(Duration::from_secs(5))",
            ),
            (
                deadline != Some(Duration::ZERO),
                "Actors::deadline(0s)".into(),
                "no handler could end in time",
                ".deadline(Duration::from_secs(30))",
            ),
            (threads <= 256, format!("Actors::threads({threads})"), "must be 0 to 256", ".threads(4)"),
            (
                (1..=16_384).contains(&mailbox),
                format!("Actors::mailbox({mailbox})"),
                "must be 1 to 16,384",
                ".mailbox(1024)",
            ),
            (live > 0, "Actors::live(0)".into(), "no actor could start", ".hosts(false)"),
            (
                self.limits.is_durable || !needs_durable,
                "Actors::new(..)".into(),
                "`store`, `version`, `migrate`, `page` and `sends_to` are for durable actors",
                ".durable()",
            ),
            (
                self.limits.is_durable || needs_durable || self.limits.rest_after.is_some() || !self.limits.hosts,
                format!("Actors::new(..) for {:?}", A::NAME),
                "an idle actor would lose its state: store it, or choose with `rest_after` when it may be dropped",
                ".durable(), or .rest_after(Duration::from_secs(120))",
            ),
            (
                !self.migrations.has(version),
                format!("Actors::version({version})"),
                "must differ from the version of each migration",
                ".version(1).migrate(0, ..)",
            ),
            (self.limits.park_after != Some(0), "Actors::park_after(0)".into(), "must be at least 1", ".park_after(5)"),
            (
                (KEY_MINUTES..=KEY_MINUTES_MAX).contains(&key_minutes),
                format!("Actors::key_life({key_minutes} minutes)"),
                "must be 10 minutes to 30 days",
                ".key_life(Duration::from_secs(3600))",
            ),
            (
                address.is_none(),
                "Store::postgres(..)".into(),
                address.unwrap_or_default(),
                "Store::postgres(\"postgres://USER:PASSWORD@HOST/DATABASE\")",
            ),
        ];
        checks.into_iter().filter(|check| !check.0).map(|(_, call, problem, fix)| (call, problem, fix))
    }
}

impl<A> fmt::Debug for Actors<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.limits.fmt(f)
    }
}
