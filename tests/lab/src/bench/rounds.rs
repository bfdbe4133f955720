//! Paired rounds: the measured system and its baseline take turns, so that load on the machine affects both equally.
//! Their processes keep running between rounds.

use super::child::sum_of;
use super::children::Child;
use super::figure::median;
use nodewright::cli::terminal::Terminal;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Time limit for messages in flight to arrive after the senders have stopped.
const DRAIN: Duration = Duration::from_secs(30);
/// A trace file that keeps its size for this long counts as completely written.
const RECORDED_LOOK: Duration = Duration::from_millis(200);

/// A measurement that can be repeated.
pub(super) trait Measured {
    /// Measures for about `time`.
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample>;
}

/// A closure that measures.
pub(super) struct Measure<F>(pub(super) F);

impl<F: FnMut(Duration) -> io::Result<TimedSample>> Measured for Measure<F> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        self.0(time)
    }
}

/// The result of one measurement.
#[derive(Copy, Clone, Debug)]
pub(super) struct TimedSample {
    /// Messages per second, or the median round trip in microseconds.
    pub(super) value: f64,
    /// The 99th percentile in microseconds, of round trips.
    pub(super) p99_us: Option<f64>,
}

/// The medians over all rounds.
pub(super) struct Paired {
    pub(super) ours: f64,
    pub(super) roofline: f64,
    pub(super) ratio: f64,
    pub(super) p99_us: Option<f64>,
    pub(super) roofline_p99_us: Option<f64>,
}

/// Measures for `time`. On a busy machine, nothing may be completed in so short a time: then it measures for longer.
fn sample(measured: &mut dyn Measured, mut time: Duration) -> io::Result<TimedSample> {
    loop {
        let sample = measured.measure(time)?;
        if sample.value.is_finite() && sample.value > 0.0 {
            return Ok(sample);
        }
        if time > DRAIN {
            return Err(io::Error::other(format!("nothing was completed within {time:?}")));
        }
        time = (time * 2).max(Duration::from_millis(1));
    }
}

/// Measures both in turn, `rounds` times, each for `time`.
pub(super) fn pair(
    what: &str,
    rounds: usize,
    time: Duration,
    ours: &mut dyn Measured,
    roofline: &mut dyn Measured,
    terminal: &Terminal,
) -> io::Result<Paired> {
    let mut samples = Vec::new();
    for round in 0..rounds {
        terminal.progress(&format!("{what}: round {} of {rounds}", round + 1));
        // Alternate the order, so that after-effects of a measurement hit both sides equally.
        let (a, b) = if round % 2 == 0 {
            let a = sample(ours, time)?;
            (a, sample(roofline, time)?)
        } else {
            let b = sample(roofline, time)?;
            (sample(ours, time)?, b)
        };
        log::info!("{what}: round {}: {:.3} of {:.3}", round + 1, a.value, b.value);
        samples.push((a, b));
    }
    terminal.progress_done();
    let of = |pick: &dyn Fn(&(TimedSample, TimedSample)) -> f64| median(samples.iter().map(pick).collect());
    let p99s: Vec<f64> = samples.iter().filter_map(|(a, _)| a.p99_us).collect();
    let roofline_p99s: Vec<f64> = samples.iter().filter_map(|(_, b)| b.p99_us).collect();
    Ok(Paired {
        ours: of(&|(a, _)| a.value),
        roofline: of(&|(_, b)| b.value),
        ratio: of(&|(a, b)| a.value / b.value),
        p99_us: (!p99s.is_empty()).then(|| median(p99s)),
        roofline_p99_us: (!roofline_p99s.is_empty()).then(|| median(roofline_p99s)),
    })
}

/// Measures the message rate from sending to receiving children. The result is the rate of the slowest receiver.
pub(super) struct Throughput<'a> {
    pub(super) children: &'a mut [Child],
    /// Indexes of the senders, which handle `start` and `stop`.
    pub(super) sources: Range<usize>,
    /// Indexes of the receivers, which handle `mark`.
    pub(super) sinks: Range<usize>,
}

