//! The reply formats of the commands that read files.

use crate::service::ring::catalog::{File, Refusal};
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::text::ChunkName;
use crate::service::ring::text::client_replies::RangeHeader;
use crate::service::ring::text::json::to_json;
use crate::service::ring::text::reply::{self, ErrorCode, RequestError, RingReply, error, error_with_code};
use bytes::Bytes;

/// Selects the bytes of a file that a client reads, and the header that precedes them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum RingView {
    /// `FILE PULL`: the whole file without a header. The connection ends after the last byte.
    Whole,
    /// `FILE GET`: offset and length.
    Range(u64, u64),
    /// As `Range`, with the file's description in the header.
    Described(u64, u64),
    /// Offset and length within the extent of a push, without a header.
    Extent(PushId, u64, u64),
    /// The chosen parts of an upload. No client reads them.
    Parts,
    /// `FILE GET-CHUNK`, `FILE GET-BACKUP-CHUNK`: one part, after a line with its size.
    Chunk(ChunkName),
    /// `FILE GET-CHUNK-FOR-BACKUP`: one part, after its size as a number of 8 bytes.
    CountedChunk(ChunkName),
}

impl RingView {
    /// Returns offset and length.
    pub(super) fn bytes(&self, file: &File) -> Result<(u64, u64), RequestError> {
        let (size, parts) = (file.content.size, u16::try_from(file.parts().count()).unwrap_or(0));
        match self {
            RingView::Whole | RingView::Parts => Ok((0, size)),
            RingView::Range(offset, _) | RingView::Described(offset, _) | RingView::Extent(_, offset, _)
                if *offset > size =>
            {
                Err(error_with_code(ErrorCode::Range, &format!("the file has {size} bytes")))
            }
            RingView::Range(offset, length)
            | RingView::Described(offset, length)
            | RingView::Extent(_, offset, length) => Ok((*offset, (*length).min(size - offset))),
            RingView::Chunk(chunk) | RingView::CountedChunk(chunk)
                if (1..=parts).contains(&chunk.part) && chunk.parts == parts =>
            {
                Ok(file
                    .parts()
                    .nth(usize::from(chunk.part) - 1)
                    .map(|part| (part.start, part.bytes))
                    .unwrap_or_default())
            }
            RingView::Chunk(_) | RingView::CountedChunk(_) => Err(error_with_code(
                ErrorCode::NotFound,
                &format!("the file has {parts} parts: part-001-of-{parts:03} is the first"),
            )),
        }
    }

    /// Returns the header of `length` bytes; `next` is the address of the next node.
    pub(super) fn header(&self, length: u64, file: &File, next: &str) -> Option<RingReply> {
        match self {
            RingView::Whole | RingView::Parts | RingView::Extent(..) => None,
            RingView::Described(..) => {
                let range = RangeHeader::of(length, file).to_string();
                Some(format!("{} {}\n", range.trim_end(), to_json(&file.content.description())).into())
            }
            RingView::Range(..) => Some(RingReply::Ranged(RangeHeader::of(length, file))),
            RingView::Chunk(chunk) => Some(reply::chunk(next, length, chunk).into()),
            RingView::CountedChunk(_) => Some(Bytes::copy_from_slice(&length.to_be_bytes()).into()),
        }
    }

    pub(super) fn not_found(&self, name: &FileName) -> RequestError {
        match self {
            RingView::Range(..) | RingView::Extent(..) => error_with_code(ErrorCode::NotFound, name.as_str()),
            RingView::Described(..) => reply::not_found(),
            RingView::Parts => reply::refused(&Refusal::Outdated),
            _ => error("file not found"),
        }
    }
}
