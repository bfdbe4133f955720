//! The cost and the speed of the pages. The figures of the page Cluster come from a mesh of node processes.
//!
//! | figure | value | baseline | target |
//! |---|---|---|---|
//! | `assets`, `assets gzip` | all styles, scripts and icons of the source tree, as one file | the target | 60 kB, 20 kB |
//! | `3 watchers on N` | processor time of all idle nodes together, with streams from 1 or 3 nodes | no streams | 1 % of a core more |
//! | `watched uniform` | broadcasts per second, with streams from 3 nodes | no streams | ratio 0.98 |
//! | `200 streams` | resident memory of the node | before the streams | |
//! | `200 streams later` | the same after the streams were replaced in each round | the first 200 streams | no growth |
//! | `8 tabs` | slowest load of tabs that load at once | the same bytes from a bare server | 1 s |
//! | `3 hidden tabs` | processor time of all nodes together | blank tabs | equal |
//! | `detection to headline` | from the suspicion of a paused node to its name in Chromium; negative if the page was first | from the pause to the suspicion | 1 s |
//! | `repair to headline` | from the end of the pause to the healthy headline | to the end of the suspicion | 2 s |
//! | `POST ... p99` | a viewer's forms while the owner's peer is paused | a bare server | 20 ms |
//!
//! The figures for tabs and headlines need Chromium. Load times and headline times are those of the worst round.

mod http;
mod posts;
mod tabs;

use super::cluster::{ClusterOptions, MeshCluster};
use super::figure::Measurement;
use super::rounds::{Measure, Measured, Throughput, TimedSample};
use super::{Bench, bytes};
use crate::browser::Browser;
use http::{PageClient, Watchers};
use nodewright::protocol::delivery::Delivery;
use rustix::process::{Pid, Signal, kill_process};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Error};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Time for a node to notice that streams have opened or closed.
const SETTLE: Duration = Duration::from_millis(300);
const PATIENCE: Duration = Duration::from_secs(60);

type Show<'a> = &'a dyn Fn(Measurement);

impl Bench<'_> {
    pub(super) fn pages(&self, nodes: usize, size: usize, show: Show<'_>) -> io::Result<()> {
        assets(show)?;
        let options = ClusterOptions { pages: true, ..ClusterOptions::new(nodes.max(3), Delivery::Uniform, size) };
        let mut cluster = MeshCluster::start(&options)?;
        let pages = cluster.nodes.iter().map(|node| PageClient::of_node(&node.greeting));
        let pages = pages.collect::<io::Result<Vec<_>>>()?;
        // Idle nodes have work that repeats every second. So these rounds are fewer, and last whole seconds.
        let time = Duration::from_secs(self.time.as_secs() + 1);
        let slow = Bench { rounds: self.rounds.div_ceil(3), time, ..*self };
        show(slow.idle_watchers(&cluster, &pages[..1])?);
        show(slow.idle_watchers(&cluster, &pages[..3])?);
        self.streams(cluster.nodes[0].pid(), &pages[0], show)?;
        show(self.watched_throughput(&mut cluster, &pages[..3], size)?);
        let has_browser = Browser::program().is_some();
        if has_browser {
            slow.tabs(&mut cluster, &pages[0], show)?;
        }
        drop(cluster);
        posts::measure(self.rounds * 40, show)?;
        has_browser.then_some(()).ok_or_else(|| Error::other("tabs and headlines were not measured: install Chromium"))
    }

    fn idle_watchers(&self, cluster: &MeshCluster, pages: &[PageClient]) -> io::Result<Measurement> {
        let with = |streams| Measure(move |time| Watchers::during(pages, streams, || processor_share(cluster, time)));
        let figure = format!("3 watchers on {}", pages.len());
        let paired = self.pair(&figure, &mut with(3), &mut with(0))?;
        Ok(self.figure(figure, "%", cluster.nodes.len(), &paired))
    }

    fn watched_throughput(
        &self,
        cluster: &mut MeshCluster,
        pages: &[PageClient],
        size: usize,
    ) -> io::Result<Measurement> {
        let nodes = cluster.nodes.len();
        // Both sides use the same processes, because two clusters differ by more than the cost of the watchers.
        let rate = &RefCell::new(Throughput { children: &mut cluster.nodes, sources: 0..nodes, sinks: 0..nodes });
        let with = |streams| Measure(move |time| Watchers::during(pages, streams, || rate.borrow_mut().measure(time)));
        let figure = format!("watched uniform {}", bytes(size));
        let paired = self.pair(&figure, &mut with(3), &mut with(0))?;
        Ok(self.figure(figure, "1/s", nodes, &paired))
    }

    fn streams(&self, pid: u32, page: &PageClient, show: Show<'_>) -> io::Result<()> {
        let round = || {
            Watchers::during(std::slice::from_ref(page), 200, || {
                sleep(self.time);
                resident_mib(pid)
            })
        };
        let (before, first) = (resident_mib(pid)?, round()?);
        show(compared("200 streams", "MiB", [first, before], 1));
        let last = (0..self.rounds).try_fold(first, |_, _| round())?;
        show(compared("200 streams later", "MiB", [last, first], self.rounds));
        Ok(())
    }
}

