//! Reads the limits of the process's control groups, version 1 or 2, by which containers and systemd limit it.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// The control groups of one process.
pub(super) struct ControlGroups {
    mount: PathBuf,
    /// The content of `/proc/self/cgroup`.
    membership: String,
}

/// The processor time of a group with a quota.
#[derive(Copy, Clone, PartialEq, Debug)]
pub(super) struct CpuAccount {
    /// The quota, in processors.
    cores: f64,
    /// The time that the group has used since its creation.
    used: Duration,
}

impl CpuAccount {
    /// Returns the use since `earlier`, in percent of the quota.
    pub(super) fn percent_since(self, earlier: CpuAccount, elapsed: Duration) -> f64 {
        (100.0 * self.used.saturating_sub(earlier.used).div_duration_f64(elapsed) / self.cores).min(100.0)
    }
}

impl ControlGroups {
    pub(super) fn of_this_process() -> Self {
        let membership = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        ControlGroups { mount: "/sys/fs/cgroup".into(), membership }
    }

    /// Returns the account of the group with the smallest quota, if any group has a quota.
    pub(super) fn cpu(&self) -> Option<CpuAccount> {
        let new = self.groups("").filter_map(|group| {
            let (max, stat) = (self.read("", group, "cpu.max")?, self.read("", group, "cpu.stat")?);
            let (quota, period) = max.split_once(' ')?;
            Some((number(quota)?, number(period)?, Duration::from_micros(field(&stat, "usage_usec")?)))
        });
        let old = self.groups("cpu").filter_map(|group| {
            let read = |controller, file| number(&self.read(controller, group, file)?);
            let used = Duration::from_nanos(read("cpuacct", "cpuacct.usage")?);
            Some((read("cpu", "cpu.cfs_quota_us")?, read("cpu", "cpu.cfs_period_us")?, used))
        });
        let account = |(quota, period, used)| CpuAccount { cores: quota as f64 / period as f64, used };
        new.chain(old).map(account).min_by(|one, other| one.cores.total_cmp(&other.cores))
    }

    /// Returns the used memory in percent of the smallest limit, if any limit is below the machine's memory. Cached
    /// files do not count, because the kernel drops them when it needs room.
    pub(super) fn memory_percent(&self, machine_bytes: u64) -> Option<f64> {
        let versions = [
            ("", "memory.max", "memory.current", ""),
            ("memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
        ];
        let accounts = versions.into_iter().flat_map(|(controller, limit, usage, prefix)| {
            self.groups(controller).filter_map(move |group| {
                let read = |file| self.read(controller, group, file);
                let limit = number(&read(limit)?).filter(|limit| *limit < machine_bytes)?;
                let stat = read("memory.stat")?;
                let cached = ["active_file", "inactive_file"].map(|name| field(&stat, &format!("{prefix}{name}")));
                Some((limit, number(&read(usage)?)?.saturating_sub(cached.into_iter().flatten().sum())))
            })
        });
        accounts.min().map(|(limit, used)| 100.0 * used as f64 / limit as f64)
    }

    /// Returns the process's group and all its ancestors. For cgroup version 2, `controller` is the empty string.
    ///
    /// In a container, the process's own group may be mounted as the root, while `/proc/self/cgroup` shows its path on
    /// the host. Then only the root has files, and the other returned paths do not exist.
    fn groups(&self, controller: &str) -> impl Iterator<Item = &Path> + use<'_> {
        let path = self.membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
        });
        path.into_iter().flat_map(|path| Path::new(path).ancestors())
    }

    fn read(&self, controller: &str, group: &Path, file: &str) -> Option<String> {
        std::fs::read_to_string(self.mount.join(controller).join(group).join(file)).ok()
    }
}

/// Returns `None` for `max` and `-1`, which mean that there is no limit.
fn number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| number(line.strip_prefix(name)?.strip_prefix(' ')?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(name: &str, membership: &str, files: &[(&str, &str)]) -> (Option<f64>, Option<f64>) {
        let mount = std::env::temp_dir().join(format!("nodewright-cgroup-{name}-{}", std::process::id()));
        for (path, text) in files {
            std::fs::create_dir_all(mount.join(path).parent().expect("below")).expect("a directory");
            std::fs::write(mount.join(path), format!("{text}\n")).expect("is written");
        }
        let groups = ControlGroups { mount: mount.clone(), membership: membership.into() };
        let cpu = groups
            .cpu()
            .map(|now| now.percent_since(CpuAccount { used: Duration::ZERO, ..now }, Duration::from_secs(2)));
        let memory = groups.memory_percent(1 << 30);
        std::fs::remove_dir_all(mount).expect("is removed");
        (cpu, memory)
    }

    #[test]
    fn the_tightest_limit_counts_also_if_a_parent_group_has_it() {
        let files = [
            ("pod/cpu.max", "50000 100000"),
            ("pod/cpu.stat", "usage_usec 250000\nuser_usec 1"),
            ("pod/app/cpu.max", "200000 100000"),
            ("pod/app/cpu.stat", "usage_usec 1"),
            ("pod/memory.max", "max"),
            ("pod/app/memory.max", "1000"),
            ("pod/app/memory.current", "900"),
            ("pod/app/memory.stat", "anon 400\ninactive_file 300\nactive_file 200"),
        ];
        assert_eq!(measured("new", "0::/pod/app\n", &files), (Some(25.0), Some(40.0)));
    }

    #[test]
    fn a_container_of_version_1_finds_its_group_at_the_top() {
        let membership = "4:memory:/docker/a\n3:cpuset:/\n2:cpu,cpuacct:/docker/a\n0::/\n";
        let files = |quota, limit| {
            [
                ("cpu/cpu.cfs_quota_us", quota),
                ("cpu/cpu.cfs_period_us", "100000"),
                ("cpuacct/cpuacct.usage", "1000000000"),
                ("memory/memory.limit_in_bytes", limit),
                ("memory/memory.usage_in_bytes", "300"),
                ("memory/memory.stat", "inactive_file 1\ntotal_inactive_file 200"),
            ]
        };
        assert_eq!(measured("old", membership, &files("100000", "1000")), (Some(50.0), Some(10.0)));
        assert_eq!(measured("free", membership, &files("-1", "9223372036854771712")), (None, None));
    }
}
