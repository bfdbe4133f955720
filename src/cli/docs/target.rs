//! Finds the store that a command uses, or opens it in this process, and sends the requests that several commands
//! share.

use super::failed;
use crate::base::error::Effect;
use crate::cli::CliError;
use crate::cli::new_group::new_group;
use crate::cli::serving::folder_access::{ServerAccess, WebAccess, token_in};
use crate::cli::serving::no_documents;
use crate::cli::store_folder::{FolderClaim, Layout, await_cluster, check_addresses};
use crate::cli::terminal::{Terminal, styled_bar};
use crate::cli::tls::ClientTlsArgs;
use crate::cli::values::duration;
use crate::node::{Node, Running};
use crate::protocol::replicated_log::{GroupFounded, GroupSource, LogLeader, LogLoading, NewGroup, ReplicaStatus};
use crate::runtime::transport::{PeerAddr, private};
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{self, HttpClient, HttpClientRequest, segment};
use crate::web::BearerToken;
use crate::web::tls::Endpoint;
use indicatif::{ProgressBar, ProgressFinish};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// File in a cluster directory that lists the nodes.
const CLUSTER_FILE: &str = "cluster.json";
/// Name of the node that opens a store in this process.
const EMBEDDED: &str = "embedded";
/// Interval between checks whether opening the store has failed.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Location of the store, and request options
#[derive(clap::Args, Clone, Debug)]
pub(super) struct StoreArgs {
    /// HTTP addresses of nodes, tried in turn; write https://HOST:PORT for TLS [env: NODEWRIGHT_AT, unless --dir is given]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = address)]
    at: Vec<String>,
    /// Directory of a cluster started by `docs up`, of a running server, or of a store to open in this process
    #[arg(long, value_name = "DIR", conflicts_with = "at")]
    dir: Option<PathBuf>,
    /// File with the HTTP token that the nodes require; default: that of the store in --dir
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    tls: ClientTlsArgs,
    /// Time limit for a request, including retries
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    pub(super) timeout: Duration,
    /// Print one JSON object per line
    #[arg(long)]
    pub(super) json: bool,
}

/// Reads the address of a node's HTTP server: `HOST:PORT`, or the URL that `docs up` and `docs serve` print.
fn address(text: &str) -> Result<String, String> {
    let endpoint = Endpoint::new(text, None);
    match endpoint.address().parse() {
        Ok(PeerAddr { name: None, .. }) => Ok(text.into()),
        _ => Err("write HOST:PORT or http://HOST:PORT, or https://HOST:PORT for TLS".into()),
    }
}

/// Content of `cluster.json`.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ClusterFile {
    /// The nodes, in order.
    pub(super) nodes: Vec<ClusterNode>,
}

/// A node of a cluster.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct ClusterNode {
    /// Name of the node.
    pub(super) name: String,
    /// Address of the HTTP server.
    pub(super) http: String,
    /// Address for connections from other nodes.
    pub(super) listen: String,
}

impl ClusterFile {
    pub(super) fn load(dir: &Path) -> Result<Option<Self>, CliError> {
        let path = dir.join(CLUSTER_FILE);
        match std::fs::read(&path) {
            Ok(text) => match serde_json::from_slice(&text) {
                Ok(file) => Ok(Some(file)),
                Err(error) => Err(CliError::usage(format!("{} is not a valid cluster file: {error}", path.display()))),
            },
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(CliError::usage(format!("{}: {error}", path.display()))),
        }
    }

    pub(super) fn save(&self, dir: &Path) -> std::io::Result<()> {
        private::replace(&dir.join(CLUSTER_FILE), &serde_json::to_vec_pretty(self)?)
    }
}

/// A client for a store. A store that was opened in this process is closed on drop.
pub(super) struct StoreTarget<'t> {
    pub(super) client: HttpClient,
    pub(super) timeout: Duration,
    embedded: Option<Running>,
    pub(super) json: bool,
    pub(super) terminal: &'t Terminal,
}

