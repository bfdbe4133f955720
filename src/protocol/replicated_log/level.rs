//! The rules by which all replicas decide entries: the cluster level, and the limits of the state machines.
//!
//! | level | entries, snapshots and hashes | limits | an entry that cannot be decoded |
//! |---|---|---|---|
//! | 1 | those of the release c7e58cf | recorded in each directory | is reported, and has no effect |
//! | 2 to 4 | name their level | replicated | disables the replica |
//!
//! A new command, another result of a command, or another built-in state machine needs a new level.
//! A replica applies the entries
//! of all levels, but writes only from [`LEVEL_MIN`] on. So no code outside `apply` and the loading of a directory needs to
//! know the lower levels.

use super::mix;
use crate::base::id::Kind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The highest cluster level that this program knows.
pub const LEVEL_MAX: u8 = 4;
/// The lowest cluster level at which this program writes, and the lowest that its peers must know. A cluster below it
/// rises by itself: see [`super::upgrade`].
pub(super) const LEVEL_MIN: u8 = 3;
/// The channel of [`RuleChange`], and the tag of the snapshot section with the [`Rules`].
pub(super) const RULES: Kind = Kind::of("replicated_log.rules");
/// The prefix before the level of an entry. Entries of level 1 have none: they begin with a varint, and postcard never
/// encodes one with this padding.
const MARK: [u8; 2] = [0x80, 0];

/// Values of [`StateMachine::limits`](super::StateMachine::limits), by name.
pub(super) type Limits = BTreeMap<String, u64>;

/// The cluster level and the limits. They are part of the replicated state.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct Rules {
    pub(super) level: u8,
    pub(super) limits: Limits,
    /// The configured values that last became limits. A node's configuration replaces a limit only if it differs from
    /// these, so an unchanged one does not undo an operator's `SetLimits`.
    pub(super) settings: Limits,
}

/// A command of the log itself.
#[derive(Serialize, Deserialize, Debug)]
pub(super) enum RuleChange {
    /// Ends the entries of the release 4a6ecef. See [`super::old_data::first_release`].
    EndFirstRelease,
    /// Raises the level, if all members are among the replicas that have marked their directories.
    RaiseLevel {
        rules: Rules,
        confirmed: Vec<u64>,
    },
    SetLimits(Limits),
    /// Sets the limits that have no value yet, for a service that was added after the start of the group.
    AddLimits(Limits),
    /// All voters have these settings. Those that have changed become limits.
    Configure(Limits),
}

impl Rules {
    pub(super) fn new(level: u8, limits: Limits) -> Self {
        Rules { level, settings: limits.clone(), limits }
    }

    /// Applies a committed change in a group with these members.
    pub(super) fn change(&mut self, change: RuleChange, mut members: impl Iterator<Item = u64>) {
        match change {
            RuleChange::RaiseLevel { rules, confirmed } => {
                if rules.level > self.level && members.all(|member| confirmed.contains(&member)) {
                    match self.level {
                        1 => *self = rules,
                        // Take only the level. The entry's rules list each limit as a setting, so the nodes' real
                        // settings would look changed, and would undo an operator's value.
                        _ => self.level = rules.level,
                    }
                }
            }
            RuleChange::EndFirstRelease => {}
            _ if self.level == 1 => {}
            RuleChange::SetLimits(limits) => self.limits.extend(limits),
            RuleChange::AddLimits(settings) => self.adopt(self.without_limit(settings)),
            RuleChange::Configure(settings) => self.adopt(self.changed(settings)),
        }
    }

    /// Returns those of the settings for which there is no limit yet.
    pub(super) fn without_limit(&self, mut settings: Limits) -> Limits {
        settings.retain(|name, _| !self.limits.contains_key(name));
        settings
    }

    /// Returns those of the settings that had another value before.
    pub(super) fn changed(&self, mut settings: Limits) -> Limits {
        settings.retain(|name, value| self.settings.get(name).is_some_and(|before| before != value));
        settings
    }

    fn adopt(&mut self, settings: Limits) {
        self.limits.extend(settings.clone());
        self.settings.extend(settings);
    }

    /// Returns the share of the rules in the state's hash, which is 0 at level 1.
    pub(super) fn hash(&self) -> u64 {
        match self.level {
            1 => 0,
            level => {
                let values = self.limits.values().chain(self.settings.values());
                values.fold(mix(level.into()), |hash, value| mix(hash ^ value))
            }
        }
    }
}

impl RuleChange {
    pub(super) fn encode(&self) -> bytes::Bytes {
        let mut out = Vec::new();
        crate::base::codec::put_head(&mut out, self);
        out.into()
    }
}

/// Begins an entry of this level.
pub(super) fn put_level(out: &mut Vec<u8>, level: u8) {
    if level > 1 {
        out.extend([MARK[0], MARK[1], level]);
    }
}

/// Returns the level of an entry, and the length of its mark.
pub(super) fn take_level(entry: &[u8]) -> (u8, usize) {
    entry.strip_prefix(&MARK).and_then(<[u8]>::first).map_or((1, 0), |level| (*level, MARK.len() + 1))
}

/// Returns the first limit that has different values, with both values.
pub(super) fn difference<'a>(one: &'a Limits, other: &Limits) -> Option<(&'a str, u64, u64)> {
    one.iter().find_map(|(name, value)| Some((name.as_str(), *value, *other.get(name).filter(|it| *it != value)?)))
}

/// The cluster level and the limits, as one node knows them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LevelStatus {
    /// The cluster level. `None` while the node is loading, joining or disabled.
    pub level: Option<u8>,
    /// The limits in force, such as `documents.bytes_max`. Limits with `bytes` in their name count bytes.
    pub limits: BTreeMap<String, u64>,
    /// The members of the replicated log.
    pub nodes: Vec<NodeVersion>,
    /// Why this node does not work with some of its peers. Each text names the peer and the remedy.
    pub conflicts: Vec<String>,
    /// Set while the recorded limits may be lower than those of the version that wrote the log. Data may then be
    /// missing. The text names the remedy.
    pub doubt: Option<String>,
    /// Set while the cluster is below level 3, as an old release has left it. The level rises by itself, and writes wait
    /// until then. The text names what stands in the way, such as a member that is down, and the remedy.
    pub writes_wait: Option<String>,
    /// Other things that an operator should read.
    pub warnings: Vec<String>,
    /// Set while this node's wall clock differs from the cluster's time by 5 s or more.
    pub wrong_clock: Option<String>,
    /// Set while a second cluster claims the place of this one. The text is also among the conflicts.
    pub rival: Option<String>,
}

impl LevelStatus {
    pub(super) fn texts(&self) -> impl Iterator<Item = &String> {
        self.conflicts.iter().chain(&self.doubt).chain(&self.warnings)
    }
}

/// The program that a member runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeVersion {
    /// The name of the node, or its id if this node has never met it.
    pub name: String,
    /// The version of Nodewright. `None` if the node is not connected.
    pub version: Option<String>,
    /// The highest cluster level that the program knows. `None` as for `version`.
    pub level_max: Option<u8>,
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_rules: RuleChange, Rules);
