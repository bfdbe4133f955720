//! A component with its runtime state. The thread that locks the cell passes items to the component one by one,
//! flushes once, and then performs the effects.

use super::active_incarnation::ActiveIncarnation;
use super::counters::count;
use super::dead_letters::{self, RetainedInput};
use super::mailbox::{ComponentGuard, Mailbox, weight};
use super::outbox::{ComponentOutbox, OutboxState};
use super::panics::caught;
use super::timers::Deadline;
use crate::base::error::{CallError, Fault};
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{AnyComponent, ComponentName, ErasedInput, RestartPolicy, StreamId, Token};
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum number of items handled between two flushes.
const DRAIN_ITEMS_MAX: usize = 256;
/// Maximum bytes of blocks and batches handled between two flushes. Without this limit, acknowledgements would
/// wait for a whole window.
const DRAIN_BYTES_MAX: usize = 256 << 10;
/// How often a component that consumes batches shows its progress to all deliveries.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a component failed.
#[derive(Clone, Debug)]
pub(super) struct ComponentFailure {
    pub(super) fault: Fault,
}

enum CellState {
    Up(Box<dyn AnyComponent>),
    /// The component failed. Its own thread must handle the failure.
    Down(ComponentFailure),
    Stopped,
}

pub(super) struct ComponentCell {
    name: ComponentName,
    role: RestartPolicy,
    state: CellState,
    out: OutboxState,
    /// Time until which the component's thread sleeps.
    armed: Option<Time>,
    /// Input to retry after a failure. Holds at most one item, plus one if the component fails again on the
    /// inputs that are replayed at its restart.
    backlog: VecDeque<ErasedInput>,
    /// Whether the component failed on the first item of `backlog`.
    suspect: bool,
    /// Bytes delivered to the component since its last flush, per delivery component. They are reported as
    /// consumed even if the component fails; otherwise the sender would wait forever.
    unconsumed: Vec<(Kind, u64)>,
    progress_shown: Time,
}

/// Decides whether an item is retried if a restartable component fails on it.
#[derive(Copy, Clone, PartialEq, Eq)]
enum RetryState {
    /// First attempt: the item is retried after a failure.
    First,
    /// Second attempt: the item becomes a dead letter after a failure.
    Second,
    /// The item is not retried, because it belongs to the state of the failed component.
    Lost,
}

/// The next action of the component's thread.
pub(super) enum NextAction {
    /// Sleep until an item arrives, or until the given time.
    Sleep(Option<Time>),
    /// Handle the failure of the component.
    RestartComponent(ComponentFailure),
    /// End the thread.
    End,
}

impl ComponentCell {
    pub(super) fn new(name: ComponentName, role: RestartPolicy, component: Box<dyn AnyComponent>, me: usize) -> Self {
        ComponentCell {
            name,
            role,
            state: CellState::Up(component),
            out: OutboxState::new(me, Kind::of(name)),
            armed: None,
            backlog: VecDeque::new(),
            suspect: false,
            unconsumed: Vec::new(),
            progress_shown: Time::ZERO,
        }
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(self.state, CellState::Up(_)) && self.backlog.is_empty()
    }

    /// One turn of the component's thread.
    ///
    /// 1. Handle the input left over from a failure, then the timers that are due.
    /// 2. Pass items from the mailbox to the component one by one, up to a budget.
    /// 3. Flush the component.
    /// 4. Seal open blocks and perform the requested effects in order.
    /// 5. Count the items as handled. The next timer determines how long the thread may sleep.
    pub(super) fn turn(&mut self, live: &ActiveIncarnation, mailbox: &Mailbox) -> NextAction {
        let now = self.clock(live);
        let overdue = self.overdue(live, now); // 1
        if self.drain(live, mailbox, now, overdue) {
            count(&live.counts().wakes);
        }
        self.armed = self.out.timers.next(); // 5
        match &self.state {
            CellState::Up(_) => NextAction::Sleep(self.armed),
            CellState::Down(fall) => NextAction::RestartComponent(fall.clone()),
            CellState::Stopped => NextAction::End,
        }
    }

