//! The metadata of a file: its [`Content`], the [`Extent`]s that locate its bytes, and the [`Description`] that clients
//! get.
//!
//! These types are stored in the log, in snapshots and in the chunk stores, in an encoding without field names. So a
//! new field changes stored data: see [Adding to a file's metadata](crate::service::ring#adding-to-a-files-metadata).

use crate::base::id::NodeId;
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::part_layout::PartLayout;
use crate::service::ring::placement::SLOTS_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of extents in a content.
pub(super) const EXTENTS_MAX: usize = 10_000;
/// Maximum length of all attributes with their names, in bytes.
const ATTRIBUTES_BYTES_MAX: usize = 8 << 10;
/// Maximum length of a tag, in bytes.
const TAG_BYTES_MAX: usize = 256;

/// One part of an extent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// The digest of the hashes of its blocks.
    pub digest: Hash,
    /// The owner comes first.
    pub holders: Vec<NodeId>,
}

/// A contiguous range of a file, split into chunks. A file has several if it was streamed or uploaded in parts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Extent {
    pub push: PushId,
    pub layout: PartLayout,
    /// One for each part of the layout.
    pub chunks: Vec<Chunk>,
    /// The number of holders that each chunk should have.
    pub copies: u8,
}

/// Metadata that a client attaches to a file. The ring stores it without interpreting it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Labels {
    /// For example the MD5 that an S3 client expects. At most 256 bytes.
    pub tag: Option<String>,
    /// For example the content type. The catalog accepts 8 KiB with the names, but clients can
    /// send less: see `LABELS_BYTES_MAX` in `text/json.rs`.
    pub attributes: BTreeMap<String, String>,
}

/// One version of a file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Content {
    /// The index of the log entry that wrote it, or the previous version plus one if that is higher.
    pub version: u64,
    /// The length in bytes.
    pub size: u64,
    /// The BLAKE3 hash of all bytes.
    pub root: Hash,
    /// The time of the push, in milliseconds since 1970.
    pub mtime_ms: u64,
    /// The ids of its extents, in the order of their bytes.
    pub pushes: Vec<PushId>,
    /// The id of the multipart or streamed upload that has built it, if any.
    pub upload: Option<PushId>,
    pub labels: Labels,
    /// Whether the content came from a disk after its log was lost, and has not changed since.
    pub is_restored: bool,
}

/// The part of a [`Content`] that clients get, as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Description {
    pub version: u64,
    /// The length in bytes.
    pub size: u64,
    /// The BLAKE3 hash, as `b3sum` prints it.
    pub root: String,
    /// Milliseconds since 1970.
    pub mtime_ms: u64,
    /// The id of the multipart or streamed upload that has built it, if any.
    pub upload: Option<PushId>,
    pub labels: Labels,
}

impl Content {
    pub fn description(&self) -> Description {
        let Content { version, size, mtime_ms, upload, .. } = *self;
        let (root, labels) = (blake3::Hash::from(self.root).to_string(), self.labels.clone());
        Description { version, size, root, mtime_ms, upload, labels }
    }
}

/// A content with its extents: all that a download needs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct File {
    pub content: Content,
    pub extents: Vec<Extent>,
}

/// Returns whether a list of holders has at least one node, not too many, and none twice.
pub(super) fn are_valid_holders(holders: &[NodeId]) -> bool {
    (1..=SLOTS_MAX).contains(&holders.len()) && holders.iter().enumerate().all(|(at, it)| !holders[..at].contains(it))
}

impl Extent {
    pub(super) fn is_valid(&self) -> bool {
        self.chunks.len() == usize::from(self.layout.parts())
            && (1..=SLOTS_MAX).contains(&self.chunks.len())
            && self.chunks.iter().all(|chunk| are_valid_holders(&chunk.holders))
    }

    /// Returns the chunk of a part. Parts count from 1.
    pub fn chunk(&self, part: u16) -> Option<&Chunk> {
        self.chunks.get(usize::from(part).checked_sub(1)?)
    }

