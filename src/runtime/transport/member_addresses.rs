//! The addresses through which a joining node connects to all members, although their configurations do not list it.
//! The module `dial` has the threads that dial them.
//!
//! The joining node dials its seed nodes. Each member that accepts it sends further addresses in the handshake:
//! all configured members and all nodes that joined earlier. The joining node dials these addresses too.
//! The configured members never dial the joining node, so they need no configuration, storage or agreement for it. Only
//! other joining nodes dial it. Once it knows a second member, the joining node no longer depends on any single member.
//! Two nodes that join at the same time also find each other: a member that accepts both sends the earlier node's
//! address to the later node.
//!
//! The addresses are stored in a file, so the next start needs no seed node. Each address is dialled as long as
//! the node runs. A member with a host name is known by that name, which is resolved at each dial. A member without
//! one that moves is dialled at both its old and its new address. An address may get a new owner, so a connection stays
//! only if it leads to this node's cluster, or to a member that has lost its disk and still has the address at which it
//! was last met (see `last_addresses`).

use super::config::PeerAddr;
use super::peer::lock;
use super::private;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io};

/// Longest file of addresses that is read.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The addresses that a joining node dials.
#[derive(Debug)]
pub(super) struct MemberAddresses {
    /// Locked, because every dialling thread may add addresses.
    /// An address with `true` leads to another cluster, and is not stored.
    addresses: Mutex<BTreeMap<PeerAddr, bool>>,
    file: Option<PathBuf>,
    max: usize,
}

impl MemberAddresses {
    /// Creates an empty set that holds at most `max` addresses.
    pub(super) fn new(file: Option<PathBuf>, max: usize) -> Self {
        MemberAddresses { addresses: Mutex::default(), file, max }
    }

    /// Adds an address. Returns false if it is already known or the set is full.
    pub(super) fn add(&self, address: &PeerAddr) -> bool {
        let mut addresses = lock(&self.addresses);
        let is_new = addresses.len() < self.max && !addresses.contains_key(address);
        if is_new {
            addresses.insert(address.clone(), false);
            self.store(&addresses);
        }
        is_new
    }

    /// Records whether a node of another cluster answers at a known address.
    pub(super) fn set_foreign(&self, address: &PeerAddr, is_foreign: bool) {
        let mut addresses = lock(&self.addresses);
        if addresses.get_mut(address).is_some_and(|was| std::mem::replace(was, is_foreign) != is_foreign) {
            self.store(&addresses);
        }
    }

    /// Calls `publish` with the addresses that have a host name. The set stays locked meanwhile, so that an older list
    /// from another thread cannot overwrite a newer one.
    pub(super) fn with_host_names(&self, publish: impl FnOnce(&[PeerAddr])) {
        let addresses = lock(&self.addresses);
        publish(&Vec::from_iter(addresses.keys().filter(|it| it.host_name().is_some()).cloned()));
    }

    /// Replaces the file's content with the addresses, one per line.
    fn store(&self, addresses: &BTreeMap<PeerAddr, bool>) {
        let lines = addresses.iter().filter(|(_, is_foreign)| !**is_foreign).map(|(address, _)| format!("{address}\n"));
        if let Some(file) = &self.file
            && let Err(error) = private::replace(file, String::from_iter(lines).as_bytes())
        {
            log::warn!(target: "nodewright::link", "{}: {error}: the next start needs a seed node", file.display());
        }
    }
}

/// Reads the member addresses stored by an earlier incarnation. A missing file gives an empty list.
///
/// # Errors
/// The file cannot be read, or a line is not an address.
pub fn known_members(file: &Path) -> Result<Vec<PeerAddr>, String> {
    let read = match fs::metadata(file) {
        Ok(about) if about.len() > FILE_BYTES_MAX => return Err("too long for a list of members".into()),
        Ok(_) => fs::read_to_string(file),
        Err(error) => Err(error),
    };
    match read {
        Ok(text) => text.lines().map(|line| line.parse::<PeerAddr>().map_err(|error| error.to_string())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn addresses_are_kept_read_again_and_bounded() {
        let dir = std::env::temp_dir().join(format!("nodewright-joiner-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a temporary directory");
        let file = dir.join("members");
        assert_eq!(known_members(&file), Ok(vec![]), "a first start");
        let address = |text: &str| text.parse::<PeerAddr>().expect("an address");
        let member_addresses = MemberAddresses::new(Some(file.clone()), 2);
        assert!(member_addresses.add(&address("127.0.0.1:7001")) && member_addresses.add(&address("beta@node-b:7002")));
        assert!(!member_addresses.add(&address("127.0.0.1:7001")), "known");
        assert!(!member_addresses.add(&address("127.0.0.1:7003")), "no room");
        let kept: BTreeSet<PeerAddr> = known_members(&file).expect("it reads").into_iter().collect();
        assert_eq!(kept, BTreeSet::from([address("127.0.0.1:7001"), address("beta@node-b:7002")]));
        fs::write(&file, "no address\n").expect("written");
        assert!(known_members(&file).is_err());
        fs::remove_dir_all(&dir).expect("removed");
    }
}
