//! What the log knows about the database of a type. This is replicated state, so no rule here may ever change.
//!
//! The database is written behind the log. Each change is stored in the ledger first. From time to time, a command
//! packs states into a *shipment*, an immutable batch. Any node may write it to the database, even twice or late, and a
//! second command then drops it from the log. So the newest state of a key is in the ledger, else in the open shipment,
//! else in the database.
//!
//! Shipments form a chain. The database accepts only the next one, and keeps the *head* of the last. If the log does
//! not know that head, the database is older than the log, newer, or of another cluster.

use nodewright::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Names a shipment.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Head {
    pub number: u64,
    /// Differs between two histories that have reached the same number.
    pub stamp: u64,
    /// The number of the last shipment that has emptied the database.
    pub cleared: u64,
}

/// PostgreSQL's timeline: a period in the history of a server and its standbys. Each promotion begins one with a higher
/// number.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timeline {
    /// Identifies the database system. A restore from a dump makes a new one, whose timelines count from the start
    /// again.
    pub system: u64,
    pub number: u32,
}

impl Timeline {
    pub(super) fn is_before(self, other: Timeline) -> bool {
        self.system == other.system && self.number < other.number
    }
}

#[derive(Serialize, Deserialize, Clone)]
pub(super) struct Shipment {
    pub(super) head: Head,
    /// Empty bytes delete a state.
    pub(super) states: BTreeMap<String, Bytes>,
}

impl Shipment {
    pub(super) fn clears(&self) -> bool {
        self.head.cleared == self.head.number
    }
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Default)]
pub(super) enum Phase {
    #[default]
    Unused,
    Database,
    /// The states up to this key are back in the ledger.
    Returning(String),
    Returned,
}

/// A command of the write-behind. Each is harmless if it is applied twice, so any node may propose or repeat it.
#[derive(Serialize, Deserialize, Clone)]
pub enum ShippingStep {
    /// Begins to use a new database.
    Attach,
    Pack,
    Confirm(Head),
    /// `Return` begins to move the states from the database to the ledger. `Resume` ends or undoes that move.
    Return,
    Resume,
    /// Imports the page of states after a key, which was read at this head. An empty page is the last one.
    Import(Head, String, Vec<(String, Bytes)>),
    /// Packs no shipment and imports nothing for this time, so that a backup of the database fits one of the cluster.
    Pause(Duration),
    /// An operator accepts a database. The fields are the log's confirmed head, and the database's head.
    Adopt(Head, Head),
    /// Sets the log's timeline to the second field, if it still equals the first.
    Follow(Option<Timeline>, Timeline),
}

/// The heads that a database which fits the log can have, and its earliest acceptable timeline.
#[derive(Clone, Copy, Default)]
pub(super) struct Heads {
    pub(super) confirmed: Head,
    pub(super) open: Option<Head>,
    pub(super) timeline: Option<Timeline>,
}

impl Heads {
    pub(super) fn has(&self, head: Head) -> bool {
        self.confirmed == head || self.open == Some(head)
    }

    pub(super) fn newest(&self) -> Head {
        self.open.unwrap_or(self.confirmed)
    }
}

#[derive(Serialize, Deserialize, Default)]
pub(super) struct Shipping {
    phase: Phase,
    confirmed: Head,
    open: Option<Shipment>,
    /// When the open shipment was packed. Each step sets this while no shipment is open, so it has no meaning then.
    packed_ms: u64,
    /// When the pause ends, in the time of the state machine, or zero. The first step after that time resets it to
    /// zero.
    paused_until_ms: u64,
    /// The earliest acceptable timeline. A former primary may still have the right head, but must get no shipment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timeline: Option<Timeline>,
}

impl Shipping {
    pub(super) fn is_unused(&self) -> bool {
        self.phase == Phase::Unused
    }

    pub(super) fn phase(&self) -> &Phase {
        &self.phase
    }

    pub(super) fn heads(&self) -> Heads {
        Heads { confirmed: self.confirmed, open: self.open.as_ref().map(|it| it.head), timeline: self.timeline }
    }

