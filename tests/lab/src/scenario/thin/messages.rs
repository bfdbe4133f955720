//! Broadcasts, actors and topics on thin links.

use super::meter::{Meter, draw_rate, progress};
use crate::scenario::stacks::{EXCLUDE_AFTER, NAMES, millis, stack};
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::protocol::delivery::Delivery;
use nodewright::sim::check::Violation;
use nodewright::sim::{NodeIndex, World};
use nodewright::topic::Topics;
use nodewright::{Bytes, Node};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SENDER: NodeIndex = NodeIndex(0);
const RECEIVER: NodeIndex = NodeIndex(1);
const TIMEOUT: Duration = Duration::from_secs(30);
const DATA_BYTES: usize = 2_000_000;

/// The other nodes have each message long before the receiver, and tell it so.
pub(super) fn broadcasts(world: &mut World, nodes: usize) -> Result<(), Violation> {
    let rung = Delivery::ALL[world.rng().usize(..Delivery::ALL.len())];
    NAMES[..nodes].iter().for_each(|name| _ = world.add_node(name, stack(rung, None, EXCLUDE_AFTER)));
    world.run_for(millis(2000));
    let rate = draw_rate(world);
    let meter = Meter::start(world, &[RECEIVER], rate);
    let bytes = world.rng().usize(20_000..=(rate as usize / 4).min(900_000));
    let count = DATA_BYTES / bytes;
    for number in 0..count {
        world.broadcast(SENDER, rung.kind(), vec![number as u8; bytes]);
        // The simulated user would otherwise join all messages into one.
        world.run_for(millis(1));
    }
    world.run_for(millis(4000));
    for node in world.all() {
        if world.delivered(node).count() != count {
            return Err(progress(format!("{} lacks messages of {}", NAMES[node.0], rung.name())));
        }
        meter.judge(world, Some(node), count * bytes)?;
    }
    Ok(())
}

/// Keeps its last message.
#[derive(Serialize, Deserialize, Default)]
struct Drawer(Bytes);

impl Actor for Drawer {
    const NAME: &str = "drawer";
    type Message = Bytes;
    type Answer = usize;

    async fn handle(&mut self, content: Bytes, _: &mut ActorContext<Self>) -> usize {
        self.0 = content;
        self.0.len()
    }
}

/// Many durable actors change at once, so that their states wait for the log.
pub(super) fn actors(world: &mut World, nodes: usize) -> Result<(), Violation> {
    const BYTES: usize = 40_000;
    for name in &NAMES[..nodes] {
        let drawers = Actors::new(|_| Drawer::default()).durable();
        let stack = Node::new(*name, 0, 8).has_replicated_log("data").has_actors(drawers).stack();
        world.add_node(name, stack.map_err(progress)?);
    }
    let drawers = world.handle(SENDER).actors::<Drawer>();
    world.block_on(drawers.ask_async("first", Bytes::new(), TIMEOUT)).map_err(progress)?;
    world.run_for(millis(4000));
    let (all, count) = (Vec::from_iter(world.all()), world.rng().usize(20..=100));
    let meter = Meter::start(world, &all, 1_000_000);
    let ask = |key: usize| drawers.ask_async(&key.to_string(), vec![7; BYTES].into(), TIMEOUT);
    for answer in Vec::from_iter((0..count).map(ask)) {
        world.block_on(answer).map_err(progress)?;
    }
    world.run_for(millis(2000));
    // The message goes to its owner. The state goes to the leader, and from there to each follower.
    meter.judge(world, None, count * BYTES * (nodes + 1))
}

/// A publisher is twice as fast as the link, until its queue is almost full.
pub(super) fn topics(world: &mut World, nodes: usize) -> Result<(), Violation> {
    for name in &NAMES[..nodes] {
        world.add_node(name, Node::new(*name, 0, 8).has_topics(Topics::default()).stack().map_err(progress)?);
    }
    let subscribing = world.handle(RECEIVER).topic::<Bytes>("large").subscribe_async(TIMEOUT);
    let subscription = world.block_on(subscribing).map_err(progress)?;
    world.run_for(millis(2000));
    let rate = draw_rate(world);
    let meter = Meter::start(world, &[RECEIVER], rate);
    let bytes = world.rng().usize(20_000..=250_000);
    let (count, topic) = (DATA_BYTES / bytes, world.handle(SENDER).topic::<Bytes>("large"));
    for _ in 0..count {
        world.block_on(topic.publish_async(&vec![7; bytes].into())).map_err(progress)?;
        world.run_for(millis(500 * bytes as u64 / rate));
    }
    world.run_for(millis(3000));
    match std::iter::from_fn(|| subscription.next_timeout(Duration::ZERO)).flatten().count() {
        arrived if arrived == count => meter.judge(world, None, count * bytes),
        arrived => Err(progress(format!("{arrived} of {count} messages have arrived"))),
    }
}
