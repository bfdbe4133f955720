//! The chunk store keeps the chunks of one node on its disk. It knows no other node: the [member](super::member) tells
//! it what to store and what to delete.
//!
//! **Idea.** Every change is a record that is appended to a *pack* file, and an index in memory points to the live
//! records. A small chunk lies inside its record, so that many small files share one sync. A large chunk has a file of
//! its own. Compaction copies the live records out of mostly empty packs.
//!
//! ```text
//!   ring/FORMAT                    the version of this directory
//!   ring/EXTENT                    the highest pack number, and the synced length of each pack
//!   ring/packs/000001.pack         append-only: all records, with the bytes of chunks below 64 KiB
//!   ring/packs/000001.index        the records of a closed pack without their bytes; can be rebuilt from the pack
//!   ring/chunks/f/<push>.<part>    larger chunks, in 16 directories
//!   stage/<push>.<part>            a larger chunk that is being written
//!   quarantine/<push>.<part>       a larger chunk that was found damaged; also packs that startup could not read
//!   content/ backup/               chunks under the names of their files, for people; no download reads them
//!   unlisted/                      parts in the old format that have no record, until a file needs them
//!   ballast                        the disk reserve, which is released so that a full disk can still delete
//! ```
//!
//! **Guarantee.** A chunk that was acknowledged with strict durability survives every crash, provided that the disk
//! keeps the promises of [`DiskOp`](crate::component::DiskOp). All chunks that arrive during one sync share the next
//! (group commit).
//!
//! **Failures.** On a full disk, chunks are refused until the disk reserve fits again. A failed write refuses only its
//! own chunks. A failed sync is never retried: the node restarts, and begins a new pack. A chunk that fails two reads
//! no longer counts as a copy, but stays on the disk until a read succeeds or a put replaces it.
//!
//! **Bounds.** A chunk needs about 145 bytes of memory. At most 256 chunks are incomplete, and at most 32 MiB wait to
//! be written to a pack. At most four block reads are queued at the disk, so that a small request never waits behind
//! many.
//!
//! # Decisions
//!
//! - A record is deleted by a later record, a tombstone, that names its position. The tombstone is needed exactly as
//!   long as the pack of the deleted record exists.
//! - If startup finds two records of one chunk, the older one wins, because the newer may come from a write whose sync
//!   failed. So a put that replaces a record is answered only when the older record's tombstone is synced.
//! - The position of a chunk's record is its [`Mark`], which protects it from an outdated deletion: each put and each
//!   confirmation ([`Request::Keep`]) writes a new record, and so changes the mark.
//!
//! | file | content |
//! |---|---|
//! | `component` | routes calls and disk results to the parts below, and runs periodic maintenance |
//! | `call` | the settings, and the calls that the store answers |
//! | `effects` | the disk operations and answers that the parts ask for; the paths of chunks |
//! | `writes` `reads` | receives chunks; reads and verifies them |
//! | `record_store` | writes records in batches, indexes them, and compacts packs |
//! | `packs` `record` | the pack files and their usage; the format of records |
//! | `startup` | rebuilds the index from the disk |
//! | `file_check` | notices that the file of a large chunk is gone |
//! | `disk_space` | the disk reserve and the quarantine, which both give way on a full disk |
//! | `visible_names` | `content/` and `backup/` |

mod component;

mod call;
pub(super) mod effects;

mod reads;
mod writes;

mod packs;
pub(super) mod record;
pub(super) mod record_store;

mod disk_space;
mod startup;
mod visible_names;

mod file_check;

pub use call::{
    Ask, CatalogOpened, Config, Damage, Delete, Head, Held, Inventory, Label, Labelled, Mark, PartInfo, ReadLabels,
    Relabel, Request, Response, Seal, StoreCallError, StoreError, Survey, TakeDamage, Tidy,
};
#[cfg(feature = "lab")]
pub use call::{Mutant, Rot, ScrubResult};
pub use component::{ChunkStore, NAME};
#[cfg(feature = "cli")]
pub use packs::PACKS;
#[cfg(feature = "cli")]
pub use startup::FORMAT;
