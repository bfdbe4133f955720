//! Reads the bytes of a write in batches, from a client or from another object, and passes them through their checks.

use super::super::bodies;
use super::super::failover_read::FailoverRead;
use super::error::{S3Error, S3Result};
use super::payload::{Payload, Sums};
use super::xml::{self, Element};
use axum::body::Body;
use bytes::Bytes;
use std::time::Duration;
use tokio::time::Instant;

/// A batch ends after so many bytes.
const BATCH_BYTES: usize = 512 << 10;
/// A batch also ends after this time, because a node disconnects a client that is silent for long.
const BATCH_TIME: Duration = Duration::from_millis(500);
/// A larger batch is hashed on another thread, so that it delays no other connection.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Each byte of a client buys so much time. A slower client would hold its reserved disk space for ever.
const TIME_FOR_BYTE: Duration = Duration::from_millis(1);

/// Where the bytes come from.
pub(super) enum Source<'b> {
    /// With the time for which the client may be silent.
    Client(&'b mut Body, Duration),
    Ring(Box<FailoverRead>),
}

/// See the module.
pub(super) struct Incoming<'b> {
    source: Source<'b>,
    size: u64,
    /// By how much the client is behind its lowest rate.
    delay: Duration,
    /// `None` after the last batch.
    payload: Option<Box<Payload>>,
}

/// Some bytes of the content. The last batch has the sums, which vouch for all batches.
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
                Source::Client(body, patience) => {
                    let asked = Instant::now();
                    let input = match bodies::next(body, *patience).await {
                        // Clients repeat a request only after this code.
                        Err(stall) if asked.elapsed() >= *patience => {
                            return Err(S3Error::bad("RequestTimeout", stall.to_string()));
                        }
                        input => input?,
                    };
                    let bought = TIME_FOR_BYTE * input.as_ref().map_or(u32::MAX, |bytes| bytes.len() as u32);
                    self.delay = (self.delay + asked.elapsed()).saturating_sub(bought);
                    if self.delay > *patience {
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
    use super::*;

    #[test]
    fn a_client_that_stays_below_the_lowest_rate_is_given_up() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let result = |bytes: usize| {
            let (mut body, patience) = (Body::from(vec![0; bytes]), Duration::from_secs(30));
            let mut incoming = Incoming::new(Source::Client(&mut body, patience), Payload::of_size(bytes as u64));
            incoming.delay = patience + Duration::from_secs(1);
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
