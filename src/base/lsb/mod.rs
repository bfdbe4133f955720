//! The pixel codec: stores a payload in the least significant bits of samples.
//!
//! The codec treats an image as a sequence of *carriers*: the bytes whose low bits can hold a payload. Each colour
//! sample has one carrier (the low byte of a 16-bit sample), in image order. The kernels work on a contiguous slice.
//! A [`Layout`] locates the carriers in the pixels, and copies them to and from such a slice.
//!
//! | order | is |
//! |---|---|
//! | of payload bits | byte by byte, most significant bit first |
//! | within a carrier, with more than one bit | most significant bit first |
//!
//! Guarantee: [`extract`] returns the payload written by [`embed`], for every length up to [`capacity`]. Only the
//! lowest `bits` of the used carriers change. The codec has no payload format, so it cannot detect a hidden payload.
//!
//! Source: the least significant bit method as in Fridrich, *Steganography in
//! Digital Media*, sections 5.1 (replacement) and 7.3.1 (matching, as plus or
//! minus one).

mod layout;
#[cfg(test)]
mod tests;

pub use layout::{Channels, Layout};

/// How many of a carrier's lowest bits hold payload: 1 to 4.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Bits(u8);

impl Bits {
    /// One bit per carrier: the least visible setting.
    pub const ONE: Bits = Bits(1);
    /// Four bits per carrier: the maximum.
    pub const MAX: Bits = Bits(4);

    /// Returns `count` bits per carrier, or `None` unless `count` is 1 to 4.
    pub fn new(count: u8) -> Option<Self> {
        (1..=4).contains(&count).then_some(Bits(count))
    }

    /// Returns the number of bits per carrier.
    pub fn get(self) -> u8 {
        self.0
    }

    /// The bits of a carrier that hold payload.
    pub fn mask(self) -> u8 {
        (1 << self.0) - 1
    }
}

impl Default for Bits {
    fn default() -> Self {
        Bits::ONE
    }
}

/// Whole bytes that fit into `carriers`.
///
/// ```
/// use nodewright::lsb::{Bits, capacity};
/// assert_eq!(capacity(800 * 600 * 3, Bits::ONE), 180_000);
/// ```
pub fn capacity(carriers: usize, bits: Bits) -> usize {
    // Eight carriers hold `bits` bytes; no product can overflow.
    carriers / 8 * usize::from(bits.0) + carriers % 8 * usize::from(bits.0) / 8
}

/// Returns the number of carriers needed for `bytes` bytes. The last carrier may be only partly used.
pub fn carriers_for(bytes: usize, bits: Bits) -> usize {
    let per = usize::from(bits.0);
    (bytes / per).saturating_mul(8).saturating_add((bytes % per * 8).div_ceil(per))
}

/// Writes `payload` into the low bits of the first carriers. Unused bits of the last carrier stay unchanged.
///
/// # Panics
/// If the payload exceeds [`capacity`], because its end would otherwise be lost silently.
///
/// ```
/// use nodewright::lsb::{Bits, embed, extract};
/// let mut carriers = vec![0x80; 24];
/// embed(&mut carriers, b"hey", Bits::ONE);
/// let mut read = [0; 3];
/// extract(&carriers, &mut read, Bits::ONE);
/// assert_eq!(&read, b"hey");
/// ```
pub fn embed(carriers: &mut [u8], payload: &[u8], bits: Bits) {
    assert!(payload.len() <= capacity(carriers.len(), bits), "the payload exceeds the capacity");
    match bits {
        Bits::ONE => embed_one_bit(carriers, payload),
        _ => embed_several_bits(carriers, payload, bits),
    }
}

/// Fills `out` with the payload from the first carriers.
///
/// # Panics
/// If `out` is longer than [`capacity`].
pub fn extract(carriers: &[u8], out: &mut [u8], bits: Bits) {
    assert!(out.len() <= capacity(carriers.len(), bits), "the output exceeds the capacity");
    match bits {
        Bits::ONE => extract_one_bit(carriers, out),
        _ => extract_several_bits(carriers, out, bits),
    }
}

