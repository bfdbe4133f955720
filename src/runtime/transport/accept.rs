//! Accepts connections on the node's single port and performs handshakes. The first bytes distinguish links from
//! client protocols.
//!
//! Every connection has its own thread during the handshake. [`ConnectionLimit`] bounds their number: if too many
//! clients connect, those that send nothing are closed first. So a flood of silent connections does not disturb the
//! handshakes of nodes, also if those are far away.

use super::admission::ConnectionOrigin;
use super::client_cipher::{ClientConnection, ClientSession, PlainBytes};
use super::clock::TransportClock;
use super::dial::remember_joiner;
use super::dial::{configure, configure_link};
use super::handshake::{self, HandshakeFailure, MAGIC};
use super::hello::HandshakeHello;
use super::peer::lock;
use super::planted::Mutant;
use super::state::TransportState;
use crate::base::connection_limit::{ConnectionId, ConnectionLimit};
use crate::base::id::Kind;
use std::io::{self, Read};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// How long to wait when the system has no descriptor left.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(50);
/// A handshake without progress for this long may be closed to make room for a new connection.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// The handshake's deadline under a planted bug.
const FOREVER: Duration = Duration::from_secs(3600);

/// Accepts until the links stop.
pub(super) fn accept_loop(shared: &Arc<TransportState>, listener: &TcpListener) {
    let unbounded = shared.planted.is(Mutant::HalfOpenUnbounded);
    let half_open = Arc::new(HalfOpen::new(if unbounded { usize::MAX } else { shared.limits.half_open_max }));
    loop {
        let accepted = listener.accept();
        if shared.thread_group.stopped() {
            return half_open.close();
        }
        let (stream, remote) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                log::warn!(target: "nodewright::link", "cannot accept: {error}");
                shared.thread_group.pause(EXHAUSTED_PAUSE);
                continue;
            }
        };
        let stream = Arc::new(stream);
        let (id, replaced) = half_open.connected(&stream, remote);
        if replaced {
            shared.counters.refused("pushed out half-open");
        }
        let others = half_open.clone();
        let serve_connection =
            move |shared: &Arc<TransportState>| serve_connection(shared, stream, remote, &others, id);
        if let Err(error) = shared.thread_group.spawn(shared, "nw-accept", serve_connection) {
            half_open.leave(id);
            log::warn!(target: "nodewright::link", "{remote} not served: {error}");
        }
    }
}

/// The protocol that a connection uses.
enum ConnectionKind {
    Link,
    Dialect(Kind),
    Unknown,
}

/// Detects the connection's protocol and serves the connection.
fn serve_connection(
    shared: &Arc<TransportState>,
    stream: Arc<TcpStream>,
    remote: SocketAddr,
    half_open: &HalfOpen,
    id: ConnectionId,
) {
    let forever = shared.planted.is(Mutant::DeadlineNotKept);
    let deadline = Instant::now() + if forever { FOREVER } else { shared.limits.handshake_timeout };
    let (mut first, mut session) = (Vec::new(), None);
    let sniffed = configure(&stream, shared)
        .and_then(|()| {
            session = encrypt(shared, &stream, deadline)?;
            sniff(PlainBytes(&stream, session.as_deref()), deadline, &shared.dialects, &mut first)
        })
        .unwrap_or(ConnectionKind::Unknown);
    let (mut judged, mut is_foreign) = (None, false);
    let agreed = match sniffed {
        ConnectionKind::Link if session.is_none() => {
            let judge = |hello: HandshakeHello, key| {
                (judged, is_foreign) = (Some(hello.incarnation), shared.is_foreign(&hello));
                shared.admit(&hello, key, ConnectionOrigin::Accepted, remote)
            };
            let members = || lock(&shared.registry).members(&shared.last_addresses);
            configure_link(&stream, shared)
                .map_err(HandshakeFailure::Io)
                .and_then(|()| handshake::accept(&stream, &first, &shared.secrets.valid(), deadline))
                .and_then(|dialler| half_open.proven(id).map(|()| dialler))
                .and_then(|dialler| dialler.answer(&shared.hello(), judge, members))
        }
        ConnectionKind::Dialect(component) => {
            half_open.leave(id);
            if let Some(stream) = Arc::into_inner(stream)
                && stream.set_read_timeout(None).is_ok()
            {
                let connection = ClientConnection { socket: stream, session };
                shared.sink.dialect(component, connection, first);
            }
            return;
        }
        ConnectionKind::Link | ConnectionKind::Unknown => {
            half_open.leave(id);
            shared.counters.refused(if first.is_empty() { "silent connection" } else { "unknown first bytes" });
            return;
        }
    };
    half_open.leave(id);
    let attached = match agreed {
        Ok(agreed) => Arc::into_inner(stream).and_then(|stream| shared.attach(stream, agreed)),
        Err(failure) => {
            if let HandshakeFailure::Io(_) = failure {
                shared.counters.refused("broken-off handshake");
            }
            shared.failed(&failure.between(is_foreign), &remote, false);
            None
        }
    };
    match attached {
        Some((peer, reading)) => {
            let incarnation = reading.incarnation;
            remember_joiner(shared, incarnation.node);
            reading.run(shared, &peer);
            shared.ended_reading(incarnation);
        }
        None => drop(judged.inspect(|incarnation| shared.abandoned(*incarnation))),
    }
}

