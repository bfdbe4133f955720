//! Sends replies to clients, in the protocol of the request.

use super::clients::{ConnectionTimer, Dialect};
use super::component::{Cx, StegoService, Timer};
use super::frame::head;
use super::request::{TaskRejection, TaskReply};
use super::{binary, json};
use crate::component::{StreamId, StreamOp};
use bytes::Bytes;
use std::time::Duration;

/// How long a client has to read the last answer and close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl StegoService {
    /// Sends the reason for a rejection to a client, and closes the connection.
    pub(super) fn cut_with(&mut self, id: StreamId, why: TaskRejection, cx: Cx<'_, '_>) {
        log::info!(target: "nodewright::steganography", "disconnecting a client: {why}");
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        let text = match client.busy {
            Some(Dialect::Json(_)) => serde_json::json!({ "Error": { "message": why.to_string() } }).to_string().into(),
            _ => Bytes::from(binary::encode_answer(TaskReply::Refused(why)).0),
        };
        self.stats.cut += 1;
        client.busy = None;
        client.closing = true;
        client.out.extend([Bytes::copy_from_slice(&head(text.len())), text]);
        self.write_on(id, cx);
    }

    /// Answers the open request of a client. `text` is the answer in JSON, if a worker has written it.
    pub(super) fn answer_client(&mut self, id: StreamId, answer: TaskReply, text: Option<Bytes>, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        let Some(dialect) = client.busy.take() else { return };
        client.results.answered(&answer);
        match dialect {
            Dialect::Binary => {
                let (first, file) = binary::encode_answer(answer);
                let length = first.len() + file.as_ref().map_or(0, Bytes::len);
                client.out.push_back([&head(length)[..], &first].concat().into());
                client.out.extend(file);
            }
            Dialect::Json(words) => match text.or_else(|| json::encode_answer(&answer, words)) {
                Some(text) => client.out.extend([Bytes::copy_from_slice(&head(text.len())), text]),
                None => client.closing = true,
            },
        }
        let declared = std::mem::take(&mut client.declared);
        self.give_back(declared, cx);
        self.write_on(id, cx);
    }

    /// Writes as much as the connection accepts. When all is written, it reads the next request or closes.
    pub(super) fn write_on(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        while client.writable > 0
            && let Some(front) = client.out.front_mut()
        {
            let part = front.len().min(usize::try_from(client.writable).unwrap_or(usize::MAX));
            let bytes = front.split_to(part);
            client.writable -= part as u64;
            if front.is_empty() {
                client.out.pop_front();
            }
            if !bytes.is_empty() {
                cx.stream(id, StreamOp::Write(bytes));
            }
        }
        if client.out.is_empty() && client.closing {
            self.close(id, cx);
        } else if client.out.is_empty() {
            if client.timed == ConnectionTimer::Answer {
                client.timed = ConnectionTimer::No;
                cx.cancel_timer(&Timer::Client(id));
            }
            self.read_on(id, cx);
        } else {
            // A client that reads nothing of its answer for this time is disconnected.
            client.timed = ConnectionTimer::Answer;
            cx.set_timer(Timer::Client(id), self.config.frame_timeout);
        }
    }

    /// Closes a connection. The client still receives what was written before.
    pub(super) fn close(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        cx.stream(id, StreamOp::Finish);
        if client.finished {
            return self.forget_client(id, cx); // both sides are done
        }
        client.closing = true;
        client.timed = ConnectionTimer::Idle;
        let declared = std::mem::take(&mut client.declared);
        cx.set_timer(Timer::Client(id), CLOSE_TIMEOUT);
        self.give_back(declared, cx);
    }
}
