use super::{EXPLOSIVE, List, NAMES, Order, T, lists};
use nodewright::actor::{Actors, TellFailed};
use nodewright::component::ComponentStack;
use nodewright::error::{Effect, ErrorKind};
use nodewright::sim::{NodeIndex, World};
use nodewright::{CallError, Node};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const FIRST: NodeIndex = NodeIndex(0);

fn stack(name: &str, actors: Actors<List>) -> ComponentStack {
    Node::new(name, 0, 8).has_replicated_log(name).small_snapshots().has_actors(actors).stack().expect("a valid node")
}

fn world(actors: impl Fn() -> Actors<List>) -> World {
    let mut world = World::new(1);
    NAMES.iter().for_each(|name| _ = world.add_node(name, stack(name, actors())));
    world.run_for(5 * SECOND);
    world
}

fn ask_at(world: &mut World, node: usize, key: &str, order: Order) -> Result<Vec<u64>, CallError> {
    world.block_on(world.handle(NodeIndex(node)).actors::<List>().ask_async(key, order, T))
}

fn ask(world: &mut World, key: &str, order: Order) -> Result<Vec<u64>, CallError> {
    ask_at(world, 0, key, order)
}

fn tell(world: &mut World, key: &str, order: Order) {
    world.block_on(world.handle(FIRST).actors::<List>().tell_async(key, order, T)).expect("accepted");
}

fn flush(world: &mut World) -> Result<(), CallError> {
    world.block_on(world.handle(FIRST).actors::<List>().flush_async(T))
}

fn rows(world: &mut World, row: &str) -> Vec<u64> {
    world
        .all()
        .map(|node| world.inspect_row(node, "actor.list", row).expect("a row").parse().expect("a number"))
        .collect()
}

#[track_caller]
fn fails(result: Result<Vec<u64>, CallError>, effect: Effect, text: &str) {
    let error = result.expect_err("the call fails");
    assert!(error.effect() == effect && error.to_string().contains(text), "{error:?}");
}

#[test]
fn tells_keep_their_order_beyond_a_full_mailbox_and_bypass_the_log() {
    let mut world = world(|| lists().mailbox(8));
    let applied = |world: &mut World| -> u64 {
        world
            .inspect_row(FIRST, "replicated_log", "committed, applied")
            .unwrap()
            .split_once(", ")
            .unwrap()
            .1
            .parse()
            .unwrap()
    };
    let before = applied(&mut world);
    (0..900).for_each(|number| tell(&mut world, &format!("key {}", number % 9), Order::Push(number)));
    assert_eq!(flush(&mut world), Ok(()));
    for key in 0..9 {
        assert_eq!(ask_at(&mut world, 2, &format!("key {key}"), Order::Read), Ok((key..900).step_by(9).collect()));
    }
    assert!(applied(&mut world) - before < 10);
}

#[test]
fn a_join_moves_only_the_share_of_the_new_node() {
    let mut world = world(lists);
    let keys = || (0..200).map(|key| format!("key {key}"));
    keys().for_each(|key| tell(&mut world, &key, Order::Push(1)));
    flush(&mut world).unwrap();
    assert_eq!(rows(&mut world, "shards"), [8, 8, 8]);
    world.add_joiner("delta", stack("delta", lists()));
    world.run_for(10 * SECOND);
    assert_eq!(rows(&mut world, "shards"), [6, 6, 6, 6]);
    // These actors are not durable, so exactly those that have moved are empty.
    let moved = keys().filter(|key| ask(&mut world, key, Order::Read).unwrap().is_empty()).count();
    assert!(moved > 0 && moved as u64 == rows(&mut world, "live actors")[3], "{moved}");
}

