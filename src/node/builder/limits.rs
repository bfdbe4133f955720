//! Limits and times of a node: each is declared once, with its default.

use super::Node;
use crate::base::settings::{Key, Wrong, key};
use crate::protocol::membership;
use std::time::Duration;

/// Declares fields of [`Limits`], calls on [`Node`] with the same names, and keys of a configuration.
macro_rules! limits {
    ($($(#[doc = $about:literal])+ $key:ident: $type:ty = $default:expr;)*) => {
        /// The limits and times of a node.
        #[derive(Clone, Debug)]
        pub(in crate::node) struct Limits { $(pub(in crate::node) $key: $type,)* }

        impl Default for Limits {
            fn default() -> Self {
                Limits { $($key: $default,)* }
            }
        }

        impl Node {
            $(
                $(#[doc = $about])+
                pub fn $key(&mut self, $key: $type) -> &mut Self {
                    self.limits.$key = $key;
                    self
                }
            )*
        }

        pub(in crate::node) const LIMITS: &[Key<Node>] =
            &[$(key! { [$($about)+] $key: $type, "", |node| node.limits.$key }),*];
    };
}

limits! {
    /// Time after which the other voters exclude a node that is suspected or does not acknowledge.
    ///
    /// Use many times the timeout of the failure detector. A longer time tolerates longer pauses, a shorter one frees
    /// memory sooner. At least 100 ms; default: 30 s.
    exclude_after: Duration = Duration::from_secs(30);
    /// Time after which a member of the log without a vote takes the vote of a voter that does not answer. At least 1 s.
    replace_after: Duration = Duration::from_secs(10);
    /// Time after which a member of the log that is down is removed, as long as three voters stay and all files have
    /// a copy elsewhere. Its directory cannot be used afterwards. The time starts again with each leader of the log.
    /// At least 1 s; default: 0, which means never.
    forget_after: Duration = Duration::ZERO;
    /// Maximum number of bytes that one delivery stores for a node that does not acknowledge. Above this limit, the
    /// voters exclude that node. If the limit is at most `window_bytes`, half a window is enough, because a sender of
    /// large messages waits from there on.
    ///
    /// A larger limit tolerates longer pauses and costs memory. At least 64 KiB.
    unstable_bytes_max: u64 = 4 << 20;
    /// Maximum number of bytes that one delivery has broadcast and not yet released. Above this limit, `broadcast`
    /// waits and `try_broadcast` fails.
    ///
    /// A larger window is faster over long links and costs memory. At least 64 KiB. The thread that has waited longest
    /// may exceed it by one batch.
    window_bytes: u64 = 4 << 20;
    /// Time after which a running callback is reported as slow.
    slow_callback_after: Duration = Duration::from_secs(1);
    /// Maximum size of the file that `trace` names. When the file is full, recording ends. At least 1 MiB.
    trace_bytes_max: u64 = 256 << 20;
    /// Number of threads for long jobs of components. All but one may run long queries of the document store.
    workers: usize = 2;
    /// Number of threads for request handlers and services. Limits how many requests run at the same time.
    service_threads: usize = 8;
    /// Free disk space below which the overview warns. The overview always warns below 5 % or 1 GiB, whichever is less.
    disk_warning_bytes: u64 = 0;
}

impl Limits {
    /// Returns all values that cannot be used.
    pub(in crate::node) fn check(&self) -> Vec<Wrong> {
        let mut wrong: Vec<_> = [
            ("unstable_bytes_max", self.unstable_bytes_max, 64 << 10),
            ("window_bytes", self.window_bytes, 64 << 10),
            ("trace_bytes_max", self.trace_bytes_max, 1 << 20),
            ("workers", self.workers as u64, 1),
            ("service_threads", self.service_threads as u64, 1),
        ]
        .into_iter()
        .filter(|(_, value, least)| value < least)
        .map(|(call, value, least)| {
            Wrong::new(format!(".{call}({value})"), format!("at least {least} is needed"), format!(".{call}({least})"))
        })
        .collect();
        let second = Duration::from_secs(1);
        for (call, time, may_be_zero) in
            [("replace_after", self.replace_after, false), ("forget_after", self.forget_after, true)]
        {
            if time < second && !(may_be_zero && time.is_zero()) {
                let fix = format!(".{call}(Duration::from_secs(60))");
                wrong.push(Wrong::new(format!(".{call}({time:?})"), "at least 1 s is needed", fix));
            }
        }
        if let Some(problem) = membership::Config::new(self.exclude_after).fault() {
            let call = format!(".exclude_after({:?})", self.exclude_after);
            wrong.push(Wrong::new(call, problem, ".exclude_after(Duration::from_secs(30))"));
        }
        wrong
    }
}
