//! Refuses a path that misses the field which its text names: `PM2.5` means `5` inside `PM2`, not the field `PM2\.5`.
//!
//! The field `PM2\.5` is a *twin* of the path `PM2.5`. A path is *misread* if no checked document has the path, but one
//! has a twin. A request that names both the path and the twin passes, because its author knows the difference.
//!
//! | request | is checked | in |
//! |---|---|---|
//! | a query | where it is answered | all documents |
//! | the filter and the sort of a write | before the log, at each cluster level | all documents, and each match alone |
//! | a patch, an index | in the log, from cluster level 3 on | the patched document and the first 64 MiB |
//!
//! The reverse mistake, `price\.net` for `net` inside `price`, is checked only in each match of a write.
//!
//! The check in the last row is part of `apply`, so changing these rules needs a new cluster level.

use super::collection::{Collection, Collections, OddNames};
use super::command::{BatchWrite, StoreCommand, Write};
use super::document::Document;
use super::error::StoreError;
use super::query::text::WantedFields;
use super::query::{Filter, Path};
use super::store_query::{Find, Selector, StoreQuery};
use super::work::{COPY_SPEED, WRITE_BYTES_MAX, Work};
use memchr::memmem::Finder;
use serde_json::Value;
use std::collections::BTreeSet;

/// Maximum number of names that a twin joins into one, and (below) of twins per path. Both bound the work for long
/// paths.
const JOINED_MAX: usize = 8;
const TWINS_MAX: usize = 8;
/// Maximum number of suspect paths of one request for which documents are searched.
const SUSPECTS_MAX: usize = 32;

/// The paths of a request that may be misread, each with a twin.
#[derive(Default)]
pub(super) struct SuspectPaths {
    /// Paths such as `PM2.5`, which may lack an escape.
    lack_backslash: BTreeSet<(Path, Path)>,
    /// Paths such as `price\.net`, which may have a needless escape.
    have_backslash: BTreeSet<(Path, Path)>,
}

impl SuspectPaths {
    /// Finds the suspects by the collection's odd names, without reading a document. `listed` are the paths that may come from a
    /// comma-separated list, in its order: neighbours there may be the halves of one name with a comma.
    fn new(odd: &OddNames, single: &[Path], listed: &[Path]) -> Self {
        let all = BTreeSet::from_iter(single.iter().chain(listed));
        let mut pairs = Vec::new();
        for path in &all {
            pairs.extend(dotted_twins(odd, path).into_iter().map(|twin| (*path, twin)));
        }
        for parts in (1..=JOINED_MAX).flat_map(|length| listed.windows(length)) {
            let texts = Vec::from_iter(parts.iter().map(|path| Vec::from_iter(path.names()).join(".")));
            // A grouping drops the `$` before a path.
            let names = if let [text] = &texts[..] {
                vec![format!("${text}")]
            } else {
                vec![texts.join(","), texts.join(", ")]
            };
            for name in names.iter().filter(|name| odd.may_have(name)) {
                pairs.extend(parts.iter().map(|path| (path, Path::of_names([name]))));
            }
        }
        let suspects = pairs.into_iter().filter(|(_, twin)| !all.contains(twin)).take(SUSPECTS_MAX);
        SuspectPaths {
            lack_backslash: suspects.map(|(path, twin)| (path.clone(), twin)).collect(),
            ..SuspectPaths::default()
        }
    }

    /// Returns the name of a query's collection and its suspect paths, if there are any.
    pub(super) fn of_query<'q>(collections: &Collections, query: &'q StoreQuery) -> Option<(&'q str, Self)> {
        let (StoreQuery::Get { collection: name, .. }
        | StoreQuery::Find(name, Find { cursor: None, .. })
        | StoreQuery::FindHeld(name, Find { cursor: None, .. })
        | StoreQuery::Explain(name, _)
        | StoreQuery::Count(name, _)
        | StoreQuery::Distinct(name, ..)
        | StoreQuery::Group(name, ..)
        | StoreQuery::CheckNames(name, _)) = query
        else {
            return None;
        };
        let odd = Some(collections.get(name.as_str())?.odd_names()).filter(|odd| !odd.is_empty())?;
        let (single, listed): (Vec<Path>, Vec<Path>) = match query {
            StoreQuery::Get { projection, .. } => (Vec::new(), projection.paths().cloned().collect()),
            StoreQuery::Find(_, find) | StoreQuery::FindHeld(_, find) | StoreQuery::Explain(_, find) => {
                (find.filter.full_paths(), find.sort.paths().chain(find.projection.paths()).cloned().collect())
            }
            StoreQuery::Count(_, Find { filter, .. }) | StoreQuery::CheckNames(_, filter) => {
                (filter.full_paths(), Vec::new())
            }
            StoreQuery::Distinct(_, find, path) => (find.filter.full_paths(), vec![path.parse().ok()?]),
            StoreQuery::Group(_, find, grouping) => (find.filter.full_paths(), grouping.paths().cloned().collect()),
            _ => return None,
        };
        let suspects = SuspectPaths::new(odd, &single, &listed);
        (!suspects.is_empty()).then_some((name.as_str(), suspects))
    }

    pub(super) fn of_selector(collection: &Collection, selector: &Selector) -> Self {
        let (single, listed) = match selector {
            Selector::All(filter) | Selector::Batch(filter, ..) => (filter.full_paths(), Vec::new()),
            Selector::First(filter, sort) => (filter.full_paths(), Vec::from_iter(sort.paths().cloned())),
        };
        let (odd, mut have_backslash) = (collection.odd_names(), BTreeSet::new());
        for path in
            single.iter().chain(&listed).filter(|path| path.names().any(|name| name.contains('.'))).take(SUSPECTS_MAX)
        {
            let split = Path::of_names(path.names().flat_map(|name| name.split('.')));
            let twins = dotted_twins(odd, &split).into_iter().chain([split]);
            let unnamed = twins.filter(|twin| !single.contains(twin) && !listed.contains(twin));
            have_backslash.extend(unnamed.map(|twin| (path.clone(), twin)));
        }
        let others = if odd.is_empty() { SuspectPaths::default() } else { SuspectPaths::new(odd, &single, &listed) };
        SuspectPaths { have_backslash, ..others }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lack_backslash.is_empty() && self.have_backslash.is_empty()
    }

    /// Refuses a path that is misread in the collection. May read all documents.
    pub(super) fn check_all(&self, collection: &Collection, work: &mut Work) -> Result<(), StoreError> {
        self.lack_backslash.iter().try_for_each(|suspect| {
            check(suspect, documents(collection).take_while(|it| work.proceed(it.len() as u64 / COPY_SPEED).is_ok()))
        })
    }

    /// Refuses a path that is misread in this document.
    pub(super) fn check_one(&self, document: &Document) -> Result<(), StoreError> {
        self.lack_backslash.iter().chain(&self.have_backslash).try_for_each(|suspect| check(suspect, [document]))
    }
}

