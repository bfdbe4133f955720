//! Decides which connections a listener keeps when more clients arrive than it has room for.
//!
//! A connection is *idle* before its first request and between two requests. It is *busy* while a request is received,
//! processed or answered. At most three quarters of all connections may be busy, so a new client always gets in.
//!
//! | event | if there is no room |
//! |---|---|
//! | a client connects | closes the connection that has been idle for longest, among those of the address with most connections |
//! | a request begins | cuts the request that made no progress for longest, among those of the address with most requests; but only if that address has more requests than the new client, or if the request has stalled |
//!
//! So a new idle connection never aborts a request, and one address cannot crowd out the others. Clients that
//! connect and stay silent only displace each other. On loopback, all clients may share one address; then the idle
//! time decides.
//!
//! [`ConnectionLimit`] does no I/O: the caller must close the returned connections.

use super::time::Time;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Identifies a connection within one [`ConnectionLimit`].
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ConnectionId(u64);

/// There is no room for another request: the client should try again later.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("too many requests are being answered")]
#[allow(unnameable_types, reason = "users reach it only through its conversion into an HTTP problem")]
pub struct NoRoom;

/// The connections of one listening socket. `H` is a handle for closing a connection.
#[derive(Debug)]
pub struct ConnectionLimit<H> {
    connections_max: usize,
    stalled_after: Duration,
    next: u64,
    connections: BTreeMap<ConnectionId, Connection<H>>,
    idle: ByClient,
    busy: ByClient,
}

/// Connections by their client, the one with the oldest progress first. A full server must choose a connection to close for each
/// request. Without this index, it would scan thousands just when it is overloaded.
#[derive(Debug, Default)]
struct ByClient {
    clients: BTreeMap<IpAddr, BTreeSet<(Time, ConnectionId)>>,
    len: usize,
}

impl ByClient {
    fn insert(&mut self, client: IpAddr, entry: (Time, ConnectionId)) {
        self.len += usize::from(self.clients.entry(client).or_default().insert(entry));
    }

    fn remove(&mut self, client: IpAddr, entry: (Time, ConnectionId)) {
        let Some(entries) = self.clients.get_mut(&client) else { return };
        self.len -= usize::from(entries.remove(&entry));
        if entries.is_empty() {
            self.clients.remove(&client);
        }
    }

    fn count(&self, client: IpAddr) -> usize {
        self.clients.get(&client).map_or(0, BTreeSet::len)
    }

    /// Chooses the connection to close for a new one from `newcomer`: the one with the oldest progress, of the client
    /// with the most connections in this index. Also returns that client's count. The new connection counts for
    /// `newcomer`.
    fn longest_without_progress(&self, newcomer: IpAddr) -> Option<(ConnectionId, usize)> {
        let oldest = self.clients.iter().filter_map(|(client, entries)| {
            Some((entries.len() + usize::from(*client == newcomer), Reverse(*entries.first()?)))
        });
        oldest.max().map(|(count, Reverse((_, id)))| (id, count))
    }
}

#[derive(Debug)]
struct Connection<H> {
    client: IpAddr,
    handle: H,
    busy: bool,
    /// When the last bytes moved, or when the connection became idle.
    active: Time,
}

impl<H> ConnectionLimit<H> {
    /// Keeps at most `connections_max` connections (at least 2). A request without progress for `stalled_after` may be
    /// cut to make room for another one.
    pub fn new(connections_max: usize, stalled_after: Duration) -> Self {
        ConnectionLimit {
            connections_max: connections_max.max(2),
            stalled_after,
            next: 0,
            connections: BTreeMap::new(),
            idle: ByClient::default(),
            busy: ByClient::default(),
        }
    }

    /// Adds an idle connection. Returns the connection that has to be closed for it, if there was no room.
    pub fn connected(&mut self, from: IpAddr, handle: H, now: Time) -> (ConnectionId, Option<H>) {
        let client = network(from);
        let closed = match self.connections.len() < self.connections_max {
            true => None,
            false => self.idle.longest_without_progress(client).and_then(|(id, _)| self.closed(id)),
        };
        self.next += 1;
        let id = ConnectionId(self.next);
        self.connections.insert(id, Connection { client, handle, busy: false, active: now });
        self.idle.insert(client, (now, id));
        (id, closed)
    }

    /// A request begins. Returns the connection that has to be closed for it, if there was no room.
    ///
    /// # Errors
    /// [`NoRoom`] if no request may be cut for this one, or if this connection has been closed to make room.
    pub fn request_begins(&mut self, id: ConnectionId, now: Time) -> Result<Option<H>, NoRoom> {
        let Connection { client, busy, .. } = *self.connections.get(&id).ok_or(NoRoom)?;
        let mut closed = None;
        if !busy && self.busy.len >= self.busy_max() {
            let (victim, others) = self.busy.longest_without_progress(client).ok_or(NoRoom)?;
            let stalled = now.since(self.connections[&victim].active) >= self.stalled_after;
            if !stalled && others <= self.busy.count(client) + 1 {
                return Err(NoRoom);
            }
            closed = self.closed(victim);
        }
        self.update(id, Some(true), now);
        Ok(closed)
    }

    /// Records that bytes of a request or of its answer were transferred.
    pub fn progress(&mut self, id: ConnectionId, now: Time) {
        self.update(id, None, now);
    }

    /// Records that the server works on the request. Until its next progress, it is not stalled, and is cut last.
    #[cfg(feature = "pages")]
    pub fn awaits_server(&mut self, id: ConnectionId) {
        self.update(id, None, Time(u64::MAX));
    }

    /// The request is answered: the connection is idle again.
    pub fn request_ends(&mut self, id: ConnectionId, now: Time) {
        self.update(id, Some(false), now);
    }

    /// Removes a connection that has ended. Returns `None` if it was closed to make room.
    pub fn closed(&mut self, id: ConnectionId) -> Option<H> {
        let Connection { client, handle, busy, active } = self.connections.remove(&id)?;
        self.index(busy).remove(client, (active, id));
        Some(handle)
    }

    /// The number of open connections.
    #[cfg(feature = "lab")]
    pub fn len(&self) -> usize {
        self.connections.len()
    }

    /// Whether no connection is open.
    #[cfg(feature = "lab")]
    pub fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// Returns the handles of all open connections.
    pub fn handles(&self) -> impl Iterator<Item = &H> {
        self.connections.values().map(|connection| &connection.handle)
    }

    /// How many connections may be busy: at least one place is left for new clients.
    fn busy_max(&self) -> usize {
        self.connections_max - (self.connections_max / 4).max(1)
    }

    fn index(&mut self, busy: bool) -> &mut ByClient {
        if busy { &mut self.busy } else { &mut self.idle }
    }

    /// Sets the time of the last progress, and with `Some` whether the connection is busy.
    fn update(&mut self, id: ConnectionId, busy: Option<bool>, active: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (client, was_busy, was_active) = (connection.client, connection.busy, connection.active);
        let busy = busy.unwrap_or(was_busy);
        (connection.busy, connection.active) = (busy, active);
        if (busy, active) != (was_busy, was_active) {
            // Insert before removing, so that the client's set does not become empty, which would free and reallocate
            // it.
            self.index(busy).insert(client, (active, id));
            self.index(was_busy).remove(client, (was_active, id));
        }
    }
}

/// Returns the network that identifies a client: the whole IPv4 address, or the /64 prefix for IPv6.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests;
