//! The netmap lists the state of each node. This module formats and parses it.
//!
//! ```text
//!   NETMAP GET, GET-ALL      7000=Alive        sorted by the port's text
//!                            7001=Dead
//!                            OK
//!   NETMAP SET               7000=Alive,7001=Dead
//! ```
//!
//! The older command `NETMAP GET` has only two states: a node is `Alive` if clients may send requests to it.

use std::collections::BTreeMap;
use std::fmt;

/// Maximum length of a node's label, in bytes. The label is the port, or `host:port` if two nodes share a port.
pub const PORT_BYTES_MAX: usize = 262;

/// The state of a node in the ring.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum NodeStatus {
    /// The node answers requests.
    Alive,
    /// The node has recently failed to answer.
    Suspect,
    /// The node is unreachable, but is still a member.
    Dead,
    /// The node answers requests, but its disk is full.
    Full,
    /// The node is new and stores no parts yet. Clients still parse this state, but members never report it.
    Joining,
}

impl NodeStatus {
    /// All node states.
    pub const ALL: [NodeStatus; 5] =
        [NodeStatus::Alive, NodeStatus::Suspect, NodeStatus::Dead, NodeStatus::Full, NodeStatus::Joining];

    /// Returns the state that `NETMAP GET` prints: `Alive` or `Dead`.
    pub fn plain(self) -> NodeStatus {
        match self {
            NodeStatus::Alive | NodeStatus::Suspect | NodeStatus::Full => NodeStatus::Alive,
            NodeStatus::Dead | NodeStatus::Joining => NodeStatus::Dead,
        }
    }
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl std::str::FromStr for NodeStatus {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = NodeStatus::ALL.into_iter().find(|status| status.to_string() == text);
        found.ok_or_else(|| format!("'{text}' is not a node state: use Alive, Suspect, Dead, Full or Joining"))
    }
}

/// The state of each node, keyed by its port as text.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Netmap(pub BTreeMap<String, NodeStatus>);

impl Netmap {
    /// Returns the lines of `NETMAP GET` (or, with `all`, of `NETMAP GET-ALL`), without the final `OK`.
    pub fn lines(&self, all: bool) -> Vec<String> {
        if self.0.is_empty() {
            return vec!["(empty)".into()];
        }
        let shown = |status: &NodeStatus| if all { *status } else { status.plain() };
        self.0.iter().map(|(port, status)| format!("{port}={}", shown(status))).collect()
    }

    /// Parses the lines of a reply, up to its `OK`.
    ///
    /// # Errors
    /// Describes the first invalid line.
    pub fn from_lines<'a>(lines: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let own = lines.into_iter().map(str::trim_end).take_while(|line| *line != "OK");
        own.filter(|line| *line != "(empty)").try_fold(Netmap::default(), Netmap::with)
    }

    /// Parses `port=State,port=State`. An empty text gives an empty map.
    ///
    /// # Errors
    /// Describes the first invalid entry.
    #[cfg(feature = "lab")]
    pub fn from_entries(text: &str) -> Result<Self, String> {
        text.split(',').filter(|entry| !entry.is_empty()).try_fold(Netmap::default(), Netmap::with)
    }

    /// Formats the map in the form that [`Netmap::from_entries`] parses.
    #[cfg(feature = "lab")]
    pub fn entries(&self) -> String {
        let entries: Vec<String> = self.0.iter().map(|(port, status)| format!("{port}={status}")).collect();
        entries.join(",")
    }

    fn with(mut self, entry: &str) -> Result<Self, String> {
        let (port, status) = entry.split_once('=').ok_or_else(|| format!("expected port=State, found '{entry}'"))?;
        let plain = |c: char| c.is_ascii_graphic() && !matches!(c, ',' | '=');
        if port.is_empty() || port.len() > PORT_BYTES_MAX || !port.chars().all(plain) {
            return Err(format!("'{port}' is not a valid port"));
        }
        self.0.insert(port.to_owned(), status.parse()?);
        Ok(self)
    }
}

/// The order of addresses in a new ring: by host, then by port as a number. The catalog's `apply` uses it, so it
/// must never change, and does not share the parser of other addresses.
pub(super) fn place_of(address: &str) -> (&str, u32, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host, port.parse().unwrap_or(u32::MAX), port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn two_states_for_the_old_verb_five_for_the_new() {
        let map = Netmap::from_entries("7004=Joining,7001=Dead,7000=Alive,7002=Suspect,10000=Full").expect("is a map");
        assert_eq!(map.lines(false), ["10000=Alive", "7000=Alive", "7001=Dead", "7002=Alive", "7004=Dead"]);
        assert_eq!(map.lines(true), ["10000=Full", "7000=Alive", "7001=Dead", "7002=Suspect", "7004=Joining"]);
        assert_eq!(Netmap::default().lines(true), ["(empty)"]);
    }

    #[test]
    fn what_is_no_map_is_refused() {
        for none in ["7000", "=Alive", "7000=alive", "7000=Alive=Dead", "70 00=Alive", "7000=Alive;7001=Dead"] {
            assert!(Netmap::from_entries(none).is_err(), "{none}");
        }
        assert_eq!(Netmap::from_lines(["(empty)", "OK"]), Ok(Netmap::default()));
        assert_eq!(
            Netmap::from_lines(["7000=Dead\r", "OK\r", "junk"]).map(|map| map.entries()),
            Ok("7000=Dead".into())
        );
        assert!(Netmap::from_lines(["ERR busy"]).is_err());
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(ports in prop::collection::btree_map("[0-9]{1,5}|[a-z.:0-9]{1,20}", 0..5usize, 0..9)) {
            let map = Netmap(ports.into_iter().map(|(port, at)| (port, NodeStatus::ALL[at])).collect());
            prop_assert_eq!(Netmap::from_entries(&map.entries()), Ok(map.clone()));
            let lines = map.lines(true);
            prop_assert_eq!(Netmap::from_lines(lines.iter().map(String::as_str)), Ok(map));
        }
    }
}
