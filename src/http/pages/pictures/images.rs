//! Converts pictures for the browser, in memory.

use crate::service::stego::{Cover, Error, ImageLimits, Output};
use bytes::Bytes;
use image::ImageFormat;

/// Maximum length of a thumbnail's longer side, in pixels.
const THUMBNAIL_SIDE: usize = 400;

/// Returns a content type, and a file that browsers can show. A TIFF file becomes a PNG file.
pub(super) fn for_browser(picture: Bytes) -> Result<(&'static str, Bytes), Error> {
    use ImageFormat::{Bmp, Gif, Jpeg, Png, WebP};
    match image::guess_format(&picture) {
        Ok(format @ (Png | Jpeg | WebP | Gif | Bmp)) => Ok((format.to_mime_type(), picture)),
        _ => Ok(("image/png", Cover::read(&picture, &ImageLimits::default(), true)?.write(Output::Fast)?.into())),
    }
}

/// Returns a small PNG file. Each pixel is the average of a square of the picture.
pub(super) fn thumbnail(picture: &[u8]) -> Result<Bytes, Error> {
    let picture = Cover::read(picture, &ImageLimits::default(), true)?.into_rgb8();
    let (width, height, channels) = (picture.width as usize, picture.height as usize, picture.layout.pixel_bytes());
    let side = width.max(height).div_ceil(THUMBNAIL_SIDE);
    let mut pixels = Vec::new();
    for band in picture.pixels.chunks(side * width * channels) {
        let mut sums = vec![(0_u64, 0_u64); width.div_ceil(side) * channels];
        for (at, pixel) in band.chunks(width * channels).flat_map(|row| row.chunks(channels).enumerate()) {
            for ((sum, count), sample) in sums[at / side * channels..].iter_mut().zip(pixel) {
                (*sum, *count) = (*sum + u64::from(*sample), *count + 1);
            }
        }
        pixels.extend(sums.iter().map(|(sum, count)| (sum / count) as u8));
    }
    let (width, height) = (width.div_ceil(side) as u32, height.div_ceil(side) as u32);
    Ok(Cover { width, height, pixels, ..picture }.write(Output::Fast)?.into())
}
