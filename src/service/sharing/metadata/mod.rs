//! Removes from an image file what its owner does not see: position, camera data, comments, embedded previews, further
//! pages, and bytes behind the end. The compressed pixels are copied, so the picture loses nothing.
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

use image::ImageFormat;
use image::metadata::Orientation;

/// An image file without metadata.
#[derive(PartialEq, Eq, Debug)]
pub struct BareImage {
    pub bytes: Vec<u8>,
    /// Whether an EXIF orientation turns or mirrors the pixels. Always false for TIFF.
    pub is_turned: bool,
}

/// The reason why the parts of a file cannot be told apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FileFault {
    #[error("this is not a PNG, JPEG, WebP, GIF, BMP, TIFF, HEIC or AVIF image")]
    UnknownFormat,
    #[error("the file ends before its picture does: wait until it is copied completely, or copy it again")]
    EndsEarly,
    #[error("the structure of the file is damaged: open it in an image program, and save it again")]
    Malformed,
}

/// Returns the file without its metadata. A file that has none keeps its bytes, except for a TIFF file.
pub fn remove(file: &[u8]) -> Result<BareImage, FileFault> {
    remove_with(file, Exif { keeps_orientation: true, is_turned: false })
}

/// Also removes the EXIF orientation. Use this for pixels that a converter has turned upright.
pub fn remove_with_orientation(file: &[u8]) -> Result<BareImage, FileFault> {
    remove_with(file, Exif { keeps_orientation: false, is_turned: false })
}

fn remove_with(file: &[u8], mut exif: Exif) -> Result<BareImage, FileFault> {
    let bytes = match image::guess_format(file) {
        Ok(ImageFormat::Jpeg) => jpeg::copy(Reader(file), &mut exif),
        Ok(ImageFormat::Png) => png::copy(Reader(file), &mut exif),
        Ok(ImageFormat::WebP) => webp::copy(Reader(file), &mut exif),
        Ok(ImageFormat::Gif) => gif::copy(Reader(file)),
        Ok(ImageFormat::Bmp) => bmp::copy(file),
        Ok(ImageFormat::Tiff) => tiff::copy(file),
        _ => Err(FileFault::UnknownFormat),
    }?;
    Ok(BareImage { bytes, is_turned: exif.is_turned })
}

/// Reduces the EXIF blocks of one file to their orientation.
struct Exif {
    keeps_orientation: bool,
    is_turned: bool,
}

impl Exif {
    /// The mark of an EXIF block in JPEG. Some programs also write it in other formats.
    const MARK: &[u8] = b"Exif\0\0";

    /// Returns a block with only the orientation, or `None` if no block is needed.
    fn reduce(&mut self, block: &[u8]) -> Option<Vec<u8>> {
        let orientation = Orientation::from_exif_chunk(block.strip_prefix(Self::MARK).unwrap_or(block))?.to_exif();
        if orientation == 1 || self.is_turned || !self.keeps_orientation {
            return None;
        }
        self.is_turned = true;
        // A TIFF header, and one directory with one entry: tag 274, one 16-bit number.
        Some([&b"MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0"[..], &[orientation], &[0; 6]].concat())
    }
}

/// The unread rest of a file.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn at(file: &'a [u8], offset: usize) -> Result<Self, FileFault> {
        file.get(offset..).map(Reader).ok_or(FileFault::EndsEarly)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], FileFault> {
        self.0.split_off(..length).ok_or(FileFault::EndsEarly)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FileFault> {
        self.take(N)?.try_into().map_err(|_| FileFault::EndsEarly)
    }

    fn byte(&mut self) -> Result<u8, FileFault> {
        self.array().map(|[byte]| byte)
    }
}
