//! A database for the simulator.

use super::database::{Binding, Database, Failure, LOAD_BYTES, PAGE_BYTES, Query, Rows};
use super::encoding::PREFIX_BYTES;
use super::shipping::{Head, Timeline};
use super::tasks::Boxed;
use super::wire::mix;
use nodewright::{Bytes, NodeHandle};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Maximum number of shipments that wait for a late commit.
const LATE_MAX: usize = 4;

/// Stands for PostgreSQL in the [simulator](nodewright::guide::simulator): see [`Store::simulated`](super::Store::simulated).
///
/// It lives outside the nodes, and its clones share their data. By its seed, it delays and aborts queries, loses
/// answers, and commits writes long after their senders have given up.
///
/// A test gives it and PostgreSQL the same random queries, and compares the answers.
#[derive(Clone)]
#[non_exhaustive]
pub struct SimulatedDatabase(Arc<Mutex<Server>>);

struct Server {
    draws: u64,
    is_down: bool,
    tables: BTreeMap<&'static str, Table>,
    late: VecDeque<(&'static str, Query)>,
}

/// The rows of one type.
#[derive(Clone, Default)]
pub(super) struct Table {
    binding: Option<Binding>,
    states: BTreeMap<String, Bytes>,
}

impl SimulatedDatabase {
    /// Creates an empty database.
    pub fn new(seed: u64) -> Self {
        let server = Server { draws: mix(seed), is_down: false, tables: BTreeMap::new(), late: VecDeque::new() };
        SimulatedDatabase(Arc::new(Mutex::new(server)))
    }

    /// While the database is down, each query fails. It keeps its data.
    pub fn set_down(&self, is_down: bool) {
        self.server().is_down = is_down;
    }

    /// Replaces the data by that of `other`. With a second database, this makes a backup or restores it.
    pub fn copy_from(&self, other: &SimulatedDatabase) {
        let tables = other.server().tables.clone();
        let mut server = self.server();
        (server.tables, server.late) = (tables, VecDeque::new());
    }

    /// Returns the number of stored states of all types.
    pub fn states(&self) -> usize {
        self.server().tables.values().map(|table| table.states.len()).sum()
    }

    fn server(&self) -> MutexGuard<'_, Server> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Database for SimulatedDatabase {
    fn run(
        &self,
        node: &NodeHandle,
        actor: &'static str,
        query: Query,
        _: Option<Timeline>,
    ) -> Boxed<Result<Rows, Failure>> {
        let (database, node) = (self.clone(), node.clone());
        Box::pin(async move {
            let [there, back] = [(); 2].map(|()| database.server().delay());
            node.sleep(there).await;
            let answer = database.server().answer(actor, query);
            node.sleep(back).await;
            answer
        })
    }
}

impl Server {
    fn draw(&mut self, below: u64) -> u64 {
        self.draws = self.draws.wrapping_add(1);
        mix(self.draws) % below
    }

    fn delay(&mut self) -> Duration {
        let most_us = if self.draw(32) == 0 { 400_000 } else { 4_000 };
        Duration::from_micros(self.draw(most_us))
    }

    fn answer(&mut self, actor: &'static str, query: Query) -> Result<Rows, Failure> {
        if self.is_down {
            return Err(Failure::transient("the simulated database is down"));
        }
        if self.draw(8) == 0
            && let Some((actor, query)) = self.late.pop_front()
        {
            self.tables.entry(actor).or_default().run(query);
        }
        match self.draw(32) {
            0 => {}
            1 => _ = self.tables.entry(actor).or_default().run(query),
            2 | 3 if matches!(query, Query::Ship(..)) && self.late.len() < LATE_MAX => {
                self.late.push_back((actor, query));
            }
            _ => return Ok(self.tables.entry(actor).or_default().run(query)),
        }
        Err(Failure::transient("the simulated database has closed the connection"))
    }
}

impl Table {
    pub(super) fn run(&mut self, query: Query) -> Rows {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        match query {
            Query::Bind(cluster) => {
                let first = self.states.is_empty().then_some(Binding { cluster, head: Head::default() });
                self.binding = self.binding.or(first);
                return Rows::default();
            }
            Query::Rebind(old, new) => {
                self.binding = if self.binding == old { Some(new) } else { self.binding };
                return Rows::default();
            }
            // A simulated copy never lacks rows.
            Query::AcceptCopy => return Rows::default(),
            Query::AnyState => return Rows::any(!self.states.is_empty()),
            Query::Ship(old, shipment) => {
                let new = Binding { head: shipment.head, ..old };
                if self.binding != Some(old) && self.binding != Some(new) {
                    return Rows::default();
                }
                self.binding = Some(new);
                self.states.retain(|key, _| !shipment.clears() && !shipment.states.contains_key(key));
                self.states.extend(shipment.states.clone().into_iter().filter(|(_, state)| !state.is_empty()));
            }
            Query::Load(keys) => {
                for key in keys {
                    let state = self.states.get(&key).cloned();
                    let has_room = bytes < LOAD_BYTES;
                    bytes += state.as_ref().map_or(0, Bytes::len);
                    rows.extend(has_room.then_some((key, state)));
                }
            }
            Query::Scan { prefix, after, limit, is_whole } => {
                let later = self.states.range::<str, _>((Bound::Excluded(after.as_str()), Bound::Unbounded));
                for (key, state) in later.filter(|(key, _)| key.starts_with(&prefix)).take(limit) {
                    let state = if is_whole { state.clone() } else { state.slice(..PREFIX_BYTES.min(state.len())) };
                    bytes += if is_whole { key.len() + state.len() } else { 0 };
                    if bytes <= PAGE_BYTES || rows.is_empty() {
                        rows.push((key.clone(), Some(state)));
                    }
                }
            }
        }
        rows.retain(|_| self.binding.is_some());
        Rows { binding: self.binding, rows, timeline: None }
    }
}

impl fmt::Debug for SimulatedDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimulatedDatabase({} states)", self.states())
    }
}
