//! Dead letters: inputs on which a component failed twice, and messages that could not be decoded or sent.
//!
//! A component that restarts after a failure receives the same input again, because its state may have caused
//! the fault. After a second failure, the input becomes a dead letter. In a block or batch, only the failing
//! message is skipped. Earlier messages are not repeated, and later messages are still delivered.

use crate::base::codec::{Batch, Items};
use crate::base::event::AnyEvent;
use crate::base::id::MessageId;
use crate::base::time::Time;
use crate::component::{ComponentName, DeliveredBatch, ErasedInput, ReplyTo, Undecodable, Unsent};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Maximum number of dead letters kept for inspection. The oldest is dropped first, but all are counted.
const KEPT_MAX: usize = 64;
/// Maximum length of an item's description, in characters.
const TEXT_MAX: usize = 200;
/// Minimum time between two warnings about lost messages, so that a peer cannot flood the log.
const WARN_EVERY: Duration = Duration::from_secs(5);

/// An input that was skipped because its component failed on it twice, or a message that was [`Undecodable`] or
/// [`Unsent`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    /// The component that failed, or that lost the message.
    pub component: ComponentName,
    /// The input, shortened.
    pub item: String,
    /// The reason for the second failure, or for the loss.
    pub why: String,
}

/// The list of dead letters, shared by all component threads.
#[derive(Default)]
pub(super) struct DeadLetters {
    kept: Mutex<VecDeque<DeadLetter>>,
    /// When the last warning about a lost message was logged.
    warned: Mutex<Option<Time>>,
}

impl DeadLetters {
    pub(super) fn add(&self, component: ComponentName, item: &ErasedInput, why: &str) {
        self.keep(DeadLetter { component, item: shortened(format!("{item:?}")), why: why.to_owned() });
    }

    /// Adds a dead letter and warns, if `event` reports a lost message on `node`. Returns whether it does.
    pub(super) fn add_lost(&self, node: &str, event: &AnyEvent, now: impl FnOnce() -> Time) -> bool {
        let (component, item, why) = if let Some(lost) = event.get::<Undecodable>() {
            let Undecodable { kind, origin, count, .. } = lost;
            let version = lost.version.map(|version| format!(" version {version}")).unwrap_or_default();
            (lost.component, format!("undecodable '{kind}'{version} from {origin} ({count} dropped)"), &lost.why)
        } else if let Some(lost) = event.get::<Unsent>() {
            (lost.component, "a message was not sent".to_owned(), &lost.why)
        } else {
            return false;
        };
        // The reason can quote what the peer sent.
        let why = shortened(why.replace(char::is_control, " "));
        if self.may_warn(now()) {
            log::warn!(target: "nodewright::runtime", "{node}, {component}: {item}: {why}; see dead_letters() for more");
        }
        self.keep(DeadLetter { component, item, why });
        true
    }

    fn may_warn(&self, now: Time) -> bool {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let due = warned.is_none_or(|warned| now.since(warned) >= WARN_EVERY);
        if due {
            *warned = Some(now);
        }
        due
    }

    fn keep(&self, letter: DeadLetter) {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.len() == KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back(letter);
    }

    pub(super) fn list(&self) -> Vec<DeadLetter> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

fn shortened(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(TEXT_MAX) {
        text.truncate(end);
        text.push_str("...");
    }
    text
}

/// The part of an item that is kept while a restartable component handles it.
pub(super) enum RetainedInput {
    /// A copy for the retry. Bodies are shared, not copied.
    Copy(ErasedInput),
    /// A call cannot be copied. Its caller receives an error if the component fails.
    Call(ReplyTo),
    /// Answers cannot be copied. They are lost together with the component's state.
    Nothing,
}

impl RetainedInput {
    pub(super) fn of(item: &ErasedInput) -> Self {
        RetainedInput::Copy(match item {
            ErasedInput::Messages { from, block } => ErasedInput::Messages { from: *from, block: block.clone() },
            ErasedInput::Request { from, target, batch } => {
                ErasedInput::Request { from: *from, target: *target, batch: batch.clone() }
            }
            ErasedInput::Delivered(delivered) => ErasedInput::Delivered(delivered.clone()),
            ErasedInput::Progress(progress) => ErasedInput::Progress(*progress),
            ErasedInput::Event(event) => ErasedInput::Event(event.clone()),
            ErasedInput::Peer(change) => ErasedInput::Peer(change.clone()),
            ErasedInput::Credit { incarnation, bytes } => {
                ErasedInput::Credit { incarnation: *incarnation, bytes: *bytes }
            }
            ErasedInput::Consumed { channel, bytes } => ErasedInput::Consumed { channel: *channel, bytes: *bytes },
            ErasedInput::Load(sample) => ErasedInput::Load(*sample),
            ErasedInput::Call { reply_to, .. } => return RetainedInput::Call(*reply_to),
            // Operations that a failed component started are discarded. The other inputs are for
            // inspection or arrive only once.
            ErasedInput::Started(_)
            | ErasedInput::Timer(_)
            | ErasedInput::Reply { .. }
            | ErasedInput::Done { .. }
            | ErasedInput::Disk { .. }
            | ErasedInput::Stream { .. }
            | ErasedInput::Inspect(_)
            | ErasedInput::Explain(..)
            | ErasedInput::ExplainRequest(..)
            | ErasedInput::Stop => return RetainedInput::Nothing,
        })
    }
}

/// Splits an item after its first `count` messages; an item without messages
/// counts as one. Either half may be empty.
pub(super) fn split(item: ErasedInput, count: u32) -> (Option<ErasedInput>, Option<ErasedInput>) {
    match item {
        ErasedInput::Messages { from, block } => {
            let (front, back) = split_run(&block, count);
            let part = |block: Bytes| (!block.is_empty()).then_some(ErasedInput::Messages { from, block });
            (part(front), part(back))
        }
        ErasedInput::Delivered(delivered) => {
            let (front, back) = split_run(delivered.batch.run(), count);
            let part = |run: Bytes, first: u32, count: u32| {
                let id = MessageId { index: delivered.id.index + first, ..delivered.id };
                let batch = Batch::checked(run, count)?;
                Some(ErasedInput::Delivered(DeliveredBatch {
                    id,
                    via: delivered.via,
                    stamp: delivered.stamp.clone(),
                    batch,
                }))
            };
            let all = delivered.batch.count();
            (part(front, 0, count.min(all)), part(back, count, all.saturating_sub(count)))
        }
        other if count == 0 => (None, Some(other)),
        other => (Some(other), None),
    }
}

fn split_run(run: &Bytes, count: u32) -> (Bytes, Bytes) {
    let at = match count {
        0 => 0,
        _ => Items::new(run).nth(count as usize - 1).map_or(run.len(), |(at, item)| at + item.len()),
    };
    (run.slice(..at), run.slice(at..))
}