impl StoreArgs {
    /// The nodes that `--at` or the environment names. Clap does not read the variable, because it would refuse `--dir`
    /// wherever the variable is set.
    fn addresses(&self) -> Result<Vec<String>, CliError> {
        if !self.at.is_empty() {
            return Ok(self.at.clone());
        }
        let text = std::env::var("NODEWRIGHT_AT").unwrap_or_default();
        let addresses = text.split(',').filter(|address| !address.is_empty()).map(address).collect::<Result<_, _>>();
        addresses.map_err(|why| CliError::usage(format!("NODEWRIGHT_AT={text}: {why}")))
    }

    /// Finds the nodes, or opens the store, which must exist.
    pub(super) fn open<'t>(&self, terminal: &'t Terminal) -> Result<StoreTarget<'t>, CliError> {
        self.await_cluster();
        self.check_exists().and_then(|()| self.find(terminal, false))
    }

    /// Like [`StoreArgs::open`], but a new directory gets an empty store.
    pub(super) fn open_or_create<'t>(&self, terminal: &'t Terminal) -> Result<StoreTarget<'t>, CliError> {
        self.await_cluster();
        self.find(terminal, false)
    }

    /// Like [`StoreArgs::open_or_create`], but a new store begins its log above that of any earlier store, of which `last`
    /// is the highest known index.
    pub(super) fn open_or_create_above<'t>(
        &self,
        last: u64,
        terminal: &'t Terminal,
    ) -> Result<StoreTarget<'t>, CliError> {
        let is_new = !self.has_store();
        let mut target = self.find(terminal, false)?;
        let Some(dir) = self.dir.as_ref().filter(|_| is_new && target.is_embedded()) else { return Ok(target) };
        // The log keeps the state of a service only after its first command, so send one without an effect. Otherwise,
        // the store would forget where its history begins, and a watch with an old token would not start anew.
        let used = target.client.drop_collection("restore");
        target.or_fail(used)?;
        // Only an existing log can be continued at another index, so the empty store is opened a second time.
        drop(target);
        self.open_here(dir, false, Some(new_group(GroupSource::Log, last, None)), terminal)
    }

    fn await_cluster(&self) {
        if let Some(dir) = &self.dir {
            await_cluster(dir, self.timeout);
        }
    }

    /// Returns false only if `--dir` names a folder without a store or a cluster.
    pub(super) fn has_store(&self) -> bool {
        self.await_cluster();
        self.check_exists().is_ok() || self.dir.as_ref().is_some_and(|dir| Layout::Node.other_in(dir).is_some())
    }

    /// Fails if `--dir` holds neither a store nor a cluster of `docs up`, so that a mistyped directory is not taken for
    /// an empty store.
    fn check_exists(&self) -> Result<(), CliError> {
        let is_missing = |dir: &&PathBuf| {
            [CLUSTER_FILE, crate::protocol::replicated_log::NAME]
                .iter()
                .all(|name| matches!(dir.join(name).try_exists(), Ok(false)))
        };
        self.dir.as_ref().filter(is_missing).map_or(Ok(()), |dir| {
            if let Some(other) = Layout::Node.other_in(dir) {
                let why = format!("{} holds {other} (nothing was done)", dir.display());
                return Err(CliError::failed(format!("{why}: if its nodes serve documents, name them with --at")));
            }
            let why = format!("there is no store in {} (nothing was done)", dir.display());
            Err(CliError::failed(format!("{why}: check the path; `docs create`, or --create, makes a new store")))
        })
    }

    /// Finds the nodes, or opens the store for a command that only reads: no file of the
    /// store is changed.
    pub(super) fn open_to_read<'t>(&self, terminal: &'t Terminal) -> Result<StoreTarget<'t>, CliError> {
        self.await_cluster();
        self.check_exists().and_then(|()| self.find(terminal, true))
    }

    fn find<'t>(&self, terminal: &'t Terminal, only_reads: bool) -> Result<StoreTarget<'t>, CliError> {
        let (nodes, token_file) = match &self.dir {
            None => (self.addresses()?, None),
            Some(dir) => match ClusterFile::load(dir)? {
                Some(cluster) => {
                    Layout::Docs.check(dir)?;
                    let addresses = Vec::from_iter(cluster.nodes.into_iter().map(|node| node.http));
                    check_addresses(dir, &addresses)?;
                    (addresses, token_in(dir))
                }
                None => match ServerAccess::in_folder(dir).map(|server| server.documents) {
                    Some(Some(WebAccess { url, token_file })) => (vec![url], token_file),
                    Some(None) => {
                        return Err(CliError::failed(format!(
                            "the server in {} serves no documents over HTTP (nothing was done): if it has documents, \
                             restart it with --http, or name another node with --at",
                            dir.display()
                        )));
                    }
                    None => return self.open_here(dir, only_reads, None, terminal),
                },
            },
        };
        if nodes.is_empty() {
            let why = "no store given: use --at HOST:PORT (or NODEWRIGHT_AT) for nodes, or --dir for a directory";
            return Err(CliError::usage(why));
        }
        let mut client = HttpClient::new(nodes);
        if let Some(path) = self.token_file.clone().or(token_file) {
            client = client.token(BearerToken::load(path).map_err(CliError::usage)?);
        }
        if let Some(roots) = self.tls.roots()? {
            client = client.trust(roots);
        }
        Ok(self.target(client, None, terminal))
    }

    /// Opens the store in a directory, as the only node of its group. With a `successor`, that group takes over the store.
    fn open_here<'t>(
        &self,
        dir: &Path,
        only_reads: bool,
        successor: Option<NewGroup>,
        terminal: &'t Terminal,
    ) -> Result<StoreTarget<'t>, CliError> {
        if self.token_file.is_some() {
            let why = format!("--token-file is for running nodes, and {} is opened here", dir.display());
            return Err(CliError::usage(format!("{why}: leave it out (nothing was done)")));
        }
        // The claim is needed only until the node has written its log, which then keeps other stores out.
        let _claim = FolderClaim::take(dir, Layout::Node)?;
        let mut node = Node::new(EMBEDDED, 0, 1);
        let (_, token) = node.temporary_credentials().map_err(CliError::failed)?;
        let token = BearerToken::new(token).map_err(CliError::failed)?;
        node.id_from(dir).keeps_limits().has_documents(dir);
        if let Some(group) = successor {
            node.founds(group);
        }
        if only_reads {
            node.dir_unchanged();
            if crate::node::has_group(dir) {
                node.opens_any_log(dir).founds(NewGroup { index: None, source: GroupSource::Log, replaces: None });
            }
        } else {
            no_documents::check(dir)?;
        }
        let running = node.has_http("127.0.0.1:0").start().map_err(|error| {
            match error.is_directory_in_use() {
                true => CliError::failed(format!(
                    "{} is in use by another node (nothing was done): name a server with --at, or wait for the other command",
                    dir.display()
                )),
                false => CliError::failed(error),
            }
        })?;
        let Some(address) = running.http_addr() else {
            return Err(CliError::failed("the store does not answer"));
        };
        let target = self.target(HttpClient::new([address.to_string()]).token(token), Some(running), terminal);
        target.await_leader(self.timeout)?;
        if let Some(founded) = target
            .embedded
            .as_ref()
            .filter(|_| only_reads)
            .and_then(|node| node.events::<GroupFounded>().next_timeout(Duration::ZERO))
            && !founded.others.is_empty()
        {
            let others = crate::base::words::list(&founded.others, "and");
            terminal.note(&format!("This is one member's copy. Newer writes may be only on {others}."));
        }
        target.embedded.iter().filter(|_| !only_reads).try_for_each(|node| no_documents::check_log(node, dir))?;
        Ok(target)
    }

    fn target<'t>(&self, client: HttpClient, embedded: Option<Running>, terminal: &'t Terminal) -> StoreTarget<'t> {
        StoreTarget {
            client: client.timeout(self.timeout).hiding_own_keys(),
            timeout: self.timeout,
            embedded,
            json: self.json,
            terminal,
        }
    }
}

