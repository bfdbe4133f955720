//! Reads stored states from the log or the database, without starting an actor.
//!
//! Each answer of the database is verified: it must name this cluster, and a [head](super::shipping) that the log
//! knows. So a restored, foreign or outdated database is refused instead of serving old states.

use super::database::{Binding, Failure, FailureKind, Query, Rows};
use super::definition::Actor;
use super::encoding::split_version;
use super::ledger::Found;
use super::registry::{Command, Records, Registry};
use super::settings::{Actors, Limits};
use super::shipping::{Head, Heads, Phase, ShippingStep, Timeline};
use super::store::Store;
use super::tasks::{Boxed, before};
use nodewright::component::Time;
use nodewright::machine::{Committed, Consistency, Propose, Read, ReadCluster};
use nodewright::{Bytes, CallError, NodeHandle};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Further attempts at a query that has failed for a moment.
const RETRIES: usize = 3;

const NO_STORE: &str = "these actors keep their states in a database, and this node has none: add `Actors::store`";
const ABSENT: &str = "the database lacks the states of these actors: correct its address or its schema, or restore it";
const ORPHANS: &str = "the database has states of these actors, but not their row with the empty key: restore it";
const FOREIGN: &str = "the database holds these actors for another cluster: use another database or schema. After a \
    restore or a recovery of this cluster, see `nodewright actors adopt --help`";
pub(super) const OLDER: &str = "the database lacks states that it has confirmed: it is an older copy, or has lost \
    commits in a failover. Use the newest copy, or see `nodewright actors adopt --help`";
pub(super) const NEWER: &str = "the database has states that this cluster's log does not know: the nodes have older \
    disks, or this is another database. Use the newest disks, or see `nodewright actors adopt --help`";
/// This text does not say which side is older: an adoption may lower the shipment numbers, so they cannot tell.
pub(super) const HAS_LEFT: &str = "the states are back in the log, but the database has another history of these actors. If it is \
    outdated, remove `Actors::store`, or give these actors an empty one and adopt that. If the nodes have older disks, use \
    the newest ones, or keep only the database's states with `nodewright actors adopt --anyway` on new folders";
const NOT_NEEDED: &str = "The states are back in the log: if the nodes have the newest disks, remove \
    `Actors::store`, or take a new, empty database with `nodewright actors adopt --anyway`";

type Look = Box<dyn FnOnce(&Records) + Send>;
type Proposed = Result<Committed<Result<Vec<u16>, String>>, CallError>;

/// The states of one type of actors, for one piece of work with a deadline.
///
/// Only the function pointers `read` and `propose` depend on the actor type, so the database code is compiled once.
#[derive(Clone)]
pub(super) struct States {
    pub(super) node: NodeHandle,
    pub(super) name: &'static str,
    pub(super) limits: Limits,
    pub(super) store: Option<Store>,
    pub(super) until: Time,
    /// See [`States::trusts_log`]. The clones share it, and a node that starts gets a new one.
    trusts_log: Arc<AtomicBool>,
    read: fn(&States, Consistency, Look) -> Boxed<Result<(), CallError>>,
    propose: fn(&States, &Command) -> Boxed<Proposed>,
}

impl States {
    pub(super) fn new<A: Actor>(node: NodeHandle, settings: &Actors<A>, until: Time) -> Self {
        States {
            node,
            name: A::NAME,
            limits: settings.limits,
            store: settings.store.clone(),
            until,
            trusts_log: Arc::new(AtomicBool::new(settings.store.is_none())),
            read: |states, consistency, look| {
                let read = Read::new(consistency, |it: &Registry<A>| look(it));
                Box::pin(states.node.call_async(read, states.left()))
            },
            propose: |states, command| {
                Box::pin(states.node.call_async(Propose::<Registry<A>>::new(command), states.left()))
            },
        }
    }

    pub(super) fn left(&self) -> Duration {
        self.until.since(self.node.now())
    }

    /// Returns whether this node may serve the states in its log.
    ///
    /// The nodes may have started with older folders, and only the database can reveal that. So a node with a store
    /// trusts its log once it has seen that the database fits.
    pub(super) fn trusts_log(&self) -> bool {
        self.trusts_log.load(Ordering::Relaxed)
    }

