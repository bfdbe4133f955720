//! `bench earlier`: requests, the log, machines and actors, each in turn with the same figure of another version.

use super::actors::{Hosts, ask_rate, node::Work};
use super::children::Child;
use super::clients::ClientLoad;
use super::cluster::{ClusterOptions, MeshCluster};
use super::figure::Measurement;
use super::requests::{COMPARISONS, RequestRate};
use super::rounds::{Measure, Measured, RoundTrip, Throughput, TimedSample};
use super::{Bench, bytes};
use nodewright::Delivery;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Takes one sample of the nodes of a cluster.
type Sampler<'a> = &'a dyn Fn(&mut [Child], Duration) -> io::Result<TimedSample>;

impl Bench<'_> {
    /// Messages have `size` bytes, and stored values `stored` bytes.
    pub(super) fn beside_earlier(
        &self,
        earlier: &Path,
        (size, stored): (usize, usize),
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        let own = std::env::current_exe()?;
        let meshes = |plan: ClusterOptions| -> io::Result<[MeshCluster; 2]> {
            Ok([MeshCluster::start(&plan)?, MeshCluster::start_program(earlier, &plan)?])
        };
        let hosts = |work: Work, voters: usize, size: usize| -> io::Result<[MeshCluster; 2]> {
            let start = |program: &Path| Hosts::start_program(program, work, voters, size).map(Hosts::into_cluster);
            Ok([start(&own)?, start(earlier)?])
        };
        let compare = |both: &mut [MeshCluster; 2], name: String, unit: &'static str, sample: Sampler<'_>| {
            let nodes = both[0].nodes.len();
            let [mut ours, mut theirs] = both.each_mut().map(|it| Measure(move |time| sample(&mut it.nodes, time)));
            let figure = self.pair(&name, &mut ours, &mut theirs).map(|paired| self.figure(name, unit, nodes, &paired));
            figure.map(|it| show(Measurement { p50_us: it.p50_us.filter(|_| unit == "us"), ..it }))
        };
        let round_trip: Sampler<'_> =
            &|nodes, time| RoundTrip { asker: &mut nodes[1], question: "ask go", times: 1.0 }.measure(time);
        let writes = |clients: usize| {
            move |nodes: &mut [Child], time: Duration| ClientLoad { child: &mut nodes[0], clients }.measure(time)
        };

        let mut both = meshes(ClusterOptions { to_first: true, ..ClusterOptions::new(2, Delivery::BestEffort, size) })?;
        compare(&mut both, format!("request {}", bytes(size)), "us", round_trip)?;
        for kind in COMPARISONS {
            compare(&mut both, format!("request {} {}", bytes(size), kind.name), "1/s", &|nodes, time| {
                RequestRate { caller: &mut nodes[1], load: kind.ours }.measure(time)
            })?;
        }
        for (name, machine) in [("log", false), ("machine", true)] {
            both = meshes(ClusterOptions { machine, ..ClusterOptions::new(3, Delivery::Total, stored) })?;
            for clients in [1, 16, 64] {
                compare(&mut both, format!("{name} {}, {clients} at once", bytes(stored)), "1/s", &writes(clients))?;
            }
        }
        both = hosts(Work::Carts, 3, stored)?;
        compare(&mut both, format!("actors {} durable, 64 clients", bytes(stored)), "1/s", &writes(64))?;
        both = hosts(Work::Echo, 2, size)?;
        compare(&mut both, format!("actors {} ask", bytes(size)), "us", round_trip)?;
        for (name, kind) in [("clients", "askers"), ("tasks", "tasks")] {
            compare(&mut both, format!("actors {} ask, 64 {name}", bytes(size)), "1/s", &|nodes, time| {
                ask_rate(&mut nodes[1], kind, 64, time)
            })?;
        }
        both.iter_mut().try_for_each(|cluster| cluster.nodes[1].ask("flood tells").map(drop))?;
        compare(&mut both, format!("actors {} tell", bytes(size)), "1/s", &|children, time| {
            Throughput { children, sources: 1..2, sinks: 0..1 }.measure(time)
        })
    }
}
