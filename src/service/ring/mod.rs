//! A sharded ring file store. Files are split into parts, and each part is stored on its owner node and
//! its backup nodes, even when nodes join or leave later.
//!
//! **Guarantees.**
//!
//! - An acknowledged file is synced in all copies that the acknowledgement names, and committed by a majority of the
//!   voters. The file survives a crash of any number of nodes, provided that their disks keep synced data.
//!   At a lower [durability] level, the copies are only written.
//! - Where more copies are wanted, a push gets at least two, unless the ring has one node or a setting allows one.
//! - A file is readable as long as one replica node of each part answers.
//! - A read returns exactly the pushed bytes, or the connection is reset.
//! - An unacknowledged push is stored either completely or not at all.
//! - Storing a file needs a majority of the voters. Reading needs a majority too, unless the client accepts older
//!   content (`STALE`).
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
//! Only the [`catalog`] decides what is visible, and a node deletes a chunk only if the catalog proves that it is not needed.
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
//! | a holder, after it | the next start finds the chunk's record |
//! | a disk or a pack is lost; a chunk is corrupt or unreadable | the node compares its disk with the catalog, and fetches verified copies |
//! | a node stays dead | the leader gives its chunks to other nodes |
//! | a majority of the logs is lost | `NODE REBUILD` adds the files from a node's disk; other files are unchanged |
//! | all nodes at once, after OK | the file is available when a majority is up |
//!
//! | topic | module |
//! |---|---|
//! | valid file names, and their keys on disk and in the map | [`name`] |
//! | the ids of pushes and parts | [`ids`] |
//! | where a file is split | [`part_layout`] |
//! | hashes of blocks, parts and files | [`hashing`] |
//! | when a push is acknowledged | [`durability`] |
//! | which nodes store a part | [`placement`] |
//! | names, contents, holders and nodes | [`catalog`] |
//! | reading a file: sources, verification and failover | [`pull`] |
//! | requests to move files to newly joined nodes | [`rebalance`] |
//! | choice of the entry node for a file | [`rendezvous`] |
//! | which files would be unreadable if some nodes were down | [`what_if`] |
//! | the chunks of one node | [`chunk_store`] |
//! | the data of the releases up to c7e58cf: in the map, and on a node's disk | [`old_data`] |
//! | text formats of the node states | [`netmap`] |
//! | the text protocol: all requests and replies | [`text`] |
//! | what all clients decide alike: the end of a reply, its effect, where a download continues | [`client`] |
//! | the component that runs the ring on a node | [`member`] |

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
