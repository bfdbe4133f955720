//! Leases and locks as a program uses them: in virtual time, and with a holder in a stopped process.

use crate::process::{DEADLINE, Port};
use nodewright::map::{KeyChange, Lease, MapChanges, MapHandle, Transaction, TxnOutcome};
use nodewright::sim::{NodeIndex, World};
use nodewright::{CallError, Node, Running};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

fn cluster() -> (World, Vec<MapHandle>) {
    let mut world = World::new(1);
    for name in ["alpha", "beta", "gamma"] {
        world.add_node(name, Node::new(name, 0, 2).has_replicated_log("data").stack().expect("a valid node"));
    }
    let maps = world.all().map(|node| world.handle(node).map()).collect();
    world.run_for(5 * SECOND);
    (world, maps)
}

fn put(key: &'static str, value: &'static str) -> Transaction {
    Transaction::default().put(key, value)
}

fn lock(world: &mut World, map: &MapHandle) -> Lease {
    world.block_on(map.lock_async("lock", TTL, DEADLINE)).expect("the lock becomes free")
}

#[track_caller]
fn refusal<T: std::fmt::Debug>(result: Result<T, CallError>) -> String {
    match result {
        Err(CallError::Refused(why)) => why,
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn keys_last_while_their_node_lives_and_a_watch_sees_their_end() {
    let (mut world, maps) = cluster();
    let lease = world.block_on(maps[0].lease_async(TTL, DEADLINE)).expect("a lease");
    world.block_on(lease.commit_async(put("a", "1").put("b", "2"), DEADLINE)).expect("done");
    let Ok(TxnOutcome::Done { version }) = world.block_on(maps[1].commit_async(put("b", "kept"), DEADLINE)) else {
        panic!("the write failed");
    };
    world.run_for(5 * TTL);
    assert!(lease.is_valid());

    world.crash(NodeIndex(0));
    let crashed = world.now();
    let Ok(MapChanges::Changes { changes, .. }) = world.block_on(maps[1].watch_async("", version, DEADLINE)) else {
        panic!("no change");
    };
    assert!(matches!(&changes[..], [KeyChange { key, value: None, .. }] if key == "a"), "{changes:?}");
    let waited = world.now().since(crashed);
    assert!(waited > TTL / 2 && waited < TTL + SECOND, "{waited:?}");
}

#[test]
fn a_watch_tells_the_index_of_another_log_from_one_that_its_node_has_not_reached() {
    let (mut world, maps) = cluster();
    let foreign = world.block_on(maps[0].watch_async("", 1000, DEADLINE));
    assert!(matches!(foreign, Ok(MapChanges::Gone { .. })), "{foreign:?}");

    world.stop(NodeIndex(2));
    let [first, _] = ["a", "b"].map(|key| world.block_on(maps[0].commit_async(put(key, "1"), DEADLINE)));
    let Ok(TxnOutcome::Done { version }) = first else { panic!("{first:?}") };
    world.restart(NodeIndex(2), true);
    let lagging = world.handle(NodeIndex(2)).map();
    let found = world.block_on(lagging.watch_async("", version, DEADLINE));
    assert!(matches!(&found, Ok(MapChanges::Changes { changes, .. }) if changes[0].key == "b"), "{found:?}");
}

#[test]
fn the_leases_of_a_node_share_their_renewals() {
    let (mut world, maps) = cluster();
    let take = |_| {
        world.run_for(TTL / 30);
        world.block_on(maps[0].lease_async(TTL, DEADLINE)).expect("a lease")
    };
    let leases: Vec<Lease> = (0..8).map(take).collect();
    world.run_for(TTL);
    let index = |world: &mut World| world.block_on(maps[0].commit_async(put("a", "1"), DEADLINE));
    let before = index(&mut world);
    world.run_for(5 * TTL);
    let (Ok(TxnOutcome::Done { version: first }), Ok(TxnOutcome::Done { version: last })) = (before, index(&mut world))
    else {
        panic!("a write has failed");
    };
    assert!((20..=22).contains(&(last - first)), "{first} {last}");
    assert!(leases.iter().all(Lease::is_valid));
}

#[test]
fn a_lease_expires_after_a_restart_of_all_nodes() {
    let (mut world, maps) = cluster();
    let held = lock(&mut world, &maps[0]);
    world.block_on(held.commit_async(put("a", "1"), DEADLINE)).expect("done");
    world.all().for_each(|node| world.crash(node));
    world.all().for_each(|node| world.restart(node, true));
    world.run_for(2 * TTL);
    assert_eq!(world.block_on(maps[1].get_async("a", DEADLINE)), Ok(None));
    assert!(refusal(world.block_on(held.commit_async(put("a", "2"), DEADLINE))).contains("has ended"));
}

#[test]
fn waiters_are_served_in_order_and_a_dropped_lock_passes_on() {
    let (mut world, maps) = cluster();
    let first = lock(&mut world, &maps[0]);
    let served = Arc::new(Mutex::new(Vec::new()));
    for (waiter, node) in [2, 0, 1, 2].into_iter().enumerate() {
        let (next, served) = (maps[node].lock_async("lock", TTL, DEADLINE), served.clone());
        world.spawn(async move {
            let _held = next.await.expect("its turn comes");
            served.lock().expect("no panic").push(waiter);
        });
        world.run_for(SECOND);
    }
    world.run_for(2 * TTL);
    assert!(served.lock().expect("no panic").is_empty());
    drop(first);
    world.run_for(SECOND);
    assert_eq!(*served.lock().expect("no panic"), [0, 1, 2, 3]);
}

#[test]
fn waiters_that_give_up_leave_the_queue() {
    let (mut world, maps) = cluster();
    let first = lock(&mut world, &maps[0]);
    assert!(matches!(world.block_on(maps[1].try_lock_async("lock", TTL, DEADLINE)), Ok(None)));
    assert!(refusal(world.block_on(maps[1].lock_async("lock", TTL, SECOND))).contains("was held"));
    // One future is dropped before its grant is known, and one in the queue.
    for waits in [Duration::ZERO, SECOND] {
        let mut waiting = Box::pin(maps[2].lock_async("lock", TTL, DEADLINE));
        assert!(waiting.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop())).is_pending());
        world.run_for(waits);
    }
    world.run_for(SECOND);
    world.block_on(first.release_async(DEADLINE)).expect("released");
    assert!(matches!(world.block_on(maps[1].try_lock_async("lock", TTL, DEADLINE)), Ok(Some(_))));
}

