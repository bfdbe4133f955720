//! Image files for picture sharing, with the decoders and the limits of the steganography library.

use super::erased;
use crate::base::lsb::Bits;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::metadata;
use crate::service::sharing::peer::PictureCodec;
use crate::service::sharing::records::PICTURE_BYTES_MAX;
use crate::service::stego::converter::{Converter, ForeignFormat};
use crate::service::stego::image_file::{self, FileFault};
use crate::service::stego::{self, Cover, EmbedOptions, ExtractOptions, Format, ImageLimits, Output, Payload};
use bytes::Bytes;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

pub(super) struct ImageFiles;

impl PictureCodec for ImageFiles {
    fn check_header(&self, picture: &[u8]) -> Result<(), String> {
        // With a limit of no pixels, the decoder stops after the header and reports the size.
        let limits = ImageLimits::PHOTOS;
        match Cover::read(picture, &ImageLimits { pixels_max: 0, ..limits }, true) {
            Err(stego::Error::TooManyPixels { width, height })
                if u64::from(width) * u64::from(height) <= limits.pixels_max =>
            {
                Ok(())
            }
            other => other.map(drop).map_err(explain),
        }
    }

    fn check_pixels(&self, picture: &[u8]) -> Result<(), String> {
        Cover::read_reduced(picture, &ImageLimits::PHOTOS, 64).map(drop).map_err(explain)
    }

    fn hide(&self, cover: &[u8], hidden: Vec<u8>) -> Result<Vec<u8>, String> {
        let unusable = |error| format!("the cover cannot be used: {error}");
        let mut options = EmbedOptions { format: Format::Boxed, first_frame: true, ..EmbedOptions::default() };
        let (needed, per_bit) = (hidden.len() as u64, stego::capacity(cover, &options).map_err(unusable)?);
        // As few bits as possible, so that the cover changes as little as possible.
        options.bits = u8::try_from(needed.div_ceil(per_bit.max(1))).ok().and_then(Bits::new).ok_or_else(|| {
            let room = per_bit * u64::from(Bits::MAX.get());
            format!("the cover has room for {room} bytes, but the picture needs {needed}: use a larger cover")
        })?;
        // The boxed format needs no random numbers.
        Ok(stego::embed(cover, &Payload::Bytes(hidden), &options, None, &mut |_| {}).map_err(unusable)?.image)
    }

    fn reveal(&self, cover: &[u8]) -> Result<Vec<u8>, String> {
        let limits = ImageLimits { payload_bytes_max: 2 * PICTURE_BYTES_MAX, ..ImageLimits::default() };
        let found = stego::extract(cover, &ExtractOptions { format: Some(Format::Boxed), limits }, None);
        found.map(|found| found.payload.bytes().to_vec()).map_err(|error| error.to_string())
    }
}

fn explain(error: stego::Error) -> String {
    match error {
        stego::Error::TooManyPixels { width, height } => {
            format!("it has {width} x {height} pixels, and the limit is 200 megapixels: export a smaller version")
        }
        stego::Error::TooManyBytes => format!(
            "decoding it takes more than {} MiB: export a smaller version, or a JPEG file that is not progressive",
            ImageLimits::PHOTOS.decoded_bytes_max >> 20
        ),
        other => other.to_string(),
    }
}

/// Returns the file that the viewers get: complete, in a format that each peer reads, without erased parts, and perhaps
/// without metadata.
pub(super) fn for_viewers(file: Bytes, keeps_metadata: bool, converter: &Converter) -> Result<Bytes, SharingError> {
    let unusable = |fault: FileFault| SharingError::BadPicture(fault.to_string());
    image_file::tiff::check_first_image(&file).map_err(unusable)?;
    let file = match ForeignFormat::of(&file) {
        Some(format) => converter.convert(&file, format).map_err(SharingError::BadPicture)?.into(),
        None => file,
    };
    // Check the pixel limit first: the steps below search for the end of the pixel data, which takes time in proportion
    // to the number of pixels.
    if let Err(error @ stego::Error::TooManyPixels { .. }) = Cover::decoded_bytes(&file, &ImageLimits::PHOTOS) {
        return Err(SharingError::BadPicture(explain(error)));
    }
    let file: Bytes = match metadata::remove(&file) {
        // Some decoders need the end mark.
        Ok(_) if keeps_metadata => image_file::with_end_mark(&file).map_err(unusable)?.into_owned().into(),
        Err(FileFault::Malformed) if keeps_metadata => file,
        bare => bare.map_err(unusable)?.bytes.into(),
    };
    let cleared = erased::clear(&file).map_err(|error| SharingError::BadPicture(explain(error)))?;
    Ok(cleared.map_or(file, Bytes::from))
}

