//! Commands that only read: `list`, `get`, `find`, `count`, `explain`, `watch`, `distinct` and `group`.

use super::differences::shortened;
use super::field_check::check_filter;
use super::lists::{List, joined};
use super::read_json;
use super::target::{StoreArgs, collection_path};
use super::transfer::document_text;
use crate::cli::CliError;
use crate::cli::terminal::{Colour, Terminal};
use crate::cli::values::duration;
use crate::service::documents::http::client::{HttpClientRequest, segment};
use crate::service::documents::query::grouping::FIELDS_MAX;
use crate::service::documents::query::lean::LeanValue;
use crate::service::documents::query::path::split_list;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Consistency of a read
#[derive(clap::Args, Clone, Debug)]
pub(super) struct ConsistencyArgs {
    /// Read the local state of the contacted node; the result may be out of date
    #[arg(long, conflicts_with = "at_least")]
    stale: bool,
    /// Read a state at this log index or later, for example the index of your last write
    #[arg(long, value_name = "INDEX")]
    at_least: Option<u64>,
}

impl ConsistencyArgs {
    fn of(&self, request: HttpClientRequest) -> HttpClientRequest {
        match (self.stale, self.at_least) {
            (true, _) => request.query("level", "stale"),
            (_, Some(index)) => request.query("level", &format!("at_least:{index}")),
            _ => request,
        }
    }
}

/// List the collections
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright docs list --dir store")]
pub(super) struct ListArgs {
    #[command(flatten)]
    level: ConsistencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn list(args: &ListArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = args.at.open_to_read(terminal)?;
    let reply = target.client.call(args.level.of(HttpClientRequest::new("GET", "/v1/collections")));
    let value = target.or_fail(reply.and_then(|reply| reply.value()))?;
    if args.at.json {
        terminal.json(&value);
        return Ok(());
    }
    for it in value["collections"].as_array().into_iter().flatten() {
        let indexes: Vec<_> = it["indexes"].as_array().into_iter().flatten().map(index_text).collect();
        let name = it["name"].as_str().unwrap_or_default();
        let rest = format!(
            "{} documents, {} bytes, indexes: {}",
            it["documents"],
            it["bytes"],
            if indexes.is_empty() { "none".into() } else { indexes.join(", ") }
        );
        terminal.line(&format!("{name:<24} {}", terminal.paint(Colour::Dim, &rest)));
    }
    Ok(())
}

/// Returns whether a listed unique index works, although it has duplicates from the first release.
pub(super) fn has_duplicates(index: &Value) -> bool {
    index["state"].get("Failed").is_some() && index["entries"] != 0
}

/// Returns the name of an index, and its state unless the index is ready.
fn index_text(index: &Value) -> String {
    let (name, state) = (index["spec"]["name"].as_str().unwrap_or_default(), &index["state"]);
    let holders = &state["Failed"]["holders"];
    let documents = format!(" in {} and {}", holders[0], holders[1]);
    match state["Refused"].as_str() {
        Some(why) => format!("{name} (not created: {why})"),
        None if has_duplicates(index) => {
            format!("{name} (works, but has duplicate values from an earlier version{documents}: change one of them)")
        }
        None if state.get("Failed").is_some() => format!("{name} (not created: duplicate values{documents})"),
        None if state.get("Building").is_some() => format!("{name} (being built)"),
        None => name.into(),
    }
}

/// Show a document
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  nodewright docs get people ada --dir store\n  nodewright docs get people ada --fields name,address.city --stale --at 127.0.0.1:8080"
)]
pub(super) struct GetArgs {
    /// Name of the collection
    collection: String,
    /// Id of the document
    id: String,
    /// Fields to show, or fields to omit if each has the prefix '-'
    #[arg(long, value_name = "PATHS", allow_hyphen_values = true, value_parser = paths)]
    fields: Option<String>,
    #[command(flatten)]
    level: ConsistencyArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn get(args: &GetArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = args.at.open_to_read(terminal)?;
    let path = collection_path(&args.collection, &format!("/documents/{}", segment(&args.id)));
    let mut request = args.level.of(HttpClientRequest::new("GET", path));
    if let Some(fields) = &args.fields {
        request = request.query("projection", fields);
    }
    let reply = target.client.call(request);
    let text = target.or_fail(reply.and_then(|reply| reply.compact()))?;
    let parsed = LeanValue::parse(&text);
    let answer = parsed.root();
    let field = |name| answer.field(name).unwrap_or_default();
    if args.at.json {
        terminal.json(&answer);
    } else {
        terminal.line(&format!("{:#}", field("document")));
        terminal.note(&format!("revision {}, read at index {}", field("revision"), field("index")));
    }
    Ok(())
}

/// Parses field paths such as `name,-address.city`.
pub(super) fn paths(text: &str) -> Result<String, String> {
    if text.starts_with(['{', '[']) {
        return Err("this is JSON: write paths with commas between them, such as name,-born".into());
    }
    Ok(text.into())
}

/// Arguments of a query
#[derive(clap::Args, Clone, Debug)]
pub(super) struct QueryArgs {
    /// Filter as JSON; the default matches all documents
    #[arg(default_value = "{}")]
    filter: String,
    /// Reject the query if it needs a full scan instead of an index
    #[arg(long)]
    require_index: bool,
    /// Maximum number of documents that the query may examine
    #[arg(long, value_name = "N")]
    max_examined: Option<u64>,
    #[command(flatten)]
    level: ConsistencyArgs,
}

impl QueryArgs {
    pub(super) fn body(&self, terminal: &Terminal) -> Result<Value, CliError> {
        let mut body = json!({ "filter": read_json("the filter", &self.filter, terminal)? });
        if self.require_index {
            body["require_index"] = json!(true);
        }
        if let Some(most) = self.max_examined {
            body["max_examined"] = json!(most);
        }
        Ok(body)
    }