/// Does the work of `--create`, which comes before the first document is sent.
pub(super) fn ensure_collection(client: &mut HttpClient, collection: &str) -> Result<(), Problem> {
    match client.create_collection(collection) {
        // The collection already exists, with other options than the defaults.
        Err(problem) if problem.code == "differs" => Ok(()),
        Err(problem) if problem.state == Effect::Unknown => Err(Problem {
            hint: "this run has only tried to create the collection: repeat the command, and keep any --key".into(),
            ..problem
        }),
        created => created.map(drop),
    }
}

/// Returns a progress bar for `total` bytes, which disappears when it is dropped.
fn loading_bar(total: u64, is_hidden: bool) -> ProgressBar {
    styled_bar(Some(total), "loading the store {wide_bar} {percent} %", is_hidden).with_finish(ProgressFinish::AndClear)
}

impl StoreTarget<'_> {
    /// Returns whether the store runs only as long as this command.
    pub(super) fn is_embedded(&self) -> bool {
        self.embedded.is_some()
    }

    /// Returns the id of the store's log. Nodes of version 0.3.0 do not tell it.
    pub(super) fn cluster_id(&mut self) -> Result<Option<String>, CliError> {
        let status = self.client.status();
        Ok(self.or_fail(status)?["log"]["cluster"].as_str().map(String::from))
    }

    /// Returns `None` while an index is being built, after a short pause. Then returns why the build was refused, if it was.
    pub(super) fn poll_index(&mut self, collection: &str, name: &str) -> Result<Option<Result<(), String>>, CliError> {
        let reply = self.client.call(client::HttpClientRequest::new("GET", collection_path(collection, "")));
        let stats = self.or_fail(reply.and_then(|reply| reply.value()))?;
        let mut indexes = stats["indexes"].as_array().into_iter().flatten();
        let Some(state) = indexes.find(|index| index["spec"]["name"] == name).map(|index| &index["state"]) else {
            return Ok(Some(Err("it was dropped".into())));
        };
        if state.get("Building").is_some() {
            std::thread::sleep(Duration::from_millis(20));
            return Ok(None);
        }
        Ok(Some(state["Refused"].as_str().map_or(Ok(()), |why| Err(why.into()))))
    }

    /// If the store was opened in this process, waits until its single node leads, and has applied its log. Loading
    /// does not count against `timeout`.
    fn await_leader(&self, timeout: Duration) -> Result<(), CliError> {
        /// Even a single node waits for its election timer, which a short time limit for requests must not cut off.
        const ELECTION: Duration = Duration::from_secs(5);
        let Some(running) = &self.embedded else { return Ok(()) };
        let timeout = timeout.max(ELECTION);
        let (leaders, loading) = (running.events::<LogLeader>(), running.events::<LogLoading>());
        let (mut until, mut applied, mut bar) = (Instant::now() + timeout, 0, None);
        loop {
            match running.log_status() {
                Ok(ReplicaStatus { unusable: Some(why), .. }) => {
                    return Err(CliError::failed(format!("the store cannot be opened: {why} (nothing was done)")));
                }
                Ok(status) if status.leads && status.applied >= status.commit => return Ok(()),
                Ok(status) if status.replica != 0 && status.applied == applied => {}
                Err(_) if running.handle().has_stopped() => {}
                // The node is still loading, or is too busy with that to answer. Restart the timeout.
                status => (until, applied) = (Instant::now() + timeout, status.map_or(applied, |it| it.applied)),
            }
            if let Some(LogLoading { done, total }) = std::iter::from_fn(|| loading.next_timeout(Duration::ZERO)).last()
            {
                bar.get_or_insert_with(|| loading_bar(total, self.json)).set_position(done);
            }
            if Instant::now() >= until {
                let why = format!("the store found no leader within {timeout:?} (nothing was done)");
                let message = format!("{why}: if this folder belongs to a cluster, start its nodes and use --at");
                return Err(CliError { status: 4, message });
            }
            leaders.next_timeout(POLL_INTERVAL);
        }
    }

    /// Returns the answer, or converts its problem to an error with the matching exit status.
    pub(super) fn or_fail<T>(&self, answer: Result<T, Problem>) -> Result<T, CliError> {
        answer.map_err(|problem| failed(&problem, self.json, self.terminal))
    }
}

