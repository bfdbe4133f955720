//! `NodeHandle` on threads and in the simulator: calls, sleeps and tasks; the futures of the map and the documents.

use super::node_api::{DEADLINE, lone};
use super::node_async::block_on;
use super::node_log::Directories;
use crate::wait::eventually;
use nodewright::component::{Answers, Call, Context, NetComponent, Reply, SLACK};
use nodewright::documents::{Documents, Filter};
use nodewright::map::{Consistency, MapChanges, Transaction};
use nodewright::sim::{FaultPlan, NodeIndex, World};
use nodewright::{CallError, Delivery, MessageType, Node, NodeHandle};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Desk;

/// Is answered at once.
struct Echo(u32);
/// Is never answered.
struct Ignored;
/// Reports its arrival, and blocks the component until the second channel closes.
struct Block(mpsc::Sender<()>, mpsc::Receiver<()>);

macro_rules! calls {
    ($($call:ty),*) => {$(
        impl Call for $call {
            type To = Desk;
            type Reply = u32;
            type Error = CallError;
        }
    )*};
}
calls!(Echo, Ignored, Block);

impl Answers<Echo> for Desk {
    fn answer(&mut self, Echo(number): Echo, reply: Reply<Echo>, cx: &mut Context<'_, Self>) {
        reply.send(Ok(number), cx);
    }
}

impl Answers<Ignored> for Desk {
    fn answer(&mut self, _: Ignored, _: Reply<Ignored>, _: &mut Context<'_, Self>) {}
}

impl Answers<Block> for Desk {
    fn answer(&mut self, Block(arrived, gate): Block, _: Reply<Block>, _: &mut Context<'_, Self>) {
        arrived.send(()).expect("the test waits");
        let _ = gate.recv();
    }
}

impl NetComponent for Desk {
    const NAME: &'static str = "desk";
    type Message = ();
    type Signal = ();
}

fn desk() -> Node {
    Node::new("alpha", 0, 1).has_component(Desk::default).take()
}

fn simulated(mut node: Node) -> (World, NodeIndex, NodeHandle) {
    let mut world = World::new(7);
    let alpha = world.add_node("alpha", node.stack().expect("a valid node"));
    let handle = world.handle(alpha);
    (world, alpha, handle)
}

/// A node whose callback stores each message in the map, from a task.
fn archive(dir: &std::path::Path) -> Node {
    let mut node = Node::new("alpha", 0, 1);
    let handle = node.handle();
    node.has_documents(Documents::from(dir.to_path_buf())).has_reliable_delivery();
    node.on_receive_message(MessageType::ReliableDelivery, move |message| {
        let put = Transaction::default().put("heard", message.text().unwrap_or_default().to_string());
        let commit = handle.map().commit_async(put, DEADLINE);
        handle.spawn(async move { _ = commit.await.expect("committed") }).expect("room for a task");
    });
    node
}

/// The same program for both drivers.
async fn program(node: NodeHandle) {
    let map = node.map();
    let heard = map.watch_async("heard", 0, DEADLINE).await.expect("the callback writes");
    assert!(matches!(heard, MapChanges::Changes { .. }), "{heard:?}");
    assert_eq!(map.get_async("heard", DEADLINE).await.expect("read").expect("stored").value, "hello");
    let put = || map.commit_with_key_async(7, Transaction::default().put("k", "v"), DEADLINE);
    assert_eq!(put().await.expect("done"), put().await.expect("repeated"), "the same version");
    let page = map.list_async("", None, 10, Consistency::Linearizable, DEADLINE).await.expect("listed");
    assert_eq!(page.value.entries.len(), 2);

    let documents = node.documents().timeout(DEADLINE);
    assert!(documents.create_collection_async("people").await.expect("created").value);
    let written = documents.insert_async("people", json!({"_id": "ada"})).await.expect("stored");
    assert!(documents.insert_async("people", json!({"_id": "ada"})).await.is_err(), "the id exists");
    assert_eq!(documents.get_async::<Value>("people", "ada").await.expect("read"), Some(json!({"_id": "ada"})));
    let all = Filter::parse(&json!({})).expect("a filter");
    assert_eq!(documents.count_async("people", all).await.expect("counted").value, 1);
    let mut changes = documents.changes_after("people", written.index - 1).into_stream();
    assert_eq!(changes.next().await.expect("a change").expect("read").index, written.index);

    let before = node.now();
    node.sleep(SECOND / 20).await;
    assert!(node.now().since(before) >= SECOND / 20);
}

#[test]
fn one_program_runs_on_threads() {
    let dirs = Directories::new();
    let mesh = lone(&mut archive(dirs.path()));
    mesh.0[0].broadcast(Delivery::Reliable, "hello").expect("sent");
    let tokio = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    tokio.block_on(tokio.spawn(program(mesh.0[0].node_handle()))).expect("no panic");
}

#[test]
fn one_program_runs_in_the_simulator() {
    let (mut world, alpha, handle) = simulated(archive("data".as_ref()));
    world.broadcast(alpha, Delivery::Reliable.kind(), "hello");
    world.block_on(program(handle.clone()));
    let refused = handle.map().get("heard", SECOND);
    assert!(matches!(&refused, Err(CallError::Refused(why)) if why.contains("block_on")), "{refused:?}");
    assert!(matches!(handle.documents().changes_after("people", 0).next(), Some(Err(_))), "it would wait for ever");
}

#[test]
fn a_read_of_the_map_answers_all_its_keys_or_is_refused() {
    let (mut world, _, handle) = simulated(archive("data".as_ref()));
    let mut read = |count: usize| {
        let keys = (0..count).map(|key| key.to_string().into()).collect();
        world.block_on(handle.map().get_all_async(keys, Consistency::Linearizable, DEADLINE))
    };
    assert_eq!(read(1000).expect("read").value.len(), 1000);
    let refused = read(1001);
    assert!(matches!(&refused, Err(CallError::Refused(why)) if why.contains("at most 1000 keys")), "{refused:?}");
}

#[test]
fn a_missing_component_names_its_builder_call() {
    let (mut world, _, handle) = simulated(desk());
    let mesh = lone(&mut desk());
    for refused in
        [world.block_on(handle.map().get_async("k", SECOND)), block_on(mesh.0[0].map().get_async("k", SECOND))]
    {
        assert!(matches!(&refused, Err(CallError::Refused(why)) if why.contains(".has_replicated_log")), "{refused:?}");
    }
}

#[test]
fn a_future_waits_for_a_full_mailbox_without_blocking() {
    let mesh = lone(&mut desk());
    let handle = mesh.0[0].node_handle();
    let ((arrived, arrival), (gate, closed)) = (mpsc::channel(), mpsc::channel());
    let blocker = handle.clone();
    std::thread::spawn(move || drop(blocker.call_later(Block(arrived, closed), DEADLINE)));
    arrival.recv_timeout(DEADLINE).expect("the component is blocked");
    let mut waiting: Vec<_> = (0..1100).map(|number| Box::pin(handle.call_async(Echo(number), DEADLINE))).collect();
    for call in &mut waiting {
        assert!(call.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop())).is_pending());
    }
    assert_eq!(block_on(handle.call_async(Echo(0), SECOND / 50)), Err(CallError::NotReady));
    drop(gate);
    for (number, call) in (0..).zip(waiting) {
        assert_eq!(block_on(call), Ok(number));
    }
}

