//! The steganography service on real sockets, disks and processes.

mod bad_input;
mod commands;
mod failures;
mod json;
mod slow_clients;

use crate::process::Port;
use nodewright::id::NodeId;
use nodewright::node::{LeaderElection, Node, Running};
use nodewright::protocol::election::RankBy;
use nodewright::service::stego::api::StegoClient;
use nodewright::service::stego::service::{StegoStats, TaskInput, TaskReply, TaskRequest};
use nodewright::service::stego::{Cover, Format, Output};
use nodewright::stego::Steganography;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long anything may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A folder of its own, removed at the end.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("nodewright-stego-service-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path); // leftovers of an earlier run
        std::fs::create_dir_all(&path).expect("is made");
        Folder(path)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A server in this process, a group of one.
struct Server {
    address: String,
    running: Running,
    _port: Port,
    folder: Folder,
}

impl Server {
    /// Starts a server with a cover image of its own.
    fn with_cover(name: &str, cover: &[u8]) -> Self {
        let folder = Folder::new(&format!("{name}-cover"));
        std::fs::write(folder.path("cover.png"), cover).expect("written");
        Server::start(name, Steganography::default().cover_file(folder.path("cover.png")))
    }

    fn start(name: &str, settings: Steganography) -> Self {
        let (folder, port) = (Folder::new(name), Port::keep());
        let address = port.address.to_string();
        let mut node = Node::new(name, 0, 1);
        node.id(NodeId(1))
            .listen(&address)
            .has_failure_detector(Duration::from_millis(1000), Duration::from_millis(100))
            .has_election(LeaderElection::from(RankBy::Load).timeout(Duration::from_millis(400)))
            .has_steganography(settings.dir(folder.path("data")));
        let running = node.start().expect("starts");
        let server = Server { address, running, _port: port, folder };
        let until = Instant::now() + PATIENCE;
        while !matches!(server.client().ask(&server.address, &TaskRequest::Leader), Ok(TaskReply::Leader(..))) {
            assert!(Instant::now() < until, "no leader: {:?}", server.running.inspect());
            std::thread::sleep(Duration::from_millis(10)); // polling interval
        }
        server
    }

    fn client(&self) -> StegoClient {
        StegoClient::new("client", [&self.address])
    }

    fn stats(&self) -> StegoStats {
        match self.client().ask(&self.address, &TaskRequest::Stats) {
            Ok(TaskReply::Stats(stats)) => *stats,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a request on a new connection.
    fn ask(&self, request: &TaskRequest) -> TaskReply {
        self.client().ask(&self.address, request).expect("is answered")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.running.stop();
        let _ = self.running.join();
    }
}

/// A cover of noise.
fn cover(seed: u64, width: u32, height: u32) -> Vec<u8> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let pixels = (0..width * height * 3).map(|_| rng.u8(..)).collect();
    Cover::rgb8(width, height, pixels).write(Output::Fast).expect("is written")
}

fn work(seed: u64, text: &str) -> TaskInput {
    let cover = Some(cover(seed, 48, 48).into());
    TaskInput { cover, payload: text.to_string().into(), is_text: true, format: Format::Boxed }
}
