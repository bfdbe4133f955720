//! Samples of a TIFF file that the decoder misreads: in reversed bytes, with an idle predictor, beside further channels,
//! or multiplied by their alpha.

use super::tiff::{ByteOrder, entry, numbers};
use std::borrow::Cow;

/// Tags.
const COMPRESSION: usize = 259;
const COLOURS: usize = 262;
const PREDICTOR: usize = 317;
const TILE_WIDTH: usize = 322;
const FURTHER_CHANNELS: usize = 338;
/// Tags, each with the value that matters here.
const JPEG_COMPRESSION: (usize, usize) = (COMPRESSION, 7);
const LOWEST_BIT_FIRST: (usize, usize) = (266, 2);
const RGB: (usize, usize) = (COLOURS, 2);
const CMYK: (usize, usize) = (COLOURS, 5);
const PLANES: (usize, usize) = (284, 2);
const ASSOCIATED_ALPHA: (usize, usize) = (FURTHER_CHANNELS, 1);
/// No compression, JPEG and PackBits.
const WITHOUT_PREDICTOR: [usize; 3] = [1, 7, 32773];
/// The tags with the positions and the lengths of strips, and of tiles.
const PIECES: [(usize, usize); 2] = [(273, 279), (324, 325)];

fn has(file: &[u8], (tag, value): (usize, usize)) -> bool {
    numbers(file, tag).next() == Some(value)
}

/// Returns the file in a form of which the decoder makes the same samples as other programs.
pub(crate) fn for_decoder(file: &[u8]) -> Cow<'_, [u8]> {
    let mut out: Cow<'_, [u8]> = with_highest_bit_first(file);
    if let Some(predictor) = entry(file, PREDICTOR).filter(|_| has_idle_predictor(file)) {
        hide(&mut out.to_mut()[predictor]);
    }
    out
}

/// Programs leave this tag behind when they save a file with another compression. Only a few apply it there.
pub(super) fn has_idle_predictor(file: &[u8]) -> bool {
    numbers(file, PREDICTOR).any(|kind| kind > 1)
        && WITHOUT_PREDICTOR.contains(&numbers(file, COMPRESSION).next().unwrap_or(1))
}

/// Lists the position and the length of each strip or tile.
fn pieces(file: &[u8]) -> impl Iterator<Item = (usize, usize)> {
    PIECES.into_iter().flat_map(|(starts, lengths)| numbers(file, starts).zip(numbers(file, lengths)))
}

/// Returns whether a TIFF file has all its strips or tiles.
pub(crate) fn has_all_pieces(file: &[u8]) -> bool {
    pieces(file).map(|(start, length)| start.saturating_add(length)).max().is_some_and(|end| end <= file.len())
}

/// Returns whether the decoder would invent the end of the pixels.
pub(crate) fn is_cut_jpeg(file: &[u8]) -> bool {
    has(file, JPEG_COMPRESSION) && !has_all_pieces(file)
}

/// Gives an entry a tag that nobody knows.
fn hide(entry: &mut [u8]) {
    entry[..2].fill(0xff);
}

/// Returns the file with the bits of its first image in the usual order. Faxes often have the other one.
fn with_highest_bit_first(file: &[u8]) -> Cow<'_, [u8]> {
    // JPEG data has only one order.
    if !has(file, LOWEST_BIT_FIRST) || has(file, JPEG_COMPRESSION) {
        return file.into();
    }
    let mut pieces: Vec<(usize, usize)> = pieces(file).collect();
    pieces.sort_unstable();
    let (mut out, mut done): (Vec<u8>, usize) = (file.to_vec(), 0);
    for (start, length) in pieces {
        // Equal tiles may share their bytes, which must be reversed only once.
        let end: usize = start.saturating_add(length).min(file.len());
        out.get_mut(start.max(done)..end).into_iter().flatten().for_each(|byte| *byte = byte.reverse_bits());
        done = done.max(end);
    }
    out.into()
}

pub(crate) fn is_cmyk(file: &[u8]) -> bool {
    has(file, CMYK)
}

fn has_further_channels(file: &[u8]) -> bool {
    numbers(file, FURTHER_CHANNELS).enumerate().any(|(at, kind)| at > 0 || kind == 0)
}

/// Returns whether the decoder would mix up the samples, and [`with_plain_channels`] cannot help.
pub(crate) fn is_misread(file: &[u8]) -> bool {
    has_further_channels(file) && has(file, JPEG_COMPRESSION) && entry(file, TILE_WIDTH).is_some()
}

/// If each pixel has more than its colours and alpha, such as a saved selection, returns the file with channels that have
/// no meaning. The decoder reads all of those, whereas it mixes up the samples when it leaves some out.
pub(crate) fn with_plain_channels(file: &[u8]) -> Option<Vec<u8>> {
    let has_more: bool = has_further_channels(file);
    if !has_more || !(has(file, RGB) || is_cmyk(file)) || has(file, PLANES) || has(file, JPEG_COMPRESSION) {
        return None;
    }
    let (mut out, order): (Vec<u8>, ByteOrder) = (file.to_vec(), ByteOrder::of(file));
    hide(&mut out[entry(file, FURTHER_CHANNELS)?]);
    // The value is the second half of what follows tag and type. A short 1 stands for gray.
    let colours: &mut [u8] = &mut out[entry(file, COLOURS)?];
    let value: usize = 2 + colours.len() / 2;
    colours[2..4].copy_from_slice(&order.short(3));
    colours[value..][..2].copy_from_slice(&order.short(1));
    Some(out)
}

/// Divides the colours by their alpha, if the file has multiplied them. `pixels` has big-endian samples, with alpha last.
pub(crate) fn separate_alpha(file: &[u8], pixels: &mut [u8], pixel_bytes: usize, sample_bytes: usize) {
    if !has(file, ASSOCIATED_ALPHA) {
        return;
    }
    let read = |sample: &[u8]| -> u64 { sample.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)) };
    let opaque: u64 = (1 << (8 * sample_bytes)) - 1;
    for pixel in pixels.chunks_exact_mut(pixel_bytes) {
        let (colours, alpha): (&mut [u8], &mut [u8]) = pixel.split_at_mut(pixel_bytes - sample_bytes);
        let alpha: u64 = read(alpha);
        for sample in colours.chunks_exact_mut(sample_bytes).filter(|_| (1..opaque).contains(&alpha)) {
            let colour: u64 = ((read(sample) * opaque + alpha / 2) / alpha).min(opaque);
            sample.copy_from_slice(&colour.to_be_bytes()[8 - sample_bytes..]);
        }
    }
}
