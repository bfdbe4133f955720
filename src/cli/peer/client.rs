//! Sends a command to the running peer, and shows the results.

use super::control::{HOW_TO_CONTINUE, PeerCommand};
use super::lists::{count, relative, route};
use super::viewer::Viewer;
use crate::cli::terminal::styled_bar;
use crate::runtime::stop_signals::on_stop_signal;

use super::control::{self, ControlMessage, ControlRequest, Ready};
use crate::cli::store_folder::await_start;
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, INTERRUPTED};
use crate::service::sharing::api::PeerOptions;
use crate::service::sharing::records::{PIECE_BYTES, PIECES_MAX, Terms};
use crate::service::sharing::sealed_file::read_terms;
use indicatif::ProgressBar;
use serde_json::json;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

pub(super) fn run(
    command: PeerCommand,
    options: &PeerOptions,
    json: bool,
    terminal: &Terminal,
) -> Result<(), CliError> {
    // Open the destination first, so that an unusable one is noticed before a view is spent.
    let viewer = match &command {
        PeerCommand::Inspect { file } => return inspect(file, json, terminal),
        PeerCommand::View { out: Some(path), .. } => Some(Viewer::open(Some(path))?),
        PeerCommand::View { .. } if json || !io::stdout().is_terminal() || !io::stdin().is_terminal() => {
            return Err(CliError::usage(
                "there is no terminal for the picture (nothing was counted): look at it in a terminal or on the peer's \
                 page. If the owner allows saving, --out FILE writes it to a file",
            ));
        }
        PeerCommand::View { .. } => Some(Viewer::open(None)?),
        _ => None,
    };
    await_start(&options.profile, options.timeout, || connect(&options.profile).is_ok());
    let socket = connect(&options.profile).map_err(|error| {
        let profile = options.profile.display();
        let message = format!(
            "no peer is running with the profile '{profile}' ({error}): run `nodewright peer --profile {profile}`"
        );
        CliError { status: 4, message }
    })?;
    if command.can_continue() {
        // The peer ends an item that it has begun, and then notices that this process is gone.
        let interrupted = move || {
            Terminal::new().complain(&format!("interrupted: {HOW_TO_CONTINUE}"));
            std::process::exit(INTERRUPTED.into());
        };
        on_stop_signal(interrupted).map_err(CliError::failed)?;
    }
    let request =
        ControlRequest { command, timeout: options.timeout, dir: std::env::current_dir().unwrap_or_default() };
    control::send(&socket, &request).map_err(|error| CliError::failed(format!("cannot send the command: {error}")))?;
    socket.set_read_timeout(Some(options.timeout + Duration::from_secs(2))).map_err(lost)?;
    show_messages(BufReader::new(socket), viewer, json, terminal)
}

fn connect(profile: &Path) -> io::Result<UnixStream> {
    control::with_path(profile, |path| UnixStream::connect(path))
}

/// Returns a running peer's whole answer to `list`, without waiting for any start.
pub(in crate::cli) fn list_now(profile: &Path, timeout: Duration) -> io::Result<String> {
    let socket = connect(profile)?;
    control::send(&socket, &ControlRequest { command: PeerCommand::List, timeout, dir: profile.into() })?;
    socket.set_read_timeout(Some(timeout))?;
    io::read_to_string(socket)
}

fn show_messages(
    mut peer: BufReader<UnixStream>,
    mut viewer: Option<Viewer>,
    json: bool,
    terminal: &Terminal,
) -> Result<(), CliError> {
    // Dropping the bar or the delivery clears the terminal.
    let (mut bar, mut view) = (None, <(serde_json::Value, String)>::default());
    let unexpected = || lost(io::Error::from(io::ErrorKind::InvalidData));
    loop {
        if viewer.as_mut().is_some_and(Viewer::close_on_request) {
            terminal.line(&view.1);
            return Ok(());
        }
        let mut line = String::new();
        peer.read_line(&mut line).map_err(lost)?;
        match serde_json::from_str(&line).map_err(lost)? {
            ControlMessage::Progress(None) => {}
            ControlMessage::Progress(Some(transfer)) => {
                let bar = bar.get_or_insert_with(|| progress_bar(transfer.size));
                bar.set_message(route(transfer.route));
                bar.set_position(transfer.done);
            }
            ControlMessage::Output(value, text) => {
                bar = None;
                terminal.report(json, &value, &text);
            }
            ControlMessage::Problem(value, _) if json => terminal.json(&value),
            ControlMessage::Problem(_, text) => terminal.complain(&text),
            ControlMessage::Summary(_) if json => {}
            ControlMessage::Summary(text) => terminal.line(&text),
            ControlMessage::Offer(bytes) => {
                viewer.as_mut().ok_or_else(unexpected)?.reserve_space(bytes)?;
                control::send(peer.get_ref(), &Ready).map_err(lost)?;
            }
            ControlMessage::Picture(bytes, value, text) => {
                (bar, view) = (None, (value, text));
                let mut picture = vec![0; bytes as usize];
                peer.read_exact(&mut picture).map_err(lost)?;
                viewer.as_mut().ok_or_else(unexpected)?.prepare(picture)?;
                control::send(peer.get_ref(), &Ready).map_err(lost)?;
            }
            ControlMessage::Taken => {
                if let Some(path) = viewer.as_mut().ok_or_else(unexpected)?.show(&view.1)? {
                    terminal.report(json, &view.0, &format!("Wrote {}. {}", path.display(), view.1));
                    return Ok(());
                }
            }
            ControlMessage::End(0, _) => return Ok(()),
            ControlMessage::End(status, message) => return Err(CliError { status, message }),
        }
    }
}

fn progress_bar(bytes: u64) -> ProgressBar {
    styled_bar(Some(bytes), "{bar:30} {bytes}/{total_bytes} {msg}, {eta} left", false)
}

fn lost(_: impl std::error::Error) -> CliError {
    CliError {
        status: 3,
        message: "the peer has stopped answering (outcome unknown): look at `list` when it is back".into(),
    }
}

fn inspect(path: &Path, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(u64::from(PIECE_BYTES * (PIECES_MAX + 1))).read_to_end(&mut bytes));
    read.map_err(|error| CliError::usage(format!("cannot read {path:?}: {error}")))?;
    let Terms { picture, body_hash, owner, viewer, version, views, until, may_save, .. } =
        read_terms(&bytes).map_err(CliError::failed)?;
    let hash = blake3::Hash::from(body_hash).to_string();
    let text = format!(
        "Picture {picture:.8} is intact. {owner:.12} has signed {} for {viewer:.12}. Saving is {}. End: {}.",
        count(views as usize, "view"),
        if may_save { "allowed" } else { "forbidden" },
        until.map_or("none".into(), relative),
    );
    let value = json!({
        "picture": picture, "hash": hash, "owner": owner, "viewer": viewer, "version": version, "views": views,
        "until": until, "may_save": may_save,
    });
    terminal.report(json, &value, &text);
    Ok(())
}
