//! TIFF: a chain of directories, each with one image. Decoders read the first image.
//!
//! The decoder turns some rare but valid files into wrong pixels, without an error. [`is_rare`] recognises them by
//! their tags, so that they can be refused.

use super::reader::{FileFault, Reader};
use std::slice::ChunksExact;

/// Tags.
const SUBFILE_TYPE: usize = 254;
const COMPRESSION: usize = 259;
const PREDICTOR: usize = 317;
const SUBDIRECTORIES: usize = 330;
const EXTRA_SAMPLES: usize = 338;
/// Tags, each with the value that matters here.
const JPEG_COMPRESSION: (usize, usize) = (COMPRESSION, 7);
const LOWEST_BIT_FIRST: (usize, usize) = (266, 2);
const ASSOCIATED_ALPHA: (usize, usize) = (EXTRA_SAMPLES, 1);
/// The compressions that define no predictor: none, JPEG and PackBits.
const WITHOUT_PREDICTOR: [usize; 3] = [1, 7, 32773];
/// The tags with the offsets and the lengths of strips, and those of tiles.
const PIECES: [(usize, usize); 2] = [(273, 279), (324, 325)];
/// An entry of a directory has a tag, a type, a count, and four bytes for its value or the value's offset.
const ENTRY_BYTES: usize = 12;
/// Limits the walk along the chain, which may be a loop in a damaged file.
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

    #[cfg(feature = "sharing")]
    pub(crate) fn short(self, number: u16) -> [u8; 2] {
        if self.is_little { number.to_le_bytes() } else { number.to_be_bytes() }
    }

    #[cfg(feature = "sharing")]
    pub(crate) fn long(self, number: usize) -> [u8; 4] {
        if self.is_little { (number as u32).to_le_bytes() } else { (number as u32).to_be_bytes() }
    }
}

/// Fails if the first image is only a preview, or if the file [is rare](is_rare). Files of other formats pass.
pub(crate) fn check_first_image(file: &[u8]) -> Result<(), FileFault> {
    if first_image(file) == Some(FirstImage::Preview) {
        return Err(FileFault::OnlyPreview);
    }
    if is_rare(file) { Err(FileFault::RareTiff) } else { Ok(()) }
}

/// Returns whether this is a BigTIFF file, or a TIFF file of which the decoder would make wrong pixels.
pub(crate) fn is_rare(file: &[u8]) -> bool {
    let is_big = file.starts_with(b"II+\0") || file.starts_with(b"MM\0+");
    // Faxes reverse the bits of each byte. JPEG data has only one order, whatever the tag says.
    let has_reversed_bits = has(file, LOWEST_BIT_FIRST) && !has(file, JPEG_COMPRESSION);
    // Some programs leave this tag behind when they save with another compression. The decoder would apply it.
    let has_unused_predictor = numbers(file, PREDICTOR).any(|kind| kind > 1)
        && WITHOUT_PREDICTOR.contains(&numbers(file, COMPRESSION).next().unwrap_or(1));
    // The decoder mixes up the samples if a pixel has more than colours and alpha, such as a saved selection.
    let has_extra_channels = numbers(file, EXTRA_SAMPLES).enumerate().any(|(at, kind)| at > 0 || kind == 0);
    is_big || has_reversed_bits || has_unused_predictor || has_extra_channels
}

/// Returns whether a TIFF file contains all its strips or tiles.
pub(crate) fn has_all_pieces(file: &[u8]) -> bool {
    let pieces = PIECES.into_iter().flat_map(|(starts, lengths)| numbers(file, starts).zip(numbers(file, lengths)));
    pieces.map(|(start, length)| start.saturating_add(length)).max().is_some_and(|end| end <= file.len())
}

/// Returns whether this is a truncated TIFF file with JPEG compression. The decoder would invent the missing pixels.
pub(crate) fn is_cut_jpeg(file: &[u8]) -> bool {
    has(file, JPEG_COMPRESSION) && !has_all_pieces(file)
}

