//! The fingerprints that a value had before its type gained fields.
//!
//! A stored fingerprint does not tell which fields the type had at that time. But a field can only be new if the type
//! reads a value without it, and [`marks`](super::marks) knows those fields. So each combination of them is tried.

use super::hash::{ContentHasher, Sum};
use super::marks::{Marker, Place};
use super::walk::{Group, Leaf, Name, Part, Walker, walk};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::{BTreeSet, VecDeque};

/// Maximum number of combinations for one value.
const COMBINATIONS_MAX: usize = 256;

/// Lists the [`fingerprint`](super::fingerprint)s that a value would have in earlier versions of its type, to recognise
/// a request that is repeated after a deployment.
///
/// Each fingerprint leaves out some of the fields that have their default, if that is `None`, false, zero or empty.
/// Those that leave out the fewest fields come first, and there are at most 256. Each one takes a pass over the value.
/// The list is empty if the value has no such field, or cannot be encoded.
pub fn earlier_fingerprints<T: Serialize + DeserializeOwned>(value: &T) -> impl Iterator<Item = u64> {
    let marker = Marker::knowing_defaults(value).ok();
    let hash = move |left_out: Vec<u64>| {
        let (marker, hasher) = (marker.as_ref()?.restarted(), ContentHasher::default());
        walk(value, Earlier { marker, hasher, left_out, defaults: BTreeSet::new() }).ok()
    };
    let defaults = hash(Vec::new()).map(|whole| whole.defaults).unwrap_or_default();
    combinations(&defaults).into_iter().map_while(hash).map(|earlier| earlier.hasher.finish().get())
}

/// Returns the first subsets that are not empty, the smaller ones first.
fn combinations(all: &BTreeSet<u64>) -> Vec<Vec<u64>> {
    let (mut found, mut to_extend) = (Vec::new(), VecDeque::from([Vec::new()]));
    while let Some(subset) = to_extend.pop_front() {
        for next in all.iter().filter(|next| subset.last() < Some(*next)).take(COMBINATIONS_MAX - found.len()) {
            let larger = [&subset[..], &[*next]].concat();
            to_extend.push_back(larger.clone());
            found.push(larger);
        }
    }
    found
}

/// Hashes a value without some of its fields. A field is named by its case in the marker.
struct Earlier {
    marker: Marker<'static>,
    hasher: ContentHasher,
    left_out: Vec<u64>,
    /// All fields so far that have their default.
    defaults: BTreeSet<u64>,
}

impl Walker for Earlier {
    type Open = (Place, Option<Sum>);

    fn leaf(&mut self, leaf: Leaf<'_>) {
        self.marker.leaf(leaf);
        self.hasher.leaf(leaf);
    }

    fn open(&mut self, group: Group, owner: Name) -> Self::Open {
        (self.marker.open(group, owner), self.hasher.open(group, owner))
    }

    fn before(&mut self, (place, sum): &mut Self::Open, part: Part) {
        self.marker.before(place, part);
        self.hasher.before(sum, part);
    }

    fn after(&mut self, (place, sum): &mut Self::Open, part: Part) {
        self.marker.after(place, part);
        let default = self.marker.take_default();
        self.defaults.extend(default);
        if default.is_some_and(|case| self.left_out.contains(&case)) {
            self.hasher.drop_entry();
        } else {
            self.hasher.after(sum, part);
        }
    }

    fn close(&mut self, (place, sum): Self::Open) {
        self.marker.close(place);
        self.hasher.close(sum);
    }

    fn skipped(&mut self, (place, _): &mut Self::Open, name: Name) {
        self.marker.skipped(place, name);
    }
}
