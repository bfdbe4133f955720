//! A client of the steganography service. The client is not a cluster member and runs one task at a time, so
//! create one client for each thread.

use crate::base::error::Effect;
use crate::base::time::{CENTURY, Time};
use crate::runtime::transport::keys;
use crate::service::stego::service::frame::{HEAD_BYTES, LIMIT_BYTES_MAX, head};
use crate::service::stego::service::task_client::RetryIntervals;
use crate::service::stego::service::{
    ClientAction, ClientEvent, OwnerKey, RemoteClock, StegoStats, TaskClient, TaskId, TaskInput, TaskRejection,
    TaskReply, TaskRequest, binary,
};
use crate::service::stego::{ExtractOptions, Format, extract};
use crate::web::tls::{BlockingStream, Endpoint, Endpoints, TrustedRoots};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Timeout for all requests except the submission of a task.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for connecting to one server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The transfer rate by which the size of a request or an answer extends the timeout. This is half the rate of the
/// slowest supported link.
const BYTES_PER_SECOND: usize = 500_000;

/// A blocking client of the steganography service. Keeps its connections open between tasks.
///
/// ```no_run
/// use nodewright::stego::{Format, StegoClient, TaskInput};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut client = StegoClient::new("Client1", ["127.0.0.1:8001", "127.0.0.1:8002"]);
/// let cover = Some(std::fs::read("cover.png")?.into());
/// let work = TaskInput { cover, payload: "meet at dawn".into(), is_text: true, format: Format::Boxed };
/// let done = client.embed(1, work, None)?;
/// std::fs::write("hidden.png", &done.image)?;
/// # Ok(())
/// # }
/// ```
pub struct StegoClient {
    name: String,
    /// The servers' addresses. They are never reordered, because [`TaskClient`] chooses the server for each request.
    servers: Endpoints,
    connections: BTreeMap<String, ServerConnection>,
    token: Option<String>,
    /// Chosen at random for the first task, unless it was given.
    key: Option<OwnerKey>,
    /// Index of the server to try first, usually the one that was assigned the last task.
    first: usize,
    /// How long a server may take for a task.
    task_timeout: Duration,
    retry_intervals: RetryIntervals,
}

/// The result of a task.
#[derive(Clone, Debug)]
pub struct TaskImage {
    /// A complete PNG file. The client has extracted and verified its payload.
    pub image: Bytes,
    /// The server that created the image.
    pub server: String,
    /// Time from the first request to the acknowledgement.
    pub took: Duration,
    /// Number of retries because a server was unreachable, was full, or had no leader.
    pub retries: u32,
    /// Number of results that contained a wrong payload and were requested again.
    pub wrong: u32,
}

/// The reason why a task has no result. [`TaskError::effect`] returns whether the task may still complete.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TaskError {
    /// The task failed permanently: no server can complete it.
    #[error("{0}")]
    Failed(String),
    /// The deadline has passed, but the task may still complete. Retry with the same request id to get the result.
    #[error("no result within {0:?} (outcome unknown): retry with the same request id")]
    TimedOut(Duration),
}

impl TaskError {
    /// Whether a server may still complete the task.
    pub fn effect(&self) -> Effect {
        match self {
            TaskError::Failed(_) => Effect::NotDone,
            TaskError::TimedOut(_) => Effect::Unknown,
        }
    }
}

impl StegoClient {
    /// Creates a client named `name` for the servers at these addresses (`host:port`, at least one). Connections are
    /// opened on first use.
    pub fn new<A: Into<String>>(name: impl Into<String>, servers: impl IntoIterator<Item = A>) -> Self {
        StegoClient {
            name: name.into(),
            servers: Endpoints::new(servers),
            connections: BTreeMap::new(),
            token: None,
            key: None,
            first: 0,
            task_timeout: Duration::from_secs(30),
            retry_intervals: RetryIntervals::default(),
        }
    }

    /// Sets how long a server may work on a task before the client tries another server. Default: 30 s. Each
    /// megabyte of the task and of its result adds 2 s.
    #[must_use]
    pub fn task_timeout(mut self, time: Duration) -> Self {
        self.task_timeout = time;
        self
    }

    /// Sends this token to each server. A server that has a token needs it; see
    /// [`Steganography::token_file`](super::Steganography::token_file).
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// Connects to all servers with TLS, and trusts these authorities. Each server's certificate must name the address
    /// that the server advertises. See [`Node::has_tls`](crate::Node::has_tls).
    #[must_use]
    pub fn trust(mut self, roots: TrustedRoots) -> Self {
        self.servers.trust(roots);
        self
    }

    /// Sets the key that proves this client's ownership of its tasks. Default: a random key. A program that
    /// continues its tasks after a restart needs the same name, request ids and key.
    #[must_use]
    pub fn owner_key(mut self, key: [u8; 32]) -> Self {
        self.key = Some(OwnerKey(key));
        self
    }

