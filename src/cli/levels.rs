//! `nodewright upgrade` and `nodewright limits`: change the rules that all replicas share.

use super::CliError;
use super::cluster_args::{ClusterArgs, connect};
use super::terminal::Terminal;
use super::values::duration;
use crate::base::error::{CallError, Effect, texts};
use crate::base::settings::Setting;
use crate::base::words::list;
use crate::node::Node;
use crate::protocol::replicated_log::{self as log, LEVEL_MAX, LevelRequest, LevelStatus};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Raise the cluster level, after all nodes have been restarted with this version
#[derive(clap::Args)]
#[command(after_help = "\
A cluster below level 3 rises to level 3 by itself. It needs this command only if its memory budget is in doubt.
A higher level always needs this command, because versions that do not know that level then refuse the directories.
All nodes must be up, and the command is safe to repeat. Use the port on which the nodes reach each other, not an
HTTP port. --dir also takes the directory of a single node that is not running.

Examples:
  nodewright upgrade --dir cluster
  nodewright upgrade --at 10.0.0.1:7000 --secret-file cluster.secret

Exit status: 0 done, 1 refused (not done), 2 wrong usage, 3 unknown whether done, 4 no node answers (not done),
6 done but not reported")]
pub(crate) struct UpgradeArgs {
    #[command(flatten)]
    target: Target,
    /// Go on although the memory budget is in doubt; old writes that it has refused stay refused for good
    #[arg(long)]
    accept_limits: bool,
}

/// Show or change the limits of a cluster, such as the memory budget of its documents
#[derive(clap::Args)]
#[command(after_help = "\
A new value holds on all nodes, for all later writes, also after restarts. A lower budget deletes nothing. Use the port
on which the nodes reach each other, not an HTTP port. --dir also takes the directory of a single node that is not running.

Examples:
  nodewright limits --dir cluster
  nodewright limits --set documents.bytes_max=4GiB --at 10.0.0.1:7000 --secret-file cluster.secret

Exit status: 0 done, 1 refused (not done), 2 wrong usage, 3 unknown whether done, 4 no node answers (not done),
6 done but not reported")]
pub(crate) struct LimitsArgs {
    #[command(flatten)]
    target: Target,
    /// The limit to change; the value is a whole number, or a size such as 512MiB or 4GiB
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    pub(super) set: Option<(String, u64)>,
}

#[derive(clap::Args)]
struct Target {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Time limit for the request
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    /// Print the level, the limits and the versions as one JSON object
    #[arg(long)]
    json: bool,
}

fn assignment(text: &str) -> Result<(String, u64), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as documents.bytes_max=4GiB")?;
    let value = u64::read(&value.trim().into()).ok_or("write a whole number, which may end in KiB, MiB or GiB")?;
    Ok((name.trim().into(), value))
}

pub(crate) fn upgrade(args: &UpgradeArgs, terminal: &Terminal) -> Result<(), CliError> {
    args.target.run(LevelRequest::Raise { accept_limits: args.accept_limits }, describe, terminal)
}

pub(crate) fn limits(args: &LimitsArgs, terminal: &Terminal) -> Result<(), CliError> {
    let request =
        args.set.clone().map_or(LevelRequest::ReadLatest, |(name, value)| LevelRequest::SetLimit(name, value));
    let line = |(name, value): (&String, &u64)| match name.contains("bytes") {
        true => format!("{name} = {value} ({})", crate::base::words::size(*value)),
        false => format!("{name} = {value}"),
    };
    args.target.run(request, |status| status.limits.iter().map(line).collect::<Vec<_>>().join("\n"), terminal)
}

