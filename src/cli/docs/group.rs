//! The commands `status`, `members` and `outcome`.

use super::key;
use super::target::StoreArgs;
use crate::base::error::Effect;
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::protocol::replicated_log::IdempotencyKey;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClientRequest, segment};
use serde_json::Value;

/// Show a node and its view of the group
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright docs status --at 127.0.0.1:8080")]
pub(super) struct StatusArgs {
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn status(args: &StatusArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = args.at.open_to_read(terminal)?;
    let status = target.client.status();
    let status = target.or_fail(status)?;
    if args.at.json {
        terminal.json(&status);
        return Ok(());
    }
    let (node, log, store) = (&status["node"], &status["log"], &status["store"]);
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_string);
    terminal.line(&format!(
        "node         {} (id {}, load {})",
        text(&node["name"]),
        text(&node["id"]),
        text(&node["load_1m"])
    ));
    terminal.line(&format!("leader       {}, term {}", text(&log["leader"]), log["term"]));
    terminal.line(&format!(
        "applied      {} of {} committed, hash {}",
        log["applied"],
        log["commit"],
        text(&log["hash"])
    ));
    terminal.line(&format!("voters       {}, learners {}", log["voters"], log["learners"]));
    if let Some(why) = log["unusable"].as_str() {
        terminal.line(&format!("disabled     {why}"));
    }
    terminal.line(&format!("store        {} of {} bytes", store["bytes"], store["budget"]));
    for it in store["collections"].as_array().into_iter().flatten() {
        terminal.line(&format!("  {:<22} {} documents, {} bytes", text(&it["name"]), it["documents"], it["bytes"]));
    }
    Ok(())
}

/// Show the members of the group, or remove one
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  nodewright docs members --dir cluster\n  nodewright docs members --remove n2 --dir cluster"
)]
pub(super) struct MembersArgs {
    /// Remove this node (name or id) from the group
    #[arg(long, value_name = "NODE")]
    pub(super) remove: Option<String>,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn members(args: &MembersArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = match &args.remove {
        Some(_) => args.at.open(terminal)?,
        None => args.at.open_to_read(terminal)?,
    };
    if let Some(node) = &args.remove {
        let removed = target.client.call(HttpClientRequest::new("DELETE", format!("/v1/members/{}", segment(node))));
        target.or_fail(removed.map_err(|problem| match problem.state {
            Effect::Unknown => {
                Problem { hint: "`docs members` shows whether the node is still a member".into(), ..problem }
            }
            _ => problem,
        }))?;
        if !args.at.json {
            terminal.line(&format!("{node} is removed"));
        }
    }
    let reply = target.client.call(HttpClientRequest::new("GET", "/v1/members"));
    let value = target.or_fail(reply.and_then(|reply| reply.value()))?;
    if args.at.json {
        terminal.json(&value);
        return Ok(());
    }
    for member in value["members"].as_array().into_iter().flatten() {
        let role = match (member["leads"] == true, member["votes"] == true) {
            (true, _) => "leads",
            (_, true) => "votes",
            _ => "learns",
        };
        let name = member["name"].as_str().unwrap_or_default();
        terminal.line(&format!("{name:<16} {role:<7} id {}", member["node"].as_str().unwrap_or_default()));
    }
    Ok(())
}

/// Show whether a write with an unknown outcome took effect
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright docs outcome 6fa459eaee8a3ca4894edb77e160355e --dir cluster")]
pub(super) struct OutcomeArgs {
    /// Idempotency key of the write
    #[arg(value_parser = key)]
    key: IdempotencyKey,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn outcome(args: &OutcomeArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = args.at.open_to_read(terminal)?;
    let outcome = target.client.outcome(args.key);
    let outcome = target.or_fail(outcome)?;
    if args.at.json {
        terminal.json(&outcome);
    } else {
        let state = outcome["state"].as_str().unwrap_or_default().replace('_', " ");
        let rest = outcome.get("receipt").or(outcome.get("problem")).unwrap_or(&outcome["hint"]);
        terminal.line(&format!("{state}: {rest}"));
    }
    match outcome["state"].as_str() {
        Some("unknown") => Err(CliError { status: 3, message: String::new() }),
        _ => Ok(()),
    }
}
