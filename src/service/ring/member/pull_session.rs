//! Sends a file to a client. The read is planned before the first byte is sent, and each block is verified
//! ([`pull`](crate::service::ring::pull)). Data is written as fast as the client reads it.

use super::ClientId;
use super::commands::PendingCommand;
use super::component::{Cx, RingMember};
use super::message::{PartReply, PartRequest, ReplyWithBytes};
use super::metadata_client::MetadataReply;
use super::part_client::ReplyTarget;
use super::view::RingView;
use crate::id::NodeId;
use crate::service::ring::hashing::Hash;
use crate::service::ring::manifest::{FileManifest, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::BLOCK_BYTES;
use crate::service::ring::part_log::PartId;
use crate::service::ring::pull::{CopyFault, FaultReport, Fetch, Pull, PullOutput, Unavailable};
use crate::service::ring::text::reply::{ErrorCode, RequestError, RingReply, error, error_with_code};
use crate::service::ring::transactions::FileState;
use bytes::Bytes;
use std::time::Duration;

/// Timeout for a node to report whether it stores a part. After that, the read skips the node.
const HAS_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for fetching a block. After that, the block is fetched from another node.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// A request that a read has sent to a replica node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PartReadRequest {
    Has(PushId, u16),
    Block(PushId, Fetch),
}

impl PartReadRequest {
    pub(super) fn push(&self) -> PushId {
        match self {
            PartReadRequest::Has(push, _) | PartReadRequest::Block(push, _) => *push,
        }
    }
}

pub(super) struct PullSession {
    name: FileName,
    view: RingView,
    /// Offset and length, from the first manifest. The content is the same if the file is moved meanwhile.
    range: Option<(u64, u64)>,
    /// The content that is being read; `None` until the manifest is known.
    under_way: Option<(PushId, Pull)>,
    /// A source was found for every part.
    planned: bool,
    /// Sent before the first byte.
    header: Option<RingReply>,
    /// The reply has started. `said` bytes of the range were sent, from the content with the hash `root`.
    begun: bool,
    said: u64,
    root: Hash,
    /// The content whose copies were unavailable, and the error to report.
    lost: Option<(PushId, Unavailable)>,
    /// The read holds no memory until its client accepts more bytes: see [`memory`](super::memory).
    pub(super) suspended: bool,
}

impl PullSession {
    /// A suspended read drops the blocks that were read ahead: they are read again when the client takes them.
    pub(super) fn suspend(&mut self, suspended: bool) {
        self.suspended = suspended;
        if let (true, Some((_, pull))) = (suspended, &mut self.under_way) {
            pull.release();
        }
    }
}

impl RingMember {
    /// Reads a file for a client.
    pub(super) fn pull(&mut self, id: ClientId, name: FileName, view: RingView, cx: Cx<'_, '_>) {
        if !self.admit_or_queue(id) {
            self.verbs.insert(id, PendingCommand::Read(name, view));
            return;
        }
        let keys = FileState::keys(&name).to_vec();
        let root = Hash::default();
        let reading = PullSession {
            name,
            view,
            range: None,
            under_way: None,
            planned: false,
            header: None,
            begun: false,
            said: 0,
            root,
            lost: None,
            suspended: false,
        };
        self.readings.insert(id, reading);
        self.read_latest(id, keys, cx);
    }

