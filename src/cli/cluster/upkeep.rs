//! The commands `lead` and `compact`.

use super::remote::Remote;
use crate::cli::CliError;
use crate::cli::cluster_args::ClusterArgs;
use crate::cli::terminal::Terminal;
use crate::node::ClusterMember;
use crate::node::cluster::messages::ClusterRequest;
use crate::node::cluster::named;
use crate::runtime::transport::Security;
use serde_json::json;
use std::time::Duration;

/// Time for the new leader to take over. Short, because writes wait during each attempt.
const LEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Make a voter the leader of the log, for example before work on the leader's machine
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright cluster lead beta --at 10.0.0.1:7400 --secret-file cluster.secret")]
pub(super) struct LeadArgs {
    /// Name, address or id of the voter
    node: String,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Replace each member's log with one snapshot, which frees the disk space of deleted data now
#[derive(clap::Args)]
#[command(after_help = "\
The members compact one after the other, and serve meanwhile. The command connects to each of them.
It also drops the changes of documents up to the last deletion, so a watch that lags gets `gone`.

Example:
  nodewright cluster compact --at 10.0.0.1:7400 --secret-file cluster.secret")]
pub(super) struct CompactArgs {
    /// Name, address or id of the only member that compacts
    node: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn not_done(why: impl std::fmt::Display) -> CliError {
    CliError::failed(format!("{why} (nothing was done)"))
}

pub(super) fn lead(args: &LeadArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let (remote, members) = Remote::connect(&args.cluster.locate()?, true)?;
    let member = named(&members, &args.node).map_err(not_done)?;
    if !member.votes || !member.is_up {
        let lacks = if member.votes { "is down" } else { "has no vote" };
        return Err(not_done(format!("{} {lacks}: choose a voter that is up", member.name)));
    }
    terminal.progress(&format!("moving the leader to {}", member.name));
    remote.within(LEAD_TIMEOUT).ask::<()>(&ClusterRequest::Lead(member.id)).map_err(|error| match error.status {
        3 => {
            let advice = "It may lag or have a full disk: see `nodewright status`, and repeat the command";
            CliError {
                status: 3,
                message: format!("{} has not taken over in time (outcome unknown). {advice}", member.name),
            }
        }
        _ => error,
    })?;
    terminal.progress_done();
    terminal.report(json, &json!({ "leader": member.name }), &format!("{} leads.", member.name));
    Ok(())
}

pub(super) fn compact(args: &CompactArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let nodes = args.cluster.locate()?;
    // A node that is cut off takes all others for down. But full disks can leave no majority, and need this command.
    let (mut asked, mut members) = Remote::connect(&nodes, true).or_else(|refusal| match refusal.status {
        1 => Remote::connect(&nodes, false),
        _ => Err(refusal),
    })?;
    members.retain(|member| member.has_log);
    if let Some(node) = &args.node {
        members = vec![named(&members, node).map_err(not_done)?.clone()];
    }
    let (mut rows, mut lines, mut status) = (Vec::new(), Vec::new(), 0);
    for member in &members {
        terminal.progress(&format!("compacting {}", member.name));
        let outcome = match member.name == asked.name() {
            true => asked.compact(),
            false => connect(member, &nodes.1).and_then(|mut remote| remote.compact()),
        };
        let problem = outcome.as_ref().err().map(|error| &error.message);
        rows.push(json!({ "name": member.name, "index": outcome.as_ref().ok(), "problem": problem }));
        lines.push(match &outcome {
            Ok(index) => format!("{} is compacted up to index {index}.", member.name),
            Err(error) => format!("{} may not be compacted: {}", member.name, error.message),
        });
        status = status.max(outcome.err().map_or(0, |error| if error.status == 3 { 3 } else { 1 }));
    }
    terminal.progress_done();
    terminal.report(json, &json!({ "members": rows }), &lines.join("\n"));
    if status == 0 { Ok(()) } else { Err(CliError { status, message: String::new() }) }
}

fn connect(member: &ClusterMember, security: &Security) -> Result<Remote, CliError> {
    let address = member.address.clone().filter(|_| member.is_up).ok_or_else(|| CliError::failed("it is down"))?;
    let (remote, _) = Remote::connect(&(vec![address.clone()], security.clone()), false)?;
    // Behind a forwarded port, the member's address may mean another node here.
    match remote.name() == member.name {
        true => Ok(remote),
        false => Err(CliError::failed(format!("{} answers at {address}: name the member with --at", remote.name()))),
    }
}
