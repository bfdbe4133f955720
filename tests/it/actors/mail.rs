//! Stored messages, as their users meet them. The scenario `actors.mail` has the random faults.

use super::{List, Order, SECOND, T, cluster, composed, lists, reasons};
use nodewright::actor::{Actor, ActorContext, Actors, SimulatedDatabase, Store};
use nodewright::error::Effect;
use nodewright::protocol::overview::ReadGauges;
use nodewright::sim::{NodeIndex, World};
use nodewright::{CallError, Node};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

#[derive(Serialize, Deserialize, Default)]
pub(super) struct Tray<const TYPE: usize>(pub(super) Vec<u32>);

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
pub(super) enum Step {
    Keep(u32),
    /// Fails while the handlers are broken.
    KeepUnlessBroken(u32),
    /// Sends these steps to a key of the second type, or of the first.
    Pass(String, Vec<Step>),
    PassBack(String, Vec<Step>),
    /// Sets a timer with these steps.
    Later(Vec<Step>),
    Pad(String),
    Forget,
}

#[derive(Default)]
pub(super) struct Outside {
    pub(super) is_broken: AtomicBool,
    keys: Mutex<Vec<String>>,
}

impl<const TYPE: usize> Actor for Tray<TYPE> {
    const NAME: &'static str = ["first", "second"][TYPE];
    type Message = Vec<Step>;
    type Answer = ();

    async fn handle(&mut self, steps: Vec<Step>, cx: &mut ActorContext<Self>) {
        for step in steps {
            match step {
                Step::Keep(number) => self.0.push(number),
                Step::KeepUnlessBroken(number) => {
                    let outside = cx.get::<Arc<Outside>>();
                    outside.keys.lock().expect("no panic").push(cx.effect_key("label"));
                    self.0.push(number);
                    if outside.is_broken.load(SeqCst) {
                        cx.fail("the provider is down");
                    }
                }
                Step::Pass(key, steps) => cx.send::<Tray<1>>(&key, steps),
                Step::PassBack(key, steps) => cx.send::<Tray<0>>(&key, steps),
                Step::Later(steps) => cx.set_timer("later", SECOND, steps),
                Step::Pad(_) => {}
                Step::Forget => cx.forget(),
            }
        }
    }
}

pub(super) fn trays<const TYPE: usize>(outside: &Arc<Outside>) -> Actors<Tray<TYPE>> {
    Actors::new(|_| Tray::default()).durable().shards(4).with(outside.clone())
}

fn both(node: &mut Node, outside: &Arc<Outside>) {
    node.has_actors(trays::<0>(outside).sends_to::<Tray<1>>()).has_actors(trays::<1>(outside));
}

fn ask(world: &mut World, steps: Vec<Step>) -> Result<(), CallError> {
    world.block_on(world.handle(NodeIndex(0)).actors::<Tray<0>>().ask_async("a", steps, T))
}

fn kept<const TYPE: usize>(world: &mut World, key: &str) -> Vec<u32> {
    let state = world.handle(NodeIndex(0)).actors::<Tray<TYPE>>().state_async(key, T);
    world.block_on(state).expect("a majority").unwrap_or_default().0
}

fn pass(key: &str, step: Step) -> Step {
    Step::Pass(key.into(), vec![step])
}

