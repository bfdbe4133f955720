//! When a client sends its requests.

use std::time::{Duration, Instant};

/// Maximum number of requests in flight. Further requests wait.
const UNDER_WAY_MAX: usize = 64;

/// The times of a client's requests, as its file describes them.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Schedule {
    /// Requests at a fixed rate, several at a time if answers are slow.
    Rate {
        /// Requests per second.
        per_second: f64,
        /// Time after which no more requests are sent.
        duration: Duration,
        /// Pause of a sender after each answer.
        pause: Duration,
    },
    /// One request after another, with a random pause between them.
    OneByOne {
        /// Number of requests.
        total: u64,
        /// Shortest pause.
        shortest: Duration,
        /// Longest pause.
        longest: Duration,
    },
}

impl Schedule {
    /// Returns how many requests are planned.
    pub(super) fn total(&self) -> u64 {
        match self {
            Schedule::Rate { per_second, duration, .. } => (per_second * duration.as_secs_f64()).ceil().max(1.0) as u64,
            Schedule::OneByOne { total, .. } => *total,
        }
    }

    /// Returns how many senders can be busy at the same time.
    pub(super) fn senders(&self, total: u64) -> usize {
        match self {
            Schedule::Rate { .. } => usize::try_from(total).unwrap_or(usize::MAX).min(UNDER_WAY_MAX),
            Schedule::OneByOne { .. } => 1,
        }
    }

    /// Returns how long a sender pauses after an answer.
    pub(super) fn pause(&self, random: &mut fastrand::Rng) -> Duration {
        match self {
            Schedule::Rate { pause, .. } => *pause,
            Schedule::OneByOne { shortest, longest, .. } => {
                shortest.saturating_add(longest.saturating_sub(*shortest).mul_f64(random.f64()))
            }
        }
    }

    /// Passes each request number to a sender when the request is due. Returns after `count` requests if given,
    /// otherwise after the configured duration or number of requests.
    pub(super) fn run(&self, count: Option<u64>, numbers: &flume::Sender<u64>) {
        let begun = Instant::now();
        let end = match self {
            Schedule::Rate { duration, .. } if count.is_none() => Some(begun + *duration),
            _ => None,
        };
        for number in 0..count.unwrap_or_else(|| self.total()) {
            if let Schedule::Rate { per_second, .. } = self {
                let at = Duration::from_secs_f64(number as f64 / per_second);
                std::thread::sleep(at.saturating_sub(begun.elapsed())); // the rate
            }
            // All senders may be busy until the end. The first request is sent in any case.
            let sent = match end.filter(|_| number > 0) {
                Some(end) => numbers.send_deadline(number, end).is_ok(),
                None => numbers.send(number).is_ok(),
            };
            if !sent {
                return;
            }
        }
        if let Some(end) = end {
            std::thread::sleep(end.saturating_duration_since(Instant::now())); // the duration, as the file says
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a schedule whose senders answer at once. Returns the requests sent and the time taken.
    fn run(schedule: &Schedule, count: Option<u64>) -> (usize, Duration) {
        let begun = Instant::now();
        let (numbers, taken) = flume::bounded(0);
        std::thread::scope(|scope| {
            let sent = scope.spawn(move || taken.iter().count());
            schedule.run(count, &numbers);
            let took = begun.elapsed();
            drop(numbers);
            (sent.join().expect("no panic"), took)
        })
    }

    #[test]
    fn a_client_ends_after_its_duration() {
        let duration = Duration::from_millis(300);
        let schedule = Schedule::Rate { per_second: 20.0, duration, pause: Duration::from_secs(50) };
        let (sent, took) = run(&schedule, None);
        assert_eq!((sent, schedule.total()), (6, 6));
        assert!(took >= duration && took < Duration::from_secs(50), "{took:?}");
    }

    #[test]
    fn senders_that_are_busy_do_not_prolong_the_duration() {
        let duration = Duration::from_millis(200);
        let schedule = Schedule::Rate { per_second: 100.0, duration, pause: Duration::ZERO };
        let (numbers, taken) = flume::bounded(1);
        schedule.run(None, &numbers); // nobody takes a number
        assert_eq!(taken.len(), 1);
    }

    #[test]
    fn pauses_are_within_their_limits() {
        let [shortest, longest] = [100, 500].map(Duration::from_millis);
        let schedule = Schedule::OneByOne { total: 3, shortest, longest };
        assert_eq!((run(&schedule, None).0, schedule.senders(3)), (3, 1));
        let mut random = fastrand::Rng::with_seed(1);
        assert!((0..100).all(|_| (shortest..=longest).contains(&schedule.pause(&mut random))));
    }
}
