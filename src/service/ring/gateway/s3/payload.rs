//! Reads the body of a write, and checks it against all that its request claims: the length, the framing, and each hash.
//!
//! [`Payload`] does the checks without I/O. [`Incoming`] feeds it in batches, from a client or from another object.

use super::super::bodies;
use super::super::failover_read::FailoverRead;
use super::checksum::{Algorithm, Checksum, ChecksumHasher};
use super::chunks::Chunks;
use super::error::{S3Error, S3Result};
use super::request::S3Request;
use super::signature::{ChunkSigner, UNSIGNED};
use super::xml::{self, Element};
use crate::service::ring::text::SIZE_MAX;
use axum::body::Body;
use bytes::Bytes;
use data_encoding::{BASE64, HEXLOWER, HEXLOWER_PERMISSIVE};
use hyper::StatusCode;
use md5::{Digest, Md5};
use ring::digest::{Context, SHA256};
use std::time::Duration;
use tokio::time::Instant;

/// A batch ends after so many bytes.
const BATCH_BYTES: usize = 512 << 10;
/// A batch also ends after this time, because a node disconnects a client that is silent for long.
const BATCH_TIME: Duration = Duration::from_millis(500);
/// A larger batch is hashed on another thread, so that it delays no other connection.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// The time that a client may take for each byte, on average. Without a minimum rate, a slow client could hold its
/// reserved disk space for ever.
const TIME_FOR_BYTE: Duration = Duration::from_millis(1);

/// Decodes and checks one body, block by block.
pub(super) struct Payload {
    /// The announced length of the content, in bytes. `taken` counts the bytes received so far.
    size: u64,
    taken: u64,
    chunks: Option<Chunks>,
    md5: Md5,
    claimed_md5: Option<Vec<u8>>,
    /// The hash so far, and the one that the signature covers.
    sha256: Option<(Context, Vec<u8>)>,
    hasher: Option<ChecksumHasher>,
    claimed_sum: ClaimedSum,
}

/// Where the client gives its checksum.
enum ClaimedSum {
    Nowhere,
    Header(String),
    Trailer(Algorithm),
}

/// The sums of a content that has passed all checks.
pub(super) struct Sums {
    /// In hexadecimal digits.
    pub(super) md5: String,
    pub(super) checksum: Option<Checksum>,
}

fn invalid(why: &str) -> S3Error {
    S3Error::bad("InvalidRequest", why)
}

/// Returns the algorithm that a request names, without giving a value.
pub(super) fn named_algorithm(request: &S3Request) -> S3Result<Option<Algorithm>> {
    let name = request.header("x-amz-checksum-algorithm").or(request.header("x-amz-sdk-checksum-algorithm"));
    let find = |name: &str| {
        let known = Algorithm::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name));
        known.ok_or_else(|| S3Error::unsupported(format!("the checksum {name:.16}")))
    };
    name.map(find).transpose()
}

/// Returns the checksum in the headers of a request.
pub(super) fn checksum_header(request: &S3Request) -> S3Result<Option<Checksum>> {
    let given = |algorithm: Algorithm| Some(Checksum { algorithm, value: request.header(algorithm.header())?.into() });
    let mut all = Algorithm::ALL.into_iter().filter_map(given);
    let first = all.next();
    all.next().map_or(Ok(first), |_| Err(invalid("send only one checksum")))
}

/// Returns the length of the content. `None` if the request has no body at all.
pub(super) fn announced_size(request: &S3Request, is_framed: bool) -> S3Result<Option<u64>> {
    let name = if is_framed { "x-amz-decoded-content-length" } else { "content-length" };
    match request.header(name).map(str::parse) {
        Some(Ok(size @ ..=SIZE_MAX)) => Ok(Some(size)),
        Some(_) => Err(S3Error::bad("EntityTooLarge", format!("{name} must be a number up to {SIZE_MAX}"))),
        None if is_framed || request.headers.contains_key("transfer-encoding") => Err(no_length(name)),
        None => Ok(None),
    }
}

pub(super) fn no_length(header: &str) -> S3Error {
    S3Error::new(StatusCode::LENGTH_REQUIRED, "MissingContentLength", format!("send {header}, or upload in parts"))
}

impl Payload {
    /// Takes plain bytes, of which only the length is known.
    pub(super) fn of_size(size: u64) -> Self {
        let (md5, claimed_sum) = (Md5::new(), ClaimedSum::Nowhere);
        Payload { size, taken: 0, chunks: None, md5, claimed_md5: None, sha256: None, hasher: None, claimed_sum }
    }

