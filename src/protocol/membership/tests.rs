use super::message::ClaimReport;
use super::*;
use crate::base::codec::{put_head, take_head};
use crate::base::error::Fault;
use crate::base::id::{Incarnation, NodeId};
use crate::component::{EndReason, ErasedInput, Lane, PeerChange, PeerRole, To};
use crate::protocol::failure_detector::{SelfPaused, Suspicion};
use crate::protocol::test_driver::{Did, TestDriver};
use std::time::Duration;

const LONG: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_millis(7500);

fn incarnation(node: u64, incarnation_number: u64) -> Incarnation {
    Incarnation::new(NodeId(node), incarnation_number)
}

/// Node 1 of `voters`, connected to the first incarnation of every other node.
fn linked(voters: usize) -> TestDriver<Membership> {
    let mut driven = TestDriver::start(Membership::new(Config::new(LONG)), incarnation(1, 1), voters, true);
    for node in 2..=voters as u64 {
        driven.joined(incarnation(node, 1), PeerRole::Voter, &format!("node {node}"));
    }
    driven
}

fn suspect(driven: &mut TestDriver<Membership>, incarnation: Incarnation, suspected: bool) -> Did {
    driven.event(Suspicion { incarnation, name: "someone".into(), suspected })
}

fn accuses(driven: &mut TestDriver<Membership>, from: Incarnation, version: u64, incarnations: &[Incarnation]) -> Did {
    driven.message(from, &MembershipMessage::VotesToExclude { version, incarnations: incarnations.to_vec() }, b"")
}

/// Returns the messages sent on this lane, with their receivers.
fn said(did: &Did, on: Lane) -> Vec<(Incarnation, MembershipMessage)> {
    let sent = did.sent::<MembershipMessage>().into_iter().filter(|(_, lane, ..)| *lane == on);
    let to = |to| {
        if let To::Incarnation(incarnation) = to { incarnation } else { panic!("{to:?} queues for nodes never seen") }
    };
    sent.map(|(target, _, claims, _)| (to(target), claims)).collect()
}

impl Did {
    fn reports(&self) -> Vec<(To, ClaimReport)> {
        let sent = self.sent::<MembershipMessage>().into_iter();
        sent.filter_map(|(to, _, _, body)| Some((to, take_head(&body)?.0))).collect()
    }

    /// Returns the incarnations whose exclusion has begun or is complete.
    fn claimed_or_ended(&self) -> Vec<Incarnation> {
        let claimed = self.reports().into_iter().flat_map(|(_, report)| report.claim.targets);
        claimed.chain(self.ended()).collect::<std::collections::BTreeSet<_>>().into_iter().collect()
    }
}

fn reports(driven: &mut TestDriver<Membership>, from: Incarnation, report: &ClaimReport) -> Did {
    let mut body = Vec::new();
    put_head(&mut body, report);
    driven.message(from, &MembershipMessage::Ended(Vec::new()), &body)
}

/// Lets `witness` answer the claim that `asked` has sent.
fn answers(driven: &mut TestDriver<Membership>, witness: Incarnation, asked: &Did) -> Did {
    let claim = asked.reports().pop().expect("a claim").1.claim;
    reports(driven, witness, &ClaimReport { answers: Some(claim.round), at_risk: claim.targets, ..<_>::default() })
}

#[test]
fn a_long_suspicion_accuses_and_a_majority_of_accusers_ends() {
    let mut driven = linked(3);
    suspect(&mut driven, incarnation(3, 1), true);
    let did = driven.run_for(LONG - TICK);
    assert!(said(&did, Lane::Probe).is_empty(), "accused too soon");
    let did = driven.run_for(TICK);
    let claim = MembershipMessage::VotesToExclude { version: 1, incarnations: vec![incarnation(3, 1)] };
    assert_eq!(said(&did, Lane::Probe), [(incarnation(2, 1), claim.clone()), (incarnation(3, 1), claim)]);
    assert!(did.claimed_or_ended().is_empty(), "one opinion ends nobody");
    let mut did = accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]);
    for _ in 0..2 {
        assert!(did.ended().is_empty(), "not confirmed yet");
        did = answers(&mut driven, incarnation(2, 1), &did);
    }
    assert_eq!(did.ended(), [incarnation(3, 1)]);
    let fact = MembershipMessage::Ended(vec![incarnation(3, 1)]);
    assert_eq!(said(&did, Lane::Control)[..2], [(incarnation(2, 1), fact.clone()), (incarnation(3, 1), fact)]);
    assert!(
        accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]).claimed_or_ended().is_empty(),
        "ended once"
    );
}

