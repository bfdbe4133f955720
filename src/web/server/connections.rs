//! Admission control for one port: decides which connections, requests and watches the server takes under load.
//!
//! - **Connections.** At the [`ConnectionLimit`], a new connection *displaces* an idle one. The displaced connection is
//!   closed two seconds later, and a request that arrives on it meanwhile gets status 503.
//! - **Requests** may occupy three quarters of the connections. A further request displaces one that has stalled, or one
//!   of a client that has more requests. If there is none, it is refused.
//! - **Work.** Before its handler runs, a request waits for a permit of its front's [`FairSemaphore`]. It is refused if that
//!   takes too long.
//! - **Watches** stay open for hours, so they have permits of their own and do not count as connections.
//!
//! The health probes bypass the limits for requests and work. A refused request has changed nothing, and the
//! [`LoadMeter`] counts it.

use super::fair_semaphore::{FairSemaphore, Owner, Permit};
use super::meter::{Counted, Load, LoadMeter};
use crate::base::connection_limit::{ConnectionId, ConnectionLimit, NoRoom};
use crate::base::time::Time;
use http_body_util::BodyExt;
use hyper::body::Body;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore};

/// Time without progress after which a request may be closed to make room for a new request.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// Grace period before a displaced connection is closed. Its client may have sent a request already, and needs a
/// response to know whether that request took effect.
const LEAVING_TIME: Duration = Duration::from_secs(2);
/// Number of displaced connections that get [`LEAVING_TIME`], or a quarter of the limit if that is more. Further ones
/// are closed at once.
const LEAVING_MIN: usize = 64;
/// How long a request without a timeout of its own waits for its permit.
pub(crate) const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Connections {
    /// Locked only briefly.
    limit: Mutex<ConnectionLimit<Arc<Signal>>>,
    leaving: Semaphore,
    watches: FairSemaphore,
    meter: Arc<LoadMeter>,
    started: Instant,
}

/// A flag that is set once, and that tasks can wait for.
#[derive(Default)]
struct Signal {
    is_raised: AtomicBool,
    raised: Notify,
}

impl Signal {
    fn raise(&self) {
        self.is_raised.store(true, Ordering::SeqCst);
        self.raised.notify_waiters();
    }

    fn is_raised(&self) -> bool {
        self.is_raised.load(Ordering::SeqCst)
    }

    async fn wait(&self) {
        // `notified` must be created before the flag is read: a `raise` between the two steps would otherwise be missed.
        let raised = self.raised.notified();
        if !self.is_raised() {
            raised.await;
        }
    }
}

impl Connections {
    pub(crate) fn new(connections_max: usize, watches_max: usize, meter: Arc<LoadMeter>) -> Arc<Self> {
        Arc::new(Connections {
            limit: Mutex::new(ConnectionLimit::new(connections_max, STALLED_AFTER)),
            leaving: Semaphore::new((connections_max / 4).clamp(LEAVING_MIN, Semaphore::MAX_PERMITS)),
            watches: FairSemaphore::new(watches_max),
            meter,
            started: Instant::now(),
        })
    }

    /// Adds a new connection. If there is no room, an idle one is displaced.
    pub(crate) fn connected(self: &Arc<Self>, from: IpAddr) -> AcceptedConnection {
        let (displaced, open) = (Arc::<Signal>::default(), self.meter.count(Load::Connections));
        let (id, other) = self.limit().connected(from, displaced.clone(), self.now());
        self.displace(other);
        AcceptedConnection(Arc::new(Place { all: self.clone(), id, displaced, cut: Signal::default(), _open: open }))
    }

    fn displace(&self, connection: Option<Arc<Signal>>) {
        if let Some(displaced) = connection {
            displaced.raise();
            self.meter.record(Load::Displaced);
        }
    }

    fn refuse(&self) -> NoRoom {
        self.meter.record(Load::Refused);
        NoRoom
    }

    fn limit(&self) -> MutexGuard<'_, ConnectionLimit<Arc<Signal>>> {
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
    displaced: Arc<Signal>,
    cut: Signal,
    _open: Counted,
}

impl AcceptedConnection {
    /// Serves the connection with `serve`, until it ends, is cut, or has to make room for another one.
    pub(crate) async fn serve<T>(&self, serve: impl Future<Output = T>) -> Option<T> {
        let leave = async {
            self.0.displaced.wait().await;
            if let Ok(_permit) = self.0.all.leaving.try_acquire() {
                tokio::time::sleep(LEAVING_TIME).await;
            }
        };
        tokio::select! {
            ended = serve => Some(ended),
            () = self.0.cut.wait() => None,
            () = leave => None,
        }
    }

