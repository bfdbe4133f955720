//! The file `PLACE` says where a directory was when its replica last started. A copy has the same bytes, but another place.
//!
//! ```text
//!   born 1798761600123456789
//!   machine 305419896
//!   moved 00000000000004d2 1798761700000
//! ```
//!
//! The first two lines are missing if the system does not tell the value. Further lines are the [`Moves`], and
//! perhaps the line `vouched for`.

use crate::component::DiskOp;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The file in the log's directory that records its [`Place`].
pub const PLACE: &str = "PLACE";

/// The line with which an operator says that a copy is the member.
pub const VOUCHED_FOR: &str = "vouched for";

/// Asks the system for the present place of the log's directory.
pub type PlaceFinder = Arc<dyn Fn() -> Place + Send + Sync>;

/// The newest move number of each replica that has one: see [`super::place_keeper`].
pub(super) type Moves = BTreeMap<u64, u64>;

/// Returns whether `known` has a later move of `replica` than that replica has in its `own` moves.
pub(super) fn is_outdated(replica: u64, own: &Moves, known: &Moves) -> bool {
    known.get(&replica) > own.get(&replica)
}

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
}

/// The content of the file.
#[derive(PartialEq, Debug)]
pub(super) struct PlaceFile {
    pub(super) place: Place,
    pub(super) moves: Moves,
    /// Whether `cluster unfence` has accepted this copy. The next start removes that line.
    pub(super) is_vouched_for: bool,
}

impl PlaceFile {
    pub(super) fn read(bytes: &[u8]) -> Self {
        let read_move = |line: &str| -> Option<(u64, u64)> {
            let (replica, number) = line.strip_prefix("moved ")?.split_once(' ')?;
            u64::from_str_radix(replica, 16).ok().zip(number.parse().ok())
        };
        let text = String::from_utf8_lossy(bytes);
        let is_vouched_for: bool = text.lines().any(|line| line == VOUCHED_FOR);
        PlaceFile { place: Place::read(bytes), moves: text.lines().filter_map(read_move).collect(), is_vouched_for }
    }

    pub(super) fn write(&self) -> DiskOp {
        let facts = [("born", self.place.born), ("machine", self.place.machine)].into_iter();
        let facts = facts.filter_map(|(name, value)| Some(format!("{name} {}\n", value?)));
        let moves = self.moves.iter().map(|(replica, number)| format!("moved {replica:016x} {number}\n"));
        DiskOp::Replace { name: PLACE.into(), bytes: facts.chain(moves).collect::<String>().into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_pinned_and_a_damaged_one_differs() {
        let (place, text) = (Place::new(Some(17), Some(4)), "born 17\nmachine 4\nmoved 00000000000004d2 9\n");
        let file = PlaceFile { place, moves: [(1234, 9)].into(), is_vouched_for: false };
        assert!(matches!(file.write(), DiskOp::Replace { bytes, .. } if bytes == text));
        assert_eq!(PlaceFile::read(text.as_bytes()), file);
        let others = ["born 18\nmachine 4\n", "born 17\nmachine 5\n", "born 17\n", "machine 4\r\n", "born x\n", ""];
        let differing = others.map(|text| place.differs_from(Place::read(text.as_bytes())));
        assert_eq!(differing, [true, true, false, true, true, true]);
    }
}
