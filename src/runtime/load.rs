//! Measures the load: relative to the container's limits if it has any, otherwise that of the machine. The measuring
//! thread runs only if a component's manifest requests samples.

use super::node::ActiveIncarnation;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

/// Returns the indexes of the components that want samples.
fn wanting(live: &ActiveIncarnation) -> Vec<usize> {
    let factories = live.node().stack.factories.iter().enumerate();
    factories.filter(|(_, factory)| factory.manifest().wants_load).map(|(index, _)| index).collect()
}

/// Measures until the incarnation ends. Uses a separate thread, because a measurement may take milliseconds.
#[cfg(feature = "load")]
pub(super) fn start(live: &Arc<ActiveIncarnation>) -> io::Result<Option<JoinHandle<()>>> {
    let wanting = wanting(live);
    if wanting.is_empty() {
        return Ok(None);
    }
    let name = format!("nw-{}-load", live.node().options.name);
    let live = live.clone();
    std::thread::Builder::new().name(name).spawn(move || measure(&live, &wanting)).map(Some)
}

/// Without the feature `load`, components receive no samples.
#[cfg(not(feature = "load"))]
pub(super) fn start(live: &Arc<ActiveIncarnation>) -> io::Result<Option<JoinHandle<()>>> {
    if !wanting(live).is_empty() {
        log::warn!(target: "nodewright::runtime", "load is not measured: this program was built without the feature `load`");
    }
    Ok(None)
}

#[cfg(feature = "load")]
fn measure(live: &ActiveIncarnation, wanting: &[usize]) {
    use super::load_limits::ControlGroups;
    use crate::component::{ErasedInput, LoadSample};
    use std::time::{Duration, Instant};
    use sysinfo::{CpuRefreshKind, MemoryRefreshKind, RefreshKind, System};

    let cpu = CpuRefreshKind::nothing().with_usage();
    let what = RefreshKind::nothing().with_cpu(cpu).with_memory(MemoryRefreshKind::nothing().with_ram());
    let mut system = match System::new_with_specifics(what) {
        Ok(system) => system,
        Err(error) => {
            return log::warn!(target: "nodewright::runtime", "load cannot be measured here: {error}");
        }
    };
    // CPU usage is computed from the difference between two readings.
    let groups = ControlGroups::of_this_process();
    let mut earlier = (groups.cpu(), Instant::now());
    live.sleep(sysinfo::MINIMUM_CPU_UPDATE_INTERVAL);
    while !live.is_over() {
        system.refresh_specifics(what);
        let total = system.total_memory();
        let used = if total == 0 { f64::NAN } else { system.used_memory() as f64 / total as f64 };
        let account = groups.cpu();
        let of_quota = account.zip(earlier.0).map(|(now, then)| now.percent_since(then, earlier.1.elapsed()));
        earlier = (account, Instant::now());
        let sample = LoadSample {
            cpu_percent: of_quota.unwrap_or(f64::from(system.global_cpu_usage())),
            memory_percent: groups.memory_percent(total).unwrap_or(used * 100.0),
        };
        for at in wanting {
            live.mailbox(*at).queue(ErasedInput::Load(sample));
        }
        live.sleep(Duration::from_secs(1));
    }
}
