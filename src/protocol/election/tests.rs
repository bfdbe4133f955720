//! Tests of the textbook mode on a single, manually driven node.

use super::*;
use crate::base::id::{Incarnation, NodeId};
use crate::component::{ComponentEffect, EndReason, ErasedInput, LoadSample, PeerRole, To};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::test_driver::{Did, TestDriver};
use std::io;
use std::time::Duration;

fn incarnation(node: u64) -> Incarnation {
    Incarnation::new(NodeId(node), 1)
}

fn of(number: u64, leader: u64) -> Epoch {
    Epoch { number, leader: NodeId(leader) }
}

/// The event of this epoch at node 2.
fn elected(epoch: Epoch) -> LeaderElected {
    let name = if epoch.leader == NodeId(2) { "me" } else { "other" };
    LeaderElected { epoch, leader: incarnation(epoch.leader.0), name: name.into() }
}

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Node 2 of three, connected to nodes 1 and 3, with an empty disk.
fn node(config: Config) -> TestDriver<Election> {
    let mut driven = TestDriver::start(Election::new(config), incarnation(2), 3, true);
    disk(&mut driven, Err(io::ErrorKind::NotFound.into()));
    for other in [1, 3] {
        driven.joined(incarnation(other), PeerRole::Voter, "other");
    }
    driven
}

/// The disk answers the first read.
fn disk(driven: &mut TestDriver<Election>, result: io::Result<crate::component::DiskDone>) -> Did {
    driven.give(ErasedInput::Disk { token: crate::component::Token(0), result })
}

/// Completes the disk operation that `did` contains.
fn written(driven: &mut TestDriver<Election>, did: &Did) -> Did {
    let token = did.0.iter().find_map(|effect| match effect {
        ComponentEffect::Disk(token, _) => Some(*token),
        _ => None,
    });
    driven.give(ErasedInput::Disk {
        token: token.expect("something is written"),
        result: Ok(crate::component::DiskDone::Ok),
    })
}

fn suspect(driven: &mut TestDriver<Election>, node: u64, suspected: bool) -> Did {
    driven.event(Suspicion { incarnation: incarnation(node), name: "other".into(), suspected })
}

fn messages(did: &Did) -> Vec<(To, Message)> {
    did.sent::<Message>().into_iter().map(|(to, _, message, _)| (to, message)).collect()
}

fn coordinator(epoch: Epoch) -> Message {
    Message::Coordinator { epoch, score: None }
}

fn seeks(number: u64, id: u64, bucket: Option<u8>) -> Message {
    Message::Election { number, rank: Rank { bucket, id: NodeId(id) }, challenge: false }
}

#[test]
fn the_highest_is_asked_and_when_it_is_silent_the_next_one_leads() {
    let mut driven = node(Config::default());
    let did = driven.run_for(millis(1300));
    assert_eq!(
        messages(&did),
        [(To::Incarnation(incarnation(3)), seeks(1, 2, None))],
        "only those that are better are asked"
    );
    let did = driven.run_for(millis(500));
    assert!(did.events::<LeaderElected>().is_empty(), "not before its epoch is on the disk");
    let did = written(&mut driven, &did);
    assert_eq!(did.events::<LeaderElected>(), [elected(of(1, 2))]);
    let all = [1, 3].map(|other| (To::Incarnation(incarnation(other)), coordinator(of(1, 2))));
    assert_eq!(messages(&did), all);
}

#[test]
fn a_better_one_that_answers_and_then_dies_is_not_waited_for_for_ever() {
    let mut driven = node(Config::default());
    driven.run_for(millis(1300));
    driven.message(incarnation(3), &Message::Answer { number: 1 }, &[]);
    driven.ended(incarnation(3), EndReason::Excluded);
    let did = driven.run_for(millis(3000));
    let did = written(&mut driven, &did);
    assert_eq!(did.events::<LeaderElected>(), [elected(of(2, 2))]);
}

#[test]
fn false_suspicions_do_not_delay_the_next_election() {
    let mut driven = node(Config::default());
    let did = driven.message(incarnation(3), &coordinator(of(1, 3)), &[]);
    written(&mut driven, &did);
    for round in 0..20 {
        suspect(&mut driven, 3, true);
        let sent = messages(&driven.run_for(Config::default().start_delay));
        let [(_, Message::Election { number, .. })] = sent[..] else { panic!("round {round}: {sent:?}") };
        driven.message(incarnation(3), &Message::Answer { number }, &[]);
        suspect(&mut driven, 3, false);
        driven.run_for(millis(3000));
    }
}

