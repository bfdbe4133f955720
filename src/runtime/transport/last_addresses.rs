//! Where this node last met each peer, and which node was last at each *place*: a host name or an IP address, with a port.
//!
//! Lists of peers outlive their members, and a machine may be reused for another cluster with the same secret and the
//! same names of nodes. So an id alone does not show a member that has lost its disk: it must also be in its *place*.
//! `cluster recover` reads the file, too, to ask whether the cluster still runs.

use super::config::PeerAddr;
use super::hello::normalized;
use super::peer::lock;
use super::private;
use crate::base::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// The file in a node's directory. It holds [`Records`] in JSON.
pub(crate) const LAST_ADDRESSES: &str = "last_addresses";
/// Twice the members of the largest log.
const NODES_MAX: usize = 512;
const PLACES_MAX: usize = 4 * NODES_MAX;
const FILE_BYTES_MAX: u64 = 2 << 20;

/// What a peer has said about itself.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Sighting {
    pub(super) name: String,
    /// If there is a host name, this is only what the name meant when the peer started.
    pub(super) address: SocketAddr,
    pub(super) host: Option<String>,
}

impl Sighting {
    pub(super) fn advertised(&self) -> PeerAddr {
        let named = |host: String| PeerAddr { name: None, host, port: self.address.port() };
        self.host.clone().map_or(self.address.into(), named)
    }
}

/// The last node at a place.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
struct Holder {
    node: NodeId,
    /// The node has since advertised something else. The place may still lead to it, as a forwarded port does.
    has_left: bool,
}

#[derive(Default, Debug, Serialize, Deserialize)]
struct Records {
    nodes: BTreeMap<u64, Sighting>,
    places: BTreeMap<String, Holder>,
}

/// The records of one node, and their file.
#[derive(Debug)]
pub(super) struct LastAddresses {
    file: Option<PathBuf>,
    /// Locked, because each dialling and accepting thread adds records.
    records: Mutex<Records>,
}

impl LastAddresses {
    /// Without a directory, the records last until the links stop.
    pub(super) fn open(dir: Option<&Path>) -> Self {
        let records = Mutex::new(dir.map(read).unwrap_or_default());
        LastAddresses { file: dir.map(|dir| dir.join(LAST_ADDRESSES)), records }
    }

    /// Records a connection. `listed_as` is the peer's entry in this node's list of peers.
    pub(super) fn met(&self, node: NodeId, sighting: Sighting, listed_as: Option<&PeerAddr>) {
        let mut records = lock(&self.records);
        let (before, own) = (records.nodes.insert(node.0, sighting.clone()), place(&sighting.advertised()));
        let (present, mut is_new) = (place(&sighting.address.into()), false);
        if before.as_ref() != Some(&sighting) {
            // The node has moved or changed. It has left its IP addresses other than the current one. Its host names
            // are assumed to move with it, unless it now advertises a new name.
            let is_renamed = sighting.host.is_some() && before.is_some_and(|it| place(&it.advertised()) != own);
            for (place, holder) in records.places.iter_mut().filter(|(_, holder)| holder.node == node) {
                holder.has_left = if is_ip(place) { *place != present } else { holder.has_left || is_renamed };
            }
            is_new = true;
        }
        let holder = Holder { node, has_left: false };
        for place in listed_as.map(place).into_iter().chain([own]) {
            is_new |= records.places.insert(place, holder) != Some(holder);
        }
        if is_new {
            self.store(&mut records);
        }
    }

    /// Records that `address` leads to `node`. An outdated DNS entry can lead to the wrong node, so a place that
    /// another member holds is not taken over. For the same reason, a place may still lead to a node that has left it.
    /// The node gets such a place back only if it advertises no host name.
    pub(super) fn leads_to(&self, address: &PeerAddr, node: NodeId, members: &[NodeId]) {
        let mut records = lock(&self.records);
        let is_free = records.places.get(&place(address)).is_none_or(|holder| match holder.node == node {
            true => holder.has_left && records.nodes.get(&node.0).is_some_and(|it| it.host.is_none()),
            false => holder.has_left || !members.is_empty() && !members.contains(&holder.node),
        });
        if is_free {
            records.places.insert(place(address), Holder { node, has_left: false });
            self.store(&mut records);
        }
    }

    pub(super) fn sighting(&self, node: NodeId) -> Option<Sighting> {
        lock(&self.records).nodes.get(&node.0).cloned()
    }

    /// Returns whether no member is expected at an address any more: its last node is none of the `members`, or has
    /// moved and is among the `linked` ones. In doubt the result is `false`, because stopping a node needlessly is
    /// better than missing a split brain.
    pub(super) fn is_former(&self, address: &PeerAddr, members: &[NodeId], linked: &[NodeId]) -> bool {
        let holder = lock(&self.records).places.get(&place(address)).copied().filter(|_| !members.is_empty());
        holder.is_some_and(|Holder { node, has_left }| !members.contains(&node) || has_left && linked.contains(&node))
    }

