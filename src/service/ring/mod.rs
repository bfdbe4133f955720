//! A sharded ring file store. Files are split into parts, and each part is stored on its owner node and
//! its backup nodes, even when nodes join or leave later.
//!
//! **Guarantees.**
//!
//! - An acknowledged file is synced in all copies that the acknowledgement names, and committed by a majority of the
//!   voters. The file survives a crash of any number of nodes, provided that their disks keep synced data.
//!   At a lower [durability] level, the copies are only written.
//! - A file is readable as long as one replica node of each part answers.
//! - A read returns exactly the pushed bytes, or the connection is reset.
//! - An unacknowledged push is stored either completely or not at all.
//! - Storing a file needs a majority of the voters. Reading needs a majority too, unless the client accepts older
//!   content (`STALE`).
//!
//! # A push
//!
//! ```text
//!   client        entry node                  map (a majority)      part stores: owner, backups
//!   FILE PUSH ->  chooses nodes          ->   t/<push> = intent
//!                 PREPARE                ------------------------->  space for each part
//!   bytes     ->  hashed once, forwarded ------------------------->  written, hashed
//!             <-  credit for the bytes written on all replica nodes
//!                 SEAL, with digests     ------------------------->  compared, synced, logged
//!                 one transaction        ->   t/<push> deleted,
//!                                             f/<name> = manifest
//!   OK        <-  only now
//!                                             every node sees it ->  stage/ to content/, backup/
//! ```
//!
//! The commit transaction decides the push. After any earlier failure, an abort transaction deletes `t/<push>`.
//! A part store removes staged bytes only when the map shows the abort. At most one of the two transactions succeeds,
//! regardless of their order and sender. The entry node sends the abort, or the log leader if the entry node is gone.
//!
//! # A pull
//!
//! ```text
//!   FILE PULL ->  manifest               ->   f/<name>
//!                 HAS, for each part     ------------------------->  lists of hashes
//!                 the digest in the manifest verifies a list; if a part has no valid list:
//!             <-  ERR UNAVAILABLE, and no data
//!                 READ, four blocks ahead ------------------------>  a block
//!   bytes     <-  each block is verified; a corrupt block is fetched from the backup,
//!                 and the node that sent it scrubs its copy
//! ```
//!
//! # A deletion
//!
//! ```text
//!   FILE DELETE -> f/<name> = deleted until t     part stores: content/ to old/
//!   FILE UNDO   -> f/<name> = restored            old/ to content/
//!   at t        -> f/<name> removed               old/ removed
//! ```
//!
//! # A crash
//!
//! | failure | result |
//! |---|---|
//! | the entry node, before the transaction | the log leader aborts the push; the staged parts are deleted |
//! | the entry node, after it | the file is stored, but the client gets no reply |
//! | a replica node, before it answered SEAL | the push fails and is aborted |
//! | a replica node, after that | the part stays staged; the node applies the map's decision after its restart |
//! | a disk is lost, or a part is corrupt | the node compares with the map, then fetches and verifies missing parts |
//! | a majority of the logs is lost | `NODE REBUILD` adds the files from a node's disk; other files are unchanged |
//! | all nodes at once, after OK | the file is available when a majority is up |
//!
//! | topic | module |
//! |---|---|
//! | valid file names, and their keys on disk and in the map | [`name`] |
//! | where a file is split | [`part_layout`] |
//! | hashes of blocks, parts and files | [`hashing`] |
//! | when a push is acknowledged | [`durability`] |
//! | which nodes store a part | [`placement`] |
//! | the metadata of a file | [`manifest`] |
//! | map transactions for push, delete and undo | [`transactions`] |
//! | reading a file: sources, verification and failover | [`pull`] |
//! | requests to move files to newly joined nodes | [`rebalance`] |
//! | choice of the entry node for a file | [`rendezvous`] |
//! | which files would be unreadable if some nodes were down | [`what_if`] |
//! | storage of parts, and crash recovery | [`part_store`] |
//! | the on-disk log of a node's parts | [`part_log`] |
//! | text formats of the node states | [`netmap`] |
//! | the text protocol: all requests and replies | [`text`] |
//! | the component that runs the ring on a node | [`member`] |

#[cfg(feature = "lab")]
pub mod catalog;
pub mod durability;
#[cfg(feature = "lab")]
pub mod fuzzing;
pub mod hashing;
pub mod manifest;
pub mod member;
pub mod name;
pub mod netmap;
pub mod part_layout;
pub mod part_log;
pub mod part_store;
pub mod placement;
pub mod pull;
pub mod rebalance;
pub mod rendezvous;
pub mod text;
pub mod transactions;
pub mod what_if;
