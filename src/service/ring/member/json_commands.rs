//! The [requests in JSON](crate::service::ring::text::json) that need only the catalog.

use super::env::Env;
use super::signal::{Asker, ClientId, Found, Host};
use crate::service::ring::catalog::{Answer, Command, ListQuery, Query, Refusal};
use crate::service::ring::ids::PushId;
use crate::service::ring::text::json::{self, JsonRequest};
use crate::service::ring::text::reply::{RingReply, not_found, refused};
use std::collections::BTreeMap;

/// See the module. The outcomes of commands go to [`FileCommands`](super::file_commands::FileCommands).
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
                // The client's rights were checked for the name, but the command takes only the id.
                self.aborting.insert(id, upload);
                Query::Parts { upload, name, after: 0, limit: 0 }
            }
            JsonRequest::Relabel { name, version, replaces, labels } => {
                let command = Command::SetLabels { name, expected: version, replaces, labels, mtime_ms: env.wall_ms() };
                return env.propose(&command, Asker::FileCommand(id));
            }
            JsonRequest::DeleteFolder(name) => {
                return env.propose(&Command::DeleteFolder { name, undo_ms: env.undo_ms() }, Asker::FileCommand(id));
            }
            JsonRequest::Barrier(barrier) => return env.propose(&Command::Barrier(barrier), Asker::FileCommand(id)),
            JsonRequest::EndSession(session) => return env.end_session(session, Asker::FileCommand(id)),
            JsonRequest::Session(_)
            | JsonRequest::Read { .. }
            | JsonRequest::ReadExtent { .. }
            | JsonRequest::BeginUpload { .. }
            | JsonRequest::CompleteUpload(_) => {
                return debug_assert!(false, "the component gives {request:?} to another machine");
            }
        };
        env.query_for(id, query, Asker::JsonCommand(id));
    }

    pub(super) fn found(&mut self, id: ClientId, found: Found, env: &mut Env<'_, '_, impl Host>) {
        let reply: RingReply = match (found.map(|(answer, _)| answer), self.aborting.remove(&id)) {
            // A command of a client that is gone would lack the fence of its key.
            _ if !env.it.clients.is_open(id) => return,
            (Some(Answer::Parts(Some(_))), Some(upload)) => {
                return env.propose(&Command::AbortUpload(upload), Asker::FileCommand(id));
            }
            (Some(Answer::Parts(Some((tag, page)))), None) => json::reply(&page.rows, &(tag, page.has_more)).into(),
            (Some(Answer::Parts(None)), _) => refused(&Refusal::NoUpload).into(),
            (Some(Answer::File(Some(file))), _) => json::end_line(&file.content.description()).into(),
            (Some(Answer::File(None)), _) => not_found().into(),
            (Some(Answer::Described(page)), _) => json::reply(&page.rows, &page.has_more).into(),
            (Some(Answer::Uploads(rows, next)), _) => json::reply(&rows, &next).into(),
            _ => env.unread(id).into(),
        };
        env.it.clients.answer(id, reply);
    }
}
