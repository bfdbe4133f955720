//! The store's entries in the replicated log.

use super::command::{BatchWrite, StoreCommand, Write};
use super::document::DOCUMENT_BYTES_MAX;
use super::encoding::{encoded, encoded_size};
use super::error::StoreError;
use super::query;
use super::store_query::Matched;
use crate::base::id::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum encoded size of a batch besides its largest write, in bytes.
pub const BATCH_BYTES_MAX: usize = (1 << 20) - 128;
/// Maximum encoded size of one write, in bytes.
const ONE_WRITE_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + (64 << 10);
/// The first byte of each entry. Entries of the first release (see `old_data`) start with a smaller byte.
pub(super) const FORMAT: u8 = 0x42;

/// The content of a log entry.
#[derive(Serialize, Deserialize)]
pub(super) enum StoreEntry {
    Command(PreparedCommand),
    /// A part of an entry that is too large for the log. See [`super::upload`].
    Part {
        upload: UploadId,
        bytes: Bytes,
    },
    /// Applies the entry that consists of the upload's parts, which has this length.
    Assemble {
        upload: UploadId,
        length: u64,
    },
    /// Deletes the upload's parts.
    Discard(UploadId),
    /// A command with longer lists or larger patterns than [`StoreEntry::Command`] allows. From cluster level 2 on.
    LargeCondition(PreparedCommand),
    /// Like [`StoreEntry::Assemble`], for a [`StoreEntry::LargeCondition`]. From cluster level 2 on.
    AssembleLargeCondition {
        upload: UploadId,
        length: u64,
    },
    /// A command with the escape `\$` in a path. From cluster level 3 on.
    DollarName(PreparedCommand),
    /// Like [`StoreEntry::Assemble`], for a [`StoreEntry::DollarName`]. From cluster level 3 on.
    AssembleDollarName {
        upload: UploadId,
        length: u64,
    },
    /// Drops the history's copies of documents, so that a deletion makes room on full disks. From cluster level 3 on.
    ForgetDocuments {
        before: u64,
    },
}

/// Identifies the parts of one large entry.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct UploadId {
    pub(super) node: NodeId,
    pub(super) random: u64,
}

/// A command, with the values that the proposing node fixes for all replicas: filter matches, new ids and the time.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct PreparedCommand {
    pub(super) command: StoreCommand,
    /// The documents for each write by filter, in the order of the writes.
    pub(super) matched: Vec<Matched>,
    /// One unused id for each upsert by filter.
    pub(super) new_ids: Vec<String>,
    /// The time of the proposing node, in milliseconds since 1970.
    pub(super) unix_ms: u64,
}

impl StoreEntry {
    pub(super) fn encode(&self) -> Bytes {
        encoded(&(FORMAT, self))
    }

    /// Returns whether the bytes start like an entry.
    ///
    /// The log uses this cheap test for proposals, because decoding each one would copy its documents and parse its
    /// filters once more. The test is enough: only [`StoreEntry::encode`] makes proposals, and the types in a command
    /// can only be constructed with values that decode again.
    pub(super) fn is_marked(bytes: &[u8]) -> bool {
        matches!(bytes, [FORMAT, 0..=8, _, ..])
    }

    /// Returns the last entry of an upload, which applies the uploaded parts of the encoded `entry`. Its variant
    /// corresponds to the variant of `entry`, and so shows which cluster level is needed to decode the parts.
    pub(super) fn assembling(entry: &[u8], upload: UploadId) -> Self {
        let length = entry.len() as u64;
        match entry {
            [FORMAT, 4, ..] => StoreEntry::AssembleLargeCondition { upload, length },
            [FORMAT, 6, ..] => StoreEntry::AssembleDollarName { upload, length },
            _ => StoreEntry::Assemble { upload, length },
        }
    }

    pub(super) fn command(&self) -> Option<&PreparedCommand> {
        match self {
            Self::Command(prepared) | Self::LargeCondition(prepared) | Self::DollarName(prepared) => Some(prepared),
            _ => None,
        }
    }

    /// Returns whether the encoded entry is a command that may have patterns.
    pub(super) fn may_have_patterns(bytes: &[u8]) -> bool {
        matches!(bytes, [FORMAT, 0 | 4 | 6, ..]) && query::may_have_patterns(bytes)
    }

    /// Returns the upload that the encoded entry applies.
    pub(super) fn assembled_upload(bytes: &[u8]) -> Option<UploadId> {
        // Each of these variants begins with the id.
        let [FORMAT, 2 | 5 | 7, fields @ ..] = bytes else { return None };
        postcard::take_from_bytes(fields).ok().map(|(upload, _)| upload)
    }

