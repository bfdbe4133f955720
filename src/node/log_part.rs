//! The replicated log as a part of a node, with the map and the balancer of its leader.

use super::builder::Node;
#[cfg(feature = "replicated_log")]
use super::log_directory::LogFiles;
use super::part::Part;
#[cfg(feature = "replicated_log")]
use super::part::{Assembly, Driver};
use crate::base::settings::Wrong;
use crate::protocol::overview::{Composition, Sources};
#[cfg(feature = "replicated_log")]
use crate::{
    component::{Factory, WiringFault},
    protocol::access_keys::{self, KeyMachine},
    protocol::leader_balancer::{self, LeaderBalancer},
    protocol::replicated_log::{self, ReplicatedLog},
    protocol::replicated_map::{self, MapState, ReplicatedMap},
    protocol::request,
};
#[cfg(feature = "replicated_log")]
use std::path::Path;
use std::path::PathBuf;
#[cfg(feature = "replicated_log")]
use std::sync::Arc;

/// The log in a node under construction.
#[derive(Default)]
pub(super) struct LogPart {
    /// The last builder call that added the log.
    call: Option<String>,
    /// Whether something depends on this replica's data, so that the node must not drop it to join another cluster.
    is_shared: bool,
    may_change_cluster: bool,
    /// The builder call that added the balancer of the log's leader.
    balancer: Option<String>,
    cluster: Option<u64>,
    zone: Option<String>,
    is_restored: bool,
    keeps_limits: bool,
    #[cfg(all(feature = "lab", feature = "replicated_log"))]
    highest_level: Option<u8>,
    #[cfg(feature = "replicated_log")]
    new_group: Option<replicated_log::NewGroup>,
}

impl LogPart {
    /// Returns whether the node bootstraps a new cluster from its directory, without the members listed there.
    pub(super) fn founds_group(&self) -> bool {
        #[cfg(feature = "replicated_log")]
        return self.new_group.is_some();
        #[cfg(not(feature = "replicated_log"))]
        false
    }
}

impl Node {
    /// Adds a replicated log, which all voters store on disk. The log provides [`Delivery::Total`](crate::Delivery::Total)
    /// (uniform total-order broadcast) and the replicated map. Needs the feature `replicated_log`, which is on by default.
    ///
    /// `dir` is the node's directory (see [`Node::dir`]); the log is stored inside it. Add the log on all voters.
    /// Messages are delivered only while a majority of the voters runs, so a cluster of two voters needs both.
    ///
    /// The log also determines the voter set of the node's other deliveries, which wait until that set is known.
    /// At the first start, they wait until all configured voters have connected.
    ///
    /// The node writes a snapshot in pieces of 4 MiB, between new entries. Its memory holds no snapshot, and at most 64
    /// MiB of applied entries. A node that lacks older entries gets a snapshot, and the leader keeps more entries until
    /// that node has caught up. Besides the state, snapshots need this memory:
    ///
    /// - Writing needs a few pieces, and the old versions of the documents, keys and circles that change meanwhile.
    /// - Sending needs 2 MiB for each receiver.
    /// - Receiving needs a few pieces. The old state stays until the new state is built.
    /// - A start or a recovery needs a few pieces and the newest entries. On a full disk, it also needs one encoded
    ///   copy.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// # #[cfg(feature = "replicated_log")]
    /// assert!(Node::new("alpha", 0, 5).has_replicated_log("data/alpha").plan().is_ok());
    /// ```
    pub fn has_replicated_log(&mut self, dir: impl Into<PathBuf>) -> &mut Self {
        let dir = dir.into();
        let call = format!(".has_replicated_log({dir:?})");
        self.log_at(dir, call)
    }

    /// Binds the node to the cluster with this id, which `nodewright cluster members` shows.
    ///
    /// With an empty directory, the node then waits for that cluster and never founds one. With the directory of another
    /// cluster, it serves nothing. A recovery or restore gives a cluster a new id. Needs a replicated log.
    pub fn cluster_id(&mut self, id: &str) -> &mut Self {
        self.parts.log.cluster = u64::from_str_radix(id, 16).ok().filter(|_| id.len() == 16);
        if self.parts.log.cluster.is_none() {
            let fix = "copy the id from `nodewright cluster members`";
            self.add_fault(format!(".cluster_id({id:?})"), "an id has 16 hexadecimal digits", fix);
        }
        self
    }

    /// Says that the node's directory was put back from a disk snapshot or a backup. Use it for one start. Needs a
    /// replicated log.
    ///
    /// The node then neither votes nor serves until it has the newest data of the other voters. Without this call, it
    /// notices an older directory only if it reaches a peer that has seen a later state. A directory that lists no other
    /// member waits for nodes that have joined since. If there are none, it needs `nodewright cluster recover`.
    pub fn restored(&mut self) -> &mut Self {
        self.parts.log.is_restored = true;
        self
    }

