//! The control socket in a peer's profile, through which a command reaches the running peer.
//!
//! The client sends one [`ControlRequest`] with a [`PeerCommand`], and the peer answers with [`ControlMessage`]s. Each
//! message is one line of JSON.

use crate::cli::cloud::InvitationArgs;
use crate::cli::values::duration;
use crate::service::sharing::peer::{GrantOptions, Transfer};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The advice after a command that has ended early.
pub(super) const HOW_TO_CONTINUE: &str = "run the same command again to continue";

#[derive(Serialize, Deserialize)]
pub(super) struct ControlRequest {
    pub(super) command: PeerCommand,
    pub(super) timeout: Duration,
    /// The client's working directory, for relative paths.
    pub(super) dir: PathBuf,
}

#[derive(Serialize, Deserialize)]
pub(super) enum ControlMessage {
    /// Sent several times a second. So each side notices when the other side is gone.
    Progress(Option<Transfer>),
    /// A result, as JSON and as text.
    Output(Value, String),
    /// The failure of one item among several, as JSON and as text.
    Problem(Value, String),
    /// The last line of text after several items.
    Summary(String),
    /// The next step counts a view, and sends a picture of at most this number of bytes. The client reserves the space,
    /// and answers [`Ready`].
    Offer(u64),
    /// This number of bytes follows the line. The JSON and the text describe the view. The client answers [`Ready`].
    Picture(u64, Value, String),
    /// The view now belongs to the client, which may display the picture.
    Taken,
    /// The exit status and the error message.
    End(u8, String),
}

/// The answer of a client that is ready for the next step of a view.
#[derive(Serialize, Deserialize)]
pub(super) struct Ready;

/// Calls `act` with the path of a profile's socket.
pub(super) fn with_path<T>(profile: &Path, act: impl FnOnce(&str) -> io::Result<T>) -> io::Result<T> {
    if cfg!(not(target_os = "linux")) {
        return act(&profile.join("peer.sock").to_string_lossy());
    }
    // The path of a socket has at most 107 bytes. On Linux, a descriptor gives any folder a short path.
    let folder = File::open(profile)?;
    act(&format!("/proc/self/fd/{}/peer.sock", folder.as_raw_fd()))
}

pub(super) fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    socket.write_all((serde_json::to_string(message)? + "\n").as_bytes())
}

#[derive(clap::Subcommand, Serialize, Deserialize)]
pub(super) enum PeerCommand {
    /// Publish pictures: the circle sees their titles, and can ask for views
    #[command(
        after_help = "Example:\n  nodewright peer publish harbour.jpg --title 'Harbour at dawn' --cover garden.png"
    )]
    Publish {
        /// PNG, JPEG, WebP, GIF, BMP, TIFF, HEIC or AVIF files of at most 64 MiB; equal pictures are published once
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// The title; default: the name of the file
        #[arg(long, allow_hyphen_values = true)]
        title: Option<String>,
        /// Hide the encrypted picture in this picture, which everybody may see
        #[arg(long, value_name = "FILE")]
        cover: Option<PathBuf>,
        /// Store no encrypted copy in the cluster
        #[arg(long)]
        no_copy: bool,
        /// Keep the position, the camera data and embedded previews, which are otherwise removed
        #[arg(long)]
        #[serde(default)]
        keep_metadata: bool,
    },
    /// Withdraw own pictures; all their grants end
    #[command(after_help = "Example:\n  nodewright peer withdraw harbour.jpg dunes.png")]
    Withdraw(Pictures),
    /// Show own pictures, borrowed pictures, and the other pictures of the circle
    #[command(after_help = "Example:\n  nodewright peer list")]
    List,
    /// Ask for views; the request waits up to 30 days for the owner
    #[command(after_help = "Example:\n  nodewright peer request harbour.jpg dunes.png --views 3")]
    Request {
        #[command(flatten)]
        pictures: Pictures,
        /// Number of views that you want to have of each picture
        #[arg(long, default_value_t = 1)]
        views: u32,
    },
    /// Cancel your waiting requests
    #[command(after_help = "Example:\n  nodewright peer take-back harbour.jpg")]
    TakeBack(Pictures),
    /// Show the requests that wait for your answer
    #[command(after_help = "Example:\n  nodewright peer inbox")]
    Inbox,
    /// Give views to a person; they replace the views that are left
    #[command(after_help = "\
