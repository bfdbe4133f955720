//! A cluster of processes that grows and shrinks under load, and the cost of an idle node in a large one.

use super::super::Bench;
use super::super::figure::Measurement;
use super::super::process_use::ProcessUse;
use super::hosts::Hosts;
use super::node::Work;
use super::{simulated, single};
use rustix::process::{Pid, Signal, kill_process};
use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

const FIRST: usize = 3;
/// The default lease of actors.
const LEASE: Duration = Duration::from_secs(5);
/// The time of load between two changes.
const CALM: Duration = Duration::from_millis(300);

/// The calls of all clients: those that were answered or have failed so far, and the longest one of a phase.
struct Calls {
    added: u64,
    failed: u64,
    longest_ms: f64,
}

impl Bench<'_> {
    pub(in super::super) fn actors_growth(
        &self,
        [loaded, idle, simulated]: [usize; 3],
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        self.grow_and_shrink(loaded, show)?;
        self.idle_cost(idle, show)?;
        let costs = |nodes| simulated::costs(nodes, |text| self.terminal.progress(text));
        let (small, one_more, large) = (costs(FIRST)?, costs(FIRST + 1)?, costs(simulated)?);
        self.terminal.progress_done();
        let [all, one] = [&large, &one_more].map(|it| it.growth.as_secs_f64() * 1e3);
        show(single("simulated growth: all nodes join".into(), "ms", all, one, simulated));
        show(single("simulated idle: frames that a node sends".into(), "1/s", large.frames, small.frames, simulated));
        show(single("simulated idle: entries of the log".into(), "1/s", large.entries, small.entries, simulated));
        Ok(())
    }

    /// Fails unless every call is answered, and the carts hold exactly the added items.
    fn grow_and_shrink(&self, largest: usize, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let mut hosts = Hosts::start(Work::Carts, FIRST, 64)?;
        calls(&mut hosts, "shop")?;
        let phase = |hosts: &mut Hosts, name: &str, baseline_ms: Option<f64>| {
            sleep(CALM);
            let mut longest_ms = calls(hosts, "shop")?.longest_ms;
            // A phase lasts until a call has ended. Each call ends at its timeout at the latest.
            while longest_ms == 0.0 {
                sleep(CALM);
                longest_ms = calls(hosts, "shop")?.longest_ms;
            }
            let nodes = hosts.cluster.nodes.len();
            baseline_ms
                .into_iter()
                .for_each(|it| show(single(format!("actors longest call: {name}"), "ms", longest_ms, it, nodes)));
            io::Result::Ok(longest_ms)
        };
        sleep(3 * CALM);
        let (calm_ms, lease_ms) = (phase(&mut hosts, "calm", None)?, LEASE.as_secs_f64() * 1e3);
        for count in FIRST + 1..=largest {
            self.terminal.progress(&format!("growing: {count} nodes"));
            hosts.add()?;
            hosts.settle(count)?;
            sleep(CALM);
        }
        phase(&mut hosts, "growing", Some(calm_ms))?;

        // The fourth node votes. Its end is the worst case if it also leads the log.
        hosts.cluster.nodes[FIRST].ask("lead")?;
        drop(hosts.cluster.nodes.remove(FIRST));
        hosts.settle(largest - 1)?;
        phase(&mut hosts, "the leader is killed", Some(lease_ms))?;

        let paused =
            hosts.cluster.nodes.last().and_then(|it| Pid::from_raw(it.pid() as i32)).ok_or(io::ErrorKind::NotFound)?;
        kill_process(paused, Signal::STOP)?;
        hosts.settle(largest - 2)?;
        sleep(CALM);
        kill_process(paused, Signal::CONT)?;
        hosts.settle(largest - 1)?;
        phase(&mut hosts, "a node is paused", Some(lease_ms))?;

        hosts.cluster.nodes[0].ask(&format!("remove {FIRST}"))?;
        while hosts.cluster.nodes.len() > FIRST {
            self.terminal.progress(&format!("shrinking: {} nodes", hosts.cluster.nodes.len()));
            hosts.cluster.nodes.remove(FIRST).ask("leave")?;
            sleep(CALM);
        }
        phase(&mut hosts, "shrinking", Some(calm_ms))?;
        self.terminal.progress_done();
        let (Calls { added, failed, .. }, [sum]) = (calls(&mut hosts, "done")?, hosts.cluster.nodes[1].numbers("sum")?);
        if failed > 0 || sum != added {
            return Err(io::Error::other(format!(
                "{added} items were added, {failed} calls failed, and the carts have {sum}"
            )));
        }
        show(single("actors sum of all carts".into(), "times", sum as f64, added as f64, FIRST));
        Ok(())
    }

    /// Compares an idle follower in a large cluster with the same node among three.
    fn idle_cost(&self, largest: usize, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let mut hosts = Hosts::start(Work::Carts, FIRST, 64)?;
        let (process, time) = (ProcessUse(hosts.cluster.nodes[1].pid()), self.time * self.rounds as u32);
        let cost = || {
            sleep(3 * CALM);
            let before = process.cpu_seconds()?;
            let begin = Instant::now();
            sleep(time);
            // The system counts processor time in ticks, and a ratio needs at least one.
            while process.cpu_seconds()? <= before {
                sleep(CALM);
            }
            let percent = (process.cpu_seconds()? - before) / begin.elapsed().as_secs_f64() * 100.0;
            io::Result::Ok([process.threads()? as f64, process.resident_bytes()? as f64 / f64::from(1 << 20), percent])
        };
        let small = cost()?;
        for count in FIRST + 1..=largest {
            self.terminal.progress(&format!("growing: {count} idle nodes"));
            hosts.add()?;
            hosts.settle(count)?;
        }
        let large = cost()?;
        self.terminal.progress_done();
        for (at, (name, unit)) in [("threads", "times"), ("memory", "MiB"), ("processor", "%")].into_iter().enumerate()
        {
            show(single(format!("idle node: {name}"), unit, large[at], small[at], largest));
        }
        hosts.cluster.nodes[largest - 1].ask("sum").map(drop)
    }
}

fn calls(hosts: &mut Hosts, question: &str) -> io::Result<Calls> {
    let mut all = Calls { added: 0, failed: 0, longest_ms: 0.0 };
    for node in &mut hosts.cluster.nodes[..FIRST] {
        let [added, failed, longest_us] = node.numbers(question)?;
        all = Calls {
            added: all.added + added,
            failed: all.failed + failed,
            longest_ms: all.longest_ms.max(longest_us as f64 / 1e3),
        };
    }
    Ok(all)
}
