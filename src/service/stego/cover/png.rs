//! PNG, by the `png` crate directly: limits, rows, colour chunks, presets.

use super::{ColourChunks, Cover, ImageLimits, Output};
use crate::base::lsb::Layout;
use crate::service::stego::Error;
use crate::service::stego::image_file::orientation;
use png::{BitDepth, ColorType, DecodingError, Transformations};
use std::borrow::Cow;
use std::io::Cursor;

/// Maximum size of a decompressed colour profile. Real profiles have up to 3 MB.
const PROFILE_BYTES_MAX: usize = 16 << 20;

/// A PNG whose rows are decoded on demand.
pub(in crate::service::stego) struct PngRows<'a> {
    reader: png::Reader<Cursor<&'a [u8]>>,
    pub(in crate::service::stego) width: u32,
    pub(in crate::service::stego) height: u32,
    pub(in crate::service::stego) layout: Layout,
    notes: Vec<&'static str>,
}

fn fault(error: DecodingError) -> Error {
    match error {
        DecodingError::LimitsExceeded => Error::TooManyBytes,
        DecodingError::IoError(_) => Error::BadImage("the PNG ends early".into()),
        other => Error::BadImage(other.to_string()),
    }
}

/// Returns a decoder that has read nothing yet.
fn decoder<'a>(bytes: &'a [u8], limits: &ImageLimits) -> Result<png::Decoder<Cursor<&'a [u8]>>, Error> {
    // The decoder allocates rows as wide as the header says, so the numbers are checked before it starts.
    if let Some(size) = bytes.get(16..24).filter(|_| bytes.get(12..16) == Some(b"IHDR")) {
        let number = |at: usize| size[at..at + 4].iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
        limits.check(number(0), number(4), 1)?;
    }
    let bytes_max = usize::try_from(limits.decoded_bytes_max).unwrap_or(usize::MAX);
    let mut decoder = png::Decoder::new_with_limits(Cursor::new(bytes), png::Limits { bytes: bytes_max });
    decoder.set_transformations(Transformations::EXPAND);
    decoder.set_ignore_text_chunk(true);
    // A colour profile is compressed, and the decoder would let it grow to the limit for pixels.
    decoder.set_ignore_iccp_chunk(true);
    Ok(decoder)
}

/// Reads the colour profile with a limit of its own. Adds a note if the profile is left out.
fn colour_profile(bytes: &[u8], limits: &ImageLimits, notes: &mut Vec<&'static str>) -> Option<Vec<u8>> {
    let mut chunks = bytes.get(8..)?;
    while chunks.get(4..8)? != b"iCCP" {
        chunks = chunks.get((u32::from_be_bytes(*chunks.first_chunk()?) as usize).checked_add(12)?..)?;
    }
    let bytes_max = PROFILE_BYTES_MAX.min(usize::try_from(limits.decoded_bytes_max).unwrap_or(usize::MAX));
    let mut decoder = png::Decoder::new_with_limits(Cursor::new(bytes), png::Limits { bytes: bytes_max });
    decoder.set_ignore_text_chunk(true);
    let profile = decoder.read_info().ok().and_then(|reader| reader.info().icc_profile.as_deref().map(Vec::from));
    if profile.is_none() {
        notes.push("its colour profile is damaged or too large, and was left out");
    }
    profile
}

/// Returns the layout of the pixels that the decoder will produce.
fn layout(reader: &png::Reader<Cursor<&[u8]>>) -> Layout {
    let (colour, depth) = reader.output_color_type();
    Layout {
        colours: if matches!(colour, ColorType::Grayscale | ColorType::GrayscaleAlpha) { 1 } else { 3 },
        alpha: matches!(colour, ColorType::GrayscaleAlpha | ColorType::Rgba),
        sample_bytes: if depth == BitDepth::Sixteen { 2 } else { 1 },
    }
}

/// Reads the size and the layout from the header, without decoding anything.
pub(super) fn header(bytes: &[u8], limits: &ImageLimits) -> Result<(u32, u32, Layout), Error> {
    let reader = decoder(bytes, limits)?.read_info().map_err(fault)?;
    Ok((reader.info().width, reader.info().height, layout(&reader)))
}

impl<'a> PngRows<'a> {
    pub(in crate::service::stego) fn open(
        bytes: &'a [u8],
        limits: &ImageLimits,
        first_frame: bool,
    ) -> Result<Self, Error> {
        let reader = decoder(bytes, limits)?.read_info().map_err(fault)?;
        let info = reader.info();
        let layout = layout(&reader);
        limits.check(info.width, info.height, layout.pixel_bytes())?;
        if info.animation_control.is_some_and(|control| control.num_frames > 1) && !first_frame {
            return Err(Error::Animated);
        }
        let mut notes = Vec::new();
        if info.color_type == ColorType::Indexed {
            notes.push("its palette was turned into colours");
        } else if (info.bit_depth as u8) < 8 {
            notes.push("its samples were widened to 8 bits");
        }
        if info.animation_control.is_some() {
            notes.push("only the first frame of its animation was taken");
        }
        let (width, height) = (info.width, info.height);
        Ok(PngRows { reader, width, height, layout, notes })
    }

    /// Returns whether rows can be read in order. An interlaced image must be decoded as a whole.
    pub(in crate::service::stego) fn is_in_order(&self) -> bool {
        !self.reader.info().interlaced
    }

