//! The deterministic simulator: runs the same component stacks as the runtime, in a virtual world.
//!
//! A [`World`] has nodes, one virtual clock and a network. The nodes use the same
//! [`ComponentStack`](crate::component::ComponentStack)s as in the threaded runtime.
//! The network delays, loses, duplicates and reorders frames, breaks sessions and partitions nodes.
//! Nodes pause, crash between any two effects, and restart. The test injects these faults directly or at random
//! ([`FaultPlan`]). A world runs on one thread, and two runs with the same seed have identical traces
//! ([`SimTrace::hash`]).
//!
//! # Testing your component
//!
//! 1. Build a world with as many nodes of your stack as the [`Setup`] specifies.
//! 2. Start the chaos phase: pass the result of [`Setup::draw`] to [`World::set_faults`].
//!    Make your calls ([`World::call`], [`World::call_later`], [`World::broadcast`]) and
//!    let virtual time pass ([`World::run_for`]). Only safety properties hold in this phase.
//! 3. Stop all faults with [`World::heal`], and give the cluster time to recover. Now liveness must hold too.
//! 4. Run the checkers of [`check`] on the trace. Return a [`check::Violation`] if your own property is violated.
//! 5. [`seeds`]`(..).explore(..)` runs thousands of such worlds on all cores. A
//!    failure is printed as the command that replays it, and *shrunk*: to fewer
//!    faults, nodes and calls that still violate the same property.
//!
//! See `examples/test_your_component.rs` for a short, complete example.
//!
//! # A run that fails
//!
//! The test prints the smallest run that fails, as a transcript with the calls of the user and the messages of your
//! component, and the command that replays the run:
//!
//! ```text
//! replay: NODEWRIGHT_SETUP='--seed 17 --nodes 2 --operations 1 ..' cargo test counter -- --exact
//!     0.187137 n1.1      cannot reach n0
//!     0.200000 n1.1      is called by the user: counter Increment
//!     0.200049 n1.1      answers the user
//!     0.200049 n1.1      sends counter {"n1":3} to all voters
//! ```
//!
//! To draw this run, put `NODEWRIGHT_DIAGRAM=run.html` before the command, and open the file in a browser. Any world is
//! drawn by [`SimTrace::diagram`], and shows messages after [`World::show_messages`]. Messages on
//! [`Lane::Probe`](crate::component::Lane::Probe) appear as events of the sender and the receiver, without an arrow.
//!
//! ```
//! use nodewright::component::{
//!     Answers, Call, ComponentStack, Context, Input, Lane, NetComponent, PeerChange, Reply, To,
//! };
//! use nodewright::error::{CallError, Fault};
//! use nodewright::sim::check::Violation;
//! use nodewright::sim::{Setup, World, seeds};
//! use std::time::Duration;
//!
//! /// Greets every peer, and counts who greets it.
//! #[derive(Default)]
//! struct Greeter(usize);
//!
//! /// Returns how many peers have greeted this node.
//! struct Count;
//!
//! impl Call for Count {
//!     type To = Greeter;
//!     type Reply = usize;
//!     type Error = CallError;
//! }
//!
//! impl Answers<Count> for Greeter {
//!     fn answer(&mut self, Count: Count, reply: Reply<Count>, cx: &mut Context<'_, Self>) {
//!         reply.send(Ok(self.0), cx);
//!     }
//! }
//!
//! impl NetComponent for Greeter {
//!     const NAME: &'static str = "greeter";
//!     type Message = ();
//!     type Signal = ();
//!
//!     fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
//!         match input {
//!             Input::Peer(PeerChange::Known { incarnation: peer, .. }) => {
//!                 cx.send(To::Incarnation(*peer), Lane::Control, &());
//!             }
//!             Input::Message { .. } => self.0 += 1,
//!             _ => {}
//!         }
//!         Ok(())
//!     }
//! }
//!
//! /// In the end everyone was greeted by everyone.
//! fn run(setup: &Setup) -> (World, Result<(), Violation>) {
//!     let mut world = World::new(setup.seed);
//!     let names = (0..setup.nodes).map(|n| format!("n{n}"));
//!     let nodes: Vec<_> = names.map(|name| world.add_node(&name, ComponentStack::new(Greeter::default))).collect();
//!     let faults = setup.draw(&mut world.rng().fork(), 0); // nobody crashes
//!     world.set_faults(faults);
//!     world.run_for(setup.chaos(Duration::from_secs(2)));
//!     world.heal();
//!     world.run_for(Duration::from_secs(5));
//!     for node in nodes {
//!         let greeted = world.call(node, Count, Duration::from_secs(1));
//!         if greeted != Ok(setup.nodes - 1) {
//!             return (world, Err(Violation::new("all are greeted", format!("{node:?}: {greeted:?}"))));
//!         }
//!     }
//!     (world, Ok(()))
//! }
//!
//! # fn main() -> Result<(), String> {
//! seeds("greeting", 0..50).must_happen(&["frames lost", "partitions"]).explore(run)?;
//! # Ok(())
//! # }
//! ```
//!
//! # Overview
//!
//! If a stack has no component `app`, the world simulates the user: [`World::broadcast`] sends messages, and the
//! trace records deliveries. [`check`] checks properties on the trace. [`ParallelRun`] runs many worlds in parallel,
//! [`shrink()`] makes a failing run smaller, and [`transcript()`] compares a run with a text file.
//!
//! [`World::handle`] returns the handle with which programs use a node, and [`World::block_on`] runs their futures.
//!
//! Nodes communicate through the real link protocol.
//!
//! After Will Wilson, *Testing Distributed Systems w/ Deterministic Simulation*
//! (Strange Loop 2014).

mod batch;
pub mod check;
#[cfg(not(feature = "lab"))]
pub(crate) mod diagram;
#[cfg(feature = "lab")]
pub mod diagram;
mod disk;
mod faults;
mod network;
mod node;
mod port;
mod queue;
mod randomness;
#[cfg(not(feature = "lab"))]
pub(crate) mod recorded;
#[cfg(feature = "lab")]
pub mod recorded;
#[cfg(not(feature = "lab"))]
mod recorder;
#[cfg(feature = "lab")]
pub mod recorder;
mod seeds;
mod setup;
mod shrink;
mod stream;
mod tasks;
mod trace;
mod world;

pub use batch::{ParallelRun, RunResult, SeedSummary};
pub use disk::DiskSnapshot;
pub use faults::{DiskFault, DiskFaults, FaultPlan, RecurringFault, SurvivingDisk};
pub use node::NodeIndex;
pub(crate) use port::{Port, PortWanted};
pub use seeds::{Seeds, seeds};
pub use setup::{FaultClass, FaultClasses, Setup};
pub use shrink::{Shrunk, Smallest, shrink};
pub use trace::{SimRecord, SimTrace, SimTraceEvent, kept, transcript};
pub use world::{CallTicket, EventCounts, World};

internal! {
    use trace::{FrameEvent, FrameFate};
}
