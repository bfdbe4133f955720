//! States in a database, in the simulator. The scenario `actors.database` has the random faults.

use super::{List, Order, SECOND, T, cluster, composed, lists, reasons};
use nodewright::actor::{Actor, ActorContext, Actors, SimulatedDatabase, StatesHome, Store, StoreOrder, StoreStatus};
use nodewright::error::Effect;
use nodewright::sim::{NodeIndex, World};
use nodewright::{CallError, Node};
use serde::{Deserialize, Serialize};

fn stored(database: &SimulatedDatabase) -> Actors<List> {
    lists().durable().store(Store::simulated(database)).rest_after(SECOND)
}

fn ask(world: &mut World, key: u64, order: Order) -> Result<Vec<u64>, CallError> {
    world.block_on(world.handle(NodeIndex(0)).actors::<List>().ask_async(&format!("{key:03}"), order, T))
}

fn order(world: &mut World, order: StoreOrder) -> Result<StoreStatus, CallError> {
    world.block_on(world.handle(NodeIndex(1)).actors::<List>().manage_store_async(order, T))
}

fn push_all(world: &mut World, keys: std::ops::Range<u64>) {
    keys.for_each(|key| _ = ask(world, key, Order::Push(key)).expect("an answer"));
    world.run_for(5 * SECOND);
}

#[track_caller]
fn assert_refused(result: Result<impl std::fmt::Debug, CallError>, cause: &str) {
    let error = result.expect_err(cause);
    assert!(error.to_string().contains(cause) && error.effect() == Effect::NotDone, "{error}");
}

/// A call, `state` and `list` all name the cause.
#[track_caller]
fn assert_nothing_is_served(world: &mut World, cause: &str) {
    let lists = world.handle(NodeIndex(0)).actors::<List>();
    assert_refused(ask(world, 0, Order::Read), cause);
    assert_refused(world.block_on(lists.state_async("000", T)).map(|state| state.is_some()), cause);
    assert_refused(world.block_on(lists.list_async("", None, 9, T)), cause);
}

#[test]
#[ignore = "slow"]
fn states_move_to_the_database_by_a_setting_and_back_by_an_order() {
    let (database, mut world) =
        (SimulatedDatabase::new(1), cluster(1, |_, node| _ = node.has_actors(lists().durable())));
    push_all(&mut world, 0..60);
    for node in world.all() {
        assert_eq!(database.states(), 0, "a host lacks the store");
        world.stop(node);
        world.replace_stack(node, composed(node.0, |it| _ = it.has_actors(stored(&database))));
        world.restart(node, true);
        world.run_for(8 * SECOND);
    }
    assert_eq!((database.states(), order(&mut world, StoreOrder::Look).unwrap().states_in_log), (60, 0));

    // Deletions and new keys in the log lie between the keys of the database.
    order(&mut world, StoreOrder::Pause(T)).unwrap();
    (5..30).for_each(|key| _ = ask(&mut world, key, Order::Forget).unwrap());
    push_all(&mut world, 55..70);
    assert_eq!(database.states(), 60);
    let (reader, expected) = (world.handle(NodeIndex(2)).actors::<List>(), Vec::from_iter((0..5).chain(30..70)));
    for limit in [1, 7, 1000] {
        let mut listed = Vec::<String>::new();
        while listed.len().is_multiple_of(limit) && listed.len() < expected.len() {
            listed.extend(world.block_on(reader.list_async("0", listed.last().map(String::as_str), limit, T)).unwrap());
        }
        assert_eq!(Vec::from_iter(listed.iter().map(|key| key.parse::<u64>().unwrap())), expected);
    }

    order(&mut world, StoreOrder::MoveToLog).unwrap();
    order(&mut world, StoreOrder::Pause(std::time::Duration::ZERO)).unwrap();
    world.run_for(10 * SECOND);
    let status = order(&mut world, StoreOrder::Look).unwrap();
    assert_eq!((status.home, status.states_in_log, database.states()), (StatesHome::Log, 45, 0));
    database.set_down(true);
    assert_eq!([0, 5, 55].map(|key| ask(&mut world, key, Order::Read).unwrap()), [vec![0], vec![], vec![55, 55]]);
    world.run_for(10 * SECOND);
    assert!(!reasons(&mut world).contains("database"));
}

