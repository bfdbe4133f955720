//! Notices a full disk by the outcome of writes. The size of the file system does not show a quota.

use crate::component::{DiskDone, DiskOp};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A component that waits for room tries again within this time. An older refusal says nothing about the present.
const LASTS: Duration = Duration::from_secs(10);

/// The components whose latest write found no room, by index in the stack, each with the time of that write.
/// The disk thread writes, and the overview reads.
#[derive(Default)]
pub(super) struct DiskRefusals(Mutex<BTreeMap<usize, Instant>>);

impl DiskRefusals {
    /// Performs a component's operation and notes its outcome.
    pub(super) fn watch(
        &self,
        component: usize,
        op: DiskOp,
        perform: impl FnOnce(DiskOp) -> io::Result<DiskDone>,
    ) -> io::Result<DiskDone> {
        use DiskOp::{Allocate, Append, Replace, WriteAt};
        let needs_room = matches!(op, Allocate { .. } | Append { .. } | Replace { .. } | WriteAt { .. })
            && op.as_confirmation().is_none();
        let result = perform(op);
        if needs_room {
            let mut refused = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            match &result {
                Err(error) if error.kind() == ErrorKind::StorageFull => _ = refused.insert(component, Instant::now()),
                _ => _ = refused.remove(&component),
            }
        }
        result
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().any(|at| at.elapsed() < LASTS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_is_full_until_the_same_component_writes_again() {
        let refusals = DiskRefusals::default();
        let write = || DiskOp::Allocate { name: "a".into(), bytes: 1 };
        let is_full_after = |component, op, result| {
            let _ = refusals.watch(component, op, |_| result);
            refusals.is_full()
        };
        assert!(!is_full_after(0, write(), Err(ErrorKind::PermissionDenied.into())));
        assert!(is_full_after(0, write(), Err(ErrorKind::StorageFull.into())));
        assert!(is_full_after(1, write(), Ok(DiskDone::Ok)));
        assert!(is_full_after(0, DiskOp::Remove { name: "a".into() }, Ok(DiskDone::Ok)));
        assert!(!is_full_after(0, write(), Ok(DiskDone::Ok)));
    }
}
