//! The manifest: how the first ring has described one content of one file. Only tests still write manifests.
//!
//! ```text
//!   ring/f/<name>    the current content                          -> FileManifest
//!   ring/o/<name>    the previous content, while undo is possible -> FileManifest
//!   ring/t/<push>    a push in progress                           -> FileManifest, without hashes
//! ```
//!
//! A content is identified by its push id, which is never reused. Versions order the contents of one file.
//! A version is the index of the log entry that wrote the file. A new version is therefore higher than all earlier
//! versions of that name, even if the file was deleted and its entry has expired.
//!
//! **Bounds.** An encoded manifest has at most [`MANIFEST_BYTES_MAX`] bytes, plus the file name if the name is too
//! long for the map key.

use crate::base::id::NodeId;
use crate::service::ring::decode::whole;
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::PartLayout;
use crate::service::ring::placement::{SLOTS_MAX, replica_nodes};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum length of an encoded manifest without the name, in bytes.
#[cfg(feature = "lab")]
pub const MANIFEST_BYTES_MAX: usize = 1024;
/// Key prefix of the current contents of files.
pub const FILES: &[u8] = b"ring/f/";
/// Key prefix of the previous contents of files.
pub const OLD: &[u8] = b"ring/o/";
/// Key prefix of pushes in progress.
pub const PUSHES: &[u8] = b"ring/t/";
/// The format number, which is the first byte of an encoding. Higher numbers come from newer program versions.
const FORMAT: u8 = 2;
/// The format number of encodings without [`Origin`].
const WITHOUT_ORIGIN: u8 = 1;

/// Whether a content is live or deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum ManifestState {
    /// The content is the current content of the file.
    Live,
    /// The file was deleted. The deletion can be undone until `until_ms`.
    Deleted {
        /// Milliseconds since 1970.
        until_ms: u64,
    },
}

/// How a content became a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The id of the log that committed the content; 0 if unknown.
    pub log: u64,
    /// The content was taken from a node's disk (`NODE REBUILD`) after its log was lost.
    pub restored: bool,
}

/// One content of one file.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct FileManifest {
    /// The file's name.
    pub name: FileName,
    /// Orders the file's contents.
    pub version: u64,
    /// The push that stored this content.
    pub push: PushId,
    /// The file size, the number of parts and their boundaries.
    pub layout: PartLayout,
    /// The BLAKE3 hash of the whole file, as `b3sum` prints it.
    pub root: Hash,
    /// The nodes that were chosen at the time of the push, one per part. The first is the start node.
    pub placement: Vec<NodeId>,
    /// A digest for each part.
    pub digests: Vec<Hash>,
    /// Number of nodes that should store each part.
    pub replication_factor: u8,
    /// Time of the push, in milliseconds since 1970.
    pub mtime_ms: u64,
    /// Whether the content is live or deleted.
    pub state: ManifestState,
    /// The log that committed the content, and whether the content was restored.
    pub origin: Origin,
}

/// An error from decoding a manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ManifestError {
    /// A newer program version wrote the manifest.
    #[error("the manifest was written by a newer version (format {0}): use a newer program")]
    Newer(u8),
    /// The manifest cannot be decoded or is inconsistent.
    #[error("the manifest cannot be decoded")]
    Damaged,
    /// The manifest belongs to another file.
    #[error("the manifest is stored under another file's key")]
    Misplaced,
}

impl FileManifest {
    /// Returns the map key. `prefix` is [`FILES`] or [`OLD`].
    #[cfg(feature = "lab")]
    pub fn key(&self, prefix: &[u8]) -> Vec<u8> {
        self.name.map_key(prefix)
    }

    /// Encodes the manifest as a map value.
    #[cfg(feature = "lab")]
    pub fn encode(&self) -> Vec<u8> {
        let name = (!self.name.fits_in_map_key()).then_some(&self.name);
        encoded(&(name, Fields::of(self), self.origin))
    }

    /// Decodes the value of a key that starts with `prefix`. `written` is the index of the log entry
    /// that wrote the value. This index is the file's version, unless the content was restored.
    ///
    /// # Errors
    /// Fails if the value is damaged, has a newer format, or belongs to another key.
    pub fn decode(prefix: &[u8], key: &[u8], value: &[u8], written: u64) -> Result<Self, ManifestError> {
        let Decoded { name, mut fields, origin } = decoded(value)?;
        if prefix == FILES && !origin.restored {
            fields.version = fields.version.max(written);
        }
        let rest = key.strip_prefix(prefix).ok_or(ManifestError::Misplaced)?;
        let name = name.map_or_else(|| FileName::from_bytes(rest).map_err(|_| ManifestError::Misplaced), Ok)?;
        if name.map_key(prefix) != key {
            return Err(ManifestError::Misplaced);
        }
        fields.manifest(name, origin)
    }

