//! Stored states are listed and read without their actors.

use super::{List, NAMES, Order, T, lists};
use nodewright::Node;
use nodewright::actor::{ActorHandle, Actors};
use nodewright::sim::{NodeIndex, World};

/// Returns the world with the handles of two nodes.
fn world(actors: impl Fn() -> Actors<List>) -> (World, [ActorHandle<List>; 2]) {
    let mut world = World::new(1);
    for name in NAMES {
        let stack = Node::new(name, 0, 8).has_replicated_log(name).small_snapshots().has_actors(actors()).stack();
        world.add_node(name, stack.expect("a valid node"));
    }
    let handles = [0, 2].map(|node| world.handle(NodeIndex(node)).actors());
    (world, handles)
}

#[test]
fn pages_have_each_stored_key_once_and_in_order() {
    let (mut world, [writer, reader]) = world(|| lists().durable());
    let mut keys = Vec::from_iter((0..90).map(|number| format!("{}{number}", ["a/", "b/", "b/\0ü"][number % 3])));
    keys.push("b/".into());
    for key in &keys {
        world.block_on(writer.ask_async(key, Order::Push(1), T)).unwrap();
    }
    world.block_on(writer.ask_async("b/only read", Order::Read, T)).unwrap();
    world.block_on(writer.ask_async(&keys.remove(1), Order::Forget, T)).unwrap();
    keys.sort();
    for (prefix, limit) in [("", 1000), ("", 7), ("b/", 1), ("b/", 30), ("a/9", 2), ("c", 5)] {
        let mut listed = Vec::<String>::new();
        loop {
            let page = world.block_on(reader.list_async(prefix, listed.last().map(String::as_str), limit, T)).unwrap();
            let length = page.len();
            listed.extend(page);
            assert!(length <= limit);
            if length < limit {
                break;
            }
        }
        assert_eq!(listed, Vec::from_iter(keys.iter().filter(|key| key.starts_with(prefix)).cloned()), "{prefix}");
    }
    assert!([0, 1001].iter().all(|limit| world.block_on(reader.list_async("", None, *limit, T)).is_err()));
}

#[test]
fn a_state_has_each_answered_change_and_is_read_while_its_actor_is_busy() {
    let (mut world, [writer, reader]) = world(|| lists().durable());
    let state = |world: &mut World| world.block_on(reader.state_async("key", T)).unwrap().map(|it| it.0.clone());
    assert_eq!(state(&mut world), None);
    for number in 0..20 {
        let answer = world.block_on(writer.ask_async("key", Order::Push(number), T)).unwrap();
        assert_eq!(state(&mut world), Some(answer));
    }
    world.block_on(writer.tell_async("key", Order::Wait(500), 10 * T)).unwrap();
    world.run_for(T / 60);
    assert_eq!(state(&mut world), Some((0..20).collect()));
}

#[test]
fn actors_that_are_not_durable_are_not_reported_as_absent() {
    let (mut world, [writer, reader]) = world(lists);
    world.block_on(writer.ask_async("key", Order::Push(1), T)).unwrap();
    assert!(world.block_on(reader.list_async("", None, 10, T)).unwrap_err().to_string().contains("not durable"));
    assert!(world.block_on(reader.state_async("key", T)).is_err());
}
