use super::*;
use crate::base::id::{Incarnation, NodeId};
use crate::component::{ComponentEffect, EndReason, Lane, NetComponent, PeerRole, To};
use crate::protocol::test_driver::{Did, TestDriver};

const PERIOD: Duration = Duration::from_millis(200);

fn incarnation(node: u64, incarnation_number: u64) -> Incarnation {
    Incarnation::new(NodeId(node), incarnation_number)
}

fn configs() -> [Config; 3] {
    [
        Config::fixed(Duration::from_secs(2), PERIOD),
        Config::growing(Duration::from_secs(1), Duration::from_secs(1), PERIOD),
        Config::default(),
    ]
}

/// A detector connected to beta (2.1).
fn linked(config: Config) -> TestDriver<Detector> {
    let mut driven = TestDriver::start(Detector::new(config), incarnation(1, 1), 3, true);
    driven.joined(incarnation(2, 1), PeerRole::Voter, "beta");
    driven
}

/// Lets beta send heartbeats for this long.
fn beating(driven: &mut TestDriver<Detector>, time: Duration) -> Did {
    let mut did = Did::default();
    for _ in 0..time.as_millis() / PERIOD.as_millis() {
        did.0.extend(driven.run_for(PERIOD).0);
        driven.hear(incarnation(2, 1));
        did.0.extend(driven.message(incarnation(2, 1), &Heartbeat, b"").0);
    }
    did
}

fn suspicions(did: &Did) -> Vec<(Incarnation, bool)> {
    did.events::<Suspicion>().into_iter().map(|suspicion| (suspicion.incarnation, suspicion.suspected)).collect()
}

#[test]
fn every_algorithm_suspects_the_silent_and_restores_the_returned() {
    for config in configs() {
        let mut driven = linked(config);
        assert_eq!(suspicions(&beating(&mut driven, Duration::from_secs(20))), [], "{config:?}");
        assert_eq!(suspicions(&driven.run_for(Duration::from_secs(10))), [(incarnation(2, 1), true)], "{config:?}");
        assert!(driven.row("beta").is_some_and(|row| row.starts_with("suspected, silent for")), "{config:?}");
        let back = driven.message(incarnation(2, 1), &Heartbeat, b"");
        assert_eq!(suspicions(&back), [(incarnation(2, 1), false)], "{config:?}");
        assert!(driven.row("beta").is_some_and(|row| row.contains("1 mistakes")), "{config:?}");
    }
}

#[test]
fn the_default_notices_a_crash_within_three_seconds() {
    let mut driven = linked(Config::default());
    beating(&mut driven, Duration::from_secs(60));
    assert_eq!(suspicions(&driven.run_for(Duration::from_secs(3))), [(incarnation(2, 1), true)]);
}

#[test]
fn an_outage_does_not_delay_the_next_suspicion() {
    let mut driven = linked(Config::default());
    beating(&mut driven, Duration::from_secs(5));
    driven.run_for(Duration::from_secs(60));
    driven.message(incarnation(2, 1), &Heartbeat, b"");
    assert_eq!(suspicions(&driven.run_for(Duration::from_secs(3))), [(incarnation(2, 1), true)]);
}

/// Single other frames get through, so no suspicion marks these outages.
#[test]
fn after_unnoticed_outages_a_crash_is_suspected_within_five_seconds() {
    for (outages, seconds) in [(1, 6), (3, 4), (20, 10), (1, 60)] {
        let mut driven = linked(Config::default());
        beating(&mut driven, Duration::from_secs(3));
        for _ in 0..outages {
            for _ in 0..seconds {
                assert_eq!(suspicions(&driven.run_for(Duration::from_secs(1))), []);
                driven.hear(incarnation(2, 1));
            }
            beating(&mut driven, PERIOD);
        }
        assert_eq!(
            suspicions(&driven.run_for(Duration::from_secs(5))),
            [(incarnation(2, 1), true)],
            "{outages} of {seconds} s"
        );
    }
}

#[test]
fn heartbeats_go_to_voters_and_observers_unsequenced_and_to_no_client() {
    let mut driven = linked(Config::default());
    driven.joined(incarnation(5, 1), PeerRole::Observer, "ear");
    driven.joined(Incarnation::new(NodeId::client(7), 1), PeerRole::Client, "client");
    let did = driven.run_for(PERIOD);
    let to: Vec<(To, Lane)> = did.sent::<Heartbeat>().into_iter().map(|(to, lane, ..)| (to, lane)).collect();
    assert_eq!(
        to,
        [(To::Incarnation(incarnation(2, 1)), Lane::Probe), (To::Incarnation(incarnation(5, 1)), Lane::Probe)]
    );
}

#[test]
fn other_bytes_count_as_heard_but_teach_phi_nothing() {
    let mut driven = linked(Config::default());
    beating(&mut driven, Duration::from_secs(10));
    let before = driven.row("beta").expect("linked");
    // Data flows, heartbeats do not: never suspected.
    for _ in 0..100 {
        let did = driven.run_for(PERIOD);
        assert_eq!(suspicions(&did), []);
        driven.hear(incarnation(2, 1));
    }
    let seen = |row: &str| row[row.find("(intervals").expect("phi's words")..].to_owned();
    assert_eq!(seen(&driven.row("beta").expect("linked")), seen(&before));
}

