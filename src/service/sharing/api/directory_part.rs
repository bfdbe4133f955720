//! The directory's settings, and its connection to the log and to the file ring.

use crate::base::settings::settings;
use crate::component::{Context, Factory, Time};
use crate::node::{Assembly, Node, Part, PartId, Running};
use crate::protocol::overview::{Composition, Sources};
use crate::protocol::replicated_log::{self, Consistency, Query};
use crate::service::ring::member::Execute;
use crate::service::ring::name::FileName;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::{ErrorCode, RingReply};
use crate::service::sharing::directory::{
    CHANNEL, Config, CopyJob, CopyOperation, Directory, DirectoryCounts, DirectoryQuery, DirectoryState, Signal,
};
use crate::service::sharing::records::PIECE_BYTES;
use crate::service::sharing::secret::{Entropy, encode};
use bytes::Bytes;
use std::path::PathBuf;
use std::time::Duration;

settings! {
    /// Directory for picture sharing: counts the views of pictures that it cannot read. Peers use the node's port.
    Sharing = "sharing" {
        /// The node's directory. It also contains the replicated log.
        dir: PathBuf = "data".into(), from |dir: impl Into<PathBuf>| dir.into();
        /// Bytes of encrypted copies that one person may store in the file ring.
        space_per_person: u64 = 10 << 30;
        /// Maximum number of connections, 4 to 500. Members can use three quarters; the rest is for handshakes.
        max_connections: usize = 320;
    }
}

/// Converts a path into the default settings, with that path as `dir`.
impl<P: Into<PathBuf>> From<P> for Sharing {
    fn from(dir: P) -> Self {
        Sharing::default().dir(dir)
    }
}

pub(super) const PART: PartId = PartId::new(80, "sharing");

/// The sharing directory of a node.
pub(super) struct DirectoryPart {
    pub(super) settings: Sharing,
    /// The random number generator from which keys are made.
    pub(super) entropy: Entropy,
    /// The builder call that has added the directory.
    pub(super) call: String,
}

impl Part for DirectoryPart {
    fn serves_strangers(&self) -> bool {
        true
    }

    fn add_machines(&self, node: &Node, log: replicated_log::Config) -> replicated_log::Config {
        MachinePart.add_machines(node, log)
    }

    fn add_components(&self, node: &Node, assembly: &mut Assembly<'_>) {
        let DirectoryPart { settings, entropy, call } = self;
        let config = Config {
            entropy: entropy.clone(),
            clock: |date| date.0 / 1_000_000_000,
            copies: node.has_part(crate::service::ring::api::PART).then_some(copies_in_ring),
            copy_bytes_per_person: settings.space_per_person,
            channels_max: settings.max_connections,
        };
        assembly.add(Factory::new(move || Directory::new(config.clone())), call);
    }

    fn add_sources(&self, has: &mut Composition, _: &mut Sources) {
        has.shares = true;
    }

    fn sharing_counts(&self, node: &Running) -> Vec<(&'static str, u64)> {
        let query =
            Query { channel: CHANNEL, query: encode(&DirectoryQuery::Counts).into(), level: Consistency::Stale };
        let answer = node.call(query, Duration::from_millis(200));
        let counts = answer.ok().and_then(|answer| postcard::from_bytes::<DirectoryCounts>(&answer.reply).ok());
        // The page leaves out the section while nobody uses the directory.
        counts.filter(|counts| counts.people > 0).map_or_else(Vec::new, |counts| {
            vec![
                ("People", counts.people),
                ("Pictures", counts.pictures),
                ("Waiting requests", counts.waiting_requests),
                ("Open grants", counts.open_grants),
            ]
        })
    }
}

/// The directory's state machine, without the service.
struct MachinePart;

/// Lets the node's log apply the directory's entries, although the node serves no peers.
pub(crate) fn add_state_machine(node: &mut Node) {
    node.add_part(PartId::new(81, "sharing.machine"), MachinePart);
}

impl Part for MachinePart {
    fn add_machines(&self, _: &Node, log: replicated_log::Config) -> replicated_log::Config {
        log.machine(CHANNEL, || Box::new(DirectoryState::default()))
    }
}

/// Stores each piece of a picture as a file of the ring.
pub fn copies_in_ring(
    name: &str,
    operation: CopyOperation,
    deadline: Time,
    job: CopyJob,
    cx: &mut Context<'_, Directory>,
) {
    let name = FileName::from_bytes(name.as_bytes()).expect("the name consists of numbers");
    let may_be_missing = matches!(operation, CopyOperation::Delete);
    let (request, body) = match operation {
        CopyOperation::Read => (RingRequest::Get { offset: 0, length: PIECE_BYTES.into(), name }, Bytes::new()),
        CopyOperation::Write(bytes) => (RingRequest::Push { size: bytes.len() as u64, name }, bytes),
        CopyOperation::Delete => (RingRequest::Delete(name), Bytes::new()),
    };
    cx.call(Execute { request, body }, deadline, move |replies| {
        Signal::Copied(job, replies.ok().and_then(|replies| content(replies, may_be_missing)))
    });
}

fn content(replies: Vec<RingReply>, may_be_missing: bool) -> Option<Bytes> {
    let mut content = Vec::new();
    for reply in replies {
        match reply {
            RingReply::Bytes(bytes) => content.extend_from_slice(&bytes),
            RingReply::Error(error) if may_be_missing && error.code == Some(ErrorCode::NotFound) => {}
            RingReply::Error(error) => {
                log::info!(target: "nodewright::sharing", "the file ring refuses a piece of a picture: {error}");
                return None;
            }
            _ => {}
        }
    }
    Some(content.into())
}
