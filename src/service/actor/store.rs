//! The database of a type of actors, as users see it.

use super::database::Database;
use super::shipping::Timeline;
use super::simulated_database::SimulatedDatabase;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long the store remembers a timeline. Within this time, each type has recorded a later timeline in its log.
/// Afterwards, an operator can adopt an earlier one.
const TIMELINE_MEMORY: Duration = Duration::from_secs(30);
/// Another host may have last contacted a server this much later than this host.
const CHECKS_APART: Duration = Duration::from_secs(10);

/// A database for the states of durable actors: see [`Actors::store`](super::Actors::store).
///
/// Let all types share one value. They then share its connections, and what it knows of a failover.
///
/// A type with a value of its own learns of a promotion only after 5 s, if it is idle.
#[derive(Clone)]
#[non_exhaustive]
pub struct Store {
    database: Result<Arc<dyn Database>, &'static str>,
    /// The latest timeline of a server that has fitted the log of some type, and when that was last verified.
    timeline: Arc<Mutex<Option<(Timeline, Instant)>>>,
}

impl Store {
    /// The PostgreSQL database at `url`, such as `postgres://shop:PASSWORD@db-1,db-2/shop`. Of several hosts, the one
    /// that takes writes is used. Needs the feature `postgres`.
    ///
    /// Outside loopback, the connection needs TLS and a certificate that the machine trusts. `?sslrootcert=FILE` names
    /// other authorities, and `?sslmode=disable` switches TLS off. The first use creates a table in the first schema
    /// of the search path. A node refuses to start if the address cannot be read. The password is never printed.
    ///
    /// Each cluster needs a database or a schema of its own: `?options=-csearch_path%3DSCHEMA`. A store has at most six
    /// connections, which its clones share. Each query is one statement without a prepared name. A `lock_timeout` of 0
    /// becomes 5 s for the session.
    ///
    /// Shipments use `synchronous_commit = on`, whatever the server's default is. A shipment that ends with a warning,
    /// as after a cancelled wait for the standby, is repeated.
    ///
    /// The log remembers the server's timeline, and so refuses a former primary. Two servers that take writes are both
    /// refused if neither was promoted from the other. These checks call `pg_control_system`, `pg_walfile_name` and
    /// `pg_current_wal_lsn`, which each user may do by default.
    ///
    /// The table is `nodewright_states`:
    ///
    /// - A row has the type's name, the key as `bytea`, and the state in CBOR. A state with a version above 0 begins
    ///   with `0xFF` and that version in two bytes.
    /// - The row with the empty key names the cluster and the last shipment. Its `total` is the number of states.
    /// - Each row names its `writer`, a transaction that tells a restored row from the original.
    /// - Each state has a `mark` from its key and its shipment. The row with the empty key has their sum, which reveals
    ///   a mix of two dumps.
    #[cfg(feature = "postgres")]
    pub fn postgres(url: &str) -> Self {
        Store { database: super::postgres::Postgres::new(url).map(|it| Arc::new(it) as _), timeline: Arc::default() }
    }

    /// A database in the simulator. Give all nodes the same one.
    pub fn simulated(database: &SimulatedDatabase) -> Self {
        Store { database: Ok(Arc::new(database.clone())), timeline: Arc::default() }
    }

    /// Returns the database, or what is wrong with its address.
    pub(super) fn database(&self) -> Result<&Arc<dyn Database>, &'static str> {
        self.database.as_ref().map_err(|problem| *problem)
    }

    /// Returns the latest timeline that a type has accepted lately.
    pub(super) fn timeline(&self) -> Option<Timeline> {
        self.timeline_within(TIMELINE_MEMORY)
    }

    /// Returns whether a host may still remember a later timeline.
    pub(super) fn may_outdate(&self, timeline: Timeline) -> bool {
        self.timeline_within(TIMELINE_MEMORY + CHECKS_APART).is_some_and(|later| timeline.is_before(later))
    }

    fn timeline_within(&self, time: Duration) -> Option<Timeline> {
        let timeline = *self.timeline.lock().unwrap_or_else(PoisonError::into_inner);
        timeline.filter(|(_, at)| at.elapsed() < time).map(|(timeline, _)| timeline)
    }

    pub(super) fn set_timeline(&self, timeline: Timeline) {
        *self.timeline.lock().unwrap_or_else(PoisonError::into_inner) = Some((timeline, Instant::now()));
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Store")
    }
}

/// What [`ActorHandle::manage_store`](super::ActorHandle::manage_store) does. Each order is safe to repeat.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StoreOrder {
    /// Changes nothing.
    Look,
    /// Begins to move all states into the log. They must fit three quarters of
    /// [`Actors::stored_bytes`](super::Actors::stored_bytes). In the end, their rows in the database are deleted.
    ///
    /// A host that keeps its store still asks the database at its start. If that database is new and empty, the host
    /// refuses calls until the order `AdoptAnyway`.
    MoveToLog,
    /// Ends or undoes a move to the log.
    MoveToDatabase,
    /// Keeps new changes in the log for this time, at most an hour. A backup of the cluster and one of the database
    /// fit together if both begin after this order has succeeded, and before the pause ends. Zero ends the pause.
    Pause(Duration),
    /// Binds the database to this cluster, after a restore or a recovery. Its former cluster is refused from then on.
    /// The database must fit the log.
    ///
    /// A restored table is used only after a count of its states. A standby needs no count.
    Adopt,
    /// As `Adopt`, even if the database does not fit the log. Its states may be older or newer than the timers, the
    /// stored messages and the other states.
    ///
    /// If the database is ahead of the log, the order is refused while the log has another state, or a deletion, for any
    /// row. The error names these rows. Start the nodes with their newest disks or with new folders to keep the rows,
    /// or delete the rows in SQL to keep the states of the log.
    ///
    /// The order keeps all rows from another program that their actors have not replaced, and restarts the actors. It
    /// takes no rows once the states are back in the log.
    AdoptAnyway,
}

/// Where the states of a type are.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StatesHome {
    /// All are in the log.
    Log,
    /// The log passes them on to the database.
    Database,
    /// The states are moving from the database back to the log.
    Returning,
}

/// The answer of [`ActorHandle::manage_store`](super::ActorHandle::manage_store).
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct StoreStatus {
    /// Where the states are.
    pub home: StatesHome,
    /// The number of states and deletions that the log holds.
    pub states_in_log: u64,
    /// How long a [pause](StoreOrder::Pause) still lasts.
    pub paused_for: Duration,
    /// Why this node cannot use the database, or why a move does not go on.
    pub problem: Option<String>,
}
