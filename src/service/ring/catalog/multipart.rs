//! The client's view of an upload in parts. Each part is one extent.

use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use serde::{Deserialize, Serialize};

/// An upload in a list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UploadRow {
    pub id: PushId,
    pub name: FileName,
    /// The tag with which the upload has begun.
    pub tag: Option<String>,
    /// The length of all its parts. A node of version 0.3 tells neither this nor the next value.
    pub bytes: Option<u64>,
    /// The time since its last part, or since its start.
    pub idle_ms: Option<u64>,
}

/// A stored part of an upload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UploadPart {
    /// From 1 to 10,000.
    pub number: u16,
    pub tag: Option<String>,
    /// The length in bytes.
    pub size: u64,
}

/// Some parts of an upload, as a client has seen them. A choice of 10,000 parts fits into one line of a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartChoice {
    /// One bit for each number.
    numbers: Vec<u64>,
    /// The hash of the parts' tags, which shows whether a part was replaced.
    tags: Hash,
}

impl PartChoice {
    /// Chooses the parts with these numbers and tags. The numbers must rise.
    pub fn of<'t>(parts: impl IntoIterator<Item = (u16, Option<&'t str>)>) -> Self {
        let (mut numbers, mut tags) = (Vec::new(), blake3::Hasher::new());
        for (number, tag) in parts {
            let word = usize::from(number / 64);
            numbers.resize(numbers.len().max(word + 1), 0);
            numbers[word] |= 1 << (number % 64);
            tags.update(blake3::hash(tag.unwrap_or_default().as_bytes()).as_bytes());
        }
        PartChoice { numbers, tags: tags.finalize().into() }
    }

    pub(super) fn contains(&self, number: u16) -> bool {
        self.numbers.get(usize::from(number / 64)).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}