/// Hands the only shard over while the handler of `slow` waits, and asks another key all the time.
/// Returns the longest of these calls.
fn longest_call_in_a_move(seed: u64, slow_seconds: u64, other_seconds: u64) -> Duration {
    let mut world = World::new(seed);
    NAMES.iter().for_each(|name| _ = world.add_node(name, stack(name, lists().shards(1))));
    world.run_for(5 * SECOND);
    let owner = rows(&mut world, "shards").iter().position(|shards| *shards == 1).expect("an owner");
    tell(&mut world, "slow", Order::Wait(slow_seconds));
    world.run_for(SECOND / 10);
    let handed_over = world.handle(NodeIndex(owner)).actors::<List>().hand_over_async(33 * SECOND);
    let (report, reported) = flume::bounded(1);
    world.spawn(async move { report.send(handed_over.await).expect("a receiver") });
    let mut longest = Duration::ZERO;
    while reported.is_empty() {
        let began = world.now();
        ask(&mut world, "other", Order::Wait(other_seconds)).expect("no handler below 16 s is given up");
        longest = longest.max(world.now().since(began));
        world.run_for(SECOND / 10);
    }
    reported.recv().expect("a report").expect("a move within 33 s");
    assert_eq!(flush(&mut world).is_ok(), slow_seconds < 16);
    longest
}

#[test]
#[ignore = "slow"]
fn a_slow_handler_does_not_hold_up_its_shard_in_a_move() {
    for (seed, (slow, other)) in (0..).zip([(3600, 0), (15, 0), (3600, 15), (15, 7)]) {
        let longest = longest_call_in_a_move(seed, slow, other);
        assert!(longest < Duration::from_secs(other + 1), "{longest:?} beside a handler of {slow} s");
    }
}

#[test]
#[ignore = "slow"]
fn handlers_that_ask_their_own_type_all_the_time_move_without_a_failed_call() {
    for (seed, (shards, is_durable, hangs)) in (0..).zip([(1, false, true), (1, true, false), (9, false, false)]) {
        let mut world = World::new(seed);
        let actors = || if is_durable { lists().shards(shards).durable() } else { lists().shards(shards) };
        NAMES.iter().for_each(|name| _ = world.add_node(name, stack(name, actors())));
        world.run_for(5 * SECOND);
        let owner = rows(&mut world, "shards").iter().position(|shards| *shards > 0).expect("an owner");
        hangs.then(|| tell(&mut world, "slow", Order::Wait(3600)));
        let (report, failures) = flume::unbounded();
        for client in 0..30 {
            let (node, report) = (world.handle(FIRST), report.clone());
            world.spawn(async move {
                let order = || Order::WaitAndAsk(200 + 17 * client, format!("inner {}", client % 7));
                while node.actors::<List>().ask_async(&client.to_string(), order(), 10 * SECOND).await.is_ok() {}
                _ = report.send(client);
            });
        }
        world.run_for(2 * SECOND);
        world.block_on(world.handle(NodeIndex(owner)).actors::<List>().hand_over_async(33 * SECOND)).unwrap();
        world.run_for(2 * SECOND);
        assert_eq!(Vec::from_iter(failures.try_iter()), [0u64; 0], "{shards} shards");
    }
}

#[test]
fn a_panic_restarts_one_actor_from_its_stored_state() {
    for (is_durable, after) in [(true, vec![1]), (false, vec![])] {
        let mut world = world(|| if is_durable { lists().durable().shards(1) } else { lists().shards(1) });
        ["a", "b"].into_iter().for_each(|key| tell(&mut world, key, Order::Push(1)));
        fails(ask(&mut world, "a", Order::PushAndPanic(2)), Effect::Unknown, "my bug");
        tell(&mut world, "a", Order::PushAndPanic(3));
        assert!(flush(&mut world).unwrap_err().to_string().contains("my bug"));
        assert_eq!(flush(&mut world), Ok(()), "a failure is reported once");
        world.run_for(SECOND);
        assert_eq!(world.events::<TellFailed>(FIRST).map(|it| it.2.key.as_str()).collect::<Vec<_>>(), ["a"]);
        assert_eq!((ask(&mut world, "a", Order::Read), ask(&mut world, "b", Order::Read)), (Ok(after), Ok(vec![1])));
    }
}

