//! The other replicas, as their hellos describe them. A new replica finds its group here.

use super::members::{GroupMember, InitialMembers, ReplicaHello};
use super::message::{LogMessage, Message};
use super::reconfiguration::ReconfigRequest;
use super::signal::Host;
use crate::component::{Context, Lane, PeerRole, StartInfo, To};
use crate::id::{Incarnation, NodeId};
use std::collections::BTreeMap;

/// Version of the messages.
const VERSION: u8 = 2;

/// See the module.
#[derive(Default)]
pub(super) struct Group {
    /// The number of configured voters, if this node is one of them.
    configured_voters: Option<usize>,
    own: Option<ReplicaHello>,
    hellos: BTreeMap<NodeId, ReplicaHello>,
    /// The incarnation that runs each replica, according to its hello.
    incarnations: BTreeMap<u64, Incarnation>,
    #[cfg(feature = "lab")]
    loses_hellos: bool,
}

/// The next step of a replica without a group.
pub(super) enum Entrance {
    /// Start as one of these initial members.
    Found(InitialMembers),
    /// Ask the leader of an existing group for admission.
    Join,
    Wait,
}

impl Group {
    pub(super) fn new(start: &StartInfo) -> Self {
        Group { configured_voters: start.voter.then_some(start.voters), ..Group::default() }
    }

    /// Switches the mutant that loses hellos.
    #[cfg(feature = "lab")]
    pub(super) fn lose_hellos(&mut self, loses: bool) {
        self.loses_hellos = loses;
    }

    /// Tells all peers this replica's id and group.
    pub(super) fn introduce(
        &mut self,
        replica: u64,
        founders: Option<InitialMembers>,
        cx: &mut Context<'_, impl Host>,
    ) {
        self.own = Some(ReplicaHello { version: VERSION, replica, founders });
        for peer in cx.members().possible_voters() {
            self.greet(peer, cx);
        }
    }

    /// Sends no further hellos.
    pub(super) fn withdraw(&mut self) {
        self.own = None;
    }

    /// Sends this replica's hello to one peer.
    pub(super) fn greet(&self, peer: Incarnation, cx: &mut Context<'_, impl Host>) {
        if planted!(self.loses_hellos) {
            return;
        }
        if let Some(hello) = &self.own {
            cx.send(To::Incarnation(peer), Lane::Control, &Message(LogMessage::Hello(hello.clone())));
        }
    }

    /// Requests the hello of each peer that has not sent one. A replica without a group also asks the peers that
    /// had none. Without this, one lost hello would shut out a node until its next start.
    pub(super) fn request_hellos(&self, round: u64, cx: &mut Context<'_, impl Host>) {
        let joined = self.own.as_ref().is_some_and(|own| own.founders.is_some());
        let enough = |hello: &ReplicaHello| joined || hello.founders.is_some();
        for peer in cx.members().possible_voters().filter(|peer| !self.hello(peer.node).is_some_and(enough)) {
            if round >= 16 && round.is_power_of_two() {
                log::info!(target: "nodewright::replicated_log", "{}: still waits for the hello of {peer}", cx.me());
            }
            cx.send(To::Incarnation(peer), Lane::Control, &Message(LogMessage::HelloRequest));
        }
    }

    /// Records a peer's hello. Returns false if the hello is invalid.
    pub(super) fn meet(&mut self, from: Incarnation, hello: ReplicaHello) -> bool {
        let sound = hello.version == VERSION && hello.founders.as_ref().is_none_or(InitialMembers::is_sound);
        if !sound || hello.replica == 0 {
            return false;
        }
        self.forget(from.node);
        self.incarnations.insert(hello.replica, from);
        self.hellos.insert(from.node, hello);
        true
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(hello) = self.hellos.remove(&node) {
            self.incarnations.remove(&hello.replica);
        }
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

    /// Returns the id of a peer's group.
    pub(super) fn any_id(&self) -> Option<u64> {
        self.hellos.values().find_map(ReplicaHello::group)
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
    pub(super) fn entrance(&self, replica: u64, is_joining: bool, cx: &Context<'_, impl Host>) -> Entrance {
        let groups = || self.hellos.values().filter_map(|hello| hello.founders.as_ref());
        if let Some(founders) = groups().find(|founders| founders.has(replica)) {
            return Entrance::Found(founders.clone());
        }
        if is_joining {
            return Entrance::Wait;
        }
        if groups().next().is_some() {
            return Entrance::Join;
        }
        let configured = |node| cx.members().get(node).is_some_and(|peer| peer.role == PeerRole::Voter);
        let met = || self.hellos.iter().filter(|(node, _)| configured(**node));
        if self.configured_voters != Some(met().count() + 1) || met().any(|(node, _)| *node <= cx.me().node) {
            return Entrance::Wait;
        }
        let others = met().map(|(node, hello)| GroupMember { replica: hello.replica, node: *node });
        Entrance::Found(InitialMembers::new(others.chain([GroupMember { replica, node: cx.me().node }]).collect()))
    }
}
