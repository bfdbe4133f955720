//! Requests to the replicated map. Each request is retried until it has a definite result or times out.

use super::component::{Cx, RingMember, Signal};
use super::reconciler::MapUpdate;
use super::{ClientId, PushId};
use crate::error::CallError;
use crate::protocol::replicated_log::{Consistency, IdempotencyKey};
use crate::protocol::replicated_map::{
    self as map, KeyPage, KeyValue, MapChanges, ReadResult, Transaction, TxnOutcome,
};
use crate::time::Time;
use bytes::Bytes;
use std::time::Duration;

/// Delay before a request is retried when the map is not ready.
const AGAIN_AFTER: Duration = Duration::from_millis(50);
/// How long a transaction is retried. After that, its outcome is unknown.
pub(super) const TIMEOUT: Duration = Duration::from_secs(8);
/// A read that no majority confirms within this time is sent again.
const CONFIRMED_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to the replicated map.
#[derive(Clone)]
pub(super) enum MetadataRequest {
    Commit(Transaction, IdempotencyKey),
    Get(Vec<Bytes>, Consistency),
    List { prefix: Bytes, after: Option<Bytes>, limit: u32, level: Consistency },
    Watch(u64),
}

/// The operation that sent a request and receives its reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MetadataCaller {
    Client(ClientId),
    Topology,
    Follow,
    Abort(PushId),
    Expire,
    Sweep,
    Rebalance,
    Forgetting,
}

/// The result of a request to the map.
pub enum MetadataReply {
    /// The outcome of a transaction; `None` if the outcome is unknown.
    Committed(Option<TxnOutcome>),
    /// The read failed, or the transaction was rejected.
    Not,
    Entries(Vec<Option<KeyValue>>),
    Page(ReadResult<KeyPage>),
    Watched(Option<MapChanges>),
}

/// A request to the map that has no final result yet.
#[derive(Clone)]
pub struct PendingMetadataRequest {
    wish: MetadataRequest,
    whom: MetadataCaller,
    until: Time,
}

/// Requests to the map that wait for a retry.
#[derive(Default)]
pub(super) struct MetadataClient {
    again: Vec<(Time, PendingMetadataRequest)>,
}

impl RingMember {
    /// Calls the map. [`RingMember::metadata_reply`] receives the outcome, at the latest after `timeout` or at the
    /// client's deadline.
    pub(super) fn send_metadata_request(
        &mut self,
        whom: MetadataCaller,
        wish: MetadataRequest,
        timeout: Duration,
        cx: Cx<'_, '_>,
    ) {
        let latest = cx.now() + timeout;
        let deadline = if let MetadataCaller::Client(client) = whom { self.clients.deadline(client) } else { None };
        let until = deadline.map_or(latest, |deadline| deadline.min(latest));
        self.put_wish(PendingMetadataRequest { wish, whom, until }, cx);
    }

    /// Sends a transaction with a new idempotency key, so that it is applied at most once despite retries.
    pub(super) fn transact(&mut self, whom: MetadataCaller, transaction: Transaction, cx: Cx<'_, '_>) {
        let key = cx.rng().u128(..);
        self.send_metadata_request(whom, MetadataRequest::Commit(transaction, key), TIMEOUT, cx);
    }

    /// Reads `keys` for a client, with the consistency of the client's request.
    pub(super) fn read_latest(&mut self, client: ClientId, keys: Vec<Bytes>, cx: Cx<'_, '_>) {
        let level = self.level(client);
        self.send_metadata_request(MetadataCaller::Client(client), MetadataRequest::Get(keys, level), TIMEOUT, cx);
    }

    fn put_wish(&mut self, open: PendingMetadataRequest, cx: Cx<'_, '_>) {
        let left = open.until.since(cx.now()).max(Duration::from_millis(1));
        let timeout = match open.wish {
            MetadataRequest::Get(_, Consistency::Linearizable)
            | MetadataRequest::List { level: Consistency::Linearizable, .. } => left.min(CONFIRMED_TIMEOUT),
            _ => left,
        };
        let deadline = cx.now() + timeout;
        match open.wish.clone() {
            MetadataRequest::Commit(transaction, key) => {
                let commit = map::Commit { transaction, key: Some(key) };
                cx.call(commit, deadline, |done| answered(open, done, |done| MetadataReply::Committed(Some(done))));
            }
            MetadataRequest::Get(keys, level) => {
                cx.call(map::Get { keys, level }, deadline, |got| {
                    answered(open, got, |got| MetadataReply::Entries(got.value))
                });
            }
            MetadataRequest::List { prefix, after, limit, level } => {
                let list = map::List { prefix, after, limit, level };
                cx.call(list, deadline, |page| answered(open, page, MetadataReply::Page));
            }
            MetadataRequest::Watch(after) => {
                let watch = map::Watch { prefix: "ring/".into(), after, limit: 500 };
                cx.call(watch, deadline, |got| answered(open, got, |got| MetadataReply::Watched(Some(got.value))));
            }
        }
    }

