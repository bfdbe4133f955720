//! The queries that actors send to a database. Each query is one transaction.

use super::shipping::{Head, Shipment, Timeline};
use super::tasks::Boxed;
use nodewright::{Bytes, CallError, NodeHandle};
use std::sync::Arc;

/// An answer takes states up to this size, and one more.
pub(super) const LOAD_BYTES: usize = 4 << 20;
/// The same for a page of [`Query::Scan`], which takes only states that fit, or one larger state. It fits a command.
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
    /// Puts a restored or changed table into use although it has lost or gained states. Its head gets a new stamp.
    AcceptCopy,
    /// The answer has a row without key and state if the type has any state, also if it lacks its binding.
    AnyState,
    /// Stores a shipment if the type has this binding, or the shipment's. The answer has a binding only then.
    Ship(Binding, Arc<Shipment>),
    /// The answer has a row for each of the first keys.
    Load(Vec<String>),
    /// The first states behind a key. Unless they are whole, they have only the bytes that tell their version.
    Scan { prefix: String, after: String, limit: usize, is_whole: bool },
}

/// Binding and rows are of one moment.
#[derive(Default, PartialEq, Debug)]
pub(super) struct Rows {
    pub(super) binding: Option<Binding>,
    pub(super) rows: Vec<(String, Option<Bytes>)>,
    /// That of the server which has answered, if it tells.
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
    pub(super) is_lasting: bool,
    /// Whether a load without one of its keys might succeed.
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
    pub(super) fn passing(why: impl Into<String>) -> Self {
        Failure { why: why.into(), is_lasting: false, is_of_state: false, kind: FailureKind::Other }
    }

    pub(super) fn lasting(why: impl Into<String>) -> Self {
        Failure { why: why.into(), is_lasting: true, is_of_state: false, kind: FailureKind::Other }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        // A failure becomes a refusal, so its text must not name another effect.
        Failure::passing(match error {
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
    /// Runs a query for the type `actor`. After an error, it may still take effect. No server on a timeline before
    /// `earliest` gets the query.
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
