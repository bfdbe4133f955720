//! The connection loop: accepts connections within their limit, and hands them to a front.

use super::connections::{AcceptedConnection, Connections};
use super::limits::{HttpLimits, connections_by_default};
use super::meter::LoadMeter;
use super::socket::{Socket, linger, send};
use super::thread::Spread;
use crate::base::time::Time;
use crate::runtime::transport::TransportClock;
use crate::web::tls::{Acceptor, FIRST_BYTE, ServerCertificate};
use serde_json::json;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How long connections have to end when the thread is stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum unsent bytes in the system's buffer. The limit is low because the server can no longer cut off a response
/// once its last bytes are in that buffer.
#[cfg(target_os = "linux")]
const NOT_SENT_BYTES_MAX: u32 = 256 << 10;

/// How a port accepts connections.
pub(crate) struct PortRules {
    /// Open connections, including those in their handshake.
    pub(crate) connections_max: usize,
    /// Open streams of events.
    pub(crate) watches_max: usize,
    pub(crate) meter: Arc<LoadMeter>,
    /// With a certificate, the port accepts only TLS.
    pub(crate) certificate: Option<ServerCertificate>,
    /// Time from the connection to the end of its handshake.
    pub(crate) handshake_timeout: Duration,
    /// The most threads that serve connections.
    pub(crate) threads_max: usize,
}

impl PortRules {
    pub(crate) fn new(limits: &HttpLimits, certificate: Option<ServerCertificate>) -> Self {
        PortRules {
            connections_max: limits.connections,
            watches_max: limits.watches,
            meter: Arc::default(),
            certificate,
            handshake_timeout: limits.head_timeout,
            threads_max: 1,
        }
    }

    /// Returns the rules for a port that has only a page. It allows as many event streams as connections.
    pub(crate) fn of_page(connections: Option<usize>, certificate: Option<ServerCertificate>) -> Self {
        // The REST API may need the other half of the sockets.
        let connections = connections.unwrap_or_else(|| connections_by_default() / 2);
        PortRules::new(&HttpLimits { connections, watches: connections, ..HttpLimits::default() }, certificate)
    }
}

/// The protocol that answers on a port: the REST API, the pages, or the ring's gateway.
pub(crate) trait Front: Send + Sync + 'static {
    /// Decides whether a new connection gets a place. To refuse, a front may write a short reply without waiting.
    fn admits(&self, _from: SocketAddr, _stream: &TcpStream) -> bool {
        true
    }

    /// Returns the reply to a client that begins with the bytes `_first` on a port that needs TLS.
    fn refusal_without_tls(&self, _first: &[u8]) -> String {
        http_refusal()
    }

    /// Serves all requests of one connection. The future is dropped soon after another connection needs the place.
    fn serve(self: Arc<Self>, socket: Socket, client: Client) -> impl Future<Output = io::Result<()>> + Send;
}

/// The other side of a connection.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    pub(crate) is_tls: bool,
    pub(crate) connection: AcceptedConnection,
    /// Changes when the server stops.
    pub(crate) stopping: watch::Receiver<bool>,
}

/// Serves connections until `stopping` changes.
pub(crate) async fn serve(
    listener: TcpListener,
    mut stopping: watch::Receiver<bool>,
    rules: PortRules,
    front: Arc<impl Front>,
) {
    let mut spread = Spread::new(rules.threads_max);
    let (connections, mut tasks) =
        (Connections::new(rules.connections_max, rules.watches_max, rules.meter), JoinSet::new());
    let acceptor = rules.certificate.map(Acceptor::start);
    let (pauses, mut pause_count) = (Arc::new(Pauses::new()), 0);
    loop {
        let accepting = tokio::time::timeout(CHECK_INTERVAL, accept(&listener, &mut stopping));
        let Some(accepted) = accepting.await.transpose() else { break };
        if pauses.count() != pause_count {
            pause_count = pauses.count();
            tasks.abort_all();
            // The kernel has queued connections during the pause. Their requests are as old, so they are closed too.
            while socket2::SockRef::from(&listener).accept().is_ok() {}
            continue;
        }
        let Ok((stream, from)) = accepted else { continue };
        while tasks.try_join_next().is_some() {} // remove finished tasks
        if !front.admits(from, &stream) {
            continue;
        }
        let connection = connections.connected(from.ip());
        let _ = stream.set_nodelay(true); // a failure only delays responses
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(NOT_SENT_BYTES_MAX);
        let client = Client {
            address: from,
            is_tls: acceptor.is_some(),
            connection: connection.clone(),
            stopping: stopping.clone(),
        };
        // The socket must leave this thread's runtime before it can enter another.
        let serve = open(stream.into_std(), client, acceptor.clone(), rules.handshake_timeout, front.clone());
        let pauses = pauses.clone();
        let task = async move {
            // After a pause of the process, this task may run before the accept loop aborts it. So it checks for a
            // pause itself.
            match connection.serve(pauses.until_next(pause_count, serve)).await {
                Some(Ok(())) => {}
                Some(Err(error)) => log::debug!(target: "nodewright::http", "the connection of {from} broke: {error}"),
                None => log::debug!(target: "nodewright::http", "the connection of {from} lost its place or its key"),
            }
        };
        tasks.spawn_on(task, &spread.choose(tasks.len()));
    }
    drop(listener);
    drain(tasks).await;
}

