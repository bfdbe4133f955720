//! Commands that examine the copies on all nodes: explain, scrub and rebuild.

use super::copy_report::{CopyReport, CopyState, NamedCopy};
use super::env::{Env, TIMEOUT, time_for, unavailable};
use super::message::Request;
use super::signal::{Asker, ClientId, Decided, Failure, Found, Heard, Host, Signal};
use super::sources::HAS_TIMEOUT;
use crate::base::error::CallError;
use crate::base::id::NodeId;
use crate::service::ring::catalog::{Answer, Command, File, NodeState, Outcome, Page, Query, Refusal};
use crate::service::ring::chunk_store::{self, Label, ReadLabels};
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::{RingReply, not_found, refused};
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of open requests of one audit, and of bytes that they verify unless there are fewer than 4.
const OPEN_MAX: usize = 32;
const OPEN_BYTES_MAX: u64 = 64 << 20;

enum Kind {
    Copies(CopyReport),
    Rebuild { after: Option<PushId>, restored: u64, doubts: u64, has_ended: bool },
}

struct Audit {
    kind: Kind,
    /// The copies that are not asked for yet, each with the bytes that its holder will read.
    todo: VecDeque<(NodeId, PartId, NamedCopy, u64)>,
    /// The same by the numbers of the open requests, which count from 0.
    open: BTreeMap<usize, (NamedCopy, u64)>,
    /// The only file to examine, or the file that a rebuild is restoring.
    name: Option<FileName>,
    asked: usize,
    /// The name after which the next page of files begins.
    next_page: Option<Vec<u8>>,
    is_waiting: bool,
}

/// See the module.
#[derive(Default)]
pub(super) struct Audits(BTreeMap<ClientId, Audit>);

impl Audits {
    pub(super) fn begin(&mut self, id: ClientId, request: RingRequest, env: &mut Env<'_, '_, impl Host>) {
        let (kind, name) = match request {
            RingRequest::Explain(name) => (Kind::Copies(CopyReport::Explain(BTreeMap::new())), Some(name)),
            RingRequest::Scrub(name) => (Kind::Copies(CopyReport::scrub(false)), name),
            RingRequest::ScrubList(name) => (Kind::Copies(CopyReport::scrub(true)), name),
            _ if env.it.log == 0 => {
                let why = unavailable("this node's log is not ready: nothing was changed, try again");
                return env.it.clients.answer(id, why);
            }
            _ => (Kind::Rebuild { after: None, restored: 0, doubts: 0, has_ended: false }, None),
        };
        let next_page = matches!((&kind, &name), (Kind::Copies(_), None)).then(Vec::new);
        let (todo, open, is_waiting) = (VecDeque::new(), BTreeMap::new(), name.is_some());
        self.0.insert(id, Audit { kind, todo, open, name: name.clone(), asked: 0, next_page, is_waiting });
        match name {
            Some(name) => env.query_for(id, Query::File(name), Asker::Audit(id, 0)),
            None => self.advance(id, env),
        }
    }

    fn end(&mut self, id: ClientId, reply: impl Into<RingReply>, env: &mut Env<'_, '_, impl Host>) {
        self.0.remove(&id);
        env.it.clients.answer(id, reply);
    }