#[test]
fn a_worse_one_that_seeks_is_answered_and_displaced() {
    let mut driven = node(Config::default());
    let did = driven.message(incarnation(1), &seeks(4, 1, None), &[]);
    assert_eq!(messages(&did)[0], (To::Incarnation(incarnation(1)), Message::Answer { number: 4 }));
    assert_eq!(messages(&did)[1], (To::Incarnation(incarnation(3)), seeks(4, 2, None)));
}

#[test]
fn lower_epochs_are_refused_and_higher_ones_followed_once_they_are_written() {
    let mut driven = node(Config::default());
    let did = driven.message(incarnation(3), &coordinator(of(5, 3)), &[]);
    assert!(did.events::<LeaderElected>().is_empty());
    let did = written(&mut driven, &did);
    assert_eq!(did.events::<LeaderElected>(), [elected(of(5, 3))]);
    for refused in [coordinator(of(4, 1)), coordinator(of(5, 1)), coordinator(of(9, 3)), coordinator(of(1 << 60, 1))] {
        let did = driven.message(incarnation(1), &refused, &[]);
        assert!(did.0.is_empty(), "{refused:?} does nothing");
    }
    assert!(driven.row("elections begun").is_some_and(|row| row.contains("refused 2, junk 2")));
    let did = driven.message(incarnation(1), &coordinator(of(6, 1)), &[]);
    assert_eq!(written(&mut driven, &did).events::<LeaderElected>(), [elected(of(6, 1))]);
}

#[test]
fn a_leader_of_which_somebody_followed_a_higher_epoch_begins_one_above_it() {
    let mut driven = node(Config::default());
    driven.ended(incarnation(3), EndReason::Left);
    let did = driven.run_for(millis(1300));
    written(&mut driven, &did);
    assert!(driven.message(incarnation(1), &Message::Outdated { epoch: of(1, 1) }, &[]).0.is_empty(), "it is lower");
    let did = driven.message(incarnation(1), &Message::Outdated { epoch: of(7, 3) }, &[]);
    let did = written(&mut driven, &did);
    assert_eq!(did.events::<LeaderElected>(), [elected(of(8, 2))]);
}

#[test]
fn an_epoch_that_cannot_be_written_is_not_led_in_and_not_used_again() {
    let mut driven = node(Config::default());
    driven.ended(incarnation(3), EndReason::Left);
    let did = driven.run_for(millis(1300));
    let token =
        did.0.iter().find_map(|effect| if let ComponentEffect::Disk(token, _) = effect { Some(*token) } else { None });
    let failed = ErasedInput::Disk { token: token.expect("writes"), result: Err(io::ErrorKind::StorageFull.into()) };
    assert!(driven.give(failed).events::<LeaderElected>().is_empty());
    let did = driven.run_for(millis(2000));
    let did = written(&mut driven, &did);
    assert_eq!(did.events::<LeaderElected>(), [elected(of(2, 2))]);
}

#[test]
fn a_node_keeps_no_candidate_waiting_while_its_disk_is_full() {
    let mut driven = node(Config::default());
    let did = driven.message(incarnation(3), &coordinator(of(1, 3)), &[]);
    let token = did.0.iter().find_map(|it| if let ComponentEffect::Disk(token, _) = it { Some(*token) } else { None });
    driven.give(ErasedInput::Disk { token: token.expect("writes"), result: Err(io::ErrorKind::StorageFull.into()) });
    assert_eq!(messages(&driven.message(incarnation(1), &seeks(7, 1, None), &[])), []);

    let did = driven.message(incarnation(1), &coordinator(of(7, 1)), &[]);
    written(&mut driven, &did);
    let sent = messages(&driven.message(incarnation(1), &seeks(8, 1, None), &[]));
    assert!(sent.contains(&(To::Incarnation(incarnation(1)), Message::Answer { number: 8 })), "{sent:?}");
}

#[test]
fn a_claim_on_a_full_disk_outdates_no_leader() {
    let mut driven = node(Config::default());
    driven.ended(incarnation(3), EndReason::Left);
    let did = driven.run_for(millis(1300));
    let token = did.0.iter().find_map(|it| if let ComponentEffect::Disk(token, _) = it { Some(*token) } else { None });
    driven.give(ErasedInput::Disk { token: token.expect("writes"), result: Err(io::ErrorKind::StorageFull.into()) });
    assert!(driven.run_for(millis(2000)).0.iter().any(|it| matches!(it, ComponentEffect::Disk(..))), "claims again");
    assert_eq!(messages(&driven.message(incarnation(1), &coordinator(of(1, 1)), &[])), []);
}

