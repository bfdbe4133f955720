//! Finds the colour profile and an unnamed fourth channel in a BMP file. The decoder reads neither.

const FILE_HEADER_BYTES: u64 = 14;
/// The lengths of the common header, and of the header that can name a colour profile.
const INFO_HEADER: u64 = 40;
const V5_HEADER: u64 = 124;

/// Reads a number of the header.
fn long(file: &[u8], at: usize) -> Option<u64> {
    file.starts_with(b"BM").then_some(u32::from_le_bytes(*file.get(at..)?.first_chunk()?).into())
}

/// Returns the position and the length of the profile.
pub(crate) fn place_of_profile(file: &[u8]) -> Option<(u64, u64)> {
    let has_profile: bool = long(file, 14)? >= V5_HEADER && file.get(70..74)? == b"DEBM";
    has_profile.then_some((FILE_HEADER_BYTES + long(file, 126)?, long(file, 130)?))
}

pub(crate) fn profile(file: &[u8]) -> Option<Vec<u8>> {
    let (at, length): (u64, u64) = place_of_profile(file)?;
    file.get(usize::try_from(at).ok()?..usize::try_from(at + length).ok()?).map(<[u8]>::to_vec)
}

/// Returns whether the fourth bytes of plain pixels with 32 bits differ, although the format calls them unused.
pub(super) fn has_unnamed_alpha(file: &[u8]) -> bool {
    let differs = || -> Option<bool> {
        let is_plain: bool = long(file, 14)? >= INFO_HEADER && long(file, 26)? >> 16 == 32 && long(file, 30)? == 0;
        // A negative height means that the top row comes first.
        let count: u64 = long(file, 18)? * u64::from((long(file, 22)? as i32).unsigned_abs());
        let pixels: &[u8] = file.get(long(file, 10)? as usize..).filter(|_| is_plain)?;
        let first: u8 = *pixels.get(3)?;
        Some(pixels.as_chunks::<4>().0.iter().take(count as usize).any(|pixel| pixel[3] != first))
    };
    differs() == Some(true)
}
