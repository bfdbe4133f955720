//! Map transactions for push, delete and undo. Exactly one transaction decides each operation.
//! The table shows the conditions in braces, and the writes on the right.
//!
//! ```text
//!   begin    {no ring/t/<push>}                        ring/t/<push> = intent
//!   commit   {ring/t/<push> as begun, ring/f/<name> as read}
//!                                                      ring/f/<name> = manifest, ring/o/<name> = previous manifest,
//!                                                      ring/t/<push> removed
//!   abort    {ring/t/<push> as begun}                  ring/t/<push> removed
//!   delete   {ring/f/<name> as read}                   ring/f/<name> = deleted, with an undo deadline
//!   undo     {ring/f/<name>, ring/o/<name> as read}    the two contents are swapped
//!   expire   {as read}                                 the expired entries are removed
//! ```
//!
//! **Guarantee.** A push is never both committed and aborted, because each transaction removes the key that both need.
//! Staged bytes may therefore be removed after a successful abort, but never after a commit. A second commit to the
//! same name succeeds only if it is based on the result of the first. A version is the index of the log entry that
//! wrote the file, so versions always increase.
//!
//! A failed transaction has no effect: read the entries again. A transaction without a reply may have been applied.
//! Retry it with the same idempotency key, and the log returns the first outcome.

use super::manifest::{FILES, FileManifest, ManifestError, ManifestState, OLD, Origin, PUSHES, PushId};
use super::name::FileName;
use super::text::ExpectedVersion;
use crate::protocol::replicated_map::{Condition, KeyValue, Transaction};
use bytes::Bytes;

/// A manifest with the map version at which it was read. Transactions use this version as their condition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionedManifest {
    /// The decoded map value.
    pub manifest: FileManifest,
    /// The map's version of its key.
    pub written: u64,
}

/// The map entries of one file, read at the same log index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FileState {
    /// The file's current entry, which may be marked as deleted.
    pub now: Option<VersionedManifest>,
    /// The previous content, while undo is possible.
    pub before: Option<VersionedManifest>,
}

/// A map entry that refers to parts on disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Known {
    /// A file, or an older content that can be restored.
    Content(FileManifest),
    /// A push in progress. Its hashes are not known yet.
    Push(FileManifest),
}

impl Known {
    /// Reads any entry of the ring. Returns `None` if it describes no parts.
    ///
    /// # Errors
    /// Fails if the entry should describe parts, but contains an invalid manifest.
    pub fn read(entry: &KeyValue) -> Result<Option<Self>, ManifestError> {
        if entry.key.starts_with(PUSHES) {
            return FileManifest::decode_whole(&entry.value).map(|intent| Some(Known::Push(intent)));
        }
        let Some(prefix) = [FILES, OLD].into_iter().find(|prefix| entry.key.starts_with(prefix)) else {
            return Ok(None);
        };
        VersionedManifest::read(prefix, entry).map(|seen| Some(Known::Content(seen.manifest)))
    }
}

/// The reason why the file's state forbids an operation. No transaction was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Conflict {
    /// There is no such file.
    #[error("file not found")]
    NotFound,
    /// The file exists with this version, but the caller expected another version or no file.
    #[error("the file has version {0}")]
    Version(u64),
    /// No earlier content can be restored.
    #[error("nothing can be undone: the undo period has expired, or there is no earlier version")]
    NothingBefore,
}

impl VersionedManifest {
    /// Decodes an entry whose key starts with `prefix`.
    ///
    /// # Errors
    /// Fails if the entry contains an invalid manifest.
    pub fn read(prefix: &[u8], entry: &KeyValue) -> Result<Self, ManifestError> {
        let manifest = FileManifest::decode(prefix, &entry.key, &entry.value, entry.version)?;
        Ok(VersionedManifest { manifest, written: entry.version })
    }
}

impl FileState {
    /// Returns the map keys of the file's current and previous content. Read them together.
    pub(crate) fn keys(name: &FileName) -> [Bytes; 2] {
        [name.map_key(FILES).into(), name.map_key(OLD).into()]
    }

