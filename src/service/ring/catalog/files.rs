//! The contents of each name: the current one, and up to two that an undo can bring back.
//!
//! Older contents have a table of their own, so a page of the list costs the same however many files were deleted. Each
//! change returns the contents that have lost their last reference; the caller passes them to [`Files::release`].

use super::command::{Refusal, Target};
use super::content::{Content, Labels};
use super::query::{ListEntry, ListQuery, Totals};
use super::table::{Rows, Table, numbered_key, push_key};
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::text::ExpectedVersion;
use serde::{Deserialize, Serialize};

/// An index of at least this value shows that the log was recovered: such a log continues at an index that equals the
/// microseconds since 1970, whereas a log that began empty never gets this far.
const RECOVERED_INDEX_MIN: u64 = 1 << 40;

/// The kind of a row in the table of older contents. The first three say how a content stopped being current. The
/// others reuse the table, and its expiry, for bookkeeping.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Displaced {
    Deleted,
    Replaced,
    /// Replaced by equal bytes. No undo brings it back, but running downloads still read it. From level 3 on.
    Repeated,
    /// A marker by which `Command::Guarded` detects a change that left no new version, such as new labels. The row's
    /// version is the log index of that change. From level 3 on.
    Traced,
    /// A marker for a running backup, which needs all contents up to the row's version. From level 3 on.
    Hold,
    /// A content that a backup needs, keyed by its first push. The row has no pushes at first. It takes them over when
    /// the content is neither current nor kept for an undo any more, which keeps their extents alive.
    Held,
}

#[derive(Clone, Serialize, Deserialize)]
struct OlderContent {
    content: Content,
    /// The end of its undo time, on the catalog's clock.
    until: u64,
}

/// A row of a listing, before the holders of its file are looked up.
pub(super) enum ListRow {
    File(FileName, Content),
    Folder(String),
}

impl ListRow {
    /// Leaves out the attributes, which would make a page long.
    pub(super) fn described(self) -> ListEntry {
        match self {
            ListRow::Folder(name) => ListEntry::Folder(name),
            ListRow::File(name, mut content) => {
                content.labels.attributes.clear();
                ListEntry::File(name, content.description())
            }
        }
    }
}

/// The current and the older contents, by name.
#[derive(Clone, Default)]
pub(super) struct Files {
    current: Table<Content>,
    older: Table<OlderContent>,
    /// One row for each older content, ordered by the time at which it expires.
    deadlines: Table<(u64, Displaced)>,
    totals: Totals,
}

fn key(name: &FileName) -> &[u8] {
    name.as_str().as_bytes()
}

/// Returns the key of the marker for `target`. That of an upload's part begins with the byte 0, which no file name
/// does.
pub(super) fn trace_key(target: &Target<'_>) -> Vec<u8> {
    match *target {
        Target::File(name, _) => key(name).into(),
        Target::Part(upload, number) => [&[0], &numbered_key(upload, number)[..]].concat(),
    }
}

/// Returns the key of a barrier's marker. It begins with the byte 1 or 2, which no file name does.
pub(super) fn barrier_key(place: &str, stops_new: bool) -> Vec<u8> {
    [&[1 + u8::from(stops_new)], place.as_bytes()].concat()
}

/// Returns the places whose barriers count for a name: the whole ring, its folders, and itself.
fn places_of(name: &str) -> impl Iterator<Item = &str> {
    ["", name].into_iter().chain(name.match_indices('/').map(|(at, _)| &name[..=at]))
}

/// Returns a `Hold` or `Held` row. Its field `size` stores `begun`, the log index at which the hold began. For `Held`,
/// that is the beginning of the newest hold that covers the content.
fn hold_row(version: u64, begun: u64) -> Content {
    Content { version, size: begun, ..Content::default() }
}

fn begun_of(hold_row: &Content) -> u64 {
    hold_row.size
}

fn older_key(name: &[u8], how: Displaced) -> Vec<u8> {
    [&[how as u8], name].concat()
}

/// Returns the key of a row in `deadlines`. The name begins at the byte [`NAME_AT`].
fn deadline_key(name: &[u8], how: Displaced, until: u64) -> Vec<u8> {
    [&until.to_be_bytes()[..], &older_key(name, how)].concat()
}

const NAME_AT: usize = 9;

impl Files {
    pub(super) fn from_tables([current, older, deadlines]: [Rows; 3]) -> Self {
        let (current, mut totals) = (Table::<Content>::from(current), Totals::default());
        current.after(&[]).for_each(|(_, content)| totals.add(content.size));
        Files { current, older: older.into(), deadlines: deadlines.into(), totals }
    }

