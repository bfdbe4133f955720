//! The ring and picture sharing on thin links.

use super::meter::{Meter, draw_rate, progress};
use crate::scenario::changes::Changes;
use crate::scenario::sharing::stacks::{add_peer_with_pieces, entropy, publication, start_cluster};
use crate::scenario::stacks::{NAMES, millis};
use nodewright::ring::Ring;
use nodewright::service::ring::chunk_store::Inventory;
use nodewright::service::ring::member::Talk;
use nodewright::service::sharing::peer::{AwaitTransfer, Look, LookMode, PeerOperation, Profile, Publish};
use nodewright::service::sharing::records::PIECE_BYTES;
use nodewright::sim::check::Violation;
use nodewright::sim::{NodeIndex, World};
use nodewright::{Bytes, Node};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const FIRST: NodeIndex = NodeIndex(0);

fn talk(world: &mut World, request: impl Into<Bytes>) -> Result<String, Violation> {
    let answer = world.call(FIRST, Talk(request.into()), TIMEOUT).map_err(progress)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

fn parts(world: &mut World, node: NodeIndex) -> usize {
    world.call(node, Inventory { after: None, limit: usize::MAX }, TIMEOUT).map_or(0, |parts| parts.len())
}

/// One of three nodes has lost its disk. It fetches all its chunks at once, which takes longer than one block may.
pub(super) fn ring(world: &mut World, _: usize) -> Result<(), Violation> {
    const FILE_BYTES: usize = 1_000_000;
    for name in &NAMES[..3] {
        let stack = Node::new(*name, 0, 8).has_ring(Ring::default().copies(3)).stack();
        world.add_node(name, stack.map_err(progress)?);
    }
    world.run_for(millis(6000));
    let files = world.rng().usize(4..=12);
    for number in 0..files {
        let mut request = format!("FILE PUSH {FILE_BYTES} {number}\n").into_bytes();
        request.resize(request.len() + FILE_BYTES, number as u8);
        let receipt = talk(world, request)?;
        if !receipt.contains("copies=3") {
            return Err(progress(receipt));
        }
    }
    world.run_for(millis(1000));
    let node = NodeIndex(world.rng().usize(1..3));
    let before = parts(world, node);
    world.crash(node);
    world.restart(node, false);
    let (meter, began) = (Meter::start(world, &[node], 1_000_000), world.now());
    while parts(world, node) < before {
        if world.now().since(began) > TIMEOUT {
            return Err(progress(format!("{} of {before} chunks are repaired", parts(world, node))));
        }
        world.run_for(millis(1000));
    }
    world.run_for(millis(2000));
    meter.judge(world, Some(node), files * FILE_BYTES)
}

/// A viewer downloads a picture from its owner.
pub(super) fn sharing(world: &mut World, _: usize) -> Result<(), Violation> {
    let invitation = start_cluster(world, &Changes::new(0), 1, |time| time.0 / 1_000_000, None).map_err(progress)?;
    let [(owner, _), (viewer, person)] = ["owner", "viewer"].map(|name| {
        let profile = Profile::new(name, invitation.clone(), &mut entropy(world));
        (add_peer_with_pieces(world, name, &profile, None, PIECE_BYTES), profile.identity().id())
    });
    world.run_for(millis(3000));
    let (rate, bytes) = (draw_rate(world), world.rng().usize(500_000..2_500_000));
    let meter = Meter::start(world, &[viewer], rate);
    let publish = Publish { picture: vec![7; bytes].into(), ..publication("harbour", false) };
    let picture = world.call(owner, publish, TIMEOUT).map_err(progress)?;
    world.call(owner, AwaitTransfer(picture), TIMEOUT).map_err(progress)?;
    world.call(owner, PeerOperation::Grant(picture, person, 1.into()), TIMEOUT).map_err(progress)?;
    world.call(viewer, PeerOperation::Refresh, TIMEOUT).map_err(progress)?;
    match world.call(viewer, Look(picture, LookMode::Display), TIMEOUT).map_err(progress)?.bytes.len() {
        seen if seen == bytes => meter.judge(world, Some(viewer), bytes),
        seen => Err(progress(format!("{seen} of {bytes} bytes have arrived"))),
    }
}
