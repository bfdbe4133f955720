//! Shows what a write by filter would do. It only reads, and applies the store's own patch to copies.

use super::differences::shortened;
use super::pages::Pages;
use super::spelling::check_paths;
use super::target::StoreTarget;
use super::with_batches_hint;
use crate::cli::CliError;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::HttpClient;
use crate::service::documents::query::{Filter, ID, Patch, PatchContext};
use crate::service::documents::{Document, StoreError, WRITTEN_MAX};
use serde_json::{Value, json};
use std::time::UNIX_EPOCH;

/// How many documents a dry run shows, and how much of each.
pub(super) const EXAMPLES_MAX: usize = 3;
pub(super) const EXAMPLE_BYTES: usize = 400;
/// What only the write itself can find out.
pub(super) const UNCHECKED: &str =
    "dry run: nothing was changed. Unique indexes and the store's limits are checked only by the write";

/// A write by filter.
pub(super) struct DryRun<'a> {
    pub(super) collection: &'a str,
    /// The body of the write's request.
    pub(super) body: &'a Value,
    pub(super) after: Option<&'a str>,
    pub(super) limit: Option<u64>,
    pub(super) is_atomic: bool,
}

#[derive(Default, serde::Serialize)]
struct Forecast {
    dry_run: bool,
    matched: u64,
    changed: u64,
    deleted: u64,
    inserted: u64,
    examples: Vec<Example>,
}

/// The starts of two versions of a document.
#[derive(serde::Serialize)]
struct Example {
    before: Option<String>,
    after: Option<String>,
}

impl Forecast {
    fn add(&mut self, before: Option<&[u8]>, after: Option<&[u8]>) {
        self.matched += u64::from(before.is_some());
        match (before, after) {
            _ if before == after => return,
            (None, _) => self.inserted += 1,
            (_, None) => self.deleted += 1,
            _ => self.changed += 1,
        }
        if self.examples.len() < EXAMPLES_MAX {
            let [before, after] = [before, after].map(|text| text.map(|text| shortened(text, EXAMPLE_BYTES)));
            self.examples.push(Example { before, after });
        }
    }
}

impl DryRun<'_> {
    pub(super) fn show(&self, target: &mut StoreTarget<'_>) -> Result<(), CliError> {
        let forecast = self.forecast(&mut target.client);
        let (forecast, terminal) = (target.well(forecast)?, target.terminal);
        if target.json {
            terminal.json(&forecast);
            return Ok(());
        }
        let Forecast { matched, changed, deleted, inserted, examples, .. } = forecast;
        let is_delete = self.body.get("patch").is_none();
        terminal.line(&match inserted {
            _ if is_delete => format!("{deleted} would be deleted"),
            0 => format!("{matched} matched, {changed} would be changed"),
            _ => "0 matched, 1 would be new".into(),
        });
        for Example { before, after } in examples {
            before.iter().for_each(|text| terminal.line(&format!("- {text}")));
            after.iter().for_each(|text| terminal.line(&format!("+ {text}")));
        }
        terminal.line(if is_delete { "dry run: nothing was changed" } else { UNCHECKED });
        Ok(())
    }

    fn forecast(&self, client: &mut HttpClient) -> Result<Forecast, Problem> {
        let filter =
            self.body["exact"].as_object().map_or_else(|| Filter::parse(&self.body["filter"]), Filter::exact)?;
        let patch = self.body.get("patch").map(Patch::parse).transpose()?;
        if let Some(patch) = &patch {
            patch.check_meaning()?;
            check_paths(client, self.collection, &filter, patch)?;
        }
        let wanted =
            self.after.map_or(filter.to_json(), |id| json!({ "$and": [filter.to_json(), { ID: { "$gt": id } }] }));
        let pages = Pages::new(self.collection, &wanted, None);
        // The node frees a held state at the last page, which a limit may never reach.
        let mut pages = if self.limit.is_some() || self.is_atomic { pages } else { pages.held() };
        let (mut forecast, limit) = (Forecast { dry_run: true, ..Forecast::default() }, self.limit.unwrap_or(u64::MAX));
        let unix_ms = UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64);
        while forecast.matched < limit
            && let Some(page) = pages.next(client)?
        {
            for (id, before) in page.iter().take((limit - forecast.matched).try_into().unwrap_or(usize::MAX)) {
                let after = patch.as_ref().map(|patch| patched(id, before.as_bytes(), patch, unix_ms)).transpose()?;
                forecast.add(Some(before.as_bytes()), after.as_ref().map(Document::as_bytes));
            }
            if self.is_atomic && forecast.matched > WRITTEN_MAX {
                return Err(with_batches_hint(StoreError::TooManyMatches { max: WRITTEN_MAX }.into(), self.body));
            }
        }
        if let Some(patch) = patch.filter(|_| forecast.matched == 0 && self.body["upsert"] == true) {
            let new = patch.new_document(&filter, unix_ms).map_err(|error| StoreError::Document(error.to_string()))?;
            forecast.add(None, Some(Document::from_compact(&new)?.as_bytes()));
        }
        Ok(forecast)
    }
}

fn patched(id: &str, before: &[u8], patch: &Patch, unix_ms: u64) -> Result<Document, StoreError> {
    patch.check_merged_names(before)?;
    let apply = |()| patch.apply_to_text(PatchContext { unix_ms, inserts: false }, before);
    let after = patch.check_exact_sums(before).and_then(apply);
    Document::from_compact(&after.map_err(|error| StoreError::Patch { id: id.into(), why: error.to_string() })?)
}
