//! The directory's settings, and its connection to the log and to the file ring.

use crate::base::settings::settings;
use crate::component::{Context, Factory, Time};
use crate::node::builder::Node;
use crate::node::part::{Assembly, Driver, Part, Tables};
use crate::protocol::overview::Composition;
use crate::protocol::replicated_log;
use crate::service::ring::member::Execute;
use crate::service::ring::name::FileName;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::{ErrorCode, RingReply};
use crate::service::sharing::directory::{CHANNEL, Config, CopyJob, CopyOperation, Directory, DirectoryState, Signal};
use crate::service::sharing::records::PIECE_BYTES;
use crate::service::sharing::secret::Entropy;
use bytes::Bytes;
use std::path::PathBuf;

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

/// The sharing directory in this directory, with the default settings.
impl<P: Into<PathBuf>> From<P> for Sharing {
    fn from(dir: P) -> Self {
        Sharing::default().dir(dir)
    }
}

/// The directory in a node under construction.
#[derive(Default)]
pub(crate) struct DirectoryPart {
    /// The settings, the source of keys, and the call that added the directory.
    added: Option<(Sharing, Entropy, String)>,
}

impl DirectoryPart {
    pub(crate) fn new(settings: Sharing, entropy: Entropy, call: String) -> Self {
        DirectoryPart { added: Some((settings, entropy, call)) }
    }

    pub(crate) fn is_added(&self) -> bool {
        self.added.is_some()
    }
}

impl Part for DirectoryPart {
    fn tables(tables: &mut impl Tables) {
        tables.table::<Sharing>(Node::has_sharing_directory);
    }

    fn add_machines(&self, node: &Node, _: Driver, log: replicated_log::Config) -> replicated_log::Config {
        if self.added.is_none() && !node.parts.log.has_every_machine() {
            return log;
        }
        log.machine(CHANNEL, || Box::new(DirectoryState::default()))
    }

    fn add_components(&self, node: &Node, assembly: &mut Assembly<'_>) {
        let Some((settings, entropy, call)) = &self.added else { return };
        let config = Config {
            entropy: entropy.clone(),
            clock: |date| date.0 / 1_000_000_000,
            copies: node.parts.ring.is_added().then_some(copies_in_ring),
            copy_bytes_per_person: settings.space_per_person,
            channels_max: settings.max_connections,
        };
        assembly.add(Factory::new(move || Directory::new(config.clone())), call);
    }

    fn add_sources(&self, overview: &mut Composition) {
        overview.shares = self.added.is_some();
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
