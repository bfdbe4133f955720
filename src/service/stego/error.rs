//! Errors of embedding and extraction. No image is written after an error.

use crate::base::error::Effect;

/// The category of an error. Determines a command's exit status or a service's reply.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request is invalid; repeating the call fails again.
    WrongUse,
    /// The image was read and contains no payload.
    NothingFound,
    /// The image or its payload is damaged, or this version cannot read the payload.
    Damaged,
}

/// An error of embedding or extraction.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The payload does not fit.
    #[error(
        "the payload takes {needed} bytes and the cover has room for {available}; nothing was written: take a larger cover, more bits or several covers"
    )]
    TooLarge {
        /// Payload size in bytes after compression, including any file name.
        needed: u64,
        /// Capacity in bytes.
        available: u64,
    },
    /// The image exceeds the pixel limit; only its header was read.
    #[error("the image has {width} x {height} pixels, which is more than the limits allow; only its header was read")]
    TooManyPixels {
        /// Width declared in the header.
        width: u32,
        /// Height declared in the header.
        height: u32,
    },
    /// The image would take more memory than the limits allow.
    #[error("the image takes more memory than the limits allow; it was not decoded")]
    TooManyBytes,
    /// The image's width or height is zero.
    #[error("the image has no pixels")]
    NoPixels,
    /// The file is not in a supported image format.
    #[error("this is not a PNG, JPEG, WebP, BMP, GIF or TIFF image")]
    NotAnImage,
    /// The image uses an unsupported feature.
    #[error("the image is not usable: {0}")]
    Unusable(String),
    /// The image has several frames.
    #[error("the image is animated, and only its first frame would be kept; set the first-frame option to accept that")]
    Animated,
    /// The file is broken.
    #[error("the image is damaged: {0}")]
    BadImage(String),
    /// The options are incompatible.
    #[error("{0}")]
    Options(&'static str),
    /// No payload was found, for the given reason.
    #[error("no message found: {0}")]
    NothingFound(&'static str),
    /// A payload is present but damaged.
    #[error("a message was found, but it is damaged: {0}; nothing was extracted")]
    Damaged(&'static str),
    /// Decryption failed. All causes deliberately give the same error.
    #[error(
        "cannot decrypt with this password: the password is wrong, the image is damaged or has no sealed message, \
         or the key derivation would exceed the limits"
    )]
    Sealed,
    /// The payload is not valid UTF-8.
    #[error("the payload is not UTF-8 text; read it as bytes")]
    NotText,
    /// A payload is present, but has a later format.
    #[error("a message was found, but a newer version has written it: use a newer program; nothing was extracted")]
    Newer,
}

impl Error {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }

    /// Returns the category of the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::NothingFound(_) => ErrorKind::NothingFound,
            Error::BadImage(_) | Error::Damaged(_) | Error::Sealed | Error::NotText | Error::Newer => {
                ErrorKind::Damaged
            }
            _ => ErrorKind::WrongUse,
        }
    }
}