#[test]
fn a_stopped_node_frees_its_lock_at_once() {
    for holder in 0..3 {
        let (mut world, maps) = cluster();
        let first = lock(&mut world, &maps[holder]);
        world.stop(NodeIndex(holder));
        assert!(!first.is_valid());
        let stopped = world.now();
        assert!(lock(&mut world, &maps[(holder + 1) % 3]).token().number() > first.token().number());
        assert!(world.now().since(stopped) < TTL / 2);
    }
}

#[test]
fn a_holder_without_a_majority_gives_up_before_the_next_holder_begins() {
    let (mut world, maps) = cluster();
    let first = lock(&mut world, &maps[0]);
    world.partition(&[NodeIndex(0)]);
    world.block_on(first.lost());
    let fenced = maps[1].fenced(&first.token());
    assert!(world.block_on(fenced.commit_async(put("a", "still held"), DEADLINE)).is_ok());
    let _second = lock(&mut world, &maps[1]);
    let late = fenced.commit_async(put("a", "late"), DEADLINE);
    assert!(refusal(world.block_on(late)).contains("has ended"));
    world.heal();
    world.run_for(TTL);
    assert!(!first.is_valid());
}

#[test]
fn a_job_runs_on_one_node_and_moves_when_that_node_is_cut_off() {
    let (mut world, maps) = cluster();
    let steps = Arc::new(Mutex::new(Vec::new()));
    for (node, map) in maps.iter().enumerate() {
        let (handle, steps) = (world.handle(NodeIndex(node)), steps.clone());
        let job = map.while_leader_async("job", TTL, move |term| {
            steps.lock().expect("no panic").push((term.token().number(), node));
            let pause = handle.sleep(SECOND);
            async {
                pause.await;
                ControlFlow::<()>::Continue(())
            }
        });
        world.spawn(async { _ = job.await });
    }
    let terms = || {
        let mut terms = steps.lock().expect("no panic").clone();
        terms.dedup();
        terms
    };
    world.run_for(3 * TTL);
    let [(_, leader)] = terms()[..] else { panic!("{:?}", terms()) };
    world.partition(&[NodeIndex(leader)]);
    world.run_for(3 * TTL);
    assert!(matches!(terms()[..], [first, second] if second.0 > first.0 && second.1 != leader), "{:?}", terms());
}

