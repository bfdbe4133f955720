//! The page *Pictures*: the user interface of one peer.
//!
//! `GET /pictures/revoke` shows a question, and `POST /pictures/revoke` acts. The other actions work alike. A POST only
//! queues its work, so no click waits for the cluster or for another peer. The script shows the same questions in a dialog.
//!
//! | file | content |
//! |---|---|
//! | `backend` `worker` | the interface to the peer; threads with a bounded queue |
//! | `routes` | the addresses, and the cached view |
//! | `actions` `open_decisions` `upload` `notices` | changes from forms; those that still wait; files from forms; their outcomes |
//! | `looks` | the only place that spends a view |
//! | `previews` `images` | thumbnails and safety codes; conversions for the browser |
//! | `view` `sections` `history` `folder` `dialogs` | the markup |
//! | `terms` | the fields for saving and for the end of a grant |
//! | `paging` `parts` | search and pages of long lists; small pieces of markup |

mod actions;
mod backend;
mod dialogs;
mod folder;
mod history;
mod images;
mod looks;
mod notices;
mod open_decisions;
mod paging;
mod parts;
mod previews;
mod routes;
mod sections;
mod terms;
#[cfg(test)]
mod tests;
mod upload;
mod view;
mod worker;

pub(crate) use backend::PeerBackend;
pub(crate) use routes::PicturesPage;