/// Checks the patches, projections and indexes of a log entry. Returns the position of a refused write, and the reason.
pub(super) fn check_command(collections: &Collections, command: &StoreCommand) -> Result<(), (usize, StoreError)> {
    let with_odd_names = |name: &str| collections.get(name).filter(|it| !it.odd_names().is_empty());
    let mut work = Work::new(WRITE_BYTES_MAX);
    let mut check_in = |collection: &Collection, id: Option<&str>, single: &[Path], listed: &[Path]| {
        let own = id.and_then(|id| collection.get(id)).map(|held| &held.document);
        SuspectPaths::new(collection.odd_names(), single, listed).lack_backslash.iter().try_for_each(|suspect| {
            let all = own.into_iter().chain(documents(collection));
            check(suspect, all.take_while(|document| work.add(document.len() as u64).is_ok()))
        })
    };
    match command {
        StoreCommand::Write(steps) => {
            steps.iter().enumerate().try_for_each(|(at, BatchWrite { collection, write })| {
                let has_paths = write.patch().is_some() || matches!(write, Write::First(_));
                let Some(collection) = has_paths.then(|| with_odd_names(collection)).flatten() else { return Ok(()) };
                let mut single = write.filter().map(Filter::full_paths).unwrap_or_default();
                // The filter was already checked against all documents, before the log. Its paths are included here
                // only to show which twins the request names, so those that have twins of their own are left out.
                single.retain(|path| dotted_twins(collection.odd_names(), path).is_empty());
                single.extend(write.patch().into_iter().flat_map(|patch| patch.full_paths()));
                let (id, listed) = match write {
                    Write::Patch { id, .. } => (Some(id.as_str()), Vec::new()),
                    Write::First(write) => (None, write.projection.paths().cloned().collect()),
                    _ => (None, Vec::new()),
                };
                check_in(collection, id, &single, &listed).map_err(|why| (at, why))
            })
        }
        StoreCommand::CreateIndex(name, spec) => match (with_odd_names(name), spec.paths()) {
            // An index that already exists is not checked, because programs create their indexes again at each start.
            (Some(collection), Ok(paths)) if collection.indexes.iter().all(|index| *index.spec != *spec) => {
                check_in(collection, None, &[], &paths).map_err(|why| (0, why))
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

fn documents(collection: &Collection) -> impl Iterator<Item = &Document> {
    collection.documents.iter().map(|(_, held)| &held.document)
}

/// Returns the paths that take some dots of `path` as parts of odd names.
fn dotted_twins(odd: &OddNames, path: &Path) -> Vec<Path> {
    let (mut found, mut next) = (vec![path.clone()], 0);
    while let Some(path) = found.get(next).cloned() {
        let names = Vec::from_iter(path.names());
        for (at, run) in (2..=JOINED_MAX).flat_map(|length| names.windows(length).enumerate()) {
            let joined = run.join(".");
            if found.len() <= TWINS_MAX && odd.may_have(&joined) {
                found.push(Path::of_names([&names[..at], &[joined.as_str()], &names[at + run.len()..]].concat()));
            }
        }
        next += 1;
    }
    found.split_off(1)
}

fn check<'d>((path, twin): &(Path, Path), documents: impl IntoIterator<Item = &'d Document>) -> Result<(), StoreError> {
    let (has_path, has_twin, mut holder) = (presence(path), presence(twin), None);
    for document in documents {
        if has_path(document) {
            return Ok(());
        } else if holder.is_none() && has_twin(document) {
            holder = document.id();
        }
    }
    holder.map_or(Ok(()), |id| {
        Err(StoreError::Query(format!(
            "the path '{path}' misses a field of the document '{id}': write that field as {}. If you mean the path as it \
             is, also name that field in the request, for example with '$exists' or '$unset'",
            twin.spelling()
        )))
    })
}

/// Returns a test whether a document has `path`. Most documents without the path are not parsed.
fn presence(path: &Path) -> impl Fn(&Document) -> bool {
    let name = Finder::new(&format!("{}:", Value::from(path.root()))).into_owned();
    let wanted = WantedFields::from_iter([path]);
    move |document: &Document| name.find(document.as_bytes()).is_some() && path.exists(document.fields(&wanted).root())
}