#[test]
#[ignore = "slow"]
fn mistakes_and_limits_are_refused_with_their_remedy() {
    let (mut world, maps) = cluster();
    assert!(refusal(world.block_on(maps[0].lease_async(Duration::ZERO, DEADLINE))).contains("1 s to 24 h"));
    assert!(refusal(world.block_on(maps[0].lock_async("", TTL, DEADLINE))).contains("1 to 512 bytes"));
    let job = maps[0].while_leader_async("job", Duration::MAX, |_| async { ControlFlow::Break(()) });
    assert!(refusal(world.block_on(job)).contains("1 s to 24 h"));
    let lease = || maps[0].lease_async(100 * TTL, DEADLINE);
    let mut leases: Vec<_> = (0..1024).map(|_| world.block_on(lease()).expect("below the limit")).collect();
    assert!(refusal(world.block_on(lease())).contains("1024 leases"));
    leases.pop();
    world.run_for(SECOND);
    assert!(world.block_on(lease()).is_ok());
}

/// Tells the child process of the test its directory and the ports of the cluster.
const CLUSTER: &str = "TEST_LEASES_CLUSTER";
const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

fn start(node: usize, ports: &[u16], dir: &Path) -> Running {
    let peers = (0..3).filter(|peer| *peer != node).map(|peer| format!("{}@127.0.0.1:{}", NAMES[peer], ports[peer]));
    let mut builder = Node::new(NAMES[node], ports[node], 2);
    builder.has_peers(peers).has_documents(dir.join(NAMES[node])).start().expect("the node starts")
}

/// Repeats a call until its outcome is known. A node that was paused for long restarts.
fn settled<T, E>(mut call: impl FnMut() -> Result<T, E>, is_fenced: impl Fn(&E) -> bool) -> Option<T> {
    let mut outcomes = std::iter::repeat_with(|| {
        std::thread::sleep(Duration::from_millis(50));
        call()
    });
    outcomes.find(|outcome| outcome.as_ref().map_or_else(&is_fenced, |_| true))?.ok()
}

/// Checks its lock, waits while its process is stopped, and then writes although the lock has ended.
fn paused_holder(node: &Running) {
    let is_fenced = |error: &dyn std::fmt::Display| error.to_string().contains("fencing token has ended");
    let documents = node.documents();
    settled(|| documents.create_collection("reports"), |_| false);
    let job = node.map().while_leader("report", 3 * SECOND, |term| {
        let (map, documents) = (node.map().fenced(&term.token()), documents.fenced(&term.token()));
        let write = |text: &'static str| {
            let by_map = settled(|| map.commit(put("report", text), DEADLINE), |error| is_fenced(error));
            let report = serde_json::json!({ "_id": "report", "text": text });
            let by_documents = settled(|| documents.upsert("reports", &report), |error| is_fenced(error));
            (by_map.is_some(), by_documents.is_some())
        };
        if write("in time") != (true, true) || !term.is_valid() {
            return ControlFlow::Continue(()); // a busy machine has cost it the term
        }
        println!("\nholder pauses");
        std::io::stdin().read_line(&mut String::new()).expect("the parent closes it");
        ControlFlow::Break((term.is_valid(), write("too late")))
    });
    println!("holder ends with {job:?}");
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have ended
        let _ = self.0.wait();
    }
}