    /// Sets the server to contact first, as an index into the list of servers.
    #[must_use]
    pub fn prefer_server(mut self, server: usize) -> Self {
        self.first = server;
        self
    }

    /// Sends one request to one server and blocks until the reply arrives.
    ///
    /// # Errors
    /// The server was unreachable, or the request timed out.
    fn exchange(&mut self, server: &str, request: &TaskRequest, until: Option<Instant>) -> io::Result<TaskReply> {
        let step = if matches!(request, TaskRequest::Submit { .. }) { self.task_timeout } else { ANSWER_TIMEOUT };
        let (timeout, greeting) = (Timeout::new(step, until), Timeout::new(ANSWER_TIMEOUT, until));
        // A cached connection may have been closed in the meantime, so retry once on a new connection.
        if let Some(mut cached) = self.connections.remove(server)
            && let Ok(answer) = cached.exchange(request, timeout)
        {
            self.connections.insert(server.to_string(), cached);
            return Ok(answer);
        }
        // Servers refer to each other without a scheme. If the user has given any `https://` address, such a referral
        // must use TLS too.
        let is_tls = self.servers.addresses().iter().any(|server| Endpoint::new(server, None).is_tls());
        let endpoint = self.servers.endpoint(server).requiring_tls(is_tls);
        let mut new = match ServerConnection::open(&endpoint, &self.servers, self.token.as_deref(), greeting)? {
            Ok(new) => new,
            Err(why) => return Ok(TaskReply::Refused(why)),
        };
        let answer = new.exchange(request, timeout).inspect_err(|_| _ = new.demote_ip(&mut self.servers))?;
        self.connections.insert(server.to_string(), new);
        Ok(answer)
    }

    /// Sends any request to one server, for tests.
    #[cfg(feature = "lab")]
    pub fn ask(&mut self, server: &str, request: &TaskRequest) -> io::Result<TaskReply> {
        self.exchange(server, request, None)
    }

    /// Submits a task that embeds a payload, verifies the result by extraction, and acknowledges the result.
    /// Blocks and retries on all servers until the task ends or the optional deadline `until` has passed.
    ///
    /// # Errors
    /// [`TaskError`].
    pub fn embed(&mut self, request: u64, work: TaskInput, until: Option<Instant>) -> Result<TaskImage, TaskError> {
        if work.format == Format::Sealed {
            let why = "the service cannot seal a payload, because passwords stay with the client (nothing was sent): use \
                       another format, or `stego::embed`";
            return Err(TaskError::Failed(why.into()));
        }
        let (begun, payload, format) = (Instant::now(), work.payload.clone(), work.format);
        let task = TaskId { client: self.name.clone(), request };
        let key = self.own_key().map_err(|error| TaskError::Failed(error.to_string()))?;
        let mut task_client =
            TaskClient::new(task, key, work, self.servers.addresses().to_vec(), self.first, self.retry_intervals);
        let (mut step, mut result, mut wrong) = (task_client.begin(), Bytes::new(), 0);
        let mut refused_by_tls = BTreeSet::new();
        loop {
            if until.is_some_and(|until| Instant::now() > until) {
                return Err(TaskError::TimedOut(begun.elapsed()));
            }
            let event = match step {
                ClientAction::Ask { server, request } => match self.exchange(&server, &request, until) {
                    Ok(answer) => ClientEvent::Answer(answer),
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                        refused_by_tls.insert(server.clone());
                        if refused_by_tls.len() >= self.servers.addresses().len() {
                            return Err(TaskError::Failed(format!("{server}: {error}")));
                        }
                        ClientEvent::Broken
                    }
                    Err(_) => ClientEvent::Broken,
                },
                ClientAction::Wait(time) => {
                    // A partitioned server knows no leader, but another one behind the same host name may. So reconnect
                    // to the next IP address.
                    self.connections.retain(|_, connection| !connection.demote_ip(&mut self.servers));
                    // The client must poll: servers do not announce a new leader.
                    std::thread::sleep(Timeout::new(time, until).left(0).unwrap_or_default());
                    ClientEvent::Waited
                }
                ClientAction::Verify(image) => {
                    if verify_payload(&image, &payload, format) {
                        result = image;
                        ClientEvent::Good
                    } else {
                        wrong += 1;
                        ClientEvent::Bad
                    }
                }
                ClientAction::Failed(why) => return Err(TaskError::Failed(why)),
                ClientAction::Done => {
                    self.first = task_client.first_server();
                    let server = task_client.server.unwrap_or_default();
                    let (took, retries) = (begun.elapsed(), task_client.retries);
                    return Ok(TaskImage { image: result, server, took, retries, wrong });
                }
            };
            step = task_client.handle(event);
        }
    }

    fn own_key(&mut self) -> io::Result<OwnerKey> {
        let key = match self.key {
            Some(key) => key,
            None => OwnerKey(keys::random().map_err(io::Error::other)?),
        };
        self.key = Some(key);
        Ok(key)
    }

    /// Requests the statistics of each server.
    pub fn stats(&mut self) -> Vec<(String, io::Result<StegoStats>)> {
        let servers = self.servers.addresses().to_vec();
        let ask = |server: String| {
            let stats = match self.exchange(&server, &TaskRequest::Stats, None) {
                Ok(TaskReply::Stats(stats)) => Ok(*stats),
                Ok(TaskReply::Refused(why)) => Err(io::Error::other(why)),
                Ok(other) => Err(io::Error::other(format!("unexpected answer: {other:?}"))),
                Err(error) => Err(error),
            };
            (server, stats)
        };
        servers.into_iter().map(ask).collect()
    }
}

