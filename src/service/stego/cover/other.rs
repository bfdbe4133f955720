//! JPEG, WebP, BMP, GIF and TIFF, by the `image` crate.

use super::{ColourChunks, Cover, CoverFormat, ImageLimits};
use crate::base::lsb::Layout;
use crate::service::stego::Error;
use crate::service::stego::image_file::{FileFault, bmp, jpeg, orientation, profiles, tiff};
use image::codecs::gif::GifDecoder;
use image::codecs::tiff::TiffDecoder;
use image::codecs::webp::{WebPDecoder, WebPEncoder};
use image::error::ImageError;
use image::{AnimationDecoder, ColorType, ExtendedColorType, ImageDecoder, ImageEncoder, ImageFormat, ImageReader};
use std::io::Cursor;
use std::panic::{AssertUnwindSafe, catch_unwind};

fn fault(error: ImageError) -> Error {
    match error {
        ImageError::Limits(_) => Error::TooManyBytes,
        ImageError::Unsupported(why) => Error::Unusable(format!("{why}: save it as PNG")),
        ImageError::IoError(_) => Error::BadImage("the file ends early".into()),
        other => Error::BadImage(other.to_string()),
    }
}

/// Opens the decoder, which reads the header only, and returns it with the layout of its pixels.
fn open<'a>(
    bytes: &'a [u8],
    format: ImageFormat,
    limits: &ImageLimits,
) -> Result<(impl ImageDecoder + 'a, Layout), Error> {
    let mut reader = ImageReader::with_format(Cursor::new(bytes), format);
    let mut allowed = image::Limits::default();
    allowed.max_alloc = Some(limits.decoded_bytes_max);
    reader.limits(allowed);
    let decoder = reader.into_decoder().map_err(fault)?;
    let layout = match decoder.color_type() {
        ColorType::L8 => Layout { colours: 1, alpha: false, sample_bytes: 1 },
        ColorType::La8 => Layout { colours: 1, alpha: true, sample_bytes: 1 },
        ColorType::Rgb8 => Layout { colours: 3, alpha: false, sample_bytes: 1 },
        ColorType::Rgba8 => Layout { colours: 3, alpha: true, sample_bytes: 1 },
        ColorType::L16 => Layout { colours: 1, alpha: false, sample_bytes: 2 },
        ColorType::La16 => Layout { colours: 1, alpha: true, sample_bytes: 2 },
        ColorType::Rgb16 => Layout { colours: 3, alpha: false, sample_bytes: 2 },
        ColorType::Rgba16 => Layout { colours: 3, alpha: true, sample_bytes: 2 },
        other => return Err(Error::Unusable(format!("its samples are of the kind {other:?}"))),
    };
    Ok((decoder, layout))
}

/// Reads the size and the layout from the header, without decoding anything.
pub(super) fn header(bytes: &[u8], limits: &ImageLimits) -> Result<(u32, u32, Layout), Error> {
    let format = image::guess_format(bytes).map_err(|_| Error::NotAnImage)?;
    let (decoder, layout) = open(bytes, format, limits)?;
    let (width, height) = decoder.dimensions();
    Ok((width, height, layout))
}

