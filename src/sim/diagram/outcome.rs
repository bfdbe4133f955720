//! Decides for each message whether it arrived.

use super::data::{Data, MessageArrow};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A message counts as lost only if its receiver ran undisturbed for this long afterwards, in nanoseconds.
const GRACE: u64 = 1_000_000_000;
/// A message counts as late if it took longer than this many nanoseconds, and ten times longer than usual.
const LATE: u64 = 200_000_000;

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Fate {
    /// Every receiver that stayed up delivered the message.
    Arrived,
    /// Nobody delivered the message, and its sender went down.
    Abandoned,
    /// The recording ends too early, or has gaps.
    Unknown,
    /// A receiver stayed up and never delivered the message.
    Lost,
}

#[derive(Serialize)]
pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) fate: Fate,
    pub(super) took: Option<u64>,
    pub(super) late: bool,
    /// Names the receivers without a delivery; empty if all receivers delivered the message.
    pub(super) remark: String,
}

/// Returns the outcome of each message.
pub(super) fn judge(data: &Data) -> Vec<Outcome> {
    let judge = Judge::new(data);
    let outcome = |message: &MessageArrow| {
        let (fate, remark) = judge.fate(message);
        Outcome { name: message.name().to_owned(), fate, took: message.took(), late: false, remark }
    };
    let mut outcomes: Vec<Outcome> = data.messages.iter().map(outcome).collect();
    let limit = median_time(&outcomes).unwrap_or(0).saturating_mul(10).max(LATE);
    outcomes.iter_mut().for_each(|outcome| outcome.late = outcome.took > Some(limit));
    outcomes
}

pub(super) fn median_time(outcomes: &[Outcome]) -> Option<u64> {
    let mut times: Vec<u64> = outcomes.iter().filter_map(|outcome| outcome.took).collect();
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

/// Returns the indexes of all messages: lost messages first, then the slowest.
pub(super) fn rank(outcomes: &[Outcome]) -> Vec<usize> {
    let mut ranking: Vec<usize> = (0..outcomes.len()).collect();
    ranking.sort_by_key(|index| match &outcomes[*index] {
        Outcome { fate: Fate::Lost, .. } => None,
        Outcome { took, .. } => Some(Reverse(*took)),
    });
    ranking
}

struct Judge<'a> {
    data: &'a Data,
    /// Lanes whose recording is missing or incomplete.
    doubtful: BTreeSet<usize>,
    /// End of the last partition or pause.
    calm_from: u64,
    /// The time at which each incarnation was first told of a gap.
    caught_up: BTreeMap<usize, u64>,
}

impl<'a> Judge<'a> {
    fn new(data: &'a Data) -> Self {
        let unrecorded = (0..data.lanes.len()).filter(|lane| data.recorded().all(|life| life.lane != *lane));
        let cut = data.recorded().filter(|life| life.end == "cut" || !data.complete).map(|life| life.lane);
        let gaps = data.recording_gaps().map(|mark| data.lane(mark.incarnation));
        let ends = data.parts.iter().map(|part| part.3).chain(data.pauses.iter().map(|pause| pause.2));
        let missing = data.marks.iter().filter(|mark| mark.what == "missing");
        let caught_up = missing.rev().map(|mark| (mark.incarnation, mark.at)).collect();
        Judge {
            data,
            doubtful: unrecorded.chain(cut).chain(gaps).collect(),
            calm_from: ends.max().unwrap_or(0),
            caught_up,
        }
    }

    fn fate(&self, message: &MessageArrow) -> (Fate, String) {
        let data = self.data;
        if message.deliveries.is_empty()
            && data.incarnations[message.incarnation].went_down()
            && self.doubtful.is_empty()
        {
            return (
                Fate::Abandoned,
                format!("{} went down before anybody delivered it", data.name(message.incarnation)),
            );
        }
        let delivered = |lane| message.deliveries.iter().any(|delivery| data.lane(delivery.incarnation) == lane);
        let receivers = (0..data.lanes.len()).filter(|lane| message.to.is_none_or(|to| to == *lane));
        let without: Vec<usize> = receivers.filter(|lane| !delivered(*lane)).collect();
        for (fate, text) in [
            (Fate::Lost, "never got it"),
            (Fate::Unknown, "may have got it outside the recording"),
            (Fate::Arrived, "went down or joined later; no delivery is recorded"),
        ] {
            let lanes: Vec<usize> =
                without.iter().copied().filter(|lane| self.absence(message, *lane) == fate).collect();
            if !lanes.is_empty() {
                // A message that no node has delivered has not arrived, even if all its receivers were down.
                let fate = if fate == Fate::Arrived && message.deliveries.is_empty() { Fate::Lost } else { fate };
                return (fate, format!("{} {text}", data.names(&lanes)));
            }
        }
        (Fate::Arrived, String::new())
    }

    /// Classifies the missing delivery of `message` on the node `lane`. Returns [`Fate::Arrived`] if the node did not
    /// have to deliver it, because it went down or joined later.
    fn absence(&self, message: &MessageArrow, lane: usize) -> Fate {
        if self.doubtful.contains(&lane) {
            return Fate::Unknown;
        }
        let sent = message.at.or(message.deliveries.first().map(|delivery| delivery.at)).unwrap_or(0);
        let survivor = self.data.incarnations.iter().enumerate().find(|(index, life)| {
            // A restarted node is a receiver only after its peers have told it what it missed.
            let from = self.caught_up.get(index).filter(|_| life.number > 1).unwrap_or(&life.from);
            life.lane == lane && matches!(life.end, "up" | "stopped") && (*from..=life.until).contains(&sent)
        });
        let due = sent.saturating_add(message.took().unwrap_or(0)).max(self.calm_from).saturating_add(GRACE);
        match survivor {
            None => Fate::Arrived,
            Some((_, life)) if life.until < due => Fate::Unknown,
            Some(_) => Fate::Lost,
        }
    }
}
