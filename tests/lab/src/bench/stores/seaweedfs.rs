//! A master and volume servers of SeaweedFS, and a client that stores two synced copies of each file.

use super::{Folder, Server, addresses, connect, once_up};
use crate::bench::ring_client::SMALL_BYTES;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

pub(super) const PROGRAM: &str = "weed";

/// A new master takes its first writes, and may then refuse all for 15 s.
const WARM_UP: Duration = Duration::from_secs(25);

pub(super) struct SeaweedFs {
    master: String,
    _servers: Vec<Server>,
    _folder: Folder,
}

impl SeaweedFs {
    pub(super) fn start(volumes: usize) -> io::Result<Self> {
        let (folder, all) = (Folder::new(PROGRAM)?, addresses(2 * (volumes + 1))?);
        let port = |at: usize| all[at].rsplit(':').next().unwrap_or_default();
        let start = |number: usize| {
            let (dir, mut command) = (folder.join(number.to_string()), Command::new(PROGRAM));
            std::fs::create_dir(&dir)?;
            match number {
                0 => command.args(["master", "-telemetry=false", "-peers=none", "-mdir"]),
                _ => command.args(["volume", "-max=20", "-master", &format!("{}.{}", all[0], port(1)), "-dir"]),
            };
            command.arg(dir).args(["-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
            Server::start(command.args(["-port", port(2 * number), "-port.grpc", port(2 * number + 1)]))
        };
        let servers = (0..=volumes).map(start).collect::<io::Result<_>>()?;
        let store = SeaweedFs { master: all[0].clone(), _servers: servers, _folder: folder };
        once_up(|| store.connect()?.store())?;
        std::thread::sleep(WARM_UP);
        once_up(|| store.connect()?.store()).map(|()| store)
    }

    pub(super) fn connect(&self) -> io::Result<Client> {
        Ok(Client { master: BufReader::new(connect(&self.master)?), volumes: BTreeMap::new() })
    }
}

/// Keeps one connection to each server.
pub(super) struct Client {
    master: BufReader<TcpStream>,
    volumes: BTreeMap<String, BufReader<TcpStream>>,
}

impl Client {
    /// Stores a small file under an id from the master. Names would need a further server, the filer.
    pub(super) fn store(&mut self) -> io::Result<()> {
        let assigned = exchange(&mut self.master, "GET /dir/assign?replication=001", &[])?;
        let text = |key: &str| assigned[key].as_str().ok_or_else(|| io::Error::other(assigned.to_string()));
        let volume = match self.volumes.entry(text("url")?.into()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(BufReader::new(connect(text("url")?)?)),
        };
        exchange(volume, &format!("PUT /{}?fsync=true", text("fid")?), &[0x5a; SMALL_BYTES]).map(drop)
    }
}

/// Sends an HTTP request, and returns the JSON of a successful answer.
fn exchange(stream: &mut BufReader<TcpStream>, request: &str, body: &[u8]) -> io::Result<serde_json::Value> {
    let headers =
        format!("Host: localhost\r\nContent-Type: application/octet-stream\r\nContent-Length: {}", body.len());
    stream.get_mut().write_all(&[format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes(), body].concat())?;
    let head =
        stream.lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty)).collect::<io::Result<Vec<_>>>()?;
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    match length.filter(|_| head[0].starts_with("HTTP/1.1 2")) {
        Some(length) => Ok(serde_json::from_reader(stream.take(length))?),
        None => Err(io::Error::other(format!("SeaweedFS answers {head:?}"))),
    }
}
