//! Serves `nodewright actors` on the node's port, and the node's web page.
//!
//! Requests and answers are in postcard, and nodes of other releases read them. So variants may only be appended.

use super::definition::Actor;
use super::encoding::split_version;
use super::handle::{ActorHandle, PAGE_MAX, migrate_page, stored_state};
use super::retries::ParkedMessage;
use super::store::{StoreOrder, StoreStatus};
use super::stored_value;
use super::tasks::block_on;
use nodewright::error::Effect;
use nodewright::overview::StateSource;
use nodewright::{Bytes, CallError, Encoding};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The timeout for the calls that a node makes to answer a request.
pub const SERVICE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Serialize, Deserialize, Debug)]
pub enum ServiceRequest {
    List {
        prefix: String,
        after: Option<String>,
    },
    Show(String),
    Delete(String),
    Parked(Option<u128>),
    Retry(String, u128),
    Drop(String, u128),
    /// Migrates the page of keys after this one.
    Migrate(String),
    Store(StoreOrder),
}

#[derive(Serialize, Deserialize, Debug)]
pub enum ServiceAnswer {
    /// The cause, and whether the request may be done.
    Error(String, bool),
    /// Empty after the last key.
    Keys(Vec<String>),
    /// The version and the CBOR.
    State(Option<(u16, Bytes)>),
    Found(bool),
    /// Each body is CBOR, or empty if the message has no such form.
    Parked(Vec<ParkedMessage>),
    /// The number of states, and where the next page begins.
    Migrated(u64, Option<String>),
    Store(StoreStatus),
}

/// Returns the name of the service for a type of actors.
pub fn service_name(actor: &str) -> String {
    format!("nodewright.actors.{actor}")
}

pub(super) fn serve<A: Actor>(actors: &ActorHandle<A>, request: &[u8]) -> Result<Vec<u8>, String> {
    let request = postcard::from_bytes(request).map_err(|_| "the request is unknown: use the node's version")?;
    let answer = answer(actors, request)
        .unwrap_or_else(|error| ServiceAnswer::Error(error.to_string(), error.effect() != Effect::NotDone));
    postcard::to_vec(&answer).map_err(|error| error.to_string())
}

fn answer<A: Actor>(actors: &ActorHandle<A>, request: ServiceRequest) -> Result<ServiceAnswer, CallError> {
    let timeout = SERVICE_TIMEOUT;
    Ok(match request {
        ServiceRequest::List { prefix, after } => {
            ServiceAnswer::Keys(actors.list(&prefix, after.as_deref(), PAGE_MAX, timeout)?)
        }
        ServiceRequest::Show(key) => ServiceAnswer::State(version_and_cbor(actors, key)?),
        ServiceRequest::Delete(key) => ServiceAnswer::Found(actors.delete(&key, timeout)?),
        ServiceRequest::Parked(after) => {
            let mut page = actors.parked(after, PAGE_MAX, timeout)?;
            for parked in page.iter_mut().filter(|_| A::ENCODING == Encoding::Compact) {
                parked.body = parked.body.slice_ref(stored_value::copy(stored_value::STORED_MESSAGE, &parked.body));
            }
            ServiceAnswer::Parked(page)
        }
        ServiceRequest::Retry(key, id) => ServiceAnswer::Found(actors.retry_parked(&key, id, timeout)?),
        ServiceRequest::Drop(key, id) => ServiceAnswer::Found(actors.drop_parked(&key, id, timeout)?),
        ServiceRequest::Migrate(after) => {
            let (count, next) = block_on(migrate_page::<A>(&actors.states(timeout)?, &after))?;
            ServiceAnswer::Migrated(count, next)
        }
        ServiceRequest::Store(order) => ServiceAnswer::Store(actors.manage_store(order, timeout)?),
    })
}

fn version_and_cbor<A: Actor>(actors: &ActorHandle<A>, key: String) -> Result<Option<(u16, Bytes)>, CallError> {
    Ok(block_on(stored_state(&actors.states(SERVICE_TIMEOUT)?, key))?.map(|state| {
        let (version, cbor) = split_version(&state);
        (version, state.slice_ref(cbor))
    }))
}

pub(super) struct PageStates<A>(pub(super) ActorHandle<A>);

impl<A: Actor> StateSource for PageStates<A> {
    fn keys(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<Vec<String>, CallError> {
        self.0.list(prefix, after, limit, SERVICE_TIMEOUT)
    }

    fn state(&self, key: &str) -> Result<Option<Bytes>, CallError> {
        Ok(version_and_cbor(&self.0, key.into())?.map(|(_, cbor)| cbor))
    }

    fn delete(&self, key: &str) -> Result<bool, CallError> {
        self.0.delete(key, SERVICE_TIMEOUT)
    }
}