    /// Notes that the database has proven to fit the log.
    pub(super) fn trust_log(&self) {
        self.trusts_log.store(true, Ordering::Relaxed);
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Records) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        // The log stores the result here before it answers, so the lock is never contended.
        let place = Arc::new(Mutex::new(None));
        let filled = place.clone();
        let look = move |it: &Records| {
            let seen = read(it);
            *filled.lock().unwrap_or_else(PoisonError::into_inner) = Some(seen);
        };
        (self.read)(self, consistency, Box::new(look)).await?;
        let seen = place.lock().unwrap_or_else(PoisonError::into_inner).take();
        Ok(seen.expect("a read succeeds only after its closure has run"))
    }

    /// Reads the registry with `consistency`. Fails if the actors are not durable, or if the log has never used the
    /// database and that already has states.
    pub(super) async fn read_durable<T: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Records) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let look = move |it: &Records| (it.placement().is_durable(), it.ledger().shipping().is_unused(), read(it));
        let (is_durable, is_unused, found) = self.read(consistency, look).await?;
        // An empty answer would hide the actors that live in the memory of their hosts.
        if !is_durable {
            return Err(Failure::permanent(format!("the actors '{}' are not durable: ask them instead", self.name)));
        }
        if is_unused && self.store.is_some() {
            self.check_unused().await?;
        }
        Ok(found)
    }

    /// As [`States::read_durable`], but refuses while the database may have newer states than the log.
    async fn read_states<T: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Records) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        if !self.trusts_log() {
            self.check().await?;
            self.trust_log();
        }
        let look = move |it: &Records| (it.ledger().shipping().needs_store(), read(it));
        match self.read_durable(consistency, look).await? {
            (true, _) if self.store.is_none() => Err(Failure::permanent(NO_STORE)),
            (_, found) => Ok(found),
        }
    }

    /// Checks that this node can use the database. Changes no state.
    pub(super) async fn check(&self) -> Result<(), Failure> {
        let look = |it: &Records| (it.ledger().shipping().phase().clone(), it.ledger().shipping().heads());
        let (phase, seen): (Phase, Heads) = self.read(Consistency::Stale, look).await?;
        if phase == Phase::Unused {
            return self.check_unused().await;
        }
        self.query_verified(Query::Load(Vec::new()), seen).await.map(drop).map_err(|failure| match failure.kind {
            _ if phase != Phase::Returned || seen.open.is_some() => failure,
            FailureKind::Diverged => Failure::permanent(HAS_LEFT),
            _ => Failure { why: format!("{}. {NOT_NEEDED}", failure.why), ..failure },
        })
    }

    /// Checks that the database has no states for a log that has never used it. The log may be new or restored, and the
    /// database ahead of it.
    ///
    /// A missing binding proves nothing, because it may be hidden, or the schema may be wrong. So this writes the
    /// binding of this cluster, and reads it back.
    pub(super) async fn check_unused(&self) -> Result<(), Failure> {
        let cluster: u64 = self.cluster().await?;
        let mut binding: Option<Binding> = self.query(Query::Load(Vec::new())).await?.binding;
        if binding.is_none() {
            if cluster == 0 {
                return Err(Failure::transient("this node has no cluster yet"));
            }
            self.query(Query::Bind(cluster)).await?;
            binding = self.query(Query::Load(Vec::new())).await?.binding;
        }
        if binding.ok_or_else(|| Failure::permanent(ORPHANS))? != (Binding { cluster, head: Head::default() }) {
            self.query_verified(Query::Load(Vec::new()), Heads::default()).await?;
        }
        Ok(())
    }

    pub(super) async fn cluster(&self) -> Result<u64, CallError> {
        self.node.call_async(ReadCluster::default(), self.left()).await
    }

    pub(super) async fn propose(&self, step: ShippingStep) -> Result<(), CallError> {
        let done = (self.propose)(self, &Command::Ship(step)).await?;
        done.output.map(drop).map_err(CallError::Refused)
    }

    /// Records `timeline` in the log as the earliest acceptable one for this type, if the log still has `seen`.
    pub(super) async fn follow(&self, seen: Option<Timeline>, timeline: Timeline) -> Result<(), CallError> {
        if seen == Some(timeline) { Ok(()) } else { self.propose(ShippingStep::Follow(seen, timeline)).await }
    }

    /// Runs a query, and refuses a former primary. Another actor type that shares the store may have met the promoted
    /// server first; its later timeline is then recorded for this type too.
    pub(super) async fn query_current(&self, query: Query, seen: Heads) -> Result<Rows, Failure> {
        let shared = self.store.as_ref().and_then(Store::timeline);
        let later = shared.filter(|shared| seen.timeline.is_some_and(|own| own.is_before(*shared)));
        if let Some(later) = later {
            self.follow(seen.timeline, later).await?;
        }
        self.query_from(query, later.or(seen.timeline)).await
    }

    /// Remembers the timeline of a server that has proven to fit the log.
    pub(super) async fn accept(&self, seen: Heads, answer: &Rows) -> Result<(), CallError> {
        let Some((timeline, store)) = answer.timeline.zip(self.store.as_ref()) else { return Ok(()) };
        if store.timeline().is_none_or(|shared| !timeline.is_before(shared)) {
            store.set_timeline(timeline);
        }
        self.follow(seen.timeline, timeline).await
    }

    /// Runs a query without verifying its answer.
    pub(super) async fn query(&self, query: Query) -> Result<Rows, Failure> {
        self.query_from(query, None).await
    }

    async fn query_from(&self, query: Query, earliest: Option<Timeline>) -> Result<Rows, Failure> {
        let store = self.store.as_ref().ok_or_else(|| Failure::permanent(NO_STORE))?;
        let database = store.database().map_err(Failure::permanent)?;
        let mut retries = RETRIES;
        loop {
            let answer =
                before(&self.node, self.until, database.run(&self.node, self.name, query.clone(), earliest)).await;
            match answer.unwrap_or_else(|| Err(Failure::transient("the database does not answer in time"))) {
                Err(failure) if !failure.is_permanent && retries > 0 && self.left() > 2 * RETRY_AFTER => retries -= 1,
                answer => return answer,
            }
            self.node.sleep(RETRY_AFTER).await;
        }
    }

    /// Runs a query after the caller has read `seen` from the ledger. Verifies that the database has all shipments that
    /// the ledger had dropped by then. Returns `None` if the states have moved to the log since.
    pub(super) async fn query_verified(&self, query: Query, seen: Heads) -> Result<Option<Rows>, Failure> {
        let answer = self.query_current(query, seen).await?;
        let Binding { cluster, head } = answer.binding.ok_or_else(|| Failure::permanent(ABSENT))?;
        if cluster != self.cluster().await? {
            return Err(Failure::permanent(FOREIGN));
        }
        if !seen.has(head) {
            // Further shipments may have arrived since, or an operator has adopted the database.
            let now = self.read(Consistency::Linearizable, |it| it.ledger().shipping().heads()).await?;
            let is_between = seen.newest().number < head.number && head.number < now.confirmed.number;
            if !now.has(head) && !is_between {
                let why = if head.number < now.confirmed.number { OLDER } else { NEWER };
                return Err(Failure { kind: FailureKind::Diverged, ..Failure::permanent(why) });
            }
        }
        self.accept(seen, &answer).await?;
        Ok((head.cleared <= seen.confirmed.number || seen.has(head)).then_some(answer))
    }

    /// Returns the states of the first keys, in their order. The database limits the size of an answer, so the result
    /// may be shorter than `keys`, but it covers at least one key.
    pub(super) async fn load(
        &self,
        keys: Vec<String>,
        consistency: Consistency,
    ) -> Result<Vec<Option<Bytes>>, Failure> {
        loop {
            let wanted = keys.clone();
            let look = move |it: &Records| {
                (Vec::from_iter(wanted.iter().map(|key| it.find(key))), it.ledger().shipping().heads())
            };
            let (found, seen) = self.read_states(consistency, look).await?;
            let remote = keys.iter().zip(&found).filter(|(_, found)| matches!(found, Found::InDatabase));
            let remote = Vec::from_iter(remote.map(|(key, _)| key.clone()));
            let answer = if remote.is_empty() {
                Some(Rows::default())
            } else {
                self.query_verified(Query::Load(remote), seen).await?
            };
            let Some(mut rows) = answer.map(|it| it.rows.into_iter()) else { continue };
            let state = |found| match found {
                Found::InLog(state) => Some(state),
                Found::InDatabase => rows.next().map(|(_, state)| state),
            };
            return Ok(found.into_iter().map_while(state).collect());
        }
    }

    /// Returns the first `limit` keys with a state that begin with `prefix` and follow `after`, each with its version.
    pub(super) async fn keys(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<(String, u16)>, Failure> {
        let (mut page, mut after) = (Vec::new(), after.to_owned());
        while page.len() < limit {
            let query = Query::Scan { prefix: prefix.into(), after: after.clone(), limit, is_whole: false };
            let (prefix, from) = (prefix.to_owned(), after.clone());
            let look = move |it: &Records| {
                let shipping = it.ledger().shipping();
                (it.ledger().keys(&prefix, &from, limit), shipping.uses_database().then(|| shipping.heads()))
            };
            let (near, seen) = self.read_states(Consistency::Linearizable, look).await?;
            let far = match seen {
                Some(seen) => self.query_verified(query, seen).await?,
                None => Some(Rows::default()),
            };
            let Some(far) = far else { continue };
            let mut both = BTreeMap::from_iter(
                far.rows.into_iter().map(|(key, state)| (key, state.map(|state| split_version(&state).0))),
            );
            // A side that has returned a full page may have more keys or tombstones after its last key. So the merged
            // list is complete only up to there.
            let known_until = [&near, &both].into_iter().filter_map(|it| it.keys().nth(limit - 1)).min().cloned();
            both.extend(near);
            let known = both.into_iter().take_while(|(key, _)| known_until.as_ref().is_none_or(|last| key <= last));
            page.extend(known.filter_map(|(key, version)| Some((key, version?))));
            let Some(last) = known_until else { break };
            after = last;
        }
        page.truncate(limit);
        Ok(page)
    }
}
