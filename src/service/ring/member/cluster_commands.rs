//! Commands that involve all members or all files: heal, scrub, what-if, explain and rebuild.

use super::commands::ALL_TIMEOUT;
use super::component::{Cx, RingMember, Signal};
use super::drain::Drain;
use super::message::{PartReply, PartRequest, ReplyWithBytes};
use super::metadata_client::{MetadataCaller, MetadataReply, MetadataRequest, TIMEOUT};
use super::part_client::ReplyTarget;
use super::pull_session::PartReadRequest;
use super::{ClientId, part_store};
use crate::id::NodeId;
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::{KeyValue, TxnOutcome};
use crate::service::ring::manifest::{FILES, FileManifest, ManifestState};
use crate::service::ring::part_log::{PartId, PartLocation};
use crate::service::ring::part_store::PartCallError;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::{self, ErrorCode, RequestError, error, error_with_code};
use crate::service::ring::transactions::FileState;
use crate::service::ring::what_if::{AvailabilitySummary, outcome};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Number of parts that are scrubbed concurrently for one client.
const SCRUBBED_AT_ONCE: usize = 4;
/// Number of map entries that are read per request.
const PAGE: u32 = 200;
/// Timeout for a node to report whether it stores a part.
const HAS_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a client's running cluster command.
pub(super) enum ClusterCommand {
    Heal(BTreeSet<NodeId>),
    /// The remaining parts, the results so far, and the position in the file list.
    Scrub {
        todo: VecDeque<(NodeId, PartId)>,
        open: usize,
        read: u64,
        bad: u64,
        next: Option<Option<Bytes>>,
    },
    WhatIf {
        down: BTreeSet<NodeId>,
        tally: AvailabilitySummary,
    },
    /// The remaining files on this node's disk (the next one last), and the number of files restored so far.
    Rebuild {
        todo: Vec<FileManifest>,
        made: u64,
        writes: bool,
    },
    Drain(Drain),
    /// This node has left the ring, and is leaving the log.
    Vote(NodeId),
    Explain {
        lines: Vec<(u16, NodeId, String)>,
        open: usize,
    },
}

impl RingMember {
    pub(super) fn chore(&mut self, id: ClientId, request: RingRequest, cx: Cx<'_, '_>) {
        match request {
            RingRequest::Heal => self.heal(id, cx),
            RingRequest::WhatIf(ports) => {
                let named: Vec<Option<NodeId>> = ports.iter().map(|port| self.topology.named(port)).collect();
                if let Some(at) = named.iter().position(Option::is_none) {
                    return self.answer(id, error(&self.topology.unnamed(&ports[at])), cx);
                }
                let down = named.into_iter().flatten().collect();
                self.chores.insert(id, ClusterCommand::WhatIf { down, tally: AvailabilitySummary::default() });
                self.next_files(id, None, cx);
            }
            RingRequest::Scrub(name) => {
                let next = if name.is_some() { None } else { Some(None) };
                let scrub = ClusterCommand::Scrub { todo: VecDeque::new(), open: 0, read: 0, bad: 0, next };
                self.chores.insert(id, scrub);
                match name {
                    Some(name) => self.read_latest(id, FileState::keys(&name).to_vec(), cx),
                    None => self.scrub_on(id, cx),
                }
            }
            RingRequest::Rebuild if self.unknown.log() == 0 => {
                let text = "this node's log is not ready: nothing was changed, try again";
                self.answer(id, error_with_code(ErrorCode::Unavailable, text), cx);
            }
            RingRequest::Rebuild => {
                cx.call(part_store::Files, cx.now() + ALL_TIMEOUT, move |files| Signal::Rebuild(id, files));
            }
            RingRequest::Rebalance(rate) => self.rebalance(id, rate, 0, cx),
            other => self.answer(id, error(&format!("{other} is not supported here")), cx),
        }
    }

    fn next_files(&mut self, id: ClientId, after: Option<Bytes>, cx: Cx<'_, '_>) {
        let prefix = Bytes::from_static(FILES);
        let wish = MetadataRequest::List { prefix, after, limit: PAGE, level: Consistency::Linearizable };
        self.send_metadata_request(MetadataCaller::Client(id), wish, TIMEOUT, cx);
    }

    /// Starts the rebuild after the local part store has listed its files.
    pub(super) fn rebuild(&mut self, id: ClientId, files: Result<Vec<FileManifest>, PartCallError>, cx: Cx<'_, '_>) {
        match files {
            Ok(todo) => {
                self.chores.insert(id, ClusterCommand::Rebuild { todo, made: 0, writes: false });
                self.rebuild_on(id, cx);
            }
            Err(_) => self.answer(id, error_with_code(ErrorCode::Unavailable, "this node's disk does not answer"), cx),
        }
    }