#[test]
#[ignore = "slow"]
fn states_outgrow_the_budget_and_an_outage_refuses_only_what_needs_the_database() {
    let database = SimulatedDatabase::new(2);
    let mut world = cluster(2, |_, node| _ = node.has_actors(stored(&database).stored_bytes(256 << 10).rest_after(T)));
    for key in 0..100 {
        ask(&mut world, key, Order::Fill(1000)).unwrap();
        world.run_for(SECOND / 10);
    }
    order(&mut world, StoreOrder::MoveToLog).unwrap();
    world.run_for(2 * T);
    assert!(order(&mut world, StoreOrder::Look).unwrap().problem.is_some_and(|it| it.contains("do not fit")));
    order(&mut world, StoreOrder::MoveToDatabase).unwrap();
    world.run_for(10 * SECOND);
    assert_eq!(ask(&mut world, 0, Order::Read).unwrap().len(), 1000);

    database.set_down(true);
    assert_eq!(ask(&mut world, 0, Order::Push(1)).unwrap().len(), 1001);
    assert_refused(ask(&mut world, 1, Order::Push(1)), "is down");
    world.run_for(5 * SECOND);
    assert!(reasons(&mut world).contains("is down"));
    database.set_down(false);
    assert_eq!(ask(&mut world, 1, Order::Read).unwrap().len(), 1000);
}

#[test]
#[ignore = "slow"]
fn a_database_that_does_not_fit_the_log_is_never_taken_for_the_states() {
    let [database, older, newest] = [3, 4, 5].map(SimulatedDatabase::new);
    let mut world = cluster(3, |_, node| _ = node.has_actors(stored(&database)));
    push_all(&mut world, 0..3);
    older.copy_from(&database);
    push_all(&mut world, 0..3);
    newest.copy_from(&database);
    for (wrong, cause) in [(&SimulatedDatabase::new(6), "lacks the states"), (&older, "older copy")] {
        database.copy_from(wrong);
        assert_refused(ask(&mut world, 0, Order::Read), cause);
        assert_refused(world.block_on(world.handle(NodeIndex(0)).actors::<List>().list_async("", None, 9, T)), cause);
        assert_refused(order(&mut world, StoreOrder::Adopt), "older copy");
        world.run_for(7 * SECOND);
        assert!(reasons(&mut world).contains(cause));
    }
    database.copy_from(&newest);
    world.run_for(3 * SECOND);
    assert_eq!(ask(&mut world, 0, Order::Read).unwrap(), [0, 0]);

    // New folders are no new data.
    let mut other = cluster(4, |_, node| _ = node.has_actors(stored(&database)));
    assert_refused(ask(&mut other, 1, Order::Read), "another cluster");
    assert_refused(order(&mut other, StoreOrder::Adopt), "does not know");
    order(&mut other, StoreOrder::AdoptAnyway).unwrap();
    assert_eq!(ask(&mut other, 1, Order::Read).unwrap(), [1, 1]);
    assert_refused(ask(&mut world, 2, Order::Read), "another cluster");
}

#[test]
fn a_host_without_the_store_gets_no_shard_and_never_reads_an_empty_state() {
    let database = SimulatedDatabase::new(7);
    let mut world = cluster(5, |_, node| _ = node.has_actors(stored(&database)));
    push_all(&mut world, 0..10);
    for node in world.all() {
        (0..10).for_each(|key| assert_eq!(ask(&mut world, key, Order::Read).unwrap(), [key]));
        world.stop(node);
        world.replace_stack(node, composed(node.0, |it| _ = it.has_actors(lists().durable())));
        world.restart(node, true);
        world.run_for(3 * SECOND);
    }
    assert_refused(ask(&mut world, 0, Order::Read), "add `Actors::store`");
}

