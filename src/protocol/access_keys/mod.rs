//! Access keys: named secrets in the replicated log, each with a right. Clients send one in place of the token.
//!
//! **Guarantee.** A server uses a key only while a majority has confirmed it within [`CONFIRMED_FOR`]. So a removal takes
//! effect everywhere, also on a node that is cut off, and depends on no wall clock.
//!
//! A write can wait for minutes behind that check. So it carries its key as a fence, which the log checks when it applies
//! the write.
//!
//! The log holds the plain secrets, because signatures are checked with them.

mod key;
#[cfg(feature = "replicated_log")]
mod machine;

pub use key::{AccessKey, KeyRing, Need, Right, check_name, name_in};
#[cfg(feature = "replicated_log")]
pub use machine::{CHANNEL, KeyChange, KeyMachine, question};

use std::time::Duration;

/// How long a server trusts the keys that it has read, counted from the start of that read.
pub const CONFIRMED_FOR: Duration = Duration::from_secs(2);
/// How long a request waits for a majority to confirm its key. An election fits into this time.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(4);
/// The shortest time between two reads of the keys. Strangers cause a read with each wrong key.
pub const READ_PAUSE: Duration = Duration::from_millis(100);
/// Why a key is refused that no majority confirms.
pub const UNCONFIRMED: &str = "this node reaches no majority, so it cannot tell whether the key is still valid";
/// Why an unknown key is refused.
pub const UNKNOWN: &str = "the access key is wrong, or was removed";