    /// Decodes the map's entries for [`FileState::keys`].
    ///
    /// # Errors
    /// Fails if an entry contains an invalid manifest.
    pub(crate) fn read(entries: &[Option<KeyValue>]) -> Result<Self, ManifestError> {
        let seen = |at: usize, prefix| {
            let entry: Option<&KeyValue> = entries.get(at).and_then(Option::as_ref);
            entry.map(|entry| VersionedManifest::read(prefix, entry)).transpose()
        };
        Ok(FileState { now: seen(0, FILES)?, before: seen(1, OLD)? })
    }

    /// Returns the current manifest, or `None` if the file is absent or deleted.
    pub(crate) fn current(&self) -> Option<&FileManifest> {
        self.now.as_ref().map(|seen| &seen.manifest).filter(|manifest| manifest.state == ManifestState::Live)
    }

    /// Returns the lowest version that the next change may have. The actual version is the index of the change's
    /// log entry, which is higher unless the log was lost and recreated.
    ///
    /// # Errors
    /// Fails if the file's version differs from `expected`.
    pub(crate) fn next_version(&self, expected: Option<ExpectedVersion>) -> Result<u64, Conflict> {
        let found = self.current().map(|manifest| manifest.version);
        match (expected, found) {
            (Some(ExpectedVersion::Nothing), Some(found)) => return Err(Conflict::Version(found)),
            (Some(ExpectedVersion::Version(wanted)), Some(found)) if wanted != found => {
                return Err(Conflict::Version(found));
            }
            (Some(ExpectedVersion::Version(_)), None) => return Err(Conflict::NotFound),
            _ => {}
        }
        let known = [&self.now, &self.before].into_iter().flatten().map(|seen| seen.manifest.version);
        Ok(known.max().unwrap_or(0) + 1)
    }

    /// Adds the condition that both entries of the file are unchanged since they were read.
    fn unchanged(&self, name: &FileName, transaction: Transaction) -> Transaction {
        let [now, before] = FileState::keys(name);
        let as_read = |key: Bytes, seen: &Option<VersionedManifest>| match seen {
            Some(seen) => Condition::Version(key, seen.written),
            None => Condition::Absent(key),
        };
        transaction.when(as_read(now, &self.now)).when(as_read(before, &self.before))
    }

    /// Builds the commit of `manifest`. The previous content can be restored until `undo_until_ms`.
    /// `begun` is the version of the push's key.
    pub(crate) fn commit(&self, manifest: &FileManifest, begun: u64, undo_until_ms: u64) -> Transaction {
        let transaction = self.replace(manifest, begun);
        match self.current() {
            Some(old) => {
                let old = FileManifest { state: ManifestState::Deleted { until_ms: undo_until_ms }, ..old.clone() };
                transaction.put(old.key(OLD), old.encode())
            }
            None => transaction,
        }
    }

    /// Builds the commit of a move: `manifest` describes the same bytes on other nodes. The old copies stay readable
    /// until `readable_until_ms`, unless an older content needs the undo entry.
    pub(crate) fn relocate(&self, manifest: &FileManifest, begun: u64, readable_until_ms: u64) -> Transaction {
        match self.before {
            Some(_) => self.replace(manifest, begun),
            None => self.commit(manifest, begun, readable_until_ms),
        }
    }

    fn replace(&self, manifest: &FileManifest, begun: u64) -> Transaction {
        let push = Bytes::from(manifest.push.key());
        let transaction = Transaction::default().when(Condition::Version(push.clone(), begun)).delete(push);
        self.unchanged(&manifest.name, transaction).put(manifest.key(FILES), manifest.encode())
    }

    /// Builds the transaction that deletes the file. The file can be restored until `until_ms`.
    ///
    /// # Errors
    /// Fails if the file does not exist.
    pub(crate) fn delete(&self, until_ms: u64) -> Result<(FileManifest, Transaction), Conflict> {
        let live = self.current().ok_or(Conflict::NotFound)?;
        let version = self.next_version(None)?;
        let mut gone = FileManifest { version, state: ManifestState::Deleted { until_ms }, ..live.clone() };
        gone.origin.restored = false;
        let transaction = self.unchanged(&gone.name, Transaction::default());
        let transaction = transaction.put(gone.key(FILES), gone.encode());
        Ok((gone, transaction))
    }

