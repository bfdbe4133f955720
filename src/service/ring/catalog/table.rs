//! Ordered tables of encoded rows, and their snapshot. One allocation for each row keeps a million files small. A
//! snapshot, the state's hash and the memory limit need only the bytes, and decode nothing.

use crate::base::codec::{put_head, put_item, put_varint};
use crate::base::id::{Incarnation, NodeId};
use crate::base::shared_tree::{Leaf, SharedTree};
use crate::protocol::replicated_log::Pieces;
use crate::service::ring::ids::PushId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cmp::Ordering;
use std::marker::PhantomData;
use std::sync::Arc;

/// Memory overhead of a row, in bytes: the two reference counts, the allocator's header and padding, and a slot in the
/// tree.
const ROW_BYTES: u64 = 56;

/// The length of the key in two bytes, the key, and the value. Rows compare by their keys.
#[derive(Clone)]
pub(super) struct Row(Arc<[u8]>);

impl Row {
    /// Returns `None` unless the bytes contain a whole key.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Row::split(bytes).map(|_| Row(bytes.into()))
    }

    fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
        let (length, rest) = bytes.split_first_chunk()?;
        rest.split_at_checked(u16::from_be_bytes(*length).into())
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    fn key(&self) -> &[u8] {
        Row::split(&self.0).unwrap_or_default().0
    }

    fn value<V: DeserializeOwned>(&self) -> Option<V> {
        postcard::from_bytes(Row::split(&self.0)?.1).ok()
    }

    fn hash(&self) -> u64 {
        // Sums of plain checksums could cancel each other, because a checksum is linear.
        let checksum = u64::from(crc32c::crc32c(&self.0)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (checksum ^ checksum >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9)
    }
}

impl Ord for Row {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl PartialOrd for Row {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Row {}

/// The rows of a table, whatever their values are. A clone shares them.
#[derive(Clone, Default)]
pub(super) struct Rows {
    tree: SharedTree<Row, ()>,
    bytes: u64,
    hash: u64,
}

impl Rows {
    pub(super) fn insert(&mut self, row: Row) {
        // Remove first: the row is the tree's key, and the tree would keep the old one of two equal keys.
        self.remove(row.key());
        self.bytes += row.0.len() as u64 + ROW_BYTES;
        self.hash = self.hash.wrapping_add(row.hash());
        self.tree.insert(row, ());
    }

    fn get(&self, key: &[u8]) -> Option<&Row> {
        self.tree.get(|row| row.key().cmp(key)).map(|(row, ())| row)
    }

    fn remove(&mut self, key: &[u8]) -> Option<Row> {
        let row = self.get(key)?.clone();
        self.tree.remove(|row| row.key().cmp(key));
        self.bytes -= row.0.len() as u64 + ROW_BYTES;
        self.hash = self.hash.wrapping_sub(row.hash());
        Some(row)
    }

    pub(super) fn len(&self) -> usize {
        self.tree.len()
    }

    /// Returns the memory of all rows, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    #[cfg(feature = "lab")]
    pub(super) fn check_invariants(&self) {
        let mut rebuilt = Rows::default();
        self.tree.iter().for_each(|(row, ())| rebuilt.insert(row.clone()));
        let [kept, right] = [self, &rebuilt].map(|it| (it.bytes, it.hash));
        invariant!(EQUALS_RECOUNT, kept == right, "bytes and hash of a table: {kept:?}, not {right:?}");
    }

    pub(super) fn leaves(&self) -> Vec<Leaf<Row, ()>> {
        self.tree.leaves()
    }
}

/// Rows whose values are `V`.
#[derive(Clone)]
pub(super) struct Table<V> {
    rows: Rows,
    value: PhantomData<V>,
}

impl<V> From<Rows> for Table<V> {
    fn from(rows: Rows) -> Self {
        Table { rows, value: PhantomData }
    }
}

impl<V> Default for Table<V> {
    fn default() -> Self {
        Rows::default().into()
    }
}

impl<V: Serialize + DeserializeOwned> Table<V> {
    pub(super) fn rows(&self) -> &Rows {
        &self.rows
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.rows.get(key).is_some()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<V> {
        self.rows.get(key)?.value()
    }

    /// Adds or replaces a row. The length of the key fits in two bytes, because the longest is a file name and a few
    /// numbers.
    pub(super) fn insert(&mut self, key: &[u8], value: &V) {
        let mut bytes = [&(key.len() as u16).to_be_bytes(), key].concat();
        put_head(&mut bytes, value);
        self.rows.insert(Row(bytes.into()));
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<V> {
        self.rows.remove(key)?.value()
    }

    /// Iterates from the first key for which `before` is false.
    pub(super) fn seek(&self, before: impl Fn(&[u8]) -> bool) -> impl Iterator<Item = (&[u8], V)> {
        self.rows.tree.from(move |row| before(row.key())).filter_map(|(row, ())| Some((row.key(), row.value()?)))
    }

    /// Iterates over the keys after `key`; with an empty `key`, over all.
    pub(super) fn after(&self, key: &[u8]) -> impl Iterator<Item = (&[u8], V)> {
        self.seek(move |it| it <= key)
    }

    /// Iterates over the keys that start with `prefix`.
    pub(super) fn below(&self, prefix: &[u8]) -> impl Iterator<Item = (&[u8], V)> {
        self.seek(move |it| it < prefix).take_while(move |(key, _)| key.starts_with(prefix))
    }
}

/// Returns the common prefix of the keys of an entry node's pushes.
pub(super) fn entry_key(entry: Incarnation) -> Vec<u8> {
    [entry.node.0, entry.number.0].map(u64::to_be_bytes).concat()
}

/// Returns a key in the order of the pushes.
pub(super) fn push_key(push: PushId) -> Vec<u8> {
    [&entry_key(push.incarnation), &push.number.to_be_bytes()[..]].concat()
}

/// Reverses [`push_key`].
pub(super) fn push_in(key: &[u8]) -> Option<PushId> {
    let [node, incarnation, number] = <[[u8; 8]; 3]>::try_from(key.as_chunks().0).ok()?.map(u64::from_be_bytes);
    Some(PushId { incarnation: Incarnation::new(NodeId(node), incarnation), number })
}

/// Returns the key of a numbered row that belongs to a push.
pub(super) fn numbered_key(push: PushId, number: u16) -> Vec<u8> {
    [&push_key(push), &number.to_be_bytes()[..]].concat()
}

/// The version of the snapshot's format. A snapshot is a series of items, each preceded by its length. The first item
/// has this byte and the head. Each other item has the number of a table and one of its rows.
const SNAPSHOT_FORMAT: u8 = 1;
/// The number of tables.
pub(super) const TABLES: usize = 10;
/// This many leaves of a table are encoded at once.
const RUN_LEAVES: usize = 16;

/// Appends a snapshot without copying the rows: they are encoded when the snapshot is written.
pub(super) fn write_snapshot(head: &[u8], tables: &[Rows], out: &mut Pieces) {
    out.put(|out| put_item(out, |out| out.extend([&[SNAPSHOT_FORMAT], head].concat())));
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
        } else if *first > SNAPSHOT_FORMAT {
            return Err(format!(
                "the ring's catalog was written by a newer version (format {first}, this program reads up to {SNAPSHOT_FORMAT}): \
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
