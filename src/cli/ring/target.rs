//! Makes the client of a command, and turns its errors into exit statuses.

use crate::base::error::Effect;
use crate::cli::CliError;
use crate::cli::serving::folder_access::{ServerAccess, read_token};
use crate::cli::store_folder::{await_cluster, await_start, check_addresses, is_claimed};
use crate::cli::supervise::POLL_INTERVAL;
use crate::cli::terminal::Terminal;
use crate::cli::tls::ClientTlsArgs;
use crate::cli::values::duration;
use crate::runtime::transport::private;
use crate::service::ring::client::{Client, prefix_of};
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::OK;
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// File in a ring's directory that lists the nodes.
const RING_FILE: &str = "ring.json";
/// The directory of `ring up` without options.
pub(super) const DEFAULT_DIR: &str = "nodes";
/// The gateway and the first node of `ring up` without options.
const DEFAULT_ADDRESSES: [&str; 2] = ["127.0.0.1:8000", "127.0.0.1:7000"];

/// Location of the ring, and request options
#[derive(clap::Args, Clone, Debug)]
pub(super) struct RingArgs {
    /// Addresses of a gateway or of nodes, tried in turn; write https://HOST:PORT for TLS
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', env = "NODEWRIGHT_RING")]
    at: Vec<String>,
    /// Directory of a ring started by `ring up`, or of a running server; default without --at: try 127.0.0.1:8000, then port 7000
    #[arg(long, value_name = "DIR", conflicts_with = "at")]
    dir: Option<PathBuf>,
    /// File with the token that the ring requires; default: that of the ring in --dir, or in nodes/
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    tls: ClientTlsArgs,
    /// Time limit for retries, and for a connection that makes no progress
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    pub(super) timeout: Duration,
    /// Print one JSON object per line
    #[arg(long)]
    pub(super) json: bool,
}

/// Content of `ring.json`.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct RingFile {
    /// The nodes' addresses, in order.
    pub(super) nodes: Vec<String>,
    /// Address of the gateway, if the ring has one.
    pub(super) gateway: Option<String>,
    /// The file with the token, if clients need one. A relative path begins in the ring's directory.
    pub(super) token_file: Option<PathBuf>,
}

impl RingFile {
    pub(super) fn load(dir: &Path) -> Result<Option<Self>, CliError> {
        let path = dir.join(RING_FILE);
        match std::fs::read(&path) {
            Ok(text) => match serde_json::from_slice(&text) {
                Ok(file) => Ok(Some(file)),
                Err(error) => Err(CliError::usage(format!("{} is not a valid ring file: {error}", path.display()))),
            },
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(CliError::usage(format!("{}: {error}", path.display()))),
        }
    }

    /// Returns how a client reaches this ring, whose directory is `dir`.
    fn into_access(self, dir: &Path) -> RingAccess {
        let addresses = self.gateway.into_iter().chain(self.nodes).collect();
        RingAccess { addresses, token_file: self.token_file.map(|file| dir.join(file)) }
    }

    /// Writes the file atomically.
    pub(super) fn save(&self, dir: &Path) -> std::io::Result<()> {
        private::replace(&dir.join(RING_FILE), &serde_json::to_vec_pretty(self)?)
    }
}

/// The addresses of a ring, and the token that was found for them.
struct RingAccess {
    addresses: Vec<String>,
    token_file: Option<PathBuf>,
}

/// A client for the nodes of a ring.
pub(super) struct RingTarget<'t> {
    pub(super) client: Client,
    pub(super) json: bool,
    pub(super) terminal: &'t Terminal,
}

impl RingArgs {
    pub(super) fn find<'t>(&self, terminal: &'t Terminal) -> Result<RingTarget<'t>, CliError> {
        let mut timeout = self.timeout;
        let RingAccess { addresses, token_file } = match &self.dir {
            Some(dir) => self.in_folder(dir)?,
            None if self.at.is_empty() => {
                if !await_default_ring(self.timeout) {
                    // The time is used up. One more attempt gives the usual error.
                    timeout = POLL_INTERVAL;
                }
                let has_default =
                    |ring: &RingAccess| ring.addresses.iter().any(|it| DEFAULT_ADDRESSES.contains(&&**it));
                let other = || RingAccess { addresses: DEFAULT_ADDRESSES.map(String::from).into(), token_file: None };
                in_default_folder().filter(has_default).unwrap_or_else(other)
            }
            None => {
                let is_named = |ring: &RingAccess| self.at.iter().all(|address| ring.addresses.contains(address));
                let token_file = in_default_folder().filter(is_named).and_then(|ring| ring.token_file);
                RingAccess { addresses: self.at.clone(), token_file }
            }
        };
        let token = read_token(self.token_file.as_ref().or(token_file.as_ref()))?;
        let client = token.into_iter().fold(Client::new(addresses), Client::token);
        let client = self.tls.roots()?.into_iter().fold(client, Client::trust).timeout(timeout);
        Ok(RingTarget { client, json: self.json, terminal })
    }

    fn in_folder(&self, dir: &Path) -> Result<RingAccess, CliError> {
        if let Some(server) = ServerAccess::in_folder(dir) {
            return Ok(RingAccess { addresses: vec![server.listen], token_file: server.ring_token_file });
        }
        await_cluster(dir, self.timeout);
        let none = || {
            let why = format!("no server runs in {}, and it has no {RING_FILE} of `ring up`", dir.display());
            CliError::usage(format!("{why} (nothing was done): start the server, or name running nodes with --at"))
        };
        let ring = RingFile::load(dir)?.ok_or_else(none)?.into_access(dir);
        check_addresses(dir, &ring.addresses)?;
        Ok(ring)
    }
}

