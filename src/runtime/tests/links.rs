//! Nodes in one process, connected over loopback.

use super::*;
use crate::base::id::Incarnation;
use crate::component::{Lane, PeerChange, To};
use crate::runtime::transport::{self, Disconnect, PeerAddr};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The messages that a talker received, in order, per sending incarnation.
type Received = Arc<Mutex<BTreeMap<Incarnation, Vec<u64>>>>;

/// A call with n sends n to all peers, and received messages are stored. 13 causes a panic; 99 excludes all peers.
fn talker(received: Received) -> ComponentStack {
    let manifest =
        Manifest { restart_policy: RestartPolicy::RestartNode, run_mode: RunMode::Inline, ..named("talker") };
    let talker = little(manifest, move || {
        let received = received.clone();
        let mut linked: Vec<Incarnation> = Vec::new();
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Signal(Signal::Asked(0, reply)) => reply.send(Ok(linked.len() as u64), cx),
                Input::Signal(Signal::Asked(99, _)) => linked.iter().for_each(|incarnation| cx.exclude(*incarnation)),
                Input::Signal(Signal::Asked(call, reply)) => {
                    assert_ne!(call, 13, "a planted panic");
                    cx.send(To::All, Lane::Data, &call);
                    reply.send(Ok(linked.len() as u64), cx);
                }
                Input::Message { from, head, .. } => {
                    received.lock().expect("not poisoned").entry(from).or_default().push(head);
                }
                Input::Peer(PeerChange::Known { incarnation, .. }) => linked.push(*incarnation),
                Input::Peer(PeerChange::Ended { incarnation, .. }) => linked.retain(|linked| linked != incarnation),
                _ => {}
            }
            Ok(())
        }
    });
    ComponentStack { factories: vec![talker] }
}

pub(super) fn mesh_of(names: &[&str], stack: impl FnMut(&str) -> ComponentStack) -> Vec<Handle> {
    let prepared = prepared_mesh(names, stack);
    prepared.into_iter().map(|prepared| prepared.start().expect("starts")).collect()
}

/// Nodes that listen and know each other's addresses, and do not run yet.
fn prepared_mesh(names: &[&str], mut stack: impl FnMut(&str) -> ComponentStack) -> Vec<BoundRuntime> {
    let mut prepared: Vec<BoundRuntime> = names
        .iter()
        .map(|name| {
            let mut options = RuntimeOptions::new(name);
            let me = Incarnation::new(options.id, 1);
            options.links = Some(transport::Config::new(me, name, ([127, 0, 0, 1], 0).into()));
            BoundRuntime::new(stack(name), options).expect("a free port")
        })
        .collect();
    let addresses: Vec<PeerAddr> =
        prepared.iter().map(|prepared| prepared.local_addr().expect("it listens").into()).collect();
    for prepared in &mut prepared {
        prepared.set_peers(addresses.clone()).expect("few peers");
    }
    prepared
}

/// Sends 1 to each peer that connects, and answers each received 1 with 2.
fn greeter(received: Received) -> ComponentStack {
    let manifest =
        Manifest { restart_policy: RestartPolicy::RestartNode, run_mode: RunMode::Inline, ..named("greeter") };
    let greeter = little(manifest, move || {
        let received = received.clone();
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Peer(PeerChange::Known { incarnation, .. }) => {
                    _ = cx.send(To::Incarnation(*incarnation), Lane::Control, &1)
                }
                Input::Message { from, head, .. } => {
                    received.lock().expect("not poisoned").entry(from).or_default().push(head);
                    if head == 1 {
                        cx.send(To::Incarnation(from), Lane::Control, &2);
                    }
                }
                _ => {}
            }
            Ok(())
        }
    });
    ComponentStack { factories: vec![greeter] }
}

#[test]
fn what_a_component_sends_in_its_first_moments_arrives() {
    let received = [Received::default(), Received::default()];
    let mut each = received.iter().cloned();
    let mut nodes = prepared_mesh(&["late", "early"], |_| greeter(each.next().expect("two nodes")));
    let early = nodes.pop().expect("two nodes").start().expect("starts");
    let mut late = nodes.pop().expect("two nodes");
    late.options.pause_before_connections = Duration::from_millis(300); // the early node dials all the time
    let late = late.start().expect("starts");
    for (received, from) in [(&received[0], early.incarnation()), (&received[1], late.incarnation())] {
        until("both messages", || received.lock().expect("not poisoned").get(&from) == Some(&vec![1, 2]));
    }
    early.stop();
    late.stop();
}

#[test]
fn messages_arrive_in_order_whatever_connections_are_cut() {
    const MESSAGES: u64 = 2_000;
    let received = [Received::default(), Received::default()];
    let mut each = received.iter().cloned();
    let nodes = mesh_of(&["left", "right"], |_| talker(each.next().expect("two nodes")));
    let mut cut = 0;
    for n in 1..=MESSAGES {
        for node in &nodes {
            ask(node, "talker", 100 + n).expect("answered");
        }
        if n % 250 == 0 {
            cut += nodes[0].links().expect("linked").disconnect(Disconnect::All);
        }
    }
    let all: Vec<u64> = (1..=MESSAGES).map(|n| 100 + n).collect();
    for (node, received) in [(&nodes[1], &received[0]), (&nodes[0], &received[1])] {
        let from = node.incarnation();
        let len = || received.lock().expect("not poisoned").get(&from).map_or(0, Vec::len);
        until("all messages", || len() >= all.len());
        assert_eq!(received.lock().expect("not poisoned")[&from], all);
    }
    assert!(cut > 0, "no connection was cut");
    for node in nodes {
        node.stop();
        assert_eq!(node.join(), Ok(()));
    }
}

#[test]
fn a_node_that_falls_goes_on_as_a_new_incarnation_on_its_port() {
    let received = [Received::default(), Received::default()];
    let mut each = received.iter().cloned();
    let nodes = mesh_of(&["faller", "witness"], |_| talker(each.next().expect("two nodes")));
    let (faller, witness) = (&nodes[0], &nodes[1]);
    until("a link", || ask(faller, "talker", 0) == Ok(1) && ask(witness, "talker", 0) == Ok(1));
    let (old, address) = (faller.incarnation(), faller.local_addr());
    assert!(ask(faller, "talker", 13).is_err());
    until("a restart", || faller.counters().incarnations == 2);
    assert!(faller.incarnation() > old);
    ask(faller, "talker", 7).expect("answered");
    let new = faller.incarnation();
    until("the new message", || received[1].lock().expect("not poisoned").get(&new) == Some(&vec![7]));
    assert_eq!(faller.local_addr(), address);
    until("one link on each side", || ask(faller, "talker", 0) == Ok(1) && ask(witness, "talker", 0) == Ok(1));
    for node in nodes {
        node.stop();
    }
}

#[test]
fn an_incarnation_that_a_peer_ended_goes_on_as_a_new_one() {
    let received = [Received::default(), Received::default()];
    let mut each = received.iter().cloned();
    let nodes = mesh_of(&["outcast", "judge"], |_| talker(each.next().expect("two nodes")));
    let (outcast, judge) = (&nodes[0], &nodes[1]);
    until("a link", || ask(outcast, "talker", 0) == Ok(1) && ask(judge, "talker", 0) == Ok(1));
    let old = outcast.incarnation();
    post(judge, "talker", 99);
    until("a restart", || outcast.incarnation() > old);
    ask(outcast, "talker", 7).expect("answered");
    let new = outcast.incarnation();
    until("the new message", || received[1].lock().expect("not poisoned").get(&new) == Some(&vec![7]));
    nodes.iter().for_each(Handle::stop);
}
