//! Sends the family along each way.

use super::family::{Order, Sample};
use super::{TIMEOUT, cluster, values};
use crate::node_messages::Body;
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::component::{Context, Input, Lane, NetComponent, To};
use nodewright::documents::Documents;
use nodewright::error::Fault;
use nodewright::machine::{Applied, Consistency, StateMachine};
use nodewright::topic::Topics;
use nodewright::{Delivery, Encoding, MessageBody, MessageType, Unsent};
use std::fmt::Debug;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

const DESCRIBED: Encoding = Encoding::SelfDescribing;
const SEEDS: u64 = 8;

/// Names a sample, so that the other side can make it without any encoding.
type Recipe = (u64, usize);

fn made((seed, number): Recipe) -> Sample {
    Sample::each(seed).swap_remove(number)
}

fn samples() -> impl Iterator<Item = (Recipe, Sample)> {
    (0..SEEDS).flat_map(|seed| Sample::each(seed).into_iter().enumerate().map(move |(number, it)| ((seed, number), it)))
}

#[track_caller]
fn judge(sample: &Sample, fits: bool, is_equal: Result<bool, impl Debug>) {
    assert_eq!(is_equal.as_ref().ok(), fits.then_some(&true), "{sample:?}: {is_equal:?}");
}

fn requests_and_broadcasts<const D: bool>() {
    let (encoding, (heard, hears)) = (Body::<(), D>::ENCODING, channel());
    let (mut world, [alpha, _]) = cluster(1, |_, node| {
        let (heard, sender) = (heard.clone(), node.sender());
        node.on_short_request::<Body<(Recipe, Sample), D>, Body<bool, D>>(|it| Ok(Body(made(it.0.0) == it.0.1)))
            .on_short_request::<Body<Recipe, D, 2>, Body<Sample, D>>(|it| Ok(Body(made(it.0))))
            .on::<Body<(Recipe, Sample), D>>(Delivery::Uniform, move |it| _ = heard.send(it.value.0))
            .on_receive_message(MessageType::JoinedNode, move |_| {
                for sent in samples().map(Body::<_, D>) {
                    assert_eq!(sender.broadcast_typed(Delivery::Uniform, &sent).is_ok(), sent.0.1.fits(encoding));
                }
            })
    });
    let (node, broadcasts) = (world.handle(alpha), hears.try_iter().collect::<Vec<_>>());
    for (recipe, sample) in samples() {
        let fits = sample.fits(encoding);
        assert_eq!(broadcasts.iter().find(|it| it.0 == recipe).map(|it| &it.1), fits.then_some(&sample));
        let asked = world.block_on(node.request_async("n1", &Body::<_, D>((recipe, sample.clone())), TIMEOUT));
        judge(&sample, fits, asked.map(|it: Body<bool, D>| it.0));
        let answer = world.block_on(node.request_async("n1", &Body::<_, D, 2>(recipe), TIMEOUT));
        judge(&sample, fits, answer.map(|it: Body<Sample, D>| it.0 == sample));
    }
}

#[test]
fn broadcasts_requests_and_answers() {
    requests_and_broadcasts::<false>();
    requests_and_broadcasts::<true>();
}

#[test]
fn topics() {
    let (mut world, [alpha, beta]) = cluster(2, |_, node| node.has_topics(Topics::default()));
    let [ours, theirs] = [alpha, beta].map(|node| world.handle(node).topic::<Sample>("samples"));
    let mut heard = world.block_on(theirs.subscribe_async(TIMEOUT)).unwrap().into_stream();
    for (_, sample) in samples() {
        let sent = world.block_on(ours.publish_async(&sample));
        judge(&sample, sample.fits(DESCRIBED), sent.map(|()| world.block_on(heard.next()).unwrap().unwrap() == sample));
    }
}

/// Sends all samples after its start, each with its recipe as the body.
struct Talker(Sender<(Recipe, Sample)>);

impl NetComponent for Talker {
    const NAME: &'static str = "talker";
    type Message = Sample;
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => cx.set_timer((), Duration::from_secs(3)),
            Input::Signal(()) => {
                assert_eq!(cx.send(To::All, Lane::Data, &Sample::Order(Order::Charge(100))), 0);
                for ((seed, number), sample) in samples() {
                    cx.send_with(To::All, Lane::Data, &sample, &[seed as u8, number as u8]);
                }
            }
            Input::Message { head, body, .. } => _ = self.0.send(((body[0].into(), body[1].into()), head)),
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn messages_of_components() {
    let (heard, hears) = channel();
    let (world, [alpha, _]) = cluster(3, |_, node| {
        let heard = heard.clone();
        node.has_component(move || Talker(heard.clone()))
    });
    let arrived: Vec<_> = hears.try_iter().collect();
    arrived.iter().for_each(|(recipe, sample)| assert_eq!(*sample, made(*recipe)));
    // The bytes of an unread field would become a part of the body.
    let fits = |it: &Sample| it.fits(Encoding::Compact) && !it.has(|it| matches!(it, Sample::Unread { .. }));
    samples().for_each(|sent| assert_eq!(arrived.contains(&sent), fits(&sent.1), "{sent:?}"));
    assert!(world.events::<Unsent>(alpha).count() > 0);
}

values! {
    #[derive(Default)]
    struct Keeper<const D: bool> { kept: Vec<Sample>, matched: bool }
    enum Do { Compare(Recipe, Sample), Answer(Recipe), Keep(Recipe), Holds(Recipe), Later(Recipe), Look }
}

impl<const D: bool> Keeper<D> {
    fn run(&mut self, command: Do) -> (bool, Sample) {
        match command {
            Do::Compare(recipe, sample) => self.matched = made(recipe) == sample,
            Do::Answer(recipe) => return (true, made(recipe)),
            Do::Keep(recipe) => self.kept.push(made(recipe)),
            Do::Holds(recipe) => self.matched = self.kept == [made(recipe)],
            Do::Later(_) | Do::Look => {}
        }
        (self.matched, Sample::Nothing)
    }
}

impl StateMachine for Keeper<true> {
    const NAME: &'static str = "keeper";
    type Command = Do;
    type Output = (bool, Sample);

