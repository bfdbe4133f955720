//! Asks all nodes which pushes their downloads still need, before the [`Collector`](super::collector::Collector) deletes.
//!
//! A download may take hours, and its file may be replaced, deleted or moved meanwhile. The catalog does not know downloads,
//! because each would cost a write. Only the node that sends a file knows what is left of it.

use super::env::Env;
use super::message::Request;
use super::signal::{Asker, Heard, Host};
use super::sources::HAS_TIMEOUT;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::service::ring::catalog::encoded;
use crate::service::ring::decode::whole;
use crate::service::ring::ids::PushId;
use crate::service::ring::netmap::NodeStatus;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node that runs but does not answer may have downloads. It holds up deletions for so long.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Encodes the body of a question or of an answer.
pub(super) fn encode(pushes: &BTreeSet<PushId>) -> Bytes {
    encoded(pushes).into()
}

/// Nodes of 0.3.0 answer without a body, which names no push.
pub(super) fn decode(body: &[u8]) -> BTreeSet<PushId> {
    whole(body).unwrap_or_default()
}

/// See the module. One question is open at a time.
#[derive(Default)]
pub(super) struct Readers {
    round: u64,
    asked: BTreeSet<PushId>,
    needed: BTreeSet<PushId>,
    awaited: BTreeSet<NodeId>,
    silent_since: BTreeMap<NodeId, Time>,
}

impl Readers {
    pub(super) fn ask(&mut self, pushes: BTreeSet<PushId>, env: &mut Env<'_, '_, impl Host>) {
        let (now, body) = (env.now(), encode(&pushes));
        (self.round, self.asked, self.needed) = (self.round + 1, pushes, BTreeSet::new());
        let nodes = env.it.topology.overview().nodes.iter().map(|it| it.node);
        for node in Vec::from_iter(nodes.filter(|node| env.status(*node) != NodeStatus::Dead)) {
            if self.silent_since.get(&node).is_none_or(|since| now.since(*since) < SILENCE_MAX) {
                self.awaited.insert(node);
            }
            let question = (Request::readers(env.cx.me()), body.clone());
            env.it.nodes.ask(node, question, Asker::Readers(self.round), now + HAS_TIMEOUT, env.cx);
        }
    }

    pub(super) fn heard(&mut self, round: u64, node: NodeId, heard: Heard, now: Time) {
        match heard {
            Some(_) => _ = self.silent_since.remove(&node),
            None => _ = self.silent_since.entry(node).or_insert(now),
        }
        if round == self.round && self.awaited.remove(&node) {
            match heard {
                Some(answer) => self.needed.extend(answer.map(|(_, body)| decode(&body)).unwrap_or_default()),
                None => self.needed.clone_from(&self.asked),
            }
        }
    }

    /// Returns those pushes of the last question that a download may need, once all nodes have answered.
    pub(super) fn needed(&self) -> Option<&BTreeSet<PushId>> {
        self.awaited.is_empty().then_some(&self.needed)
    }
}
