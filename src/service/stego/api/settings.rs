//! Settings of the steganography service.

use crate::base::settings::{Wrong, settings};
use crate::service::stego::MemoryBudget;
use crate::service::stego::service::{Config, frame::LIMIT_BYTES_MAX};
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

settings! {
    /// Steganography service: hides texts and files in images for clients. Clients use the node's port.
    Steganography = "stego_service" {
        /// The node's directory. It also contains the replicated log.
        dir: PathBuf = "data".into(), from |dir: impl Into<PathBuf>| dir.into();
        /// Address at which clients reach this node. Without this setting: the advertised address, or the address to
        /// listen on. A node that listens on 0.0.0.0 needs this setting or 'advertise'.
        address: Option<String> = None, from |address: impl Into<String>| Some(address.into()), as "\"10.0.0.1:8001\"";
        /// Number of tasks that run at the same time, 1 to 1024.
        workers: usize = Config::default().workers as usize;
        /// Number of tasks that wait for a worker. The leader assigns further tasks to other servers.
        max_queued: usize = Config::default().queue_max as usize;
        /// Maximum number of client connections. A further client replaces an idle client.
        max_clients: usize = Config::default().clients_max;
        /// Largest request in bytes, from 64 KiB to less than 128 MiB.
        max_request: u64 = Config::default().frame_bytes_max as u64;
        /// Time in which a request must arrive, from its first byte. It may take longer while 250 kB a second flow.
        request_timeout: Duration = Config::default().frame_timeout;
        /// Bytes of memory for all images that are processed at the same time. Tasks wait until there is room.
        memory: u64 = 1 << 30;
        /// Period in which a server reports its load to the other servers.
        report_every: Duration = Config::default().report_every;
        /// Period in which the leader looks for tasks of failed servers.
        check_every: Duration = Config::default().check_every;
        /// Time that a new leader waits for the first report of a server. Then the server's tasks are assigned again.
        report_timeout: Duration = Config::default().report_timeout;
        /// Cover image for clients that send only a payload.
        cover_file: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into()), as "\"cover.png\"";
        /// File with a token, in one line. Every client must send the token. Without a token, clients on other
        /// machines are rejected.
        token_file: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into()), as "\"stego.token\"";
        /// Publishes each result as the event `TaskDone`.
        publish_results: bool = false;
    }
}

/// Converts a path into the default settings, with that path as `dir`.
impl<P: Into<PathBuf>> From<P> for Steganography {
    fn from(dir: P) -> Self {
        Steganography::default().dir(dir)
    }
}

impl Steganography {
    /// Checks the values, reads the files, and returns the component's configuration with the defaults for `address`
    /// and `access`, which the caller fills in.
    pub(super) fn config(&self) -> Result<Config, Wrong> {
        let times = || Duration::from_millis(10)..=Duration::from_secs(86_400);
        let read_cover = |path: &PathBuf| {
            let wrong = |error| Wrong::new(format!("Steganography::cover_file({path:?})"), error, "an image file");
            std::fs::read(path).map(Into::into).map_err(wrong)
        };
        Ok(Config {
            workers: in_range("workers", self.workers, 1..=1024)? as u32,
            queue_max: in_range("max_queued", self.max_queued, 0..=1_000_000)? as u32,
            clients_max: in_range("max_clients", self.max_clients, 1..=1_000_000)?,
            frame_bytes_max: in_range("max_request", self.max_request, 64 << 10..=LIMIT_BYTES_MAX as u64)? as usize,
            frame_timeout: in_range("request_timeout", self.request_timeout, times())?,
            memory: MemoryBudget::new(self.memory),
            report_every: in_range("report_every", self.report_every, times())?,
            check_every: in_range("check_every", self.check_every, times())?,
            report_timeout: self.report_timeout,
            cover: self.cover_file.as_ref().map(read_cover).transpose()?,
            publish_results: self.publish_results,
            ..Config::default()
        })
    }
}

fn in_range<T: PartialOrd + Debug>(key: &str, value: T, range: RangeInclusive<T>) -> Result<T, Wrong> {
    if range.contains(&value) {
        return Ok(value);
    }
    let fix = format!("a value from {:?} to {:?}", range.start(), range.end());
    Err(Wrong::new(format!("Steganography::{key}({value:?})"), "the value is out of range", fix))
}
