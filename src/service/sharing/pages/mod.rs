//! The page *Pictures*: the user interface of one peer.
//!
//! `GET /pictures/revoke` shows a question, and `POST /pictures/revoke` acts. The other actions work alike. A POST only
//! queues its work, so no click waits for the cluster or for another peer. The script shows the same questions in a dialog.
//!
//! | file | content |
//! |---|---|
//! | `backend` `worker` | the interface to the peer; threads with a bounded queue |
//! | `routes` | the addresses, and the cached view |
//! | `actions` `upload` `notices` | changes from forms; files from forms; their outcomes |
//! | `looks` | the only place that spends a view |
//! | `previews` `images` | thumbnails and safety codes; conversions for the browser |
//! | `view` `sections` `dialogs` | the markup: the whole page; its lists; its questions |
//! | `terms` | the fields for saving and for the end of a grant |
//! | `paging` `markup` | search and pages of long lists; small pieces of markup |

mod actions;
mod backend;
mod dialogs;
mod images;
mod looks;
mod markup;
mod notices;
mod paging;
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
