//! Collections that the builder names. The component creates missing collections. Calls that arrive earlier
//! wait, so a program can use its collections as soon as its node has started.

use super::calls::{RunCommand, RunQuery};
use super::command::{CollectionOptions, StoreCommand};
use super::error::{DocumentError, StoreError};
use super::store_query::{StoreQuery, StoreStats};
use crate::base::time::Time;
use crate::component::Reply;
use crate::protocol::replicated_log::Consistency;
use std::collections::VecDeque;

/// Maximum number of waiting calls; further calls are processed immediately.
const WAITING_MAX: usize = 4096;

/// A call that waits until all configured collections exist.
pub(super) enum HeldCall {
    Command(RunCommand, Reply<RunCommand>),
    Query(RunQuery, Reply<RunQuery>),
}

impl HeldCall {
    fn deadline(&self) -> Time {
        match self {
            HeldCall::Command(_, reply) => reply.deadline(),
            HeldCall::Query(_, reply) => reply.deadline(),
        }
    }
}

/// The next action of the component.
pub(super) enum NextStep {
    /// Read the list of collections from the local replica.
    ReadCollections,
    /// Propose this command.
    Create(StoreCommand),
    /// All collections exist: answer these calls.
    Answer(Vec<HeldCall>),
    /// The last step failed, and is repeated later.
    Wait,
}

/// The configured collections that are not created yet, and the calls that wait for them.
#[derive(Default)]
pub(super) struct ConfiguredCollections {
    missing: VecDeque<String>,
    /// Whether the list of existing collections was read.
    has_read_list: bool,
    /// Whether the last step has to be repeated.
    needs_retry: bool,
    waiting: Vec<HeldCall>,
}

impl ConfiguredCollections {
    pub(super) fn new(names: Vec<String>) -> Self {
        ConfiguredCollections { missing: names.into(), ..ConfiguredCollections::default() }
    }

    /// Returns the collections that are not created yet.
    pub(super) fn missing(&self) -> impl Iterator<Item = &str> {
        self.missing.iter().map(String::as_str)
    }

    /// Keeps a command if collections are missing, and returns it otherwise.
    pub(super) fn hold_command(
        &mut self,
        call: RunCommand,
        reply: Reply<RunCommand>,
    ) -> Option<(RunCommand, Reply<RunCommand>)> {
        if !self.is_blocking() {
            return Some((call, reply));
        }
        self.waiting.push(HeldCall::Command(call, reply));
        None
    }

    /// Keeps a query if collections are missing, and returns it otherwise. Queries that accept an
    /// older state never wait: these queries also work without a majority.
    pub(super) fn hold_query(&mut self, call: RunQuery, reply: Reply<RunQuery>) -> Option<(RunQuery, Reply<RunQuery>)> {
        let needs_all = matches!(call.query, StoreQuery::Watch(_)) || call.level == Consistency::Linearizable;
        if !needs_all || !self.is_blocking() {
            return Some((call, reply));
        }
        self.waiting.push(HeldCall::Query(call, reply));
        None
    }

    fn is_blocking(&self) -> bool {
        !self.missing.is_empty() && self.waiting.len() < WAITING_MAX
    }

    pub(super) fn next_step(&mut self) -> NextStep {
        if self.needs_retry {
            return NextStep::Wait;
        }
        match self.missing.front() {
            Some(_) if !self.has_read_list => NextStep::ReadCollections,
            Some(name) => NextStep::Create(StoreCommand::CreateCollection(name.clone(), CollectionOptions::default())),
            None => NextStep::Answer(std::mem::take(&mut self.waiting)),
        }
    }

    /// Removes the collections that exist from the list of missing ones.
    pub(super) fn found(&mut self, stats: &StoreStats) {
        self.missing.retain(|name| stats.collections.iter().all(|it| it.name != *name));
        self.has_read_list = true;
    }

    /// Handles the outcome for the first missing collection.
    pub(super) fn created(&mut self, outcome: Result<(), DocumentError>) {
        match outcome {
            // An existing collection with this name and other options is accepted, too.
            Ok(()) | Err(DocumentError::Refused { why: StoreError::Differs(_), .. }) => {}
            Err(DocumentError::Refused { why, .. }) => {
                ::log::error!(target: "nodewright::documents", "cannot create a configured collection: {why}");
            }
            Err(_) => return self.retry_later(), // creating a collection twice is harmless
        }
        self.missing.pop_front();
    }

    pub(super) fn retry_later(&mut self) {
        self.needs_retry = true;
    }

    /// Returns whether the last step has to be repeated now, and clears the flag.
    pub(super) fn take_retry(&mut self) -> bool {
        std::mem::take(&mut self.needs_retry)
    }

    /// Removes the calls whose deadline has passed. Returns them, and the reason for their callers.
    pub(super) fn overdue(&mut self, now: Time) -> (Vec<HeldCall>, String) {
        let overdue: Vec<HeldCall> = self.waiting.extract_if(.., |call| call.deadline() <= now).collect();
        let names = self.missing.iter().cloned().collect::<Vec<_>>().join(", ");
        (overdue, format!("the collections of this node could not be created yet ({names}): is a majority up?"))
    }
}
