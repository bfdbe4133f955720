//! Where this node last met each peer. The node never dials these addresses: `cluster recover` asks there whether the
//! cluster still runs.

use super::peer::lock;
use super::private;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// The file in a node's directory. It holds one JSON object, from names to addresses.
pub(crate) const LAST_ADDRESSES: &str = "last_addresses";
/// Twice the members of the largest log.
const ROWS_MAX: usize = 512;
const FILE_BYTES_MAX: u64 = 1 << 20;

/// See the module.
#[derive(Debug)]
pub(super) struct LastAddresses {
    file: PathBuf,
    /// Locked, because each dialling and accepting thread adds rows.
    rows: Mutex<BTreeMap<String, SocketAddr>>,
}

impl LastAddresses {
    pub(super) fn open(dir: &Path) -> Self {
        LastAddresses { file: dir.join(LAST_ADDRESSES), rows: Mutex::new(last_addresses(dir)) }
    }

    pub(super) fn record(&self, name: &str, address: SocketAddr) {
        let mut rows = lock(&self.rows);
        if rows.get(name) == Some(&address) {
            return;
        }
        if rows.len() >= ROWS_MAX {
            // Most rows are of former members. The others return with the next connection.
            rows.clear();
        }
        rows.insert(name.into(), address);
        if let Err(error) = self.store(&rows) {
            log::info!(target: "nodewright::link", "{}: {error}", self.file.display());
            rows.remove(name);
        }
    }

    /// Does not sync, because a link waits for this thread.
    fn store(&self, rows: &BTreeMap<String, SocketAddr>) -> io::Result<()> {
        let new = self.file.with_added_extension("new");
        let mut file = private::file_options().create(true).write(true).truncate(true).open(&new)?;
        file.write_all(&serde_json::to_vec(rows)?)?;
        std::fs::rename(&new, &self.file)
    }
}

/// Returns the addresses that a node's directory holds, by name. A missing or damaged file holds none.
pub(crate) fn last_addresses(dir: &Path) -> BTreeMap<String, SocketAddr> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(dir.join(LAST_ADDRESSES))
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.ok().and_then(|_| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}
