//! Commands that summarize many documents.

use super::differences::shortened;
use super::lists::{List, joined};
use super::read::{QueryArgs, paths};
use super::target::StoreArgs;
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::service::documents::http::client::HttpClientRequest;
use crate::service::documents::query::{grouping::FIELDS_MAX, path::split_list};
use serde_json::{Value, json};
use std::collections::BTreeSet;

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
    // All other types sort after numbers, so the largest value shows whether a sum has left one out.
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
    target.well(reply.and_then(|reply| reply.value()))
}

/// Prints the list `name` of the answer, one line for each row.
fn show_rows(answer: &Value, name: &str, at: &StoreArgs, terminal: &Terminal) {
    match at.json {
        true => terminal.json(answer),
        false => answer[name].as_array().into_iter().flatten().for_each(|row| terminal.line(&row.to_string())),
    }
}