    /// Returns whether the encoded entry stores or changes documents. Compiles no pattern.
    pub(super) fn needs_room(bytes: &[u8]) -> bool {
        let Some(entry) = query::deferred(|| Self::decode(bytes)) else { return true };
        let Some(prepared) = entry.command() else {
            return !matches!(entry, Self::Discard(_) | Self::ForgetDocuments { .. });
        };
        let stores = |write: &Write| {
            write.patch().is_some() || matches!(write, Write::Insert(_) | Write::Replace(..) | Write::Upsert(_))
        };
        // Creating collections and indexes must work on full disks, because programs do it at each start. It takes little space:
        // a snapshot has only their descriptions.
        matches!(&prepared.command, StoreCommand::Write(writes) if writes.iter().any(|it| stores(&it.write)))
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let fields = bytes.strip_prefix(&[FORMAT])?;
        let parse = || postcard::from_bytes(fields).ok();
        // A `Command` with a large pattern counts as undecodable, and only compiling shows a pattern's size, so its
        // patterns are compiled now. `LargeCondition` (4) and `DollarName` (6) allow large patterns, so theirs are
        // compiled only when the replica tests a document.
        let entry = if matches!(fields, [4 | 6, ..]) { query::deferred(parse) } else { parse() };
        // A replica of a lower cluster level cannot parse these commands in an older variant. All replicas must decide alike, so
        // they count as unreadable here, too.
        entry.filter(|entry| match entry {
            StoreEntry::Command(it) if it.command.has_large_condition() => false,
            StoreEntry::Command(it) | StoreEntry::LargeCondition(it) => !it.command.has_dollar_name(),
            _ => true,
        })
    }
}

impl StoreCommand {
    /// Returns the log entry of a command that has no filters and needs no new ids.
    pub fn into_entry(self) -> Bytes {
        StoreEntry::from(PreparedCommand::from(self)).encode()
    }
}

impl From<PreparedCommand> for StoreEntry {
    fn from(prepared: PreparedCommand) -> Self {
        match prepared.command.has_large_condition() {
            _ if prepared.command.has_dollar_name() => StoreEntry::DollarName(prepared),
            true => StoreEntry::LargeCondition(prepared),
            false => StoreEntry::Command(prepared),
        }
    }
}

impl From<StoreCommand> for PreparedCommand {
    fn from(command: StoreCommand) -> Self {
        PreparedCommand { command, matched: Vec::new(), new_ids: Vec::new(), unix_ms: 0 }
    }
}

impl PreparedCommand {
    /// Checks a command as far as possible without the store, and gives ids to new documents.
    ///
    /// # Errors
    /// Returns the position of the invalid write, and the reason.
    pub(super) fn new(
        mut command: StoreCommand,
        unix_ms: u64,
        mut new_id: impl FnMut() -> String,
    ) -> Result<Self, (usize, StoreError)> {
        command.check()?;
        let mut new_ids = Vec::new();
        if let StoreCommand::Write(steps) = &mut command {
            for (at, BatchWrite { write, .. }) in steps.iter_mut().enumerate() {
                match write {
                    Write::Insert(document) | Write::Upsert(document) => {
                        *document = document.with_id(&mut new_id).map_err(|why| (at, why))?;
                    }
                    Write::Replace(document, _) if document.id().is_none() => {
                        let why = "it has no '_id' to identify the document to replace";
                        return Err((at, StoreError::Document(why.into())));
                    }
                    Write::UpsertWhere(..) => new_ids.push(new_id()),
                    Write::First(write) if write.upsert => new_ids.push(new_id()),
                    _ => {}
                }
            }
        }
        Ok(PreparedCommand { command, matched: Vec::new(), new_ids, unix_ms })
    }

    /// Returns the bytes of the command's entry.
    ///
    /// # Errors
    /// The command exceeds a limit on its size.
    pub(super) fn into_entry(self) -> Result<Bytes, StoreError> {
        let entry = StoreEntry::from(self);
        let bytes = entry.encode();
        if bytes.len() > BATCH_BYTES_MAX
            && let StoreEntry::Command(prepared)
            | StoreEntry::LargeCondition(prepared)
            | StoreEntry::DollarName(prepared) = &entry
        {
            let largest = match &prepared.command {
                StoreCommand::Write(steps) => steps.iter().map(encoded_size).max().unwrap_or(0),
                _ => 0,
            };
            check_size("bytes in a write", largest, ONE_WRITE_BYTES_MAX)?;
            let others = encoded_size(&prepared.command) - largest;
            check_size("bytes in a batch besides its largest write", others, BATCH_BYTES_MAX)?;
        }
        Ok(bytes)
    }
}

fn check_size(what: &str, bytes: usize, max: usize) -> Result<(), StoreError> {
    if bytes > max {
        Err(StoreError::TooMany { what: what.into(), asked: bytes as u64, max: max as u64 })
    } else {
        Ok(())
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(documents_entry: StoreEntry);
