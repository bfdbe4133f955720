//! A copy of the replicated state for a backup, and the directory that a [`NewGroup`](super::NewGroup) starts from.

use super::config::Config;
use super::level::Limits;
use super::load_directory::snapshot_name;
use super::marker_files::{IDENTITY, write_format, write_identity, write_limits};
use super::pieces::Pieces;
use super::snapshot::{Decoder, Encoder, StateReader};
use super::state::ReplicatedState;
use super::state_machine::StateMachine;
use super::wire::SnapshotMeta;
use crate::base::id::{Kind, NodeId};
use crate::component::DiskOp;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What a directory needs beside the bytes of a [`StateImage`].
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ImageHead {
    /// The index of the state.
    pub index: u64,
    /// The cluster level.
    pub level: u8,
    /// The limits in force. The bytes of level 1 lack them.
    pub limits: Limits,
}

/// The state of all machines at one index, not encoded yet.
pub struct StateImage {
    head: ImageHead,
    meta: SnapshotMeta,
    encode: Box<dyn FnOnce() -> Pieces + Send>,
}

impl StateImage {
    pub(super) fn of(state: &ReplicatedState) -> Self {
        let head =
            ImageHead { index: state.applied, level: state.reader_level(), limits: state.rules().limits.clone() };
        // No log continues this snapshot, so its term has no meaning.
        let meta = SnapshotMeta { index: state.applied, term: 1, conf: state.conf.clone() };
        StateImage { head, meta, encode: Box::new(state.snapshot().0) }
    }

    /// Encodes the state, which can take long. Returns the head, the approximate number of bytes, and the bytes of a
    /// snapshot file in parts of about `part_bytes`.
    pub fn encode(self, part_bytes: usize) -> (ImageHead, u64, impl Iterator<Item = Bytes> + Send) {
        let state = (self.encode)();
        let (bytes, mut encoder) = (state.len() as u64, Encoder::new(&self.meta, state));
        (self.head, bytes, std::iter::from_fn(move || encoder.next_part(part_bytes)))
    }
}

/// Builds one state machine from the bytes of a [`StateImage`], without memory for the others.
pub struct ImageReader {
    decoder: Decoder,
    channel: Kind,
    empty: Box<dyn StateMachine>,
}

impl ImageReader {
    /// `make` returns the machine of `channel` before its first command.
    pub fn new(channel: Kind, make: fn() -> Box<dyn StateMachine>) -> Self {
        let decoder = Decoder::with(StateReader::selecting(&Config::default().machine(channel, make)));
        ImageReader { decoder, channel, empty: make() }
    }

    /// Reads the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.decoder.push(bytes);
    }

    /// Returns the machine.
    ///
    /// # Errors
    /// The bytes are incomplete, damaged, or of a newer version.
    pub fn finish(self) -> Result<Box<dyn StateMachine>, String> {
        let (meta, content) = self.decoder.finish().ok_or("the copy of the state is incomplete or damaged")?;
        content.into_machine(self.channel, meta.index, self.empty)
    }
}

impl ImageHead {
    /// Returns the name of the file for the image's bytes, within the log's directory.
    pub fn file(&self) -> String {
        snapshot_name(self.index)
    }

    /// Returns the other files of the directory of a new replica, each with its content.
    pub fn other_files(&self, node: NodeId, replica: u64) -> Vec<(String, Bytes)> {
        let identity = write_identity(IDENTITY, node, replica);
        let limits = self.limits.iter().map(|(name, value)| (name.as_str(), *value));
        let content = |write| if let DiskOp::Replace { name, bytes } = write { Some((name, bytes)) } else { None };
        [write_format(self.level), write_limits(limits), identity].into_iter().filter_map(content).collect()
    }
}
