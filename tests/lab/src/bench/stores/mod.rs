//! Stores as users run them: server processes on loopback, and clients in this process.
//!
//! | file | content |
//! |---|---|
//! | `ours` `etcd` `mongodb` | the servers, each with the smallest client that speaks its native protocol |
//! | `peers` | the same work for all three |
//! | `growth` | a store at its full size |
//! | `ring` `seaweedfs` `files` | the same for small files: the servers, and the work |

mod etcd;
mod files;
mod growth;
mod mongodb;
mod ours;
mod peers;
mod ring;
mod seaweedfs;

use super::process_use::ProcessUse;
use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Time limit for a start, and for one request.
const PATIENCE: Duration = Duration::from_secs(280);

/// One connection, with one request at a time.
trait StoreClient: Send {
    /// Stores a text under an id. Returns when a majority has synced it.
    fn write(&mut self, id: &str, text: &str) -> io::Result<()>;
    /// Stores the same text under several ids, which together with it have less than 16 KiB.
    fn write_all(&mut self, ids: &[String], text: &str) -> io::Result<()> {
        ids.iter().try_for_each(|id| self.write(id, text))
    }
    /// Reads an id that exists, linearizably.
    fn read(&mut self, id: &str) -> io::Result<()>;
}

/// Running servers.
trait Store {
    /// Connects to the leader.
    fn connect(&self) -> io::Result<Box<dyn StoreClient>>;
}

/// A server process, which is killed on drop.
struct Server(Child);

impl Server {
    fn start(command: &mut Command) -> io::Result<Self> {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(Server)
    }

    fn used(&self) -> ProcessUse {
        ProcessUse(self.0.id())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait()); // it may have ended already
    }
}

/// A temporary folder, which is removed on drop.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> io::Result<Self> {
        let path = std::env::temp_dir().join(format!("nodewright-bench-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).map(|()| Folder(path))
    }

    fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok_and(|output| output.status.success())
}

/// Returns `count` free addresses on loopback.
fn addresses(count: usize) -> io::Result<Vec<String>> {
    let listeners = (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<io::Result<Vec<_>>>()?;
    listeners.iter().map(|it| Ok(it.local_addr()?.to_string())).collect()
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true).and_then(|()| stream.set_read_timeout(Some(PATIENCE))).map(|()| stream)
}

/// Repeats `attempt` until it succeeds, as long as a server may take to start.
fn once_up<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let until = Instant::now() + PATIENCE;
    loop {
        match attempt() {
            Err(_) if Instant::now() < until => std::thread::sleep(Duration::from_millis(50)),
            outcome => return outcome,
        }
    }
}
