//! Records carry all data after the handshake. They are encrypted with Noise, unless the configuration disables it.
//!
//! ```text
//! | length u16 | encrypted bytes, at most 65,535, the last 16 of them the tag |
//! ```
//! Each side counts the nonces, so they are never sent. A peer's reader and writer share one stateless cipher.
//! No lock is needed, because each direction has its own key and counter.
//!
//! The reader makes large reads, and extracts the complete records and frames.
//! Decrypted records are appended to one buffer, from which blocks are split without copying. Only an incomplete
//! block is moved when the buffer grows. The buffer grows with the received bytes, never with a declared length.
//! Splitting frames after each record would avoid the move, but measured 10 % slower: many short-lived buffers
//! cause more page faults.

use crate::protocol::link::{BLOCK_BYTES_MAX, FrameHeader};
use bytes::{Buf, Bytes, BytesMut};
use snow::{HandshakeState, StatelessTransportState};
use std::io::{self, Read};
use std::net::TcpStream;

/// A Noise message holds at most this much, tag included.
const SEALED_MAX: usize = 65_535;
/// Bytes that encryption adds.
const TAG: usize = 16;
/// Maximum plaintext bytes per record.
const PLAIN_MAX: usize = SEALED_MAX - TAG;
/// Bytes of a record's length.
const LENGTH: usize = 2;
const READ_BYTES_MIN: usize = 16 << 10;
/// Large enough for several records. Larger reads are not faster.
const READ_BYTES_MAX: usize = 256 << 10;

/// How records are encrypted.
pub(super) enum RecordCipher {
    Noise(Box<StatelessTransportState>),
    Plain,
}

/// A record or handshake message cannot be decrypted or decoded, for example because it was modified in transit. Also
/// stands for any other failure of the cipher, including one during encryption.
#[derive(Debug)]
pub(super) struct CipherError;

impl RecordCipher {
    pub(super) fn noise(handshake: HandshakeState) -> Result<Self, CipherError> {
        let state = handshake.into_stateless_transport_mode().map_err(|_| CipherError)?;
        Ok(RecordCipher::Noise(Box::new(state)))
    }

    /// Appends `plain` to `out` as records; counts `nonce` up.
    pub(super) fn seal(&self, nonce: &mut u64, plain: &[u8], out: &mut Vec<u8>) -> Result<(), CipherError> {
        let end = self.seal_at(nonce, plain, out, out.len())?;
        out.truncate(end);
        Ok(())
    }

    /// Writes `plain` as records into `out`, from the position `at`, and returns the end of the records. `out` never
    /// shrinks, so a reused buffer is filled with zeros only once.
    pub(super) fn seal_at(
        &self,
        nonce: &mut u64,
        plain: &[u8],
        out: &mut Vec<u8>,
        mut at: usize,
    ) -> Result<usize, CipherError> {
        for piece in plain.chunks(PLAIN_MAX) {
            out.resize(out.len().max(at + LENGTH + piece.len() + TAG), 0);
            let sealed = &mut out[at + LENGTH..];
            let length = match self {
                RecordCipher::Noise(state) => state.write_message(*nonce, piece, sealed).map_err(|_| CipherError)?,
                RecordCipher::Plain => {
                    sealed[..piece.len()].copy_from_slice(piece);
                    piece.len()
                }
            };
            *nonce += 1;
            // a record is at most SEALED_MAX long, which fits
            out[at..at + LENGTH].copy_from_slice(&(length as u16).to_le_bytes());
            at += LENGTH + length;
        }
        Ok(at)
    }

    /// Decrypts one record into `out` and returns the plaintext length. `out` must be at least as long as `sealed`.
    /// With a shorter buffer, Noise needs an allocation, and `Plain` panics.
    pub(super) fn open(&self, nonce: &mut u64, sealed: &[u8], out: &mut [u8]) -> Result<usize, CipherError> {
        let length = match self {
            RecordCipher::Noise(state) => state.read_message(*nonce, sealed, out).map_err(|_| CipherError)?,
            RecordCipher::Plain => {
                out[..sealed.len()].copy_from_slice(sealed);
                sealed.len()
            }
        };
        *nonce += 1;
        Ok(length)
    }
}

/// Returns the length of the first record in `bytes`, including its prefix; `None` if the prefix is incomplete.
fn record_bytes(bytes: &[u8]) -> Option<usize> {
    let length = bytes.first_chunk::<LENGTH>()?;
    Some(LENGTH + usize::from(u16::from_le_bytes(*length)))
}

/// Bytes as they come from the socket.
#[derive(Debug)]
pub(super) struct RecordBuffer {
    bytes: Vec<u8>,
    from: usize,
    to: usize,
}

impl RecordBuffer {
    pub(super) fn new() -> Self {
        RecordBuffer { bytes: vec![0; READ_BYTES_MIN], from: 0, to: 0 }
    }

    /// Reads once; the buffer doubles when it was filled.
    pub(super) fn read(&mut self, mut socket: &TcpStream) -> io::Result<usize> {
        if self.from == self.to {
            (self.from, self.to) = (0, 0);
        } else if self.from > 0 {
            self.bytes.copy_within(self.from..self.to, 0);
            (self.from, self.to) = (0, self.to - self.from);
        }
        let read = socket.read(&mut self.bytes[self.to..])?;
        self.to += read;
        if self.to == self.bytes.len() && self.bytes.len() < READ_BYTES_MAX {
            self.bytes.resize(self.bytes.len() * 2, 0);
        }
        Ok(read)
    }

    /// Decrypts all complete records. Returns false if decryption fails.
    pub(super) fn open(&mut self, seal: &RecordCipher, nonce: &mut u64, plain: &mut BytesMut) -> bool {
        while let Some(length) = record_bytes(&self.bytes[self.from..self.to])
            && self.from + length <= self.to
        {
            let sealed = &self.bytes[self.from + LENGTH..self.from + length];
            let at = plain.len();
            // Room for all received records at once: growing for each record would copy the earlier records again.
            plain.reserve(self.to - self.from);
            plain.resize(at + sealed.len(), 0);
            let Ok(opened) = seal.open(nonce, sealed, &mut plain[at..]) else {
                plain.truncate(at);
                return false;
            };
            plain.truncate(at + opened);
            self.from += length;
        }
        true
    }
}

/// Assembles frames from decrypted bytes.
#[derive(Debug, Default)]
pub(super) struct FrameParser {
    pub(super) plain: BytesMut,
    pub(super) whole: Vec<(FrameHeader, Bytes)>,
}

impl FrameParser {
    /// Moves all complete frames to `whole`. Returns false on a malformed frame.
    pub(super) fn split(&mut self) -> bool {
        while let Some(header) = self.plain.first_chunk() {
            let Ok(header) = FrameHeader::decode(header, BLOCK_BYTES_MAX) else { return false };
            let block_bytes = header.block_bytes as usize;
            if self.plain.len() < FrameHeader::BYTES + block_bytes {
                break;
            }
            self.plain.advance(FrameHeader::BYTES);
            self.whole.push((header, self.plain.split_to(block_bytes).freeze()));
        }
        true
    }
}
