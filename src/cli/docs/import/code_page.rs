//! Inputs that are not Unicode. Excel saves plain "CSV" in the code page of the system.

use crate::text::Decoder;
use encoding_rs::{DecoderResult, Encoding};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};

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

/// Returns `input` as UTF-8. A byte order mark is stronger than `encoding`.
pub(super) fn decoded<'a>(input: impl Read + 'a, encoding: Option<&'static Encoding>) -> Box<dyn Read + 'a> {
    let Some(encoding) = encoding else { return Box::new(Decoder::new(input)) };
    Box::new(CodePage {
        input: BufReader::new(input),
        decoder: Some(encoding.new_decoder()),
        ready: io::Cursor::default(),
    })
}

struct CodePage<R> {
    input: BufReader<R>,
    /// `None` after the end of the input.
    decoder: Option<encoding_rs::Decoder>,
    ready: io::Cursor<Vec<u8>>,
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
            self.input.consume(used);
            self.ready = io::Cursor::new(text.into_bytes());
            self.decoder.take_if(|_| is_last);
        }
        self.ready.read(buffer)
    }
}
