//! Scopes: the events that a model explores, in addition to every order of message arrival.

use super::change::Change;
use nodewright::protocol::delivery::{Delivery, Guarantee, Mutant};
use std::fmt;

/// Limits for each kind of event in a delivery model.
#[derive(Clone, Debug)]
pub struct Scope {
    pub rung: Delivery,
    pub mutant: Option<Mutant>,
    /// How often each node broadcasts, at any time.
    pub broadcasts: [u8; 3],
    /// Maximum number of crashes, each before a step or between two effects of a step.
    /// At most one node at a time is down or still rejoining.
    pub crashes: u8,
    /// Maximum number of restarts without state, at any time.
    pub restarts: u8,
    /// Whether a crashed incarnation may be excluded. Each node learns of the exclusion at its own time.
    pub ends: bool,
    /// Whether a crashed incarnation may be suspected, by each node at its own time.
    pub suspicions: bool,
    /// Maximum number of false suspicions. They can be withdrawn at any time.
    pub mistakes: u8,
    /// Maximum number of timers that fire while messages are in flight. Other timers wait for all messages to arrive.
    pub hurried: u8,
    /// Maximum search depth in steps. With a limit, the check is not exhaustive.
    pub depth: Option<usize>,
    /// Whether agreement also covers messages that crashed incarnations delivered.
    pub uniform: bool,
    /// A change of the voters. Without one, the three voters are configured.
    pub change: Option<Change>,
}

impl Scope {
    /// Two senders, one broadcast each, one crash and nothing else.
    pub fn new(rung: Delivery) -> Self {
        Scope {
            rung,
            mutant: None,
            broadcasts: [1, 1, 0],
            crashes: 1,
            restarts: 0,
            ends: false,
            suspicions: false,
            mistakes: 0,
            hurried: 0,
            depth: None,
            change: None,
            uniform: matches!(rung.guarantee(), Guarantee::Uniform | Guarantee::UniformAllAck),
        }
    }

    /// One sender; a node crashes and comes back without memory, and when it
    /// has joined, another crashes.
    pub fn rolling_restart(rung: Delivery) -> Self {
        Scope { broadcasts: [1, 0, 0], crashes: 2, restarts: 1, ..Scope::new(rung) }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.rung)?;
        if let Some(mutant) = self.mutant {
            write!(f, " with {mutant:?}")?;
        }
        if let Some(Change(before, after)) = self.change {
            write!(f, ", from {before} to {after}")?;
        }
        let [a, b, c] = self.broadcasts;
        write!(f, ", {a}+{b}+{c} broadcasts, {} crash(es)", self.crashes)?;
        for (count, what) in
            [(self.restarts, "restart(s)"), (self.mistakes, "false suspicion(s)"), (self.hurried, "hurried timer(s)")]
        {
            if count > 0 {
                write!(f, ", {count} {what}")?;
            }
        }
        for (has, what) in [(self.ends, "ends"), (self.suspicions, "suspicions")] {
            if has {
                write!(f, ", {what}")?;
            }
        }
        match self.depth {
            Some(depth) => write!(f, ", only {depth} steps far"),
            None => Ok(()),
        }
    }
}
