//! The programs of `tests/peers`, in which other Rust libraries do the work of a benchmark.

use super::Bench;
use super::children::Child;
use super::cluster::MeshCluster;
use std::io;
use std::process::Command;

impl Bench<'_> {
    /// Returns whether the program of this folder of `tests/peers` is in PATH. If not, a note says so.
    pub(super) fn has_peer(&self, name: &str) -> bool {
        let (path, program) = (std::env::var_os("PATH").unwrap_or_default(), format!("{name}-peer"));
        let is_installed: bool = std::env::split_paths(&path).any(|folder| folder.join(&program).is_file());
        if !is_installed {
            self.terminal.note(&format!("{name} is not measured: `{program}` of tests/peers/{name} is not in PATH."));
        }
        is_installed
    }
}

/// Starts three nodes of hiqlite. The first answers `clients`, with writes of `size` bytes.
pub(super) fn hiqlite(size: usize) -> io::Result<MeshCluster> {
    let (mut cluster, ports) = MeshCluster::prepare(6)?;
    let start = |node: u8| {
        let mut command: Command = Command::new("hiqlite-peer");
        command.args([node.to_string(), size.to_string()]).arg(cluster.dir()).args(ports.iter().map(u16::to_string));
        Child::spawn_command(format!("hiqlite {node}"), &mut command)
    };
    let started: Vec<Child> = (1..=3).map(start).collect::<io::Result<_>>()?;
    cluster.nodes = started.into_iter().map(Child::ready).collect::<io::Result<_>>()?;
    Ok(cluster)
}

/// Starts two nodes of ractor. The first has the actors, and the second sends them messages of `size` bytes.
pub(super) fn ractor(size: usize) -> io::Result<MeshCluster> {
    let (mut cluster, ports) = MeshCluster::prepare(1)?;
    for size in [None, Some(size.to_string())] {
        let mut command: Command = Command::new("ractor-peer");
        cluster
            .nodes
            .push(Child::spawn_command("ractor".into(), command.arg(ports[0].to_string()).args(size))?.ready()?);
    }
    Ok(cluster)
}
