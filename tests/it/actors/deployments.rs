//! Stored messages and repeated calls while two programs run side by side.

use super::{SECOND, T, cluster, composed};
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::error::Effect;
use nodewright::sim::{NodeIndex, World};
use nodewright::{CallError, Node};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::marker::PhantomData;

const FIRST: NodeIndex = NodeIndex(0);
const OTHER: NodeIndex = NodeIndex(1);
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The two versions of a list.
#[derive(Serialize, Deserialize, Default)]
struct Old(Vec<u32>);

#[derive(Serialize, Deserialize, Default)]
struct New {
    seen: Vec<u32>,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Keep(u32),
}

#[derive(Serialize, Deserialize)]
enum NewStep {
    Keep(u32),
    /// Only the new program knows this one.
    KeepDouble(u32),
}

impl Actor for Old {
    const NAME: &str = "list";
    type Message = Step;
    type Answer = ();

    async fn handle(&mut self, Step::Keep(number): Step, _: &mut ActorContext<Self>) {
        self.0.push(number);
    }
}

impl Actor for New {
    const NAME: &str = "list";
    type Message = NewStep;
    type Answer = ();

    async fn handle(&mut self, step: NewStep, _: &mut ActorContext<Self>) {
        self.seen.push(match step {
            NewStep::Keep(number) => number,
            NewStep::KeepDouble(number) => 2 * number,
        });
    }
}

/// Passes its message on to the list with the same key, as a stored message.
#[derive(Serialize, Deserialize)]
struct Feed;

impl Actor for Feed {
    const NAME: &str = "feed";
    type Message = NewStep;
    type Answer = ();

    async fn handle(&mut self, step: NewStep, cx: &mut ActorContext<Self>) {
        let key = cx.key().to_owned();
        cx.send::<New>(&key, step);
    }
}

/// Even the strictest limit of failures must park nothing during a deployment.
fn old() -> Actors<Old> {
    Actors::new(|_| Old::default()).durable().shards(6).park_after(1)
}

fn new() -> Actors<New> {
    Actors::new(|_| New::default()).durable().shards(6).version(1).migrate(0, |Old(seen)| New { seen })
}

fn add_with_feed<A: Actor>(node: &mut Node, lists: Actors<A>) {
    node.has_actors(Actors::new(|_| Feed).durable().shards(3).sends_to::<A>()).has_actors(lists);
}

fn deploy(world: &mut World, node: NodeIndex, add: impl FnOnce(&mut Node)) {
    world.stop(node);
    world.replace_stack(node, composed(node.0, add));
    world.restart(node, true);
    world.run_for(3 * SECOND);
}

fn feed(world: &mut World, step: fn() -> NewStep) {
    let feeds = world.handle(OTHER).actors::<Feed>();
    KEYS.iter().for_each(|key| world.block_on(feeds.ask_async(key, step(), T)).expect("a host"));
    world.run_for(SECOND);
}

fn states<A: Actor + Serialize + DeserializeOwned>(world: &mut World, node: NodeIndex) -> [A; KEYS.len()] {
    let actors = world.handle(node).actors::<A>();
    KEYS.map(|key| world.block_on(actors.state_async(key, T)).expect("a readable state").expect("a state"))
}

#[test]
#[ignore = "slow"]
fn stored_messages_wait_for_the_program_that_can_read_their_actor() {
    let mut world = cluster(1, |_, node| add_with_feed(node, old()));
    feed(&mut world, || NewStep::Keep(1));
    deploy(&mut world, FIRST, |node| add_with_feed(node, new()));
    feed(&mut world, || NewStep::Keep(2));
    world.crash(FIRST);
    feed(&mut world, || NewStep::Keep(3));
    world.run_for(25 * SECOND);
    world.restart(FIRST, true);
    feed(&mut world, || NewStep::Keep(4));
    world.run_for(10 * SECOND);
    assert_eq!(states::<New>(&mut world, FIRST).map(|list| list.seen), [[1, 2, 3, 4]; KEYS.len()]);
}