    /// Aborts the connection at once: [`AcceptedConnection::serve`] returns.
    #[cfg(feature = "http")]
    pub(super) fn cut(&self) {
        self.0.cut.raise();
    }

    pub(super) fn is_cut(&self) -> bool {
        self.0.cut.is_raised()
    }

    pub(super) fn is_displaced(&self) -> bool {
        self.0.displaced.is_raised()
    }

    /// Records that bytes of a request or response were transferred.
    pub(crate) fn progress(&self) {
        self.0.all.limit().progress(self.0.id, self.0.all.now());
    }

    /// Stops counting this connection, because it carries a watch. Further requests on the connection are refused.
    pub(super) fn release_place(&self) {
        self.0.all.limit().closed(self.0.id);
    }

    /// A request begins. It ends when the result is dropped.
    ///
    /// # Errors
    /// Too many other requests are in progress.
    pub(crate) fn request(&self) -> Result<RequestInProgress, NoRoom> {
        let Place { all, id, .. } = &*self.0;
        let begun = all.limit().request_begins(*id, all.now());
        all.displace(begun.map_err(|NoRoom| all.refuse())?);
        Ok(RequestInProgress { connection: self.clone(), _permit: None })
    }

    /// Waits until the server can work on the current request.
    ///
    /// # Errors
    /// No permit became free within `patience`, or the connection was displaced meanwhile.
    pub(crate) async fn permit(
        &self,
        semaphore: &FairSemaphore,
        owner: &Owner,
        patience: Duration,
    ) -> Result<Permit, NoRoom> {
        let Place { all, id, displaced, .. } = &*self.0;
        let permit = match semaphore.try_take(owner) {
            Some(permit) => permit,
            None => {
                let _waiting = all.meter.count(Load::Waiting);
                tokio::select! {
                    // Check for displacement first. A displaced connection closes soon, so work that began now might
                    // never get its response out.
                    biased;
                    () = displaced.wait() => return Err(all.refuse()),
                    permit = semaphore.take(owner) => permit,
                    () = tokio::time::sleep(patience) => return Err(all.refuse()),
                }
            }
        };
        all.limit().awaits_server(*id);
        Ok(permit)
    }

    /// Begins a request that needs its permit for the whole transfer, as at a gateway.
    ///
    /// # Errors
    /// As [`AcceptedConnection::request`] and [`AcceptedConnection::permit`].
    #[cfg(all(feature = "ring", feature = "http"))]
    pub(crate) async fn transfer(&self, semaphore: &FairSemaphore, owner: &Owner) -> Result<RequestInProgress, NoRoom> {
        let mut request = self.request()?;
        request._permit = Some(self.permit(semaphore, owner, PERMIT_TIMEOUT).await?);
        // The wait for the permit was not the client's fault. From here on, a pause counts as a stall again.
        self.progress();
        Ok(request)
    }

    /// Takes a place for a watch.
    ///
    /// # Errors
    /// Too many watches are open, in all or of this owner.
    pub(crate) fn watch(&self, owner: &Owner) -> Result<OpenWatch, NoRoom> {
        let all = &self.0.all;
        let permit = all.watches.try_take(owner).ok_or_else(|| all.refuse())?;
        Ok(OpenWatch { _permit: permit, _open: all.meter.count(Load::Watches) })
    }
}

/// The place of a watch.
pub(crate) struct OpenWatch {
    _permit: Permit,
    _open: Counted,
}

/// Keeps `value` until the last byte of `body` has been handed to the connection, or the connection has ended.
pub(crate) fn keep_until_sent<B: Body, T>(value: T, body: B) -> impl Body<Data = B::Data, Error = B::Error> {
    body.map_err(move |error| {
        let _kept = &value;
        error
    })
}

impl Drop for Place {
    fn drop(&mut self) {
        self.all.limit().closed(self.id);
    }
}

/// A request that is being received, processed or answered.
pub(crate) struct RequestInProgress {
    connection: AcceptedConnection,
    _permit: Option<Permit>,
}

impl RequestInProgress {
    /// Ends the request when the last byte of its answer has been handed to the connection.
    pub(crate) fn until_sent<B: Body>(self, answer: B) -> impl Body<Data = B::Data, Error = B::Error> {
        keep_until_sent(self, answer)
    }
}

impl Drop for RequestInProgress {
    fn drop(&mut self) {
        let Place { all, id, .. } = &*self.connection.0;
        all.limit().request_ends(*id, all.now());
    }
}
