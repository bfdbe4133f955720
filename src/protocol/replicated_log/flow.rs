//! Bounds what a leader sends to a follower whose link is slow.
//!
//! The engine expects a network that loses messages: at each answer to a heartbeat, it sends entries again or widens a
//! full window. But heartbeats overtake entries, and a link loses nothing, so a slow follower would get ever more copies.
//! Here it gets an empty append instead, which follows the entries on their lane. Only its answer can prove a loss.

use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState, Raft, Storage};

/// Maximum bytes of entries in one message, unless one entry is larger.
pub(super) const MESSAGE_BYTES: u64 = 256 << 10;
/// Maximum number of messages with entries in flight to one follower.
const INFLIGHT_MAX: usize = 64;
/// The same while the messages are large. A follower starts with this window.
pub(super) const INFLIGHT_MIN: usize = 8;
/// The bytes in flight at which the window aims.
const WINDOW_BYTES: usize = 8 << 20;

/// What the leader knew about a follower that must get no further entries.
pub(super) struct Paused {
    follower: u64,
    progress: Progress,
    /// The messages that the engine had made before.
    messages: usize,
}

/// Must precede the step with a peer's `message`. A result needs [`keep_paused`] after that step.
pub(super) fn before_step<S: Storage>(raft: &mut Raft<S>, message: &Message) -> Option<Paused> {
    if raft.state != raft::StateRole::Leader || message.term != raft.term {
        return None;
    }
    let (follower, messages) = (message.from, raft.msgs.len());
    let progress =
        raft.mut_prs().get_mut(follower).filter(|it| it.is_paused() && it.state != ProgressState::Snapshot)?;
    match message.get_msg_type() {
        MessageType::MsgHeartbeatResponse => return Some(Paused { follower, progress: progress.clone(), messages }),
        // The follower has answered the empty append without the entries before it, so it has dropped them.
        MessageType::MsgAppendResponse if !message.reject && message.index + 1 >= progress.next_idx => {
            progress.resume()
        }
        _ => {}
    }
    None
}

/// Takes back the entries that the step has sent to a paused follower.
pub(super) fn keep_paused<S: Storage>(raft: &mut Raft<S>, Paused { follower, progress, messages }: Paused) {
    let is_append = |it: &&mut Message| it.to == follower && it.get_msg_type() == MessageType::MsgAppend;
    let Some(append) = raft.msgs.iter_mut().skip(messages).find(is_append) else { return };
    append.clear_entries();
    if let Some(now) = raft.mut_prs().get_mut(follower) {
        debug_assert!(now.state == progress.state && now.matched == progress.matched, "a heartbeat proves no entry");
        (now.next_idx, now.paused, now.ins) = (progress.next_idx, progress.paused, progress.ins);
    }
}

/// Sizes the window of a follower by the `message` that it has just been sent.
pub(super) fn fit_window<S: Storage>(raft: &mut Raft<S>, message: &Message) {
    let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
    if message.get_msg_type() == MessageType::MsgAppend && bytes > 0 {
        raft.adjust_max_inflight_msgs(message.to, (WINDOW_BYTES / bytes).clamp(INFLIGHT_MIN, INFLIGHT_MAX));
    }
}
