//! The membership component. It turns peer faults into votes, a majority of votes into a claim, and a confirmed claim
//! into an exclusion.

#[cfg(feature = "lab")]
use super::Mutant;
use super::claims::{Claims, Electorate};
use super::ended_set::{AddOutcome, EndedSet};
use super::events::{role_in, view};
use super::message::ClaimReport;
use super::votes::{ExclusionVotes, PeerFaults};
use super::{AckStalled, Config, Joining, MembershipMessage, PeerEnded, View, VoterSet};
use crate::base::codec::{put_head, take_head};
use crate::base::error::Fault;
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::time::Time;
use crate::component::{
    Context, EndReason, Input, Inspection, Lane, Manifest, Members, NetComponent, Peer, PeerChange, PeerRole,
    RestartPolicy, StartInfo, To,
};
use crate::protocol::failure_detector::{SelfPaused, Suspicion};
use crate::protocol::membership::NeverMet;
use std::collections::BTreeSet;

/// Ticks per `exclude_after`. A vote is repeated at every tick and expires after this many ticks.
const TICKS: u32 = 4;

/// The only timer of the component; fires four times per `exclude_after`.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct MembershipTimer;

/// Tracks the voters and the excluded incarnations: see [`super`].
pub struct Membership {
    config: Config,
    start_info: Option<StartInfo>,
    /// The voter set, if a replicated log defines the voters.
    voter_set: Option<VoterSet>,
    peer_faults: PeerFaults,
    /// The faults of incarnations that only other voters have met. An earlier incarnation may still be a peer here.
    unmet_faults: PeerFaults,
    exclusion_votes: ExclusionVotes,
    /// The incarnations that this node voted to exclude in its latest message.
    own_votes: BTreeSet<Incarnation>,
    version: u64,
    /// Votes can be lost. So after this node has withdrawn its last vote, it repeats the empty list for this many more
    /// ticks.
    withdrawing: u32,
    claims: Claims,
    /// The delivery components of this node that have not joined yet.
    joining: BTreeSet<Kind>,
    ended: EndedSet,
    /// Whether the ended set has grown by an exclusion that the peers have not been told.
    ended_untold: bool,
    ended_count: u64,
    view: Option<View>,
    /// When the next tick is due; `None` before the start.
    due: Option<Time>,
    /// For an observer: whether this incarnation has had a sync source.
    had_sync_source: bool,
    /// For an observer: the time since which no sync source is connected.
    alone_since: Option<Time>,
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
            voter_set: None,
            peer_faults: PeerFaults::default(),
            unmet_faults: PeerFaults::default(),
            exclusion_votes: ExclusionVotes::default(),
            own_votes: BTreeSet::new(),
            version: 0,
            withdrawing: 0,
            claims: Claims::default(),
            joining: BTreeSet::new(),
            ended: EndedSet::default(),
            ended_untold: false,
            ended_count: 0,
            view: None,
            due: None,
            had_sync_source: false,
            alone_since: None,
            junk: 0,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }

    /// Creates the component with a planted bug.
    #[cfg(feature = "lab")]
    pub fn mutant(config: Config, mutant: Mutant) -> Self {
        Membership { mutant: Some(mutant), ..Membership::new(config) }
    }

    /// Returns whether this node votes. If a log defines the voters, this is false until the first voter set arrives.
    fn is_voter(&self) -> bool {
        self.start_info.as_ref().is_some_and(|start_info| match &self.voter_set {
            Some(voter_set) => voter_set.seat(start_info.me.node).is_some(),
            None => start_info.voter && !self.config.voters_from_log,
        })
    }

    /// Returns the number of voters.
    fn configured(&self) -> usize {
        let listed = self.voter_set.as_ref().map(|voter_set| voter_set.seats.len());
        listed.or(self.start_info.as_ref().map(|start_info| start_info.voters)).unwrap_or(0)
    }

    /// Returns the number of voters that form a majority.
    fn majority(&self) -> usize {
        self.configured() / 2 + 1
    }

    fn linked_voters<'a>(&self, members: &'a Members) -> impl Iterator<Item = &'a Peer> {
        members.iter().filter(|peer| role_in(peer, self.voter_set.as_ref()) == PeerRole::Voter)
    }

    fn has_role(&self, incarnation: Incarnation, role: PeerRole, members: &Members) -> bool {
        members.current(incarnation).is_some_and(|peer| role_in(peer, self.voter_set.as_ref()) == role)
    }

    /// Installs a voter set from the log. Discards the votes by and against removed nodes.
    fn install_voter_set(&mut self, voter_set: &VoterSet, members: &Members) {
        self.ended.retain(|ended| voter_set.seat(ended.node).is_some());
        self.claims.retain_abandoned(|target| voter_set.seat(target.node).is_some());
        for peer in members.iter().filter(|peer| voter_set.seat(peer.incarnation.node).is_none()) {
            self.exclusion_votes.forget(peer.incarnation);
        }
        self.voter_set = Some(voter_set.clone());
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
        let (role, name) = (role_in(peer, self.voter_set.as_ref()), peer.name.clone());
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
        self.own_votes.retain(|own_votes| own_votes.node != incarnation.node || own_votes.number > incarnation.number);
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

    /// Returns the ended incarnations that this node announces on its own initiative, rather than in reply to a vote.
    fn ends_to_tell(&self, members: &Members) -> Vec<Incarnation> {
        let mut ended = self.ended.incarnations();
        // Leave out the ends of voters that have returned since. With configured voters, a new peer would hear only of
        // the end, and stop waiting for that voter. With a log, it also hears of the return.
        if self.voter_set.is_none() && !planted!(self.mutant, OutdatedEndsTold) {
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
        } else if let Some(voter_set) = event.get::<VoterSet>().filter(|_| self.config.voters_from_log) {
            self.install_voter_set(voter_set, members);
        }
    }

    fn restart_fault_timers(&mut self, now: Time) {
        self.peer_faults.restart_fault_timers(now);
        self.unmet_faults.restart_fault_timers(now);
        self.alone_since = self.alone_since.map(|_| now);
    }

    fn tick(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let now = cx.now();
        let every = self.config.exclude_after / TICKS;
        if self.due.is_some_and(|due| now.since(due) > 2 * every) {
            self.restart_fault_timers(now); // this node was paused
        }
        self.due = Some(now + every);
        cx.set_timer(MembershipTimer, every);
        if !self.update_votes(cx) && (!self.own_votes.is_empty() || self.withdrawing > 0) {
            self.withdrawing = self.withdrawing.saturating_sub(1);
            self.send_votes(cx);
        }
        let configured = self.start_info.as_ref().is_some_and(|start_info| start_info.voter);
        if self.is_voter() || self.voter_set.is_some() {
            self.end_observers(cx);
        }
        // Only observers have a sync source. A node that is configured as a voter but does not vote is no observer: it
        // waits for its first voter set, or has lost its vote.
        if !self.is_voter() && !configured {
            return self.check_sync_source(now, cx.members());
        }
        Ok(())
    }

    /// Returns the peers with this role whose fault has lasted for `exclude_after`.
    fn overdue_peers(&self, role: PeerRole, now: Time, members: &Members) -> impl Iterator<Item = Incarnation> {
        self.peer_faults
            .lasting(self.config.exclude_after, now)
            .filter(move |incarnation| self.has_role(*incarnation, role, members))
    }

    /// Sends this node's votes if they have changed. Returns whether they have changed.
    fn update_votes(&mut self, cx: &mut Context<'_, Self>) -> bool {
        let members = cx.members();
        if !self.is_voter() {
            return false;
        }
        let mut accused: BTreeSet<Incarnation> = self.overdue_peers(PeerRole::Voter, cx.now(), members).collect();
        // An incarnation that has died before it met this one is no peer, but its exclusion may need this vote.
        accused.extend(self.unmet_faults.lasting(self.config.exclude_after, cx.now()).filter(|it| {
            is_unmet(*it, members) && self.voter_set.as_ref().is_none_or(|voter_set| voter_set.seat(it.node).is_some())
        }));
        if accused == self.own_votes {
            return false;
        }
        for incarnation in accused.symmetric_difference(&self.own_votes) {
            let verb = if accused.contains(incarnation) { "votes to exclude" } else { "withdraws its vote to exclude" };
            log::info!(target: "nodewright::membership", "{verb} {} ({incarnation})", self.name(incarnation.node, members));
        }
        accused
            .difference(&self.own_votes)
            .filter(|it| is_unmet(**it, members))
            .for_each(|it| cx.publish(NeverMet(*it)));
        self.own_votes = accused;
        self.version += 1;
        self.withdrawing = if self.own_votes.is_empty() { TICKS } else { 0 };
        self.send_votes(cx);
        true
    }

    fn send_votes(&mut self, cx: &mut Context<'_, Self>) {
        let members = cx.members();
        self.exclusion_votes.record_vote(cx.me(), self.version, self.own_votes.clone(), cx.now());
        let claims = MembershipMessage::VotesToExclude {
            version: self.version,
            incarnations: self.own_votes.iter().copied().collect(),
        };
        for voter in self.linked_voters(members) {
            cx.send(To::Incarnation(voter.incarnation), Lane::Probe, &claims);
        }
    }

    /// Returns the incarnations whose exclusion is confirmed now. `outvoted` have a majority of votes against them.
    fn confirm(&mut self, outvoted: Vec<Incarnation>, cx: &Context<'_, Self>) -> Vec<Incarnation> {
        self.claims.retain_abandoned(|target| !self.ended.covers(target));
        if outvoted.is_empty() && !self.claims.has_work() {
            return Vec::new();
        }
        let (me, members) = (cx.me(), cx.members());
        // Do not claim a target that has restarted, because a restart must not be reported as an end (see
        // `peer_ended`). The exclusion of this node itself is left to the other voters.
        let open = |target: &Incarnation| {
            let restarted = members.get(target.node).is_some_and(|peer| peer.incarnation > *target);
            self.is_voter() && target.node != me.node && !restarted && !self.ended.covers(*target)
        };
        let wanted = outvoted.into_iter().chain(self.claims.abandoned()).filter(open).collect();
        let peers = self.linked_voters(members).filter(|peer| !self.ended.covers(peer.incarnation));
        let voters = Electorate {
            me,
            joined: self.may_witness(),
            majority: self.majority(),
            peers: peers.map(|peer| (peer.incarnation, peer.suspected)).collect(),
            ended: &self.ended,
        };
        self.claims.claim(wanted, &voters);
        self.claims.confirmed(&voters)
    }

    /// Excludes the incarnations that a majority has voted against, as far as a majority of the voters remains.
    fn decide(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let majority = match (planted!(self.mutant, OneOpinionEnds), self.is_voter()) {
            (true, _) => 1,
            (_, true) => self.majority(),
            // Other nodes may not know the number of voters, so they rely on the voters' reports.
            (_, false) => usize::MAX,
        };
        let outvoted = self.exclusion_votes.excluded_by_majority(majority, cx.now(), self.config.exclude_after);
        for incarnation in if self.skips_claims() { outvoted } else { self.confirm(outvoted, cx) } {
            self.end(incarnation, "a majority of the voters voted to exclude it", cx)?;
        }
        for peer in cx.members().possible_voters() {
            self.report(peer, false, cx);
        }
        Ok(())
    }

    /// Sends the ended set and the claims to `peer`, if the claims have changed. Returns whether it has sent them.
    fn report(&mut self, peer: Incarnation, greeting: bool, cx: &mut Context<'_, Self>) -> bool {
        let Some(report) = self.claims.report(peer, self.may_witness(), greeting) else { return false };
        let mut body = Vec::new();
        put_head(&mut body, &report);
        let ended = MembershipMessage::Ended(self.ends_to_tell(cx.members()));
        cx.send_with(To::Incarnation(peer), Lane::Control, &ended, &body);
        true
    }

    /// Reads the body of an `Ended` message. An empty body changes nothing.
    fn report_arrived(&mut self, from: Incarnation, body: &[u8]) {
        if body.is_empty() || self.skips_claims() {
            return;
        }
        // A peer with another voter set may name more nodes than this node's set has.
        let limit = 2 * self.configured() + 1;
        match take_head::<ClaimReport>(body) {
            Some((report, _)) if report.at_risk.len().max(report.claim.targets.len()) <= limit => {
                self.claims.receive(from, report);
            }
            _ => self.junk += 1,
        }
    }

    /// Returns whether this node may confirm claims. A voter that has not joined may not, because it still counts as
    /// failed.
    fn may_witness(&self) -> bool {
        self.is_voter() && (self.joining.is_empty() || planted!(self.mutant, UnjoinedWitness))
    }

    fn skips_claims(&self) -> bool {
        planted!(matches!(self.mutant, Some(Mutant::OneOpinionEnds | Mutant::VotesEndAtOnce)))
    }

    /// Excludes overdue observers and joining nodes locally, without asking the voters. This is safe, because no
    /// majority counts on them.
    fn end_observers(&self, cx: &mut Context<'_, Self>) {
        let members = cx.members();
        let now = cx.now();
        for observer in self.overdue_peers(PeerRole::Observer, now, members).chain(self.overdue_peers(
            PeerRole::Joiner,
            now,
            members,
        )) {
            log::info!(target: "nodewright::membership", "excludes {} ({observer}), which has no vote and does not answer", self.name(observer.node, members));
            cx.exclude(observer);
        }
    }

    /// Restarts an observer whose sync sources have all been unavailable for `exclude_after`.
    fn check_sync_source(&mut self, now: Time, members: &Members) -> Result<(), Fault> {
        if self.linked_voters(members).next().is_none() {
            let alone_since = *self.alone_since.get_or_insert(now);
            if !self.had_sync_source || now.since(alone_since) < self.config.exclude_after {
                return Ok(());
            }
        } else {
            self.alone_since = None;
            if self.overdue_peers(PeerRole::Voter, now, members).count() < self.linked_voters(members).count() {
                return Ok(());
            }
        }
        Err(Fault::Excluded("no sync source answers this observer any more: it joins again".to_owned()))
    }

    fn describe(&self, into: &mut Inspection) {
        let members = &into.members();
        if self.start_info.is_none() {
            return;
        }
        let linked = self.linked_voters(members).count() + usize::from(self.is_voter());
        into.row("connected voters", format!("{linked} of {}, majority {}", self.configured(), self.majority()));
        into.row("exclude after", format!("{:?}", self.config.exclude_after));
        for (incarnation, what) in self.peer_faults.describe().chain(self.unmet_faults.describe()) {
            into.row(format!("{} {incarnation}", self.name(incarnation.node, members)), what);
        }
        for accused in self.exclusion_votes.accused() {
            into.row(format!("accused {accused}"), self.describe_votes(accused, members));
        }
        for incarnation in self.claims.at_risk().incarnations() {
            into.row(format!("claimed {incarnation}"), "its exclusion waits for a majority that would remain");
        }
        if !self.joining.is_empty() {
            into.row("confirms exclusions", "no: this node has not joined yet");
        }
        for incarnation in self.ended.incarnations() {
            into.row(format!("ended of {}", self.name(incarnation.node, members)), incarnation);
        }
        if self.junk > 0 {
            into.row("claims dropped", self.junk);
        }
    }

    /// Describes the end of a message's origin, or the votes to exclude the origin.
    fn describe_origin(&self, origin: Incarnation, members: &Members) -> Option<String> {
        if self.ended.covers(origin) {
            return Some(format!("its origin {origin} has ended"));
        }
        let accused = self.exclusion_votes.accused().contains(&origin);
        accused.then(|| {
            format!("the exclusion of its origin {origin} is requested {}", self.describe_votes(origin, members))
        })
    }

    /// Lists the voters that vote to exclude `accused`.
    fn describe_votes(&self, accused: Incarnation, members: &Members) -> String {
        let now = self.due.map_or(Time::ZERO, |due| due - self.config.exclude_after / TICKS);
        let accusers = self.exclusion_votes.accusers(accused, now, self.config.exclude_after);
        let names: Vec<&str> = accusers.map(|node| self.name(node, members)).collect();
        let needed = self.majority();
        format!("by {} of {needed} needed: {}", names.len(), names.join(", "))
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
                // Handle the ended set before the report. The report may withdraw a claim that has succeeded, and the
                // claim's targets must be known as ended by then.
                self.message(from, head, cx)?;
                // A report is sent only once. So keep it even from a node that may have a vote of which this node has
                // not learned yet.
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
            .map(|start_info| view(start_info, self.voter_set.as_ref(), cx.members(), self.ended_count));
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
