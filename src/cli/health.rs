//! `nodewright health`: checks a running node through the same encrypted port that its peers use.

use super::CliError;
use super::cluster_args::security_of;
use super::serving::folder_access::ServerAccess;
use super::terminal::{Colour, Terminal};
use super::values::duration;
use crate::base::id::Kind;
use crate::node::request_handlers::STATS;
use crate::protocol::request::{Message, ReplyStatus};
use crate::runtime::transport::Security;
use crate::runtime::transport::client::ClientLink;
use bytes::Bytes;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

/// Check whether a running node can serve its clients
#[derive(clap::Args)]
#[command(after_help = "\
A node is unhealthy if it reaches no majority of the voters or none of its peers, if its replica is disabled or behind,
if its disk is full, or if one of its threads hangs. A restart cures only the last case: use --alive to decide on restarts.
A node with a new disk is healthy only when it has its vote and its copies of the ring's files again.
Address and secret may also come from the environment (NODEWRIGHT_LISTEN, NODEWRIGHT_SECRET_FILE), as they do in
a container.

Examples:
  nodewright health --dir data
  nodewright health --addr 127.0.0.1:8888 --alive
  nodewright health --addr 172.28.0.2:8888 --secret-file cluster.secret --json

Exit status: 0 healthy, 1 unhealthy or unreachable, 2 wrong usage")]
pub(crate) struct Args {
    /// Address of the node
    #[arg(long, env = "NODEWRIGHT_LISTEN", value_name = "HOST:PORT", default_value = "127.0.0.1:8888")]
    addr: String,
    /// File with the cluster secret, if the node uses one
    #[arg(long, env = "NODEWRIGHT_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Directory of the running node; replaces --addr and --secret-file
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Ask only whether the process lives, and all its threads answer
    #[arg(long)]
    alive: bool,
    /// Time limit for the node's reply
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = duration)]
    timeout: Duration,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub(crate) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let server = args.dir.as_deref().map(ServerAccess::of_one_node).transpose();
    let running = server.as_ref().ok().and_then(Option::as_ref);
    let address = running.map_or(&args.addr, |server| &server.listen).clone();
    let secret_file = running.and_then(|server| server.secret_file.as_deref()).or(args.secret_file.as_deref());
    let security = security_of(secret_file)?;
    let asked = server.map_err(|error| error.message).and_then(|_| ask(&address, args, &security));
    let asked = asked.and_then(|stats| obstacle(&stats, args.alive).map_or(Ok(stats), Err));
    if args.json {
        match &asked {
            Ok(stats) => terminal.json(
                &json!({ "healthy": true, "node": stats["name"], "life": stats["life"], "peers": stats["peers"] }),
            ),
            Err(why) => terminal.json(&json!({ "healthy": false, "why": why })),
        }
        return asked.map(drop).map_err(|_| CliError::already_reported());
    }
    let node = args.dir.as_ref().map_or(address, |dir| format!("the node in {}", dir.display()));
    let stats = asked.map_err(|why| CliError::failed(format!("{node} is not healthy: {why}")))?;
    let peers = stats["peers"].as_array().cloned().unwrap_or_default();
    let is = |peer: &&Value, key: &str| peer[key].as_bool().unwrap_or(false);
    let up =
        peers.iter().filter(|peer| is(peer, "alive") && !is(peer, "suspected") && peer["role"] != "client").count();
    let name = stats["name"].as_str().unwrap_or("the node");
    let state = terminal.paint(Colour::Green, if args.alive { "alive" } else { "healthy" });
    terminal.line(&format!("{name} is {state}: {up} peers up"));
    Ok(())
}

/// Returns why a node with these statistics is unhealthy.
fn obstacle(stats: &Value, alive_is_enough: bool) -> Option<String> {
    let mut components = stats["components"].as_object().into_iter().flatten();
    if let Some((name, _)) = components.find(|(_, rows)| rows["state"] == "does not answer") {
        return Some(format!("its component {name} does not answer: restart the node"));
    }
    match stats.get("obstacle") {
        _ if alive_is_enough => None,
        Some(obstacle) => obstacle.as_str().map(String::from),
        None => Some("its reply does not say whether it can serve: use the same version as the node".into()),
    }
}

/// Requests the node's statistics.
fn ask(address: &str, args: &Args, security: &Security) -> Result<Value, String> {
    let within_ms = u32::try_from(args.timeout.as_millis()).unwrap_or(u32::MAX);
    let unreachable = |error| format!("{error}. Check that the node runs, and check --addr and --secret-file");
    let mut link = ClientLink::connect(address, security, args.timeout).map_err(unreachable)?;
    let params = if args.alive { Vec::new() } else { vec![("health".into(), "true".into())] };
    let mut block = Vec::new();
    let request = Message::Request { id: 1, kind: Kind::of(STATS), version: 1, within_ms, params };
    request.put(&[], &mut block);
    let requests = Kind::of("request");
    let block = link.call(requests, Bytes::from(block), args.timeout).map_err(|error| error.to_string())?;
    match Message::take(&block).next() {
        Some((Message::Reply { outcome: ReplyStatus::Done, .. }, body)) => {
            serde_json::from_slice(&body).map_err(|error| format!("cannot parse its reply: {error}"))
        }
        Some((Message::Reply { outcome, .. }, _)) => Err(format!("it answers {outcome:?}")),
        _ => Err("it sent no valid reply".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hanging_thread_and_a_node_without_a_verdict_are_unhealthy() {
        let hangs = json!({ "components": { "app": { "state": "does not answer" } }, "obstacle": null });
        assert!(obstacle(&hangs, true).is_some_and(|why| why.contains("app")));
        let verdicts = [(json!({}), false), (json!({}), true), (json!({ "obstacle": null }), false)];
        assert_eq!(verdicts.map(|(stats, alive)| obstacle(&stats, alive).is_some()), [true, false, false]);
    }
}
