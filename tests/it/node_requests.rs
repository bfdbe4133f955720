//! Typed requests: versions, concurrency, futures, late answers, and receivers that have not connected yet.

use crate::node_api::{DEADLINE, Mesh, lone, mesh, row};
use crate::node_async::block_on;
use crate::node_messages::{Body, Compact, Described};
use crate::wait::eventually;
use nodewright::sim::{NodeIndex, World};
use nodewright::{Ask, Bytes, CallError, MessageBody, Node, RequestFuture, Responder};
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::channel;
use std::sync::{Arc, Barrier};
use std::task::{Context, Waker};
use std::time::Duration;

type Number = Described<u64>;

const SECOND: Duration = Duration::from_secs(1);

fn number(value: u64) -> Number {
    Body(value)
}

#[track_caller]
fn refusal<T: Debug>(outcome: Result<T, CallError>) -> String {
    match outcome {
        Err(CallError::Refused(why)) => why,
        other => panic!("{other:?} is no refusal"),
    }
}

/// Sends a request that cannot be answered yet.
fn sent<R: MessageBody>(mut request: RequestFuture<R>) -> RequestFuture<R> {
    assert!(Pin::new(&mut request).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    request
}

#[test]
fn each_version_has_its_handler_and_a_wrong_answer_is_refused_before_the_handler_runs() {
    #[derive(serde::Serialize, serde::Deserialize, Debug)]
    struct Other(u64);
    impl MessageBody for Other {
        const KIND: &'static str = "other";
    }
    let runs = Arc::new(AtomicUsize::new(0));
    let mesh = mesh(["alpha", "beta"], |node| {
        let runs = runs.clone();
        node.on_request::<Compact<u64>, Compact<u64>>(move |_| Ok(Body(runs.fetch_add(1, SeqCst) as u64)))
            .on_short_request::<Compact<u64, 2>, Number>(|_| Ok(number(2)))
            .on_short_request::<Number, Number>(|_| Ok(number(3)))
            .on_short_request::<Described<u64, 2>, Number>(|_| Ok(number(4)))
    });
    let (alpha, first) = (&mesh.0[0], Body::<_, false>(0u64));
    assert!(refusal(alpha.request::<_, Other>("beta", &first, DEADLINE)).contains("expects 'other' version 1"));
    refusal(alpha.request::<_, Compact<u64, 2>>("beta", &first, DEADLINE));
    refusal(alpha.request::<_, Number>("beta", &first, DEADLINE));
    assert_eq!(alpha.request("beta", &first, DEADLINE), Ok(first), "the first run");
    assert_eq!(alpha.request("beta", &Body::<_, false, 2>(0u64), DEADLINE), Ok(number(2)));
    assert_eq!(alpha.request("beta", &number(0), DEADLINE), Ok(number(3)));
    assert_eq!(alpha.request("beta", &Body::<_, true, 2>(0u64), DEADLINE), Ok(number(4)));
    let third = alpha.request::<_, Number>("beta", &Body::<_, true, 3>(0u64), DEADLINE);
    assert!(refusal(third).contains("it has version 1 and 2, not 3"));
}

#[test]
fn mistakes_with_handlers_are_reported_before_the_start() {
    let mut node = Node::new("alpha", 0, 1);
    node.on_request::<Number, Number>(|it| Ok(it.value)).on_concurrent_request::<Number, Number>(0, |it| Ok(it.value));
    let report = node.plan().expect_err("two mistakes").to_string();
    assert!(report.contains("has a handler already") && report.contains("must be 1 to 1024"), "{report}");
}

#[test]
fn a_concurrent_handler_runs_up_to_its_limit_for_one_caller_and_leaves_room_for_others() {
    const LIMIT: usize = 12; // more than the shared threads
    let all = Arc::new(Barrier::new(LIMIT + 1));
    let mesh = mesh(["alpha", "beta"], |node| {
        let all = all.clone();
        node.on_service("fast", |_, _| Ok(Vec::new())).on_concurrent_request::<Number, Number>(LIMIT, move |asked| {
            all.wait();
            Ok(asked.value)
        })
    });
    let [alpha, beta] = mesh.0.as_slice() else { panic!("two nodes") };
    let asked: Vec<RequestFuture<Number>> =
        (0..2 * LIMIT as u64).map(|n| sent(alpha.request_async("beta", &number(n), DEADLINE))).collect();
    eventually("half of the requests wait", || row(beta, "services", "requests waiting") == LIMIT.to_string());
    assert_eq!(alpha.call_service("beta", "fast", Vec::new(), b"", DEADLINE), Ok(Bytes::new()));
    all.wait();
    all.wait();
    for (n, answer) in (0..).zip(asked) {
        assert_eq!(block_on(answer), Ok(number(n)));
    }
}

#[test]
fn a_deferred_handler_answers_from_another_thread_and_keeps_its_limit() {
    let (pass, passed) = channel::<(u64, Responder<Number>)>();
    let node = lone(Node::new("alpha", 0, 1).on_deferred_request::<Number, Number>(2, move |asked, responder| {
        assert_ne!(asked.0, 13, "planted");
        drop(pass.send((asked.0, responder)));
    }));
    let alpha = &node.0[0];
    let panicked = alpha.request::<_, Number>("alpha", &number(13), DEADLINE);
    assert!(matches!(panicked, Err(CallError::Failed(_))), "{panicked:?}");

    let [one, two, three] = [1, 2, 3].map(|n| sent::<Number>(alpha.request_async("alpha", &number(n), DEADLINE)));
    let next = || passed.recv_timeout(DEADLINE).expect("the handler starts a request");
    let ((1, first), (2, second)) = (next(), next()) else { panic!("in the order of arrival") };
    eventually("the third request waits", || row(alpha, "services", "requests waiting") == "1");
    second.send(Ok(number(20)));
    assert_eq!(block_on(two), Ok(number(20)));
    next().1.send(Err("not today".into()));
    assert!(refusal(block_on(three)).contains("not today"));
    drop(first);
    assert!(matches!(block_on(one), Err(CallError::Failed(why)) if why.contains("dropped its responder")));
}

#[test]
fn a_request_waits_for_a_configured_peer_that_starts_later() {
    let [alpha, beta] = ["alpha", "beta"].map(|name| {
        let mut node = Node::new(name, 0, 1);
        node.on_deferred_request::<Number, Number>(1, |asked, responder| responder.send(Ok(asked.value)));
        node.bind().expect("binds")
    });
    let addresses = [alpha.local_addr(), beta.local_addr()];
    let mut mesh = Mesh(vec![alpha.has_peers(addresses).and_then(|it| it.start()).expect("starts")]);
    let answer = sent::<Number>(mesh.0[0].request_async("beta", &number(1), DEADLINE));
    mesh.0.push(beta.has_peers(addresses).and_then(|it| it.start()).expect("starts"));
    assert_eq!(block_on(answer), Ok(number(1)));
}

/// Two nodes. Each answers a number after that many seconds.
fn sleepers(seed: u64) -> (World, [NodeIndex; 2]) {
    let mut world = World::new(seed);
    let nodes = ["alpha", "beta"].map(|name| {
        let mut node = Node::new(name, 0, 1);
        let handle = node.handle();
        node.on_deferred_request::<Number, Number>(2, move |asked, responder| {
            let slept = handle.sleep(Duration::from_secs(asked.0));
            let task = async move {
                slept.await;
                responder.send(Ok(asked.value));
            };
            handle.spawn(task).expect("the node runs");
        });
        world.add_node(name, node.stack().expect("composes"))
    });
    (world, nodes)
}

#[test]
fn futures_calls_and_deferred_answers_work_in_the_simulator() {
    for seed in 0..10 {
        let (mut world, [alpha, beta]) = sleepers(seed);
        let slow = world.call_later(alpha, Ask::<Number>::new("beta", &number(20)), DEADLINE);
        let fast = world.handle(alpha).request_async("beta", &number(1), DEADLINE);
        assert_eq!(world.block_on(fast), Ok(number(1)));
        assert_eq!(world.outcome(&slow), None);
        world.run_for(25 * SECOND);
        assert_eq!(world.outcome(&slow), Some(Ok(number(20))));

        // The crash drops a responder, which must neither answer for the next incarnation nor take its places.
        let lost = world.call_later(alpha, Ask::<Number>::new("beta", &number(20)), DEADLINE);
        world.run_for(SECOND);
        world.crash(beta);
        world.restart(beta, true);
        world.run_for(5 * SECOND);
        assert!(matches!(world.outcome(&lost), Some(Err(CallError::PeerGone(_)))), "seed {seed}");
        assert_eq!(world.call(alpha, Ask::new("beta", &number(2)), DEADLINE), Ok(number(2)));
    }
}

#[test]
fn a_deferred_request_that_has_waited_for_its_place_has_less_time() {
    for seed in 0..5 {
        let (mut world, mut node, (pass, passed)) = (World::new(seed), Node::new("alpha", 0, 1), channel());
        node.on_deferred_request::<Number, Number>(1, move |asked, responder| {
            drop(pass.send((asked.timeout, responder)));
        });
        let alpha = world.add_node("alpha", node.stack().expect("composes"));
        let _asked = [1, 2].map(|n| world.call_later(alpha, Ask::<Number>::new("alpha", &number(n)), 30 * SECOND));
        world.run_for(20 * SECOND);
        let (first, responder) = passed.try_recv().expect("the first request has started");
        responder.send(Ok(number(1)));
        world.run_for(SECOND);
        let (second, _) = passed.try_recv().expect("the second request has started");
        assert!(first > 28 * SECOND && second < 12 * SECOND, "seed {seed}: {first:?}, {second:?}");
    }
}

#[test]
fn a_request_waits_only_while_a_voter_is_missing() {
    let (mut world, [alpha, beta]) = sleepers(1);
    world.run_for(Duration::ZERO);
    world.crash(beta);
    let ask = |to| Ask::<Number>::new(to, &number(0));
    let begin = world.now();
    assert!(refusal(world.call(alpha, ask("beta"), 5 * SECOND)).contains("no node named 'beta' has connected"));
    assert!(world.now().since(begin) > 4 * SECOND);

    let [right, typo] = ["beta", "betta"].map(|to| world.call_later(alpha, ask(to), 10 * DEADLINE));
    world.run_for(SECOND);
    world.restart(beta, true);
    world.run_for(DEADLINE);
    assert_eq!(world.outcome(&right), Some(Ok(number(0))));
    assert!(refusal(world.outcome(&typo).expect("all voters are known")).contains("known nodes: beta"));
}

#[test]
fn a_small_request_does_not_overtake_a_large_one_to_the_same_handler() {
    let handled = Arc::new(AtomicUsize::new(0));
    let mesh = mesh(["alpha", "beta"], |node| {
        let handled = handled.clone();
        node.on_request::<Described<Bytes>, Number>(move |_| Ok(number(handled.fetch_add(1, SeqCst) as u64)))
    });
    eventually("they are connected", || mesh.0[0].peers().len() == 1);
    let send = |turn: usize| {
        let body: Described<Bytes> = Body(Bytes::from(vec![0; [100_000, 1][turn % 2]]));
        let mut request: RequestFuture<Number> = mesh.0[0].node_handle().request_async("beta", &body, DEADLINE);
        let early = Pin::new(&mut request).poll(&mut Context::from_waker(Waker::noop()));
        async move { if let std::task::Poll::Ready(answer) = early { answer } else { request.await } }
    };
    let answers = Vec::from_iter((0..200).map(send)).into_iter().map(|answer| block_on(answer).expect("answered").0);
    assert_eq!(Vec::from_iter(answers), Vec::from_iter(0..200));
}