/// Node 2 as the leader of epoch 1, while node 3 is away.
fn leader() -> TestDriver<Election> {
    let mut driven = node(Config::default());
    driven.ended(incarnation(3), EndReason::Left);
    let did = driven.run_for(millis(1300));
    assert_eq!(written(&mut driven, &did).events::<LeaderElected>(), [elected(of(1, 2))]);
    driven
}

#[test]
fn a_replaced_leader_learns_of_its_loss_even_if_it_cannot_write_the_new_epoch() {
    let lost = [LeaderLost { epoch: of(1, 2), leader: incarnation(2), name: "me".into() }];
    let mut driven = leader();
    let did = driven.message(incarnation(1), &coordinator(of(5, 1)), &[]);
    let did = written(&mut driven, &did);
    assert_eq!((did.events(), did.events()), (lost.to_vec(), vec![elected(of(5, 1))]));

    let mut driven = leader();
    let did = driven.message(incarnation(1), &coordinator(of(5, 1)), &[]);
    let token = did.0.iter().find_map(|it| if let ComponentEffect::Disk(token, _) = it { Some(*token) } else { None });
    let result = Err(io::ErrorKind::ReadOnlyFilesystem.into());
    assert_eq!(driven.give(ErasedInput::Disk { token: token.expect("writes"), result }).events::<LeaderLost>(), lost);
    let sent = messages(&driven.run_for(millis(5000)));
    assert!(!sent.iter().any(|(_, message)| matches!(message, Message::Coordinator { .. })), "{sent:?}");
}

#[test]
fn a_node_that_has_started_after_the_last_election_wins_against_a_worse_one() {
    let mut driven = TestDriver::start(Election::new(Config::default()), Incarnation::new(NodeId(2), 1000), 3, true);
    disk(&mut driven, Err(io::ErrorKind::NotFound.into()));
    driven.joined(incarnation(1), PeerRole::Voter, "other");
    let did = driven.message(incarnation(1), &seeks(6, 1, None), &[]);
    assert_eq!(messages(&did), [(To::Incarnation(incarnation(1)), Message::Answer { number: 6 })]);
    assert_eq!(written(&mut driven, &did).events::<LeaderElected>()[0].epoch, of(1000, 2));
}

#[test]
fn a_mistaken_suspicion_that_is_taken_back_in_time_begins_nothing() {
    let mut driven = node(Config::default());
    let did = driven.message(incarnation(3), &coordinator(of(5, 3)), &[]);
    written(&mut driven, &did);
    assert_eq!(
        suspect(&mut driven, 3, true).events::<LeaderLost>(),
        [LeaderLost { epoch: of(5, 3), leader: incarnation(3), name: "other".into() }]
    );
    let did = suspect(&mut driven, 3, false);
    assert_eq!(did.events::<LeaderElected>(), [elected(of(5, 3))]);
    assert!(messages(&driven.run_for(millis(5000))).is_empty());
}

#[test]
fn without_a_directory_epochs_begin_above_the_incarnation() {
    let mut driven = TestDriver::start(Election::new(Config::default()), Incarnation::new(NodeId(2), 1000), 1, true);
    disk(&mut driven, Err(io::ErrorKind::Unsupported.into()));
    let did = driven.run_for(millis(1300));
    let token =
        did.0.iter().find_map(|effect| if let ComponentEffect::Disk(token, _) = effect { Some(*token) } else { None });
    let unsupported =
        ErasedInput::Disk { token: token.expect("tries"), result: Err(io::ErrorKind::Unsupported.into()) };
    let led: Vec<LeaderElected> = driven.give(unsupported).events();
    assert_eq!(led[0].epoch, of(1001, 2));
}

fn load(driven: &mut TestDriver<Election>, percent: f64) -> Did {
    driven.give(ErasedInput::Load(LoadSample { cpu_percent: percent, memory_percent: percent }))
}

