//! Runs a peer, and answers commands on the socket in its profile. Only the profile's user can open the socket.

use super::execute::Execution;
use super::socket::{self, ControlMessage, ControlRequest};
use crate::cli::CliError;
use crate::cli::cloud::how_to_join;
use crate::cli::serving::stop_requests;
use crate::cli::store_folder::FolderClaim;
use crate::cli::terminal::Terminal;
use crate::service::sharing::api::{Peer, PeerOptions};
use flume::RecvTimeoutError;
use serde_json::json;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

const CLIENTS_MAX: usize = 256;
const REQUEST_BYTES_MAX: u64 = 16 << 20;
const PROGRESS_EVERY: Duration = Duration::from_millis(200);
const FIRST_INVITATION: (u32, Duration) = (10, Duration::from_secs(7 * 86_400));

pub(super) fn run(options: PeerOptions, supervised: bool, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let (profile, has_invitation) = (options.profile.clone(), options.invitation.is_some());
    // A supervisor holds the claim itself, until its whole system is ready.
    let starting = (!supervised).then(|| FolderClaim::of_starting_peer(&profile));
    let peer = Peer::start(options)?;
    let stop = stop_requests(supervised)?;
    let listener = socket::with_path(&profile, |path| {
        let _ = std::fs::remove_file(path); // the profile is locked, so the socket is from an earlier run
        UnixListener::bind(path)
    });
    let (listener, served) = (listener.map_err(CliError::failed)?, Arc::new(peer.clone()));
    thread::spawn(move || accept(&listener, &served));
    drop(starting);

    let catalog = peer.catalog()?;
    let me = catalog.person(peer.id());
    let is_founder = !has_invitation && catalog.people.len() == 1 && me.is_some_and(|me| me.runs_node);
    let invitation = is_founder.then(|| peer.invite(FIRST_INVITATION.0, FIRST_INVITATION.1).ok()).flatten();
    let name = me.map_or("this peer", |me| &me.name);
    let mut text =
        format!("{name} is running; Ctrl-C stops it. Try: nodewright peer --profile {} list", profile.display());
    let page = peer.page_login().ok();
    if let Some(address) = &page {
        text += &format!("\nYour pictures: {address}\nThis address works once. The command `page` prints a new one.");
    }
    if let Some(invitation) = &invitation {
        text += &format!("\n\nThis peer runs its own cluster at {}. ", invitation.servers().join(", "));
        text += &how_to_join(invitation, FIRST_INVITATION.0);
    }
    let event = json!({
        "event": "up", "name": name, "id": peer.id(), "listen": peer.local_addr(), "pid": std::process::id(),
        "invitation": invitation.map(|invitation| invitation.to_string()), "page": page,
    });
    terminal.report(json, &event, &text);

    while stop.recv_timeout(Duration::from_secs(1)).is_err() {
        if peer.has_stopped() {
            return Err(CliError::failed("the peer has failed: see the messages above"));
        }
    }
    let _ = socket::with_path(&profile, |path| std::fs::remove_file(path)); // the next start removes it, too
    peer.stop();
    Ok(())
}

fn accept(listener: &UnixListener, peer: &Arc<Peer>) {
    loop {
        // Each client's thread holds a clone. Further clients wait in the socket's queue.
        let client = (Arc::strong_count(peer) <= CLIENTS_MAX).then(|| listener.accept().ok()).flatten();
        let peer = peer.clone();
        match client {
            // An error means that the client is gone.
            Some((client, _)) => _ = thread::Builder::new().spawn(move || answer(client, &peer)),
            None => thread::sleep(PROGRESS_EVERY),
        }
    }
}

fn answer(client: UnixStream, peer: &Peer) -> io::Result<()> {
    client.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut line = String::new();
    BufReader::new((&client).take(REQUEST_BYTES_MAX)).read_line(&mut line)?;
    let Ok(ControlRequest { command, timeout, dir }) = serde_json::from_str(&line) else {
        let problem = "the running peer does not understand the command: restart the peer with this version";
        return socket::send(&client, &ControlMessage::End(2, problem.into()));
    };
    let execution = Execution::new(peer, timeout, dir, client);
    // A request may have waited through a pause. If its client has given up, it could undo later commands.
    if execution.send_progress().is_err() {
        return Ok(());
    }
    thread::scope(|scope| {
        let (_running, ended) = flume::bounded::<()>(0);
        let execution = &execution;
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_EVERY) == Err(RecvTimeoutError::Timeout)
                && execution.send_progress().is_ok()
            {}
        });
        execution.run(command);
    });
    Ok(())
}
