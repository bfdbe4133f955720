//! Broadcasts at a steady rate. Uses its own thread, so that a full send window blocks nothing else.

use super::recording::DemoSession;
use crate::cli::payload;
use crate::node::Running;
use crate::protocol::delivery::Delivery;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

pub(super) struct Broadcaster {
    hushed: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// After a pause or a full window, the node catches up on at most this much time.
const BACKLOG_MAX: Duration = Duration::from_millis(200);

impl Broadcaster {
    pub(super) fn start(
        running: Running,
        session: Arc<DemoSession>,
        delivery: Delivery,
        interval: Duration,
        size: usize,
    ) -> io::Result<Self> {
        let hushed = Arc::new(AtomicBool::new(false));
        let told = hushed.clone();
        // In containers, all nodes have the same process id.
        let seed = RandomState::new().hash_one(());
        let pace = move || {
            // Nodes that start together do not all broadcast at the same moment.
            let mut due = Instant::now() + interval.mul_f64(fastrand::Rng::with_seed(seed).f64());
            while !told.load(Ordering::Relaxed) {
                let now = Instant::now();
                if now < due {
                    std::thread::park_timeout(due - now);
                    continue;
                }
                due = due.max(now - BACKLOG_MAX) + interval;
                broadcast(&running, &session, delivery, size);
            }
        };
        let thread = std::thread::Builder::new().name("broadcaster".into()).spawn(pace)?;
        Ok(Broadcaster { hushed, thread: Some(thread) })
    }

    /// Stops broadcasting. The last broadcast may still be blocked by a full window.
    pub(super) fn hush(&self) {
        self.hushed.store(true, Ordering::Relaxed);
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }
}

impl Drop for Broadcaster {
    fn drop(&mut self) {
        self.hush();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            log::error!("the broadcaster panicked");
        }
    }
}

fn broadcast(running: &Running, session: &DemoSession, delivery: Delivery, size: usize) {
    let Some(chapter) = session.current() else { return };
    let n = chapter.broadcast();
    if let Err(error) = running.broadcast(delivery, payload::write(chapter.incarnation, n, size).as_slice()) {
        log::info!("broadcast {n} of {}: {error}", chapter.incarnation);
        chapter.refused(n);
    }
}