    pub(super) fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        let Some(audit) = self.0.get_mut(&id).filter(|_| env.it.clients.is_open(id)) else {
            self.0.remove(&id);
            return;
        };
        let has_room = |open: &BTreeMap<usize, (NamedCopy, u64)>| {
            open.len() < 4 || open.len() < OPEN_MAX && open.values().map(|it| it.1).sum::<u64>() < OPEN_BYTES_MAX
        };
        while let Some((node, part, copy, bytes)) = audit.todo.pop_front_if(|_| has_room(&audit.open)) {
            let (request, timeout) = match audit.kind {
                Kind::Copies(CopyReport::Explain(_)) => (chunk_store::Request::Has(part), HAS_TIMEOUT),
                _ => (chunk_store::Request::Scrub { id: part, at_ms: env.wall_ms() }, time_for(bytes)),
            };
            env.ask(node, Request::Store(request), Asker::Audit(id, audit.asked), timeout);
            audit.open.insert(audit.asked, (copy, bytes));
            audit.asked += 1;
        }
        if audit.is_waiting || !audit.open.is_empty() {
            return;
        }
        audit.is_waiting = true;
        if let Some(after) = audit.next_page.take() {
            return env.query_for(id, Query::Files(after), Asker::Audit(id, 0));
        }
        let text = match &audit.kind {
            Kind::Rebuild { after, has_ended: false, .. } => {
                return env.cx.call(ReadLabels(*after), env.cx.now() + TIMEOUT, move |label| Signal::Label(id, label));
            }
            Kind::Rebuild { restored, doubts: 0, .. } => format!("OK files={restored}\n"),
            Kind::Rebuild { restored, doubts, .. } => format!("OK files={restored} doubts={doubts}\n"),
            Kind::Copies(report) => report.text(),
        };
        self.end(id, text, env);
    }

    pub(super) fn found(&mut self, id: ClientId, found: Found, env: &mut Env<'_, '_, impl Host>) {
        let Some(audit) = self.0.get_mut(&id) else { return };
        match found {
            Some((Answer::File(Some(file)), _)) => {
                audit.name.take().iter().for_each(|name| audit.add(name, &file, env))
            }
            Some((Answer::Files(Page { rows, has_more }), _)) => {
                rows.iter().for_each(|(name, file)| audit.add(name, file, env));
                let bytes = |(name, _): &(FileName, File)| name.as_str().as_bytes().to_vec();
                audit.next_page = rows.last().filter(|_| has_more).map(bytes);
            }
            Some(_) => return self.end(id, not_found(), env),
            None => return self.end(id, env.unread(id), env),
        }
        audit.is_waiting = false;
        self.advance(id, env);
    }

    pub(super) fn heard(&mut self, id: ClientId, number: usize, heard: Heard, env: &mut Env<'_, '_, impl Host>) {
        let Some(audit) = self.0.get_mut(&id) else { return };
        if let (Some((copy, _)), Kind::Copies(report)) = (audit.open.remove(&number), &mut audit.kind) {
            report.add(copy, CopyState::of(&heard), heard.and_then(Result::ok).map(|(response, _)| response));
        }
        self.advance(id, env);
    }

    /// Takes the next label of this node's disk for a rebuild.
    pub(super) fn label(
        &mut self,
        id: ClientId,
        next: Result<Option<(PushId, Option<Label>)>, CallError>,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let Some(Audit { kind: Kind::Rebuild { after, has_ended, .. }, is_waiting, name: restoring, .. }) =
            self.0.get_mut(&id)
        else {
            return;
        };
        let Ok(next) = next else { return self.end(id, unavailable("this node's disk does not answer"), env) };
        (*after, *has_ended) = (next.as_ref().map(|(push, _)| *push), next.is_none());
        // The present log knows its own files. If it lacks one, the file was deleted or replaced.
        match next.and_then(|(_, label)| label).filter(|label| label.log != env.it.log) {
            Some(Label { name, file, .. }) => {
                *restoring = Some(name.clone());
                env.propose(&Command::Restore { name, file }, Asker::Audit(id, 0));
            }
            None => *is_waiting = false,
        }
        self.advance(id, env);
    }

    pub(super) fn decided(&mut self, id: ClientId, decided: Decided, env: &mut Env<'_, '_, impl Host>) {
        let Some(Audit { kind: Kind::Rebuild { restored, doubts, .. }, is_waiting, name, .. }) = self.0.get_mut(&id)
        else {
            return;
        };
        match decided {
            Ok((Outcome::Done, _)) => {
                *doubts += 1;
                let name: &str = name.as_ref().map_or("", FileName::as_str);
                log::warn!(target: "nodewright::ring", "the rebuild cannot tell which content {name:?} should have");
            }
            Ok(_) => *restored += 1,
            Err(Failure::Refused(why @ Refusal::Full { .. })) => return self.end(id, refused(&why), env),
            Err(Failure::Refused(_)) => {}
            Err(_) => return self.end(id, unavailable("no quorum: not all files were checked"), env),
        }
        *is_waiting = false;
        self.advance(id, env);
    }
}

impl Audit {
    fn add(&mut self, name: &FileName, file: &File, env: &Env<'_, '_, impl Host>) {
        let (Kind::Copies(report), topology) = (&mut self.kind, &env.it.topology) else { return };
        let is_scrub = matches!(report, CopyReport::Scrub(_));
        for (number, part) in (1..).zip(file.parts()) {
            let named = |rank, port| NamedCopy { file: name.clone(), part: number, rank, port };
            let holders = part.chunk.holders.iter().copied().filter(|node| topology.state(*node) != NodeState::Left);
            for (rank, node) in holders.clone().enumerate() {
                let copy = named(rank, topology.port(node));
                // A dead node would cost the timeout for each of its chunks.
                match is_scrub && topology.is_suspected(node) {
                    true => report.add(copy, CopyState::Silent, None),
                    false => self.todo.push_back((node, part.id, copy, if is_scrub { part.bytes } else { 0 })),
                }
            }
            for rank in holders.count()..file.wanted_copies(topology.present().count()) {
                report.add(named(rank, "-".into()), CopyState::Unplaced, None);
            }
        }
    }
}