    /// Builds the transaction that restores the content from before the last deletion or overwrite.
    /// The content that it replaces can itself be restored until `until_ms`.
    ///
    /// # Errors
    /// Fails if the earlier content is missing or has expired.
    pub(crate) fn undo(&self, now_ms: u64, until_ms: u64) -> Result<(FileManifest, Transaction), Conflict> {
        let version = self.next_version(None)?;
        let open = |seen: &&VersionedManifest| matches!(seen.manifest.state, ManifestState::Deleted { until_ms } if now_ms < until_ms);
        let deleted = self.now.iter().find(open);
        let (back, away) = match (deleted, self.current()) {
            (Some(deleted), _) => (&deleted.manifest, None),
            (None, live) => (&self.before.iter().find(open).ok_or(Conflict::NothingBefore)?.manifest, live),
        };
        let mut back = FileManifest { version, state: ManifestState::Live, ..back.clone() };
        back.origin.restored = false;
        let mut transaction = self.unchanged(&back.name, Transaction::default()).put(back.key(FILES), back.encode());
        if let Some(away) = away {
            let away = FileManifest { state: ManifestState::Deleted { until_ms }, ..away.clone() };
            transaction = transaction.put(away.key(OLD), away.encode());
        }
        Ok((back, transaction))
    }

    /// Builds the transaction that restores `manifest`, which was read from a disk. Returns `None` if the
    /// file must stay unchanged:
    ///
    /// - The current log, `log`, committed the content itself. So the content was
    ///   deleted or replaced later, and must not come back.
    /// - The map knows the name. Only an older content that was restored itself, and has not
    ///   changed since, is replaced: disks may know different contents of one file.
    pub(crate) fn restore(&self, manifest: &FileManifest, log: u64) -> Option<Transaction> {
        let older =
            |seen: &VersionedManifest| seen.manifest.origin.restored && seen.manifest.version < manifest.version;
        let may_change = self.before.is_none() && self.now.as_ref().is_none_or(older);
        if manifest.state != ManifestState::Live || manifest.origin.log == log || !may_change {
            return None;
        }
        let restored = FileManifest { origin: Origin { log, restored: true }, ..manifest.clone() };
        let transaction = self.unchanged(&manifest.name, Transaction::default());
        Some(transaction.put(restored.key(FILES), restored.encode()))
    }

    /// Builds the transaction that removes entries whose undo period has expired, or returns `None` if none has.
    /// The parts of the returned pushes may be deleted after the transaction has succeeded.
    pub(crate) fn expire(&self, now_ms: u64) -> Option<(Vec<PushId>, Transaction)> {
        let over = |seen: &&VersionedManifest| matches!(seen.manifest.state, ManifestState::Deleted { until_ms } if until_ms <= now_ms);
        let (now, before) = (self.now.as_ref().filter(over), self.before.as_ref().filter(over));
        let name = &now.or(before)?.manifest.name;
        let mut transaction = self.unchanged(name, Transaction::default());
        let mut pushes = Vec::new();
        for (seen, prefix) in [(now, FILES), (before, OLD)] {
            if let Some(VersionedManifest { manifest, .. }) = seen {
                transaction = transaction.delete(manifest.key(prefix));
                pushes.push(manifest.push);
            }
        }
        Some((pushes, transaction))
    }
}

/// Builds the transaction that registers a push. Its intent is a manifest whose hashes are not known yet.
pub fn begin(intent: &FileManifest) -> Transaction {
    let key = Bytes::from(intent.push.key());
    Transaction::default().when(Condition::Absent(key.clone())).put(key, intent.encode_whole())
}

/// Builds the transaction that aborts a push. Staged bytes may be deleted *only after it has succeeded*.
/// `begun` is the version of the push's key.
pub fn abort(push: PushId, begun: u64) -> Transaction {
    let key = Bytes::from(push.key());
    Transaction::default().when(Condition::Version(key.clone(), begun)).delete(key)
}

#[cfg(test)]
mod tests;