    /// Handles the map's entries for the requested file.
    pub(super) fn reading_told(&mut self, id: ClientId, told: MetadataReply, cx: Cx<'_, '_>) {
        let Some(reading) = self.readings.get(&id) else { return };
        let lost = reading.lost.as_ref().map(|(_, lost)| lost.clone());
        let file = match told {
            MetadataReply::Entries(entries) => FileState::read(&entries).map_err(|wrong| error(&wrong.to_string())),
            _ => Err(self.unread(id)),
        };
        let file = match (file, lost) {
            (Ok(file), _) => file,
            // Some bytes may have been sent, and an error text after them would look like file content.
            (Err(_), Some(lost)) => return self.reading_lost(id, &lost, cx),
            (Err(text), None) => return self.end_reading(id, Some(text), cx),
        };
        let members = file.current().map(|manifest| self.holding(manifest)).unwrap_or_default();
        let live = file.current().cloned();
        #[cfg(feature = "lab")]
        let live = live.map(|mut manifest| {
            self.planted_slots(&mut manifest);
            manifest
        });
        // In a ring of one node, the next node is the node itself.
        let next = self.topology.next(cx.me().node).map_or_else(|| self.own_address(), str::to_owned);
        let Some(reading) = self.readings.get_mut(&id) else { return };
        if let Some((before, lost)) = &reading.lost {
            // If the file was moved meanwhile, other nodes store the same bytes.
            let goes_on = |file: &FileManifest| file.push != *before && (!reading.begun || file.root == reading.root);
            if !live.as_ref().is_some_and(goes_on) {
                let lost = lost.clone();
                return self.reading_lost(id, &lost, cx);
            }
        }
        let Some(manifest) = live else {
            let error = reading.view.not_found(&reading.name);
            return self.end_reading(id, Some(error), cx);
        };
        let keeps_range = reading.begun || planted!(self.config.mutant, OldLength);
        let (offset, length) =
            match reading.range.filter(|_| keeps_range).map_or_else(|| reading.view.bytes(&manifest), Ok) {
                Ok(range) => *reading.range.insert(range),
                Err(error) => return self.end_reading(id, Some(error), cx),
            };
        let push = manifest.push;
        reading.root = manifest.root;
        let pull = Pull::new(manifest.clone(), &members, offset + reading.said, length - reading.said);
        let asks: Vec<(u16, NodeId)> = pull.part_queries().collect();
        reading.under_way = Some((push, pull));
        if !reading.begun {
            reading.header = reading.view.header(length, &manifest, &next);
        }
        for (part, node) in asks {
            let why = ReplyTarget::Read(id, PartReadRequest::Has(push, part));
            self.send_part_request(node, PartRequest::Has(PartId { push, part }), Bytes::new(), why, HAS_TIMEOUT, cx);
        }
        self.read_on(id, cx);
    }

    /// Handles the reply or timeout of a replica node.
    pub(super) fn reading_heard(
        &mut self,
        id: ClientId,
        asked: PartReadRequest,
        node: NodeId,
        got: Option<ReplyWithBytes>,
        cx: Cx<'_, '_>,
    ) {
        if let (PartReadRequest::Has(_, part), true) = (asked, self.chores.contains_key(&id)) {
            return self.explained(id, part, node, got, cx);
        }
        let failed = matches!(&got, Some(ReplyWithBytes { answer: PartReply::Bytes(Err(_)), .. }));
        let reading = self.readings.get_mut(&id).and_then(|reading| reading.under_way.as_mut());
        let Some((push, pull)) = reading.filter(|(push, _)| *push == asked.push()) else { return };
        hear(pull, asked, node, got);
        let (push, mut reports) = (*push, pull.reports());
        if let (PartReadRequest::Block(_, fetch), true) = (asked, failed) {
            // The node reported that it stores the part, but could not read it.
            reports.insert(FaultReport { node, part: fetch.part, what: CopyFault::Bad });
        }
        for report in reports {
            self.reported(push, report, cx);
        }
        self.read_on(id, cx);
    }

