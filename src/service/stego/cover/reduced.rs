//! Reads a small version of a picture. A large JPEG or PNG file never has all its pixels in memory.

use super::png::{self, PngRows};
use super::{ColourChunks, Cover, CoverFormat, ImageLimits, other, to_rgb8, turn_upright};
use crate::base::lsb::Layout;
use crate::service::stego::Error;
use crate::service::stego::image_file::{jpeg, orientation, profiles, with_end_mark};
use jpeg_decoder::{CodingProcess, PixelFormat};

/// A JPEG file with more pixels is decoded at a fraction of its size.
const WHOLE_JPEG_PIXELS_MAX: u64 = 16_000_000;
/// The decoder keeps up to this number of bytes for each pixel of a progressive JPEG file.
const PROGRESSIVE_PIXEL_BYTES: u64 = 6;

impl ImageLimits {
    /// The limits for a shared picture. The largest photos of phones have 16,384 x 12,288 pixels.
    pub(crate) const PHOTOS: ImageLimits =
        ImageLimits { pixels_max: 16_384 * 12_288, decoded_bytes_max: 640 << 20, payload_bytes_max: 0 };
}

impl Cover {
    /// Decodes a whole file, and returns it upright with 8-bit colours and at most `side_max` pixels on each side. Each
    /// pixel is the average of a square of the picture.
    pub(crate) fn read_reduced(bytes: &[u8], limits: &ImageLimits, side_max: u16) -> Result<Cover, Error> {
        let decoded = match CoverFormat::of(bytes)? {
            CoverFormat::Png => png_by_rows(bytes, limits, side_max)?,
            CoverFormat::Lossy("JPEG") => scaled_jpeg(bytes, limits, side_max)?,
            _ => None,
        };
        let (whole, orientation) = decoded.map_or_else(|| Cover::read_as_stored(bytes, limits, true), Ok)?;
        let mut squares = Squares::new(whole.width, whole.height, whole.layout, side_max);
        whole.pixels.chunks(whole.width as usize * whole.layout.pixel_bytes()).for_each(|row| squares.add(row));
        let mut small = squares.finish(whole);
        turn_upright(&mut small, orientation);
        Ok(small)
    }
}

/// Returns `None` for an interlaced file.
fn png_by_rows(bytes: &[u8], limits: &ImageLimits, side_max: u16) -> Result<Option<(Cover, u8)>, Error> {
    let mut rows = PngRows::open(bytes, limits, true)?;
    if !rows.is_in_order() {
        return Ok(None);
    }
    let mut squares = Squares::new(rows.width, rows.height, rows.layout, side_max);
    while let Some(row) = rows.next_row()? {
        squares.add(&row);
    }
    if squares.rows != rows.height as usize || squares.is_ragged {
        return Err(Error::Unusable("its first frame is not as large as the image".into()));
    }
    let (described, orientation) = png::describe(rows, Vec::new(), bytes, limits);
    Ok(Some((squares.finish(described), orientation)))
}

/// Decodes a huge JPEG file at a fraction of its size, which the decoder of `image` cannot do. Returns `None` for a
/// file that should be decoded whole.
fn scaled_jpeg(bytes: &[u8], limits: &ImageLimits, side_max: u16) -> Result<Option<(Cover, u8)>, Error> {
    let (width, height, _) = other::header(bytes, &ImageLimits { decoded_bytes_max: u64::MAX, ..*limits })?;
    limits.check(width, height, 0)?;
    // This decoder needs the end mark, and older versions have published files without it.
    let marked = if bytes.ends_with(jpeg::END_MARK) { None } else { with_end_mark(bytes).ok() };
    let bytes: &[u8] = &jpeg::with_tables(marked.as_deref().unwrap_or(bytes));
    let (pixels, mut decoder) = (u64::from(width) * u64::from(height), jpeg_decoder::Decoder::new(bytes));
    // By itself, this decoder would trust the ids of the channels more than Adobe's segment.
    if jpeg::is_rgb(bytes) {
        decoder.set_color_transform(jpeg_decoder::ColorTransform::RGB);
    }
    let Some(info) = decoder.read_info().ok().and(decoder.info()).filter(|_| pixels > WHOLE_JPEG_PIXELS_MAX) else {
        return Ok(None);
    };
    let colours = match (info.coding_process, info.pixel_format) {
        (CodingProcess::DctProgressive, _) if pixels * PROGRESSIVE_PIXEL_BYTES > limits.decoded_bytes_max => {
            return Err(Error::TooManyBytes);
        }
        (CodingProcess::Lossless, _) | (_, PixelFormat::L16 | PixelFormat::CMYK32) => return Ok(None),
        (_, PixelFormat::L8) => 1,
        (_, PixelFormat::RGB24) => 3,
    };
    let damaged = |error: jpeg_decoder::Error| Error::BadImage(error.to_string());
    let (width, height) = decoder.scale(side_max, side_max).map_err(damaged)?;
    let (pixels, mut notes) = (decoder.decode().map_err(damaged)?, Vec::new());
    let icc = decoder.icc_profile().or_else(|| profiles::implied_by_exif(bytes));
    let colour = ColourChunks { icc, ..ColourChunks::default() }.fitting(colours, &mut notes);
    let orientation = orientation::of_file(bytes).unwrap_or(1);
    let layout = Layout { colours, alpha: false, sample_bytes: 1 };
    Ok(Some((Cover { width: width.into(), height: height.into(), layout, pixels, colour, notes }, orientation)))
}