    /// Iterates over the holder and the length in bytes of each copy.
    pub(super) fn held(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let copies = move |(part, chunk): (u16, &Chunk)| {
            Vec::from_iter(chunk.holders.iter().map(|holder| (*holder, self.layout.bytes(part))))
        };
        (1..=self.layout.parts()).zip(&self.chunks).flat_map(copies)
    }
}

impl Labels {
    /// Returns a hash of the labels, so that a change can be conditional on them.
    pub fn digest(&self) -> Hash {
        let mut bytes = Vec::new();
        crate::base::codec::put_head(&mut bytes, self);
        blake3::hash(&bytes).into()
    }

    pub(crate) fn is_valid(&self) -> bool {
        let attributes: usize = self.attributes.iter().map(|(name, value)| name.len().max(1) + value.len()).sum();
        attributes <= ATTRIBUTES_BYTES_MAX && self.tag.as_ref().is_none_or(|tag| tag.len() <= TAG_BYTES_MAX)
    }
}

/// Returns the length of all extents in bytes, unless it overflows.
pub(super) fn size_of<'e>(extents: impl IntoIterator<Item = &'e Extent>) -> Option<u64> {
    extents.into_iter().try_fold(0, |sum: u64, extent| sum.checked_add(extent.layout.size()))
}

/// A part of a file, whichever extent has it.
pub struct FilePart<'f> {
    pub id: PartId,
    /// Its offset in the file, and its length.
    pub start: u64,
    pub bytes: u64,
    pub chunk: &'f Chunk,
}

impl File {
    /// Iterates over the extents, each with its offset in the file.
    pub fn placed(&self) -> impl Iterator<Item = (u64, &Extent)> {
        self.extents.iter().scan(0, |end, extent| Some((std::mem::replace(end, *end + extent.layout.size()), extent)))
    }

    /// Returns the extent with the byte at `offset`, and the extent's offset.
    pub fn extent_at(&self, offset: u64) -> Option<(u64, &Extent)> {
        self.placed().find(|(start, extent)| offset < start + extent.layout.size())
    }

    /// Iterates over all parts, in the order of their bytes.
    pub fn parts(&self) -> impl Iterator<Item = FilePart<'_>> {
        self.placed().flat_map(|(start, Extent { push, layout, chunks, .. })| {
            (1..).zip(chunks).map(move |(part, chunk)| FilePart {
                id: PartId { push: *push, part },
                start: start + layout.start(part),
                bytes: layout.bytes(part),
                chunk,
            })
        })
    }

    /// Returns the number of copies that each part should have.
    pub fn copies(&self) -> u8 {
        self.extents.first().map_or(0, |extent| extent.copies)
    }

    /// Returns the number of copies that each part can have in a ring of `nodes` nodes.
    pub fn wanted_copies(&self, nodes: usize) -> usize {
        nodes.min(self.copies().into())
    }

    /// Returns the fewest holders of any part, without those that have left the ring.
    pub fn held_copies(&self, has_left: impl Fn(NodeId) -> bool) -> u8 {
        let held = |part: FilePart<'_>| part.chunk.holders.iter().filter(|node| !has_left(**node)).count();
        self.parts().map(held).min().map_or(0, |fewest| u8::try_from(fewest).unwrap_or(u8::MAX))
    }

    pub(super) fn is_valid(&self) -> bool {
        let mut pushes = Vec::from_iter(self.extents.iter().map(|extent| extent.push));
        let agrees = pushes == self.content.pushes && size_of(&self.extents) == Some(self.content.size);
        pushes.sort_unstable();
        agrees
            && (1..=EXTENTS_MAX).contains(&pushes.len())
            && pushes.is_sorted_by(|a, b| a < b)
            && self.extents.iter().all(Extent::is_valid)
            && self.content.labels.is_valid()
    }
}
