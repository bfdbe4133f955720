//! Builder methods for addresses, security, peers and the node's directory.

use super::{Node, Secret, name_fault};
use crate::runtime::transport::keys::{ClusterSecret, PublicKey};
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

impl Node {
    /// Sets the address to listen on: `host:port`, or only a host to use the port given to [`Node::new`].
    /// Any address other than loopback needs a secret or [`Node::insecure`].
    pub fn listen(&mut self, address: impl Into<String>) -> &mut Self {
        self.listen = Some(address.into());
        self
    }

    /// Announces this address to peers instead of the listening address. Use this for a node behind NAT.
    pub fn advertise(&mut self, address: impl Into<String>) -> &mut Self {
        self.advertise = Some(address.into());
        self
    }

    /// Encrypts connections with the cluster secret in this file. All nodes need the same secret.
    /// `nodewright keygen` creates the file.
    ///
    /// A node with a secret serves no client without a token or an access key, not even on this machine.
    pub fn secret_file(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.secret = Some(Secret::File(path.into()));
        self
    }

    /// Encrypts connections with this cluster secret.
    pub fn secret(&mut self, secret: ClusterSecret) -> &mut Self {
        self.secret = Some(Secret::Given(secret));
        self
    }

    /// Sets the file with this node's private key. The file is needed if other nodes list the keys that they allow.
    /// By default, the key is stored in the node's directory. Without a directory, a key is generated at startup.
    pub fn key_file(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.key_file = Some(path.into());
        self
    }

    /// Connects only to nodes with these public keys (`nwp1-...`). By default, every node that has the secret
    /// may connect.
    pub fn allow_keys<K: AsRef<str>>(&mut self, keys: impl IntoIterator<Item = K>) -> &mut Self {
        let keys = keys.into_iter().filter_map(|key| self.read::<PublicKey>("allow_keys", key.as_ref(), "nwp1-..."));
        let keys: Vec<_> = keys.collect();
        self.allowed_keys.get_or_insert_default().extend(keys);
        self
    }

    /// Binds a node name to a public key (`nwp1-...`).
    ///
    /// A peer that uses this name, or the id derived from it, with another key is rejected, counted and reported.
    /// A pinned key need not be listed in [`Node::allow_keys`]. You may also pin this node's name to its own key,
    /// so that all nodes can use the same list.
    ///
    /// Pinning protects only the name. To prevent a node with another name from replacing a voter, list the voter
    /// as `name@host:port` in [`Node::has_peers`].
    ///
    /// ```
    /// use nodewright::{ClusterSecret, KeyPair, Node};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let beta = KeyPair::generate()?.public().to_string(); // printed by `nodewright keygen` on beta
    /// let mut node = Node::new("alpha", 0, 5);
    /// node.secret(ClusterSecret::generate()?).has_peers(["beta@127.0.0.1:8888"]).pin_key("beta", beta);
    /// assert!(node.plan().is_ok());
    /// # Ok(())
    /// # }
    /// ```
    pub fn pin_key(&mut self, name: impl Into<String>, key: impl AsRef<str>) -> &mut Self {
        let (name, key) = (name.into(), key.as_ref());
        let doubled = self.pinned_keys.iter().any(|(pinned, _)| *pinned == name);
        let fault = name_fault(&name).or_else(|| doubled.then(|| "this name is pinned already".to_string()));
        let read = key.parse::<PublicKey>().map_err(|error| error.to_string());
        let call = format!(".pin_key({name:?}, {key:?})");
        for problem in fault.iter().chain(read.as_ref().err()) {
            self.bad(&call, problem, ".pin_key(\"beta\", \"nwp1-...\"), once for each name");
        }
        if let (None, Ok(key)) = (fault, read) {
            self.pinned_keys.push((name, key));
        }
        self
    }

    /// Lets the node run without the credentials that it was not given. Without a secret, its connections are not
    /// encrypted, on any address, and everyone who reaches the port can read and write. A service without a token serves
    /// all programs on this machine. A secret or a token that the node has still holds.
    pub fn insecure(&mut self) -> &mut Self {
        self.insecure = true;
        self
    }

    /// Lets the page and the REST API serve other machines without TLS. Everybody who can read that network then sees the
    /// token and the data. Use it behind a proxy that has the certificate, or in a private network of containers.
    pub fn plain_http(&mut self) -> &mut Self {
        self.plain_http = true;
        self
    }

    /// Adds voters, each as `host:port` or `name@host:port`. Use the same list on all nodes: a node recognises and
    /// skips its own address. Majorities are counted among these voters.
    ///
    /// Without a replicated log, the voter set is fixed while the cluster runs. With a log, this list is only the
    /// initial voter set. A node added by [`Node::join`] can become a voter in all deliveries. A node that is removed
    /// from the log loses its vote in all deliveries.
    pub fn has_peers<A: AsRef<str>>(&mut self, addresses: impl IntoIterator<Item = A>) -> &mut Self {
        for address in addresses {
            let read = self.read("has_peers", address.as_ref(), "host:port");
            self.peers.extend(read);
        }
        self
    }

    /// Joins a running cluster whose configuration does not list this node. `seed_nodes` are the addresses of
    /// members to contact first.
    ///
    /// With a replicated log, the node becomes a member of the log. The node connects to all members, catches up,
    /// and then becomes a voter if there are fewer than five voters. With or without a vote, it uses all other
    /// deliveries, which must be the same on all nodes.
    /// The members are stored in the node's directory, so later starts do not need this call.
    ///
    /// Without a log, the node is an *observer*: it receives broadcasts, but cannot vote or broadcast.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// let mut delta = Node::new("delta", 0, 8);
    /// delta.join(["127.0.0.1:7001"]).has_replicated_log("data");
    /// assert!(delta.plan().is_ok());
    /// ```
    pub fn join<A: AsRef<str>>(&mut self, seed_nodes: impl IntoIterator<Item = A>) -> &mut Self {
        for address in seed_nodes {
            let read = self.read("join", address.as_ref(), "host:port");
            self.joins.extend(read);
        }
        self
    }

    /// Returns whether the node joins a replicated log.
    pub(in crate::node) fn is_joiner(&self) -> bool {
        !self.joins.is_empty() && self.has_log()
    }

    /// Parses one value of a list. An invalid value is recorded as a fault.
    fn read<T: FromStr<Err: Display>>(&mut self, call: &str, text: &str, shape: &str) -> Option<T> {
        match text.parse() {
            Ok(value) => Some(value),
            Err(why) => {
                self.bad(format!(".{call}([\"{text}\"])"), why, format!(".{call}([\"{shape}\"])"));
                None
            }
        }
    }

    /// Sets the node's directory, which stores its incarnation number, its key and the data of its components.
    ///
    /// Without a directory, the node loses its state at every restart, and derives its incarnation number from the
    /// wall clock.
    pub fn dir(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.dir = Some(path.into());
        self
    }

    /// Opens the node's directory without changing it, to read a store that is not in
    /// use. All that the node writes is kept in memory, and is lost when the node stops.
    pub fn dir_unchanged(&mut self) -> &mut Self {
        self.dir_unchanged = true;
        self
    }

    /// Records the node's broadcasts, deliveries, suspicions, frames and incarnations in a new file. Off by default.
    ///
    /// The file is a trace: `nodewright check` verifies it and `nodewright trace` draws it.
    /// If `path` is a directory, the file `<name>.<milliseconds>.trace` is created there.
    ///
    /// A separate thread writes the file, so recording never blocks the node. If that thread is too slow, records
    /// are dropped and counted, and the gap is marked in the trace.
    pub fn trace(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.trace = Some(path.into());
        self
    }
}
