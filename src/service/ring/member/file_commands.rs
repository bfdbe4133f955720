//! Commands about files that need only the catalog: stat, manifest, list, delete and undo.

use super::env::{Env, session_ended, too_many_sessions, unavailable};
use super::signal::{Asker, ClientId, Decided, Failure, Found, Host};
use crate::service::ring::catalog::{Answer, Command, ListQuery, Listed, Outcome, Page, Query, Refusal};
use crate::service::ring::text::client_replies::{FileRow, FileStat, ListLine};
use crate::service::ring::text::reply::{self, RingReply, conflict, hex, not_found, refused};
use crate::service::ring::text::{ListRequest, RingRequest};
use std::collections::BTreeMap;

/// Number of rows that are read at once for a list without a limit.
const PAGE: u32 = 500;

enum Running {
    DeleteIf,
    Stat,
    Manifest,
    List(Listing),
}

struct Listing {
    query: ListQuery,
    /// Whether the client has asked for one page. Otherwise the list ends with the connection.
    is_page: bool,
    has_begun: bool,
    is_asking: bool,
}

/// See the module.
#[derive(Default)]
pub(super) struct FileCommands(BTreeMap<ClientId, Running>);

impl FileCommands {
    pub(super) fn begin(&mut self, id: ClientId, request: RingRequest, env: &mut Env<'_, '_, impl Host>) {
        let (asker, undo_ms) = (Asker::FileCommand(id), env.undo_ms());
        let list = |query: ListQuery, is_page| {
            (Query::List(query.clone()), Running::List(Listing { query, is_page, has_begun: false, is_asking: true }))
        };
        let (query, running) = match request {
            RingRequest::Delete(name) => return env.propose(&Command::Delete { name, expected: None, undo_ms }, asker),
            RingRequest::Undo(name) => return env.propose(&Command::Undo { name, undo_ms }, asker),
            RingRequest::Undelete(name) => return env.propose(&Command::Undelete { name, undo_ms }, asker),
            RingRequest::DeleteIf { version, name } => {
                self.0.insert(id, Running::DeleteIf);
                return env.propose(&Command::Delete { name, expected: Some(version), undo_ms }, asker);
            }
            RingRequest::ListDeleted(ListRequest { prefix, after, limit, .. }) => {
                let query = ListQuery { prefix, after, limit, delimiter: String::new() };
                (Query::Deleted(query.clone()), list(query, true).1)
            }
            RingRequest::Stat(name) => (Query::File(name), Running::Stat),
            RingRequest::Manifest(name) => (Query::File(name), Running::Manifest),
            RingRequest::ListPage(ListRequest { prefix, after, limit, by_folder }) => {
                list(ListQuery { prefix, after, limit, delimiter: if by_folder { "/" } else { "" }.into() }, true)
            }
            _ => list(ListQuery { limit: PAGE, ..ListQuery::default() }, false),
        };
        env.query_for(id, query, asker);
        self.0.insert(id, running);
    }

    pub(super) fn decided(&mut self, id: ClientId, decided: Decided, env: &mut Env<'_, '_, impl Host>) {
        let is_conditional = matches!(self.0.remove(&id), Some(Running::DeleteIf));
        let reply = match decided {
            Ok((Outcome::Version(version), _)) => RingReply::Version(version),
            Ok((Outcome::Done, _)) => "OK\n".into(),
            Err(Failure::Refused(why @ Refusal::NotFound)) if is_conditional => conflict(&why).into(),
            Err(Failure::Refused(why)) => refused(&why).into(),
            Err(Failure::SessionEnded) => session_ended().into(),
            Err(Failure::TooManySessions) => too_many_sessions().into(),
            Err(Failure::NotDone) => unavailable("no quorum: nothing was done").into(),
            _ => unavailable("no quorum: it is not known whether it was done").into(),
        };
        env.it.clients.answer(id, reply);
    }

    pub(super) fn found(&mut self, id: ClientId, found: Found, env: &mut Env<'_, '_, impl Host>) {
        let Some(running) = self.0.remove(&id) else { return };
        let reply: RingReply = match (running, found.map(|(answer, _)| answer)) {
            (Running::List(list), Some(Answer::List(page))) => return self.listed(id, list, page, env),
            // The client must see that the list is incomplete.
            (Running::List(list), _) if list.has_begun => return env.it.clients.cut(id, &env.unread(id).text),
            (Running::List(list), _) => {
                env.it.clients.write(id, env.unread(id));
                return env.it.clients.end(id, !list.is_page);
            }
            (Running::Stat, Some(Answer::File(Some(file)))) => {
                RingReply::Stat(FileStat::of(&file, file.held_copies(|node| env.it.topology.has_left(node))))
            }
            (_, Some(Answer::File(Some(file)))) => reply::manifest(&file, |node| env.it.topology.port(node)).into(),
            (_, Some(_)) => not_found().into(),
            (_, None) => env.unread(id).into(),
        };
        env.it.clients.answer(id, reply);
    }

    fn listed(&mut self, id: ClientId, mut list: Listing, page: Page<Listed>, env: &mut Env<'_, '_, impl Host>) {
        // An error has to be the first line of its answer, so the header waits for the first page.
        let mut lines = Vec::from_iter((!list.has_begun).then_some(ListLine::Header));
        for row in page.rows {
            let (name, line) = match row {
                Listed::Folder(name) => (name.clone(), ListLine::Folder(name)),
                Listed::File { name, version, size, root, mtime_ms, start, parts, copies } => {
                    let (name, root, copies) = (String::from(name), hex(&root), copies.into());
                    let start = start.map(|node| env.it.topology.port(node)).unwrap_or_default();
                    (name.clone(), ListLine::Row(FileRow { name, start, size, version, parts, copies, mtime_ms, root }))
                }
            };
            list.query.after = name.into_bytes();
            lines.push(line);
        }
        lines.extend(list.is_page.then(|| ListLine::End(page.has_more.then(|| list.query.after.clone()))));
        env.it.clients.write(id, RingReply::Listed(lines));
        if list.is_page || !page.has_more {
            return env.it.clients.end(id, !list.is_page);
        }
        self.0.insert(id, Running::List(Listing { has_begun: true, is_asking: false, ..list }));
        self.advance(id, env);
    }

    /// Asks for the next page of a list once the client has room for it.
    pub(super) fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        if !env.it.clients.is_open(id) {
            self.0.remove(&id);
        } else if let Some(Running::List(list)) = self.0.get_mut(&id)
            && !list.is_asking
            && env.it.clients.room(id) > 0
        {
            list.is_asking = true;
            env.query_for(id, Query::List(list.query.clone()), Asker::FileCommand(id));
        }
    }
}
