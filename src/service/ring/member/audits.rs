//! Commands that examine the copies on all nodes: explain, scrub, heal, what-if and rebuild.

use super::env::{Env, TIMEOUT, time_for, unavailable};
use super::message::Request;
use super::signal::{Asker, ClientId, Decided, Failure, Found, Heard, Host, Signal};
use super::sources::HAS_TIMEOUT;
use crate::error::CallError;
use crate::id::NodeId;
use crate::service::ring::catalog::{Answer, Command, File, NodeState, Page, Query, Refusal};
use crate::service::ring::chunk_store::{self, Label, ReadLabels, Response};
use crate::service::ring::manifest::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::part_log::PartId;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::{self, RingReply, error, not_found, refused};
use crate::service::ring::what_if::AvailabilitySummary;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Maximum number of open requests of one audit, and of bytes that they verify unless there are fewer than 4.
const OPEN_MAX: usize = 32;
const OPEN_BYTES_MAX: u64 = 64 << 20;

enum Kind {
    /// One line for each copy.
    Explain(Vec<String>),
    Scrub {
        read: u64,
        bad: u64,
    },
    Heal,
    WhatIf {
        down: BTreeSet<NodeId>,
        tally: AvailabilitySummary,
    },
    Rebuild {
        after: Option<PushId>,
        restored: u64,
        has_ended: bool,
    },
}

