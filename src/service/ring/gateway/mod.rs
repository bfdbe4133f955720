//! A gateway to a ring. Accepts the text protocol and HTTP on one port, and forwards requests to a live node.
//!
//! | file | content |
//! |---|---|
//! | `server` | starts the gateway on the shared HTTP server, and detects each client's protocol |
//! | `options` `state` | settings and limits; what all connections share |
//! | `proxy` | serves clients of the text protocol |
//! | `web` `s3` | serves HTTP clients; serves S3 clients, on a port of their own |
//! | `bodies` `headers` `metrics` | what these two share |
//! | `failover_read` | reads a file, and continues on another node after a failure |
//! | `nodes` | polls the states of the nodes, chooses one for each request, and retries on another if that is safe |
//! | `node_connection` `dns_cache` | a connection to a node, with a liveness check; the resolved host names of the nodes |
//!
//! **Guarantee.** A client reads exactly one version of a file, or its connection is reset. If a node dies during a
//! download, another node continues at the same byte of the same version. An incomplete download never ends cleanly.
//! The gateway acknowledges a request only after a node has acknowledged it. A push goes to one node only, and is
//! never retried after its first byte was sent.
//!
//! **Handling a request.** The first line of a connection must arrive within 30 s and have at most 8 KiB. A line that
//! ends in ` HTTP/1.` and a digit is HTTP, whatever its method, and goes to `web`. Any other line must be a request of
//! the text protocol; otherwise the client gets an error, and the connection is closed.
//!
//! The nodes are ranked by the file name ([`rendezvous`](crate::service::ring::rendezvous)), or by a counter if the
//! request has no file name. Nodes that are alive according to the netmap come first. The gateway uses the first node
//! that accepts a connection *and* answers `NODE PING`, because a paused process also accepts connections.
//!
//! The gateway then forwards bytes in both directions. It forwards the end of the client's input, and keeps the
//! connection open until the node has replied. When the node closes, the gateway writes the remaining data and closes
//! the client's connection. A reset by the node becomes a reset for the client.
//!
//! `FILE PULL` is the exception: the gateway sends `FILE GET` instead. That reply contains the length, so the gateway
//! can detect a truncated file.
//!
//! **Limits.** [`GatewayLimits`] limits connections, headers, times and bodies. A port forwards 256 requests at a time,
//! and further ones wait for up to 10 s. Buffers have 256 KiB per request and direction; nothing is spooled to memory
//! or disk.
//!
//! **TLS.** With a [certificate](GatewayOptions::certificate), both protocols run inside TLS. The gateway sends no TLS
//! `close_notify` before a reset, so the client can tell that the data is truncated. [`NodeEncryption`] selects TLS for
//! the connections to the nodes.
//!
//! **Access control.** As in the REST API, only programs on this machine are served unless a token is set. With a
//! token, clients of the text protocol send `AUTH <token>` first, and each HTTP request except `/livez` and `/readyz`
//! carries the token. The gateway sends the same token to the nodes. If a client sends an access key in place of the
//! token, the gateway forwards that key, and the nodes check it. Web pages are rejected, except from allowed
//! [origins](GatewayOptions::origins).

mod bodies;
mod dns_cache;
mod failover_read;
mod headers;
mod metrics;
mod node_connection;
mod nodes;
mod options;
mod proxy;
#[cfg(feature = "s3")]
pub mod s3;
mod server;
mod state;
mod web;

pub use crate::web::server::origins::WebOrigin;
pub use options::{GatewayLimits, GatewayOptions, NodeEncryption};
pub use server::Gateway;