    pub(super) fn tables(&self) -> [&Rows; 3] {
        [self.current.rows(), self.older.rows(), self.deadlines.rows()]
    }

    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    pub(super) fn get(&self, name: &FileName) -> Option<Content> {
        self.current.get(key(name))
    }

    fn get_older(&self, name: &FileName, how: Displaced) -> Option<Content> {
        self.older.get(&older_key(key(name), how)).map(|older| older.content)
    }

    /// Returns the version that a change at the log index `at` gives the file. That is `at`, unless the name already
    /// has such a high version, as a file that was restored from a lost log can.
    ///
    /// # Errors
    /// The file is not as `expected`.
    pub(super) fn next_version(
        &self,
        name: &FileName,
        expected: Option<ExpectedVersion>,
        at: u64,
    ) -> Result<u64, Refusal> {
        let found = self.get(name).map(|content| content.version);
        Refusal::check_version(expected, found)?;
        let older = [Displaced::Deleted, Displaced::Replaced].map(|how| Some(self.get_older(name, how)?.version));
        Ok(older.into_iter().chain([found]).flatten().fold(at, |next, known| next.max(known.saturating_add(1))))
    }

    /// Returns the version of the last change of `target`, or 0 if none is remembered. Versions from the index `at` on
    /// are ignored: they belong to files that were restored from another log.
    pub(super) fn changed_at(&self, target: &Target<'_>, at: u64) -> u64 {
        let (name, contents) = match target {
            Target::File(name, _) => (Some(name.as_str()), [self.get(name), self.get_older(name, Displaced::Deleted)]),
            Target::Part(..) => (None, [None, None]),
        };
        let kinds: &[bool] = if contents[0].is_some() { &[false, true] } else { &[true] };
        let barriers = |place| kinds.iter().map(move |stops_new| barrier_key(place, *stops_new));
        let traced = name.into_iter().flat_map(places_of).flat_map(barriers).chain([trace_key(target)]);
        let traced = traced.map(|key| self.older.get(&older_key(&key, Displaced::Traced)).map(|older| older.content));
        contents
            .into_iter()
            .chain(traced)
            .flatten()
            .map(|content| content.version)
            .filter(|it| *it < at)
            .max()
            .unwrap_or(0)
    }

    /// Writes a marker, so that [`Files::changed_at`] sees a change `until` that time. `target` is a [`trace_key`] or a
    /// [`barrier_key`].
    pub(super) fn trace(&mut self, target: &[u8], version: u64, until: Option<u64>) {
        self.keep_under(target, Displaced::Traced, Content { version, ..Content::default() }, until);
    }

    /// Makes `content` current. The previous content stays for an undo `until` that time; with `None` it goes at once.
    pub(super) fn put(&mut self, name: &FileName, content: &Content, until: Option<u64>) -> Vec<Content> {
        let mut gone = Vec::from_iter(self.take_older(key(name), Displaced::Deleted));
        if let Some(before) = self.take_current(name) {
            gone.extend(self.keep(name, Displaced::Replaced, before, until));
        }
        self.current.insert(key(name), content);
        self.totals.add(content.size);
        gone
    }

    /// As [`Files::put`], but an undo then gives the last different content, also one that was deleted.
    pub(super) fn supersede(&mut self, name: &FileName, content: &Content, until: Option<u64>) -> Vec<Content> {
        let mut gone = Vec::new();
        if let Some(last) = self.take_current(name).or_else(|| self.take_older(key(name), Displaced::Deleted)) {
            let is_equal = (last.root, last.size) == (content.root, content.size);
            gone = self.keep(name, if is_equal { Displaced::Repeated } else { Displaced::Replaced }, last, until);
        }
        gone.extend(self.put(name, content, until));
        gone
    }

    /// Replaces the labels and the time of the current content.
    pub(super) fn relabel(&mut self, name: &FileName, labels: Labels, mtime_ms: u64) {
        if let Some(content) = self.get(name) {
            self.current.insert(key(name), &Content { labels, mtime_ms, is_restored: false, ..content });
        }
    }

    /// Iterates over the names that begin with `folder`.
    pub(super) fn names_below(&self, folder: &FileName) -> impl Iterator<Item = &[u8]> {
        self.current.below(key(folder)).map(|(name, _)| name)
    }

    /// Returns whether the newest content of this name still exists, as the current or the deleted one.
    pub(super) fn has_newest(&self, name: &FileName) -> bool {
        self.current.contains(key(name)) || self.older.contains(&older_key(key(name), Displaced::Deleted))
    }

