//! Parses the address of a PostgreSQL database, and connects to its writable server.

use super::super::database::Failure;
use super::super::shipping::Timeline;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::error::Severity;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{AsyncMessage, Client, Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

/// Each address gets this time, so that a silent one does not hide the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The system asks its second name server after 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);
/// After a writable server has answered, the other hosts get this time to answer too. One of them may have been
/// promoted later.
const OTHER_HOSTS_TIMEOUT: Duration = Duration::from_millis(500);
const DEFAULT_PORT: u16 = 5432;
/// Replaces the parser's own message, which could quote the password.
const UNREADABLE: &str = "the address is no PostgreSQL URL, lacks the user or the host, or has an unknown option. In a \
    password, write @ as %40 and / as %2F";
/// Asks whether the server is read-only, and sets a lock timeout if there is none. A server process that waits for a
/// lock does not notice that its client has gone, so such processes would pile up.
const OPENING: &str = "SELECT current_setting('transaction_read_only'),
    CASE WHEN current_setting('lock_timeout') = '0' THEN set_config('lock_timeout', '5s', false) END";
/// Reads the timeline from the name of the current WAL file. The control file may still show the timeline from before a
/// promotion.
const IDENTITY: &str =
    "SELECT system_identifier, ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int,
    extract(epoch FROM pg_postmaster_start_time())::text FROM pg_control_system()";
const FORMER: &str = "it is a former primary, and another server was promoted. If that server is lost for good, see \
    `nodewright actors adopt --help`";

pub(super) struct Address {
    config: Config,
    /// The file of `sslrootcert`.
    authorities: Option<String>,
}

impl Address {
    /// Parses a URL. The parser of `tokio_postgres` does not know the options about certificates, so they are taken out
    /// first. With TLS, this module always verifies the certificate.
    pub(super) fn parse(url: &str) -> Result<Self, &'static str> {
        let (start, query) = url.trim().split_once('?').unwrap_or((url.trim(), ""));
        let (mut options, mut authorities) = (Vec::new(), None);
        for option in query.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("sslmode", "verify-ca" | "verify-full")) => options.push("sslmode=require"),
                Some(("sslrootcert", "system")) => options.push("sslmode=require"),
                Some(("sslrootcert", file)) => authorities = Some(file.replace("%2F", "/").replace("%20", " ")),
                _ => options.push(option),
            }
        }
        let text = if options.is_empty() { start.to_owned() } else { format!("{start}?{}", options.join("&")) };
        let config: Config = text.parse().map_err(|_| UNREADABLE)?;
        let has_password = |host: &Host| matches!(host, Host::Tcp(name) if name.contains('@'));
        let (hosts, ports) = (config.get_hosts(), config.get_ports());
        let is_complete = config.get_user().is_some() && !hosts.is_empty() && config.get_hostaddrs().is_empty();
        let has_raw_at = start.contains("://") && start.matches('@').count() > 1;
        if !is_complete || has_raw_at || hosts.iter().any(has_password) || ports.len() > 1 && ports.len() != hosts.len()
        {
            return Err(UNREADABLE);
        }
        Ok(Address { config, authorities })
    }

    /// Connects to a host that takes writes, and also returns its place in the list. Of several, it takes the one that
    /// was promoted last, because a former primary may have returned. Among equals, the host `first` comes first.
    pub(super) async fn connect(
        self: &Arc<Self>,
        first: usize,
        earliest: Option<Timeline>,
    ) -> Result<(Session, usize), Failure> {
        let (count, mut attempts) = (self.config.get_hosts().len(), JoinSet::new());
        for at in 0..count {
            let address = self.clone();
            attempts.spawn(async move { (at, address.connect_to(at, earliest).await) });
        }
        let (mut writers, mut failures) = (Vec::new(), BTreeMap::new());
        // Each attempt has its own time limit.
        let limit = |is_served: bool| if is_served { OTHER_HOSTS_TIMEOUT } else { Duration::MAX };
        while let Ok(Some(ended)) = timeout(limit(!writers.is_empty()), attempts.join_next()).await {
            match ended.map_err(transient)? {
                (at, Ok(session)) => writers.push((session, at)),
                (at, Err(it)) => {
                    _ = failures.insert(at, Failure { why: format!("{}: {}", self.place(at), it.why), ..it })
                }
            }
        }
        writers.sort_by_key(|(session, at)| {
            (session.timeline().map(|it| it.number), Reverse((at + count - first) % count))
        });
        if let Some((best, at)) = writers.pop() {
            let Some((_, second)) = writers.iter().find(|(other, _)| other.is_split_brain_with(&best)) else {
                return Ok((best, at));
            };
            let (one, other) = (self.place(at), self.place(*second));
            return Err(Failure::permanent(format!(
                "PostgreSQL at {one} and at {other} take writes, and neither was promoted from the other: stop the wrong one"
            )));
        }
        let failures = Vec::from_iter(failures.into_values());
        let why = Vec::from_iter(failures.iter().map(|it| it.why.as_str())).join("; ");
        let why = format!("PostgreSQL at {why}. Check the server, and its address in `Store::postgres`");
        Err(Failure { is_permanent: failures.iter().all(|it| it.is_permanent), ..Failure::transient(why) })
    }

    fn port(&self, at: usize) -> u16 {
        let ports = self.config.get_ports();
        ports.get(at).or(ports.first()).copied().unwrap_or(DEFAULT_PORT)
    }

    fn place(&self, at: usize) -> String {
        match &self.config.get_hosts()[at] {
            Host::Tcp(name) => format!("{name}:{}", self.port(at)),
            Host::Unix(folder) => socket_in(folder, self.port(at)).display().to_string(),
        }
    }

    async fn connect_to(&self, at: usize, earliest: Option<Timeline>) -> Result<Session, Failure> {
        match &self.config.get_hosts()[at] {
            Host::Tcp(name) => self.over_tcp(name, self.port(at), earliest).await,
            Host::Unix(folder) => {
                let stream = UnixStream::connect(socket_in(folder, self.port(at)));
                let open = async { Session::begin(&self.config, stream.await.map_err(transient)?, NoTls).await };
                in_time(open).await?.unless_before(earliest)
            }
        }
    }

    async fn over_tcp(&self, name: &str, port: u16, earliest: Option<Timeline>) -> Result<Session, Failure> {
        let mut failure = Failure::transient("the name has no address");
        let addresses = timeout(LOOKUP_TIMEOUT, lookup_host((name, port))).await;
        let addresses = addresses.map_err(|_| Failure::transient("the name server does not answer"))?;
        for address in Vec::from_iter(addresses.map_err(transient)?) {
            match in_time(self.open(name, address)).await.and_then(|session| session.unless_before(earliest)) {
                Ok(session) => return Ok(session),
                Err(new) if new.is_permanent || !failure.is_permanent => failure = new,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    async fn open(&self, name: &str, address: SocketAddr) -> Result<Session, Failure> {
        let stream = TcpStream::connect(address).await.map_err(transient)?;
        stream.set_nodelay(true).map_err(transient)?;
        let (mut config, mode) = (self.config.clone(), self.config.get_ssl_mode());
        let is_near = address.ip().to_canonical().is_loopback() && self.authorities.is_none();
        if mode == SslMode::Disable || mode == SslMode::Prefer && is_near {
            return Session::begin(config.ssl_mode(SslMode::Disable), stream, NoTls).await;
        }
        let tls = MakeTlsConnect::<TcpStream>::make_tls_connect(&mut self.tls()?, name).map_err(transient)?;
        Session::begin(config.ssl_mode(SslMode::Require), stream, tls).await.map_err(|failure| {
            // Only the text tells: tokio-postgres keeps the kinds of its errors private.
            match failure.why.contains("TLS") {
                true => Failure { why: format!("{} (see `sslrootcert` and `sslmode`)", failure.why), ..failure },
                false => failure,
            }
        })
    }

    /// Reads the authorities for each connection, because they may be renewed.
    #[allow(
        deprecated,
        reason = "rustls prefers aws-lc for its post-quantum key exchange; the links already need ring"
    )]
    fn tls(&self) -> Result<MakeRustlsConnect, Failure> {
        let certificates: Vec<CertificateDer<'_>> = match &self.authorities {
            Some(file) => CertificateDer::pem_file_iter(file)
                .and_then(Iterator::collect)
                .map_err(|error| Failure::permanent(format!("the authorities in {file} cannot be read: {error}")))?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(transient)?;
        Ok(MakeRustlsConnect::new(builder.with_root_certificates(roots).with_no_client_auth()))
    }
}

