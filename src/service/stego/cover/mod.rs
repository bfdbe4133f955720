//! Decodes images within limits, keeps their native samples, and encodes them losslessly.

mod colour;
mod orient;
mod other;
mod png;
#[cfg(feature = "sharing")]
mod reduced;

pub(super) use self::png::PngRows;
pub use colour::ColourChunks;

use super::Error;
use super::image_file::{self, FileFault};
use crate::base::lsb::Layout;
use std::borrow::Cow;

/// Size limits for images. The header is checked before memory for the pixels is allocated.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct ImageLimits {
    /// Maximum width times height.
    pub pixels_max: u64,
    /// Maximum bytes for all samples and the decoder's own buffers.
    pub decoded_bytes_max: u64,
    /// Maximum size of a decompressed payload, in bytes.
    pub payload_bytes_max: u64,
}

impl Default for ImageLimits {
    /// 100 megapixels, 512 MiB, 256 MiB.
    fn default() -> Self {
        ImageLimits { pixels_max: 100_000_000, decoded_bytes_max: 512 << 20, payload_bytes_max: 256 << 20 }
    }
}

impl ImageLimits {
    pub(super) fn check(&self, width: u32, height: u32, pixel_bytes: usize) -> Result<(), Error> {
        if width == 0 || height == 0 {
            return Err(Error::NoPixels);
        }
        let pixels = u64::from(width) * u64::from(height);
        if pixels > self.pixels_max {
            return Err(Error::TooManyPixels { width, height });
        }
        if pixels.saturating_mul(pixel_bytes as u64) > self.decoded_bytes_max {
            return Err(Error::TooManyBytes);
        }
        Ok(())
    }
}

/// The output encoding of an image. All encodings are lossless.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub enum Output {
    /// PNG with fast, light compression.
    #[default]
    Fast,
    /// PNG with stronger compression, for long-term storage.
    Small,
    /// Uncompressed PNG, for transfers within one machine.
    Store,
    /// Lossless WebP; supports only 8 bits per sample.
    Webp,
}

/// A decoded image.
#[derive(Clone, PartialEq, Debug)]
pub struct Cover {
    /// In pixels.
    pub width: u32,
    /// In pixels.
    pub height: u32,
    /// The layout of one pixel in `pixels`.
    pub layout: Layout,
    /// The samples, row by row without padding. 16-bit samples are big-endian.
    pub pixels: Vec<u8>,
    /// Colour space metadata.
    pub colour: ColourChunks,
    /// Notes for the user about conversions during decoding.
    pub notes: Vec<&'static str>,
}

/// The file format, detected from the first bytes.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum CoverFormat {
    Png,
    /// A format that destroys the least significant bits.
    Lossy(&'static str),
    Lossless(image::ImageFormat),
}

impl CoverFormat {
    pub(super) fn of(bytes: &[u8]) -> Result<CoverFormat, Error> {
        use image::ImageFormat;
        if bytes.starts_with(b"\x89PNG\r\n\x1a\n") {
            return Ok(CoverFormat::Png);
        }
        match image::guess_format(bytes) {
            Ok(ImageFormat::Jpeg) => Ok(CoverFormat::Lossy("JPEG")),
            Ok(ImageFormat::WebP) if is_lossy_webp(bytes) => Ok(CoverFormat::Lossy("lossy WebP")),
            Ok(format @ (ImageFormat::WebP | ImageFormat::Bmp | ImageFormat::Gif | ImageFormat::Tiff)) => {
                Ok(CoverFormat::Lossless(format))
            }
            _ if image_file::tiff::is_rare(bytes) => Err(Error::Unusable(FileFault::RareTiff.to_string())),
            _ => Err(Error::NotAnImage),
        }
    }
}

/// Adds the end mark to a complete PNG or GIF file, because their decoders fail without it.
pub(super) fn for_decoder<'a>(bytes: &'a [u8], limits: &ImageLimits) -> Cow<'a, [u8]> {
    let may_lack_mark = match CoverFormat::of(bytes) {
        Ok(CoverFormat::Png) => !bytes.ends_with(image_file::png::END_MARK),
        format => format == Ok(CoverFormat::Lossless(image::ImageFormat::Gif)),
    };
    let marked =
        (may_lack_mark && Cover::decoded_bytes(bytes, limits).is_ok()).then(|| image_file::with_end_mark(bytes));
    marked.and_then(Result::ok).unwrap_or(bytes.into())
}

/// Returns whether the format of a file destroys each payload.
#[cfg(feature = "cli")]
pub(crate) fn is_lossy(bytes: &[u8]) -> bool {
    matches!(CoverFormat::of(bytes), Ok(CoverFormat::Lossy(_)))
}

/// Walks the chunks of a RIFF file to the first that holds an image.
fn is_lossy_webp(bytes: &[u8]) -> bool {
    let mut rest = bytes.get(12..).unwrap_or_default();
    while let Some(([a, b, c, d, length @ ..], body)) = rest.split_first_chunk::<8>() {
        match &[*a, *b, *c, *d] {
            b"VP8 " => return true,
            b"VP8L" => return false,
            _ => {}
        }
        let length = u32::from_le_bytes(*length) as usize;
        rest = body.get(length.saturating_add(length & 1)..).unwrap_or_default();
    }
    false
}

impl Cover {
    /// A plain image of 8-bit red, green, blue.
    ///
    /// # Panics
    /// If `pixels` does not have exactly three bytes per pixel.
    pub fn rgb8(width: u32, height: u32, pixels: Vec<u8>) -> Self {
        let layout = Layout { colours: 3, alpha: false, sample_bytes: 1 };
        assert_eq!(pixels.len() as u64, u64::from(width) * u64::from(height) * 3, "three bytes a pixel");
        Cover { width, height, layout, pixels, colour: ColourChunks::default(), notes: Vec::new() }
    }