#[test]
fn a_panic_in_drop_harms_nothing() {
    let mut world = world(|| lists().durable().rest_after(SECOND));
    fails(ask(&mut world, "unwinds", Order::PushAndPanic(EXPLOSIVE)), Effect::Unknown, "my bug");
    assert_eq!(ask(&mut world, "rests", Order::Push(EXPLOSIVE)), Ok(vec![EXPLOSIVE]));
    world.run_for(5 * SECOND);
    assert_eq!(rows(&mut world, "live actors"), [0, 0, 0]);
    assert_eq!(ask(&mut world, "rests", Order::Read), Ok(vec![EXPLOSIVE]));
    assert!(world.all().all(|node| world.component_faults(node).is_empty()));
}

#[test]
fn actors_that_get_one_idempotency_key_pass_on_different_ones() {
    let mut world = world(|| lists().durable());
    let lists = world.handle(FIRST).actors::<List>();
    for (key, id) in [("a", 76), ("b", 76), ("a", 77), ("a", 76)] {
        world.block_on(lists.ask_with_key_async(key, id, Order::PassOn("sum".into()), T)).unwrap();
    }
    assert_eq!(ask(&mut world, "sum", Order::Read), Ok(vec![1; 6]));
}

#[test]
fn the_largest_states_can_be_read_whole() {
    let mut world = world(|| lists().durable());
    ask(&mut world, "large", Order::Fill(90_000)).unwrap();
    assert_eq!(ask_at(&mut world, 1, "large", Order::Read).map(|list| list.len()), Ok(90_000));
}

#[test]
fn states_timers_and_idempotency_keys_survive_a_rest_and_a_restart_of_all() {
    let mut world = world(|| lists().durable().rest_after(2 * SECOND));
    let push_once = |world: &mut World, node, number| {
        world.block_on(world.handle(NodeIndex(node)).actors::<List>().ask_with_key_async(
            "a",
            7,
            Order::Push(number),
            T,
        ))
    };
    assert_eq!(push_once(&mut world, 0, 1), Ok(vec![1]));
    for key in ["a", "cancelled", "forgotten"] {
        ask(&mut world, key, Order::Remind(2, 10)).unwrap();
        ask(&mut world, key, Order::Remind(3, 30)).unwrap();
    }
    ask(&mut world, "cancelled", Order::Cancel).unwrap();
    ask(&mut world, "forgotten", Order::Push(1)).unwrap();
    ask(&mut world, "forgotten", Order::Forget).unwrap();
    let set_at = world.now();
    world.run_for(4 * SECOND);
    assert_eq!(rows(&mut world, "live actors"), [0, 0, 0]);
    world.all().for_each(|node| world.crash(node));
    world.all().for_each(|node| world.restart(node, true));
    assert_eq!(push_once(&mut world, 1, 1), Ok(vec![1]));
    let reused = push_once(&mut world, 2, 5);
    assert_eq!(reused.as_ref().map_err(CallError::kind), Err(ErrorKind::KeyReused));
    fails(reused, Effect::Unknown, "another message");
    world.run_for(29 * SECOND - world.now().since(set_at));
    assert_eq!(ask(&mut world, "a", Order::Read), Ok(vec![1]));
    world.run_for(3 * SECOND);
    let found = ["a", "cancelled", "forgotten"].map(|key| ask(&mut world, key, Order::Read).unwrap());
    assert_eq!(found, [vec![1, 3], vec![], vec![]]);
}

