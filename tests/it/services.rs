//! Handlers of services: slow ones delay only their own callers, in real nodes and in the simulator.

use crate::node_api::{DEADLINE, mesh};
use crate::wait::eventually;
use bytes::Bytes;
use nodewright::node::{Node, NodeClient, Running, Security};
use nodewright::protocol::request::{OutgoingRequest, RequestTarget, service_name};
use nodewright::sim::{CallTicket, World};
use std::sync::mpsc::channel;
use std::sync::{Arc, Barrier, Mutex};
use std::time::Duration;

#[test]
fn a_slow_service_delays_neither_other_services_nor_the_statistics() {
    let (begins, began) = channel();
    let (release, released) = channel::<()>();
    let slow = Arc::new(Mutex::new((begins, released)));
    let mesh = mesh(["alpha", "beta"], |node| {
        let slow = slow.clone();
        node.on_service("slow", move |_, _| {
            let slow = slow.lock().map_err(|error| error.to_string())?;
            slow.0.send(()).map_err(|error| error.to_string())?;
            slow.1.recv_timeout(DEADLINE).map_err(|error| error.to_string())?;
            Ok(b"done".to_vec())
        })
        .on_service("fast", |_, _| Ok(b"here".to_vec()))
    });
    let [alpha, beta] = mesh.0.as_slice() else { panic!("two nodes") };
    eventually("alpha and beta are connected", || alpha.peers().len() == 1 && beta.peers().len() == 1);
    std::thread::scope(|scope| {
        let answer = scope.spawn(|| beta.call_service("alpha", "slow", Vec::new(), b"", DEADLINE));
        began.recv_timeout(DEADLINE).expect("the slow handler runs");
        for caller in [alpha, beta] {
            let fast = caller.call_service("alpha", "fast", Vec::new(), b"", DEADLINE);
            assert_eq!(fast.as_deref(), Ok(&b"here"[..]));
        }
        let address = alpha.local_addr().expect("listens").to_string();
        let mut client = NodeClient::connect([address], Security::LoopbackOnly).expect("connects");
        let stats = client.collect_stats().expect("both nodes answer");
        assert_eq!(stats["alpha"]["components"]["services"]["requests running"], "1", "{stats}");
        assert!(!answer.is_finished());
        release.send(()).expect("the handler waits");
        assert_eq!(answer.join().expect("no panic").as_deref(), Ok(&b"done"[..]));
    });
}

#[test]
fn callers_of_one_service_are_served_at_the_same_time() {
    let both = Arc::new(Barrier::new(2));
    let mesh = mesh(["alpha", "beta"], |node| {
        let both = both.clone();
        node.on_service("meet", move |_, _| {
            both.wait(); // returns only when the other caller's request runs as well
            Ok(Vec::new())
        })
    });
    let [alpha, beta] = mesh.0.as_slice() else { panic!("two nodes") };
    eventually("alpha and beta are connected", || alpha.peers().len() == 1 && beta.peers().len() == 1);
    std::thread::scope(|scope| {
        let meet = |caller: &Running| caller.call_service("alpha", "meet", Vec::new(), b"", DEADLINE).map(drop);
        let other = scope.spawn(move || meet(beta));
        assert_eq!(meet(alpha), Ok(()));
        assert_eq!(other.join().expect("no panic"), Ok(()));
    });
}

#[test]
fn a_service_can_stop_its_node() {
    let place: Arc<Mutex<Option<Running>>> = Arc::default();
    let node = place.clone();
    let mut stops = Node::new("alpha", 0, 1);
    stops.on_service("stop", move |_, _| {
        let node = node.lock().map_err(|error| error.to_string())?.take();
        node.ok_or("it stops already")?.stop();
        Ok(Vec::new())
    });
    let running = stops.start().expect("starts");
    *place.lock().expect("no panic") = Some(running.clone());
    let _ = running.call_service("alpha", "stop", Vec::new(), b"", DEADLINE); // the answer may come too late
    assert!(running.join().is_ok());
}

/// Asks `alpha` from `beta` for `service`, `count` times at once, and returns the order of the answers.
fn answers_in_order(seed: u64, count: usize) -> Vec<usize> {
    let mut world = World::new(seed);
    let [alpha, beta] = ["alpha", "beta"].map(|name| {
        let mut node = Node::new(name, 0, 1);
        node.on_service("echo", |_, body| Ok(body.to_vec()));
        world.add_node(name, node.stack().expect("composes"))
    });
    world.run_for(Duration::from_secs(2));
    let to = RequestTarget::Incarnation(world.incarnation(alpha));
    let mut asked: Vec<(usize, CallTicket<OutgoingRequest>)> = (0..count)
        .map(|number| {
            let (name, body) = (service_name("echo").into(), Bytes::new());
            let ask = OutgoingRequest { to, name, version: 1, params: Vec::new(), body };
            (number, world.call_later(beta, ask, DEADLINE))
        })
        .collect();
    let mut answered = Vec::new();
    while !asked.is_empty() {
        world.run_for(Duration::from_micros(10));
        asked.retain(|(number, pending)| match world.outcome(pending) {
            Some(answer) => {
                assert_eq!(answer, Ok(Bytes::new()));
                answered.push(*number);
                false
            }
            None => true,
        });
    }
    answered
}

#[test]
fn one_caller_gets_its_answers_in_order_also_in_the_simulator() {
    for seed in 0..5 {
        assert_eq!(answers_in_order(seed, 20), (0..20).collect::<Vec<_>>(), "seed {seed}");
    }
}
