//! The two small files that say how a directory must be read.
//!
//! `FORMAT` names the lowest level that a program must know. `LIMITS` holds the limits by which the entries of level 1
//! were decided. The releases of level 1 wrote no `LIMITS`, so the first start records the configured values.
//! These may be wrong. So the file also names the snapshot from which that start has replayed:
//!
//! ```text
//!   documents.bytes_max = 1073741824
//!   replay_from = 1
//! ```
//!
//! While that line exists, the snapshot and all later entries stay, and each start replays them. So the operator can
//! correct a value. The line goes when a replay has refused nothing for lack of room, or when the level rises.

use super::level::Limits;
use super::signal::Host;
use super::state::ReplicatedState;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::io;

/// The file in the log's directory that names the lowest level that a program must know.
pub const FORMAT: &str = "FORMAT";
/// The file in the log's directory that records the limits of level 1.
pub const LIMITS: &str = "LIMITS";
const REPLAY_FROM: &str = "replay_from";

/// See the module.
#[derive(Default)]
pub(super) struct FolderMarks {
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

impl FolderMarks {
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

    /// Returns the level that `FORMAT` had at the start, or with which it is marked since.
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

    /// Judges the replay once it has ended. `log_end` is the last index of the log now, because a leader may have
    /// replaced the last entries of the start with fewer ones.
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

    /// Closes the directory to programs below `level`. Returns the level that is durable so far.
    pub(super) fn mark(&mut self, level: Option<u8>, cx: &mut Context<'_, impl Host>) -> u8 {
        if let Some(level) = level.filter(|level| *level > self.synced_level && self.marking.is_none()) {
            self.marking = Some((cx.disk(write_format(level.max(self.found_level))), level));
        }
        self.synced_level
    }

    /// Handles the end of a disk operation. Returns whether the operation was one of this machine.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_and_a_damaged_format_are_told_apart() {
        let read = |text: &str| FolderMarks::default().read_format(text.as_bytes(), 1);
        assert_eq!(read("nodewright replicated log, version 1\n"), Ok(()));
        assert_eq!(
            read("nodewright replicated log, version 2\n"),
            Err("the directory is of version 2, this program reads up to 1: use a newer program".into())
        );
        assert!(read("junk").is_err_and(|why| why.contains("damaged")));
    }

    #[test]
    fn limits_are_read_as_editors_save_them() {
        let mut marks = FolderMarks::default();
        assert_eq!(marks.read_limits("\u{feff}a.max=5 # was 4\r\n\r\n replay_from = 7".as_bytes()), Ok(()));
        assert_eq!((marks.limits(), marks.replay_from()), (&Limits::from([("a.max".into(), 5)]), Some(7)));
        assert!(marks.read_limits(b"\na.max = 5MiB").is_err_and(|why| why.contains("line 2")));
    }
}
