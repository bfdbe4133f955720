//! Topics, in the simulator and on threads.

use nodewright::sim::{NodeIndex, World};
use nodewright::topic::{Missed, MissedReason, Subscription, Topics};
use nodewright::{Bytes, Node, Running, start_together};
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;

const T: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);
const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];
const NODES: [NodeIndex; 3] = [NodeIndex(0), NodeIndex(1), NodeIndex(2)];

fn world(seed: u64) -> World {
    let mut world = World::new(seed);
    for name in NAMES {
        world.add_node(name, Node::new(name, 0, 2).has_topics(Topics::default()).stack().expect("a valid node"));
    }
    world
}

fn subscribe<M: Serialize + DeserializeOwned + 'static>(
    world: &mut World,
    node: usize,
    topic: &str,
) -> Subscription<M> {
    world.block_on(world.handle(NODES[node]).topic(topic).subscribe_async(T)).expect("subscribed")
}

fn publish<M: Serialize + DeserializeOwned + 'static>(world: &mut World, node: usize, topic: &str, message: M) {
    world.block_on(world.handle(NODES[node]).topic(topic).publish_async(&message)).expect("published");
}

fn waiting<M: DeserializeOwned>(subscription: &Subscription<M>) -> Vec<Result<M, Missed>> {
    std::iter::from_fn(|| subscription.next_timeout(Duration::ZERO)).collect()
}

#[test]
fn a_message_travels_only_to_nodes_with_a_subscriber() {
    let mut world = world(1);
    let [own, first, second] = [0, 1, 1].map(|node| subscribe::<u32>(&mut world, node, "prices"));
    let other = subscribe::<u32>(&mut world, 2, "news");
    let publish_ten = |world: &mut World| {
        world.run_for(SECOND);
        (0..10u32).for_each(|price| publish(world, 0, "prices", price));
        world.run_for(SECOND);
        world.inspect_row(NODES[0], "topics", "sent to peers").unwrap()
    };
    assert_eq!(publish_ten(&mut world), "10");
    [&own, &first, &second].iter().for_each(|it| assert_eq!(waiting(it), Vec::from_iter((0..10).map(Ok))));
    assert_eq!(waiting(&other), []);
    drop(first);
    assert_eq!(publish_ten(&mut world), "20");
    drop(second);
    assert_eq!(publish_ten(&mut world), "20");
}

#[test]
fn a_slow_subscriber_and_a_slow_link_count_what_was_missed() {
    for reason in [MissedReason::SlowSubscriber, MissedReason::SlowLink] {
        let mut world = world(2);
        let (subscription, mut found) = (subscribe::<Bytes>(&mut world, 1, "large"), Vec::new());
        if reason == MissedReason::SlowLink {
            world.block(NODES[0], NODES[1]);
        }
        for _ in 0..20 {
            publish(&mut world, 0, "large", Bytes::from(vec![0; 1_000_000]));
            world.run_for(SECOND / 50);
        }
        world.heal();
        for _ in 0..1000 {
            world.run_for(SECOND / 100);
            found.extend((reason == MissedReason::SlowLink).then(|| waiting(&subscription)).into_iter().flatten());
        }
        found.extend(waiting(&subscription));
        let gap = found.pop().unwrap().map(drop).unwrap_err();
        assert_eq!((gap.count, gap.reason), (Some(20 - found.iter().flatten().count() as u64), reason));
    }
}

#[test]
fn a_topic_that_fills_a_link_causes_no_gap_in_another() {
    let mut world = world(2);
    let (_large, small) = (subscribe::<Bytes>(&mut world, 1, "large"), subscribe::<u32>(&mut world, 1, "small"));
    world.block(NODES[0], NODES[1]);
    for number in 0..40u32 {
        publish(&mut world, 0, "large", Bytes::from(vec![0; 1_000_000]));
        publish(&mut world, 0, "small", number);
    }
    world.heal();
    world.run_for(10 * SECOND);
    assert_eq!(waiting(&small), Vec::from_iter((0..40).map(Ok)));
}

#[test]
fn under_all_faults_each_gap_is_announced_and_the_order_holds() {
    let mut gaps = 0;
    for seed in 0..20 {
        let mut world = world(seed);
        let subscription = subscribe::<u32>(&mut world, 1, "numbers");
        world.set_faults(nodewright::sim::FaultPlan::all());
        let mut published = 0;
        for _ in 0..300 {
            if world.is_up(NODES[0]) && !world.is_paused(NODES[0]) {
                // A call that fails may have published, so its number is not used again.
                let outcome = world.block_on(world.handle(NODES[0]).topic("numbers").publish_async(&published));
                published += if outcome.is_ok() { 1 } else { 1000 };
            }
            world.run_for(SECOND / 30);
        }
        world.heal();
        world.restart_all();
        world.run_for(10 * SECOND);
        let (mut next, mut is_told) = (0, false);
        for entry in waiting(&subscription).into_iter().chain([Ok(published)]) {
            match entry {
                Ok(number) => {
                    let is_complete = number % 1000 == next % 1000;
                    assert!(number + 1 >= next && (is_complete || is_told), "seed {seed}: {number}, not {next}");
                    gaps += u32::from(!is_complete);
                    (next, is_told) = (number + 1, false);
                }
                Err(_) => is_told = true,
            }
        }
    }
    assert!(gaps > 0);
}

