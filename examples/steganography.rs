//! A service that hides text in pictures: three servers, a client that finds the leader by itself.
//!
//! `cargo run --example steganography`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::stego::{Cover, ExtractOptions, Format, Output, StegoClient, TaskInput, extract};
use nodewright::{LeaderElection, Node, RankBy};
use std::error::Error;
use std::net::TcpListener;
use std::time::{Duration, Instant};

/// Addresses that are free now. Servers have fixed addresses, because they send them to clients.
fn free_addresses() -> std::io::Result<Vec<String>> {
    let listeners = (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-stego-{}", std::process::id()));
    let addresses = free_addresses()?;
    let mut servers = Vec::new();
    for (name, address) in ["alpha", "beta", "gamma"].iter().zip(&addresses) {
        let mut server = Node::new(*name, 0, 2);
        server
            .listen(address)
            .has_peers(&addresses)
            .has_failure_detector(Duration::from_millis(1000), Duration::from_millis(100))
            .has_election(LeaderElection::from(RankBy::Load).timeout(Duration::from_millis(400)))
            .has_steganography(dir.join(name));
        servers.push(server.start()?);
    }

    let pixels = (0..64 * 64 * 3).map(|n| (n * n / 7) as u8).collect();
    let cover = Cover::rgb8(64, 64, pixels).write(Output::Fast)?;
    let work =
        TaskInput { cover: Some(cover.into()), payload: "meet at dawn".into(), is_text: true, format: Format::Boxed };
    let mut client = StegoClient::new("client", &addresses);
    let done = client.embed(1, work, Some(Instant::now() + Duration::from_secs(60)))?;
    println!("{} has hidden the text in a picture of {} bytes", done.server, done.image.len());

    let found = extract(&done.image, &ExtractOptions::default(), None)?;
    println!("the picture says: {}", String::from_utf8_lossy(found.payload.bytes()));

    servers.iter().for_each(|server| server.stop());
    std::fs::remove_dir_all(dir)?;
    Ok(())
}
