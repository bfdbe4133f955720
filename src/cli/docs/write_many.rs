//! Writes by filter: atomically, or in batches with a progress report and a way to continue.

use super::dry_run::DryRun;
use super::idempotency::{IdempotencyArgs, KeyUntil, with_key_until};
use super::target::{StoreArgs, StoreTarget};
use super::{failed, status_after_part, status_of, with_batches_hint};
use crate::base::error::Effect;
use crate::base::words::counted;
use crate::cli::serving::stop_requests;
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, INTERRUPTED};
use crate::protocol::replicated_log::IdempotencyKey;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClientRequest, new_key};
use crate::service::documents::next_batch_key;
use serde_json::{Value, json};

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
        once: &IdempotencyArgs,
    ) -> Result<Value, CliError> {
        if !self.is_batched() {
            let reply = target.send_write(HttpClientRequest::new("POST", path).json(&body), once);
            return target
                .well(reply.and_then(|reply| reply.value()).map_err(|problem| with_batches_hint(problem, &body)));
        }
        let (key, key_until) = target.well(once.checked(target.timeout))?;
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
                        // The key's outcome would say "done" when only the first batch is.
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
                        // Its key without its position would write the earlier batches again.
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
