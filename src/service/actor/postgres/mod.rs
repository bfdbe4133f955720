//! PostgreSQL as the database of actors. The connections have a thread of their own, so a program needs no runtime.

mod connection;
mod queries;
#[cfg(test)]
mod tests;

use super::database::{Database, Failure, Query, Rows};
use super::shipping::Timeline;
use super::tasks::Boxed;
use connection::{Address, Session, transient};
use nodewright::NodeHandle;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::AbortHandle;

/// Maximum number of connections of one store.
const CONNECTIONS_MAX: usize = 6;
/// A connection is replaced after this time, because another server may have been promoted, also behind a pooler.
const SESSION_LIFE: Duration = Duration::from_secs(30);

pub(super) struct Postgres {
    pool: Arc<Pool>,
    /// The thread begins with the first query, and ends when the sender is dropped.
    thread: Mutex<Option<(Handle, oneshot::Sender<()>)>>,
}

struct Pool {
    address: Arc<Address>,
    permits: Semaphore,
    idle: Mutex<Idle>,
}

#[derive(Default)]
struct Idle {
    sessions: Vec<Session>,
    /// The host that has answered last.
    host: usize,
}

impl Postgres {
    /// # Errors
    /// What is wrong with the address.
    pub(super) fn new(url: &str) -> Result<Self, &'static str> {
        let (address, permits) = (Arc::new(Address::parse(url)?), Semaphore::new(CONNECTIONS_MAX));
        Ok(Postgres { pool: Arc::new(Pool { address, permits, idle: Mutex::default() }), thread: Mutex::default() })
    }

    fn runtime(&self) -> std::io::Result<Handle> {
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((handle, _)) = &*thread {
            return Ok(handle.clone());
        }
        let (runtime, (keep, kept)) = (Builder::new_current_thread().enable_all().build()?, oneshot::channel());
        let handle = runtime.handle().clone();
        std::thread::Builder::new().name("nw-postgres".into()).spawn(move || runtime.block_on(kept))?;
        Ok(thread.insert((handle, keep)).0.clone())
    }
}

impl Database for Postgres {
    fn run(
        &self,
        _: &NodeHandle,
        actor: &'static str,
        query: Query,
        earliest: Option<Timeline>,
    ) -> Boxed<Result<Rows, Failure>> {
        let (runtime, pool) = (self.runtime(), self.pool.clone());
        Box::pin(async move {
            let task = runtime.map_err(transient)?.spawn(async move { pool.run(actor, query, earliest).await });
            let _abort = AbortOnDrop(task.abort_handle());
            task.await.map_err(transient)?
        })
    }
}

impl Pool {
    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(&self, actor: &'static str, query: Query, earliest: Option<Timeline>) -> Result<Rows, Failure> {
        let _permit = self.permits.acquire().await.map_err(transient)?;
        let (session, host) = {
            let mut idle = self.idle();
            let is_old = |session: &Session| session.age() > SESSION_LIFE;
            idle.sessions
                .retain(|session| !session.client.is_closed() && !is_old(session) && !session.is_before(earliest));
            (idle.sessions.pop(), idle.host)
        };
        let (session, host) = match session {
            Some(session) => (session, host),
            None => self.address.connect(host, earliest).await?,
        };
        let mut guard = CloseIdleOnDrop(Some(self));
        let writes = matches!(query, Query::Bind(_) | Query::Rebind(..) | Query::Ship(..));
        session.take_warning();
        let mut rows = queries::run(&session.client, actor, query).await;
        // If its wait for the standby is cancelled, a commit succeeds with only a warning.
        if let Some(warning) = session.take_warning().filter(|_| writes) {
            rows = rows.and(Err(Failure::transient(format!("a write ends with a warning: {warning}"))));
        }
        let rows = rows.map_err(|failure| Failure { why: format!("PostgreSQL: {}", failure.why), ..failure });
        // A damaged row says nothing about the connection, so that is kept.
        if rows.as_ref().is_err_and(|failure| !failure.is_of_state) {
            return rows;
        }
        guard.0 = None;
        let rows = rows.map(|rows| Rows { timeline: session.timeline(), ..rows });
        let mut idle = self.idle();
        idle.sessions.push(session);
        idle.host = host;
        rows
    }
}

/// Closes all idle connections if a query fails or is cancelled, because their server may be unreachable or a standby
/// now. Setting the field to `None` disarms it.
struct CloseIdleOnDrop<'a>(Option<&'a Pool>);

impl Drop for CloseIdleOnDrop<'_> {
    fn drop(&mut self) {
        self.0.into_iter().for_each(|pool| pool.idle().sessions.clear());
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
