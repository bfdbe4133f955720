//! Services built on the protocols. Services never import each other; shared code belongs in
//! [`protocol`](crate::protocol).

#[cfg(feature = "documents")]
pub mod documents;
pub mod overview;
#[cfg(feature = "ring")]
pub mod ring;
#[cfg(feature = "sharing")]
pub mod sharing;
#[cfg(feature = "stego")]
pub mod stego;
