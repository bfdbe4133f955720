//! Handshakes of distant nodes, while strangers open connections and send nothing.

use super::*;
use crate::proxy::{Faults, Proxy, Way};
use crate::wait;
use nodewright::runtime::transport::client::ClientLink;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Connections that the flood keeps open at most: more than a node has room for.
const KEPT: usize = 400;

/// Opens about a thousand connections a second, until `done` or for a few minutes.
fn flood(to: SocketAddr, opened: &AtomicU64, done: &AtomicBool) {
    let (mut kept, begun) = (VecDeque::new(), Instant::now());
    while !done.load(Ordering::Relaxed) && begun.elapsed() < PATIENCE * 9 {
        if let Ok(silent) = TcpStream::connect(to) {
            opened.fetch_add(1, Ordering::Relaxed);
            kept.push_back(silent);
        }
        if kept.len() > KEPT {
            kept.pop_front();
        }
        std::thread::sleep(Duration::from_millis(1)); // the rate of the flood
    }
}

#[test]
fn distant_nodes_connect_while_silent_connections_flood_the_port() {
    let secret = secret();
    let (node, incarnation) = bind(config("alpha", &secured(&secret)));
    let node = start(node, incarnation);
    let security = ClientLink::credentials(secret).expect("random");
    let far = Proxy::to(node.links.local_addr(), 1);
    for way in [Way::Up, Way::Down] {
        far.set(way, Faults { latency: Duration::from_millis(25), ..Faults::default() });
    }
    let (opened, done) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| flood(node.links.local_addr(), &opened, &done));
        wait_refused(&node, "pushed out half-open"); // the flood has taken all places
        let handshakes: Vec<_> = (0..8).map(|_| ClientLink::connect(far.address, &security, PATIENCE)).collect();
        wait::state("the flood has its full size", || opened.load(Ordering::Relaxed), |opened| *opened > KEPT as u64);
        done.store(true, Ordering::Relaxed);
        for handshake in handshakes {
            handshake.expect("let in at the first attempt");
        }
    });
}