#[test]
#[ignore = "slow"]
fn a_log_that_has_never_seen_the_database_serves_nothing_beside_its_states() {
    let database = SimulatedDatabase::new(8);
    push_all(&mut cluster(6, |_, node| _ = node.has_actors(stored(&database))), 0..2);
    let mut world = cluster(7, |_, node| _ = node.has_actors(lists().durable()));
    push_all(&mut world, 0..1);
    for node in world.all() {
        world.stop(node);
        world.replace_stack(node, composed(node.0, |it| _ = it.has_actors(stored(&database))));
        world.restart(node, true);
        world.run_for(3 * SECOND);
    }
    (0..2).for_each(|key| assert_refused(ask(&mut world, key, Order::Read), "another cluster"));
}

#[test]
#[ignore = "slow"]
fn a_pause_waits_for_the_open_shipment_and_live_actors_follow_an_adopted_database() {
    let [database, older] = [9, 10].map(SimulatedDatabase::new);
    let mut world = cluster(8, |_, node| _ = node.has_actors(stored(&database).rest_after(10 * T)));
    push_all(&mut world, 0..1);
    older.copy_from(&database);
    database.set_down(true);
    push_all(&mut world, 0..1);
    assert_eq!(order(&mut world, StoreOrder::Pause(2 * T)).unwrap_err().effect(), Effect::Unknown);
    database.set_down(false);
    assert_eq!(order(&mut world, StoreOrder::Pause(T)).unwrap().states_in_log, 0);

    database.copy_from(&older);
    order(&mut world, StoreOrder::AdoptAnyway).unwrap();
    assert_eq!(ask(&mut world, 0, Order::Read).unwrap(), [0]);
}

fn restart_all(world: &mut World) {
    world.all().for_each(|node| world.stop(node));
    world.all().for_each(|node| world.restart(node, true));
    world.run_for(10 * SECOND);
}

#[test]
#[ignore = "slow"]
fn a_log_from_after_a_move_back_neither_serves_nor_deletes_beside_a_newer_database() {
    for seed in 20..24 {
        // Both clusters have the same history up to the move. Then only the second goes on.
        let [database, newer] = [seed; 2].map(SimulatedDatabase::new);
        let [mut world, mut later] = [&database, &newer].map(|database| {
            let mut world = cluster(seed, |_, node| _ = node.has_actors(stored(database)));
            (0..5).for_each(|key| push_all(&mut world, key..key + 1));
            order(&mut world, StoreOrder::MoveToLog).unwrap();
            world.run_for(10 * SECOND);
            world
        });
        if seed % 2 == 0 {
            // The shipments to a new database count from the start again.
            newer.copy_from(&SimulatedDatabase::new(0));
            order(&mut later, StoreOrder::AdoptAnyway).unwrap();
        }
        order(&mut later, StoreOrder::MoveToDatabase).unwrap();
        push_all(&mut later, 0..6);
        database.set_down(true);
        restart_all(&mut world);
        assert_nothing_is_served(&mut world, "remove `Actors::store`");
        database.set_down(false);
        world.run_for(2 * SECOND);
        assert_eq!(ask(&mut world, 0, Order::Read).unwrap(), [0]);

        // A restore has not begun yet.
        database.copy_from(&SimulatedDatabase::new(0));
        restart_all(&mut world);
        assert_refused(ask(&mut world, 0, Order::Read), "lacks the states");

        database.copy_from(&newer);
        world.run_for(2 * SECOND);
        assert_refused(ask(&mut world, 5, Order::Push(1)), "another history");
        assert_nothing_is_served(&mut world, "another history");
        assert_refused(order(&mut world, StoreOrder::AdoptAnyway), "another history");
        assert!(order(&mut world, StoreOrder::Look).unwrap().problem.is_some());
        assert!(reasons(&mut world).contains("another history") && database.states() == 6);
    }
}

