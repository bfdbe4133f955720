//! Streams for connections that use a client protocol on the node's port, and for a component's own connections to
//! servers. Each has a reader and a writer thread.
//!
//! A connection ends cleanly only after the component's `Finish`. In every other
//! case the client gets a reset, also if this process is killed: the socket option
//! `SO_LINGER` with a time of 0 makes the system send it. So a client never mistakes
//! a partial file for a complete one.

use super::super::active_incarnation::ActiveIncarnation;
use super::super::counters::count;
use super::{StreamEnd, StreamKey, StreamMap};
use crate::base::connection_limit::ConnectionId;
use crate::base::id::Kind;
use crate::component::{StreamInput, StreamOp};
use crate::runtime::transport::{ClientConnection, PlainBytes, send_at_once};
use bytes::{Buf, Bytes};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// Connections of clients to all components. Components have lower limits and know which clients are idle. This limit
/// matters when clients connect faster than a component closes idle connections.
pub(super) const CLIENTS_MAX: usize = 512;
/// Maximum bytes that a component may write before the socket has accepted them.
const WRITABLE_BYTES: u64 = 256 << 10;
/// After this time a blocked write checks whether the stream was reset.
const WRITE_TIMEOUT: Duration = Duration::from_millis(250);
/// Time limit for each address of an outgoing connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of one read, in bytes. Also limited by the granted credit.
const READ_BYTES: u64 = 256 << 10;
/// A read of fewer bytes is copied out of its buffer, and a write of fewer bytes needs no other thread.
const SHORT_BYTES: usize = 16 << 10;
/// Bytes that are encrypted and written at once.
const SEALED_BYTES: usize = 64 << 10;

pub(super) struct ClientEnd {
    /// The connection's id in the limit for all clients.
    pub(super) id: ConnectionId,
    connection: Arc<ClientConnection>,
    credit: Arc<Credit>,
    /// Bounded by `writable`; dropped when the component has finished.
    writer: Option<flume::Sender<Bytes>>,
    writable: u64,
    finished_here: bool,
    finished_there: bool,
    /// Everything up to the component's `Finish` was written.
    written: bool,
}

impl ClientEnd {
    /// Writes a short reply without waiting, if the writer thread has nothing to write before it. Returns how many bytes
    /// the socket has taken. The writer thread gets the rest, and reports any error.
    fn send_at_once(&self, bytes: &[u8]) -> usize {
        if bytes.len() >= SHORT_BYTES || self.writable < WRITABLE_BYTES || self.connection.session.is_some() {
            return 0;
        }
        send_at_once(&self.connection.socket, bytes).unwrap_or(0)
    }

    /// Resets the connection: the client learns that the data is not complete. The reset is sent when both threads have
    /// ended, which takes at most [`WRITE_TIMEOUT`].
    fn reset(self) {
        self.credit.reset();
        // Shutting down the write direction would signal a clean end of the data.
        let _ = self.connection.socket.shutdown(Shutdown::Read);
    }

    /// Ends the connection and both threads: cleanly if the component has finished and everything was written, otherwise
    /// with a reset.
    pub(super) fn close(self) {
        if !self.written {
            return self.reset();
        }
        // The client may have closed it already.
        let _ = self.connection.socket.shutdown(Shutdown::Both);
        self.credit.close();
    }
}

/// Read credit. The component grants bytes, and the reader thread waits for them.
#[derive(Default)]
struct Credit {
    /// Granted bytes, and whether the stream has ended. The mutex is needed for the condition variable.
    granted: Mutex<(u64, bool)>,
    more: Condvar,
    /// If set, the writer ends without a clean shutdown.
    reset: AtomicBool,
}

impl Credit {
    fn grant(&self, bytes: u64) {
        let mut granted = self.granted.lock().unwrap_or_else(PoisonError::into_inner);
        granted.0 = granted.0.saturating_add(bytes);
        self.more.notify_one();
    }

