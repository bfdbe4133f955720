//! The id of a document as the key of its collection's tree.

use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

/// An id with a copy of its first bytes. They decide most comparisons, so a search seldom follows the pointer to the id,
/// which in a large collection is a cache miss.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct DocumentKey {
    start: u64,
    id: Arc<str>,
}

/// Returns the first eight bytes, padded with zeros. Ids with different starts are in the order of their starts.
pub(super) fn start(id: &str) -> u64 {
    let (mut bytes, length) = ([0; 8], id.len().min(8));
    bytes[..length].copy_from_slice(&id.as_bytes()[..length]);
    u64::from_be_bytes(bytes)
}

impl DocumentKey {
    /// Returns a function that compares keys with `id`.
    pub(super) fn search(id: &str) -> impl Fn(&DocumentKey) -> Ordering {
        let wanted = start(id);
        move |key| key.start.cmp(&wanted).then_with(|| (*key.id).cmp(id))
    }

    pub(super) fn start(&self) -> u64 {
        self.start
    }

    pub(super) fn id(&self) -> &Arc<str> {
        &self.id
    }
}

impl From<Arc<str>> for DocumentKey {
    fn from(id: Arc<str>) -> Self {
        DocumentKey { start: start(&id), id }
    }
}

impl Deref for DocumentKey {
    type Target = Arc<str>;

    fn deref(&self) -> &Arc<str> {
        &self.id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_order_of_their_ids() {
        let ids = ["a", "a\0", "a\0\0b", "ab", "abcdefgh", "abcdefgh\0", "abcdefghi", "abcdefgé", "b", "é"];
        let key = |id: &str| DocumentKey::from(Arc::from(id));
        for (a, b) in ids.iter().flat_map(|a| ids.map(|b| (*a, b))) {
            assert_eq!([key(a).cmp(&key(b)), DocumentKey::search(b)(&key(a))], [a.cmp(b); 2], "{a:?} {b:?}");
        }
    }
}