#[test]
#[ignore = "slow"]
fn a_failing_message_holds_up_only_its_key_until_it_is_parked_and_keeps_its_effect_key() {
    let outside = Arc::new(Outside { is_broken: true.into(), ..Outside::default() });
    let mut world = cluster(1, |_, node| {
        node.has_actors(trays::<0>(&outside).sends_to::<Tray<1>>()).has_actors(trays::<1>(&outside).park_after(5));
    });
    let receivers = world.handle(NodeIndex(1)).actors::<Tray<1>>();
    let steps = [pass("b", Step::KeepUnlessBroken(1)), pass("b", Step::Keep(2)), pass("c", Step::Keep(3))];
    ask(&mut world, [&steps[..], &[pass("d", Step::KeepUnlessBroken(4)), Step::Forget]].concat()).unwrap();
    world.run_for(10 * SECOND);
    assert_eq!([kept::<1>(&mut world, "b"), kept::<1>(&mut world, "c")], [vec![], vec![3]]);
    assert!(reasons(&mut world).contains("stored messages fail, and run again"));
    world.run_for(10 * SECOND);
    assert_eq!(kept::<1>(&mut world, "b"), [2]);

    world.all().for_each(|node| world.crash(node));
    world.all().for_each(|node| world.restart(node, true));
    world.run_for(15 * SECOND);
    assert!(reasons(&mut world).contains("stored messages are parked"));
    let first = world.block_on(receivers.parked_async(None, 1, T)).unwrap();
    let mut parked = [first.clone(), world.block_on(receivers.parked_async(Some(first[0].id), 9, T)).unwrap()].concat();
    parked.sort_by_key(|it| it.key.clone());
    let [b, d] = &parked[..] else { panic!("{parked:?}") };
    assert_eq!(
        (&*b.sender_type, &*b.sender_key, b.message::<Tray<1>>().unwrap()),
        ("first", "a", vec![Step::KeepUnlessBroken(1)])
    );
    assert!(b.why.contains("the provider is down"), "{b:?}");

    outside.is_broken.store(false, SeqCst);
    for is_parked in [true, false] {
        assert_eq!(world.block_on(receivers.retry_parked_async("b", b.id, T)).unwrap(), is_parked);
        assert_eq!(world.block_on(receivers.drop_parked_async("d", d.id, T)).unwrap(), is_parked);
    }
    world.run_for(5 * SECOND);
    assert_eq!([kept::<1>(&mut world, "b"), kept::<1>(&mut world, "d")], [vec![2, 1], vec![]]);
    assert!(!reasons(&mut world).contains("stored messages"));
    let mut keys = outside.keys.lock().unwrap().clone();
    assert_eq!(keys.len(), 11);
    keys.sort();
    keys.dedup();
    let is_uuid = |key: &String| key.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && &key[14..15] == "8";
    assert!(keys.len() == 2 && keys.iter().all(is_uuid), "{keys:?}");
}

#[test]
fn by_default_a_message_outlasts_an_outage_of_its_provider_and_keeps_its_place() {
    let outside = Arc::new(Outside { is_broken: true.into(), ..Outside::default() });
    let mut world = World::new(1);
    world.add_node("alpha", composed(0, |node| both(node, &outside)));
    ask(&mut world, vec![pass("b", Step::KeepUnlessBroken(1)), pass("b", Step::Keep(2))]).unwrap();
    world.run_for(40 * SECOND);
    outside.is_broken.store(false, SeqCst);
    world.run_for(30 * SECOND);
    assert_eq!(kept::<1>(&mut world, "b"), [1, 2]);
}

/// The receivers are broken for the key "down".
fn with_small_budgets() -> (World, Arc<Outside>) {
    let (outside, budget) = (Arc::new(Outside { is_broken: true.into(), ..Outside::default() }), 2 << 20);
    let world = cluster(5, |_, node| {
        node.has_actors(trays::<0>(&outside).sends_to::<Tray<1>>().stored_bytes(budget));
        node.has_actors(trays::<1>(&outside).stored_bytes(budget));
    });
    (world, outside)
}

fn padded(key: &str, step: Step) -> Vec<Step> {
    vec![Step::Pass(key.into(), vec![step, Step::Pad("x".repeat(50_000))])]
}

