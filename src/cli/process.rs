//! Operating system access for this process: resource usage, the parent's death, and open connections.

use super::records::ProcessSample;
use rustix::process::{Pid, Resource, Rlimit, Signal};
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::time::Instant;

/// Samples the resource usage of this process. `started` is the start time of the incarnation. Only Linux
/// reports memory and threads; elsewhere they are 0.
///
/// # Errors
/// When `/proc` or `/dev/fd` cannot be read.
pub fn sample(started: Instant) -> io::Result<ProcessSample> {
    let status = if cfg!(target_os = "linux") { std::fs::read_to_string("/proc/self/status")? } else { String::new() };
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_ascii_whitespace().next()?.parse::<u64>().ok()
    };
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    Ok(ProcessSample {
        at_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        rss_bytes: field("VmRSS:").unwrap_or(0) * 1024,
        rss_bytes_max: field("VmHWM:").unwrap_or(0) * 1024,
        threads: field("Threads:").and_then(|threads| u32::try_from(threads).ok()).unwrap_or(0),
        // The listing holds one descriptor open itself.
        descriptors: u32::try_from(std::fs::read_dir("/dev/fd")?.count().saturating_sub(1)).unwrap_or(u32::MAX),
        cpu_ms: cpu.tv_sec as u64 * 1000 + cpu.tv_nsec as u64 / 1_000_000,
    })
}

/// Raises the limit of open files to the hard limit. A node's connection limits are higher than the usual 1,024
/// descriptors, so clients could otherwise use them up, and the log could not open its next file.
pub(super) fn raise_file_limit() {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    if let Err(error) = rustix::process::setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        log::warn!("the limit of open files cannot be raised: {error}; raise it with `ulimit -n`");
    }
}

/// Asks the kernel to kill this process when its parent dies for any reason. Only Linux can do that, so a supervised
/// process also exits when its standard input closes.
///
/// # Errors
/// When the system refuses, or the parent is dead already.
pub fn die_with_parent() -> io::Result<()> {
    let parent = rustix::process::getppid();
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    if parent.is_none() || rustix::process::getppid() != parent {
        return Err(io::Error::other("the parent is gone"));
    }
    Ok(())
}

/// Shuts down a random half of this process's TCP connections, in both directions and without warning. Returns the
/// number of connections cut.
///
/// A process can duplicate its own socket descriptors. The code that owns the sockets therefore needs no hook, and
/// cannot prepare for the cut.
///
/// # Errors
/// Fails if the system refuses to duplicate the descriptors.
#[cfg(target_os = "linux")]
pub fn cut_connections(random: &mut fastrand::Rng) -> io::Result<usize> {
    use rustix::process::{PidfdFlags, PidfdGetfdFlags};
    let me = rustix::process::pidfd_open(rustix::process::getpid(), PidfdFlags::empty())?;
    let mut cut = 0;
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let entry = entry?;
        let is_socket =
            std::fs::read_link(entry.path()).is_ok_and(|target| target.to_string_lossy().starts_with("socket:"));
        let Some(number) = entry.file_name().to_str().and_then(|name| name.parse().ok()).filter(|_| is_socket) else {
            continue;
        };
        let socket = match rustix::process::pidfd_getfd(&me, number, PidfdGetfdFlags::empty()) {
            Ok(socket) => socket2::Socket::from(socket),
            // Closed since it was listed.
            Err(rustix::io::Errno::BADF) => continue,
            Err(error) => return Err(error.into()),
        };
        // Listeners and local sockets have no peer with an address.
        let connected = socket.peer_addr().is_ok_and(|peer| peer.as_socket().is_some());
        if connected && random.bool() && socket.shutdown(std::net::Shutdown::Both).is_ok() {
            cut += 1;
        }
    }
    Ok(cut)
}

/// Fails, because only Linux lets a process duplicate a descriptor by its number in safe code.
#[cfg(not(target_os = "linux"))]
pub fn cut_connections(_: &mut fastrand::Rng) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Sends `signal` to a child.
///
/// # Errors
/// Fails if the child no longer exists.
pub fn signal(child: &std::process::Child, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
    Ok(rustix::process::kill_process(pid, signal)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_costs_something() {
        let sample = sample(Instant::now()).unwrap();
        assert!(sample.rss_bytes > 1 << 16 && sample.rss_bytes_max >= sample.rss_bytes);
        assert!(sample.threads >= 1 && sample.descriptors >= 3);
    }
}