/// Divides the colours by their alpha, if the file has multiplied them. `pixels` has big-endian samples, with alpha last.
pub(crate) fn separate_alpha(file: &[u8], pixels: &mut [u8], pixel_bytes: usize, sample_bytes: usize) {
    if !has(file, ASSOCIATED_ALPHA) {
        return;
    }
    let read = |sample: &[u8]| -> u64 { sample.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)) };
    let opaque: u64 = (1 << (8 * sample_bytes)) - 1;
    for pixel in pixels.chunks_exact_mut(pixel_bytes) {
        let (colours, alpha): (&mut [u8], &mut [u8]) = pixel.split_at_mut(pixel_bytes - sample_bytes);
        let alpha: u64 = read(alpha);
        for sample in colours.chunks_exact_mut(sample_bytes).filter(|_| (1..opaque).contains(&alpha)) {
            let colour: u64 = ((read(sample) * opaque + alpha / 2) / alpha).min(opaque);
            sample.copy_from_slice(&colour.to_be_bytes()[8 - sample_bytes..]);
        }
    }
}

pub(super) fn first_image(file: &[u8]) -> Option<FirstImage> {
    let read = |at: usize| if at == 0 { None } else { read_directory(file, at).ok() };
    let first = read(first_directory(file)?)?;
    let mut others = std::iter::successors(read(first.next), |it| read(it.next)).take(DIRECTORIES_MAX);
    Some(match others.any(|it| !it.is_preview && !it.is_mask) {
        has_pages if first.is_preview && (has_pages || first.has_subdirectories) => FirstImage::Preview,
        true => FirstImage::Page,
        false => FirstImage::Picture,
    })
}

/// Returns the offset of the first directory, or `None` for a file of another format.
fn first_directory(file: &[u8]) -> Option<usize> {
    let offset = file.strip_prefix(b"II*\0").or_else(|| file.strip_prefix(b"MM\0*"))?.get(..4)?;
    Some(ByteOrder::of(file).read(offset))
}

fn read_directory(file: &[u8], at: usize) -> Result<Directory, FileFault> {
    let (order, mut rest, mut directory) = (ByteOrder::of(file), Reader::at(file, at)?, Directory::default());
    for entry in entries(&mut rest, order)? {
        match order.read(&entry[..2]) {
            SUBFILE_TYPE => {
                let flags = order.read(&entry[8..]);
                (directory.is_preview, directory.is_mask) = (flags & 1 != 0, flags & 4 != 0);
            }
            SUBDIRECTORIES => directory.has_subdirectories = true,
            _ => {}
        }
    }
    Ok(Directory { next: order.read(rest.take(4)?), ..directory })
}

fn entries<'a>(rest: &mut Reader<'a>, order: ByteOrder) -> Result<&'a [[u8; ENTRY_BYTES]], FileFault> {
    let count = order.read(rest.take(2)?);
    Ok(rest.take(count * ENTRY_BYTES)?.as_chunks().0)
}

fn has(file: &[u8], (tag, value): (usize, usize)) -> bool {
    numbers(file, tag).next() == Some(value)
}

/// Lists the unsigned numbers under a tag of the first image.
fn numbers(file: &[u8], tag: usize) -> impl Iterator<Item = usize> {
    let order = ByteOrder::of(file);
    let find = || -> Option<ChunksExact<'_, u8>> {
        let mut rest = Reader::at(file, first_directory(file)?).ok()?;
        let entry = entries(&mut rest, order).ok()?.iter().find(|entry| order.read(&entry[..2]) == tag)?;
        let width: usize = match order.read(&entry[2..4]) {
            3 => 2,
            4 => 4,
            16 => 8,
            _ => return None,
        };
        let (length, value) = (order.read(&entry[4..8]).checked_mul(width)?, &entry[8..]);
        // If the numbers do not fit into the entry, it holds their offset.
        Some(value.get(..length).or_else(|| file.get(order.read(value)..)?.get(..length))?.chunks_exact(width))
    };
    find().into_iter().flatten().map(move |number| order.read(number))
}