pub(super) fn read(bytes: &[u8], limits: &ImageLimits, first_frame: bool) -> Result<(Cover, u8), Error> {
    let format = image::guess_format(bytes).map_err(|_| Error::NotAnImage)?;
    let bytes: &[u8] = &jpeg::with_tables(bytes);
    let (mut decoder, layout) = open(bytes, format, limits)?;
    let (width, height) = decoder.dimensions();
    limits.check(width, height, layout.pixel_bytes())?;
    if tiff::is_rare(bytes) {
        return Err(Error::Unusable(FileFault::RareTiff.to_string()));
    }
    if tiff::is_cut_jpeg(bytes) {
        return Err(Error::BadImage("the file ends early".into()));
    }
    let mut notes: Vec<&'static str> = Vec::new();
    if is_animated(bytes, format, limits)? {
        if !first_frame {
            return Err(Error::Animated);
        }
        notes.push("only the first frame of its animation was taken");
    }
    match CoverFormat::of(bytes)? {
        CoverFormat::Lossy(_) => notes.push("it was compressed with loss; the result is not"),
        _ if format == ImageFormat::Gif => notes.push("its palette was turned into colours"),
        _ => {}
    }
    // With a memory limit, the TIFF decoder skips a tag that takes more memory than the pixels, such as the colour
    // profile of a small image. So fall back to a decoder without that limit.
    let unlimited = || TiffDecoder::new(Cursor::new(bytes)).ok()?.icc_profile().ok()?;
    let icc = decoder.icc_profile().unwrap_or_default().or_else(|| (format == ImageFormat::Tiff).then(unlimited)?);
    let icc = icc.or_else(|| profiles::implied_by_exif(bytes)).or_else(|| bmp::profile(bytes));
    let orientation = match format {
        ImageFormat::Tiff => decoder.orientation().map_or(1, |orientation| orientation.to_exif()),
        _ => orientation::of_file(bytes).unwrap_or(1),
    };
    let size = usize::try_from(decoder.total_bytes()).map_err(|_| Error::TooManyBytes)?;
    let undecodable = || Error::Unusable("the decoder fails at this kind of file: save it as PNG or JPEG".into());
    let mut pixels: Vec<u8> = vec![0; size];
    // The TIFF decoder panics at a valid file that has its own tiles for each colour.
    match catch_unwind(AssertUnwindSafe(|| decoder.read_image(&mut pixels))).map_err(|_| undecodable())? {
        // It also takes some valid tiles for the end of the file.
        Err(ImageError::IoError(_)) if tiff::has_all_pieces(bytes) => return Err(undecodable()),
        read => read.map_err(fault)?,
    }
    if layout.sample_bytes == 2 && cfg!(target_endian = "little") {
        pixels.as_chunks_mut::<2>().0.iter_mut().for_each(|sample| sample.swap(0, 1));
    }
    if layout.alpha {
        tiff::separate_alpha(bytes, &mut pixels, layout.pixel_bytes(), layout.sample_bytes);
    }
    let colour = ColourChunks { icc, ..ColourChunks::default() }.fitting(layout.colours, &mut notes);
    Ok((Cover { width, height, layout, pixels, colour, notes }, orientation))
}

fn is_animated(bytes: &[u8], format: ImageFormat, limits: &ImageLimits) -> Result<bool, Error> {
    match format {
        ImageFormat::Gif => {
            let mut decoder = GifDecoder::new(Cursor::new(bytes)).map_err(fault)?;
            let mut allowed = image::Limits::default();
            allowed.max_alloc = Some(limits.decoded_bytes_max);
            decoder.set_limits(allowed).map_err(fault)?;
            // A second frame means animation, even if that frame is corrupt.
            Ok(decoder.into_frames().nth(1).is_some())
        }
        ImageFormat::WebP => Ok(WebPDecoder::new(Cursor::new(bytes)).map_err(fault)?.has_animation()),
        _ => Ok(false),
    }
}

