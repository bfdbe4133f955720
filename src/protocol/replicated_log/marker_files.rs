//! The small text files beside the log: `FORMAT` and `LIMITS` ([`DirectoryMarkers`]), [`IDENTITY`], and `NAMES`
//! ([`Names`]).

use super::level::Limits;
use super::signal::Host;
use super::state::ReplicatedState;
use crate::base::id::NodeId;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::collections::BTreeMap;
use std::io;

/// The file in the log's directory that names the lowest level that a program must know.
pub const FORMAT: &str = "FORMAT";
/// The file in the log's directory that records the limits of level 1.
pub const LIMITS: &str = "LIMITS";
const REPLAY_FROM: &str = "replay_from";

/// The files `FORMAT` and `LIMITS`, which say how a directory must be read.
///
/// `FORMAT` names the lowest cluster level that a program must know. `LIMITS` holds the limits with which the entries
/// of level 1 were applied. The releases of level 1 wrote no `LIMITS`, so the first start of a later program records
/// the configured values. These may be wrong, so the file also names the snapshot from which that start has replayed
/// the log:
///
/// ```text
///   documents.bytes_max = 1073741824
///   replay_from = 1
/// ```
///
/// While that line exists, the snapshot and all later entries are kept, and each start replays them. So the operator
/// can still correct a value. The line is removed when a replay has refused no write because of a limit, or when the
/// level rises.
#[derive(Default)]
pub(super) struct DirectoryMarkers {
    /// The level that `FORMAT` had at the start.
    found_level: u8,
    /// The level that this incarnation has synced. An earlier sync may have failed.
    synced_level: u8,
    marking: Option<(Token, u8)>,
    limits: Limits,
    replay_from: Option<u64>,
    /// The last index of the log at the start, until the replay has reached it.
    replay_to: Option<u64>,
    settling: Option<Token>,
    doubt: Option<String>,
}

/// Returns the write of the file `FORMAT`.
pub(super) fn write_format(level: u8) -> DiskOp {
    DiskOp::Replace { name: FORMAT.into(), bytes: format!("nodewright replicated log, version {level}\n").into() }
}

/// Returns the level in the content of the file `FORMAT`; `None` if it is damaged.
pub fn format_level(bytes: &[u8]) -> Option<u32> {
    std::str::from_utf8(bytes).ok()?.trim().rsplit(' ').next()?.parse().ok()
}

/// Returns the write of the file `LIMITS`.
pub(super) fn write_limits<'a>(lines: impl Iterator<Item = (&'a str, u64)>) -> DiskOp {
    let text: String = lines.map(|(name, value)| format!("{name} = {value}\n")).collect();
    DiskOp::Replace { name: LIMITS.into(), bytes: text.into() }
}

impl DirectoryMarkers {
    /// Reads `FORMAT`, or returns why a program that knows the levels up to `level_max` cannot use the directory.
    pub(super) fn read_format(&mut self, bytes: &[u8], level_max: u8) -> Result<(), String> {
        let level = format_level(bytes)
            .ok_or(format!("{FORMAT} is damaged: copy that file from a backup or from another node"))?;
        self.found_level = u8::try_from(level).ok().filter(|level| *level <= level_max).ok_or(format!(
            "the directory is of version {level}, this program reads up to {level_max}: use a newer program"
        ))?;
        Ok(())
    }

    /// Reads `LIMITS`, which a person may have edited.
    pub(super) fn read_limits(&mut self, bytes: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(bytes);
        for (at, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            match line.split_once('=').and_then(|(name, value)| Some((name.trim(), value.trim().parse().ok()?))) {
                Some((name, value)) => _ = self.limits.insert(name.into(), value),
                None if line.is_empty() => {}
                None => {
                    return Err(format!(
                        "line {} of replicated_log/{LIMITS} cannot be read (nothing was changed): write NAME = DIGITS, \
                         without a unit, and save the file as UTF-8",
                        at + 1
                    ));
                }
            }
        }
        self.replay_from = self.limits.remove(REPLAY_FROM);
        Ok(())
    }

    /// Returns the highest level that `FORMAT` had at the start or has been given since, even if that write is still
    /// under way.
    pub(super) fn level(&self) -> u8 {
        self.found_level.max(self.synced_level).max(self.marking.map_or(1, |(_, level)| level))
    }

    /// Returns the recorded limits of level 1.
    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns the snapshot that must stay, together with all later entries.
    pub(super) fn replay_from(&self) -> Option<u64> {
        self.replay_from
    }

    /// Returns why the recorded limits may be wrong, and the remedy.
    pub(super) fn doubt(&self) -> Option<&String> {
        self.doubt.as_ref()
    }

    fn write_limits(&self) -> DiskOp {
        let limits = self.limits.iter().map(|(name, value)| (name.as_str(), *value));
        write_limits(limits.chain(self.replay_from.map(|index| (REPLAY_FROM, index))))
    }