#[test]
fn the_backlog_of_one_key_stops_only_the_calls_that_add_to_it() {
    let (mut world, outside) = with_small_budgets();
    let mut sent = Vec::new();
    let refusal = (0..100).find_map(|number| {
        world.run_for(SECOND / 10);
        ask(&mut world, padded("down", Step::KeepUnlessBroken(number))).map(|()| sent.push(number)).err()
    });
    assert!(refusal.as_ref().is_some_and(|it| it.to_string().contains("second \"down\" have used")), "{refusal:?}");
    assert!(sent.len() >= 15, "{sent:?}");
    ask(&mut world, vec![Step::Later(vec![pass("down", Step::Keep(100))])]).unwrap();
    sent.push(100);

    for key in 0..12 {
        ask(&mut world, padded(&format!("key {key}"), Step::Keep(1))).unwrap();
    }
    world.run_for(5 * SECOND);
    (0..12).for_each(|key| assert_eq!(kept::<1>(&mut world, &format!("key {key}")), [1]));
    assert!(ask(&mut world, padded("down", Step::Keep(0))).is_err());

    outside.is_broken.store(false, SeqCst);
    world.run_for(40 * SECOND);
    assert_eq!(kept::<1>(&mut world, "down"), sent);
    ask(&mut world, padded("down", Step::Keep(0))).unwrap();
}

/// Sends messages of 100 kB to a key that fails, without a pause, and then one to each of 30 other keys, which must
/// all get theirs. Returns how many the failing key's sender has accepted.
fn send_beside_a_backlog(messages: usize, budget: Option<u64>) -> usize {
    fn limited<const TYPE: usize>(outside: &Arc<Outside>, budget: Option<u64>) -> Actors<Tray<TYPE>> {
        budget.into_iter().fold(trays(outside).shards(12), Actors::stored_bytes)
    }
    let outside = Arc::new(Outside { is_broken: true.into(), ..Outside::default() });
    let mut world = cluster(1, |_, node| {
        node.has_actors(limited::<0>(&outside, budget).sends_to::<Tray<1>>());
        node.has_actors(limited::<1>(&outside, budget).park_after(100));
    });
    let senders = world.handle(NodeIndex(0)).actors::<Tray<0>>();
    let send = |world: &mut World, key: &str, step: Step| {
        let message = vec![Step::Pass(key.into(), vec![step, Step::Pad("x".repeat(100_000))])];
        world.block_on(senders.ask_async(key, message, T))
    };
    let accepted = (0..messages).filter(|_| send(&mut world, "down", Step::KeepUnlessBroken(0)).is_ok()).count();
    world.run_for(5 * SECOND);
    let keys = Vec::from_iter((0..30).map(|number| format!("k{number}")));
    keys.iter().for_each(|key| assert_eq!(send(&mut world, key, Step::Keep(1)), Ok(()), "{key}"));
    world.run_for(20 * SECOND);
    keys.iter().for_each(|key| assert_eq!(kept::<1>(&mut world, key), [1], "{key}"));
    accepted
}

#[test]
#[ignore = "slow"]
fn with_default_budgets_a_backlog_of_20_mb_is_kept_and_holds_up_no_other_key() {
    assert_eq!(send_beside_a_backlog(200, None), 200);
}

#[test]
#[ignore = "slow"]
fn a_backlog_that_would_exceed_the_budgets_many_times_holds_up_no_other_key() {
    let accepted = send_beside_a_backlog(400, Some(4 << 20));
    assert!((15..400).contains(&accepted), "{accepted}");
}

#[test]
fn what_stored_messages_add_to_a_backlog_waits_at_their_shard_and_other_shards_go_on() {
    let (mut world, outside) = with_small_budgets();
    for number in 0..30 {
        ask(&mut world, vec![Step::PassBack("a".into(), padded("down", Step::KeepUnlessBroken(number)))]).unwrap();
        world.run_for(SECOND / 10);
    }
    // Three of the four shards are not that of "a".
    let (senders, keys) = (world.handle(NodeIndex(0)).actors::<Tray<0>>(), (0..20).map(|key| format!("key {key}")));
    keys.clone().for_each(|key| world.block_on(senders.ask_async(&key, vec![pass(&key, Step::Keep(1))], T)).unwrap());
    world.run_for(3 * SECOND);
    assert!(keys.clone().filter(|key| kept::<1>(&mut world, key) == [1]).count() >= 10);

    outside.is_broken.store(false, SeqCst);
    world.run_for(20 * SECOND);
    assert_eq!(kept::<1>(&mut world, "down"), Vec::from_iter(0..30));
    assert!(keys.clone().all(|key| kept::<1>(&mut world, &key) == [1]));
}

