//! An actor that follows both recipes of the guide: it pays outside the cluster, and then books that at another actor.

use super::super::stacks::millis;
use super::tab::{Order, Tab};
use nodewright::actor::{Actor, ActorContext};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;

/// The key of the tab that lists the numbers of the paid bills.
pub(super) const TILL: &str = "till";

thread_local! {
    /// All requests to the payment provider, each with its bill and its idempotency key. A world runs on one thread.
    static REQUESTS: RefCell<Vec<(u32, u128)>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn take_requests() -> Vec<(u32, u128)> {
    REQUESTS.take()
}

/// Pays. For two bills in three, the first answer is lost, or the client panics.
fn pay(bill: u32, key: u128) -> Result<(), ()> {
    let is_first = REQUESTS.with_borrow(|requests| !requests.contains(&(bill, key)));
    REQUESTS.with_borrow_mut(|requests| requests.push((bill, key)));
    match bill % 3 {
        1 if is_first => Err(()),
        // Unlike `panic!`, this prints nothing.
        2 if is_first => std::panic::resume_unwind(Box::new("the timer must run again")),
        _ => Ok(()),
    }
}

#[derive(Serialize, Deserialize, Default, Clone, Copy, Debug)]
pub(super) struct Bill {
    pub(super) payment: Option<u128>,
    pub(super) is_booked: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    Pay,
    Charge(u128),
    Book,
}

impl Actor for Bill {
    const NAME: &str = "bill";
    type Message = Step;
    type Answer = Bill;

    async fn handle(&mut self, step: Step, cx: &mut ActorContext<Self>) -> Bill {
        let number = cx.key().parse().expect("the keys of bills are numbers");
        match step {
            Step::Pay if self.payment.is_some() => {}
            Step::Pay => {
                self.payment = Some(cx.message_id());
                cx.set_timer("step", millis(0), Step::Charge(cx.message_id()));
            }
            Step::Charge(key) => match pay(number, key) {
                Ok(()) => cx.set_timer("step", millis(0), Step::Book),
                Err(()) => cx.set_timer("step", millis(50), Step::Charge(key)),
            },
            Step::Book => {
                let tabs = cx.node().actors::<Tab>();
                if tabs.ask_with_key_async(TILL, cx.message_id(), Order::Append(number), millis(2000)).await.is_err() {
                    cx.fail("the till has not answered");
                    return *self;
                }
                // The time in which a fault makes this handler run again.
                cx.node().sleep(millis(300)).await;
                self.is_booked = true;
            }
        }
        *self
    }
}
