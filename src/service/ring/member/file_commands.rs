//! Requests about files that need only the catalog. [`FileCommands`] serves stat, manifest, list, delete and undo;
//! [`JsonCommands`] serves those in JSON.

use super::env::{Env, session_ended, too_many_sessions, unavailable};
use super::signal::{ClientId, Failure, Host, ProposalResult, QueryResult, Requester};
use crate::base::error::texts::OUTCOME_UNKNOWN;
use crate::service::ring::catalog::{Answer, Command, ListQuery, Listed, Outcome, Page, Query, Refusal};
use crate::service::ring::ids::PushId;
use crate::service::ring::text::client_replies::{FileRow, FileStat, ListLine};
use crate::service::ring::text::json::{self, JsonRequest};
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

/// The running requests of the plain text protocol. This also answers all writes of [`JsonCommands`].
#[derive(Default)]
pub(super) struct FileCommands(BTreeMap<ClientId, Running>);

impl FileCommands {
    pub(super) fn begin(&mut self, id: ClientId, request: RingRequest, env: &mut Env<'_, '_, impl Host>) {
        let (requester, undo_ms) = (Requester::FileCommand(id), env.undo_ms());
        let list = |query: ListQuery, is_page| {
            (Query::List(query.clone()), Running::List(Listing { query, is_page, has_begun: false, is_asking: true }))
        };
        let (query, running) = match request {
            RingRequest::Delete(name) => {
                return env.propose(&Command::Delete { name, expected: None, undo_ms }, requester);
            }
            RingRequest::Undo(name) => return env.propose(&Command::Undo { name, undo_ms }, requester),
            RingRequest::Undelete(name) => return env.propose(&Command::Undelete { name, undo_ms }, requester),
            RingRequest::DeleteIf { version, name } => {
                self.0.insert(id, Running::DeleteIf);
                return env.propose(&Command::Delete { name, expected: Some(version), undo_ms }, requester);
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
        env.query_for(id, query, requester);
        self.0.insert(id, running);
    }

    pub(super) fn on_outcome(&mut self, id: ClientId, decided: ProposalResult, env: &mut Env<'_, '_, impl Host>) {
        let is_conditional = matches!(self.0.remove(&id), Some(Running::DeleteIf));
        let reply = match decided {
            Ok((Outcome::Version(version), _)) => RingReply::Version(version),
            Ok((Outcome::Done, _)) => "OK\n".into(),
            Err(Failure::Refused(why @ Refusal::NotFound)) if is_conditional => conflict(&why).into(),
            Err(Failure::Refused(why)) => refused(&why).into(),
            Err(Failure::SessionEnded) => session_ended().into(),
            Err(Failure::TooManySessions) => too_many_sessions().into(),
            Err(Failure::NotDone) => unavailable("no quorum: nothing was done").into(),
            _ => unavailable(&format!("no quorum: it is {OUTCOME_UNKNOWN} it was done")).into(),
        };
        env.shared.clients.answer(id, reply);
    }

    pub(super) fn on_query_result(&mut self, id: ClientId, found: QueryResult, env: &mut Env<'_, '_, impl Host>) {
        let Some(running) = self.0.remove(&id) else { return };
        let reply: RingReply = match (running, found.map(|(answer, _)| answer)) {
            (Running::List(list), Some(Answer::List(page))) => return self.listed(id, list, page, env),
            // The client must see that the list is incomplete.
            (Running::List(list), _) if list.has_begun => return env.shared.clients.cut(id, &env.read_failed(id).text),
            (Running::List(list), _) => {
                env.shared.clients.write(id, env.read_failed(id));
                return env.shared.clients.end(id, !list.is_page);
            }
            (Running::Stat, Some(Answer::File(Some(file)))) => {
                RingReply::Stat(FileStat::of(&file, file.held_copies(|node| env.shared.topology.has_left(node))))
            }
            (_, Some(Answer::File(Some(file)))) => reply::manifest(&file, |node| env.shared.topology.port(node)).into(),
            (_, Some(_)) => not_found().into(),
            (_, None) => env.read_failed(id).into(),
        };
        env.shared.clients.answer(id, reply);
    }

    fn listed(&mut self, id: ClientId, mut list: Listing, page: Page<Listed>, env: &mut Env<'_, '_, impl Host>) {
        // An error has to be the first line of its answer, so the header waits for the first page.
        let mut lines = Vec::from_iter((!list.has_begun).then_some(ListLine::Header));
        for row in page.rows {
            let (name, line) = match row {
                Listed::Folder(name) => (name.clone(), ListLine::Folder(name)),
                Listed::File { name, version, size, root, mtime_ms, start, parts, copies } => {
                    let (name, root, copies) = (String::from(name), hex(&root), copies.into());
                    let start = start.map(|node| env.shared.topology.port(node)).unwrap_or_default();
                    (name.clone(), ListLine::Row(FileRow { name, start, size, version, parts, copies, mtime_ms, root }))
                }
            };
            list.query.after = name.into_bytes();
            lines.push(line);
        }
        lines.extend(list.is_page.then(|| ListLine::End(page.has_more.then(|| list.query.after.clone()))));
        env.shared.clients.write(id, RingReply::Listed(lines));
        if list.is_page || !page.has_more {
            return env.shared.clients.end(id, !list.is_page);
        }
        self.0.insert(id, Running::List(Listing { has_begun: true, is_asking: false, ..list }));
        self.advance(id, env);
    }

    /// Asks for the next page of a list once the client has room for it.
    pub(super) fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        if !env.shared.clients.is_open(id) {
            self.0.remove(&id);
        } else if let Some(Running::List(list)) = self.0.get_mut(&id)
            && !list.is_asking
            && env.shared.clients.room(id) > 0
        {
            list.is_asking = true;
            env.query_for(id, Query::List(list.query.clone()), Requester::FileCommand(id));
        }
    }
}

/// The running [requests in JSON](crate::service::ring::text::json). The outcomes of their commands go to
/// [`FileCommands`].
#[derive(Default)]
pub(super) struct JsonCommands {
    /// The uploads to abort, while the catalog checks their names.
    aborting: BTreeMap<ClientId, PushId>,
}

impl JsonCommands {
    pub(super) fn begin(&mut self, id: ClientId, request: JsonRequest, env: &mut Env<'_, '_, impl Host>) {
        let query = match request {
            JsonRequest::Describe(name) => Query::File(name),
            JsonRequest::List { prefix, after, delimiter, limit } => {
                Query::Described(ListQuery { prefix: prefix.into(), after: after.into(), delimiter, limit })
            }
            JsonRequest::Parts { name, upload, after, limit } => Query::Parts { upload, name, after, limit },
            JsonRequest::Uploads { prefix, after } => Query::Uploads { prefix, after },
            JsonRequest::AbortUpload { name, upload } => {
                // The client's rights were checked for the name, but the command takes only the id. So first check that
                // the upload belongs to that name.
                self.aborting.insert(id, upload);
                Query::Parts { upload, name, after: 0, limit: 0 }
            }
            JsonRequest::Relabel { name, version, replaces, labels } => {
                let command = Command::SetLabels { name, expected: version, replaces, labels, mtime_ms: env.wall_ms() };
                return env.propose(&command, Requester::FileCommand(id));
            }
            JsonRequest::DeleteFolder(name) => {
                return env
                    .propose(&Command::DeleteFolder { name, undo_ms: env.undo_ms() }, Requester::FileCommand(id));
            }
            JsonRequest::Barrier(barrier) => {
                return env.propose(&Command::Barrier(barrier), Requester::FileCommand(id));
            }
            JsonRequest::EndSession(session) => return env.end_session(session, Requester::FileCommand(id)),
            JsonRequest::Session(_)
            | JsonRequest::Read { .. }
            | JsonRequest::ReadExtent { .. }
            | JsonRequest::BeginUpload { .. }
            | JsonRequest::CompleteUpload(_) => {
                return debug_assert!(false, "the component gives {request:?} to another machine");
            }
        };
        env.query_for(id, query, Requester::JsonCommand(id));
    }

    pub(super) fn on_query_result(&mut self, id: ClientId, found: QueryResult, env: &mut Env<'_, '_, impl Host>) {
        let reply: RingReply = match (found.map(|(answer, _)| answer), self.aborting.remove(&id)) {
            // Propose nothing for a client that is gone: its access key is unknown by now, so the log could not check
            // that the key is still valid.
            _ if !env.shared.clients.is_open(id) => return,
            (Some(Answer::Parts(Some(_))), Some(upload)) => {
                return env.propose(&Command::AbortUpload(upload), Requester::FileCommand(id));
            }
            (Some(Answer::Parts(Some((tag, page)))), None) => json::reply(&page.rows, &(tag, page.has_more)).into(),
            (Some(Answer::Parts(None)), _) => refused(&Refusal::NoUpload).into(),
            (Some(Answer::File(Some(file))), _) => json::end_line(&file.content.description()).into(),
            (Some(Answer::File(None)), _) => not_found().into(),
            (Some(Answer::Described(page)), _) => json::reply(&page.rows, &page.has_more).into(),
            (Some(Answer::Uploads(rows, next)), _) => json::reply(&rows, &next).into(),
            _ => env.read_failed(id).into(),
        };
        env.shared.clients.answer(id, reply);
    }
}
