//! Decodes the text files that users bring.
//!
//! The input is UTF-8, unless a byte order mark says UTF-16. The mark is dropped. Invalid bytes are an error that names
//! their line.

use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;
use std::io::{self, ErrorKind};
#[cfg(feature = "cli")]
use {
    encoding_rs_rw::{DecodingReader, MalformedError},
    std::io::{BufReader, Read},
};

const ADVICE: &str = "save the file as UTF-8";

/// Returns the content of a file as text.
///
/// # Errors
/// The bytes are not valid text. The message names the line.
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    decode_slice(&bytes).map(Cow::into_owned)
}

/// As [`decode`], without copying UTF-8.
///
/// # Errors
/// As [`decode`].
pub fn decode_slice(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    if !has_errors {
        return Ok(text);
    }
    let mut lines = LineCounter::default();
    lines.add(text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default().as_bytes());
    Err(lines.invalid(encoding, ADVICE))
}

/// Decodes a stream to UTF-8. The text before an invalid byte is returned first, and then the error.
#[cfg(feature = "cli")]
pub struct Decoder<R> {
    reader: DecodingReader<BufReader<R>>,
    is_lossy: bool,
    /// The encoding in use, for the error message. The reader forgets it at the end of the input.
    encoding: &'static Encoding,
    lines: LineCounter,
    advice: &'static str,
}

#[cfg(feature = "cli")]
impl<R: Read> Decoder<R> {
    /// Reads UTF-8, or UTF-16 with a byte order mark.
    pub fn new(input: R) -> Self {
        Decoder::with_encoding(input, UTF_8, ADVICE)
    }

    /// Reads `encoding`, unless a byte order mark names another one. `advice` ends the error message for invalid bytes.
    pub fn with_encoding(input: R, encoding: &'static Encoding, advice: &'static str) -> Self {
        let reader = DecodingReader::new(BufReader::new(input), encoding.new_decoder());
        Decoder { reader, is_lossy: false, encoding, lines: LineCounter::default(), advice }
    }

    /// As [`Decoder::new`], but replaces invalid bytes by U+FFFD. Only for formats with checksums, whose readers find the
    /// damage themselves, and can tell it from a file that was cut off in the middle of a character.
    pub fn lossy(input: R) -> Self {
        Decoder { is_lossy: true, ..Decoder::new(input) }
    }
}

#[cfg(feature = "cli")]
impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_lossy {
            return self.reader.lossy().read(buffer);
        }
        let read = self.reader.read(buffer);
        self.encoding = self.reader.decoder_ref().map_or(self.encoding, encoding_rs::Decoder::encoding);
        let length = read.map_err(|error| match MalformedError::wrapped_in(&error) {
            Some(_) => self.lines.invalid(self.encoding, self.advice),
            None => error,
        })?;
        self.lines.add(&buffer[..length]);
        Ok(length)
    }
}

/// Counts the lines before an error. A file's lines may end with `\n`, `\r\n` or `\r`.
#[derive(Default)]
struct LineCounter {
    line_feeds: usize,
    carriage_returns: usize,
}

impl LineCounter {
    fn add(&mut self, text: &[u8]) {
        self.line_feeds += text.iter().filter(|byte| **byte == b'\n').count();
        self.carriage_returns += text.iter().filter(|byte| **byte == b'\r').count();
    }

    /// Returns the error for invalid bytes that follow the counted text.
    fn invalid(&self, encoding: &'static Encoding, advice: &str) -> io::Error {
        let line = 1 + self.line_feeds.max(self.carriage_returns);
        io::Error::new(ErrorKind::InvalidData, format!("line {line} is not {}: {advice}", encoding.name()))
    }
}

#[cfg(all(test, feature = "cli"))]
mod tests {
    use super::*;

    #[test]
    fn utf8_and_marked_utf16_give_the_same_text_wherever_a_read_ends() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let tail: String = (0..random.usize(..20)).map(|_| random.char(..)).collect();
            let (text, marked) = (format!("{{\"{tail}"), format!("\u{feff}{{\"{tail}"));
            let forms: [Vec<u8>; 4] = [
                text.clone().into(),
                marked.clone().into(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ];
            for bytes in forms {
                let (first, second) = bytes.split_at(random.usize(..=bytes.len()));
                assert_eq!(io::read_to_string(Decoder::new(first.chain(second))).ok().as_ref(), Some(&text), "{seed}");
                assert_eq!(decode(bytes).ok().as_ref(), Some(&text), "{seed}");
            }
        }
    }

    #[test]
    fn damaged_text_is_refused_with_its_line_and_encoding() {
        for (bytes, why) in [
            (&b"a\nK\xf6ln"[..], "line 2 is not UTF-8"),
            (b"a\r\nb\r\nK\xc3", "line 3 is not UTF-8"),
            (b"a\rK\x9aln\r", "line 2 is not UTF-8"),
            (b"\xff\xfea\0b", "line 1 is not UTF-16"),
            (b"\xff\xfea\0\0\xd8", "UTF-16"),
            (b"\xff\xfea\0\0\xd8b\0", "UTF-16"),
            (b"\xfe\xff\xdc\0", "UTF-16"),
        ] {
            for result in [decode(bytes.into()), io::read_to_string(Decoder::new(bytes))] {
                assert!(result.is_err_and(|error| error.to_string().contains(why)), "{bytes:?}");
            }
        }
        assert_eq!(decode(b"\xff\xfe".into()).ok().as_deref(), Some(""));
    }

    #[test]
    fn a_byte_order_mark_overrides_the_named_encoding() {
        for bytes in [&b"K\xf6ln \x80"[..], "\u{feff}Köln €".as_bytes()] {
            let text = io::read_to_string(Decoder::with_encoding(bytes, encoding_rs::WINDOWS_1252, ""));
            assert_eq!(text.ok().as_deref(), Some("Köln €"));
        }
    }

    #[test]
    fn a_lossy_decoder_reads_a_file_that_is_cut_inside_a_character() {
        assert_eq!(io::read_to_string(Decoder::lossy(&b"a\nzo\xc3"[..])).ok().as_deref(), Some("a\nzo\u{fffd}"));
    }
}