/// Embeds one bit per colour sample into RGBA pixels (8 bits per sample), and leaves alpha unchanged. Equivalent to
/// gathering, embedding and scattering the carriers, but in one pass.
///
/// # Panics
/// If the payload takes more colour samples than there are.
pub fn embed_rgba(pixels: &mut [u8], payload: &[u8]) {
    assert!(payload.len() <= capacity(pixels.len() / 4 * 3, Bits::ONE), "the payload exceeds the capacity");
    embed_one_bit_rgba(pixels, payload);
}

/// Replaces the low bits of one carrier by the low bits of `value`.
pub fn write_bits(carrier: &mut u8, value: u8, bits: Bits) {
    *carrier = *carrier & !bits.mask() | value & bits.mask();
}

/// The low bits of one carrier.
pub fn read_bits(carrier: u8, bits: Bits) -> u8 {
    carrier & bits.mask()
}

/// Moves `carrier` to the nearest value whose low bits are those of `value`;
/// `up` selects the direction if both candidates are equally near.
///
/// This is LSB matching. Replacement changes values only within the pairs 2n and 2n + 1. The chi-square, RS and sample pair
/// tests detect this pattern, and matching avoids it. Extraction is the same for both methods.
pub fn match_bits(carrier: &mut u8, value: u8, bits: Bits, up: bool) {
    let step = i16::from(bits.mask()) + 1;
    let raise = (i16::from(value & bits.mask()) - i16::from(read_bits(*carrier, bits))).rem_euclid(step);
    if raise == 0 {
        return;
    }
    let (above, below) = (i16::from(*carrier) + raise, i16::from(*carrier) + raise - step);
    let rather_up = raise * 2 < step || raise * 2 == step && up;
    let first = if rather_up { above } else { below };
    let second = if rather_up { below } else { above };
    // At least one candidate fits into a byte: they are `step` apart and `step` is at most 16.
    if let Some(found) = u8::try_from(first).ok().or_else(|| u8::try_from(second).ok()) {
        *carrier = found;
    }
}

// --- one bit per carrier, eight carriers at a time ---
//
// Embedding uses a table of 2 KiB that spreads a byte over the low bits of a 64-bit word. Extraction uses one
// multiplication, which moves the low bit of byte i to bit 63 - i without collisions. Both loops are memory-bound.

/// The low bit of each of eight bytes.
const LOW: u64 = 0x0101_0101_0101_0101;
/// Moves bit 8 *i* to bit 63 - *i*.
const GATHER: u64 = 0x8040_2010_0804_0201;

/// Maps a byte to a word with one of its bits in the low bit of each byte. The most significant bit goes to the
/// lowest address.
static SPREAD: [u64; 256] = spread();
/// The same for three bits over the colours of one RGBA pixel.
const SPREAD_PIXEL: [u32; 8] = spread_pixel();

const fn spread() -> [u64; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut at = 0;
        while at < 8 {
            table[byte] |= ((byte as u64 >> (7 - at)) & 1) << (8 * at);
            at += 1;
        }
        byte += 1;
    }
    table
}

const fn spread_pixel() -> [u32; 8] {
    let mut table = [0; 8];
    let mut bits = 0;
    while bits < 8 {
        table[bits] = (bits as u32 >> 2 & 1) | (bits as u32 >> 1 & 1) << 8 | (bits as u32 & 1) << 16;
        bits += 1;
    }
    table
}

/// Processes one cache line of carriers at a time. The table lookups are then independent, which is about 50 % faster.
fn embed_one_bit(carriers: &mut [u8], payload: &[u8]) {
    let (groups, rest) = payload.as_chunks::<8>();
    let (lines, tail) = carriers.split_at_mut(groups.len() * 64);
    for (line, group) in lines.as_chunks_mut::<64>().0.iter_mut().zip(groups) {
        embed_words(line, group);
    }
    embed_words(tail, rest);
}

