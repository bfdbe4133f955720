//! A client's connection to one server.

use crate::base::time::{CENTURY, Time};
use crate::service::stego::service::frame::{HEAD_BYTES, LIMIT_BYTES_MAX, head};
use crate::service::stego::service::{RemoteClock, TaskRejection, TaskReply, TaskRequest, binary};
use crate::web::tls::{BlockingStream, Endpoint, Endpoints};
use bytes::Bytes;
use std::io::{self};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Timeout for connecting to one server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Each so many bytes of a request or an answer add a second to the timeout: half the rate of the thinnest link.
const BYTES_PER_SECOND: usize = 500_000;

/// The time for one step, and the caller's deadline for all steps.
#[derive(Clone, Copy)]
pub(super) struct Timeout {
    step: Duration,
    until: Option<Instant>,
}

impl Timeout {
    pub(super) fn new(step: Duration, until: Option<Instant>) -> Self {
        Timeout { step: step.min(CENTURY), until }
    }

    fn at_most(self, step: Duration) -> Self {
        Timeout { step: self.step.min(step), ..self }
    }

    fn cut(self, end: Instant) -> Instant {
        self.until.map_or(end, |until| until.min(end))
    }

    /// Returns the time for a step that begins now, and sends so many bytes. Fails after the deadline.
    pub(super) fn left(self, bytes: usize) -> io::Result<Duration> {
        time_until(self.cut(Instant::now() + self.step + transfer_time(bytes)))
    }
}

/// An open connection, and the clock of its server.
pub(super) struct ServerConnection {
    /// Only for its timeouts.
    socket: TcpStream,
    /// Never locked. The mutex keeps the public client `Sync` and unwind safe.
    stream: Mutex<Box<dyn BlockingStream>>,
    clock: RemoteClock,
    opened: Instant,
    /// The server's address, if its name has others.
    choice: Option<SocketAddr>,
}

impl ServerConnection {
    /// Connects and sends the token. The inner error is the server's reason to reject this client. An error of the kind
    /// `InvalidData` is a refusal by TLS.
    pub(super) fn open(
        server: &Endpoint,
        endpoints: &Endpoints,
        token: Option<&str>,
        timeout: Timeout,
    ) -> io::Result<Result<ServerConnection, TaskRejection>> {
        let addresses = endpoints.order_ips(server.address().to_socket_addrs()?);
        let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("cannot resolve {}", server.address()));
        let (last, others) = addresses.split_last().ok_or_else(unknown)?;
        // A paused server accepts connections, and must leave time for the other addresses of its name.
        let opened = others
            .iter()
            .find_map(|address| Self::open_at(server, address, token, timeout.at_most(CONNECT_TIMEOUT)).ok());
        let opened = opened.map_or_else(|| Self::open_at(server, last, token, timeout), Ok)?;
        Ok(opened.map(|it| ServerConnection { choice: it.choice.filter(|_| !others.is_empty()), ..it }))
    }

    /// Lets the next connection try another address of the name. Returns `false` if there is none.
    pub(super) fn leave(&self, endpoints: &mut Endpoints) -> bool {
        self.choice.inspect(|address| endpoints.demote_ip(*address)).is_some()
    }

    fn open_at(
        server: &Endpoint,
        address: &SocketAddr,
        token: Option<&str>,
        timeout: Timeout,
    ) -> io::Result<Result<ServerConnection, TaskRejection>> {
        let socket = TcpStream::connect_timeout(address, timeout.at_most(CONNECT_TIMEOUT).left(0)?)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout.left(0)?))?;
        socket.set_write_timeout(Some(timeout.left(0)?))?;
        let stream = Mutex::new(server.prepare(socket.try_clone()?)?);
        let opened = Instant::now();
        let clock = RemoteClock::new(Time::ZERO, Time::ZERO); // not known yet, and not needed for the first request
        let mut connection = ServerConnection { socket, stream, clock, opened, choice: Some(*address) };
        match connection.exchange(&TaskRequest::Hello { token: token.map(str::to_owned) }, timeout)? {
            TaskReply::Welcome(reading) => {
                connection.clock = RemoteClock::new(reading, connection.now());
                Ok(Ok(connection))
            }
            TaskReply::Refused(why) => Ok(Err(why)),
            other => Err(io::Error::other(format!("unexpected answer to a greeting: {other:?}"))),
        }
    }

    fn stream(&mut self) -> &mut dyn BlockingStream {
        self.stream.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut()
    }

    /// Time since this connection was opened.
    fn now(&self) -> Time {
        Time::ZERO + self.opened.elapsed()
    }

    /// Sends a request and waits for the answer. The server ignores a request that arrives after the timeout.
    pub(super) fn exchange(&mut self, request: &TaskRequest, limit: Timeout) -> io::Result<TaskReply> {
        let timeout: Duration = limit.left(match request {
            TaskRequest::Submit { work, .. } => work.payload.len() + work.cover.as_ref().map_or(0, Bytes::len),
            _ => 0,
        })?;
        let until = Instant::now() + timeout;
        let (first, parts) = binary::encode(request, self.clock.deadline(self.now(), timeout));
        let length = first.len() + parts.iter().map(Bytes::len).sum::<usize>();
        self.write_until(until, &[&head(length)[..], &first].concat())?;
        for part in parts {
            self.write_until(until, &part)?;
        }
        self.stream().flush()?;
        let length = self.read_until(until, HEAD_BYTES)?;
        let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        if length > LIMIT_BYTES_MAX {
            return Err(io::Error::other(format!("the answer is too large: {length} bytes")));
        }
        let body = Bytes::from(self.read_until(limit.cut(until + transfer_time(length)), length)?);
        binary::decode_answer(&body).ok_or_else(|| io::Error::other("cannot decode the answer"))
    }

    /// Writes all `bytes`. A socket's timeout holds for one call, and a slow link needs many.
    fn write_until(&mut self, until: Instant, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            self.socket.set_write_timeout(Some(time_until(until)?))?;
            match self.stream().write(bytes) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads exactly `wanted` bytes. Allocates memory only for bytes that have arrived.
    fn read_until(&mut self, until: Instant, wanted: usize) -> io::Result<Vec<u8>> {
        let (mut got, mut buffer) = (Vec::new(), [0; 64 << 10]);
        while got.len() < wanted {
            self.socket.set_read_timeout(Some(time_until(until)?))?;
            let most = buffer.len().min(wanted - got.len());
            match self.stream().read(&mut buffer[..most]) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => got.extend_from_slice(&buffer[..read]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(got)
    }
}

/// Fails if no time is left.
fn time_until(end: Instant) -> io::Result<Duration> {
    end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()).ok_or(io::ErrorKind::TimedOut.into())
}

fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs((bytes / BYTES_PER_SECOND) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_long_step_nor_a_large_transfer_outlasts_the_deadline() {
        let (minute, now) = (Duration::from_secs(60), Instant::now());
        assert!(Timeout::new(minute, None).left(600 * BYTES_PER_SECOND).is_ok_and(|left| left > minute));
        assert!(Timeout::new(60 * minute, Some(now + 10 * minute)).left(1 << 30).is_ok_and(|left| left <= 10 * minute));
        assert!(Timeout::new(minute, Some(now)).left(0).is_err());
    }
}
