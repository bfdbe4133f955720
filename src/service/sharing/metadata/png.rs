//! The chunks of a PNG file that stay.

use super::{Exif, FileFault};
use crate::service::stego::image_file::png::{Chunk, END_MARK, START_MARK, chunk, walk};
use flate2::read::ZlibDecoder;
use std::io::Read;

/// Larger colour profiles are compared as they are stored.
const PROFILE_BYTES_MAX: u64 = 16 << 20;

/// Pixels, transparency, colour space, the shape of a pixel, and animation.
const KEPT: [&[u8; 4]; 17] = [
    b"IHDR", b"PLTE", b"IDAT", b"tRNS", b"bKGD", b"gAMA", b"cHRM", b"sRGB", b"iCCP", b"cICP", b"mDCV", b"cLLI",
    b"sBIT", b"pHYs", b"acTL", b"fcTL", b"fdAT",
];

pub(super) fn copy(file: &[u8], exif: &mut Exif) -> Result<Vec<u8>, FileFault> {
    let mut out = START_MARK.to_vec();
    walk(file, |Chunk { name, body, bytes }| {
        if KEPT.contains(&&name) {
            out.extend_from_slice(bytes);
        } else if let Some(block) = (&name == b"eXIf").then(|| exif.reduce(body)).flatten() {
            out.extend(chunk(&name, &block));
        }
    })?;
    out.extend(END_MARK);
    Ok(out)
}

pub(super) fn without_resolution(file: &[u8]) -> Result<Vec<u8>, FileFault> {
    let [mut out, mut orientation, mut profile] = [(); 3].map(|()| Vec::new());
    walk(file, |Chunk { name, body, bytes }| match &name {
        b"pHYs" => {}
        b"eXIf" => orientation.extend_from_slice(bytes),
        b"iCCP" if profile.is_empty() => profile = unpacked_profile(body).unwrap_or_else(|| bytes.into()),
        _ => out.extend_from_slice(bytes),
    })?;
    Ok([out, orientation, profile].concat())
}

/// Returns the colour profile without its name, unless it is damaged or too large.
fn unpacked_profile(body: &[u8]) -> Option<Vec<u8>> {
    // The name ends with a zero, and the number of the compression method follows.
    let packed = body.get(body.iter().position(|byte| *byte == 0)? + 2..)?;
    let mut profile = Vec::new();
    let length = ZlibDecoder::new(packed).take(PROFILE_BYTES_MAX).read_to_end(&mut profile).ok()?;
    ((length as u64) < PROFILE_BYTES_MAX).then_some(profile)
}
