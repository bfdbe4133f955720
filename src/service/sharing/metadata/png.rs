//! PNG: chunks with a length, a name and a checksum.

use super::{Exif, FileFault, Reader};

/// Pixels, transparency, colour space, the shape of a pixel, and animation.
const KEPT: [&[u8; 4]; 18] = [
    b"IHDR", b"PLTE", b"IDAT", b"IEND", b"tRNS", b"bKGD", b"gAMA", b"cHRM", b"sRGB", b"iCCP", b"cICP", b"mDCV",
    b"cLLI", b"sBIT", b"pHYs", b"acTL", b"fcTL", b"fdAT",
];

pub(super) fn copy(mut file: Reader<'_>, exif: &mut Exif) -> Result<Vec<u8>, FileFault> {
    let mut out = file.take(8)?.to_vec();
    loop {
        let (length, name) = (file.array()?, file.array()?);
        let (body, checksum) = (file.take(u32::from_be_bytes(length) as usize)?, file.take(4)?);
        if KEPT.contains(&&name) {
            [&length, &name, body, checksum].iter().for_each(|part| out.extend_from_slice(part));
        } else if let Some(block) = (&name == b"eXIf").then(|| exif.reduce(body)).flatten() {
            out.extend(chunk(&name, &block));
        }
        if &name == b"IEND" {
            return Ok(out);
        }
    }
}

pub(super) fn chunk(name: &[u8; 4], body: &[u8]) -> Vec<u8> {
    let mut checksum = flate2::Crc::new();
    checksum.update(name);
    checksum.update(body);
    [&(body.len() as u32).to_be_bytes(), name, body, &checksum.sum().to_be_bytes()].concat()
}
