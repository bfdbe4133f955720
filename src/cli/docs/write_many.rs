//! Writes by filter: atomically, or in batches with a progress report and a way to continue.
//!
//! A [`DryRun`] shows what such a write would do. It only reads, and applies the store's own patch code to copies of
//! the documents.

use super::differences::shortened;
use super::field_check::check_paths;
use super::idempotency::{IdempotencyArgs, KeyUntil, with_key_until};
use super::target::{Pages, StoreArgs, StoreTarget};
use super::{failed, status_after_part, status_of, with_batches_hint};
use crate::base::error::Effect;
use crate::base::words::counted;
use crate::cli::serving::stop_requests;
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, INTERRUPTED};
use crate::protocol::replicated_log::IdempotencyKey;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClient, HttpClientRequest, new_key};
use crate::service::documents::query::{Filter, ID, Patch, PatchContext};
use crate::service::documents::{Document, StoreError, WRITTEN_MAX, next_batch_key};
use serde_json::{Value, json};
use std::time::UNIX_EPOCH;

/// The exit status of a rejected request.
const REJECTED: u8 = 1;

/// Options of a write by filter
#[derive(clap::Args)]
pub(super) struct BatchArgs {
    /// Write any number of documents, in atomic batches of at most 10,000 documents or 4 MiB. After an error or Ctrl-C,
    /// earlier batches stay written, and the command says how to continue
    #[arg(long)]
    batches: bool,
    /// Stop after this number of matching documents, in the order of their ids; implies --batches
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue an earlier write after this id; implies --batches
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    after: Option<String>,
    /// Change nothing: count the documents that the filter would write, and show the first
    #[arg(long, conflicts_with = "key")]
    pub(super) dry_run: bool,
}

/// The state of a write between two batches.
struct Position {
    after: Option<String>,
    limit: Option<u64>,
    /// The idempotency key of the next batch.
    key: IdempotencyKey,
    key_until: KeyUntil,
    /// The result of the last batch, with the counters of all batches; null before the first batch.
    sum: Value,
}

impl BatchArgs {
    fn is_batched(&self) -> bool {
        self.batches || self.limit.is_some() || self.after.is_some()
    }

    /// Opens the store. A dry run changes none of its files.
    pub(super) fn open<'t>(&self, at: &StoreArgs, terminal: &'t Terminal) -> Result<StoreTarget<'t>, CliError> {
        if self.dry_run { at.open_to_read(terminal) } else { at.open(terminal) }
    }

    pub(super) fn refuse_without_filter(&self) -> Result<(), CliError> {
        match self.is_batched() {
            _ if self.dry_run => Err(CliError::usage("--dry-run belongs to --where (nothing was done)")),
            true => Err(CliError::usage("--batches, --limit and --after belong to --where (nothing was done)")),
            false => Ok(()),
        }
    }

    /// Returns what `--dry-run` does instead of the request with `body`.
    pub(super) fn dry_run<'a>(&'a self, collection: &'a str, body: &'a Value) -> Option<DryRun<'a>> {
        let is_atomic = !self.is_batched();
        self.dry_run.then_some(DryRun { collection, body, after: self.after.as_deref(), limit: self.limit, is_atomic })
    }

    /// Sends `body` to the route `path` once, or until all batches are done, and returns the sums.
    pub(super) fn write(
        &self,
        target: &mut StoreTarget<'_>,
        path: &str,
        mut body: Value,
        idempotency: &IdempotencyArgs,
    ) -> Result<Value, CliError> {
        if !self.is_batched() {
            let reply = target.send_write(HttpClientRequest::new("POST", path).json(&body), idempotency);
            return target
                .or_fail(reply.and_then(|reply| reply.value()).map_err(|problem| with_batches_hint(problem, &body)));
        }
        let (key, key_until) = target.or_fail(idempotency.checked(target.timeout))?;
        let key = key.unwrap_or_else(new_key);
        let mut position = Position { after: self.after.clone(), limit: self.limit, key, key_until, sum: Value::Null };
        // Ctrl-C waits for the running batch. Otherwise, nobody would know where to continue.
        let interrupts = stop_requests(false)?;
        body["batches"] = json!(true);
        loop {
            (body["after"], body["limit"]) = (json!(position.after), json!(position.limit));
            target.client.idempotency_key(position.key);
            let result = target.client.call(HttpClientRequest::new("POST", path).json(&body)).and_then(|it| it.value());
            target.terminal.progress_done();
            match result {
                Ok(batch) => position.advance(batch),
                Err(mut problem) if position.sum.is_null() => {
                    if problem.effect() == Effect::Unknown {
                        // Replace the usual hint: `docs outcome` would say "done" although only the first batch is.
                        problem.hint = format!(
                            "ask again with the idempotency key {key:032x}, which also writes any further batches"
                        );
                    }
                    let effect = problem.effect();
                    let error = failed(&with_key_until(problem, key_until), target.json, target.terminal);
                    let status = if effect == Effect::NotDone { error.status } else { status_after_part(error.status) };
                    return Err(CliError { status, ..error });
                }
                Err(mut problem) => {
                    if problem.effect() == Effect::Unknown {
                        // Replace the usual hint: a retry with the key but without `--after` would write the earlier
                        // batches again.
                        problem.hint =
                            "it may be written too; with the options below, it takes effect only once".into();
                    }
                    return Err(position.stopped(Some(&problem), target));
                }
            }
            if position.after.is_none() || position.limit == Some(0) {
                if !target.json
                    && let Some(id) = &position.after
                {
                    target.terminal.note(&format!("more documents may match: continue with --after {}", quoted(id)));
                }
                return Ok(position.sum);
            }
            if interrupts.try_recv().is_ok() {
                return Err(position.stopped(None, target));
            }
            match target.json {
                true => {
                    target.terminal.json(&json!({ "progress": position.sum, "continue": position.options(true, true) }))
                }
                false => target.terminal.progress(&format!("{} written", position.documents())),
            }
        }
    }
}

