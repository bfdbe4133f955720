//! The bytes of a message to send.

use bytes::Bytes;
use std::borrow::Cow;

/// Bytes to send. Strings, slices and vectors convert into this type.
#[derive(Clone, Debug)]
pub struct Body<'a>(pub(super) Cow<'a, [u8]>);

impl<'a> From<&'a str> for Body<'a> {
    fn from(text: &'a str) -> Self {
        Body(Cow::Borrowed(text.as_bytes()))
    }
}

impl From<String> for Body<'_> {
    fn from(text: String) -> Self {
        Body(Cow::Owned(text.into_bytes()))
    }
}

impl<'a> From<&'a String> for Body<'a> {
    fn from(text: &'a String) -> Self {
        Body(Cow::Borrowed(text.as_bytes()))
    }
}

impl<'a> From<&'a [u8]> for Body<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Body(Cow::Borrowed(bytes))
    }
}

impl<'a, const N: usize> From<&'a [u8; N]> for Body<'a> {
    fn from(bytes: &'a [u8; N]) -> Self {
        Body(Cow::Borrowed(bytes))
    }
}

impl<'a> From<&'a Vec<u8>> for Body<'a> {
    fn from(bytes: &'a Vec<u8>) -> Self {
        Body(Cow::Borrowed(bytes))
    }
}

impl From<Vec<u8>> for Body<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Body(Cow::Owned(bytes))
    }
}

impl<'a> From<&'a Bytes> for Body<'a> {
    fn from(bytes: &'a bytes::Bytes) -> Self {
        Body(Cow::Borrowed(bytes))
    }
}
