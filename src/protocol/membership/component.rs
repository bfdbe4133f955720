//! The membership component: turns peer faults into votes, and a majority of votes into an exclusion.

mod confirming;
mod describe;
mod observers;
mod voting;

#[cfg(feature = "lab")]
use super::Mutant;
use super::claims::Claims;
use super::excluded::{AddOutcome, ExcludedSet};
use super::exclusion_votes::ExclusionVotes;
use super::peer_faults::PeerFaults;
use super::view::{role_by, view};
use super::{AckStalled, Config, Joining, MembershipMessage, PeerEnded, View, VoterSet};
use crate::base::error::Fault;
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::time::Time;
use crate::component::{
    Context, EndReason, Input, Inspection, Lane, Manifest, Members, NetComponent, Peer, PeerChange, PeerRole,
    RestartPolicy, StartInfo, To,
};
use crate::protocol::failure_detector::{SelfPaused, Suspicion};
use std::collections::BTreeSet;

/// The only timer of the component; fires four times per `exclude_after`.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct MembershipTimer;

/// Ticks per `exclude_after`. A vote is repeated at every tick and expires after this many ticks.
const TICKS: u32 = 4;

/// Tracks the voters and the excluded incarnations: see [`super`].
pub struct Membership {
    config: Config,
    start_info: Option<StartInfo>,
    /// The voter set, if a replicated log defines the voters.
    list: Option<VoterSet>,
    peer_faults: PeerFaults,
    /// The faults of incarnations that only other voters have met. An earlier incarnation may still be a peer here.
    unmet_faults: PeerFaults,
    exclusion_votes: ExclusionVotes,
    /// The incarnations that this node voted to exclude in its latest message.
    said: BTreeSet<Incarnation>,
    version: u64,
    /// Ticks for which a withdrawal is still repeated.
    withdrawing: u32,
    claims: Claims,
    /// The delivery components of this node that have not joined yet.
    joining: BTreeSet<Kind>,
    ended: ExcludedSet,
    ended_untold: bool,
    ended_count: u64,
    view: Option<View>,
    /// When the next tick is due; `None` before the start.
    due: Option<Time>,
    /// For an observer: whether this incarnation has had a sync source.
    had_sync_source: bool,
    /// For an observer: the time since which no sync source is connected.
    alone: Option<Time>,
    junk: u64,
    #[cfg(feature = "lab")]
    mutant: Option<Mutant>,
}

