//! The file `PLACE` says where a directory was when its replica last started. A copy has the same bytes, but another place.
//!
//! ```text
//!   born 1798761600123456789
//!   machine 305419896
//!   stamp 1798761800123456789
//!   moved 00000000000004d2 1798761700000
//!   check 1a2b3c4d
//! ```
//!
//! The first two lines are the [`Place`] of the file [`EXTENT`]. That file changes with each write, so a program that
//! restores an older state must copy it, too. The third line is the [`Birth`] of this file itself. A value that the system
//! does not tell is left out. Then come the [`Moves`], perhaps the line `vouched for`, and the CRC-32C of all that.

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

/// What the file says of its own creation time, in nanoseconds. Content that was copied into another file fails this.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Birth {
    /// The exact time: see [`super::place_stamp`].
    Stamp(u64),
    /// A limit, for content that cannot wait for a stamp.
    Before(u64),
}

/// The content of the file.
#[derive(PartialEq, Debug, Default)]
pub(super) struct PlaceFile {
    pub(super) place: Place,
    pub(super) moves: Moves,
    /// Whether `cluster unfence` has accepted a copy at this place. The next start removes that line.
    pub(super) is_vouched_for: bool,
    birth: Option<Birth>,
    is_damaged: bool,
}

impl PlaceFile {
    /// Returns the file for the present place of the directory.
    pub(super) fn new(find: &PlaceFinder, moves: Moves, birth: Birth) -> Self {
        PlaceFile { place: find(EXTENT), moves, birth: Some(birth), ..PlaceFile::default() }
    }

    /// Reads the file. Nothing of a damaged one counts, because a wrong move would shut out a sound replica.
    pub(super) fn read(bytes: &[u8]) -> Self {
        let read_move = |line: &str| -> Option<(u64, u64)> {
            let (replica, number) = line.strip_prefix("moved ")?.split_once(' ')?;
            u64::from_str_radix(replica, 16).ok().zip(number.parse().ok())
        };
        let whole = String::from_utf8_lossy(bytes);
        let Some((text, _)) = whole.rsplit_once("check ").filter(|(text, _)| with_checksum(text) == whole) else {
            return PlaceFile { is_damaged: true, ..PlaceFile::default() };
        };
        let value = |name: &str| -> Option<u64> { text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()) };
        PlaceFile {
            place: Place { born: value("born "), machine: value("machine ") },
            moves: text.lines().filter_map(read_move).collect(),
            is_vouched_for: text.lines().any(|line| line == VOUCHED_FOR),
            birth: value("stamp ").map(Birth::Stamp).or(value("before ").map(Birth::Before)),
            is_damaged: false,
        }
    }

    pub(super) fn birth(&self) -> Option<Birth> {
        self.birth
    }

    /// Returns whether the directory may no longer be where this content was written.
    pub(super) fn is_copy(&self, find: &PlaceFinder) -> bool {
        self.is_damaged || self.place.differs_from(find(EXTENT)) || self.is_of_other_file(find)
    }

    /// Returns whether this content was written for another file than the present [`PLACE`].
    pub(super) fn is_of_other_file(&self, find: &PlaceFinder) -> bool {
        let born: Option<u64> = find(PLACE).born;
        self.birth.is_some_and(|birth| match birth {
            Birth::Stamp(stamp) => born != Some(stamp),
            Birth::Before(limit) => born > Some(limit),
        })
    }

    pub(super) fn text(&self) -> String {
        let birth = self.birth.map(|birth| match birth {
            Birth::Stamp(stamp) => ("stamp", Some(stamp)),
            Birth::Before(limit) => ("before", Some(limit)),
        });
        let facts = [("born", self.place.born), ("machine", self.place.machine)].into_iter().chain(birth);
        let facts = facts.filter_map(|(name, value)| Some(format!("{name} {}\n", value?)));
        let moves = self.moves.iter().map(|(replica, number)| format!("moved {replica:016x} {number}\n"));
        let lines = facts.chain(moves).chain(self.is_vouched_for.then(|| format!("{VOUCHED_FOR}\n")));
        with_checksum(&String::from_iter(lines))
    }

    pub(super) fn write(&self) -> DiskOp {
        DiskOp::Replace { name: PLACE.into(), bytes: self.text().into() }
    }
}

fn with_checksum(text: &str) -> String {
    format!("{text}check {:08x}\n", crc32c::crc32c(text.as_bytes()))
}

/// Returns the content of the file [`PLACE`] with which a copy counts as the member, at its present place only.
/// Write it into the existing file, whose stamp it has. Returns `None` if the `recorded` content is that of the original.
pub fn vouch_for(recorded: &[u8], find: &PlaceFinder) -> Option<String> {
    let file: PlaceFile = Some(PlaceFile::read(recorded)).filter(|file| file.is_vouched_for || file.is_copy(find))?;
    // The node may run in a container, and see another machine than the operator's command.
    let place = Place { machine: None, ..find(EXTENT) };
    Some(PlaceFile { place, is_vouched_for: true, birth: find(PLACE).born.map(Birth::Stamp), ..file }.text())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(extent: u64) -> PlaceFinder {
        Arc::new(move |name| Place::new(Some(if name == EXTENT { extent } else { 30 }), Some(4)))
    }

    fn is_copy(text: &str) -> bool {
        PlaceFile::read(with_checksum(text).as_bytes()).is_copy(&at(17))
    }

    #[test]
    fn the_file_is_pinned_and_a_damaged_one_is_a_copy_without_moves() {
        let text = "born 17\nmachine 4\nstamp 30\nmoved 00000000000004d2 9\ncheck 1b9cf3d4\n";
        let file = PlaceFile::new(&at(17), [(1234, 9)].into(), Birth::Stamp(30));
        assert!(matches!(file.write(), DiskOp::Replace { bytes, .. } if bytes == text));
        assert_eq!(PlaceFile::read(text.as_bytes()), file);
        for position in 0..text.len() {
            let mut changed = text.as_bytes().to_vec();
            changed[position] ^= 1;
            for damaged in [&changed[..], &changed[..position]].map(PlaceFile::read) {
                assert!(damaged.is_copy(&at(17)) && damaged.moves.is_empty(), "{position}");
            }
        }
    }

    #[test]
    fn another_creation_time_or_machine_is_another_place() {
        let places = ["born 18\nmachine 4\n", "born 17\nmachine 5\n", "born 17\n", "machine 4\n", ""];
        assert_eq!(places.map(is_copy), [true, true, false, true, true]);
    }

    #[test]
    fn the_birth_must_be_that_of_its_file() {
        let births = ["stamp 30", "stamp 29", "stamp 31", "before 31", "before 29"];
        assert_eq!(births.map(|line| is_copy(&format!("born 17\n{line}\n"))), [false, true, true, false, true]);
    }

    #[test]
    fn vouching_keeps_the_moves_and_holds_for_one_place() {
        assert_eq!(vouch_for(with_checksum("born 17\n").as_bytes(), &at(17)), None);
        let recorded = with_checksum("born 17\nmachine 5\nmoved 0000000000000001 9\nstamp 2\n");
        let text = vouch_for(recorded.as_bytes(), &at(18)).expect("a copy");
        assert_eq!(text, with_checksum("born 18\nstamp 30\nmoved 0000000000000001 9\nvouched for\n"));
        assert_eq!([18, 19].map(|born| PlaceFile::read(text.as_bytes()).is_copy(&at(born))), [false, true]);
        assert_eq!(vouch_for(text.as_bytes(), &at(18)), Some(text));
    }
}