#[test]
fn a_minority_never_ends_anybody() {
    // Two of five see the other three vanish, for ever.
    let mut driven = linked(5);
    for node in 3..=5 {
        suspect(&mut driven, incarnation(node, 1), true);
    }
    for _ in 0..200 {
        let did = driven.run_for(TICK);
        assert!(did.claimed_or_ended().is_empty());
        let did =
            accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1), incarnation(4, 1), incarnation(5, 1)]);
        assert!(did.claimed_or_ended().is_empty());
    }
    assert_eq!(driven.row("accused n3.1"), Some("by 2 of 3 needed: me, node 2".to_owned()));
}

#[test]
fn of_two_voters_neither_can_end_the_other() {
    let mut driven = linked(2);
    suspect(&mut driven, incarnation(2, 1), true);
    driven.run_for(LONG);
    for version in 1..50 {
        let did = accuses(&mut driven, incarnation(2, 1), version, &[incarnation(1, 1), incarnation(2, 1)]);
        assert!(did.claimed_or_ended().is_empty(), "nobody counts against itself");
        assert!(driven.run_for(TICK).claimed_or_ended().is_empty());
    }
}

#[test]
fn a_withdrawn_accusation_counts_no_more_on_either_side() {
    let mut driven = linked(3);
    suspect(&mut driven, incarnation(3, 1), true);
    driven.run_for(LONG);
    let did = suspect(&mut driven, incarnation(3, 1), false);
    let withdrawal = MembershipMessage::VotesToExclude { version: 2, incarnations: vec![] };
    assert_eq!(said(&did, Lane::Probe)[0], (incarnation(2, 1), withdrawal.clone()), "at once");
    assert!(accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]).claimed_or_ended().is_empty());
    // The withdrawal may be lost: it is repeated, and then silence is enough.
    let repeated = said(&driven.run_for(LONG * 2), Lane::Probe);
    assert_eq!(repeated.iter().filter(|(to, claims)| *to == incarnation(2, 1) && *claims == withdrawal).count(), 4);

    accuses(&mut driven, incarnation(2, 1), 2, &[]);
    suspect(&mut driven, incarnation(3, 1), true);
    assert!(driven.run_for(LONG).claimed_or_ended().is_empty(), "theirs was withdrawn");
    accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]);
    assert!(driven.run_for(TICK).claimed_or_ended().is_empty(), "an overtaken claim");
}

/// Node 2 votes against node 3. Then node 1 is cut off from both nodes.
/// The old vote and the new vote of node 1 must not add up.
#[test]
fn an_accusation_from_before_a_cut_does_not_help_a_minority() {
    let mut driven = linked(3);
    accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]);
    suspect(&mut driven, incarnation(2, 1), true);
    suspect(&mut driven, incarnation(3, 1), true);
    for _ in 0..100 {
        assert!(driven.run_for(TICK).claimed_or_ended().is_empty());
    }
    assert!(suspect(&mut driven, incarnation(2, 1), false).claimed_or_ended().is_empty());
    assert_eq!(
        accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]).claimed_or_ended(),
        [incarnation(3, 1)],
        "repeated, it counts"
    );
}

#[test]
fn an_accusers_new_incarnation_voids_what_its_earlier_one_said() {
    let mut driven = linked(3);
    accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]);
    suspect(&mut driven, incarnation(3, 1), true);
    driven.run_for(LONG - Duration::from_secs(1));
    accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]);
    driven.ended(incarnation(2, 1), EndReason::Restarted);
    driven.joined(incarnation(2, 2), PeerRole::Voter, "node 2");
    assert!(driven.run_for(TICK).claimed_or_ended().is_empty());
    assert!(
        accuses(&mut driven, incarnation(2, 1), 2, &[incarnation(3, 1)]).claimed_or_ended().is_empty(),
        "sent by an incarnation that has ended"
    );
    assert_eq!(
        accuses(&mut driven, incarnation(2, 2), 1, &[incarnation(3, 1)]).claimed_or_ended(),
        [incarnation(3, 1)]
    );
}

