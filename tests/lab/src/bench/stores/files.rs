//! Many files of 1 KiB in a ring of three nodes, with two synced copies of each. 16 clients push one file at a time.

use super::once_up;
use super::ring::{CLIENTS, NODES, RingNodes, name};
use super::seaweedfs::{self, SeaweedFs};
use crate::bench::Bench;
use crate::bench::clients::rate;
use crate::bench::figure::{Measurement, median};
use crate::bench::ring_client::SMALL_BYTES;
use crate::bench::rounds::{Measure, Measured, TimedSample};
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// With these flags, a small file has only as many parts as copies.
const FEW_PARTS: &[&str] = &["--min-part", "65536"];

/// A refill is complete when so many files, evenly chosen, have all their copies.
const SAMPLES: u64 = 200;

impl Bench<'_> {
    /// Compares the rate of pushes with that of SeaweedFS, if it is installed, and with that of an `earlier` version.
    pub(in crate::bench) fn ring_peers(&self, earlier: Option<&Path>, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let compare = |figure: &str, flags, theirs: &mut dyn Measured| {
            let paired = self.pair(figure, &mut RingNodes::start(None, flags)?.load()?, theirs)?;
            show(Measurement {
                p50_us: None,
                clients: Some(CLIENTS),
                ..self.figure(figure.into(), "1/s", NODES, &paired)
            });
            io::Result::Ok(())
        };
        if Command::new(seaweedfs::PROGRAM).arg("version").output().is_ok() {
            let peer = SeaweedFs::start(NODES)?;
            let mut clients = (0..CLIENTS).map(|_| peer.connect()).collect::<io::Result<Vec<_>>>()?;
            let mut load = Measure(|time| rate(&mut clients, time, seaweedfs::Client::store));
            // The first writes create the volumes.
            load.measure(self.time)?;
            compare("SeaweedFS: small files", &[], &mut load)?;
        } else {
            self.terminal.note(&format!("{} is not installed, so SeaweedFS is not measured", seaweedfs::PROGRAM));
        }
        match earlier {
            Some(_) => {
                compare("small files beside earlier", FEW_PARTS, &mut RingNodes::start(earlier, FEW_PARTS)?.load()?)
            }
            None => Ok(()),
        }
    }

    /// Measures how many files per second a node with an empty disk gets back. Without an `earlier` version, the baseline
    /// is the rate of pushes.
    pub(in crate::bench) fn ring_refill(&self, files: u64, earlier: Option<&Path>) -> io::Result<Measurement> {
        let (figure, mut ours) = ("ring refill", RingNodes::start(None, &[])?);
        let mut theirs = RingNodes::start(Some(earlier.unwrap_or(&std::env::current_exe()?)), &[])?;
        [&ours, &theirs].into_iter().try_for_each(|ring| ring.fill(files))?;
        let mut baseline =
            Measure(|time| if earlier.is_some() { refill(&mut theirs) } else { theirs.load()?.measure(time) });
        let paired = self.pair(figure, &mut Measure(|_| refill(&mut ours)), &mut baseline)?;
        Ok(Measurement { p50_us: None, ..self.figure(figure.into(), "1/s", NODES, &paired) })
    }

    /// Fills a ring with `files`, and compares it with a ring of a tenth as many.
    pub(in crate::bench) fn ring_growth(&self, files: u64, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let (mut full, mut tenth) =
            (RingNodes::start(None, &[])?, RingNodes::start(Some(&std::env::current_exe()?), &[])?);
        self.terminal.progress("ring growth: pushing files");
        full.fill(files)?;
        tenth.fill(files / 10)?;
        let single = |figure: &str, unit, value: f64, roofline: f64| {
            let (figure, nodes) = (format!("ring growth {figure}"), Some(NODES));
            show(Measurement {
                figure,
                value,
                unit,
                roofline,
                ratio: value / roofline,
                nodes,
                runs: 1,
                ..Default::default()
            });
        };
        let paired = self.pair("ring growth pushes", &mut full.load()?, &mut tenth.load()?)?;
        show(Measurement { p50_us: None, ..self.figure("ring growth pushes".into(), "1/s", NODES, &paired) });
        let mib = |ring: &RingNodes| ring.peak_bytes().map(|bytes| bytes as f64 / f64::from(1 << 20));
        single("memory", "MiB", mib(&full)?, mib(&tenth)?);
        let (inodes, bytes) = full.disk_use()?;
        single("inodes", "times", inodes as f64, full.files() as f64);
        single("disk for a file", "kB", bytes as f64 / full.files() as f64 / 1e3, SMALL_BYTES as f64 / 1e3);
        single("page of the list", "ms", page_ms(&full)?, page_ms(&tenth)?);
        single("restart", "ms", restart_ms(&mut full)?, restart_ms(&mut tenth)?);
        Ok(())
    }
}

fn refill(ring: &mut RingNodes) -> io::Result<TimedSample> {
    ring.restart(NODES - 1, true)?;
    let (begun, files) = (Instant::now(), ring.files());
    for number in (0..SAMPLES).map(|sample| (files - 1) * sample / (SAMPLES - 1)) {
        once_up(|| {
            let copies = ring.connect(0)?.ask(&format!("FILE EXPLAIN {}", name(number)))?;
            let is_whole = copies.iter().filter(|copy| copy.contains(" there ")).count() == 2 * NODES;
            is_whole.then_some(()).ok_or_else(|| io::Error::other(format!("copies are missing: {copies:?}")))
        })?;
    }
    Ok(TimedSample { value: files as f64 / begun.elapsed().as_secs_f64(), p99_us: None })
}

fn timed_ms(work: impl FnOnce() -> io::Result<()>) -> io::Result<f64> {
    let begun = Instant::now();
    work().map(|()| begun.elapsed().div_duration_f64(Duration::from_millis(1)))
}

/// Returns the median time for 1,000 rows.
fn page_ms(ring: &RingNodes) -> io::Result<f64> {
    let mut client = ring.connect(0)?;
    let pages = (0..9).map(|page| timed_ms(|| client.ask(&format!("FILE LIST - folder-{page} 1000")).map(drop)));
    pages.collect::<io::Result<_>>().map(median)
}

/// Returns the time from a kill until the node has a stored chunk at hand again.
fn restart_ms(ring: &mut RingNodes) -> io::Result<f64> {
    timed_ms(|| {
        ring.restart(0, false)?;
        ring.wait_for(0)?;
        once_up(|| {
            match ring.connect(0)?.ask(&format!("FILE EXPLAIN {}", name(0)))?.iter().any(|it| it.contains(" silent ")) {
                true => Err(io::Error::other("the chunks are not loaded")),
                false => Ok(()),
            }
        })
    })
}
