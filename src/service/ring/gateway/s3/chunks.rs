//! Decodes a body in the `aws-chunked` encoding, and checks its signatures.
//!
//! ```text
//!   <hexadecimal length>[;chunk-signature=<signature>] CRLF <bytes> CRLF      for each chunk
//!   0[;chunk-signature=<signature>] CRLF                                      the end
//!   <name>:<value> CRLF                                                       the trailer, if one was announced
//! ```
//!
//! Bytes are returned before their signature is checked. They are authentic only if [`Chunks::finish`] succeeds.

use super::error::{S3Error, S3Result};
use super::signature::ChunkSigner;
use bytes::Bytes;
use ring::digest::{Context, SHA256};

/// Maximum length of a line, in bytes.
const LINE_BYTES_MAX: usize = 256;
/// Maximum number of lines after the last chunk, including empty ones.
const TRAILER_LINES_MAX: usize = 8;

/// An incremental decoder of one body.
pub(super) struct Chunks {
    signer: Option<ChunkSigner>,
    state: State,
    line: Vec<u8>,
    /// The SHA-256 of the present chunk, and the signature that it claims.
    chunk: (Context, String),
    trailer: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Length,
    /// Inside a chunk's data, with this number of bytes left.
    Bytes(u64),
    AfterBytes,
    Trailer,
}

fn malformed(why: &str) -> S3Error {
    S3Error::bad("IncompleteBody", format!("the body is no valid aws-chunked: {why}"))
}

impl Chunks {
    /// Without a signer, the chunks have no signatures.
    pub(super) fn new(signer: Option<ChunkSigner>) -> Self {
        let chunk = (Context::new(&SHA256), String::new());
        Chunks { signer, state: State::Length, line: Vec::new(), chunk, trailer: Vec::new() }
    }

    /// Consumes `input` up to the next bytes of the content, and returns these. Returns `None` when all is consumed.
    pub(super) fn next(&mut self, input: &mut Bytes) -> S3Result<Option<Bytes>> {
        while !input.is_empty() {
            if let State::Bytes(left) = self.state {
                let bytes = input.split_to(left.min(input.len() as u64) as usize);
                if self.signer.is_some() {
                    self.chunk.0.update(&bytes);
                }
                let left = left - bytes.len() as u64;
                self.state = if left > 0 { State::Bytes(left) } else { State::AfterBytes };
                return Ok(Some(bytes));
            }
            let end = input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n');
            let length = end.map_or(input.len(), |end| end + 1);
            if self.line.len() + length > LINE_BYTES_MAX {
                return Err(malformed("a line is too long"));
            }
            self.line.extend_from_slice(&input.split_to(length));
            if end.is_some() {
                let line =
                    String::from_utf8(std::mem::take(&mut self.line)).map_err(|_| malformed("a line is no text"))?;
                self.state = self.after_line(line.trim_end_matches(['\r', '\n']))?;
            }
        }
        Ok(None)
    }

