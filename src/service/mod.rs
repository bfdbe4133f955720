//! Services built on the protocols. Services never import each other; shared code belongs in
//! [`protocol`](crate::protocol).

#[cfg(feature = "actors")]
pub mod actor;
#[cfg(feature = "cloud")]
pub mod cloud;
#[cfg(feature = "documents")]
pub mod documents;
#[cfg(not(as_command))]
mod extensions;
#[cfg(feature = "ring")]
pub mod ring;
#[cfg(feature = "sharing")]
pub mod sharing;
#[cfg(feature = "stego")]
pub mod stego;
#[cfg(not(as_command))]
pub mod topic;
