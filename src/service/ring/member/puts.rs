//! Chooses the holders of one extent, sends them their chunks, and counts the answers.

use super::env::{Env, time_for, unavailable};
use super::signal::{ClientId, Host, Requester};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::service::ring::catalog::{Chunk, ChunkRecord, Extent};
use crate::service::ring::chunk_store::{Head, Request, Seal};
use crate::service::ring::hashing::{FileHasher, Hash};
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::netmap::NodeStatus;
use crate::service::ring::part_layout::PartLayout;
use crate::service::ring::placement::{choose_nodes, interleave_zones, replica_nodes, spread_over_zones};
use crate::service::ring::text::reply::RequestError;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum bytes of one push that are granted, buffered, or not yet written on all holders.
pub(super) const WINDOW: u64 = 4 << 20;

/// Timeout of a put. A timeout fails the push.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(30);

/// The length of an extent, in bytes.
#[derive(Clone, Copy)]
pub(super) enum Length {
    Exactly(u64),
    /// The extent has one part, and this node is its first holder if it can be.
    Whole(u64),
    /// The extent has one part, which may end early.
    AtMost(u64),
}

/// One attempt to store an extent.
pub(super) struct Puts {
    client: ClientId,
    extent: Extent,
    since: u64,
    sums: FileHasher,
    /// The number of unanswered puts, by the offset in the extent at which their bytes end. Reservations and seals
    /// count under 0, even a seal that carries the body of a small extent.
    open: BTreeMap<u64, usize>,
    /// All bytes before this offset are written on all holders.
    written: u64,
    /// The number of unanswered puts, by holder.
    owed: BTreeMap<NodeId, usize>,
    /// When the last put was sent.
    asked: Time,
}

impl Puts {
    /// Chooses the holders of the push with this `number` from `ring`, which is not empty. `since` is the log index of
    /// this node's `Register`, which keeps the holders from deleting the chunks too early.
    pub(super) fn new(
        client: ClientId,
        (number, since): (u64, u64),
        length: Length,
        ring: &[NodeId],
        env: &Env<'_, '_, impl Host>,
    ) -> Self {
        let (config, ring) = (&env.shared.config, &interleave_zones(ring, &env.shared.zones));
        let parts = match length {
            Length::Exactly(size) => PartLayout::part_count(size, ring.len() as u16, config.min_part),
            Length::Whole(_) | Length::AtMost(_) => 1,
        };
        let width = parts.max(config.copies.into());
        // Extents with fewer parts than nodes take turns, so that they spread over all nodes.
        let first = if usize::from(width) < ring.len() { (number - 1) as usize % ring.len() } else { 0 };
        let own = ring.iter().position(|node| matches!(length, Length::Whole(_)) && *node == env.me());
        let first = own.unwrap_or(first);
        let slots = choose_nodes(ring, ring[first], width, |_| true);
        let layout = match length {
            Length::Exactly(size) => PartLayout::new(size, slots.len() as u16, config.exact),
            Length::Whole(size) | Length::AtMost(size) => PartLayout::new(size, 1, false),
        };
        let all = slots.iter().copied().collect();
        let chunk = |part: u16| {
            let neighbours = replica_nodes(&slots, part, config.copies, &all);
            Chunk {
                digest: Hash::default(),
                holders: spread_over_zones(neighbours, ring, number + u64::from(part), &env.shared.zones),
            }
        };
        let (push, chunks) = (PushId { incarnation: env.cx.me(), number }, (1..=layout.parts()).map(chunk).collect());
        let extent = Extent { push, layout, chunks, copies: config.copies };
        Puts {
            client,
            extent,
            since,
            sums: FileHasher::new(layout),
            open: BTreeMap::new(),
            written: 0,
            owed: BTreeMap::new(),
            asked: env.now(),
        }
    }

    pub(super) fn extent(&self) -> &Extent {
        &self.extent
    }

