//! Checks that need this machine: addresses, the secret, keys, and files of an earlier run.
//!
//! [`Node::start`] and [`Node::check`] run the same checks. After a successful check, the start can fail only
//! because of this machine, for example if the port is in use or a folder is read-only.

use super::builder::{Node, Secret};
use super::compose::ComposedNode;
use super::error::{StartError, refused};
use super::part::Driver;
use crate::component::{Plan, WiringFault, WiringReport};
use crate::runtime::transport::keys::{ClusterSecret, KeyPair};
use crate::runtime::transport::{self, Credentials, Security, private};
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;

type WiringFaults = Vec<WiringFault>;

/// The file in a joining node's directory that lists the members' addresses.
pub(crate) const MEMBERS: &str = "members";

/// Whether the checks may write into the node's directory.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum DirectoryAccess {
    /// Nothing is written.
    ReadOnly,
    /// A missing key is created and stored.
    Write,
}

/// A node that passed all checks.
pub(super) struct CheckedSettings {
    pub(super) composed: ComposedNode,
    pub(super) listen: SocketAddr,
    pub(super) advertise: Option<SocketAddr>,
    pub(super) security: Security,
}

impl Node {
    /// Runs all checks of [`Node::start`] and returns the plan. Starts nothing and writes nothing.
    ///
    /// [`Node::plan`] looks at the composition alone. This function also reads key files, resolves addresses, and
    /// refuses a node that others can reach without a secret.
    ///
    /// # Errors
    /// Reports all problems, each with the line of code that fixes it.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).check().is_ok());
    /// assert!(Node::new("alpha", 0, 5).listen("0.0.0.0").check().is_err(), "others can reach it: a secret is needed");
    /// ```
    pub fn check(&mut self) -> Result<Plan, StartError> {
        self.checked(DirectoryAccess::ReadOnly).map(|checked| checked.composed.plan)
    }

    pub(super) fn checked(&mut self, access: DirectoryAccess) -> Result<CheckedSettings, StartError> {
        self.joined_before()?;
        let mut of_host = self.find_credentials();
        let closures = match access {
            DirectoryAccess::ReadOnly => self.no_closures(),
            DirectoryAccess::Write => self.take_closures(),
        };
        let composed = self.compose(closures, Driver::Threads);
        let machine = self.machine(access);
        of_host.extend(self.parts.iter().flat_map(|part| part.check_host(self)));
        match (composed, machine) {
            (Ok(composed), Ok((listen, advertise, security))) if of_host.is_empty() => {
                Ok(CheckedSettings { composed, listen, advertise, security })
            }
            (composed, machine) => {
                let composed = composed.err().map(|report| report.faults);
                let faults = [composed, machine.err(), Some(of_host)].into_iter().flatten().flatten().collect();
                Err(WiringReport { node: self.name.clone(), faults }.into())
            }
        }
    }

    /// Adds the members that the directory of a joining node remembers: after the first start it needs no seed node.
    /// At the first join, a part may refuse the data in the directory.
    fn joined_before(&mut self) -> Result<(), StartError> {
        let may_join = self.has_log() && self.peers.is_empty() && !self.parts.log.founds_group();
        let Some(dir) = self.dir.as_ref().filter(|_| may_join) else {
            return Ok(());
        };
        let file = dir.join(MEMBERS);
        let kept = match transport::known_members(&file) {
            Ok(kept) => kept,
            Err(why) if self.joins.is_empty() => {
                let fix = "name a member with .join([..])";
                return Err(refused(&self.name, format!("{}: {why}: {fix}", file.display())));
            }
            Err(why) => {
                log::warn!(target: "nodewright::link", "{}: {why}: check this disk", file.display());
                Vec::new()
            }
        };
        if !self.joins.is_empty()
            && kept.is_empty()
            // A node that has met members has only lost their list.
            && transport::last_addresses(dir).is_empty()
            && let Some(why) = self.parts.iter().find_map(|part| part.objection_to_joining(dir))
        {
            return Err(refused(&self.name, why));
        }
        for member in kept {
            if !self.joins.contains(&member) {
                self.joins.push(member);
            }
        }
        Ok(())
    }