    /// Prepares the checks of a request's body. `signed` is the signed value of `x-amz-content-sha256`, and selects the
    /// framing. The request's checksum is checked only after [`Payload::with_checksum_of`].
    pub(super) fn of(
        request: &S3Request,
        signed: &str,
        signer: impl FnOnce() -> Option<ChunkSigner>,
    ) -> S3Result<Self> {
        let (chunks, sha256) = match signed {
            UNSIGNED => (None, None),
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => (Some(Chunks::new(None)), None),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => {
                let signer = signer().ok_or_else(|| invalid("signed chunks need a signature of version 4"))?;
                (Some(Chunks::new(Some(signer))), None)
            }
            hash => {
                let hash = HEXLOWER_PERMISSIVE.decode(hash.as_bytes()).ok().filter(|hash| hash.len() == 32);
                let hash = hash.ok_or_else(|| S3Error::argument("x-amz-content-sha256 has an unknown value"))?;
                (None, Some((Context::new(&SHA256), hash)))
            }
        };
        let size = announced_size(request, chunks.is_some())?.unwrap_or(0);
        // Refuse a request whose headers suggest `aws-chunked`, but whose `x-amz-content-sha256` does not select it.
        // Otherwise the framing would be stored as the content.
        let looks_framed =
            request.headers.get_all("content-encoding").iter().any(|it| it.to_str().is_ok_and(names_framing))
                || request.headers.contains_key("x-amz-trailer")
                || request.header("x-amz-decoded-content-length").is_some_and(|length| length.parse() != Ok(size));
        if looks_framed && chunks.is_none() {
            return Err(invalid("a body in chunks needs a STREAMING value in x-amz-content-sha256"));
        }
        let md5 = |text: &str| {
            let md5 = BASE64.decode(text.as_bytes()).ok().filter(|md5| md5.len() == 16);
            md5.ok_or_else(|| S3Error::bad("InvalidDigest", "Content-MD5 must be 16 bytes in Base64"))
        };
        let claimed_md5 = request.header("content-md5").map(md5).transpose()?;
        Ok(Payload { chunks, sha256, claimed_md5, ..Payload::of_size(size) })
    }

    /// Also checks the checksum that the request gives, in a header or in the trailer.
    pub(super) fn with_checksum_of(mut self, request: &S3Request) -> S3Result<Self> {
        let algorithm = match (checksum_header(request)?, request.header("x-amz-trailer")) {
            (None, None) => None,
            (Some(Checksum { algorithm, value }), None) => {
                self.claimed_sum = ClaimedSum::Header(value);
                Some(algorithm)
            }
            (None, Some(name)) => {
                let known = Algorithm::ALL.into_iter().find(|it| it.header().eq_ignore_ascii_case(name.trim()));
                let algorithm = known.ok_or_else(|| S3Error::unsupported(format!("the trailer {name:.64}")))?;
                self.claimed_sum = ClaimedSum::Trailer(algorithm);
                Some(algorithm)
            }
            (Some(_), Some(_)) => return Err(invalid("send only one checksum")),
        };
        self.summing(algorithm)?.summing(named_algorithm(request)?)
    }

    /// Also computes this checksum.
    pub(super) fn summing(mut self, algorithm: Option<Algorithm>) -> S3Result<Self> {
        match algorithm
            .map(|wanted| (wanted, self.hasher.get_or_insert_with(|| ChecksumHasher::new(wanted)).algorithm()))
        {
            Some((wanted, given)) if wanted != given => {
                Err(invalid(&format!("the checksum must be {}, not {}", wanted.name(), given.name())))
            }
            _ => Ok(self),
        }
    }

    /// Returns the announced length of the content, in bytes.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Takes the next bytes of the body, and adds their content to `content`.
    pub(super) fn add(&mut self, mut input: Bytes, content: &mut Vec<Bytes>) -> S3Result<()> {
        while let Some(bytes) = match &mut self.chunks {
            Some(chunks) => chunks.next(&mut input)?,
            None => Some(std::mem::take(&mut input)).filter(|bytes| !bytes.is_empty()),
        } {
            self.taken += bytes.len() as u64;
            // Never forward more than the announced size: the node would parse the excess as the labels, which follow
            // the content.
            if self.taken > self.size {
                return Err(S3Error::bad("IncompleteBody", format!("the body is longer than {} bytes", self.size)));
            }
            self.md5.update(&bytes);
            self.sha256.iter_mut().for_each(|(context, _)| context.update(&bytes));
            self.hasher.iter_mut().for_each(|hasher| hasher.add(&bytes));
            content.push(bytes);
        }
        Ok(())
    }