/// Averages squares of pixels, row by row.
struct Squares {
    layout: Layout,
    width: usize,
    side: usize,
    rows: usize,
    /// Whether a row had another width.
    is_ragged: bool,
    /// The sum of each sample, for the present row of squares.
    sums: Vec<u64>,
    pixels: Vec<u8>,
}

impl Squares {
    fn new(width: u32, height: u32, layout: Layout, side_max: u16) -> Self {
        let (side, width) = (width.max(height).div_ceil(side_max.max(1).into()) as usize, width as usize);
        let sums = vec![0; width.div_ceil(side) * (3 + usize::from(layout.alpha))];
        Squares { layout, width, side, rows: 0, is_ragged: false, sums, pixels: Vec::new() }
    }

    fn channels(&self) -> usize {
        3 + usize::from(self.layout.alpha)
    }

    fn add(&mut self, row: &[u8]) {
        self.is_ragged |= row.len() != self.width * self.layout.pixel_bytes();
        let (channels, mut converted) = (self.channels(), Vec::new());
        if self.layout.sample_bytes == 2 || self.layout.colours == 1 {
            to_rgb8(self.layout, row, &mut converted);
        }
        let row = if converted.is_empty() { row } else { &converted };
        for (sums, square) in self.sums.chunks_mut(channels).zip(row.chunks(self.side * channels)) {
            // A plain loop, because tests run it without optimisation on millions of samples.
            let mut at = 0;
            while at < square.len() {
                sums[at % channels] += square[at] as u64;
                at += 1;
            }
        }
        self.rows += 1;
        if self.rows.is_multiple_of(self.side) {
            self.end_squares(self.side);
        }
    }

    fn end_squares(&mut self, rows: usize) {
        let channels = self.channels();
        for (at, sum) in self.sums.iter_mut().enumerate() {
            let columns = self.side.min(self.width - at / channels * self.side);
            self.pixels.push((std::mem::take(sum) / (rows * columns) as u64) as u8);
        }
    }

    /// Returns the averages, with the colour space and the notes of `whole`.
    fn finish(mut self, mut whole: Cover) -> Cover {
        if !self.rows.is_multiple_of(self.side) {
            self.end_squares(self.rows % self.side);
        }
        whole.colour.icc.take_if(|_| self.layout.colours == 1); // a gray profile is invalid for RGB
        let (width, height) = (self.width.div_ceil(self.side) as u32, self.rows.div_ceil(self.side) as u32);
        let layout = Layout { colours: 3, sample_bytes: 1, ..self.layout };
        Cover { width, height, layout, pixels: self.pixels, ..whole }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a gray JPEG file. Each block of 8 x 8 pixels takes two bits: no difference, and the end of the block.
    fn gray_jpeg(width: u16, height: u16) -> Vec<u8> {
        let table = |class: u8| [&[0xff, 0xc4, 0, 20, class, 1][..], &[0; 16]].concat();
        let frame = [&b"\xff\xc0\0\x0b\x08"[..], &height.to_be_bytes(), &width.to_be_bytes(), b"\x01\x01\x11\0"];
        let header = [&b"\xff\xd8\xff\xdb\0\x43\0"[..], &[1; 64], &frame.concat(), &table(0), &table(0x10)].concat();
        let blocks = vec![0; usize::from(width / 8) * usize::from(height / 8) / 4];
        [&header[..], b"\xff\xda\0\x08\x01\x01\0\0\x3f\0", &blocks, b"\xff\xd9"].concat()
    }

    #[test]
    fn a_panorama_without_its_end_mark_is_read() {
        let file = gray_jpeg(16_000, 1024);
        assert!(Cover::read_reduced(&file[..file.len() - 2], &ImageLimits::PHOTOS, 400).is_ok());
    }

    #[test]
    fn a_photo_of_200_megapixels_is_read_within_a_tenth_of_its_size() {
        let limits = ImageLimits { decoded_bytes_max: 20 << 20, ..ImageLimits::PHOTOS };
        let small = Cover::read_reduced(&gray_jpeg(16_320, 12_240), &limits, 400).unwrap();
        assert_eq!((small.width, small.height), (340, 255));
        assert!(small.pixels == [128].repeat(340 * 255 * 3));
        let refused = Cover::read_reduced(&gray_jpeg(16_384, 12_320), &limits, 400);
        assert_eq!(refused, Err(Error::TooManyPixels { width: 16_384, height: 12_320 }));
    }
}