    /// Takes a line, and returns the next state.
    fn after_line(&mut self, line: &str) -> S3Result<State> {
        match self.state {
            State::Length => {
                let (length, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
                self.chunk.1 = signature.into();
                match u64::from_str_radix(length, 16).map_err(|_| malformed("a chunk has no length"))? {
                    0 => self.check_chunk().map(|()| State::Trailer),
                    length => Ok(State::Bytes(length)),
                }
            }
            State::AfterBytes if line.is_empty() => self.check_chunk().map(|()| State::Length),
            State::Trailer if self.trailer.len() < TRAILER_LINES_MAX => {
                self.trailer.push(line.into());
                Ok(State::Trailer)
            }
            _ => Err(malformed("a chunk or the trailer is too long")),
        }
    }

    fn check_chunk(&mut self) -> S3Result<()> {
        let Some(signer) = &mut self.signer else { return Ok(()) };
        let sum = std::mem::replace(&mut self.chunk.0, Context::new(&SHA256)).finish();
        signer.check_chunk(sum.as_ref(), &self.chunk.1)
    }

    /// Ends the body. Returns the value of the trailer with the `announced` name.
    pub(super) fn finish(mut self, announced: Option<&str>) -> S3Result<Option<String>> {
        if self.state != State::Trailer || !self.line.is_empty() {
            return Err(malformed("it ends too early"));
        }
        let mut lines = self.trailer.iter().filter(|line| !line.is_empty());
        let mut value_of = |name: &str| match lines.next().and_then(|line| line.split_once(':')) {
            Some((given, value)) if given.eq_ignore_ascii_case(name) => Ok(value.trim().to_owned()),
            _ => Err(malformed(&format!("its trailer lacks {name}"))),
        };
        let value = announced.map(&mut value_of).transpose()?;
        if let (Some(signer), Some(name), Some(value)) = (&mut self.signer, announced, &value) {
            signer.check_trailer(&format!("{name}:{value}\n"), &value_of("x-amz-trailer-signature")?)?;
        }
        lines.next().map_or(Ok(value), |_| Err(malformed("it has a trailer that x-amz-trailer does not name")))
    }
}

/// The signatures are the examples of Amazon's S3 API Reference.
#[cfg(test)]
mod tests {
    use super::super::signature::tests::signer;
    use super::*;

    const CRC: &str = "x-amz-checksum-crc32c";

    fn framed(signatures: [&str; 3], end: &str) -> Vec<u8> {
        let chunk = |(length, signature): (usize, &str)| {
            format!(
                "{length:x};chunk-signature={signature}\r\n{}{}",
                "a".repeat(length),
                if length > 0 { "\r\n" } else { end }
            )
        };
        String::from_iter([65_536, 1024, 0].into_iter().zip(signatures).map(chunk)).into_bytes()
    }

    /// Returns the length of the content, and the trailer.
    fn read(body: &[u8], seed: Option<&str>, trailer: Option<&str>, step: usize) -> S3Result<(usize, Option<String>)> {
        let (mut chunks, mut length) = (Chunks::new(seed.map(signer)), 0);
        for mut input in body.chunks(step).map(Bytes::copy_from_slice) {
            while let Some(bytes) = chunks.next(&mut input)? {
                length += bytes.len();
            }
        }
        Ok((length, chunks.finish(trailer)?))
    }

    #[test]
    fn a_changed_or_missing_byte_fails_a_signed_body() {
        let seed = Some("4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9");
        let signatures = [
            "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
            "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
            "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
        ];
        let body = framed(signatures, "\r\n");
        for step in [7, 100_000] {
            assert_eq!(read(&body, seed, None, step), Ok((66_560, None)));
        }
        for at in [0, 30, 500, 65_700, 66_000, body.len() - 10] {
            let mut changed = body.clone();
            changed[at] ^= 1;
            assert!(read(&changed, seed, None, 4096).is_err() && read(&body[..at], seed, None, 4096).is_err(), "{at}");
        }
    }

    #[test]
    fn a_signed_trailer_is_checked() {
        let seed = Some("106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e");
        let signatures = [
            "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
            "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
            "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
        ];
        let signature =
            "x-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n\r\n";
        let with = |end: String| read(&framed(signatures, &end), seed, Some(CRC), 4096);
        assert_eq!(with(format!("{CRC}:sOO8/Q==\r\n{signature}")), Ok((66_560, Some("sOO8/Q==".into()))));
        assert!(
            with(format!("{CRC}:sOO8/A==\r\n{signature}")).is_err() && with(format!("{CRC}:sOO8/Q==\r\n")).is_err()
        );
    }

    #[test]
    fn only_the_announced_trailer_counts() {
        let body = format!("3\r\nabc\r\n0\r\n{CRC}:x\r\n\r\n");
        assert_eq!(read(body.as_bytes(), None, Some(CRC), 1), Ok((3, Some("x".into()))));
        assert!(read(body.as_bytes(), None, None, 1).is_err() && read(b"0\r\n\r\n", None, Some(CRC), 1).is_err());
        assert!(read(b"2\r\nabc\r\n0\r\n\r\n", None, None, 1).is_err());
    }
}
