//! Benchmark clients on the threads of one process, each with one operation in flight.

use super::children::Child;
use super::figure::quantile;
use super::rounds::{Measured, TimedSample};
use std::io;
use std::time::{Duration, Instant};

/// Handles `clients N MS`, with clients created by `make`. Replies with the median and 99th percentile latency,
/// the number of operations and the elapsed time. Times are in nanoseconds. The warm-up takes another tenth of `MS`.
/// Each client goes on until it has measured one operation.
pub(super) fn measure<C: FnMut() -> io::Result<()> + Send>(
    question: &str,
    mut make: impl FnMut(usize) -> C,
) -> io::Result<String> {
    let numbers: Vec<u64> = question.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let &[clients, ms] = &numbers[..] else {
        return Err(io::Error::other(format!("'{question}' is no question")));
    };
    let (warm, time) = (Duration::from_millis(ms / 10), Duration::from_millis(ms));
    let begin = Instant::now();
    let clients: Vec<C> = (0..clients as usize).map(&mut make).collect();
    let each = std::thread::scope(|scope| {
        let threads: Vec<_> = clients
            .into_iter()
            .map(|mut client| {
                scope.spawn(move || -> io::Result<Vec<u64>> {
                    let mut nanos = Vec::new();
                    while nanos.is_empty() || begin.elapsed() < warm + time {
                        let at = Instant::now();
                        client()?;
                        if at.duration_since(begin) >= warm {
                            nanos.push(at.elapsed().as_nanos() as u64);
                        }
                    }
                    Ok(nanos)
                })
            })
            .collect();
        let ended = threads.into_iter().map(|it| it.join().unwrap_or_else(|_| Err(io::Error::other("it panicked"))));
        ended.collect::<io::Result<Vec<_>>>()
    })?;
    let took = (begin.elapsed() - warm).as_nanos();
    let mut nanos: Vec<u64> = each.into_iter().flatten().collect();
    nanos.sort_unstable();
    Ok(format!("{} {} {} {took}", quantile(&nanos, 0.5), quantile(&nanos, 0.99), nanos.len()))
}

/// Measures the operations per second of `clients` in this process, each on its own thread.
pub(super) fn rate<C: Send>(
    clients: &mut [C],
    time: Duration,
    operation: impl Fn(&mut C) -> io::Result<()> + Sync,
) -> io::Result<TimedSample> {
    let (question, mut each, operation) =
        (format!("{} {}", clients.len(), time.as_millis()), clients.iter_mut(), &operation);
    let answer = measure(&question, |_| {
        let mut client = each.next();
        move || client.as_deref_mut().map_or(Ok(()), operation)
    })?;
    let numbers: Vec<f64> = answer.split(' ').filter_map(|number| number.parse().ok()).collect();
    let [_, p99, done, nanos] = numbers[..] else { return Err(io::Error::other(format!("'{answer}' is no result"))) };
    Ok(TimedSample { value: done / (nanos / 1e9), p99_us: Some(p99 / 1e3) })
}

/// Measures the operations per second of `clients` clients in a child process.
pub(super) struct ClientLoad<'a> {
    pub(super) child: &'a mut Child,
    pub(super) clients: usize,
}

impl Measured for ClientLoad<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let question = format!("clients {} {}", self.clients, time.as_millis());
        let [_, p99, done, nanos] = self.child.numbers(&question)?;
        Ok(TimedSample { value: done as f64 / (nanos as f64 / 1e9), p99_us: Some(p99 as f64 / 1e3) })
    }
}