fn compared(figure: &str, unit: &'static str, [value, roofline]: [f64; 2], runs: usize) -> Measurement {
    Measurement {
        figure: figure.into(),
        value,
        unit,
        roofline,
        ratio: value / roofline,
        runs,
        ..Measurement::default()
    }
}

fn assets(show: Show<'_>) -> io::Result<()> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src");
    for (figure, filter, target) in [("assets", "cat", 60.0), ("assets gzip", "gzip -9", 20.0)] {
        let script = format!("cat web/assets/*.svg $(find . -name '*.css' -o -name '*.js') | {filter}");
        let output = Command::new("sh").args(["-c", &script]).current_dir(&sources).output()?;
        if !output.stderr.is_empty() {
            return Err(Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        show(compared(figure, "kB", [output.stdout.len() as f64 / 1e3, target], 1));
    }
    Ok(())
}

/// Measures the processor time of all nodes, in percent of one core.
fn processor_share(cluster: &MeshCluster, time: Duration) -> io::Result<TimedSample> {
    sleep(SETTLE);
    let (began, before) = (Instant::now(), thread_times(cluster)?);
    sleep(time);
    let (elapsed, after) = (began.elapsed(), thread_times(cluster)?);
    let used: u64 = after.iter().map(|(thread, nanos)| nanos.saturating_sub(*before.get(thread).unwrap_or(&0))).sum();
    Ok(TimedSample { value: 100.0 * used as f64 / elapsed.as_nanos() as f64, p99_us: None })
}

/// Returns the processor time of each thread in nanoseconds. The total of a process has steps of 10 ms: too coarse.
fn thread_times(cluster: &MeshCluster) -> io::Result<BTreeMap<PathBuf, u64>> {
    let mut times = BTreeMap::new();
    for node in &cluster.nodes {
        for thread in std::fs::read_dir(format!("/proc/{}/task", node.pid()))? {
            let file = thread?.path().join("schedstat");
            // The thread may have ended meanwhile.
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            times.extend(text.split(' ').next().and_then(|nanos| Some((file, nanos.parse::<u64>().ok()?))));
        }
    }
    if times.is_empty() { Err(Error::other("the kernel reports no processor times")) } else { Ok(times) }
}

fn resident_mib(pid: u32) -> io::Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = between(&status, "VmRSS:", "kB")?.trim().parse::<f64>().map_err(Error::other)?;
    Ok(kib / 1024.0)
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> io::Result<&'a str> {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.map(|(inside, _)| inside).ok_or_else(|| Error::other(format!("'{start}' is missing in: {text}")))
}

fn signal(pid: u32, signal: Signal) -> io::Result<()> {
    Ok(kill_process(Pid::from_raw(pid.cast_signed()).ok_or(io::ErrorKind::InvalidInput)?, signal)?)
}

/// Repeats `attempt` until it returns a value.
fn wait_for<T>(what: &str, mut attempt: impl FnMut() -> io::Result<Option<T>>) -> io::Result<T> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        if let Some(value) = attempt()? {
            return Ok(value);
        }
        sleep(Duration::from_millis(10));
    }
    Err(Error::other(format!("waited {PATIENCE:?} for {what}")))
}
