//! The file `PLACE` says where a directory was when its replica last started. A copy has the same bytes, but another place.
//!
//! ```text
//!   born 1798761600123456789
//!   machine 305419896
//!   stamp 1798761800123456789
//!   moved 00000000000004d2 1798761700000
//! ```
//!
//! The first two lines are the [`Place`] of the file [`EXTENT`]. That file changes with each write, so a program that
//! restores an older state must copy it, too. The [stamp](super::place_stamp) is the creation time of this file itself.
//! A value that the system does not tell is left out. Further lines are the [`Moves`], and perhaps the line `vouched for`.

use super::extent::EXTENT;
use super::moves::Moves;
use crate::component::DiskOp;
use std::sync::Arc;

/// The file in the log's directory that records its [`Place`].
pub const PLACE: &str = "PLACE";

/// The line with which an operator says that a copy is the member.
const VOUCHED_FOR: &str = "vouched for";

/// Asks the system for the present place of a file in the log's directory.
pub type PlaceFinder = Arc<dyn Fn(&str) -> Place + Send + Sync>;

/// The facts about a file that a copy does not keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Place {
    born: Option<u64>,
    machine: Option<u64>,
}

impl Place {
    /// Returns the place of a file that was `born` at this time, on this `machine`.
    pub fn new(born: Option<u64>, machine: Option<u64>) -> Self {
        Place { born, machine }
    }

    pub(super) fn born(self) -> Option<u64> {
        self.born
    }

    /// Returns whether the two are different places. A time that only one of them has means damage, or another file
    /// system. But a container and its host share directories, and only the host may have an id.
    fn differs_from(self, other: Place) -> bool {
        self.born != other.born || self.machine.zip(other.machine).is_some_and(|(one, two)| one != two)
    }
}

/// The content of the file.
#[derive(PartialEq, Debug)]
pub(super) struct PlaceFile {
    pub(super) place: Place,
    pub(super) moves: Moves,
    /// Whether `cluster unfence` has accepted a copy at this place. The next start removes that line.
    pub(super) is_vouched_for: bool,
    stamp: Option<u64>,
}

impl PlaceFile {
    /// Returns the file for the present place of the directory.
    pub(super) fn new(find: &PlaceFinder, moves: Moves, stamp: Option<u64>) -> Self {
        PlaceFile { place: find(EXTENT), moves, is_vouched_for: false, stamp }
    }

    /// Reads the file. A damaged line is unknown.
    pub(super) fn read(bytes: &[u8]) -> Self {
        let read_move = |line: &str| -> Option<(u64, u64)> {
            let (replica, number) = line.strip_prefix("moved ")?.split_once(' ')?;
            u64::from_str_radix(replica, 16).ok().zip(number.parse().ok())
        };
        let text = String::from_utf8_lossy(bytes);
        let value = |name: &str| -> Option<u64> { text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()) };
        PlaceFile {
            place: Place { born: value("born "), machine: value("machine ") },
            moves: text.lines().filter_map(read_move).collect(),
            is_vouched_for: text.lines().any(|line| line == VOUCHED_FOR),
            stamp: value("stamp "),
        }
    }

    /// Returns whether the directory, or this content of the file, is no longer where it was written.
    pub(super) fn is_copy(&self, find: &PlaceFinder) -> bool {
        self.place.differs_from(find(EXTENT)) || self.stamp.is_some_and(|stamp| Some(stamp) != find(PLACE).born)
    }

    pub(super) fn text(&self) -> String {
        let facts = [("born", self.place.born), ("machine", self.place.machine), ("stamp", self.stamp)].into_iter();
        let facts = facts.filter_map(|(name, value)| Some(format!("{name} {}\n", value?)));
        let moves = self.moves.iter().map(|(replica, number)| format!("moved {replica:016x} {number}\n"));
        facts.chain(moves).chain(self.is_vouched_for.then(|| format!("{VOUCHED_FOR}\n"))).collect()
    }

    pub(super) fn write(&self) -> DiskOp {
        DiskOp::Replace { name: PLACE.into(), bytes: self.text().into() }
    }
}

/// Returns the content of the file [`PLACE`] with which a copy counts as the member, at its present place only.
/// Write it into the existing file, whose stamp it has. Returns `None` if the `recorded` content is that of the original.
pub fn vouch_for(recorded: &[u8], find: &PlaceFinder) -> Option<String> {
    let file: PlaceFile = Some(PlaceFile::read(recorded)).filter(|file| file.is_vouched_for || file.is_copy(find))?;
    // The node may run in a container, and see another machine than the operator's command.
    let place = Place { machine: None, ..find(EXTENT) };
    Some(PlaceFile { place, is_vouched_for: true, stamp: find(PLACE).born, ..file }.text())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(extent: u64) -> PlaceFinder {
        Arc::new(move |name| Place::new(Some(if name == EXTENT { extent } else { 30 }), Some(4)))
    }

    #[test]
    fn the_file_is_pinned_and_a_damaged_one_differs() {
        let text = "born 17\nmachine 4\nstamp 30\nmoved 00000000000004d2 9\n";
        let file = PlaceFile::new(&at(17), [(1234, 9)].into(), Some(30));
        assert!(matches!(file.write(), DiskOp::Replace { bytes, .. } if bytes == text));
        assert_eq!(PlaceFile::read(text.as_bytes()), file);
        let others = ["born 18\nmachine 4\n", "born 17\nmachine 5\n", "born 17\n", "machine 4\r\n", "born x\n", ""];
        let differing = others.map(|text| PlaceFile::read(text.as_bytes()).is_copy(&at(17)));
        assert_eq!(differing, [true, true, false, true, true, true]);
    }

    #[test]
    fn a_stamp_must_be_that_of_its_file() {
        let stamps = ["stamp 30\n", "stamp 29\n", ""];
        let differing = stamps.map(|line| PlaceFile::read(format!("born 17\n{line}").as_bytes()).is_copy(&at(17)));
        assert_eq!(differing, [false, true, false]);
    }

    #[test]
    fn vouching_keeps_the_moves_and_holds_for_one_place() {
        assert_eq!(vouch_for(b"born 17\n", &at(17)), None);
        let text = vouch_for(b"born 17\nmachine 5\nmoved 0000000000000001 9\nstamp 2\n", &at(18)).expect("a copy");
        assert_eq!(text, "born 18\nstamp 30\nmoved 0000000000000001 9\nvouched for\n");
        assert_eq!([18, 19].map(|born| PlaceFile::read(text.as_bytes()).is_copy(&at(born))), [false, true]);
        assert_eq!(vouch_for(text.as_bytes(), &at(18)), Some(text));
    }
}
