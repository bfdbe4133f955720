//! Reads the address of a PostgreSQL server, and connects to it.

use super::super::database::Failure;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::error::Severity;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{AsyncMessage, Client, Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

/// Each address gets this time, so that a silent one does not hide the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// When one host takes writes, the next gets this time to show that it was promoted later.
const RIVALS_TIMEOUT: Duration = Duration::from_millis(500);
const DEFAULT_PORT: u16 = 5432;
/// The parser's own message could quote the password.
const UNREADABLE: &str = "the address is no PostgreSQL URL, lacks the user or the host, or has an unknown option. In a \
    password, write @ as %40 and / as %2F";

/// A connection. It closes when it is dropped, also in the middle of a query.
pub(super) struct Session {
    pub(super) client: Client,
    warning: Arc<Mutex<Option<String>>>,
    task: AbortHandle,
    opened: Instant,
}

impl Session {
    pub(super) fn age(&self) -> Duration {
        self.opened.elapsed()
    }

    async fn timeline(&self) -> Result<u32, Failure> {
        let row = self.client.query_typed_one("SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)", &[]).await;
        u32::from_str_radix(&row.and_then(|row| row.try_get::<_, String>(0)).map_err(explained)?, 16).map_err(passing)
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

pub(super) struct Address {
    config: Config,
    /// The file of `sslrootcert`.
    authorities: Option<String>,
}

impl Address {
    /// The client's parser lacks the options that check certificates. This module always checks them.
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

    pub(super) fn has_several_hosts(&self) -> bool {
        self.config.get_hosts().len() > 1
    }

    /// Connects to a host that takes writes, and also returns its place in the list. Of several, it takes the one that
    /// was promoted last, because a former primary may have returned. Among equals, the host `first` comes first.
    pub(super) async fn connect(self: &Arc<Self>, first: usize) -> Result<(Session, usize), Failure> {
        let (count, mut attempts) = (self.config.get_hosts().len(), JoinSet::new());
        for at in 0..count {
            let address = self.clone();
            attempts.spawn(async move { (at, address.connect_to(at).await) });
        }
        let (mut writers, mut failures) = (Vec::new(), BTreeMap::new());
        // Each attempt has its own time limit.
        let limit = |is_served: bool| if is_served { RIVALS_TIMEOUT } else { Duration::MAX };
        while let Ok(Some(ended)) = timeout(limit(!writers.is_empty()), attempts.join_next()).await {
            match ended.map_err(passing)? {
                (at, Ok((session, timeline))) => writers.push((timeline, at, session)),
                (at, Err(failure)) => _ = failures.insert(at, failure),
            }
        }
        let best =
            writers.into_iter().max_by_key(|(timeline, at, _)| (*timeline, Reverse((at + count - first) % count)));
        if let Some((_, at, session)) = best {
            return Ok((session, at));
        }
        let failures = Vec::from_iter(failures.into_values());
        let why = Vec::from_iter(failures.iter().map(|it| it.why.as_str())).join("; ");
        let why = format!("PostgreSQL at {why}. Check the server, and its address in `Store::postgres`");
        Err(Failure { why, is_lasting: failures.iter().all(|it| it.is_lasting) })
    }

    /// Also returns the server's timeline, which rises with each promotion.
    async fn connect_to(&self, at: usize) -> Result<(Session, u32), Failure> {
        let ports = self.config.get_ports();
        let port = ports.get(at).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
        let (place, session) = match &self.config.get_hosts()[at] {
            Host::Tcp(name) => (format!("{name}:{port}"), self.over_tcp(name, port).await),
            Host::Unix(folder) => {
                let path = folder.join(format!(".s.PGSQL.{port}"));
                let open =
                    async { begin(&self.config, UnixStream::connect(&path).await.map_err(passing)?, NoTls).await };
                (path.display().to_string(), in_time(open).await)
            }
        };
        let session = session.map_err(|failure| Failure { why: format!("{place}: {}", failure.why), ..failure })?;
        // A server that hides its timeline is still of use: the store itself refuses an older copy.
        let timeline = if self.has_several_hosts() { in_time(session.timeline()).await.unwrap_or(0) } else { 0 };
        Ok((session, timeline))
    }

    async fn over_tcp(&self, name: &str, port: u16) -> Result<Session, Failure> {
        let mut failure = Failure::passing("the name has no address");
        for address in in_time(async { Ok(Vec::from_iter(lookup_host((name, port)).await.map_err(passing)?)) }).await? {
            match in_time(self.open(name, address)).await {
                Ok(session) => return Ok(session),
                Err(new) if new.is_lasting || !failure.is_lasting => failure = new,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    async fn open(&self, name: &str, address: SocketAddr) -> Result<Session, Failure> {
        let stream = TcpStream::connect(address).await.map_err(passing)?;
        stream.set_nodelay(true).map_err(passing)?;
        let (mut config, mode) = (self.config.clone(), self.config.get_ssl_mode());
        let is_near = address.ip().to_canonical().is_loopback() && self.authorities.is_none();
        if mode == SslMode::Disable || mode == SslMode::Prefer && is_near {
            return begin(config.ssl_mode(SslMode::Disable), stream, NoTls).await;
        }
        let tls = MakeTlsConnect::<TcpStream>::make_tls_connect(&mut self.tls()?, name).map_err(passing)?;
        begin(config.ssl_mode(SslMode::Require), stream, tls).await.map_err(|failure| {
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
                .map_err(|error| Failure::lasting(format!("the authorities in {file} cannot be read: {error}")))?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(passing)?;
        Ok(MakeRustlsConnect::new(builder.with_root_certificates(roots).with_no_client_auth()))
    }
}

async fn begin<S, T>(config: &Config, stream: S, tls: T) -> Result<Session, Failure>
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
    let session = Session { client, warning, task: task.abort_handle(), opened: Instant::now() };
    let mode = session.client.query_typed_one("SELECT current_setting('transaction_read_only')", &[]).await;
    match mode.and_then(|row| row.try_get::<_, String>(0)).map_err(explained)?.as_str() {
        "off" => Ok(session),
        _ => Err(Failure::passing("it takes no writes")),
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    timeout(CONNECT_TIMEOUT, work).await.unwrap_or_else(|_| Err(Failure::passing("it does not answer")))
}

pub(super) fn passing(error: impl Error) -> Failure {
    Failure::passing(error.to_string())
}

/// The details of a server's error are left out, because they can quote a row.
pub(super) fn explained(error: tokio_postgres::Error) -> Failure {
    if let Some(refusal) = error.as_db_error() {
        // These classes are about the login, the database, the schema and the rights.
        let is_lasting = ["28", "3D", "3F", "42"].iter().any(|class| refusal.code().code().starts_with(class));
        return Failure { why: refusal.message().into(), is_lasting };
    }
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    Failure::passing(Vec::from_iter(causes.map(ToString::to_string)).join(": "))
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
