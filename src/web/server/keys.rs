//! Checks access keys against the keys that a majority has confirmed lately.
//!
//! The keys are read only when a request needs them, so a cluster without keys pays nothing.

use super::auth::AccessError;
use crate::base::access_key::{AccessKey, CONFIRM_TIMEOUT, CONFIRMED_FOR, KeyRing, READ_PAUSE, name_in};
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The interval at which an open stream checks its key, and its timeout for a majority. Together with [`CONFIRMED_FOR`],
/// they end the stream within 5 s after the key is removed.
const STREAM_PAUSE: Duration = Duration::from_millis(250);
const STREAM_TIMEOUT: Duration = Duration::from_millis(2500);

/// The keys, or `None` if they could not be read in time.
pub type KeysFuture = Pin<Box<dyn Future<Output = Option<KeyRing>> + Send>>;

/// The source from which a `KeyChecker` reads the access keys, usually the local node.
pub trait KeySource: Send + Sync + 'static {
    /// Reads the keys. Unless they must be `confirmed` by a majority, the node answers from its own state.
    fn read_keys(&self, confirmed: bool, timeout: Duration) -> KeysFuture;
}

/// Caches the confirmed keys, and checks requests against them.
pub struct KeyChecker {
    source: Box<dyn KeySource>,
    /// The newest confirmed keys, with the start of their read.
    confirmed: Mutex<Option<(Instant, Arc<KeyRing>)>>,
    /// Held during a read, so that all waiting requests share it. Holds the earliest time of the next read.
    turn: tokio::sync::Mutex<Option<Instant>>,
}

impl KeyChecker {
    /// Creates a checker that has read nothing yet.
    pub fn new(source: impl KeySource) -> Arc<Self> {
        Arc::new(KeyChecker {
            source: Box::new(source),
            confirmed: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the key that matches `text`.
    pub(crate) async fn check(&self, text: &str) -> Result<AccessKey, AccessError> {
        self.find(name_in(text).unwrap_or_default(), |key| key.is(text)).await
    }

    /// Like [`KeyChecker::check`]. Without a majority, this node's own state decides.
    pub(crate) async fn check_leniently(&self, text: &str) -> Result<AccessKey, AccessError> {
        match self
            .find_within(name_in(text).unwrap_or_default(), |key| key.is(text), (CONFIRMED_FOR, CONFIRM_TIMEOUT / 4))
            .await
        {
            Err(AccessError::UnconfirmedKey) => {
                let keys = self.source.read_keys(false, CONFIRM_TIMEOUT).await.ok_or(AccessError::UnconfirmedKey)?;
                keys.find(text).cloned().ok_or(AccessError::WrongKey)
            }
            checked => checked,
        }
    }

    /// Returns the key with this name, if the request `proves` that it comes from that key.
    pub(crate) async fn find(&self, name: &str, proves: impl Fn(&AccessKey) -> bool) -> Result<AccessKey, AccessError> {
        self.find_within(name, proves, (CONFIRMED_FOR, CONFIRM_TIMEOUT)).await
    }

    /// Checks that `key` is still valid. With `is_final`, the cache does not count: a majority must confirm the key
    /// after this call has begun.
    pub(crate) async fn confirm(&self, key: &AccessKey, is_final: bool) -> Result<(), AccessError> {
        let age_max = if is_final { Duration::ZERO } else { CONFIRMED_FOR };
        self.find_within(key.name(), |present| present == key, (age_max, CONFIRM_TIMEOUT)).await.map(drop)
    }

    /// Waits until `key` is removed, or no majority confirms it.
    pub(crate) async fn ended(&self, key: &AccessKey) -> AccessError {
        loop {
            sleep(STREAM_PAUSE).await;
            if let Err(why) =
                self.find_within(key.name(), |present| present == key, (CONFIRMED_FOR, STREAM_TIMEOUT)).await
            {
                return why;
            }
        }
    }

    /// Accepts a key by a read that began at most `age_max` before the call, and rejects one only by a read that began
    /// after the call. Waits at most `patience` for such a read.
    async fn find_within(
        &self,
        name: &str,
        proves: impl Fn(&AccessKey) -> bool,
        (age_max, patience): (Duration, Duration),
    ) -> Result<AccessKey, AccessError> {
        let asked = Instant::now();
        let decide = || {
            let (read, keys) = self.confirmed.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
            match keys.get(name).filter(|key| proves(key)) {
                Some(key) => (asked <= read + age_max).then(|| Ok(key.clone())),
                // The key may have been added since the cached read, so only a read that began after the call can
                // reject it.
                None => (asked <= read).then_some(Err(AccessError::WrongKey)),
            }
        };
        let read_until_decided = async {
            let mut turn = self.turn.lock().await;
            loop {
                if let Some(decided) = decide() {
                    return decided;
                }
                if let Some(next) = *turn {
                    sleep_until(next).await;
                }
                let began = Instant::now();
                *turn = Some(began + READ_PAUSE);
                if let Some(keys) = self.source.read_keys(true, patience).await {
                    *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner) = Some((began, Arc::new(keys)));
                }
            }
        };
        match decide() {
            Some(decided) => decided,
            // While this request waited for the lock, another one may have read keys that are recent enough for it.
            None => timeout(patience, read_until_decided)
                .await
                .ok()
                .or_else(decide)
                .unwrap_or(Err(AccessError::UnconfirmedKey)),
        }
    }
}

impl fmt::Debug for KeyChecker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyChecker(..)")
    }
}
