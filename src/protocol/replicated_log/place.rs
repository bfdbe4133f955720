//! The file `PLACE` says where a directory was when its replica last started. A copy has the same bytes, but another place.
//!
//! ```text
//!   born 1798761600123456789
//!   machine 305419896
//! ```
//!
//! Either line is missing if the system does not tell the value.

use crate::component::DiskOp;
use std::sync::Arc;

/// The file in the log's directory that records its [`Place`].
pub const PLACE: &str = "PLACE";

/// Asks the system for the present place of the log's directory.
pub type PlaceFinder = Arc<dyn Fn() -> Place + Send + Sync>;

/// The facts about a directory that a copy does not keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Place {
    born: Option<u64>,
    machine: Option<u64>,
}

impl Place {
    /// Returns the place of a directory whose file [`EXTENT`](super::EXTENT) was `born` at this time, on this `machine`.
    ///
    /// That file changes with each write, so a program that restores an older state must copy it, too.
    pub fn new(born: Option<u64>, machine: Option<u64>) -> Self {
        Place { born, machine }
    }

    /// Reads the file. A damaged line is unknown.
    pub fn read(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        let value = |name: &str| -> Option<u64> { text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()) };
        Place { born: value("born "), machine: value("machine ") }
    }

    /// Returns whether the two are different places. A time that only one of them has means damage, or another file
    /// system. But a container and its host share directories, and only the host may have an id.
    pub fn differs_from(self, other: Place) -> bool {
        self.born != other.born || self.machine.zip(other.machine).is_some_and(|(one, two)| one != two)
    }

    /// Returns the write of the file.
    pub(super) fn write(self) -> DiskOp {
        let lines = [("born", self.born), ("machine", self.machine)].into_iter();
        let text: String = lines.filter_map(|(name, value)| Some(format!("{name} {}\n", value?))).collect();
        DiskOp::Replace { name: PLACE.into(), bytes: text.into() }
    }
}

/// Returns the operation that must precede a new file `EXTENT`, which would otherwise look like a copy.
pub(super) fn remove_place() -> DiskOp {
    DiskOp::Remove { name: PLACE.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_pinned_and_a_damaged_one_differs() {
        let (place, text) = (Place::new(Some(17), Some(4)), "born 17\nmachine 4\n");
        assert!(matches!(place.write(), DiskOp::Replace { bytes, .. } if bytes == text));
        assert_eq!(Place::read(text.as_bytes()), place);
        let others = ["born 18\nmachine 4\n", "born 17\nmachine 5\n", "born 17\n", "machine 4\r\n", "born x\n", ""];
        let differing = others.map(|text| place.differs_from(Place::read(text.as_bytes())));
        assert_eq!(differing, [true, true, false, true, true, true]);
    }
}