    fn apply(&mut self, _: Applied, command: Do) -> Self::Output {
        self.run(command)
    }
}

impl<const D: bool> Actor for Keeper<D> {
    const NAME: &'static str = "keeper";
    const ENCODING: Encoding = Body::<(), D>::ENCODING;
    type Message = Do;
    type Answer = (bool, Sample);

    async fn handle(&mut self, message: Do, cx: &mut ActorContext<Self>) -> Self::Answer {
        if let Do::Later(recipe) = message {
            cx.set_timer("later", Duration::from_secs(1), Do::Compare(recipe, made(recipe)));
        }
        self.run(message)
    }
}

#[test]
fn commands_and_outputs_of_machines() {
    let (mut world, [alpha]) = cluster(4, |_, node| node.has_state_machine(Keeper::<true>::default));
    let machine = world.handle(alpha).machine::<Keeper<true>>();
    let mut propose = |command| world.block_on(machine.propose_async(command, TIMEOUT));
    for (recipe, sample) in samples() {
        judge(&sample, sample.fits(DESCRIBED), propose(Do::Compare(recipe, sample.clone())).map(|it| it.0));
        judge(&sample, sample.fits(DESCRIBED), propose(Do::Answer(recipe)).map(|it| it.1 == sample));
    }
}

#[test]
#[ignore = "slow"]
fn a_machine_stops_before_a_snapshot_changes_its_state() {
    // Replicas could not compare a set that poses as a `Vec`.
    for (recipe, sample) in samples().filter(|(_, it)| !it.has(|it| matches!(it, Sample::Listed(_)))) {
        let (mut world, [alpha]) = cluster(recipe.0, |_, node| node.has_state_machine(Keeper::<true>::default));
        let machine = world.handle(alpha).machine::<Keeper<true>>();
        world.block_on(machine.propose_async(Do::Keep(recipe), TIMEOUT)).unwrap();
        world.run_for(Duration::from_secs(3));
        let read = machine.read_async(Consistency::Linearizable, move |it| it.kept == [made(recipe)], TIMEOUT);
        judge(&sample, sample.fits(DESCRIBED), world.block_on(read));
    }
}

fn actors<const D: bool>() {
    let keepers = || Actors::new(|_| Keeper::<D>::default()).durable().shards(2);
    let (mut world, [alpha]) = cluster(5, |_, node| node.has_actors(keepers()));
    let ask = |world: &mut nodewright::sim::World, way: &str, recipe: Recipe, message| {
        world.block_on(world.handle(alpha).actors::<Keeper<D>>().ask_async(
            &format!("{way} {recipe:?}"),
            message,
            TIMEOUT,
        ))
    };
    let encoding = Body::<(), D>::ENCODING;
    for (recipe, sample) in samples() {
        let (fits, world) = (sample.fits(encoding), &mut world);
        judge(&sample, fits, ask(world, "message", recipe, Do::Compare(recipe, sample.clone())).map(|it| it.0));
        judge(&sample, fits, ask(world, "answer", recipe, Do::Answer(recipe)).map(|it| it.1 == sample));
        judge(&sample, fits, ask(world, "timer", recipe, Do::Later(recipe)).map(|_| true));
        judge(&sample, sample.fits(DESCRIBED), ask(world, "state", recipe, Do::Keep(recipe)).map(|_| true));
    }
    world.crash(alpha);
    world.restart(alpha, true);
    world.run_for(Duration::from_secs(30));
    for (recipe, sample) in samples() {
        let mut matched = |way, message| ask(&mut world, way, recipe, message).map(|it| it.0);
        assert_eq!(matched("timer", Do::Look), Ok(sample.fits(encoding)), "{sample:?}");
        assert_eq!(matched("state", Do::Holds(recipe)), Ok(sample.fits(DESCRIBED)), "{sample:?}");
    }
}

#[test]
#[ignore = "slow"]
fn messages_answers_timers_and_states_of_actors() {
    actors::<false>();
    actors::<true>();
}

#[test]
fn typed_documents() {
    values! { struct Row { _id: String, sample: Sample } }
    let (mut world, [alpha]) = cluster(6, |_, node| node.has_documents(Documents::from("data").collections(["rows"])));
    let documents = world.handle(alpha).documents();
    for (recipe, sample) in samples() {
        let row = Row { _id: format!("{recipe:?}"), sample: sample.clone() };
        let (json, written) = (serde_json::to_value(&row).ok(), world.block_on(documents.insert_async("rows", &row)));
        let fits = json.and_then(|json| serde_json::from_value::<Row>(json).ok()).as_ref() == Some(&row);
        let read = written.map(|_| world.block_on(documents.get_async::<Row>("rows", &row._id)).unwrap());
        judge(&sample, fits, read.map(|read| read == Some(row)));
    }
}
