//! Commands that change the first matching document and show it.

use super::field_check::FieldCheckArgs;
use super::idempotency::IdempotencyArgs;
use super::read::paths;
use super::read_json;
use super::routes::of;
use super::target::StoreArgs;
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, UNREPORTED};
use crate::service::documents::http::client::HttpClientRequest;
use crate::service::documents::query::lean::LeanValue;
use serde_json::{Value, json};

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
    once: IdempotencyArgs,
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

pub(super) fn update(args: &UpdateFirstArgs, terminal: &Terminal) -> Result<(), CliError> {
    let (patch, returns) =
        (read_json("the patch", &args.patch, terminal)?, if args.before { "before" } else { "after" });
    let body = json!({ "patch": patch, "upsert": args.upsert, "return": returns });
    send(&args.first, "/find_and_update", body, Some(&args.field_check), terminal)
}

pub(super) fn delete(args: &FirstArgs, terminal: &Terminal) -> Result<(), CliError> {
    send(args, "/find_and_delete", json!({}), None, terminal)
}

fn send(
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
        field_check.check(&mut target, &args.collection, None, body.get("patch"), &args.once)?;
    }
    let reply = target.write(HttpClientRequest::new("POST", of(&args.collection, route)).json(&body), &args.once)?;
    let text = target.well(reply.compact())?;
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
