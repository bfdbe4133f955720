//! Removes what an owner has erased from a picture: the colours below its fully transparent pixels.
//!
//! A file without such colours keeps its bytes. In the others, the pixels are encoded again, without loss.

mod png;
#[cfg(test)]
mod tests;
mod webp;

use crate::service::stego::image_file::FileFault;
use crate::service::stego::{Cover, Error, ImageLimits, Output};
use image::ImageFormat;

/// Returns the file with black below the fully transparent pixels of each frame, or `None` if they are black already.
///
/// PNG and WebP files keep their animation and their metadata. A BMP or TIFF file becomes a PNG file.
pub(super) fn clear(file: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    match image::guess_format(file) {
        Ok(ImageFormat::Png) => png::clear(file),
        Ok(ImageFormat::WebP) => webp::clear(file),
        Ok(ImageFormat::Bmp | ImageFormat::Tiff) => clear_still(file, Output::Small),
        // JPEG has no transparency, and each frame of a GIF file has only one transparent colour.
        _ => Ok(None),
    }
}

/// Like [`clear`], for a file with one frame. The result has only the pixels and the colour space.
fn clear_still(file: &[u8], output: Output) -> Result<Option<Vec<u8>>, Error> {
    let mut picture = Cover::read(file, &ImageLimits::PHOTOS, true)?;
    picture.clear_transparent_pixels().then(|| picture.write(output)).transpose()
}

fn damaged(fault: FileFault) -> Error {
    Error::BadImage(fault.to_string())
}