    /// Deletes the file with this `version`. Its content stays `until` that time, if there is one.
    pub(super) fn delete(
        &mut self,
        name: &FileName,
        version: u64,
        until: Option<u64>,
    ) -> Result<Vec<Content>, Refusal> {
        let content = self.take_current(name).ok_or(Refusal::NotFound)?;
        Ok(self.keep(name, Displaced::Deleted, Content { version, ..content }, until))
    }

    /// Makes the deleted content current, or else the replaced one.
    pub(super) fn undo(&mut self, name: &FileName, version: u64, until: Option<u64>) -> Result<Vec<Content>, Refusal> {
        let back =
            [Displaced::Deleted, Displaced::Replaced].into_iter().find_map(|how| self.take_older(key(name), how));
        Ok(self.put(name, &Content { version, is_restored: false, ..back.ok_or(Refusal::NothingBefore)? }, until))
    }

    /// Returns whether a content of a lost log with this `version` may become current. Disks may know different contents
    /// of one file, so the newest one wins. But whatever a client has done to the name since stays.
    pub(super) fn may_restore(&self, name: &FileName, version: u64) -> bool {
        let has_older =
            [Displaced::Deleted, Displaced::Replaced].iter().any(|how| self.get_older(name, *how).is_some());
        !has_older && self.get(name).is_none_or(|known| known.is_restored && known.version < version)
    }

    /// Returns whether `content` was written in the lost tail of a recovered log, and is newer than all that the
    /// catalog knows of its name. A recovered log continues above all lost versions, so what clients have written since
    /// wins. Comparing the times too rejects contents from a still earlier log.
    pub(super) fn was_lost(&self, name: &FileName, content: &Content, at: u64) -> bool {
        let [deleted, replaced] = [Displaced::Deleted, Displaced::Replaced].map(|how| self.get_older(name, how));
        let mut known = [self.get(name), deleted, replaced].into_iter().flatten();
        at >= RECOVERED_INDEX_MIN
            && content.version < at
            && known.all(|it| it.version < content.version && it.mtime_ms <= content.mtime_ms)
    }

    /// Like [`Files::may_restore`], for a name whose contents so far all come from a rebuild.
    pub(super) fn may_restore_again(&self, name: &FileName, version: u64) -> bool {
        self.get_older(name, Displaced::Replaced).is_some_and(|it| it.is_restored)
            && self.get(name).is_some_and(|known| known.is_restored && known.version < version)
    }

    /// Returns whether a rebuild has restored other bytes under this name, and versions and times disagree about which
    /// content is newer. They may come from two lost logs.
    pub(super) fn is_order_unknown(&self, name: &FileName, content: &Content) -> bool {
        self.get(name).is_some_and(|known| {
            let by_time = known.mtime_ms.cmp(&content.mtime_ms);
            known.is_restored
                && known.root != content.root
                && by_time.is_ne()
                && by_time != known.version.cmp(&content.version)
        })
    }

    /// Returns whether restoring `content` would evict an earlier restored content that is kept for an undo, although
    /// that one may be the newer of the two.
    pub(super) fn would_drop_a_candidate(&self, name: &FileName, content: &Content) -> bool {
        let is_older = |it: &Content| it.version < content.version && it.mtime_ms <= content.mtime_ms;
        self.get_older(name, Displaced::Replaced).is_some_and(|it| it.is_restored && !is_older(&it))
    }

    /// Keeps a content that is not current `until` that time, if there is one.
    pub(super) fn keep(
        &mut self,
        name: &FileName,
        how: Displaced,
        content: Content,
        until: Option<u64>,
    ) -> Vec<Content> {
        self.keep_under(key(name), how, content, until)
    }

    fn keep_under(&mut self, name: &[u8], how: Displaced, content: Content, until: Option<u64>) -> Vec<Content> {
        let mut gone = Vec::from_iter(self.take_older(name, how));
        match until {
            None => gone.push(content),
            Some(until) => {
                self.older.insert(&older_key(name, how), &OlderContent { content, until });
                self.deadlines.insert(&deadline_key(name, how, until), &(until, how));
            }
        }
        gone
    }

    fn take_current(&mut self, name: &FileName) -> Option<Content> {
        let content = self.current.remove(key(name))?;
        self.totals.remove(content.size);
        // Note now whether a backup needs this content. Later it is too late, because a deletion gives the content a
        // new version.
        if let Some((first, (until, begun))) = content.pushes.first().zip(self.held(content.version, u64::MAX)) {
            // After an undo, an earlier backup may still need the content under its first version.
            let version = self.take_older(&push_key(*first), Displaced::Held).map_or(content.version, |it| it.version);
            self.keep_under(&push_key(*first), Displaced::Held, hold_row(version, begun), Some(until));
        }
        Some(content)
    }

