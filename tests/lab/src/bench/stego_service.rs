//! Benchmarks of steganography server processes. Measures the throughput per core compared with the library,
//! the gain from a second worker, the assignment rate and the failover time.

use super::Bench;
use super::clients::ClientLoad;
use super::figure::{Measurement, median, quantile};
use super::plain_log::PlainLog;
use super::process_use::{ProcessUse, TICKS_PER_SECOND};
use super::rounds::{Measured, TimedSample};
use super::stego::{PAYLOAD_BYTES, cover, thread_time};
use bytes::Bytes;
use nodewright::cli::stego::up::{ElectionTiming, StegoCluster};
use nodewright::cli::terminal::Terminal;
use nodewright::service::stego::api::StegoClient;
use nodewright::service::stego::service::{OwnerKey, TaskId, TaskInput, TaskReply, TaskRequest};
use nodewright::service::stego::{EmbedOptions, Format, Payload, embed};
use serde_json::json;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Number of clients that request assignments.
const ASSIGNING: usize = 16;
/// Time limit for the cluster to make progress.
const PATIENCE: Duration = Duration::from_secs(60);
/// Key of the tasks that are assigned and acknowledged without any work.
const KEY: OwnerKey = OwnerKey([1; 32]);
/// Maximum number of leaders killed with the slow settings from existing server configuration files.
const SLOW_KILLS: usize = 5;

/// A cluster of server processes. Its directory is deleted on drop.
struct Service {
    cluster: StegoCluster,
    dir: PathBuf,
    leader: usize,
}

fn failed(failure: nodewright::cli::CliError) -> io::Error {
    io::Error::other(failure.message)
}

impl Service {
    fn start(name: &str, servers: u16, workers: u32, timing: ElectionTiming) -> io::Result<Self> {
        let dir = std::env::temp_dir().join(format!("nodewright-bench-{name}-{}", std::process::id()));
        let cluster = StegoCluster::open(&dir, servers, None, workers, timing, true).map_err(failed)?;
        let mut service = Service { cluster, dir, leader: 0 };
        for number in 0..service.cluster.server_count() {
            service.cluster.local.processes.start(number)?;
        }
        service.leader = service.cluster.ready().map_err(failed)?;
        Ok(service)
    }

    /// Returns the total CPU time of all servers, in seconds.
    fn cpu_seconds(&self) -> io::Result<f64> {
        self.processes().map(ProcessUse::cpu_seconds).sum()
    }

    fn processes(&self) -> impl Iterator<Item = ProcessUse> {
        (0..self.cluster.server_count()).filter_map(|number| self.cluster.local.processes.pid(number)).map(ProcessUse)
    }

    /// Returns the highest peak resident memory of all servers, in bytes.
    fn resident_bytes_max(&self) -> Option<u64> {
        self.processes().filter_map(|it| it.resident_bytes_max().ok()).max()
    }