    fn reset(&self) {
        self.reset.store(true, Ordering::Release);
        self.close();
    }

    fn close(&self) {
        self.granted.lock().unwrap_or_else(PoisonError::into_inner).1 = true;
        self.more.notify_one();
    }

    /// Waits for credit. Returns `None` when the stream has ended.
    fn wait(&self) -> Option<u64> {
        let granted = self.granted.lock().unwrap_or_else(PoisonError::into_inner);
        let granted = self.more.wait_while(granted, |(bytes, over)| *bytes == 0 && !*over);
        let granted = granted.unwrap_or_else(PoisonError::into_inner);
        (!granted.1).then_some(granted.0)
    }

    fn take(&self, bytes: u64) {
        self.granted.lock().unwrap_or_else(PoisonError::into_inner).0 -= bytes;
    }
}

impl ActiveIncarnation {
    /// Opens a stream for a connection that uses a client protocol of `component`. The bytes in `first` were
    /// already read. The stream's name is the client's address.
    pub(in crate::runtime) fn dialect(&self, component: Kind, connection: ClientConnection, first: Vec<u8>) {
        let Some(me) = self.index(component) else { return count(&self.counts().unknown_kind) };
        let mut table = self.streams.table();
        let key = table.name(me);
        if table.closed || self.adopt(&mut table, key, connection, first).is_err() {
            count(&self.counts().clients_refused);
        }
    }

    /// Connects to a server. Nobody joins the connecting thread, because a name lookup cannot be interrupted.
    pub(super) fn connect(&self, table: &mut StreamMap, key: StreamKey, address: String) {
        table.ends.insert(key, StreamEnd::Connecting);
        let live = self.weak();
        let spawned = self.client_thread(move || {
            let connection = connect_to(&address);
            let Some(live) = live.upgrade() else { return };
            let mut table = live.streams.table();
            if table.ends.contains_key(&key)
                && let Err(error) = connection.and_then(|socket| {
                    live.adopt(&mut table, key, ClientConnection { socket, session: None }, Vec::new())
                })
            {
                live.cut_stream(&mut table, key, &format!("{address}: {error}"));
            }
        });
        if let Err(error) = spawned {
            self.cut_stream(table, key, &error.to_string());
        }
    }

    /// Makes an established connection the stream `key`.
    fn adopt(
        &self,
        table: &mut StreamMap,
        key: StreamKey,
        connection: ClientConnection,
        first: Vec<u8>,
    ) -> io::Result<()> {
        let address = connection.socket.peer_addr()?;
        let (id, closed) = table.clients.connected(address.ip(), key, self.now());
        if let Some(idle) = closed {
            self.cut_stream(table, idle, "the client was idle, and another one needs its place");
        }
        let end = self.serve(key, id, connection, first).inspect_err(|error| {
            table.clients.closed(id);
            log::warn!(target: "nodewright::runtime", "cannot serve the connection with {address}: {error}");
        })?;
        table.ends.insert(key, StreamEnd::Client(end));
        self.stream_input(key, StreamInput::Opened { peer: None, name: address.to_string() });
        self.stream_input(key, StreamInput::Writable(WRITABLE_BYTES));
        Ok(())
    }

