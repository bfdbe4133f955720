//! The chunks of a WebP file that stay.

use super::{Exif, FileFault, Reader};
use crate::service::stego::image_file::webp::{FRAME_HEADER_BYTES, chunk, next_chunk};

/// Flags in the first byte of the chunk `VP8X`.
const HAS_EXIF: u8 = 0x08;
const HAS_XMP: u8 = 0x04;

pub(super) fn copy(mut file: Reader<'_>, exif: &mut Exif) -> Result<Vec<u8>, FileFault> {
    let mut chunks = Reader(next_chunk(&mut file)?.1);
    let (mut out, mut flags_at) = (chunks.take(4)?.to_vec(), None);
    while !chunks.0.is_empty() {
        let (name, body) = next_chunk(&mut chunks)?;
        match &name {
            b"VP8X" if !body.is_empty() => {
                flags_at = Some(out.len() + 8);
                out.extend(chunk(&name, body));
            }
            b"VP8 " | b"VP8L" | b"ALPH" | b"ICCP" | b"ANIM" => out.extend(chunk(&name, body)),
            b"ANMF" => out.extend(chunk(&name, &copy_frame(Reader(body))?)),
            // Without the chunk `VP8X`, decoders read no orientation.
            b"EXIF" if flags_at.is_some() => out.extend(exif.reduce(body).iter().flat_map(|block| chunk(&name, block))),
            _ => {}
        }
    }
    if let Some(at) = flags_at {
        out[at] &= !(HAS_XMP | if exif.is_turned() { 0 } else { HAS_EXIF });
    }
    Ok(chunk(b"RIFF", &out))
}

/// Returns the chunks except `VP8X`, which a still picture needs only for metadata.
pub(super) fn without_flags(mut file: Reader<'_>) -> Result<Vec<u8>, FileFault> {
    let mut chunks = Reader(next_chunk(&mut file)?.1);
    let mut out = chunks.take(4)?.to_vec();
    while !chunks.0.is_empty() {
        let (name, body) = next_chunk(&mut chunks)?;
        if &name != b"VP8X" {
            out.extend(chunk(&name, body));
        }
    }
    Ok(out)
}

fn copy_frame(mut frame: Reader<'_>) -> Result<Vec<u8>, FileFault> {
    let mut out = frame.take(FRAME_HEADER_BYTES)?.to_vec();
    while !frame.0.is_empty() {
        let (name, body) = next_chunk(&mut frame)?;
        if matches!(&name, b"VP8 " | b"VP8L" | b"ALPH") {
            out.extend(chunk(&name, body));
        }
    }
    Ok(out)
}