    /// Runs `clients` clients for `time`, which repeatedly call `each` with a new task id.
    /// Returns the number of completed calls and the elapsed time.
    fn load(
        &self,
        clients: usize,
        time: Duration,
        each: &(dyn Fn(&mut StegoClient, TaskId) -> io::Result<()> + Sync),
    ) -> io::Result<(u64, Duration)> {
        let (done, over, addresses) = (AtomicU64::new(0), AtomicBool::new(false), self.cluster.addresses());
        let begun = Instant::now();
        let results: Vec<io::Result<()>> = std::thread::scope(|scope| {
            let (done, over, addresses) = (&done, &over, &addresses);
            let running: Vec<_> = (0..clients)
                .map(|number| {
                    scope.spawn(move || {
                        let name = format!("bench{number}");
                        let mut client = StegoClient::new(&name, addresses.clone());
                        while !over.load(Ordering::Relaxed) {
                            let request = begun.elapsed().as_nanos() as u64;
                            each(&mut client, TaskId { client: name.clone(), request })?;
                            done.fetch_add(1, Ordering::Relaxed);
                        }
                        Ok(())
                    })
                })
                .collect();
            while begun.elapsed() < time || (done.load(Ordering::Relaxed) == 0 && begun.elapsed() < PATIENCE) {
                std::thread::sleep(Duration::from_millis(5)); // polling interval
            }
            over.store(true, Ordering::Relaxed);
            let broken = |_| Err(io::Error::other("a client fell over"));
            running.into_iter().map(|client| client.join().unwrap_or_else(broken)).collect()
        });
        results.into_iter().collect::<io::Result<Vec<()>>>()?;
        Ok((done.into_inner(), begun.elapsed()))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        for number in 0..self.cluster.server_count() {
            let _ = self.cluster.local.processes.kill(number); // before its files are deleted
        }
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Tries the servers in turn until the task is assigned, and returns the assigned address. Fails after `PATIENCE`.
fn assigned(client: &mut StegoClient, servers: &[String], task: &TaskId) -> io::Result<String> {
    let until = Instant::now() + PATIENCE;
    let request = TaskRequest::Assign { task: task.clone(), image: None, refused: None, owner: Some(KEY.hash()) };
    loop {
        for server in servers {
            if let Ok(TaskReply::Assigned(assignment)) = client.ask(server, &request) {
                return Ok(assignment.address);
            }
        }
        if Instant::now() > until {
            return Err(io::Error::other(format!("nothing is assigned within {PATIENCE:?}")));
        }
        std::thread::sleep(Duration::from_millis(5)); // clients are not notified of a new leader
    }
}

/// Whole tasks: assigned, done, acknowledged.
struct Tasks<'a> {
    service: &'a Service,
    clients: usize,
    cover: Bytes,
    /// `Some(factor)`: measure images per wall-clock second, times `factor`. `None`: images per server CPU second.
    by_clock: Option<f64>,
}

impl Measured for Tasks<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let servers = self.service.cluster.addresses();
        let payload = Bytes::from(vec![0x3c; PAYLOAD_BYTES]);
        let task = |client: &mut StegoClient, task: TaskId| {
            let at = assigned(client, &servers, &task)?;
            let (cover, payload) = (Some(self.cover.clone()), payload.clone());
            let work = TaskInput { cover, payload, is_text: false, format: Format::Boxed };
            match client.ask(&at, &TaskRequest::Submit { task: task.clone(), fence: None, work })? {
                TaskReply::Image(_) => {}
                other => return Err(io::Error::other(format!("no image, but {other:?}"))),
            }
            match client.ask(&at, &TaskRequest::Ack { task, key: Some(KEY) })? {
                TaskReply::Acked(true) => Ok(()),
                other => Err(io::Error::other(format!("not recorded, but {other:?}"))),
            }
        };
        let before = self.service.cpu_seconds()?;
        let (done, took) = self.service.load(self.clients, time, &task)?;
        let cores = (self.service.cpu_seconds()? - before).max(1.0 / TICKS_PER_SECOND);
        let value = match self.by_clock {
            Some(factor) => done as f64 / took.as_secs_f64() * factor,
            None => done as f64 / cores,
        };
        Ok(TimedSample { value, p99_us: None })
    }
}

/// Measures the library alone on this thread, in images per CPU second.
struct LibraryBaseline(Bytes);

impl Measured for LibraryBaseline {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let payload = Payload::Bytes(vec![0x3c; PAYLOAD_BYTES]);
        let (begun, before, mut done) = (Instant::now(), thread_time()?, 0u32);
        while done == 0 || begun.elapsed() < time || thread_time()? == before {
            let hidden = embed(&self.0, &payload, &EmbedOptions::default(), None, &mut |bytes| bytes.fill(0));
            std::hint::black_box(hidden).map_err(io::Error::other)?;
            done += 1;
        }
        Ok(TimedSample { value: f64::from(done) / (thread_time()? - before).as_secs_f64(), p99_us: None })
    }
}

/// Assignments of the leader, each acknowledged at once: two entries of the log.
struct Assignments<'a>(&'a Service);

impl Measured for Assignments<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let leader = [self.0.cluster.addresses()[self.0.leader].clone()];
        let each = |client: &mut StegoClient, task: TaskId| {
            assigned(client, &leader, &task)?;
            client.ask(&leader[0], &TaskRequest::Ack { task, key: Some(KEY) }).map(drop)
        };
        let (done, took) = self.0.load(ASSIGNING, time, &each)?;
        Ok(TimedSample { value: done as f64 / took.as_secs_f64(), p99_us: None })
    }
}

