//! `nodewright ring uploads`: lists and aborts the unfinished uploads of S3 clients.

use super::target::{RingArgs, RingTarget};
use crate::base::words;
use crate::cli::CliError;
use crate::cli::several::Outcomes;
use crate::cli::terminal::{Colour, Terminal};
use crate::cli::values::duration;
use crate::service::ring::catalog::UploadRow;
use crate::service::ring::ids::PushId;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::json::{JsonRequest, end_of, rows_of};
use serde_json::{Value, json};
use std::time::Duration;

/// List or abort the unfinished uploads of S3 clients
#[derive(clap::Args)]
#[command(after_help = "\
The parts of an upload take space until it is completed or aborted, until its bucket is deleted, or until it has been idle for
seven days. An abort cannot be undone, and a client that still sends parts gets NoSuchUpload.

Examples:
  nodewright ring uploads
  nodewright ring uploads s3/backups/ --json
  nodewright ring uploads --idle 24h --abort
      Abort each upload that has got no part for a day
  nodewright ring uploads s3/backups/ --abort")]
#[command(group = clap::ArgGroup::new("selection").multiple(true))]
pub(super) struct Args {
    /// Only uploads whose names begin with this prefix
    #[arg(group = "selection", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Only uploads that have got no part for this time
    #[arg(long, group = "selection", value_name = "TIME", value_parser = duration)]
    idle: Option<Duration>,
    /// Only the upload with this id, which S3 calls UploadId
    #[arg(value_parser = |text: &str| PushId::from_upload_id(text).ok_or("an upload's id has 48 hexadecimal digits"), long, group = "selection")]
    id: Option<PushId>,
    /// Abort the selected uploads, and free their space; needs a prefix, --idle or --id
    #[arg(long, requires = "selection")]
    pub(super) abort: bool,
    #[command(flatten)]
    at: RingArgs,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    let uploads = selected(args, &target)?;
    if uploads.is_empty() && !target.json {
        terminal.line("no unfinished upload is found");
    }
    if args.abort {
        return abort(&uploads, &target);
    }
    if !uploads.is_empty() && !target.json {
        terminal
            .line(&terminal.paint(Colour::Dim, &format!("{:>14}  {:>10}  {:<48}  name", "bytes", "idle for", "id")));
    }
    for upload @ UploadRow { id, name, bytes, idle_ms, .. } in &uploads {
        let (bytes, idle) =
            (bytes.map_or("?".into(), |it| it.to_string()), idle_ms.map_or("?".into(), words::duration));
        let text = format!("{bytes:>14}  {idle:>10}  {:<48}  {name}", id.upload_id());
        terminal.report(target.json, &described(upload), &text);
    }
    Ok(())
}

/// Returns the uploads that the options select, in the order of their names.
fn selected(args: &Args, target: &RingTarget<'_>) -> Result<Vec<UploadRow>, CliError> {
    let (mut uploads, mut after) = (Vec::<UploadRow>::new(), None);
    loop {
        let prefix = args.prefix.clone().unwrap_or_default();
        let lines = target.ask(&RingRequest::Json(JsonRequest::Uploads { prefix, after }))?;
        uploads.append(&mut target.or_fail(rows_of(&lines))?);
        after = target.or_fail(end_of(&lines))?;
        if after.is_none() {
            break;
        }
    }
    if args.idle.is_some() && uploads.iter().any(|upload| upload.idle_ms.is_none()) {
        return Err(CliError::failed(
            "this node is too old for --idle (nothing was done): upgrade it, or ask another node",
        ));
    }
    uploads.retain(|upload| {
        args.id.is_none_or(|id| id == upload.id) && args.idle <= upload.idle_ms.map(Duration::from_millis)
    });
    uploads.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(uploads)
}

fn abort(uploads: &[UploadRow], target: &RingTarget<'_>) -> Result<(), CliError> {
    let mut outcomes = Outcomes::new(uploads.len(), "upload");
    for upload @ UploadRow { id, name, .. } in uploads {
        let request = RingRequest::Json(JsonRequest::AbortUpload { name: name.clone(), upload: *id });
        let aborted = target.client.ask(&request).map_err(|error| target.failed(&error, Some(name.as_str())));
        match outcomes.add(name.as_str(), aborted) {
            Ok(_) => {
                let mut report = described(upload);
                report["done"] = "aborted".into();
                target.terminal.report(target.json, &report, &format!("{name} aborted (upload {})", id.upload_id()));
            }
            Err(error) => target.terminal.complain(&error.message),
        }
        if !outcomes.should_continue() {
            break;
        }
    }
    outcomes.finish("aborted", "`nodewright ring uploads` shows what is left")
}

fn described(UploadRow { id, name, bytes, idle_ms, .. }: &UploadRow) -> Value {
    json!({ "name": name.as_str(), "id": id.upload_id(), "bytes": bytes, "idle_ms": idle_ms })
}