#[test]
#[ignore = "slow"]
fn a_stored_message_with_a_new_variant_waits_for_the_program_that_knows_it() {
    let mut world = cluster(2, |_, node| add_with_feed(node, old()));
    feed(&mut world, || NewStep::KeepDouble(1));
    feed(&mut world, || NewStep::Keep(3));
    world.run_for(20 * SECOND);
    world.all().for_each(|node| deploy(&mut world, node, |node| add_with_feed(node, new())));
    assert_eq!(states::<New>(&mut world, FIRST).map(|list| list.seen), [[2, 3]; KEYS.len()]);
}

#[test]
#[ignore = "slow"]
fn a_version_is_read_first_and_written_later_and_can_be_taken_back() {
    let reading = || old().migrate(1, |New { seen }| Old(seen));
    let mut world = cluster(3, |_, node| add_with_feed(node, reading()));
    feed(&mut world, || NewStep::Keep(1));
    deploy(&mut world, FIRST, |node| add_with_feed(node, new()));
    feed(&mut world, || NewStep::Keep(2));
    assert_eq!(states::<Old>(&mut world, OTHER).map(|list| list.0), [[1, 2]; KEYS.len()]);

    deploy(&mut world, FIRST, |node| add_with_feed(node, reading()));
    let lists = world.handle(OTHER).actors::<Old>();
    assert!(world.block_on(lists.migrate_all_async(T)).unwrap() > 0);
    deploy(&mut world, FIRST, |node| add_with_feed(node, old()));
    assert_eq!(states::<Old>(&mut world, FIRST).map(|list| list.0), [[1, 2]; KEYS.len()]);
}

/// Counts its messages of the type `M`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Counter<M>(u32, #[serde(skip)] PhantomData<fn(M)>);

impl<M: Serialize + DeserializeOwned + Send + 'static> Actor for Counter<M> {
    const NAME: &'static str = "counter";
    type Message = M;
    type Answer = u32;

    async fn handle(&mut self, _: M, _: &mut ActorContext<Self>) -> u32 {
        self.0 += 1;
        self.0
    }
}

#[derive(Serialize, Deserialize, Default)]
struct OldEvent {
    tags: HashSet<u32>,
    note: Option<String>,
}

#[derive(Serialize, Deserialize, Default)]
struct NewEvent {
    #[serde(default)]
    limit: Option<u32>,
    tags: HashSet<u32>,
    note: Option<String>,
    #[serde(default)]
    is_trial: bool,
}

#[derive(Serialize, Deserialize, Default)]
struct NotifyingEvent {
    tags: HashSet<u32>,
    note: Option<String>,
    #[serde(default = "yes")]
    notifies: bool,
}

fn yes() -> bool {
    true
}

#[test]
fn a_call_that_is_repeated_with_new_empty_fields_gets_its_first_answer() {
    /// Restarts the only node with a program for `M`, and sends the message with the same idempotency key each time.
    fn send<M: Serialize + DeserializeOwned + Send + 'static>(world: &mut World, message: M) -> Result<u32, Effect> {
        deploy(world, FIRST, |node| _ = node.has_actors(Actors::new(|_| Counter::<M>(0, PhantomData)).durable()));
        let answer = world.block_on(world.handle(FIRST).actors::<Counter<M>>().ask_with_key_async("a", 7, message, T));
        answer.map_err(|error: CallError| error.effect())
    }

    let mut world = World::new(1);
    world.add_node("alpha", composed(0, |_| {}));
    let tags = || HashSet::from_iter(0..40);
    assert_eq!(send(&mut world, OldEvent { tags: tags(), note: None }), Ok(1));
    assert_eq!(send(&mut world, NewEvent { tags: tags(), ..NewEvent::default() }), Ok(1));
    for other in [NewEvent { tags: tags(), limit: Some(0), ..NewEvent::default() }, NewEvent::default()] {
        assert_eq!(send(&mut world, other), Err(Effect::Unknown));
    }
    // This field is empty, but the first attempt has meant its default.
    assert_eq!(send(&mut world, NotifyingEvent { tags: tags(), note: None, notifies: false }), Err(Effect::Unknown));
}
