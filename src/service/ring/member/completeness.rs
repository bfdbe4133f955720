//! Asks a node whether it has all its copies, also those of files that `ring undo` can restore.

use super::env::Env;
use super::message::Request;
use super::signal::{Asker, Heard, Host};
use super::sources::HAS_TIMEOUT;
use crate::component::Reply;
use crate::id::NodeId;
use crate::service::ring::chunk_store::StoreError;
use std::collections::BTreeMap;

/// The call. Its answer is `false` for a silent node, and `None` for a version that cannot tell.
pub struct HasCopies(pub NodeId);

/// The calls that wait for a node. Each ends within [`HAS_TIMEOUT`].
#[derive(Default)]
pub(super) struct Completeness {
    waiting: BTreeMap<u64, Reply<HasCopies>>,
    last: u64,
}

impl Completeness {
    pub(super) fn ask(&mut self, node: NodeId, reply: Reply<HasCopies>, env: &mut Env<'_, '_, impl Host>) {
        self.last += 1;
        self.waiting.insert(self.last, reply);
        env.ask(node, Request::completeness(env.cx.me()), Asker::Completeness(self.last), HAS_TIMEOUT);
    }

    pub(super) fn heard(&mut self, number: u64, heard: &Heard, env: &mut Env<'_, '_, impl Host>) {
        let answer = match heard {
            Some(Ok(_)) => Some(true),
            Some(Err(StoreError::Unknown)) => None,
            _ => Some(false),
        };
        if let Some(reply) = self.waiting.remove(&number) {
            reply.send(Ok(answer), env.cx);
        }
    }
}
