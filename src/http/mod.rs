//! The REST API of the document store, its client, and the web [`pages`].
//!
//! | file | what |
//! |---|---|
//! | `routes` `openapi` | one table of routes: the router and its description are made from it, with `schemas.json` |
//! | `collections` `documents` `queries` `batch` `cluster_routes` `watch` | the route handlers |
//! | `request` `problem` `watch_events` | request parsing; errors as JSON; changes as text |
//! | `auth` `origins` `watch_token` `rate` | access control, also for web pages; rate limits |
//! | `body` `budget` `worker` | large bodies: their limits, their total memory, and the threads that parse them |
//! | `server` `listener` `connections` `write_timeout` | the server thread; closes connections that exceed the limit or stall |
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
//! Two exceptions serve web pages: allowed origins, and watch tokens.
//!
//! One thread runs all connections on tokio's current-thread runtime. Like a user's thread, it may block until a
//! component's mailbox has room. The mailbox's capacity is larger than the number of connections.

pub(crate) mod auth;
pub(crate) mod connections;
mod listener;
pub mod pages;
pub(crate) mod server_thread;
pub(crate) mod write_timeout;

// The REST API needs the document store. The pages also work without the store.
#[cfg(feature = "http")]
mod backend;
#[cfg(feature = "http")]
mod batch;
#[cfg(feature = "http")]
mod body;
#[cfg(feature = "http")]
mod budget;
#[cfg(feature = "http")]
pub mod client;
#[cfg(feature = "http")]
mod cluster_routes;
#[cfg(feature = "http")]
mod collections;
#[cfg(feature = "http")]
mod documents;
#[cfg(feature = "http")]
mod openapi;
#[cfg(feature = "http")]
pub(crate) mod origins;
#[cfg(feature = "http")]
mod problem;
#[cfg(feature = "http")]
mod queries;
#[cfg(feature = "http")]
pub(crate) mod rate;
#[cfg(feature = "http")]
mod request;
#[cfg(feature = "http")]
mod routes;
#[cfg(feature = "http")]
mod server;
#[cfg(feature = "http")]
#[cfg(test)]
mod tests;
#[cfg(feature = "http")]
mod watch;
#[cfg(feature = "http")]
mod watch_events;
#[cfg(feature = "http")]
mod watch_token;
#[cfg(feature = "http")]
mod worker;

pub use auth::{BearerToken, TokenError};
#[cfg(feature = "http")]
pub use backend::{StoreBackend, StoreFuture};
#[cfg(feature = "http")]
pub use client::HttpClient;
pub use listener::HttpLimits;
#[cfg(feature = "http")]
pub use origins::AllowedOrigins;
#[cfg(feature = "http")]
pub use problem::Problem;
#[cfg(feature = "http")]
pub use server::{HttpOptions, HttpServer};

/// The request header with a write's idempotency key: 32 hexadecimal digits, or a UUID. A repeated write with the same
/// key takes effect only once.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The response header with the log index of the read or write.
pub const INDEX: &str = "nodewright-index";
/// The header of an acknowledgement: `term=3,index=41,synced=2`.
pub const RECEIPT: &str = "nodewright-receipt";
