//! The toolbox: distributed algorithms as pure components, which the drivers run.
//!
//! | module | provides |
//! |---|---|
//! | `link` | reliable, ordered streams between two nodes, across broken connections |
//! | `failure_detector` `membership` | which peers are suspected; which are excluded by a majority |
//! | `delivery` `ordering` | best-effort, reliable and uniform broadcast; FIFO and causal order |
//! | `clock` | Lamport and vector clocks |
//! | `request` | requests to one node, and their replies |
//! | `election` `leader_balancer` | a leader with epochs; moving the log's leader by load |
//! | `replicated_log` | Raft: total order, durability, and the state machines of the services |
//! | `replicated_map` `own_machines` | two state machines on the log: keys and leases; the host of users' machines |
//! | `access_keys` `client_access` | the replicated access keys; which clients a node admits |
//! | `overview` | the health of the cluster, for the dashboard and the metrics |
//! | `traced_events` | the protocols' events in traces |

#[cfg(feature = "replicated_log")]
#[cfg_attr(not(feature = "cloud"), allow(dead_code, reason = "each service and the command use a part"))]
pub mod access_keys;
mod chunked_queue;
pub mod client_access;
pub mod clock;
pub mod delivery;
pub mod election;
pub mod failure_detector;
#[cfg(feature = "replicated_log")]
pub mod leader_balancer;
pub mod link;
pub mod membership;
pub mod ordering;
pub mod overview;
#[cfg(feature = "replicated_log")]
pub mod own_machines;
#[cfg(feature = "replicated_log")]
pub mod replicated_log;
#[cfg(feature = "replicated_log")]
pub mod replicated_map;
pub mod request;
pub mod traced_events;

#[cfg(test)]
pub(crate) mod test_driver;
