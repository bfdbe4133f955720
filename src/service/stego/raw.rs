//! Format `raw`: a 4-byte big-endian length, then the payload. Each pixel carries one bit in red, green and blue.
//! Existing programs read and write this format. It has no payload type or integrity check.

use super::Error;
use super::source::Source;
use crate::base::lsb::{self, Bits};

pub(super) const LENGTH_BYTES: usize = 4;

/// Returns how many payload bytes fit into this number of carriers.
pub(super) fn capacity(carriers: usize) -> usize {
    lsb::capacity(carriers, Bits::ONE).saturating_sub(LENGTH_BYTES).min(u32::MAX as usize)
}

/// The length and the payload, as they are embedded.
pub(super) fn encode(payload: &[u8], carriers: usize) -> Result<Vec<u8>, Error> {
    let available = capacity(carriers);
    let length = u32::try_from(payload.len()).ok().filter(|_| payload.len() <= available);
    let fits = length.filter(|_| carriers >= LENGTH_BYTES * 8);
    let length = fits.ok_or(Error::TooLarge { needed: payload.len() as u64, available: available as u64 })?;
    Ok([&length.to_be_bytes(), payload].concat())
}

/// Overwrites a raw payload with noise if it is a text, and returns whether there was one. Other bytes are left alone,
/// because the low bits of any image can look like a raw payload.
pub(super) fn wipe_text(carriers: &mut [u8]) -> bool {
    let Some((head, rest)) = carriers.split_at_checked(LENGTH_BYTES * 8) else { return false };
    let mut length = [0; LENGTH_BYTES];
    lsb::extract(head, &mut length, Bits::ONE);
    let length = u32::from_be_bytes(length) as usize;
    if length > rest.len() / 8 {
        return false;
    }
    let mut bytes = vec![0; length];
    lsb::extract(rest, &mut bytes, Bits::ONE);
    let is_text = str::from_utf8(&bytes).is_ok_and(|it| it.chars().all(|it| !it.is_control() || it.is_whitespace()));
    let is_found = is_text && length >= 4;
    if is_found {
        let mut noise = vec![0; LENGTH_BYTES + length];
        fastrand::Rng::with_seed(0).fill(&mut noise);
        lsb::embed(carriers, &noise, Bits::ONE);
    }
    is_found
}

/// Reads the payload, after checking its length against the image's capacity.
pub(super) fn read(source: &mut Source<'_>) -> Result<Vec<u8>, Error> {
    let length = declared(source)?;
    let wanted = (LENGTH_BYTES + length) * 8;
    let carriers = source.first(wanted)?;
    if carriers.len() < wanted {
        return Err(Error::NothingFound("the first 32 bits are not a length that fits into the image"));
    }
    let mut bytes = vec![0; length];
    lsb::extract(&carriers[LENGTH_BYTES * 8..], &mut bytes, Bits::ONE);
    Ok(bytes)
}

/// Reads the length from the first 32 bits, and checks it against the image's capacity.
pub(super) fn declared(source: &mut Source<'_>) -> Result<usize, Error> {
    let length_max = capacity(source.carriers_max);
    let carriers = source.first(LENGTH_BYTES * 8)?;
    if carriers.len() < LENGTH_BYTES * 8 {
        return Err(Error::NothingFound("the image is too small to hold a length"));
    }
    let mut length = [0; LENGTH_BYTES];
    lsb::extract(carriers, &mut length, Bits::ONE);
    let length = u32::from_be_bytes(length) as usize;
    if length > length_max {
        return Err(Error::NothingFound("the first 32 bits are not a length that fits into the image"));
    }
    Ok(length)
}
