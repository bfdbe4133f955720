//! Picture sharing with a limited number of views. The cluster counts the views, but cannot read the pictures.
//!
//! **Idea.** The owner encrypts a picture once, with a *content key*. For each grant, the owner splits the key into two
//! *shares*. The viewer gets one share. The [`directory`], a state machine on the replicated log, keeps the other
//! share, and releases it only for a counted view. Each person runs a [`peer`], which is a client of the cluster and no
//! member of it.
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
//! **Guarantee.** A peer displays a borrowed picture only after the directory has counted the view, and each view opens
//! once, on all of the viewer's devices together. The counts are as durable as the log. This assumes that the viewer
//! runs an unchanged peer, and that no node works together with a viewer. A crash between the count and the display
//! loses that view.
//!
//! | term | meaning |
//! |---|---|
//! | circle | a group of people who see each other's names and titles. A cluster can have several |
//! | profile | the folder on disk of one peer, with its person's keys |
//! | body | a picture as it is stored and transferred: encrypted, and perhaps hidden in a *cover* image |
//! | copy | a body that the cluster keeps in its file ring, so that viewers can fetch it while the owner is offline |
//! | grant | the owner's signed permission for one viewer and one picture |
//! | loan | the directory's record of the newest grant, with the count of used views |
//! | look | one attempt to display a picture. For a borrowed picture it uses one view |
//! | ticket | the number of a view |
//! | kept view | a view that is counted but not displayed yet. The peer holds the picture in memory for the next look |
//! | mirror | a peer's local copy of the directory's records that its person may see |
//! | sealed file | a body on a peer's disk. In the folder `borrowed`, the viewer's grant follows the body |
//!
//! # Parts
//!
//! | module | job |
//! |---|---|
//! | [`directory`] | the state machine, and the component that serves peers on the cluster's nodes |
//! | [`peer`] | the component on a person's machine |
//! | [`records`], [`wire`], [`error`] | the directory's content; the protocol between peers and nodes; the errors |
//! | [`channel`] | encrypted connections, and the authentication of callers |
//! | [`secret`], [`identity`], [`titles`] | symmetric keys; a person's keys and signatures; the encryption of names and titles |
//! | [`invitation`], [`sealed_file`] | the two formats that users handle: invitation texts, and borrowed files |
//! | [`metadata`] | removes from an image file what its owner does not see |
//! | [`api`] | does I/O: the builder call, the handle `Peer`, and the watched folder |
//! | `pages` | does I/O: the peer's web page. Needs the feature `pages` |

pub mod api;
pub mod channel;
pub mod directory;
pub mod error;
pub mod identity;
pub mod invitation;
pub mod metadata;
#[cfg(feature = "pages")]
pub(crate) mod pages;
pub mod peer;
pub mod records;
pub mod sealed_file;
pub mod secret;
pub mod titles;
pub mod wire;