/// Describes the level, the versions and the warnings in a few lines.
pub(super) fn describe(status: &LevelStatus) -> String {
    let Some(level) = status.level else { return "This node does not know the cluster level.".into() };
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in &status.nodes {
        versions.entry(node.version.as_deref().unwrap_or("unknown")).or_default().push(node.name.clone());
    }
    let mut text = format!("Cluster level {level}.");
    text.extend(versions.iter().map(|(version, names)| format!(" Version {version}: {}.", list(names, "and"))));
    let all_know_more = level < LEVEL_MAX && status.nodes.iter().all(|node| node.level_max >= Some(LEVEL_MAX));
    if all_know_more && status.writes_wait.is_none() {
        text += &format!(" All nodes know level {LEVEL_MAX}: `nodewright upgrade` raises it.");
    }
    let warnings = status.writes_wait.iter().chain(&status.doubt).chain(&status.warnings);
    text.extend(warnings.map(|warning| format!("\nWarning: {warning}.")));
    text
}

impl Target {
    fn run(
        &self,
        request: LevelRequest,
        text: impl Fn(&LevelStatus) -> String,
        terminal: &Terminal,
    ) -> Result<(), CliError> {
        terminal.progress("waiting for the nodes");
        let status = match self.cluster.dir().filter(|dir| dir.join(log::NAME).is_dir()) {
            Some(dir) => self.ask_directory(dir, request),
            None => self.ask_cluster(&request),
        };
        terminal.progress_done();
        if self.json {
            terminal.json(&status?)
        } else {
            terminal.line(&text(&status?))
        }
        Ok(())
    }

    fn ask_cluster(&self, request: &LevelRequest) -> Result<LevelStatus, CliError> {
        let (addresses, security) = self.cluster.locate()?;
        let no_answer = |error| CliError { status: 4, message: super::cluster_args::no_answer_message(&error) };
        let mut client = connect(&addresses, &security).map_err(no_answer)?.timeout(self.timeout);
        client.request_level(request).map_err(failed)
    }

    /// Opens the directory of a single node in this process.
    fn ask_directory(&self, dir: &Path, request: LevelRequest) -> Result<LevelStatus, CliError> {
        let use_at = |why: String| CliError::failed(format!("{why}. Start the nodes, and use --at (nothing was done)"));
        let open = |only_reads: bool| {
            let mut node = Node::new("local", 0, 1);
            node.temporary_credentials().map_err(CliError::failed)?;
            node.opens_any_log(dir);
            if only_reads {
                node.dir_unchanged();
            }
            node.start().map_err(|error| use_at(error.to_string()))
        };
        // Open the directory read-only first. If it belongs to a larger cluster, it must not record the limits of this
        // process.
        let node = open(true)?;
        let status = node.call(LevelRequest::ReadLatest, self.timeout);
        node.stop();
        let status = status.map_err(|why| use_at(format!("{} cannot be opened alone: {why}", dir.display())))?;
        // Version 0.1.0 did not record its memory limit. Replaying its log under the default limit could accept or
        // refuse other writes than it did, and a raise would make these results permanent.
        if !records_limits(&dir.join(log::NAME)) && !matches!(request, LevelRequest::Raise { accept_limits: true }) {
            return Err(CliError::failed(format!(
                "version 0.1.0 has not recorded the memory budget of {} (nothing was done): first start the node once \
                 with this version and its usual options. If you never set a budget, run `nodewright upgrade \
                 --accept-limits` instead",
                dir.display()
            )));
        }
        if let LevelRequest::ReadLatest = request {
            return Ok(status);
        }
        let node = open(false)?;
        let status = node.call(request, self.timeout);
        node.stop();
        status.map_err(failed)
    }
}

/// Returns whether the directory of a log names its limits. Above level 1, they are part of the log itself.
fn records_limits(log_dir: &Path) -> bool {
    let level = std::fs::read(log_dir.join(log::FORMAT)).ok().and_then(|bytes| log::format_level(&bytes));
    level > Some(1) || log_dir.join(log::LIMITS).exists()
}

fn failed(error: CallError) -> CliError {
    let message = texts::without_request_name(&error.to_string(), log::REQUEST);
    match error.effect() {
        Effect::NotDone => CliError::failed(message),
        _ => CliError { status: 3, message: format!("{message}. The command is safe to repeat") },
    }
}