    /// Names the nodes that may fail together, such as those of one rack: 1 to 64 bytes. Needs a replicated log.
    ///
    /// The copies of a file spread over zones, and so do the five votes of a larger cluster. The default is the host of the
    /// node's address. In the simulator, each node is a zone of its own.
    pub fn zone(&mut self, name: &str) -> &mut Self {
        if !(1..=64).contains(&name.len()) || name.contains(char::is_control) {
            self.add_fault(
                format!(".zone({name:?})"),
                "a zone has 1 to 64 bytes, and no control character",
                ".zone(\"rack-1\")",
            );
        }
        self.parts.log.zone = Some(name.into());
        self
    }

    /// Returns the default zone: the host of this node's address. A wildcard or loopback address is the same on every
    /// machine, so the machine's host name is used then.
    #[cfg(feature = "replicated_log")]
    fn host(&self) -> String {
        let address = self.advertise.as_deref().or(self.listen.as_deref()).unwrap_or_default();
        match crate::base::address::split(address).0 {
            "" | "0.0.0.0" | "[::]" | "127.0.0.1" | "[::1]" | "localhost" => {
                rustix::system::uname().nodename().to_string_lossy().into()
            }
            host => host.into(),
        }
    }

    /// For tests: makes the log behave like a release that knows no cluster level above `level`.
    #[cfg(all(feature = "lab", feature = "replicated_log"))]
    pub fn highest_level(&mut self, level: u8) -> &mut Self {
        self.parts.log.highest_level = Some(level);
        self
    }

    /// Adds the log for the builder call `call`.
    pub(crate) fn log_at(&mut self, dir: PathBuf, call: String) -> &mut Self {
        self.parts.log.is_shared = true;
        self.exchangeable_log_at(dir, call)
    }

    /// As [`Node::log_at`], for a service that can drop its replica to join another cluster.
    pub(crate) fn exchangeable_log_at(&mut self, dir: PathBuf, call: String) -> &mut Self {
        if let Some(other) = self.dir.as_ref().filter(|other| **other != dir) {
            let problem = format!("a node has one directory, and this one has {} already", other.display());
            self.add_fault(&call, problem, "give both calls the same directory");
        }
        self.dir = Some(dir);
        #[cfg(feature = "replicated_log")]
        if !self.has_log() {
            self.has_cluster_service();
        }
        self.parts.log.call = Some(call);
        self
    }

    /// Returns whether anything depends on this node's replica, besides the service of [`Node::exchangeable_log_at`].
    pub(crate) fn log_has_other_users(&self) -> bool {
        let is_of_log = |need: &&str| ["replicated_log", "replicated_map", "delivery.total"].contains(need);
        self.parts.log.is_shared
            || self.total_order_call.is_some()
            || self.election.is_some()
            || self.user_components.iter().any(|part| part.factory.manifest().requires.iter().any(is_of_log))
    }

    /// Lets a client move this node into a cluster that was started separately, as the ring's `NODE NEXT` does. The
    /// program must then act on the service's events, and restart the node: see `nodewright run`.
    pub(crate) fn allow_cluster_change(&mut self) {
        self.parts.log.may_change_cluster = true;
    }

    /// Returns whether [`Node::allow_cluster_change`] was called.
    pub(crate) fn may_change_cluster(&self) -> bool {
        self.parts.log.may_change_cluster
    }

    pub(crate) fn has_log(&self) -> bool {
        self.parts.log.call.is_some()
    }

    /// Moves the leadership of the replicated log to a voter with much less load.
    ///
    /// The voter's load must be lower by 15 points and by 30 % for 30 s. A leader stays for at least 15 minutes, so
    /// leadership moves at most four times an hour. A wrong load score can increase latency, but never loses data.
    ///
    /// Use the same setting on all nodes. Needs a replicated log and the feature `load`, which is on by default.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_documents("data/alpha").balance_log_leader().plan().is_ok());
    /// ```
    pub fn balance_log_leader(&mut self) -> &mut Self {
        let call = ".balance_log_leader()";
        if cfg!(not(feature = "load")) {
            self.add_fault(call, "this program was built without measuring load", "build it with the feature `load`");
        }
        self.parts.log.balancer = Some(call.into());
        self
    }

    /// Keeps the limits that the log has recorded. Commands without options for the limits need this, because their
    /// defaults would otherwise replace the limits of an existing cluster.
    pub(crate) fn keeps_limits(&mut self) -> &mut Self {
        self.parts.log.keeps_limits = true;
        self
    }

    /// Lets the log bootstrap a new cluster from its directory. The addresses of the earlier members are ignored.
    #[cfg(feature = "replicated_log")]
    pub(crate) fn founds(&mut self, group: replicated_log::NewGroup) -> &mut Self {
        self.parts.log.new_group = Some(group);
        self
    }
}