    /// Reads a PNG, JPEG, WebP, BMP, GIF or TIFF image as a cover. Applies the EXIF orientation, keeps native
    /// samples, and expands palettes and bit depths below 8.
    ///
    /// # Errors
    /// [`Error::NotAnImage`], [`Error::BadImage`], [`Error::Unusable`], an exceeded limit,
    /// and [`Error::Animated`] unless `first_frame` is set.
    pub fn read(bytes: &[u8], limits: &ImageLimits, first_frame: bool) -> Result<Cover, Error> {
        let (mut cover, orientation) = Cover::read_as_stored(bytes, limits, first_frame)?;
        if orient::apply(&mut cover, orientation) {
            cover.notes.push("it was turned upright according to its EXIF orientation");
        }
        Ok(cover)
    }

    /// Like [`Cover::read`], but refuses a preview, and a JPEG file whose missing pixels the decoder would invent.
    pub(super) fn read_whole(bytes: &[u8], limits: &ImageLimits, first_frame: bool) -> Result<Cover, Error> {
        image_file::tiff::check_first_image(bytes).map_err(|fault| Error::Unusable(fault.to_string()))?;
        Cover::decoded_bytes(bytes, limits)?;
        let marked = match image_file::with_end_mark(bytes) {
            Err(fault @ (FileFault::EndsEarly | FileFault::BadPixels))
                if bytes.starts_with(image_file::jpeg::START_MARK) =>
            {
                return Err(Error::BadImage(fault.to_string()));
            }
            marked => marked.unwrap_or(bytes.into()),
        };
        let mut cover = Cover::read(&marked, limits, first_frame)?;
        cover.notes.extend(image_file::note_on_file(&marked));
        Ok(cover)
    }

    /// Returns how many bytes the pixels take when the picture is decoded, 8-bit colours at least.
    /// Reads only the header.
    ///
    /// # Errors
    /// As [`Cover::read`].
    pub fn decoded_bytes(bytes: &[u8], limits: &ImageLimits) -> Result<u64, Error> {
        let (width, height, layout) = match CoverFormat::of(bytes)? {
            CoverFormat::Png => png::header(bytes, limits)?,
            CoverFormat::Lossy(_) | CoverFormat::Lossless(_) => other::header(bytes, limits)?,
        };
        limits.check(width, height, layout.pixel_bytes())?;
        // The raw format turns gray into red, green and blue.
        let pixel_bytes = layout.pixel_bytes().max(3 + usize::from(layout.alpha));
        Ok(u64::from(width) * u64::from(height) * pixel_bytes as u64)
    }

    /// Reads an image without rotating it, for extraction. Also returns the EXIF orientation.
    pub(super) fn read_as_stored(bytes: &[u8], limits: &ImageLimits, first_frame: bool) -> Result<(Cover, u8), Error> {
        let bytes = &*for_decoder(bytes, limits);
        match CoverFormat::of(bytes)? {
            CoverFormat::Png => png::read(bytes, limits, first_frame),
            CoverFormat::Lossy(_) | CoverFormat::Lossless(_) => other::read(bytes, limits, first_frame),
        }
    }

    /// Encodes the image as a file. Drops the original's text, time and camera data. A PNG keeps the colour metadata,
    /// and a WebP the colour profile.
    ///
    /// # Errors
    /// [`Error::Options`] for 16-bit or gray samples in WebP; [`Error::Unusable`] if the encoder rejects the image.
    pub fn write(&self, output: Output) -> Result<Vec<u8>, Error> {
        match output {
            Output::Webp => other::write_webp(self),
            _ => png::write(self, output),
        }
    }

    /// Converts to 8-bit RGB as existing programs do: repeats gray three times, rounds 16 bits to 8, and keeps alpha.
    pub(crate) fn into_rgb8(self) -> Cover {
        let Cover { width, height, layout, pixels, mut colour, mut notes } = self;
        if layout.colours == 3 && layout.sample_bytes == 1 {
            return Cover { width, height, layout, pixels, colour, notes };
        }
        if layout.sample_bytes == 2 {
            notes.push("16-bit samples were rounded to 8 bits, as the raw format requires");
        }
        if layout.colours == 1 {
            notes.push("gray became red, green and blue");
            // A gray profile is invalid for RGB.
            notes.extend(colour.icc.take().map(|_| "its gray profile was left out, so the tones may look different"));
        }
        let mut out = Vec::with_capacity(pixels.len() / layout.pixel_bytes() * (3 + usize::from(layout.alpha)));
        to_rgb8(layout, &pixels, &mut out);
        let layout = Layout { colours: 3, sample_bytes: 1, ..layout };
        Cover { width, height, layout, pixels: out, colour, notes }
    }
}

/// Appends whole pixels as 8-bit colours.
pub(super) fn to_rgb8(layout: Layout, pixels: &[u8], out: &mut Vec<u8>) {
    let eight = |sample: &[u8]| match sample {
        [high, low] => ((u32::from(*high) << 8 | u32::from(*low)) + 128).div_euclid(257) as u8,
        _ => sample[0],
    };
    for pixel in pixels.chunks_exact(layout.pixel_bytes()) {
        let mut samples = pixel.chunks_exact(layout.sample_bytes).map(eight);
        match layout.colours {
            1 => out.extend([samples.next().unwrap_or(0); 3]),
            _ => out.extend(samples.by_ref().take(3)),
        }
        out.extend(samples);
    }
}