    /// Requests more blocks, and sends as many bytes as the client accepts.
    pub(super) fn read_on(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        if !self.read_continues(id) {
            return;
        }
        let ahead = (self.bytes_per_transfer() / BLOCK_BYTES) as usize;
        loop {
            let Some(reading) = self.readings.get_mut(&id) else { return };
            let Some((push, pull)) = reading.under_way.as_mut() else { return };
            let push = *push;
            let mut fetches = Vec::new();
            if !reading.begun || !reading.planned {
                match pull.plan() {
                    None => return,
                    Some(Ok(())) => reading.planned = true,
                    Some(Err(lost)) => return self.look_again(id, push, lost, cx),
                }
            }
            while let Some(fetch) = pull.next_fetch(ahead) {
                fetches.push(fetch);
            }
            let room = self.clients.get(id).map_or(0, |client| client.room());
            let taken = if room > 0 { pull.take_up_to(room) } else { PullOutput::Later };
            for fetch in fetches {
                let ask = PartRequest::Read {
                    id: PartId { push, part: fetch.part },
                    offset: fetch.offset,
                    bytes: fetch.bytes,
                };
                self.send_part_request(
                    fetch.node,
                    ask,
                    Bytes::new(),
                    ReplyTarget::Read(id, PartReadRequest::Block(push, fetch)),
                    BLOCK_TIMEOUT,
                    cx,
                );
            }
            match taken {
                PullOutput::Bytes(bytes) => {
                    if let Some(reading) = self.readings.get_mut(&id) {
                        reading.said += bytes.len() as u64;
                    }
                    self.say_header(id, cx);
                    self.write_to_client(id, bytes, cx);
                }
                PullOutput::Later => return,
                PullOutput::Done => {
                    self.say_header(id, cx);
                    return self.end_reading(id, None, cx);
                }
                PullOutput::Lost(lost) => return self.look_again(id, push, lost, cx),
            }
        }
    }

    /// Reads the manifest again because a part is unavailable: the file may have been moved during the read.
    /// This happens once per content.
    fn look_again(&mut self, id: ClientId, push: PushId, lost: Unavailable, cx: Cx<'_, '_>) {
        let Some(reading) = self.readings.get_mut(&id) else { return };
        (reading.under_way, reading.planned) = (None, false);
        reading.lost = Some((push, lost));
        let keys = FileState::keys(&reading.name).to_vec();
        self.asking.drop_client(id);
        self.read_latest(id, keys, cx);
    }

    /// Fails the read because the data is unavailable on all nodes.
    fn reading_lost(&mut self, id: ClientId, lost: &Unavailable, cx: Cx<'_, '_>) {
        if self.readings.get(&id).is_some_and(|reading| reading.begun) {
            self.readings.remove(&id);
            return self.cut(id, &lost.to_string(), cx);
        }
        let text = self.unavailable(lost);
        self.end_reading(id, Some(text), cx);
    }

    fn say_header(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(reading) = self.readings.get_mut(&id) else { return };
        reading.begun = true;
        if let Some(header) = reading.header.take() {
            self.write_to_client(id, header, cx);
        }
    }

    /// Ends a read: after its last byte, or with an error before the first one.
    fn end_reading(&mut self, id: ClientId, error: Option<RequestError>, cx: Cx<'_, '_>) {
        let whole = self.readings.remove(&id).is_some_and(|reading| reading.view == RingView::Whole);
        self.asking.drop_client(id);
        if let Some(error) = error {
            self.write_to_client(id, error, cx);
        }
        if whole {
            self.close(id, cx);
        } else {
            self.answered(id, cx);
        }
        self.admit(cx);
    }

    fn unavailable(&self, lost: &Unavailable) -> RequestError {
        let holders: Vec<String> = lost.holders.iter().map(|node| self.topology.port(*node)).collect();
        let text = format!("part {}/{} holders {}", lost.part, lost.parts, holders.join(","));
        error_with_code(ErrorCode::Unavailable, &text)
    }
}

/// Passes a replica node's reply to `pull`.
pub(super) fn hear(pull: &mut Pull, asked: PartReadRequest, node: NodeId, got: Option<ReplyWithBytes>) {
    match (asked, got) {
        (PartReadRequest::Has(_, part), Some(ReplyWithBytes { answer: PartReply::Held(held), .. })) => {
            pull.part_info_received(part, node, held.ok())
        }
        (PartReadRequest::Has(_, part), _) => pull.node_timed_out(part, node),
        (PartReadRequest::Block(_, fetch), Some(ReplyWithBytes { answer: PartReply::Bytes(Ok(())), bytes })) => {
            pull.block_received(fetch, bytes)
        }
        (PartReadRequest::Block(_, fetch), _) => pull.failed(fetch),
    }
}
