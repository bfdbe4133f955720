//! Shared code of all `serve` commands: runs a node until it is stopped.

use super::CliError;
use super::process::die_with_parent;
use super::terminal::Terminal;
use crate::node::{Node, Running, StartError};
use serde_json::{Map, Value, json};

/// Startup message. JSON output contains `facts`, the node name and the process id; text output contains `line`.
pub(super) struct ReadyMessage {
    pub(super) facts: Value,
    pub(super) line: String,
}

/// Starts the node, prints the startup message, and blocks until the node stops. Ctrl-C stops the node. A `supervised`
/// node also stops when its standard input closes or its parent exits.
pub(super) fn serve(
    node: &mut Node,
    supervised: bool,
    json: bool,
    terminal: &Terminal,
    up: impl FnOnce(&Running) -> ReadyMessage,
) -> Result<(), CliError> {
    if supervised {
        die_with_parent().map_err(CliError::failed)?;
    }
    if let Ok(bytes) = std::env::var("NODEWRIGHT_DISK_WARNING_BYTES") {
        let wrong = |_| CliError::usage("NODEWRIGHT_DISK_WARNING_BYTES must be a number of bytes");
        node.disk_warning_bytes(bytes.parse().map_err(wrong)?);
    }
    let running = node.has_overview().start().map_err(|error| match error {
        StartError::Wiring(report) => CliError::usage(report),
        error => CliError::failed(error),
    })?;
    let ReadyMessage { facts, line } = up(&running);
    // A supervisor reads one line only, and asks for its own login addresses.
    let page = super::pages::login_of(&running).filter(|_| json || !supervised);
    if json {
        let mut all = Map::new();
        all.insert("event".into(), json!("up"));
        all.insert("node".into(), json!(running.name()));
        all.insert("pid".into(), json!(std::process::id()));
        all.extend(facts.as_object().cloned().unwrap_or_default());
        all.extend(page.map(|url| ("page".into(), url.into())));
        terminal.json(&Value::Object(all));
    } else {
        let page = page.map(|url| format!("\n{} shows the cluster at {url}", running.name())).unwrap_or_default();
        terminal.line(&format!("{} {line}; Ctrl-C stops it{page}", running.name()));
    }
    running.stop_on_ctrl_c().map_err(CliError::failed)?;
    if supervised {
        let stopped = running.clone();
        at_end_of_input(move || stopped.stop());
    }
    running.join().map_err(CliError::failed)
}

/// Calls `act` when standard input closes, which means that the parent has exited or requests a stop.
/// This also works if the parent exited before [`die_with_parent`] was called.
pub(super) fn at_end_of_input(act: impl FnOnce() + Send + 'static) {
    std::thread::spawn(move || {
        // The content has no meaning.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        act();
    });
}

/// Returns a channel that receives a value on Ctrl-C or SIGTERM. A `supervised` process also stops with its parent.
#[cfg(feature = "http")]
pub(super) fn stop_requests(supervised: bool) -> Result<flume::Receiver<()>, CliError> {
    let (request, requests) = flume::bounded(1);
    let stop = move || _ = request.try_send(()); // once is enough
    if supervised {
        die_with_parent().map_err(CliError::failed)?;
        at_end_of_input(stop.clone());
    }
    ctrlc::set_handler(stop).map_err(CliError::failed)?;
    Ok(requests)
}

/// Returns the address that the node actually listens on.
pub(super) fn listens(running: &Running) -> String {
    running.local_addr().map(|address| address.to_string()).unwrap_or_default()
}
