//! The reading half of a session. Makes large reads, extracts the complete records and frames, and calls the sink
//! once per read.
//!
//! Decrypted records are appended to one buffer, from which blocks are split without copying. Only an incomplete
//! block is moved when the buffer grows. The buffer grows with the received bytes, never with a declared length.
//! Splitting frames after each record would avoid the move, but measured 10 % slower: many short-lived buffers
//! cause more page faults.

use super::ReceivedBlock;
use super::peer::{PeerLink, ReceiveOutcome};
use super::planted::Mutant;
use super::record_cipher::{LENGTH, RecordCipher, record_bytes};
use super::state::TransportState;
use crate::base::id::Incarnation;
use crate::component::{EndReason, PeerChange};
use crate::protocol::link::{BLOCK_BYTES_MAX, FrameHeader};
use bytes::{Buf, Bytes, BytesMut};
use std::io::{self, Read};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const READ_BYTES_MIN: usize = 16 << 10;
/// Large enough for several records. Larger reads are not faster.
const READ_BYTES_MAX: usize = 256 << 10;

/// One session's reading half.
pub(super) struct SessionReader {
    pub(super) socket: Arc<TcpStream>,
    pub(super) seal: Arc<RecordCipher>,
    pub(super) nonce: u64,
    pub(super) incarnation: Incarnation,
    pub(super) epoch: u64,
}

impl SessionReader {
    /// Reads until the connection or the session ends.
    pub(super) fn run(mut self, shared: &TransportState, peer: &Arc<PeerLink>) {
        let mut raw = RecordBuffer::new();
        let mut frames = FrameParser::default();
        let (mut blocks, mut credits) = (Vec::<ReceivedBlock>::new(), Vec::new());
        loop {
            match raw.read(&self.socket) {
                Ok(0) => break,
                Ok(bytes) => peer.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => break,
            };
            let mut sound = raw.open(&self.seal, &mut self.nonce, &mut frames.plain);
            sound &= frames.split();
            if !frames.whole.is_empty() {
                let gate = super::peer::lock(&peer.gate);
                let epoch = if shared.planted.is(Mutant::OldReaderDelivers) { peer.sessions() } else { self.epoch };
                match peer.receive(epoch, &mut frames.whole, &mut blocks, &mut credits) {
                    ReceiveOutcome::Stale => break,
                    received => {
                        if !blocks.is_empty() || !credits.is_empty() {
                            shared.sink.received(self.incarnation, &mut blocks, &credits);
                            blocks.clear();
                            credits.clear();
                        }
                        drop(gate);
                        if received == ReceiveOutcome::Left {
                            shared.exclude(self.incarnation, EndReason::Left);
                            break;
                        }
                    }
                }
            }
            if !sound {
                shared.counters.malformed.fetch_add(1, Ordering::Relaxed);
                log::warn!(target: "nodewright::link", "{} sent a malformed frame; disconnecting", self.incarnation);
                break;
            }
        }
        peer.detach(self.epoch);
        // The gate orders this report with the start of a newer session and with the end of the incarnation.
        let _gate = super::peer::lock(&peer.gate);
        if peer.sessions() == self.epoch && shared.incarnation(self.incarnation).is_some() {
            shared.sink.peer(PeerChange::Disconnected(self.incarnation));
        }
    }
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