    pub(super) fn is_answered(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns the holders that have owed an answer for half of the timeout. A holder that has restarted fails much
    /// sooner, and is not among them.
    pub(super) fn stalling(&self, now: Time) -> impl Iterator<Item = NodeId> {
        let has_waited: bool = now.since(self.asked) >= HOLDER_TIMEOUT / 2;
        self.owed.iter().filter(move |(_, count)| has_waited && **count > 0).map(|(node, _)| *node)
    }

    /// Returns how many bytes are sent, but not written on all holders yet.
    pub(super) fn under_way(&self) -> u64 {
        self.sums.taken() - self.written
    }

    /// Returns how many more bytes the extent takes.
    pub(super) fn left(&self) -> u64 {
        self.extent.layout.size() - self.sums.taken()
    }

    /// Asks the holders to reserve the space.
    pub(super) fn reserve(&mut self, env: &mut Env<'_, '_, impl Host>) {
        (1..=self.extent.layout.parts()).for_each(|part| self.put((part, 0), Bytes::new(), None, 0, env));
    }

    /// Hashes the next bytes, and sends them to their holders.
    pub(super) fn forward(&mut self, mut bytes: Bytes, env: &mut Env<'_, '_, impl Host>) {
        let layout = self.extent.layout;
        while let Some(part) = layout.part_at(self.sums.taken()).filter(|_| !bytes.is_empty()) {
            let offset = self.sums.taken() - layout.start(part);
            let piece = bytes.split_to((layout.bytes(part) - offset).min(bytes.len() as u64).min(WINDOW) as usize);
            self.sums.push(&piece, |_| {});
            self.put((part, offset), piece, None, self.sums.taken(), env);
        }
    }

    /// Sends the digests, and returns the root hash, or `None` if bytes are missing. A small extent sends its `body`
    /// with them. For a large one, all earlier puts must be answered first: a seal takes the control lane, and could
    /// overtake them.
    pub(super) fn seal(&mut self, body: Option<Bytes>, env: &mut Env<'_, '_, impl Host>) -> Option<Hash> {
        self.sums.push(body.as_deref().unwrap_or_default(), |_| {});
        let (root, digests) = std::mem::replace(&mut self.sums, FileHasher::new(self.extent.layout)).finish()?;
        self.send_seals(digests, body, env);
        Some(root)
    }

    /// Ends an extent of [`Length::AtMost`] after the bytes so far, which must all be written.
    pub(super) fn seal_here(&mut self, env: &mut Env<'_, '_, impl Host>) {
        self.extent.layout = PartLayout::new(self.sums.taken(), 1, false);
        let digest = std::mem::replace(&mut self.sums, FileHasher::new(self.extent.layout)).finish_part();
        self.send_seals(vec![digest], None, env);
    }

    fn send_seals(&mut self, digests: Vec<Hash>, body: Option<Bytes>, env: &mut Env<'_, '_, impl Host>) {
        let layout = self.extent.layout;
        for (part, digest) in (1..).zip(digests) {
            self.extent.chunks[usize::from(part) - 1].digest = digest;
            let (offset, bytes) = match &body {
                Some(body) => (0, body.slice(layout.start(part) as usize..layout.start(part + 1) as usize)),
                None => (layout.bytes(part), Bytes::new()),
            };
            self.put((part, offset), bytes, Some(Seal { digest, durability: env.shared.config.durability }), 0, env);
        }
    }

    /// Sends one put to each holder of a part. The answers count under `end`.
    fn put(
        &mut self,
        (part, offset): (u16, u64),
        bytes: Bytes,
        seal: Option<Seal>,
        end: u64,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let Extent { push, layout, .. } = self.extent;
        let head = Head {
            record: ChunkRecord { part: PartId { push, part }, log: env.shared.log, since: self.since },
            layout,
        };
        // The seal of a large chunk waits for the sync of all its bytes.
        let timeout = if seal.is_some() && offset > 0 { time_for(offset / 16) } else { HOLDER_TIMEOUT };
        let requester = Requester::Push(self.client, push.number, end);
        self.asked = env.now();
        for node in self.extent.chunk(part).into_iter().flat_map(|chunk| &chunk.holders) {
            *self.open.entry(end).or_default() += 1;
            *self.owed.entry(*node).or_default() += 1;
            env.ask_store(*node, Request::Put { head, offset, seal }, bytes.clone(), requester, timeout);
        }
    }

    /// Takes a holder's answer to a put whose bytes end at `end`.
    pub(super) fn answered(&mut self, node: NodeId, end: u64) {
        self.owed.entry(node).and_modify(|count| *count -= 1);
        self.open.entry(end).and_modify(|count| *count -= 1);
        while let Some(first) = self.open.first_entry().filter(|first| *first.get() == 0) {
            self.written = self.written.max(first.remove_entry().0);
        }
    }
}

/// Returns the minimum number of copies for acknowledging a push. The leader adds the missing ones later.
fn copies_min(env: &Env<'_, '_, impl Host>) -> usize {
    let wanted = if is_bootstrapping(env) { env.shared.config.copies.into() } else { env.wanted_copies() };
    if env.shared.config.allows_one_copy { 1 } else { wanted.clamp(1, 2) }
}

fn is_bootstrapping(env: &Env<'_, '_, impl Host>) -> bool {
    env.shared.topology.overview().nodes.len() == 1 && env.shared.expects_initial_voters
}

/// Returns the nodes that may get chunks, in the order of the ring from this node on.
fn candidates(avoided: &BTreeSet<NodeId>, env: &Env<'_, '_, impl Host>) -> Vec<NodeId> {
    let mut ring = env.shared.topology.ring();
    let own = ring.iter().position(|node| *node == env.me()).unwrap_or(0);
    ring.rotate_left(own);
    ring.retain(|node| !avoided.contains(node));
    // A disk that was full a moment ago may have room now. It is tried before a file goes without a copy.
    let tries_full = ring.iter().filter(|node| env.accepts_chunks(**node)).count() < env.wanted_copies().min(2);
    ring.retain(|node| env.accepts_chunks(*node) || tries_full && env.status(*node) == NodeStatus::Full);
    // Avoid disks that have failed recently, if enough others are left: a large push cannot start over when a sync
    // fails at its end.
    let is_healthy = |node: &NodeId| !env.shared.topology.is_failing(*node, env.now());
    if ring.iter().filter(|node| is_healthy(node)).count() >= env.wanted_copies().clamp(1, 2) {
        ring.retain(is_healthy);
    }
    ring
}

/// Returns whether a push has too few holders now, but should wait: a silent node may return, or an initial voter may
/// still enter the ring.
pub(super) fn may_get_more_holders(avoided: &BTreeSet<NodeId>, env: &Env<'_, '_, impl Host>) -> bool {
    let is_silent = |node| matches!(env.status(node), NodeStatus::Suspect | NodeStatus::Dead);
    let may_return = env.shared.topology.present().any(|it| is_silent(it.node) && !avoided.contains(&it.node));
    (may_return || is_bootstrapping(env)) && candidates(avoided, env).len() < copies_min(env)
}

/// Returns the nodes for a push. `last_error` says why the last of the `avoided` nodes has failed.
///
/// # Errors
/// The file would get too few copies.
pub(super) fn choose_holders(
    avoided: &BTreeSet<NodeId>,
    last_error: Option<RequestError>,
    env: &Env<'_, '_, impl Host>,
) -> Result<Vec<NodeId>, RequestError> {
    let nodes = candidates(avoided, env);
    if nodes.len() >= copies_min(env) {
        return Ok(nodes);
    }
    if nodes.is_empty() {
        return Err(last_error.unwrap_or_else(|| unavailable("no node that accepts files is known yet")));
    }
    let mut why = last_error.unwrap_or_else(|| unavailable("only one node of the ring answers: nothing was stored"));
    why.text += &format!(
        ". The file could get at most 1 of {} copies. Free space, start or add a node, remove lost nodes, \
         or set ring.allow_one_copy",
        env.shared.config.copies
    );
    Err(why)
}
