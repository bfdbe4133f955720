//! Measures the process and its machine for the overview.

use crate::protocol::overview::{ComponentOverview, Gauges, Host, LinkFacts, MachineUsage, Shortage};
use crate::runtime::Handle;
use crate::web::tls::ServerCertificate;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

/// The [`Host`] of a node that runs on threads.
pub(super) struct ThisMachine {
    pub dir: Option<PathBuf>,
    pub delivered: Arc<AtomicU64>,
    /// Empty until the node has started.
    pub runtime: Arc<OnceLock<Handle>>,
    /// Empty without TLS.
    pub certificate: Arc<OnceLock<ServerCertificate>>,
    #[cfg(feature = "pages")]
    pub http_load: Arc<crate::web::LoadMeter>,
}

impl Host for ThisMachine {
    fn wall_ms(&self) -> u64 {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
    }

    fn machine(&self) -> MachineUsage {
        let disk = self.dir.as_ref().and_then(|dir| rustix::fs::statvfs(dir).ok());
        MachineUsage {
            load: load_average(),
            memory_bytes: number_after("/proc/self/status", "VmRSS:").map(|kib| kib as u64 * 1024),
            disk_free_bytes: disk.as_ref().map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
            disk_bytes: disk.as_ref().map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)),
        }
    }

    fn shortage(&self) -> Option<Shortage> {
        self.runtime.get().and_then(disk_shortage).or_else(descriptor_shortage)
    }

    fn certificate_warning(&self) -> Option<String> {
        self.certificate.get()?.warning()
    }

    fn peer_limit_warning(&self) -> Option<String> {
        self.runtime.get()?.links()?.peer_limit_warning()
    }

    #[cfg(feature = "pages")]
    fn overload(&self) -> Option<Gauges> {
        use crate::web::server::meter::Load;
        let [refused, displaced] = [Load::Refused, Load::Displaced].map(|load| self.http_load.get(load));
        let warning = "its HTTP server has lacked room for clients within the last minute. Spread them over more nodes, or \
                       raise http.connections, http.watches and the limit of open files";
        let gauges = Gauges::new("overload", "http").with("refused_total", refused).with("displaced_total", displaced);
        (refused + displaced > 0).then(|| gauges.warn(self.http_load.is_overloaded().then_some(warning)))
    }

    #[cfg(not(feature = "pages"))]
    fn overload(&self) -> Option<Gauges> {
        None
    }

    fn links(&self) -> LinkFacts {
        let links = self.runtime.get().and_then(Handle::links);
        links
            .map(|links| LinkFacts {
                refusals: links.refusals(),
                moved_voter: links.moved_voter(),
                secret_warning: links.secret_warning(),
                has_two_secrets: links.has_two_secrets(),
            })
            .unwrap_or_default()
    }

    fn delivered(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }

    fn components(&self) -> Vec<ComponentOverview> {
        let describe = |(name, waiting, restarts): (&str, u64, u64)| ComponentOverview {
            name: name.into(),
            purpose: purpose(name).into(),
            waiting,
            restarts,
        };
        self.runtime.get().into_iter().flat_map(Handle::mailboxes).map(describe).collect()
    }
}

/// The overview reports a shortage of inodes if less than 5 % are free, unless at least this many are free.
const INODES_ENOUGH: u64 = 50_000;

pub(super) fn disk_shortage(node: &Handle) -> Option<Shortage> {
    let disk = rustix::fs::statvfs(node.dir()?).ok()?;
    // A file system without a fixed number of blocks or inodes reports a total of 0.
    let is_used_up = |free: u64, all: u64| free == 0 && all > 0;
    let (free, all) = (disk.f_favail, disk.f_files);
    if node.has_refused_write() || is_used_up(disk.f_bavail, disk.f_blocks) || is_used_up(free, all) {
        return Some(Shortage::DiskFull);
    }
    (free < (all / 20).min(INODES_ENOUGH)).then_some(Shortage::Inodes { free, all })
}

/// File descriptors are short if less than a tenth is left.
fn descriptor_shortage() -> Option<Shortage> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current?;
    let open = match std::fs::read_dir("/dev/fd") {
        Ok(descriptors) => descriptors.count() as u64,
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error()) => limit,
        Err(_) => return None,
    };
    (open > limit - limit / 10).then_some(Shortage::Descriptors { open, limit })
}

/// Returns the machine's load average of one minute.
pub(crate) fn load_average() -> Option<f64> {
    number_after("/proc/loadavg", "")
}

/// Reads a number from a file in Linux's `/proc`. Other systems report none.
fn number_after(path: &str, label: &str) -> Option<f64> {
    if cfg!(not(target_os = "linux")) {
        return None;
    }
    std::fs::read_to_string(path).ok()?.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}

fn purpose(component: &str) -> &'static str {
    match component {
        "failure_detector" => "listens whether the others are there",
        "membership" => "agrees who belongs to the cluster",
        "election" => "finds who leads",
        "replicated_log" => "puts all changes in one order",
        "replicated_map" => "keeps keys and values on all nodes",
        "documents" => "stores and finds documents",
        "ring" => "spreads files over the nodes",
        "ring_holder" => "keeps file parts on this disk",
        "steganography" => "runs image tasks",
        "sharing_directory" => "counts the views of shared pictures",
        "request" => "carries questions and answers",
        "services" => "runs your handlers",
        "app" => "runs your callbacks",
        "overview" => "collects this overview",
        "topics" => "brings published messages to their subscribers",
        _ if component.starts_with("actor.") => "finds, runs and moves actors",
        _ if component.parse::<crate::protocol::delivery::Delivery>().is_ok() => "delivers broadcasts",
        _ => "",
    }
}
