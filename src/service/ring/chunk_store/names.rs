//! Shows the chunks of current files as `content/<key>.part-002-of-003` on their owners, and in `backup/` elsewhere.
//!
//! A large chunk gets a link, a small one a copy. Only people read these names, so nothing is synced, and a failure costs
//! only the name. Each start makes all names again.

use super::call::Labelled;
use super::disk::{Effects, LARGE_BYTES, Waiter, chunk_path};
use super::index::Index;
use super::reads::read_record;
use super::record::{Place, Record};
use crate::component::DiskOp;
use crate::service::ring::ids::{PartId, PushId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(super) const FOLDERS: [&str; 2] = ["content", "backup"];

/// The link and the copy that get a visible name next. They differ, so that no write goes through a link that has remained.
const NEXT_LINK: &str = "ring/link";
const NEXT_COPY: &str = "ring/copy";

/// See the module.
#[derive(Default)]
pub(super) struct Names {
    shows_small: bool,
    /// The push of each path. Two contents of one file compete for the same paths.
    owners: BTreeMap<Arc<str>, PushId>,
    paths: BTreeMap<PushId, Vec<Arc<str>>>,
    /// Pushes whose names need not be made again.
    fresh: BTreeSet<PushId>,
    /// Paths from before the start that no push has claimed yet.
    unclaimed: BTreeSet<String>,
    /// Small chunks that are being read for their copies.
    copying: VecDeque<(Place, PushId, Arc<str>)>,
}

impl Names {
    pub(super) fn new(shows_small: bool, unclaimed: BTreeSet<String>) -> Self {
        Names { shows_small, unclaimed, ..Names::default() }
    }

    /// Lets the next [`Names::set`] make the names of this push again, or of all.
    pub(super) fn doubt(&mut self, push: Option<PushId>) {
        match push {
            Some(push) => _ = self.fresh.remove(&push),
            None => self.fresh.clear(),
        }
    }

    pub(super) fn set(&mut self, Labelled { push, label, shown }: &Labelled, index: &Index, effects: &mut Effects) {
        let visible = |&(part, is_owner): &(u16, bool)| {
            let (id, label) = (PartId { push: *push, part }, label.as_ref()?);
            // The last part of a large file may be small. People expect all parts of a file, or none.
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
                effects.disk(read_record(chunk.place), Waiter::Names);
                self.copying.push_back((chunk.place, *push, path));
            }
        }
        if !paths.is_empty() {
            self.paths.insert(*push, paths);
            self.fresh.insert(*push);
        }
    }

    /// Writes the copy of the small chunk that was read next.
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

/// Gives `path` to the file that `create` makes as `next`. So a name never lacks.
fn replace(path: &str, next: &str, create: DiskOp, effects: &mut Effects) {
    // A rename between two names of one file leaves both, and so may a crash.
    let remove = DiskOp::Remove { name: next.into() };
    for op in [remove.clone(), create, DiskOp::Rename { from: next.into(), to: path.into() }, remove] {
        effects.disk(op, Waiter::Nobody);
    }
}
