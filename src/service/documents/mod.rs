//! A replicated store of JSON documents, with filters and patches in the style of MongoDB, indexes, and watches.
//!
//! **Idea.** The store is one state machine of the [replicated log](crate::protocol::replicated_log), and each voter has all
//! documents in memory. Whatever is slow or not deterministic happens before the log, on the node that receives the request: it
//! checks the request, generates ids, reads the clock and evaluates filters. Collections are copy-on-write trees, so long queries,
//! cursors and snapshots keep reading an old state while writes go on.
//!
//! ```text
//!   insert, replace, patch, delete, a batch -> one entry of the log -> all or nothing
//!   get, find, count                        -> linearizable, at least an index, or stale
//!   watch(after)                            -> every change after that index, without a gap
//! ```
//!
//! **Guarantee.** An acknowledged write is synced on a majority of the voters. It is never lost as long as a
//! majority of the disks keep their synced data. Writes need a running majority. A write or batch is applied
//! atomically, at the same index on every replica. Reads are linearizable unless the caller requests a weaker
//! [`Consistency`](crate::protocol::replicated_log::Consistency); each answer includes its index.
//! Replicas compare hashes of their states, and a replica that differs stops.
//!
//! **Parts.** Only `api` and `http` do I/O. The rest is the pure core.
//!
//! | part | contents |
//! |---|---|
//! | [`api`] | for programs: the settings and builder calls of a node, and the handle of a running node |
//! | `http` | the REST API and its client |
//! | `component` `calls` `configured` | passes calls to the log, and drives the leader's maintenance; the calls and their replies; creates the builder's collections |
//! | `request_checks` `misread_paths` | refuse requests that are valid, but would give another result than their author expects |
//! | `command` `store_query` `document` `error` | commands, queries and their answers, documents, errors |
//! | `entry` `encoding` `upload` `preparation` | log entries; large entries in parts; compiling their regular expressions on a worker |
//! | `store` `snapshot` `limits` `work` | the state machine, its snapshots, its limits, and the work that one request may cause |
//! | `transaction` `by_filter` | atomic writes; writes by filter |
//! | `collection` `index` `change_log` | the data: documents by id, secondary indexes, and the newest changes for watches |
//! | `query_plan` `search` `cursor` | chooses an access path; runs a query; keeps states for pagination |
//! | [`query`] | the query language: filters, sorts, projections, patches, and the order of values |
//! | `compact` `json` | the stored form of JSON; parsing that does not depend on the features of `serde_json` |
//! | `old_data` | replays the log entries of the first release (commit 4a6ecef) |
//!
//! **Errors** report an effect: *done*, *not done* or *unknown* ([`DocumentError::effect`]). If a write has an
//! idempotency key, its outcome can be read later ([`ReadCommandOutcome`]). Repeating the write with the same key
//! applies it only once.
//!
//! **Watching.** To get a state and all later changes, run a find and then watch from the page's index. This works
//! on any node, across leader changes, restarts and snapshots. [`DocumentChanges::Gone`] means that the changes
//! are no longer stored: run the find again.
//!
//! **Limits.** See [`DOCUMENT_BYTES_MAX`], [`STEPS_MAX`], [`BATCH_BYTES_MAX`], [`COLLECTIONS_MAX`],
//! [`INDEXES_MAX`] and [`EXAMINED_DEFAULT`]. A write that would exceed the memory budget ([`StoreLimits`]) is
//! rejected and changes nothing. A query may read 1 GiB of documents, and a write may read and change 64 MiB.
//! An ordinary cursor expires by the amount of data written, not by time. The state that an export holds
//! (`StoreQuery::FindHeld`) has limits of its own.
//!
//! **Load.** A long query runs on the worker pool, and ends when its caller has gone or its deadline has passed. If too
//! many wait, further ones get [`DocumentError::Overloaded`].
//!
//! **Lifetimes.** In a collection with [`CollectionOptions::expire_after_ms`] a document
//! is kept at least that long after its last write. It is deleted about two seconds later,
//! and later still while the group has no leader.
//!
//! **Writes by filter** change exactly the documents that match at the index of the
//! write, each of them once. The node that receives the write evaluates the filter; the
//! replicas only check the documents that changed since.
//!
//! **Unique indexes.** [`StoreCommand::CreateIndex`] returns once the index is built. It fails
//! and names two documents if they have the same values; then nothing is enforced.
//!
//! The services of *the first version of this system* map to this API as follows:
//!
//! | service | here |
//! |---|---|
//! | CreateCollection | [`StoreCommand::CreateCollection`] |
//! | AddDocument | [`Write::Insert`] |
//! | DeleteDocument, exact match on given attributes | [`Write::DeleteWhere`] with [`query::Filter::exact`] |
//! | range parameters (planned) | any [`query::Filter`] |
//! | ReadCollection | [`StoreQuery::Find`] |
//! | pagination (planned) | [`Find::limit`], [`DocumentPage::cursor`] |
//! | DeleteCollection (planned) | [`StoreCommand::DropCollection`] |
//! | UpdateInfo, syncing of joining nodes (planned) | automatic, through the replicated log |
//! | Stats | [`StoreQuery::Collections`], and the node's `stats` |
//! | Encrypt | another service, steganography |

pub mod api;
mod by_filter;
mod calls;
mod change_log;
mod collection;
mod command;
pub(crate) mod compact;
mod component;
mod configured;
mod cursor;
mod document;
mod encoding;
mod entry;
mod error;
#[cfg(feature = "http")]
pub mod http;
mod index;
pub(crate) mod json;
mod limits;
mod misread_paths;
mod old_data;
mod preparation;
pub mod query;
mod query_plan;
mod request_checks;
mod search;
mod snapshot;
mod store;
mod store_query;
mod transaction;
mod upload;
mod work;

#[cfg(all(feature = "cli", feature = "http"))]
pub(crate) use by_filter::WRITTEN_MAX;
pub use calls::{CountRefusedUploads, ReadCommandOutcome, RunCommand, RunQuery, StoreReadResult, WriteReceipt};
pub(crate) use command::next_batch_key;
pub use command::{
    BatchWrite, COLLECTIONS_MAX, CollectionOptions, CommandOutcome, CommandResult, FindAndUpdate, INDEX_FIELDS_MAX,
    INDEXES_MAX, IndexSpec, NAME_BYTES_MAX, Returned, STEPS_MAX, StoreCommand, Write, WriteMany, Written, check_name,
};
pub(crate) use component::forget_through;
pub use component::{CHANNEL, DocumentStore, NAME, Timer};
pub use document::{AsDocument, DOCUMENT_BYTES_MAX, Document, ID_BYTES_MAX};
pub use entry::BATCH_BYTES_MAX;
pub use error::{DocumentError, StoreError};
#[cfg(feature = "lab")]
pub use limits::Mutant;
pub use limits::StoreLimits;
pub use store::DocumentState;
pub use store_query::{
    ANSWER_MAX, Access, ChangeKind, CollectionStats, DocumentChange, DocumentChanges, DocumentPage, EXAMINED_DEFAULT,
    Find, FoundDocument, IndexState, IndexStats, LIMIT_DEFAULT, MaintenanceNeeded, Matched, QueryAnswer, QueryPlan,
    SKIP_MAX, Selector, StoreQuery, StoreStats, WatchQuery,
};
pub use work::QUERY_BYTES_MAX;

#[cfg(test)]
mod tests;
