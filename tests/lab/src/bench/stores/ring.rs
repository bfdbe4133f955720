//! Three nodes of `ring serve`, of this or of an earlier version, and the clients that fill them with small files.

use super::{Folder, Server, addresses, once_up};
use crate::bench::clients::rate;
use crate::bench::ring_client::RingClient;
use crate::bench::rounds::{Measure, Measured};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(super) const NODES: usize = 3;
pub(super) const CLIENTS: usize = 16;

pub(super) struct RingNodes {
    program: PathBuf,
    flags: &'static [&'static str],
    addresses: Vec<String>,
    servers: Vec<Option<Server>>,
    folder: Folder,
    /// The number of files so far.
    files: AtomicU64,
}

/// Returns the name of the file with this number.
pub(super) fn name(number: u64) -> String {
    format!("folder-{:02}/file-{number:09}.bin", number % 100)
}

impl RingNodes {
    /// Starts this program, unless another one is given.
    pub(super) fn start(program: Option<&Path>, flags: &'static [&'static str]) -> io::Result<Self> {
        let folder = Folder::new(if program.is_some() { "earlier-ring" } else { "ring" })?;
        let program = program.map_or_else(std::env::current_exe, |it| Ok(it.into()))?;
        let (addresses, servers) = (addresses(NODES)?, (0..NODES).map(|_| None).collect());
        let mut ring = RingNodes { program, flags, addresses, servers, folder, files: AtomicU64::new(0) };
        (0..NODES).try_for_each(|node| ring.start_node(node))?;
        (0..NODES).try_for_each(|node| ring.wait_for(node)).map(|()| ring)
    }

    fn start_node(&mut self, node: usize) -> io::Result<()> {
        let mut command = Command::new(&self.program);
        command.args(["ring", "serve", "--listen", &self.addresses[node], "--peers", &self.addresses.join(",")]);
        // Earlier versions lack the option `--insecure`, but all know the variable.
        command.env("NODEWRIGHT_INSECURE", "true");
        command.args(self.flags).arg("--dir").arg(self.folder.join(node.to_string()));
        self.servers[node] = Some(Server::start(&mut command)?);
        Ok(())
    }

    /// Waits until a node sees all nodes, and knows the newest files.
    pub(super) fn wait_for(&self, node: usize) -> io::Result<()> {
        once_up(|| {
            let alive = self.connect(node)?.ask("NETMAP GET-ALL")?.iter().filter(|it| it.ends_with("=Alive")).count();
            self.connect(node)?.ask("FILE LIST - - 1")?;
            (alive == NODES).then_some(()).ok_or_else(|| io::Error::other("a node is missing"))
        })
    }

    /// Kills a node and starts it again, with an empty folder if it `is_wiped`.
    pub(super) fn restart(&mut self, node: usize, is_wiped: bool) -> io::Result<()> {
        self.servers[node] = None;
        if is_wiped {
            std::fs::remove_dir_all(self.folder.join(node.to_string()))?;
        }
        self.start_node(node)
    }

    pub(super) fn connect(&self, node: usize) -> io::Result<RingClient> {
        RingClient::open(&self.addresses[node % NODES])
    }

    pub(super) fn files(&self) -> u64 {
        self.files.load(Ordering::Relaxed)
    }

    /// Measures pushes of new files per second.
    pub(super) fn load(&self) -> io::Result<impl Measured> {
        let mut clients = (0..CLIENTS).map(|client| self.connect(client)).collect::<io::Result<Vec<_>>>()?;
        let push = |client: &mut RingClient| client.push_small(&name(self.files.fetch_add(1, Ordering::Relaxed)));
        Ok(Measure(move |time: Duration| rate(&mut clients, time, push)))
    }

    /// Pushes files until there are at least so many.
    pub(super) fn fill(&self, files: u64) -> io::Result<()> {
        let mut load = self.load()?;
        while self.files() < files {
            load.measure(Duration::from_millis(((files - self.files()) / 8).clamp(50, 5000)))?;
        }
        Ok(())
    }

    /// Returns the highest peak memory of a node, in bytes.
    pub(super) fn peak_bytes(&self) -> io::Result<u64> {
        self.servers.iter().flatten().try_fold(0, |most, server| Ok(server.used().resident_bytes_max()?.max(most)))
    }

    /// Returns the inodes and the bytes on disk of all nodes.
    pub(super) fn disk_use(&self) -> io::Result<(u64, u64)> {
        let (mut inodes, mut bytes, mut open) = (0, 0, vec![self.folder.join("")]);
        while let Some(folder) = open.pop() {
            // The log may delete a file meanwhile.
            for (path, about) in
                std::fs::read_dir(folder)?.flatten().filter_map(|it| Some((it.path(), it.metadata().ok()?)))
            {
                (inodes, bytes) = (inodes + 1, bytes + about.blocks() * 512);
                open.extend(about.is_dir().then_some(path));
            }
        }
        Ok((inodes, bytes))
    }
}
