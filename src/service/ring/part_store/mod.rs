//! The part store keeps parts of files on one node's disk.
//!
//! ```text
//!   stage/<push>.part-002.new           is being written
//!   stage/<push>.part-002-of-003        complete and acknowledged, not committed yet
//!   content/<key>.part-002-of-003       a file's part, on its owner
//!   backup/<key>.part-002-of-003        a file's part, on a backup node
//!   old/<push>.part-002-of-003          replaced or deleted; undo is possible
//!   quarantine/<push>.part-002-of-003   corrupt and never served; gets the suffix `.bad`
//!                                       once an intact copy is stored here
//!   unlisted/<key>.part-002-of-003      was in content/ or backup/ without a record
//!   parts.log                           metadata of all parts
//!   ballast                             reserves space for deletions on a full disk
//! ```
//!
//! | call | steps, in this order | meaning of the reply |
//! |---|---|---|
//! | `Prepare` | space reserved | the part fits |
//! | `WritePart` | written, hashed | more bytes may be sent |
//! | `Seal` | length, digest checked; file synced, renamed; directory, then record synced | the part survives a crash |
//! | `Seal`, not strict | checked, renamed, logged; synced within 100 ms, or by the OS | it survives a process crash |
//! | `CommitPush` | record synced; older content to `old/`, synced; part to its folder, synced | readers see the part |
//! | `Abort`, `Purge` | files removed | the parts are deleted |
//!
//! **Guarantee.** A part that [`Seal`] acknowledged with strict durability survives every crash, provided that the disk
//! keeps the promises of [`DiskOp`](crate::component::DiskOp). A part appears under a file's name only after its push
//! was committed. Operations that a crash interrupted are finished at the next start. This recovery is idempotent.
//!
//! **Failures.** On a full disk, parts are rejected until the ballast file fits again. A failed write rejects only that
//! part. A failed sync, rename or log write is never retried: the node restarts and recovers from the state on disk.
//!
//! **Bounds.** Each part needs about 200 bytes of memory, plus 32 bytes per block. At most 256 parts are written
//! concurrently; further parts are rejected. `parts.log` is compacted when it is twice as long as its current
//! content needs (and at least 128 KiB longer).
//!
//! | state at startup | recovery action |
//! |---|---|
//! | bytes in `stage/` without a record | deletes them, because they were never acknowledged |
//! | other parts without a record | keeps them, until [`Find`] recognises them by their digests |
//! | a record of a later format | stops the node, and changes nothing |
//! | a record, the part in `stage/`, no commit | waits for the commit or the abort |
//! | a commit, the part in `stage/` or under its file's name | moves older content away, moves the part, syncs |
//! | a record, no file of that length | reports the part as lost and drops it; repair fetches another copy |
//! | a damaged range in the log | keeps unidentified files, except files that were still being written |

mod ballast;
mod call;
mod compact;
mod component;
mod group;
mod operations;
mod part_index;
mod reading_parts;
mod recovery;
mod room;
mod search;
mod unlisted;

#[cfg(feature = "lab")]
pub use call::Rot;
pub use call::{
    Abort, CommitPush, Contents, Files, Find, GiveUp, Has, Inventory, PartCallError, PartInfo, PartStoreError, Prepare,
    Purge, PushState, Read, Retire, Scrub, ScrubResult, Seal, StoredPartInfo, WritePart,
};
#[cfg(feature = "lab")]
pub use component::Mutant;
pub use component::{NAME, PartStore, PartStoreRecovered};
#[cfg(feature = "cli")]
pub use part_index::LOG;