    /// Encodes the manifest for storage on disk. This encoding always includes the name.
    #[cfg(feature = "lab")]
    pub fn encode_whole(&self) -> Vec<u8> {
        encoded(&(Some(&self.name), Fields::of(self), self.origin))
    }

    /// Decodes the output of [`FileManifest::encode_whole`].
    ///
    /// # Errors
    /// Fails if the bytes are damaged or have a newer format.
    pub fn decode_whole(bytes: &[u8]) -> Result<Self, ManifestError> {
        let Decoded { name, fields, origin } = decoded(bytes)?;
        fields.manifest(name.ok_or(ManifestError::Damaged)?, origin)
    }

    /// Returns the nodes that store part `part` (from 1), the owner first.
    pub fn replica_nodes(&self, part: u16, members: &BTreeSet<NodeId>) -> Vec<NodeId> {
        replica_nodes(&self.placement, part, self.replication_factor, members)
    }
}

/// A decoded manifest, before validation.
struct Decoded {
    name: Option<FileName>,
    fields: Fields,
    origin: Origin,
}

/// All fields of a manifest except name and origin.
#[derive(Serialize, Deserialize)]
struct Fields {
    version: u64,
    push: PushId,
    size: u64,
    exact: bool,
    root: Hash,
    parts: Vec<(NodeId, Hash)>,
    copies: u8,
    mtime_ms: u64,
    state: ManifestState,
}

impl Fields {
    #[cfg(feature = "lab")]
    fn of(manifest: &FileManifest) -> Self {
        let digests = manifest.digests.iter().copied().chain(std::iter::repeat(Hash::default()));
        Fields {
            version: manifest.version,
            push: manifest.push,
            size: manifest.layout.size(),
            exact: manifest.layout.is_exact(),
            root: manifest.root,
            parts: manifest.placement.iter().copied().zip(digests).collect(),
            copies: manifest.replication_factor,
            mtime_ms: manifest.mtime_ms,
            state: manifest.state,
        }
    }

    fn manifest(self, name: FileName, origin: Origin) -> Result<FileManifest, ManifestError> {
        if self.parts.is_empty() || self.parts.len() > SLOTS_MAX || self.version == 0 {
            return Err(ManifestError::Damaged);
        }
        let layout = PartLayout::new(self.size, self.parts.len() as u16, self.exact);
        let (slots, digests) = self.parts.into_iter().unzip();
        let (version, push, root, copies) = (self.version, self.push, self.root, self.copies);
        let (mtime_ms, state) = (self.mtime_ms, self.state);
        Ok(FileManifest {
            name,
            version,
            push,
            layout,
            root,
            placement: slots,
            digests,
            replication_factor: copies,
            mtime_ms,
            state,
            origin,
        })
    }
}

#[cfg(feature = "lab")]
fn encoded<T: Serialize>(value: &T) -> Vec<u8> {
    // Encoding plain values into memory cannot fail.
    postcard::serialize_with_flavor(value, vec![FORMAT]).unwrap_or_default()
}