/// Returns a cover in a format that needs no converter.
pub(super) fn readable_cover(cover: Bytes, converter: &Converter) -> Result<Bytes, SharingError> {
    let Some(format) = ForeignFormat::of(&cover) else { return Ok(cover) };
    let unusable = |error| SharingError::Invalid(format!("the cover cannot be used: {error}"));
    converter.convert(&cover, format).map(Bytes::from).map_err(unusable)
}

/// Reads a file, unless it is too large for a picture, or is a pipe or a device.
pub fn read_picture_file(path: &Path) -> Result<Vec<u8>, SharingError> {
    let read = || {
        // Opening a pipe would block.
        let file = OpenOptions::new().read(true).custom_flags(rustix::fs::OFlags::NONBLOCK.bits() as i32).open(path)?;
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(io::Error::other(
                "this is a folder: name the files in it, or let the peer watch it with --folder",
            ));
        }
        if !metadata.is_file() || metadata.len() > PICTURE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "a picture is a regular file of at most {} MiB",
                PICTURE_BYTES_MAX >> 20
            )));
        }
        let mut bytes = Vec::with_capacity(metadata.len() as usize);
        file.take(PICTURE_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes)
    };
    read().map_err(|error| SharingError::Invalid(format!("cannot read {path:?}: {error}")))
}

/// Draws hills under a sun, and returns a PNG file. Each `number` gives another picture.
#[cfg(feature = "cloud")]
pub fn draw_landscape(width: u32, height: u32, number: u32) -> Result<Vec<u8>, stego::Error> {
    /// Colours of the sky, the horizon and the ground.
    const PALETTES: [[[u8; 3]; 3]; 3] = [
        [[70, 120, 190], [250, 215, 160], [170, 95, 45]],
        [[90, 160, 220], [220, 238, 235], [30, 90, 55]],
        [[35, 40, 90], [240, 150, 130], [25, 30, 60]],
    ];
    let ([sky, horizon, ground], phase) = (PALETTES[number as usize % 3], number as f32 * 1.7);
    let mix = |from: [u8; 3], to: [u8; 3], part: f32| -> [u8; 3] {
        std::array::from_fn(|at| (f32::from(from[at]) * (1.0 - part) + f32::from(to[at]) * part) as u8)
    };
    let colour = |x: f32, y: f32| {
        let is_in_hill = |hill: &f32| y > 0.4 + 0.14 * hill + 0.06 * (x * (7.0 - hill) + (phase + 2.0) * hill).sin();
        match [3.0, 2.0, 1.0].into_iter().find(is_in_hill) {
            Some(hill) => mix(horizon, ground, hill / 3.0),
            None if (x - 0.6 - 0.3 * phase.cos()).hypot(y - 0.3) < 0.08 => [255, 245, 215],
            None => mix(sky, horizon, y / 0.6),
        }
    };
    let scaled = |position: u32| position as f32 / height as f32;
    let pixels = (0..width * height).flat_map(|at| colour(scaled(at % width), scaled(at / width)));
    Cover::rgb8(width, height, pixels.collect()).write(Output::Fast)
}

#[cfg(all(test, feature = "cloud"))]
mod tests {
    use super::*;

    #[test]
    fn a_viewer_accepts_the_header_of_each_picture_that_an_owner_accepts_and_no_bomb() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus/images");
        let read = |name: &str| std::fs::read(corpus.join(name)).unwrap();
        for name in ["a-bmp", "a-gif", "a-jpeg", "a-lossless-webp", "a-palette", "a-png", "a-tiff", "an-animated-gif"] {
            assert_eq!(
                (ImageFiles.check_pixels(&read(name)), ImageFiles.check_header(&read(name))),
                (Ok(()), Ok(())),
                "{name}"
            );
        }
        for bad in [read("a-bomb"), read("no-pixels"), b"<svg/>".to_vec(), Vec::new()] {
            assert!(ImageFiles.check_pixels(&bad).is_err() && ImageFiles.check_header(&bad).is_err());
        }
    }

    #[test]
    fn a_cover_takes_up_to_four_bits_in_each_colour() {
        let (cover, mut rng) = (draw_landscape(100, 100, 0).unwrap(), fastrand::Rng::with_seed(1));
        for bytes in [1, 3700, 3800, 14_000] {
            let hidden: Vec<u8> = (0..bytes).map(|_| rng.u8(..)).collect();
            assert_eq!(ImageFiles.reveal(&ImageFiles.hide(&cover, hidden.clone()).unwrap()), Ok(hidden));
        }
        assert!(ImageFiles.hide(&cover, vec![0; 15_001]).unwrap_err().contains("use a larger cover"));
    }
}
