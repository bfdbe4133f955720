//! The delivery guarantees, their names, and the event that reports undelivered batches.

use crate::base::event::Event;
use crate::base::id::{Incarnation, Kind};
use crate::component::{Capability, ComponentName};
use std::fmt;
use std::str::FromStr;

/// How much a delivery promises, and under which failure assumption.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub enum Guarantee {
    /// If the sender is correct, every correct node delivers.
    BestEffort,
    /// All correct nodes deliver the same messages, even if the sender crashes.
    Reliable,
    /// If any node delivers a message, even a node that then crashes, every correct node delivers it.
    /// A majority of the voters must be up (`f < n/2`).
    Uniform,
    /// A message is delivered when every unsuspected node stores it. Needs an
    /// accurate failure detector, which assumes bounded delays.
    UniformAllAck,
}

/// The order in which a delivery component delivers messages.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub enum Order {
    /// No order is guaranteed.
    None,
    /// Messages from the same sender are delivered in the order of sending.
    Fifo,
    /// A message is delivered after all its causal predecessors.
    Causal,
    /// All nodes deliver in the same order, which also keeps each sender's order.
    Total,
}

/// A combination of a [`Guarantee`] and an [`Order`].
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub enum Delivery {
    /// All connected nodes receive the message if the sender does not crash.
    BestEffort,
    /// `BestEffort`, in the order of each sender.
    BestEffortFifo,
    /// All correct nodes receive the same messages, even if the sender crashes.
    Reliable,
    /// `Reliable`, in the order of each sender.
    ReliableFifo,
    /// `Reliable`, after all messages that the sender had sent or delivered before.
    ReliableCausal,
    /// If any node delivers a message, all correct nodes deliver the message. Needs a majority of the voters.
    Uniform,
    /// `Uniform`, in the order of each sender.
    UniformFifo,
    /// `Uniform`, after all messages that the sender had sent or delivered before.
    UniformCausal,
    /// Uniform without a majority. Needs [`Node::assume_synchrony`](crate::Node::assume_synchrony).
    UniformAllAck,
    /// All nodes deliver in the same order. Needs [`Node::has_replicated_log`](crate::Node::has_replicated_log).
    Total,
}

impl Delivery {
    /// All delivery guarantees except total order. The replicated log provides total order,
    /// which needs a disk and survives restarts.
    pub const ALL: [Delivery; 9] = [
        Delivery::BestEffort,
        Delivery::BestEffortFifo,
        Delivery::Reliable,
        Delivery::ReliableFifo,
        Delivery::ReliableCausal,
        Delivery::Uniform,
        Delivery::UniformFifo,
        Delivery::UniformCausal,
        Delivery::UniformAllAck,
    ];

    /// Its component's name, which is also how people write it:
    /// `"uniform.causal"`.
    pub fn name(self) -> ComponentName {
        match self {
            Delivery::BestEffort => "best_effort",
            Delivery::BestEffortFifo => "best_effort.fifo",
            Delivery::Reliable => "reliable",
            Delivery::ReliableFifo => "reliable.fifo",
            Delivery::ReliableCausal => "reliable.causal",
            Delivery::Uniform => "uniform",
            Delivery::UniformFifo => "uniform.fifo",
            Delivery::UniformCausal => "uniform.causal",
            Delivery::UniformAllAck => "uniform.all_ack",
            Delivery::Total => "replicated_log",
        }
    }

    /// Returns the capability that the component provides, for example `"delivery.uniform"`.
    pub fn capability(self) -> Capability {
        match self {
            Delivery::BestEffort => "delivery.best_effort",
            Delivery::BestEffortFifo => "delivery.best_effort.fifo",
            Delivery::Reliable => "delivery.reliable",
            Delivery::ReliableFifo => "delivery.reliable.fifo",
            Delivery::ReliableCausal => "delivery.reliable.causal",
            Delivery::Uniform => "delivery.uniform",
            Delivery::UniformFifo => "delivery.uniform.fifo",
            Delivery::UniformCausal => "delivery.uniform.causal",
            Delivery::UniformAllAck => "delivery.uniform.all_ack",
            Delivery::Total => "delivery.total",
        }
    }