impl Drop for StoreTarget<'_> {
    fn drop(&mut self) {
        if let Some(running) = &self.embedded {
            running.stop();
        }
    }
}

/// Returns the URL path of `collection`, followed by `rest`.
pub(super) fn collection_path(collection: &str, rest: &str) -> String {
    format!("/v1/collections/{}{rest}", segment(collection))
}

/// A query that may scan the whole collection. All its pages show one state.
pub(super) struct Pages {
    path: String,
    /// `None` after the last page.
    query: Option<Value>,
    is_held: bool,
    at: u64,
}

impl Pages {
    pub(super) fn new(collection: &str, filter: &Value, fields: Option<&str>) -> Self {
        let query = json!({ "filter": filter, "projection": fields, "limit": 1000, "max_examined": u64::MAX });
        Pages {
            path: format!("/v1/collections/{}/find", segment(collection)),
            query: Some(query),
            is_held: false,
            at: 0,
        }
    }

    /// Asks the node to keep its snapshot of the collection until the last page, however much is written meanwhile.
    pub(super) fn held(self) -> Self {
        Pages { is_held: true, ..self }
    }

    /// Returns the id and the text of each document of the next page.
    pub(super) fn next(&mut self, client: &mut HttpClient) -> Result<Option<Vec<(String, String)>>, Problem> {
        let Some(query) = &mut self.query else { return Ok(None) };
        let request = HttpClientRequest::new("POST", &self.path).json(query).idempotent();
        let request = if self.is_held { request.header(crate::service::documents::http::HOLD, "yes") } else { request };
        let mut reply = client.call(request.clone());
        // After a broken connection, the client uses the next node, but only the first one has the snapshot. Try each
        // node once.
        for _ in 1..client.round() {
            if reply.as_ref().is_err_and(|problem| problem.code == "cursor_expired") {
                client.leave_node();
                reply = client.call(request.clone());
            }
        }
        let mut page = reply?.page("documents")?;
        (query["cursor"], self.at) = (page["cursor"].clone(), page["at"].as_u64().unwrap_or(0));
        self.query.take_if(|query| query["cursor"].is_null());
        let text = |found: &mut Value, name| match found.get_mut(name) {
            Some(Value::String(text)) => std::mem::take(text),
            _ => String::new(),
        };
        let all = page.get_mut("documents").and_then(Value::as_array_mut).into_iter().flatten();
        Ok(Some(all.map(|found| (text(found, "id"), text(found, "document"))).collect()))
    }

    /// Returns the index of the state that the pages show.
    pub(super) fn at(&self) -> u64 {
        self.at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_needs_a_host_and_a_port_that_can_be_dialled() {
        for good in ["db.example:8080", "127.0.0.1:8080", "[::1]:8080", "http://localhost:8080", "https://db:443"] {
            assert_eq!(address(good).as_deref(), Ok(good));
        }
        for bad in ["8080", ":8080", "db", "db:http", "db:0", "::1:8080", "n1@db:8080", "db/v1:8080"] {
            assert!(address(bad).is_err(), "{bad}");
        }
    }
}