#[inline(always)]
fn embed_words(carriers: &mut [u8], payload: &[u8]) {
    let (words, _) = carriers.as_chunks_mut::<8>();
    for (word, byte) in words.iter_mut().zip(payload) {
        *word = (u64::from_le_bytes(*word) & !LOW | SPREAD[usize::from(*byte)]).to_le_bytes();
    }
}

fn extract_one_bit(carriers: &[u8], out: &mut [u8]) {
    let (words, _) = carriers.as_chunks::<8>();
    for (byte, word) in out.iter_mut().zip(words) {
        *byte = ((u64::from_le_bytes(*word) & LOW).wrapping_mul(GATHER) >> 56) as u8;
    }
}

/// Embeds three payload bytes into each group of eight pixels.
fn embed_one_bit_rgba(pixels: &mut [u8], payload: &[u8]) {
    let (groups, rest) = payload.as_chunks::<3>();
    let (blocks, _) = pixels.as_chunks_mut::<32>();
    for (block, [a, b, c]) in blocks.iter_mut().zip(groups) {
        let bits = u32::from_be_bytes([0, *a, *b, *c]);
        for (at, pixel) in block.as_chunks_mut::<4>().0.iter_mut().enumerate() {
            let three = (bits >> (21 - 3 * at) & 7) as usize;
            *pixel = (u32::from_le_bytes(*pixel) & !0x0001_0101 | SPREAD_PIXEL[three]).to_le_bytes();
        }
    }
    // The last one or two bytes, bit by bit.
    let done = groups.len() * 32;
    let colours = pixels[done..].iter_mut().enumerate().filter(|(at, _)| at % 4 != 3);
    let bits = rest.iter().flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1));
    for ((_, colour), bit) in colours.zip(bits) {
        *colour = *colour & !1 | bit;
    }
}

// --- two to four bits per carrier ---

/// Embeds in groups: eight carriers hold exactly `bits` bytes. Each group of bytes is read as one number, which is
/// then split over the carriers.
fn embed_several_bits(carriers: &mut [u8], payload: &[u8], bits: Bits) {
    let per = usize::from(bits.get());
    let (groups, rest) = payload.split_at(payload.len() - payload.len() % per);
    let (blocks, _) = carriers.as_chunks_mut::<8>();
    for (block, group) in blocks.iter_mut().zip(groups.chunks_exact(per)) {
        let number = group.iter().fold(0u32, |number, byte| number << 8 | u32::from(*byte));
        for (at, carrier) in block.iter_mut().enumerate() {
            write_bits(carrier, (number >> (per * (7 - at))) as u8, bits);
        }
    }
    let tail = groups.len() / per * 8;
    for at in 0..rest.len() * 8 {
        let bit = rest[at / 8] >> (7 - at % 8) & 1;
        let shift = per - 1 - at % per;
        let carrier = &mut carriers[tail + at / per];
        *carrier = *carrier & !(1 << shift) | bit << shift;
    }
}

fn extract_several_bits(carriers: &[u8], out: &mut [u8], bits: Bits) {
    let per = usize::from(bits.get());
    let whole = out.len() - out.len() % per;
    let (groups, rest) = out.split_at_mut(whole);
    let (blocks, _) = carriers.as_chunks::<8>();
    for (group, block) in groups.chunks_exact_mut(per).zip(blocks) {
        let number = block.iter().fold(0u32, |number, carrier| number << per | u32::from(read_bits(*carrier, bits)));
        for (at, byte) in group.iter_mut().enumerate() {
            *byte = (number >> (8 * (per - 1 - at))) as u8;
        }
    }
    let tail = whole / per * 8;
    for (index, byte) in rest.iter_mut().enumerate() {
        *byte = (0..8).fold(0, |byte, bit| {
            let at = index * 8 + bit;
            byte << 1 | carriers[tail + at / per] >> (per - 1 - at % per) & 1
        });
    }
}
