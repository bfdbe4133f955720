//! Finds the nodes that a command sends its requests to.

use super::connection::{RingClientError, RingConnection};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::cli::tls::ClientTlsArgs;
use crate::cli::token::token;
use crate::cli::values::duration;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::REMOVED;
use crate::tls::Endpoint;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// File in a ring's directory that lists the nodes.
const RING_FILE: &str = "ring.json";
/// Delay before all addresses are tried again.
const AGAIN_AFTER: Duration = Duration::from_millis(200);
/// Time in which a node must tell that it was removed.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Location of the ring, and request options
#[derive(clap::Args, Clone, Debug)]
pub(super) struct RingArgs {
    /// Addresses of a gateway or of nodes, tried in turn; write https://HOST:PORT for TLS
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', env = "NODEWRIGHT_RING")]
    at: Vec<String>,
    /// Directory of a ring started by `ring up`; default without --at: try 127.0.0.1:8000, then port 7000
    #[arg(long, value_name = "DIR", conflicts_with = "at")]
    dir: Option<PathBuf>,
    /// File with the token that the ring requires
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    tls: ClientTlsArgs,
    /// Time limit for retries, and for a connection that makes no progress
    #[arg(long, alias = "within", value_name = "TIME", default_value = "30s", value_parser = duration)]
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

    /// Writes the file atomically.
    pub(super) fn save(&self, dir: &Path) -> std::io::Result<()> {
        let (path, new) = (dir.join(RING_FILE), dir.join("ring.json.new"));
        std::fs::write(&new, serde_json::to_vec_pretty(self)?)?;
        std::fs::rename(new, path)
    }
}

/// A client for the nodes of a ring.
pub(super) struct RingTarget<'t> {
    addresses: Vec<Endpoint>,
    token: Option<String>,
    pub(super) timeout: Duration,
    pub(super) json: bool,
    pub(super) terminal: &'t Terminal,
    /// Whether reads use the local state of one node instead of a majority.
    stale: bool,
    /// The addresses in the order in which they are tried.
    order: OnceLock<Vec<Endpoint>>,
}

impl RingArgs {
    pub(super) fn find<'t>(&self, terminal: &'t Terminal) -> Result<RingTarget<'t>, CliError> {
        let addresses: Vec<String> = match &self.dir {
            Some(dir) => {
                let found = RingFile::load(dir)?;
                let none = || CliError::usage(format!("{} is not a ring directory: no {RING_FILE}", dir.display()));
                let RingFile { nodes, gateway } = found.ok_or_else(none)?;
                gateway.into_iter().chain(nodes).collect()
            }
            None if self.at.is_empty() => vec!["127.0.0.1:8000".into(), "127.0.0.1:7000".into()],
            None => self.at.clone(),
        };
        let token = token(self.token_file.as_ref())?;
        let roots = self.tls.roots()?;
        Ok(RingTarget {
            addresses: addresses.iter().map(|address| Endpoint::new(address, roots.as_ref())).collect(),
            token,
            timeout: self.timeout,
            json: self.json,
            terminal,
            stale: false,
            order: OnceLock::new(),
        })
    }
}

impl<'t> RingTarget<'t> {
    /// Returns a client without progress bars for a node in this process.
    pub(super) fn local(address: &str, timeout: Duration, terminal: &'t Terminal) -> Self {
        let addresses = vec![Endpoint::new(address, None)];
        RingTarget { addresses, token: None, timeout, json: true, terminal, stale: false, order: OnceLock::new() }
    }

    /// Accepts answers that may be older than the newest files, and need no majority.
    #[must_use]
    pub(super) fn accepting_older(self) -> Self {
        RingTarget { stale: true, ..self }
    }

    /// Marks `request` as a stale read, if stale reads are accepted. `request` must be a request that reads files.
    pub(super) fn reading(&self, request: RingRequest) -> RingRequest {
        if self.stale { RingRequest::Stale(Box::new(request)) } else { request }
    }