    /// Runs the component inline, on the sender's thread. Unlike `turn`, wakes the component's thread for timers
    /// and failures. Returns false if that thread must take over.
    pub(super) fn in_place(&mut self, live: &ActiveIncarnation, mailbox: &Mailbox) -> bool {
        if self.is_up() {
            let _running = ComponentGuard::enter();
            let now = self.clock(live);
            if self.drain(live, mailbox, now, false) {
                count(&live.counts().in_place);
            }
            let next = self.out.timers.next();
            let sooner = next.is_some_and(|next| self.armed.is_none_or(|armed| next < armed));
            if sooner {
                self.armed = next;
                mailbox.wake();
            }
        }
        if !self.is_up() {
            mailbox.wake();
        }
        self.is_up()
    }

    fn clock(&mut self, live: &ActiveIncarnation) -> Time {
        self.out.now = live.now();
        self.out.now
    }

    /// Performs steps 2 to 4 and the first half of step 5 of `turn`. Returns whether there was any work.
    /// `begun` is true if step 1 had work.
    fn drain(&mut self, live: &ActiveIncarnation, mailbox: &Mailbox, now: Time, begun: bool) -> bool {
        let (mut items, mut bytes) = (0, 0);
        while self.is_up() && items < DRAIN_ITEMS_MAX && bytes < DRAIN_BYTES_MAX {
            let Ok(item) = mailbox.receiver.try_recv() else { break };
            items += 1;
            bytes += weight(&item);
            if let (ErasedInput::Delivered(delivered), Some(recorder)) = (&item, &live.node.recorder) {
                recorder.delivered(now, live.me, Kind::of(self.name), delivered);
            }
            let is_delivery = matches!(item, ErasedInput::Delivered(_));
            self.step(live, item, now, RetryState::First);
            if is_delivery {
                self.show_progress(live);
            }
        }
        let worked = begun || items > 0;
        if worked {
            self.flush(live, now);
            mailbox.handled(items, bytes);
        }
        worked
    }

    /// Tells all deliveries that the component works on its mailbox. Other nodes exclude a voter whose consumer stands
    /// still. But a run can take minutes, and the batches of one delivery can wait behind those of another.
    fn show_progress(&mut self, live: &ActiveIncarnation) {
        let now = live.now();
        if now.since(self.progress_shown) >= PROGRESS_INTERVAL {
            self.progress_shown = now;
            live.report_consuming(Kind::of(self.name));
        }
    }

    /// Replaces the failed component with a new instance, which receives the inputs in `told` first.
    pub(super) fn reset_after_failure(
        &mut self,
        live: &ActiveIncarnation,
        component: Box<dyn AnyComponent>,
        told: Vec<ErasedInput>,
    ) {
        self.state = CellState::Up(component);
        let now = live.now();
        self.out.now = now;
        for item in told {
            self.step(live, item, now, RetryState::Lost);
        }
    }

    /// Handles the input left over from a failure and the timers that are due. Returns whether there was any work.
    fn overdue(&mut self, live: &ActiveIncarnation, now: Time) -> bool {
        let mut any = false;
        while let CellState::Up(_) = self.state
            && let Some(item) = self.backlog.pop_front()
        {
            any = true;
            let chance = if std::mem::take(&mut self.suspect) { RetryState::Second } else { RetryState::First };
            self.step(live, item, now, chance);
        }
        while let (CellState::Up(_), Some(due)) = (&self.state, self.out.timers.due(now)) {
            any = true;
            let item = match due {
                Deadline::Timer(timer) => ErasedInput::Timer(timer),
                Deadline::Call(token) => {
                    let deadline = self.out.calls.get(&token).copied().unwrap_or_default();
                    ErasedInput::Reply { token, value: Err(CallError::TimedOut(deadline)) }
                }
            };
            self.step(live, item, now, RetryState::Lost);
        }
        any
    }

