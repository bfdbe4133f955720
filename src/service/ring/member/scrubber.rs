//! Verifies each chunk of this node once a week.

use super::env::{Env, TIMEOUT, time_for};
use super::signal::{Asker, Host, Signal};
use crate::base::time::Time;
use crate::service::ring::chunk_store::{Held, Inventory, Request};
use crate::service::ring::ids::PushId;
use bytes::Bytes;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(7 * 24 * 3600);
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// See the module.
#[derive(Default)]
pub(super) struct Scrubber {
    after: Option<PushId>,
    /// The time of the last step, and the number of its chunks.
    last: Option<(Time, u32)>,
}

impl Scrubber {
    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let (at, chunks) = *self.last.get_or_insert((env.now(), 1));
        let all = u32::try_from(env.it.topology.chunks(env.me())).unwrap_or(u32::MAX).max(1);
        if env.now().since(at) >= (ROUND / all).max(PAUSE_MIN) * chunks {
            self.last = Some((env.now(), 1));
            env.cx.call(Inventory { after: self.after, limit: 1 }, env.cx.now() + TIMEOUT, |held| {
                Signal::Unscrubbed(held.ok())
            });
        }
    }

    pub(super) fn listed(&mut self, chunks: &[Held], env: &mut Env<'_, '_, impl Host>) {
        (self.after, self.last) = (chunks.last().map(|it| it.id.push), Some((env.now(), chunks.len().max(1) as u32)));
        for Held { id, .. } in chunks {
            let scrub = Request::Scrub { id: *id, at_ms: env.wall_ms() };
            env.ask_store(env.me(), scrub, Bytes::new(), Asker::Nobody, time_for(1 << 40));
        }
    }
}
