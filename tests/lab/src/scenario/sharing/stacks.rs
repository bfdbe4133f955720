//! The components of simulated cluster nodes and peers. Channels, signatures and encryption are real.

use crate::scenario::changes::Changes;
use crate::scenario::stacks::{NAMES, millis};
use nodewright::component::{ComponentStack, Factory, Time};
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::protocol::replicated_log::{self as log};
use nodewright::protocol::replicated_map::{self as map, MapState, ReplicatedMap};
use nodewright::service::ring::catalog::{self, Catalog};
use nodewright::service::ring::chunk_store::ChunkStore;
use nodewright::service::ring::member::{self, RingMember};
use nodewright::service::sharing::api::copies_in_ring;
use nodewright::service::sharing::directory::{self, CreateCircle, Directory, DirectoryState};
use nodewright::service::sharing::invitation::InvitationDraft;
use nodewright::service::sharing::peer::{self, PictureCodec, Profile, Publish, SharingPeer};
use nodewright::service::sharing::records::Label;
use nodewright::service::sharing::secret::Entropy;
use nodewright::sharing::{Invitation, SharingError};
use nodewright::sim::{NodeIndex, World};
use std::sync::Arc;
use std::time::Duration;

/// Small pieces, so that a small picture needs several pieces.
pub const PIECE_BYTES: u32 = 200;

/// Accepts any bytes as a picture, except for bytes that begin with `bomb`. Only the viewer notices a bomb.
struct AnyBytes;

impl PictureCodec for AnyBytes {
    fn check_header(&self, picture: &[u8]) -> Result<(), String> {
        if picture.starts_with(b"bomb") { Err("too many pixels".into()) } else { Ok(()) }
    }

    fn check_pixels(&self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn hide(&self, _: &[u8], _: Vec<u8>) -> Result<Vec<u8>, String> {
        Err("covers are not simulated".into())
    }

    fn reveal(&self, _: &[u8]) -> Result<Vec<u8>, String> {
        Err("covers are not simulated".into())
    }
}

pub fn entropy(world: &mut World) -> Entropy {
    Entropy::new(std::array::from_fn(|_| world.rng().u8(..)))
}

/// Starts a cluster in an empty world, and creates a circle. `clock` can make days pass in virtual seconds.
pub fn start_cluster(
    world: &mut World,
    changes: &Changes,
    nodes: usize,
    clock: fn(Time) -> u64,
    mutant: Option<directory::Mutant>,
) -> Result<Invitation, SharingError> {
    let state = move || {
        let mut state = DirectoryState::default();
        state.mutant = mutant;
        state
    };
    let log = log::Config { segment_bytes: 16384, snapshot_bytes: 12_000, ..log::Config::default() }
        .machine(map::CHANNEL, || Box::new(MapState::default()))
        .machine(catalog::CHANNEL, || Box::new(Catalog::default()))
        .machine(directory::CHANNEL, move || Box::new(state()));
    for name in &NAMES[..nodes] {
        let (log, entropy) = (log.clone(), entropy(world));
        let config = directory::Config {
            entropy,
            clock,
            copies: Some(copies_in_ring),
            copy_bytes_per_person: 1 << 20,
            channels_max: 320,
        };
        let factories = vec![
            Factory::new(|| Detector::new(detector::Config::phi(8.0, millis(200)))),
            changes.log(log),
            Factory::new(ReplicatedMap::default),
            Factory::new(ChunkStore::default),
            Factory::new(|| RingMember::new(member::Config { min_part: PIECE_BYTES.into(), ..Default::default() })),
            Factory::new(move || Directory::new(config.clone())),
        ];
        world.add_node(name, ComponentStack { factories });
    }
    let draft = InvitationDraft::for_new_circle(1000, Duration::MAX, &mut entropy(world));
    let (cluster, circle) = world.call(NodeIndex(0), CreateCircle(draft.terms), millis(30_000))?;
    world.run_for(millis(4000));
    Ok(draft.finish(NAMES[..nodes].iter().map(ToString::to_string).collect(), cluster, circle))
}

/// Adds a machine with a peer. The profile survives the loss of the machine's disk, as if it came from a backup.
pub fn add_peer(world: &mut World, machine: &str, profile: &Profile, mutant: Option<peer::Mutant>) -> NodeIndex {
    add_peer_with_pieces(world, machine, profile, mutant, PIECE_BYTES)
}

/// Like [`add_peer`], with pieces of this size.
pub fn add_peer_with_pieces(
    world: &mut World,
    machine: &str,
    profile: &Profile,
    mutant: Option<peer::Mutant>,
    piece_bytes: u32,
) -> NodeIndex {
    let config = peer::Config {
        profile: profile.clone(),
        entropy: entropy(world),
        codec: &AnyBytes,
        address: Arc::new(machine.to_string().into()),
        runs_node: false,
        own_server: None,
        piece_bytes,
        prefetch_bytes_max: 1 << 20,
        mutant,
    };
    world.add_client(machine, ComponentStack::new(move || SharingPeer::new(config.clone())))
}

/// Returns a publication whose content follows from its title.
pub fn publication(title: &str, copy: bool) -> Publish {
    Publish { label: Label { title: title.into(), source: None }, picture: title.repeat(60).into(), cover: None, copy }
}
