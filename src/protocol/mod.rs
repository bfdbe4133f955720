//! Protocols: pure components that the drivers run.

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