fn socket_in(folder: &Path, port: u16) -> PathBuf {
    folder.join(format!(".s.PGSQL.{port}"))
}

async fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    timeout(CONNECT_TIMEOUT, work).await.unwrap_or_else(|_| Err(Failure::transient("it does not answer")))
}

/// A connection to a writable server. It closes when it is dropped, even in the middle of a query.
pub(super) struct Session {
    pub(super) client: Client,
    warning: Arc<Mutex<Option<String>>>,
    task: AbortHandle,
    opened: Instant,
    /// The server's timeline, and the time of its start; `None` if it hides them.
    server: Option<(Timeline, String)>,
}

impl Session {
    async fn begin<S, T>(config: &Config, stream: S, tls: T) -> Result<Self, Failure>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        T: TlsConnect<S, Stream: Send + 'static>,
    {
        let (client, mut connection) = config.connect_raw(stream, tls).await.map_err(explained)?;
        let warning = Arc::new(Mutex::new(None));
        let last = warning.clone();
        let task = tokio::spawn(async move {
            while let Some(Ok(message)) = std::future::poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notice(notice) = message
                    && notice.parsed_severity() == Some(Severity::Warning)
                {
                    *last.lock().unwrap_or_else(PoisonError::into_inner) = Some(notice.message().to_owned());
                }
            }
        });
        let mut session = Session { client, warning, task: task.abort_handle(), opened: Instant::now(), server: None };
        let mode = session.client.query_typed_one(OPENING, &[]).await;
        if mode.and_then(|row| row.try_get::<_, String>(0)).map_err(explained)? != "off" {
            return Err(Failure::transient("it takes no writes"));
        }
        session.server = match session.identity().await {
            // These classes mean that the server lacks a function, or that the user may not call it.
            Err(error) if error.code().is_some_and(|it| ["0A", "42"].contains(&&it.code()[..2])) => None,
            identity => Some(identity.map_err(explained)?),
        };
        Ok(session)
    }

    async fn identity(&self) -> Result<(Timeline, String), tokio_postgres::Error> {
        let row = self.client.query_typed_one(IDENTITY, &[]).await?;
        let (system, number): (i64, i32) = (row.try_get(0)?, row.try_get(1)?);
        Ok((Timeline { system: system as u64, number: number as u32 }, row.try_get(2)?))
    }

    pub(super) fn age(&self) -> Duration {
        self.opened.elapsed()
    }

    pub(super) fn timeline(&self) -> Option<Timeline> {
        self.server.as_ref().map(|(timeline, _)| *timeline)
    }

    pub(super) fn is_before(&self, timeline: Option<Timeline>) -> bool {
        self.timeline().zip(timeline).is_some_and(|(own, other)| own.is_before(other))
    }

    fn unless_before(self, earliest: Option<Timeline>) -> Result<Self, Failure> {
        if self.is_before(earliest) { Err(Failure::transient(FORMER)) } else { Ok(self) }
    }

    /// Returns whether this session and `best` show a split brain: two writable servers, of which this one is not the
    /// former primary of the other. Two hosts may be poolers in front of the same server, which is no conflict.
    fn is_split_brain_with(&self, best: &Session) -> bool {
        self.server.is_some() && best.server.is_some() && self.server != best.server && !self.is_before(best.timeline())
    }

    /// Returns the server's last warning since the call before.
    pub(super) fn take_warning(&self) -> Option<String> {
        self.warning.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) fn transient(error: impl Error) -> Failure {
    Failure::transient(error.to_string())
}

