//! What this replica knows about the other replicas from their hellos, and how a new replica finds or founds its group.
//!
//! Replicas exchange hellos on each new link. They also reveal incompatible peers: those with another version, another
//! log or other limits.

use super::config::Config;
use super::level::{Limits, NodeVersion, Rules, difference};
use super::marker_files::Names;
use super::members::{GroupMember, HelloBody, InitialMembers, ReconfigRequest, ReplicaHello};
use super::message::{LogMessage, Message, Position};
use super::signal::Host;
use super::state::ReplicatedState;
use super::witness::Witness;
use crate::base::id::{Incarnation, NodeId};
use crate::component::{Context, Lane, PeerRole, StartInfo, To, Zones};
use std::collections::BTreeMap;

/// Version of the messages.
const VERSION: u8 = 3;
/// The message version that release 0.3.0 puts into its hello until its group is above level 1. Its messages are the
/// same as those of `VERSION`, so both are accepted.
const VERSION_AT_LEVEL_1: u8 = 2;
const PROGRAM: &str = env!("CARGO_PKG_VERSION");

/// The peers of this replica, by their last hellos, and this replica's own hello.
#[derive(Default)]
pub(super) struct Group {
    /// The number of configured voters, if this node is one of them.
    configured_voters: Option<usize>,
    /// The only group that this replica may enter.
    wanted: Option<u64>,
    /// See [`Group::awaits_operator`].
    has_named_no_group: bool,
    /// A peer that expects this node in an existing group, and that group. It is remembered after the peer has stopped.
    missed_by: Option<(NodeId, u64)>,
    own_name: String,
    level_min: u8,
    level_max: u8,
    settings: Limits,
    limit_names: Vec<String>,
    own_zone: Option<String>,
    zones: Zones,
    witness: Witness,
    own: Option<(ReplicaHello, HelloBody)>,
    /// The hellos of the peers whose version fits.
    hellos: BTreeMap<NodeId, ReplicaHello>,
    /// What all peers that have sent a hello tell about their programs.
    programs: BTreeMap<NodeId, HelloBody>,
    /// The incarnation that runs each replica, according to its hello.
    incarnations: BTreeMap<u64, Incarnation>,
    #[cfg(feature = "lab")]
    loses_hellos: bool,
}

/// Returns the name of a node, for people.
pub(super) fn name(node: NodeId, cx: &Context<'_, impl Host>) -> String {
    match cx.members().get(node) {
        Some(peer) => peer.name.to_string(),
        None if node == cx.me().node => "this node".into(),
        None => node.to_string(),
    }
}

pub(super) fn is_connected(node: NodeId, cx: &Context<'_, impl Host>) -> bool {
    cx.members().get(node).is_some_and(|peer| peer.connected)
}

fn is_configured(node: NodeId, cx: &Context<'_, impl Host>) -> bool {
    cx.members().get(node).is_some_and(|peer| peer.role == PeerRole::Voter)
}

/// The next step of a replica without a group.
pub(super) enum BootstrapStep {
    /// Start as one of these initial members.
    Found(InitialMembers, Rules),
    /// Ask the leader of an existing group for admission.
    Join,
    Wait,
}

impl Group {
    pub(super) fn new(start: &StartInfo, config: &Config) -> Self {
        Group {
            configured_voters: start.voter.then_some(start.voters),
            wanted: config.cluster,
            has_named_no_group: start.voter
                && start.voters == 1
                && config.cluster.is_none()
                && !config.claim_wait.is_zero(),
            own_name: start.name.to_string(),
            level_min: config.level_min(),
            level_max: config.level_max,
            settings: config.settings(),
            limit_names: config.limits().into_keys().collect(),
            own_zone: config.zone.clone(),
            ..Group::default()
        }
    }

    /// Switches the mutant that loses hellos.
    #[cfg(feature = "lab")]
    pub(super) fn lose_hellos(&mut self, loses: bool) {
        self.loses_hellos = loses;
    }

    /// Tells all peers this replica's id, group and level. A disabled replica keeps its last hello, so that peers
    /// that start later still learn of its log.
    pub(super) fn introduce(&mut self, replica: u64, state: Option<&ReplicatedState>, cx: &mut Context<'_, impl Host>) {
        self.own = Some(self.describe(replica, state));
        for peer in cx.members().possible_voters() {
            if self.incompatibility(peer.node).is_some() {
                self.drop_hello(peer.node);
            }
            self.greet(peer, cx);
        }
    }