    /// Begins the replay from `state` to the index `last`. Returns the write of the limits that are not recorded yet.
    pub(super) fn start(&mut self, state: &ReplicatedState, last: u64) -> Option<DiskOp> {
        self.replay_from.take_if(|index| *index != state.applied);
        self.replay_to = Some(last);
        (state.rules().level == 1 && state.rules().limits != self.limits).then(|| {
            (self.limits, self.replay_from) = (state.rules().limits.clone(), Some(state.applied));
            self.write_limits()
        })
    }

    /// Returns whether it is still unknown if the recorded limits are in doubt.
    pub(super) fn awaits_replay(&self) -> bool {
        self.replay_from.is_some() && self.replay_to.is_some()
    }

    /// Once the replay has ended, decides whether the recorded limits can be trusted. `log_end` is the current last
    /// index of the log: a leader may have truncated the log since the start.
    pub(super) fn settle(&mut self, state: &ReplicatedState, log_end: u64, cx: &mut Context<'_, impl Host>) {
        if self.replay_from.is_none() || state.is_undecided() {
            return;
        }
        let has_ended = self.replay_to.take_if(|last| state.applied >= log_end.min(*last)).is_some();
        if state.rules().level > 1 || has_ended && state.refused_for_room() == 0 {
            (self.replay_from, self.doubt) = (None, None);
            self.settling = Some(cx.disk(self.write_limits()));
        } else if has_ended {
            let doubt = format!(
                "replaying the log refused {} for lack of room, and the version that wrote the log did not record its \
                 limits. If they were higher, data is missing now, but not lost: stop all nodes, write the earlier \
                 value into replicated_log/{LIMITS} of each, and start them. If that file is right, run `nodewright \
                 upgrade --accept-limits`. Until then, writes wait, and the whole log is kept",
                crate::base::words::counted(state.refused_for_room(), "write")
            );
            self.doubt = Some(doubt);
        }
    }

    /// Returns the write that must be durable before a snapshot of `state`, so that no older program reads it.
    pub(super) fn guard(&self, state: &ReplicatedState) -> Option<DiskOp> {
        (state.reader_level() > self.found_level.max(self.synced_level).max(1))
            .then(|| write_format(state.reader_level()))
    }

    /// Returns the writes that must be durable before a snapshot that replaces the whole log.
    pub(super) fn adopt(&mut self, state: &ReplicatedState) -> Vec<DiskOp> {
        (self.replay_from, self.doubt) = (None, None);
        let limits = (state.rules().level == 1 && !state.rules().limits.is_empty()).then(|| {
            self.limits = state.rules().limits.clone();
            self.write_limits()
        });
        self.guard(state).into_iter().chain(limits).collect()
    }

    /// Writes `level` to `FORMAT`, so that older programs refuse the directory. Returns the level that is durable so
    /// far.
    pub(super) fn mark(&mut self, level: Option<u8>, cx: &mut Context<'_, impl Host>) -> u8 {
        if let Some(level) = level.filter(|level| *level > self.synced_level && self.marking.is_none()) {
            self.marking = Some((cx.disk(write_format(level.max(self.found_level))), level));
        }
        self.synced_level
    }

    /// Handles the end of a disk operation. Returns whether it was a write of these files.
    ///
    /// After a failure, a file has its old or its new content. Both are safe, and a later request or start tries again.
    pub(super) fn finished(&mut self, token: Token, result: &io::Result<DiskDone>) -> bool {
        let marked = self.marking.take_if(|(it, _)| *it == token);
        if let (Some((_, level)), Ok(_)) = (marked, result) {
            self.synced_level = level;
        }
        marked.is_some() || self.settling == Some(token)
    }
}

/// The file in the log's directory that holds the replica's random id and its node's id. With it, a node detects
/// another node's directory, and an emptied directory becomes a new replica.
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

pub(super) const NAMES: &str = "NAMES";
/// Above this number of names, those of former members are dropped.
const NAMES_MAX: usize = 256;

/// The names of the members, as this replica last saw them. Operators need them most for nodes that are down.
///
/// The file `NAMES` has one line for each member, also for former ones, because a service may still list them. It is
/// not part of the replicated state, and may be lost.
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

    /// Returns whether `token` belongs to the write of the file. A failed write only leaves older names.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_and_a_damaged_format_are_told_apart() {
        let read = |text: &str| DirectoryMarkers::default().read_format(text.as_bytes(), 1);
        assert_eq!(read("nodewright replicated log, version 1\n"), Ok(()));
        assert_eq!(
            read("nodewright replicated log, version 2\n"),
            Err("the directory is of version 2, this program reads up to 1: use a newer program".into())
        );
        assert!(read("junk").is_err_and(|why| why.contains("damaged")));
    }

    #[test]
    fn limits_are_read_as_editors_save_them() {
        let mut marks = DirectoryMarkers::default();
        assert_eq!(marks.read_limits("\u{feff}a.max=5 # was 4\r\n\r\n replay_from = 7".as_bytes()), Ok(()));
        assert_eq!((marks.limits(), marks.replay_from()), (&Limits::from([("a.max".into(), 5)]), Some(7)));
        assert!(marks.read_limits(b"\na.max = 5MiB").is_err_and(|why| why.contains("line 2")));
    }
}
