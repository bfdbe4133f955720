//! States that change their type, node by node.

use super::{SECOND, T, cluster, composed};
use nodewright::actor::{Actor, ActorContext, Actors, SimulatedDatabase, Store, StoreOrder};
use nodewright::sim::{NodeIndex, World};
use nodewright::{CallError, Node};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Default)]
struct Old {
    euros: u32,
}

#[derive(Serialize, Deserialize, Default, PartialEq, Debug)]
struct New {
    cents: u32,
}

impl Actor for Old {
    const NAME: &str = "purse";
    type Message = u32;
    type Answer = u32;

    async fn handle(&mut self, euros: u32, _: &mut ActorContext<Self>) -> u32 {
        self.euros += euros;
        self.euros * 100
    }
}

impl Actor for New {
    const NAME: &str = "purse";
    type Message = u32;
    type Answer = u32;

    async fn handle(&mut self, euros: u32, _: &mut ActorContext<Self>) -> u32 {
        self.cents += euros * 100;
        self.cents
    }
}

fn old() -> Actors<Old> {
    Actors::new(|_| Old::default()).durable().shards(6)
}

fn unmigrated() -> Actors<New> {
    Actors::new(|_| New::default()).durable().shards(6).version(1)
}

fn migrating() -> Actors<New> {
    unmigrated().migrate(0, |Old { euros }| New { cents: euros * 100 })
}

fn deploy<A: Actor>(world: &mut World, nodes: &[usize], actors: impl Fn() -> Actors<A>) {
    for &node in nodes {
        world.stop(NodeIndex(node));
        world.replace_stack(NodeIndex(node), composed(node, |it| _ = it.has_actors(actors())));
        world.restart(NodeIndex(node), true);
        world.run_for(3 * SECOND);
    }
}

fn add<A: Actor<Message = u32, Answer = u32>>(
    world: &mut World,
    node: usize,
    key: u32,
    euros: u32,
) -> Result<u32, CallError> {
    world.block_on(world.handle(NodeIndex(node)).actors::<A>().ask_async(&key.to_string(), euros, T))
}

fn filled() -> World {
    let mut world = cluster(1, |_, node| _ = node.has_actors(old()));
    (1..=30).for_each(|key| _ = add::<Old>(&mut world, 0, key, key).expect("a host"));
    world
}

#[test]
#[ignore = "slow"]
fn migrated_shards_avoid_old_hosts_and_all_states_can_be_rewritten() {
    let mut world = filled();
    deploy(&mut world, &[0], migrating);
    (1..=15).for_each(|key| assert_eq!(add::<New>(&mut world, 0, key, 1).unwrap(), 100 * key + 100));
    deploy(&mut world, &[1], migrating);
    // The shards of a new host must pass the old one by.
    world.crash(NodeIndex(0));
    (1..=15).for_each(|key| assert_eq!(add::<Old>(&mut world, 2, key, 0).unwrap(), 100 * key + 100));
    let outdated = world.handle(NodeIndex(2)).actors::<Old>();
    let refusal = world.block_on(outdated.migrate_all_async(T)).unwrap_err().to_string();
    assert!(refusal.contains("has version 1, and this node 0"), "{refusal}");
    world.restart(NodeIndex(0), true);
    deploy(&mut world, &[2], migrating);

    let purses = world.handle(NodeIndex(0)).actors::<New>();
    assert_eq!(world.block_on(purses.state_async("30", T)).unwrap(), Some(New { cents: 3000 }));
    assert!((15..30).contains(&world.block_on(purses.migrate_all_async(T)).unwrap()));
    assert_eq!(world.block_on(purses.migrate_all_async(T)).unwrap(), 0);
    deploy(&mut world, &[0, 1, 2], unmigrated);
    (1..=30).for_each(|key| assert_eq!(add::<New>(&mut world, 0, key, 0).unwrap(), 100 * (key + u32::from(key <= 15))));
}

#[test]
#[ignore = "slow"]
fn a_migration_waits_for_the_shipments_that_make_room() {
    let store = Store::simulated(&SimulatedDatabase::new(1));
    let mut world = cluster(1, |_, node| _ = node.has_actors(old().store(store.clone())));
    (1..=300).for_each(|key| _ = add::<Old>(&mut world, 0, key, key).expect("a host"));
    deploy(&mut world, &[0, 1, 2], || migrating().store(store.clone()).stored_bytes(4 << 10));
    let purses = world.handle(NodeIndex(0)).actors::<New>();
    world.block_on(purses.manage_store_async(StoreOrder::Pause(T), T)).unwrap();
    assert!(world.block_on(purses.migrate_all_async(T)).unwrap_err().to_string().contains("after the pause"));
    world.block_on(purses.manage_store_async(StoreOrder::Pause(std::time::Duration::ZERO), T)).unwrap();
    world.run_for(SECOND);
    assert_eq!(world.block_on(purses.migrate_all_async(T)), Ok(300));
}

#[test]
#[ignore = "slow"]
fn a_state_that_cannot_be_migrated_is_kept_and_can_be_deleted() {
    #[derive(Serialize, Deserialize)]
    struct Wrong {}
    type Program = fn() -> Actors<New>;

    let mut world = filled();
    let programs: [(Program, &str); 3] = [
        (unmigrated, "add `Actors::migrate(0"),
        (|| unmigrated().migrate(0, |_: Wrong| New::default()), "correct the type"),
        (|| unmigrated().migrate(0, |_: Old| -> New { panic!("my bug") }), "my bug"),
    ];
    for (key, (program, cause)) in (1..).zip(programs) {
        deploy(&mut world, &[0, 1, 2], program);
        let purses = world.handle(NodeIndex(0)).actors::<New>();
        let errors = [
            add::<New>(&mut world, 0, 30, 1).unwrap_err(),
            world.block_on(purses.state_async("30", T)).unwrap_err(),
            world.block_on(purses.migrate_all_async(T)).unwrap_err(),
        ];
        assert!(errors.iter().all(|error| error.to_string().contains(cause)), "{errors:?}");
        assert_eq!(
            [(); 2].map(|()| world.block_on(purses.delete_async(&u32::to_string(&key), T)).unwrap()),
            [true, false]
        );
    }
    deploy(&mut world, &[0, 1, 2], migrating);
    assert_eq!([1, 30].map(|key| add::<New>(&mut world, 0, key, 0).unwrap()), [0, 3000]);

    deploy(&mut world, &[0, 1, 2], old);
    assert!(add::<Old>(&mut world, 0, 30, 1).unwrap_err().to_string().contains("has version 1"));
    let report =
        Node::new("alpha", 0, 1).has_replicated_log("data").has_actors(migrating().version(0)).plan().unwrap_err();
    assert!(report.to_string().contains("differ from the version of each migration"), "{report}");
}
