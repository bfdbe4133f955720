//! The REST API of the document store, and its client.
//!
//! | file | what |
//! |---|---|
//! | `routes` `openapi` | one table of routes: the router and its description are made from it, with `schemas.json` |
//! | `collections` `documents` `queries` `batch` `cluster_routes` `watch` | the route handlers |
//! | `request` `problem` | request parsing; errors as JSON |
//! | `auth` `rate` | access control and rate limits |
//! | `server` `connections` `write_timeout` | the server thread; closes connections that exceed the limit or stall |
//! | `backend` | the interface to the node |
//! | [`client`] | the client, for Rust programs and the command line |
//!
//! **Guarantee.** A response with a receipt means that the write is synced on a majority of the nodes.
//! Every node accepts requests, not only the leader. Every error reports the effect: `done`, `not_done` or `unknown`.
//! An idempotency key lets the client resolve `unknown`. Reads are linearizable unless they request weaker consistency.
//!
//! **Limits.** The server limits the size and depth of bodies, the connections, and the request rate per address.
//! Request heads, bodies and stalled responses have timeouts. See [`HttpLimits`]. There is no request queue: each
//! connection has at most one request in progress.
//!
//! **Access.** If the server has a token, every request must include it. Otherwise, only programs on the same machine
//! have access: requests from web pages and requests for a foreign host name are refused.
//!
//! One thread runs all connections on tokio's current-thread runtime. Like a user's thread, it may block until a
//! component's mailbox has room. The mailbox's capacity is larger than the number of connections.

mod batch;
pub mod client;
pub(crate) mod connections;
mod request;

pub(crate) mod auth;
mod backend;
mod cluster_routes;
mod collections;
mod documents;
mod openapi;
mod problem;
mod queries;
pub(crate) mod rate;
mod routes;
mod server;
pub(crate) mod server_thread;
#[cfg(test)]
mod tests;
mod watch;
pub(crate) mod write_timeout;

pub use auth::{BearerToken, TokenError};
pub use backend::{StoreBackend, StoreFuture};
pub use client::HttpClient;
pub use problem::Problem;
pub use server::{HttpLimits, HttpOptions, HttpServer};

/// The request header with a write's idempotency key: 32 hexadecimal digits, or a UUID. A repeated write with the same
/// key takes effect only once.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The response header with the log index of the read or write.
pub const INDEX: &str = "nodewright-index";
/// The header of an acknowledgement: `term=3,index=41,synced=2`.
pub const RECEIPT: &str = "nodewright-receipt";