#[test]
fn a_holder_that_is_stopped_for_longer_than_its_lease_writes_nothing_afterwards() {
    if let Ok(cluster) = std::env::var(CLUSTER) {
        let (dir, ports): (String, Vec<u16>) = serde_json::from_str(&cluster).expect("as the parent wrote it");
        return paused_holder(&start(2, &ports, Path::new(&dir)));
    }
    let dir = std::env::temp_dir().join(format!("nodewright-leases-{}", std::process::id()));
    let kept = [(); 3].map(|()| Port::keep());
    let ports = kept.each_ref().map(|port| port.address.port());
    let nodes = [0, 1].map(|node| start(node, &ports, &dir));

    let mut command = Command::new(std::env::current_exe().expect("this test"));
    let name = "leases::a_holder_that_is_stopped_for_longer_than_its_lease_writes_nothing_afterwards";
    command.args(["--exact", name, "--nocapture"]).env(CLUSTER, serde_json::json!([dir, ports]).to_string());
    let mut child =
        Killed(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the test starts again"));
    let (sender, lines) = std::sync::mpsc::channel();
    let printed = BufReader::new(child.0.stdout.take().expect("piped")).lines().map_while(Result::ok);
    std::thread::spawn(move || {
        printed.filter(|line| line.starts_with("holder")).try_for_each(|line| sender.send(line))
    });

    assert_eq!(lines.recv_timeout(2 * DEADLINE).as_deref(), Ok("holder pauses"));
    kill_process(Pid::from_child(&child.0), Signal::STOP).expect("our child");
    let next = nodes[0].map().lock("report", 6 * TTL, DEADLINE).expect("the lease of the stopped holder expires");
    assert_eq!(next.wait_lost(Duration::ZERO), Ok(false));
    drop(child.0.stdin.take());
    kill_process(Pid::from_child(&child.0), Signal::CONT).expect("our child");
    let ended = lines.recv_timeout(2 * DEADLINE).ok();
    assert_eq!(ended.as_deref(), Some("holder ends with Ok((false, (false, false)))"));

    assert_eq!(nodes[0].map().get("report", DEADLINE).expect("read").expect("written").value, "in time");
    let report = nodes[0].documents().timeout(DEADLINE).get::<serde_json::Value>("reports", "report").expect("read");
    assert!(format!("{report:?}").contains("in time"), "{report:?}");
    drop(child);
    nodes.iter().for_each(Running::stop);
    assert!(!next.is_valid());
    std::fs::remove_dir_all(dir).expect("ours");
}

#[test]
fn a_lock_that_nobody_holds_is_freed_long_before_its_time() {
    for is_answer_lost in [true, false] {
        let (mut world, maps) = cluster();
        let leader = world.all().find(|node| world.inspect_row(*node, "replicated_log", "role").unwrap() == "leads");
        let (leader, long) = (leader.expect("a leader"), 100 * TTL);
        let caller = world.all().find(|node| *node != leader).expect("a follower");
        if is_answer_lost {
            world.block(leader, caller);
            assert!(world.block_on(maps[caller.0].lock_async("lock", long, SECOND / 4)).is_err());
        } else {
            let lease = world.block_on(maps[caller.0].lock_async("lock", long, DEADLINE)).expect("free");
            let others = Vec::from_iter(world.all().filter(|node| *node != caller));
            others.iter().for_each(|node| world.crash(*node));
            world.run_for(5 * SECOND);
            drop(lease);
            world.run_for(6 * TTL);
            others.iter().for_each(|node| world.restart(*node, true));
        }
        world.heal();
        world.run_for(2 * TTL);
        assert!(world.block_on(maps[leader.0].lock_async("lock", TTL, TTL)).is_ok(), "{is_answer_lost}");
    }
}
