//! The REST API of the document store, and its client. A file imports only files of its own row or of later rows.
//!
//! | file | what |
//! |---|---|
//! | `front` | starts the server; rate limits and access rules |
//! | `openapi` `routes` | the API's description, with `schemas.json`; the table of routes, and the checks before a handler |
//! | `collections` `single` `queries` `batch` `cluster` `watch` | the route handlers |
//! | `watch_token` | tokens that open only watches |
//! | [`client`] | the client, for Rust programs and the command line |
//! | `state` `feed` | what the handlers share; one query for all watches of a collection |
//! | `replies` `request` | JSON responses; request parsing and the sender's rights |
//! | `body` `worker` | the limits and the total memory of bodies; the threads for large bodies and regular expressions |
//! | `problem` `backend` | errors as JSON; the interface to the node |
//!
//! **Guarantee.** A response with a receipt means that the write is synced on a majority of the nodes.
//! Every node accepts requests, not only the leader. Every error reports the effect: `done`, `not_done` or `unknown`.
//! An idempotency key lets the client resolve `unknown`. Reads are linearizable unless they request weaker consistency.
//!
//! **Limits.** The server limits the size and depth of bodies, the connections, and the request rate per address.
//! Request heads, bodies and stalled responses have timeouts. See [`HttpLimits`](crate::web::HttpLimits). Each connection has at most one
//! request in progress, which may wait for its turn.
//!
//! **Access.** If the server has a token, each API request must include it or an access key. Otherwise, only programs
//! on the same machine have access: requests from web pages and requests for a foreign host name are refused.
//! Two exceptions serve web pages: allowed origins, and watch tokens.
//!
//! Each connection stays on one of a few threads, which run tokio's current-thread runtime. Like a user's thread, each
//! may block until a component's mailbox has room. To avoid that, the server admits fewer concurrent requests to the
//! store (`WorkPermits`) than its mailbox holds.

mod backend;
mod batch;
mod body;
pub mod client;
mod cluster;
mod collections;
mod feed;
mod front;
mod openapi;
mod problem;
mod queries;
mod replies;
mod request;
mod routes;
mod single;
mod state;
#[cfg(test)]
mod tests;
mod watch;
mod watch_token;
mod worker;

pub use backend::{StoreBackend, StoreFuture};
pub use client::HttpClient;
pub use front::HttpServer;
pub use problem::Problem;
pub use state::HttpOptions;

/// The request header with a write's idempotency key: 32 hexadecimal digits, or a UUID. A repeated write with the same
/// key takes effect only once.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The request header that asks the node to keep a long query's state until the last page, so that its cursor does not
/// expire like an ordinary one. Send it with each page.
pub const HOLD: &str = "nodewright-hold";
/// The response header with the log index of the read or write.
pub const INDEX: &str = "nodewright-index";
/// The header of an acknowledgement: `term=3,index=41,synced=2`.
pub const RECEIPT: &str = "nodewright-receipt";
