//! The file `IDENTITY` contains the replica's random id and its node. So a node detects another node's directory, and
//! an emptied directory becomes a new replica.

use crate::base::id::NodeId;
use crate::component::DiskOp;

/// The file in the log's directory that names the node and the replica.
pub const IDENTITY: &str = "IDENTITY";

/// Returns the node and the replica id in the content of the file [`IDENTITY`]; `None` if it is damaged.
pub fn read_identity(bytes: &[u8]) -> Option<(NodeId, u64)> {
    let (said, sum) = std::str::from_utf8(bytes).ok()?.split_once("sum ")?;
    let mut numbers = said.lines().filter_map(|line| u64::from_str_radix(line.split_once(' ')?.1, 16).ok());
    let identity = (NodeId(numbers.next()?), numbers.next()?);
    (sum.trim() == format!("{:08x}", crc32c::crc32c(said.as_bytes()))).then_some(identity)
}

/// Returns the write of an identity to the file `name`.
pub(super) fn write_identity(name: &str, node: NodeId, replica: u64) -> DiskOp {
    let said = format!("node {:016x}\nreplica {replica:016x}\n", node.0);
    let sum = crc32c::crc32c(said.as_bytes());
    DiskOp::Replace { name: name.into(), bytes: format!("{said}sum {sum:08x}\n").into() }
}
