//! The rules of the first release, 4a6ecef. They only replay the log of that release, and must never change.
//!
//! A log holds requests, not their results. Under today's rules, a write that was refused could succeed, and take the
//! place of an acknowledged write. So this machine decides each entry as that release did, with the same reply bytes,
//! and hands its state over as a snapshot. The texts of its errors are part of the replies.
//!
//! That release checked each command before it proposed it, and wrote filters and patches in a normal form. These
//! files read only that form, and repeat only the checks that could still fail.
//!
//! | file | contents |
//! |---|---|
//! | `entry` | commands and replies |
//! | `value` | paths, the order of values, and JSON as that release read it |
//! | `filter` `patch` | the query language |
//! | `collection` | indexes, and the search for the documents of a filter |
//! | `store` | the state machine |

mod collection;
mod entry;
mod filter;
mod patch;
mod store;
mod value;

pub(in crate::service::documents) use entry::is_first_release;
pub(in crate::service::documents) use store::FirstStore;
