//! The calls of a handle that look at the actors, or manage them, instead of sending a message.

use super::component::{OpenStates, Settings, Submit};
use super::definition::{Actor, check_key};
use super::handle::{ActorHandle, TIMEOUT_MAX, explained};
use super::parked::ParkedMessage;
use super::registry::Records;
use super::sender::Envelope;
use super::shipper;
use super::shipping::Phase;
use super::states::States;
use super::store::{StoreOrder, StoreStatus};
use super::tasks::{all, block_on};
use super::versions;
use super::wire::Errand;
use nodewright::component::panic_text;
use nodewright::error::ErrorKind;
use nodewright::machine::{Consistency, ReadTime, decode_whole};
use nodewright::{Bytes, CallError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// Maximum number of keys or messages in one page. The log's thread collects them.
pub(super) const PAGE_MAX: usize = 1000;
/// So many states are migrated at once.
const MIGRATING_MAX: usize = 64;
/// The time after which a migration looks for room in the log again.
const ROOM_PAUSE: Duration = Duration::from_millis(50);

impl<A: Actor> ActorHandle<A> {
    /// Lists the keys that have a stored state and begin with `prefix`, ordered by their bytes. A page has `limit` keys,
    /// 1 to 1,000, unless it is the last. For the next page, pass its last key as `after`.
    ///
    /// Each page includes all changes that were answered before its call. No actor starts.
    ///
    /// # Errors
    /// The actors are not durable, `limit` is out of range, or no majority or no database answers. Nothing is changed.
    pub fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        timeout: Duration,
    ) -> Result<Vec<String>, CallError> {
        block_on(list(self.states(timeout)?, prefix.into(), after.map(Into::into), limit))
    }

    /// Returns a copy of the stored state of a durable actor, or `None` if it has stored none. The copy includes all
    /// changes that were answered before. The actor does not start, and may be busy.
    ///
    /// # Errors
    /// The actors are not durable, this program cannot decode the state whole, or no majority or no database answers.
    pub fn state(&self, key: &str, timeout: Duration) -> Result<Option<A>, CallError>
    where
        A: Serialize + DeserializeOwned,
    {
        block_on(state(self.states(timeout)?, key.into()))
    }

    /// Deletes the state and the timers of an actor, after the messages in its mailbox. No handler runs, and the state
    /// is not decoded. Stored messages stay: the next one starts a new actor. Returns whether there was a state.
    ///
    /// # Errors
    /// As [`ActorHandle::ask`].
    pub fn delete(&self, key: &str, timeout: Duration) -> Result<bool, CallError> {
        block_on(errand::<A>(&self.states(timeout)?, Errand::Delete, key, 0))
    }

    /// Lists the parked messages and timers of this type, ordered by their ids. A page has up to `limit` messages, 1 to
    /// 1,000, and about 512 KiB; only the last page is empty. For the next page, pass its last id as `after`.
    ///
    /// # Errors
    /// As [`ActorHandle::list`].
    pub fn parked(
        &self,
        after: Option<u128>,
        limit: usize,
        timeout: Duration,
    ) -> Result<Vec<ParkedMessage>, CallError> {
        block_on(parked(self.states(timeout)?, after, limit))
    }

    /// Puts the [parked](ActorHandle::parked) message `id` behind the stored messages that wait for the actor `key`.
    /// Returns `false` if it is not parked, or no longer.
    ///
    /// # Errors
    /// As [`ActorHandle::ask`]. The call is safe to repeat.
    pub fn retry_parked(&self, key: &str, id: u128, timeout: Duration) -> Result<bool, CallError> {
        block_on(errand::<A>(&self.states(timeout)?, Errand::Retry, key, id))
    }

    /// Deletes a parked message for good. Otherwise as [`ActorHandle::retry_parked`].
    ///
    /// # Errors
    /// As [`ActorHandle::ask`]. The call is safe to repeat.
    pub fn drop_parked(&self, key: &str, id: u128, timeout: Duration) -> Result<bool, CallError> {
        block_on(errand::<A>(&self.states(timeout)?, Errand::Drop, key, id))
    }

    /// [Migrates](super::Actors::migrate) and stores each state of another version than this program's, and returns
    /// their number. No handler runs. Call it when all hosts run this program; afterwards, the migrations can go.
    /// `timeout` holds for each page of 1,000 keys.
    ///
    /// With a database, the migration leaves half of `stored_bytes` to the calls.
    ///
    /// # Errors
    /// A migration has failed, and its state is kept; the shipments are paused, or the states move to the log; or as
    /// [`ActorHandle::ask`]. The call is safe to repeat.
    pub fn migrate_all(&self, timeout: Duration) -> Result<u64, CallError> {
        block_on(migrate_all::<A>(self.states(timeout)?, timeout))
    }

    /// Follows an order for the [database](super::Actors::store) of these actors, and tells where their states are.
    /// A move goes on after the call.
    ///
    /// # Errors
    /// The order does not fit, or no majority answers. [`CallError::effect`] tells whether the order may have taken effect.
    pub fn manage_store(&self, order: StoreOrder, timeout: Duration) -> Result<StoreStatus, CallError> {
        block_on(shipper::manage(self.states(timeout)?, order))
    }

    /// The future of [`ActorHandle::list`].
    pub fn list_async(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<String>, CallError>> + Send + use<A> {
        let (states, prefix, after) = (self.states_async(timeout), prefix.into(), after.map(Into::into));
        async move { list(states.await?, prefix, after, limit).await }
    }

    /// The future of [`ActorHandle::state`].
    pub fn state_async(
        &self,
        key: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<A>, CallError>> + Send + use<A>
    where
        A: Serialize + DeserializeOwned,
    {
        let (states, key) = (self.states_async(timeout), key.into());
        async move { state(states.await?, key).await }
    }

    /// The future of [`ActorHandle::delete`].
    pub fn delete_async(
        &self,
        key: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send + use<A> {
        self.errand_async(Errand::Delete, key, 0, timeout)
    }

    /// The future of [`ActorHandle::parked`].
    pub fn parked_async(
        &self,
        after: Option<u128>,
        limit: usize,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<ParkedMessage>, CallError>> + Send + use<A> {
        let states = self.states_async(timeout);
        async move { parked(states.await?, after, limit).await }
    }

    /// The future of [`ActorHandle::retry_parked`].
    pub fn retry_parked_async(
        &self,
        key: &str,
        id: u128,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send + use<A> {
        self.errand_async(Errand::Retry, key, id, timeout)
    }

    /// The future of [`ActorHandle::drop_parked`].
    pub fn drop_parked_async(
        &self,
        key: &str,
        id: u128,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send + use<A> {
        self.errand_async(Errand::Drop, key, id, timeout)
    }

    /// The future of [`ActorHandle::migrate_all`].
    pub fn migrate_all_async(&self, timeout: Duration) -> impl Future<Output = Result<u64, CallError>> + Send + use<A> {
        let states = self.states_async(timeout);
        async move { migrate_all::<A>(states.await?, timeout).await }
    }

    /// The future of [`ActorHandle::manage_store`].
    pub fn manage_store_async(
        &self,
        order: StoreOrder,
        timeout: Duration,
    ) -> impl Future<Output = Result<StoreStatus, CallError>> + Send + use<A> {
        let states = self.states_async(timeout);
        async move { shipper::manage(states.await?, order).await }
    }

    fn errand_async(
        &self,
        what: Errand,
        key: &str,
        id: u128,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send + use<A> {
        let (states, key) = (self.states_async(timeout), key.to_owned());
        async move { errand::<A>(&states.await?, what, &key, id).await }
    }

    /// Blocks, so the node refuses this call on a thread that must not.
    pub(super) fn states(&self, timeout: Duration) -> Result<States, CallError> {
        let (node, timeout) = (self.node(), timeout.min(TIMEOUT_MAX));
        node.call(OpenStates::<A>(node.now() + timeout, PhantomData), timeout).map_err(explained::<A>)
    }

    fn states_async(&self, timeout: Duration) -> impl Future<Output = Result<States, CallError>> + Send + use<A> {
        let (node, timeout) = (self.node().clone(), timeout.min(TIMEOUT_MAX));
        async move {
            node.call_async(OpenStates::<A>(node.now() + timeout, PhantomData), timeout).await.map_err(explained::<A>)
        }
    }
}

/// A page that is cut in silence would look like the last one.
fn check_limit(limit: usize) -> Result<(), CallError> {
    match limit {
        1..=PAGE_MAX => Ok(()),
        _ => Err(CallError::Refused(format!("the limit is {limit}: choose 1 to {PAGE_MAX} for a page"))),
    }
}

async fn list(states: States, prefix: String, after: Option<String>, limit: usize) -> Result<Vec<String>, CallError> {
    check_limit(limit)?;
    Ok(states.keys(&prefix, &after.unwrap_or_default(), limit).await?.into_iter().map(|(key, _)| key).collect())
}

pub(super) async fn stored_state(states: &States, key: String) -> Result<Option<Bytes>, CallError> {
    Ok(states.load(vec![key], Consistency::Linearizable).await?.pop().flatten())
}

async fn state<A: Actor + Serialize + DeserializeOwned>(states: States, key: String) -> Result<Option<A>, CallError> {
    let Some(bytes) = stored_state(&states, key).await? else { return Ok(None) };
    let settings = states.node.call_async(Settings::<A>(PhantomData), states.left()).await.map_err(explained::<A>)?;
    let (version, cbor) = versions::split(&bytes);
    let decode = || match version == settings.limits.version {
        true => decode_whole(cbor).map_err(|why| format!("{why}: read it with the program that stored it")),
        false => settings.migrations.run(&bytes, settings.limits.version),
    };
    let decoded = catch_unwind(AssertUnwindSafe(decode))
        .unwrap_or_else(|panic| Err(format!("makes this program panic: {}", panic_text(&*panic))));
    decoded.map(Some).map_err(|why| CallError::Refused(format!("the stored state {why}")))
}

async fn parked(states: States, after: Option<u128>, limit: usize) -> Result<Vec<ParkedMessage>, CallError> {
    check_limit(limit)?;
    let page = states.read_durable(Consistency::Linearizable, move |it| it.ledger().parked(after, limit)).await?;
    Ok(page.iter().map(ParkedMessage::of).collect())
}

/// Returns whether the owner has found something to do.
async fn errand<A: Actor>(states: &States, errand: Errand, key: &str, number: u128) -> Result<bool, CallError> {
    check_key(key).map_err(CallError::Refused)?;
    let submit = Submit::<A>(Envelope::errand(errand, key, &number, states.left()), PhantomData);
    Ok(*states.node.call_async(submit, states.left()).await.map_err(explained::<A>)? == [1])
}

async fn migrate_all<A: Actor>(mut states: States, timeout: Duration) -> Result<u64, CallError> {
    let (mut migrated, mut after) = (0, Some(String::new()));
    while let Some(from) = after {
        let (count, next) = migrate_page::<A>(&states, &from).await.map_err(|error| match error {
            CallError::Refused(why) | CallError::Overloaded(why) if migrated > 0 => CallError::Failed(why),
            other => other,
        })?;
        (migrated, after, states.until) = (migrated + count, next, states.node.now() + timeout.min(TIMEOUT_MAX));
    }
    Ok(migrated)
}

/// Waits while migrated states take the half of the budget that is for calls, and shipments can free it.
async fn leave_room(states: &States) -> Result<(), String> {
    let look = |it: &Records| (it.ledger().usage(), it.ledger().shipping().heads().confirmed.number);
    let mut first_shipment: Option<u64> = None;
    loop {
        let (usage, shipment) = states.read(Consistency::Stale, look).await.map_err(|error| error.to_string())?;
        match usage.phase {
            Phase::Database => {}
            Phase::Returning(_) => {
                return Err("the states are on their way to the log: repeat this after the move".into());
            }
            Phase::Unused | Phase::Returned => return Ok(()),
        }
        let date =
            states.node.call_async(ReadTime::default(), states.left()).await.map_err(|error| error.to_string())?;
        if Duration::from_millis(usage.paused_until_ms) > date {
            return Err("the shipments are paused, so a migration would fill the log: repeat it after the pause".into());
        }
        // After two shipments, the rest of the log is not this migration's.
        let has_backlog: bool = usage.fills_shipment
            || (usage.states > 0 || usage.shipment_ms.is_some())
                && shipment < *first_shipment.get_or_insert(shipment) + 2;
        if usage.bytes <= states.limits.stored_bytes / 2 || !has_backlog {
            return Ok(());
        }
        if states.left() <= 2 * ROOM_PAUSE {
            return Err("the database has not taken the migrated states in time: repeat this to go on".into());
        }
        states.node.sleep(ROOM_PAUSE).await;
    }
}

/// Returns the number of migrated states, and the key behind which the next page begins.
pub(super) async fn migrate_page<A: Actor>(states: &States, after: &str) -> Result<(u64, Option<String>), CallError> {
    let (page, present) = (states.keys("", after, PAGE_MAX).await?, states.limits.version);
    let highest = |it: &Records| it.placement().hosts().keys().map(|host| it.placement().ability(*host).version).max();
    let highest = states.read(Consistency::Stale, highest).await?.into_iter().chain(page.iter().map(|it| it.1)).max();
    if let Some(highest) = highest.filter(|highest| *highest > states.limits.readable_version()) {
        let why = format!(
            "a host or a state has version {highest}, and this node {present}: ask a node with the new program"
        );
        return Err(CallError::Refused(why));
    }
    let old = Vec::from_iter(page.iter().filter(|(_, version)| *version != present).map(|(key, _)| key.clone()));
    let mut migrated = 0;
    for keys in old.chunks(MIGRATING_MAX) {
        leave_room(states)
            .await
            .map_err(|why| if migrated > 0 { CallError::Failed(why) } else { CallError::Refused(why) })?;
        let mut calls = Vec::new();
        for key in keys {
            calls.push(async move {
                let mut done = errand::<A>(states, Errand::Migrate, key, present.into()).await;
                // The next shipment makes room.
                while matches!(&done, Err(error @ CallError::Refused(_)) if error.kind() == ErrorKind::NoSpace)
                    && states.left() > 2 * ROOM_PAUSE
                    && states.read(Consistency::Stale, |it| *it.ledger().shipping().phase() == Phase::Database).await?
                {
                    states.node.sleep(ROOM_PAUSE).await;
                    done = errand::<A>(states, Errand::Migrate, key, present.into()).await;
                }
                done.map_err(|error| CallError::Failed(format!("{key:?} is not migrated: {error}")))
            });
        }
        migrated += all(calls).await?.into_iter().filter(|is_migrated| *is_migrated).count() as u64;
    }
    Ok((migrated, page.get(PAGE_MAX - 1).map(|(key, _)| key.clone())))
}
