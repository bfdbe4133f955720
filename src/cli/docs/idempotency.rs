//! The options for retrying a write with an idempotency key. A key expires: after that, a retry would be a second
//! write.

use super::key;
use crate::base::error::Effect;
use crate::protocol::replicated_log::{IdempotencyKey, KEYED_TIMEOUT_MAX};
use crate::service::documents::http::Problem;
use std::fmt;
use std::time::{Duration, SystemTime};

/// Idempotency key of a write
#[derive(clap::Args, Clone, Debug)]
pub(super) struct IdempotencyArgs {
    /// Idempotency key (32 hexadecimal digits); repeating a write with the same key has no further effect
    #[arg(long, value_name = "KEY", value_parser = key)]
    key: Option<IdempotencyKey>,
    /// Refuse the write if the key may have ended; the message after an unknown outcome names this time
    #[arg(long, value_name = "TIME", value_parser = KeyUntil::parse, requires = "key")]
    key_until: Option<KeyUntil>,
}

impl IdempotencyArgs {
    pub(super) fn key(&self) -> Option<IdempotencyKey> {
        self.key
    }

    /// Returns the user's key, if any, and the time at which the write's key expires. Fails if that is too soon for
    /// `timeout`.
    pub(super) fn checked(&self, timeout: Duration) -> Result<(Option<IdempotencyKey>, KeyUntil), Problem> {
        self.key_until.map_or(Ok(()), |until| until.check(timeout))?;
        Ok((self.key, self.key_until.unwrap_or_else(KeyUntil::of_new_key)))
    }
}

/// Adds the key's expiry time to the advice after an unknown outcome.
pub(super) fn with_key_until(mut problem: Problem, until: KeyUntil) -> Problem {
    if problem.effect() == Effect::Unknown {
        problem.hint += &format!("; beside --key, give --key-until {until}");
    }
    problem
}

/// The time until which the cluster knows a key, by the clock of the machine that runs the command.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyUntil(SystemTime);

impl KeyUntil {
    /// Returns the expiry time of a key that is about to be sent for the first time.
    pub(super) fn of_new_key() -> Self {
        KeyUntil(SystemTime::now() + Duration::from_secs(600))
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let time = humantime::parse_rfc3339(text);
        time.map(KeyUntil).map_err(|_| "copy the time from the message, such as 2030-01-31T12:00:00Z".into())
    }

    /// Fails if a request with this `timeout` might arrive too late.
    pub(super) fn check(self, timeout: Duration) -> Result<(), Problem> {
        let left = self.0.duration_since(SystemTime::now()).unwrap_or_default();
        let hint = match left.as_secs() {
            _ if timeout.min(KEYED_TIMEOUT_MAX) <= left => return Ok(()),
            seconds @ 10.. => format!("repeat the command at once, with --timeout {}s", seconds / 2),
            _ => "look at the documents, and write only what is missing".into(),
        };
        let message =
            "the cluster may forget the key before this attempt ends, so the write could take effect twice".into();
        Err(Problem { code: "key_ended".into(), message, state: Effect::NotDone, hint, write: None, status: 0 })
    }
}

impl fmt::Display for KeyUntil {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", humantime::format_rfc3339_seconds(self.0))
    }
}
