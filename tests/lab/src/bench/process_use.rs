//! What a process has used, as Linux reports it.

use std::io;

/// The unit of processor times in `/proc`.
pub(super) const TICKS_PER_SECOND: f64 = 100.0;

/// A process, by its id.
#[derive(Clone, Copy)]
pub(super) struct ProcessUse(pub(super) u32);

impl ProcessUse {
    pub(super) fn own() -> Self {
        ProcessUse(std::process::id())
    }

    /// Returns the processor time of all threads so far, in seconds.
    pub(super) fn cpu_seconds(self) -> io::Result<f64> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.0))?;
        let times = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_ascii_whitespace();
        Ok(times.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND)
    }

    pub(super) fn threads(self) -> io::Result<u64> {
        self.number("status", "Threads:")
    }

    pub(super) fn resident_bytes(self) -> io::Result<u64> {
        Ok(self.number("status", "VmRSS:")? << 10)
    }

    pub(super) fn resident_bytes_max(self) -> io::Result<u64> {
        Ok(self.number("status", "VmHWM:")? << 10)
    }

    /// Lets [`ProcessUse::resident_bytes_max`] begin again at the present memory.
    pub(super) fn reset_peak(self) -> io::Result<()> {
        std::fs::write(format!("/proc/{}/clear_refs", self.0), "5")
    }

    /// Returns the bytes that the process has sent towards the disk.
    pub(super) fn written_bytes(self) -> io::Result<u64> {
        self.number("io", "write_bytes:")
    }

    fn number(self, file: &str, row: &str) -> io::Result<u64> {
        let text = std::fs::read_to_string(format!("/proc/{}/{file}", self.0))?;
        let number = text.lines().find_map(|line| line.strip_prefix(row)?.split_whitespace().next()?.parse().ok());
        number.ok_or_else(|| io::Error::other(format!("/proc/{}/{file} has no {row}", self.0)))
    }
}