    /// Connects to the first address that answers.
    pub(super) fn talk(&self) -> Result<RingConnection, RingClientError> {
        let (mut whys, mut may_pass) = (Vec::new(), false);
        for address in self.order.get_or_init(|| self.ordered()) {
            match RingConnection::open_at(address, self.token.as_deref(), self.timeout) {
                Ok(talk) => return Ok(talk),
                Err(why) => {
                    let is_denied = why.kind() == ErrorKind::PermissionDenied && why.to_string().starts_with("AUTH");
                    may_pass |= why.kind() != ErrorKind::InvalidData && !is_denied;
                    whys.push(format!("{address}: {why}"));
                }
            }
        }
        if !may_pass && !whys.is_empty() {
            return Err(RingClientError::Here(format!("{} (nothing was done)", whys.join("; "))));
        }
        Err(RingClientError::Nobody(format!("nobody answers ({})", whys.join("; "))))
    }

    /// Puts the first node that answers in front, and the silent ones before it last. Leaves out nodes that were removed.
    /// A paused or removed node accepts connections, so only a request shows its state. The last address always stays.
    fn ordered(&self) -> Vec<Endpoint> {
        let (mut rest, mut silent) = (&self.addresses[..], Vec::new());
        while let [address, _, ..] = rest {
            // A connection of its own, because a gateway chooses the node by the first request.
            let talk = RingConnection::open_at(address, self.token.as_deref(), PING_TIMEOUT);
            match talk.ok().map(|mut talk| talk.ask(&RingRequest::Ping, |_| true)) {
                None | Some(Err(RingClientError::Broken { .. })) => silent.push(address.clone()),
                Some(Err(refusal)) if refusal.to_string().contains(REMOVED) => {}
                Some(_) => break,
            }
            rest = &rest[1..];
        }
        [rest, &silent].concat()
    }

    /// Sends an idempotent request. Retries after temporary errors until the timeout expires.
    pub(super) fn ask(&self, request: &RingRequest, last: impl Fn(&str) -> bool) -> Result<Vec<String>, CliError> {
        let until = Instant::now() + self.timeout;
        loop {
            let lines = self.talk().and_then(|mut talk| talk.ask(request, &last));
            match lines {
                Err(trouble) if trouble.may_pass() && Instant::now() < until => std::thread::sleep(AGAIN_AFTER),
                lines => return lines.map_err(|trouble| self.failed(&trouble)),
            }
        }
    }

    /// Like `ask`, for a request with a one-line reply.
    pub(super) fn ask_line(&self, request: &RingRequest) -> Result<String, CliError> {
        Ok(self.ask(request, |_| true)?.pop().unwrap_or_default())
    }

    /// Sends a request that modifies the ring. Never retries.
    pub(super) fn change(&self, request: &RingRequest) -> Result<String, CliError> {
        let line = self.talk().and_then(|mut talk| talk.ask(request, |_| true));
        let mut lines = line.map_err(|trouble| self.failed(&trouble))?;
        Ok(lines.pop().unwrap_or_default())
    }

    /// Converts `trouble` to a command error. In JSON mode, prints the error and leaves the message empty.
    pub(super) fn failed(&self, trouble: &RingClientError) -> CliError {
        let status = trouble.status();
        if self.json {
            let problem = json!({ "code": trouble.code(), "message": trouble.to_string(), "state": trouble.state() });
            self.terminal.json(&json!({ "problem": problem }));
            return CliError { status, message: String::new() };
        }
        CliError { status, message: trouble.to_string() }
    }

    /// Returns the answer, or converts its error to a command error with the matching exit status.
    pub(super) fn well<T, E: Into<RingClientError>>(&self, answer: Result<T, E>) -> Result<T, CliError> {
        answer.map_err(|error| self.failed(&error.into()))
    }
}
