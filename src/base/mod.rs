//! Plain values and pure functions that every other layer uses: ids, time, errors, encodings, settings and traces.
//!
//! Nothing here knows a component, a thread, a socket or a file.

pub mod lsb;
#[macro_use]
mod lab;

#[cfg_attr(not(feature = "cloud"), allow(dead_code, reason = "each service and the command use a part"))]
pub mod access_key;
pub(crate) mod address;
pub mod codec;
pub mod connection_limit;
pub(crate) mod encoding;
pub mod envelope;
pub mod error;
pub mod event;
pub mod id;
#[cfg(feature = "lab")]
pub mod invariants;
#[cfg(any(feature = "documents", feature = "ring"))]
pub(crate) mod lifetime;
pub(crate) mod settings;
#[cfg(any(feature = "documents", feature = "ring"))]
pub(crate) mod shared_tree;
pub mod text;
pub mod time;
pub mod trace;
pub(crate) mod words;