impl Part for LogPart {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let (mut wrong, add_log) = (Vec::new(), ".has_replicated_log(\"data\")");
        if let (Some(call), None) = (&self.balancer, &self.call) {
            wrong.push(Wrong::new(call, "there is no replicated log whose leader could move", add_log));
        }
        if let (Some(id), None) = (self.cluster, &self.call) {
            wrong.push(Wrong::new(
                format!(".cluster_id(\"{id:016x}\")"),
                "only a replicated log has such an id",
                add_log,
            ));
        }
        if self.is_restored && self.call.is_none() {
            wrong.push(Wrong::new(
                ".restored()",
                "only a replicated log compares its directory with its peers",
                add_log,
            ));
        }
        if let (Some(zone), None) = (&self.zone, &self.call) {
            wrong.push(Wrong::new(format!(".zone({zone:?})"), "only a replicated log uses zones", add_log));
        }
        if let (Some(call), None) = (&node.total_order_call, &self.call) {
            wrong.push(Wrong::new(call, "total order needs a replicated log, and this node has none", add_log));
        }
        if let (Some(call), false) = (&self.call, cfg!(feature = "replicated_log")) {
            let problem = "this program was built without the replicated log";
            wrong.push(Wrong::new(call, problem, "build it with the feature `replicated_log`"));
        }
        wrong
    }

    /// Refuses the directory of a local cluster (`nodewright .. up`), whose nodes are in subdirectories. A log beside
    /// them would be a second, empty store, and the user would think that the data is lost.
    #[cfg(feature = "replicated_log")]
    fn check_host(&self, node: &Node) -> Vec<WiringFault> {
        let (Some(call), Some(dir)) = (&self.call, &node.dir) else { return Vec::new() };
        let has_log = |dir: &Path| -> bool { dir.join(replicated_log::NAME).exists() };
        let has_list: bool = ["cluster.json", "ring.json", "cloud.json"].iter().any(|name| dir.join(name).exists());
        let has_nodes = || -> bool { dir.read_dir().into_iter().flatten().flatten().any(|it| has_log(&it.path())) };
        let fault = || WiringFault::BadValue {
            call: call.clone(),
            problem: format!("{} holds a cluster of an `up` command, and a folder has only one store", dir.display()),
            fix: "choose another folder, or be a client of that cluster".into(),
        };
        Vec::from_iter((has_list && !has_log(dir) && has_nodes()).then(fault))
    }

    /// Every log has the replicated map and the access keys.
    #[cfg(feature = "replicated_log")]
    fn add_machines(&self, _: &Node, log: replicated_log::Config) -> replicated_log::Config {
        log.machine(replicated_map::CHANNEL, || Box::new(MapState::default()))
            .machine(access_keys::CHANNEL, || Box::new(KeyMachine::default()))
    }

    #[cfg(feature = "replicated_log")]
    fn add_components(&self, node: &Node, assembly: &mut Assembly<'_>) {
        let Some(call) = &self.call else { return };
        // An existing cluster may be trying to reach this node at its old address. So a node with an empty directory
        // (`claim_wait`) or a copied one (`copy_wait`) waits a moment before it acts. A cluster can find the node only
        // at a fixed port. A node without a secret is a local experiment, and bootstraps an empty directory at once.
        let has_fixed_port = node.listen.as_ref().map_or(node.port != 0, |address| !address.ends_with(":0"));
        let may_be_missed = has_fixed_port && node.secret.is_some() && assembly.driver() == Driver::Threads;
        let dir: Option<PathBuf> = node.dir.clone().filter(|_| assembly.driver() == Driver::Threads);
        let config = replicated_log::Config {
            files: dir.map(|dir| Arc::new(LogFiles::of(&dir)) as _),
            is_restored: Arc::new(self.is_restored.into()),
            cluster: self.cluster,
            zone: self.zone.clone().or_else(|| (assembly.driver() == Driver::Threads).then(|| node.host())),
            claim_wait: std::time::Duration::from_secs(if may_be_missed { 3 } else { 0 }),
            copy_wait: std::time::Duration::from_secs(if has_fixed_port { 3 } else { 0 }),
            keeps_limits: self.keeps_limits,
            #[cfg(feature = "lab")]
            level_max: self.highest_level.unwrap_or(replicated_log::LEVEL_MAX),
            new_group: self.new_group,
            scans_max: node.limits.workers.saturating_sub(1),
            replace_after: node.limits.replace_after,
            forget_after: Some(node.limits.forget_after).filter(|time| !time.is_zero()),
            ..replicated_log::Config::default()
        };
        let config = node.parts.iter().fold(config, |log, part| part.add_machines(node, log));
        assembly.add(Factory::new(move || ReplicatedLog::new(config.clone())), call);
        assembly.add(Factory::new(ReplicatedMap::following_leases), call);
        if let Some(call) = &self.balancer {
            assembly.add(Factory::new(|| LeaderBalancer::new(leader_balancer::Config::default())), call);
        }
    }

    #[cfg(feature = "replicated_log")]
    fn add_routes(&self, routes: request::Config) -> request::Config {
        match self.call {
            Some(_) => routes.handle_by_component(replicated_log::REQUEST, replicated_log::route()),
            None => routes,
        }
    }

    #[cfg(feature = "replicated_log")]
    fn add_sources(&self, has: &mut Composition, sources: &mut Sources) {
        has.log = self.call.is_some();
        if has.log {
            sources.probes.extend(super::overview::sources::LOG_PROBES);
        }
    }
}
