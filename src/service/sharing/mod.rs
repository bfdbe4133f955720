//! Picture sharing with a limited number of views. The cluster counts the views, but cannot read the pictures.
//!
//! The owner encrypts a picture once, with a *content key*. For each grant, the owner splits the key into two *shares*.
//! The viewer gets one share. The [`directory`] keeps the other share, and releases it only for a counted view.
//!
//! ```text
//! owner's peer                directory (replicated log)              viewer's peer
//!   Publish ----------------> picture, encrypted title -------------> list
//!   inbox <------------------ request <------------------------------ Request
//!   Grant, cluster share ---> loan ---------------------------------> grant, viewer share
//!   encrypted body - - - - - - - - - - directly, or from the ring - > folder "borrowed"
//!                             ticket 1 is reserved <----------------- Reserve
//!                             cluster share ------------------------> decrypt in memory
//!   "1 of 2 used" <---------- used = 1 <----------------------------- Open ticket 1, then display
//! ```
//!
//! | file | content |
//! |---|---|
//! | `secret` `identity` `titles` | keys, signatures and encryption |
//! | `invitation` `sealed_file` | the two formats that people see |
//! | `records` `wire` `error` | the directory's content, and the protocol |
//! | `metadata` | removes from an image file what its owner does not see |
//! | `channel` `listener` | encrypted connections |
//! | `directory` | the component on the cluster's nodes |
//! | `peer` | the component on a person's machine |

pub mod api;
pub mod channel;
pub mod directory;
pub mod error;
pub mod identity;
pub mod invitation;
mod listener;
pub mod metadata;
#[cfg(feature = "pages")]
pub(crate) mod pages;
pub mod peer;
pub mod records;
pub mod sealed_file;
pub mod secret;
pub mod titles;
pub mod wire;