    fn describe(&self, replica: u64, state: Option<&ReplicatedState>) -> (ReplicaHello, HelloBody) {
        let level = state.map_or(1, |state| state.rules().level);
        let hello = ReplicaHello { version: VERSION, replica, founders: state.map(|state| state.founders.clone()) };
        let first_rules = state.map(|state| state.first_rules().clone());
        let (level_max, settings, limit_names) = (self.level_max, self.settings.clone(), self.limit_names.clone());
        let zone = self.own_zone.clone();
        (hello, HelloBody { version: PROGRAM.into(), level_max, level, first_rules, settings, limit_names, zone })
    }

    pub(super) fn witness(&self) -> &Witness {
        &self.witness
    }

    pub(super) fn witness_mut(&mut self) -> &mut Witness {
        &mut self.witness
    }

    /// Returns whether each of these nodes has reported the [mark](super::witness) that it stores for this replica, or
    /// has no log and so cannot have one.
    pub(super) fn have_reported_marks(&self, mut nodes: impl Iterator<Item = NodeId>) -> bool {
        nodes.all(|node| self.witness.has_answered(node) || self.hello(node).is_some_and(|it| it.founders.is_none()))
    }

    /// Notes that a quarantined peer expects this node in `group`. Such a peer sends no hello, but its group exists.
    pub(super) fn meet_copy(&mut self, node: NodeId, group: u64) {
        self.missed_by = Some((node, group));
    }

    /// Asks the members of the `wanted` group, or of any group, to add a replica that does not run yet. Peers without
    /// a group get no hello, because they would count it as a founder.
    pub(super) fn ask_to_join(&self, replica: u64, wanted: Option<u64>, cx: &mut Context<'_, impl Host>) {
        let (hello, join) =
            (self.describe(replica, None), ReconfigRequest::Join(GroupMember { replica, node: cx.me().node }));
        for peer in cx.members().possible_voters() {
            let group = self.hello(peer.node).and_then(ReplicaHello::group);
            if let Some(group) = group.filter(|group| wanted.is_none_or(|wanted| wanted == *group)) {
                send_hello(&hello, 0, peer, cx);
                cx.send(To::Incarnation(peer), Lane::Control, &Message(LogMessage::Wish(group, join)));
            }
        }
    }

    /// Sends this replica's hello to one peer.
    pub(super) fn greet(&self, peer: Incarnation, cx: &mut Context<'_, impl Host>) {
        if planted!(self.loses_hellos) {
            return;
        }
        if let Some(own) = &self.own {
            send_hello(own, self.witness.epoch(), peer, cx);
        }
    }

    /// Requests the hello of each peer that has not sent one. A replica without a group also asks the peers that
    /// had none. Without this, one lost hello would shut out a node until its next start.
    pub(super) fn request_hellos(&self, round: u64, cx: &mut Context<'_, impl Host>) {
        let joined = self.own.as_ref().is_some_and(|(own, _)| own.founders.is_some());
        let enough = |hello: &ReplicaHello| joined || hello.founders.is_some();
        for peer in cx.members().possible_voters().filter(|peer| !self.hello(peer.node).is_some_and(enough)) {
            if round >= 16 && round.is_power_of_two() {
                log::info!(target: "nodewright::replicated_log", "{}: still waits for the hello of {peer}", cx.me());
            }
            cx.send(To::Incarnation(peer), Lane::Control, &Message(LogMessage::HelloRequest));
        }
    }

    /// Records a peer's hello. Returns false if the hello is invalid.
    pub(super) fn meet(&mut self, from: Incarnation, hello: ReplicaHello, body: &[u8]) -> bool {
        if hello.replica == 0 || !hello.founders.as_ref().is_none_or(InitialMembers::is_valid) {
            return false;
        }
        let program = match (hello.version, postcard::take_from_bytes(body)) {
            // The releases 0.1.0 send no body. Their hello only serves to name them in the refusal.
            (..VERSION, _) if body.is_empty() => {
                HelloBody { version: "0.1.0".into(), level_max: 1, level: 1, ..HelloBody::default() }
            }
            (VERSION | VERSION_AT_LEVEL_1, Ok((body, rest))) => {
                let ((limit_names, zone), _) = postcard::take_from_bytes(rest).unwrap_or_default();
                HelloBody { limit_names, zone, ..body }
            }
            _ => return false,
        };
        self.drop_hello(from.node);
        self.programs.insert(from.node, program);
        let is_unwanted = self.wanted.zip(hello.group()).is_some_and(|(wanted, group)| wanted != group);
        if self.incompatibility(from.node).is_none() && !is_unwanted {
            let group = hello.group().filter(|_| self.has_named_no_group);
            self.missed_by = group.map(|group| (from.node, group)).or(self.missed_by);
            self.incarnations.insert(hello.replica, from);
            self.hellos.insert(from.node, hello);
        }
        true
    }

