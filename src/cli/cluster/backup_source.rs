//! The cluster as a backup reads it: the bytes of its files stay until the end, and any node can give them.

use super::remote::Remote;
use crate::cli::CliError;
use crate::node::cluster::messages::{ClusterRequest, FileAnswer, FileRequest, OpenImage};
use crate::runtime::transport::Security;
use bytes::Bytes;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The pause between two repetitions of the hold, which lasts five minutes.
const RENEW_AFTER: Duration = Duration::from_secs(30);
/// How long the backup looks for a node that answers, and the pause between two attempts.
const SEARCH_MAX: Duration = Duration::from_secs(60);
const SEARCH_PAUSE: Duration = Duration::from_millis(500);

/// See the module. Dropping the value ends the hold.
pub(super) struct Source {
    remote: Remote,
    nodes: (Vec<String>, Security),
    hold: Option<Hold>,
}

/// Keeps the nodes from deleting the contents up to a version.
struct Hold {
    backup: u64,
    through: u64,
    renewed_at: Option<Instant>,
}

impl Source {
    /// With `is_live`, other clients may change the files.
    pub(super) fn new(remote: Remote, nodes: (Vec<String>, Security), is_live: bool) -> Self {
        // Two backups with one number would only end each other's hold early, and then report what they lack.
        let backup = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64 ^ u64::from(std::process::id()) << 40;
        let hold = is_live.then_some(Hold { backup, through: u64::MAX, renewed_at: None });
        Source { remote, nodes, hold }
    }

    /// Copies the state of this moment in the node. From before that moment on, no content is deleted.
    pub(super) fn open_image(&mut self) -> Result<OpenImage, CliError> {
        // A ring of the first format refuses the list. Its files are not in the catalog yet.
        if let FileAnswer::NoRing = self.remote.files(FileRequest::List { after: Vec::new() })? {
            self.hold = None;
        }
        self.renew();
        self.remote.ask(&ClusterRequest::OpenImage)
    }

    /// Returns the next bytes of an image, which only its node has. They are empty behind its end.
    pub(super) fn read_image(&mut self, number: u64) -> Result<Bytes, CliError> {
        self.renew();
        self.remote.ask(&ClusterRequest::ReadImage(number))
    }

    /// Lets the nodes delete the contents above this version again.
    pub(super) fn hold_through(&mut self, version: u64) {
        if let Some(hold) = &mut self.hold {
            (hold.through, hold.renewed_at) = (version, None);
        }
        self.renew();
    }

    /// A refused hold does not stop the backup, because the hash of each file shows a changed content.
    fn renew(&mut self) {
        if let Some(hold) = self.hold.as_mut().filter(|it| it.renewed_at.is_none_or(|at| at.elapsed() >= RENEW_AFTER)) {
            hold.renewed_at = Some(Instant::now());
            let _ = self.remote.files(FileRequest::Hold { backup: hold.backup, through: Some(hold.through) });
        }
    }

    /// Asks about a file, at another node if this one fails.
    pub(super) fn ask(&mut self, request: FileRequest) -> Result<FileAnswer, CliError> {
        let (request, mut until) = (ClusterRequest::Files(request), None);
        loop {
            self.renew();
            let answer = match self.remote.ask(&request) {
                // A node that was removed or cut off says this of each file.
                Ok(answer @ FileAnswer::Unreadable(_)) => self.remote.confirmed_members().map(|_| answer),
                answer => answer,
            };
            if answer.is_ok() || Instant::now() >= *until.get_or_insert_with(|| Instant::now() + SEARCH_MAX) {
                return answer;
            }
            self.reconnect();
        }
    }

    fn reconnect(&mut self) {
        std::thread::sleep(SEARCH_PAUSE);
        // A node can list the members although its ring fails, so another one comes first.
        self.nodes.0.rotate_left(1);
        if let Ok((remote, _)) = Remote::connect(&self.nodes, true) {
            self.remote = remote;
            self.hold.iter_mut().for_each(|hold| hold.renewed_at = None);
        }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Some(Hold { backup, .. }) = self.hold {
            // Otherwise the hold ends by its time.
            let _ = self.remote.files(FileRequest::Hold { backup, through: None });
        }
    }
}
