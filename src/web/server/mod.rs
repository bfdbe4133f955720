//! The HTTP server that the REST API, the pages and the ring's gateway share. This module must not import these three.
//!
//! | file | what |
//! |---|---|
//! | `thread` `spread` | the thread of one port; further threads for many connections |
//! | `listener` | the connection loop, which hands each connection to a [`Front`](listener::Front) |
//! | `pauses` | ends all connections after a long pause of the process |
//! | `handshake` | TLS on a new connection; the reply to a client without TLS |
//! | `exchange` `unread` | HTTP/1.1 on one connection; keeps the connection usable after a refused request |
//! | `socket` `shared_socket` `write_timeout` | a client's connection; notices its close; closes it if the client stops reading |
//! | `connections` `turns` `meter` | the rule for load; fair queues; counts for the metrics |
//! | `limits` `rate` `budget` | the settings; limits for the rate of requests and for memory |
//! | `auth` `keys` `origins` | tokens, access keys, and the checks against foreign web pages |
//! | `probes` | liveness and readiness, without a token |
//! | `meaning` | refuses a write that asks for something that no front does |
//!
//! Each front has its own error body and its own access rules, because clients depend on both.

pub(crate) mod auth;
#[cfg(feature = "http")]
pub(crate) mod budget;
pub(crate) mod connections;
#[cfg(feature = "http")]
pub(crate) mod cutoff;
pub(crate) mod exchange;
pub(crate) mod handshake;
pub(crate) mod keys;
pub(crate) mod limits;
pub(crate) mod listener;
pub(crate) mod meaning;
pub(crate) mod meter;
pub(crate) mod origins;
mod pauses;
pub(crate) mod probes;
#[cfg(feature = "http")]
pub(crate) mod rate;
pub(crate) mod shared_socket;
pub(crate) mod socket;
mod spread;
pub(crate) mod thread;
pub(crate) mod turns;
mod unread;
mod write_timeout;
