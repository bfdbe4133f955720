//! The database of a type of actors, as users see it.

use super::database::Database;
use super::simulated_database::SimulatedDatabase;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A database for the states of durable actors: see [`Actors::store`](super::Actors::store).
///
/// Several types can share one value, and so its connections.
#[derive(Clone)]
#[non_exhaustive]
pub struct Store(Result<Arc<dyn Database>, &'static str>);

impl Store {
    /// The PostgreSQL database at `url`, such as `postgres://shop:PASSWORD@db-1,db-2/shop`. Of several hosts, the one
    /// that takes writes is used. Needs the feature `postgres`.
    ///
    /// Outside loopback, the connection needs TLS and a certificate that the machine trusts. `?sslrootcert=FILE` names
    /// other authorities, and `?sslmode=disable` switches TLS off. The first use creates a table in the first schema
    /// of the search path. A node refuses to start if the address cannot be read. The password is never printed.
    #[cfg(feature = "postgres")]
    pub fn postgres(url: &str) -> Self {
        Store(super::postgres::Postgres::new(url).map(|it| Arc::new(it) as _))
    }

    /// A database in the simulator. Give all nodes the same one.
    pub fn simulated(database: &SimulatedDatabase) -> Self {
        Store(Ok(Arc::new(database.clone())))
    }

    /// Returns the database, or what is wrong with its address.
    pub(super) fn database(&self) -> Result<&Arc<dyn Database>, &'static str> {
        self.0.as_ref().map_err(|problem| *problem)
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
