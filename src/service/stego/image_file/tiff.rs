//! TIFF and BigTIFF: a chain of directories, each with one image. Decoders read the first image.

use super::reader::{FileFault, Reader};
use std::ops::Range;
use std::slice::ChunksExact;

/// Tags.
const SUBFILE_TYPE: usize = 254;
const SUBDIRECTORIES: usize = 330;
/// A chain may run in a circle.
const DIRECTORIES_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FirstImage {
    /// Only previews and masks follow.
    Picture,
    /// Further pages follow.
    Page,
    /// A smaller version of another image in the file.
    Preview,
}

#[derive(Default)]
struct Directory {
    is_preview: bool,
    is_mask: bool,
    has_subdirectories: bool,
    /// The position of the next directory, or 0.
    next: usize,
}

#[derive(Clone, Copy)]
pub(crate) struct ByteOrder {
    is_little: bool,
}

impl ByteOrder {
    pub(crate) fn of(file: &[u8]) -> Self {
        ByteOrder { is_little: file.starts_with(b"II") }
    }

    pub(crate) fn read(self, bytes: &[u8]) -> usize {
        let add = |number: usize, byte: &u8| number << 8 | usize::from(*byte);
        if self.is_little { bytes.iter().rev().fold(0, add) } else { bytes.iter().fold(0, add) }
    }

    pub(crate) fn short(self, number: u16) -> [u8; 2] {
        if self.is_little { number.to_le_bytes() } else { number.to_be_bytes() }
    }

    pub(crate) fn long(self, number: usize) -> [u8; 4] {
        if self.is_little { (number as u32).to_le_bytes() } else { (number as u32).to_be_bytes() }
    }
}

/// Fails if a decoder would take a preview for the picture. Files of other formats pass.
pub(crate) fn check_first_image(file: &[u8]) -> Result<(), FileFault> {
    if first_image(file) == Some(FirstImage::Preview) { Err(FileFault::OnlyPreview) } else { Ok(()) }
}

/// Returns the size of an offset, or `None` for a file of another format.
fn word_bytes(file: &[u8]) -> Option<usize> {
    match file.first_chunk::<4>()? {
        b"II*\0" | b"MM\0*" => Some(4),
        b"II+\0" | b"MM\0+" => Some(8),
        _ => None,
    }
}

/// Returns where the first image has its entry with a tag.
pub(crate) fn entry(file: &[u8], tag: usize) -> Option<Range<usize>> {
    let (order, word): (ByteOrder, usize) = (ByteOrder::of(file), word_bytes(file)?);
    let mut rest: Reader<'_> = Reader::at(file, order.read(file.get(word..2 * word)?)).ok()?;
    let mut later: ChunksExact<'_, u8> = entries(&mut rest, order, word).ok()?;
    let length: usize = later.find(|entry| order.read(&entry[..2]) == tag)?.len();
    let end: usize = file.len() - rest.0.len() - later.len() * length;
    Some(end - length..end)
}

/// Lists the unsigned numbers under a tag of the first image.
pub(super) fn numbers(file: &[u8], tag: usize) -> impl Iterator<Item = usize> {
    let order: ByteOrder = ByteOrder::of(file);
    let find = || -> Option<ChunksExact<'_, u8>> {
        let (entry, word): (&[u8], usize) = (&file[entry(file, tag)?], word_bytes(file)?);
        let width: usize = match order.read(&entry[2..4]) {
            3 => 2,
            4 => 4,
            16 => 8,
            _ => return None,
        };
        let (count, value): (&[u8], &[u8]) = entry[4..].split_at(word);
        let length: usize = order.read(count).checked_mul(width)?;
        // Numbers that do not fit the entry stand at an offset.
        Some(value.get(..length).or_else(|| file.get(order.read(value)..)?.get(..length))?.chunks_exact(width))
    };
    find().into_iter().flatten().map(move |number| order.read(number))
}

fn entries<'a>(rest: &mut Reader<'a>, order: ByteOrder, word_bytes: usize) -> Result<ChunksExact<'a, u8>, FileFault> {
    let count: usize = order.read(rest.take(if word_bytes == 4 { 2 } else { 8 })?).min(u16::MAX.into());
    let entry_bytes: usize = 4 + 2 * word_bytes;
    Ok(rest.take(count * entry_bytes)?.chunks_exact(entry_bytes))
}

pub(super) fn first_image(file: &[u8]) -> Option<FirstImage> {
    let word_bytes: usize = word_bytes(file)?;
    let read = |at: usize| if at == 0 { None } else { read_directory(file, at, word_bytes).ok() };
    let first = read(ByteOrder::of(file).read(file.get(word_bytes..2 * word_bytes)?))?;
    let mut others = std::iter::successors(read(first.next), |it| read(it.next)).take(DIRECTORIES_MAX);
    Some(match others.any(|it| !it.is_preview && !it.is_mask) {
        has_pages if first.is_preview && (has_pages || first.has_subdirectories) => FirstImage::Preview,
        true => FirstImage::Page,
        false => FirstImage::Picture,
    })
}

fn read_directory(file: &[u8], at: usize, word_bytes: usize) -> Result<Directory, FileFault> {
    let (order, mut rest, mut directory) = (ByteOrder::of(file), Reader::at(file, at)?, Directory::default());
    for entry in entries(&mut rest, order, word_bytes)? {
        match order.read(&entry[..2]) {
            SUBFILE_TYPE => {
                let flags = order.read(&entry[4 + word_bytes..][..4]);
                (directory.is_preview, directory.is_mask) = (flags & 1 != 0, flags & 4 != 0);
            }
            SUBDIRECTORIES => directory.has_subdirectories = true,
            _ => {}
        }
    }
    Ok(Directory { next: order.read(rest.take(word_bytes)?), ..directory })
}
