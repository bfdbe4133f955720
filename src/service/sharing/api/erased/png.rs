//! Replaces the pixels of a PNG file, frame by frame, and copies its other chunks.

use super::damaged;
use crate::base::lsb::Layout;
use crate::service::stego::image_file::FileFault;
use crate::service::stego::image_file::png::{Chunk, END_MARK, START_MARK, chunk, walk};
use crate::service::stego::{ColourChunks, Cover, Error, ImageLimits, Output};
use png::{BitDepth, ColorType, DecodingError};
use std::io::Cursor;

/// In the chunk `IHDR`, the width and the height take this number of bytes. The format of the pixels follows.
const SIZE_BYTES: usize = 8;
/// The chunks `fcTL` and `fdAT` of an animation begin with a sequence number.
const SEQUENCE_BYTES: usize = 4;
/// Chunks that refer to a palette. The new pixels have none.
const OF_PALETTE: [&[u8; 4]; 5] = [b"PLTE", b"tRNS", b"bKGD", b"hIST", b"sBIT"];

pub(super) fn clear(file: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    // Most files need no change, and decoding twice is cheaper than encoding once in vain.
    let mut has_erased_parts = false;
    for_each_frame(file, |mut frame| {
        has_erased_parts |= frame.clear_transparent_pixels();
        Ok(())
    })?;
    if !has_erased_parts {
        return Ok(None);
    }
    let mut frames = Vec::new();
    for_each_frame(file, |mut frame| {
        frame.clear_transparent_pixels();
        frames.push(EncodedFrame::of(&frame)?);
        Ok(())
    })?;
    with_frames(file, frames).map(Some).map_err(damaged)
}

/// Decodes the frames as they are stored: not turned, and not drawn over each other. A file without transparency gives
/// no frame.
fn for_each_frame(file: &[u8], mut visit: impl FnMut(Cover) -> Result<(), Error>) -> Result<(), Error> {
    let undecodable = |error: DecodingError| Error::BadImage(error.to_string());
    // This refuses a header that declares too many pixels, before memory is allocated for them.
    let bytes_max = Cover::decoded_bytes(file, &ImageLimits::PHOTOS)? as usize;
    let mut decoder = png::Decoder::new(Cursor::new(file));
    decoder.set_limits(png::Limits { bytes: bytes_max.max(png::Limits::default().bytes) });
    decoder.set_transformations(png::Transformations::EXPAND);
    decoder.set_ignore_text_chunk(true);
    decoder.set_ignore_iccp_chunk(true);
    let mut reader = decoder.read_info().map_err(undecodable)?;
    let (colours, depth) = match reader.output_color_type() {
        (ColorType::GrayscaleAlpha, depth) => (1, depth),
        (ColorType::Rgba, depth) => (3, depth),
        _ => return Ok(()),
    };
    let layout = Layout { colours, alpha: true, sample_bytes: if depth == BitDepth::Sixteen { 2 } else { 1 } };
    // An animation may begin with a still image that is none of its frames.
    let stills = u32::from(reader.info().frame_control.is_none());
    let animated = reader.info().animation_control.map_or(1 - stills, |control| control.num_frames);
    for _ in 0..animated.saturating_add(stills) {
        let mut pixels = vec![0; reader.output_buffer_size().ok_or(Error::TooManyBytes)?];
        let frame = reader.next_frame(&mut pixels).map_err(undecodable)?;
        pixels.truncate(frame.buffer_size());
        let (width, height) = (frame.width, frame.height);
        visit(Cover { width, height, layout, pixels, colour: ColourChunks::default(), notes: Vec::new() })?;
    }
    Ok(())
}

struct EncodedFrame {
    /// The part of the chunk `IHDR` after the width and the height. It is the same for all frames of a file.
    pixel_format: Vec<u8>,
    compressed: Vec<u8>,
}

impl EncodedFrame {
    fn of(frame: &Cover) -> Result<Self, Error> {
        let mut encoded = EncodedFrame { pixel_format: Vec::new(), compressed: Vec::new() };
        let collect = |Chunk { name, body, .. }: Chunk<'_>| match &name {
            b"IHDR" => encoded.pixel_format.extend(body.iter().skip(SIZE_BYTES)),
            b"IDAT" => encoded.compressed.extend_from_slice(body),
            _ => {}
        };
        walk(&frame.write(Output::Small)?, collect).map_err(damaged)?;
        Ok(encoded)
    }
}

/// Returns `file` with these frames in place of its own.
fn with_frames(file: &[u8], frames: Vec<EncodedFrame>) -> Result<Vec<u8>, FileFault> {
    let pixel_format = frames.first().ok_or(FileFault::Malformed)?.pixel_format.clone();
    let (mut out, mut frames, mut sequence) = (START_MARK.to_vec(), frames.into_iter(), 0_u32);
    let mut numbered = |name: &[u8; 4], rest: &[u8]| {
        sequence += 1;
        chunk(name, &[&(sequence - 1).to_be_bytes(), rest].concat())
    };
    // The pixels of one frame may lie in several chunks. The first of them gets all new pixels.
    let mut awaits_pixels = true;
    walk(file, |Chunk { name, body, bytes }| match &name {
        b"IHDR" => out.extend(chunk(&name, &[body.get(..SIZE_BYTES).unwrap_or_default(), &pixel_format].concat())),
        b"fcTL" => {
            out.extend(numbered(&name, body.get(SEQUENCE_BYTES..).unwrap_or_default()));
            awaits_pixels = true;
        }
        b"IDAT" | b"fdAT" => {
            if std::mem::take(&mut awaits_pixels)
                && let Some(EncodedFrame { compressed, .. }) = frames.next()
            {
                out.extend(if &name == b"IDAT" { chunk(&name, &compressed) } else { numbered(&name, &compressed) });
            }
        }
        name if OF_PALETTE.contains(&name) => {}
        _ => out.extend_from_slice(bytes),
    })?;
    out.extend(END_MARK);
    Ok(out)
}
