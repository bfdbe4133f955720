//! The wire format of a user's message. The first byte marks the message as raw or typed. A typed message continues
//! with a fixed header of kind and version. The body follows.
//!
//! ```text
//! 00 body...                       bytes as they were given
//! 01 kind:u32 version:u16 body...  a typed message, little endian
//! 02, 03                           the same, sent to one node only
//! ```

use super::id::Kind;

/// Each node announces this name in the handshake, because a node of version 0.3.0 marks messages as private only for
/// peers that have announced it.
pub const PRIVATE_MESSAGES: &str = "private_messages";
/// The bit of the first byte that marks a message to one node.
const PRIVATE: u8 = 2;

/// Identifies the type of a body by the hash of a stable name and a version.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    /// Hash of the type's stable name.
    pub kind: Kind,
    /// Version of the type's encoding.
    pub version: u16,
}

impl Envelope {
    /// Bytes of the header.
    pub const BYTES: usize = 6;

    /// Appends the header.
    pub fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.kind.0.to_le_bytes());
        out.extend_from_slice(&self.version.to_le_bytes());
    }

    /// Splits a message into its header and body; `None` if it is too short.
    pub fn take(message: &[u8]) -> Option<(Envelope, &[u8])> {
        let (kind, rest) = message.split_first_chunk::<4>()?;
        let (version, body) = rest.split_first_chunk::<2>()?;
        let envelope = Envelope { kind: Kind(u32::from_le_bytes(*kind)), version: u16::from_le_bytes(*version) };
        Some((envelope, body))
    }
}

/// A user's message: bare bytes, or a typed body.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Content<'a> {
    /// Bytes as they were given.
    Bytes(&'a [u8]),
    /// The encoded value of the type that the envelope names.
    Typed(Envelope, &'a [u8]),
}

impl<'a> Content<'a> {
    /// Returns the length in wire format.
    #[inline]
    pub fn encoded_len(self) -> usize {
        match self {
            Content::Bytes(body) => 1 + body.len(),
            Content::Typed(_, body) => 1 + Envelope::BYTES + body.len(),
        }
    }

    /// Appends the message in wire format.
    #[inline(always)]
    pub fn put(self, out: &mut Vec<u8>) {
        match self {
            Content::Bytes(body) => {
                out.push(0);
                out.extend_from_slice(body);
            }
            Content::Typed(envelope, body) => {
                out.push(1);
                envelope.put(out);
                out.extend_from_slice(body);
            }
        }
    }

    /// Appends the message in wire format, marked as private (for one node only).
    #[inline]
    pub fn put_private(self, out: &mut Vec<u8>) {
        let start = out.len();
        self.put(out);
        out[start] |= PRIVATE;
    }

    /// Whether a message in its wire form is for one node only.
    #[inline]
    pub fn is_private(message: &[u8]) -> bool {
        message.first().is_some_and(|first| first & PRIVATE != 0)
    }

    /// Parses the wire format. Returns `None` if the message is malformed.
    #[inline]
    pub fn take(message: &'a [u8]) -> Option<Self> {
        let (first, rest) = message.split_first()?;
        match first & !PRIVATE {
            0 => Some(Content::Bytes(rest)),
            1 => Envelope::take(rest).map(|(envelope, body)| Content::Typed(envelope, body)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_reads_what_it_writes_and_nothing_else() {
        let envelope = Envelope { kind: Kind::of("chat"), version: 3 };
        for content in [Content::Bytes(b""), Content::Bytes(b"hello"), Content::Typed(envelope, b"body")] {
            let mut wire = Vec::new();
            content.put(&mut wire);
            assert_eq!(Content::take(&wire), Some(content));
            assert!(!Content::is_private(&wire));
            wire.clear();
            content.put_private(&mut wire);
            assert_eq!(Content::take(&wire), Some(content));
            assert!(Content::is_private(&wire));
        }
        assert_eq!(Content::take(b""), None);
        assert_eq!(Content::take(b"\x01short"), None);
        assert_eq!(Content::take(b"\x04hello"), None);
    }
}