/// Begins an encrypted session, if the node offers one and the first byte asks for it.
fn encrypt(
    shared: &TransportState,
    stream: &TcpStream,
    deadline: Instant,
) -> io::Result<Option<Box<dyn ClientSession>>> {
    let Some(cipher) = &shared.client_cipher else { return Ok(None) };
    let mut first = [0];
    stream.set_read_timeout(Some(shared.limits.handshake_timeout))?;
    let is_asked = stream.peek(&mut first)? == 1 && cipher.is_asked_by(first[0]);
    is_asked.then(|| cipher.accept(stream, deadline)).transpose()
}

/// Reads byte by byte until the protocol is known. The remaining bytes stay in the socket for the protocol's handler.
fn sniff(
    mut stream: PlainBytes<'_>,
    deadline: Instant,
    dialects: &[(&'static [u8], Kind)],
    first: &mut Vec<u8>,
) -> io::Result<ConnectionKind> {
    loop {
        if first.as_slice() == MAGIC {
            return Ok(ConnectionKind::Link);
        }
        let said = dialects.iter().filter(|(prefix, _)| !prefix.is_empty());
        if let Some((_, component)) = said.clone().find(|(prefix, _)| *prefix == first.as_slice()) {
            return Ok(ConnectionKind::Dialect(*component));
        }
        if !MAGIC.starts_with(first) && !said.clone().any(|(prefix, _)| prefix.starts_with(first)) {
            let other = dialects.iter().find(|(prefix, _)| prefix.is_empty());
            return Ok(other.map_or(ConnectionKind::Unknown, |(_, component)| ConnectionKind::Dialect(*component)));
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        stream.0.set_read_timeout(Some(left))?;
        let mut byte = [0];
        match stream.read(&mut byte) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => first.push(byte[0]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Connections in a handshake. Locked because the accepting thread closes connections that other threads read.
struct HalfOpen {
    limit: Mutex<ConnectionLimit<Weak<TcpStream>>>,
    clock: TransportClock,
}

impl HalfOpen {
    fn new(connections_max: usize) -> Self {
        HalfOpen {
            limit: Mutex::new(ConnectionLimit::new(connections_max, STALLED_AFTER)),
            clock: TransportClock::start(),
        }
    }

    /// Adds a connection. Also returns whether an older connection was closed to make room.
    fn connected(&self, stream: &Arc<TcpStream>, remote: SocketAddr) -> (ConnectionId, bool) {
        let (id, closed) = lock(&self.limit).connected(remote.ip(), Arc::downgrade(stream), self.clock.now());
        (id, closed.inspect(end).is_some())
    }

    /// Records that the other side knows the cluster secret. Silent connections can no longer displace it.
    fn proven(&self, id: ConnectionId) -> Result<(), HandshakeFailure> {
        let closed = lock(&self.limit).request_begins(id, self.clock.now());
        closed.map_err(|full| HandshakeFailure::Io(io::Error::other(full)))?.inspect(end);
        Ok(())
    }

    fn leave(&self, id: ConnectionId) {
        lock(&self.limit).closed(id);
    }

    fn close(&self) {
        lock(&self.limit).handles().for_each(end);
    }
}

/// Shuts a connection down, which makes its thread end.
fn end(stream: &Weak<TcpStream>) {
    if let Some(stream) = stream.upgrade() {
        // it may be closed already
        let _ = stream.shutdown(Shutdown::Both);
    }
}
