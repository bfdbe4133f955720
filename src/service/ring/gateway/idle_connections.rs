//! Keeps connections to the nodes between two requests. A new connection costs more than a small request.

use super::node_connection::NodeConnection;
use crate::service::ring::client_rules::IDLE_MAX;
use crate::web::BearerToken;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;
use tokio::time::Instant;

/// Maximum number of idle connections to all nodes. One node takes 200 connections.
const CONNECTIONS_MAX: usize = 128;

struct Idle {
    link: NodeConnection,
    /// The access key whose rights the connection has.
    key: Option<BearerToken>,
    /// On another thread, each reply would need a hand-over.
    thread: ThreadId,
    since: Instant,
}

/// The oldest comes first. The lock is never held during a request.
#[derive(Default)]
pub(super) struct IdleConnections(Mutex<VecDeque<Idle>>);

impl IdleConnections {
    /// Keeps a connection whose last reply was read to its end.
    pub(super) fn add(&self, link: NodeConnection, key: Option<BearerToken>) {
        let mut all = self.fresh();
        if all.len() >= CONNECTIONS_MAX {
            all.pop_front();
        }
        all.push_back(Idle { link, key, thread: std::thread::current().id(), since: Instant::now() });
    }

    /// Returns the newest connection to `node` that has the rights of `key`.
    pub(super) fn take(&self, node: &str, key: Option<&BearerToken>) -> Option<NodeConnection> {
        let thread = std::thread::current().id();
        let fits = |it: &Idle| it.thread == thread && it.link.node == node && it.key.as_ref() == key;
        let next = || {
            let mut all = self.fresh();
            all.iter().rposition(fits).and_then(|at| all.remove(at)).map(|it| it.link)
        };
        std::iter::from_fn(next).find_map(|mut link| link.is_quiet().then_some(link))
    }

    pub(super) fn close_old(&self) {
        drop(self.fresh());
    }

    fn fresh(&self) -> MutexGuard<'_, VecDeque<Idle>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while all.pop_front_if(|it| it.since.elapsed() > IDLE_MAX).is_some() {}
        all
    }
}