    /// Returns whether `node` is the current holder of `address`, and has not advertised another host name than `host`.
    /// Also true if there is no record of either the node or the address.
    pub(super) fn is_place_of(&self, address: &PeerAddr, node: NodeId, host: Option<&str>) -> bool {
        let records = lock(&self.records);
        let (last, spelling) = (records.nodes.get(&node.0), |host: &str| normalized(host, 0));
        last.is_none_or(|last| last.host.as_deref().map(spelling) == host.map(spelling))
            && records.places.get(&place(address)).map_or(last.is_none(), |it| *it == Holder { node, has_left: false })
    }

    fn store(&self, records: &mut Records) {
        if records.nodes.len() > NODES_MAX || records.places.len() > PLACES_MAX {
            // Over the limit, most records are of former members, so drop them all. Each current member is recorded
            // again when it next connects.
            *records = Records::default();
        }
        if let Some(file) = &self.file
            && let Err(error) = write(file, records)
        {
            log::info!(target: "nodewright::link", "{}: {error}", file.display());
        }
    }
}

fn place(address: &PeerAddr) -> String {
    normalized(&address.host, address.port)
}

fn is_ip(place: &str) -> bool {
    crate::base::address::split(place).0.parse::<IpAddr>().is_ok()
}

/// Does not sync, because a link waits for this thread.
fn write(path: &Path, records: &Records) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut file = private::file_options().create(true).write(true).truncate(true).open(&new)?;
    file.write_all(&serde_json::to_vec(records)?)?;
    std::fs::rename(&new, path)
}

/// A missing or damaged file holds no records.
fn read(dir: &Path) -> Records {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(dir.join(LAST_ADDRESSES))
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.ok().and_then(|_| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// Returns where the node of a directory last met its peers, by their names: each place, and the address of that time.
pub(crate) fn last_addresses(dir: &Path) -> BTreeMap<String, Vec<PeerAddr>> {
    let mut found = BTreeMap::<String, Vec<PeerAddr>>::new();
    let Records { nodes, places } = read(dir);
    for (node, sighting) in nodes {
        let held = places.iter().filter(|(_, holder)| holder.node == NodeId(node));
        let held = held.filter_map(|(place, _)| place.parse().ok());
        found.entry(sighting.name).or_default().extend(held.chain([sighting.address.into()]));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_former_after_its_member_has_moved_or_gone_also_after_a_restart() {
        let dir = std::env::temp_dir().join(format!("nodewright-places-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let at = |text: &str| format!("{text}:7").parse::<PeerAddr>().unwrap();
        let seen = |name: &str, ip: u8, host: Option<&str>| Sighting {
            name: name.into(),
            address: SocketAddr::from(([10, 0, 0, ip], 7)),
            host: host.map(Into::into),
        };
        let [named, plain, gone] = [1, 2, 3].map(NodeId);
        let records = LastAddresses::open(Some(&dir));
        records.met(named, seen("named", 1, Some("old")), Some(&at("old.example")));
        records.met(named, seen("named", 5, Some("New")), None);
        records.leads_to(&at("old"), named, &[named]);
        records.leads_to(&at("10.0.0.5"), named, &[named]);
        records.met(named, seen("named", 1, Some("New")), None);
        records.met(plain, seen("plain", 2, None), Some(&at("listed")));
        records.met(plain, seen("plain", 4, None), None);
        records.leads_to(&at("told"), gone, &[]);
        records.leads_to(&at("listed"), named, &[named, plain]);

        let records = LastAddresses::open(Some(&dir));
        let places = ["old", "old.example", "new", "10.0.0.2", "listed", "10.0.0.4", "told", "10.0.0.5", "unknown"];
        let both = [named, plain];
        let former = Vec::from_iter(places.into_iter().filter(|it| records.is_former(&at(it), &both, &both)));
        assert_eq!(former, ["old", "old.example", "10.0.0.2", "told", "10.0.0.5"]);
        assert_eq!(Vec::from_iter(places.into_iter().filter(|it| records.is_former(&at(it), &both, &[]))), ["told"]);
        assert_eq!(
            Vec::from_iter(places.into_iter().filter(|it| records.is_place_of(&at(it), named, Some("new")))),
            ["new"]
        );
        assert!([None, Some("old")].into_iter().all(|host| !records.is_place_of(&at("new"), named, host)));
        assert_eq!(last_addresses(&dir)["named"], ["10.0.0.5", "new", "old.example", "old", "10.0.0.1"].map(at));
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