    /// Holds the contents up to a version for a backup `until` that time. Without a time, its hold ends.
    pub(super) fn hold(&mut self, at: u64, backup: u64, through: u64, until: Option<u64>) {
        let key = backup.to_be_bytes();
        let begun = self.take_older(&key, Displaced::Hold).map_or(at, |row| begun_of(&row));
        self.keep_under(&key, Displaced::Hold, hold_row(through, begun), until);
    }

    /// Returns the latest expiry and the latest beginning among the backup holds that cover `version` and began at or
    /// before the index `begun_by`. Returns `None` if there is no such hold.
    fn held(&self, version: u64, begun_by: u64) -> Option<(u64, u64)> {
        let holds = self.older.below(&[Displaced::Hold as u8]).map(|(_, hold)| hold);
        let covering = holds.filter(|hold| version <= hold.content.version && begun_of(&hold.content) <= begun_by);
        covering.map(|hold| (hold.until, begun_of(&hold.content))).reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))
    }

    /// Takes a content that has lost its last reference. Returns its pushes for removal, unless a backup needs them.
    pub(super) fn release(&mut self, gone: Content) -> Vec<PushId> {
        let Some(key) = gone.pushes.first().map(|first| older_key(&push_key(*first), Displaced::Held)) else {
            return Vec::new();
        };
        let Some(mut held) = self.older.get(&key) else { return gone.pushes };
        debug_assert!(held.content.pushes.is_empty(), "a content is gone only once");
        held.content.pushes = gone.pushes;
        self.older.insert(&key, &held);
        Vec::new()
    }

    fn take_older(&mut self, name: &[u8], how: Displaced) -> Option<Content> {
        let OlderContent { content, until } = self.older.remove(&older_key(name, how))?;
        self.deadlines.remove(&deadline_key(name, how, until));
        Some(content)
    }

    pub(super) fn waits_for_clock(&self) -> bool {
        self.deadlines.rows().len() > 0
    }

    /// Removes one expired row. Returns the pushes that nothing needs any more.
    pub(super) fn take_due(&mut self, clock: u64) -> Option<Vec<PushId>> {
        let (key, (_, how)) = self.deadlines.after(&[]).next().filter(|(_, (until, _))| *until <= clock)?;
        let name = key.get(NAME_AT..)?.to_vec();
        let content = self.take_older(&name, how)?;
        // A backup that has begun after a content was displaced does not need it.
        let held = (how == Displaced::Held).then(|| self.held(content.version, begun_of(&content))).flatten();
        Some(match held.filter(|(until, _)| *until > clock) {
            Some((until, _)) => {
                self.keep_under(&name, how, content, Some(until));
                Vec::new()
            }
            None => self.release(content),
        })
    }

    /// Iterates over the deleted files of a list.
    pub(super) fn deleted(&self, query: &ListQuery) -> impl Iterator<Item = ListRow> {
        let [prefix, after] = [&query.prefix, &query.after].map(|name| older_key(name, Displaced::Deleted));
        let first = prefix.clone();
        let rows = self.older.seek(move |key| *key < *first || *key <= *after);
        rows.take_while(move |(key, _)| key.starts_with(&prefix))
            .filter_map(|(key, older)| Some(ListRow::File(FileName::from_bytes(&key[1..]).ok()?, older.content)))
    }

    /// Iterates over the files and folders of a list. Each row costs one search, however many files its folder has.
    pub(super) fn list(&self, query: &ListQuery) -> impl Iterator<Item = ListRow> {
        let mut after = query.after.clone();
        std::iter::from_fn(move || {
            let passed = folder_of(&after, query);
            let is_before = |name: &[u8]| {
                *name < *query.prefix || *name <= *after || passed.is_some_and(|folder| name.starts_with(folder))
            };
            let (name, content) = self.current.seek(is_before).next().filter(|it| it.0.starts_with(&query.prefix))?;
            after = name.to_vec();
            match folder_of(name, query) {
                Some(folder) => Some(ListRow::Folder(String::from_utf8_lossy(folder).into_owned())),
                None => Some(ListRow::File(FileName::from_bytes(name).ok()?, content)),
            }
        })
    }
}

/// Returns the start of `name` up to the end of the first delimiter after the prefix.
fn folder_of<'n>(name: &'n [u8], query: &ListQuery) -> Option<&'n [u8]> {
    let (rest, delimiter) = (name.strip_prefix(&*query.prefix)?, query.delimiter.as_bytes());
    let at = rest.windows(delimiter.len().max(1)).position(|window| window == delimiter)?;
    name.get(..query.prefix.len() + at + delimiter.len())
}
