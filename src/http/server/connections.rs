//! The open connections of a server: a [`ConnectionLimit`] whose connections are tasks.

use crate::connection_limit::{ConnectionId, ConnectionLimit, NoRoom};
use crate::time::Time;
use http_body_util::BodyExt;
use hyper::body::Body;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Time without progress after which a request may be closed to make room for a new request.
const STALLED_AFTER: Duration = Duration::from_secs(5);

pub(crate) struct Connections {
    /// Locked only briefly.
    limit: Mutex<ConnectionLimit<Arc<Notify>>>,
    started: Instant,
}

impl Connections {
    pub(crate) fn new(connections_max: usize) -> Arc<Self> {
        let limit = Mutex::new(ConnectionLimit::new(connections_max, STALLED_AFTER));
        Arc::new(Connections { limit, started: Instant::now() })
    }

    /// Adds a new connection. If there is no room, an idle one is closed.
    pub(crate) fn connected(self: &Arc<Self>, from: IpAddr) -> AcceptedConnection {
        let close = Arc::new(Notify::new());
        let (id, closed) = self.limit().connected(from, close.clone(), self.now());
        closed.inspect(|closed| closed.notify_one());
        AcceptedConnection(Arc::new(Place { all: self.clone(), id, close, is_cut: AtomicBool::new(false) }))
    }

    fn limit(&self) -> MutexGuard<'_, ConnectionLimit<Arc<Notify>>> {
        self.limit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Time {
        Time::ZERO + self.started.elapsed()
    }
}

/// One open connection. It keeps its place until the last clone is dropped.
#[derive(Clone)]
pub(crate) struct AcceptedConnection(Arc<Place>);

struct Place {
    all: Arc<Connections>,
    id: ConnectionId,
    close: Arc<Notify>,
    is_cut: AtomicBool,
}

impl AcceptedConnection {
    /// Serves the connection with `serve`, until it ends or has to make room for another one.
    pub(crate) async fn serve<T>(&self, serve: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            ended = serve => Some(ended),
            () = self.0.close.notified() => None,
        }
    }

    /// Ends [`AcceptedConnection::serve`].
    #[cfg(feature = "http")]
    pub(super) fn cut(&self) {
        self.0.is_cut.store(true, Ordering::Relaxed);
        self.0.close.notify_one();
    }

    pub(super) fn is_cut(&self) -> bool {
        self.0.is_cut.load(Ordering::Relaxed)
    }

    /// Records that bytes of a request or response were transferred.
    pub(crate) fn progress(&self) {
        self.0.all.limit().progress(self.0.id, self.0.all.now());
    }

    /// Stops counting this connection, because another limit counts it. Further requests on the connection are refused.
    pub(crate) fn release_place(&self) {
        self.0.all.limit().closed(self.0.id);
    }

    /// A request begins. It ends when the result is dropped.
    ///
    /// # Errors
    /// Too many other requests are in progress.
    pub(crate) fn request(&self) -> Result<RequestInProgress, NoRoom> {
        let Place { all, id, .. } = &*self.0;
        let closed = all.limit().request_begins(*id, all.now())?;
        closed.inspect(|closed| closed.notify_one());
        Ok(RequestInProgress(self.clone()))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.all.limit().closed(self.id);
    }
}

/// A request that is being received, processed or answered.
pub(crate) struct RequestInProgress(AcceptedConnection);

impl RequestInProgress {
    /// Ends the request when the last byte of its answer has been handed to the connection.
    pub(crate) fn until_sent<B: Body>(self, answer: B) -> impl Body<Data = B::Data, Error = B::Error> {
        answer.map_err(move |error| {
            let _in_progress = &self;
            error
        })
    }
}

impl Drop for RequestInProgress {
    fn drop(&mut self) {
        let Place { all, id, .. } = &*self.0.0;
        all.limit().request_ends(*id, all.now());
    }
}