#[test]
fn large_calls_for_one_key_leave_room_for_those_of_other_keys() {
    let mut world = World::new(1);
    let node = world.add_node("alpha", composed(0, |node| _ = node.has_actors(lists())));
    let lists = world.handle(node).actors::<List>();
    world.block_on(lists.tell_async("slow", Order::Wait(50), T)).unwrap();
    let (failed, failures) = flume::unbounded();
    for _ in 0..70 {
        let (asked, failed) = (lists.ask_async("slow", Order::Ignore("x".repeat(1_000_000)), T), failed.clone());
        world.spawn(async move { asked.await.err().into_iter().for_each(|error| _ = failed.send(error.effect())) });
    }
    world.run_for(2 * SECOND);
    assert_eq!(world.block_on(lists.ask_async("other", Order::Push(1), T)), Ok(vec![1]));
    assert_eq!(Vec::from_iter(failures.try_iter()), [Effect::NotDone; 36]);
    reasons(&mut world);
    let gauges = world.call(node, ReadGauges, T).unwrap();
    assert_eq!(gauges.iter().filter_map(|it| it.gauges.get("overloads_total")).sum::<u64>(), 36);
}

#[test]
fn the_messages_of_a_timer_have_the_same_effect_keys_in_another_history() {
    let keys = |seed: u64| {
        let outside = Arc::<Outside>::default();
        let mut world = cluster(seed, |_, node| both(node, &outside));
        (0..seed).for_each(|_| ask(&mut world, vec![pass("other", Step::Keep(0))]).unwrap());
        let (senders, charge) = (world.handle(NodeIndex(0)).actors::<Tray<0>>(), pass("b", Step::KeepUnlessBroken(1)));
        // The key gives the timer the same id in each world, as a backup does.
        let mut steps = vec![charge.clone(), charge];
        steps.insert(seed as usize, pass("other", Step::Keep(0)));
        world.block_on(senders.ask_with_key_async("a", 7, vec![Step::Later(steps)], T)).unwrap();
        world.run_for(3 * SECOND);
        outside.keys.lock().unwrap().clone()
    };
    let first = keys(0);
    assert!(first.len() == 2 && first[0] != first[1], "{first:?}");
    assert_eq!([keys(1), keys(2)], [first.clone(), first]);
}

#[test]
fn a_backlog_beyond_the_budget_drains_into_a_database() {
    let (outside, database) = (Arc::default(), SimulatedDatabase::new(1));
    let mut world = cluster(1, |_, node| {
        node.has_actors(trays::<0>(&outside).sends_to::<Tray<1>>());
        node.has_actors(trays::<1>(&outside).store(Store::simulated(&database)).stored_bytes(8 << 10));
    });
    let receivers = world.handle(NodeIndex(0)).actors::<Tray<1>>();
    world.block_on(receivers.ask_async("b", vec![Step::Keep(1); 500], T)).unwrap();
    world.run_for(3 * SECOND);
    ask(&mut world, vec![pass("b", Step::Keep(2)); 150]).unwrap();
    for _ in 0..120 {
        world.run_for(SECOND / 2);
        if kept::<1>(&mut world, "b").len() == 650 {
            return;
        }
    }
    panic!("only {} numbers", kept::<1>(&mut world, "b").len());
}

