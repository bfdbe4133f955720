//! The chunk store keeps the chunks of one node.
//!
//! ```text
//!   ring/FORMAT                    the version of this folder
//!   ring/EXTENT                    the highest pack number, and the synced length of each pack
//!   ring/packs/000001.pack         append-only: all records, with the bytes of chunks below 64 KiB
//!   ring/packs/000001.index        the records of a closed pack without their bytes; can be rebuilt from the pack
//!   ring/chunks/f/<push>.<part>    larger chunks, in 16 folders
//!   stage/<push>.<part>            a larger chunk that is being written
//!   quarantine/<push>.<part>       a larger chunk that was found damaged; also packs that a start could not read
//!   content/ backup/               chunks under the names of their files; no download reads them
//!   unlisted/                      parts of the first ring without a record, until a file needs them
//!   ballast                        reserves space for deletions on a full disk
//! ```
//!
//! **Guarantee.** A chunk that was acknowledged with strict durability survives every crash, provided that the disk keeps
//! the promises of [`DiskOp`](crate::component::DiskOp). All chunks that arrive during one sync share the next.
//!
//! **Failures.** On a full disk, chunks are refused until the ballast fits again. A failed write refuses only its chunks.
//! A failed sync is never repeated: the node restarts, and begins a new pack. A chunk that fails two reads counts as no
//! copy, but stays until a read succeeds or a put replaces it.
//!
//! **Bounds.** A chunk needs about 145 bytes of memory. At most 256 chunks are incomplete, and at most 32 MiB wait for a pack.
//! The disk has at most four reads of blocks at once, so that a small request never waits behind many.
//!
//! # Decisions
//!
//! - A record is deleted by a later record that names its place. That one is needed exactly as long as the pack of the first.
//! - Of two records of one chunk, the older counts. The newer may come from a write whose sync has failed. So a put that
//!   replaces a record answers only when the deletion of the older is synced.
//! - The place of its record is the [`Mark`] that protects a chunk from an outdated deletion: each put and each
//!   confirmation writes a new record.
//!
//! | file | content |
//! |---|---|
//! | `component` `call` `disk` | the component, its calls, and its effects |
//! | `writes` `reads` | chunks that arrive; reading and verifying |
//! | `shelf` `index` `packs` `record` | recorded chunks: the steps of a change, the index in memory, the files, the format |
//! | `start` `compaction` `names` `ballast` | the start; freeing space; visible names; the full disk |
//! | `pack_list` `file_check` `pack_reader` `findings` `quarantine` | noticing a lost pack or file; reading past bad sectors; reporting and keeping them |

mod component;

mod call;
pub(super) mod disk;

mod reads;
mod writes;

pub(super) mod index;
mod packs;
mod quarantine;
pub(super) mod record;
pub(super) mod shelf;

mod ballast;
mod compaction;
mod names;
mod start;

mod file_check;
mod findings;
mod pack_list;
mod pack_reader;

pub use call::{
    Ask, CatalogOpened, Config, Damage, Delete, Head, Held, Inventory, Label, Labelled, Mark, PartInfo, ReadLabels,
    Relabel, Request, Response, Seal, StoreCallError, StoreError, Survey, TakeDamage, Tidy,
};
#[cfg(feature = "lab")]
pub use call::{Mutant, Rot, ScrubResult};
pub use component::{ChunkStore, NAME};
#[cfg(feature = "cli")]
pub use {packs::PACKS, start::FORMAT};
