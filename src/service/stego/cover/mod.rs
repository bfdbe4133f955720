//! Decodes images within limits, keeps their native samples, and encodes them losslessly.

mod other;
mod png;
#[cfg(feature = "sharing")]
mod reduced;

use super::Error;
use super::image_file::{self, FileFault};
use crate::base::lsb::Layout;
use std::borrow::Cow;

pub(super) use self::png::PngRows;

const SRGB_GAMMA: u32 = 45_455;
const SRGB_CHROMATICITIES: [u32; 8] = [31_270, 32_900, 64_000, 33_000, 30_000, 60_000, 15_000, 6_000];
const SRGB_CODE_POINTS: [u8; 4] = [1, 13, 0, 1];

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
        if turn_upright(&mut cover, orientation) {
            cover.notes.push("it was turned upright according to its EXIF orientation");
        }
        Ok(cover)
    }

    /// Like [`Cover::read`], but also refuses a file whose first image is only a preview, and a truncated JPEG file.
    /// The decoder would accept the latter, and invent the missing pixels.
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

    /// Makes the fully transparent pixels black, and returns whether one has changed. The picture looks the same.
    ///
    /// An image editor erases by making pixels transparent, and usually keeps their colours. Whoever gets such a file
    /// could remove the transparency, and see what was erased.
    pub(crate) fn clear_transparent_pixels(&mut self) -> bool {
        if !self.layout.alpha {
            return false;
        }
        let (pixel_bytes, alpha_at) = (self.layout.pixel_bytes(), self.layout.colours * self.layout.sample_bytes);
        let mut has_changed = false;
        for pixel in self.pixels.chunks_exact_mut(pixel_bytes) {
            let (colours, alpha) = pixel.split_at_mut(alpha_at);
            if alpha.iter().all(|byte| *byte == 0) && colours.iter().any(|byte| *byte != 0) {
                colours.fill(0);
                has_changed = true;
            }
        }
        has_changed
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

/// The colour space metadata of an image. It is copied from the cover to the result but never applied, because a colour
/// transform would corrupt the payload.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ColourChunks {
    /// Gamma, times 100,000.
    pub gamma: Option<u32>,
    /// White, red, green, blue, x and y each, times 100,000.
    pub chromaticities: Option<[u32; 8]>,
    /// sRGB, with its rendering intent 0 to 3.
    pub srgb: Option<u8>,
    /// An ICC profile.
    pub icc: Option<Vec<u8>>,
    /// Coding-independent code points: primaries, transfer, matrix, full range.
    pub code_points: Option<[u8; 4]>,
}

impl ColourChunks {
    /// Returns whether a format that has only ICC profiles would show other colours.
    pub(super) fn needs_png(&self) -> bool {
        let differs = |number: u32, usual: u32| number.abs_diff(usual) > 1000;
        let has_own_numbers: bool = self.gamma.is_some_and(|gamma| differs(gamma, SRGB_GAMMA))
            || self.chromaticities.iter().flatten().zip(SRGB_CHROMATICITIES).any(|(it, usual)| differs(*it, usual));
        self.code_points.is_some_and(|points| points != SRGB_CODE_POINTS)
            || has_own_numbers && self.icc.is_none() && self.srgb.is_none()
    }

    /// Drops an ICC profile whose colour space differs from the image's, and adds a note.
    fn fitting(mut self, colours: usize, notes: &mut Vec<&'static str>) -> Self {
        let fits = match self.icc.as_ref().and_then(|icc| icc.get(16..20)) {
            Some(space) => space == if colours == 1 { b"GRAY" } else { b"RGB " },
            None => self.icc.is_none(),
        };
        if !fits {
            self.icc = None;
            notes.push("its colour profile is for another colour space and was left out");
        }
        self
    }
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

/// Returns the file as its decoder needs it. The decoders of PNG and GIF fail without the end mark, so it is added to a
/// file that has all its pixels.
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

/// Rotates or mirrors the image for an EXIF orientation from 1 to 8, because the result has no such tag. Returns
/// whether the image was transformed.
fn turn_upright(cover: &mut Cover, orientation: u8) -> bool {
    if !(2..=8).contains(&orientation) {
        return false;
    }
    let (width, height, size) = (cover.width as usize, cover.height as usize, cover.layout.pixel_bytes());
    let swapped = orientation >= 5;
    let (new_width, new_height) = if swapped { (height, width) } else { (width, height) };
    let mut turned = Vec::with_capacity(cover.pixels.len());
    for y in 0..new_height {
        for x in 0..new_width {
            let (from_x, from_y) = match orientation {
                2 => (width - 1 - x, y),
                3 => (width - 1 - x, height - 1 - y),
                4 => (x, height - 1 - y),
                5 => (y, x),
                6 => (y, height - 1 - x),
                7 => (width - 1 - y, height - 1 - x),
                _ => (width - 1 - y, x),
            };
            let at = (from_y * width + from_x) * size;
            turned.extend_from_slice(&cover.pixels[at..at + size]);
        }
    }
    cover.pixels = turned;
    if swapped {
        std::mem::swap(&mut cover.width, &mut cover.height);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The eight orientations of a 2 x 3 image, as the EXIF standard (4.6.4, tag 274) shows them.
    #[test]
    fn every_orientation_puts_the_first_row_and_column_where_they_belong() {
        let shown = ["abcdef", "badcfe", "fedcba", "efcdab", "acebdf", "ecafdb", "fdbeca", "bdface"];
        for (orientation, expected) in (1..).zip(shown) {
            let pixels = b"abcdef".iter().flat_map(|letter| [*letter; 3]).collect();
            let mut cover = Cover::rgb8(2, 3, pixels);
            assert_eq!(turn_upright(&mut cover, orientation), orientation != 1);
            let letters: Vec<u8> = cover.pixels.iter().step_by(3).copied().collect();
            assert_eq!(String::from_utf8_lossy(&letters), expected, "orientation {orientation}");
            assert_eq!((cover.width, cover.height), if orientation >= 5 { (3, 2) } else { (2, 3) });
        }
    }
}
