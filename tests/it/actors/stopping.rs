//! A node that stops refuses calls at once, while its actors and its log still run for a moment.

use super::T;
use crate::node_log::Directories;
use crate::wait;
use nodewright::Node;
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::component::{Context, Input, Manifest, NetComponent};
use nodewright::error::Fault;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

static BEGUN: AtomicUsize = AtomicUsize::new(0);
static HAS_STOPPED: AtomicBool = AtomicBool::new(false);

#[derive(Serialize, Deserialize, Default)]
struct Bill {
    is_paid: bool,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Schedule,
    Pay,
    Look,
}

impl Actor for Bill {
    const NAME: &str = "bill";
    type Message = Step;
    type Answer = bool;

    async fn handle(&mut self, step: Step, cx: &mut ActorContext<Self>) -> bool {
        match step {
            Step::Schedule => cx.set_timer("pay", Duration::ZERO, Step::Pay),
            Step::Pay => {
                BEGUN.fetch_add(1, SeqCst);
                while !HAS_STOPPED.load(SeqCst) {
                    cx.node().sleep(Duration::from_millis(1)).await;
                }
                self.is_paid = cx.node().actors::<Bill>().ask_async("bank", Step::Look, T).await.is_ok();
                assert!(self.is_paid || cx.key() != "panics");
            }
            Step::Look => {}
        }
        self.is_paid
    }
}

/// Stops before the actors and their state machine, and makes that moment last.
struct SlowStop;

impl NetComponent for SlowStop {
    const NAME: &'static str = "slow_stop";
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        Manifest { requires: vec!["state_machines"], ..Manifest::new(Self::NAME) }
    }

    fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        if matches!(input, Input::Stop) && !HAS_STOPPED.swap(true, SeqCst) {
            std::thread::sleep(Duration::from_millis(400));
        }
        Ok(())
    }
}

#[test]
fn a_timer_whose_call_is_refused_by_the_stop_runs_again() {
    let (dirs, keys) = (Directories::new(), ["panics", "gives up"]);
    let start = || {
        let bills = Actors::new(|_| Bill::default()).durable().shards(2).lease(T);
        Node::new("alpha", 0, 1).has_replicated_log(dirs.path()).has_actors(bills).has_component(|| SlowStop).start()
    };
    let node = start().unwrap();
    assert_eq!(keys.map(|key| node.actors::<Bill>().ask(key, Step::Schedule, T)), [Ok(false), Ok(false)]);
    wait::eventually("both timers run", || BEGUN.load(SeqCst) >= 2);
    node.stop();
    let node = start().unwrap();
    assert_eq!(keys.map(|key| node.actors::<Bill>().ask(key, Step::Look, T)), [Ok(true), Ok(true)]);
    node.stop();
}
