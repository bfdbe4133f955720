//! Finds out what an import replaces. It reads the stored documents just before each batch.

use super::reader::ReadDocument;
use crate::base::words::counted;
use crate::cli::docs::differences::{for_each_difference, inner_fields};
use crate::cli::docs::target::Pages;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::HttpClient;
use crate::service::documents::query::{ID, Path};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;

/// The maximum number of ids in one query. Servers of all releases accept this many.
const IDS_MAX: usize = 500;
/// The most dropped fields that a report names.
const FIELDS_MAX: usize = 100;

/// The ids of the input so far, each with whether it was converted to a string. Only a hash of the id is kept, to save
/// memory.
#[derive(Default)]
pub(super) struct SeenIds(HashMap<u64, bool>);

impl SeenIds {
    /// Returns whether an earlier document had the same id.
    ///
    /// # Errors
    /// The two ids differ in the input, as `7` and `"7"` do.
    pub(super) fn add(&mut self, read: &ReadDocument) -> Result<bool, String> {
        let Some(id) = read.document.id() else { return Ok(false) };
        let is_converted = read.conversions.converted.contains_key(ID) || read.conversions.had_wrapped_id;
        match self.0.insert(self.0.hasher().hash_one(&id), is_converted) {
            Some(was_converted) if was_converted != is_converted => Err(format!(
                "the ids {id} and {} become equal, so one document would be lost: change one",
                Value::from(&*id)
            )),
            earlier => Ok(earlier.is_some()),
        }
    }
}

/// A document that waits for its batch.
pub(super) struct Pending {
    pub(super) read: ReadDocument,
    /// Whether an earlier document of the input has its id.
    pub(super) is_repeated: bool,
}

/// What some documents replace.
#[derive(Default)]
pub(super) struct Replacements {
    /// Number of documents whose id existed, and how many of these ids came from the input itself.
    replaced: u64,
    repeated: u64,
    /// Number of documents that get a new id.
    without_id: u64,
    /// The number of documents that lose each field, and the losses in further fields.
    dropped: BTreeMap<String, u64>,
    dropped_elsewhere: u64,
}

impl Replacements {
    /// Returns what a batch would replace, and the position of its first document that replaces one. Without a client, the
    /// collection is empty.
    pub(super) fn of(
        batch: &[Pending],
        collection: &str,
        client: Option<&mut HttpClient>,
    ) -> Result<(Self, Option<usize>), Problem> {
        let (mut found, mut replaces) =
            (Replacements::default(), Vec::from_iter(batch.iter().map(|it| it.is_repeated)));
        let text = |at: usize| batch[at].read.document.as_bytes();
        // Going backwards leaves the first document of each id.
        let mut places = BTreeMap::new();
        for (at, pending) in batch.iter().enumerate().rev() {
            found.repeated += u64::from(pending.is_repeated);
            let id = pending.read.document.id();
            found.without_id += u64::from(id.is_none());
            if let Some(later) = id.and_then(|id| places.insert(id, at)) {
                found.compare(text(at), text(later));
            }
        }
        if let Some(client) = client {
            for ids in Vec::from_iter(places.keys()).chunks(IDS_MAX) {
                let mut pages = Pages::new(collection, &json!({ ID: { "$in": ids } }), None).held();
                while let Some(page) = pages.next(client)? {
                    for (at, stored) in page.iter().filter_map(|(id, stored)| Some((*places.get(id)?, stored))) {
                        replaces[at] = true;
                        found.compare(stored.as_bytes(), text(at));
                    }
                }
            }
        }
        found.replaced = replaces.iter().filter(|it| **it).count() as u64;
        Ok((found, replaces.iter().position(|it| *it)))
    }

    fn compare(&mut self, old: &[u8], new: &[u8]) {
        for_each_difference(old, new, &mut |path, before, after| match after {
            None => self.count_dropped(path.to_string(), 1),
            Some(after) => {
                let kept = inner_fields(after);
                let is_kept =
                    |inner: &Vec<String>| kept.range(inner.clone()..).next().is_some_and(|it| it.starts_with(inner));
                for inner in inner_fields(before).iter().filter(|inner| !is_kept(inner)) {
                    self.count_dropped(format!("{path}.{}", Path::of_names(inner)), 1);
                }
            }
        });
    }

    fn count_dropped(&mut self, field: String, documents: u64) {
        match self.dropped.len() < FIELDS_MAX || self.dropped.contains_key(&field) {
            true => *self.dropped.entry(field).or_default() += documents,
            false => self.dropped_elsewhere += documents,
        }
    }

    pub(super) fn add(&mut self, other: Replacements) {
        self.replaced += other.replaced;
        self.repeated += other.repeated;
        self.without_id += other.without_id;
        self.dropped_elsewhere += other.dropped_elsewhere;
        other.dropped.into_iter().for_each(|(field, documents)| self.count_dropped(field, documents));
    }

    /// Returns the report for people, after `done` documents.
    pub(super) fn lines(&self, done: u64) -> impl Iterator<Item = String> {
        let mut counts = format!("{} new, {} replaced", done - self.replaced, self.replaced);
        if self.repeated > 0 {
            counts += &format!(", {} of them from this input, which repeats ids", self.repeated);
        }
        if self.without_id > 0 {
            counts += &format!("; {} without an id, which each import adds again: see --id", self.without_id);
        }
        let dropped =
            self.dropped().map(|fields| format!("dropped, because --upsert replaces whole documents: {fields}"));
        [counts].into_iter().chain(dropped)
    }

    /// Names the fields that the documents lose.
    pub(super) fn dropped(&self) -> Option<String> {
        let fields =
            self.dropped.iter().map(|(field, documents)| format!("'{field}' in {}", counted(*documents, "document")));
        let fields = Vec::from_iter(
            fields.chain((self.dropped_elsewhere > 0).then(|| counted(self.dropped_elsewhere, "other value"))),
        );
        (!fields.is_empty()).then(|| fields.join(", "))
    }

    /// Adds the same facts to the result for `--json`.
    pub(super) fn report(&self, done: u64, report: &mut Value) {
        (report["new"], report["replaced"]) = (json!(done - self.replaced), json!(self.replaced));
        (report["repeated"], report["dropped"]) = (json!(self.repeated), json!(self.dropped));
        report["without_id"] = json!(self.without_id);
        report["dropped_elsewhere"] = json!(self.dropped_elsewhere);
    }
}
