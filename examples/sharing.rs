//! Two people share a picture. The owner allows two views, and the cluster counts them.
//!
//! `cargo run --example sharing`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::sharing::{Peer, PeerOptions};
use nodewright::stego::{Cover, Output};
use nodewright::{Node, Running, start_together};
use std::time::Duration;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-sharing-{}", std::process::id()));
    let node = |name| Node::new(name, 0, 2).has_sharing_directory(dir.join(name)).has_ring(dir.join(name)).take();
    let cluster = start_together(["alpha", "beta", "gamma"].map(node))?;
    let addresses = cluster.iter().filter_map(Running::local_addr);
    let invitation = cluster[0].create_circle(addresses, 2, Duration::from_secs(3600))?;

    let owner = Peer::start(PeerOptions::from(dir.join("owner")).invitation(invitation.clone()))?;
    let viewer = Peer::start(PeerOptions::from(dir.join("viewer")).invitation(invitation))?;

    let png = Cover::rgb8(64, 64, [30, 90, 160].repeat(64 * 64)).write(Output::Fast)?;
    let picture = owner.publish(png, "The sea")?;
    viewer.request(picture, 3)?;
    owner.grant(picture, viewer.id(), 2)?;

    // When the cluster has its encrypted copy, the owner is no longer needed.
    owner.wait_for_transfer(picture)?;
    owner.stop();
    for look in 1..=3 {
        match viewer.look(picture) {
            Ok(open) => println!("look {look}: a picture of {} bytes", open.bytes.len()),
            Err(error) => println!("look {look}: {error}"),
        }
    }

    viewer.stop();
    cluster.iter().for_each(Running::stop);
    Ok(std::fs::remove_dir_all(dir)?)
}
