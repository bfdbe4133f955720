//! WebP (RFC 9649): chunks with a name and a length, in one RIFF chunk.

use super::reader::{FileFault, Reader};

/// The name and the length of the RIFF chunk, and the word `WEBP`.
const HEADER_BYTES: usize = 12;

/// Returns the name and the body of a chunk.
pub(crate) fn next_chunk<'a>(file: &mut Reader<'a>) -> Result<([u8; 4], &'a [u8]), FileFault> {
    let (name, length) = (file.array()?, u32::from_le_bytes(file.array()?) as usize);
    let body = file.take(length)?;
    let _ = file.take(length % 2); // some programs leave out the last padding
    Ok((name, body))
}

/// Returns the chunks in front of the first damaged one.
pub(super) fn chunks(file: &[u8]) -> impl Iterator<Item = ([u8; 4], &[u8])> {
    let mut rest = Reader(file.get(HEADER_BYTES..).unwrap_or_default());
    std::iter::from_fn(move || next_chunk(&mut rest).ok())
}