#[test]
#[ignore = "slow"]
fn an_older_log_does_not_serve_the_states_that_it_has_not_shipped() {
    let [database, newer] = [30; 2].map(SimulatedDatabase::new);
    let [mut world, mut later] = [&database, &newer].map(|database| {
        let mut world = cluster(30, |_, node| _ = node.has_actors(stored(database)));
        order(&mut world, StoreOrder::Pause(10 * T)).unwrap();
        push_all(&mut world, 0..1);
        world
    });
    order(&mut later, StoreOrder::Pause(std::time::Duration::ZERO)).unwrap();
    push_all(&mut later, 0..1);
    database.copy_from(&newer);
    database.set_down(true);
    restart_all(&mut world);
    assert_nothing_is_served(&mut world, "is down");
    database.set_down(false);
    assert_nothing_is_served(&mut world, "older disks");
    for node in world.all() {
        world.stop(node);
        world.replace_stack(node, composed(node.0, |it| _ = it.has_actors(lists().durable())));
    }
    world.all().for_each(|node| world.restart(node, true));
    world.run_for(10 * SECOND);
    assert_nothing_is_served(&mut world, "add `Actors::store`");
}

#[test]
#[ignore = "slow"]
fn an_older_log_adopts_no_database_whose_rows_it_would_overwrite() {
    let [database, newer] = [31; 2].map(SimulatedDatabase::new);
    let [mut world, mut later] = [&database, &newer].map(|database| {
        let mut world = cluster(31, |_, node| _ = node.has_actors(stored(database)));
        push_all(&mut world, 2..3);
        order(&mut world, StoreOrder::Pause(10 * T)).unwrap();
        ask(&mut world, 2, Order::Forget).unwrap();
        push_all(&mut world, 0..2);
        world
    });
    // The row of 0 gets a newer state, that of 1 equals the older log, and 2 is deleted only there.
    [0, 2].into_iter().for_each(|key| _ = ask(&mut later, key, Order::Push(9)).unwrap());
    order(&mut later, StoreOrder::Pause(std::time::Duration::ZERO)).unwrap();
    later.run_for(5 * SECOND);
    database.copy_from(&newer);
    restart_all(&mut world);
    assert_refused(order(&mut world, StoreOrder::AdoptAnyway), r#"overwrite 2 of its rows: ["000", "002"]"#);
    assert_refused(ask(&mut world, 0, Order::Read), "older disks");

    // The operator gives up these rows.
    [0, 2].into_iter().for_each(|key| _ = ask(&mut later, key, Order::Forget).unwrap());
    push_all(&mut later, 3..4);
    database.copy_from(&newer);
    order(&mut world, StoreOrder::AdoptAnyway).unwrap();
    assert_eq!([0, 1, 2, 3].map(|key| ask(&mut world, key, Order::Read).unwrap()), [vec![0], vec![1], vec![], vec![3]]);
}

/// Adds to a list with the id of its own message as the key, and then fails.
#[derive(Serialize, Deserialize)]
struct Payer;

impl Actor for Payer {
    const NAME: &str = "payer";
    type Message = ();
    type Answer = ();

    async fn handle(&mut self, (): (), cx: &mut ActorContext<Self>) {
        _ = cx.node().actors::<List>().ask_with_key_async("000", cx.message_id(), Order::Push(100), T / 2).await;
        cx.fail("a later step fails");
    }
}

#[test]
#[ignore = "slow"]
fn an_outage_of_the_database_ends_no_key_of_a_call_that_is_repeated() {
    let (database, mut world, mut node) = (SimulatedDatabase::new(11), World::new(9), Node::new("alpha", 0, 1));
    let payers = Actors::new(|_| Payer).durable().shards(1).rest_after(SECOND).store(Store::simulated(&database));
    node.has_replicated_log("data").has_actors(payers).has_actors(stored(&database).shards(1));
    let alpha = world.add_node("alpha", node.stack().unwrap());
    let runs = |world: &mut World| {
        let paid = world.block_on(world.handle(alpha).actors::<Payer>().ask_with_key_async("p", 7, (), T));
        paid.unwrap_err().to_string().contains("a later step")
    };
    world.run_for(10 * SECOND);
    assert!(runs(&mut world));
    world.run_for(5 * SECOND);
    database.set_down(true);
    for _ in 0..8 {
        world.run_for(300 * SECOND);
        assert!(!runs(&mut world));
    }
    database.set_down(false);
    world.run_for(10 * SECOND);
    assert!(runs(&mut world));
    assert_eq!(ask(&mut world, 0, Order::Read).unwrap(), [100]);
}