    /// Forgets a peer that has ended, and returns its replica.
    pub(super) fn forget(&mut self, node: NodeId) -> Option<u64> {
        self.programs.remove(&node);
        self.witness.forget(node);
        self.drop_hello(node)
    }

    /// Forgets a peer's hello, and returns its replica. No message is then sent to that peer, or accepted from it.
    fn drop_hello(&mut self, node: NodeId) -> Option<u64> {
        let replica = self.hellos.remove(&node)?.replica;
        self.incarnations.remove(&replica);
        Some(replica)
    }

    fn body(&self, node: NodeId) -> Option<&HelloBody> {
        self.programs.get(&node)
    }

    /// Returns the version of a peer's program, and the highest level that it knows.
    fn program(&self, node: NodeId) -> Option<(&str, u8)> {
        self.body(node).map(|body| (body.version.as_str(), body.level_max))
    }

    pub(super) fn version_of(&self, node: NodeId, names: &Names, cx: &Context<'_, impl Host>) -> NodeVersion {
        let (name, program) = match node == cx.me().node {
            true => (self.own_name.clone(), Some((PROGRAM, self.level_max))),
            false if cx.members().get(node).is_none() => (names.of(node), None),
            false => (name(node, cx), self.program(node)),
        };
        NodeVersion { name, version: program.map(|it| it.0.into()), level_max: program.map(|it| it.1) }
    }

    /// Sends a message to a replica, if its hello is known.
    pub(super) fn tell(&self, replica: u64, message: LogMessage, cx: &mut Context<'_, impl Host>) {
        if let Some(peer) = self.incarnation(replica) {
            cx.send(To::Incarnation(peer), Lane::Control, &Message(message));
        }
    }

    /// Sends this replica's position to a replica, together with what it knows about that replica's directory.
    pub(super) fn tell_position(
        &self,
        replica: u64,
        position: Position,
        state: &ReplicatedState,
        cx: &mut Context<'_, impl Host>,
    ) {
        let Some(peer) = self.incarnation(replica) else { return };
        let is_replaced = !state.members.contains_key(&replica) && state.has_node(peer.node);
        let body = self.witness.mark_report_for(peer.node, replica, is_replaced.then_some(state.applied));
        let message = Message(LogMessage::Position(state.founders.group(), position));
        cx.send_with(To::Incarnation(peer), Lane::Control, &message, &body);
    }

    /// Tells each replica that has a state of this group, but is no member, that it was removed.
    pub(super) fn tell_removed(&self, state: &ReplicatedState, cx: &mut Context<'_, impl Host>) {
        let group = state.founders.group();
        for hello in self.hellos.values().filter(|it| it.group() == Some(group) && !state.conf.has(it.replica)) {
            self.tell(hello.replica, LogMessage::Removed(group, state.applied), cx);
        }
    }

    /// Lists the connected peers that have sent a hello, also those of other groups.
    pub(super) fn introduced(&self, cx: &Context<'_, impl Host>) -> Vec<Incarnation> {
        let is_introduced = |node: NodeId| self.programs.contains_key(&node) && is_connected(node, cx);
        cx.members().possible_voters().filter(|peer| is_introduced(peer.node)).collect()
    }

    /// Returns the group that a replica without one is entering.
    pub(super) fn entering(&self, is_fenced: impl Fn(NodeId) -> bool, cx: &Context<'_, impl Host>) -> Option<u64> {
        let mut connected = self.hellos.iter().filter(|(node, _)| is_connected(**node, cx) && !is_fenced(**node));
        self.wanted.or_else(|| connected.find_map(|(_, hello)| hello.group()))
    }

