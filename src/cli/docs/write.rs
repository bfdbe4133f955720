//! Commands that modify the store: `create`, `drop`, `index`, `add`, `patch`, `delete`, `find-and-update`,
//! `find-and-delete`.

use super::field_check::FieldCheckArgs;
use super::idempotency::{IdempotencyArgs, with_key_until};
use super::import::Conversions;
use super::lists::{List, joined};
use super::read::paths;
use super::target::{StoreArgs, StoreTarget, collection_path, ensure_collection};
use super::write_many::BatchArgs;
use super::{compact_json, failed, failed_after_part, read_argument, read_json};
use crate::cli::terminal::Terminal;
use crate::cli::values::duration;
use crate::cli::{CliError, UNREPORTED};
use crate::protocol::replicated_log::NumberedKeys;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClientRequest, HttpResponse, new_key, segment};
use crate::service::documents::query::check_spelling;
use crate::service::documents::query::lean::LeanValue;
use crate::service::documents::query::path::split_list;
use crate::service::documents::query::text::elements;
use crate::service::documents::{Document, DocumentError};
use serde_json::{Value, json};
use std::time::Duration;

impl StoreTarget<'_> {
    pub(super) fn write(
        &mut self,
        request: HttpClientRequest,
        idempotency: &IdempotencyArgs,
    ) -> Result<HttpResponse, CliError> {
        let reply = self.send_write(request, idempotency);
        self.or_fail(reply)
    }

    /// As [`StoreTarget::write`], for a caller that adds its own advice to a problem.
    pub(super) fn send_write(
        &mut self,
        request: HttpClientRequest,
        idempotency: &IdempotencyArgs,
    ) -> Result<HttpResponse, Problem> {
        let (key, until) = idempotency.checked(self.timeout)?;
        match key {
            Some(key) => self.client.idempotency_key(key),
            None => self.client.unused_key(NumberedKeys::new(new_key() as u64).next_key().unwrap_or_else(new_key)),
        }
        self.client.call(request).map_err(|problem| with_key_until(problem, until))
    }

    /// Prints the result of a write. `words` builds the human-readable text.
    fn show(&self, reply: &HttpResponse, words: impl FnOnce(&Value) -> String) -> Result<(), CliError> {
        self.show_result(&self.or_fail(reply.value())?, words);
        Ok(())
    }

    fn show_result(&self, value: &Value, words: impl FnOnce(&Value) -> String) {
        if self.json {
            self.terminal.json(value);
        } else {
            let receipt = &value["receipt"];
            let synced = match receipt["synced"].as_u64() {
                Some(nodes) if nodes > 0 => format!("synced on {nodes} node{}", if nodes == 1 { "" } else { "s" }),
                _ => "synced on a majority".to_string(),
            };
            self.terminal.line(&format!("{} ({synced}, index {})", words(value), receipt["index"]));
        }
    }
}

