//! The names of the members, as this replica last saw them. Operators need them most for nodes that are down.
//!
//! The file `NAMES` has one line for each member, also for former ones: the ring may still list them.
//! It is no part of the replicated state, and may be lost.

use super::signal::Host;
use crate::base::id::NodeId;
use crate::component::{Context, DiskOp, Token};
use std::collections::BTreeMap;

pub(super) const NAMES: &str = "NAMES";
/// Above this number of names, those of former members are dropped.
const NAMES_MAX: usize = 256;

/// See the module.
#[derive(Default)]
pub(super) struct Names {
    names: BTreeMap<NodeId, String>,
    writing: Option<Token>,
}

impl Names {
    /// Reads the file, and skips damaged lines.
    pub(super) fn read(bytes: &[u8]) -> Self {
        let entry = |line: &str| {
            let (id, name) = line.split_once(' ')?;
            Some((NodeId(u64::from_str_radix(id, 16).ok()?), name.to_owned()))
        };
        Names { names: String::from_utf8_lossy(bytes).lines().filter_map(entry).collect(), writing: None }
    }

    /// Takes the names of the connected members, and stores any change.
    pub(super) fn update(&mut self, members: impl Iterator<Item = NodeId>, own: &str, cx: &mut Context<'_, impl Host>) {
        let name = |node: NodeId| match cx.members().get(node) {
            Some(peer) => Some(peer.name.to_string()),
            None if node == cx.me().node => Some(own.to_owned()),
            None => self.names.get(&node).cloned(),
        };
        let mut names = if self.names.len() < NAMES_MAX { self.names.clone() } else { BTreeMap::new() };
        names.extend(members.filter_map(|node| Some((node, name(node)?))));
        if names != self.names && self.writing.is_none() {
            let text: String = names.iter().map(|(node, name)| format!("{:016x} {name}\n", node.0)).collect();
            self.writing = Some(cx.disk(DiskOp::Replace { name: NAMES.into(), bytes: text.into() }));
            self.names = names;
        }
    }

    /// Returns whether the disk operation that has ended was this machine's. A failure only leaves older names.
    pub(super) fn finished(&mut self, token: Token) -> bool {
        self.writing.take_if(|writing| *writing == token).is_some()
    }

    /// Returns the name of a node, or else its id.
    pub(super) fn of(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }

    pub(super) fn all(&self) -> &BTreeMap<NodeId, String> {
        &self.names
    }
}
