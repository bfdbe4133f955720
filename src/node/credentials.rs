//! Decides who may use a node, and provides the credentials that the node needs for that.
//!
//! There are two credentials. Clients of the services send the *token*. Other nodes, and operators with commands such as
//! `cluster backup`, prove that they have the *secret*. Either way leads to all data, so a node that demands one
//! credential also demands the other. Such a node is *guarded*.
//!
//! If a guarded node was not given a credential, it looks for one in its directory. If there is none, a node without
//! peers generates it there. The nodes of one cluster need the same credentials, so a node that knows other nodes
//! refuses to start instead.

use super::builder::{Guard, Node, OwnToken, Secret};
use crate::base::settings::Wrong;
use crate::component::WiringFault;
use crate::protocol::client_access::ClientAccess;
use crate::runtime::transport::keys::{self, ClusterSecret, KeyError};
use crate::runtime::transport::{self, private};
use std::io;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};

/// The name of the file with the secret, in the directory of a node or of a local cluster.
pub(crate) const SECRET_FILE: &str = "cluster.secret";
/// The name of the file with the token, in the same directory.
pub(crate) const TOKEN_FILE: &str = "client.token";

impl Node {
    /// Selects when the node demands credentials.
    pub(crate) fn guard(&mut self, guard: Guard) {
        self.guard = guard;
    }

    /// Returns whether everybody who uses this node must show a secret or a token.
    fn is_guarded(&self) -> bool {
        let has_token = self.parts.iter().any(|part| part.has_token());
        let demands_credentials = match self.guard {
            Guard::WithCredentials => has_token || self.secret.is_some(),
            Guard::Always => true,
            Guard::WithToken => has_token,
        };
        demands_credentials && !self.insecure
    }

    /// Returns whether a service without a token serves the programs on this machine.
    fn admits_local_clients(&self) -> bool {
        !self.is_guarded() && !self.serves_strangers()
    }

    /// Returns whether the node stores the data of users who are not its operators (*strangers*), as a cloud does. It
    /// then trusts the users of this machine no more than those.
    fn serves_strangers(&self) -> bool {
        self.parts.iter().any(|part| part.serves_strangers())
    }

    /// Returns the token of the services whose settings name none.
    pub(crate) fn own_token(&self) -> Option<&str> {
        self.own_token.as_ref().map(|token| &*token.text)
    }

    /// Returns who may use the service whose settings are `section`. `token_file` is the service's setting.
    pub(crate) fn client_access(&self, section: &str, token_file: Option<&Path>) -> Result<ClientAccess, Wrong> {
        match (token_file, self.own_token()) {
            (Some(path), _) => read_token(path).map(ClientAccess::with_token).map_err(|problem| {
                Wrong::new(format!("{section}::token_file({path:?})"), problem, "a file with one line, the token")
            }),
            (None, Some(token)) => Ok(ClientAccess::with_token(token)),
            (None, None) if self.admits_local_clients() => Ok(ClientAccess::Loopback),
            (None, None) => Ok(ClientAccess::Nobody),
        }
    }

    /// Guards a node that only this process uses, with a new secret and a new token. Returns both; they are never stored.
    pub(crate) fn temporary_credentials(&mut self) -> Result<(ClusterSecret, String), KeyError> {
        let (secret, token) = (ClusterSecret::generate()?, new_token()?);
        self.secret = Some(Secret::Temporary(secret.clone()));
        self.own_token = Some(OwnToken { text: token.clone(), new_file: None });
        Ok((secret, token))
    }

    /// Finds or generates the credentials that a guarded node lacks, and returns a fault for each one that it cannot
    /// provide. Writes nothing: [`Node::store_credentials`] does that once all checks have passed.
    pub(super) fn find_credentials(&mut self) -> Vec<WiringFault> {
        // An earlier `Node::check` may have generated credentials, which is allowed only for a node without peers.
        // Peers may have been added since then, so discard those credentials and decide again.
        self.secret.take_if(|secret| matches!(secret, Secret::New(..)));
        self.own_token.take_if(|token| token.new_file.is_some());
        let mut faults = Vec::new();
        if self.secret.is_none() && self.is_guarded() {
            self.secret = self.find_secret().map_err(|fault| faults.push(fault)).ok();
        }
        if self.own_token.is_none() && !self.admits_local_clients() && self.parts.iter().any(|it| it.lacks_token()) {
            self.own_token = self.find_token().map_err(|fault| faults.push(fault)).ok().flatten();
        }
        faults.into_iter().map(|Wrong { call, problem, fix }| WiringFault::BadValue { call, problem, fix }).collect()
    }