impl Position {
    fn advance(&mut self, mut batch: Value) {
        let count = |result: &Value, name: &str| result[name].as_u64().unwrap_or(0);
        self.after = batch["next"].as_str().map(String::from);
        self.limit = self.limit.map(|limit| limit.saturating_sub(count(&batch, "matched")));
        (self.key, self.key_until) = (next_batch_key(self.key), KeyUntil::of_new_key());
        for name in ["matched", "changed", "deleted"] {
            batch[name] = json!(count(&batch, name) + count(&self.sum, name));
        }
        self.sum = batch;
    }

    fn documents(&self) -> String {
        counted(self.sum["matched"].as_u64().unwrap_or(0), "document")
    }

    /// Returns the options that continue the write.
    fn options(&self, with_key: bool, may_be_sent: bool) -> String {
        let options = [
            self.after.as_ref().map(|id| format!("--after {}", quoted(id))),
            self.limit.map(|limit| format!("--limit {limit}")),
            with_key.then(|| format!("--key {:032x}", self.key)),
            (with_key && may_be_sent).then(|| format!("--key-until {}", self.key_until)),
        ];
        options.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    /// Returns the error for a write that stops after some batches: because of `problem`, or else because of Ctrl-C.
    fn stopped(&self, problem: Option<&Problem>, target: &StoreTarget<'_>) -> CliError {
        // This run or an earlier run may have written the next batch, so the key is needed again. Only a rejected batch
        // needs a new key, because the log remembers the rejection.
        let status = problem.map_or(INTERRUPTED, status_of);
        let effect = problem.map_or(Effect::NotDone, Problem::effect);
        let with_key = status != REJECTED || effect != Effect::NotDone || !problem.is_some_and(super::is_of_store);
        let options = self.options(with_key, effect != Effect::NotDone);
        let is_unchanged = effect == Effect::NotDone && self.sum["changed"] == 0 && self.sum["deleted"] == 0;
        let status = if is_unchanged { status } else { status_after_part(status) };
        if target.json {
            target.terminal.json(&json!({ "problem": problem, "progress": self.sum, "continue": options }));
            return CliError { status, message: String::new() };
        }
        let why = problem.map_or("interrupted".into(), |problem| format!("a batch has failed: {problem}"));
        let when = if effect == Effect::NotDone { "" } else { " within 10 minutes" };
        let message =
            format!("{why}\nearlier batches have written {}; continue{when} with {options}", self.documents());
        CliError { status, message }
    }
}

/// Quotes an id for a shell.
fn quoted(id: &str) -> String {
    format!("'{}'", id.replace('\'', r"'\''"))
}

/// How many documents a dry run shows, and how much of each.
pub(super) const EXAMPLES_MAX: usize = 3;
pub(super) const EXAMPLE_BYTES: usize = 400;
/// The last line of a dry run. It names the checks that only the real write makes.
pub(super) const UNCHECKED: &str =
    "dry run: nothing was changed. Unique indexes and the store's limits are checked only by the write";

/// A write by filter.
pub(super) struct DryRun<'a> {
    pub(super) collection: &'a str,
    /// The body of the write's request.
    pub(super) body: &'a Value,
    pub(super) after: Option<&'a str>,
    pub(super) limit: Option<u64>,
    is_atomic: bool,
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
        let (forecast, terminal) = (target.or_fail(forecast)?, target.terminal);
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
        // The node releases a held snapshot only at the last page, which a run with a limit may never reach.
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
