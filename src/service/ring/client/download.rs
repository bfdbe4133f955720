//! Reads one version of a file. After a failure, the read continues at the same byte.

use super::connection::Connection;
use super::pool::Pool;
use crate::service::ring::client_rules::{ReadPosition, broken};
use crate::service::ring::name::FileName;
use crate::service::ring::text::ClientError;
use crate::service::ring::text::client_replies::FileStat;
use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;

/// Reads a range. The nodes verify its bytes.
pub(super) struct RangeReader {
    pool: Arc<Pool>,
    position: ReadPosition,
    connection: Option<Connection>,
}

impl RangeReader {
    pub(super) fn new(pool: Arc<Pool>, position: ReadPosition) -> Self {
        RangeReader { pool, position, connection: None }
    }

    /// Reads the next bytes into `block`. Returns 0 at the end of the range.
    pub(super) fn next(&mut self, block: &mut [u8]) -> Result<usize, ClientError> {
        if self.position.left() == 0 || block.is_empty() {
            return Ok(0);
        }
        self.pool.clone().retry(|| {
            let (is_requested, taken) = (self.connection.is_some(), self.connection.take());
            let mut connection = taken.map_or_else(|| self.pool.take(), Ok)?;
            let read = self.attempt(&mut connection, is_requested, block);
            match &read {
                Ok(_) if self.position.left() > 0 => self.connection = Some(connection),
                read => self.pool.release(connection, read.as_ref().err()),
            }
            read
        })
    }

    fn attempt(
        &mut self,
        connection: &mut Connection,
        is_requested: bool,
        block: &mut [u8],
    ) -> Result<usize, ClientError> {
        if !is_requested {
            let reply = connection.ask(&self.pool.with_consistency(self.position.request()));
            self.position.accept(&reply.map_err(|error| self.position.explain(error))?)?;
        }
        let most = self.position.left().min(block.len() as u64) as usize;
        let read = if most == 0 { Ok(0) } else { connection.bytes(&mut block[..most]) };
        let read = read.map_err(|error| broken(&self.position.request(), true, connection.endpoint(), error))?;
        self.position.advance(read);
        Ok(read)
    }
}

/// One version of a file, as a reader: see [`Client::open`](super::Client::open).
///
/// If a node fails, the read continues at the same byte, also at another address. The reader returns the file's last bytes
/// only if the hash of all bytes is right. Each error of [`Read::read`] wraps a [`ClientError`].
pub struct Download {
    stat: FileStat,
    range: RangeReader,
    hash: blake3::Hasher,
}

impl Download {
    /// Starts after the bytes that `hash` has been fed already.
    pub(super) fn new(pool: Arc<Pool>, name: FileName, stat: FileStat, hash: blake3::Hasher) -> Self {
        let rest = (hash.count(), stat.size.saturating_sub(hash.count()));
        Download { range: RangeReader::new(pool, ReadPosition::new(name, rest, Some(stat.version))), stat, hash }
    }

    /// Returns the size, the version and the hash of the file that is being read.
    pub fn stat(&self) -> &FileStat {
        &self.stat
    }

    /// Reads the next bytes into `block`. Returns 0 at the end of the file.
    pub(crate) fn next(&mut self, block: &mut [u8]) -> Result<usize, ClientError> {
        let read = self.range.next(block)?;
        self.hash.update(&block[..read]);
        if self.range.position.left() == 0 && self.hash.finalize().to_hex().as_str() != self.stat.root {
            let (name, root) = (self.range.position.name(), &self.stat.root);
            return Err(ClientError::Damaged(format!("{name}: the download does not match its hash ({root})")));
        }
        Ok(read)
    }
}

impl Read for Download {
    fn read(&mut self, block: &mut [u8]) -> io::Result<usize> {
        self.next(block).map_err(io::Error::other)
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Download").field("stat", &self.stat).field("position", &self.range.position).finish()
    }
}
