//! LSB matching: instead of replacing a carrier's low bits, moves the carrier up or down to the nearest value with
//! the wanted bits.
//!
//! Replacement changes values only within the pairs 2n and 2n + 1. The chi-square, RS and sample pair tests detect
//! this pattern, and matching avoids it. Extraction is the same for both methods.

use super::{Bits, read_bits};

/// Moves `carrier` to the nearest value whose low bits are those of `value`;
/// `up` selects the direction if both candidates are equally near.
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
