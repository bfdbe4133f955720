//! Finds the spans of time in which nodes were down, paused or cut off.

use super::data::{Data, IncarnationData, MessageArrow, moment, span};
use crate::base::trace::TimeBase;
use crate::base::words::{form, spelled};
use serde::Serialize;
use std::collections::BTreeSet;

/// The kinds of trouble, the most serious first.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TroubleKind {
    Down,
    Partition,
    Pause,
}

#[derive(Serialize)]
pub(super) struct Trouble {
    pub(super) kind: TroubleKind,
    pub(super) from: u64,
    pub(super) until: u64,
    pub(super) lanes: Vec<usize>,
    /// The label that the page shows below the names of the lanes: `not heard`.
    word: &'static str,
    /// A clause in the present tense: `nobody hears gamma`.
    pub(super) text: String,
    /// A sentence in the past tense: `Nobody heard gamma for 1.0 s.`
    pub(super) summary: String,
}

/// Blocked paths, each from a sending lane to a receiving lane.
type Blocked = BTreeSet<(usize, usize)>;

/// Returns all troubles. Partitions are in the order of time.
pub(super) fn find(data: &Data) -> Vec<Trouble> {
    let downs = data.recorded().filter(|life| life.went_down()).map(|life| down(data, life));
    let pauses = data.pauses.iter().map(|&(lane, from, until)| {
        let name = &data.lanes[lane].name;
        let summary = format!("{name} was paused for {}.", span(until.saturating_sub(from)));
        let text = format!("{name} is paused");
        Trouble { kind: TroubleKind::Pause, from, until, lanes: vec![lane], word: "paused", text, summary }
    });
    let changes: BTreeSet<u64> = data.parts.iter().flat_map(|part| [part.2, part.3]).collect();
    let partitions = changes.iter().zip(changes.iter().skip(1)).filter_map(|(&from, &until)| {
        let active = data.parts.iter().filter(|part| part.2 <= from && until <= part.3);
        let blocked: Blocked = active.map(|part| (part.0, part.1)).collect();
        (!blocked.is_empty()).then(|| partition(data, &blocked, from, until))
    });
    downs.chain(partitions).chain(pauses).collect()
}

/// Returns the words for a fault that ended an incarnation: as a label, in the present, and in the past.
pub(super) fn ending(data: &Data, life: &IncarnationData) -> [&'static str; 3] {
    match (life.end, data.clock) {
        // A real process cannot record its own crash. The record comes from the program that killed the process.
        ("crashed", TimeBase::Wall) => ["killed", "is killed", "was killed"],
        ("crashed", TimeBase::Virtual) => ["crashes", "crashes", "crashed"],
        ("failed", _) => ["fails", "fails", "failed"],
        _ => ["given up", "learns that it was given up", "was given up by the others"],
    }
}

fn down(data: &Data, life: &IncarnationData) -> Trouble {
    let (name, [.., ended], restart) = (&data.lanes[life.lane].name, ending(data, life), data.restart(life));
    let summary = match restart {
        Some(at) => format!("{name} {ended}, and was back after {}.", span(at.saturating_sub(life.until))),
        None => format!("{name} {ended} at {}, and stayed down.", moment(life.until)),
    };
    let (from, until, text) = (life.until, restart.unwrap_or(data.end), format!("{name} is down"));
    Trouble { kind: TroubleKind::Down, from, until, lanes: vec![life.lane], word: "down", text, summary }
}

fn partition(data: &Data, blocked: &Blocked, from: u64, until: u64) -> Trouble {
    let all = || 0..data.lanes.len();
    let senders: Vec<usize> = all().filter(|lane| blocked.iter().any(|path| path.0 == *lane)).collect();
    let receivers: Vec<usize> = all().filter(|lane| blocked.iter().any(|path| path.1 == *lane)).collect();
    let (unheard, deaf) = (data.names(&senders), data.names(&receivers));
    let with_all_others = blocked.len() + 1 == data.lanes.len();
    let sides = sides(blocked);
    let (lanes, word, text, past) = if let [small, large] = &sides[..] {
        let clause = |verb| format!("{} {verb} cut off from {}", data.names(small), data.names(large));
        let (text, past) = (clause(form(small.len(), "is", "are")), clause(form(small.len(), "was", "were")));
        (small.clone(), "cut off", text, past)
    } else if sides.len() > 2 {
        let names: Vec<String> = sides.iter().map(|side| data.names(side)).collect();
        let parts = format!("in {} parts", spelled(sides.len()));
        (senders, "cut off", format!("{} are {parts}", names.join(" | ")), format!("The cluster was {parts}"))
    } else if senders.len() == 1 && with_all_others {
        (senders, "not heard", format!("nobody hears {unheard}"), format!("Nobody heard {unheard}"))
    } else if receivers.len() == 1 && with_all_others {
        (receivers, "cut off", format!("{deaf} hears nobody"), format!("{deaf} heard nobody"))
    } else if blocked.len() == senders.len() * receivers.len() {
        (senders, "not heard", format!("{deaf} cannot hear {unheard}"), format!("{deaf} could not hear {unheard}"))
    } else {
        let clause = |lane: &usize| {
            let deaf: Vec<usize> = all().filter(|other| blocked.contains(&(*lane, *other))).collect();
            format!("{} cannot hear {}", data.names(&deaf), data.lanes[*lane].name)
        };
        let text = senders.iter().map(clause).collect::<Vec<_>>().join("; ");
        (senders, "not heard", text, format!("{} paths between the nodes were blocked", blocked.len()))
    };
    let summary = format!("{past} for {}.", span(until - from));
    Trouble { kind: TroubleKind::Partition, from, until, lanes, word, text, summary }
}

/// Returns the groups of lanes that hear only one another, the smallest first. Empty if the lanes form no such groups.
fn sides(blocked: &Blocked) -> Vec<Vec<usize>> {
    // A node that starts later belongs to no side.
    let lanes: BTreeSet<usize> = blocked.iter().flat_map(|path| [path.0, path.1]).collect();
    let reached = |sender| lanes.iter().copied().filter(|lane| !blocked.contains(&(sender, *lane))).collect::<Vec<_>>();
    let mut sides = Vec::from_iter(lanes.iter().copied().map(reached).collect::<BTreeSet<_>>());
    sides.sort_by_key(Vec::len);
    // Each lane reaches itself. So the groups overlap unless their sizes add up to the number of lanes.
    if sides.iter().map(Vec::len).sum::<usize>() == lanes.len() { sides } else { Vec::new() }
}

/// Returns the middle of the span in which the most troubles overlap. The time from the broadcast of `message` to its
/// last delivery counts as one more trouble.
pub(super) fn worst_moment(troubles: &[Trouble], message: Option<&MessageArrow>) -> Option<u64> {
    troubles.first()?;
    let journey = message.and_then(|message| Some(message.at?..message.at? + message.took()?));
    let spans: Vec<_> = troubles.iter().map(|trouble| trouble.from..trouble.until).chain(journey).collect();
    let changes: BTreeSet<u64> = spans.iter().flat_map(|span| [span.start, span.end]).collect();
    let middles = changes.iter().zip(changes.iter().skip(1)).map(|(from, until)| from.midpoint(*until));
    middles.max_by_key(|at| spans.iter().filter(|span| span.contains(at)).count())
}
