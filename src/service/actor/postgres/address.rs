//! Reads the address of a PostgreSQL server, and connects to it.

use super::super::database::Failure;
use super::super::shipping::Timeline;
use super::session::{Session, passing};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

/// Each address gets this time, so that a silent one does not hide the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The system asks its second name server after 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);
/// When one host takes writes, the next gets this time to show that it was promoted later.
const RIVALS_TIMEOUT: Duration = Duration::from_millis(500);
const DEFAULT_PORT: u16 = 5432;
/// The parser's own message could quote the password.
const UNREADABLE: &str = "the address is no PostgreSQL URL, lacks the user or the host, or has an unknown option. In a \
    password, write @ as %40 and / as %2F";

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
        let limit = |is_served: bool| if is_served { RIVALS_TIMEOUT } else { Duration::MAX };
        while let Ok(Some(ended)) = timeout(limit(!writers.is_empty()), attempts.join_next()).await {
            match ended.map_err(passing)? {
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
            let Some((_, rival)) = writers.iter().find(|(other, _)| other.rivals(&best)) else { return Ok((best, at)) };
            let (one, other) = (self.place(at), self.place(*rival));
            return Err(Failure::lasting(format!(
                "PostgreSQL at {one} and at {other} take writes, and neither was promoted from the other: stop the wrong one"
            )));
        }
        let failures = Vec::from_iter(failures.into_values());
        let why = Vec::from_iter(failures.iter().map(|it| it.why.as_str())).join("; ");
        let why = format!("PostgreSQL at {why}. Check the server, and its address in `Store::postgres`");
        Err(Failure { is_lasting: failures.iter().all(|it| it.is_lasting), ..Failure::passing(why) })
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
                let open = async { Session::begin(&self.config, stream.await.map_err(passing)?, NoTls).await };
                in_time(open).await?.unless_before(earliest)
            }
        }
    }

    async fn over_tcp(&self, name: &str, port: u16, earliest: Option<Timeline>) -> Result<Session, Failure> {
        let mut failure = Failure::passing("the name has no address");
        let addresses = timeout(LOOKUP_TIMEOUT, lookup_host((name, port))).await;
        let addresses = addresses.map_err(|_| Failure::passing("the name server does not answer"))?;
        for address in Vec::from_iter(addresses.map_err(passing)?) {
            match in_time(self.open(name, address)).await.and_then(|session| session.unless_before(earliest)) {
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
            return Session::begin(config.ssl_mode(SslMode::Disable), stream, NoTls).await;
        }
        let tls = MakeTlsConnect::<TcpStream>::make_tls_connect(&mut self.tls()?, name).map_err(passing)?;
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

fn socket_in(folder: &Path, port: u16) -> PathBuf {
    folder.join(format!(".s.PGSQL.{port}"))
}

async fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    timeout(CONNECT_TIMEOUT, work).await.unwrap_or_else(|_| Err(Failure::passing("it does not answer")))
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
