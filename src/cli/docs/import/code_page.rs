//! Inputs that are not Unicode. Excel saves plain "CSV" in the code page of the system.

use crate::text::Decoder;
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
    /// Whether the first text outside of ASCII was valid UTF-8. In other encodings, that hardly ever happens.
    is_utf8: Rc<Cell<Option<bool>>>,
}

impl Decoding {
    pub(super) fn new(encoding: Option<&'static Encoding>) -> Self {
        Decoding { encoding, is_utf8: Rc::default() }
    }

    /// Returns `input` as UTF-8. A byte order mark is stronger than the named encoding.
    pub(super) fn of<'a>(&self, input: impl Read + 'a) -> Box<dyn Read + 'a> {
        let Some(encoding) = self.encoding else { return Box::new(Decoder::new(input)) };
        Box::new(CodePage {
            input: BufReader::new(input),
            decoder: Some(encoding.new_decoder()),
            ready: io::Cursor::default(),
            is_utf8: self.is_utf8.clone(),
        })
    }

    pub(super) fn warning(&self) -> Option<String> {
        let name = self.encoding.filter(|_| self.is_utf8.get() == Some(true))?.name();
        Some(format!("warning: the input looks like UTF-8, whose letters {name} garbles: leave out --encoding"))
    }
}

struct CodePage<R> {
    input: BufReader<R>,
    /// `None` after the end of the input.
    decoder: Option<encoding_rs::Decoder>,
    ready: io::Cursor<Vec<u8>>,
    is_utf8: Rc<Cell<Option<bool>>>,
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
            if self.is_utf8.get().is_none() && !raw.is_ascii() && decoder.encoding() != encoding_rs::UTF_8 {
                // A read may end inside a character.
                let is_cut =
                    |error: std::str::Utf8Error| error.error_len().is_none() && !raw[..error.valid_up_to()].is_ascii();
                self.is_utf8.set(Some(str::from_utf8(raw).err().is_none_or(is_cut)));
            }
            self.input.consume(used);
            self.ready = io::Cursor::new(text.into_bytes());
            self.decoder.take_if(|_| is_last);
        }
        self.ready.read(buffer)
    }
}
