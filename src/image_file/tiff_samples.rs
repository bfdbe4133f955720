//! Two ways to store the samples of a TIFF file that the decoder ignores: in reversed bytes, and multiplied by their alpha.

use super::tiff::numbers;
use std::borrow::Cow;

/// Tags, each with the value that matters here.
const JPEG_COMPRESSION: (usize, usize) = (259, 7);
const LOWEST_BIT_FIRST: (usize, usize) = (266, 2);
const ASSOCIATED_ALPHA: (usize, usize) = (338, 1);
/// The tags with the positions and the lengths of strips, and of tiles.
const PIECES: [(usize, usize); 2] = [(273, 279), (324, 325)];

fn has(file: &[u8], (tag, value): (usize, usize)) -> bool {
    numbers(file, tag).next() == Some(value)
}

/// Returns the file with the bits of its first image in the usual order. Faxes often have the other one.
pub(crate) fn with_highest_bit_first(file: &[u8]) -> Cow<'_, [u8]> {
    // JPEG data has only one order.
    if !has(file, LOWEST_BIT_FIRST) || has(file, JPEG_COMPRESSION) {
        return file.into();
    }
    let pieces = PIECES.into_iter().flat_map(|(starts, lengths)| numbers(file, starts).zip(numbers(file, lengths)));
    let mut pieces: Vec<(usize, usize)> = pieces.collect();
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
