//! Configuration files for the servers and clients of the service, and the [`Schedule`] of requests that a client's
//! file describes. An unknown key causes an error that names the key.

use crate::cli::output_file::folder_of;
use crate::cli::{CliError, store_folder};
use crate::service::config::Config;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A server's file.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ServerFile {
    pub(super) server: ServerSettings,
    pub(super) peers: PeerList,
    #[serde(default)]
    pub(super) election: ElectionSettings,
    #[serde(default)]
    pub(super) encryption: Encryption,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ServerSettings {
    /// Server id, counted from 1.
    pub(super) id: u32,
    /// Address to listen on for clients and other servers.
    pub(super) address: String,
    /// The image for clients that send only a secret.
    pub(super) cover_image: Option<PathBuf>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct PeerList {
    pub(super) peers: Vec<PeerSettings>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct PeerSettings {
    pub(super) id: u32,
    pub(super) address: String,
}

/// Election timing, in seconds; fractions are allowed.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ElectionSettings {
    pub(super) heartbeat_interval_secs: f64,
    pub(super) election_timeout_secs: f64,
    pub(super) failure_timeout_secs: f64,
    pub(super) monitor_interval_secs: f64,
}

impl Default for ElectionSettings {
    fn default() -> Self {
        ElectionSettings {
            heartbeat_interval_secs: 1.0,
            election_timeout_secs: 2.0,
            failure_timeout_secs: 3.0,
            monitor_interval_secs: 1.0,
        }
    }
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Encryption {
    pub(super) thread_pool_size: u32,
    pub(super) max_queue_size: u32,
}

impl Default for Encryption {
    fn default() -> Self {
        Encryption { thread_pool_size: 4, max_queue_size: 100 }
    }
}

/// A client's file.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ClientFile {
    pub(super) client: ClientSettings,
    #[serde(default)]
    pub(super) requests: RequestSettings,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ClientSettings {
    pub(super) name: String,
    pub(super) server_addresses: Vec<String>,
    /// Folder with the images to send.
    pub(super) image_dir: Option<PathBuf>,
    /// Address of a directory service that existing clients use. This program has none.
    pub(super) dos_address: Option<String>,
}

/// When requests are sent: at a rate for a duration, or a number of them with random pauses.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RequestSettings {
    rate_per_second: Option<f64>,
    duration_seconds: Option<f64>,
    /// Pause of a sender after each answer.
    request_processing_ms: Option<u64>,
    total_requests: Option<u64>,
    min_delay_ms: Option<u64>,
    max_delay_ms: Option<u64>,
    /// Only copied into the report.
    pub(super) load_per_request: Option<f64>,
}

impl RequestSettings {
    /// Returns the schedule that the keys describe, or what is wrong with them.
    pub(super) fn schedule(&self) -> Result<Schedule, String> {
        let by_number = self.total_requests.is_some() || self.min_delay_ms.is_some() || self.max_delay_ms.is_some();
        let by_rate = self.rate_per_second.is_some() || self.duration_seconds.is_some();
        if by_number && (by_rate || self.request_processing_ms.is_some()) {
            return Err("requests has both total_requests, min_delay_ms, max_delay_ms and rate_per_second, \
                        duration_seconds, request_processing_ms: keep one of the two groups"
                .into());
        }
        if by_number {
            let total = self.total_requests.ok_or("requests.total_requests is missing")?;
            let shortest = self.min_delay_ms.unwrap_or(0);
            let longest = self.max_delay_ms.unwrap_or(shortest);
            if total == 0 {
                return Err("requests.total_requests = 0: use at least 1".into());
            }
            if longest < shortest {
                return Err(format!("requests.max_delay_ms = {longest} is less than min_delay_ms = {shortest}"));
            }
            let [shortest, longest] = [shortest, longest].map(Duration::from_millis);
            return Ok(Schedule::OneByOne { total, shortest, longest });
        }
        let (rate, duration) = (self.rate_per_second.unwrap_or(1.0), self.duration_seconds.unwrap_or(60.0));
        if !(1e-6..=1e6).contains(&rate) {
            return Err(format!("requests.rate_per_second = {rate}: use 0.000001 to 1000000"));
        }
        if !(0.0..=1e9).contains(&duration) {
            return Err(format!("requests.duration_seconds = {duration}: use 0 to 1000000000"));
        }
        let pause = Duration::from_millis(self.request_processing_ms.unwrap_or(0));
        Ok(Schedule::Rate { per_second: rate, duration: seconds(duration), pause })
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, CliError> {
    let name = path.display();
    let text = std::fs::read(path).and_then(crate::base::text::decode);
    let text = text.map_err(|error| CliError::usage(format!("{name}: {error}")))?;
    toml::from_str(&text).map_err(|error| CliError::usage(format!("{name}: {error}")))
}

impl ServerFile {
    /// Whether the file has this format, and not that of `nodewright config --example`.
    pub(super) fn is_in(path: &Path) -> bool {
        let is_table = |file: &toml::Table, name| file.get(name).is_some_and(toml::Value::is_table);
        read(path).is_ok_and(|file| is_table(&file, "server") || is_table(&file, "peers"))
    }

    /// Returns the values under the keys of a node's configuration.
    pub(super) fn config(&self, path: &Path) -> Config {
        let (server, election, encryption) = (&self.server, &self.election, &self.encryption);
        let (heartbeat, failure) = (election.heartbeat_interval_secs, election.failure_timeout_secs);
        let peers: Vec<_> = self.peers.peers.iter().map(|peer| peer.address.as_str()).collect();
        let mut config = Config::default();
        let mut set = |own: &str, key, text| config.translated(&format!("{} ({own})", path.display()), key, text);
        set("server.id", "name", format!("server{}", server.id));
        set("server.address", "listen", server.address.clone());
        set("peers.peers", "has_peers", peers.join(","));
        let detector = format!("{{ timeout = '{failure}s', period = '{heartbeat}s' }}");
        set("election.failure_timeout_secs", "has_failure_detector", detector);
        set(
            "election.failure_timeout_secs",
            "stego_service.report_timeout",
            format!("{}s", failure.max(2.0 * heartbeat)),
        );
        set("election.heartbeat_interval_secs", "stego_service.report_every", format!("{heartbeat}s"));
        set(
            "election.monitor_interval_secs",
            "stego_service.check_every",
            format!("{}s", election.monitor_interval_secs),
        );
        set("election", "election.by", "load".into());
        set("election.election_timeout_secs", "election.timeout", format!("{}s", election.election_timeout_secs));
        set("encryption.thread_pool_size", "stego_service.workers", encryption.thread_pool_size.to_string());
        set("encryption.max_queue_size", "stego_service.max_queued", encryption.max_queue_size.to_string());
        if let Some(cover) = &server.cover_image {
            set("server.cover_image", "stego_service.cover_file", cover.display().to_string());
        }
        config.or_default("most_peers", peers.len().max(1));
        config
    }

    pub(super) fn load(path: &Path) -> Result<Self, CliError> {
        let file: ServerFile = read(path)?;
        match file.fault() {
            Some(why) => Err(CliError::usage(format!("{}: {why}", path.display()))),
            None => Ok(file),
        }
    }

    fn fault(&self) -> Option<String> {
        let mut ids: Vec<u32> = self.peers.peers.iter().map(|peer| peer.id).chain([self.server.id]).collect();
        ids.sort_unstable();
        if let Some(twice) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
            return Some(format!("the id {} is given twice", twice[0]));
        }
        if ids.contains(&0) {
            return Some("ids begin with 1".into());
        }
        let ElectionSettings {
            heartbeat_interval_secs,
            election_timeout_secs,
            failure_timeout_secs,
            monitor_interval_secs,
        } = self.election;
        for (key, value) in [
            ("election.heartbeat_interval_secs", heartbeat_interval_secs),
            ("election.election_timeout_secs", election_timeout_secs),
            ("election.failure_timeout_secs", failure_timeout_secs),
            ("election.monitor_interval_secs", monitor_interval_secs),
        ] {
            if !(0.01..=86_400.0).contains(&value) {
                return Some(format!("{key} = {value}: use 0.01 to 86400 seconds"));
            }
        }
        if self.encryption.thread_pool_size == 0 || self.encryption.thread_pool_size > 1024 {
            let given = self.encryption.thread_pool_size;
            return Some(format!("encryption.thread_pool_size = {given}: use 1 to 1024 threads"));
        }
        None
    }
}

impl ClientFile {
    pub(super) fn load(path: &Path) -> Result<Self, CliError> {
        // `stego up` writes this file anew at each start.
        if path.ends_with("client.toml") {
            store_folder::await_cluster(folder_of(path), store_folder::START_TIMEOUT);
        }
        let file: ClientFile = read(path)?;
        let fault = match file.requests.schedule() {
            _ if file.client.server_addresses.is_empty() => "client.server_addresses is empty".to_string(),
            Err(why) => why,
            Ok(_) => return Ok(file),
        };
        Err(CliError::usage(format!("{}: {fault}", path.display())))
    }
}

/// Converts seconds from a configuration file to a duration.
fn seconds(value: f64) -> Duration {
    Duration::from_secs_f64(value)
}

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
