//! The actors of the scenarios with stored messages. Two types send to each other, and note what they send and get.

use super::super::stacks::millis;
use nodewright::actor::{Actor, ActorContext};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::time::Duration;

pub(super) const DESKS: [&str; 4] = ["north", "east", "south", "west"];
pub(super) const DEADLINE: Duration = millis(300);
/// Added to an id: the entry of a handler that was past its deadline, and the id of a reply.
pub(super) const LATE: u32 = 1 << 30;
pub(super) const REPLY: u32 = 1 << 29;

thread_local! {
    /// The id and the effect key of each run of a stored message. A world runs on one thread.
    static RUNS: RefCell<Vec<(u32, String)>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn take_runs() -> Vec<(u32, String)> {
    RUNS.take()
}

#[derive(Serialize, Deserialize, Default, Debug)]
pub(super) struct Desk<const TYPE: usize> {
    /// Each id with the number of its receiver.
    pub(super) sent: Vec<(u32, usize)>,
    pub(super) got: Vec<u32>,
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Debug)]
pub(super) enum Fate {
    Plain,
    FailsOnce,
    LateOnce,
    FailsAlways,
    Replies,
}

#[derive(Serialize, Deserialize, Clone, Copy, Debug)]
pub(super) enum Note {
    Send {
        id: u32,
        to: usize,
        fate: Fate,
    },
    SendAndFail {
        id: u32,
        to: usize,
    },
    Take {
        id: u32,
        from: usize,
        fate: Fate,
    },
    /// Adds an entry by a call.
    Append(u32),
}

impl<const TYPE: usize> Desk<TYPE> {
    fn send(&mut self, id: u32, to: usize, fate: Fate, cx: &mut ActorContext<Self>) {
        let from = DESKS.iter().position(|key| *key == cx.key()).expect("only desks send");
        self.sent.push((id, to));
        match TYPE {
            0 => cx.send::<Desk<1>>(DESKS[to], Note::Take { id, from, fate }),
            _ => cx.send::<Desk<0>>(DESKS[to], Note::Take { id, from, fate }),
        }
    }
}

impl<const TYPE: usize> Actor for Desk<TYPE> {
    const NAME: &'static str = ["front", "back"][TYPE];
    type Message = Note;
    type Answer = ();

    async fn handle(&mut self, note: Note, cx: &mut ActorContext<Self>) {
        match note {
            Note::Send { id, to, fate } => self.send(id, to, fate, cx),
            Note::SendAndFail { id, to } => {
                self.send(id, to, Fate::Plain, cx);
                cx.fail("as ordered");
            }
            Note::Append(id) => self.got.push(id),
            Note::Take { id, from, fate } => {
                let is_first = RUNS.with_borrow(|runs| runs.iter().all(|run| run.0 != id));
                RUNS.with_borrow_mut(|runs| runs.push((id, cx.effect_key("note"))));
                self.got.push(id);
                match fate {
                    Fate::FailsOnce if is_first => cx.fail("as ordered"),
                    Fate::FailsAlways => cx.fail("as ordered"),
                    Fate::LateOnce if is_first => {
                        cx.node().sleep(2 * DEADLINE).await;
                        self.got.push(id + LATE);
                    }
                    Fate::Replies => self.send(id + REPLY, from, Fate::Plain, cx),
                    _ => {}
                }
            }
        }
    }
}
