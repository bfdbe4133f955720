//! The files in a profile. Pictures are stored under their id, so no title ever becomes a path.

use crate::component::{Context, DiskDone, DiskOp, NetComponent, Token};
use crate::service::sharing::identity::PictureId;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;

/// The saved mirror.
pub const MIRROR: &str = "directory.cache";

/// The place of a picture's file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum FileKind {
    /// The body of a picture that was published on this device.
    Own,
    Borrowed,
    /// A borrowed file that image programs show as its cover.
    BorrowedCover,
    /// The beginning of a download.
    Partial,
}

impl FileKind {
    const ALL: [FileKind; 4] = [FileKind::Own, FileKind::Borrowed, FileKind::BorrowedCover, FileKind::Partial];

    pub(super) fn folder(self) -> &'static str {
        if self == FileKind::Own { "own" } else { "borrowed" }
    }

    fn extension(self) -> &'static str {
        match self {
            FileKind::Own => "body",
            FileKind::Borrowed => "sealed",
            FileKind::BorrowedCover => "png",
            FileKind::Partial => "part",
        }
    }

    pub(super) fn path(self, id: PictureId) -> String {
        format!("{}/{id}.{}", self.folder(), self.extension())
    }

    /// Recognises the name of a file, without its folder.
    pub(super) fn parse(name: &str) -> Option<(PictureId, FileKind)> {
        let (id, extension) = name.split_once('.')?;
        Some((PictureId::parse(id)?, FileKind::ALL.into_iter().find(|kind| kind.extension() == extension)?))
    }
}

/// Returns the operations that read a range of a file. There is at least one operation.
pub(super) fn read(name: &str, range: Range<u64>) -> Vec<DiskOp> {
    let offsets = (range.start..range.end.max(range.start + 1)).step_by(DiskOp::READ_BYTES_MAX as usize);
    let bytes = |offset| DiskOp::READ_BYTES_MAX.min(range.end - offset);
    offsets.map(|offset| DiskOp::Read { name: name.into(), offset, bytes: bytes(offset) }).collect()
}

/// Everything that a sequence has read or listed.
#[derive(Default)]
pub(super) struct DiskOutput {
    pub(super) bytes: Vec<u8>,
    pub(super) files: Vec<(String, u64)>,
}

/// Runs sequences of disk operations. A sequence stops at its first error. `T` says what to do with the result.
pub(super) struct DiskSequences<T>(BTreeMap<Token, (VecDeque<DiskOp>, DiskOutput, T)>);

impl<T> DiskSequences<T> {
    pub(super) fn new() -> Self {
        DiskSequences(BTreeMap::new())
    }

    pub(super) fn start(&mut self, operations: Vec<DiskOp>, then: T, cx: &mut Context<'_, impl NetComponent>) {
        let mut operations = VecDeque::from(operations);
        let first = operations.pop_front().expect("a sequence has an operation");
        self.0.insert(cx.disk(first), (operations, DiskOutput::default(), then));
    }

    /// Handles the result of one operation. Returns the result of the sequence after its last operation.
    pub(super) fn advance(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, impl NetComponent>,
    ) -> Option<(T, io::Result<DiskOutput>)> {
        let (mut rest, mut output, then) = self.0.remove(&token)?;
        match result {
            Err(error) => return Some((then, Err(error))),
            Ok(DiskDone::Ok) => {}
            Ok(DiskDone::Read(bytes)) if output.bytes.is_empty() => output.bytes = bytes.into(), // without a copy
            Ok(DiskDone::Read(bytes)) => output.bytes.extend_from_slice(&bytes),
            Ok(DiskDone::List(files)) => output.files.extend(files),
        }
        let Some(next) = rest.pop_front() else { return Some((then, Ok(output))) };
        self.0.insert(cx.disk(next), (rest, output, then));
        None
    }
}