#[test]
fn tasks_begin_with_the_start_survive_a_panic_of_another_and_end_with_the_stop() {
    let mut node = desk();
    let (handle, (told, heard)) = (node.handle(), mpsc::channel());
    assert_eq!(handle.call(Echo(1), SECOND), Err(CallError::NotReady));
    handle.spawn(async { panic!("planted") }).expect("kept");
    let inner = handle.clone();
    let task = async move {
        let answers = (inner.call(Echo(1), DEADLINE), inner.call_async(Echo(2), DEADLINE).await);
        told.send(answers).expect("the test waits");
        inner.sleep(Duration::MAX).await;
        drop(told);
    };
    handle.spawn(task).expect("kept");
    let running = node.start().expect("it starts");
    let answers = heard.recv_timeout(DEADLINE).expect("the task runs");
    assert!(matches!(answers, (Err(CallError::Refused(_)), Ok(2))), "{answers:?}");
    let open = handle.call_later(Ignored, DEADLINE);
    running.stop();
    assert_eq!(heard.try_recv(), Err(TryRecvError::Disconnected), "the task is dropped");
    assert!(matches!(open.wait(), Err(CallError::PeerGone(_))));
    assert_eq!(handle.spawn(async {}), Err(CallError::Stopping));
    assert_eq!(block_on(handle.call_async(Echo(3), DEADLINE)), Err(CallError::Stopping));
}

#[test]
fn a_task_can_stop_its_node() {
    let running = desk().start().expect("it starts");
    let (inner, handle) = (running.clone(), running.node_handle());
    handle.spawn(async move { inner.stop() }).expect("spawned");
    eventually("the node stops", || handle.call(Echo(1), SECOND) == Err(CallError::Stopping));
    assert_eq!(running.join(), Ok(()));
}

