//! How a file says that its pixels must be turned: a number from 1 (upright) to 8, in an EXIF or XMP block.
//!
//! This module reads it itself, because the decoders miss an orientation that is stored in 8 or 32 bits, and take the
//! last of two blocks instead of the first.

use super::exif::Directory;
use super::reader::Reader;
use super::{jpeg, png, webp};
use image::ImageFormat;

const TAG: usize = 274;
const XMP_NAMES: [&[u8]; 3] = [b"tiff:Orientation=\"", b"tiff:Orientation='", b"<tiff:Orientation>"];

/// Returns the first EXIF orientation in a JPEG, PNG or WebP file. In a PNG file, it must stand in front of the pixels.
pub(crate) fn of_file(file: &[u8]) -> Option<u8> {
    blocks(file, b"IDAT").into_iter().find_map(of_exif)
}

pub(crate) fn of_exif(block: &[u8]) -> Option<u8> {
    place_in_exif(block).map(|at| block[at])
}

/// Returns an EXIF or XMP block with the orientation 1.
pub(super) fn upright(block: &[u8]) -> Vec<u8> {
    let mut out = block.to_vec();
    place_in_exif(block).into_iter().for_each(|at| out[at] = 1);
    turns_in_xmp(block).for_each(|at| out[at] = b'1');
    out
}

/// Returns whether only XMP, or EXIF behind the pixels of a PNG file, turns the picture.
///
/// Browsers ignore both, and they are no proof: programs that turn the pixels may leave them behind.
pub(super) fn is_ignored(file: &[u8]) -> bool {
    let turns = |block: &[u8]| of_exif(block).is_some_and(|it| it != 1) || turns_in_xmp(block).next().is_some();
    of_file(file).is_none() && blocks(file, b"IEND").into_iter().any(turns)
}

/// Returns the parts of a file that can hold EXIF or XMP; of a PNG file, those in front of the chunk `last`.
fn blocks<'a>(file: &'a [u8], last: &[u8; 4]) -> Vec<&'a [u8]> {
    match image::guess_format(file) {
        Ok(ImageFormat::Jpeg) => jpeg::header(file).filter(|it| it.marker == 0xe1).map(|it| it.body).collect(),
        Ok(ImageFormat::Png) => {
            let chunks = png::chunks(Reader(&file[png::START_MARK.len()..])).take_while(|it| &it.name != last);
            chunks.filter(|it| matches!(&it.name, b"eXIf" | b"iTXt")).map(|it| it.body).collect()
        }
        Ok(ImageFormat::WebP) => {
            // Without the chunk `VP8X`, a file has no metadata.
            let chunks = webp::chunks(file).skip_while(|it| &it.0 != b"VP8X");
            chunks.filter(|it| matches!(&it.0, b"EXIF" | b"XMP ")).map(|it| it.1).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the position of the orientation's lowest byte. Its other bytes are zero.
fn place_in_exif(block: &[u8]) -> Option<usize> {
    let value = Directory::first(block)?.value(TAG).filter(|it| matches!(it.number, Some(1..=8)))?;
    Some(value.at + value.bytes.iter().position(|byte| *byte != 0)?)
}

/// Returns the positions of the digits that turn the picture.
fn turns_in_xmp(block: &[u8]) -> impl Iterator<Item = usize> {
    (0..block.len())
        .filter(|at| matches!(block[*at], b'2'..=b'8') && XMP_NAMES.iter().any(|name| block[..*at].ends_with(name)))
}
