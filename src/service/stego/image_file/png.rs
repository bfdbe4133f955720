//! PNG: chunks with a length, a name and a checksum.

use super::reader::{FileFault, MissingEnd, Reader};
use flate2::{Decompress, FlushDecompress, Status};

pub(crate) const START_MARK: &[u8] = b"\x89PNG\r\n\x1a\n";
pub(crate) const END_MARK: &[u8] = b"\0\0\0\0IEND\xae\x42\x60\x82";

#[derive(Clone, Copy)]
pub(crate) struct Chunk<'a> {
    pub(crate) name: [u8; 4],
    pub(crate) body: &'a [u8],
    /// The whole chunk.
    pub(crate) bytes: &'a [u8],
}

/// Visits the chunks in front of the end mark. Without that mark, the last frame must be complete.
///
/// That check inflates as many pixels as the header declares, so check the header against the limits first.
pub(crate) fn walk<'a>(file: &'a [u8], mut visit: impl FnMut(Chunk<'a>)) -> Result<Option<MissingEnd>, FileFault> {
    let (mut at, mut last_frame_at) = (START_MARK.len(), START_MARK.len());
    let (mut frames, mut declared_frames) = (0, 0);
    for chunk in chunks(Reader::at(file, at)?) {
        match &chunk.name {
            b"IEND" => return Ok(None),
            b"acTL" => declared_frames = Reader(chunk.body).number(4).unwrap_or(0),
            b"fcTL" => (frames, last_frame_at) = (frames + 1, at),
            _ => {}
        }
        at += chunk.bytes.len();
        visit(chunk);
    }
    let mut size = Reader::at(file, 16)?;
    // A pixel has up to 8 bytes. Each row has a filter byte in each pass of an interlaced file.
    let bytes_max = (8 * size.number(4)? as u64 + 8).saturating_mul(size.number(4)? as u64);
    let pixels = chunks(Reader::at(file, last_frame_at)?).filter_map(|chunk| match &chunk.name {
        b"IDAT" => Some(chunk.body),
        b"fdAT" => chunk.body.get(4..),
        _ => None,
    });
    if frames < declared_frames || !is_whole_stream(pixels, bytes_max) {
        return Err(FileFault::EndsEarly);
    }
    Ok(Some(MissingEnd { at, mark: END_MARK }))
}

pub(crate) fn chunk(name: &[u8; 4], body: &[u8]) -> Vec<u8> {
    let mut checksum = flate2::Crc::new();
    checksum.update(name);
    checksum.update(body);
    [&(body.len() as u32).to_be_bytes(), name, body, &checksum.sum().to_be_bytes()].concat()
}

pub(super) fn chunks(mut file: Reader<'_>) -> impl Iterator<Item = Chunk<'_>> {
    std::iter::from_fn(move || {
        let length = Reader(file.0).number(4).ok()?;
        let bytes = file.take(length.checked_add(12)?).ok()?;
        let found = Chunk { name: *bytes[4..].first_chunk()?, body: &bytes[8..8 + length], bytes };
        // An appended video also begins with a length and a name. A real chunk has a capital as its third letter, or at
        // least a valid checksum.
        (found.name[2].is_ascii_uppercase() || chunk(&found.name, found.body) == bytes).then_some(found)
    })
}

/// Returns whether the pieces hold a zlib stream up to its checksum.
fn is_whole_stream<'a>(pieces: impl Iterator<Item = &'a [u8]>, bytes_max: u64) -> bool {
    let (mut stream, mut discarded) = (Decompress::new(true), vec![0; 1 << 15]);
    for mut piece in pieces {
        loop {
            let before = (stream.total_in(), stream.total_out());
            match stream.decompress(piece, &mut discarded, FlushDecompress::None) {
                Ok(Status::StreamEnd) => return true,
                Ok(_) if before == (stream.total_in(), stream.total_out()) => break,
                Ok(_) if stream.total_out() <= bytes_max => piece = &piece[(stream.total_in() - before.0) as usize..],
                _ => return false,
            }
        }
    }
    false
}
