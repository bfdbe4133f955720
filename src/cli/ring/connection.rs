//! A blocking client connection for the text protocol.

use crate::error::Effect;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::client_replies::{ReplyError, accepted};
use crate::service::ring::text::reply::ErrorCode;
use crate::tls::{BlockingStream, Endpoint};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;
use thiserror::Error;

/// Connect timeout for each address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest line of an answer, in bytes.
const LINE_BYTES_MAX: u64 = 16 << 10;
/// Buffer size for reads and writes, in bytes.
pub(super) const BLOCK_BYTES: usize = 256 << 10;

/// Reason why a request failed or has an unknown outcome.
#[derive(Debug, Error)]
pub(super) enum RingClientError {
    /// No node could serve the request, so nothing was done.
    #[error("{0} (nothing was done)")]
    Nobody(String),
    /// A node rejected the request.
    #[error("{0}")]
    Refused(#[from] ReplyError),
    /// The connection broke during a request.
    #[error("the connection broke: {error} ({})", if *.unknown { "whether it was done is not known" } else { "nothing was done" })]
    Broken { error: io::Error, unknown: bool },
    /// The node answered, but its reply is invalid.
    #[error("{0}")]
    Wrong(String),
    /// A local error, such as an unreadable file.
    #[error("{0}")]
    Here(String),
    /// A stream did not take the downloaded bytes.
    #[error("cannot write the output: {0}")]
    Output(io::Error),
}

impl RingClientError {
    fn node_code(&self) -> Option<ErrorCode> {
        match self {
            RingClientError::Refused(ReplyError::Refused { code, .. }) => *code,
            _ => None,
        }
    }

    /// Returns whether the request took effect.
    fn effect(&self) -> Effect {
        match self {
            RingClientError::Refused(error) => error.effect(),
            RingClientError::Broken { unknown: true, .. } => Effect::Unknown,
            _ => Effect::NotDone,
        }
    }

    /// Returns the exit status for this error.
    pub(super) fn status(&self) -> u8 {
        match (self, self.node_code()) {
            _ if self.effect() == Effect::Unknown => 3,
            (RingClientError::Nobody(_) | RingClientError::Broken { .. }, _)
            | (_, Some(ErrorCode::Unavailable | ErrorCode::Busy)) => 4,
            (_, Some(ErrorCode::NotFound)) => 5,
            _ => 1,
        }
    }

    pub(super) fn code(&self) -> &'static str {
        match (self, self.node_code()) {
            (RingClientError::Nobody(_), _) => "unreachable",
            (RingClientError::Broken { .. }, _) => "broken",
            (RingClientError::Wrong(_), _) => "damaged",
            (RingClientError::Here(_) | RingClientError::Output(_), _) => "here",
            (_, Some(ErrorCode::Unavailable)) => "unavailable",
            (_, Some(ErrorCode::Conflict)) => "conflict",
            (_, Some(ErrorCode::Busy)) => "busy",
            (_, Some(ErrorCode::Full)) => "full",
            (_, Some(ErrorCode::NotFound)) => "no_file",
            (_, Some(ErrorCode::Range)) => "range",
            (_, Some(ErrorCode::Auth)) => "auth",
            (RingClientError::Refused(_), None) => "refused",
        }
    }

    pub(super) fn state(&self) -> &'static str {
        if self.status() == 3 { "unknown" } else { "not_done" }
    }

    /// Returns whether the error is temporary, so that a retry may succeed.
    pub(super) fn may_pass(&self) -> bool {
        self.status() == 4
    }

    fn lost(error: io::Error) -> Self {
        RingClientError::Broken { error, unknown: false }
    }
}

/// A connection to a node or gateway.
pub(super) struct RingConnection {
    stream: BufReader<Box<dyn BlockingStream>>,
}

impl RingConnection {
    /// Connects to a node without TLS, and authenticates if `token` is given.
    pub(super) fn open(address: &str, token: Option<&str>, timeout: Duration) -> io::Result<RingConnection> {
        Self::open_at(&Endpoint::new(address, None), token, timeout)
    }

    /// Connects, and authenticates if `token` is given. An error of the kind `InvalidData` is a refusal by TLS.
    pub(super) fn open_at(endpoint: &Endpoint, token: Option<&str>, timeout: Duration) -> io::Result<RingConnection> {
        let mut failed = io::Error::from(io::ErrorKind::NotFound);
        for address in endpoint.address().to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
                Ok(stream) => {
                    stream.set_nodelay(true)?;
                    stream.set_read_timeout(Some(timeout))?;
                    stream.set_write_timeout(Some(timeout))?;
                    let stream = endpoint.prepare(stream)?;
                    let mut talk = RingConnection { stream: BufReader::with_capacity(BLOCK_BYTES, stream) };
                    if let Some(token) = token {
                        talk.say(format!("AUTH {token}\n").as_bytes())?;
                        let line = talk.line()?;
                        accepted(&line).map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, why))?;
                    }
                    return Ok(talk);
                }
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    pub(super) fn say(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)?;
        self.stream.get_mut().flush()
    }

    /// Reads the next line, without its line break.
    pub(super) fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        let read = (&mut self.stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        read.map_err(|error| match error.kind() {
            // A socket reports a read timeout as `WouldBlock`.
            io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
            _ => error,
        })?;
        if line.pop() != Some(b'\n') {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(String::from_utf8_lossy(&line).trim_end_matches('\r').to_owned())
    }

    /// Sends `request`, and reads reply lines until `last` returns true.
    pub(super) fn ask(
        &mut self,
        request: &RingRequest,
        last: impl Fn(&str) -> bool,
    ) -> Result<Vec<String>, RingClientError> {
        self.say(format!("{request}\n").as_bytes()).map_err(RingClientError::lost)?;
        let unknown = matches!(request, RingRequest::Delete(_) | RingRequest::Undo(_) | RingRequest::Drain(_))
            || matches!(request, RingRequest::Forget(_) | RingRequest::Rebuild);
        self.lines(last, |error| RingClientError::Broken { error, unknown })
    }

    /// Reads the lines of a reply up to the last one. `broken` explains a connection that ends before.
    pub(super) fn lines(
        &mut self,
        last: impl Fn(&str) -> bool,
        broken: impl Fn(io::Error) -> RingClientError,
    ) -> Result<Vec<String>, RingClientError> {
        let mut lines = Vec::new();
        loop {
            let line = self.line().map_err(&broken)?;
            if lines.is_empty() {
                accepted(&line)?;
            }
            let ends = last(&line);
            lines.push(line);
            if ends {
                return Ok(lines);
            }
        }
    }

    /// Reads the next bytes of a body into `block`.
    pub(super) fn bytes(&mut self, block: &mut [u8]) -> io::Result<usize> {
        let read = self.stream.read(block)?;
        if read == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(read) }
    }
}
