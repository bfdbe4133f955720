//! Inputs that are not Unicode. Excel saves plain "CSV" in the code page of the system.

use crate::base::text::Decoder;
use encoding_rs::{DecoderResult, Encoding};
use std::cell::Cell;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::rc::Rc;

/// The starts of files that people take for text, and what to do instead.
const BINARY_FORMATS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "this is a workbook (xlsx, ods) or a ZIP archive: save it as CSV, or unpack it"),
    (b"\xd0\xcf\x11\xe0", "this is a workbook (xls): save it as CSV"),
    (b"\x1f\x8b", "this is compressed: pipe it through zcat"),
    (b"\x28\xb5\x2f\xfd", "this is compressed: pipe it through zstdcat"),
    (b"\xfd7zXZ", "this is compressed: pipe it through xzcat"),
];

/// Reads the name of an encoding.
pub(super) fn named(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("known are the names of the web, such as windows-1252, windows-1250, macintosh, shift_jis and gbk")
}

pub(super) fn check_is_text(start: &[u8]) -> Result<(), &'static str> {
    BINARY_FORMATS.iter().find(|(magic, _)| start.starts_with(magic)).map_or(Ok(()), |(_, why)| Err(why))
}

/// The encoding that the user has named, and what its readers have seen.
pub(super) struct Decoding {
    encoding: Option<&'static Encoding>,
    found: Rc<Cell<Found>>,
}

/// What the lines with text outside of ASCII look like.
#[derive(Clone, Copy, Default)]
struct Found {
    /// The first one that is valid UTF-8. In other encodings, that hardly ever happens.
    utf8_line: Option<u64>,
    has_other_line: bool,
}

/// Judges the lines of an input that arrives in pieces.
#[derive(Default)]
struct LineCheck {
    lines: u64,
    last: u8,
    /// The start of a character.
    begun: Vec<u8>,
    /// Whether the present line is valid UTF-8; `None` while it has only ASCII.
    is_utf8: Option<bool>,
}

impl LineCheck {
    fn push(&mut self, byte: u8, found: &mut Found) {
        if !byte.is_ascii() || !self.begun.is_empty() {
            self.begun.push(byte);
            let problem = str::from_utf8(&self.begun).err();
            if problem.is_none_or(|it| it.error_len().is_some()) {
                self.is_utf8 = Some(self.is_utf8 != Some(false) && problem.is_none());
                self.begun.clear();
            }
        }
        if byte == b'\r' || byte == b'\n' && self.last != b'\r' {
            self.lines += 1;
            match self.is_utf8.take() {
                Some(true) => _ = found.utf8_line.get_or_insert(self.lines),
                verdict => found.has_other_line |= verdict.is_some(),
            }
        }
        self.last = byte;
    }
}

impl Decoding {
    pub(super) fn new(encoding: Option<&'static Encoding>) -> Self {
        Decoding { encoding, found: Rc::default() }
    }

    /// Returns `input` as UTF-8. A byte order mark is stronger than the named encoding.
    pub(super) fn of<'a>(&self, input: impl Read + 'a) -> Box<dyn Read + 'a> {
        let Some(encoding) = self.encoding else { return Box::new(Decoder::new(input)) };
        Box::new(CodePage {
            input: BufReader::new(input),
            decoder: Some(encoding.new_decoder()),
            ready: io::Cursor::default(),
            check: LineCheck::default(),
            found: self.found.clone(),
        })
    }

    pub(super) fn warning(&self) -> Option<String> {
        let Found { utf8_line, has_other_line } = self.found.get();
        let (name, line) = (self.encoding?.name(), utf8_line?);
        Some(match has_other_line {
            true => format!(
                "warning: line {line} looks like UTF-8, whose letters {name} garbles, but other lines do not: if the input \
                 mixes two encodings, import its parts one by one"
            ),
            false => format!("warning: the input looks like UTF-8, whose letters {name} garbles: leave out --encoding"),
        })
    }
}

struct CodePage<R> {
    input: BufReader<R>,
    /// `None` after the end of the input.
    decoder: Option<encoding_rs::Decoder>,
    ready: io::Cursor<Vec<u8>>,
    check: LineCheck,
    found: Rc<Cell<Found>>,
}

impl<R: Read> Read for CodePage<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder
            && self.ready.fill_buf()?.is_empty()
        {
            let raw = self.input.fill_buf()?;
            let (is_last, mut text) = (raw.is_empty(), String::with_capacity(3 * raw.len() + 16));
            let (result, used) = decoder.decode_to_string_without_replacement(raw, &mut text, is_last);
            if let DecoderResult::Malformed(..) = result {
                let why = format!("the text is not {}: correct --encoding", decoder.encoding().name());
                return Err(io::Error::new(ErrorKind::InvalidData, why));
            }
            if decoder.encoding() != encoding_rs::UTF_8 && decoder.encoding().is_ascii_compatible() {
                let mut found = self.found.get();
                // The last line may lack its break.
                raw[..used].iter().chain(is_last.then_some(&b'\n')).for_each(|byte| self.check.push(*byte, &mut found));
                self.found.set(found);
            }
            self.input.consume(used);
            self.ready = io::Cursor::new(text.into_bytes());
            self.decoder.take_if(|_| is_last);
        }
        self.ready.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_in_another_encoding_is_named_wherever_a_read_ends() {
        let cases: [(&[u8], Option<&str>); 4] = [
            (b"a\r\nZ\xfcrich\r\nK\xc3\xb6ln", Some("line 3 looks like UTF-8")),
            (b"K\xc3\xb6ln\rZ\xfc\r", Some("line 1 looks like UTF-8")),
            (b"a\nK\xc3\xb6ln\n", Some("the input looks like UTF-8")),
            (b"\x84gro\xdf\x93\n\xc3\n", None),
        ];
        for (input, told) in cases {
            for at in 0..input.len() {
                let decoding = Decoding::new(Some(encoding_rs::WINDOWS_1252));
                io::copy(&mut decoding.of(input[..at].chain(&input[at..])), &mut io::sink()).expect("text");
                let warning = decoding.warning();
                assert!(warning.as_ref().zip(told).map_or(warning.as_deref() == told, |(it, told)| it.contains(told)));
            }
        }
    }
}