    pub(super) fn request(&self, collection: &str, route: &str, body: &Value) -> HttpClientRequest {
        self.level.of(HttpClientRequest::new("POST", collection_path(collection, route)).json(body).idempotent())
    }
}

/// Find documents by a filter
#[derive(clap::Args)]
#[command(after_help = "\
Field operators: $eq $ne $gt $gte $lt $lte $in $nin $exists $type $regex $all $elemMatch $size $not $prefix
$contains $exact. Logical: $and $or $nor $not. As in MongoDB, a test also applies to the elements of an array.

Examples:
  nodewright docs find people --dir store
  nodewright docs find people '{\"born\":{\"$gte\":1800,\"$lt\":1900},\"address.city\":\"Graz\"}' --sort=-born,name --dir store
  nodewright docs find people '{\"tags\":\"x\"}' --fields name --limit 10 --json --dir store")]
pub(super) struct FindArgs {
    /// Name of the collection
    collection: String,
    #[command(flatten)]
    query: QueryArgs,
    /// Fields to sort by; the prefix '-' sorts in descending order
    #[arg(long, value_name = "PATHS", allow_hyphen_values = true, value_parser = paths)]
    sort: Option<String>,
    /// Fields to show, or fields to omit if each has the prefix '-'
    #[arg(long, value_name = "PATHS", allow_hyphen_values = true, value_parser = paths)]
    fields: Option<String>,
    /// Maximum number of documents to show
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// Leave out this number of documents first
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=10_000))]
    skip: u32,
    /// Show all matching documents, without a limit
    #[arg(long, conflicts_with_all = ["cursor", "limit"])]
    all: bool,
    /// Show the next page, using the cursor printed with the previous page
    #[arg(long)]
    cursor: Option<String>,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn find(args: &FindArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut body = args.query.body(terminal)?;
    body["sort"] = json!(args.sort);
    body["limit"] = json!(args.limit);
    body["skip"] = json!(args.skip);
    body["cursor"] = json!(args.cursor);
    if let Some(fields) = &args.fields {
        body["projection"] = json!(fields);
    }
    let mut target = args.at.open_to_read(terminal)?;
    loop {
        let reply = target.client.call(args.query.request(&args.collection, "/find", &body));
        let page = target.or_fail(reply.and_then(|reply| reply.page("documents")))?;
        for found in page["documents"].as_array().into_iter().flatten() {
            let (document, id, revision) = (document_text(found), &found["id"], &found["revision"]);
            if args.at.json {
                terminal.line(&format!(r#"{{"document":{document},"id":{id},"revision":{revision}}}"#));
            } else {
                terminal.line(document);
            }
        }
        if terminal.has_failed() {
            return Ok(());
        }
        body["cursor"] = page["cursor"].clone();
        if args.all && !body["cursor"].is_null() {
            continue;
        }
        let (cursor, at, examined) = (&page["cursor"], &page["at"], &page["examined"]);
        if args.at.json {
            terminal.json(&json!({ "cursor": cursor, "at": at, "examined": examined }));
        } else if let Some(cursor) = cursor.as_str() {
            terminal.note(&format!("there are more documents: continue with --cursor {cursor}, or use --all"));
        }
        return Ok(());
    }
}

/// Count documents by a filter
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright docs count people '{\"born\":{\"$lt\":1900}}' --dir store")]
pub(super) struct CountArgs {
    /// Name of the collection
    collection: String,
    #[command(flatten)]
    query: QueryArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn count(args: &CountArgs, terminal: &Terminal) -> Result<(), CliError> {
    let body = args.query.body(terminal)?;
    let mut target = args.at.open_to_read(terminal)?;
    let reply = target.client.call(args.query.request(&args.collection, "/count", &body));
    let value = target.or_fail(reply.and_then(|reply| reply.value()))?;
    if args.at.json {
        terminal.json(&value);
    } else {
        terminal.line(&value["count"].to_string());
    }
    Ok(())
}

/// Show the query plan
#[derive(clap::Args)]
#[command(
    after_help = "Example:\n  nodewright docs explain people '{\"born\":{\"$lt\":1900}}' --sort=-born --dir store"
)]
pub(super) struct ExplainArgs {
    /// Name of the collection
    collection: String,
    #[command(flatten)]
    query: QueryArgs,
    /// Fields to sort by; the prefix '-' sorts in descending order
    #[arg(long, value_name = "PATHS", allow_hyphen_values = true, value_parser = paths)]
    sort: Option<String>,
    /// Maximum number of documents that the query returns
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn explain(args: &ExplainArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut body = args.query.body(terminal)?;
    body["sort"] = json!(args.sort);
    body["limit"] = json!(args.limit);
    let mut target = args.at.open_to_read(terminal)?;
    let reply = target.client.call(args.query.request(&args.collection, "/explain", &body));
    let value = target.or_fail(reply.and_then(|reply| reply.value()))?;
    if args.at.json {
        terminal.json(&value);
    } else {
        terminal.line(&format!("{:#}", value["plan"]));
    }
    Ok(())
}

/// Watch changes as they happen
#[derive(clap::Args)]
#[command(after_help = "\
Shows each change exactly once, even if nodes fail. To resume later, pass the last token to --after.

Examples:
  nodewright docs watch people --dir cluster
  nodewright docs watch --state --json --for 10s --at 127.0.0.1:8080,127.0.0.1:8081")]
pub(super) struct WatchArgs {
    /// Collection to watch; default: all collections
    collection: Option<String>,
    /// Show the changes after this token
    #[arg(long, value_name = "TOKEN")]
    after: Option<u64>,
    /// Show all current documents first, then all later changes
    #[arg(long, conflicts_with = "after")]
    state: bool,
    /// Only show documents that match this filter; other changed documents appear as 'out', without content
    #[arg(long = "where", value_name = "FILTER", requires = "collection")]
    filter: Option<String>,
    /// Stop after this time; default: run until Ctrl-C
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    time: Option<Duration>,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn watch(args: &WatchArgs, terminal: &Terminal) -> Result<(), CliError> {
    let filter = args.filter.as_ref().map(|text| read_json("the filter", text, terminal)).transpose()?;
    let mut target = args.at.open_to_read(terminal)?;
    // An access key for one collection cannot list the others.
    let path = args.collection.as_ref().map_or("/v1/collections".into(), |name| collection_path(name, ""));
    let now = match (target.client.call(HttpClientRequest::new("GET", path)), &args.collection) {
        // The collection may have been dropped since that index.
        (Err(problem), Some(name)) if problem.code == "no_collection" && args.after.is_some() => {
            terminal.note(&format!("there is no collection '{name}' now"));
            None
        }
        (Err(problem), Some(name)) if problem.code == "no_collection" => {
            return Err(CliError::failed(format!("there is no collection '{name}': `nodewright docs list` shows all")));
        }
        (reply, _) => Some(target.or_fail(reply)?),
    };
    let index =
        now.and_then(|now| now.headers.get(crate::service::documents::http::INDEX)?.to_str().ok()?.parse().ok());
    // The watch below names a log index, so the node takes it for a reconnection, and skips its check for misspelled
    // paths. Ask for that check here.
    if let (Some(name), Some(filter), None) = (&args.collection, &filter, args.after) {
        let checked = check_filter(&mut target.client, name, filter);
        target.or_fail(checked)?;
    }
    let filter = filter.map(|it| it.to_string());
    let after = if args.state { None } else { args.after.or(index) };
    let until = args.time.map(|time| Instant::now() + time);
    let json = args.at.json;
    let mut events = target.client.watch(args.collection.as_deref(), after, filter.as_deref());
    terminal.exit_with_reader();
    while !terminal.has_failed() {
        let left = until.map_or(Duration::from_secs(3600), |until| until.saturating_duration_since(Instant::now()));
        let event = match events.next_timeout(left) {
            Ok(Some(event)) => event,
            Ok(None) if until.is_some() => return Ok(()),
            Ok(None) => continue,
            Err(problem) => return Err(super::failed(&problem, json, terminal)),
        };
        if json {
            terminal.json(&json!({ "event": event.name, "token": event.token, "data": event.data }));
            continue;
        }
        let (data, token) = (&event.data, event.token.map(|token| format!(" [{token}]")).unwrap_or_default());
        let text = |name: &str| data[name].as_str().unwrap_or_default().to_string();
        match event.name.as_str() {
            "document" => terminal.line(&format!("= {} {}", text("collection"), data["found"]["document"])),
            "state" => terminal.line(&terminal.paint(Colour::Dim, &format!("end of the state at {}", data["index"]))),
            "gone" => terminal.line("the watch cannot go on from here; the full state follows, and replaces all above"),
            "change" => terminal.line(&match text("type").as_str() {
                "put" => format!("+ {} {}{token}", text("collection"), data["document"]),
                "dropped" => format!("- {} dropped{token}", text("collection")),
                "out" => format!("~ {} {} does not match{token}", text("collection"), text("id")),
                _ => format!("- {} {}{token}", text("collection"), text("id")),
            }),
            _ => {}
        }
    }
    Ok(())
}

/// Show the different values of a field; an array gives its elements
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright docs distinct people tags '{\"born\":{\"$lt\":1900}}' --dir store")]
pub(super) struct DistinctArgs {
    /// Name of the collection
    collection: String,
    /// Path of the field
    #[arg(value_parser = paths)]
    field: String,
    #[command(flatten)]
    query: QueryArgs,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn distinct(args: &DistinctArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut body = args.query.body(terminal)?;
    body["field"] = json!(args.field);
    let answer = ask(args.query.request(&args.collection, "/distinct", &body), &args.at, terminal)?;
    show_rows(&answer, "values", &args.at, terminal);
    Ok(())
}

/// Group documents, with count, sum, minimum, maximum and average
#[derive(clap::Args)]
#[command(after_help = "\
Each group has the fields '_id' and 'count'. --sum items.price adds the field 'sum_items_price', and so on.

Examples:
  nodewright docs group people --by address.city --avg born --min born --dir store
  nodewright docs group people --unwind tags --by tags --sort=-count --limit 10 --dir store")]
pub(super) struct GroupArgs {
    /// Name of the collection
    collection: String,
    #[command(flatten)]
    query: QueryArgs,
    /// Fields whose values form the groups; default: one group of all documents
    #[arg(long, value_name = "PATHS", value_parser = |text: &str| paths(text).and_then(|text| path_list(&text)))]
    by: Vec<List>,
    /// Count a document once for each element of this array
    #[arg(long, value_name = "PATH")]
    unwind: Option<String>,
    /// Add the numbers in these fields
    #[arg(long, value_name = "PATHS", value_parser = path_list)]
    sum: Vec<List>,
    /// Find the smallest values of these fields
    #[arg(long, value_name = "PATHS", value_parser = path_list)]
    min: Vec<List>,
    /// Find the largest values of these fields
    #[arg(long, value_name = "PATHS", value_parser = path_list)]
    max: Vec<List>,
    /// Average the numbers in these fields
    #[arg(long, value_name = "PATHS", value_parser = path_list)]
    avg: Vec<List>,
    /// Fields of the groups to sort by; the prefix '-' sorts in descending order
    #[arg(long, value_name = "NAMES", allow_hyphen_values = true, value_parser = paths)]
    sort: Option<String>,
    /// Maximum number of groups to show
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    #[command(flatten)]
    at: StoreArgs,
}

fn path_list(text: &str) -> Result<List, String> {
    // A blank after a comma belongs to no name.
    Ok(split_list(text).enumerate().map(|(at, path)| if at == 0 { path } else { path.trim_start().into() }).collect())
}

pub(super) fn group(args: &GroupArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut body = args.query.body(terminal)?;
    let by = joined(&args.by);
    body["by"] = if by.len() > 1 { json!(by) } else { json!(by.first()) };
    (body["unwind"], body["sort"], body["limit"]) = (json!(args.unwind), json!(args.sort), json!(args.limit));
    body["fields"] = json!({"count": {"$count": {}}});
    for (name, paths) in [("sum", &args.sum), ("min", &args.min), ("max", &args.max), ("avg", &args.avg)] {
        for path in joined(paths) {
            let field = format!("{name}_{}", path.replace(['.', '\\'], "_"));
            if body["fields"].get(&field).is_some() {
                return Err(CliError::usage(format!("two results would have the name '{field}': leave out one path")));
            }
            body["fields"][field] = json!({ format!("${name}"): path });
        }
    }
    // Sums skip values that are no numbers. All other types sort after numbers, so an extra `$max` of each summed field
    // reveals such a value.
    let room = FIELDS_MAX.saturating_sub(body["fields"].as_object().map_or(0, |fields| fields.len()));
    let added = BTreeSet::from_iter([joined(&args.sum), joined(&args.avg)].concat());
    let probes =
        Vec::from_iter(added.iter().take(room).enumerate().map(|(at, path)| (format!("largest{at:02}"), path)));
    probes.iter().for_each(|(name, path)| body["fields"][name] = json!({ "$max": path }));
    let mut answer = ask(args.query.request(&args.collection, "/group", &body), &args.at, terminal)?;
    for (name, path) in probes {
        let groups = answer.get_mut("groups").and_then(Value::as_array_mut).into_iter().flatten();
        let largest = Vec::from_iter(groups.filter_map(|group| group.as_object_mut()?.remove(&name)));
        if let Some(value) = largest.iter().find(|value| !value.is_number() && !value.is_null()) {
            let advice =
                if value.is_array() { "add --unwind" } else { "`docs import` makes numbers with --missing or --types" };
            let value = shortened(value.to_string().as_bytes(), 60);
            terminal
                .note(&format!("sums and averages of '{path}' leave out what is no number, such as {value}: {advice}"));
        } else if !largest.is_empty() && largest.iter().all(Value::is_null) {
            terminal.note(&format!("no document of these groups has a value in '{path}': check its spelling"));
        }
    }
    if added.len() > room {
        terminal.note("sums and averages leave out what is no number: with fewer paths, a note names each such field");
    }
    show_rows(&answer, "groups", &args.at, terminal);
    Ok(())
}

fn ask(request: HttpClientRequest, at: &StoreArgs, terminal: &Terminal) -> Result<Value, CliError> {
    let mut target = at.open_to_read(terminal)?;
    let reply = target.client.call(request);
    target.or_fail(reply.and_then(|reply| reply.value()))
}

/// Prints the list `name` of the answer, one line for each row.
fn show_rows(answer: &Value, name: &str, at: &StoreArgs, terminal: &Terminal) {
    match at.json {
        true => terminal.json(answer),
        false => answer[name].as_array().into_iter().flatten().for_each(|row| terminal.line(&row.to_string())),
    }
}