    /// Starts a client's threads. They can report nothing until the caller unlocks the stream table.
    fn serve(
        &self,
        key: StreamKey,
        id: ConnectionId,
        connection: ClientConnection,
        first: Vec<u8>,
    ) -> io::Result<ClientEnd> {
        connection.socket.set_nonblocking(false)?;
        connection.socket.set_read_timeout(None)?;
        connection.socket.set_write_timeout(Some(WRITE_TIMEOUT))?;
        socket2::SockRef::from(&connection.socket).set_linger(Some(Duration::ZERO))?;
        connection.socket.set_nodelay(true)?;
        let connection = Arc::new(connection);
        let credit = Arc::new(Credit::default());
        let (writer, written) = flume::unbounded();
        let reading = {
            let (live, connection, credit) = (self.weak(), connection.clone(), credit.clone());
            self.client_thread(move || read_loop(&live, key, &connection, &credit, Bytes::from(first)))?
        };
        let writing = {
            let (live, connection, credit) = (self.weak(), connection.clone(), credit.clone());
            self.client_thread(move || write_loop(&live, key, &connection, &credit, &written))
        };
        let end = ClientEnd {
            id,
            connection,
            credit,
            writer: Some(writer),
            writable: WRITABLE_BYTES,
            finished_here: false,
            finished_there: false,
            written: false,
        };
        let mut thread_group = self.streams.thread_group.lock().unwrap_or_else(PoisonError::into_inner);
        thread_group.retain(|thread| !thread.is_finished());
        thread_group.push(reading);
        match writing {
            Ok(writing) => thread_group.push(writing),
            Err(error) => {
                end.close();
                return Err(error);
            }
        }
        Ok(end)
    }

    fn client_thread(&self, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
        Builder::new().name(format!("nw-{}-client", self.node.options.name)).spawn(run)
    }

    pub(super) fn client_op(&self, table: &mut StreamMap, key: StreamKey, op: StreamOp) {
        let Some(StreamEnd::Client(end)) = table.ends.get_mut(&key) else { return };
        match op {
            StreamOp::Write(bytes) if end.finished_here || bytes.len() as u64 > end.writable => {
                self.cut_stream(table, key, "the component wrote more than its write credit");
            }
            StreamOp::Write(mut bytes) => {
                let sent = end.send_at_once(&bytes);
                bytes.advance(sent);
                end.writable -= bytes.len() as u64;
                if let Some(writer) = end.writer.as_ref().filter(|_| !bytes.is_empty()) {
                    // If the writer has ended, it has reset the stream or is about to.
                    let _ = writer.send(bytes);
                }
                if sent > 0 {
                    self.stream_input(key, StreamInput::Writable(sent as u64));
                }
            }
            StreamOp::Grant(bytes) => end.credit.grant(bytes),
            StreamOp::Finish => {
                end.finished_here = true;
                end.writer = None;
            }
            StreamOp::Reset(_) => {
                if let Some(StreamEnd::Client(end)) = table.remove(key) {
                    end.reset();
                }
            }
            StreamOp::OpenPeer { .. } | StreamOp::OpenFile { .. } | StreamOp::Connect { .. } => {}
        }
    }

    /// One direction of a client's stream has ended.
    fn client_finished(&self, key: StreamKey, there: bool) {
        let mut table = self.streams.table();
        let Some(StreamEnd::Client(end)) = table.ends.get_mut(&key) else { return };
        if there {
            end.finished_there = true;
            self.stream_input(key, StreamInput::Finished);
        } else {
            end.written = true;
        }
        if end.finished_there && end.written {
            table.remove(key);
        }
    }

    fn client_input(&self, key: StreamKey, input: StreamInput) -> bool {
        let mut table = self.streams.table();
        let StreamMap { ends, clients, .. } = &mut *table;
        let Some(StreamEnd::Client(end)) = ends.get_mut(&key) else { return false };
        clients.progress(end.id, self.now());
        if let StreamInput::Writable(bytes) = input {
            end.writable += bytes;
        }
        self.stream_input(key, input);
        true
    }

    fn client_cut(&self, key: StreamKey, error: &io::Error) {
        self.cut_stream(&mut self.streams.table(), key, &error.to_string());
    }
}