pub(super) fn write_webp(cover: &Cover) -> Result<Vec<u8>, Error> {
    if cover.layout.sample_bytes != 1 {
        return Err(Error::Options("WebP has 8 bits per sample, but the cover has 16: write a PNG"));
    }
    let colour = match (cover.layout.colours, cover.layout.alpha) {
        (1, _) => return Err(Error::Options("WebP has no gray: the cover is turned into colours before embedding")),
        (_, false) => ExtendedColorType::Rgb8,
        (_, true) => ExtendedColorType::Rgba8,
    };
    let mut file = Vec::new();
    let mut encoder = WebPEncoder::new_lossless(&mut file);
    if let Some(profile) = &cover.colour.icc {
        encoder.set_icc_profile(profile.clone()).map_err(|error| Error::Unusable(error.to_string()))?;
    }
    encoder.encode(&cover.pixels, cover.width, cover.height, colour).map_err(fault)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tiff_with_tiles_for_each_colour_is_refused() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/metadata/a-tiff-in-tiled-planes");
        assert!(matches!(read(&std::fs::read(path).unwrap(), &ImageLimits::default(), false), Err(Error::Unusable(_))));
    }

    fn tiff_row(samples: &[u8], fill_order: u16, packing: [u16; 2], fourth: u16) -> Vec<u8> {
        read(&tiff_file(samples, fill_order, packing, fourth), &ImageLimits::default(), false).unwrap().0.pixels
    }

    /// Returns a file with one row of RGB pixels that have a fourth channel. `packing` is compression and predictor.
    fn tiff_file(samples: &[u8], fill_order: u16, packing: [u16; 2], fourth: u16) -> Vec<u8> {
        let mut deflated = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut deflated, samples).unwrap();
        let stored = &match packing[0] {
            8 => deflated.finish().unwrap(),
            32773 => [&[samples.len() as u8 - 1], samples].concat(),
            _ => samples.to_vec(),
        };
        let (width, length) = (samples.len() as u16 / 4, stored.len() as u16);
        let tags = [256, 257, 258, 259, 262, 266, 273, 277, 279, 317, 338];
        let values = [width, 1, 8, packing[0], 2, fill_order, 8, 4, length, packing[1], fourth];
        let entries = tags.into_iter().zip(values).flat_map(|(tag, value)| [tag, 3, 1, 0, value, 0]);
        let directory = Vec::from_iter([11].into_iter().chain(entries).chain([0, 0]).flat_map(u16::to_le_bytes));
        [b"II*\0", &u32::from(8 + length).to_le_bytes(), &stored[..], &directory].concat()
    }

    #[test]
    fn a_tiff_that_the_decoder_would_misread_is_refused() {
        let samples = [10, 20, 30, 99, 1, 2, 3, 50];
        // Reversed bits, a predictor with two compressions that have none, and a channel that is not alpha.
        for (fill_order, packing, fourth) in [(2, [1, 1], 2), (1, [1, 2], 2), (1, [32773, 2], 2), (1, [8, 2], 0)] {
            let refusal =
                Cover::read(&tiff_file(&samples, fill_order, packing, fourth), &ImageLimits::default(), false);
            assert!(matches!(refusal, Err(Error::Unusable(why)) if why.contains("save it as PNG")), "{packing:?}");
        }
        assert_eq!(tiff_row(&samples, 1, [32773, 1], 2), samples);
        assert_eq!(tiff_row(&samples, 1, [8, 2], 2), [10, 20, 30, 99, 11, 22, 33, 149]);
    }

    #[test]
    fn a_tiff_with_half_of_its_jpeg_data_is_refused() {
        let mut file = tiff_file(&[0; 8], 1, [7, 1], 2);
        // The directory follows the header and the samples. Its ninth entry has the length of the strip.
        file[8 + 8 + 2 + 8 * 12 + 9] = 9;
        let refusal = Cover::read(&file, &ImageLimits::default(), false);
        assert_eq!(refusal, Err(Error::BadImage("the file ends early".into())));
    }

    #[test]
    fn a_fourth_channel_that_a_bmp_does_not_name_gets_a_note() {
        let is_noted = |fourth: u8| {
            let mut file = [&b"BM"[..], &[0; 52], &[1, 2, 3, 0, 4, 5, 6, fourth]].concat();
            let numbers = [(10, 54), (14, 40), (18, 2), (22, 1), (26, 32 << 16 | 1_u32)];
            numbers.into_iter().for_each(|(at, number)| file[at..at + 4].copy_from_slice(&number.to_le_bytes()));
            Cover::read_whole(&file, &ImageLimits::default(), false).unwrap().notes.len() == 1
        };
        assert_eq!([0, 255].map(is_noted), [false, true]);
    }

    #[test]
    fn a_jpeg_keeps_its_colours_with_a_copied_segment_and_without_tables() {
        let mut file = Vec::new();
        let mut encoder = image::codecs::jpeg::JpegEncoder::new_with_quality(&mut file, 100);
        encoder.encode(&[200, 50, 130].repeat(64), 8, 8, ExtendedColorType::Rgb8).unwrap();
        let mut tableless = jpeg::START_MARK.to_vec();
        jpeg::walk(&file, |segment| {
            if segment.marker != 0xc4 {
                segment.write(&mut tableless);
            }
        })
        .unwrap();
        tableless.extend(jpeg::END_MARK);
        let with_adobe = [&file[..20], b"\xff\xee\0\x0eAdobe\0\x64\0\0\0\0\0", &file[20..]].concat();
        for file in [tableless, with_adobe] {
            let pixels = read(&file, &ImageLimits::default(), false).unwrap().0.pixels;
            assert!(pixels.iter().zip([200, 50, 130]).all(|(read, wanted)| read.abs_diff(wanted) < 4), "{pixels:?}");
        }
    }

    #[test]
    fn a_bmp_keeps_its_colour_profile() {
        let mut file = [&b"BM"[..], &[0; 140], &[7; 16], b"RGB "].concat();
        let numbers = [(10, 138), (14, 124), (18, 1), (22, 1), (26, 24 << 16 | 1), (126, 128), (130, 20_u32)];
        numbers.into_iter().for_each(|(at, number)| file[at..at + 4].copy_from_slice(&number.to_le_bytes()));
        file[70..74].copy_from_slice(b"DEBM");
        assert_eq!(read(&file, &ImageLimits::default(), false).unwrap().0.colour.icc.unwrap(), file[142..]);
    }

    #[test]
    fn a_jpeg_with_a_rare_order_of_blocks_keeps_its_colours() {
        for name in ["a-jpeg-subsampled-in-three-scans", "a-jpeg-with-coarse-brightness"] {
            let file = std::fs::read(format!("{}/tests/corpus/metadata/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
            let pixels = read(&file, &ImageLimits::default(), false).unwrap().0.pixels;
            let gradient = (0..48).flat_map(|y| (0..48).flat_map(move |x| [5 * x, 5 * y, 100]));
            assert_eq!(
                pixels.iter().zip(gradient).filter(|(read, wanted)| read.abs_diff(*wanted) < 16).count(),
                48 * 48 * 3
            );
        }
    }

    #[test]
    fn a_tiff_with_multiplied_colours_keeps_its_colours() {
        let pixel_of = |stored: [u8; 4], alpha| tiff_row(&stored, 1, [1, 1], alpha);
        let pixel = [255, 30, 0, 85];
        assert_eq!(pixel_of(pixel, 2), pixel);
        assert_eq!(pixel_of([85, 10, 0, 85], 1), pixel);
    }

    #[test]
    fn a_small_tiff_keeps_its_colour_profile_also_as_webp() {
        let (mut file, mut profile) = (Cursor::new(Vec::new()), vec![0; 3000]);
        profile[16..20].copy_from_slice(b"RGB ");
        let mut encoder = image::codecs::tiff::TiffEncoder::new(&mut file);
        encoder.set_icc_profile(profile.clone()).unwrap();
        encoder.write_image(&[9; 12], 2, 2, image::ExtendedColorType::Rgb8).unwrap();
        let (cover, _) = read(file.get_ref(), &ImageLimits::default(), false).unwrap();
        assert_eq!(cover.colour.icc, Some(profile));
        assert_eq!(read(&write_webp(&cover).unwrap(), &ImageLimits::default(), false).unwrap().0.colour, cover.colour);
    }
}
