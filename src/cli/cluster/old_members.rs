//! Asks the other members of a stopped node's cluster whether that cluster still works.

use super::remote::Remote;
use crate::base::error::texts::Cause;
use crate::base::words::list;
use crate::cli::CliError;
use crate::cli::cluster_args::security_of;
use crate::protocol::replicated_log::{GroupFounded, VOTERS_MAX};
use crate::runtime::transport::client::ClientLink;
use crate::runtime::transport::{PeerAddr, Security, last_addresses};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// Time for a handshake, and for the answer of a majority.
const PATIENCE: Duration = Duration::from_secs(4);

/// The result of a visit to the last address of a member. A greater one speaks more against a recovery.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    /// The directory has no address.
    Unknown,
    /// Nothing that could take a write of this cluster.
    Nothing,
    /// A node that has no majority now. It may be loading its log, or be cut off from another one.
    Waiting,
    /// A node refuses the handshake, or takes the connection and stays silent.
    Closed,
    /// A node with the member's name, and a majority of another cluster behind it.
    Successor,
    /// A member, and a majority behind it.
    Majority,
}

/// The answers of the members, by name.
pub(super) struct OldMembers(Vec<(String, Found)>);

impl OldMembers {
    /// Asks all members at the same time.
    pub(super) fn ask(dir: &Path, cluster: &GroupFounded, secret_file: Option<&Path>) -> Result<Self, CliError> {
        let (addresses, security) = (&last_addresses(dir), &security_of(secret_file)?);
        let found = std::thread::scope(|scope| {
            let start = |name: &String| {
                let name = name.clone();
                let places = addresses.get(&name).map_or(&[][..], Vec::as_slice);
                scope.spawn(move || search(&name, places, security, cluster.predecessor))
            };
            let threads = Vec::from_iter(cluster.others.iter().map(start));
            Vec::from_iter(threads.into_iter().map(|thread| thread.join().unwrap_or(Found::Unknown)))
        });
        Ok(OldMembers(cluster.others.iter().cloned().zip(found).collect()))
    }

    fn names(&self, wanted: Found) -> Vec<String> {
        self.0.iter().filter(|(_, found)| *found == wanted).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the members that could not be asked.
    pub(super) fn unasked(&self) -> Vec<String> {
        self.names(Found::Unknown)
    }

    /// Says why a recovery could give two clusters, and what to do instead.
    pub(super) fn objection(&self) -> Option<String> {
        let (working, closed) = (self.names(Found::Majority), self.names(Found::Closed));
        if let Some(name) = working.first() {
            return Some(format!(
                "the cluster still works: {name} has a majority. Start this node as before, or stop the others first"
            ));
        }
        if let Some(name) = self.names(Found::Successor).first() {
            return Some(format!(
                "{name} serves in another cluster, which may have been recovered from this one: move this directory \
                 aside, and join that cluster"
            ));
        }
        let waiting = self.names(Found::Waiting);
        if 2 * waiting.len() > (self.0.len() + 1).min(VOTERS_MAX) {
            return Some(format!(
                "the cluster may work again: {} run, and have a majority as soon as they reach each other with their \
                 data. Stop them first",
                list(&waiting, "and")
            ));
        }
        if 2 * (waiting.len() + 1) > (self.0.len() + 1).min(VOTERS_MAX) && !waiting.is_empty() {
            return Some(format!(
                "this node and {} would have a majority, and a recovery would drop any newer writes of theirs. Start \
                 this node as before. If it cannot serve, stop the others, and recover from the most complete directory",
                list(&waiting, "and")
            ));
        }
        // This directory may have missed new members, so a single node can have a majority behind it.
        (!closed.is_empty()).then(|| {
            format!(
                "the cluster may still work: nodes run at the addresses of {}, and do not answer or admit this \
                 command. Stop them first, or let the command ask them with the cluster's --secret-file",
                list(&closed, "and")
            )
        })
    }
}

/// Visits each present address of a member's places.
fn search(name: &str, places: &[PeerAddr], security: &Security, cluster: u64) -> Found {
    let addresses = BTreeSet::from_iter(places.iter().flat_map(PeerAddr::resolve));
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(addresses.iter().map(|at| scope.spawn(|| visit(name, *at, security, cluster))));
        threads.into_iter().filter_map(|thread| thread.join().ok()).max().unwrap_or(Found::Unknown)
    })
}

fn visit(name: &str, address: SocketAddr, security: &Security, cluster: u64) -> Found {
    match ClientLink::is_admitted(address, security, PATIENCE) {
        None => Found::Nothing,
        Some(false) => Found::Closed,
        Some(true) => {
            let nodes = (vec![address.to_string()], security.clone());
            // Earlier versions tell no id.
            let is_other = Remote::cluster_at(&nodes.0[0], security, PATIENCE).is_some_and(|id| id != cluster);
            match Remote::connect_within(&nodes, true, PATIENCE) {
                Ok(_) if !is_other => Found::Majority,
                Ok((remote, _)) if remote.name() == name => Found::Successor,
                Err(error) if !is_other && !Cause::ReplicaDisabled.is_in(&error.message) => Found::Waiting,
                _ => Found::Nothing,
            }
        }
    }
}
