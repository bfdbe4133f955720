//! Decides who may use a node, and provides the secret that the node needs for that.
//!
//! A node has two kinds of doors. Clients of its services show the *token*. Other nodes, and operators with commands such
//! as `cluster backup`, show the *secret*. Either door leads to all data, so a node that guards one door guards both.

use super::builder::{Node, Secret};
use crate::component::WiringFault;
#[cfg(any(feature = "ring", feature = "stego_service"))]
use crate::protocol::client_access::ClientAccess;
#[cfg(any(feature = "ring", feature = "stego_service"))]
use crate::settings::Wrong;
use crate::transport::keys::ClusterSecret;
use crate::transport::{self, private};
use std::io;

/// The name of the file with the secret, in the directory of a node or of a local cluster.
pub(crate) const SECRET_FILE: &str = "cluster.secret";

impl Node {
    /// Returns whether everybody who uses this node must show a secret or a token.
    pub(super) fn is_guarded(&self) -> bool {
        !self.insecure && self.parts.iter().any(|part| part.has_token())
    }

    /// Returns whether a service without a token serves the programs on this machine.
    #[cfg(any(feature = "http", feature = "ring", feature = "stego_service"))]
    pub(super) fn admits_local_clients(&self) -> bool {
        // Such a node stores the pictures of other people, so the users of this machine are strangers, too.
        #[cfg(feature = "sharing")]
        if self.parts.sharing.is_added() {
            return false;
        }
        !self.is_guarded()
    }

    /// Returns who may use the service whose settings are `section`. `token_file` is the service's setting.
    #[cfg(any(feature = "ring", feature = "stego_service"))]
    pub(super) fn client_access(
        &self,
        section: &str,
        token_file: Option<&std::path::Path>,
    ) -> Result<ClientAccess, Wrong> {
        let Some(path) = token_file else {
            return Ok(if self.admits_local_clients() { ClientAccess::Loopback } else { ClientAccess::Nobody });
        };
        let wrong = |problem: String| {
            Wrong::new(format!("{section}::token_file({path:?})"), problem, "a file with one line, the token")
        };
        match std::fs::read(path).and_then(crate::text::decode).map_err(|error| wrong(error.to_string()))?.trim() {
            "" => Err(wrong("the file is empty".into())),
            token => Ok(ClientAccess::with_token(token)),
        }
    }

    /// Closes a node that only this process uses, with a secret that is never stored. Returns that secret.
    #[cfg(all(feature = "cli", feature = "replicated_log"))]
    pub(crate) fn temporary_secret(&mut self) -> Result<ClusterSecret, transport::keys::KeyError> {
        let secret = ClusterSecret::generate()?;
        self.secret = Some(Secret::Temporary(secret.clone()));
        Ok(secret)
    }

    /// Gives a guarded node the secret in its directory, unless it was given one. If the directory has none, a lone node
    /// gets a new secret, which [`Node::store_credentials`] writes once all checks have passed.
    pub(super) fn find_credentials(&mut self) -> Vec<WiringFault> {
        // An earlier check may have made a secret, and the node may have got peers since then.
        self.secret.take_if(|secret| matches!(secret, Secret::New(..)));
        if self.secret.is_some() || !self.is_guarded() {
            return Vec::new();
        }
        match self.own_secret() {
            Ok(secret) => self.secret = Some(secret),
            Err(fault) => return vec![fault],
        }
        Vec::new()
    }

    fn own_secret(&self) -> Result<Secret, WiringFault> {
        let file = self.dir.as_ref().map(|dir| dir.join(SECRET_FILE));
        if let Some(file) = file.clone().filter(|file| file.exists()) {
            return Ok(Secret::File(file));
        }
        let fault = |call: String, why: &str| WiringFault::BadValue {
            call,
            problem: format!("without a secret, each user of this machine could read and change all data; {why}"),
            fix: ".secret_file(\"cluster.secret\") on all nodes (`nodewright keygen` makes one; a running cluster \
                  must be stopped once to get it), or .insecure()"
                .into(),
        };
        match (self.call_with_other_nodes(), file) {
            (Some(call), _) => Err(fault(call, "all nodes need the same one, so this node cannot make its own")),
            (None, None) => Err(fault(format!("the node {}", self.name), "it has no directory for one of its own")),
            (None, Some(file)) => match ClusterSecret::generate() {
                Ok(secret) => Ok(Secret::New(secret, file)),
                Err(error) => Err(fault(format!("the node {}", self.name), &error.to_string())),
            },
        }
    }

    /// Returns the builder call through which this node knows other nodes, or `None` if the node is alone.
    fn call_with_other_nodes(&self) -> Option<String> {
        // The first node of a cluster that others have joined lists nobody, but its directory remembers them.
        let has_met_others = |dir: &&std::path::PathBuf| !transport::last_addresses(dir).is_empty();
        if !self.peers.is_empty() {
            Some(".has_peers([..])".into())
        } else if !self.joins.is_empty() {
            Some(".join([..])".into())
        } else {
            self.dir.as_ref().filter(has_met_others).map(|dir| format!(".dir({dir:?})"))
        }
    }

    /// Writes a new secret into the node's directory, where operators and later starts find it.
    pub(super) fn store_credentials(&mut self) -> io::Result<()> {
        if let Some(Secret::New(secret, file)) = &self.secret {
            store(file, &secret.to_string())?;
            self.secret = Some(Secret::File(file.clone()));
        }
        Ok(())
    }
}

/// Writes a file with one line that only this user can read. A crash leaves the whole file or none.
fn store(file: &std::path::Path, line: &str) -> io::Result<()> {
    let written = file.parent().map_or(Ok(()), private::create_dir_all);
    let written = written.and_then(|()| private::replace(file, format!("{line}\n").as_bytes()));
    written.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", file.display())))
}

/// Gives the nodes of one process a common secret, if they need one and were given none.
pub(super) fn share_secret(nodes: &mut [&mut Node]) -> Result<(), transport::keys::KeyError> {
    if nodes.len() > 1 && nodes.iter().all(|node| node.secret.is_none()) && nodes.iter().any(|node| node.is_guarded()) {
        let secret = ClusterSecret::generate()?;
        nodes.iter_mut().for_each(|node| node.secret = Some(Secret::Temporary(secret.clone())));
    }
    Ok(())
}