#[test]
fn a_message_that_cannot_be_stored_fails_its_sender_and_stores_nothing() {
    let outside = Arc::default();
    let mut world = cluster(1, |_, node| both(node, &outside));
    let large = || pass("b", Step::Pad("x".repeat(500 << 10)));
    for (steps, cause) in [(vec![pass("", Step::Keep(1))], "key has 0 bytes"), (vec![large(), large()], "the limit is")]
    {
        let error = ask(&mut world, [vec![Step::Keep(1), pass("b", Step::Keep(1))], steps].concat()).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    let undeclared =
        world.handle(NodeIndex(0)).actors::<Tray<1>>().ask_async("b", vec![Step::PassBack("a".into(), vec![])], T);
    assert!(world.block_on(undeclared).unwrap_err().to_string().contains("sends_to"));
    world.run_for(SECOND);
    assert_eq!([kept::<0>(&mut world, "a"), kept::<1>(&mut world, "b")], [[0; 0]; 2]);

    let mut alone = Node::new("alpha", 0, 1);
    let report =
        alone.has_replicated_log("data").has_actors(trays::<0>(&outside).sends_to::<Tray<1>>()).plan().unwrap_err();
    assert!(report.to_string().contains("actor.second"), "{report}");
}

#[test]
#[ignore = "slow"]
fn messages_wait_for_receivers_without_a_host_within_the_budget_of_their_sender() {
    let outside = Arc::default();
    let mut world = cluster(2, |index, node| {
        node.has_actors(trays::<0>(&outside).sends_to::<Tray<1>>().stored_bytes(400 << 10));
        node.has_actors(trays::<1>(&outside).hosts(index == 2).stored_bytes(40 << 10));
    });
    world.crash(NodeIndex(2));
    let mut sent = Vec::new();
    let refusal = (0..1000).find_map(|number| {
        world.run_for(SECOND / 20);
        let steps = vec![Step::Keep(number), Step::Pad("x".repeat(8 << 10))];
        ask(&mut world, vec![Step::Pass("b".into(), steps)]).map(|()| sent.push(number)).err()
    });
    assert!(refusal.is_some_and(|it| it.to_string().contains("budget") && it.effect() == Effect::Unknown));
    world.run_for(40 * SECOND);
    // The verdict names the crashed node first.
    reasons(&mut world);
    let gauges = world.call(NodeIndex(0), ReadGauges, T).unwrap();
    assert!(format!("{gauges:?}").contains("stored messages for 'second' wait"), "{gauges:?}");
    world.restart(NodeIndex(2), true);
    world.run_for(30 * SECOND);
    assert!((40..60).contains(&sent.len()) && kept::<1>(&mut world, "b") == sent, "{sent:?}");
    ask(&mut world, vec![pass("b", Step::Keep(0))]).unwrap();
}

#[test]
fn an_actor_that_sends_to_itself_goes_on_above_the_budget() {
    let outside = Arc::default();
    let mut world = cluster(3, |_, node| _ = node.has_actors(trays::<0>(&outside).stored_bytes(20 << 10)));
    let chain = (0..20).fold(vec![Step::Pad("x".repeat(12 << 10))], |later, number| {
        vec![Step::Keep(number), Step::PassBack("a".into(), later)]
    });
    ask(&mut world, chain).unwrap();
    world.run_for(20 * SECOND);
    assert_eq!(kept::<0>(&mut world, "a"), Vec::from_iter((0..20).rev()));
}

#[test]
fn parked_messages_beyond_twice_the_budget_drain_into_new_actors() {
    let outside = Arc::new(Outside { is_broken: true.into(), ..Outside::default() });
    let mut world = cluster(4, |_, node| {
        node.has_actors(trays::<0>(&outside).sends_to::<Tray<1>>());
        node.has_actors(trays::<1>(&outside).stored_bytes(20 << 10).park_after(1));
    });
    for number in 0..6 {
        let steps = vec![Step::KeepUnlessBroken(number), Step::Pad("x".repeat(8 << 10))];
        ask(&mut world, vec![Step::Pass(number.to_string(), steps)]).unwrap();
        world.run_for(SECOND);
    }
    outside.is_broken.store(false, SeqCst);
    let receivers = world.handle(NodeIndex(1)).actors::<Tray<1>>();
    for parked in world.block_on(receivers.parked_async(None, 9, T)).unwrap() {
        assert!(world.block_on(receivers.retry_parked_async(&parked.key, parked.id, T)).unwrap());
    }
    world.run_for(5 * SECOND);
    (0..6).for_each(|number| assert_eq!(kept::<1>(&mut world, &number.to_string()), [number]));
}