struct Audit {
    kind: Kind,
    /// The requests that are not sent yet, each with its node and the length of its chunk.
    todo: VecDeque<(NodeId, Request, u64)>,
    /// The same lengths by the numbers of the open requests, which count from 0.
    open: BTreeMap<usize, u64>,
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
        let (mut todo, mut next_page, mut name) = (VecDeque::new(), None, None);
        let kind = match request {
            RingRequest::Explain(file) => {
                name = Some(file);
                Kind::Explain(Vec::new())
            }
            RingRequest::Scrub(file) => {
                (next_page, name) = (file.is_none().then(Vec::new), file);
                Kind::Scrub { read: 0, bad: 0 }
            }
            RingRequest::WhatIf(ports) => {
                let named = |port: &String| env.it.topology.named(port).ok_or_else(|| env.it.topology.unnamed(port));
                next_page = Some(Vec::new());
                match ports.iter().map(named).collect() {
                    Ok(down) => Kind::WhatIf { down, tally: AvailabilitySummary::default() },
                    Err(why) => return env.it.clients.answer(id, error(&why)),
                }
            }
            RingRequest::Rebuild if env.it.log == 0 => {
                return env
                    .it
                    .clients
                    .answer(id, unavailable("this node's log is not ready: nothing was changed, try again"));
            }
            RingRequest::Rebuild => Kind::Rebuild { after: None, restored: 0, has_ended: false },
            _ => {
                todo.extend(env.it.topology.ring().into_iter().map(|node| (node, Request::Check(None), 0)));
                if todo.is_empty() {
                    return env.it.clients.answer(id, error("heal walk canceled"));
                }
                Kind::Heal
            }
        };
        self.0.insert(id, Audit { kind, todo, open: BTreeMap::new(), asked: 0, next_page, is_waiting: name.is_some() });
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
        let has_room = |open: &BTreeMap<usize, u64>| {
            open.len() < 4 || open.len() < OPEN_MAX && open.values().sum::<u64>() < OPEN_BYTES_MAX
        };
        while let Some((node, request, bytes)) = audit.todo.pop_front_if(|_| has_room(&audit.open)) {
            let timeout = if let Kind::Scrub { .. } = audit.kind { time_for(bytes) } else { HAS_TIMEOUT };
            env.ask(node, request, Asker::Audit(id, audit.asked), timeout);
            audit.open.insert(audit.asked, bytes);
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
            Kind::Rebuild { restored, .. } => format!("OK files={restored}\n"),
            Kind::Explain(lines) => lines.concat() + "OK\n",
            Kind::Scrub { read, bad } => format!("OK read={read} bad={bad}\n"),
            Kind::Heal => "OK network healed\n".into(),
            Kind::WhatIf { tally, .. } => reply::what_if(tally),
        };
        self.end(id, text, env);
    }

    pub(super) fn found(&mut self, id: ClientId, found: Found, env: &mut Env<'_, '_, impl Host>) {
        let Some(audit) = self.0.get_mut(&id) else { return };
        match found {
            Some((Answer::File(Some(file)), _)) => audit.add(&file, env),
            Some((Answer::Files(Page { rows, has_more }), _)) => {
                rows.iter().for_each(|(_, file)| audit.add(file, env));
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
        audit.open.remove(&number);
        match (&mut audit.kind, heard.map(|heard| heard.map(|(response, _)| response))) {
            (Kind::Explain(lines), heard) => {
                let state = match heard {
                    Some(Ok(Response::Held(held))) => {
                        held.checked_ms.map_or("there verified=never".into(), |at_ms| format!("there verified={at_ms}"))
                    }
                    Some(_) => "missing verified=never".into(),
                    None => "silent verified=never".to_owned(),
                };
                lines.get_mut(number).into_iter().for_each(|line| *line += &format!(" {state}\n"));
            }
            (Kind::Scrub { read, bad }, Some(Ok(Response::Scrubbed(found)))) => {
                (*read, *bad) = (*read + found.bytes, *bad + u64::from(!found.is_intact));
            }
            // The node should have this chunk, so a refusal counts as a bad copy.
            (Kind::Scrub { bad, .. }, Some(_)) => *bad += 1,
            _ => {}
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
        let Some(Audit { kind: Kind::Rebuild { after, has_ended, .. }, is_waiting, .. }) = self.0.get_mut(&id) else {
            return;
        };
        let Ok(next) = next else { return self.end(id, unavailable("this node's disk does not answer"), env) };
        (*after, *has_ended) = (next.as_ref().map(|(push, _)| *push), next.is_none());
        // The present log knows its own files. If it lacks one, the file was deleted or replaced.
        match next.and_then(|(_, label)| label).filter(|label| label.log != env.it.log) {
            Some(Label { name, file, .. }) => env.propose(&Command::Restore { name, file }, Asker::Audit(id, 0)),
            None => *is_waiting = false,
        }
        self.advance(id, env);
    }

    pub(super) fn decided(&mut self, id: ClientId, decided: Decided, env: &mut Env<'_, '_, impl Host>) {
        let Some(Audit { kind: Kind::Rebuild { restored, .. }, is_waiting, .. }) = self.0.get_mut(&id) else { return };
        match decided {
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
    fn add(&mut self, file: &File, env: &Env<'_, '_, impl Host>) {
        let topology = &env.it.topology;
        let is_present = |node: &NodeId| topology.state(*node) != NodeState::Left;
        if let Kind::WhatIf { down, tally } = &mut self.kind {
            return tally.add(file, |node| is_present(&node) && !down.contains(&node));
        }
        for (number, part) in (1..).zip(file.parts()) {
            let id: PartId = part.id;
            for (at, &node) in part.chunk.holders.iter().filter(|node| is_present(node)).enumerate() {
                let request = match &mut self.kind {
                    Kind::Explain(lines) => {
                        lines.push(format!(
                            "part {number} {} {}",
                            if at == 0 { "owner" } else { "backup" },
                            topology.port(node)
                        ));
                        chunk_store::Request::Has(id)
                    }
                    // A dead node would cost the timeout for each of its chunks.
                    _ if topology.is_suspected(node) => continue,
                    _ => chunk_store::Request::Scrub { id, at_ms: env.wall_ms() },
                };
                self.todo.push_back((
                    node,
                    Request::Store(request),
                    if let Kind::Scrub { .. } = self.kind { part.bytes } else { 0 },
                ));
            }
        }
    }
}
