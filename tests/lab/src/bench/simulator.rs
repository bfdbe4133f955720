//! Compares the speed of the simulator with an event queue that does no work.
//!
//! `sim core` runs a broadcast core on each of five nodes, over perfect queues and with a scripted detector.
//! `sim stack` runs links, detectors, membership and delivery, with all faults. Both make twenty broadcasts and
//! check the result. The baseline only passes the same number of events through a binary heap, ordered by time.

use super::rounds::{Measured, TimedSample};
use crate::scenario::{self, Scenario};
use nodewright::sim::{RunResult, Setup};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hint::black_box;
use std::io;
use std::time::{Duration, Instant};

/// Number of worlds whose events are counted for the baseline.
const COUNTED: u64 = 64;
/// Number of pending events in the baseline's queue.
const PLANNED: u64 = 64;

/// Worlds of one scenario, seed after seed.
pub(super) struct Worlds {
    scenario: Box<dyn Scenario>,
    seed: u64,
}

impl Worlds {
    pub(super) fn new(scenario: &str) -> io::Result<Self> {
        log::set_max_level(log::LevelFilter::Off); // simulated nodes would log their pauses and failures
        Ok(Worlds { scenario: scenario::find(scenario).map_err(io::Error::other)?, seed: 0 })
    }

    pub(super) fn nodes(&self) -> usize {
        Setup::default().nodes
    }

    /// How many events a world has, on average.
    pub(super) fn events_each(&mut self) -> io::Result<u64> {
        let mut events = 0;
        for _ in 0..COUNTED {
            events += self.next()?.counts.get("events").copied().unwrap_or(0);
        }
        Ok(events / COUNTED)
    }

    fn next(&mut self) -> io::Result<RunResult> {
        let setup = Setup::default().seeded(self.seed);
        self.seed += 1;
        let outcome = self.scenario.run(&setup, None);
        match outcome.result {
            Ok(()) => Ok(outcome),
            Err(violation) => {
                Err(io::Error::other(format!("{} --seed {}: {violation}", self.scenario.name(), setup.seed)))
            }
        }
    }
}

impl Measured for Worlds {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        rate(time, || self.next().map(drop))
    }
}

/// The baseline: queues as many events as a world has, and discards them.
pub(super) struct EmptyQueue {
    pub(super) events: u64,
}

impl Measured for EmptyQueue {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        rate(time, || {
            let mut rng = fastrand::Rng::with_seed(1);
            let mut queue = BinaryHeap::new();
            for number in 0..self.events {
                if number >= PLANNED {
                    black_box(queue.pop());
                }
                queue.push(Reverse((number + rng.u64(0..1000), number, [0u64; 6])));
            }
            black_box(queue.len());
            Ok(())
        })
    }
}

/// How often `run` runs in a second.
fn rate(time: Duration, mut run: impl FnMut() -> io::Result<()>) -> io::Result<TimedSample> {
    let (began, mut runs) = (Instant::now(), 0u64);
    while runs == 0 || began.elapsed() < time {
        run()?;
        runs += 1;
    }
    Ok(TimedSample { value: runs as f64 / began.elapsed().as_secs_f64(), p99_us: None })
}
