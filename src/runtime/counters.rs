//! Counters of a running node.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Counts since the start of the node, across all its incarnations.
        #[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
        pub struct NodeCounters {
            $($(#[$doc])* pub $name: u64,)*
        }

        #[derive(Debug, Default)]
        pub(super) struct AtomicCounters {
            $(pub(super) $name: AtomicU64,)*
        }

        impl AtomicCounters {
            pub(super) fn read(&self) -> NodeCounters {
                NodeCounters { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }

        impl NodeCounters {
            /// Returns names and values, for display and metrics.
            pub fn rows(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }
        }
    };
}

counters! {
    /// Incarnations started, including the first.
    incarnations,
    /// Restarts of single components.
    restarts,
    /// Panics in components' steps.
    panics,
    /// Panics in jobs.
    job_panics,
    /// Inputs that were skipped because their component failed on them twice, and reports of messages that could not be
    /// decoded or sent.
    dead_letters,
    /// Blocks from peers for a component that this node does not have.
    unknown_kind,
    /// Stream messages that were malformed or exceeded the granted credit.
    malformed_streams,
    /// Client connections closed immediately, because of a socket error, a lack of threads or the incarnation's end.
    clients_refused,
    /// Items for a component that this node does not have.
    unaddressed,
    /// Answers to calls that were no longer open.
    late_answers,
    /// Events that a user's subscription missed because it was read too slowly.
    events_missed,
    /// Items that remained in the mailbox of a component when it stopped.
    left_over,
    /// Inline runs of a component, on the thread that sent the item.
    in_place,
    /// Runs of a component on its own thread.
    wakes,
}

/// Adds one.
pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