/// Waits until a ring listens at a default address, and has written its token. After `ring up &`, the shell may run the
/// next command first. Returns false if nothing listens within `timeout`.
fn await_default_ring(timeout: Duration) -> bool {
    let began = Instant::now();
    while !DEFAULT_ADDRESSES.iter().any(|address| TcpStream::connect(address).is_ok()) {
        if began.elapsed() > timeout {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    await_start(Path::new(DEFAULT_DIR), timeout.saturating_sub(began.elapsed()), || true);
    true
}

/// Returns the ring that `ring up` runs in its default directory. The token of a stopped ring must not be sent, because
/// another program may have its addresses now.
fn in_default_folder() -> Option<RingAccess> {
    let dir = Some(Path::new(DEFAULT_DIR)).filter(|dir| is_claimed(dir))?;
    Some(RingFile::load(dir).ok()??.into_access(dir))
}

impl RingTarget<'_> {
    /// Accepts answers that may be older than the newest files, and need no majority.
    #[must_use]
    pub(super) fn accepting_older(self) -> Self {
        RingTarget { client: self.client.stale(), ..self }
    }

    /// Sends a request. Retries after temporary errors without an effect, until the timeout expires.
    pub(super) fn ask(&self, request: &RingRequest) -> Result<Vec<String>, CliError> {
        self.or_fail(self.client.ask(request))
    }

    /// Like `ask`, for a request with a one-line reply. Only `OK` proves that the ring has done it.
    pub(super) fn ask_line(&self, request: &RingRequest) -> Result<String, CliError> {
        match self.ask(request)?.concat() {
            line if line.split(' ').next() == Some(OK) => Ok(line),
            line => self.or_fail(Err(ClientError::Unexpected(line.chars().take(100).collect()))),
        }
    }

    /// Converts `error` to a command error. In JSON mode, prints the error, with the `name` of its file if the command
    /// has several, and leaves the message empty.
    pub(super) fn failed(&self, error: &ClientError, name: Option<&str>) -> CliError {
        let (status, code) = status_and_code(error);
        if !self.json {
            let missing = "the ring's token is missing or wrong (nothing was done): name its file with --token-file, or \
                           the directory of a running node with --dir";
            return CliError { status, message: if error.lacks_token() { missing.into() } else { error.to_string() } };
        }
        let mut report = json!({ "problem": { "code": code, "message": error.to_string(), "state": error.effect() } });
        name.into_iter().for_each(|name| report["name"] = name.into());
        self.terminal.json(&report);
        CliError { status, message: String::new() }
    }

    /// Returns the answer, or converts its error to a command error with the matching exit status.
    pub(super) fn or_fail<T>(&self, answer: Result<T, ClientError>) -> Result<T, CliError> {
        answer.map_err(|error| self.failed(&error, None))
    }
}

/// Parses a file name for the ring.
pub(super) fn name(text: &str) -> Result<FileName, CliError> {
    FileName::from_bytes(text.as_bytes())
        .map_err(|error| CliError::usage(format!("'{}': {error}", text.escape_debug())))
}

/// Parses the name of a folder, and returns the start of the names of its files.
pub(super) fn folder_prefix(text: &str) -> Result<String, CliError> {
    let prefix = prefix_of(text);
    if prefix.is_empty() { Ok(prefix) } else { name(&prefix).map(String::from) }
}

/// Returns the exit status for an error, and its code in JSON.
fn status_and_code(error: &ClientError) -> (u8, &'static str) {
    let (status, code) = match (error, error.code()) {
        (ClientError::Unreachable(_), _) => (4, "unreachable"),
        (ClientError::Broken { .. }, _) => (4, "broken"),
        (ClientError::Damaged(_) | ClientError::Changed, _) => (1, "damaged"),
        (ClientError::Local(_) | ClientError::Denied(_) | ClientError::Name(_), _) => (1, "here"),
        (_, Some(ErrorCode::Unavailable)) => (4, "unavailable"),
        (_, Some(ErrorCode::Busy)) => (4, "busy"),
        (_, Some(ErrorCode::NotFound)) => (5, "no_file"),
        (_, Some(ErrorCode::Conflict)) => (1, "conflict"),
        (_, Some(ErrorCode::Full)) => (1, "full"),
        (_, Some(ErrorCode::Range)) => (1, "range"),
        (_, Some(ErrorCode::Auth)) => (1, "auth"),
        (_, None) => (1, "refused"),
    };
    (if error.effect() == Effect::Unknown { 3 } else { status }, code)
}
