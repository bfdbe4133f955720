//! Counts the files that would be unreadable if some nodes were down.

use super::catalog::{File, FilePart};
use super::ids::PartId;
use crate::base::id::NodeId;

/// Availability counts over many files.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AvailabilitySummary {
    /// Number of files that were checked.
    pub files: u64,
    /// Number of files that would be unreadable.
    pub unreadable: u64,
    /// Total size of the unreadable files, in bytes.
    pub unreadable_bytes: u64,
    /// Number of files that would be readable, but with too few copies.
    pub degraded: u64,
}

impl AvailabilitySummary {
    /// Counts `file`, in a ring of `nodes` nodes. `serves` says whether a node would serve its copy of a part.
    pub fn add(&mut self, file: &File, nodes: usize, serves: impl Fn(NodeId, PartId) -> bool) {
        let copies = |part: FilePart<'_>| part.chunk.holders.iter().filter(|node| serves(**node, part.id)).count();
        let fewest = file.parts().map(copies).min();
        self.files += 1;
        if fewest == Some(0) {
            self.unreadable += 1;
            self.unreadable_bytes += file.content.size;
        } else if fewest < Some(file.wanted_copies(nodes)) {
            self.degraded += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::ring::old_data::{first_ring, manifest::tests::manifest};

    #[test]
    fn a_file_is_lost_only_with_two_neighbours() {
        let file = first_ring::file(&manifest("a", 1, 10, &[1, 2, 3, 4, 5]), Default::default());
        let mut tally = AvailabilitySummary::default();
        for down in [&[][..], &[9], &[1], &[1, 3], &[1, 2], &[5, 1]] {
            tally.add(&file, 5, |node, _| !down.contains(&node.0));
        }
        assert_eq!(tally, AvailabilitySummary { files: 6, unreadable: 2, unreadable_bytes: 20, degraded: 2 });
    }
}
