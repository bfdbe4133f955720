//! Holds the requests of clients with an access key until a majority has confirmed the key, and checks their rights.

use super::env::{Env, unavailable};
use super::signal::{ClientId, Host, Signal};
use crate::base::access_key::{
    AccessKey, CONFIRM_TIMEOUT, CONFIRMED_FOR, KeyRing, Need, READ_PAUSE, Right, UNCONFIRMED, UNKNOWN,
};
use crate::base::time::Time;
use crate::protocol::access_keys::question;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::json::JsonRequest;
use crate::service::ring::text::reply::{self, ErrorCode, error_with_code};
use std::time::Duration;

/// A request in progress is cut if its key was not confirmed for this time.
const CUT_AFTER: Duration = Duration::from_millis(4500);

/// The confirmed access keys, and the requests that wait for them.
#[derive(Default)]
pub(super) struct Keys {
    /// The newest keys that a majority has confirmed, with the time at which that read began.
    confirmed: Option<(Time, KeyRing)>,
    is_reading: bool,
    next_read: Time,
    /// At most one request of each connection, with its arrival.
    waiting: Vec<(ClientId, RingRequest, Time)>,
}

impl Keys {
    /// Returns the request if it may run now. Otherwise it is answered, or waits.
    pub(super) fn authorize(
        &mut self,
        id: ClientId,
        request: RingRequest,
        since: Time,
        env: &mut Env<'_, '_, impl Host>,
    ) -> Option<RingRequest> {
        let own = env.shared.clients.key(id);
        let found = match &request {
            RingRequest::Auth(text) => self.confirmed.as_ref().map(|(read, keys)| (*read, keys.find_for_files(text))),
            RingRequest::SigningKeys(version) if own.is_none() => match &self.confirmed {
                // The client counts the age of these keys from its request, so they must have been read after it.
                Some((read, keys)) if since <= *read => {
                    env.shared.clients.answer(id, reply::signing_keys(&keys.signing_keys(*version)));
                    return None;
                }
                _ => None,
            },
            _ if own.is_none() => return Some(request),
            _ => self.confirmed.as_ref().map(|(read, keys)| (*read, own.and_then(|own| keys.find_equal(own)))),
        };
        match found {
            Some((read, Some(key))) if since < read + CONFIRMED_FOR => return run_with(key, id, request, env),
            // Refuse an unknown key only after a read that began after the request, because the key may be brand new.
            Some((read, None)) if since <= read => {
                env.shared.clients.write(id, error_with_code(ErrorCode::Auth, UNKNOWN));
                env.shared.clients.end(id, true);
            }
            _ if env.now().since(since) >= CONFIRM_TIMEOUT => {
                env.shared.clients.write(id, unavailable(&format!("{UNCONFIRMED} (nothing was done)")));
                // After a failed `AUTH`, the connection's further requests must not run without their key.
                env.shared.clients.end(id, true);
            }
            _ => {
                self.waiting.push((id, request, since));
                self.read(env);
            }
        }
        None
    }

    /// Returns the requests that have waited, and may run now.
    pub(super) fn release(&mut self, env: &mut Env<'_, '_, impl Host>) -> Vec<(ClientId, RingRequest)> {
        let mut released = Vec::new();
        for (id, request, since) in std::mem::take(&mut self.waiting) {
            if env.shared.clients.is_open(id) {
                released.extend(self.authorize(id, request, since, env).map(|request| (id, request)));
            }
        }
        released
    }

