//! Sends one file. A push is repeated only while all that it has read of its input is still in memory.

use super::connection::Connection;
use super::pool::Pool;
use crate::base::error::Effect;
use crate::service::ring::catalog::Labels;
use crate::service::ring::client_rules::{BLOCK_BYTES, broken, frame_head, push_request};
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::PushReceipt;
use crate::service::ring::text::{ClientError, ExpectedVersion, RingRequest};
use std::io::{self, ErrorKind, Read};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Interval of the empty lines that keep a stream open while its input is silent. A node disconnects a client that is
/// silent for 30 s.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The options of [`Client::push_from`](super::Client::push_from). By default, the input is read to its end, and replaces
/// any file of that name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct PushOptions {
    size: Option<u64>,
    expected: Option<ExpectedVersion>,
    is_tried_once: bool,
}

impl PushOptions {
    /// Stores exactly the first `bytes` of the input. A file that cannot fit is then refused before it is sent. Unlike
    /// an input of unknown length, this one must never be silent for 30 s.
    #[must_use]
    pub fn size(self, bytes: u64) -> Self {
        PushOptions { size: Some(bytes), ..self }
    }

    /// Stores the file only over this version. Otherwise the push fails with the code `Conflict`.
    #[must_use]
    pub fn if_version(self, version: u64) -> Self {
        PushOptions { expected: Some(ExpectedVersion::Version(version)), ..self }
    }

    /// Stores the file only if no file has its name. Otherwise the push fails with the code `Conflict`.
    #[must_use]
    pub fn if_absent(self) -> Self {
        PushOptions { expected: Some(ExpectedVersion::Nothing), ..self }
    }

    /// Disables retries, for a caller that can read its input again and retries by itself.
    pub(crate) fn once(self) -> Self {
        PushOptions { is_tried_once: true, ..self }
    }
}

/// The input of a push, with the hash of what was read.
struct Source<'n, R> {
    name: &'n FileName,
    input: R,
    hash: blake3::Hasher,
}

impl<R: Read> Source<'_, R> {
    /// Appends at most `bytes_max` to `block`, with one read. Returns their number.
    fn read(&mut self, block: &mut Vec<u8>, bytes_max: usize) -> Result<usize, ClientError> {
        let start = block.len();
        block.resize(start + bytes_max, 0);
        let read = loop {
            match self.input.read(&mut block[start..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read.map_err(|error| self.failed(format!(": {error}")))?,
            }
        };
        block.truncate(start + read);
        self.hash.update(&block[start..]);
        Ok(read)
    }

    fn failed(&self, how: String) -> ClientError {
        ClientError::Local(format!("{}{how} (nothing was done)", self.name))
    }
}

/// Stores `input`, and compares the ring's hash with that of the input.
pub(super) fn push(
    pool: &Pool,
    name: &FileName,
    input: impl Read,
    (options, labels): (PushOptions, &Labels),
) -> Result<PushReceipt, ClientError> {
    let (mut source, mut start, mut size) =
        (Source { name, input, hash: blake3::Hasher::new() }, Vec::new(), options.size);
    // Buffer the start of an input of unknown length. If it ends within the buffer, it is pushed with its size.
    while size.is_none() && start.len() <= BLOCK_BYTES {
        size = (source.read(&mut start, BLOCK_BYTES / 4)? == 0).then_some(start.len() as u64);
    }
    let (request, end) = push_request(name.clone(), size, options.expected, labels);
    let tried = pool.retry(|| {
        let receipt = pool.write(|connection| exchange(connection, &request, (&start, size, &end), &mut source));
        let may_repeat = !options.is_tried_once && source.hash.count() == start.len() as u64;
        if may_repeat { receipt.map(Ok) } else { Ok(receipt) }
    });
    let own = source.hash.finalize().to_hex();
    match tried.flatten() {
        Ok(receipt) if receipt.root != own.as_str() => {
            Err(ClientError::Unexpected(format!("{name}: the ring has {}, and {own} was sent", receipt.root)))
        }
        receipt => receipt,
    }
}

/// Sends the request, `start`, the rest of the input and `end`, and reads the reply.
fn exchange(
    connection: &mut Connection,
    request: &RingRequest,
    (start, size, end): (&[u8], Option<u64>, &str),
    source: &mut Source<'_, impl Read>,
) -> Result<PushReceipt, ClientError> {
    let line = format!("{request}\n");
    let is_fully_sent = match size {
        Some(size) => send_body(connection, [line.as_bytes(), start].concat(), (size, end), source)?,
        None => send_frames(connection, &[(line + &frame_head(start.len())).as_bytes(), start].concat(), end, source)?,
    };
    // The failed write has used up the timeout, so do not wait for a reply as well.
    if !is_fully_sent && !connection.is_readable() {
        return Err(broken(request, false, connection.endpoint(), "the upload has stalled"));
    }
    // The node may have sent its reason before the connection broke.
    match connection.reply(request, is_fully_sent) {
        // A gateway reports an unknown outcome, because it cannot tell how much its node has received. This client
        // knows that the request was incomplete.
        Err(error) if !is_fully_sent && error.effect() == Effect::Unknown => {
            Err(broken(request, false, connection.endpoint(), "the node has failed during the upload"))
        }
        reply => PushReceipt::read(&reply?),
    }
}

/// Sends `block` and the rest of a body. Returns whether all was sent; otherwise the node has refused or is gone.
fn send_body(
    connection: &mut Connection,
    mut block: Vec<u8>,
    (size, end): (u64, &str),
    source: &mut Source<'_, impl Read>,
) -> Result<bool, ClientError> {
    loop {
        let left = size - source.hash.count();
        if left > 0 && source.read(&mut block, left.min(BLOCK_BYTES as u64) as usize)? == 0 {
            return Err(source.failed(format!(" ended {left} bytes early")));
        }
        let is_last = source.hash.count() == size;
        if is_last {
            block.extend_from_slice(end.as_bytes());
        }
        let is_sent = connection.send(&block).is_ok();
        if is_last || !is_sent || connection.is_readable() {
            return Ok(is_last && is_sent);
        }
        block.clear();
    }
}

/// Sends `first` and the frames of a stream. Returns as [`send_body`] does.
fn send_frames(
    connection: &mut Connection,
    first: &[u8],
    end: &str,
    source: &mut Source<'_, impl Read>,
) -> Result<bool, ClientError> {
    // A second thread sends the keepalives. The lock keeps them from landing inside a frame.
    let connection = Mutex::new(connection);
    let send = |bytes: &[u8]| -> io::Result<()> {
        let mut connection = connection.lock().unwrap_or_else(PoisonError::into_inner);
        if connection.is_readable() { Err(ErrorKind::ConnectionAborted.into()) } else { connection.send(bytes) }
    };
    if send(first).is_err() {
        return Ok(false);
    }
    let has_ended = std::thread::scope(|scope| {
        let (_running, ended) = flume::bounded::<()>(0);
        let is_due = move || ended.recv_timeout(KEEPALIVE_INTERVAL) == Err(flume::RecvTimeoutError::Timeout);
        scope.spawn(move || while is_due() && send(b"\n").is_ok() {});
        let mut block = Vec::new();
        while source.read(&mut block, BLOCK_BYTES)? > 0 {
            block.splice(..0, frame_head(block.len()).bytes());
            if send(&block).is_err() {
                return Ok(false);
            }
            block.clear();
        }
        Ok::<bool, ClientError>(true)
    })?;
    // The final frame is sent after the keepalive thread has ended, because the node would read a later empty line as a
    // new request.
    Ok(has_ended && send((frame_head(0) + end).as_bytes()).is_ok())
}
