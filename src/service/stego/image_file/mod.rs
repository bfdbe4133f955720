//! The structure of image files: their parts, which of several images is the picture, and where its pixels end.
//!
//! An end mark proves nothing. Some phones leave it out, and recovery programs append it to half a file. So the pixels
//! decide whether a file is complete.
//!
//! | file | content |
//! |---|---|
//! | `reader` | reads within the bounds of a file; the faults of a file |
//! | `jpeg` `png` `gif` `webp` | the parts of a file up to its last pixel |
//! | `jpeg_scans` | counts the blocks in the compressed data of a JPEG file |
//! | `bmp` | what its decoder misses |
//! | `heif` `tiff` | files with several images |
//! | `exif` `orientation` `profiles` | how the pixels must be turned, and what their colours mean |
//! | `converted` | makes the metadata of a converter's result fit its pixels |

pub(crate) mod bmp;
pub(crate) mod converted;
mod exif;
pub(crate) mod gif;
pub(crate) mod heif;
pub(crate) mod jpeg;
mod jpeg_scans;
pub(crate) mod orientation;
pub(crate) mod png;
pub(crate) mod profiles;
mod reader;
#[cfg(test)]
mod tests;
pub(crate) mod tiff;
pub(crate) mod webp;

pub(crate) use reader::{FileFault, Reader};

use image::ImageFormat;
use std::borrow::Cow;

/// Returns the file with an end mark behind its last pixel. All its other bytes stay.
///
/// Fails if a JPEG file lacks pixels, or a PNG or GIF file without an end mark. In all other cases, the decoder notices.
pub(crate) fn with_end_mark(file: &[u8]) -> Result<Cow<'_, [u8]>, FileFault> {
    let missing = match image::guess_format(file) {
        Ok(ImageFormat::Jpeg) => jpeg::walk(file, |_| {})?,
        Ok(ImageFormat::Png) => png::walk(file, |_| {})?,
        Ok(ImageFormat::Gif) => gif::walk(file, |_| {})?,
        _ => None,
    };
    Ok(missing.map_or(file.into(), |end| [&file[..end.at], end.mark, &file[end.at..]].concat().into()))
}

/// Returns whether a HEIC, AVIF or WebP file ends in many zeros, as an unfinished copy does whose length was set first.
/// The decoders of these formats turn any bytes into pixels, so they do not notice.
fn may_lack_its_end(file: &[u8]) -> bool {
    let is_webp = image::guess_format(file).is_ok_and(|format| format == ImageFormat::WebP);
    file.ends_with(&[0; 256]) && (is_webp || heif::Heif::read(file).is_some())
}

/// Returns a note for the user if the picture is not all that the file shows in other programs.
pub(crate) fn note_on_file(file: &[u8]) -> Option<&'static str> {
    let unfinished = "it ends in a long run of zeros, as an unfinished copy does, so look at the picture";
    let unturned = "it has an orientation in a place where browsers ignore it, so it was not turned";
    further_images(file)
        .or(may_lack_its_end(file).then_some(unfinished))
        .or_else(|| orientation::is_ignored(file).then_some(unturned))
        .or_else(|| disputed_samples(file))
}

fn disputed_samples(file: &[u8]) -> Option<&'static str> {
    let has_alpha_in_colours: bool = heif::Heif::read(file).is_some_and(|heif| heif.is_premultiplied());
    let doubts: [(bool, &'static str); 2] = [
        (
            has_alpha_in_colours,
            "its colours are multiplied by their alpha, so partly transparent places may be too dark",
        ),
        (bmp::has_unnamed_alpha(file), "its fourth channel was left out, which some programs show as transparency"),
    ];
    doubts.into_iter().find_map(|(applies, note)| applies.then_some(note))
}

fn further_images(file: &[u8]) -> Option<&'static str> {
    if let Some(heif) = heif::Heif::read(file) {
        return match heif.is_animated() {
            true => Some("only the still image of its animation was taken"),
            false => heif.has_further_images().then_some("it has several images, and only the primary one was taken"),
        };
    }
    let mut frames = 0;
    let count = |part: &[u8]| frames += usize::from(part[0] == gif::FRAME);
    if file.starts_with(b"GIF8") && matches!(gif::walk(file, count), Ok(Some(_))) && frames > 1 {
        return Some("its animation has no end mark, so later frames may be missing");
    }
    (tiff::first_image(file) == Some(tiff::FirstImage::Page))
        .then_some("it has several pages, and the picture is the first one")
}
