//! A custom component that greets every joining peer. Runs on threads and in the simulator.
//!
//! `cargo run --example custom_component`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::component::{Context, Input, Lane, NetComponent, PeerChange, To};
use nodewright::error::Fault;
use nodewright::event::Event;
use nodewright::sim::World;
use nodewright::{Node, start_together};
use std::{error::Error, time::Duration};

struct Greeter(u32);

#[derive(Clone, Debug)]
struct Greeted(u32);
impl Event for Greeted {
    const NAME: &'static str = "greeted";
    const RETAINED: bool = true;
}

impl NetComponent for Greeter {
    const NAME: &'static str = "greeter";
    type Message = String;
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Peer(PeerChange::Known { incarnation, name, .. }) = input {
            cx.send(To::Incarnation(*incarnation), Lane::Data, &format!("hello {name}"));
        } else if let Input::Message { .. } = input {
            self.0 += 1;
            cx.publish(Greeted(self.0));
        }
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let node = |name: &str| Node::new(name, 0, 2).has_component(|| Greeter(0)).take();
    let mesh = start_together(["alpha", "beta", "gamma"].map(node))?;
    for running in &mesh {
        let events = running.events::<Greeted>(); // the last one is retained
        while events.next_timeout(Duration::from_secs(30)).ok_or("nobody greets")?.0 < 2 {}
    }
    mesh.iter().for_each(|running| running.stop());

    let mut world = World::new(7); // the same composition, in virtual time
    for name in ["alpha", "beta", "gamma"] {
        world.add_node(name, node(name).stack()?);
    }
    world.run_for(Duration::from_secs(5));
    let all_greeted = world.all().all(|at| world.events::<Greeted>(at).any(|(_, _, greeted)| greeted.0 == 2));
    println!("greeted twice each, on threads and in the world of seed 7: {all_greeted}");
    if all_greeted { Ok(()) } else { Err("somebody was not greeted in the simulator".into()) }
}
