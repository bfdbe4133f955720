//! Streams transfer bulk data between components and files, peers or clients.
//!
//! ```text
//!   component          table of ends            other side
//!   OpenFile/OpenPeer -> end                     file, peer's same component
//!   Grant(n) ----------> granted += n ---------> may send n more
//!   <------------ Chunk  granted -= len <------- bytes
//!   <--------- Writable  writable += n <-------- Grant(n)
//!   Write(bytes) ------> writable -= len ------> bytes
//! ```
//!
//! **Bound.** A stream reads, sends and stores at most the credit that its consumer granted. The number of streams
//! opened by peers is limited, and further streams are reset immediately. Client connections are limited too:
//! at the limit, a new connection replaces an idle connection.
//!
//! **Guarantee.** The bytes of a stream arrive completely, in order and exactly once, or the stream ends with
//! `Reset`. After a reset, the amount of data that the other side received is unknown.
//!
//! Files are read on a thread of their own, so that no sync waits for a long read.
//!
//! # Peers
//!
//! Streams between components of the same kind on two nodes. Uses the links' bulk lane.
//!
//! ```text
//!   opener                         other side
//!     Open(name) ----------------->  Opened | Reset
//!     <------------------- Accepted
//!     <------------------- Grant(n)
//!     Chunk + bytes -------------->
//!     Finish --------------------->  both ways; ends when both have finished
//!     Reset(why) <---------------->  at any time
//! ```
//!
//! # Clients
//!
//! Streams for connections that use a client protocol on the node's port, and for a component's own connections to
//! servers. Each has a reader and a writer thread.
//!
//! A connection ends cleanly only after the component's `Finish`. In every other
//! case the client gets a reset, also if this process is killed: the socket option
//! `SO_LINGER` with a time of 0 makes the system send it. So a client never mistakes
//! a partial file for a complete one.

use super::counters::count;
use super::disk;
use super::outbox::tag;
use super::pool::Pool;
use super::router::Router;
use crate::base::codec::{self, Items};
use crate::base::connection_limit::{ConnectionId, ConnectionLimit};
use crate::base::id::{Incarnation, Kind};
use crate::component::{ErasedInput, Lane, StreamId, StreamInput, StreamOp, To};
use crate::runtime::transport::{ClientConnection, PlainBytes, send_at_once};
use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// Maximum size of one chunk that is read or sent, in bytes.
const CHUNK_BYTES: usize = 1 << 20;
/// The wire kind of streams.
pub(super) const STREAM: Kind = Kind::of("stream");
/// Maximum number of streams opened by peers. Further streams are reset.
const INCOMING_MAX: usize = 1024;
/// Longest name of a stream that a peer opens.
const NAME_BYTES_MAX: usize = 4096;
/// Connections of clients to all components. Components have lower limits and know which clients are idle. This limit
/// matters when clients connect faster than a component closes idle connections.
const CLIENTS_MAX: usize = 512;
/// Maximum bytes that a component may write before the socket has accepted them.
const WRITABLE_BYTES: u64 = 256 << 10;
/// After this time a blocked write checks whether the stream was reset.
const WRITE_TIMEOUT: Duration = Duration::from_millis(250);
/// Time limit for each address of an outgoing connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of one read, in bytes. Also limited by the granted credit.
const READ_BYTES: u64 = 256 << 10;
/// The size below which a read or write counts as short. A short read is copied, so that the read buffer can be reused.
/// A short write may go to the socket directly, without the writer thread.
const SHORT_BYTES: usize = 16 << 10;
/// Bytes that are encrypted and written at once.
const SEALED_BYTES: usize = 64 << 10;

/// An end of a stream: the component, and the stream's id with the component's
/// restarts in its upper bits.
type StreamKey = (usize, StreamId);

enum StreamEnd {
    File(FileEnd),
    Peer(PeerEnd),
    Client(ClientEnd),
    /// An outgoing connection that is not established yet.
    Connecting,
}

