//! Commands that summarize many documents.

use super::read::{QueryArgs, paths};
use super::target::StoreArgs;
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::http::client::HttpClientRequest;
use serde_json::json;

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
    let mut body = args.query.body()?;
    body["field"] = json!(args.field);
    show_rows(args.query.request(&args.collection, "/distinct", &body), "values", &args.at, terminal)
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
    #[arg(long, value_name = "PATHS", value_delimiter = ',', value_parser = paths)]
    by: Vec<String>,
    /// Count a document once for each element of this array
    #[arg(long, value_name = "PATH")]
    unwind: Option<String>,
    /// Add the numbers in these fields
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    sum: Vec<String>,
    /// Find the smallest values of these fields
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    min: Vec<String>,
    /// Find the largest values of these fields
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    max: Vec<String>,
    /// Average the numbers in these fields
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    avg: Vec<String>,
    /// Fields of the groups to sort by; the prefix '-' sorts in descending order
    #[arg(long, value_name = "NAMES", allow_hyphen_values = true, value_parser = paths)]
    sort: Option<String>,
    /// Maximum number of groups to show
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn group(args: &GroupArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut body = args.query.body()?;
    body["by"] = if args.by.len() > 1 { json!(args.by) } else { json!(args.by.first()) };
    (body["unwind"], body["sort"], body["limit"]) = (json!(args.unwind), json!(args.sort), json!(args.limit));
    body["fields"] = json!({"count": {"$count": {}}});
    for (name, paths) in [("sum", &args.sum), ("min", &args.min), ("max", &args.max), ("avg", &args.avg)] {
        for path in paths {
            let field = format!("{name}_{}", path.replace(['.', '\\'], "_"));
            if body["fields"].get(&field).is_some() {
                return Err(CliError::usage(format!("two results would have the name '{field}': leave out one path")));
            }
            body["fields"][field] = json!({ format!("${name}"): path });
        }
    }
    show_rows(args.query.request(&args.collection, "/group", &body), "groups", &args.at, terminal)
}

/// Prints the list `name` of the answer, one line for each row.
fn show_rows(request: HttpClientRequest, name: &str, at: &StoreArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = at.open_to_read(terminal)?;
    let reply = target.client.call(request);
    let answer = target.well(reply.and_then(|reply| reply.value()))?;
    match at.json {
        true => terminal.json(&answer),
        false => answer[name].as_array().into_iter().flatten().for_each(|row| terminal.line(&row.to_string())),
    }
    Ok(())
}