    /// Returns the next row, or `None` after the last row.
    pub(in crate::service::stego) fn next_row(&mut self) -> Result<Option<Cow<'_, [u8]>>, Error> {
        let row = self.reader.next_row().map_err(fault)?;
        Ok(row.map(|row| Cow::Owned(row.data().to_vec())))
    }

    /// All pixels.
    pub(in crate::service::stego) fn all(&mut self) -> Result<Vec<u8>, Error> {
        let size = self.reader.output_buffer_size().ok_or(Error::TooManyBytes)?;
        let mut pixels = vec![0; size];
        let frame = self.reader.next_frame(&mut pixels).map_err(fault)?;
        let wanted = self.width as usize * self.height as usize * self.layout.pixel_bytes();
        if (frame.width, frame.height) != (self.width, self.height) || frame.buffer_size() != wanted {
            return Err(Error::Unusable("its first frame is not as large as the image".into()));
        }
        pixels.truncate(wanted);
        Ok(pixels)
    }
}

pub(super) fn read(bytes: &[u8], limits: &ImageLimits, first_frame: bool) -> Result<(Cover, u8), Error> {
    let mut rows = PngRows::open(bytes, limits, first_frame)?;
    let pixels = rows.all()?;
    Ok(describe(rows, pixels, bytes, limits))
}

/// Returns the image with these pixels, and its EXIF orientation.
pub(super) fn describe(mut rows: PngRows<'_>, pixels: Vec<u8>, bytes: &[u8], limits: &ImageLimits) -> (Cover, u8) {
    let mut notes = std::mem::take(&mut rows.notes);
    let info = rows.reader.info();
    let chromaticities = info.chrm_chunk.map(|chunk| {
        [chunk.white, chunk.red, chunk.green, chunk.blue].map(|(x, y)| [x.into_scaled(), y.into_scaled()])
    });
    let colour = ColourChunks {
        gamma: info.gama_chunk.map(png::ScaledFloat::into_scaled),
        chromaticities: chromaticities.map(|pairs| {
            let mut flat = [0; 8];
            flat.iter_mut().zip(pairs.as_flattened()).for_each(|(to, from)| *to = *from);
            flat
        }),
        srgb: info.srgb.map(|intent| intent as u8),
        icc: colour_profile(bytes, limits, &mut notes),
        code_points: info.coding_independent_code_points.map(|points| {
            let full = u8::from(points.is_video_full_range_image);
            [points.color_primaries, points.transfer_function, points.matrix_coefficients, full]
        }),
    };
    let colour = colour.fitting(rows.layout.colours, &mut notes);
    let cover = Cover { width: rows.width, height: rows.height, layout: rows.layout, pixels, colour, notes };
    (cover, orientation::of_file(bytes).unwrap_or(1))
}

pub(super) fn write(cover: &Cover, output: Output) -> Result<Vec<u8>, Error> {
    let refused = |error: png::EncodingError| Error::Unusable(error.to_string());
    let mut info = png::Info::with_size(cover.width, cover.height);
    info.bit_depth = if cover.layout.sample_bytes == 2 { BitDepth::Sixteen } else { BitDepth::Eight };
    info.color_type = match (cover.layout.colours, cover.layout.alpha) {
        (1, false) => ColorType::Grayscale,
        (1, true) => ColorType::GrayscaleAlpha,
        (_, false) => ColorType::Rgb,
        (_, true) => ColorType::Rgba,
    };
    let colour = &cover.colour;
    let srgb = [
        png::SrgbRenderingIntent::Perceptual,
        png::SrgbRenderingIntent::RelativeColorimetric,
        png::SrgbRenderingIntent::Saturation,
        png::SrgbRenderingIntent::AbsoluteColorimetric,
    ];
    // The encoder writes either the sRGB chunk or the ICC profile. Keep the profile, which image viewers prefer.
    info.srgb = colour.srgb.filter(|_| colour.icc.is_none()).and_then(|intent| srgb.get(usize::from(intent)).copied());
    info.icc_profile = colour.icc.as_deref().map(Cow::Borrowed);
    info.source_gamma = colour.gamma.map(png::ScaledFloat::from_scaled);
    info.source_chromaticities = colour.chromaticities.map(|c| {
        let pair = |at: usize| (png::ScaledFloat::from_scaled(c[at]), png::ScaledFloat::from_scaled(c[at + 1]));
        png::SourceChromaticities { white: pair(0), red: pair(2), green: pair(4), blue: pair(6) }
    });
    let mut file = Vec::with_capacity(cover.pixels.len() / 2);
    let mut encoder = png::Encoder::with_info(&mut file, info).map_err(refused)?;
    match output {
        Output::Store => encoder.set_compression(png::Compression::NoCompression),
        Output::Small => encoder.set_compression(png::Compression::Balanced),
        _ => {
            encoder.set_compression(png::Compression::Fast);
            // A quarter faster than Avg on photographs, and no larger.
            encoder.set_filter(png::Filter::Up);
        }
    }
    let mut writer = encoder.write_header().map_err(refused)?;
    if let Some(points) = colour.code_points {
        writer.write_chunk(png::chunk::ChunkType(*b"cICP"), &points).map_err(refused)?;
    }
    writer.write_image_data(&cover.pixels).map_err(refused)?;
    writer.finish().map_err(refused)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colour_profile_has_a_limit_of_its_own() {
        for (bytes, is_kept) in [(3 << 20, true), (PROFILE_BYTES_MAX + 1, false)] {
            let (mut cover, mut profile) = (Cover::rgb8(1, 1, vec![9, 8, 7]), vec![0; bytes]);
            profile[16..20].copy_from_slice(b"RGB ");
            cover.colour.icc = Some(profile);
            let read = Cover::read(&cover.write(Output::Fast).unwrap(), &ImageLimits::default(), false).unwrap();
            assert_eq!((read.colour == cover.colour, read.notes.is_empty()), (is_kept, is_kept));
            assert_eq!(read.pixels, cover.pixels);
        }
    }
}
