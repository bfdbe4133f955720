//! Sent blocks arrive exactly once and in order, across connection cuts and restarts.

use super::*;
use crate::process::Port;
use crate::proxy::{Faults, Proxy, Way};
use nodewright::component::{EndReason, PeerRole};
use nodewright::runtime::transport::Disconnect;
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
fn two_nodes_link_and_talk_and_what_was_said_before_arrives_too() {
    let (a, b) = pair();
    say(&a, To::All, Lane::Data, "early");
    b.sink.wait_joined(a.incarnation);
    a.sink.wait_joined(b.incarnation);
    say(&b, To::Incarnation(a.incarnation), Lane::Control, vec![7; 3 << 20]);
    say(&b, To::Incarnation(incarnation("nobody", 1)), Lane::Control, "lost");
    let told = b.sink.wait("the early word", |told| told.received.contains_key(&(a.incarnation, Lane::Data)));
    assert_eq!(told.received[&(a.incarnation, Lane::Data)], ["early"]);
    let told = a.sink.wait("the long block", |told| told.received.contains_key(&(b.incarnation, Lane::Control)));
    assert_eq!(told.received[&(b.incarnation, Lane::Control)][0], vec![7; 3 << 20]);
    a.sink.wait("credit", |told| told.credits.get(&b.incarnation) == Some(&5));
    assert!(a.links.last_heard(b.incarnation).is_some());
    assert_eq!(a.links.provides(b.incarnation, TALK), Some(true));
    assert_eq!(a.links.provides(b.incarnation, Kind::of("other")), Some(false));
    let seen = &a.links.peers()[0];
    assert_eq!((seen.name.as_deref(), seen.role, seen.connected), (Some("beta"), PeerRole::Voter, true));
}

/// Sends numbered blocks to all peers until `done` is set, and returns their number. Most blocks are short,
/// and some span several records. The sender stays only slightly ahead of the acknowledgements.
fn count_up(node: &Node, others: u64, done: &AtomicBool) -> u64 {
    let (mut number, mut said_bytes) = (0u64, 0u64);
    while !done.load(Ordering::Relaxed) {
        let length = if number % 97 == 0 { 150_000 } else { 8 + (number as usize * 31) % 5000 };
        let mut block = number.to_le_bytes().to_vec();
        block.resize(length, 0);
        said_bytes += block.len() as u64 * others;
        say(node, To::All, if number % 3 == 0 { Lane::Control } else { Lane::Data }, block);
        number += 1;
        drop(node.sink.wait_until("credit", |told| told.credits.values().sum::<u64>() + (2 << 20) > said_bytes));
    }
    number
}

#[test]
fn cutting_every_connection_at_random_loses_repeats_and_reorders_nothing() {
    const CUTS: usize = 20;
    for names in [&["alpha", "beta"][..], &["alpha", "beta", "gamma"][..]] {
        let nodes = mesh(names, |_| {});
        let done = AtomicBool::new(false);
        let said: Vec<u64> = std::thread::scope(|scope| {
            let (nodes, done) = (&nodes, &done);
            let others = nodes.len() as u64 - 1;
            let sayers: Vec<_> = nodes.iter().map(|node| scope.spawn(move || count_up(node, others, done))).collect();
            let mut rng = fastrand::Rng::with_seed(7);
            let (mut cuts, deadline) = (0, Instant::now() + PATIENCE * 4);
            while cuts < CUTS && Instant::now() < deadline {
                let node = &nodes[rng.usize(0..nodes.len())];
                let other = nodes[rng.usize(0..nodes.len())].incarnation;
                cuts +=
                    node.links.disconnect(if rng.bool() { Disconnect::All } else { Disconnect::Incarnation(other) });
                std::thread::sleep(Duration::from_millis(rng.u64(5..50))); // lets the cuts fall anywhere in the load
            }
            done.store(true, Ordering::Relaxed);
            assert!(cuts >= CUTS, "only {cuts} connections were there to be cut");
            sayers.into_iter().map(|sayer| sayer.join().expect("no panic")).collect()
        });
        for node in &nodes {
            for (from, said) in nodes.iter().zip(&said).filter(|(from, _)| from.incarnation != node.incarnation) {
                let expected = |control: bool| (0..*said).filter(move |n| (n % 3 == 0) == control);
                for (lane, control) in [(Lane::Control, true), (Lane::Data, false)] {
                    let count = expected(control).count();
                    let of = |told: &Told| told.received.get(&(from.incarnation, lane)).map_or(0, Vec::len);
                    let told = node.sink.wait("every block", |told| of(told) >= count);
                    let numbers = told.received[&(from.incarnation, lane)]
                        .iter()
                        .map(|block| u64::from_le_bytes(*block.first_chunk().expect("at least eight bytes")));
                    assert!(
                        numbers.eq(expected(control)),
                        "{lane:?} from {} to {}",
                        from.incarnation,
                        node.incarnation
                    );
                    assert_eq!(told.out_of_turn, []);
                    assert_eq!(told.changes.len(), nodes.len() - 1, "{:?}", told.changes);
                }
            }
        }
        let counters: Vec<_> = nodes.iter().map(|node| node.links.counters()).collect();
        assert!(counters.iter().map(|one| one.resent).sum::<u64>() > 0, "nothing was on its way: {counters:?}");
    }
}

