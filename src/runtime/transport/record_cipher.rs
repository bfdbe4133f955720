//! Records carry all data after the handshake. They are encrypted with Noise, unless the configuration disables it.
//!
//! ```text
//! | length u16 | encrypted bytes, at most 65,535, the last 16 of them the tag |
//! ```
//! Each side counts the nonces, so they are never sent. A peer's reader and writer share one stateless cipher.
//! No lock is needed, because each direction has its own key and counter.

use snow::{HandshakeState, StatelessTransportState};

/// A Noise message holds at most this much, tag included.
pub(super) const SEALED_MAX: usize = 65_535;
/// Bytes that encryption adds.
pub(super) const TAG: usize = 16;
/// Maximum plaintext bytes per record.
pub(super) const PLAIN_MAX: usize = SEALED_MAX - TAG;
/// Bytes of a record's length.
pub(super) const LENGTH: usize = 2;

/// How records are encrypted.
pub(super) enum RecordCipher {
    Noise(Box<StatelessTransportState>),
    Plain,
}

/// A record cannot be decrypted, because it was modified in transit.
#[derive(Debug)]
pub(super) struct DecryptError;

impl RecordCipher {
    pub(super) fn noise(handshake: HandshakeState) -> Result<Self, DecryptError> {
        let state = handshake.into_stateless_transport_mode().map_err(|_| DecryptError)?;
        Ok(RecordCipher::Noise(Box::new(state)))
    }

    /// Appends `plain` to `out` as records; counts `nonce` up.
    pub(super) fn seal(&self, nonce: &mut u64, plain: &[u8], out: &mut Vec<u8>) -> Result<(), DecryptError> {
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
    ) -> Result<usize, DecryptError> {
        for piece in plain.chunks(PLAIN_MAX) {
            out.resize(out.len().max(at + LENGTH + piece.len() + TAG), 0);
            let sealed = &mut out[at + LENGTH..];
            let length = match self {
                RecordCipher::Noise(state) => state.write_message(*nonce, piece, sealed).map_err(|_| DecryptError)?,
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

    /// Decrypts one record into `out` and returns the plaintext length. `out` must be at least as long as `sealed`;
    /// a shorter buffer costs an allocation.
    pub(super) fn open(&self, nonce: &mut u64, sealed: &[u8], out: &mut [u8]) -> Result<usize, DecryptError> {
        let length = match self {
            RecordCipher::Noise(state) => state.read_message(*nonce, sealed, out).map_err(|_| DecryptError)?,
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
pub(super) fn record_bytes(bytes: &[u8]) -> Option<usize> {
    let length = bytes.first_chunk::<LENGTH>()?;
    Some(LENGTH + usize::from(u16::from_le_bytes(*length)))
}
