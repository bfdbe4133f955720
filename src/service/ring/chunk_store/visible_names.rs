//! Shows the chunks of current files as `content/<key>.part-002-of-003` on their owners, and in `backup/` elsewhere.
//!
//! A large chunk gets a link, a small one a copy. Only people read these names, so nothing is synced, and a failure
//! loses only the name. Each startup creates all names again.

use super::call::Labelled;
use super::effects::{Effects, LARGE_BYTES, Waiter, chunk_path};
use super::reads::read_record;
use super::record::{Place, Record};
use super::record_store::Index;
use crate::component::DiskOp;
use crate::service::ring::ids::{PartId, PushId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(super) const FOLDERS: [&str; 2] = ["content", "backup"];

/// The temporary names of a new link and a new copy. They differ, because writing a copy through a leftover link would
/// overwrite a chunk.
const NEXT_LINK: &str = "ring/link";
const NEXT_COPY: &str = "ring/copy";

/// The visible names that exist, and those that are being created.
#[derive(Default)]
pub(super) struct VisibleNames {
    shows_small: bool,
    /// The push of each path. Two contents of one file compete for the same paths.
    owners: BTreeMap<Arc<str>, PushId>,
    paths: BTreeMap<PushId, Vec<Arc<str>>>,
    /// Pushes whose names need not be made again.
    fresh: BTreeSet<PushId>,
    /// Paths that were found at startup, and that no push has asked for yet.
    unclaimed: BTreeSet<String>,
    /// Small chunks that are being read for their copies.
    copying: VecDeque<(Place, PushId, Arc<str>)>,
}

impl VisibleNames {
    pub(super) fn new(shows_small: bool, unclaimed: BTreeSet<String>) -> Self {
        VisibleNames { shows_small, unclaimed, ..VisibleNames::default() }
    }

    /// Makes the next [`VisibleNames::set`] create the names of this push again, or with `None` those of all pushes.
    pub(super) fn invalidate(&mut self, push: Option<PushId>) {
        match push {
            Some(push) => _ = self.fresh.remove(&push),
            None => self.fresh.clear(),
        }
    }

    pub(super) fn set(&mut self, Labelled { push, label, shown }: &Labelled, index: &Index, effects: &mut Effects) {
        let visible = |&(part, is_owner): &(u16, bool)| {
            let (id, label) = (PartId { push: *push, part }, label.as_ref()?);
            // The last part of a large file may be small. Show it anyway if the first part is large, because people
            // expect all parts of a file, or none.
            let layout = label.file.extents.first()?.layout;
            let chunk =
                index.chunk(id).filter(|it| it.has_file || self.shows_small || layout.bytes(1) >= LARGE_BYTES)?;
            let file = label.name.part_file(part, layout.parts());
            Some((id, chunk, Arc::<str>::from(format!("{}/{file}", FOLDERS[usize::from(!is_owner)]))))
        };
        let wanted = Vec::from_iter(shown.iter().filter_map(visible));
        let paths = Vec::from_iter(wanted.iter().map(|(.., path)| path.clone()));
        if self.fresh.contains(push) && self.paths.get(push) == Some(&paths) {
            return;
        }
        self.fresh.remove(push);
        for path in self.paths.remove(push).into_iter().flatten() {
            if self.owners.get(&path) == Some(push) && !paths.contains(&path) {
                self.owners.remove(&path);
                effects.disk(DiskOp::Remove { name: path.to_string() }, Waiter::Nobody);
            }
        }
        for (id, chunk, path) in wanted {
            self.unclaimed.remove(&*path);
            if let Some(other) = self.owners.insert(path.clone(), *push) {
                self.fresh.remove(&other);
            }
            if chunk.has_file {
                replace(&path, NEXT_LINK, DiskOp::link(&chunk_path(id), NEXT_LINK.into()), effects);
            } else {
                effects.disk(read_record(chunk.place), Waiter::VisibleNames);
                self.copying.push_back((chunk.place, *push, path));
            }
        }
        if !paths.is_empty() {
            self.paths.insert(*push, paths);
            self.fresh.insert(*push);
        }
    }

    /// Takes the record of the oldest chunk in `copying`, and writes its copy.
    pub(super) fn disk_done(&mut self, bytes: &[u8], effects: &mut Effects) {
        if let Some((place, push, path)) = self.copying.pop_front()
            && self.owners.get(&path) == Some(&push)
            && let Some((_, Record::Chunk(chunk))) = Record::read(place.pack, place.offset, bytes)
            && chunk.head.id().push == push
        {
            replace(
                &path,
                NEXT_COPY,
                DiskOp::WriteAt { name: NEXT_COPY.into(), offset: 0, bytes: chunk.inline.unwrap_or_default() },
                effects,
            );
        }
    }

    /// Removes the names of contents that were deleted or replaced before the start.
    pub(super) fn remove_unclaimed(&mut self, effects: &mut Effects) {
        for name in std::mem::take(&mut self.unclaimed) {
            effects.disk(DiskOp::Remove { name }, Waiter::Nobody);
        }
    }
}

/// Gives `path` to the file that `create` makes as `next`. The rename is atomic, so the name never disappears
/// meanwhile.
fn replace(path: &str, next: &str, create: DiskOp, effects: &mut Effects) {
    // Remove `next` before and after. A crash can leave it behind, and so does a rename between two links to the same
    // file.
    let remove = DiskOp::Remove { name: next.into() };
    for op in [remove.clone(), create, DiskOp::Rename { from: next.into(), to: path.into() }, remove] {
        effects.disk(op, Waiter::Nobody);
    }
}