    pub(super) fn open(&self) -> Option<&Shipment> {
        self.open.as_ref()
    }

    pub(super) fn packed_ms(&self) -> Option<u64> {
        self.open.as_ref().map(|_| self.packed_ms)
    }

    pub(super) fn paused_until_ms(&self) -> u64 {
        self.paused_until_ms
    }

    /// Returns whether a key that the ledger lacks may have a state.
    pub(super) fn uses_database(&self) -> bool {
        matches!(self.phase, Phase::Database | Phase::Returning(_)) && !self.open().is_some_and(Shipment::clears)
    }

    pub(super) fn needs_store(&self) -> bool {
        self.uses_database() || self.open.is_some()
    }

    /// Returns whether a move has emptied the database, or is about to. That also holds after an order to move back.
    pub(super) fn has_left(&self) -> bool {
        self.phase == Phase::Returned || self.open().is_some_and(Shipment::clears)
    }

    pub(super) fn may_pack(&self) -> bool {
        self.phase == Phase::Database && self.is_still()
    }

    /// Returns whether these are the next states to import.
    pub(super) fn awaits(&self, head: Head, after: &str) -> bool {
        matches!(&self.phase, Phase::Returning(it) if it == after) && head == self.confirmed && self.is_still()
    }

    fn is_still(&self) -> bool {
        self.open.is_none() && self.paused_until_ms == 0
    }

    pub(super) fn pack(&mut self, states: BTreeMap<String, Bytes>, stamp: u64) {
        debug_assert!(self.open.is_none(), "the database takes one shipment at a time");
        self.open =
            Some(Shipment { head: Head { number: self.confirmed.number + 1, stamp, ..self.confirmed }, states });
    }

    /// Returns the states that are now in the database.
    pub(super) fn confirm(&mut self, head: Head) -> Option<BTreeMap<String, Bytes>> {
        let shipped = self.open.take_if(|it| it.head == head)?;
        self.confirmed = head;
        Some(shipped.states)
    }

    /// Notes the last imported key. Without one, the ledger is complete, and a last shipment empties the database.
    pub(super) fn imported(&mut self, last: Option<String>, stamp: u64) {
        self.phase = last.map_or(Phase::Returned, Phase::Returning);
        if self.phase == Phase::Returned {
            let number = self.confirmed.number + 1;
            self.open = Some(Shipment { head: Head { number, stamp, cleared: number }, states: BTreeMap::new() });
        }
    }

    /// Applies the steps that touch no state.
    pub(super) fn apply(&mut self, step: &ShippingStep, now_ms: u64) {
        if self.open.is_none() {
            self.packed_ms = now_ms;
        }
        match (step, &self.phase) {
            (ShippingStep::Attach, Phase::Unused) | (ShippingStep::Resume, Phase::Returning(_) | Phase::Returned) => {
                self.phase = Phase::Database;
            }
            (ShippingStep::Return, Phase::Database) => self.phase = Phase::Returning(String::new()),
            (ShippingStep::Pause(time), Phase::Database | Phase::Returning(_)) => {
                self.paused_until_ms = now_ms.saturating_add(time.as_millis() as u64);
            }
            (ShippingStep::Adopt(former, head), _) if *former == self.confirmed => self.adopt(*head),
            (ShippingStep::Follow(former, timeline), _) if *former == self.timeline && !self.is_unused() => {
                self.timeline = Some(*timeline);
            }
            _ => {}
        }
        if now_ms >= self.paused_until_ms {
            self.paused_until_ms = 0;
        }
    }

    fn adopt(&mut self, head: Head) {
        if let Some(open) = &mut self.open {
            let number = head.number + 1;
            open.head = Head { number, cleared: if open.clears() { number } else { head.cleared }, ..open.head };
        }
        (self.confirmed, self.paused_until_ms) = (head, 0);
        match &mut self.phase {
            Phase::Unused => self.phase = Phase::Database,
            Phase::Returning(after) => after.clear(),
            Phase::Database | Phase::Returned => {}
        }
    }
}