Examples:
  nodewright peer grant harbour.jpg beta --views 2 --valid-for 7d
  nodewright peer grant harbour.jpg beta --views 1 --save
      Lets beta keep a copy
  nodewright peer grant --all --from beta
      Grants all waiting requests of beta")]
    // A running peer may still be of the previous version, whose `Grant` would add the views to those left, and allow
    // saving. The new name makes that peer refuse the command.
    #[serde(rename = "GrantViewsLeft")]
    Grant {
        #[command(flatten)]
        to: OneOrAll,
        /// Number of views that the person has left afterwards; default: the requested number
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        views: Option<u32>,
        #[command(flatten)]
        limits: GrantArgs,
    },
    /// Deny a request, or all requests
    #[command(after_help = "Example:\n  nodewright peer deny harbour.jpg beta")]
    Deny(OneOrAll),
    /// Change a grant
    #[command(
        after_help = "Example:\n  nodewright peer change harbour.jpg beta --views 4\n      After 2 used views, 2 views are left"
    )]
    Change {
        #[command(flatten)]
        to: PictureAndPerson,
        /// The new total number of views, including the used views
        #[arg(long)]
        views: Option<u32>,
        #[command(flatten)]
        limits: GrantArgs,
    },
    /// End a grant; the person's devices delete the sealed file
    #[command(after_help = "Example:\n  nodewright peer revoke harbour.jpg beta")]
    Revoke(PictureAndPerson),
    /// Use one view: show the picture in this terminal, or write it to a file
    #[command(
        after_help = "Examples:\n  nodewright peer view harbour.jpg\n  nodewright peer view harbour.jpg --out copy.jpg"
    )]
    // A running peer of the previous release knows the command by this name.
    #[serde(rename = "ViewInSteps")]
    View {
        /// Title or id
        picture: String,
        /// Write the picture to this new file, if the owner allows saving
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Show only the cover of a hidden picture; needs no grant and costs no view
        #[arg(long)]
        cover: bool,
    },
    /// Print a new address that logs one browser in to the page Pictures
    #[command(after_help = "Example:\n  nodewright peer page")]
    Page,
    /// Show the people in the circle
    #[command(after_help = "Example:\n  nodewright peer people")]
    People,
    /// Print an invitation for new people
    #[command(after_help = "Example:\n  nodewright peer invite --people 3")]
    Invite(InvitationArgs),
    /// Remove a person from the circle, if you joined first or were handed that role; all open invitations end
    #[command(after_help = "Example:\n  nodewright peer remove gamma")]
    Remove {
        /// Name or id
        person: String,
    },
    /// Give your right to remove people to another person
    #[command(after_help = "Example:\n  nodewright peer hand-over beta")]
    HandOver {
        /// Name or id
        person: String,
    },
    /// Print an invitation for another device of yours
    #[command(after_help = "Example:\n  nodewright peer add-device")]
    AddDevice,
    /// Show 40 digits to compare with a person before the first grant
    #[command(after_help = "Example:\n  nodewright peer code beta")]
    Code {
        /// Name or id
        person: String,
    },
    /// Show the connection and the transfers; exit status 4 if the cluster does not answer
    #[command(after_help = "Example:\n  nodewright peer status")]
    Status,
    /// Check a file of the folder `borrowed`, and show its grant; needs no running peer
    #[command(after_help = "Example:\n  nodewright peer inspect FILE")]
    Inspect {
        /// A sealed file
        file: PathBuf,
    },
}

impl PeerCommand {
    /// Returns whether the command can be run again to finish its work after an interruption.
    pub(super) fn can_continue(&self) -> bool {
        use PeerCommand::{Deny, Grant, Publish, Request, TakeBack, Withdraw};
        match self {
            Deny(to) => to.all,
            other => matches!(other, Publish { .. } | Withdraw(_) | Request { .. } | TakeBack(_) | Grant { .. }),
        }
    }
}

#[derive(clap::Args, Serialize, Deserialize)]
pub(super) struct Pictures {
    /// Titles or ids
    #[arg(required = true, value_name = "PICTURE")]
    pub(super) names: Vec<String>,
}

#[derive(clap::Args, Serialize, Deserialize)]
pub(super) struct PictureAndPerson {
    /// Title or id
    pub(super) picture: String,
    /// Name or id
    pub(super) person: String,
}

#[derive(clap::Args, Serialize, Deserialize)]
pub(super) struct OneOrAll {
    /// Title or id
    #[arg(required_unless_present = "all")]
    picture: Option<String>,
    /// Name or id
    #[arg(required_unless_present = "all")]
    person: Option<String>,
    /// Answer all waiting requests
    #[arg(long, conflicts_with_all = ["picture", "person"])]
    #[serde(default)]
    all: bool,
    /// With --all: answer only the requests of this person
    #[arg(long, value_name = "PERSON", conflicts_with_all = ["picture", "person"])]
    pub(super) from: Option<String>,
}

impl OneOrAll {
    /// Returns `None` for `--all`.
    pub(super) fn one(&self) -> Option<PictureAndPerson> {
        Some(PictureAndPerson { picture: self.picture.clone()?, person: self.person.clone()? })
    }
}

#[derive(clap::Args, Serialize, Deserialize)]
pub(super) struct GrantArgs {
    /// End the grant after this time, such as 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = duration)]
    valid_for: Option<Duration>,
    /// Remove the end of the grant
    #[arg(long, conflicts_with = "valid_for")]
    no_end: bool,
    /// Let the person keep a copy, with `view --out`
    #[arg(long)]
    save: bool,
    /// Forbid saving; this is the default of `grant`, while `change` keeps the present rule
    #[arg(long, conflicts_with = "save")]
    no_save: bool,
}

impl GrantArgs {
    pub(super) fn options(&self, views: Option<u32>) -> GrantOptions {
        let mut options = views.map_or_else(GrantOptions::default, GrantOptions::from);
        if self.no_end || self.valid_for.is_some() {
            options = options.valid_for(self.valid_for);
        }
        if self.save || self.no_save { options.may_save(self.save) } else { options }
    }
}