    /// Ends the body. Until this has succeeded, nothing of the content may be used.
    pub(super) fn finish(self) -> S3Result<Sums> {
        let Payload { size, taken, chunks, md5, claimed_md5, sha256, hasher, claimed_sum } = self;
        let trailer = if let ClaimedSum::Trailer(algorithm) = claimed_sum { Some(algorithm.header()) } else { None };
        let trailer = chunks.map(|chunks| chunks.finish(trailer)).transpose()?.flatten();
        if taken < size {
            return Err(S3Error::bad("IncompleteBody", format!("the body has {taken} of {size} bytes")));
        }
        let differs =
            |code, what: &str| Err(S3Error::bad(code, format!("the body does not have its {what}: send it again")));
        if sha256.is_some_and(|(context, signed)| context.finish().as_ref() != signed) {
            return differs("XAmzContentSHA256Mismatch", "x-amz-content-sha256");
        }
        let (md5, checksum) = (md5.finalize(), hasher.map(ChecksumHasher::finish));
        if claimed_md5.is_some_and(|claimed| claimed != md5[..]) {
            return differs("BadDigest", "Content-MD5");
        }
        let claimed = if let ClaimedSum::Header(value) = claimed_sum { Some(value) } else { trailer };
        match (claimed, checksum) {
            (Some(claimed), Some(own)) if claimed != own.value => differs("BadDigest", own.algorithm.header()),
            (_, checksum) => Ok(Sums { md5: HEXLOWER.encode(&md5), checksum }),
        }
    }
}

/// Returns whether a value of `Content-Encoding` names the framing.
pub(super) fn names_framing(encodings: &str) -> bool {
    encodings.split(',').any(|encoding| encoding.trim().eq_ignore_ascii_case("aws-chunked"))
}

/// Where the bytes come from.
pub(super) enum Source<'b> {
    /// The request's body, and the time for which the client may be silent.
    Client(&'b mut Body, Duration),
    Ring(Box<FailoverRead>),
}

/// The content of a write, read in batches that have passed through a [`Payload`].
pub(super) struct Incoming<'b> {
    source: Source<'b>,
    size: u64,
    /// How far the client lags behind the lowest allowed rate.
    delay: Duration,
    /// `None` after the last batch.
    payload: Option<Box<Payload>>,
}

/// Some bytes of the content. Only the last batch has the sums, and they prove that all batches have passed the checks.
pub(super) struct Batch {
    pub(super) content: Vec<Bytes>,
    pub(super) sums: Option<Sums>,
}

impl<'b> Incoming<'b> {
    pub(super) fn new(source: Source<'b>, payload: Payload) -> Self {
        Incoming { source, size: payload.size(), delay: Duration::ZERO, payload: Some(payload.into()) }
    }

