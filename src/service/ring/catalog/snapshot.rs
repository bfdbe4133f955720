//! The snapshot: items behind their lengths. The first is the format and the head; each other is the number of a table and
//! one of its rows.

use super::table::{Row, Rows};
use crate::base::codec::{put_item, put_varint};
use crate::base::shared_tree::Leaf;
use crate::protocol::replicated_log::Pieces;

const FORMAT: u8 = 1;
/// The number of tables.
pub(super) const TABLES: usize = 10;
/// So many leaves of a table are encoded at once.
const RUN_LEAVES: usize = 16;

/// Appends the state without a copy of the rows: they are encoded when the snapshot is written.
pub(super) fn write(head: &[u8], tables: &[Rows], out: &mut Pieces) {
    out.put(|out| put_item(out, |out| out.extend([&[FORMAT], head].concat())));
    for (number, table) in (0..).zip(tables) {
        for run in table.leaves().chunks(RUN_LEAVES).map(<[_]>::to_vec) {
            let with_length = |length: usize| length + 1 + length.ilog2() as usize / 7;
            let length = rows(&run).map(|row| with_length(1 + row.len())).sum();
            out.put_later(length, move |out| {
                for row in rows(&run) {
                    put_varint(out, 1 + row.len() as u64);
                    out.push(number);
                    out.extend_from_slice(row);
                }
            });
        }
    }
}

fn rows(run: &[Leaf<Row, ()>]) -> impl Iterator<Item = &[u8]> {
    run.iter().flat_map(Leaf::entries).map(|(row, ())| row.as_bytes())
}

/// Reads a snapshot item by item.
pub(super) struct SnapshotReader<H> {
    head: Option<H>,
    tables: [Rows; TABLES],
}

impl<H: serde::de::DeserializeOwned + Default> SnapshotReader<H> {
    pub(super) fn new() -> Self {
        SnapshotReader { head: None, tables: Default::default() }
    }

    pub(super) fn read(&mut self, item: &[u8]) -> Result<(), String> {
        const CORRUPT: &str = "corrupt item in the snapshot of the ring's catalog";
        let (first, rest) = item.split_first().ok_or(CORRUPT)?;
        if self.head.is_some() {
            let table = self.tables.get_mut(usize::from(*first)).ok_or(CORRUPT)?;
            table.insert(Row::from_bytes(rest).ok_or(CORRUPT)?);
        } else if *first > FORMAT {
            return Err(format!(
                "the ring's catalog was written by a newer version (format {first}, this program reads up to {FORMAT}): \
                 start that version"
            ));
        } else {
            self.head = Some(postcard::from_bytes(rest).map_err(|_| CORRUPT)?);
        }
        Ok(())
    }

    pub(super) fn finish(self) -> (H, [Rows; TABLES]) {
        (self.head.unwrap_or_default(), self.tables)
    }
}