#[test]
fn handles_keep_nothing_alive() {
    let holding = |held: &Arc<()>| {
        let (mut node, in_task, in_callback) = (desk(), held.clone(), held.clone());
        let (for_task, for_callback) = (node.handle(), node.handle());
        let task = async move {
            for_task.sleep(Duration::MAX).await;
            drop(in_task);
        };
        node.handle().spawn(task).expect("kept");
        node.has_reliable_delivery();
        node.on_receive_message(MessageType::ReliableDelivery, move |_| _ = (&in_callback, &for_callback));
        node
    };
    let held = Arc::new(());
    drop(holding(&held));
    assert_eq!(Arc::strong_count(&held), 1, "never started");
    for runs in [false, true] {
        let (mut world, _, handle) = simulated(holding(&held));
        if runs {
            world.run_for(SECOND);
        }
        assert_eq!(Arc::strong_count(&held), 3);
        drop(world);
        assert_eq!(Arc::strong_count(&held), 1, "the world is dropped");
        assert_eq!(handle.spawn(async {}), Err(CallError::Stopping));
    }
    let running = holding(&held).start().expect("it starts");
    let _kept = running.node_handle();
    running.stop();
    drop(running);
    eventually("the stopped node is dropped", || Arc::strong_count(&held) == 1);
}

#[test]
fn the_number_of_tasks_is_limited() {
    let (mut world, alpha, handle) = simulated(desk());
    let accepted = (0..70_000).take_while(|_| handle.spawn(std::future::pending()).is_ok()).count();
    assert_eq!(accepted, 65_536);
    world.crash(alpha);
    world.restart(alpha, true);
    assert_eq!(handle.spawn(async {}), Ok(()));
}

/// Counts each second.
fn ticker(handle: &NodeHandle) -> (impl Future<Output = ()> + Send + use<>, impl Fn() -> u64 + use<>) {
    let (handle, ticks) = (handle.clone(), Arc::new(AtomicU64::new(0)));
    let counted = ticks.clone();
    let task = async move {
        loop {
            handle.sleep(SECOND).await;
            counted.fetch_add(1, Ordering::Relaxed);
        }
    };
    (task, move || ticks.load(Ordering::Relaxed))
}

#[test]
fn a_simulated_task_shares_the_fate_of_its_node() {
    let (mut world, alpha, handle) = simulated(desk());
    let ((on_node, inside), (off_node, outside)) = (ticker(&handle), ticker(&handle));
    handle.spawn(on_node).expect("spawned");
    world.spawn(off_node);
    world.run_for(SECOND * 5 / 2);
    assert_eq!((inside(), outside()), (2, 2));
    world.pause(alpha);
    world.run_for(3 * SECOND);
    assert_eq!((inside(), outside()), (2, 5));
    world.resume(alpha);
    world.run_for(SECOND / 10);
    assert_eq!((inside(), outside()), (3, 5));
    world.advance_clock(alpha, SECOND);
    world.run_for(SECOND / 10);
    assert_eq!((inside(), outside(), handle.now()), (4, 6, world.clock(alpha)));
    world.crash(alpha);
    world.restart(alpha, true);
    world.run_for(3 * SECOND);
    assert_eq!((inside(), outside()), (4, 9));
}

#[test]
fn simulated_calls_tell_what_is_known_about_their_effect() {
    let (mut world, alpha, handle) = simulated(desk());
    world.pause(alpha);
    let before = world.now();
    assert_eq!(world.block_on(handle.call_async(Echo(1), SECOND)), Err(CallError::TimedOut(SECOND)));
    assert!(world.now().since(before) < 2 * SECOND + SLACK);
    world.resume(alpha);
    let open = handle.call_later(Ignored, DEADLINE);
    world.crash(alpha);
    assert!(matches!(open.try_take(), Some(Err(CallError::PeerGone(_)))));
    assert_eq!(world.block_on(handle.call_async(Echo(2), SECOND)), Err(CallError::Stopping));
    // A client that repeats its call at once must not stop virtual time.
    let client = handle.clone();
    world.spawn(async move { while client.call_async(Echo(3), SECOND).await.is_err() {} });
    world.run_for(SECOND);
    world.restart(alpha, true);
    assert_eq!(world.block_on(handle.call_async(Echo(4), SECOND)), Ok(4));
}

#[test]
fn the_order_of_tasks_depends_on_the_seed_alone() {
    let run = |seed| {
        let mut world = World::new(seed);
        let alpha = world.add_node("alpha", desk().stack().expect("a valid node"));
        world.set_faults(FaultPlan::all());
        let order = Arc::new(Mutex::new(Vec::new()));
        for task in 0..8 {
            let (handle, order) = (world.handle(alpha), order.clone());
            world.spawn(async move {
                for _ in 0..20 {
                    let answer = handle.call_async(Echo(task), SECOND).await;
                    order.lock().expect("no panic").push(answer);
                    handle.sleep(SECOND / 4).await;
                }
            });
        }
        world.run_for(10 * SECOND);
        (order.lock().expect("no panic").clone(), world.trace().hash())
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1).0, run(2).0);
}

#[test]
#[should_panic(expected = "planted")]
fn a_panic_of_a_simulated_task_fails_the_run() {
    let (mut world, _, handle) = simulated(desk());
    handle.spawn(async { panic!("planted") }).expect("spawned");
    world.run_for(SECOND);
}

#[test]
#[should_panic(expected = "is stuck")]
fn a_future_that_nothing_wakes_fails_the_run() {
    World::new(7).block_on(std::future::pending::<()>());
}
