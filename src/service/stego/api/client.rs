//! A client of the steganography service. The client is not a cluster member and runs one task at a time, so
//! create one client for each thread.

use super::connection::{ServerConnection, Timeout};
use crate::base::error::Effect;
use crate::runtime::transport::keys;
use crate::service::stego::service::task_client::RetryIntervals;
use crate::service::stego::service::{
    ClientAction, ClientEvent, OwnerKey, StegoStats, TaskClient, TaskId, TaskInput, TaskReply, TaskRequest,
};
use crate::service::stego::{ExtractOptions, extract};
use crate::web::tls::{Endpoint, Endpoints, TrustedRoots};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

/// Timeout for all requests except the submission of a task.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);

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
    /// Keeps its order: [`TaskClient`] chooses the server for each request.
    servers: Endpoints,
    connections: BTreeMap<String, ServerConnection>,
    token: Option<String>,
    /// Chosen at random for the first task, unless it was given.
    key: Option<OwnerKey>,
    /// The server that answered last.
    first: usize,
    /// How long a server may take for a task.
    task_timeout: Duration,
    pace: RetryIntervals,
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
            pace: RetryIntervals::default(),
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
        if let Some(mut kept) = self.connections.remove(server)
            && let Ok(answer) = kept.exchange(request, timeout)
        {
            self.connections.insert(server.to_string(), kept);
            return Ok(answer);
        }
        // Servers name each other without a scheme, and a client that was given `https://` must never send plain bytes.
        let is_tls = self.servers.addresses().iter().any(|server| Endpoint::new(server, None).is_tls());
        let endpoint = self.servers.endpoint(server).requiring_tls(is_tls);
        let mut new = match ServerConnection::open(&endpoint, &self.servers, self.token.as_deref(), greeting)? {
            Ok(new) => new,
            Err(why) => return Ok(TaskReply::Refused(why)),
        };
        let answer = new.exchange(request, timeout).inspect_err(|_| _ = new.leave(&mut self.servers))?;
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
        let (begun, payload, format) = (Instant::now(), work.payload.clone(), work.format);
        let task = TaskId { client: self.name.clone(), request };
        let key = self.own_key().map_err(|error| TaskError::Failed(error.to_string()))?;
        let mut errand = TaskClient::new(task, key, work, self.servers.addresses().to_vec(), self.first, self.pace);
        let (mut step, mut result, mut wrong) = (errand.begin(), Bytes::new(), 0);
        let mut distrusted = BTreeSet::new();
        loop {
            if until.is_some_and(|until| Instant::now() > until) {
                return Err(TaskError::TimedOut(begun.elapsed()));
            }
            let told = match step {
                ClientAction::Ask { server, request } => match self.exchange(&server, &request, until) {
                    Ok(answer) => ClientEvent::Answer(answer),
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                        distrusted.insert(server.clone());
                        if distrusted.len() >= self.servers.addresses().len() {
                            return Err(TaskError::Failed(format!("{server}: {error}")));
                        }
                        ClientEvent::Broken
                    }
                    Err(_) => ClientEvent::Broken,
                },
                ClientAction::Wait(time) => {
                    // A server that is cut off knows no leader, but another one behind its name may.
                    self.connections.retain(|_, connection| !connection.leave(&mut self.servers));
                    // The client must poll: servers do not announce a new leader.
                    std::thread::sleep(Timeout::new(time, until).left(0).unwrap_or_default());
                    ClientEvent::Waited
                }
                ClientAction::Look(image) => {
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
                    self.first = errand.first_server();
                    let server = errand.server.unwrap_or_default();
                    let (took, retries) = (begun.elapsed(), errand.retries);
                    return Ok(TaskImage { image: result, server, took, retries, wrong });
                }
            };
            step = errand.handle(told);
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
pub fn verify_payload(image: &[u8], payload: &[u8], format: crate::service::stego::Format) -> bool {
    let reading = ExtractOptions { format: Some(format), ..ExtractOptions::default() };
    extract(image, &reading, None).is_ok_and(|found| found.payload.bytes() == payload)
}