#[test]
fn by_load_the_score_of_an_election_is_frozen_and_junk_is_no_candidate() {
    let mut driven = node(Config { by: RankBy::Load, ..Config::default() });
    assert!(messages(&driven.run_for(millis(1300))).is_empty(), "no sample, no candidate");
    load(&mut driven, f64::NAN);
    assert!(messages(&driven.message(incarnation(1), &seeks(1, 1, Some(20)), &[])).is_empty());
    load(&mut driven, 20.0); // 14 points: bucket 2
    let did = driven.message(incarnation(1), &seeks(3, 1, Some(3)), &[]);
    assert_eq!(messages(&did)[0].1, Message::Answer { number: 3 });
    load(&mut driven, 90.0);
    let did = driven.message(incarnation(3), &seeks(3, 3, Some(3)), &[]);
    assert_eq!(
        messages(&did),
        [(To::Incarnation(incarnation(3)), Message::Answer { number: 3 })],
        "still that of this election"
    );
    let did = driven.message(incarnation(3), &seeks(4, 3, Some(3)), &[]);
    assert!(messages(&did).is_empty(), "a new election, a new score");
}

/// On a busy machine, the first sample may arrive after an election has started.
/// The node must still be able to take part in that election.
#[test]
fn by_load_a_node_whose_first_sample_is_late_still_seeks() {
    let mut driven = node(Config { by: RankBy::Load, ..Config::default() });
    assert!(messages(&driven.run_for(millis(5000))).is_empty(), "no sample, no candidate");
    load(&mut driven, 20.0);
    let sought = messages(&driven.run_for(millis(5000)));
    assert!(sought.iter().any(|(_, message)| matches!(message, Message::Election { .. })), "{sought:?}");
}

/// Returns whether node 2 (load `mine`) challenges leader 3 (score `theirs`) within `seconds`.
fn challenges(config: Config, mine: f64, theirs: u16, seconds: u64) -> bool {
    let mut driven = node(config);
    let did = driven.message(incarnation(3), &coordinator(of(5, 3)), &[]);
    written(&mut driven, &did);
    load(&mut driven, mine);
    (0..seconds).any(|_| {
        driven.message(incarnation(3), &Message::Coordinator { epoch: of(5, 3), score: Some(theirs) }, &[]);
        let did = driven.run_for(millis(1000));
        messages(&did).iter().any(|(_, message)| matches!(message, Message::Election { challenge: true, .. }))
    })
}

#[test]
fn a_leader_is_displaced_only_where_it_is_wished_late_and_for_much() {
    let wished = Config { by: RankBy::Load, pre_emption: true, ..Config::default() };
    assert!(challenges(wished, 20.0, 500, 70), "14 points against 50");
    assert!(!challenges(wished, 20.0, 500, 55), "within the tenure");
    assert!(!challenges(wished, 20.0, 280, 200), "14 points more are too little");
    assert!(!challenges(Config { by: RankBy::Load, ..Config::default() }, 20.0, 500, 200), "off by default");
    assert!(challenges(Config { tenure: millis(0), ..wished }, 20.0, 500, 33), "30 s");
    assert!(!challenges(Config { tenure: millis(0), ..wished }, 20.0, 500, 28), "30 s");
}

#[test]
fn a_leader_lets_a_much_better_one_try_and_no_other() {
    let mut driven = node(Config { by: RankBy::Load, pre_emption: true, ..Config::default() });
    load(&mut driven, 80.0); // 56 points
    driven.ended(incarnation(3), EndReason::Left);
    let did = driven.run_for(millis(4000));
    written(&mut driven, &did);
    let challenge =
        |bucket| Message::Election { number: 50, rank: Rank { bucket: Some(bucket), id: NodeId(1) }, challenge: true };
    let is_shown = |did: &Did| matches!(messages(did)[..], [(_, Message::Coordinator { .. })]);
    assert!(is_shown(&driven.message(incarnation(1), &challenge(2), &[])), "not within its tenure");
    driven.run_for(millis(61_000));
    assert!(is_shown(&driven.message(incarnation(1), &challenge(9), &[])), "45 points are not much better");
    assert!(is_shown(&driven.message(incarnation(1), &seeks(50, 1, Some(2)), &[])), "not without a challenge");
    assert!(messages(&driven.message(incarnation(1), &challenge(2), &[])).is_empty());
}

#[test]
fn who_is_not_linked_or_has_no_vote_has_no_say() {
    let mut driven = node(Config::default());
    driven.joined(incarnation(9), PeerRole::Observer, "observer");
    assert!(driven.message(incarnation(9), &seeks(1, 9, None), &[]).0.is_empty());
    assert!(driven.message(Incarnation::new(NodeId(3), 7), &coordinator(of(5, 3)), &[]).0.is_empty(), "not connected");
}
