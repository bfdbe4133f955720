//! What the overview says about users' services, and what these can do on full disks.

use nodewright::Node;
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::component::{Context, Input, NetComponent};
use nodewright::error::{Effect, Fault};
use nodewright::machine::{Applied, StateMachine};
use nodewright::overview::{Health, MayStop, Overview, Proof};
use nodewright::protocol::overview::{ReadOverview, ReadOwnFailure};
use nodewright::sim::{NodeIndex, World};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const T: Duration = Duration::from_secs(30);
const A: NodeIndex = NodeIndex(0);

thread_local! {
    static PROOFS: RefCell<[Option<Proof>; 3]> = RefCell::default();
}

/// Publishes the proof of its node once a second.
struct Mail(usize);

impl NetComponent for Mail {
    const NAME: &'static str = "mail";
    type Message = ();
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Started(_) | Input::Signal(()) = input {
            PROOFS.with_borrow(|proofs| proofs[self.0].clone()).into_iter().for_each(|proof| cx.publish(proof));
            cx.set_timer((), SECOND);
        }
        Ok(())
    }
}

/// `None` deletes all notes, and an empty text only reads.
#[derive(Serialize, Deserialize, Default)]
struct Notes(String);

impl StateMachine for Notes {
    const NAME: &str = "notes";
    type Command = Option<String>;
    type Output = usize;

    fn apply(&mut self, _: Applied, note: Option<String>) -> usize {
        self.0 = note.map_or(String::new(), |note| self.0.clone() + &note);
        self.0.len()
    }

    fn needs_room(note: &Option<String>) -> bool {
        note.is_some()
    }
}

impl Actor for Notes {
    const NAME: &'static str = "notes";
    type Message = Option<String>;
    type Answer = usize;

    async fn handle(&mut self, note: Option<String>, _: &mut ActorContext<Self>) -> usize {
        self.apply(Applied::new(0, SECOND), note)
    }
}

fn cluster(seed: u64, budget: u64) -> World {
    let mut world = World::new(seed);
    for (at, name) in ["a", "b", "c"].into_iter().enumerate() {
        let mut node = Node::new(name, 0, 2);
        node.has_replicated_log(name).small_snapshots().has_overview().has_state_machine(Notes::default);
        node.has_actors(Actors::new(|_| Notes::default()).durable().shards(2).stored_bytes(budget));
        world.add_node(name, node.stack().expect("a valid node").with(move || Mail(at)));
    }
    world
}

fn overview(world: &mut World) -> Overview {
    world.run_for(7 * SECOND);
    world.call(A, ReadOverview, T).expect("an answer")
}

#[test]
fn a_service_that_fails_or_falls_silent_is_named() {
    use MayStop::{No, Unknown, Yes};
    let mut world = cluster(1, 1 << 20);
    let (works, fails) = (&Some(Proof::works("mail")), &Some(Proof::fails("mail", "no relay", "Start it.")));
    for (proofs, headline, stops, is_unhealthy) in [
        ([works; 3], "All three nodes are up and hear one another.", [Yes; 3], false),
        ([works, &None, works], "The mail of b has not shown that it works.", [Unknown, Yes, Unknown], false),
        ([fails, works, works], "The mail fails on a: no relay.", [Yes, No, No], true),
        ([fails; 3], "The mail fails on a, b and c: no relay.", [Yes; 3], false),
    ] {
        PROOFS.set(proofs.map(Clone::clone));
        let overview = overview(&mut world);
        assert_eq!(overview.verdict.headline, headline);
        assert_eq!(Vec::from_iter(overview.nodes.iter().map(|node| node.stop.answer)), stops, "{headline}");
        assert_eq!(world.call(A, ReadOwnFailure, T).unwrap().is_some(), is_unhealthy, "{headline}");
    }
    PROOFS.take();
}

#[test]
fn actors_above_their_budget_are_not_green() {
    let mut world = cluster(1, 1000);
    for (note, health) in [(Some("x".repeat(2000)), Health::Look), (None, Health::Well)] {
        world.block_on(world.handle(A).actors::<Notes>().ask_async("key", note, T)).unwrap();
        assert_eq!(overview(&mut world).verdict.health, health);
    }
}

#[test]
#[ignore = "slow"]
fn on_full_disks_machines_and_actors_read_and_delete() {
    for seed in 0..3 {
        let mut world = cluster(seed, 1 << 20);
        world.all().for_each(|node| world.set_disk_space(node, Some(200_000)));
        let (machine, actors) = (world.handle(A).machine::<Notes>(), world.handle(A).actors::<Notes>());
        let note = || Some("x".repeat(1000));
        assert_eq!(world.block_on(actors.ask_async("key", note(), T)), Ok(1000));
        let mut add = |key| {
            world.run_for(SECOND / 2);
            world.block_on(machine.propose_with_key_async(key, note(), T))
        };
        let refusal = (1..300).find_map(|key| add(key).err()).unwrap();
        assert!(refusal.effect() == Effect::NotDone && refusal.to_string().contains("are full"), "{refusal}");
        assert_eq!(add(1), Ok(1000), "a repeated write has its outcome");
        assert!(overview(&mut world).verdict.headline.ends_with("the disk is full."));

        let failure = world.block_on(actors.ask_async("key", note(), T)).unwrap_err();
        assert!(matches!(&failure, nodewright::CallError::Failed(why) if why.contains("disks")), "{failure}");
        assert_eq!(world.block_on(actors.ask_async("key", Some(String::new()), T)), Ok(1000));
        assert_eq!(world.block_on(actors.ask_async("key", None, T)), Ok(0));
        assert_eq!(world.block_on(machine.propose_async(None, T)), Ok(0));
        assert_eq!(overview(&mut world).verdict.health, Health::Well);
        assert_eq!(world.block_on(actors.ask_async("key", note(), T)), Ok(1000));
    }
}
