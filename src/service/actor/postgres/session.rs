//! A connection to a writable PostgreSQL server.

use super::super::database::Failure;
use super::super::shipping::Timeline;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio_postgres::error::Severity;
use tokio_postgres::tls::TlsConnect;
use tokio_postgres::{AsyncMessage, Client, Config};

/// A server process that waits for a lock does not notice that its client has gone, so such processes would pile up.
const OPENING: &str = "SELECT current_setting('transaction_read_only'),
    CASE WHEN current_setting('lock_timeout') = '0' THEN set_config('lock_timeout', '5s', false) END";
/// The name of a WAL file begins with its timeline. The control file may still have the one before a promotion.
const IDENTITY: &str =
    "SELECT system_identifier, ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int,
    extract(epoch FROM pg_postmaster_start_time())::text FROM pg_control_system()";
const FORMER: &str = "it is a former primary, and another server was promoted. If that server is lost for good, see \
    `nodewright actors adopt --help`";

/// The connection closes when it is dropped, also in the middle of a query.
pub(super) struct Session {
    pub(super) client: Client,
    warning: Arc<Mutex<Option<String>>>,
    task: AbortHandle,
    opened: Instant,
    /// The server's timeline, and the time of its start; `None` if it hides them.
    server: Option<(Timeline, String)>,
}

impl Session {
    pub(super) async fn begin<S, T>(config: &Config, stream: S, tls: T) -> Result<Self, Failure>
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
            return Err(Failure::passing("it takes no writes"));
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

    pub(super) fn unless_before(self, earliest: Option<Timeline>) -> Result<Self, Failure> {
        if self.is_before(earliest) { Err(Failure::passing(FORMER)) } else { Ok(self) }
    }

    /// Returns whether this is another server than `best`, and not its former primary. Two poolers may lead to one server.
    pub(super) fn rivals(&self, best: &Session) -> bool {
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

pub(super) fn passing(error: impl Error) -> Failure {
    Failure::passing(error.to_string())
}

/// The details of a server's error are left out, because they can quote a row.
pub(super) fn explained(error: tokio_postgres::Error) -> Failure {
    if let Some(refusal) = error.as_db_error() {
        // These classes are about the login, the database, the schema and the rights.
        let is_lasting = ["28", "3D", "3F", "42"].iter().any(|class| refusal.code().code().starts_with(class));
        return Failure { is_lasting, ..Failure::passing(refusal.message()) };
    }
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    Failure::passing(Vec::from_iter(causes.map(ToString::to_string)).join(": "))
}
