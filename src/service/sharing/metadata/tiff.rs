//! TIFF 6.0: directories of tagged values, which point to each other and to the pixels. The copy has one directory.

use super::{FileFault, Reader};
use crate::service::stego::image_file::tiff::ByteOrder;
use std::collections::BTreeMap;

/// Size, samples, compression, palette, resolution, tiles, JPEG tables, colour space, and orientation (274).
const KEPT: [u16; 38] = [
    256, 257, 258, 259, 262, 266, 274, 277, 278, 279, 280, 281, 282, 283, 284, 292, 293, 296, 301, 317, 318, 319, 320,
    322, 323, 325, 332, 334, 338, 339, 340, 341, 347, 529, 530, 531, 532, 34675,
];
/// Dots per unit in both directions, and that unit.
pub(super) const RESOLUTION: [u16; 3] = [282, 283, 296];
/// The tags with the positions and the lengths of the pixels: in strips, or in tiles.
const PIXELS: [(u16, u16); 2] = [(273, 279), (324, 325)];
/// Types of values.
const SHORT: u16 = 3;
const LONG: u16 = 4;

struct Entry {
    kind: u16,
    count: usize,
    values: Vec<u8>,
}

impl Entry {
    fn numbers(&self, order: ByteOrder) -> Result<impl Iterator<Item = usize>, FileFault> {
        let size = value_bytes(self.kind).filter(|_| matches!(self.kind, SHORT | LONG)).ok_or(FileFault::Malformed)?;
        Ok(self.values.chunks(size).map(move |bytes| order.read(bytes)))
    }
}

/// Returns the first image of the file with only the tags in `KEPT`, except the `unwanted` ones.
pub(super) fn copy(file: &[u8], unwanted: &[u16]) -> Result<Vec<u8>, FileFault> {
    let order = ByteOrder::of(file);
    let mut out = Reader(file).take(8)?.to_vec();
    let mut entries = read_directory(file, order.read(&out[4..]), order)?;
    entries.retain(|tag, _| !unwanted.contains(tag));
    // Parts may overlap. Without this limit, a small file could ask for a huge copy.
    let bytes_max = 2 * file.len();
    for (positions_tag, lengths_tag) in PIXELS {
        let Some(positions) = entries.remove(&positions_tag) else { continue };
        let (lengths, mut moved) = (entries.get(&lengths_tag).ok_or(FileFault::Malformed)?, Vec::new());
        for (at, length) in positions.numbers(order)?.zip(lengths.numbers(order)?) {
            moved.extend(order.long(out.len()));
            out.extend_from_slice(Reader::at(file, at)?.take(length)?);
            if out.len() > bytes_max {
                return Err(FileFault::Malformed);
            }
        }
        entries.insert(positions_tag, Entry { kind: LONG, count: moved.len() / 4, values: moved });
    }
    let mut directory = order.short(entries.len() as u16).to_vec();
    for (tag, Entry { kind, count, mut values }) in entries {
        if values.len() > 4 {
            let at = append_aligned(&mut out, &values);
            values = order.long(at).into();
        }
        values.resize(4, 0);
        directory.extend([&order.short(tag)[..], &order.short(kind), &order.long(count), &values].concat());
    }
    directory.extend([0; 4]); // no further directory
    let at = append_aligned(&mut out, &directory);
    out[4..8].copy_from_slice(&order.long(at));
    Ok(out)
}

fn read_directory(file: &[u8], at: usize, order: ByteOrder) -> Result<BTreeMap<u16, Entry>, FileFault> {
    let (mut directory, mut entries, mut copied) = (Reader::at(file, at)?, BTreeMap::new(), 0);
    for _ in 0..order.read(directory.take(2)?) {
        let entry = directory.take(12)?;
        let (tag, kind) = (order.read(&entry[..2]) as u16, order.read(&entry[2..4]) as u16);
        if !KEPT.contains(&tag) && PIXELS.iter().all(|(positions, _)| *positions != tag) {
            continue;
        }
        let count = order.read(&entry[4..8]);
        let length = value_bytes(kind).and_then(|size| size.checked_mul(count)).ok_or(FileFault::Malformed)?;
        let mut values = if length <= 4 { Reader(&entry[8..]) } else { Reader::at(file, order.read(&entry[8..]))? };
        entries.insert(tag, Entry { kind, count, values: values.take(length)?.to_vec() });
        copied += length;
        if copied > file.len() {
            return Err(FileFault::Malformed);
        }
    }
    Ok(entries)
}

fn value_bytes(kind: u16) -> Option<usize> {
    match kind {
        1 | 2 | 6 | 7 => Some(1),
        SHORT | 8 => Some(2),
        LONG | 9 | 11 => Some(4),
        5 | 10 | 12 => Some(8),
        _ => None,
    }
}

/// Appends bytes at an even position, and returns that position.
fn append_aligned(out: &mut Vec<u8>, bytes: &[u8]) -> usize {
    out.resize(out.len().next_multiple_of(2), 0);
    out.extend_from_slice(bytes);
    out.len() - bytes.len()
}
