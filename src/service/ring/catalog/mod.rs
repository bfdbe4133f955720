//! The catalog: a state machine of the log that decides which files exist, and which nodes hold their chunks.
//!
//! | term | meaning |
//! |---|---|
//! | chunk | the bytes of one part of one push. A chunk never changes |
//! | holder | a node that must keep a chunk |
//! | extent | the chunks of one push, with their digests and holders |
//! | content | one version of a file: one extent, or the extents of an upload |
//! | open push | a push whose content may still be stored |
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
//! Each put names the log, and the index that justifies the copy. The node keeps both durably; a later put raises the
//! index. Then any replica, however far behind, can [judge](Query::Inspect) the chunk:
//!
//! 1. The node marks the chunk in memory, and only then reads its record and asks for the [`Verdict`].
//! 2. For a surplus copy, each holder confirms that it has an intact, synced copy.
//! 3. The node deletes the chunk if it is still marked. Each put removes the mark, and so does each confirmation.
//!
//! The index alone cannot protect a copy, because a node can lose a chunk with its record, and get it back with an older
//! index. Two nodes then judge by different replicas, and each takes the other for the holder. With the marks, the one that
//! confirms later keeps its copy. Garbage needs no confirmation, because an extent that is gone never returns.
//!
//! `tests/lab/tests/models/ring` checks these rules, and finds a fault without any one of them.
//!
//! # Decisions
//!
//! - `apply` compares and decides, so no member reads and retries. It uses no local setting: the time for undo is part of
//!   each command, and the budget is a limit of the log.
//! - A push is stored at most once, because its `Store` ends it. Idempotency keys only order the writes of a client's session.
//! - A client's command is [guarded](Command::Guarded), so that a node can stop repeating it when the client has gone.
//! - Extents are apart from contents. A move or a verdict then costs the same in a file of 10,000 extents.
//! - A backup [holds](Command::Hold) the contents of its moment. Their extents stay, so repairs and drains cover them.
//! - Clocks end only the time for undo, holds, and idle uploads. No clock costs the current content of a file.

mod state;

mod command;
mod content;
mod multipart;
mod query;

mod changes;
mod extents;
mod files;
mod nodes;
mod open_pushes;
mod uploads;

mod barrier;
mod calls;
mod snapshot;
mod table;

pub use barrier::Barrier;
pub use calls::{CHANNEL, answer, encoded, outcome, proposal, question};
pub use command::{
    Command, Completion, FirstFile, NewFile, NodeChange, Outcome, PartMove, Place, Refusal, Settlement, Target,
};
pub use content::{Chunk, Content, Description, Extent, File, FilePart, Labels};
pub use multipart::{PartChoice, UploadPart, UploadRow};
pub use query::{
    Answer, Change, ChunkRecord, ListEntry, ListQuery, Listed, NodeState, OtherBytes, Overview, Page, PendingMove,
    Query, RingNode, Standing, Totals, Verdict,
};
#[cfg(feature = "lab")]
pub use state::Mutant;
pub use state::{BYTES_MAX, Catalog, LEVEL, USUAL_BUDGET};

#[cfg(test)]
mod tests;
