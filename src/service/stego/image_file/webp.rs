//! WebP (RFC 9649): chunks with a name and a length, in one RIFF chunk.

use super::reader::{FileFault, Reader};

/// The name and the length of the RIFF chunk, and the word `WEBP`.
pub(crate) const HEADER_BYTES: usize = 12;
/// The position, the size and the duration of a frame. The frame's own chunks follow.
#[cfg(feature = "sharing")]
pub(crate) const FRAME_HEADER_BYTES: usize = 16;

/// Returns the name and the body of a chunk.
pub(crate) fn next_chunk<'a>(file: &mut Reader<'a>) -> Result<([u8; 4], &'a [u8]), FileFault> {
    let (name, length) = (file.array()?, u32::from_le_bytes(file.array()?) as usize);
    let body = file.take(length)?;
    let _ = file.take(length % 2); // some programs leave out the last padding
    Ok((name, body))
}

/// Encodes a chunk.
#[cfg(feature = "sharing")]
pub(crate) fn chunk(name: &[u8; 4], body: &[u8]) -> Vec<u8> {
    [name, &(body.len() as u32).to_le_bytes(), body, &[0][..body.len() % 2]].concat()
}

/// Returns the chunks in front of the first damaged one.
pub(super) fn chunks(file: &[u8]) -> impl Iterator<Item = ([u8; 4], &[u8])> {
    let mut rest = Reader(file.get(HEADER_BYTES..).unwrap_or_default());
    std::iter::from_fn(move || next_chunk(&mut rest).ok())
}