/// Create a collection
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  nodewright docs create people --dir store\n  nodewright docs create sessions --expire-after 30m --at 127.0.0.1:8080"
)]
pub(super) struct CreateArgs {
    /// Name of the collection: letters, digits and, after the first character, '_-.'
    collection: String,
    /// Delete documents this long after their last write
    #[arg(long, value_name = "TIME", value_parser = duration)]
    expire_after: Option<Duration>,
    #[command(flatten)]
    idempotency: IdempotencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn create(args: &CreateArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = args.at.open_or_create(terminal)?;
    let options = match args.expire_after {
        Some(time) => json!({ "expire_after_ms": time.as_millis() as u64 }),
        None => json!({}),
    };
    let reply = target.write(
        HttpClientRequest::new("PUT", collection_path(&args.collection, "")).json(&options),
        &args.idempotency,
    )?;
    if args.expire_after.is_some() && target.is_embedded() {
        terminal.note("documents grow older only while `nodewright docs serve` or a program runs this store");
    }
    target.show(&reply, |it| {
        format!("{} {}", args.collection, if it["changed"] == true { "created" } else { "already exists" })
    })
}

/// Drop a collection and all its documents
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright docs drop people --dir store")]
pub(super) struct DropArgs {
    /// Name of the collection
    collection: String,
    #[command(flatten)]
    idempotency: IdempotencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn drop(args: &DropArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = args.at.open(terminal)?;
    let reply =
        target.write(HttpClientRequest::new("DELETE", collection_path(&args.collection, "")), &args.idempotency)?;
    target.show(&reply, |it| {
        format!("{} {}", args.collection, if it["changed"] == true { "dropped" } else { "does not exist" })
    })
}

/// Create or drop an index
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  nodewright docs index people born --fields born --dir store\n  nodewright docs index people mail --fields mail --unique --sparse --dir store\n  nodewright docs index people born --drop --dir store"
)]
pub(super) struct IndexArgs {
    /// Name of the collection
    collection: String,
    /// Name of the index
    index: String,
    /// Fields to index, most significant first; an index serves all directions of a sort
    #[arg(long, allow_hyphen_values = true, value_name = "PATH", required_unless_present = "drop", value_parser = indexed_list)]
    fields: Vec<List>,
    /// Reject documents with duplicate values in these fields
    #[arg(long)]
    unique: bool,
    /// Do not index documents that lack the first field
    #[arg(long)]
    sparse: bool,
    /// Drop the index
    #[arg(long, conflicts_with_all = ["fields", "unique", "sparse"])]
    drop: bool,
    #[command(flatten)]
    idempotency: IdempotencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

fn indexed_list(text: &str) -> Result<List, String> {
    split_list(text).map(|path| indexed(path.trim())).collect()
}

/// Reads the path of an indexed field.
fn indexed(text: &str) -> Result<String, String> {
    match text.strip_prefix(['-', '+']) {
        Some(path) if path.starts_with('-') => Err("this is an option: write the paths first".into()),
        Some(path) => Ok(path.into()),
        None if text.starts_with(['{', '[']) => Err("this is JSON: write paths with commas, such as city,born".into()),
        None => check_spelling(text).map(|()| text.into()).map_err(|mistake| mistake.to_string()),
    }
}

pub(super) fn index(args: &IndexArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = args.at.open(terminal)?;
    let path = collection_path(&args.collection, &format!("/indexes/{}", segment(&args.index)));
    let request = if args.drop {
        HttpClientRequest::new("DELETE", path)
    } else {
        HttpClientRequest::new("PUT", path)
            .json(&json!({ "fields": joined(&args.fields), "unique": args.unique, "sparse": args.sparse }))
    };
    let reply = target.write(request, &args.idempotency)?;
    // A store that was opened in this process stops with the command, so wait until it has built the index.
    let waits: bool = target.is_embedded() && !args.drop;
    let mut polls = std::iter::repeat_with(|| target.poll_index(&args.collection, &args.index).transpose());
    let built = waits.then(|| polls.find_map(|poll| poll)).flatten().transpose();
    if let Some(Err(why)) = built.map_err(|error| failed_after_part(error, "the index exists, but may not be built"))? {
        return Err(CliError::failed(format!("the index '{}' was not created: {why}", args.index)));
    }
    target.show(&reply, |it| {
        let word = match (args.drop, it["changed"] == true) {
            (true, true) => "dropped",
            (true, false) => "does not exist",
            (false, true) if waits => "created",
            (false, true) => "created; it is built in the background",
            (false, false) => "already exists",
        };
        format!("index {} of {} {word}", args.index, args.collection)
    })
}

/// Add documents atomically: all or none
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  nodewright docs add people '{\"name\":\"Ada\"}' '{\"_id\":\"bo\",\"name\":\"Bo\"}' --create --dir store\n  echo '{\"name\":\"Cy\"}' | nodewright docs add people - --dir store"
)]
pub(super) struct AddArgs {
    /// Name of the collection
    collection: String,
    /// Documents as JSON; '-' reads one, or a list, from standard input
    #[arg(required = true, value_name = "JSON")]
    documents: Vec<String>,
    /// Create the collection if it does not exist
    #[arg(long)]
    create: bool,
    /// Store MongoDB's types, such as {"$date":..}, as they are; default: convert them as `docs import` does
    #[arg(long)]
    no_convert: bool,
    #[command(flatten)]
    idempotency: IdempotencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn add(args: &AddArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut conversions = Conversions::default();
    let mut read = |argument: &String| {
        let written = read_argument(argument)?;
        conversions.count_rounded(&written);
        let text = compact_json("a document", &written)?;
        Ok(if args.no_convert { text } else { conversions.convert(&text) })
    };
    let documents = args.documents.iter().map(&mut read).collect::<Result<Vec<_>, CliError>>()?;
    let body = match <[Vec<u8>; 1]>::try_from(documents) {
        Ok([one]) => one,
        Err(several) => [b"[", &several.join(&b',')[..], b"]"].concat(),
    };
    // A write that is certain to be refused must not create its collection.
    let checked = args
        .idempotency
        .checked(args.at.timeout)
        .and_then(|_| if args.create { check_documents(&body) } else { Ok(()) });
    checked.map_err(|problem| failed(&problem, args.at.json, terminal))?;
    let mut target = if args.create { args.at.open_or_create(terminal)? } else { args.at.open(terminal)? };
    if args.create {
        let created = ensure_collection(&mut target.client, &args.collection);
        target.or_fail(created)?;
    }
    let reply = target.write(
        HttpClientRequest::new("POST", collection_path(&args.collection, "/documents")).body(body),
        &args.idempotency,
    )?;
    conversions.lines().for_each(|line| terminal.note(&line));
    target.show(&reply, |it| match it["results"].as_array() {
        Some(results) => {
            let ids: Vec<_> = results.iter().filter_map(|one| one["id"].as_str()).collect();
            format!("{} added: {}", ids.len(), ids.join(", "))
        }
        None => format!("{} added", it["id"].as_str().unwrap_or_default()),
    })
}

/// Checks the compact text of a document, or of a list of documents.
fn check_documents(text: &[u8]) -> Result<(), Problem> {
    let documents = if text.starts_with(b"[") { elements(text).collect() } else { vec![text] };
    documents.into_iter().enumerate().try_for_each(|(step, document)| {
        Document::from_compact(document).map(|_| ()).map_err(|why| DocumentError::Refused { at: 0, step, why }.into())
    })
}

/// Change one document, or all documents that match a filter
#[derive(clap::Args)]
#[command(after_help = "\
Operators: $set $setOnInsert $unset $rename $inc $mul $min $max $currentDate $push $addToSet $pop $pull $pullAll.
A patch without '$' is an RFC 7396 merge patch.

--where changes all matching documents or none, and takes at most 10,000. For more, add --batches.

Examples:
  nodewright docs patch people ada '{\"$inc\":{\"age\":1},\"$push\":{\"tags\":\"x\"}}' --dir store
  nodewright docs patch people ada '{\"age\":37,\"old\":null}' --revision 41 --dir store
  nodewright docs patch people --where '{\"age\":{\"$gte\":18}}' '{\"$set\":{\"adult\":true}}' --dir store")]
pub(super) struct PatchArgs {
    /// Name of the collection
    collection: String,
    /// Id of the document (not with --where), and the patch as JSON
    #[arg(required = true, num_args = 1..=2, value_name = "[ID] PATCH")]
    rest: Vec<String>,
    /// Change all documents that match this filter
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
    /// Change the document only if it has this revision
    #[arg(long, conflicts_with = "filter")]
    revision: Option<u64>,
    /// Create the document if it does not exist, or if no document matches
    #[arg(long, conflicts_with_all = ["revision", "batches", "limit", "after"])]
    upsert: bool,
    #[command(flatten)]
    pub(super) batches: BatchArgs,
    #[command(flatten)]
    field_check: FieldCheckArgs,
    #[command(flatten)]
    idempotency: IdempotencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn patch(args: &PatchArgs, terminal: &Terminal) -> Result<(), CliError> {
    let describe = |it: &Value| match it["id"].as_str() {
        Some(id) if it["inserted"] == 1 => format!("{id} is new, at revision {}", it["revision"]),
        Some(id) => format!("{id} is at revision {}", it["revision"]),
        None => format!("{} matched, {} changed", it["matched"], it["changed"]),
    };
    let (request, patch) = match (&args.filter, &args.rest[..]) {
        (Some(filter), [patch]) => {
            let (filter, patch) =
                (read_json("the filter", filter, terminal)?, read_json("the patch", patch, terminal)?);
            let body = json!({ "filter": filter, "patch": patch, "upsert": args.upsert });
            let mut target = args.batches.open(&args.at, terminal)?;
            args.field_check.check(&mut target, &args.collection, Some(&filter), Some(&patch), &args.idempotency)?;
            if let Some(run) = args.batches.dry_run(&args.collection, &body) {
                return run.show(&mut target);
            }
            let sum = args.batches.write(
                &mut target,
                &collection_path(&args.collection, "/patch"),
                body,
                &args.idempotency,
            )?;
            target.show_result(&sum, describe);
            return Ok(());
        }
        (None, [id, patch]) => {
            args.batches.refuse_without_filter()?;
            let path = collection_path(&args.collection, &format!("/documents/{}", segment(id)));
            let patch = read_json("the patch", patch, terminal)?;
            let request = HttpClientRequest::new("PATCH", path).json(&patch);
            let request = if args.upsert { request.query("upsert", "true") } else { request };
            (at_revision(request, args.revision), patch)
        }
        _ => return Err(CliError::usage("give either an id and a patch, or --where FILTER and a patch")),
    };
    let mut target = args.at.open(terminal)?;
    args.field_check.check(&mut target, &args.collection, None, Some(&patch), &args.idempotency)?;
    let reply = target.write(request, &args.idempotency)?;
    target.show(&reply, describe)
}

/// Delete documents by id or by a filter
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  nodewright docs delete people ada bo --dir store\n  nodewright docs delete people --where '{\"age\":{\"$lt\":18}}' --dry-run --dir store\n  nodewright docs delete people --exact '{\"name\":\"Ada\",\"born\":1815}' --dir store"
)]
pub(super) struct DeleteArgs {
    /// Name of the collection
    collection: String,
    /// Ids of the documents
    #[arg(required_unless_present_any = ["filter", "exact"], conflicts_with_all = ["filter", "exact"])]
    ids: Vec<String>,
    /// Delete all documents that match this filter, or none; more than 10,000 need --batches
    #[arg(long = "where", value_name = "FILTER", conflicts_with = "exact")]
    filter: Option<String>,
    /// Delete all documents whose fields equal the fields of this JSON object, which must not be empty
    #[arg(long, value_name = "JSON")]
    exact: Option<String>,
    /// Delete the document only if it has this revision; needs a single id
    #[arg(long, conflicts_with_all = ["filter", "exact"])]
    revision: Option<u64>,
    #[command(flatten)]
    pub(super) batches: BatchArgs,
    #[command(flatten)]
    field_check: FieldCheckArgs,
    #[command(flatten)]
    idempotency: IdempotencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn delete(args: &DeleteArgs, terminal: &Terminal) -> Result<(), CliError> {
    let filter = args.filter.as_ref().map(|text| ("filter", text));
    if let Some((name, text)) = filter.or(args.exact.as_ref().map(|text| ("exact", text))) {
        let body = json!({ name: read_json("the filter", text, terminal)? });
        let mut target = args.batches.open(&args.at, terminal)?;
        args.field_check.check(&mut target, &args.collection, body.get("filter"), None, &args.idempotency)?;
        if let Some(run) = args.batches.dry_run(&args.collection, &body) {
            return run.show(&mut target);
        }
        let sum =
            args.batches.write(&mut target, &collection_path(&args.collection, "/delete"), body, &args.idempotency)?;
        target.show_result(&sum, |it| format!("{} deleted", it["deleted"]));
        return Ok(());
    }
    args.batches.refuse_without_filter()?;
    let request = match &args.ids[..] {
        [id] => {
            let path = collection_path(&args.collection, &format!("/documents/{}", segment(id)));
            at_revision(HttpClientRequest::new("DELETE", path), args.revision)
        }
        ids if args.revision.is_some() => {
            let why = format!("--revision belongs to a single document, and there are {} ids", ids.len());
            return Err(CliError::usage(format!("{why}: delete them one by one (nothing was done)")));
        }
        ids => {
            let one = |id| json!({ "op": "delete", "collection": args.collection, "id": id });
            let writes: Vec<Value> = ids.iter().map(one).collect();
            HttpClientRequest::new("POST", "/v1/batch").json(&json!({ "writes": writes }))
        }
    };
    let mut target = args.at.open(terminal)?;
    let reply = target.write(request, &args.idempotency)?;
    target.show(&reply, |it| {
        let deleted = match it["results"].as_array() {
            Some(results) => results.iter().filter_map(|one| one["deleted"].as_u64()).sum(),
            None => it["deleted"].as_u64().unwrap_or(0),
        };
        format!("{deleted} deleted")
    })
}

fn at_revision(request: HttpClientRequest, revision: Option<u64>) -> HttpClientRequest {
    match revision {
        Some(revision) => request.header("if-match", format!("\"{revision}\"")),
        None => request,
    }
}

/// Delete the first matching document atomically, and show it
#[derive(clap::Args)]
#[command(after_help = "\
The exit status is 5 if no document matches.

Example:
  nodewright docs find-and-delete jobs '{\"state\":\"done\"}' --sort created --dir store")]
pub(super) struct FirstArgs {
    /// Name of the collection
    collection: String,
    /// Filter as JSON
    filter: String,
    /// Fields that decide which document is the first; the prefix '-' sorts in descending order
    #[arg(long, value_name = "PATHS", allow_hyphen_values = true, value_parser = paths)]
    sort: Option<String>,
    /// Fields to show, or fields to omit if each has the prefix '-'
    #[arg(long, value_name = "PATHS", allow_hyphen_values = true, value_parser = paths)]
    fields: Option<String>,
    #[command(flatten)]
    idempotency: IdempotencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

/// Change the first matching document atomically, and show it
#[derive(clap::Args)]
#[command(after_help = "\
Two workers never claim the same document. The exit status is 5 if no document matches.

Examples:
  nodewright docs find-and-update jobs '{\"state\":\"new\"}' '{\"$set\":{\"state\":\"taken\"}}' --sort=-priority --dir store
  nodewright docs find-and-update people '{\"name\":\"Ada\"}' '{\"$inc\":{\"visits\":1}}' --upsert --dir store")]
pub(super) struct UpdateFirstArgs {
    #[command(flatten)]
    first: FirstArgs,
    /// Patch as JSON
    patch: String,
    /// If no document matches, create one from the filter's values and the patch
    #[arg(long)]
    upsert: bool,
    /// Show the document as it was before the change
    #[arg(long)]
    before: bool,
    #[command(flatten)]
    field_check: FieldCheckArgs,
}

pub(super) fn update_first(args: &UpdateFirstArgs, terminal: &Terminal) -> Result<(), CliError> {
    let (patch, returns) =
        (read_json("the patch", &args.patch, terminal)?, if args.before { "before" } else { "after" });
    let body = json!({ "patch": patch, "upsert": args.upsert, "return": returns });
    write_first(&args.first, "/find_and_update", body, Some(&args.field_check), terminal)
}

pub(super) fn delete_first(args: &FirstArgs, terminal: &Terminal) -> Result<(), CliError> {
    write_first(args, "/find_and_delete", json!({}), None, terminal)
}

fn write_first(
    args: &FirstArgs,
    route: &str,
    mut body: Value,
    field_check: Option<&FieldCheckArgs>,
    terminal: &Terminal,
) -> Result<(), CliError> {
    body["filter"] = read_json("the filter", &args.filter, terminal)?;
    (body["sort"], body["projection"]) = (json!(args.sort), json!(args.fields));
    let mut target = args.at.open(terminal)?;
    if let Some(field_check) = field_check {
        field_check.check(&mut target, &args.collection, None, body.get("patch"), &args.idempotency)?;
    }
    let reply = target.write(
        HttpClientRequest::new("POST", collection_path(&args.collection, route)).json(&body),
        &args.idempotency,
    )?;
    let text = target.or_fail(reply.compact())?;
    let parsed = LeanValue::parse(&text);
    let result = parsed.root();
    let is_found = result.field("id").is_some_and(|id| !id.is_null());
    if args.at.json {
        terminal.json(&result);
    } else if let Some(document) = result.field("document").filter(|_| is_found) {
        terminal.line(&document.to_string());
    }
    // A closed pipe counts too, because this output may be the only copy of the document.
    if is_found && terminal.has_failed() {
        return Err(CliError {
            status: UNREPORTED,
            message: format!("done, but standard output has failed: {result}"),
        });
    }
    let message = if args.at.json { "" } else { "no document matches (nothing was changed)" };
    if is_found { Ok(()) } else { Err(CliError { status: 5, message: message.into() }) }
}