    /// Aborts the running requests whose key was revoked, or could not be confirmed for too long. A transfer can last
    /// for hours.
    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let Some((read, keys)) = &self.confirmed else { return };
        let age = env.now().since(*read);
        let is_running = |id: &ClientId| self.waiting.iter().all(|(waiting, ..)| waiting != id);
        let running = env.shared.clients.with_keys().filter(|(id, _)| is_running(id));
        let running = Vec::from_iter(running.map(|(id, key)| (id, keys.find_equal(key).is_some())));
        for (id, is_valid) in running.iter().filter(|(_, is_valid)| !is_valid || age > CUT_AFTER) {
            // Spare a write that has fully arrived, because the log checks its key itself. On a slow link, the reads
            // that complete an upload delay the confirmations.
            if !(*is_valid && env.shared.clients.is_whole_write(*id)) {
                env.shared.clients.cut(*id, if *is_valid { UNCONFIRMED } else { UNKNOWN });
            }
        }
        if !running.is_empty() && age > CONFIRMED_FOR / 2 {
            self.read(env);
        }
    }

    fn read(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let now = env.now();
        if !self.is_reading && now >= self.next_read {
            (self.is_reading, self.next_read) = (true, now + READ_PAUSE);
            env.cx.call(question(Consistency::Linearizable), now + CONFIRM_TIMEOUT, move |answer| {
                Signal::AccessKeys(now, answer.ok().and_then(|answer| KeyRing::decode(&answer.reply)))
            });
        }
    }

    /// Takes the result of the read that has begun at `began`.
    pub(super) fn was_read(&mut self, began: Time, keys: Option<KeyRing>) {
        self.is_reading = false;
        self.confirmed = keys.map(|keys| (began, keys)).or(self.confirmed.take());
    }
}

fn run_with(
    key: &AccessKey,
    id: ClientId,
    request: RingRequest,
    env: &mut Env<'_, '_, impl Host>,
) -> Option<RingRequest> {
    let allowed = need(&request).ok_or_else(|| "this needs the token, not a key".into()).and_then(|it| key.allows(it));
    match (allowed, request) {
        (Err(why), _) => {
            env.shared.clients.answer(id, error_with_code(ErrorCode::Auth, &format!("{why} (nothing was done)")))
        }
        (Ok(()), RingRequest::Auth(_)) => {
            env.shared.clients.admit_with_key(id, key.clone());
            env.shared.clients.answer(id, "OK\n");
        }
        (Ok(()), request) => return Some(request),
    }
    None
}

/// Returns the right that a request needs, or `None` if only the token is enough. The match has no wildcard, so that a
/// new request does not compile without a rule.
fn need(request: &RingRequest) -> Option<Need<'_>> {
    use RingRequest::*;
    Some(match request {
        // Each client needs these to find a node.
        Auth(_) | Ping | Cluster | Status | Netmap { .. } => Need::Somewhere(Right::Monitor),
        Discover | Walk => Need::Everywhere(Right::Monitor),
        List | Copies | WhatIf(_) => Need::Everywhere(Right::Read),
        ListPage(list) | ListDeleted(list) => Need::Files(Right::Read, &list.prefix),
        Pull(name) | Get { name, .. } | Stat(name) | Manifest(name) | Explain(name) => {
            Need::Files(Right::Read, name.as_str().as_bytes())
        }
        GetChunk(chunk) | GetBackupChunk(chunk) | GetChunkForBackup(chunk) => {
            Need::Files(Right::Read, chunk.name.as_str().as_bytes())
        }
        Push { name, .. } | PushIf { name, .. } | PushStream { name, .. } | DeleteIf { name, .. } => {
            Need::Files(Right::Write, name.as_str().as_bytes())
        }
        Delete(name) | Undo(name) | Undelete(name) => Need::Files(Right::Write, name.as_str().as_bytes()),
        Next(_) | Heal | Rebuild | Rebalance(_) | Drain(_) | Forget(_) | Scrub(_) | ScrubList(_) => {
            Need::Everywhere(Right::Operate)
        }
        PushLabelled(push) => Need::Files(Right::Write, push.name.as_str().as_bytes()),
        Json(JsonRequest::EndSession(_)) => Need::Somewhere(Right::Write),
        Json(request) => {
            Need::Files(if request.only_reads() { Right::Read } else { Right::Write }, request.place().as_bytes())
        }
        // No key may read the signing keys: its owner could use those of the other keys to keep access after a
        // revocation.
        SigningKeys(_) => return None,
        Stale(request) => need(request)?,
    })
}
