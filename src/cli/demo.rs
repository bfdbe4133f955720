//! `nodewright demo sharing`: a cloud and three people with sample pictures.

use super::CliError;
use super::cloud::LocalCloud;
use super::peer::list_now;
use super::serving::stop_requests;
use super::store_folder::{FolderClaim, START_TIMEOUT};
use super::supervise::{self, Supervised};
use super::terminal::Terminal;
use crate::service::sharing::api::draw_landscape;
use crate::service::sharing::invitation::Invitation;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io};

const PEOPLE: [(&str, [&str; 2]); 3] = [
    ("alpha", ["dunes.png", "meadow.png"]),
    ("beta", ["dusk.png", "desert.png"]),
    ("gamma", ["hills.png", "night.png"]),
];

/// The person who acts, the command, and its explanation.
const TOUR: [(&str, &str, &str); 7] = [
    ("beta", "list", "beta sees the titles, but no picture"),
    ("beta", "request dunes.png --views 3", "beta asks for three views"),
    ("alpha", "inbox", "alpha sees the request"),
    ("alpha", "grant dunes.png beta --views 2 --save", "alpha gives two views, and allows a copy"),
    ("beta", "view dunes.png", "beta looks, in the terminal"),
    ("beta", "view dunes.png --out dunes.png", "beta saves the picture; a third look is refused"),
    ("alpha", "list", "alpha sees how many views are used"),
];

/// Start a system with sample data, and print what to try
#[derive(clap::Args)]
#[command(after_help = "\
Example:
  nodewright demo sharing
      A cluster of three nodes, and three people who share pictures. Ctrl-C stops everything")]
pub(super) struct Args {
    /// The system to show
    #[arg(value_parser = ["sharing"])]
    system: String,
    /// Directory for all data; a second start continues with this data
    #[arg(long, default_value = "demo")]
    dir: PathBuf,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let stop = stop_requests(false)?;
    let report = |event: &serde_json::Value, text: &str| terminal.report(args.json, event, text);
    let starting = PEOPLE.map(|(name, _)| FolderClaim::of_starting_peer(&args.dir.join(name)));
    let mut cloud = LocalCloud::open(&args.dir.join("cloud"), None, None)?;
    cloud.start_nodes(&report)?;
    let invitation = cloud.first_circle(PEOPLE.len() as u32, Duration::from_secs(3600))?;
    let peers: io::Result<(Vec<_>, Vec<_>)> =
        (0..PEOPLE.len()).map(|person| start_peer(&args.dir, person, invitation.as_ref())).collect();
    let (peers, pages) = peers.map_err(CliError::failed)?;

    if invitation.is_some() {
        wait_for_pictures(&args.dir).map_err(CliError::failed)?;
    }
    drop(starting);
    let program = std::env::args().next().unwrap_or_default();
    let commands = TOUR.map(|(person, command, _)| {
        format!("{} peer --profile {} {command}", quoted(&program), quoted(&args.dir.join(person).to_string_lossy()))
    });
    let mut text = "\nalpha, beta and gamma are online, with two pictures each. Open their pages:\n\n".to_string();
    for ((name, _), page) in PEOPLE.iter().zip(&pages) {
        text += &format!("  {name:5}  {page}\n");
    }
    text += "\nOr try this in another terminal:\n\n";
    for (command, (.., explanation)) in commands.iter().zip(TOUR) {
        text += &format!("  # {explanation}\n  {command}\n");
    }
    text += &format!(
        "\nPictures in {} are published by themselves. Ctrl-C stops the demo.",
        args.dir.join("alpha-pictures").display()
    );
    report(&json!({ "event": "ready", "try": commands, "pages": pages }), &text);
    cloud.supervise(&stop, &report)?;
    supervise::stop(peers);
    Ok(())
}

/// Returns the process, and the login address of its page.
fn start_peer(dir: &Path, person: usize, invitation: Option<&Invitation>) -> io::Result<(Supervised, String)> {
    let (name, pictures) = PEOPLE[person];
    let folder = dir.join(format!("{name}-pictures"));
    fs::create_dir_all(&folder)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["peer", "--supervised", "--json", "--name", name]).env_remove("NODEWRIGHT_INVITATION");
    command.arg("--profile").arg(dir.join(name)).arg("--folder").arg(&folder).args(["--http", "127.0.0.1:0"]);
    if let Some(invitation) = invitation {
        // Other users of the machine can read the arguments of a process, but not its environment.
        command.env("NODEWRIGHT_INVITATION", invitation.to_string());
        for (number, picture) in (2 * person as u32..).zip(pictures) {
            fs::write(folder.join(picture), draw_landscape(640, 400, number).map_err(io::Error::other)?)?;
        }
    } else if fs::read_dir(dir.join(name))?.next().is_none() {
        return Err(io::Error::other(format!(
            "the first start was interrupted: delete {} and start again",
            dir.display()
        )));
    }
    let (peer, line) = Supervised::start_up_with_line(&mut command, &dir.join(format!("{name}.log")), name)?;
    let event: serde_json::Value = serde_json::from_str(&line)?;
    Ok((peer, event["page"].as_str().unwrap_or_default().into()))
}

/// Waits until the watched folders have published the sample pictures, because the printed commands name them.
fn wait_for_pictures(dir: &Path) -> io::Result<()> {
    let began = Instant::now();
    while began.elapsed() < START_TIMEOUT {
        let listed = list_now(&dir.join(PEOPLE[0].0), START_TIMEOUT).unwrap_or_default();
        if PEOPLE.iter().flat_map(|(_, pictures)| pictures).all(|picture| listed.contains(picture)) {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Err(io::Error::other(format!("the sample pictures were not published: see the logs in {}", dir.display())))
}

/// Quotes a word for a shell, if necessary.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if is_plain { word.into() } else { format!("'{}'", word.replace('\'', "'\\''")) }
}