impl Bench<'_> {
    /// Compares the service with the library, two workers with one, and assignments with the baseline log.
    pub(super) fn stego_service(&self, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let cover = Bytes::from(cover(800, 600, false)?);
        let one = Service::start("stego-one", 1, 1, ElectionTiming::QUICK)?;
        let tasks = |service, clients, by_clock| Tasks { service, clients, cover: cover.clone(), by_clock };
        let paired = self.pair("stego service", &mut tasks(&one, 2, None), &mut LibraryBaseline(cover.clone()))?;
        let rss_bytes_max = one.resident_bytes_max();
        show(Measurement { rss_bytes_max, clients: Some(2), ..self.figure("stego service".into(), "1/s", 1, &paired) });

        let two = Service::start("stego-two", 1, 2, ElectionTiming::QUICK)?;
        let name = "stego service 2 workers";
        let paired = self.pair(name, &mut tasks(&two, 4, Some(1.0)), &mut tasks(&one, 4, Some(2.0)))?;
        let rss_bytes_max = two.resident_bytes_max();
        show(Measurement { rss_bytes_max, clients: Some(4), ..self.figure(name.into(), "1/s", 1, &paired) });
        drop((one, two));

        let three = Service::start("stego-three", 3, 1, ElectionTiming::QUICK)?;
        let mut limit = PlainLog::start(256, three.dir.join("plain"))?;
        let mut plain = ClientLoad { child: &mut limit.first, clients: ASSIGNING };
        let paired = self.pair("stego assignments", &mut Assignments(&three), &mut plain)?;
        let rss_bytes_max = three.resident_bytes_max();
        let figure = self.figure("stego assignments".into(), "1/s", 3, &paired);
        show(Measurement { rss_bytes_max, p50_us: None, p99_us: None, clients: Some(ASSIGNING), ..figure });
        Ok(())
    }
}

/// Kills the leader repeatedly and measures the time from each kill to the next assignment.
/// Runs with the settings of `stego up`, then with the settings from existing server configuration files.
pub(super) fn failover(kills: usize, terminal: &Terminal, json: bool) -> io::Result<()> {
    for (name, timing, kills) in [
        ("failover stego", ElectionTiming::QUICK, kills),
        ("failover stego as in files", ElectionTiming::AS_IN_FILES, kills.min(SLOW_KILLS)),
    ] {
        let mut nanos = measured_failover(name, timing, kills, terminal)?;
        nanos.sort_unstable();
        let ms = |nanos: u64| nanos as f64 / 1e6;
        let middle = median(nanos.iter().map(|it| ms(*it)).collect());
        let most = ms(quantile(&nanos, 1.0));
        if json {
            terminal.json(&json!({
                "figure": name, "value": middle, "unit": "ms", "p50_us": middle * 1e3,
                "p99_us": ms(quantile(&nanos, 0.99)) * 1e3, "nodes": 3, "clients": 1, "runs": nanos.len(),
            }));
        } else {
            terminal.line(&format!("{name}: a task is assigned {middle:.0} ms after the leader is killed (median of {}, {most:.0} ms at most)", nanos.len()));
        }
    }
    Ok(())
}

fn measured_failover(name: &str, timing: ElectionTiming, kills: usize, terminal: &Terminal) -> io::Result<Vec<u64>> {
    let mut service = Service::start("stego-failover", 3, 1, timing)?;
    let addresses = service.cluster.addresses();
    let mut nanos = Vec::new();
    for kill in 0..kills {
        terminal.progress(&format!("{name}: kill {} of {kills}", kill + 1));
        let task = |request| TaskId { client: "failover".into(), request };
        let leader = service.cluster.ready().map_err(failed)?;
        let others: Vec<String> =
            addresses.iter().enumerate().filter(|(number, _)| *number != leader).map(|(_, it)| it.clone()).collect();
        let mut client = StegoClient::new("failover", others.clone());
        assigned(&mut client, &others, &task(2 * kill as u64))?;
        let begun = Instant::now();
        service.cluster.local.processes.kill(leader)?;
        assigned(&mut client, &others, &task(2 * kill as u64 + 1))?;
        nanos.push(begun.elapsed().as_nanos() as u64);
        service.cluster.local.processes.start(leader)?;
    }
    terminal.progress_done();
    Ok(nanos)
}
