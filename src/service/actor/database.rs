//! The interface to a database: the queries that actors send, and their answers. Each query is one transaction.
//!
//! Beside the states, the database keeps a *binding* for each type of actors: which cluster owns the states, and the
//! last [shipment](super::shipping) that they include.

use super::shipping::{Head, Shipment, Timeline};
use super::tasks::Boxed;
use nodewright::{Bytes, CallError, NodeHandle};
use std::sync::Arc;

/// The answer to [`Query::Load`] ends with the state that reaches this size.
pub(super) const LOAD_BYTES: usize = 4 << 20;
/// The size limit of a page of [`Query::Scan`], so that the page fits into one command of the log. A single larger
/// state makes a page by itself.
pub(super) const PAGE_BYTES: usize = 512 << 10;

/// The cluster that owns a type's states in the database, and its last shipment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Binding {
    pub(super) cluster: u64,
    pub(super) head: Head,
}

#[derive(Clone)]
pub(super) enum Query {
    /// Creates the tables. Binds the type to this cluster, unless it has a binding or states.
    Bind(u64),
    /// Replaces the first binding by the second.
    Rebind(Option<Binding>, Binding),
    /// Accepts a restored or edited table although it has lost or gained states. Its head gets a new stamp.
    AcceptCopy,
    /// Asks whether the type has any state, even without a binding. If so, the answer has one empty row.
    AnyState,
    /// Stores a shipment if the type has this binding, or already has the shipment's head. Otherwise the answer has no
    /// binding.
    Ship(Binding, Arc<Shipment>),
    /// Loads states. The answer may cover only the first keys: see [`LOAD_BYTES`].
    Load(Vec<String>),
    /// Lists the states after a key. Without `is_whole`, each has only the bytes that tell its version.
    Scan { prefix: String, after: String, limit: usize, is_whole: bool },
}

/// The answer to a query. The binding and the rows come from one snapshot of the database.
#[derive(Default, PartialEq, Debug)]
pub(super) struct Rows {
    pub(super) binding: Option<Binding>,
    pub(super) rows: Vec<(String, Option<Bytes>)>,
    /// The timeline of the server that has answered, if the server reveals it.
    pub(super) timeline: Option<Timeline>,
}

impl Rows {
    /// Returns the answer to [`Query::AnyState`].
    pub(super) fn any(has_states: bool) -> Self {
        Rows { rows: Vec::from_iter(has_states.then(Default::default)), ..Rows::default() }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) why: String,
    /// Whether only an operator can end the failure. Calls are then refused at once.
    pub(super) is_permanent: bool,
    /// Whether one damaged row may be the cause, so that a load without its key might succeed.
    pub(super) is_of_state: bool,
    pub(super) kind: FailureKind,
}

/// The failures that their callers treat specially.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FailureKind {
    /// The states cannot move back from the database, because they do not fit the log's budget.
    LogFull,
    /// The database has older or newer states than the log expects.
    Diverged,
    Other,
}

impl Failure {
    pub(super) fn transient(why: impl Into<String>) -> Self {
        Failure { why: why.into(), is_permanent: false, is_of_state: false, kind: FailureKind::Other }
    }

    pub(super) fn permanent(why: impl Into<String>) -> Self {
        Failure { why: why.into(), is_permanent: true, is_of_state: false, kind: FailureKind::Other }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        // A failure is later reported as "not done". The full text of the error might say "outcome unknown", so take
        // only its cause.
        Failure::transient(match error {
            CallError::Refused(why) | CallError::Failed(why) | CallError::PeerGone(why) => why,
            CallError::Stopping => "the node is stopping".into(),
            _ => "the log has not answered in time: try again; it needs a majority of the voters".into(),
        })
    }
}

impl From<Failure> for CallError {
    fn from(failure: Failure) -> Self {
        CallError::Refused(failure.why)
    }
}

pub(super) trait Database: Send + Sync {
    /// Runs a query for the type `actor`. After an error, the query may still take effect. A server whose timeline is
    /// before `earliest` is a former primary, and must not get the query.
    fn run(
        &self,
        node: &NodeHandle,
        actor: &'static str,
        query: Query,
        earliest: Option<Timeline>,
    ) -> Boxed<Result<Rows, Failure>>;
}

#[cfg(test)]
#[test]
fn the_refusal_for_a_failed_read_names_one_effect() {
    let why = || String::from("why");
    let late = CallError::TimedOut(std::time::Duration::from_secs(1));
    for error in [late, CallError::NotReady, CallError::Stopping, CallError::Refused(why()), CallError::PeerGone(why())]
    {
        let text = CallError::from(Failure::from(error)).to_string();
        assert!(text.matches("not done").count() == 1 && !text.contains("unknown"), "{text}");
    }
}
