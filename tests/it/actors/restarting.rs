//! A node can restart by itself, while the program that holds its handle goes on.

use super::{List, NAMES, Order, T, lists};
use nodewright::Node;
use nodewright::error::Effect;
use nodewright::sim::World;

#[test]
#[ignore = "slow"]
fn a_flush_reports_the_tells_that_an_exclusion_has_lost() {
    for (seed, timeout) in [(1, Some(T)), (2, Some(T / 60)), (3, None)] {
        let mut world = World::new(seed);
        let [host, _, cut] = NAMES.map(|name| {
            let mut node = Node::new(name, 0, 8);
            node.has_replicated_log("data").has_reliable_delivery();
            node.has_actors(lists().durable().hosts(name == NAMES[0]));
            world.add_node(name, node.stack().unwrap())
        });
        let lists = world.handle(cut).actors::<List>();
        world.block_on(lists.tell_async("a", Order::Push(1), T)).unwrap();
        world.run_for(T / 6);
        world.partition(&[cut]);
        if let Some(timeout) = timeout {
            world.block_on(lists.tell_async("a", Order::Push(2), timeout)).unwrap();
        }
        world.run_for(T * 2 / 3);
        world.heal();
        world.run_for(T / 6);
        assert_eq!(world.block_on(world.handle(host).actors::<List>().ask_async("a", Order::Read, T)), Ok(vec![1]));
        let failure = world.block_on(lists.flush_async(T)).err().map(|error| error.effect());
        assert_eq!(failure, timeout.map(|_| Effect::Unknown));
        assert_eq!(world.block_on(lists.flush_async(T)), Ok(()));
    }
}
