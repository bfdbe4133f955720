//! The queue of scheduled events, ordered by virtual time.

use crate::base::time::Time;
use crate::component::{ErasedInput, ReplyTo, TimerId};
use crate::protocol::link::FrameHeader;
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A scheduled event. `run` identifies the node's incarnation; events for an earlier incarnation are dropped.
pub(super) enum SimEvent {
    /// A component drains its mailbox.
    Run { node: u16, run: u32, cell: u16 },
    /// A timer comes due, unless it was cancelled or the clock jumped.
    Timer { node: u16, run: u32, cell: u16, id: TimerId },
    /// An input, such as the result of a job, arrives in a component's mailbox.
    Input { node: u16, run: u32, cell: u16, item: Box<ErasedInput> },
    /// A disk operation is performed.
    Disk { node: u16, run: u32, cell: u16, op: Box<(crate::component::Token, crate::component::DiskOp)> },
    /// A call was not answered in time.
    Deadline { node: u16, run: u32, reply_to: ReplyTo },
    /// An input arrives on a stream.
    Stream { node: u16, run: u32, arrival: Box<super::stream::StreamArrival> },
    /// A link's writer wakes up.
    Transmit { from: u16, to: u16, run: u32 },
    /// A link's acknowledgement or resend comes due.
    Tick { from: u16, to: u16, run: u32 },
    /// A frame arrives.
    Frame { from: u16, to: u16, epoch: u64, header: FrameHeader, block: Bytes },
    /// Two nodes try to connect.
    Connect { a: u16, b: u16 },
    /// The second side of a session learns that it is open.
    Open { at: u16, run: u32, peer: u16, peer_run: u32, epoch: u64 },
    /// A side of a session notices its end.
    Close { at: u16, run: u32, peer: u16, epoch: u64 },
    /// A node starts a new incarnation.
    Start { node: u16, run: u32, at_least: u64, kept: super::faults::SurvivingDisk },
    /// A paused node resumes.
    Resume { node: u16, pause: u32 },
    /// A full disk has room again.
    DiskRoom { node: u16, full: u32 },
    /// A partition ends.
    Unpartition { partition: u32 },
    /// A fault of this class is injected, unless the chaos phase has ended.
    Chaos { class: u8, phase: u32 },
    /// Crashes a node that should crash between two effects but has produced none.
    Crash { node: u16, run: u32 },
    /// Something happens to a future.
    Task(TaskEvent),
}

/// An event for a future. It belongs to no incarnation.
pub(super) enum TaskEvent {
    /// The task with this number is polled.
    Poll(u64),
    /// The sleep with this number ends.
    SleepEnds(u64),
    /// The call with this token is refused, because its node was down.
    Refusal(u64),
    /// The call with this token has had no answer within its timeout.
    Timeout(u64, std::time::Duration),
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ScheduledEvent {
    at: u64,
    number: u64,
    slot: u32,
}

/// Scheduled events. Events with the same time keep their insertion order. The size is bounded by the outstanding work
/// of components, links and faults.
#[derive(Default)]
pub(super) struct EventQueue {
    heap: BinaryHeap<Reverse<ScheduledEvent>>,
    slots: Vec<Option<SimEvent>>,
    free: Vec<u32>,
    planned: u64,
}

impl EventQueue {
    /// Plans `event` for the time `at`.
    pub(super) fn plan(&mut self, at: Time, event: SimEvent) {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(event);
                slot
            }
            None => {
                self.slots.push(Some(event));
                (self.slots.len() - 1) as u32
            }
        };
        self.planned += 1;
        self.heap.push(Reverse(ScheduledEvent { at: at.0, number: self.planned, slot }));
    }

    /// How many events were planned so far.
    pub(super) fn planned(&self) -> u64 {
        self.planned
    }

    /// When the next event happens.
    pub(super) fn next_at(&self) -> Option<Time> {
        self.heap.peek().map(|Reverse(due)| Time(due.at))
    }

    /// The next event, its time and its number.
    pub(super) fn pop(&mut self) -> Option<(Time, u64, SimEvent)> {
        let Reverse(due) = self.heap.pop()?;
        let event = self.slots[due.slot as usize].take()?;
        self.free.push(due.slot);
        Some((Time(due.at), due.number, event))
    }
}