/// Connects to the first address of `host:port` that answers.
fn connect_to(address: &str) -> io::Result<TcpStream> {
    let mut connection = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in address.to_socket_addrs()? {
        connection = connection.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    connection
}

/// Reads from the client, up to the granted credit.
fn read_loop(
    live: &Weak<ActiveIncarnation>,
    key: StreamKey,
    connection: &ClientConnection,
    credit: &Credit,
    mut first: Bytes,
) {
    // Only an accepted connection comes with first bytes.
    let (socket, is_accepted) = (&connection.socket, !first.is_empty());
    let mut connection = PlainBytes(socket, connection.session.as_deref());
    let mut buffer = Vec::new();
    while let Some(granted) = credit.wait() {
        let wanted = granted.min(READ_BYTES) as usize;
        let chunk = if first.is_empty() {
            if buffer.len() < wanted {
                buffer = vec![0; wanted];
            }
            connection.read(&mut buffer[..wanted]).map(|got| match got < SHORT_BYTES {
                true => Bytes::copy_from_slice(&buffer[..got]),
                false => Bytes::from(std::mem::take(&mut buffer)).slice(..got),
            })
        } else {
            Ok(first.split_to(wanted.min(first.len())))
        };
        let Some(live) = live.upgrade() else { return };
        // The system delivers the bytes before a reset at any later time. Their client has gone.
        if is_accepted && let Ok(Some(error)) = socket.take_error() {
            return live.client_cut(key, &error);
        }
        match chunk {
            Ok(chunk) if chunk.is_empty() => return live.client_finished(key, true),
            Ok(chunk) => {
                credit.take(chunk.len() as u64);
                if !live.client_input(key, StreamInput::Chunk(chunk)) {
                    return;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return live.client_cut(key, &error),
        }
    }
}

/// Writes the component's bytes. The component learns of each part that the socket accepts, so that it does not take
/// a slow client for one that has stopped reading.
fn write_plain(
    live: &Weak<ActiveIncarnation>,
    key: StreamKey,
    connection: &ClientConnection,
    bytes: &[u8],
    credit: &Credit,
) -> io::Result<()> {
    let accepted = |count: usize| {
        let live = live.upgrade().ok_or(io::ErrorKind::BrokenPipe)?;
        live.client_input(key, StreamInput::Writable(count as u64));
        Ok(())
    };
    let Some(session) = &connection.session else { return write_all(&connection.socket, bytes, credit, accepted) };
    bytes.chunks(SEALED_BYTES).try_for_each(|part| {
        write_all(&connection.socket, &session.seal(part), credit, |_| Ok(()))?;
        accepted(part.len())
    })
}

/// Writes all bytes, unless the stream is reset while the client does not read.
fn write_all(
    mut socket: &TcpStream,
    mut bytes: &[u8],
    credit: &Credit,
    accepted: impl Fn(usize) -> io::Result<()>,
) -> io::Result<()> {
    while !bytes.is_empty() {
        match socket.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                bytes = &bytes[written..];
                accepted(written)?;
            }
            Err(error) => match error.kind() {
                io::ErrorKind::Interrupted => {}
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut if !credit.reset.load(Ordering::Acquire) => {}
                _ => return Err(error),
            },
        }
    }
    Ok(())
}

/// Writes the component's data to the client, and returns write credit for the written bytes.
fn write_loop(
    live: &Weak<ActiveIncarnation>,
    key: StreamKey,
    connection: &ClientConnection,
    credit: &Credit,
    written: &flume::Receiver<Bytes>,
) {
    for bytes in written {
        if let Err(error) = write_plain(live, key, connection, &bytes, credit) {
            return live.upgrade().iter().for_each(|live| live.client_cut(key, &error));
        }
    }
    if credit.reset.load(Ordering::Acquire) {
        return; // dropping the connection sends the reset
    }
    let end = connection.session.as_ref().map(|session| session.finish()).unwrap_or_default();
    if let Err(error) = write_all(&connection.socket, &end, credit, |_| Ok(())) {
        return live.upgrade().iter().for_each(|live| live.client_cut(key, &error));
    }
    // The component has finished. From here on the system delivers the rest, whatever happens to this process.
    let _ = socket2::SockRef::from(&connection.socket).set_linger(None);
    let _ = connection.socket.shutdown(Shutdown::Write);
    if let Some(live) = live.upgrade() {
        live.client_finished(key, false);
    }
}
