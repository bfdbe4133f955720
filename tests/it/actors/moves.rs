//! Shards that change their epoch while handlers run.

use super::{NAMES, SECOND, T, cluster};
use crate::node_log::Directories;
use nodewright::Node;
use nodewright::actor::{Actor, ActorContext, Actors, SimulatedDatabase, StatesHome, Store, StoreOrder};
use nodewright::sim::NodeIndex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Waits so many milliseconds, and passes the message on to the last of the keys.
#[derive(Serialize, Deserialize)]
struct Link;

impl Actor for Link {
    const NAME: &str = "link";
    type Message = (u64, Vec<u64>);
    type Answer = ();

    async fn handle(&mut self, (ms, mut keys): Self::Message, cx: &mut ActorContext<Self>) {
        cx.node().sleep(Duration::from_millis(ms)).await;
        if let Some(key) = keys.pop() {
            cx.node().actors::<Link>().ask_async(&key.to_string(), (ms, keys), T).await.expect("an answer");
        }
    }
}

#[test]
#[ignore = "slow"]
fn shards_move_quickly_while_handlers_ask_actors_that_also_get_direct_calls() {
    for seed in 20..23 {
        let mut world = cluster(seed, |_, node| _ = node.has_actors(Actors::new(|_| Link).shards(3).rest_after(2 * T)));
        let (report, failures) = flume::unbounded();
        for client in 0..60 {
            let (node, report) = (world.handle(NodeIndex(client % NAMES.len())), report.clone());
            let (links, mut rng) = (node.actors::<Link>(), fastrand::Rng::with_seed(client as u64));
            world.spawn(async move {
                let mut call = || {
                    let (inner, ms) = (rng.u64(..20), rng.u64(100..=200));
                    if client % 3 == 0 { (inner, (ms, vec![])) } else { (1000 + client as u64, (ms, vec![inner])) }
                };
                while report.is_empty() {
                    let (key, message) = call();
                    _ = links.ask_async(&key.to_string(), message, T).await.map_err(|error| report.send(error));
                }
            });
        }
        world.run_for(5 * SECOND);
        world.block_on(world.handle(NodeIndex(0)).actors::<Link>().hand_over_async(4 * SECOND)).unwrap();
        world.run_for(2 * SECOND);
        assert_eq!(failures.try_recv().ok(), None);
    }
}

/// Waits for ever, and holds a clone of its dependency meanwhile.
#[derive(Serialize, Deserialize)]
struct Sleeper;

impl Actor for Sleeper {
    const NAME: &str = "sleeper";
    type Message = ();
    type Answer = ();

    async fn handle(&mut self, (): (), cx: &mut ActorContext<Self>) {
        let _guard = cx.get::<Arc<()>>();
        std::future::pending().await
    }
}

#[test]
fn a_waiting_handler_is_dropped_when_its_shard_has_left() {
    let guards = [(); 3].map(Arc::new);
    let mut world =
        cluster(1, |at, node| _ = node.has_actors(Actors::new(|_| Sleeper).rest_after(2 * T).with(guards[at].clone())));
    let (sleepers, idle) = (world.handle(NodeIndex(0)).actors::<Sleeper>(), Arc::strong_count(&guards[0]));
    (0..20).for_each(|key| world.block_on(sleepers.tell_async(&key.to_string(), (), T)).unwrap());
    world.run_for(SECOND);
    assert!(Arc::strong_count(&guards[0]) > idle);
    world.block_on(sleepers.hand_over_async(T)).unwrap();
    assert_eq!(Arc::strong_count(&guards[0]), idle);
}

/// With `true`, a handler reports its start and blocks until the gate closes.
#[derive(Serialize, Deserialize)]
struct Blocker;

#[derive(Clone)]
struct Gate(flume::Sender<()>, flume::Receiver<()>);

impl Actor for Blocker {
    const NAME: &str = "blocker";
    type Message = bool;
    type Answer = ();

    async fn handle(&mut self, blocks: bool, cx: &mut ActorContext<Self>) {
        if blocks {
            let Gate(began, gate) = cx.get::<Gate>();
            began.send(()).expect("a receiver");
            _ = gate.recv();
        }
    }
}

#[test]
fn after_an_adoption_an_actor_waits_for_its_handler_that_still_blocks() {
    let (dirs, (began, starts), (gate, closed)) = (Directories::new(), flume::unbounded(), flume::unbounded());
    let database = SimulatedDatabase::new(1);
    let store = Store::simulated(&database);
    let actors = Actors::new(|_| Blocker).durable().store(store).shards(1).threads(4).with(Gate(began, closed));
    let node = Node::new("alpha", 0, 8).has_replicated_log(dirs.path()).has_actors(actors).start().unwrap();
    let blockers = node.actors::<Blocker>();
    let home = || blockers.manage_store(StoreOrder::Look, T).map(|it| it.home);
    _ = crate::wait::state("the database is in use", home, |home| *home == Ok(StatesHome::Database));
    blockers.tell("a", true, T).unwrap();
    starts.recv_timeout(T).unwrap();
    let blocked_at = std::time::Instant::now();
    database.copy_from(&SimulatedDatabase::new(2));
    let adopt = || blockers.manage_store(StoreOrder::AdoptAnyway, T);
    _ = crate::wait::state("the adoption", adopt, Result::is_ok);
    // The tell is repeated in the new epoch, before these calls.
    for key in 0..20 {
        blockers.ask(&key.to_string(), false, T).unwrap();
        std::thread::sleep(SECOND / 50);
    }
    assert!(starts.is_empty() || blocked_at.elapsed() > 15 * SECOND, "two handlers run at once");
    drop(gate);
    assert_eq!(blockers.flush(T), Ok(()));
    assert_eq!(starts.len(), 1, "the former epoch could not store its result");
    node.stop();
}