/// Returns whether `image` contains exactly this payload.
pub fn verify_payload(image: &[u8], payload: &[u8], format: Format) -> bool {
    let reading = ExtractOptions { format: Some(format), ..ExtractOptions::default() };
    extract(image, &reading, None).is_ok_and(|found| found.payload.bytes() == payload)
}

/// The time for one step, and the caller's deadline for all steps.
#[derive(Clone, Copy)]
struct Timeout {
    step: Duration,
    until: Option<Instant>,
}

impl Timeout {
    fn new(step: Duration, until: Option<Instant>) -> Self {
        Timeout { step: step.min(CENTURY), until }
    }

    fn at_most(self, step: Duration) -> Self {
        Timeout { step: self.step.min(step), ..self }
    }

    fn capped(self, end: Instant) -> Instant {
        self.until.map_or(end, |until| until.min(end))
    }

    /// Returns the time for a step that begins now, and transfers `bytes` bytes. Fails after the deadline.
    fn left(self, bytes: usize) -> io::Result<Duration> {
        time_until(self.capped(Instant::now() + self.step + transfer_time(bytes)))
    }
}

/// An open connection, and the clock of its server.
struct ServerConnection {
    /// A second handle to the socket of `stream`, for setting timeouts below TLS.
    socket: TcpStream,
    /// Never locked. The mutex keeps the public client `Sync` and unwind safe.
    stream: Mutex<Box<dyn BlockingStream>>,
    clock: RemoteClock,
    opened: Instant,
    /// The server's IP address, if its host name has others.
    ip_among_several: Option<SocketAddr>,
}

impl ServerConnection {
    /// Connects and sends the token. The inner error is the server's reason to reject this client. An error of the kind
    /// `InvalidData` is a refusal by TLS.
    fn open(
        server: &Endpoint,
        endpoints: &Endpoints,
        token: Option<&str>,
        timeout: Timeout,
    ) -> io::Result<Result<ServerConnection, TaskRejection>> {
        let addresses = endpoints.order_ips(server.address().to_socket_addrs()?);
        let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("cannot resolve {}", server.address()));
        let (last, others) = addresses.split_last().ok_or_else(unknown)?;
        // A paused server still accepts connections. So all IP addresses but the last get only a short time for the
        // greeting.
        let opened = others
            .iter()
            .find_map(|address| Self::open_at(server, address, token, timeout.at_most(CONNECT_TIMEOUT)).ok());
        let opened = opened.map_or_else(|| Self::open_at(server, last, token, timeout), Ok)?;
        Ok(opened
            .map(|it| ServerConnection { ip_among_several: it.ip_among_several.filter(|_| !others.is_empty()), ..it }))
    }

    /// Makes the next connection try another IP address of the host name first. Returns `false` if there is none.
    fn demote_ip(&self, endpoints: &mut Endpoints) -> bool {
        self.ip_among_several.inspect(|address| endpoints.demote_ip(*address)).is_some()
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
        let mut connection = ServerConnection { socket, stream, clock, opened, ip_among_several: Some(*address) };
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
    fn exchange(&mut self, request: &TaskRequest, limit: Timeout) -> io::Result<TaskReply> {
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
        let body = Bytes::from(self.read_until(limit.capped(until + transfer_time(length)), length)?);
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
    fn a_sealed_task_is_refused_before_any_server_is_asked() {
        let work = TaskInput { cover: None, payload: "text".into(), is_text: true, format: Format::Sealed };
        let result = StegoClient::new("client", ["127.0.0.1:1"]).embed(1, work, Some(Instant::now()));
        assert!(matches!(result, Err(TaskError::Failed(why)) if why.contains("cannot seal")));
    }

    #[test]
    fn neither_a_long_step_nor_a_large_transfer_outlasts_the_deadline() {
        let (minute, now) = (Duration::from_secs(60), Instant::now());
        assert!(Timeout::new(minute, None).left(600 * BYTES_PER_SECOND).is_ok_and(|left| left > minute));
        assert!(Timeout::new(60 * minute, Some(now + 10 * minute)).left(1 << 30).is_ok_and(|left| left <= 10 * minute));
        assert!(Timeout::new(minute, Some(now)).left(0).is_err());
    }
}
