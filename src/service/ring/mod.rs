//! The ring is a replicated file store. It splits each file into parts, and keeps each part on several nodes.
//!
//! **Idea.** Metadata and bytes take different ways. The [`catalog`], a state machine on the replicated log, decides
//! which files exist and which nodes hold their parts. The bytes bypass the log: they go straight to the
//! [`chunk_store`]s of those nodes, and never change there. A write first stores the bytes, and then commits one small
//! log entry that makes the file visible. In the background, each node's [`member`] compares its disk with the catalog:
//! it fetches what is missing, and deletes only what the catalog proves to be needless.
//!
//! A write is called a *push*, and a read a *pull*. The node that a client talks to is the *entry node*. An *extent* is
//! the range of a file that one push has written; only streams and multipart uploads give a file several. Each extent
//! is split into *parts*, and a *chunk* is the bytes of one part. A chunk's *holders* are the nodes that must keep it:
//! one owner, and the backups. A *block* is up to 1 MiB of a chunk, the unit that is read and verified.
//!
//! # Guarantees
//!
//! - An acknowledged file is synced in all copies that the acknowledgement names, and committed by a majority of the
//!   voters. The file survives a crash of any number of nodes, provided that their disks keep synced data. At a lower
//!   [durability] level, the copies are only written.
//! - Where more copies are wanted, a push gets at least two, unless the ring has one node or a setting allows one.
//! - A file is readable as long as one holder of each part answers.
//! - A read returns exactly the pushed bytes, or the connection is reset.
//! - An unacknowledged push is stored either completely or not at all.
//! - Storing a file needs a majority of the voters. Reading needs a majority too, unless the client accepts older
//!   content (`STALE`).
//!
//! # Parts
//!
//! ```text
//!   client, gateway --text protocol--+
//!                                    +--> member --> catalog         (through the replicated log)
//!   api (in the node's process) -----+           --> chunk stores    (of this node and of the others)
//! ```
//!
//! These do I/O:
//!
//! | module | job |
//! |---|---|
//! | [`api`] | the settings, `Node::has_ring`, and the handle for threads in the node's process |
//! | [`client`] | the client for other programs and for the CLI |
//! | `gateway` | a proxy in front of the nodes, which also speaks HTTP and S3. Needs the feature `http` |
//!
//! The rest is the pure core, which uses no threads, sockets or clocks, and so also runs in the simulator:
//!
//! | module | job |
//! |---|---|
//! | [`member`] | the component that serves requests, and repairs, moves and deletes chunks |
//! | [`catalog`] | the replicated metadata: names, versions, holders and nodes |
//! | [`chunk_store`] | the component that keeps the chunks on one node's disk |
//! | [`text`] | the text protocol: all requests and replies |
//! | [`client_rules`] | logic that all clients share: where a reply ends, its effect, resuming a download |
//! | [`pull`] | the read of one extent: sources, verification and failover |
//! | [`part_layout`], [`hashing`] | where a file is split; the hashes of blocks, parts and files |
//! | [`placement`], [`rendezvous`] | which nodes hold a part; which entry node a client chooses |
//! | [`name`], [`ids`], [`durability`] | valid file names; the ids of pushes and parts; when a push is acknowledged |
//! | [`netmap`], [`rebalance`], [`what_if`] | what operators see: node states, a rebalance's progress, files at risk |
//! | [`old_data`] | converts the *old format*: the data of the releases up to commit c7e58cf |
//!
//! # A push
//!
//! ```text
//!   client        entry node                  catalog (a majority)    chunk stores: owner, backups
//!   FILE PUSH ->  chooses nodes
//!   bytes     ->  hashed once, put       --------------------------->  written, compared, synced
//!                 Store                  ->   the file exists
//!   OK        <-  only now
//!                                             every node sees it   ->  content/, backup/
//! ```
//!
//! # A pull
//!
//! ```text
//!   FILE PULL ->  the file's extents     ->   catalog
//!                 HAS, for each part     ------------------------->  lists of hashes
//!                 the digest in the catalog verifies a list; if a part has no valid list:
//!             <-  ERR UNAVAILABLE, and no data
//!                 READ, up to 4 blocks ahead --------------------->  a block
//!   bytes     <-  each block is verified; a corrupt block is fetched from the backup,
//!                 and the node that sent it scrubs its copy
//! ```
//!
//! # A crash
//!
//! | failure | result |
//! |---|---|
//! | the entry node, before `Store` | the log's leader ends its pushes; the holders delete the chunks |
//! | the entry node, after it | the file is stored, but the client gets no reply |
//! | a holder, before its answer | the push fails, or takes other nodes |
//! | a holder, after it | the next startup finds the chunk's record |
//! | a disk or a pack is lost; a chunk is corrupt or unreadable | the node compares its disk with the catalog, and fetches verified copies |
//! | a node stays dead | the leader gives its chunks to other nodes |
//! | a majority of the logs is lost | `NODE REBUILD` adds the files from a node's disk; other files are unchanged |
//! | all nodes at once, after OK | the file is available when a majority is up |
//!
//! # Adding to a file's metadata
//!
//! The metadata of a file is a [`catalog::Content`], in `catalog/content.rs`. A value takes this way:
//!
//! | step | type | where |
//! |---|---|---|
//! | a client sends it | [`text::RingRequest`], [`catalog::Labels`] | `text/request.rs`, `text/json.rs`, `text/parser.rs` |
//! | the entry node proposes it | [`catalog::NewFile`] in a [`catalog::Command`] | `Push::file` in `member/pushes.rs`; for a multipart upload, `Assembly::finish` in `member/pulls.rs` |
//! | each replica stores it | [`catalog::Content`] | `Catalog::put_content` in `catalog/state.rs` |
//! | the holders keep a copy for `NODE REBUILD` | [`chunk_store::Label`] | `labelled` in `member/reconciler.rs` |
//! | a client reads it | [`catalog::Description`] as JSON; `FileStat` and `FileRow` as text | `member/file_commands.rs`, `text/reply.rs`, `text/client_replies.rs` |
//!
//! **If the catalog need not act on the value, make it an entry of [`catalog::Labels::attributes`],** as the S3 gateway
//! does with the content type. Attributes already take all these steps, so no format changes. Listings leave them out,
//! and only the JSON replies carry them. The public `Client` and `RingHandle` do not offer attributes. Inside the
//! crate, set them with `Client::push_labelled` and read them with `JsonRequest::Describe`, as `cli/ring/file_labels.rs` does.
//!
//! **A new field of `Content`, `NewFile` or `Labels` changes stored data.** Log entries, snapshots and packs encode
//! fields by position, so existing files would become unreadable, and `#[serde(default)]` does not help. The tests that
//! `pinned!` generates fail after such a change. If the value needs a place of its own:
//!
//! 1. Append a variant to [`catalog::Command`] that carries it. Nodes of the last release cannot decode that, so it may
//!    be proposed only at a new cluster level: see [the log](crate::protocol::replicated_log).
//! 2. Keep the value in a new table beside `Content` (`catalog/files.rs`), and append that table to the snapshot, with
//!    a new format number (`catalog/table.rs`). To survive `NODE REBUILD`, it also needs a new kind of record in
//!    `chunk_store/record.rs`.
//! 3. Return it in [`catalog::Description`] as an `Option`, which older clients ignore and older nodes leave out.
//!    Queries and their answers never leave the node in their binary form, so they can change freely.

pub mod api;
pub mod catalog;
pub mod chunk_store;
pub mod client;
pub mod client_rules;
mod decode;
pub mod durability;
#[cfg(feature = "lab")]
pub mod fuzzing;
#[cfg(feature = "http")]
pub mod gateway;
pub mod hashing;
pub mod ids;
pub mod member;
pub mod name;
pub mod netmap;
pub mod old_data;
pub mod part_layout;
pub mod placement;
pub mod pull;
pub mod rebalance;
pub mod rendezvous;
pub mod text;
pub mod what_if;