struct StreamMap {
    ends: BTreeMap<StreamKey, StreamEnd>,
    /// The client connections among `ends`.
    clients: ConnectionLimit<StreamKey>,
    /// Streams opened by peers, by the peer, the component, and the peer's id for the stream.
    incoming: BTreeMap<(Incarnation, Kind, u64), StreamKey>,
    /// Id of the next incoming stream. Incoming streams have even ids.
    next: u64,
    /// Restart count of each component.
    restarts: Vec<u64>,
    closed: bool,
}

/// All streams of one incarnation. Component, reader, worker and client threads share one lock, because each step
/// must change a stream end and queue an item atomically. No component runs under the lock.
pub(super) struct StreamTable {
    table: Mutex<StreamMap>,
    /// The clients' threads. Locked when a client connects or the incarnation ends.
    thread_group: Mutex<Vec<JoinHandle<()>>>,
}

impl StreamTable {
    pub(super) fn new(components: usize) -> Self {
        let restarts = vec![0; components];
        let clients = ConnectionLimit::new(CLIENTS_MAX, Duration::MAX);
        let table =
            StreamMap { ends: BTreeMap::new(), clients, incoming: BTreeMap::new(), next: 2, restarts, closed: false };
        StreamTable { table: Mutex::new(table), thread_group: Mutex::default() }
    }

    fn table(&self) -> MutexGuard<'_, StreamMap> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StreamMap {
    /// Allocates the key for an incoming stream of the component `me`.
    fn next_incoming_key(&mut self, me: usize) -> StreamKey {
        let id = StreamId(tag(self.next, self.restarts[me]));
        self.next += 2;
        (me, id)
    }

    /// Removes a stream end without notifying either side.
    fn remove(&mut self, key: StreamKey) -> Option<StreamEnd> {
        let end = self.ends.remove(&key)?;
        match &end {
            // This node opened the stream, so it has no entry in `incoming`. Each node numbers its own streams, so an
            // entry with the same number belongs to another stream, and must stay.
            StreamEnd::Peer(peer) if peer.mine => {}
            StreamEnd::Peer(peer) => _ = self.incoming.remove(&(peer.incarnation, peer.component, peer.name)),
            StreamEnd::Client(client) => _ = self.clients.closed(client.id),
            StreamEnd::File(_) | StreamEnd::Connecting => {}
        }
        Some(end)
    }
}

/// What the streams need from their incarnation.
pub(super) trait StreamHost: Router + Send + Sync + Sized + 'static {
    /// Returns a reference for other threads, which does not keep an ended incarnation in memory.
    fn weak(&self) -> Weak<Self>;

    fn stream_table(&self) -> &StreamTable;

    /// Puts an input into a mailbox. Never runs the component inline, because the caller holds the table's lock.
    fn queue(&self, component: usize, input: ErasedInput);

    fn node_name(&self) -> &str;

    fn is_linked(&self, peer: Incarnation) -> bool;

    fn component_dir(&self, component: usize) -> Option<PathBuf>;

    fn file_thread(&self) -> &Pool;
}

/// The operations on the streams of one incarnation.
pub(super) struct Streams<'a, H> {
    host: &'a H,
}

impl<'a, H: StreamHost> Streams<'a, H> {
    pub(super) fn of(host: &'a H) -> Self {
        Streams { host }
    }

