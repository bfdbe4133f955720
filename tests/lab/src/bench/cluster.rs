//! The measured cluster, as the parent controls it: one process per node, with a secret generated for the run.

use super::children::Child;
use nodewright::cli::supervise::reserve_port;
use nodewright::protocol::delivery::Delivery;
use nodewright::runtime::transport::keys::ClusterSecret;
use std::ffi::OsString;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// A fully connected cluster of node processes.
pub(super) struct MeshCluster {
    pub(super) nodes: Vec<Child>,
    dir: PathBuf,
    /// Reserves the ports, also of nodes that start later or are down.
    _ports: Vec<socket2::Socket>,
}

/// How the nodes are started.
#[derive(Copy, Clone)]
pub(super) struct ClusterOptions {
    pub(super) nodes: usize,
    pub(super) delivery: Delivery,
    pub(super) size: usize,
    /// Send messages to the first node only.
    pub(super) to_first: bool,
    /// Run a state machine for the clients.
    pub(super) machine: bool,
    /// Pin all nodes to the same core.
    pub(super) pinned: bool,
    /// Record a trace on every node.
    pub(super) traced: bool,
    /// Serve the page Cluster on every node.
    pub(super) pages: bool,
}

impl ClusterOptions {
    /// Returns options for broadcasts with `delivery`, without pinning or tracing.
    pub(super) fn new(nodes: usize, delivery: Delivery, size: usize) -> Self {
        ClusterOptions {
            nodes,
            delivery,
            size,
            to_first: false,
            machine: false,
            pinned: false,
            traced: false,
            pages: false,
        }
    }
}

impl MeshCluster {
    pub(super) fn start(plan: &ClusterOptions) -> io::Result<MeshCluster> {
        MeshCluster::start_program(&std::env::current_exe()?, plan)
    }

    /// Starts the nodes with the laboratory of any version.
    pub(super) fn start_program(program: &Path, plan: &ClusterOptions) -> io::Result<MeshCluster> {
        let (mut cluster, ports) = MeshCluster::prepare(plan.nodes)?;
        let secret = cluster.secret();
        let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
        let mut started = Vec::new();
        for index in 0..plan.nodes {
            let mut arguments: Vec<OsString> = vec!["node".into(), "--secret".into(), secret.clone().into()];
            let numbers =
                [("--index", index.to_string()), ("--ports", ports.clone()), ("--size", plan.size.to_string())];
            arguments.extend(numbers.into_iter().flat_map(|(name, value)| [name.into(), value.into()]));
            arguments.extend(["--delivery".into(), plan.delivery.name().into()]);
            arguments.extend(plan.to_first.then(|| "--to-first".into()));
            arguments.extend(plan.machine.then(|| "--machine".into()));
            arguments.extend(plan.pinned.then(|| "--pinned".into()));
            arguments.extend(plan.pages.then(|| "--pages".into()));
            if plan.traced {
                arguments.extend(["--trace".into(), cluster.dir.clone().into()]);
            }
            started.push(Child::spawn_program(program, arguments, &[])?);
        }
        for child in started {
            cluster.nodes.push(child.ready()?);
        }
        Ok(cluster)
    }

    /// Makes the directory and the secret of a cluster that has no nodes yet. Returns it with a port for each node.
    pub(super) fn prepare(nodes: usize) -> io::Result<(MeshCluster, Vec<u16>)> {
        let kept = (0..nodes).map(|_| reserve_port((Ipv4Addr::LOCALHOST, 0).into())).collect::<io::Result<Vec<_>>>()?;
        let (sockets, ports): (_, Vec<u16>) = kept.into_iter().map(|(socket, at)| (socket, at.port())).unzip();
        let dir = std::env::temp_dir().join(format!("nodewright-bench-{}-{}", std::process::id(), ports[0]));
        std::fs::create_dir_all(&dir)?;
        let cluster = MeshCluster { nodes: Vec::new(), dir, _ports: sockets };
        ClusterSecret::generate().and_then(|made| made.create(&cluster.secret())).map_err(io::Error::other)?;
        Ok((cluster, ports))
    }

    pub(super) fn secret(&self) -> PathBuf {
        self.dir.join("cluster.secret")
    }

    /// Returns the directory with the nodes' files.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the highest peak resident memory of all nodes, in bytes.
    pub(super) fn resident_bytes_max(&mut self) -> io::Result<u64> {
        let each = self.nodes.iter_mut().map(|node| node.numbers("rss").map(|[bytes]| bytes));
        each.collect::<io::Result<Vec<u64>>>().map(|all| all.into_iter().max().unwrap_or(0))
    }
}

impl Drop for MeshCluster {
    fn drop(&mut self) {
        self.nodes.clear(); // stop the nodes before their secret is deleted
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