impl Throughput<'_> {
    fn marks(&mut self) -> io::Result<Vec<[u64; 3]>> {
        self.children[self.sinks.clone()].iter_mut().map(|sink| sink.numbers("mark")).collect()
    }

    /// Waits until every receiver has the `sent` messages whose sequence
    /// numbers add up to `sum`.
    fn drain(&mut self, sent: u64, sum: u64) -> io::Result<()> {
        let deadline = Instant::now() + DRAIN;
        loop {
            let marks = self.marks()?;
            if marks.iter().all(|mark| mark[..2] == [sent, sum]) {
                return Ok(());
            }
            if Instant::now() > deadline || marks.iter().any(|mark| mark[0] > sent) {
                let counts: Vec<u64> = marks.iter().map(|mark| mark[0]).collect();
                let why =
                    format!("{sent} messages were sent, the receivers have {counts:?} (or others than were sent)");
                return Err(io::Error::other(why));
            }
            sleep(Duration::from_millis(2)); // polling interval
        }
    }
}

impl Measured for Throughput<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        for source in &mut self.children[self.sources.clone()] {
            source.ask("start")?;
        }
        sleep(time / 5); // windows open and buffers fill before the clock starts
        let before = self.marks()?;
        let deadline = Instant::now() + time + DRAIN;
        let after = loop {
            sleep(time);
            // On a busy machine, a receiver may have received nothing yet. Keep measuring in that case.
            let after = self.marks()?;
            if before.iter().zip(&after).all(|(b, a)| a[0] > b[0]) {
                break after;
            }
            if Instant::now() > deadline {
                return Err(io::Error::other(format!("a receiver got nothing within {DRAIN:?}")));
            }
        };
        let (mut sent, mut sum) = (0, 0u64);
        for source in &mut self.children[self.sources.clone()] {
            let [ever] = source.numbers("stop")?;
            sent += ever;
            sum = sum.wrapping_add(sum_of(ever));
        }
        self.drain(sent, sum)?;
        let rates = before.iter().zip(&after).map(|(b, a)| (a[0] - b[0]) as f64 / ((a[2] - b[2]) as f64 / 1e9));
        Ok(TimedSample { value: rates.fold(f64::INFINITY, f64::min), p99_us: None })
    }
}

/// Measures the message rate with tracing. A round ends when the traces are written, so that writing them
/// does not slow down the other side's round.
pub(super) struct RecordedRate<'a> {
    pub(super) rate: Throughput<'a>,
    /// Directory of the trace files.
    pub(super) dir: &'a Path,
}

impl RecordedRate<'_> {
    fn recorded_bytes(&self) -> io::Result<u64> {
        let mut bytes = 0;
        for file in self.dir.read_dir()? {
            let file = file?;
            if file.path().extension().is_some_and(|ending| ending == "trace") {
                bytes += file.metadata()?.len();
            }
        }
        Ok(bytes)
    }
}

impl Measured for RecordedRate<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let sample = self.rate.measure(time)?;
        let (deadline, mut before) = (Instant::now() + DRAIN, 0);
        loop {
            sleep(RECORDED_LOOK); // longer than trace records stay buffered
            let now = self.recorded_bytes()?;
            if now == before {
                return Ok(sample);
            }
            if Instant::now() > deadline {
                return Err(io::Error::other(format!("recordings still grow {DRAIN:?} after the senders stopped")));
            }
            before = now;
        }
    }
}

/// A child that makes round trips by itself.
pub(super) struct RoundTrip<'a> {
    /// Answers `question MS`.
    pub(super) asker: &'a mut Child,
    pub(super) question: &'static str,
    /// Factor for the median, if several round trips count as one operation.
    pub(super) times: f64,
}

impl Measured for RoundTrip<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let [p50, p99, _] = self.asker.numbers(&format!("{} {}", self.question, time.as_millis()))?;
        Ok(TimedSample { value: p50 as f64 / 1e3 * self.times, p99_us: Some(p99 as f64 / 1e3) })
    }
}