#[test]
fn a_new_incarnation_takes_the_old_ones_place_and_the_old_one_is_told() {
    let (secret, port) = (secret(), Port::keep());
    let security = secured(&secret);
    let (mut a, a_incarnation) = bind(Config { listen: port.address, ..config("alpha", &security) });
    let (mut b, b_incarnation) = bind(config("beta", &secured(&secret)));
    let (a_at, b_at) = (a.local_addr(), b.local_addr());
    a.set_peers(vec![a_at.into(), b_at.into()]).expect("two");
    b.set_peers(vec![a_at.into(), b_at.into()]).expect("two");
    let (a, b) = (start(a, a_incarnation), start(b, b_incarnation));
    b.sink.wait_joined(a.incarnation);
    say(&b, To::All, Lane::Data, "to the first life");
    a.sink.wait("the word", |told| told.received.len() == 1);
    a.links.stop();
    say(&b, To::All, Lane::Data, "lost with the first life");
    let old = a.incarnation;

    let again = |incarnation_number| {
        let mut config = config("alpha", &security);
        config.me = incarnation("alpha", incarnation_number);
        config.listen = a_at;
        config.peers = vec![b_at.into()];
        let (bound, incarnation) = bind(config);
        start(bound, incarnation)
    };
    let a = again(2);
    let told = b.sink.wait("the new life", |told| told.linked.contains(&a.incarnation));
    let joined = |incarnation| PeerChange::Known { incarnation, role: PeerRole::Voter, name: "alpha".into() };
    let ended = PeerChange::Ended { incarnation: old, why: EndReason::Restarted };
    assert_eq!(told.changes, [joined(old), ended, joined(a.incarnation)]);
    say(&b, To::All, Lane::Data, "to the second");
    let told = a.sink.wait("the word", |told| !told.received.is_empty());
    assert_eq!(told.received[&(b.incarnation, Lane::Data)], ["to the second"]);
    a.links.stop();

    let stale = again(1);
    stale.sink.wait("to be told of a later life", |told| told.superseded == Some(3));
    wait_refused(&b, "life outlived");
}

#[test]
fn an_ended_incarnation_is_closed_refused_and_told() {
    let (a, b) = pair();
    a.sink.wait_joined(b.incarnation);
    b.sink.wait_joined(a.incarnation);
    a.links.exclude(b.incarnation);
    a.links.exclude(b.incarnation);
    let ended = PeerChange::Ended { incarnation: b.incarnation, why: EndReason::Excluded };
    a.sink.wait("the end", |told| told.changes.last() == Some(&ended));
    a.links.exclude(b.incarnation); // repeated exclusions are reported only once
    b.sink.wait("to be told", |told| told.superseded == Some(2));
    assert!(!a.sink.wait("the end", |_| true).linked.contains(&b.incarnation));
    say(&a, To::Incarnation(b.incarnation), Lane::Data, "dropped");
    assert_eq!(a.links.peers()[0].queued_bytes, 0);
    // An incarnation that was never connected can be excluded too.
    let stranger = incarnation("stranger", 4);
    a.links.exclude(stranger);
    let told = a.sink.wait("its end", |told| told.changes.len() == 3);
    assert_eq!(told.changes[2], PeerChange::Ended { incarnation: stranger, why: EndReason::Excluded });
}