    /// Finds a delivery guarantee by its component's wire kind.
    pub fn of_kind(kind: Kind) -> Option<Delivery> {
        Delivery::ALL.into_iter().chain([Delivery::Total]).find(|delivery| delivery.kind() == kind)
    }

    /// Its component's wire kind.
    pub fn kind(self) -> Kind {
        Kind::of(self.name())
    }

    /// Returns the guarantee, without the order.
    pub fn guarantee(self) -> Guarantee {
        match self {
            Delivery::BestEffort | Delivery::BestEffortFifo => Guarantee::BestEffort,
            Delivery::Reliable | Delivery::ReliableFifo | Delivery::ReliableCausal => Guarantee::Reliable,
            Delivery::Uniform | Delivery::UniformFifo | Delivery::UniformCausal | Delivery::Total => Guarantee::Uniform,
            Delivery::UniformAllAck => Guarantee::UniformAllAck,
        }
    }

    /// Returns the delivery order.
    pub fn order(self) -> Order {
        match self {
            Delivery::BestEffort | Delivery::Reliable | Delivery::Uniform | Delivery::UniformAllAck => Order::None,
            Delivery::BestEffortFifo | Delivery::ReliableFifo | Delivery::UniformFifo => Order::Fifo,
            Delivery::ReliableCausal | Delivery::UniformCausal => Order::Causal,
            Delivery::Total => Order::Total,
        }
    }

    /// The same guarantee in the senders' order (all-ack has no order of its
    /// own and becomes uniform FIFO by majority).
    pub fn fifo(self) -> Delivery {
        match self.guarantee() {
            Guarantee::BestEffort => Delivery::BestEffortFifo,
            Guarantee::Reliable => Delivery::ReliableFifo,
            Guarantee::Uniform | Guarantee::UniformAllAck => Delivery::UniformFifo,
        }
    }

    /// Returns the same guarantee in causal order. Best effort becomes reliable,
    /// because every node must be able to get a message's predecessors.
    pub fn causal(self) -> Delivery {
        match self.guarantee() {
            Guarantee::BestEffort | Guarantee::Reliable => Delivery::ReliableCausal,
            Guarantee::Uniform | Guarantee::UniformAllAck => Delivery::UniformCausal,
        }
    }
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Delivery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = Delivery::ALL.into_iter().chain([Delivery::Total]);
        all.find(|delivery| delivery.name() == text).ok_or_else(|| {
            let names: Vec<_> = Delivery::ALL.iter().map(|delivery| delivery.name()).collect();
            format!("unknown delivery '{text}': one of {}", names.join(", "))
        })
    }
}

/// A range of batches that this incarnation will never deliver. The event is not retained, and a node's first gaps
/// come during its start. So register [`Node::on_event`](crate::Node::on_event) to get them all.
///
/// For [`Delivery::Total`], `from` and `to` are indexes of the replicated log, as in
/// [`Delivered::log_index`](crate::component::Delivered::log_index). At least one entry in this range is a broadcast.
/// Its sender is unknown, so `origin` is the incarnation that misses the entries.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    /// The delivery component.
    pub delivery: Delivery,
    /// The incarnation that broadcast the batches.
    pub origin: Incarnation,
    /// Number of the first missing batch.
    pub from: u64,
    /// Number of the last missing batch.
    pub to: u64,
    /// Why the batches are missing.
    pub why: GapReason,
}

/// Why batches are missing.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum GapReason {
    /// The batches were stable before the other nodes knew this incarnation. This happens after a restart
    /// or an exclusion, when a voter first connects, and when an observer connects to a sync source.
    BeforeThisIncarnation,
    /// In causal order: no remaining node stores these batches, or a batch that they depend on. This happens only after
    /// uniform delivery has lost its majority.
    NobodyHolds,
    /// An observer did not keep up with its sync source.
    TooSlow,
    /// A snapshot of the replicated log has replaced these entries. The node has started from its own snapshot, or
    /// was so far behind that it has received the leader's snapshot. An earlier incarnation may have delivered them.
    ReplacedBySnapshot,
}

impl Event for Gap {
    const NAME: &'static str = "gap";
}