#[test]
fn new_peers_are_told_of_an_end_until_its_node_comes_back_as_a_new_incarnation() {
    let mut driven = linked(3);
    driven.message(incarnation(2, 1), &MembershipMessage::Ended(vec![incarnation(3, 1)]), b"");
    let over = driven.ended(incarnation(3, 1), EndReason::Excluded);
    let event = PeerEnded { incarnation: incarnation(3, 1), name: "node 3".into(), why: EndReason::Excluded };
    assert_eq!(over.events::<PeerEnded>(), [event]);
    let early = driven.joined(incarnation(8, 1), PeerRole::Observer, "node 8");
    assert_eq!(said(&early, Lane::Control), [(incarnation(8, 1), MembershipMessage::Ended(vec![incarnation(3, 1)]))]);
    let back = driven.joined(incarnation(3, 2), PeerRole::Voter, "node 3");
    assert_eq!(said(&back, Lane::Control), []);
    let view = back.events::<View>().pop().expect("a new view");
    assert_eq!(
        view.voters.iter().map(|member| member.incarnation).collect::<Vec<_>>(),
        [incarnation(1, 1), incarnation(2, 1), incarnation(3, 2)]
    );
    assert_eq!((view.configured, view.ended), (3, 1));
    // The new incarnation has a vote, and can be excluded again.
    suspect(&mut driven, incarnation(2, 1), true);
    driven.run_for(LONG);
    assert_eq!(
        accuses(&mut driven, incarnation(3, 2), 1, &[incarnation(2, 1)]).claimed_or_ended(),
        [incarnation(2, 1)]
    );
}

#[test]
fn what_others_ended_is_ended_here_whatever_this_node_thinks_of_it() {
    let mut driven = linked(4);
    // The reported incarnation is newer than the connected incarnation, so both have ended.
    let did = driven.message(incarnation(2, 1), &MembershipMessage::Ended(vec![incarnation(3, 4)]), b"");
    assert_eq!(did.ended(), [incarnation(3, 4), incarnation(3, 1)]);
    assert_eq!(said(&did, Lane::Control).len(), 3, "passed on, once");
    let did = driven.message(incarnation(4, 1), &MembershipMessage::Ended(vec![incarnation(3, 4)]), b"");
    assert!(did.0.is_empty());
}

#[test]
fn a_node_that_learns_that_its_incarnation_is_ended_stops() {
    let mut driven = linked(3);
    let earlier = driven.message(incarnation(2, 1), &MembershipMessage::Ended(vec![incarnation(1, 0)]), b"");
    assert!(earlier.ended().is_empty(), "an earlier incarnation of this node is no reason to stop");
    let told = driven.try_message(incarnation(2, 1), &MembershipMessage::Ended(vec![incarnation(1, 1)]), b"");
    assert!(matches!(told.err(), Some(Fault::Excluded(_))));

    let mut driven = linked(4);
    accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(1, 1)]);
    accuses(&mut driven, incarnation(3, 1), 1, &[incarnation(1, 1)]);
    let third = MembershipMessage::VotesToExclude { version: 1, incarnations: vec![incarnation(1, 1)] };
    let outvoted = driven.message(incarnation(4, 1), &third, b"");
    assert!(outvoted.claimed_or_ended().is_empty(), "the others decide whether a majority remains without this node");
}

#[test]
fn holding_back_for_long_accuses_too() {
    let mut driven = linked(3);
    driven.event(AckStalled { incarnation: incarnation(3, 1), holding: true });
    driven.run_for(LONG);
    assert_eq!(
        accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]).claimed_or_ended(),
        [incarnation(3, 1)]
    );
}

#[test]
fn a_pause_of_this_node_is_nobodys_fault() {
    // The detector reports the pause, or the node notices its own late tick.
    for told in [true, false] {
        let mut driven = linked(3);
        accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]);
        suspect(&mut driven, incarnation(3, 1), true);
        driven.pause(LONG * 3);
        if told {
            driven.event(SelfPaused { late: LONG * 3 });
        }
        let did = driven.run_for(TICK);
        assert!(said(&did, Lane::Probe).is_empty(), "accused over its own pause");
        assert!(accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]).claimed_or_ended().is_empty());
    }
}

#[test]
fn who_leaves_is_over_and_that_is_told_to_those_who_accuse_it() {
    let mut driven = linked(4);
    let did = driven.ended(incarnation(4, 1), EndReason::Left);
    assert!(said(&did, Lane::Control).is_empty(), "its last messages may still be on their way to others");
    let did = accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(4, 1)]);
    assert_eq!(said(&did, Lane::Control), [(incarnation(2, 1), MembershipMessage::Ended(vec![incarnation(4, 1)]))]);
}