#[test]
fn an_incarnation_number_far_ahead_of_the_clock_is_refused_and_shuts_nobody_out() {
    let (secret, port) = (secret(), Port::keep());
    let mut ahead = config("beta", &secured(&secret));
    ahead.me = incarnation("beta", u64::MAX);
    let (mut a, a_incarnation) = bind(config("alpha", &secured(&secret)));
    let (mut b, b_incarnation) = bind(Config { listen: port.address, ..ahead });
    let (a_at, b_at) = (a.local_addr(), b.local_addr());
    a.set_peers(vec![a_at.into(), b_at.into()]).expect("two");
    b.set_peers(vec![a_at.into(), b_at.into()]).expect("two");
    let (a, b) = (start(a, a_incarnation), start(b, b_incarnation));
    wait_refused(&a, "incarnation ahead of the clock");
    b.links.stop();

    let mut right = config("beta", &secured(&secret));
    right.listen = b_at;
    right.peers = vec![a_at.into()];
    let (right, incarnation) = bind(right);
    let right = start(right, incarnation);
    a.sink.wait_joined(right.incarnation);
    assert_eq!(right.sink.wait("", |_| true).superseded, None);
}

/// Returns a node with time for its leave, and its peer. Only the first dials, so no second connection replaces theirs.
fn leaver_and_peer() -> (Node, Node) {
    let secret = secret();
    let (b, b_incarnation) = bind(config("beta", &secured(&secret)));
    let mut a = config("alpha", &secured(&secret));
    (a.join, a.limits.leave_within) = (vec![b.local_addr().into()], PATIENCE);
    let (a, a_incarnation) = bind(a);
    let (b, a) = (start(b, b_incarnation), start(a, a_incarnation));
    a.sink.wait_joined(b.incarnation);
    b.sink.wait("the connection", |told| !told.connections.is_empty());
    (a, b)
}

#[test]
fn a_goodbye_reaches_a_peer_that_reads_late_and_keeps_sending() {
    let (a, b) = leaver_and_peer();
    let busy = b.sink.told.lock().unwrap();
    say(&a, To::Incarnation(b.incarnation), Lane::Data, "this stops the reader");
    a.sink.wait("the acknowledgement", |told| told.credits.get(&b.incarnation).is_some_and(|bytes| *bytes > 0));
    std::thread::scope(|scope| {
        scope.spawn(|| a.links.leave());
        for _ in 0..200 {
            say(&b, To::Incarnation(a.incarnation), Lane::Probe, "heartbeat");
            std::thread::sleep(Duration::from_millis(1));
        }
        drop(busy);
    });
    let left = PeerChange::Ended { incarnation: a.incarnation, why: EndReason::Left };
    b.sink.wait("the goodbye", |told| told.changes.last() == Some(&left));
}

#[test]
fn a_node_says_goodbye_to_a_peer_that_has_ended_the_handshake_first() {
    let secret = secret();
    let (b, b_incarnation) = bind(config("beta", &secured(&secret)));
    let proxy = Proxy::to(b.local_addr(), 1);
    proxy.set(Way::Down, Faults { latency: Duration::from_millis(300), ..Faults::default() });
    let mut a = config("alpha", &secured(&secret));
    (a.join, a.limits.leave_within) = (vec![proxy.address.into()], PATIENCE);
    let (a, a_incarnation) = bind(a);
    let (b, a) = (start(b, b_incarnation), start(a, a_incarnation));
    b.sink.wait_joined(a.incarnation);
    a.links.leave();
    let left = PeerChange::Ended { incarnation: a.incarnation, why: EndReason::Left };
    b.sink.wait("the goodbye", |told| told.changes.last() == Some(&left));
}

#[test]
fn a_leaving_node_hands_over_what_is_queued_and_says_goodbye() {
    let (a, b) = leaver_and_peer();
    for _ in 0..100 {
        say(&a, To::Incarnation(b.incarnation), Lane::Data, vec![1; 50_000]);
    }
    a.links.leave();
    let left = PeerChange::Ended { incarnation: a.incarnation, why: EndReason::Left };
    let told = b.sink.wait("the goodbye", |told| told.changes.last() == Some(&left));
    assert_eq!(told.received[&(a.incarnation, Lane::Data)].len(), 100);
    assert_eq!(told.out_of_turn, []);
}

