//! Sends stored messages to the owners of their receivers, as calls through this node's component for the receiving
//! type.

use super::component::Submit;
use super::definition::{Actor, FullName, padded, trimmed};
use super::inbox::MessageBatch;
use super::outbox::{Allowances, Run};
use super::placement::shard_of;
use super::registry::{ATTEMPT, Registry};
use super::sender::{Envelope, NO_HOST};
use super::settings::{Actors, Receiver};
use super::tasks::{Boxed, all};
use super::wire::{RequestKind, hash, records};
use nodewright::component::{Context, Input, Manifest, NetComponent, RunMode};
use nodewright::error::Fault;
use nodewright::machine::{Consistency, Read};
use nodewright::{CallError, NodeHandle};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;

/// A batch takes runs up to this size, or one larger run.
const BATCH_BYTES: usize = 256 << 10;
/// The timeout of a delivery. It is longer than the usual lease, so that a delivery follows a shard to its next owner.
const TIMEOUT: Duration = Duration::from_secs(10);

impl<A: Actor> Actors<A> {
    /// Lets these actors [send](super::ActorContext::send) stored messages to the actors `B`. Both types must be
    /// durable, and this node needs `B`, at least with `hosts(false)`. A type can always send to itself.
    ///
    /// For each pair of shards that has ever exchanged a message, the log keeps a number for good, outside
    /// `stored_bytes`. Two types with 256 shards can have 65,536 pairs in each direction.
    pub fn sends_to<B: Actor>(mut self) -> Self {
        self.receivers.insert(B::NAME, Receiver { component: B::FULL_NAME, deliver: deliver::<B> });
        self
    }
}

/// Sends `runs` to the actors `B`. The future ends when the receivers have stored all messages.
fn deliver<B: Actor>(
    node: NodeHandle,
    from_type: &'static str,
    runs: Vec<Run>,
) -> Boxed<Result<Allowances, CallError>> {
    Box::pin(async move {
        let count = Read::new(Consistency::Stale, |it: &Registry<B>| it.placement().places().len());
        let shards = node.call_async(count, ATTEMPT).await?;
        let batches = pack(from_type, runs, shards).ok_or_else(|| CallError::Refused(NO_HOST.into()))?;
        let submit = |batch: &MessageBatch| {
            let envelope = Envelope::request(RequestKind::Accept, &batch.messages[0].2.to, batch, TIMEOUT);
            node.call_async(Submit::<B>(envelope, PhantomData), TIMEOUT)
        };
        let calls = Vec::from_iter(batches.iter().map(submit));
        let answers = all(calls).await?;
        Ok(answers.iter().flat_map(|answer| records::<(String, u64)>(answer.get(1..).unwrap_or_default())).collect())
    })
}

/// Sorts the messages into batches by receiving shard. Returns `None` if the receiving type has no shards yet.
///
/// The messages of one run for one shard stay in one batch. If they were split and only the second batch arrived, the
/// receiver's mark would pass the first, whose messages would then be dropped as duplicates.
fn pack(from_type: &str, runs: Vec<Run>, shards: usize) -> Option<Vec<MessageBatch>> {
    let (mut full, mut open) = (Vec::new(), BTreeMap::<u16, (usize, Vec<_>)>::new());
    for (source, run) in runs {
        let mut shares = BTreeMap::<u16, (usize, Vec<_>)>::new();
        for (number, message) in run {
            let (bytes, share) = shares.entry(shard_of(hash(message.to.as_bytes()), shards)?).or_default();
            *bytes += message.bytes();
            share.push((source, number, message));
        }
        for (shard, (bytes, share)) in shares {
            let batch = open.entry(shard).or_default();
            if batch.0 > 0 && batch.0 + bytes > BATCH_BYTES {
                full.push(std::mem::take(batch));
            }
            batch.0 += bytes;
            batch.1.extend(share);
        }
    }
    let batch = |(_, messages)| MessageBatch { from_type: from_type.into(), messages };
    Some(full.into_iter().chain(open.into_values()).map(batch).collect())
}

/// An empty component whose manifest requires the receiving types of `A`, so that a node without them does not start.
/// The component of `A` cannot do that itself: two types may send to each other, which would be a cycle.
pub(super) struct Receivers<A>(Vec<&'static str>, PhantomData<fn(A)>);

impl<A: Actor> Receivers<A> {
    pub(super) fn new(components: Vec<&'static str>) -> Self {
        Receivers(components, PhantomData)
    }
}

impl<A: Actor> NetComponent for Receivers<A> {
    const NAME: &'static str = trimmed(&const { padded("sends.", A::NAME) });
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        Manifest { requires: self.0.clone(), run_mode: RunMode::Inline, ..Manifest::new(Self::NAME) }
    }

    fn handle(&mut self, _: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        Ok(())
    }
}
