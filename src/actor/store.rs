//! The database of a type of actors, as users see it.

use super::database::Database;
use super::shipping::Timeline;
use super::simulated_database::SimulatedDatabase;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Each type stores a later timeline within this time. Afterwards, an operator can adopt an earlier one.
const TIMELINE_MEMORY: Duration = Duration::from_secs(30);
/// Other hosts may have met a server so much later than this one.
const CHECKS_APART: Duration = Duration::from_secs(10);

/// A database for the states of durable actors: see [`Actors::store`](super::Actors::store).
///
/// Let all types share one value. They then share its connections, and what it knows of a failover.
#[derive(Clone)]
#[non_exhaustive]
pub struct Store {
    database: Result<Arc<dyn Database>, &'static str>,
    /// The latest timeline on which a server has fitted the log of some type, and when it last has.
    timeline: Arc<Mutex<Option<(Timeline, Instant)>>>,
}

impl Store {
    /// The PostgreSQL database at `url`, such as `postgres://shop:PASSWORD@db-1,db-2/shop`. Of several hosts, the one
    /// that takes writes is used. Needs the feature `postgres`.
    ///
    /// Outside loopback, the connection needs TLS and a certificate that the machine trusts. `?sslrootcert=FILE` names
    /// other authorities, and `?sslmode=disable` switches TLS off. The first use creates a table in the first schema
    /// of the search path. A node refuses to start if the address cannot be read. The password is never printed.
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
    /// Begins to move all states into the log. They must fit [`Actors::stored_bytes`](super::Actors::stored_bytes).
    /// In the end, their rows in the database are deleted.
    MoveToLog,
    /// Ends or undoes a move to the log.
    MoveToDatabase,
    /// Keeps new changes in the log for this time, at most an hour. A backup of the cluster and one of the database
    /// fit together if both begin after this order has succeeded, and before the pause ends. Zero ends the pause.
    Pause(Duration),
    /// Binds the database to this cluster, after a restore or a recovery. Its former cluster is refused from then on.
    /// The database must fit the log.
    Adopt,
    /// The same although the database does not fit. Its states may be older or newer than the timers, the stored
    /// messages and the other states.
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
