//! Connects rings that were started separately, when a client sends `NODE NEXT`.

use crate::cli::CliError;
use crate::node::Running;
use crate::service::ring::chunk_store::PACKS;
use crate::service::ring::client::Client;
use crate::service::ring::client_rules::AGAIN_AFTER;
use crate::service::ring::member::Meeting;
use crate::service::ring::text::RingRequest;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How long an invited node may take to start and to answer.
const INVITED_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay before the node stops, so that the client receives its reply.
const ANSWERED_BEFORE: Duration = Duration::from_millis(200);

/// Acts on the node's meetings. When the node has stopped, the result holds the address of the ring that it should join,
/// if there is one.
pub(super) fn watch(running: &Running, own: String, token: Option<String>) -> Arc<OnceLock<String>> {
    let (meetings, running, joins) = (running.events::<Meeting>(), running.clone(), Arc::new(OnceLock::new()));
    let join = joins.clone();
    std::thread::spawn(move || {
        for meeting in meetings {
            match meeting {
                Meeting::Invite(address) => invite(&address, &own, token.as_deref()),
                Meeting::Join(address) => {
                    std::thread::sleep(ANSWERED_BEFORE);
                    let _ = join.set(address); // only once: the loop ends here
                    return running.stop();
                }
            }
        }
    });
    joins
}

/// Asks another node to join this ring. Tries again while that node starts.
fn invite(address: &str, own: &str, token: Option<&str>) {
    let until = Instant::now() + INVITED_TIMEOUT;
    let client = token.into_iter().fold(Client::new([address]).timeout(INVITED_TIMEOUT), Client::token);
    loop {
        match client.ask_once(&RingRequest::Next(own.to_owned())) {
            Err(trouble) if trouble.is_temporary() && Instant::now() < until => std::thread::sleep(AGAIN_AFTER),
            Err(why) => return log::warn!("{address} does not join the ring of {own}: {why}"),
            Ok(_) => return,
        }
    }
}

/// Deletes the directory of an empty ring, and starts this program again as a member of another ring.
pub(super) fn join(dir: &Path, address: &str) -> CliError {
    // A ring that has lost its log looks empty, although its parts are there.
    let has_files = |folder| std::fs::read_dir(dir.join(folder)).is_ok_and(|mut files| files.next().is_some());
    if ["content", "backup", "unlisted", PACKS].into_iter().any(has_files) {
        return CliError::failed(format!(
            "{} holds parts of files that its ring does not list, so this node does not join {address} (nothing was \
             deleted): start it again and run `ring rebuild`, or move the directory aside",
            dir.display()
        ));
    }
    if let Err(error) = std::fs::remove_dir_all(dir) {
        return CliError::failed(format!("{}: {error}", dir.display()));
    }
    let program = std::env::current_exe().map_err(CliError::failed);
    let started =
        program.map(|program| Command::new(program).args(std::env::args_os().skip(1)).args(["--join", address]).exec());
    match started {
        Ok(error) => CliError::failed(error), // `exec` returns only if it fails
        Err(failure) => failure,
    }
}
