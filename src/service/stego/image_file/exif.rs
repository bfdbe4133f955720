//! EXIF blocks: directories of tagged values, as in a TIFF file.

use super::jpeg::EXIF_MARK;
use super::tiff::ByteOrder;

/// An entry of a directory has a tag, a type, a count, and four bytes for its value.
const ENTRY_BYTES: usize = 12;

#[derive(Clone, Copy)]
pub(super) struct Directory<'a> {
    block: &'a [u8],
    /// The position from which the block's offsets count.
    origin: usize,
    order: ByteOrder,
    offset: usize,
}

/// The four bytes that hold a short value, and their position in the block.
pub(super) struct Value<'a> {
    pub(super) at: usize,
    pub(super) bytes: &'a [u8],
    /// The value, if it is one integer of any size.
    pub(super) number: Option<usize>,
}

impl<'a> Directory<'a> {
    /// Returns the first directory of a block, which may begin with [`EXIF_MARK`].
    pub(super) fn first(block: &'a [u8]) -> Option<Self> {
        let tiff = block.strip_prefix(EXIF_MARK).unwrap_or(block);
        let order = matches!(tiff.first_chunk()?, b"II*\0" | b"MM\0*").then(|| ByteOrder::of(tiff))?;
        Some(Directory { block, origin: block.len() - tiff.len(), order, offset: order.read(tiff.get(4..8)?) })
    }

    /// Returns the directory that the entry `tag` points to.
    pub(super) fn below(self, tag: usize) -> Option<Self> {
        Some(Directory { offset: self.order.read(self.value(tag)?.bytes), ..self })
    }

    pub(super) fn value(self, tag: usize) -> Option<Value<'a>> {
        let (order, start) = (self.order, self.origin.checked_add(self.offset)?);
        let (count, entries) = self.block.get(start..)?.split_at_checked(2)?;
        let mut entries = entries.as_chunks::<ENTRY_BYTES>().0.iter().take(order.read(count)).enumerate();
        let (index, entry) = entries.find(|(_, entry)| order.read(&entry[..2]) == tag)?;
        let bytes = &entry[8..];
        // Each size has an unsigned type and a signed one.
        let number = match (order.read(&entry[2..4]), order.read(&entry[4..8])) {
            (1 | 6, 1) => Some(order.read(&bytes[..1])),
            (3 | 8, 1) => Some(order.read(&bytes[..2])),
            (4 | 9, 1) => Some(order.read(bytes)),
            _ => None,
        };
        Some(Value { at: start + 2 + index * ENTRY_BYTES + 8, bytes, number })
    }
}