    fn find_secret(&self) -> Result<Secret, Wrong> {
        let file = self.dir.as_ref().map(|dir| dir.join(SECRET_FILE));
        if let Some(file) = file.clone().filter(|file| file.exists()) {
            return Ok(Secret::File(file));
        }
        let fault = |call: String, why: &str| Wrong {
            call,
            problem: format!("without a secret, each user of this machine could read and change all data; {why}"),
            fix: ".secret_file(\"cluster.secret\") on all nodes (`nodewright keygen` makes one; a running cluster \
                  must be stopped once to get it), or .insecure()"
                .into(),
        };
        if let Some(call) = self.call_with_other_nodes() {
            return Err(fault(call, "all nodes need the same one, so this node cannot make its own"));
        }
        let this_node = format!("the node {}", self.name);
        let secret = ClusterSecret::generate().map_err(|error| fault(this_node.clone(), &error.to_string()))?;
        let is_local = || self.listen_text().to_socket_addrs().is_ok_and(|mut all| all.all(|it| it.ip().is_loopback()));
        match file {
            Some(file) => Ok(Secret::New(secret, file)),
            // Without a directory, the secret stays in memory, so no other node can ever connect. That is enough for
            // someone who only tries out the command `nodewright`.
            None if is_local() => Ok(Secret::Temporary(secret)),
            None => Err(fault(this_node, "it has no directory in which others could find a new one")),
        }
    }

    /// Returns `None` if the node can run without a token. Its services then admit only access keys.
    fn find_token(&self) -> Result<Option<OwnToken>, Wrong> {
        let fault = |call: String, problem: String, fix: &str| Wrong::new(call, problem, fix);
        let makes_token = self.guard == Guard::Always && !self.insecure;
        let others = self.call_with_other_nodes();
        if let Some(file) = self.dir.as_ref().filter(|_| makes_token).map(|dir| dir.join(TOKEN_FILE)) {
            let unusable = |why| fault(file.display().to_string(), why, "a file with one line, the token");
            if file.exists() {
                return Ok(Some(OwnToken { text: read_token(&file).map_err(unusable)?, new_file: None }));
            }
            if others.is_none() {
                let text = new_token().map_err(|error| unusable(error.to_string()))?;
                return Ok(Some(OwnToken { text, new_file: Some(file) }));
            }
        }
        let missing = self.parts.iter().find_map(|part| part.missing_token());
        match others.filter(|_| makes_token) {
            // This node cannot generate a token, because it has peers. That is an error, unless the node serves
            // strangers, as a cloud does, and no part needs a token: such a node is useful even without clients that
            // have one.
            Some(call) if missing.is_some() || !self.serves_strangers() => Err(fault(
                call,
                "clients need a token, and all nodes need the same one, so this node cannot make its own".into(),
                ".token_file(\"client.token\") on all nodes (`nodewright keygen --token FILE` makes one)",
            )),
            _ => missing.map_or(Ok(None), Err),
        }
    }

    /// Returns the builder call through which this node knows other nodes, or `None` if the node is alone.
    fn call_with_other_nodes(&self) -> Option<String> {
        // The first node of a cluster that others have joined lists nobody, but its directory remembers them.
        let has_met_others = |dir: &&PathBuf| !transport::last_addresses(dir).is_empty();
        if !self.peers.is_empty() {
            Some(".has_peers([..])".into())
        } else if !self.joins.is_empty() {
            Some(".join([..])".into())
        } else {
            self.dir.as_ref().filter(has_met_others).map(|dir| format!(".dir({dir:?})"))
        }
    }

    /// Writes new credentials into the node's directory, where clients and later starts find them.
    pub(super) fn store_credentials(&mut self) -> io::Result<()> {
        if let Some(Secret::New(secret, file)) = &self.secret {
            store(file, &secret.to_string())?;
            self.secret = Some(Secret::File(file.clone()));
        }
        if let Some(OwnToken { text, new_file: Some(file) }) = &self.own_token {
            store(file, text)?;
        }
        Ok(())
    }
}

/// Returns a new token: 128 random bits as hexadecimal digits.
pub(crate) fn new_token() -> Result<String, KeyError> {
    Ok(keys::random()?[..16].iter().map(|byte| format!("{byte:02x}")).collect())
}

fn read_token(file: &Path) -> Result<String, String> {
    match std::fs::read(file).and_then(crate::base::text::decode).map_err(|error| error.to_string())?.trim() {
        "" => Err("the file is empty".into()),
        token => Ok(token.into()),
    }
}

/// Writes a file with one line that only this user can read. A crash leaves the whole file or none.
pub(crate) fn store(file: &Path, line: &str) -> io::Result<()> {
    let written = file.parent().map_or(Ok(()), private::create_dir_all);
    let written = written.and_then(|()| private::replace(file, format!("{line}\n").as_bytes()));
    written.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", file.display())))
}

/// Gives the nodes of one process a common secret, if they need one and were given none.
pub(super) fn share_secret(nodes: &mut [&mut Node]) -> Result<(), KeyError> {
    if nodes.len() > 1 && nodes.iter().all(|node| node.secret.is_none()) && nodes.iter().any(|node| node.is_guarded()) {
        let secret = ClusterSecret::generate()?;
        nodes.iter_mut().for_each(|node| node.secret = Some(Secret::Temporary(secret.clone())));
    }
    Ok(())
}