#[test]
fn the_keys_of_a_crashed_owner_answer_within_the_lease_and_a_second() {
    // One of the three also leads the log.
    for victim in 0..3 {
        let (mut world, caller) = (world(|| lists().durable()), (victim + 1) % 3);
        (0..20).for_each(|key| tell(&mut world, &format!("key {key}"), Order::Push(key)));
        flush(&mut world).unwrap();
        world.crash(NodeIndex(victim));
        let crashed_at = world.now();
        (0..20)
            .for_each(|key| assert_eq!(ask_at(&mut world, caller, &format!("key {key}"), Order::Read), Ok(vec![key])));
        let waited = world.now().since(crashed_at);
        assert!(waited > SECOND && waited <= 6 * SECOND, "node {victim}: {waited:?}");
    }
}

#[test]
fn a_circle_of_asks_ends_with_a_timeout() {
    let mut world = world(lists);
    assert_eq!(ask(&mut world, "a", Order::Chain(vec!["a".into(), "b".into()])), Ok(vec![1]));
    assert_eq!(ask(&mut world, "b", Order::Read), Ok(vec![0]));
    assert_eq!(ask(&mut world, "self", Order::Chain(vec!["self".into()])), Ok(vec![0]));
}

#[test]
fn a_full_mailbox_refuses_at_once_and_delays_no_other_key() {
    let mut world = world(|| lists().shards(1).threads(1).mailbox(4));
    (0..4).for_each(|_| tell(&mut world, "busy", Order::Wait(5)));
    world.run_for(SECOND);
    let begin = world.now();
    for node in 0..3 {
        let refused = ask_at(&mut world, node, "busy", Order::Push(1));
        assert_eq!(refused.as_ref().map_err(CallError::kind), Err(ErrorKind::Overloaded));
        fails(refused, Effect::NotDone, "busy");
    }
    assert_eq!(ask(&mut world, "other", Order::Push(1)), Ok(vec![1]));
    assert!(world.now().since(begin) < SECOND);
    flush(&mut world).unwrap();
    assert_eq!(ask(&mut world, "busy", Order::Read), Ok(vec![]));
}

#[test]
fn at_the_limit_of_live_actors_only_durable_ones_make_room() {
    let push = |world: &mut World, key| ask(world, key, Order::Push(1));
    let mut plain = world(|| lists().shards(1).live(2));
    assert_eq!(["a", "b"].map(|key| push(&mut plain, key)), [Ok(vec![1]), Ok(vec![1])]);
    fails(push(&mut plain, "c"), Effect::NotDone, "Actors::live");
    ask(&mut plain, "a", Order::Forget).unwrap();
    assert_eq!(push(&mut plain, "c"), Ok(vec![1]));

    let mut durable = world(|| lists().durable().shards(1).live(2));
    assert_eq!(["a", "b", "c", "d", "a"].map(|key| push(&mut durable, key).unwrap().len()), [1, 1, 1, 1, 2]);
    assert!(rows(&mut durable, "live actors").iter().sum::<u64>() <= 2);
}

#[test]
fn what_is_too_large_changes_nothing() {
    let mut world = world(|| lists().durable().stored_bytes(50_000));
    ask(&mut world, "a", Order::Push(1)).unwrap();
    fails(ask(&mut world, "", Order::Read), Effect::NotDone, "1 to 512");
    fails(ask(&mut world, &"k".repeat(513), Order::Read), Effect::NotDone, "1 to 512");
    fails(ask(&mut world, "a", Order::Ignore("x".repeat(1 << 20))), Effect::NotDone, "limit");
    fails(ask(&mut world, "a", Order::Fill(120_000)), Effect::Unknown, "limit");
    ask(&mut world, "timed", Order::Remind(7, 1)).unwrap();
    ask(&mut world, "large", Order::Fill(10_000)).unwrap();
    world.run_for(2 * SECOND);
    assert_eq!(ask(&mut world, "timed", Order::Read), Ok(vec![7]), "a timer runs above the budget");
    fails(ask(&mut world, "a", Order::Push(2)), Effect::Unknown, "stored_bytes");
    ask(&mut world, "large", Order::Forget).unwrap();
    world.run_for(SECOND);
    assert_eq!(ask(&mut world, "a", Order::Push(3)), Ok(vec![1, 3]));
}

