//! Nodes of `nodewright docs serve`, and their HTTP client.

use super::{Folder, PATIENCE, Server, Store, StoreClient, addresses, once_up};
use nodewright::runtime::transport::keys::ClusterSecret;
use nodewright::service::documents::http::HttpClient;
use nodewright::service::documents::http::client::HttpClientRequest;
use nodewright::web::BearerToken;
use serde_json::{Value, json};
use std::io::{self, Error};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(super) const COLLECTION: &str = "bench";
const TOKEN: &str = "the-token-of-the-benchmark";

pub(super) struct Nodewright {
    /// The running nodes. They stop before their folder is removed.
    pub(super) servers: Vec<Server>,
    program: PathBuf,
    voters: usize,
    /// For the voters and for one further node.
    links: Vec<String>,
    fronts: Vec<String>,
    token: BearerToken,
    folder: Folder,
}

impl Nodewright {
    /// Starts the voters of a new store, with `program` or else with this one.
    pub(super) fn start(name: &str, voters: usize, program: Option<&Path>) -> io::Result<Self> {
        let (folder, mut links) = (Folder::new(name)?, addresses(2 * voters + 2)?);
        ClusterSecret::generate().and_then(|made| made.create(&folder.join("secret"))).map_err(Error::other)?;
        std::fs::write(folder.join("token"), TOKEN)?;
        let token = BearerToken::new(TOKEN).map_err(Error::other)?;
        let program = program.map_or_else(std::env::current_exe, |path| Ok(path.into()))?;
        let fronts = links.split_off(voters + 1);
        let mut store = Nodewright { servers: Vec::new(), program, voters, links, fronts, token, folder };
        store.restart()?;
        once_up(|| store.client(0).create_collection(COLLECTION).map_err(Error::other))?;
        Ok(store)
    }

    /// Kills all nodes, and starts the voters.
    pub(super) fn restart(&mut self) -> io::Result<()> {
        self.servers.clear();
        (0..self.voters).try_for_each(|_| self.add_node())
    }

    /// Starts the next voter, or else a node that joins.
    pub(super) fn add_node(&mut self) -> io::Result<()> {
        let (at, mut command) = (self.servers.len(), Command::new(&self.program));
        command.args([
            "docs",
            "serve",
            "--name",
            &format!("n{at}"),
            "--listen",
            &self.links[at],
            "--http",
            &self.fronts[at],
        ]);
        command
            .arg("--dir")
            .arg(self.folder.join(format!("n{at}")))
            .arg("--secret-file")
            .arg(self.folder.join("secret"))
            .arg("--token-file")
            .arg(self.folder.join("token"));
        if at >= self.voters || self.voters > 1 {
            command.args([if at < self.voters { "--peers" } else { "--join" }, &self.links[..self.voters].join(",")]);
        }
        Server::start(&mut command).map(|server| self.servers.push(server))
    }

    pub(super) fn client(&self, node: usize) -> HttpClient {
        HttpClient::new([&self.fronts[node]]).token(self.token.clone()).timeout(PATIENCE)
    }

    pub(super) fn leader(&self) -> io::Result<usize> {
        once_up(|| {
            let status = self.client(0).status().map_err(Error::other)?;
            let leader = status["log"]["leader"].as_str().and_then(|name| name.strip_prefix('n')?.parse().ok());
            leader.ok_or_else(|| Error::other("there is no leader"))
        })
    }

    /// Waits until a node serves all documents, and returns their size as the budget counts it.
    pub(super) fn bytes(&self, node: usize) -> io::Result<u64> {
        let listed = once_up(|| self.client(node).timeout(Duration::from_secs(5)).collections().map_err(Error::other))?;
        listed["collections"][0]["bytes"].as_u64().ok_or_else(|| Error::other(format!("no collection in {listed}")))
    }

    /// Returns the name of the first node's newest snapshot.
    pub(super) fn newest_snapshot(&self) -> io::Result<Option<String>> {
        let files = std::fs::read_dir(self.folder.join("n0/replicated_log/snapshot"))?.flatten();
        Ok(files.filter_map(|file| file.file_name().into_string().ok()).filter(|name| name.len() == 16).max())
    }
}

/// Inserts or replaces documents with one request.
pub(super) fn put_all(client: &mut HttpClient, documents: Vec<Value>) -> io::Result<()> {
    let write = |document| json!({ "op": "upsert", "collection": COLLECTION, "document": document });
    let body = json!({ "writes": Vec::from_iter(documents.into_iter().map(write)) });
    client.call(HttpClientRequest::new("POST", "/v1/batch").json(&body)).map(drop).map_err(Error::other)
}

impl Store for Nodewright {
    fn connect(&self) -> io::Result<Box<dyn StoreClient>> {
        Ok(Box::new(self.client(self.leader()?)))
    }
}

impl StoreClient for HttpClient {
    fn write(&mut self, id: &str, text: &str) -> io::Result<()> {
        self.insert(COLLECTION, &json!({ "_id": id, "text": text })).map(drop).map_err(Error::other)
    }

    fn write_all(&mut self, ids: &[String], text: &str) -> io::Result<()> {
        put_all(self, ids.iter().map(|id| json!({ "_id": id, "text": text })).collect())
    }

    fn read(&mut self, id: &str) -> io::Result<()> {
        self.get(COLLECTION, id)
            .map_err(Error::other)?
            .map(drop)
            .ok_or_else(|| Error::other(format!("{id} is missing")))
    }
}
