//! Reads text as editors, shells and spreadsheets save it.
//!
//! A byte order mark is dropped, and UTF-16 and UTF-32 become UTF-8. UTF-16 without a mark is recognised by the zero
//! bytes in its first two characters. All other input passes unchanged, so each parser checks UTF-8 itself.

use std::io::{self, ErrorKind, Read};

/// Size of a read from the input, in bytes.
const CHUNK_BYTES: usize = 16 << 10;
/// Number of bytes that decide the encoding.
const HEAD_BYTES: usize = 4;

/// Returns the content of a file as text.
///
/// # Errors
/// The bytes are not Unicode. The message names the line.
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    let mut utf8 = Vec::new();
    if is_plain(&bytes) {
        utf8 = bytes;
    } else {
        Decoder::new(&bytes[..]).read_to_end(&mut utf8)?;
    }
    String::from_utf8(utf8).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = 1 + valid.iter().filter(|byte| **byte == b'\n').count();
        io::Error::new(ErrorKind::InvalidData, format!("line {line} is not UTF-8: save the file as UTF-8"))
    })
}

/// Returns whether a [`Decoder`] would leave the input with this start unchanged.
pub fn is_plain(start: &[u8]) -> bool {
    Encoding::of(start) == (Encoding::Utf8, 0)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    /// UTF-16 or UTF-32.
    Wide {
        unit_bytes: usize,
        is_big_endian: bool,
    },
}

impl Encoding {
    /// Returns the encoding, and the length of its mark.
    fn of(start: &[u8]) -> (Self, usize) {
        let wide = |unit_bytes, is_big_endian| Encoding::Wide { unit_bytes, is_big_endian };
        match start {
            [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, 3),
            [0xff, 0xfe, 0, 0, ..] => (wide(4, false), 4),
            [0, 0, 0xfe, 0xff, ..] => (wide(4, true), 4),
            [0xff, 0xfe, ..] => (wide(2, false), 2),
            [0xfe, 0xff, ..] => (wide(2, true), 2),
            [1..=255, 0, 1..=255, 0, ..] => (wide(2, false), 0),
            [0, 1..=255, 0, 1..=255, ..] => (wide(2, true), 0),
            _ => (Encoding::Utf8, 0),
        }
    }
}

/// Reads a stream as UTF-8. See [the module](self).
pub struct Decoder<R> {
    input: R,
    /// `None` before the first read.
    encoding: Option<Encoding>,
    /// Bytes that are read, but not decoded.
    raw: Vec<u8>,
    /// Bytes that are decoded, but not returned.
    ready: io::Cursor<Vec<u8>>,
}

impl<R: Read> Decoder<R> {
    /// Reads nothing yet.
    pub fn new(input: R) -> Self {
        Decoder { input, encoding: None, raw: Vec::new(), ready: io::Cursor::default() }
    }

    fn start(&mut self) -> io::Result<Encoding> {
        let missing = HEAD_BYTES.saturating_sub(self.raw.len());
        self.input.by_ref().take(missing as u64).read_to_end(&mut self.raw)?;
        let (encoding, mark) = Encoding::of(&self.raw);
        self.raw.drain(..mark);
        // A program that takes the mark for text writes a second one.
        if mark == 3 && self.raw == [0xef] {
            self.input.by_ref().take(2).read_to_end(&mut self.raw)?;
            self.raw.drain(..if self.raw.starts_with("\u{feff}".as_bytes()) { 3 } else { 0 });
        }
        if encoding == Encoding::Utf8 {
            self.ready = io::Cursor::new(std::mem::take(&mut self.raw));
        }
        Ok(*self.encoding.insert(encoding))
    }

    /// Decodes the whole characters at the start of `raw`. Returns false if there is none yet.
    fn convert(&mut self, unit_bytes: usize, is_big_endian: bool) -> io::Result<bool> {
        let append = |number: u32, byte: &u8| number << 8 | u32::from(*byte);
        let number =
            |unit: &[u8]| if is_big_endian { unit.iter().fold(0, append) } else { unit.iter().rfold(0, append) };
        let (mut units, mut text, mut used) = (self.raw.chunks_exact(unit_bytes).map(number), String::new(), 0);
        while let Some(first) = units.next() {
            let (character, length) = match first {
                0xd800..=0xdbff if unit_bytes == 2 => match units.next() {
                    Some(second) => (char::decode_utf16([first as u16, second as u16]).next().and_then(Result::ok), 4),
                    None => break,
                },
                _ => (char::from_u32(first), unit_bytes),
            };
            match character {
                Some(character) => text.push(character),
                None if used == 0 => return Err(damaged(unit_bytes)),
                // The text before the damage comes first, so that the caller knows the place.
                None => break,
            }
            used += length;
        }
        self.raw.drain(..used);
        self.ready = io::Cursor::new(text.into_bytes());
        Ok(used > 0)
    }
}

fn damaged(unit_bytes: usize) -> io::Error {
    let why = format!("the text starts as UTF-{}, but is damaged or cut off: save it as UTF-8", 8 * unit_bytes);
    io::Error::new(ErrorKind::InvalidData, why)
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let encoding = self.encoding.map_or_else(|| self.start(), Ok)?;
        if self.ready.position() < self.ready.get_ref().len() as u64 {
            return self.ready.read(buffer);
        }
        let Encoding::Wide { unit_bytes, is_big_endian } = encoding else { return self.input.read(buffer) };
        while !self.convert(unit_bytes, is_big_endian)? {
            let mut chunk = [0; CHUNK_BYTES];
            match self.input.read(&mut chunk)? {
                0 if self.raw.is_empty() => return Ok(0),
                0 => return Err(damaged(unit_bytes)),
                length => self.raw.extend_from_slice(&chunk[..length]),
            }
        }
        self.ready.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_of_unicode_give_the_same_text_wherever_a_read_ends() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let tail: String = (0..random.usize(..20)).map(|_| random.char(..)).collect();
            let (text, marked) = (format!("{{\"{tail}"), format!("\u{feff}{{\"{tail}"));
            let forms: [Vec<u8>; 8] = [
                text.clone().into(),
                marked.clone().into(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                marked.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect(),
                marked.chars().flat_map(|c| u32::from(c).to_be_bytes()).collect(),
            ];
            for bytes in forms {
                let (first, second) = bytes.split_at(random.usize(..=bytes.len()));
                assert_eq!(io::read_to_string(Decoder::new(first.chain(second))).ok().as_ref(), Some(&text), "{seed}");
                assert_eq!(decode(bytes).ok().as_ref(), Some(&text), "{seed}");
            }
        }
    }

    #[test]
    fn damaged_text_is_refused_with_its_cause() {
        for (bytes, why) in [
            (&b"a\nK\xf6ln"[..], "line 2 is not UTF-8"),
            (b"\xff\xfea\0b", "UTF-16"),
            (b"\xff\xfea\0\0\xd8", "UTF-16"),
            (b"\xff\xfea\0\0\xd8b\0", "UTF-16"),
            (b"\xfe\xff\xdc\0", "UTF-16"),
            (b"\xff\xfe\0\0\0\0\x11\0", "UTF-32"),
        ] {
            assert!(decode(bytes.into()).is_err_and(|error| error.to_string().contains(why)), "{bytes:?}");
        }
        assert_eq!(decode(b"\xff\xfe".into()).ok().as_deref(), Some(""));
    }
}
