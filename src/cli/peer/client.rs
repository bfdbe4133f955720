//! Sends a command to the running peer, and shows the results.

use super::batch::HOW_TO_CONTINUE;
use super::commands::PeerCommand;
use super::lists::{count, relative, route};
use super::screen::Screen;
use super::socket::{self, ControlMessage, ControlRequest};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::node::sharing::PeerOptions;
use crate::service::sharing::records::{PIECE_BYTES, PIECES_MAX, Terms};
use crate::service::sharing::sealed_file::read_terms;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The exit status after Ctrl-C.
const INTERRUPTED: u8 = 130;

pub(super) fn run(
    command: PeerCommand,
    options: &PeerOptions,
    json: bool,
    terminal: &Terminal,
) -> Result<(), CliError> {
    // A wrong destination must be found before a view is used.
    let out = match &command {
        PeerCommand::Inspect { file } => return inspect(file, json, terminal),
        PeerCommand::View { out: Some(path), .. } => Some(check_new_file(path)?),
        PeerCommand::View { .. } if json || !io::stdout().is_terminal() || !io::stdin().is_terminal() => {
            return Err(CliError::usage("there is no terminal for the picture: use --out FILE (nothing was counted)"));
        }
        _ => None,
    };
    let socket = socket::with_path(&options.profile, |path| UnixStream::connect(path)).map_err(|error| {
        let profile = options.profile.display();
        let message = format!(
            "no peer is running with the profile '{profile}' ({error}): run `nodewright peer --profile {profile}`"
        );
        CliError { status: 4, message }
    })?;
    if command.is_batch() {
        // The peer ends the present item, and then notices that this process is gone.
        let interrupted = || {
            Terminal::new().complain(&format!("interrupted. {HOW_TO_CONTINUE}"));
            std::process::exit(INTERRUPTED.into());
        };
        ctrlc::set_handler(interrupted).map_err(CliError::failed)?;
    }
    let request =
        ControlRequest { command, timeout: options.timeout, dir: std::env::current_dir().unwrap_or_default() };
    socket::send(&socket, &request).map_err(|error| CliError::failed(format!("cannot send the command: {error}")))?;
    socket.set_read_timeout(Some(options.timeout + Duration::from_secs(2))).map_err(lost)?;
    show_messages(BufReader::new(socket), out.as_deref(), json, terminal)
}

fn show_messages(mut peer: impl BufRead, out: Option<&Path>, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    // Dropping the bar or the screen clears it.
    let (mut bar, mut screen) = (None, None::<(Screen, String)>);
    loop {
        if let Some((closed, text)) = screen.take_if(|(screen, _)| screen.is_closed()) {
            drop(closed);
            terminal.line(&text);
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
            ControlMessage::Picture(bytes, value, text) => {
                bar = None;
                let mut picture = vec![0; bytes as usize];
                peer.read_exact(&mut picture).map_err(lost)?;
                let Some(path) = out else {
                    screen = Some((Screen::show(&picture, &text)?, text));
                    continue;
                };
                let written = File::create_new(path).and_then(|mut file| file.write_all(&picture));
                written.map_err(|error| {
                    CliError::failed(format!("cannot write {path:?}: {error} (the view was counted)"))
                })?;
                terminal.report(json, &value, &format!("Wrote {}. {text}", path.display()));
                return Ok(());
            }
            ControlMessage::End(0, _) => return Ok(()),
            ControlMessage::End(status, message) => return Err(CliError { status, message }),
        }
    }
}

fn progress_bar(bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {bytes}/{total_bytes} {msg}, {eta} left");
    ProgressBar::new(bytes).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

fn check_new_file(path: &Path) -> Result<PathBuf, CliError> {
    let unusable = |error| CliError::usage(format!("cannot create {path:?}: {error} (nothing was counted)"));
    File::create_new(path).and_then(|_| std::fs::remove_file(path)).map(|()| path.into()).map_err(unusable)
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