/// The details of a server's error are left out, because they can quote a row.
pub(super) fn explained(error: tokio_postgres::Error) -> Failure {
    if let Some(refusal) = error.as_db_error() {
        // These classes are about the login, the database, the schema and the rights.
        let is_permanent = ["28", "3D", "3F", "42"].iter().any(|class| refusal.code().code().starts_with(class));
        return Failure { is_permanent, ..Failure::transient(refusal.message()) };
    }
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    Failure::transient(Vec::from_iter(causes.map(ToString::to_string)).join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_providers_print_them() {
        let read = |url: &str| Address::parse(url).map(|it| (it.config.get_ssl_mode(), it.authorities));
        let strict = "postgresql://u:p%40w@a:1,b/db?sslmode=verify-full&sslrootcert=/ca.pem&application_name=x\n";
        assert_eq!(read(strict), Ok((SslMode::Require, Some("/ca.pem".into()))));
        assert_eq!(read("host=/run/postgresql user=u"), Ok((SslMode::Prefer, None)));
        for wrong in [
            "",
            "mysql://u:p@a/db",
            "postgres://u:p@w@a/db",
            "postgres://u:p@w/x@a/db",
            "postgres://u@a/db?colour=red",
            "postgres://a/db",
        ] {
            assert_eq!(read(wrong), Err(UNREADABLE), "{wrong}");
        }
    }
}
