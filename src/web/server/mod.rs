//! The HTTP server that the REST API, the pages and the ring's gateway share. This module must not import these three.
//!
//! | file | what |
//! |---|---|
//! | `thread` | the threads of one port |
//! | `listener` | accepts connections, makes the TLS handshake, and hands them to a [`Front`](listener::Front) |
//! | `exchange` | HTTP/1.1 on one connection: timeouts, unread bodies, and clients that have gone |
//! | `socket` `cutoff` | a client's socket, and how its close is noticed; closing it from another task |
//! | `connections` `fair_semaphore` `meter` | admission control under load; fair shares of the work; counters |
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
pub(crate) mod fair_semaphore;
pub(crate) mod keys;
pub(crate) mod limits;
pub(crate) mod listener;
pub(crate) mod meaning;
pub(crate) mod meter;
pub(crate) mod origins;
pub(crate) mod probes;
#[cfg(feature = "http")]
pub(crate) mod rate;
pub(crate) mod socket;
pub(crate) mod thread;
