//! Encodes payloads as bytes, and joins their parts from several covers.

use super::Error;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use std::io::{Read, Write};

/// The reason in [`Error::Options`] if a payload is spread over more images than were given.
pub(crate) const PARTS_MISSING: &str =
    "not all parts of the payload are among these images; give all of them in one call";

/// The data to hide in an image.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// Text, which is also extracted as text.
    Text(String),
    /// Any bytes.
    Bytes(Vec<u8>),
    /// A file with its name. An extracted name is untrusted input: use [`Payload::safe_name`] to write the file.
    File {
        /// At most 65,535 bytes.
        name: String,
        /// The contents of the file.
        bytes: Vec<u8>,
    },
}

impl Payload {
    /// Returns the contents as bytes, for any kind of payload.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Payload::Text(text) => text.as_bytes(),
            Payload::Bytes(bytes) | Payload::File { bytes, .. } => bytes,
        }
    }

    /// Returns the file name with folders, control characters and leading dots removed. Returns `None` for an empty
    /// result and for other kinds of payload.
    pub fn safe_name(&self) -> Option<String> {
        let Payload::File { name, .. } = self else { return None };
        let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
        let clean: String = last.chars().filter(|c| !c.is_control() && !"<>:\"|?*".contains(*c)).collect();
        let clean = clean.trim_start_matches('.').trim();
        (!clean.is_empty()).then(|| clean.to_string())
    }

    /// Converts the payload to text. Useful for the raw format, which does not record the kind of payload.
    ///
    /// # Errors
    /// [`Error::NotText`] if the bytes are not valid UTF-8.
    pub fn into_text(self) -> Result<String, Error> {
        match self {
            Payload::Text(text) => Ok(text),
            Payload::Bytes(bytes) | Payload::File { bytes, .. } => String::from_utf8(bytes).map_err(|_| Error::NotText),
        }
    }
}

const BYTES: u8 = 0;
const TEXT: u8 = 1;
const FILE: u8 = 2;
/// Flag in the kind byte: the payload is compressed with deflate.
const DEFLATED: u8 = 4;

/// A payload as it is stored: its kind, and bytes that may be compressed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct EncodedPayload {
    pub(super) kind: u8,
    pub(super) bytes: Vec<u8>,
}

impl EncodedPayload {
    pub(super) fn of(payload: &Payload) -> Result<EncodedPayload, Error> {
        let (kind, plain) = match payload {
            Payload::Bytes(bytes) => (BYTES, bytes.clone()),
            Payload::Text(text) => (TEXT, text.clone().into_bytes()),
            Payload::File { name, bytes } => {
                let length = u16::try_from(name.len());
                let length = length.map_err(|_| Error::Options("a file's name is at most 65,535 bytes long"))?;
                (FILE, [&length.to_be_bytes(), name.as_bytes(), bytes].concat())
            }
        };
        let stored = deflated(&plain).filter(|bytes| bytes.len() < plain.len());
        Ok(match stored {
            Some(bytes) => EncodedPayload { kind: kind | DEFLATED, bytes },
            None => EncodedPayload { kind, bytes: plain },
        })
    }

    /// The payload, inflated to at most `bytes_max`.
    pub(super) fn open(self, bytes_max: u64) -> Result<Payload, Error> {
        let mut plain = self.bytes;
        if self.kind & DEFLATED != 0 {
            let mut inflated = Vec::new();
            let limit = bytes_max.saturating_add(1);
            let read = DeflateDecoder::new(&plain[..]).take(limit).read_to_end(&mut inflated);
            read.map_err(|_| Error::Damaged("it cannot be decompressed"))?;
            plain = inflated;
        }
        if plain.len() as u64 > bytes_max {
            return Err(Error::Damaged("it would be greater than the limit for payloads"));
        }
        match self.kind & !DEFLATED {
            BYTES => Ok(Payload::Bytes(plain)),
            TEXT => String::from_utf8(plain).map(Payload::Text).map_err(|_| Error::NotText),
            FILE => {
                let (length, rest) = plain.split_first_chunk::<2>().ok_or(Error::Damaged("a file has no name"))?;
                let split = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)));
                let (name, bytes) = split.ok_or(Error::Damaged("the file name is truncated"))?;
                let name = std::str::from_utf8(name).map_err(|_| Error::Damaged("the file name is not UTF-8"))?;
                Ok(Payload::File { name: name.to_string(), bytes: bytes.to_vec() })
            }
            _ => Err(Error::Newer),
        }
    }
}

/// Compresses with deflate. Returns `None` if the start of a large input is incompressible: most large payloads
/// are already compressed.
fn deflated(plain: &[u8]) -> Option<Vec<u8>> {
    const TRIED: usize = 4 << 10;
    let deflate = |bytes: &[u8], level| {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(level));
        encoder.write_all(bytes).and_then(|()| encoder.finish()).ok()
    };
    if plain.len() > 4 * TRIED {
        let beginning = deflate(&plain[..TRIED], 1)?;
        if beginning.len() > TRIED - TRIED / 50 {
            return None;
        }
    }
    deflate(plain, 6)
}

/// The part of an encoded payload that is stored in one cover.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PayloadPart {
    pub(super) kind: u8,
    /// Part number, counted from 1.
    pub(super) number: u16,
    pub(super) of: u16,
    /// Identifies the payload that this part belongs to.
    pub(super) set: [u8; 8],
    /// Bytes of all parts together.
    pub(super) total: u64,
    pub(super) bytes: Vec<u8>,
}

/// Derives the set id from the content, so that parts of different payloads cannot be mixed.
pub(super) fn set_of(stored: &EncodedPayload) -> [u8; 8] {
    let hash = blake3::hash(&stored.bytes);
    hash.as_bytes().first_chunk().copied().unwrap_or_default()
}

/// Joins the parts, which may be given in any order.
pub(super) fn join(mut parts: Vec<PayloadPart>) -> Result<EncodedPayload, Error> {
    parts.sort_by_key(|part| part.number);
    parts.dedup();
    let first = parts.first().ok_or(Error::NothingFound("no image was given"))?.clone();
    let same = |part: &PayloadPart| {
        (part.kind, part.of, part.set, part.total) == (first.kind, first.of, first.set, first.total)
    };
    if !parts.iter().all(same) {
        return Err(Error::Options("these images hold parts of different payloads"));
    }
    if parts.iter().map(|part| part.number).ne(1..=first.of) {
        return Err(Error::Options(PARTS_MISSING));
    }
    let bytes: Vec<u8> = parts.into_iter().flat_map(|part| part.bytes).collect();
    if bytes.len() as u64 != first.total {
        return Err(Error::Damaged("the length of its parts differs from the declared total"));
    }
    Ok(EncodedPayload { kind: first.kind, bytes })
}
