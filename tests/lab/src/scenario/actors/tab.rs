//! The actor of the scenario: a list of the ids of its calls.

use super::super::stacks::millis;
use nodewright::actor::{Actor, ActorContext};
use serde::{Deserialize, Serialize};

pub(super) const KEYS: [&str; 5] = ["one", "two", "three", "four", "five"];
/// Added to the id of a call, for the entry of its timer and for that in the next key.
pub(super) const FIRED: u32 = 1 << 30;
pub(super) const RELAYED: u32 = 1 << 29;

#[derive(Serialize, Deserialize, Default)]
pub(super) struct Tab {
    entries: Vec<u32>,
    /// The call whose timer is set.
    reminder: Option<u32>,
    /// The most that a timer has fired before its time.
    early_us: u32,
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Debug)]
pub(super) enum Order {
    Append(u32),
    /// Appends, and sets a timer unless one is set.
    Remind(u32),
    /// Appends to the next key, and then here.
    Relay(u32),
    /// Appends, and panics.
    Panic(u32),
    /// With its due time in nanoseconds. Unless they jump, the clocks of all nodes are equal.
    Fire(u64),
    Earliness,
    Count,
    List,
}

impl Actor for Tab {
    const NAME: &str = "tab";
    type Message = Order;
    /// The list for `List`. Otherwise its length, and 1 if a timer was set or a relay was answered.
    type Answer = Vec<u32>;

    async fn handle(&mut self, order: Order, cx: &mut ActorContext<Self>) -> Vec<u32> {
        let mut has_more = false;
        match order {
            Order::Append(id) => self.entries.push(id),
            Order::Remind(id) => {
                self.entries.push(id);
                has_more = *self.reminder.get_or_insert(id) == id;
                if has_more {
                    cx.set_timer("reminder", millis(900), Order::Fire((cx.node().now() + millis(900)).0));
                }
            }
            Order::Relay(id) => {
                let next = KEYS.iter().skip_while(|key| **key != cx.key()).nth(1).expect("the last key relays nothing");
                let tabs = cx.node().actors::<Tab>();
                let relayed = tabs.ask_with_key_async(next, cx.message_id(), Order::Append(id + RELAYED), millis(500));
                has_more = relayed.await.is_ok();
                self.entries.push(id);
            }
            Order::Panic(id) => {
                self.entries.push(id);
                // Unlike `panic!`, this prints nothing.
                std::panic::resume_unwind(Box::new("as ordered"));
            }
            Order::Fire(due) => {
                self.early_us = self.early_us.max((due.saturating_sub(cx.node().now().0) / 1000) as u32);
                // A second firing would append the same entry as no call.
                self.entries.push(self.reminder.take().unwrap_or(0) + FIRED);
            }
            Order::Earliness => return vec![self.early_us],
            Order::Count => {}
            Order::List => return self.entries.clone(),
        }
        vec![self.entries.len() as u32, has_more.into()]
    }
}
