//! Commands that need only the map and this node's view, and requests that wait for memory.

use super::ClientId;
use super::component::{Cx, RingMember};
use super::metadata_client::{MetadataCaller, MetadataReply, MetadataRequest, TIMEOUT};
use super::topology::{RingMembership, RingNode, TOPOLOGY};
use super::view::RingView;
use crate::id::NodeId;
use crate::protocol::replicated_map::{KeyPage, TxnOutcome};
use crate::service::ring::manifest::{FILES, FileManifest, ManifestError, ManifestState};
use crate::service::ring::name::FileName;
use crate::service::ring::rebalance::RebalanceStatus;
use crate::service::ring::text::client_replies::{FileRow, FileStat, ListLine};
use crate::service::ring::text::reply::{self, ErrorCode, RequestError, RingReply, error, error_with_code};
use crate::service::ring::text::{ExpectedVersion, ListRequest, RebalanceRate, RingRequest};
use crate::service::ring::transactions::{Conflict, FileState};
use bytes::Bytes;
use std::time::Duration;

/// Number of rows that are read from the map per request.
const PAGE: u32 = 200;
/// Maximum number of retries when a change of the ring's order conflicts with other changes.
const TRIES_MAX: u32 = 16;

/// The state of a client's running command.
pub(super) enum PendingCommand {
    /// `Push` and `Read` wait for memory.
    Push(FileName, u64, Option<ExpectedVersion>),
    Read(FileName, RingView),
    Stat,
    Manifest,
    Explain,
    /// `Delete` and `Undo` read the file's map entries before they change them.
    Delete(FileName),
    Undo(FileName),
    /// A transaction is changing the file to this version.
    Changing(FileName, FileChange, u64),
    List(FileListing),
    /// The change, the node that it names, and the number of attempts.
    Order(TopologyChange, NodeId, u32),
    /// This node will join the ring at this address, if its own ring has no files.
    Join(String),
    /// The requested rate, the number of attempts, and the status that is being written.
    Rebalance(RebalanceRate, u32, Option<RebalanceStatus>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileChange {
    Delete,
    Undo,
}

/// A file listing that is being sent to a client.
pub(super) struct FileListing {
    prefix: Vec<u8>,
    /// The map key after which the listing continues.
    after: Option<Bytes>,
    /// Number of rows that remain, if the client requested a page.
    left: Option<u32>,
    last: Option<FileName>,
    waits: bool,
    /// The first rows were sent.
    begun: bool,
}

/// A change of the ring's order.
#[derive(Clone)]
pub(super) enum TopologyChange {
    /// Places this node directly before the given node.
    Next(String),
    /// The given node leaves, and the client waits until other nodes store its parts.
    Drains(String),
    /// The given node leaves immediately, because it is permanently lost.
    Leaves(String),
}

impl RingMember {
    /// Handles a request other than push and pull.
    pub(super) fn verb(&mut self, id: ClientId, request: RingRequest, cx: Cx<'_, '_>) {
        let me = cx.me().node;
        match request {
            RingRequest::Ping => self.answer(id, "PONG\n", cx),
            RingRequest::Status => {
                let text = reply::status(&self.own_address(), self.topology.next(me));
                self.answer(id, text, cx);
            }
            RingRequest::Netmap { all } => {
                let text = reply::netmap(&self.netmap(cx), all);
                self.answer(id, text, cx);
            }
            RingRequest::Discover => {
                let alone = self.topology.next(me).is_none();
                let reply: RingReply = if alone { error("no next hop set").into() } else { "OK\n".into() };
                self.answer(id, reply, cx);
            }
            RingRequest::Walk => {
                let mut ring = self.topology.ring();
                let from = ring.iter().position(|node| *node == me).unwrap_or(0);
                ring.rotate_left(from);
                let ports: Vec<String> = ring.into_iter().map(|node| self.topology.port(node)).collect();
                if ports.len() < 2 {
                    return self.answer(id, error("no next hop set"), cx);
                }
                self.answer(id, reply::walk(&ports), cx);
            }
            RingRequest::List => self.next_page(id, FileListing::of(Vec::new(), None, None), cx),
            RingRequest::ListPage(ListRequest { prefix, after, limit }) => {
                let after = (!after.is_empty()).then(|| {
                    let name = FileName::from_bytes(&after).map(|name| name.map_key(FILES));
                    Bytes::from(name.unwrap_or_else(|_| [FILES, &after].concat()))
                });
                self.next_page(id, FileListing::of(prefix, after, Some(limit)), cx);
            }
            RingRequest::Stat(name) => self.look_for(id, &name, PendingCommand::Stat, cx),
            RingRequest::Manifest(name) => self.look_for(id, &name, PendingCommand::Manifest, cx),
            RingRequest::Explain(name) => self.look_for(id, &name, PendingCommand::Explain, cx),
            RingRequest::Delete(name) => self.look_for(id, &name.clone(), PendingCommand::Delete(name), cx),
            RingRequest::Undo(name) => self.look_for(id, &name.clone(), PendingCommand::Undo(name), cx),
            RingRequest::Next(address) => self.order(id, TopologyChange::Next(address), 0, cx),
            RingRequest::Drain(address) => self.order(id, TopologyChange::Drains(address), 0, cx),
            RingRequest::Forget(address) => self.order(id, TopologyChange::Leaves(address), 0, cx),
            other => self.chore(id, other, cx),
        }
    }

    fn look_for(&mut self, id: ClientId, name: &FileName, verb: PendingCommand, cx: Cx<'_, '_>) {
        self.verbs.insert(id, verb);
        self.read_latest(id, FileState::keys(name).to_vec(), cx);
    }

    /// Resumes a request that waited for memory.
    pub(super) fn verb_admitted(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        match self.verbs.remove(&id) {
            Some(PendingCommand::Push(name, size, expected)) => self.push(id, name, size, expected, cx),
            Some(PendingCommand::Read(name, view)) => self.pull(id, name, view, cx),
            Some(other) => _ = self.verbs.insert(id, other),
            None => {}
        }
    }

    /// Handles the map's reply for a command.
    pub(super) fn verb_told(&mut self, id: ClientId, told: MetadataReply, cx: Cx<'_, '_>) {
        match (self.verbs.remove(&id), told) {
            (None, _) => {}
            (Some(PendingCommand::List(list)), MetadataReply::Page(page)) => self.listed(id, list, page.value, cx),
            (Some(PendingCommand::List(list)), _) => {
                let why = self.unread(id);
                self.list_fails(id, &list, why, cx);
            }
            (Some(PendingCommand::Rebalance(rate, tries, order)), told) => {
                self.rebalance_told(id, (rate, tries), order, &told, cx);
            }
            (Some(PendingCommand::Join(address)), MetadataReply::Page(page)) => {
                self.join_told(id, address, &page.value, cx)
            }
            (Some(PendingCommand::Order(order, node, tries)), told) => self.ordered(id, order, node, tries, &told, cx),
            (
                Some(PendingCommand::Changing(_, _, version)),
                MetadataReply::Committed(Some(TxnOutcome::Done { version: written })),
            ) => {
                self.answer(id, RingReply::Version(version.max(written)), cx);
            }
            (
                Some(PendingCommand::Changing(name, change, _)),
                MetadataReply::Committed(Some(TxnOutcome::Failed { .. })),
            ) => {
                // A concurrent change occurred: read the file's keys again.
                let verb = match change {
                    FileChange::Delete => PendingCommand::Delete(name.clone()),
                    FileChange::Undo => PendingCommand::Undo(name.clone()),
                };
                self.look_for(id, &name, verb, cx);
            }
            (Some(PendingCommand::Changing(..)), MetadataReply::Committed(None)) => {
                let text = error_with_code(ErrorCode::Unavailable, "no quorum: it is not known whether it was done");
                self.answer(id, text, cx);
            }
            (Some(verb), MetadataReply::Entries(entries)) => match FileState::read(&entries) {
                Ok(file) => self.seen(id, verb, &file, cx),
                Err(wrong) => self.answer(id, error(&wrong.to_string()), cx),
            },
            (Some(PendingCommand::Delete(_) | PendingCommand::Undo(_)), _) => {
                self.answer(id, error_with_code(ErrorCode::Unavailable, "no quorum: nothing was done"), cx);
            }
            (Some(_), _) => {
                let text = self.unread(id);
                self.answer(id, text, cx);
            }
        }
    }

    fn seen(&mut self, id: ClientId, verb: PendingCommand, file: &FileState, cx: Cx<'_, '_>) {
        let wall = self.wall_ms(cx);
        let until = wall + self.config.undo.as_millis() as u64;
        let change = match &verb {
            PendingCommand::Delete(_) => Some(file.delete(until)),
            PendingCommand::Undo(_) => Some(file.undo(wall, until)),
            _ => None,
        };
        match (verb, change, file.current()) {
            (PendingCommand::Delete(name), Some(Ok((manifest, transaction))), _) => {
                self.verbs.insert(id, PendingCommand::Changing(name, FileChange::Delete, manifest.version));
                self.transact(MetadataCaller::Client(id), transaction, cx);
            }
            (PendingCommand::Undo(name), Some(Ok((manifest, transaction))), _) => {
                self.verbs.insert(id, PendingCommand::Changing(name, FileChange::Undo, manifest.version));
                self.transact(MetadataCaller::Client(id), transaction, cx);
            }
            (_, Some(Err(Conflict::NotFound)), _) | (_, None, None) => {
                self.answer(id, error_with_code(ErrorCode::NotFound, "file not found"), cx);
            }
            (_, Some(Err(conflict)), _) => {
                self.answer(id, error_with_code(ErrorCode::Conflict, &conflict.to_string()), cx)
            }
            (PendingCommand::Stat, _, Some(manifest)) => self.answer(id, RingReply::Stat(FileStat::of(manifest)), cx),
            (PendingCommand::Manifest, _, Some(manifest)) => {
                let text = reply::manifest(manifest, |node| self.topology.port(node));
                self.answer(id, text, cx);
            }
            (PendingCommand::Explain, _, Some(manifest)) => self.explain_file(id, manifest.clone(), cx),
            // The remaining commands never read a file's entries.
            _ => self.answer(id, error("unexpected reply from the map"), cx),
        }
    }

    // --- lists ---

    fn next_page(&mut self, id: ClientId, mut list: FileListing, cx: Cx<'_, '_>) {
        let (prefix, after) = (Bytes::from([FILES, &list.prefix].concat()), list.after.clone());
        list.waits = true;
        self.verbs.insert(id, PendingCommand::List(list));
        let wish = MetadataRequest::List { prefix, after, limit: PAGE, level: self.level(id) };
        self.send_metadata_request(MetadataCaller::Client(id), wish, TIMEOUT, cx);
    }

    fn listed(&mut self, id: ClientId, mut list: FileListing, page: KeyPage, cx: Cx<'_, '_>) {
        // an error has to be the first line of its answer, so the header waits for the first page
        let mut rows = if list.begun { Vec::new() } else { vec![ListLine::Header] };
        list.waits = false;
        for entry in &page.entries {
            if list.left == Some(0) {
                break;
            }
            list.after = Some(entry.key.clone());
            let manifest = match FileManifest::decode(FILES, &entry.key, &entry.value, entry.version) {
                Ok(manifest) => manifest,
                // The page ends here, so that the error is the first line of the next answer.
                Err(_) if list.left.is_some() && list.last.is_some() => {
                    list.left = Some(0);
                    break;
                }
                Err(why) => return self.list_fails(id, &list, reply::unreadable(&entry.key, why), cx),
            };
            if manifest.state != ManifestState::Live {
                continue;
            }
            let start = manifest.placement.first().map(|node| self.topology.port(*node)).unwrap_or_default();
            rows.push(ListLine::Row(FileRow::of(&manifest, start)));
            list.left = list.left.map(|left| left - 1);
            list.last = Some(manifest.name);
        }
        list.begun = true;
        self.write_to_client(id, RingReply::Listed(rows), cx);
        let full = list.left == Some(0);
        if page.more && !full {
            self.verbs.insert(id, PendingCommand::List(list));
            return self.list_on(id, cx);
        }
        match list.left {
            None => self.close(id, cx),
            Some(_) => {
                let more = list.last.filter(|_| full).map(|name| name.as_str().as_bytes().to_vec());
                self.answer(id, RingReply::Listed(vec![ListLine::End(more)]), cx);
            }
        }
    }

    fn list_fails(&mut self, id: ClientId, list: &FileListing, why: RequestError, cx: Cx<'_, '_>) {
        // Some rows were already sent. Reset the connection, so that the client sees the list as incomplete.
        if list.begun {
            return self.cut(id, &why.text, cx);
        }
        self.answer(id, why, cx);
        if list.left.is_none() {
            self.close(id, cx);
        }
    }

    /// Requests the next page once the client's connection has room for it.
    pub(super) fn list_on(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let waiting = self.verbs.get(&id).is_some_and(|verb| matches!(verb, PendingCommand::List(list) if !list.waits));
        let room = self.clients.get(id).is_some_and(|client| client.room() > 0);
        if waiting
            && room
            && let Some(PendingCommand::List(list)) = self.verbs.remove(&id)
        {
            self.next_page(id, list, cx);
        }
    }

    // --- the ring's order ---

    /// Changes the ring's order for a client.
    pub(super) fn order(&mut self, id: ClientId, order: TopologyChange, tries: u32, cx: Cx<'_, '_>) {
        if self.topology.is_unreadable() {
            return self.answer(id, reply::unreadable(TOPOLOGY, ManifestError::Damaged), cx);
        }
        let me = cx.me().node;
        let (TopologyChange::Next(address) | TopologyChange::Drains(address) | TopologyChange::Leaves(address)) =
            &order;
        let Some(node) = self.topology.named(address) else {
            let address = address.clone();
            return match (order, self.topology.left(&address)) {
                (TopologyChange::Next(_), _) => self.meet(id, address, cx),
                (TopologyChange::Drains(_), Some(node)) => self.wait_for_copies(id, node, cx),
                (TopologyChange::Leaves(_), Some(node)) => self.remove_vote(id, node, cx),
                _ => self.answer(id, error(&self.topology.unnamed(&address)), cx),
            };
        };
        let (nodes, copies) = (self.topology.members().len(), self.config.copies);
        if !matches!(order, TopologyChange::Next(_)) && nodes <= usize::from(copies) {
            return self.answer(id, reply::too_few_nodes(nodes, copies), cx);
        }
        let change = |record: &mut RingMembership| match order {
            TopologyChange::Drains(_) | TopologyChange::Leaves(_) => {
                record.members.iter_mut().filter(|member| member.node == node).for_each(|member| member.left = true);
            }
            TopologyChange::Next(_) if node == me => {}
            TopologyChange::Next(_) => {
                let (own, mut rest): (Vec<RingNode>, _) =
                    std::mem::take(&mut record.members).into_iter().partition(|member| member.node == me);
                let at = rest.iter().position(|member| member.node == node).unwrap_or(0);
                rest.splice(at..at, own);
                record.members = rest;
            }
        };
        let transaction = self.topology.change(change);
        self.verbs.insert(id, PendingCommand::Order(order, node, tries));
        self.transact(MetadataCaller::Client(id), transaction, cx);
    }

    fn ordered(
        &mut self,
        id: ClientId,
        order: TopologyChange,
        node: NodeId,
        tries: u32,
        told: &MetadataReply,
        cx: Cx<'_, '_>,
    ) {
        match told {
            MetadataReply::Committed(Some(TxnOutcome::Done { .. })) => match order {
                TopologyChange::Next(address) => self.answer(id, format!("OK next={address}\n"), cx),
                TopologyChange::Leaves(_) => self.remove_vote(id, node, cx),
                TopologyChange::Drains(_) => self.wait_for_copies(id, node, cx),
            },
            // Retry when the watch has delivered the current membership record. It may have come before this answer.
            MetadataReply::Committed(Some(TxnOutcome::Failed { found, .. })) if tries < TRIES_MAX => {
                if found.as_ref().is_none_or(|found| found.version <= self.topology.version()) {
                    return self.order(id, order, tries + 1, cx);
                }
                self.verbs.insert(id, PendingCommand::Order(order, node, tries + 1));
                self.topology.changing.push(id);
            }
            MetadataReply::Committed(None) => {
                let text = "no quorum: it is not known whether the ring's order was changed; repeat the request";
                self.answer(id, error_with_code(ErrorCode::Unavailable, text), cx);
            }
            _ => self.answer(id, error_with_code(ErrorCode::Unavailable, "the ring's order was not changed"), cx),
        }
    }

    /// Retries the commands that waited for a change of the ring's order.
    pub(super) fn topology_changed(&mut self, cx: Cx<'_, '_>) {
        for id in std::mem::take(&mut self.topology.changing) {
            if let Some(PendingCommand::Order(order, _, tries)) = self.verbs.remove(&id) {
                self.order(id, order, tries, cx);
            }
        }
    }
}

impl FileListing {
    fn of(prefix: Vec<u8>, after: Option<Bytes>, left: Option<u32>) -> Self {
        FileListing { prefix, after, left, last: None, waits: false, begun: false }
    }
}

/// Timeout of requests that are sent to all members.
pub(super) const ALL_TIMEOUT: Duration = Duration::from_secs(60);