    /// Resends the requests whose retry time has come.
    pub(super) fn wish_again(&mut self, cx: Cx<'_, '_>) {
        let now = cx.now();
        let (due, later) = std::mem::take(&mut self.mapping.again).into_iter().partition(|(at, _)| *at <= now);
        self.mapping.again = later;
        let due: Vec<(Time, PendingMetadataRequest)> = due;
        due.into_iter().for_each(|(_, open)| self.put_wish(open, cx));
    }

    /// Handles a reply of the map: retries the request, or passes the outcome to its caller.
    pub(super) fn map_answered(
        &mut self,
        open: PendingMetadataRequest,
        told: Result<MetadataReply, CallError>,
        cx: Cx<'_, '_>,
    ) {
        let error = match told {
            Ok(told) => return self.metadata_reply(open.whom, told, cx),
            Err(error) => error,
        };
        let commits = matches!(open.wish, MetadataRequest::Commit(..));
        let over = open.until <= cx.now() + AGAIN_AFTER;
        match (&open.wish, error) {
            // A timeout only means that no changes arrived. The watch continues.
            (MetadataRequest::Watch(_), CallError::TimedOut(_)) => {
                self.metadata_reply(open.whom, MetadataReply::Watched(None), cx)
            }
            (_, CallError::Stopping) => {}
            // a leader may be elected within the time that is left
            (
                MetadataRequest::Get(..) | MetadataRequest::List { .. },
                CallError::TimedOut(_) | CallError::PeerGone(_),
            ) if !over && matches!(open.whom, MetadataCaller::Client(_)) => {
                self.put_wish(open, cx);
            }
            (_, error) if !over && is_sent_again(&error, commits) => {
                self.mapping.again.push((cx.now() + AGAIN_AFTER, open));
                cx.set_timer(super::component::Timer::Again, AGAIN_AFTER);
            }
            (MetadataRequest::Commit(..), CallError::Refused(_) | CallError::NotReady) => {
                self.metadata_reply(open.whom, MetadataReply::Not, cx)
            }
            // The idempotency key makes the retry safe.
            (MetadataRequest::Commit(..), _) if !over => self.put_wish(open, cx),
            (MetadataRequest::Commit(..), _) => self.metadata_reply(open.whom, MetadataReply::Committed(None), cx),
            _ => self.metadata_reply(open.whom, MetadataReply::Not, cx),
        }
    }

    fn metadata_reply(&mut self, whom: MetadataCaller, told: MetadataReply, cx: Cx<'_, '_>) {
        match whom {
            MetadataCaller::Client(client) => self.client_metadata_reply(client, told, cx),
            MetadataCaller::Topology => self.topology_told(told, cx),
            MetadataCaller::Forgetting => {
                let page = if let MetadataReply::Page(page) = &told { Some(&page.value) } else { None };
                self.forgetting.page(page, &self.topology.members());
            }
            MetadataCaller::Follow => {
                let followed = match told {
                    MetadataReply::Page(page) => MapUpdate::Page(page),
                    MetadataReply::Watched(watched) => MapUpdate::Watched(watched),
                    _ => MapUpdate::Nothing,
                };
                self.followed(followed, cx);
            }
            MetadataCaller::Abort(push) => self.abort_told(push, &told, cx),
            MetadataCaller::Expire => self.expire_told(&told, cx),
            MetadataCaller::Sweep => self.sweep_told(told, cx),
            MetadataCaller::Rebalance => self.rebalance_heard(told, cx),
        }
    }
}

/// Returns whether the request had no effect and a retry may succeed soon.
fn is_sent_again(error: &CallError, commits: bool) -> bool {
    match error {
        CallError::NotReady => true,
        CallError::Refused(_) => commits,
        _ => false,
    }
}

fn answered<T>(open: PendingMetadataRequest, answer: Result<T, CallError>, told: fn(T) -> MetadataReply) -> Signal {
    Signal::Map(open, answer.map(told))
}
