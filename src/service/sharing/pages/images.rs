//! Converts pictures for the browser, in memory.

use crate::service::sharing::metadata;
use crate::service::stego::{Cover, Error, ImageLimits, Output};
use bytes::Bytes;
use image::ImageFormat;

/// Maximum length of a thumbnail's longer side, in pixels.
const THUMBNAIL_SIDE: u16 = 400;

/// Returns a content type, and a file that browsers can show. A TIFF file becomes a PNG file. So does a
/// PNG or WebP file with an orientation, which not all browsers apply.
pub(super) fn for_browser(picture: Bytes) -> Result<(&'static str, Bytes), Error> {
    use ImageFormat::{Bmp, Gif, Jpeg, Png, WebP};
    match image::guess_format(&picture) {
        Ok(format @ (Jpeg | Gif | Bmp)) => Ok((format.to_mime_type(), picture)),
        Ok(format @ (Png | WebP)) if !metadata::remove(&picture).is_ok_and(|bare| bare.is_turned) => {
            Ok((format.to_mime_type(), picture))
        }
        _ => Ok(("image/png", Cover::read(&picture, &ImageLimits::PHOTOS, true)?.write(Output::Fast)?.into())),
    }
}

/// Returns a small PNG file.
pub(super) fn thumbnail(picture: &[u8]) -> Result<Bytes, Error> {
    Ok(Cover::read_reduced(picture, &ImageLimits::PHOTOS, THUMBNAIL_SIDE)?.write(Output::Fast)?.into())
}