    fn step(&mut self, live: &ActiveIncarnation, item: ErasedInput, now: Time, chance: RetryState) {
        let CellState::Up(component) = &mut self.state else { return };
        let Some(item) = Self::admit(&mut self.out, item) else {
            return count(&live.counts().late_answers);
        };
        let keep = self.role == RestartPolicy::RestartComponent && chance != RetryState::Lost;
        let kept = if keep { RetainedInput::of(&item) } else { RetainedInput::Nothing };
        if let ErasedInput::Delivered(delivered) = &item {
            self.unconsumed.push((delivered.via, delivered.batch.run().len() as u64));
        }
        let stop = matches!(item, ErasedInput::Stop);
        let mut out = ComponentOutbox { state: &mut self.out, live };
        let done = caught(live, || component.step(item, now, &mut out));
        match done {
            Ok(()) if stop => {
                self.flush(live, now);
                self.state = CellState::Stopped;
            }
            Ok(()) => {}
            Err(fault) => {
                let handled = component.handled();
                self.save(live, kept, handled, chance, &fault);
                self.fall(live, fault);
            }
        }
    }

    /// Saves the unhandled part of an item for a retry. The component completed `handled` messages of the item
    /// and failed on the next one.
    fn save(&mut self, live: &ActiveIncarnation, kept: RetainedInput, handled: u32, chance: RetryState, fault: &Fault) {
        let item = match kept {
            RetainedInput::Copy(item) => item,
            RetainedInput::Call(reply_to) => {
                let ended = CallError::PeerGone(format!("{} failed while handling the call", self.name));
                return live.answer(reply_to, Err(ended));
            }
            RetainedInput::Nothing => return,
        };
        if let ErasedInput::Delivered(_) = item {
            self.unconsumed.pop(); // Remove the whole batch: its parts are counted separately.
        }
        let (done, rest) = dead_letters::split(item, handled);
        self.unconsumed.extend(done.as_ref().and_then(delivered_bytes));
        self.suspect = !(chance == RetryState::Second && handled == 0);
        let rest = match rest {
            Some(rest) if !self.suspect => {
                let (killer, rest) = dead_letters::split(rest, 1);
                if let Some(killer) = killer {
                    live.dead_letter(self.name, &killer, &fault.to_string());
                    self.unconsumed.extend(delivered_bytes(&killer));
                }
                rest
            }
            rest => rest,
        };
        self.suspect &= rest.is_some();
        if let Some(rest) = rest {
            self.backlog.push_front(rest);
        }
    }

    /// Drops answers that arrive after their deadline, or that were requested before the component restarted.
    fn admit(out: &mut OutboxState, item: ErasedInput) -> Option<ErasedInput> {
        Some(match item {
            ErasedInput::Reply { token, value } => {
                out.calls.remove(&token)?;
                out.timers.cancel(Deadline::Call(token));
                ErasedInput::Reply { token: Token(out.own(token.0)?), value }
            }
            ErasedInput::Done { token, done } => ErasedInput::Done { token: Token(out.own(token.0)?), done },
            ErasedInput::Disk { token, result } => ErasedInput::Disk { token: Token(out.own(token.0)?), result },
            ErasedInput::Stream { id, input } => ErasedInput::Stream { id: StreamId(out.own(id.0)?), input },
            ErasedInput::Progress(progress) => ErasedInput::Progress(out.own_progress(progress)),
            other => other,
        })
    }

    fn flush(&mut self, live: &ActiveIncarnation, now: Time) {
        if let CellState::Up(component) = &mut self.state {
            let mut out = ComponentOutbox { state: &mut self.out, live };
            match caught(live, || component.flush(now, &mut out)) {
                Ok(()) => self.unconsumed.clear(),
                Err(fault) => self.fall(live, fault),
            }
        }
        self.out.perform(live);
    }

    fn fall(&mut self, live: &ActiveIncarnation, fault: Fault) {
        if let CellState::Up(component) = &mut self.state {
            component.abandon(&mut ComponentOutbox { state: &mut self.out, live });
        }
        self.state = CellState::Down(ComponentFailure { fault });
        // The component's effects stay valid, as if it had crashed after the last one.
        // Its timers and pending answers are discarded.
        self.out.reset_after_failure();
        live.abandon_streams(self.out.me(), self.out.restarts());
        for (via, bytes) in self.unconsumed.drain(..) {
            live.consumed(via, Kind::of(self.name), bytes);
        }
    }
}

/// Returns the delivery component and the size in bytes of a delivered batch.
fn delivered_bytes(item: &ErasedInput) -> Option<(Kind, u64)> {
    let ErasedInput::Delivered(delivered) = item else { return None };
    Some((delivered.via, delivered.batch.run().len() as u64))
}
