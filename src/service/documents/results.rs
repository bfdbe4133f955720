//! Computes the result of a query from its search: a page, distinct values or groups.

use super::cursor::Cursor;
use super::document::Document;
use super::error::StoreError;
use super::query::grouping::Groups;

use super::query::order::encoded;
use super::query::{Grouping, Path, Projection, visiting_cost};
use super::search::{Search, sort_key};
use super::store_query::{ANSWER_BYTES, ANSWER_MAX, DocumentPage, Find, FoundDocument, QueryAnswer, SKIP_MAX};
use super::work::{COPY_SPEED, Work};
use std::collections::BTreeMap;

/// Memory limit for the groups or the distinct values of one query, in bytes.
const MEMORY_MAX: usize = 32 << 20;
const OUT_OF_MEMORY: StoreError = StoreError::Memory { max: MEMORY_MAX as u64 };

/// The place in a collection at which a page starts.
pub(super) struct PageStart {
    pub(super) collection: String,
    /// The index of the state that all pages show.
    pub(super) at: u64,
    /// The sort key of the previous page's last document.
    pub(super) after: Option<Vec<u8>>,
}

pub(super) fn page(
    search: &mut Search<'_>,
    find: &Find,
    start: &PageStart,
    work: &mut Work,
) -> Result<DocumentPage, StoreError> {
    if find.skip > SKIP_MAX {
        return Err(StoreError::Query(format!("'skip' is at most {SKIP_MAX}: use the cursor of a page to go further")));
    }
    let limit = (find.limit as usize).clamp(1, ANSWER_MAX);
    let mut skip = if start.after.is_some() { 0 } else { find.skip as usize };
    let (mut documents, mut bytes, mut last, mut has_more) = (Vec::new(), 0, None, false);
    search.in_order(start.after.as_deref(), skip + limit + 1, work, &mut |found, work| {
        has_more = documents.len() == limit || bytes > ANSWER_BYTES;
        if skip > 0 {
            skip -= 1;
        } else if !has_more {
            let document = shown(&found.stored.document, &find.projection, work)?;
            bytes += document.len() + found.id.len();
            documents.push(FoundDocument { id: found.id.to_string(), revision: found.stored.revision, document });
            last = Some(&found.stored.document);
        }
        Ok(!has_more)
    })?;
    let mut cursor = None;
    if let Some(last) = last.filter(|_| has_more) {
        search.looked_ahead();
        let key = sort_key(&find.sort, last.fields(&find.sort.paths().collect()).root(), work)?;
        cursor = Some(Cursor::new(start.at, &start.collection, find, key).to_text());
    }
    Ok(DocumentPage { documents, at: start.at, examined: search.examined(), cursor })
}

/// Returns a document for an answer, and counts the work.
pub(super) fn shown(document: &Document, projection: &Projection, work: &mut Work) -> Result<Document, StoreError> {
    let bytes = document.len() as u64;
    work.add(if projection.is_all() { bytes / COPY_SPEED } else { bytes + projection.cost(document.len()) })?;
    document.projected(projection)
}

pub(super) fn distinct(search: &Search<'_>, path: &Path, work: &mut Work) -> Result<QueryAnswer, StoreError> {
    let (mut values, mut bytes) = (BTreeMap::new(), 0);
    search.for_each(&[path], work, &mut |_, fields, _| {
        path.try_for_each(fields.root(), |value| {
            values.entry(encoded(value)).or_insert_with_key(|key| {
                let text = value.to_string();
                bytes += key.len() + text.len() + size_of::<(Vec<u8>, String)>();
                text
            });
            check_memory(bytes)
        })
    })?;
    Ok(rows(values.into_values().collect()))
}

pub(super) fn groups(search: &Search<'_>, grouping: &Grouping, work: &mut Work) -> Result<QueryAnswer, StoreError> {
    let (mut groups, paths) = (Groups::new(grouping, MEMORY_MAX), grouping.paths().collect::<Vec<_>>());
    search.for_each(&paths, work, &mut |_, fields, work| {
        grouping.unwind(fields, |row| {
            // `unwind` repeats the other fields for each element, so the document's length is no bound for the work.
            work.add(paths.iter().map(|path| visiting_cost(row.field(path.root()).unwrap_or_default())).sum())?;
            if groups.add(row) { Ok(()) } else { Err(OUT_OF_MEMORY) }
        })
    })?;
    Ok(rows(groups.finish()))
}

fn check_memory(bytes: usize) -> Result<(), StoreError> {
    if bytes > MEMORY_MAX { Err(OUT_OF_MEMORY) } else { Ok(()) }
}

fn rows(rows: Vec<String>) -> QueryAnswer {
    QueryAnswer::Rows(format!("[{}]", rows.join(",")))
}
