//! Actors: `bench actors` measures calls and memory, and `bench actors-growth` a cluster that grows and shrinks.

mod growth;
mod hosts;
pub(super) mod node;
mod shoppers;
mod simulated;
mod stores;

use super::children::Child;
use super::clients::ClientLoad;
use super::cluster::{ClusterOptions, MeshCluster};
use super::figure::Measurement;
use super::process_use::ProcessUse;
use super::rounds::{Measure, Measured, RoundTrip, Throughput, TimedSample};
use super::{Bench, bytes, peer_programs};
pub(super) use hosts::Hosts;
use node::Work;
use nodewright::Delivery;
use std::cell::RefCell;
use std::io;
use std::time::Duration;

/// The state of each measured actor: one pointer.
const STATE_BYTES: f64 = 8.0;

impl Bench<'_> {
    pub(super) fn actors(&self, size: usize, live: u64, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let mut tells = Hosts::start(Work::Echo, 2, size)?;
        for (name, ours, theirs) in
            [("ask", "ask go", "request go"), ("ask, short handler", "ask-short go", "request-short go")]
        {
            // The same two processes answer both.
            let asker = RefCell::new(&mut tells.cluster.nodes[1]);
            let asker = &asker;
            let round_trip = |question| {
                Measure(move |time| RoundTrip { asker: &mut asker.borrow_mut(), question, times: 1.0 }.measure(time))
            };
            let figure = format!("actors {} {name}", bytes(size));
            let paired = self.pair(&figure, &mut round_trip(ours), &mut round_trip(theirs))?;
            let rss_bytes_max = Some(tells.cluster.resident_bytes_max()?);
            show(Measurement { rss_bytes_max, clients: Some(1), ..self.figure(figure, "us", 2, &paired) });
        }
        self.tells(&mut tells, size, show)?;
        if self.has_peer("ractor") {
            self.beside_ractor(&mut tells.cluster, size, show)?;
        }
        drop(tells);
        show(self.durable_actors(256, 64)?);
        show(self.stored_messages(256, 64)?);
        show(self.live_actors(live)?);
        Ok(())
    }

    /// Compares calls that each cause one handled stored message with plain durable calls.
    fn stored_messages(&self, size: usize, clients: usize) -> io::Result<Measurement> {
        let (mut senders, mut carts) = (Hosts::start(Work::Senders, 3, size)?, Hosts::start(Work::Carts, 3, size)?);
        let figure = format!("actors {} stored message, {clients} clients", bytes(size));
        let [mut ours, mut theirs] =
            [&mut senders, &mut carts].map(|it| ClientLoad { child: &mut it.cluster.nodes[0], clients });
        let paired = self.pair(&figure, &mut ours, &mut theirs)?;
        let rss_bytes_max = Some(senders.cluster.resident_bytes_max()?);
        Ok(Measurement {
            rss_bytes_max,
            p50_us: None,
            clients: Some(clients),
            ..self.figure(figure, "1/s", 3, &paired)
        })
    }

    /// Measures actors with the PostgreSQL database at `DATABASE_URL`. The largest store has `count` states of 4 KiB.
    pub(super) fn actors_on_postgres(&self, count: u64, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let mut live = Hosts::start(Work::Stored, 3, 256)?;
        for clients in [64, 1] {
            let figure = format!("actors 256 B on PostgreSQL, {clients} clients");
            let mut updates = stores::Updates::prepare(clients, 256)?;
            let paired =
                self.pair(&figure, &mut ClientLoad { child: &mut live.cluster.nodes[0], clients }, &mut updates)?;
            show(Measurement { p50_us: None, clients: Some(clients), ..self.figure(figure, "1/s", 3, &paired) });
            if !self.has_peer("dbos") {
                continue;
            }
            let mut workflows = stores::Workflows::prepare(clients)?;
            let figure = format!("DBOS: actors 256 B on PostgreSQL, {clients} clients");
            let paired =
                self.pair(&figure, &mut ClientLoad { child: &mut live.cluster.nodes[0], clients }, &mut workflows)?;
            show(Measurement { p50_us: None, clients: Some(clients), ..self.figure(figure, "1/s", 3, &paired) });
        }
        let (mut resting, figure) =
            (Hosts::start(Work::Resting, 3, 256)?, "actors 256 B at rest on PostgreSQL, 64 clients");
        resting.cluster.nodes[0].ask(&format!("store {}", stores::RESTING_KEYS))?;
        let [mut ours, mut theirs] =
            [&mut resting, &mut live].map(|it| ClientLoad { child: &mut it.cluster.nodes[0], clients: 64 });
        let paired = self.pair(figure, &mut ours, &mut theirs)?;
        show(Measurement { p50_us: None, clients: Some(64), ..self.figure(figure.into(), "1/s", 3, &paired) });
        drop((resting, live));

        let mut hosts = Hosts::start(Work::Large, 3, 4096)?;
        let mut peak = |count: u64| {
            // Each question must end within the time for an answer.
            for stored in (0..count).step_by(10_000) {
                hosts.cluster.nodes[0].ask(&format!("store {}", count.min(stored + 10_000)))?;
            }
            hosts.cluster.resident_bytes_max().map(|bytes| bytes as f64 / f64::from(1 << 20))
        };
        let (tenth, all) = (peak(count / 10)?, peak(count)?);
        show(single(format!("actors memory, {count} states of 4 KiB on PostgreSQL"), "MiB", all, tenth, 3));
        Ok(())
    }

    fn tells(&self, tells: &mut Hosts, size: usize, show: &dyn Fn(Measurement)) -> io::Result<()> {
        tells.cluster.nodes[1].ask("flood tells")?;
        for (name, baseline) in [("tell", "flood messages"), ("tell, beside batches", "flood batches")] {
            let mut messages = Hosts::start(Work::Echo, 2, size)?;
            messages.cluster.nodes[1].ask(baseline)?;
            let figure = format!("actors {} {name}", bytes(size));
            let [mut ours, mut theirs] = [&mut *tells, &mut messages].map(|it| Throughput {
                children: &mut it.cluster.nodes,
                sources: 1..2,
                sinks: 0..1,
            });
            let paired = self.pair(&figure, &mut ours, &mut theirs)?;
            let rss_bytes_max = Some(tells.cluster.resident_bytes_max()?);
            show(Measurement { rss_bytes_max, ..self.figure(figure, "1/s", 2, &paired) });
        }

        let asker = &RefCell::new(&mut tells.cluster.nodes[1]);
        let askers = |kind: &'static str, clients: usize| {
            Measure(move |time| ask_rate(&mut asker.borrow_mut(), kind, clients, time))
        };
        for (name, kind) in [("clients", "askers"), ("tasks", "tasks")] {
            let figure = format!("actors {} ask, 64 {name}", bytes(size));
            let paired = self.pair(&figure, &mut askers(kind, 64), &mut askers(kind, 1))?;
            let rss_bytes_max = Some(ProcessUse(asker.borrow().pid()).resident_bytes_max()?);
            show(Measurement { rss_bytes_max, clients: Some(64), ..self.figure(figure, "1/s", 2, &paired) });
        }
        Ok(())
    }

    /// Compares the tells and asks of two nodes, which are set to flood with tells, with those of ractor.
    fn beside_ractor(&self, echoes: &mut MeshCluster, size: usize, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let mut ractor: MeshCluster = peer_programs::ractor(size)?;
        let figure = format!("ractor: actors {} tell", bytes(size));
        let [mut ours, mut theirs] =
            [&mut *echoes, &mut ractor].map(|it| Throughput { children: &mut it.nodes, sources: 1..2, sinks: 0..1 });
        let paired = self.pair(&figure, &mut ours, &mut theirs)?;
        show(self.figure(figure, "1/s", 2, &paired));

        let figure = format!("ractor: actors {} ask, 64 tasks", bytes(size));
        let [mut ours, mut theirs] =
            [echoes, &mut ractor].map(|it| Measure(|time| ask_rate(&mut it.nodes[1], "tasks", 64, time)));
        let paired = self.pair(&figure, &mut ours, &mut theirs)?;
        show(Measurement { clients: Some(64), ..self.figure(figure, "1/s", 2, &paired) });
        Ok(())
    }

    /// Compares durable actors on three nodes with `bench machine`. Each call stores `size` bytes.
    fn durable_actors(&self, size: usize, clients: usize) -> io::Result<Measurement> {
        let mut hosts = Hosts::start(Work::Carts, 3, size)?;
        let mut machines =
            MeshCluster::start(&ClusterOptions { machine: true, ..ClusterOptions::new(3, Delivery::Total, size) })?;
        let figure = format!("actors {} durable, {clients} clients", bytes(size));
        let mut ours = ClientLoad { child: &mut hosts.cluster.nodes[0], clients };
        let paired = self.pair(&figure, &mut ours, &mut ClientLoad { child: &mut machines.nodes[0], clients })?;
        let rss_bytes_max = Some(hosts.cluster.resident_bytes_max()?);
        Ok(Measurement {
            rss_bytes_max,
            p50_us: None,
            clients: Some(clients),
            ..self.figure(figure, "1/s", 3, &paired)
        })
    }

    /// Measures the memory of each live actor beside its state, and compares it with that in a tenth of the actors.
    fn live_actors(&self, count: u64) -> io::Result<Measurement> {
        let each = |count: u64| {
            let mut hosts = Hosts::start(Work::Echo, 2, 64)?;
            let process = ProcessUse(hosts.cluster.nodes[0].pid());
            let before = process.resident_bytes()?;
            hosts.cluster.nodes[1].ask(&format!("fill {count}"))?;
            match hosts.cluster.nodes[0].numbers("live")? {
                [live] if live == count => {}
                [live] => return Err(io::Error::other(format!("{live} of {count} actors are live"))),
            }
            let grown = process.resident_bytes()?.saturating_sub(before);
            Ok((grown as f64 / count as f64 - STATE_BYTES, process.resident_bytes_max()?))
        };
        let ((value, peak), (tenth, _)) = (each(count)?, each(count.div_ceil(10))?);
        Ok(Measurement {
            rss_bytes_max: Some(peak),
            ..single(format!("actors memory, {count} live"), "B", value, tenth, 2)
        })
    }
}

/// Measures the asks per second of so many `clients`. Their `kind` is `askers` for threads, or `tasks`.
pub(super) fn ask_rate(node: &mut Child, kind: &str, clients: usize, time: Duration) -> io::Result<TimedSample> {
    let [_, _, done, nanos] = node.numbers(&format!("{kind} {clients} {}", time.as_millis()))?;
    Ok(TimedSample { value: done as f64 / (nanos as f64 / 1e9), p99_us: None })
}

/// Returns a figure that was measured once.
fn single(figure: String, unit: &'static str, value: f64, roofline: f64, nodes: usize) -> Measurement {
    Measurement {
        figure,
        value,
        unit,
        roofline,
        ratio: value / roofline,
        nodes: Some(nodes),
        runs: 1,
        ..Measurement::default()
    }
}