#[test]
fn a_wrong_type_is_a_gap_and_wrong_calls_are_refused() {
    let mut world = world(3);
    let subscription = subscribe::<u32>(&mut world, 1, "prices");
    publish(&mut world, 0, "prices", "cheap".to_string());
    publish(&mut world, 0, "prices", 7);
    world.run_for(SECOND);
    let found = waiting(&subscription);
    assert!(matches!(&found[..], [Err(Missed { reason: MissedReason::Undecodable(_), .. }), Ok(7)]), "{found:?}");
    let handle = world.handle(NODES[0]);
    for (name, bytes, text) in [("", 1, "1 to 256"), ("prices", 1 << 20, "limit")] {
        let refusal = world.block_on(handle.topic(name).publish_async(&"x".repeat(bytes))).unwrap_err();
        assert!(refusal.to_string().contains(text), "{refusal}");
    }
}

#[test]
fn a_node_that_joins_waits_for_the_subscriptions_of_nodes_that_it_meets_late() {
    let mut world = world(1);
    let join = |world: &mut World, name| {
        world.add_joiner(name, Node::new(name, 0, 4).has_topics(Topics::default()).stack().unwrap())
    };
    // The subscriber is no voter, so the number of voters does not tell that it is missing.
    let late = join(&mut world, "epsilon");
    let subscription = world.block_on(world.handle(late).topic::<u32>("prices").subscribe_async(T)).unwrap();
    let delta = join(&mut world, "delta");
    world.block(delta, late);
    let topic = world.handle(delta).topic::<u32>("prices");
    world.handle(delta).spawn(async move { topic.publish_async(&7).await.expect("published") }).unwrap();
    world.run_for(SECOND);
    world.unblock(delta, late);
    world.run_for(5 * SECOND);
    assert_eq!(waiting(&subscription), [Ok(7)]);
}

#[test]
fn an_observer_cannot_have_topics() {
    let observer = Node::new("alpha", 0, 2).has_topics(Topics::default()).join(["127.0.0.1:1"]).plan();
    let report = observer.unwrap_err().to_string();
    assert!(report.contains(".has_topics(..)") && report.contains("is an observer"), "{report}");
}

#[test]
fn callbacks_and_iterators_get_all_messages_from_the_start_on() {
    let (heard, hears) = flume::unbounded();
    let nodes = start_together(NAMES.map(|name| {
        let heard = heard.clone();
        let topics = Topics::default().on("prices", move |price: Result<u32, Missed>| _ = heard.send((name, price)));
        Node::new(name, 0, 2).has_topics(if name == "beta" { topics } else { Topics::default() }).take()
    }))
    .unwrap();
    let mut subscription = nodes[2].topic::<u32>("prices").subscribe(T).unwrap();
    (0..1000u32).for_each(|price| nodes[0].topic("prices").publish(&price).unwrap());
    for price in 0..1000 {
        assert_eq!((hears.recv_timeout(T), subscription.next_timeout(T)), (Ok(("beta", Ok(price))), Some(Ok(price))));
    }
    nodes.iter().rev().for_each(Running::stop);
    assert_eq!(subscription.next(), None);
}

/// Cuts alpha off, lets it publish, and restarts it. Returns whether the loss is announced.
fn loss_is_announced(world: &mut World, subscription: &Subscription<u32>) -> bool {
    publish(world, 0, "prices", 1u32);
    world.crash(NODES[0]);
    world.heal();
    world.restart(NODES[0], true);
    world.run_for(10 * SECOND);
    matches!(waiting(subscription)[..], [Err(_)])
}

#[test]
fn a_lost_message_is_announced_whatever_was_announced_or_missed_before() {
    for seed in 0..5 {
        let mut quiet = world(seed);
        let early = subscribe::<u32>(&mut quiet, 1, "prices");
        quiet.partition(&[NODES[0]]);
        quiet.run_for(10 * SECOND);
        assert!(matches!(waiting(&early)[..], [Err(_)]));
        let late = subscribe::<u32>(&mut quiet, 1, "prices");
        assert!(loss_is_announced(&mut quiet, &early) && matches!(waiting(&late)[..], [Err(_)]));

        let mut apart = world(seed);
        apart.partition(&[NODES[0]]);
        let unknown = subscribe::<u32>(&mut apart, 1, "prices");
        apart.run_for(5 * SECOND);
        assert!(loss_is_announced(&mut apart, &unknown));
    }
}

#[test]
fn a_task_whose_calls_are_all_answered_at_once_lets_other_tasks_run() {
    let node = Node::new("alone", 0, 0).has_topics(Topics::default()).start().expect("it starts");
    let ((other, has_run), (done, is_done)) = (flume::bounded(1), flume::bounded(1));
    let (handle, topic) = (node.node_handle(), node.node_handle().topic::<u32>("prices"));
    let busy = async move {
        topic.publish_async(&0).await.expect("ready");
        handle.spawn(async move { _ = other.send(()) }).expect("it runs");
        for _ in 0..1000 {
            topic.publish_async(&1).await.expect("published");
        }
        _ = done.send(!has_run.is_empty());
    };
    node.node_handle().spawn(busy).expect("it runs");
    assert_eq!(is_done.recv_timeout(T), Ok(true));
    node.stop();
}
