//! Valid JPEG and TIFF files of which the general decoder makes wrong pixels, without an error.

use super::ImageLimits;
use crate::base::lsb::Layout;
use crate::service::stego::Error;
use crate::service::stego::image_file::jpeg::{self, Samples};
use crate::service::stego::image_file::{tiff_samples, with_end_mark};
use std::borrow::Cow;
use std::io::Cursor;
use tiff::decoder::{Decoder, Limits};

/// Decodes `count` pixels in the machine's byte order. Returns `None` if the general decoder should read the file.
pub(super) fn pixels(
    file: &[u8],
    layout: Layout,
    count: usize,
    limits: &ImageLimits,
) -> Result<Option<Vec<u8>>, Error> {
    let unusable = || Error::Unusable("the decoder fails at its channels: save it as PNG".into());
    let is_rare_jpeg: bool = jpeg::has_rare_order(file) || jpeg::samples(file) == Samples::Disputed;
    let (mut samples, is_cmyk): (Vec<u8>, bool) = if is_rare_jpeg {
        of_jpeg(file)?
    } else if let Some(plain) = tiff_samples::with_plain_channels(file) {
        (of_tiff(&plain, limits)?, tiff_samples::is_cmyk(file))
    } else if tiff_samples::is_cut_jpeg(file) {
        return Err(damaged("the file ends early"));
    } else if tiff_samples::is_misread(file) {
        return Err(unusable());
    } else {
        return Ok(None);
    };
    let (stored, wanted): (usize, usize) = (samples.len() / count.max(1), layout.pixel_bytes());
    if stored < wanted + usize::from(is_cmyk) || is_cmyk && wanted != 3 {
        return Err(unusable());
    }
    for at in 0..count {
        if let Some([inks @ .., black]) = samples[at * stored..].first_chunk_mut::<4>().filter(|_| is_cmyk) {
            *inks = inks.map(|ink| (u16::from(!ink) * u16::from(!*black) / 255) as u8);
        }
        samples.copy_within(at * stored..at * stored + wanted, at * wanted);
    }
    samples.truncate(count * wanted);
    Ok(Some(samples))
}

fn damaged(error: impl ToString) -> Error {
    Error::BadImage(error.to_string())
}

/// Opens the second decoder of JPEG files.
pub(super) fn open_jpeg(file: &[u8]) -> jpeg_decoder::Decoder<&[u8]> {
    let mut decoder: jpeg_decoder::Decoder<&[u8]> = jpeg_decoder::Decoder::new(file);
    // By itself, it would trust the numbers of the colours more than Adobe's segment.
    if jpeg::samples(file) == Samples::Rgb {
        decoder.set_color_transform(jpeg_decoder::ColorTransform::RGB);
    }
    decoder
}

/// Returns the samples, and whether they are inks.
fn of_jpeg(file: &[u8]) -> Result<(Vec<u8>, bool), Error> {
    let marked: Cow<'_, [u8]> = with_end_mark(file).unwrap_or(file.into());
    let mut decoder: jpeg_decoder::Decoder<&[u8]> = open_jpeg(&marked);
    let samples: Vec<u8> = decoder.decode().map_err(damaged)?;
    Ok((samples, decoder.info().is_some_and(|info| info.pixel_format == jpeg_decoder::PixelFormat::CMYK32)))
}

fn of_tiff(file: &[u8], limits: &ImageLimits) -> Result<Vec<u8>, Error> {
    let mut allowed: Limits = Limits::default();
    allowed.intermediate_buffer_size = usize::try_from(limits.decoded_bytes_max).unwrap_or(usize::MAX);
    let mut decoder: Decoder<Cursor<&[u8]>> = Decoder::new(Cursor::new(file)).map_err(damaged)?.with_limits(allowed);
    let length: usize = decoder.image_buffer_layout().map_err(damaged)?.len;
    if length as u64 > limits.decoded_bytes_max {
        return Err(Error::TooManyBytes);
    }
    let mut samples: Vec<u8> = vec![0; length];
    decoder.read_image_bytes(&mut samples).map_err(damaged)?;
    Ok(samples)
}