    fn table(&self) -> MutexGuard<'a, StreamMap> {
        self.host.stream_table().table()
    }
    /// Performs a component's stream operation. Operations on an ended stream are ignored; the component is
    /// notified of the end separately.
    pub(super) fn perform(&self, me: usize, id: StreamId, op: StreamOp) {
        let mut table = self.table();
        let key = (me, id);
        if table.closed || tag(id.0, table.restarts[me]) != id.0 {
            return; // The incarnation has ended, or the component has restarted.
        }
        match op {
            StreamOp::OpenFile { name, offset } => self.open_file(&mut table, key, name, offset),
            StreamOp::OpenPeer { incarnation, name } => self.open_peer(&mut table, key, incarnation, name),
            StreamOp::Connect { address, .. } => self.connect(&mut table, key, address),
            other => match table.ends.get_mut(&key) {
                Some(StreamEnd::File(_)) => self.file_op(&mut table, key, other),
                Some(StreamEnd::Peer(_)) => self.peer_op(&mut table, key, other),
                Some(StreamEnd::Client(_)) => self.client_op(&mut table, key, other),
                Some(StreamEnd::Connecting) if matches!(other, StreamOp::Reset(_)) => _ = table.remove(key),
                Some(StreamEnd::Connecting) => self.reset_stream(&mut table, key, "the connection is not open yet"),
                None => {}
            },
        }
    }

    /// Queues an input for an end's component. Called under the table's lock,
    /// which keeps a stream's inputs in order.
    fn stream_input(&self, (me, id): StreamKey, input: StreamInput) {
        self.host.queue(me, ErasedInput::Stream { id, input });
    }

    /// Resets a stream and notifies both the other side and the local component.
    fn reset_stream(&self, table: &mut StreamMap, key: StreamKey, why: &str) {
        if let Some(end) = table.remove(key) {
            self.notify_reset(end, why);
            self.stream_input(key, StreamInput::Reset(why.to_owned()));
        }
    }

    /// Notifies the other side that the stream was reset.
    fn notify_reset(&self, end: StreamEnd, why: &str) {
        match end {
            StreamEnd::File(_) | StreamEnd::Connecting => {}
            StreamEnd::Peer(peer) => self.reset_peer(&peer, why),
            StreamEnd::Client(client) => client.close(),
        }
    }

    /// Resets the streams of the failed component `me`. `restarts` is its new restart count.
    pub(super) fn abandon(&self, me: usize, restarts: u64) {
        let mut table = self.table();
        table.restarts[me] = restarts;
        let keys: Vec<StreamKey> = table.ends.keys().copied().filter(|(owner, _)| *owner == me).collect();
        for key in keys {
            if let Some(end) = table.remove(key) {
                self.notify_reset(end, "the component failed");
            }
        }
    }

    /// Resets all streams to a peer whose incarnation has ended.
    pub(super) fn peer_ended(&self, incarnation: Incarnation) {
        let mut table = self.table();
        let with = |end: &StreamEnd| matches!(end, StreamEnd::Peer(peer) if peer.incarnation == incarnation);
        let keys: Vec<StreamKey> = table.ends.iter().filter(|(_, end)| with(end)).map(|(key, _)| *key).collect();
        for key in keys {
            table.remove(key);
            self.stream_input(key, StreamInput::Reset(format!("the incarnation {incarnation} has ended")));
        }
    }

    /// Closes all client connections and joins their threads at the end of the incarnation.
    pub(super) fn close_all(&self) {
        let mut table = self.table();
        table.closed = true;
        for (_, end) in std::mem::take(&mut table.ends) {
            if let StreamEnd::Client(client) = end {
                client.close();
            }
        }
        drop(table);
        for thread in
            std::mem::take(&mut *self.host.stream_table().thread_group.lock().unwrap_or_else(PoisonError::into_inner))
        {
            // The thread only reads and writes, so no panic is expected.
            let _ = thread.join();
        }
    }

    fn open_file(&self, table: &mut StreamMap, key: StreamKey, name: String, offset: u64) {
        table.ends.insert(key, StreamEnd::File(FileEnd::default()));
        let live = self.host.weak();
        self.host.file_thread().run(Box::new(move || {
            let Some(host) = live.upgrade() else { return };
            let live = Streams::of(&*host);
            let opened = FileRead::open(live.host, key.0, &name, offset);
            let mut table = live.table();
            if !table.ends.contains_key(&key) {
                return; // The stream was closed meanwhile.
            }
            match opened {
                Ok(reading) => {
                    live.stream_input(key, StreamInput::Opened { peer: None, name });
                    live.continue_file(&mut table, key, reading);
                }
                Err(error) => live.reset_stream(&mut table, key, &format!("{name}: {error}")),
            }
        }));
    }

    fn file_op(&self, table: &mut StreamMap, key: StreamKey, op: StreamOp) {
        match op {
            StreamOp::Grant(bytes) => {
                let Some(StreamEnd::File(end)) = table.ends.get_mut(&key) else { return };
                end.granted = end.granted.saturating_add(bytes);
                if let Some(reading) = end.idle_file.take() {
                    self.continue_file(table, key, reading);
                }
            }
            StreamOp::Write(_) => self.reset_stream(table, key, "a file's stream is only read"),
            _ => {
                table.remove(key);
            }
        }
    }

    /// Continues a file stream between two reads: finishes at the end of the file, reads the next chunk, or waits
    /// for credit.
    fn continue_file(&self, table: &mut StreamMap, key: StreamKey, mut reading: FileRead) {
        let Some(StreamEnd::File(end)) = table.ends.get_mut(&key) else { return };
        if reading.left == 0 {
            table.remove(key);
            return self.stream_input(key, StreamInput::Finished);
        }
        let bytes = end.granted.min(reading.left).min(CHUNK_BYTES as u64);
        if bytes == 0 {
            end.idle_file = Some(reading);
            return;
        }
        end.granted -= bytes;
        let live = self.host.weak();
        self.host.file_thread().run(Box::new(move || {
            let chunk = reading.read(bytes);
            let Some(host) = live.upgrade() else { return };
            let live = Streams::of(&*host);
            let mut table = live.table();
            if !table.ends.contains_key(&key) {
                return;
            }
            match chunk {
                Ok(chunk) => {
                    if !chunk.is_empty() {
                        live.stream_input(key, StreamInput::Chunk(chunk));
                    }
                    live.continue_file(&mut table, key, reading);
                }
                Err(error) => live.reset_stream(&mut table, key, &error.to_string()),
            }
        }));
    }

    fn open_peer(&self, table: &mut StreamMap, key: StreamKey, incarnation: Incarnation, name: String) {
        let end = PeerEnd::new(incarnation, self.host.manifest(key.0).kind(), key.1.0, true, name.clone());
        if !self.host.is_linked(incarnation) {
            // Checked under the table's lock: if the peer is connected now, `peer_ended` will find
            // this stream when the peer's incarnation ends.
            return self.stream_input(key, StreamInput::Reset(format!("{incarnation} is not linked")));
        }
        self.send_frame(&end, StreamFrame::Open(name), &[]);
        table.ends.insert(key, StreamEnd::Peer(end));
    }

    fn peer_op(&self, table: &mut StreamMap, key: StreamKey, op: StreamOp) {
        let Some(StreamEnd::Peer(end)) = table.ends.get_mut(&key) else { return };
        match op {
            StreamOp::Write(bytes) if end.finished_here || bytes.len() as u64 > end.writable => {
                self.reset_stream(table, key, "the component wrote more than its write credit");
            }
            StreamOp::Write(bytes) => {
                end.writable -= bytes.len() as u64;
                for chunk in bytes.chunks(CHUNK_BYTES) {
                    self.send_frame(end, StreamFrame::Chunk, chunk);
                }
            }
            StreamOp::Grant(bytes) => {
                end.granted = end.granted.saturating_add(bytes);
                self.send_frame(end, StreamFrame::Grant(bytes), &[]);
            }
            StreamOp::Finish => {
                end.finished_here = true;
                self.send_frame(end, StreamFrame::Finish, &[]);
                if end.finished_there {
                    table.remove(key);
                }
            }
            StreamOp::Reset(why) => {
                self.send_frame(end, StreamFrame::Reset(why), &[]);
                table.remove(key);
            }
            StreamOp::OpenPeer { .. } | StreamOp::OpenFile { .. } | StreamOp::Connect { .. } => {} // handled by the caller
        }
    }

    fn reset_peer(&self, end: &PeerEnd, why: &str) {
        self.send_frame(end, StreamFrame::Reset(why.to_owned()), &[]);
    }

    fn send_frame(&self, end: &PeerEnd, what: StreamFrame, body: &[u8]) {
        let head = StreamHeader { component: end.component, name: end.name, by_opener: end.mine, what };
        let mut block = Vec::with_capacity(body.len() + 64);
        codec::put_item(&mut block, |out| {
            codec::put_head(out, &head);
            out.extend_from_slice(body);
        });
        self.host.network().push(To::Incarnation(end.incarnation), Lane::Bulk, STREAM, Bytes::from(block));
    }

    /// Handles a block of stream messages. Malformed messages are counted.
    pub(super) fn block_arrived(&self, from: Incarnation, block: &Bytes) {
        let mut items = Items::new(block);
        for (at, item) in items.by_ref() {
            match codec::take_head::<StreamHeader>(item) {
                Some((head, body)) => self.stream_message(from, head, block.slice(at + body..at + item.len())),
                None => count(&self.host.counts().malformed_streams),
            }
        }
        if items.malformed() {
            count(&self.host.counts().malformed_streams);
        }
    }

    fn stream_message(&self, from: Incarnation, head: StreamHeader, body: Bytes) {
        let mut table = self.table();
        let me = self.host.index(head.component);
        let key = match (&head.what, head.by_opener) {
            (StreamFrame::Open(_), _) => return self.opened_by_peer(&mut table, from, me, head),
            (_, true) => table.incoming.get(&(from, head.component, head.name)).copied(),
            (_, false) => me.map(|me| (me, crate::component::StreamId(head.name))),
        };
        let Some(key) = key else { return };
        let Some(StreamEnd::Peer(end)) = table
            .ends
            .get_mut(&key)
            .filter(|end| matches!(end, StreamEnd::Peer(end) if end.incarnation == from && end.mine != head.by_opener))
        else {
            return; // The stream was reset on this side, and the peer will receive the reset.
        };
        match head.what {
            StreamFrame::Open(_) => {}
            StreamFrame::Accepted => {
                let name = std::mem::take(&mut end.asked);
                self.stream_input(key, StreamInput::Opened { peer: Some(from), name });
            }
            StreamFrame::Chunk if end.finished_there || body.len() as u64 > end.granted => {
                count(&self.host.counts().malformed_streams);
                self.reset_stream(&mut table, key, "the peer sent more than was granted");
            }
            StreamFrame::Chunk => {
                end.granted -= body.len() as u64;
                self.stream_input(key, StreamInput::Chunk(body));
            }
            StreamFrame::Grant(bytes) => {
                end.writable = end.writable.saturating_add(bytes);
                self.stream_input(key, StreamInput::Writable(bytes));
            }
            StreamFrame::Finish => {
                end.finished_there = true;
                let over = end.finished_here;
                self.stream_input(key, StreamInput::Finished);
                if over {
                    table.remove(key);
                }
            }
            StreamFrame::Reset(why) => {
                table.remove(key);
                self.stream_input(key, StreamInput::Reset(why));
            }
        }
    }

    fn opened_by_peer(&self, table: &mut StreamMap, from: Incarnation, me: Option<usize>, head: StreamHeader) {
        let StreamFrame::Open(name) = head.what else { return };
        let end = PeerEnd::new(from, head.component, head.name, false, String::new());
        let known = (from, head.component, head.name);
        let refusal = match me {
            None => Some("there is no such component"),
            Some(_) if table.incoming.len() >= INCOMING_MAX => Some("too many streams are open"),
            Some(_) if name.len() > NAME_BYTES_MAX => Some("the stream's name is too long"),
            Some(_) if !head.by_opener || table.incoming.contains_key(&known) => Some("it is open already"),
            Some(_) => None,
        };
        match (me, refusal) {
            (Some(me), None) if !table.closed => {
                let key = table.next_incoming_key(me);
                self.send_frame(&end, StreamFrame::Accepted, &[]);
                table.ends.insert(key, StreamEnd::Peer(end));
                table.incoming.insert(known, key);
                self.stream_input(key, StreamInput::Opened { peer: Some(from), name });
            }
            _ => self.reset_peer(&end, refusal.unwrap_or("the node stops")),
        }
    }

    /// Opens a stream for a connection that uses a client protocol of `component`. The bytes in `first` were
    /// already read. The stream's name is the client's address.
    pub(super) fn accept_client(&self, component: Kind, connection: ClientConnection, first: Vec<u8>) {
        let Some(me) = self.host.index(component) else { return count(&self.host.counts().unknown_kind) };
        let mut table = self.table();
        let key = table.next_incoming_key(me);
        if table.closed || self.adopt(&mut table, key, connection, first).is_err() {
            count(&self.host.counts().clients_refused);
        }
    }

    /// Connects to a server. Nobody joins the connecting thread, because a name lookup cannot be interrupted.
    fn connect(&self, table: &mut StreamMap, key: StreamKey, address: String) {
        table.ends.insert(key, StreamEnd::Connecting);
        let live = self.host.weak();
        let spawned = self.client_thread(move || {
            let connection = connect_to(&address);
            let Some(host) = live.upgrade() else { return };
            let live = Streams::of(&*host);
            let mut table = live.table();
            if table.ends.contains_key(&key)
                && let Err(error) = connection.and_then(|socket| {
                    live.adopt(&mut table, key, ClientConnection { socket, session: None }, Vec::new())
                })
            {
                live.reset_stream(&mut table, key, &format!("{address}: {error}"));
            }
        });
        if let Err(error) = spawned {
            self.reset_stream(table, key, &error.to_string());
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
        let (id, closed) = table.clients.connected(address.ip(), key, self.host.now());
        if let Some(idle) = closed {
            self.reset_stream(table, idle, "the client was idle, and another one needs its place");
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
            let (live, connection, credit) = (self.host.weak(), connection.clone(), credit.clone());
            self.client_thread(move || read_loop(&live, key, &connection, &credit, Bytes::from(first)))?
        };
        let writing = {
            let (live, connection, credit) = (self.host.weak(), connection.clone(), credit.clone());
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
        let mut thread_group = self.host.stream_table().thread_group.lock().unwrap_or_else(PoisonError::into_inner);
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
        Builder::new().name(format!("nw-{}-client", self.host.node_name())).spawn(run)
    }

    fn client_op(&self, table: &mut StreamMap, key: StreamKey, op: StreamOp) {
        let Some(StreamEnd::Client(end)) = table.ends.get_mut(&key) else { return };
        match op {
            StreamOp::Write(bytes) if end.finished_here || bytes.len() as u64 > end.writable => {
                self.reset_stream(table, key, "the component wrote more than its write credit");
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

    /// Records that one direction of a client's stream has ended: the one from the client if `there` is set, otherwise
    /// the one to the client. Removes the stream when both have ended.
    fn client_finished(&self, key: StreamKey, there: bool) {
        let mut table = self.table();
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
        let mut table = self.table();
        let StreamMap { ends, clients, .. } = &mut *table;
        let Some(StreamEnd::Client(end)) = ends.get_mut(&key) else { return false };
        clients.progress(end.id, self.host.now());
        if let StreamInput::Writable(bytes) = input {
            end.writable += bytes;
        }
        self.stream_input(key, input);
        true
    }

    fn reset_client(&self, key: StreamKey, error: &io::Error) {
        self.reset_stream(&mut self.table(), key, &error.to_string());
    }
}

#[derive(Default)]
struct FileEnd {
    granted: u64,
    /// The open file, while no read is in progress.
    idle_file: Option<FileRead>,
}

/// An open file and how much of it is left.
struct FileRead {
    file: File,
    left: u64,
}

impl FileRead {
    fn open(live: &impl StreamHost, me: usize, name: &str, offset: u64) -> io::Result<FileRead> {
        let dir = live.component_dir(me);
        let dir = dir.ok_or_else(|| io::Error::new(io::ErrorKind::Unsupported, "this node has no directory"))?;
        let mut file = disk::open(&dir, name)?;
        let left = file.metadata()?.len().saturating_sub(offset);
        if left > 0 {
            file.seek(SeekFrom::Start(offset))?; // Only inside the file: a huge offset could fail.
        }
        Ok(FileRead { file, left })
    }

    fn read(&mut self, bytes: u64) -> io::Result<Bytes> {
        // `bytes` is at most CHUNK_BYTES, regardless of the file size.
        let mut chunk = Vec::with_capacity(bytes as usize);
        (&self.file).take(bytes).read_to_end(&mut chunk)?;
        self.left -= chunk.len() as u64;
        if (chunk.len() as u64) < bytes {
            self.left = 0; // The file was truncated meanwhile.
        }
        Ok(Bytes::from(chunk))
    }
}

#[derive(Serialize, Deserialize)]
struct StreamHeader {
    component: Kind,
    /// The opener's name for the stream.
    name: u64,
    /// Whether the sender of this frame opened the stream.
    by_opener: bool,
    what: StreamFrame,
}

#[derive(Serialize, Deserialize)]
enum StreamFrame {
    Open(String),
    Accepted,
    Chunk,
    Grant(u64),
    Finish,
    Reset(String),
}

struct PeerEnd {
    incarnation: Incarnation,
    component: Kind,
    /// The opener's name for the stream.
    name: u64,
    mine: bool,
    /// The requested stream name. Reported to the component when the peer accepts.
    asked: String,
    granted: u64,
    writable: u64,
    finished_here: bool,
    finished_there: bool,
}

impl PeerEnd {
    fn new(incarnation: Incarnation, component: Kind, name: u64, mine: bool, asked: String) -> Self {
        let (granted, writable) = (0, 0);
        let (finished_here, finished_there) = (false, false);
        PeerEnd { incarnation, component, name, mine, asked, granted, writable, finished_here, finished_there }
    }
}

struct ClientEnd {
    /// The connection's id in the limit for all clients.
    id: ConnectionId,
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
    fn close(self) {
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
    live: &Weak<impl StreamHost>,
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
        let Some(host) = live.upgrade() else { return };
        let live = Streams::of(&*host);
        // Bytes that arrived before a reset can still be read at any later time. The client that sent them has gone, so
        // do not pass them on.
        if is_accepted && let Ok(Some(error)) = socket.take_error() {
            return live.reset_client(key, &error);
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
            Err(error) => return live.reset_client(key, &error),
        }
    }
}

/// Writes the component's bytes. The component learns of each part that the socket accepts, so that it does not take
/// a slow client for one that has stopped reading.
fn write_plain(
    live: &Weak<impl StreamHost>,
    key: StreamKey,
    connection: &ClientConnection,
    bytes: &[u8],
    credit: &Credit,
) -> io::Result<()> {
    let accepted = |count: usize| {
        let live = live.upgrade().ok_or(io::ErrorKind::BrokenPipe)?;
        Streams::of(&*live).client_input(key, StreamInput::Writable(count as u64));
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
    live: &Weak<impl StreamHost>,
    key: StreamKey,
    connection: &ClientConnection,
    credit: &Credit,
    written: &flume::Receiver<Bytes>,
) {
    for bytes in written {
        if let Err(error) = write_plain(live, key, connection, &bytes, credit) {
            return live.upgrade().iter().for_each(|host| Streams::of(&**host).reset_client(key, &error));
        }
    }
    if credit.reset.load(Ordering::Acquire) {
        return; // dropping the connection sends the reset
    }
    let end = connection.session.as_ref().map(|session| session.finish()).unwrap_or_default();
    if let Err(error) = write_all(&connection.socket, &end, credit, |_| Ok(())) {
        return live.upgrade().iter().for_each(|host| Streams::of(&**host).reset_client(key, &error));
    }
    // The component has finished. From here on the system delivers the rest, whatever happens to this process.
    let _ = socket2::SockRef::from(&connection.socket).set_linger(None);
    let _ = connection.socket.shutdown(Shutdown::Write);
    if let Some(live) = live.upgrade() {
        Streams::of(&*live).client_finished(key, false);
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(stream: StreamHeader);
