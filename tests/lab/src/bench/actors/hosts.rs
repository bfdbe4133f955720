//! A cluster of processes with actors, which can grow and shrink.

use super::super::children::Child;
use super::super::cluster::MeshCluster;
use super::node::Work;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

pub(in crate::bench) struct Hosts {
    program: PathBuf,
    pub(super) cluster: MeshCluster,
    /// The arguments of a node, before and after its number.
    arguments: (Vec<OsString>, Vec<OsString>),
    started: usize,
}

impl Hosts {
    /// Starts the first voters, and waits until the shards have their owners.
    pub(super) fn start(work: Work, voters: usize, size: usize) -> io::Result<Self> {
        Hosts::start_program(&std::env::current_exe()?, work, voters, size)
    }

    /// As [`Hosts::start`], with the laboratory of any version.
    pub(in crate::bench) fn start_program(program: &Path, work: Work, voters: usize, size: usize) -> io::Result<Self> {
        let (cluster, ports) = MeshCluster::prepare(voters)?;
        let name = clap::ValueEnum::to_possible_value(&work).expect("each work has a name");
        let hosts = if work == Work::Echo { 1 } else { voters };
        let before = vec!["actors".into(), name.get_name().into(), size.to_string().into(), cluster.secret().into()];
        let arguments = (before, ports.iter().map(|port| port.to_string().into()).collect());
        let mut started = Hosts { program: program.into(), cluster, arguments, started: 0 };
        (0..voters).try_for_each(|_| started.add())?;
        started.settle(hosts)?;
        started.cluster.nodes[0].ask("lead")?;
        Ok(started)
    }

    pub(in crate::bench) fn into_cluster(self) -> MeshCluster {
        self.cluster
    }

    pub(super) fn add(&mut self) -> io::Result<()> {
        let (before, after) = self.arguments.clone();
        let arguments = [before, vec![self.started.to_string().into()], after].concat();
        self.cluster.nodes.push(Child::spawn_program(&self.program, arguments, &[])?.ready()?);
        self.started += 1;
        Ok(())
    }

    /// Waits until the first node knows of so many hosts, and no shard moves.
    pub(super) fn settle(&mut self, hosts: usize) -> io::Result<()> {
        self.cluster.nodes[0].ask(&format!("hosts {hosts}")).map(drop)
    }
}
