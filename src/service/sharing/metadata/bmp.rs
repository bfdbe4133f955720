//! BMP has no metadata. The pixels and the colour profile stay, and only the bytes that follow both are removed.

use super::{FileFault, Reader};
use crate::service::stego::image_file::bmp::place_of_profile;

const FILE_HEADER_BYTES: u64 = 14;
/// The length of the oldest header.
const CORE_HEADER: u64 = 12;

pub(super) fn copy(file: &[u8]) -> Result<Vec<u8>, FileFault> {
    let short = |at| Reader::at(file, at)?.array().map(|bytes| u64::from(u16::from_le_bytes(bytes)));
    let long = |at| Reader::at(file, at)?.array().map(|bytes| u64::from(u32::from_le_bytes(bytes)));
    let (pixels_at, header) = (long(10)?, long(14)?);
    let (width, height, bits, compression) = match header {
        CORE_HEADER => (short(18)?, short(20)?, short(24)?, 0),
        // A negative height means that the top row comes first.
        _ => (long(18)?, (long(22)? as i32).unsigned_abs().into(), short(28)?, long(30)?),
    };
    let pixel_bytes = match compression {
        0 | 3 | 6 => ((width * bits).div_ceil(32) * 4).saturating_mul(height),
        1 | 2 if long(34)? == 0 => run_bytes(Reader::at(file, pixels_at as usize)?, bits, height)?,
        // Other compressed pixels of an unknown length may reach to the end.
        _ if long(34)? == 0 => (file.len() as u64).saturating_sub(pixels_at),
        _ => long(34)?,
    };
    let profile_end = place_of_profile(file).map_or(0, |(at, length)| at + length);
    if header != CORE_HEADER && header < 40 || pixels_at < FILE_HEADER_BYTES + header {
        return Err(FileFault::Malformed);
    }
    let end = pixels_at.saturating_add(pixel_bytes).max(profile_end);
    let mut out = Reader(file).take(usize::try_from(end).unwrap_or(usize::MAX))?.to_vec();
    if out.len() < file.len() {
        out[2..6].copy_from_slice(&(end as u32).to_le_bytes());
    }
    Ok(out)
}

/// Returns the length of pixels that are stored as runs.
fn run_bytes(mut runs: Reader<'_>, bits: u64, height: u64) -> Result<u64, FileFault> {
    const END_MARK: [u8; 2] = [0, 1];
    let (all, mut rows) = (runs.0.len(), 0);
    while rows < height || runs.0.starts_with(&END_MARK) {
        match runs.array::<2>()? {
            END_MARK => break,
            [0, 0] => rows += 1,
            // A jump to the right, and over rows.
            [0, 2] => rows += u64::from(runs.array::<2>()?[1]),
            [0, pixels] => _ = runs.take(2 * (u64::from(pixels) * bits).div_ceil(16) as usize)?,
            _ => {}
        }
    }
    Ok((all - runs.0.len()) as u64)
}