    fn rebuild_on(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(ClusterCommand::Rebuild { todo, made, .. }) = self.chores.get(&id) else { return };
        match todo.last() {
            Some(next) => {
                let keys = FileState::keys(&next.name).to_vec();
                self.send_metadata_request(
                    MetadataCaller::Client(id),
                    MetadataRequest::Get(keys, Consistency::Linearizable),
                    TIMEOUT,
                    cx,
                );
            }
            None => {
                let text = format!("OK files={made}\n");
                self.chores.remove(&id);
                self.answer(id, text, cx);
            }
        }
    }

    fn rebuild_told(&mut self, id: ClientId, told: &MetadataReply, cx: Cx<'_, '_>) {
        let Some(ClusterCommand::Rebuild { todo, made, writes }) = self.chores.get_mut(&id) else { return };
        let transaction = match told {
            MetadataReply::Committed(Some(TxnOutcome::Done { .. })) => {
                *made += 1;
                todo.pop();
                *writes = false;
                None
            }
            // A concurrent change occurred: read the file's keys again.
            MetadataReply::Committed(Some(TxnOutcome::Failed { .. })) => {
                *writes = false;
                None
            }
            MetadataReply::Entries(entries) if !*writes => {
                let file = match FileState::read(entries) {
                    Ok(file) => file,
                    Err(wrong) => {
                        return self.chore_fails(id, error(&format!("not all files were checked: {wrong}")), cx);
                    }
                };
                let restore = todo.last().and_then(|next| file.restore(next, self.unknown.log()));
                if restore.is_none() {
                    todo.pop();
                }
                *writes = restore.is_some();
                restore
            }
            _ => {
                self.chores.remove(&id);
                return self.answer(
                    id,
                    error_with_code(ErrorCode::Unavailable, "no quorum: not all files were checked"),
                    cx,
                );
            }
        };
        match transaction {
            Some(transaction) => self.transact(MetadataCaller::Client(id), transaction, cx),
            None => self.rebuild_on(id, cx),
        }
    }

    /// Handles the map's reply for a cluster command.
    pub(super) fn chore_told(&mut self, id: ClientId, told: MetadataReply, cx: Cx<'_, '_>) {
        match self.chores.get(&id) {
            Some(ClusterCommand::Rebuild { .. }) => return self.rebuild_told(id, &told, cx),
            Some(ClusterCommand::Drain(_)) => return self.drain_told(id, &told, cx),
            _ => {}
        }
        let (files, more) = match told {
            MetadataReply::Page(page) => {
                let last = page.value.entries.last().map(|entry| entry.key.clone());
                let read = |entry: &KeyValue| {
                    FileManifest::decode(FILES, &entry.key, &entry.value, entry.version)
                        .map_err(|why| reply::unreadable(&entry.key, why))
                };
                match page.value.entries.iter().map(read).collect::<Result<Vec<_>, _>>() {
                    Ok(mut files) => {
                        files.retain(|file| file.state == ManifestState::Live);
                        (files, last.filter(|_| page.value.more))
                    }
                    Err(why) => return self.chore_fails(id, why, cx),
                }
            }
            MetadataReply::Entries(entries) => match FileState::read(&entries).map(|file| file.current().cloned()) {
                Ok(Some(manifest)) => (vec![manifest], None),
                Ok(None) => return self.chore_fails(id, error_with_code(ErrorCode::NotFound, "file not found"), cx),
                Err(wrong) => return self.chore_fails(id, error(&wrong.to_string()), cx),
            },
            _ => {
                self.chores.remove(&id);
                let text = self.unread(id);
                return self.answer(id, text, cx);
            }
        };
        let members = self.topology.members();
        match self.chores.get_mut(&id) {
            Some(ClusterCommand::WhatIf { down, tally }) => {
                for file in &files {
                    tally.add(file, &outcome(file, &members, down, |_, _| false));
                }
                let text = reply::what_if(tally);
                match more {
                    Some(after) => self.next_files(id, Some(after), cx),
                    None => {
                        self.chores.remove(&id);
                        self.answer(id, text, cx);
                    }
                }
            }
            Some(ClusterCommand::Scrub { todo, next, .. }) => {
                *next = more.map(Some);
                for file in &files {
                    for part in 1..=file.cuts.parts() {
                        let of = PartId { push: file.push, part };
                        todo.extend(file.replica_nodes(part, &members).into_iter().map(|node| (node, of)));
                    }
                }
                self.scrub_on(id, cx);
            }
            _ => {}
        }
    }

    fn chore_fails(&mut self, id: ClientId, why: RequestError, cx: Cx<'_, '_>) {
        self.chores.remove(&id);
        self.answer(id, why, cx);
    }

    // --- scrub ---