impl Membership {
    /// Membership with this configuration.
    pub fn new(config: Config) -> Self {
        Membership {
            config,
            start_info: None,
            list: None,
            peer_faults: PeerFaults::default(),
            unmet_faults: PeerFaults::default(),
            exclusion_votes: ExclusionVotes::default(),
            said: BTreeSet::new(),
            version: 0,
            withdrawing: 0,
            claims: Claims::default(),
            joining: BTreeSet::new(),
            ended: ExcludedSet::default(),
            ended_untold: false,
            ended_count: 0,
            view: None,
            due: None,
            had_sync_source: false,
            alone: None,
            junk: 0,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }

    /// The same with a planted bug.
    #[cfg(feature = "lab")]
    pub fn mutant(config: Config, mutant: Mutant) -> Self {
        Membership { mutant: Some(mutant), ..Membership::new(config) }
    }

    /// Returns whether this node votes. If a log defines the voters, this is false until the first voter set arrives.
    fn is_voter(&self) -> bool {
        self.start_info.as_ref().is_some_and(|start_info| match &self.list {
            Some(list) => list.seat(start_info.me.node).is_some(),
            None => start_info.voter && !self.config.voters_from_log,
        })
    }

    /// Returns the number of voters.
    fn configured(&self) -> usize {
        let listed = self.list.as_ref().map(|list| list.seats.len());
        listed.or(self.start_info.as_ref().map(|start_info| start_info.voters)).unwrap_or(0)
    }

    /// Returns the number of voters that form a majority.
    fn majority(&self) -> usize {
        self.configured() / 2 + 1
    }

    fn linked_voters<'a>(&self, members: &'a Members) -> impl Iterator<Item = &'a Peer> {
        members.iter().filter(|peer| role_by(peer, self.list.as_ref()) == PeerRole::Voter)
    }

    fn has_role(&self, incarnation: Incarnation, role: PeerRole, members: &Members) -> bool {
        members.current(incarnation).is_some_and(|peer| role_by(peer, self.list.as_ref()) == role)
    }

    /// Installs a voter set from the log. Discards the votes by and against removed nodes.
    fn listed(&mut self, list: &VoterSet, members: &Members) {
        self.ended.retain(|ended| list.seat(ended.node).is_some());
        self.claims.retain_abandoned(|target| list.seat(target.node).is_some());
        for peer in members.iter().filter(|peer| list.seat(peer.incarnation.node).is_none()) {
            self.exclusion_votes.forget(peer.incarnation);
        }
        self.list = Some(list.clone());
    }

    fn name<'a>(&'a self, node: NodeId, members: &'a Members) -> &'a str {
        let me = self
            .start_info
            .as_ref()
            .filter(|start_info| start_info.me.node == node)
            .map(|start_info| &*start_info.name);
        me.or_else(|| members.get(node).map(|peer| &*peer.name)).unwrap_or("?")
    }

    fn joined(&mut self, incarnation: Incarnation, role: PeerRole, cx: &mut Context<'_, Self>) {
        if role == PeerRole::Client {
            return;
        }
        self.peer_faults.forget(incarnation);
        self.unmet_faults.forget(incarnation);
        self.had_sync_source |= role == PeerRole::Voter;
        let reported = role.may_vote() && self.report(incarnation, true, cx);
        let ended = self.ends_to_tell(cx.members());
        if !reported && !ended.is_empty() {
            cx.send(To::Incarnation(incarnation), Lane::Control, &MembershipMessage::Ended(ended));
        }
    }

    fn peer_ended(&mut self, incarnation: Incarnation, why: EndReason, cx: &mut Context<'_, Self>) {
        let Some(peer) = cx.ended_peer().filter(|peer| peer.role != PeerRole::Client) else {
            return;
        };
        let (role, name) = (role_by(peer, self.list.as_ref()), peer.name.clone());
        self.ended_count += 1;
        log::info!(target: "nodewright::membership", "{name} ({incarnation}) ended: {}", why_text(why));
        cx.publish(PeerEnded { incarnation, name, why });
        self.forget(incarnation);
        self.claims.peer_ended(incarnation, self.configured());
        // A voter that left is reported to the nodes that vote against it. An earlier report could
        // overtake its last messages. A restart is never reported: nodes stop waiting for an excluded
        // voter, but must keep waiting for a restarted voter until they meet its new incarnation.
        if role == PeerRole::Voter && why != EndReason::Restarted {
            self.ended_untold |= self.record(incarnation) && why == EndReason::Excluded;
        }
    }

    /// Adds `incarnation` to the ended set. Returns whether the set grew.
    fn record(&mut self, incarnation: Incarnation) -> bool {
        let added = self.ended.add(incarnation, self.configured());
        self.junk += u64::from(added == AddOutcome::TooMany);
        added == AddOutcome::New
    }

    fn forget(&mut self, incarnation: Incarnation) {
        self.exclusion_votes.forget(incarnation);
        self.peer_faults.forget(incarnation);
        self.unmet_faults.forget(incarnation);
        self.said.retain(|said| said.node != incarnation.node || said.number > incarnation.number);
    }

    /// Excludes `incarnation`, after a majority vote or after a voter has reported its end.
    fn end(&mut self, incarnation: Incarnation, how: &str, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if !self.record(incarnation) {
            return Ok(());
        }
        self.ended_untold = true;
        self.tell_ended(cx); // before the session to the excluded peer is closed
        let me = cx.me();
        if incarnation.node == me.node {
            let own = incarnation.number >= me.number;
            return if own { Err(Fault::Excluded(how.to_owned())) } else { Ok(()) };
        }
        self.forget(incarnation);
        log::info!(target: "nodewright::membership", "excludes {} ({incarnation}): {how}", self.name(incarnation.node, cx.members()));
        cx.exclude(incarnation);
        if let Some(peer) = cx.members().get(incarnation.node)
            && peer.incarnation.number < incarnation.number
        {
            cx.exclude(peer.incarnation);
        }
        Ok(())
    }

    /// Returns the ended set for peers that have not asked for it.
    fn ends_to_tell(&self, members: &Members) -> Vec<Incarnation> {
        let mut ended = self.ended.incarnations();
        // A new peer would stop waiting for a voter that has returned since. With a log, it hears of that return.
        if self.list.is_none() && !planted!(self.mutant, OutdatedEndsTold) {
            ended.retain(|end| members.get(end.node).is_none_or(|peer| peer.incarnation.number <= end.number));
        }
        ended
    }

    fn tell_ended(&mut self, cx: &mut Context<'_, Self>) {
        if std::mem::take(&mut self.ended_untold) {
            let claims = MembershipMessage::Ended(self.ends_to_tell(cx.members()));
            for peer in cx.members().iter() {
                cx.send(To::Incarnation(peer.incarnation), Lane::Control, &claims);
            }
        }
    }

    fn message(
        &mut self,
        from: Incarnation,
        claims: MembershipMessage,
        cx: &mut Context<'_, Self>,
    ) -> Result<(), Fault> {
        if !self.has_role(from, PeerRole::Voter, cx.members()) {
            self.junk += 1; // only messages from voters count
            return Ok(());
        }
        let configured = self.configured();
        match claims {
            MembershipMessage::VotesToExclude { version, incarnations } => {
                if incarnations.iter().any(|incarnation| self.ended.covers(*incarnation)) {
                    cx.send(To::Incarnation(from), Lane::Control, &MembershipMessage::Ended(self.ended.incarnations()));
                }
                // The failure detector watches only the voters that this node has met.
                for it in incarnations.iter().take(configured).filter(|it| !self.ended.covers(**it)) {
                    if it.node != cx.me().node && is_unmet(*it, cx.members()) {
                        self.unmet_faults.suspected(*it, true, cx.now());
                    }
                }
                self.exclusion_votes.record_vote(
                    from,
                    version,
                    incarnations.into_iter().take(configured).collect(),
                    cx.now(),
                );
            }
            MembershipMessage::Ended(incarnations) => {
                for incarnation in incarnations.into_iter().take(configured) {
                    self.end(incarnation, "a voter reported that it has ended", cx)?;
                }
            }
        }
        Ok(())
    }

    fn event(&mut self, event: &AnyEvent, now: Time, members: &Members) {
        if let Some(suspicion) = event.get::<Suspicion>().filter(|suspicion| !self.ended.covers(suspicion.incarnation))
        {
            self.peer_faults.suspected(suspicion.incarnation, suspicion.suspected, now);
        } else if let Some(holding) =
            event.get::<AckStalled>().filter(|holding| !self.ended.covers(holding.incarnation))
        {
            let faults =
                if is_unmet(holding.incarnation, members) { &mut self.unmet_faults } else { &mut self.peer_faults };
            faults.holding_back(holding.incarnation, holding.holding, now);
        } else if let Some(Joining { delivery, waiting }) = event.get() {
            self.joining.remove(delivery);
            self.joining.extend(waiting.then_some(delivery));
        } else if event.get::<SelfPaused>().is_some() {
            self.restart_fault_timers(now);
        } else if let Some(list) = event.get::<VoterSet>().filter(|_| self.config.voters_from_log) {
            self.listed(list, members);
        }
    }

    fn restart_fault_timers(&mut self, now: Time) {
        self.peer_faults.restart_fault_timers(now);
        self.unmet_faults.restart_fault_timers(now);
        self.alone = self.alone.map(|_| now);
    }

    fn tick(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let now = cx.now();
        let every = self.config.exclude_after / TICKS;
        if self.due.is_some_and(|due| now.since(due) > 2 * every) {
            self.restart_fault_timers(now); // this node was paused
        }
        self.due = Some(now + every);
        cx.set_timer(MembershipTimer, every);
        if !self.update_votes(cx) && (!self.said.is_empty() || self.withdrawing > 0) {
            self.withdrawing = self.withdrawing.saturating_sub(1);
            self.send_votes(cx);
        }
        let configured = self.start_info.as_ref().is_some_and(|start_info| start_info.voter);
        if self.is_voter() || self.list.is_some() {
            self.end_observers(cx);
        }
        // A configured node has no sync source: it waits for its first voter set, or has lost its vote.
        if !self.is_voter() && !configured {
            return self.check_sync_source(now, cx.members());
        }
        Ok(())
    }
}

