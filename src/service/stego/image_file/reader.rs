//! Reads within the bounds of a file.

/// The reason why a file does not give its picture.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FileFault {
    #[error("this is not a PNG, JPEG, WebP, GIF, BMP, TIFF, HEIC or AVIF image")]
    UnknownFormat,
    #[error("the file ends before its picture does: wait until it is copied completely, or copy it again")]
    EndsEarly,
    #[error("the structure of the file is damaged: open it in an image program, and save it again")]
    Malformed,
    #[error("a part of its pixels is missing or damaged: copy the file again, or save it again in an image program")]
    BadPixels,
    #[error("this JPEG file {0}: open it in an image program, and save it as a baseline JPEG file")]
    RareJpeg(&'static str),
    #[error("its first image is only a preview, as in the raw file of a camera: export the picture as JPEG or PNG")]
    OnlyPreview,
    #[error("this is a rare kind of TIFF file: open it in an image program, and save it as PNG")]
    RareTiff,
}

/// The end mark that a complete file lacks.
pub(crate) struct MissingEnd {
    /// The position behind the last part of the picture.
    pub(crate) at: usize,
    pub(crate) mark: &'static [u8],
}

/// The unread rest of a file.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn at(file: &'a [u8], offset: usize) -> Result<Self, FileFault> {
        file.get(offset..).map(Reader).ok_or(FileFault::EndsEarly)
    }

    pub(crate) fn take(&mut self, length: usize) -> Result<&'a [u8], FileFault> {
        self.0.split_off(..length).ok_or(FileFault::EndsEarly)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], FileFault> {
        self.take(N)?.try_into().map_err(|_| FileFault::EndsEarly)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, FileFault> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a big-endian number.
    pub(super) fn number(&mut self, bytes: usize) -> Result<usize, FileFault> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }
}