    fn scrub_on(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(ClusterCommand::Scrub { todo, open, read, bad, next }) = self.chores.get_mut(&id) else { return };
        let mut asks = Vec::new();
        while *open < SCRUBBED_AT_ONCE
            && let Some(ask) = todo.pop_front()
        {
            *open += 1;
            asks.push(ask);
        }
        let text = format!("OK read={read} bad={bad}\n");
        let (idle, after) = (*open == 0 && todo.is_empty(), if *open == 0 { next.take() } else { None });
        if idle {
            match after {
                Some(after) => return self.next_files(id, after, cx),
                None => {
                    self.chores.remove(&id);
                    return self.answer(id, text, cx);
                }
            }
        }
        for (node, part) in asks {
            self.send_part_request(
                node,
                PartRequest::Scrub(part),
                Bytes::new(),
                ReplyTarget::Scrub(id),
                ALL_TIMEOUT,
                cx,
            );
        }
    }

    pub(super) fn scrub_heard(&mut self, id: ClientId, node: NodeId, got: Option<ReplyWithBytes>, cx: Cx<'_, '_>) {
        let Some(ClusterCommand::Scrub { open, read, bad, .. }) = self.chores.get_mut(&id) else { return };
        *open -= 1;
        let missing = match got.map(|got| got.answer) {
            Some(PartReply::Scrubbed(Ok(found))) => {
                *read += found.bytes;
                *bad += u64::from(found.bad.is_some());
                found.bad.is_some()
            }
            // The node should store this part, so an error counts as a bad copy.
            Some(_) => {
                *bad += 1;
                true
            }
            None => false,
        };
        if missing {
            self.send_part_request(node, PartRequest::Sweep, Bytes::new(), ReplyTarget::Nothing, ALL_TIMEOUT, cx);
        }
        self.scrub_on(id, cx);
    }

    // --- heal ---

    fn heal(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let ring = self.topology.ring();
        self.chores.insert(id, ClusterCommand::Heal(ring.iter().copied().collect()));
        if ring.is_empty() {
            self.chores.remove(&id);
            return self.answer(id, error("heal walk canceled"), cx);
        }
        for node in ring {
            self.send_part_request(node, PartRequest::Sweep, Bytes::new(), ReplyTarget::Sweep(id), ALL_TIMEOUT, cx);
        }
    }

    /// Records that a member has started its inventory check or has failed to reply.
    /// Healing does not restart dead nodes.
    pub(super) fn heal_heard(&mut self, id: ClientId, node: NodeId, cx: Cx<'_, '_>) {
        let Some(ClusterCommand::Heal(open)) = self.chores.get_mut(&id) else { return };
        open.remove(&node);
        if open.is_empty() {
            self.chores.remove(&id);
            self.answer(id, "OK network healed\n", cx);
        }
    }

    // --- explain ---

    pub(super) fn explain_file(&mut self, id: ClientId, manifest: FileManifest, cx: Cx<'_, '_>) {
        let (members, push) = (self.topology.members(), manifest.push);
        let mut lines = Vec::new();
        for part in 1..=manifest.cuts.parts() {
            for (at, node) in manifest.replica_nodes(part, &members).into_iter().enumerate() {
                lines.push((part, node, if at == 0 { "owner".to_owned() } else { "backup".to_owned() }));
            }
        }
        let asks: Vec<(u16, NodeId)> = lines.iter().map(|(part, node, _)| (*part, *node)).collect();
        self.chores.insert(id, ClusterCommand::Explain { lines, open: asks.len() });
        for (part, node) in asks {
            let why = ReplyTarget::Read(id, PartReadRequest::Has(push, part));
            self.send_part_request(node, PartRequest::Has(PartId { push, part }), Bytes::new(), why, HAS_TIMEOUT, cx);
        }
    }

    /// Handles a node's report on one part for the explain command.
    pub(super) fn explained(
        &mut self,
        id: ClientId,
        part: u16,
        node: NodeId,
        got: Option<ReplyWithBytes>,
        cx: Cx<'_, '_>,
    ) {
        let port = self.topology.port(node);
        let Some(ClusterCommand::Explain { lines, open }) = self.chores.get_mut(&id) else { return };
        let got = got.map(|got| got.answer);
        let checked = match &got {
            Some(PartReply::Held(Ok(held))) => held.checked_ms,
            _ => None,
        };
        let verified = checked.map_or_else(|| "never".into(), |at_ms| at_ms.to_string());
        let state = match got {
            Some(PartReply::Held(Ok(held))) if held.place == PartLocation::Quarantine => "quarantined",
            Some(PartReply::Held(Ok(_))) => "there",
            Some(_) => "missing",
            None => "silent",
        };
        for (_, _, line) in lines.iter_mut().filter(|line| (line.0, line.1) == (part, node)) {
            *line = format!("part {part} {line} {port} {state} verified={verified}\n");
        }
        *open -= 1;
        if *open == 0 {
            let text: String = lines.iter().map(|(_, _, line)| line.as_str()).collect();
            self.chores.remove(&id);
            self.answer(id, text + "OK\n", cx);
        }
    }
}
