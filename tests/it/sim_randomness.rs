//! What a seed promises.

use nodewright::component::{ComponentStack, Context, DiskOp, Factory, Input, Lane, NetComponent, To};
use nodewright::error::Fault;
use nodewright::sim::{FaultPlan, SimTraceEvent, World};
use std::time::Duration;

/// Writes to its disk at random times, and sends so many messages.
struct Chatter(usize);

impl NetComponent for Chatter {
    const NAME: &'static str = "chatter";
    type Message = u8;
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Started(_) | Input::Signal(()) = input {
            [Lane::Data, Lane::Control][..self.0].iter().for_each(|lane| _ = cx.send(To::All, *lane, &7));
            cx.disk(DiskOp::Append { name: "file".into(), bytes: vec![1; 700].into() });
            let pause = Duration::from_millis(cx.rng().u64(10..100));
            cx.set_timer((), pause);
        }
        Ok(())
    }
}

fn chat(mut world: World, messages: usize) -> World {
    for name in ["alpha", "beta", "gamma"] {
        world.add_node(name, ComponentStack { factories: vec![Factory::new(move || Chatter(messages))] });
    }
    world.set_faults(FaultPlan::all());
    world.run_for(Duration::from_secs(20));
    world
}

/// Users' tests may pin seeds. If this fails, change the simulator, and not the number.
#[test]
fn a_seed_gives_the_world_that_it_gave_in_version_0_2() {
    let hashes = (0..8).map(|seed| chat(World::new(seed), 1).trace().hash());
    assert_eq!(hashes.fold(0, u64::wrapping_add), 12_752_594_915_921_686_428);
}

#[test]
fn with_separate_randomness_more_messages_move_no_partition() {
    let partitions = |world: World| {
        let parted = world.trace().records().iter().filter(|it| matches!(it.what, SimTraceEvent::Parted(_)));
        Vec::from_iter(parted.map(|it| (it.at, it.incarnation.node)))
    };
    for seed in 0..4 {
        let [few, more] = [1, 2].map(|messages| partitions(chat(World::with_separate_randomness(seed), messages)));
        assert!(!few.is_empty() && few == more, "seed {seed}: {few:?}, then {more:?}");
        let [few, more] = [1, 2].map(|messages| partitions(chat(World::new(seed), messages)));
        assert_ne!(few, more, "seed {seed}");
    }
}

#[test]
fn a_network_whose_shortest_delay_is_long_can_be_healed() {
    let mut world = chat(World::new(0), 1);
    world.set_faults(FaultPlan { delay: (Duration::from_millis(20), Duration::from_millis(40)), ..FaultPlan::none() });
    world.heal();
    let before = world.counts()["frames"];
    world.run_for(Duration::from_secs(5));
    assert!(world.counts()["frames"] > before);
}
