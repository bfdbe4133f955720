//! A blocking connection to a node or a gateway.

use crate::service::ring::client_rules::{BLOCK_BYTES, LINE_BYTES_MAX, ReplyLines, broken};
use crate::service::ring::text::client_replies::OK;
use crate::service::ring::text::json::JsonRequest;
use crate::service::ring::text::{ClientError, RingRequest};
use crate::web::tls::{BlockingStream, Endpoint, Endpoints};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Connect timeout for each address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that carries one request at a time.
pub(super) struct Connection {
    endpoint: Endpoint,
    peer: SocketAddr,
    stream: BufReader<Box<dyn BlockingStream>>,
    /// A second handle to the socket of `stream`, for changing its mode below TLS.
    socket: TcpStream,
    /// The id of the session to which this connection's writes belong. `None` before the first write.
    session: Option<u64>,
}

impl Connection {
    /// Connects, and authenticates if `token` is given. `timeout` limits each read and write.
    ///
    /// # Errors
    /// The error is temporary unless the token or the certificate is wrong.
    pub(super) fn open(
        endpoint: &Endpoint,
        endpoints: &Endpoints,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let unreachable = |error: io::Error| ClientError::Unreachable(format!("{endpoint}: {error}"));
        let addresses = endpoints.order_ips(endpoint.address().to_socket_addrs().map_err(unreachable)?);
        let mut chosen = *addresses.last().ok_or_else(|| unreachable(ErrorKind::NotFound.into()))?;
        // A paused or removed node still accepts connections, so each IP address of the name is pinged first. The ping
        // needs a connection of its own, because a gateway chooses the node by a connection's first request.
        for &address in addresses.iter().filter(|_| addresses.len() > 1) {
            let connection = Self::open_at(endpoint, address, token, timeout.min(CONNECT_TIMEOUT));
            match connection.and_then(|mut connection| connection.ask(&RingRequest::Ping)) {
                Ok(_) => return Self::open_at(endpoint, address, token, timeout),
                Err(ClientError::Unreachable(_) | ClientError::Broken { .. }) => {}
                // If no address passes, use one that has refused: its reason tells the user more than a timeout.
                Err(_) => chosen = address,
            }
        }
        Self::open_at(endpoint, chosen, token, timeout)
    }

    fn open_at(
        endpoint: &Endpoint,
        address: SocketAddr,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let mut connection = Self::connect(endpoint, address, timeout).map_err(|error| match error.kind() {
            ErrorKind::InvalidData => ClientError::Denied(format!("{endpoint}: {error}")),
            _ => ClientError::Unreachable(format!("{endpoint}: {error}")),
        })?;
        let Some(token) = token else { return Ok(connection) };
        if token.contains(char::is_control) {
            return Err(ClientError::Denied("the token must be one line".into()));
        }
        match connection.ask(&RingRequest::Auth(token.into())) {
            Ok(_) => Ok(connection),
            Err(ClientError::Broken { cause, .. }) => Err(ClientError::Unreachable(cause)),
            Err(error) if error.is_temporary() => Err(ClientError::Unreachable(format!("{endpoint}: {error}"))),
            Err(error) => Err(ClientError::Denied(format!("{endpoint}: {error}"))),
        }
    }

    fn connect(endpoint: &Endpoint, address: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let socket = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        // The system refuses a timeout of zero.
        let timeout = Some(timeout.max(Duration::from_millis(1)));
        socket.set_nodelay(true)?;
        // A request that this client has given up may still wait in the socket of a paused node. With this option,
        // closing sends a reset, also if this process is killed, and the node drops that request.
        socket2::SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        socket.set_read_timeout(timeout)?;
        socket.set_write_timeout(timeout)?;
        // The write timeout alone does not detect a stalled node, because the kernel keeps accepting a few more bytes.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&socket).set_tcp_user_timeout(timeout); // it refuses more than 24 days
        let stream = BufReader::with_capacity(BLOCK_BYTES / 8, endpoint.prepare(socket.try_clone()?)?);
        Ok(Connection { endpoint: endpoint.clone(), peer: address, stream, socket, session: None })
    }

    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    pub(super) fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Returns the session of this connection's writes, and begins it if necessary.
    pub(super) fn session(&mut self) -> Result<u64, ClientError> {
        if let Some(session) = self.session {
            return Ok(session);
        }
        // This gives a random id, because the standard library seeds each `RandomState` from the system's randomness.
        let session = RandomState::new().hash_one(());
        self.session_request(JsonRequest::Session(session))?;
        Ok(*self.session.insert(session))
    }

    /// Begins or ends a session. Succeeds also at a node of version 0.3, which has no sessions.
    pub(super) fn session_request(&mut self, request: JsonRequest) -> Result<(), ClientError> {
        match self.ask(&RingRequest::Json(request)).map(|lines| lines.concat()) {
            Ok(line) if line != OK => Err(ClientError::Unexpected(line.chars().take(100).collect())),
            Err(ClientError::Refused(refusal)) if refusal.is_unknown_json() => Ok(()),
            answer => answer.map(drop),
        }
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let stream = self.stream.get_mut();
        stream.write_all(bytes).and_then(|()| stream.flush()).map_err(timed_out)
    }

    /// Returns whether the peer has sent something, or has closed the connection. Never waits.
    pub(super) fn is_readable(&mut self) -> bool {
        let peeked = self.socket.set_nonblocking(true).and_then(|()| self.stream.fill_buf().map(drop));
        let is_silent = peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.socket.set_nonblocking(false).is_err() || !is_silent
    }

    /// Sends a request without a body, and reads the lines of its reply.
    pub(super) fn ask(&mut self, request: &RingRequest) -> Result<Vec<String>, ClientError> {
        self.send(format!("{request}\n").as_bytes()).map_err(|error| broken(request, false, &self.endpoint, error))?;
        self.reply(request, true)
    }

    /// Reads the lines of a reply. `is_fully_sent` says whether all of the request was sent.
    pub(super) fn reply(&mut self, request: &RingRequest, is_fully_sent: bool) -> Result<Vec<String>, ClientError> {
        let mut reply = ReplyLines::to(request);
        loop {
            let line = self.line().map_err(|error| broken(request, is_fully_sent, &self.endpoint, error))?;
            if let Some(lines) = reply.add(line)? {
                return Ok(lines);
            }
        }
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        (&mut self.stream).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line).map_err(timed_out)?;
        if line.pop() != Some(b'\n') {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(String::from_utf8_lossy(&line).trim_end_matches('\r').to_owned())
    }

    /// Reads the next bytes of a body into `block`, which is not empty.
    pub(super) fn bytes(&mut self, block: &mut [u8]) -> io::Result<usize> {
        match self.stream.read(block).map_err(timed_out)? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            read => Ok(read),
        }
    }
}

/// Converts `WouldBlock`, which is how a blocking socket reports a timeout, to `TimedOut`.
fn timed_out(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
}
