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

mod bits;
mod kernel;
mod layout;
mod matching;
#[cfg(test)]
mod tests;

pub use bits::{read_bits, write_bits};
pub use layout::{Channels, Layout};
pub use matching::match_bits;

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
        Bits::ONE => kernel::embed(carriers, payload),
        _ => bits::embed(carriers, payload, bits),
    }
}

/// Fills `out` with the payload from the first carriers.
///
/// # Panics
/// If `out` is greater than [`capacity`].
pub fn extract(carriers: &[u8], out: &mut [u8], bits: Bits) {
    assert!(out.len() <= capacity(carriers.len(), bits), "the output exceeds the capacity");
    match bits {
        Bits::ONE => kernel::extract(carriers, out),
        _ => bits::extract(carriers, out, bits),
    }
}

/// Embeds one bit per colour sample into RGBA pixels (8 bits per sample), and leaves alpha unchanged. Equivalent to
/// gathering, embedding and scattering the carriers, but in one pass.
///
/// # Panics
/// If the payload takes more colour samples than there are.
pub fn embed_rgba(pixels: &mut [u8], payload: &[u8]) {
    assert!(payload.len() <= capacity(pixels.len() / 4 * 3, Bits::ONE), "the payload exceeds the capacity");
    kernel::embed_rgba(pixels, payload);
}