fn decoded(bytes: &[u8]) -> Result<Decoded, ManifestError> {
    let decoded = match bytes.split_first() {
        Some((&FORMAT, rest)) => whole(rest).map(|(name, fields, origin)| Decoded { name, fields, origin }),
        Some((&WITHOUT_ORIGIN, rest)) => {
            whole(rest).map(|(name, fields)| Decoded { name, fields, origin: Origin::default() })
        }
        Some((&newer, _)) if newer > FORMAT => return Err(ManifestError::Newer(newer)),
        _ => None,
    };
    decoded.ok_or(ManifestError::Damaged)
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(ring_manifest: Fields, Origin);

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::base::id::Incarnation;
    use proptest::prelude::*;

    pub(crate) fn manifest(name: &str, version: u64, size: u64, slots: &[u64]) -> FileManifest {
        FileManifest {
            name: FileName::from_bytes(name.as_bytes()).expect("is taken"),
            version,
            push: PushId { incarnation: Incarnation::new(NodeId(7), 1_700_000_000_000), number: version },
            layout: PartLayout::new(size, slots.len() as u16, false),
            root: [0xAA; 32],
            placement: slots.iter().copied().map(NodeId).collect(),
            digests: (0..slots.len()).map(|at| [at as u8; 32]).collect(),
            replication_factor: 2,
            mtime_ms: 1_700_000_000_123,
            state: ManifestState::Live,
            origin: Origin::default(),
        }
    }

    #[test]
    fn it_is_short_at_its_longest() {
        let mut longest = manifest(&"x".repeat(470), u64::MAX, u64::MAX, &[u64::MAX; SLOTS_MAX]);
        longest.push = PushId { incarnation: Incarnation::new(NodeId(u64::MAX), u64::MAX), number: u64::MAX };
        longest.mtime_ms = u64::MAX;
        longest.state = ManifestState::Deleted { until_ms: u64::MAX };
        assert!(longest.encode().len() <= MANIFEST_BYTES_MAX, "{}", longest.encode().len());
    }

    #[test]
    fn a_manifest_of_another_program_or_file_is_refused() {
        let one = manifest("a", 1, 10, &[1, 2, 3]);
        let (key, mut value) = (one.key(FILES), one.encode());
        assert_eq!(FileManifest::decode(FILES, &key, &value, 0), Ok(one.clone()));
        assert_eq!(FileManifest::decode(OLD, &key, &value, 0), Err(ManifestError::Misplaced));
        assert_eq!(FileManifest::decode(FILES, b"ring/f/../x", &value, 0), Err(ManifestError::Misplaced));
        let long = manifest(&"y".repeat(600), 1, 10, &[1, 2, 3]);
        assert_eq!(FileManifest::decode(FILES, &key, &long.encode(), 0), Err(ManifestError::Misplaced));
        assert_eq!(FileManifest::decode(FILES, &long.key(FILES), &value, 0), Err(ManifestError::Misplaced));
        value.push(0);
        assert_eq!(FileManifest::decode(FILES, &key, &value, 0), Err(ManifestError::Damaged));
        value[0] = 3;
        assert_eq!(FileManifest::decode(FILES, &key, &value, 0), Err(ManifestError::Newer(3)));
        assert_eq!(FileManifest::decode(FILES, &key, b"", 0), Err(ManifestError::Damaged));
        assert_eq!(FileManifest::decode_whole(&one.encode()), Err(ManifestError::Damaged), "has no name");
    }

    #[test]
    fn the_version_of_a_file_is_the_index_that_wrote_it() {
        let mut one = manifest("a", 7, 10, &[1, 2, 3]);
        let version = |one: &FileManifest, prefix, written| {
            FileManifest::decode(prefix, &one.key(prefix), &one.encode(), written).map(|one| one.version)
        };
        assert_eq!(version(&one, FILES, 30), Ok(30));
        assert_eq!(version(&one, FILES, 5), Ok(7), "a new log does not lower the version");
        assert_eq!(version(&one, OLD, 30), Ok(7), "an older content keeps the version that it had");
        one.origin.restored = true;
        assert_eq!(version(&one, FILES, 30), Ok(7));
    }

    #[test]
    fn a_manifest_of_an_older_program_is_read() {
        let one = manifest("a", 7, 10, &[1, 2, 3]);
        let older = postcard::serialize_with_flavor(&(Some(&one.name), Fields::of(&one)), vec![WITHOUT_ORIGIN])
            .expect("a value");
        assert_eq!(FileManifest::decode_whole(&older), Ok(one));
    }

    #[test]
    fn who_holds_what() {
        let one = manifest("a", 1, 10, &[1, 2, 3]);
        let all = [1, 2, 3, 9].map(NodeId).into();
        assert_eq!(one.replica_nodes(1, &all), [NodeId(1), NodeId(3)]);
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(
            name in "[a-z]{1,9}|[b]{465,475}", version in 1..u64::MAX, size: u64,
            slots in prop::collection::vec(any::<u64>(), 1..=SLOTS_MAX), exact: bool, until: Option<u64>,
        ) {
            let mut one = manifest(&name, version, size, &slots);
            one.layout = PartLayout::new(size, slots.len() as u16, exact);
            one.state = until.map_or(ManifestState::Live, |until_ms| ManifestState::Deleted { until_ms });
            prop_assert_eq!(FileManifest::decode(FILES, &one.key(FILES), &one.encode(), 0), Ok(one.clone()));
            prop_assert_eq!(FileManifest::decode_whole(&one.encode_whole()), Ok(one));
        }

        #[test]
        fn whatever_is_read_is_written_again(bytes in prop::collection::vec(any::<u8>(), 0..300), cut in 0..400usize) {
            let mut altered = manifest("a", 1, 10, &[1, 2, 3]).encode_whole();
            altered.truncate(cut.max(2));
            let at = altered.len().min(bytes.len());
            altered[1..at.max(1)].iter_mut().zip(&bytes).for_each(|(old, new)| *old ^= new & 1);
            for bytes in [bytes, altered] {
                if let Ok(one) = FileManifest::decode_whole(&bytes) {
                    prop_assert_eq!(FileManifest::decode_whole(&one.encode_whole()), Ok(one));
                }
            }
        }
    }
}