/// Returns whether neither `incarnation` nor a later one of its node is a peer.
fn is_unmet(incarnation: Incarnation, members: &Members) -> bool {
    members.get(incarnation.node).is_none_or(|peer| peer.incarnation < incarnation)
}

fn why_text(why: EndReason) -> &'static str {
    match why {
        EndReason::Restarted => "it restarted",
        EndReason::Excluded => "it was excluded by a majority of the voters or by its sync source",
        EndReason::Left => "it left",
    }
}

impl NetComponent for Membership {
    const NAME: &'static str = "membership";
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = MembershipMessage;
    type Signal = MembershipTimer;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec!["membership"],
            requires: vec!["failure_detector"],
            subscribes: vec![
                EventType::of::<Suspicion>(),
                EventType::of::<AckStalled>(),
                EventType::of::<Joining>(),
                EventType::of::<SelfPaused>(),
                EventType::of::<VoterSet>(),
            ],
            restart_policy: RestartPolicy::RestartNode,
            guarantee: "an incarnation is excluded only by a majority of the voters, and then on all nodes; \
            a minority excludes nobody, so work that waits for a crashed node waits until a \
            majority is connected again",
            memory_ceiling: Some(|peers| 1024 + peers as u64 * (1024 + 160 * peers as u64)),
            ..Manifest::new(Self::NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(start_info) => {
                self.start_info = Some(start_info.clone());
                self.tick(cx)
            }
            Input::Message { from, head, body } => {
                // The ended set comes first: the report may withdraw a claim that has succeeded.
                self.message(from, head, cx)?;
                // A report is not repeated, so it is also kept from a node whose vote this node has yet to learn.
                if cx.members().current(from).is_some_and(|peer| peer.role.may_vote()) {
                    self.report_arrived(from, &body);
                }
                Ok(())
            }
            Input::Signal(MembershipTimer) => self.tick(cx),
            Input::Event(event) => {
                self.event(event, cx.now(), cx.members());
                Ok(())
            }
            Input::Peer(PeerChange::Known { incarnation, role, .. }) => {
                self.joined(*incarnation, *role, cx);
                Ok(())
            }
            Input::Peer(PeerChange::Ended { incarnation, why }) => {
                self.peer_ended(*incarnation, *why, cx);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if self.start_info.is_none() {
            return Ok(());
        }
        self.update_votes(cx);
        self.decide(cx)?;
        self.tell_ended(cx);
        let view = self
            .start_info
            .as_ref()
            .map(|start_info| view(start_info, self.list.as_ref(), cx.members(), self.ended_count));
        if let Some(view) = view.filter(|view| self.view.as_ref() != Some(view)) {
            self.view = Some(view.clone());
            cx.publish(view);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        self.describe(into);
    }

    fn explain(&self, message: MessageId, members: &Members) -> Option<String> {
        self.describe_origin(message.origin, members)
    }
}
