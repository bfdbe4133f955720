//! Begins the uploads whose parts clients send themselves. Such an upload is named by a push of this node, but outlives it.

use super::entry::Entry;
use super::env::{Env, TIMEOUT, unavailable};
use super::signal::{Asker, ClientId, Decided, Failure, Host};
use crate::base::time::Time;
use crate::service::ring::catalog::{Command, Labels, Refusal};
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::text::json;
use crate::service::ring::text::reply::{RingReply, refused};

/// See the module.
#[derive(Default)]
pub(super) struct NewUploads {
    /// The requests that wait for this node's registration, each with the end of its wait.
    waiting: Vec<(ClientId, FileName, Labels, Time)>,
}

impl NewUploads {
    pub(super) fn add(&mut self, id: ClientId, name: FileName, labels: Labels, now: Time) {
        self.waiting.push((id, name, labels, now + TIMEOUT));
    }

    pub(super) fn advance(&mut self, entry: &mut Entry, env: &mut Env<'_, '_, impl Host>) {
        self.waiting.retain(|(id, ..)| env.it.clients.is_open(*id));
        for (id, name, labels, until) in std::mem::take(&mut self.waiting) {
            match entry.begin(env) {
                Some((number, _)) => {
                    let upload = PushId { incarnation: env.cx.me(), number };
                    let command = Command::BeginUpload { id: upload, name, labels, follows_push: false };
                    env.propose(&command, Asker::NewUpload(id, number));
                }
                None if env.now() < until => self.waiting.push((id, name, labels, until)),
                None => env.it.clients.answer(id, unavailable("no quorum: nothing was done")),
            }
        }
    }

    /// Takes the outcome of the `BeginUpload` with this number.
    pub(super) fn decided(
        (id, number): (ClientId, u64),
        decided: Decided,
        entry: &mut Entry,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        entry.end(number, false);
        if decided == Err(Failure::Refused(Refusal::PushEnded)) {
            entry.was_revoked(number);
        }
        let reply: RingReply = match decided {
            Ok(_) => json::end_line(&PushId { incarnation: env.cx.me(), number }).into(),
            Err(Failure::Refused(why)) => refused(&why).into(),
            Err(Failure::NotDone) => unavailable("no quorum: nothing was done").into(),
            Err(_) => unavailable("no quorum: it is not known whether the upload has begun").into(),
        };
        env.it.clients.answer(id, reply);
    }
}
