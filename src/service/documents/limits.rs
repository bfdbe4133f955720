//! Limits of the store.

/// Limits of a store. All replicas need the same limits; otherwise they would reject different writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreLimits {
    /// Memory budget for documents and indexes, in bytes; default: 1 GiB. A write that
    /// would need more is refused and changes nothing.
    pub bytes_max: u64,
    /// Maximum number of changes kept for watches; default: 65 536.
    pub history_max: usize,
    /// Maximum size of the changes kept for watches, in bytes; default: 16 MiB. Documents above 512 KiB share
    /// another 65 MiB.
    pub history_bytes_max: usize,
    /// Maximum number of documents that an index build adds per log entry; default: 4096. A step also ends after 4 MiB.
    pub build_step: usize,
    /// Maximum number of documents (up to 1 MiB) that a query examines on the log's thread; default: 256.
    /// Longer queries run on the worker pool. Not part of the replicated state.
    pub examined_in_place: u64,
    /// Maximum number of states pinned for cursors; default: 64. The least recently used state is dropped first. Not
    /// part of the replicated state.
    pub pins_max: usize,
    /// A pinned state is dropped after this many further bytes are written; default: 64 MiB. This limits the extra
    /// memory that cursors use.
    pub pin_bytes_max: u64,
    #[cfg(feature = "lab")]
    pub mutant: Option<Mutant>,
}

/// Deliberate bugs that the tests must find.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// Indexes are not updated when a document is replaced or patched.
    IndexStale,
    /// A unique index accepts duplicates.
    UniqueBlind,
    /// A batch that is refused is not rolled back.
    HalfBatch,
    /// A watch resumes one index too late.
    WatchLate,
    /// Linearizable reads are answered from whatever this replica has.
    ReadStale,
    /// Later pages show the present state, and not that of the first page.
    CursorUnpinned,
    /// A write by filter ignores documents that changed since the filter was evaluated.
    FilterUnchecked,
}

impl Default for StoreLimits {
    fn default() -> Self {
        StoreLimits {
            bytes_max: 1 << 30,
            history_max: 1 << 16,
            history_bytes_max: 16 << 20,
            build_step: 4096,
            examined_in_place: 256,
            pins_max: 64,
            pin_bytes_max: 64 << 20,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }
}

const BYTES_MAX: &str = "documents.bytes_max";
const HISTORY_MAX: &str = "documents.history_max";
const HISTORY_BYTES_MAX: &str = "documents.history_bytes_max";
const BUILD_STEP: &str = "documents.build_step";

impl StoreLimits {
    /// Returns the limits that influence the outcome of an entry, by name. Writes by filter depend on the history.
    pub(super) fn replicated(&self) -> Vec<(&'static str, u64)> {
        vec![
            (BYTES_MAX, self.bytes_max),
            (HISTORY_MAX, self.history_max as u64),
            (HISTORY_BYTES_MAX, self.history_bytes_max as u64),
            (BUILD_STEP, self.build_step as u64),
        ]
    }

    /// Returns the most memory that a store with these limits can take, in bytes.
    ///
    /// Usually there is one state. Two more can exist for a while: that of a snapshot, which is being written or
    /// received, and those that exports hold. Each shares the documents that have not changed since.
    pub(crate) fn memory_ceiling(&self) -> u64 {
        /// The large documents in the history.
        const LARGE_CHANGES_BYTES: u64 = 65 << 20;
        // Half-empty nodes of the trees, and the allocator, take up to a quarter more than the budget counts.
        let state = self.bytes_max.saturating_add(self.bytes_max / 4);
        let others =
            self.pin_bytes_max + self.history_bytes_max as u64 + LARGE_CHANGES_BYTES + super::upload::MEMORY_MAX;
        state.saturating_mul(3).saturating_add(others + super::query::PATTERNS_MEMORY)
    }

    /// Changes one of the [`StoreLimits::replicated`] limits. Returns false for another name.
    pub(super) fn set(&mut self, name: &str, value: u64) -> bool {
        let count = usize::try_from(value).unwrap_or(usize::MAX);
        match name {
            BYTES_MAX => self.bytes_max = value,
            HISTORY_MAX => self.history_max = count,
            HISTORY_BYTES_MAX => self.history_bytes_max = count,
            // Without progress, the leader would propose build steps forever.
            BUILD_STEP => self.build_step = count.max(1),
            _ => return false,
        }
        true
    }
}