/// Hands a connection to the front, after the handshake if the port has TLS. Until its first request the connection
/// counts as idle, so stalled handshakes only displace each other.
async fn open(
    stream: io::Result<std::net::TcpStream>,
    mut client: Client,
    acceptor: Option<Acceptor>,
    handshake_timeout: Duration,
    front: Arc<impl Front>,
) -> io::Result<()> {
    let stream = TcpStream::from_std(stream?)?;
    let Some(acceptor) = acceptor else { return front.serve(Box::new(stream), client).await };
    let securing = secure(stream, &acceptor, |first| front.refusal_without_tls(first));
    let socket = tokio::select! {
        secured = tokio::time::timeout(handshake_timeout, securing) => secured??,
        _ = client.stopping.changed() => return Ok(()),
    };
    front.serve(socket, client).await
}

/// The next connection; `None` once the thread is to stop.
async fn accept(listener: &TcpListener, stopping: &mut watch::Receiver<bool>) -> Option<(TcpStream, SocketAddr)> {
    loop {
        let accepted = tokio::select! {
            _ = stopping.changed() => return None,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(accepted) => return Some(accepted),
            Err(error) => {
                // The process may be out of file descriptors. Wait for other connections to close.
                log::warn!(target: "nodewright::http", "cannot accept a connection: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Waits until all connections have ended. Closes the remaining connections after two seconds.
async fn drain(mut connections: JoinSet<()>) {
    let ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_TIMEOUT, ended).await.is_err() {
        log::debug!(target: "nodewright::http", "connections that did not end in time are cut");
    }
}

/// A longer time between two calls of [`Pauses::count`] is a pause. This must stay below the minute that the lifetime of
/// an idempotency key allows for a request in transit.
const GAP_MAX: Duration = Duration::from_secs(30);
/// A server without work calls [`Pauses::count`] this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Detects that the process has stalled for long, as in a paused container or on a suspended machine.
///
/// Requests wait in the sockets meanwhile, and their timeouts begin only when they are read. The retry of a write could
/// thus be read after its idempotency key has expired, and be applied twice. So such a pause closes all connections.
struct Pauses {
    /// Unlike `Instant`, this clock counts the time in suspend.
    clock: TransportClock,
    /// The time of the last check, and the number of pauses until then.
    seen: Mutex<(Time, u64)>,
}

impl Pauses {
    fn new() -> Self {
        Pauses { clock: TransportClock::start(), seen: Mutex::default() }
    }

    /// Returns the number of pauses so far.
    fn count(&self) -> u64 {
        let (mut seen, now) = (self.seen.lock().unwrap_or_else(PoisonError::into_inner), self.clock.now());
        *seen = (now, seen.1 + u64::from(now.since(seen.0) > GAP_MAX));
        seen.1
    }

    /// Runs `serve` while the number of pauses is `count`.
    async fn until_next(&self, count: u64, serve: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let mut serve = std::pin::pin!(serve);
        poll_fn(|cx| match self.count() == count {
            true => serve.as_mut().poll(cx),
            false => Poll::Ready(Err(io::Error::other("the server was paused"))),
        })
        .await
    }
}

/// Number of bytes that are peeked from a new connection on a TLS port. If they are not TLS, the front chooses its
/// refusal by them.
const PEEK_BYTES: usize = 1024;

/// Makes the TLS handshake. A client without TLS gets the reply that `refusal` makes from its first bytes; its request
/// never reaches a front. The caller limits the time.
async fn secure(stream: TcpStream, acceptor: &Acceptor, refusal: impl FnOnce(&[u8]) -> String) -> io::Result<Socket> {
    let mut first = vec![0; PEEK_BYTES];
    let length = stream.peek(&mut first).await?;
    if length == 0 || first[0] == FIRST_BYTE {
        return Ok(Box::new(acceptor.accept(stream).await?));
    }
    let mut socket: Socket = Box::new(stream);
    send(&mut socket, refusal(&first[..length]).as_bytes()).await?;
    linger(&mut socket).await;
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"))
}

/// Returns the response to plain HTTP. The body has the keys that the clients of all fronts read.
pub(crate) fn http_refusal() -> String {
    let body = json!({
        "code": "tls",
        "message": "this port needs TLS, and the request came without it",
        "state": "not_done",
        "hint": "write https:// before the address",
    });
    let body = format!("{body}\n");
    let headers = format!("content-type: application/json\r\ncontent-length: {}\r\nconnection: close", body.len());
    format!("HTTP/1.1 400 Bad Request\r\n{headers}\r\n\r\n{body}")
}