    /// Publishes the zones of this node and of its peers, if they have changed.
    pub(super) fn publish_zones(&mut self, cx: &mut Context<'_, impl Host>) {
        let told = self.hellos.keys().filter_map(|node| Some((*node, self.body(*node)?.zone.clone()?)));
        let zones: Zones = told.chain(self.own_zone.clone().map(|zone| (cx.me().node, zone))).collect();
        if zones != self.zones {
            cx.publish(zones.clone());
            self.zones = zones;
        }
    }

    pub(super) fn zones(&self) -> &Zones {
        &self.zones
    }

    pub(super) fn own_name(&self) -> &str {
        &self.own_name
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = u64> {
        self.incarnations.keys().copied()
    }

    pub(super) fn hello(&self, node: NodeId) -> Option<&ReplicaHello> {
        self.hellos.get(&node)
    }

    pub(super) fn incarnation(&self, replica: u64) -> Option<Incarnation> {
        self.incarnations.get(&replica).copied()
    }

    pub(super) fn incarnations(&self) -> impl Iterator<Item = Incarnation> {
        self.incarnations.values().copied()
    }

    /// Sends a reconfiguration request to all members, because this node may not know the current leader.
    pub(super) fn request(&self, request: ReconfigRequest, cx: &mut Context<'_, impl Host>) {
        for peer in cx.members().possible_voters() {
            if let Some(group) = self.hello(peer.node).and_then(ReplicaHello::group) {
                cx.send(To::Incarnation(peer), Lane::Control, &Message(LogMessage::Wish(group, request)));
            }
        }
    }

    /// Finds a group for a new replica. Prefers a group with this replica as an initial member, and otherwise joins
    /// an existing group. If no voter has a group, the voter with the lowest id creates a group of all voters.
    ///
    /// Only one voter creates the group, because two voters might list different replicas. For example, a third voter
    /// may lose its disk and return as another replica. The nodes would then be in two groups forever.
    pub(super) fn bootstrap_step(
        &self,
        replica: u64,
        is_joining: bool,
        limits: Limits,
        cx: &Context<'_, impl Host>,
    ) -> BootstrapStep {
        let groups = || self.hellos.values().filter_map(|hello| hello.founders.as_ref());
        if let Some(founders) = groups().find(|founders| founders.has(replica)) {
            let rules = self.first_rules(founders.group()).cloned().unwrap_or(Rules::new(1, limits));
            return BootstrapStep::Found(founders.clone(), rules);
        }
        if is_joining {
            return BootstrapStep::Wait;
        }
        if groups().next().is_some() {
            return BootstrapStep::Join;
        }
        if self.wanted.is_some() || self.missed_by.is_some() {
            return BootstrapStep::Wait;
        }
        let met = || self.hellos.iter().filter(|(node, _)| is_configured(**node, cx));
        if self.configured_voters != Some(met().count() + 1) || met().any(|(node, _)| *node <= cx.me().node) {
            return BootstrapStep::Wait;
        }
        let others = met().map(|(node, hello)| GroupMember { replica: hello.replica, node: *node });
        let founders = InitialMembers::new(others.chain([GroupMember { replica, node: cx.me().node }]).collect());
        let level = met().filter_map(|(node, _)| self.program(*node)).map(|it| it.1).fold(self.level_max, u8::min);
        BootstrapStep::Found(founders, Rules::new(level, limits))
    }

    /// Returns whether this empty replica waits for an operator when it meets an existing group. It was configured with
    /// neither peers nor a cluster id. It must not join, because a member that still lists it may have missed a removal
    /// or a move. It must not found a group either, because that member may be right.
    pub(super) fn awaits_operator(&self) -> bool {
        self.has_named_no_group
    }

    /// Returns whether the founders of a new group should wait for [`Config::claim_wait`]. They may be wiped members of
    /// an existing group, whose other members joined later and have yet to dial them. Several founders in one zone do
    /// not wait: that is mostly an experiment on one machine.
    pub(super) fn may_be_missed(&self, founders: &InitialMembers) -> bool {
        let nodes = || founders.members().iter().map(|member| member.node);
        self.hellos.values().all(|hello| hello.founders.is_none()) && self.zones.count(nodes()) > 1
            || nodes().count() == 1
    }

    /// Returns whether no group can exist yet: no peer's hello names a group, and at least half of the configured
    /// voters have sent one, so that every majority includes one of them.
    pub(super) fn is_unfounded(&self, cx: &Context<'_, impl Host>) -> bool {
        let witnesses = self.hellos.keys().filter(|node| is_configured(**node, cx)).count();
        self.hellos.values().all(|hello| hello.founders.is_none())
            && self.configured_voters.is_some_and(|voters| 2 * witnesses >= voters)
    }

    /// Returns the rules with which a group began, as one of its members has told them.
    pub(super) fn first_rules(&self, group: u64) -> Option<&Rules> {
        let mut members = self.hellos.iter().filter(|(_, hello)| hello.group() == Some(group));
        members.find_map(|(node, _)| self.body(*node)?.first_rules.as_ref())
    }

    /// Returns those changed settings of this node, `me`, that all other voters have too.
    pub(super) fn common_changes(&self, state: &ReplicatedState, me: NodeId) -> Limits {
        let others = || state.conf.voters.iter().filter_map(|it| state.members.get(it)).filter(|node| **node != me);
        let is_common = |(name, value): &(&String, &u64)| {
            others().all(|node| self.body(*node).is_some_and(|body| body.settings.get(*name) == Some(*value)))
        };
        state.changed_settings().iter().filter(is_common).map(|(name, value)| (name.clone(), *value)).collect()
    }

    /// Returns whether there are peers, and none of them runs the service that has this limit.
    pub(super) fn all_lack(&self, limit: &str) -> bool {
        let lacks =
            |body: &HelloBody| body.limit_names.iter().all(|it| it != limit) && !body.settings.contains_key(limit);
        !self.hellos.is_empty() && self.hellos.keys().all(|node| self.body(*node).is_some_and(lacks))
    }

    // --- conflicts ---

    /// Returns whether this replica must not lead yet. Its group was founded by fewer voters than are configured now,
    /// and could serve without ever meeting them. They may have groups of their own.
    pub(super) fn awaits_voters(&self, state: &ReplicatedState) -> bool {
        let Some(configured) = self.configured_voters else { return false };
        let is_as_founded = state.seats.version == 1;
        is_as_founded && state.members.len() < configured && 2 * (self.hellos.len() + 1) <= configured
    }

    /// Lists the peers of other groups, each with its group.
    fn foreign_peers(&self, state: &ReplicatedState) -> impl Iterator<Item = (NodeId, u64)> {
        let groups = self.hellos.iter().filter_map(|(node, hello)| Some((*node, hello.group()?)));
        groups.filter(|(_, group)| *group != state.founders.group())
    }

    /// Lists the voters at level 1 that have recorded other limits, each with a description.
    pub(super) fn other_limits(&self, state: &ReplicatedState, cx: &Context<'_, impl Host>) -> Vec<String> {
        let describe = |replica: &u64| {
            let node = self.incarnation(*replica)?.node;
            let rules =
                self.body(node).filter(|body| body.level == 1 && state.rules().level == 1)?.first_rules.as_ref()?;
            let (limit, ours, theirs) = difference(&state.rules().limits, &rules.limits)?;
            Some(format!(
                "{limit} is {theirs} on {} and {ours} on {}, so they would accept different writes: stop both, and \
                 write one value into their files replicated_log/LIMITS. If the node with the higher value has taken \
                 writes, choose that value for all nodes, because the lower one could lose these writes",
                name(node, cx),
                self.own_name
            ))
        };
        state.conf.voters.iter().filter_map(describe).collect()
    }

    /// Returns why this replica must disable itself: it has met a group with another log that is at least as large, or
    /// half of the voters have other limits. Of two groups that meet, at most the larger one continues.
    pub(super) fn reason_to_yield(&self, state: &ReplicatedState, cx: &Context<'_, impl Host>) -> Option<String> {
        // A node that comes to join must not stop the group that it has found.
        let is_joiner = |node: NodeId| cx.members().get(node).is_some_and(|peer| peer.role == PeerRole::Joiner);
        let foreign_peers = || self.foreign_peers(state).filter(|(_, group)| !state.succeeds(*group));
        let rivals = || foreign_peers().filter(|(node, _)| self.configured_voters.is_none() || !is_joiner(*node));
        let present = 1 + self.hellos.values().filter(|hello| hello.group() == Some(state.founders.group())).count();
        // During a start, this group's own members may connect last. So yield only if the other group's connected nodes
        // are also at least as many as a majority of this group. Waiting is safe: without a majority, this replica
        // serves nothing.
        let majority = state.conf.voters.len().min(self.configured_voters.unwrap_or(usize::MAX)) / 2 + 1;
        let outnumbers = |group: u64| rivals().filter(|(_, of)| *of == group).count() >= present.max(majority);
        if let Some((node, _)) = rivals().find(|(_, group)| outnumbers(*group)) {
            return Some(another_log(&name(node, cx), &self.own_name));
        }
        let mut others = self.other_limits(state, cx);
        if 2 * others.len() >= state.conf.voters.len() { others.pop() } else { None }
    }

    /// Describes the peers with which this replica cannot work.
    pub(super) fn conflicts(
        &self,
        state: Option<&ReplicatedState>,
        is_joining: bool,
        cx: &Context<'_, impl Host>,
    ) -> Vec<String> {
        let incompatible = self
            .programs
            .keys()
            .filter_map(|node| Some(format!("{} {}", name(*node, cx), self.incompatibility(*node)?)));
        let mut conflicts: Vec<String> = incompatible.collect();
        if let Some(state) = state {
            conflicts.extend(self.foreign_peers(state).map(|(node, group)| match state.succeeds(group) {
                true => format!(
                    "{} still belongs to the cluster from before the recovery or restore, and is ignored: stop it, \
                     move its directory aside, and let it join again",
                    name(node, cx)
                ),
                false => another_log(&name(node, cx), &self.own_name),
            }));
            conflicts.extend(self.other_limits(state, cx));
            conflicts.extend(self.awaits_voters(state).then(|| {
                format!(
                    "the directory of {} was made with fewer peers, so the node waits for a majority of its present \
                     peers: start them, each with a new directory and not with a copy",
                    self.own_name
                )
            }));
        } else if let Some(wanted) = self.wanted.filter(|_| self.hellos.values().all(|it| it.group().is_none())) {
            conflicts.push(format!(
                "the directory of {} is empty, and no member of its cluster {wanted:016x} is connected: check that the \
                 disk is mounted, or name a member with --join",
                self.own_name
            ));
        } else if let Some((node, group)) = self.missed_by.filter(|_| !is_joining) {
            conflicts.push(format!(
                "the directory of {} is empty, but {} misses it in the cluster {group:016x}: check that the disk is \
                 mounted, or restart it with --join and --cluster {group:016x} to repair it. A new cluster needs another \
                 secret, node name or address",
                self.own_name,
                name(node, cx)
            ));
        }
        conflicts
    }

    /// Returns why the program of a peer cannot work with this replica.
    fn incompatibility(&self, node: NodeId) -> Option<String> {
        let (version, level_max) = self.program(node)?;
        let (level, theirs) =
            (self.own.as_ref().map_or(1, |own| own.1.level), self.body(node).map_or(1, |it| it.level));
        if level_max < self.level_min {
            Some(format!(
                "runs version {version}, which is too old to work with version {PROGRAM}, and is ignored: stop all \
                 nodes, copy their directories, and start all with version {PROGRAM}. To avoid that pause, upgrade all \
                 nodes to version 0.3.0 first"
            ))
        } else if level_max < level {
            Some(format!(
                "runs version {version}, but the cluster has level {level}: restart it with version {PROGRAM}"
            ))
        } else {
            (theirs > self.level_max)
                .then(|| format!("has level {theirs}: restart {} with version {version}", self.own_name))
        }
    }
}

fn send_hello(
    (hello, body): &(ReplicaHello, HelloBody),
    epoch: u64,
    peer: Incarnation,
    cx: &mut Context<'_, impl Host>,
) {
    let mut bytes: Vec<u8> = postcard::to_vec(&(body, &body.limit_names, &body.zone)).unwrap_or_default();
    // Append the epoch for peers of version 0.3.0, which ignore a replica that reports a lower epoch than before.
    if epoch > 0 {
        bytes.extend(postcard::to_vec(&BTreeMap::from([(hello.replica, epoch)])).unwrap_or_default());
    }
    cx.send_with(To::Incarnation(peer), Lane::Control, &Message(LogMessage::Hello(hello.clone())), &bytes);
}

fn another_log(peer: &str, me: &str) -> String {
    format!(
        "{peer} and {me} hold different logs, because their directories began in different clusters or alone (nothing \
         was changed): choose the log that stays, move the directories of the other nodes aside, and restart the nodes"
    )
}