#[test]
fn a_succeeded_incarnation_is_no_decision_and_told_to_nobody() {
    // A restart must not be reported as an end. A node that has not met the new incarnation would
    // stop waiting for this voter, and release messages that the new incarnation still needs.
    let mut driven = linked(3);
    let did = driven.ended(incarnation(3, 1), EndReason::Restarted);
    assert!(said(&did, Lane::Control).is_empty());
    assert!(did.ended().is_empty(), "the driver ended it already");
    let did = accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]);
    assert!(said(&did, Lane::Control).is_empty(), "the voter will meet the new incarnation");
}

#[test]
fn observers_and_strangers_have_no_say() {
    let mut driven = linked(3);
    driven.joined(incarnation(8, 1), PeerRole::Observer, "ear");
    driven.joined(Incarnation::new(NodeId::client(9), 1), PeerRole::Client, "client");
    for stranger in [incarnation(8, 1), Incarnation::new(NodeId::client(9), 1), incarnation(77, 1), incarnation(2, 9)] {
        assert!(
            driven
                .message(stranger, &MembershipMessage::Ended(vec![incarnation(3, 1)]), b"")
                .claimed_or_ended()
                .is_empty()
        );
        accuses(&mut driven, stranger, 1, &[incarnation(3, 1)]);
    }
    suspect(&mut driven, incarnation(3, 1), true);
    assert!(driven.run_for(LONG).claimed_or_ended().is_empty());
    // Nor can a voter make this node remember more nodes than there are voters.
    let many: Vec<Incarnation> = (100..200).map(|node| incarnation(node, 1)).collect();
    assert!(driven.message(incarnation(2, 1), &MembershipMessage::Ended(many), b"").claimed_or_ended().len() <= 3);
}

#[test]
fn an_observer_is_ended_by_its_sync_source_alone_and_nobody_is_told() {
    let mut driven = linked(3);
    driven.joined(incarnation(8, 1), PeerRole::Observer, "ear");
    suspect(&mut driven, incarnation(8, 1), true);
    let did = driven.run_for(LONG);
    assert_eq!(did.ended(), [incarnation(8, 1)]);
    assert!(did.sent::<MembershipMessage>().is_empty());
    let did = driven.ended(incarnation(8, 1), EndReason::Excluded);
    assert!(did.sent::<MembershipMessage>().is_empty());
    assert!(did.events::<View>().pop().expect("a new view").observers.is_empty());
}

fn observer() -> TestDriver<Membership> {
    TestDriver::start(Membership::new(Config::new(LONG)), incarnation(8, 1), 3, false)
}

#[test]
fn an_observer_accuses_nobody_and_joins_anew_when_its_sync_source_is_gone() {
    let mut driven = observer();
    driven.run_for(LONG * 10); // the observer waits for its first sync source
    driven.joined(incarnation(2, 1), PeerRole::Voter, "sync source");
    suspect(&mut driven, incarnation(2, 1), true);
    let gone = driven.try_run_for(LONG * 2);
    assert!(matches!(gone.err(), Some(Fault::Excluded(_))));

    let mut driven = observer();
    driven.joined(incarnation(2, 1), PeerRole::Voter, "sync source");
    driven.ended(incarnation(2, 1), EndReason::Left);
    let did = driven.run_for(LONG / 2);
    assert!(did.sent::<MembershipMessage>().is_empty() && did.ended().is_empty());
    assert!(matches!(driven.try_run_for(LONG).err(), Some(Fault::Excluded(_))));
}

#[test]
fn an_observer_with_another_sync_source_stays() {
    let mut driven = observer();
    driven.joined(incarnation(2, 1), PeerRole::Voter, "sync source");
    driven.joined(incarnation(3, 1), PeerRole::Voter, "another");
    suspect(&mut driven, incarnation(2, 1), true);
    driven.run_for(LONG * 3);
    driven.ended(incarnation(3, 1), EndReason::Restarted);
    driven.joined(incarnation(3, 2), PeerRole::Voter, "another");
    driven.run_for(LONG * 3);
}

#[test]
fn junk_from_a_voter_changes_nothing() {
    let mut driven = linked(3);
    for junk in [&[][..], &[9, 9, 9], &[0, 1, 0xff, 0xff, 0xff, 0xff, 0x0f]] {
        let mut block = vec![junk.len() as u8];
        block.extend_from_slice(junk);
        let did = driven.give(ErasedInput::Messages { from: incarnation(2, 1), block: block.into() });
        assert_eq!((did.0.len(), did.events::<crate::component::Undecodable>().len()), (1, 1), "it is only reported");
    }
    let unknown = PeerChange::Ended { incarnation: incarnation(55, 1), why: EndReason::Left };
    assert!(driven.give(ErasedInput::Peer(unknown)).0.is_empty());
}