    /// Returns the length of the whole content, in bytes.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) async fn next(&mut self) -> S3Result<Batch> {
        let (mut inputs, mut bytes, mut has_ended, began) = (Vec::new(), 0, false, Instant::now());
        while !has_ended && bytes < BATCH_BYTES && began.elapsed() < BATCH_TIME {
            let input = match &mut self.source {
                Source::Client(body, time_limit) => {
                    let waiting_since = Instant::now();
                    let input = match bodies::next(body, *time_limit).await {
                        // SDKs retry a stalled upload only if it has this error code.
                        Err(stall) if waiting_since.elapsed() >= *time_limit => {
                            return Err(S3Error::bad("RequestTimeout", stall.to_string()));
                        }
                        input => input?,
                    };
                    let credit = TIME_FOR_BYTE * input.as_ref().map_or(u32::MAX, |bytes| bytes.len() as u32);
                    self.delay = (self.delay + waiting_since.elapsed()).saturating_sub(credit);
                    if self.delay > *time_limit {
                        return Err(S3Error::bad(
                            "RequestTimeout",
                            "the body must come with at least 1,000 bytes a second",
                        ));
                    }
                    input
                }
                Source::Ring(reading) => reading.next().await?,
            };
            (has_ended, bytes) = (input.is_none(), bytes + input.as_ref().map_or(0, Bytes::len));
            inputs.extend(input);
        }
        let mut payload = self.payload.take().ok_or_else(|| S3Error::unavailable("the body has ended"))?;
        let check = move || -> S3Result<_> {
            let mut content = Vec::new();
            inputs.into_iter().try_for_each(|input| payload.add(input, &mut content))?;
            Ok((content, payload))
        };
        let (content, payload) = match bytes {
            ..=INLINE_BYTES_MAX => check()?,
            _ => tokio::task::spawn_blocking(check).await.map_err(S3Error::unavailable)??,
        };
        if has_ended {
            return Ok(Batch { content, sums: Some(payload.finish()?) });
        }
        self.payload = Some(payload);
        Ok(Batch { content, sums: None })
    }

    /// Reads all of the content as XML, whose root has this `name`.
    pub(super) async fn xml(mut self, name: &str) -> S3Result<Element> {
        if self.size > xml::BYTES_MAX {
            return Err(S3Error::bad("MaxMessageLengthExceeded", format!("XML has at most {} bytes", xml::BYTES_MAX)));
        }
        let mut all = Vec::new();
        loop {
            let Batch { content, sums } = self.next().await?;
            content.iter().for_each(|bytes| all.extend_from_slice(bytes));
            if sums.is_some() {
                return Element::read(&all, name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::request::tests::request;
    use super::*;

    const SHA256_OF_ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    const FRAMED: &str = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";

    fn outcome(signed: &str, headers: &[(&str, &str)], body: &'static str) -> Result<String, &'static str> {
        let request = request("PUT /abc/k", &[&[("content-length", "3")], headers].concat()).unwrap();
        let check = || {
            let mut payload = Payload::of(&request, signed, || None)?.with_checksum_of(&request)?;
            payload.add(body.into(), &mut Vec::new())?;
            payload.finish()
        };
        check().map(|sums| sums.md5).map_err(|error| error.code)
    }

    #[test]
    fn each_claim_about_a_body_must_hold() {
        let (md5, crc) = (("content-md5", "kAFQmDzST7DWlj99KOF/cg=="), ("x-amz-checksum-crc32", "NSRBwg=="));
        let right = Ok("900150983cd24fb0d6963f7d28e17f72".to_owned());
        assert_eq!(outcome(SHA256_OF_ABC, &[md5, crc], "abc"), right);
        assert_eq!(outcome(SHA256_OF_ABC, &[], "abd"), Err("XAmzContentSHA256Mismatch"));
        assert_eq!([md5, crc].map(|sum| outcome(UNSIGNED, &[sum], "abd")), [Err("BadDigest"), Err("BadDigest")]);
        assert_eq!(
            ["ab", "abcd"].map(|body| outcome(UNSIGNED, &[], body)),
            [Err("IncompleteBody"), Err("IncompleteBody")]
        );
        let trailer = [("x-amz-decoded-content-length", "3"), ("x-amz-trailer", crc.0)];
        assert_eq!(outcome(FRAMED, &trailer, "3\r\nabc\r\n0\r\nx-amz-checksum-crc32:NSRBwg==\r\n\r\n"), right);
        assert_eq!(
            outcome(FRAMED, &trailer, "3\r\nabd\r\n0\r\nx-amz-checksum-crc32:NSRBwg==\r\n\r\n"),
            Err("BadDigest")
        );
    }

    #[test]
    fn a_framing_is_never_stored_as_content() {
        for header in
            [("content-encoding", "gzip, aws-chunked"), ("x-amz-trailer", "x"), ("x-amz-decoded-content-length", "0")]
        {
            assert_eq!(outcome(UNSIGNED, &[header], "0\r\n"), Err("InvalidRequest"), "{header:?}");
        }
    }

    #[test]
    fn a_client_that_stays_below_the_lowest_rate_is_given_up() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let result = |bytes: usize| {
            let (mut body, time_limit) = (Body::from(vec![0; bytes]), Duration::from_secs(30));
            let mut incoming = Incoming::new(Source::Client(&mut body, time_limit), Payload::of_size(bytes as u64));
            incoming.delay = time_limit + Duration::from_secs(1);
            runtime.block_on(incoming.next()).map(drop).map_err(|error| error.code)
        };
        assert_eq!([result(500), result(50_000)], [Err("RequestTimeout"), Ok(())]);
    }

    #[test]
    fn a_stalled_client_gets_the_code_that_it_repeats() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let (_sender, body) = http_body_util::channel::Channel::<Bytes>::new(1);
        let mut body = Body::new(body);
        let mut incoming = Incoming::new(Source::Client(&mut body, Duration::from_millis(1)), Payload::of_size(1));
        assert_eq!(runtime.block_on(incoming.next()).map(drop).map_err(|error| error.code), Err("RequestTimeout"));
    }
}
