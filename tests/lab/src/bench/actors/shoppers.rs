//! Durable carts, and clients that add to them without a pause.

use bytes::Bytes;
use nodewright::actor::{Actor, ActorContext};
use nodewright::{CallError, Running};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const CARTS: u64 = 1000;
const CLIENTS: u64 = 4;
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize, Default)]
pub(super) struct Cart {
    items: u64,
    last: Bytes,
}

impl Actor for Cart {
    const NAME: &str = "cart";
    /// An item to add; `None` only counts.
    type Message = Option<Bytes>;
    type Answer = u64;

    async fn handle(&mut self, item: Option<Bytes>, _: &mut ActorContext<Self>) -> u64 {
        if let Some(item) = item {
            (self.items, self.last) = (self.items + 1, item);
        }
        self.items
    }
}

#[derive(Default)]
struct Tally {
    must_stop: AtomicBool,
    added: AtomicU64,
    failed: AtomicU64,
    longest_us: AtomicU64,
}

/// The clients of one node. They never retry, so each failure is counted.
pub(super) struct Shoppers {
    tally: Arc<Tally>,
    threads: Vec<JoinHandle<()>>,
}

impl Shoppers {
    pub(super) fn start(running: &Running, node: usize) -> Self {
        let tally = Arc::new(Tally::default());
        let client = |number: u64| {
            let (carts, tally) = (running.actors::<Cart>(), tally.clone());
            let mut rng = fastrand::Rng::with_seed(node as u64 * CLIENTS + number);
            std::thread::spawn(move || {
                while !tally.must_stop.load(Ordering::Relaxed) {
                    let begin = Instant::now();
                    let added = carts.ask(&format!("cart {}", rng.u64(..CARTS)), Some("tea".into()), TIMEOUT);
                    tally.longest_us.fetch_max(begin.elapsed().as_micros() as u64, Ordering::Relaxed);
                    if let Err(error) = &added {
                        log::error!("a call has failed: {error}");
                    }
                    (if added.is_ok() { &tally.added } else { &tally.failed }).fetch_add(1, Ordering::Relaxed);
                }
            })
        };
        Shoppers { threads: (0..CLIENTS).map(client).collect(), tally }
    }

    /// Returns the added items and the failed calls so far, and the microseconds of the longest call since the last report.
    pub(super) fn report(&self) -> String {
        let Tally { added, failed, longest_us, .. } = &*self.tally;
        format!(
            "{} {} {}",
            added.load(Ordering::Relaxed),
            failed.load(Ordering::Relaxed),
            longest_us.swap(0, Ordering::Relaxed)
        )
    }

    pub(super) fn stop(mut self) -> String {
        self.tally.must_stop.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
        self.report()
    }

    pub(super) fn sum(running: &Running) -> Result<u64, CallError> {
        (0..CARTS).map(|cart| running.actors::<Cart>().ask(&format!("cart {cart}"), None, TIMEOUT)).sum()
    }
}