    /// Resolves the addresses and reads the key files.
    fn machine(&self, access: DirectoryAccess) -> Result<(SocketAddr, Option<SocketAddr>, Security), WiringFaults> {
        let listen = address("listen", &self.listen_text());
        let advertise = self.advertise.as_ref().map(|text| address("advertise", text)).transpose();
        match (listen, advertise, self.security(access)) {
            (Ok(listen), Ok(_), Ok(Security::LoopbackOnly)) if !listen.ip().is_loopback() => Err(bad(
                format!(".listen(\"{listen}\")"),
                "others can reach this address, and there is no secret",
                ".secret_file(\"cluster.secret\") (`nodewright keygen` makes one), or .insecure()",
            )),
            (Ok(listen), Ok(advertise), Ok(security)) => Ok((listen, advertise, security)),
            (listen, advertise, security) => {
                Err([listen.err(), advertise.err(), security.err()].into_iter().flatten().flatten().collect())
            }
        }
    }

    fn security(&self, access: DirectoryAccess) -> Result<Security, WiringFaults> {
        let secret = match &self.secret {
            None if self.insecure => return Ok(Security::Insecure),
            None => return Ok(Security::LoopbackOnly),
            Some(Secret::Given(secret) | Secret::Temporary(secret) | Secret::New(secret, _)) => Ok(secret.clone()),
            Some(Secret::File(path)) => ClusterSecret::load(path)
                .map_err(|error| bad(format!(".secret_file({path:?})"), error, "`nodewright keygen` makes a secret")),
        };
        let keys = self.keys(access);
        match (secret, keys) {
            (Ok(secret), Ok(keys)) => {
                let own = self.pinned_keys.iter().find(|(name, key)| *name == self.name && *key != keys.public());
                if let Some((name, pinned)) = own {
                    return Err(bad(
                        format!(".pin_key({name:?}, \"{pinned}\")"),
                        format!("this node's own key is {}", keys.public()),
                        ".key_file(\"node.key\") with the matching private key, or pin this node's current key",
                    ));
                }
                let mut credentials = Credentials::new(secret, keys);
                credentials.allowed = self.allowed_keys.clone();
                credentials.pinned = self.pinned_keys.iter().cloned().collect();
                Ok(Security::Secured(Arc::new(credentials)))
            }
            (secret, keys) => Err([secret.err(), keys.err()].into_iter().flatten().flatten().collect()),
        }
    }

    /// Returns the key of the key file, else the one in the directory, else a new one.
    fn keys(&self, access: DirectoryAccess) -> Result<KeyPair, WiringFaults> {
        if let Some(path) = &self.key_file {
            let no_key = |error| bad(format!(".key_file({path:?})"), error, "`nodewright keygen` makes a key");
            return KeyPair::load(path).map_err(no_key);
        }
        let made = match (&self.dir, &self.secret) {
            (Some(dir), Some(Secret::File(_) | Secret::Given(_) | Secret::New(..))) => kept_key(dir, access),
            _ => KeyPair::generate().map_err(|error| error.to_string()),
        };
        made.map_err(|error| bad(".secret(..)".into(), error, ".key_file(\"node.key\")"))
    }
}

fn address(call: &str, text: &str) -> Result<SocketAddr, WiringFaults> {
    let fix = format!(".{call}(\"127.0.0.1:8888\")");
    let mut addresses = text.to_socket_addrs().map_err(|why| bad(format!(".{call}(\"{text}\")"), why, &fix))?;
    addresses.next().ok_or_else(|| bad(format!(".{call}(\"{text}\")"), "the host has no address", fix))
}

fn kept_key(dir: &Path, access: DirectoryAccess) -> Result<KeyPair, String> {
    let path = dir.join("node.key");
    if path.exists() {
        let remedy = "Restore it from a backup, or delete it: the node then makes a new key, which pins must name";
        return KeyPair::load(&path).map_err(|error| format!("{error}. {remedy}"));
    }
    let keys = KeyPair::generate().map_err(|error| error.to_string())?;
    if access == DirectoryAccess::Write {
        private::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        keys.create(&path).map_err(|error| error.to_string())?;
    }
    Ok(keys)
}

fn bad(call: String, problem: impl ToString, fix: impl Into<String>) -> WiringFaults {
    vec![WiringFault::BadValue { call, problem: problem.to_string(), fix: fix.into() }]
}