#[test]
fn a_node_that_would_not_store_hosts_no_durable_actor() {
    let mut world = world(|| lists().durable());
    let delta = world.add_joiner("delta", stack("delta", lists()));
    world.run_for(10 * SECOND);
    assert!(world.inspect_row(delta, "actor.list", "is a host").unwrap().contains("add `.durable()`"));
    assert_eq!(rows(&mut world, "shards"), [8, 8, 8, 0]);
    assert_eq!(ask_at(&mut world, 3, "a", Order::Push(1)), Ok(vec![1]));
}

#[test]
fn mistakes_name_their_fix() {
    let plan = Node::new("alpha", 0, 2).has_actors(lists().shards(0).lease(Duration::ZERO)).plan();
    let report = plan.unwrap_err().to_string();
    assert!(["shards(0)", "1 s to 1 h", "has_replicated_log"].iter().all(|it| report.contains(it)), "{report}");
    let twice = Node::new("alpha", 0, 2).has_actors(lists()).has_actors(lists()).plan().unwrap_err().to_string();
    assert!(twice.contains("keep one of .has_actors(..)") && !twice.contains("has_state_machine"), "{twice}");
    fails(ask(&mut world(|| lists().hosts(false)), "a", Order::Read), Effect::NotDone, "a node that hosts them");
    let mut world = World::new(1);
    world.add_node("alpha", Node::new("alpha", 0, 2).stack().unwrap());
    fails(ask(&mut world, "a", Order::Read), Effect::NotDone, ".has_actors(..)");
}

#[test]
fn a_removed_node_refuses_calls_and_says_why_also_after_a_restart() {
    let mut world = world(|| lists().durable());
    let node = world.incarnation(NodeIndex(2)).node;
    world.call(FIRST, nodewright::protocol::replicated_log::RemoveMember { node }, T).unwrap();
    for _ in 0..2 {
        world.run_for(2 * SECOND);
        let refusal = ask_at(&mut world, 2, "key", Order::Read).unwrap_err();
        assert!(refusal.effect() == Effect::NotDone && refusal.to_string().contains("removed"), "{refusal}");
        world.crash(NodeIndex(2));
        world.restart(NodeIndex(2), true);
    }
}

#[test]
fn a_host_must_say_what_happens_to_the_state_of_an_idle_actor() {
    let plan = |choose: fn(Actors<List>) -> Actors<List>| {
        let actors = choose(Actors::new(|_| List::default()));
        Node::new("alpha", 0, 2).has_replicated_log("data").has_actors(actors).plan().map(drop)
    };
    let report = plan(|actors| actors).unwrap_err().to_string();
    assert!(["\"list\"", ".durable()", ".rest_after("].iter().all(|part| report.contains(part)), "{report}");
    assert!(plan(Actors::durable).is_ok() && plan(|it| it.rest_after(T)).is_ok() && plan(|it| it.hosts(false)).is_ok());
}

#[test]
fn actors_run_only_once_the_cluster_has_reached_level_3() {
    let mut node = Node::new("alpha", 0, 8);
    node.has_replicated_log("alpha").highest_level(2).has_actors(lists().durable());
    let mut world = World::new(1);
    world.add_node("alpha", node.stack().unwrap());
    let early = world.block_on(world.handle(FIRST).actors::<List>().ask_async("a", Order::Push(1), 5 * SECOND));
    assert_eq!(early.map_err(|error| error.effect()), Err(Effect::NotDone));
    world.stop(FIRST);
    world.replace_stack(FIRST, stack("alpha", lists().durable()));
    world.restart(FIRST, true);
    assert_eq!(ask(&mut world, "a", Order::Push(2)), Ok(vec![2]));
}