#[test]
fn a_suspicion_is_taken_back_on_other_bytes_too() {
    let mut driven = linked(Config::default());
    driven.run_for(Duration::from_secs(10));
    driven.hear(incarnation(2, 1));
    assert_eq!(suspicions(&driven.run_for(PERIOD)), [(incarnation(2, 1), false)]);
}

#[test]
fn a_growing_timeout_makes_fewer_mistakes() {
    let config = Config::growing(Duration::from_secs(1), Duration::from_secs(1), PERIOD);
    let mut driven = linked(config);
    let mut mistakes = 0;
    for _ in 0..20 {
        mistakes += suspicions(&driven.run_for(Duration::from_millis(3500))).len();
        driven.message(incarnation(2, 1), &Heartbeat, b"");
    }
    assert_eq!(mistakes, 3, "silences of 3.5 s are mistaken until the timeout is 4 s");
}

#[test]
fn a_pause_of_this_node_accuses_nobody() {
    for config in configs() {
        let mut driven = linked(config);
        beating(&mut driven, Duration::from_secs(10));
        driven.pause(Duration::from_secs(60));
        // The tick that was due long ago is the first to run.
        let did = driven.run_for(PERIOD);
        assert_eq!(suspicions(&did), [], "{config:?}");
        assert_eq!(did.events::<SelfPaused>().len(), 1, "{config:?}");
        assert_eq!(suspicions(&beating(&mut driven, Duration::from_secs(10))), [], "{config:?}");
    }
}

#[test]
fn what_queued_up_in_a_pause_teaches_phi_nothing() {
    let mut driven = linked(Config::default());
    beating(&mut driven, Duration::from_secs(10));
    driven.pause(Duration::from_secs(60));
    for _ in 0..64 {
        driven.message(incarnation(2, 1), &Heartbeat, b"");
    }
    let row = driven.row("beta").expect("linked");
    assert!(row.contains("intervals 200 ms"), "{row}");
}

#[test]
fn who_is_silent_after_a_pause_is_suspected_all_the_same() {
    let mut driven = linked(Config::default());
    beating(&mut driven, Duration::from_secs(10));
    driven.pause(Duration::from_secs(60));
    assert_eq!(suspicions(&driven.run_for(Duration::from_secs(10))), [(incarnation(2, 1), true)]);
}

/// If every late tick restarted the grace period, a slow node would never suspect a crashed peer.
#[test]
fn a_node_that_is_always_late_still_suspects() {
    for config in configs() {
        let mut driven = linked(config);
        beating(&mut driven, Duration::from_secs(10));
        let mut suspected = Vec::new();
        for _ in 0..200 {
            driven.pause(PERIOD * 5);
            suspected.extend(suspicions(&driven.run_for(Duration::ZERO)));
        }
        assert_eq!(suspected, [(incarnation(2, 1), true)], "{config:?}");
    }
}

#[test]
fn an_ended_incarnation_is_forgotten_and_its_successor_starts_fresh() {
    let mut driven = linked(Config::default());
    driven.run_for(Duration::from_secs(10));
    assert_eq!(suspicions(&driven.ended(incarnation(2, 1), EndReason::Restarted)), []);
    assert_eq!(driven.row("beta"), None);
    let back = driven.joined(incarnation(2, 2), PeerRole::Voter, "beta");
    assert_eq!(suspicions(&back), [(incarnation(2, 2), false)]);
    assert!(driven.row("beta").is_some_and(|row| row.starts_with("up") && row.contains("0 mistakes")));
    // A late heartbeat of the old incarnation does not withdraw the suspicion.
    driven.run_for(Duration::from_secs(10));
    assert_eq!(suspicions(&driven.message(incarnation(2, 1), &Heartbeat, b"")), []);
}

#[test]
fn who_never_joined_is_not_suspected_but_shown() {
    let mut driven = linked(Config::default());
    assert_eq!(driven.row("not seen yet"), Some("1 of 2 other voters".to_owned()));
    let did = driven.run_for(Duration::from_secs(60));
    assert!(suspicions(&did).iter().all(|(incarnation, _)| incarnation.node == NodeId(2)));
    driven.joined(incarnation(3, 1), PeerRole::Voter, "gamma");
    assert_eq!(driven.row("not seen yet"), None);
}

#[test]
fn accurate_is_said_only_of_a_fixed_timeout_under_assumed_synchrony() {
    let accurate = |config: Config| Detector::new(config).manifest().provides.contains(&"failure_detector.accurate");
    for config in configs() {
        assert!(!accurate(config));
        assert_eq!(accurate(config.assuming_synchrony()), config == configs()[0]);
    }
}

#[test]
fn senseless_configurations_are_named() {
    assert!(configs().iter().all(|config| config.fault().is_none()));
    let none = Duration::ZERO;
    for senseless in [
        Config::fixed(PERIOD / 2, PERIOD),
        Config::growing(PERIOD, none, PERIOD),
        Config::phi(f64::NAN, PERIOD),
        Config::phi(-1.0, PERIOD),
        Config::phi(8.0, none),
    ] {
        assert!(senseless.fault().is_some(), "{senseless:?}");
    }
}

#[test]
fn one_timer_and_no_send_between_ticks() {
    let mut driven = linked(Config::default());
    assert_eq!(driven.timers(), 1);
    let did = driven.message(incarnation(2, 1), &Heartbeat, b"");
    assert!(!did.0.iter().any(|effect| matches!(effect, ComponentEffect::Send { .. })));
}