fn listed(version: u64, previous: u64, nodes: &[u64]) -> VoterSet {
    let seats = nodes.iter().map(|node| VoterEntry { node: NodeId(*node), since: version }).collect();
    VoterSet { version, previous, seats }
}

#[test]
fn where_a_log_names_the_voters_a_majority_is_one_of_its_list() {
    let config = Config { voters_from_log: true, ..Config::new(LONG) };
    let mut driven = TestDriver::start(Membership::new(config), incarnation(1, 1), 3, true);
    for (node, role) in [(2, PeerRole::Voter), (3, PeerRole::Voter), (4, PeerRole::Joiner), (5, PeerRole::Joiner)] {
        driven.joined(incarnation(node, 1), role, &format!("node {node}"));
    }
    suspect(&mut driven, incarnation(5, 1), true);
    driven.event(listed(1, 0, &[1, 2, 3]));
    let did = driven.run_for(LONG);
    assert!(said(&did, Lane::Probe).is_empty(), "it is none of the voters");
    assert_eq!(did.claimed_or_ended(), [incarnation(5, 1)], "and ended by each for itself");
    driven.joined(incarnation(5, 2), PeerRole::Joiner, "node 5");
    driven.event(listed(9, 1, &[1, 2, 3, 4, 5]));
    suspect(&mut driven, incarnation(5, 2), true);
    assert!(!said(&driven.run_for(LONG), Lane::Probe).is_empty(), "now it is accused");
    let did = accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(5, 2)]);
    assert!(did.claimed_or_ended().is_empty(), "two of five");
    assert_eq!(
        accuses(&mut driven, incarnation(4, 1), 1, &[incarnation(5, 2)]).claimed_or_ended(),
        [incarnation(5, 2)],
        "three of five"
    );
    driven.event(listed(12, 9, &[1, 2, 3]));
    assert!(
        accuses(&mut driven, incarnation(4, 1), 2, &[incarnation(3, 1)]).claimed_or_ended().is_empty(),
        "whoever was removed has no say"
    );
}

#[test]
fn before_the_log_has_named_the_voters_nobody_has_a_say() {
    let config = Config { voters_from_log: true, ..Config::new(LONG) };
    let mut driven = TestDriver::start(Membership::new(config), incarnation(1, 1), 3, true);
    driven.joined(incarnation(2, 1), PeerRole::Voter, "node 2");
    driven.joined(incarnation(3, 1), PeerRole::Voter, "node 3");
    suspect(&mut driven, incarnation(3, 1), true);
    assert!(said(&driven.run_for(LONG), Lane::Probe).is_empty());
    assert!(accuses(&mut driven, incarnation(2, 1), 1, &[incarnation(3, 1)]).claimed_or_ended().is_empty());
}

#[test]
fn a_node_that_has_not_joined_confirms_nothing() {
    let mut driven = linked(3);
    let joining = |name, waiting| Joining { delivery: crate::base::id::Kind::of(name), waiting };
    driven.event(joining("uniform", true));
    driven.event(joining("uniform.fifo", true));
    let claim = message::Claim { round: 7, confirming: false, targets: vec![incarnation(3, 1)] };
    let answer = |did: Did| did.reports().into_iter().find_map(|(_, report)| report.answers);
    assert_eq!(answer(reports(&mut driven, incarnation(2, 1), &ClaimReport { claim, ..<_>::default() })), None);
    assert_eq!(answer(driven.event(joining("uniform", false))), None);
    assert_eq!(answer(driven.event(joining("uniform.fifo", false))), Some(7));

    // A restarted voter is greeted with the open claim.
    driven.ended(incarnation(3, 1), EndReason::Restarted);
    let (_, greeting) = driven.joined(incarnation(3, 2), PeerRole::Voter, "node 3").reports().remove(0);
    assert_eq!((greeting.greeting, greeting.at_risk), (true, vec![incarnation(3, 1)]));
}

#[test]
fn a_malformed_or_oversized_report_is_dropped() {
    let mut driven = linked(3);
    let at_risk = (0..100).map(|node| incarnation(node, 1)).collect();
    assert!(
        reports(&mut driven, incarnation(2, 1), &ClaimReport { greeting: true, at_risk, ..<_>::default() })
            .0
            .is_empty()
    );
    assert!(driven.message(incarnation(2, 1), &MembershipMessage::Ended(Vec::new()), &[9, 9]).0.is_empty());
    assert_eq!(driven.row("claims dropped"), Some("2".to_owned()));
}
