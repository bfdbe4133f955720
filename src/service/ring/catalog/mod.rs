//! The catalog: a state machine on the replicated log that decides which files exist, and which nodes hold their
//! chunks. It has all metadata of the ring, and none of the files' bytes.
//!
//! | term | meaning |
//! |---|---|
//! | push | one transfer of bytes into the ring, identified by a [`PushId`](super::ids::PushId) |
//! | entry node | the node that receives a push from the client |
//! | open push | a push that may still be stored. To *settle* a push is to end it, whether it was stored or not |
//! | chunk | the bytes of one part of one push. A chunk never changes |
//! | holder | a node that must keep a chunk |
//! | [extent](Extent) | the chunks of one push, with their digests and holders |
//! | [content](Content) | one version of a file: its metadata, and one extent or the extents of an upload |
//!
//! ```text
//!   entry node                   catalog                       holders
//!   Register             ->      its pushes are open
//!   the chunks           ---------------------------------->   put, with the index of Register
//!   Store                ->      the file exists, the push ends
//!
//!   leader: Move         ->      the targets need the chunk
//!   the chunk            ---------------------------------->   put, with the index of Move
//!   Moved                ->      the targets are the holders
//! ```
//!
//! # When a node deletes a chunk
//!
//! Each put names the log, and the index of the entry that justifies the copy. The node stores both durably, and a
//! later put raises the index. So any replica, however far it lags, can [judge](Query::Inspect) the chunk: one that has
//! not applied that index yet says so.
//!
//! 1. The node takes the chunk's [mark](super::chunk_store::Mark), and only then reads its record and asks for the
//!    [`Verdict`].
//! 2. For a surplus copy, each holder confirms that it has an intact, synced copy.
//! 3. The node deletes the chunk if its mark is unchanged. Each put changes the mark, and so does each confirmation.
//!
//! Steps 2 and 3 are needed because the index alone cannot protect a copy: a node can lose a chunk with its record, and
//! get it back with an older index. Two nodes whose replicas differ could then each take the other for the holder, and
//! both delete. With the marks, a node that confirms its copy to the other thereby cancels its own pending deletion.
//! Garbage needs no confirmation, because an extent that is gone never returns.
//!
//! `tests/lab/tests/models/ring` checks these rules, and finds a fault if any one of them is left out.
//!
//! # Decisions
//!
//! - `apply` checks the conditions of a write, so no member has to read, compare and retry. It uses no local setting:
//!   the undo period is part of each command, and the memory limit is a replicated limit of the log.
//! - A push is stored at most once, because its `Store` ends it. Idempotency keys only order the writes of a client's
//!   session.
//! - A client's command is [guarded](Command::Guarded), so that a resent proposal cannot overwrite what the client has
//!   written since.
//! - Extents are stored apart from contents, so a move or a verdict costs no more in a file of 10,000 extents.
//! - A backup [holds](Command::Hold) the contents that were current when it began. Their extents stay, so repairs and
//!   drains cover them.
//! - Clocks end only undo periods, holds and idle uploads. A wrong clock cannot lose the current content of a file.
//!
//! | file | content |
//! |---|---|
//! | `content` | the metadata of a file |
//! | `command` `query` `calls` | the log entries and their outcomes; queries and their answers; both as calls of the log |
//! | `state` | the state machine: applies commands, answers queries |
//! | `files` `extents` `uploads` `nodes` `open_pushes` | the five parts of the state |
//! | `table` | the encoded rows in which the large parts are kept, and their snapshot |

mod state;

mod command;
mod content;
mod query;

mod extents;
mod files;
mod nodes;
mod open_pushes;
mod uploads;

mod calls;
mod table;

pub use calls::{CHANNEL, answer, encoded, outcome, proposal, question};
pub use command::{
    Barrier, Command, Completion, FirstFile, NewFile, NodeChange, Outcome, PartMove, Place, Refusal, Settlement, Target,
};
pub use content::{Chunk, Content, Description, Extent, File, FilePart, Labels};
pub use query::{
    Answer, Change, ChunkRecord, ListEntry, ListQuery, Listed, NodeState, OtherBytes, Overview, Page, PartChoice,
    PendingMove, Query, RingNode, StoredPush, Totals, UploadPart, UploadRow, Verdict,
};
#[cfg(feature = "lab")]
pub use state::Mutant;
pub use state::{BYTES_MAX, Catalog, DEFAULT_BYTES_MAX, LEVEL};

#[cfg(test)]
mod tests;