#[test]
fn an_observer_joins_through_the_next_seed_node_when_one_is_gone() {
    let secret = secret();
    let dead = Port::keep();
    let (a, a_incarnation) = bind(config("alpha", &secured(&secret)));
    let mut listener = config("echo", &secured(&secret));
    listener.join = vec![dead.address.into(), a.local_addr().into()];
    let (listener, observer_incarnation) = bind(listener);
    assert!(!listener.voter);
    let (a, listener) = (start(a, a_incarnation), start(listener, observer_incarnation));
    let told = a.sink.wait("the listener", |told| !told.changes.is_empty());
    let joined = |incarnation, role, name: &str| PeerChange::Known { incarnation, role, name: name.into() };
    assert_eq!(told.changes, [joined(listener.incarnation, PeerRole::Observer, "echo")]);
    let told = listener.sink.wait("the sponsor", |told| !told.changes.is_empty());
    assert_eq!(told.changes, [joined(a.incarnation, PeerRole::Voter, "alpha")]);
    say(&a, To::All, Lane::Data, "for voters only");
    say(&a, To::Incarnation(listener.incarnation), Lane::Data, "for you");
    let told = listener.sink.wait("the word", |told| !told.received.is_empty());
    assert_eq!(told.received[&(a.incarnation, Lane::Data)], ["for you"]);
}

#[test]
fn nodes_that_dial_each_other_at_once_end_with_one_link() {
    for _ in 0..10 {
        let nodes = mesh(&["alpha", "beta", "gamma", "delta"], |_| {});
        for node in &nodes {
            say(node, To::All, Lane::Data, "hello");
        }
        for node in &nodes {
            for other in nodes.iter().filter(|other| other.incarnation != node.incarnation) {
                let flow = (other.incarnation, Lane::Data);
                let told = node.sink.wait("a hello", |told| told.received.contains_key(&flow));
                assert_eq!(told.received[&flow], ["hello"]);
            }
            let told = node.sink.wait("", |_| true);
            assert_eq!((told.changes.len(), told.out_of_turn.len()), (3, 0), "{:?}", told.changes);
        }
    }
}

#[test]
fn a_joiner_that_knows_one_member_links_with_all_and_with_other_joiners() {
    let secret = secret();
    let nodes = mesh(&["alpha", "beta", "gamma"], |config| config.security = secured(&secret));
    let dir = std::env::temp_dir().join(format!("nodewright-joins-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("a directory");
    let join = |name: &str, seed_nodes: Vec<PeerAddr>| {
        let mut config = config(name, &secured(&secret));
        (config.join, config.joiner, config.members_file) = (seed_nodes, true, Some(dir.join(name)));
        let (bound, incarnation) = bind(config);
        start(bound, incarnation)
    };
    let delta = join("delta", vec![nodes[1].links.local_addr().into()]);
    let epsilon = join("epsilon", vec![nodes[2].links.local_addr().into()]);
    for node in &nodes {
        delta.sink.wait_joined(node.incarnation);
        epsilon.sink.wait_joined(node.incarnation);
        for joiner in [&delta, &epsilon] {
            node.sink.wait_joined(joiner.incarnation);
            let name = if joiner.incarnation == delta.incarnation { "delta".into() } else { "epsilon".into() };
            let joined = PeerChange::Known { incarnation: joiner.incarnation, role: PeerRole::Joiner, name };
            node.sink.wait("as a joiner", |told| told.changes.contains(&joined));
        }
    }
    delta.sink.wait_joined(epsilon.incarnation);
    epsilon.sink.wait_joined(delta.incarnation);

    // The next start needs no seed node, so the original seed node may be gone.
    drop(delta);
    nodes[1].links.stop();
    let known = nodewright::runtime::transport::known_members(&dir.join("delta")).expect("it reads");
    assert!(known.len() >= 3, "{known:?}");
    let mut config = config("delta", &secured(&secret));
    (config.me, config.join, config.joiner) = (incarnation("delta", 2), known, true);
    let (bound, incarnation) = bind(config);
    let delta = start(bound, incarnation);
    delta.sink.wait_joined(nodes[0].incarnation);
    delta.sink.wait_joined(nodes[2].incarnation);
    std::fs::remove_dir_all(&dir).expect("removed");
}

#[test]
fn a_closed_connection_is_reported_and_the_peer_stays_known() {
    let nodes = mesh(&["alpha", "beta"], |_| {});
    let peer = nodes[1].incarnation;
    let (up, down) = (PeerChange::Connected(peer), PeerChange::Disconnected(peer));
    // A new connection can replace the old one before the reader has noticed the cut. Then nothing is reported.
    let deadline = Instant::now() + PATIENCE;
    while !nodes[0].sink.wait("a connection", |told| told.connections.last() == Some(&up)).connections.contains(&down) {
        assert!(Instant::now() < deadline, "no closed connection was reported");
        nodes[0].links.disconnect(Disconnect::All);
        std::thread::sleep(Duration::from_millis(20));
    }
    let told = nodes[0].sink.wait("the peer", |told| told.linked.contains(&peer));
    assert_eq!(told.changes.len(), 1, "known once, and never ended: {:?}", told.changes);
}
