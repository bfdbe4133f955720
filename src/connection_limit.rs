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

use crate::time::Time;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Identifies a connection within one [`ConnectionLimit`].
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ConnectionId(u64);

/// There is no room for another request: the client should try again later.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("too many requests are being answered")]
pub struct NoRoom;

/// The connections of one listening socket. `H` is a handle for closing a connection.
#[derive(Debug)]
pub struct ConnectionLimit<H> {
    connections_max: usize,
    stalled_after: Duration,
    next: u64,
    connections: BTreeMap<ConnectionId, Connection<H>>,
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
        }
    }

    /// Adds an idle connection. Returns the connection that has to be closed for it, if there was no room.
    pub fn connected(&mut self, from: IpAddr, handle: H, now: Time) -> (ConnectionId, Option<H>) {
        let client = network(from);
        let closed = match self.connections.len() < self.connections_max {
            true => None,
            false => self.longest_without_progress(false, client).and_then(|(id, _)| self.closed(id)),
        };
        self.next += 1;
        let id = ConnectionId(self.next);
        self.connections.insert(id, Connection { client, handle, busy: false, active: now });
        (id, closed)
    }

    /// A request begins. Returns the connection that has to be closed for it, if there was no room.
    ///
    /// # Errors
    /// [`NoRoom`] if no request may be cut for this one, or if this connection has been closed to make room.
    pub fn request_begins(&mut self, id: ConnectionId, now: Time) -> Result<Option<H>, NoRoom> {
        let Connection { client, busy, .. } = *self.connections.get(&id).ok_or(NoRoom)?;
        let mut closed = None;
        // Counting visits all connections, so the length comes first.
        if !busy && self.connections.len() > self.busy_max() && self.busy(None) >= self.busy_max() {
            let (victim, others) = self.longest_without_progress(true, client).ok_or(NoRoom)?;
            let stalled = now.since(self.connections[&victim].active) >= self.stalled_after;
            if !stalled && others <= self.busy(Some(client)) + 1 {
                return Err(NoRoom);
            }
            closed = self.closed(victim);
        }
        if let Some(connection) = self.connections.get_mut(&id) {
            (connection.busy, connection.active) = (true, now);
        }
        Ok(closed)
    }

    /// Records that bytes of a request or of its answer were transferred.
    pub fn progress(&mut self, id: ConnectionId, now: Time) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.active = now;
        }
    }

    /// The request is answered: the connection is idle again.
    pub fn request_ends(&mut self, id: ConnectionId, now: Time) {
        if let Some(connection) = self.connections.get_mut(&id) {
            (connection.busy, connection.active) = (false, now);
        }
    }

    /// Removes a connection that has ended. Returns `None` if it was closed to make room.
    pub fn closed(&mut self, id: ConnectionId) -> Option<H> {
        self.connections.remove(&id).map(|connection| connection.handle)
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

    /// How many connections are busy, of one client or of all.
    fn busy(&self, client: Option<IpAddr>) -> usize {
        let busy = self.connections.values().filter(|connection| connection.busy);
        busy.filter(|connection| client.is_none_or(|client| connection.client == client)).count()
    }

    /// Finds the busy or idle connection that has to make room for one of `newcomer`. Returns also how many such
    /// connections its client has. The newcomer counts for its own address.
    fn longest_without_progress(&self, busy: bool, newcomer: IpAddr) -> Option<(ConnectionId, usize)> {
        let candidates = || self.connections.iter().filter(|(_, connection)| connection.busy == busy);
        let mut counts = BTreeMap::from([(newcomer, 1)]);
        for (_, connection) in candidates() {
            *counts.entry(connection.client).or_default() += 1;
        }
        let count = |connection: &Connection<H>| counts.get(&connection.client).copied().unwrap_or(0);
        candidates()
            .max_by_key(|(id, connection)| (count(connection), Reverse(connection.active), Reverse(**id)))
            .map(|(id, connection)| (*id, count(connection)))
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
