//! Removes from an image file what its owner does not see: position, camera data, comments, embedded previews, further
//! pages, and bytes behind the last pixel. The compressed pixels are copied, so the picture loses nothing.
//!
//! Each format has a list of the parts that stay: pixels, colour space, animation and orientation. So a kind of metadata
//! that is invented later is removed, too.

mod bmp;
#[cfg(any(test, feature = "lab"))]
pub mod fuzzing;
mod gif;
mod jpeg;
mod png;
#[cfg(test)]
mod tests;
mod tiff;
mod webp;

use crate::service::stego::image_file::{FileFault, Reader, orientation};
use image::ImageFormat;

/// An image file without metadata.
#[derive(PartialEq, Eq, Debug)]
pub struct BareImage {
    pub bytes: Vec<u8>,
    /// Whether an EXIF orientation turns or mirrors the pixels. Always false for TIFF.
    pub is_turned: bool,
}

/// Returns the file without its metadata. A file that has none keeps its bytes, except for a TIFF file. A
/// missing end mark is added, and so is a colour profile that only the metadata implies.
pub fn remove(file: &[u8]) -> Result<BareImage, FileFault> {
    let mut exif = Exif { first: None };
    let bytes = match image::guess_format(file) {
        Ok(ImageFormat::Jpeg) => jpeg::copy(file, &mut exif),
        Ok(ImageFormat::Png) => png::copy(file, &mut exif),
        Ok(ImageFormat::WebP) => webp::copy(Reader(file), &mut exif),
        Ok(ImageFormat::Gif) => gif::copy(file),
        Ok(ImageFormat::Bmp) => bmp::copy(file),
        Ok(ImageFormat::Tiff) => tiff::copy(file, &[]),
        _ => Err(FileFault::UnknownFormat),
    }?;
    Ok(BareImage { bytes, is_turned: exif.is_turned() })
}

/// Returns whether [`remove`] would leave the file as it is.
pub fn is_bare(file: &[u8]) -> bool {
    remove(file).is_ok_and(|bare| bare.bytes == file)
}

/// Returns whether two [bare](is_bare) files differ at most in their resolution for printing, in the header that metadata
/// needs, or in how they store their orientation and colour profile. Editors change these with the metadata.
pub fn are_alike(one: &[u8], other: &[u8]) -> bool {
    let bare = |file: &[u8]| match image::guess_format(file) {
        Ok(ImageFormat::Jpeg) => jpeg::without_resolution(file).ok(),
        Ok(ImageFormat::Png) => png::without_resolution(file).ok(),
        Ok(ImageFormat::WebP) => webp::without_flags(Reader(file)).ok(),
        // Skip the first six bytes, which hold the version: an editor that adds a comment must change it to GIF89a.
        Ok(ImageFormat::Gif) => file.get(6..).map(<[u8]>::to_vec),
        Ok(ImageFormat::Tiff) => tiff::copy(file, &tiff::RESOLUTION).ok(),
        _ => None,
    };
    one == other || bare(one).is_some_and(|one| Some(one) == bare(other))
}

/// Reduces the EXIF blocks of one file to their orientation.
struct Exif {
    /// The first orientation of the file.
    first: Option<u8>,
}

impl Exif {
    fn is_turned(&self) -> bool {
        self.first.is_some_and(|orientation| orientation != 1)
    }

    /// Returns a block with only the orientation, or `None` if no block is needed.
    fn reduce(&mut self, block: &[u8]) -> Option<Vec<u8>> {
        let orientation = orientation::of_exif(block).filter(|_| self.first.is_none())?;
        self.first = Some(orientation);
        if !self.is_turned() {
            return None;
        }
        // A TIFF header, and one directory with one entry: tag 274, one 16-bit number.
        Some([&b"MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0"[..], &[orientation], &[0; 6]].concat())
    }
}
