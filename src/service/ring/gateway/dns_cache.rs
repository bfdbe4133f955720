//! Resolves the names of the nodes. While the name server is slow, requests use the last answer.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Maximum number of cached names. A full cache is cleared, which is the only way that names of former nodes leave it.
const NAMES_MAX: usize = 4096;

type Answer = Result<Vec<SocketAddr>, String>;

/// The last answer for each host name. Clones share the cache.
#[derive(Clone, Default)]
pub(super) struct DnsCache(Arc<Mutex<BTreeMap<String, Lookup>>>);

/// The newest lookup of a name.
#[derive(Clone)]
struct Lookup {
    began: Instant,
    /// Holds the previous answer at first. The channel closes when the lookup ends.
    answer: watch::Receiver<Answer>,
}

impl DnsCache {
    /// Looks `name` up. Returns the previous answer instead once the lookup has run for `within`, so that a slow name
    /// server delays only the first requests.
    pub(super) async fn resolve(&self, name: &str, within: Duration) -> Answer {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let owned = name.to_owned();
        self.resolve_by(name, within, async move {
            tokio::net::lookup_host(owned).await.map(Vec::from_iter).map_err(|error| error.to_string())
        })
        .await
    }

    async fn resolve_by(
        &self,
        name: &str,
        within: Duration,
        ask: impl Future<Output = Answer> + Send + 'static,
    ) -> Answer {
        let Lookup { began, mut answer } = self.begin(name, ask);
        let _ = timeout_at(began + within, answer.changed()).await; // the last answer serves in both cases
        answer.borrow().clone()
    }

    /// Returns the running lookup, or begins one.
    fn begin(&self, name: &str, ask: impl Future<Output = Answer> + Send + 'static) -> Lookup {
        let mut lookups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last = match lookups.get(name) {
            Some(running) if running.answer.has_changed().is_ok() => return running.clone(),
            Some(ended) => ended.answer.borrow().clone(),
            None => Err("the name server has not answered yet".into()),
        };
        let (sender, answer) = watch::channel(last);
        tokio::spawn(async move { sender.send(ask.await) });
        if lookups.len() >= NAMES_MAX {
            lookups.clear();
        }
        lookups.entry(name.into()).insert_entry(Lookup { began: Instant::now(), answer }).get().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[test]
    fn a_new_answer_counts_at_once_and_the_last_one_while_the_name_server_is_silent() {
        let (dns, long) = (DnsCache::default(), Duration::from_secs(60));
        let at = |port| Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))]);
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime").block_on(async {
            assert!(dns.resolve_by("other", Duration::ZERO, pending()).await.is_err());
            for port in [1, 2] {
                assert_eq!(dns.resolve_by("node", long, ready(at(port))).await, at(port));
            }
            assert_eq!(dns.resolve_by("node", Duration::ZERO, pending()).await, at(2));
        });
    }
}
