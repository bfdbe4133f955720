//! The socket between a command and the running peer. Each message is one line of JSON.

use super::commands::PeerCommand;
use crate::service::sharing::peer::Transfer;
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
    /// A picture of at most this number of bytes can be counted. The client makes room, and answers [`Ready`].
    Offer(u64),
    /// This number of bytes follows the line. The JSON and the text describe the view. The client answers [`Ready`].
    Picture(u64, Value, String),
    /// The view now belongs to the client, which may display the picture.
    Taken,
    /// The exit status and the error message.
    End(u8, String),
}

/// The answer of a client that can take the next step of a look.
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
