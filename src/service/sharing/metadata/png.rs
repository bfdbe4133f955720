//! The chunks of a PNG file that stay.

use super::{Exif, FileFault};
use crate::image_file::png::{Chunk, END_MARK, START_MARK, chunk, walk};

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
    let mut out = Vec::new();
    walk(file, |Chunk { name, bytes, .. }| out.extend_from_slice(if &name == b"pHYs" { &[] } else { bytes }))?;
    Ok(out)
}
