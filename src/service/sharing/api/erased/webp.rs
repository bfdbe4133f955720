//! Replaces the pixels of a WebP file, frame by frame, and copies its other chunks.

use super::{clear_still, damaged};
use crate::service::stego::image_file::webp::{FRAME_HEADER_BYTES, HEADER_BYTES, chunk, next_chunk};
use crate::service::stego::image_file::{FileFault, Reader};
use crate::service::stego::{Error, Output};

/// The flags of a chunk `VP8X` that announces only transparency. The size of the picture follows them.
const ONLY_ALPHA: [u8; 4] = [0x10, 0, 0, 0];
/// The width and the height take this number of bytes, in the chunk `VP8X` and in the header of a frame.
const SIZE_BYTES: usize = 6;
/// The position of the size in the header of a frame.
const FRAME_SIZE_AT: usize = 6;

type Chunk<'a> = ([u8; 4], &'a [u8]);

pub(super) fn clear(file: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let (_, content) = next_chunk(&mut Reader(file)).map_err(damaged)?;
    let chunks = split(content.strip_prefix(b"WEBP").unwrap_or_default())?;
    let cleared = if chunks.iter().any(|(name, _)| name == b"ANMF") {
        clear_animation(&chunks)?
    } else {
        let canvas = chunks.iter().find(|(name, _)| name == b"VP8X");
        clear_frame(&chunks, canvas.and_then(|(_, body)| body.get(ONLY_ALPHA.len()..)).unwrap_or_default())?
    };
    Ok(cleared.map(|chunks| as_file(&chunks)))
}

fn clear_animation(chunks: &[Chunk<'_>]) -> Result<Option<Vec<u8>>, Error> {
    let (mut out, mut has_changed) = (Vec::new(), false);
    for (name, body) in chunks {
        let mut cleared = None;
        if name == b"ANMF" {
            let mut frame = Reader(body);
            let header = frame.take(FRAME_HEADER_BYTES).map_err(damaged)?;
            let pixels = clear_frame(&split(frame.0)?, &header[FRAME_SIZE_AT..][..SIZE_BYTES])?;
            cleared = pixels.map(|pixels| [header, &pixels].concat());
        }
        has_changed |= cleared.is_some();
        out.extend(chunk(name, cleared.as_deref().unwrap_or(body)));
    }
    Ok(has_changed.then_some(out))
}

/// Returns the chunks of one frame with new pixels, or `None` if the pixels need no change.
fn clear_frame(chunks: &[Chunk<'_>], size: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let find = |wanted: &[u8; 4]| chunks.iter().find(|(name, _)| name == wanted).map(|(name, body)| chunk(name, body));
    // The decoder gets the frame as a file of its own, so that it neither turns it nor draws it over other frames.
    let alone = match (find(b"VP8L"), find(b"ALPH"), find(b"VP8 ")) {
        (Some(lossless), ..) => lossless,
        (None, Some(alpha), Some(lossy)) => [chunk(b"VP8X", &[&ONLY_ALPHA, size].concat()), alpha, lossy].concat(),
        _ => return Ok(None),
    };
    let Some(cleared) = clear_still(&as_file(&alone), Output::Webp)? else { return Ok(None) };
    let mut out = Vec::new();
    for (name, body) in chunks {
        match name {
            b"ALPH" => {}
            b"VP8 " | b"VP8L" => out.extend_from_slice(&cleared[HEADER_BYTES..]),
            _ => out.extend(chunk(name, body)),
        }
    }
    Ok(Some(out))
}

fn split(chunks: &[u8]) -> Result<Vec<Chunk<'_>>, Error> {
    let mut rest = Reader(chunks);
    let all = std::iter::from_fn(|| (!rest.0.is_empty()).then(|| next_chunk(&mut rest)));
    all.collect::<Result<_, FileFault>>().map_err(damaged)
}

fn as_file(chunks: &[u8]) -> Vec<u8> {
    chunk(b"RIFF", &[b"WEBP", chunks].concat())
}
