//! Connects a [`Pull`] with the holders: sends its requests, passes the answers on, and reports faulty copies.

use super::chunk_client::ReadKind;
use super::env::{Env, time_for};
use super::message::Request;
use super::signal::{Asked, Host, NodeAnswer, Requester};
use crate::base::id::NodeId;
use crate::service::ring::chunk_store::{self, Response};
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::part_layout::BLOCK_BYTES;
use crate::service::ring::pull::{CopyFault, FaultReport, Pull};
use bytes::Bytes;
use std::time::Duration;

/// Timeout for a node to report whether it has a chunk. After that, the read skips the node.
pub(super) const HAS_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for a block. After that, the block is read from another node.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks all holders whether they have their chunks.
pub(super) fn find(
    pull: &Pull,
    push: PushId,
    requester: impl Fn(Asked) -> Requester,
    env: &mut Env<'_, '_, impl Host>,
) {
    for (part, node) in pull.part_queries() {
        let id = PartId { push, part };
        env.ask_store(node, chunk_store::Request::Has(id), Bytes::new(), requester(Asked::Has(id)), HAS_TIMEOUT);
    }
}

/// Asks for the next blocks, so that `ahead` are in flight.
pub(super) fn read_ahead(
    (pull, push): (&mut Pull, PushId),
    (ahead, kind): (usize, ReadKind),
    requester: impl Fn(Asked) -> Requester,
    env: &mut Env<'_, '_, impl Host>,
) {
    while let Some(fetch) = pull.next_fetch(ahead, |node| env.shared.chunk_client.is_window_full((node, kind))) {
        let read = chunk_store::Request::Read {
            id: PartId { push, part: fetch.part },
            offset: fetch.offset,
            bytes: fetch.bytes,
        };
        let until = env.now() + BLOCK_TIMEOUT;
        env.shared.chunk_client.read((fetch.node, kind), read, requester(Asked::Block(push, fetch)), until, env.cx);
    }
}

/// Passes a node's answer to `pull`. If the nodes `should_have` the chunks, each that lacks one is told so.
pub(super) fn hear(
    (pull, push): (&mut Pull, PushId),
    (asked, node, heard): (Asked, NodeId, NodeAnswer),
    should_have: bool,
    env: &mut Env<'_, '_, impl Host>,
) {
    // An overloaded holder has said nothing about its copy.
    match (asked, heard.filter(|answer| !matches!(answer, Err(chunk_store::StoreError::Busy)))) {
        (Asked::Has(PartId { push: other, .. }) | Asked::Block(other, _), _) if other != push => {}
        (Asked::Has(id), Some(Ok((Response::Held(held), _)))) => pull.part_info_received(id.part, node, Some(held)),
        (Asked::Has(id), Some(_)) => pull.part_info_received(id.part, node, None),
        (Asked::Has(id), None) => pull.node_timed_out(id.part, node),
        (Asked::Block(_, fetch), Some(Err(chunk_store::StoreError::Unknown))) => pull.vanished(fetch),
        // Any other refusal counts as a wrong block, because the node has said that it has the chunk.
        (Asked::Block(_, fetch), Some(read)) => pull.block_received(fetch, read.map(|it| it.1).unwrap_or_default()),
        (Asked::Block(_, fetch), None) => pull.failed(fetch),
    }
    for FaultReport { node, part, what } in pull.reports() {
        let request = match what {
            CopyFault::Missing if should_have => Request::Check(Some(push)),
            CopyFault::Missing | CopyFault::Silent => continue,
            CopyFault::Bad => {
                log::warn!(target: "nodewright::ring", "part {part} of {push} on node {} is corrupt", env.shared.topology.port(node));
                Request::Store(chunk_store::Request::Scrub { id: PartId { push, part }, at_ms: env.wall_ms() })
            }
        };
        env.ask(node, request, Requester::Nobody, time_for(pull.size().max(BLOCK_BYTES)));
    }
}
