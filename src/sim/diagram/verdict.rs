//! The sentences at the top of the page.

use super::data::{Data, moment, span};
use super::outcome::{Fate, Outcome};
use super::troubles::Trouble;
use crate::base::trace::TimeBase;
use crate::base::words::{counted, form, number, sentences, spelled};
use serde::{Serialize, Serializer};
use std::cmp::Reverse;

/// Selects the shape and the colour beside a text.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum State {
    Well,
    Look,
    Down,
    Unknown,
}

impl State {
    /// Returns the CSS class, which is also the name in JSON.
    pub(super) fn class(self) -> &'static str {
        match self {
            State::Well => "well",
            State::Look => "look",
            State::Down => "down",
            State::Unknown => "unknown",
        }
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.class())
    }
}

#[derive(Serialize)]
pub(super) struct Verdict {
    pub(super) state: State,
    pub(super) word: &'static str,
    pub(super) headline: String,
    pub(super) details: String,
}

impl Verdict {
    pub(super) fn of(data: &Data, troubles: &[Trouble], outcomes: &[Outcome]) -> Verdict {
        let first = |fate| outcomes.iter().find(|outcome| outcome.fate == fate);
        let doubt = recording_doubt(data);
        let (state, word) = match () {
            _ if data.violation.is_some() => (State::Down, "A check failed"),
            _ if first(Fate::Lost).is_some() => (State::Down, "Something was lost"),
            _ if doubt.is_some() || first(Fate::Unknown).is_some() => (State::Unknown, "Not everything is known"),
            _ if first(Fate::Abandoned).is_some() => (State::Look, "Lost with the sender"),
            _ if outcomes.is_empty() => (State::Unknown, "No broadcast was recorded"),
            _ => (State::Well, "Nothing was lost"),
        };
        // The first sentence that applies is the headline.
        let violation = data.violation.iter().flat_map(|text| text.splitn(2, ": ")).map(|part| format!("{part}."));
        let loss = first(Fate::Lost).map(|lost| format!("{} was lost: {}.", lost.name, lost.remark));
        let mut told = violation.chain(loss).chain(doubt).chain(worst_troubles(troubles));
        let headline = told.next().unwrap_or_else(|| calm_run(data));
        let details = sentences(&[&told.collect::<Vec<_>>().join(" "), &tally(outcomes)]);
        Verdict { state, word, headline, details }
    }
}

/// Returns a number of nodes for the start of a sentence: `Five nodes`.
pub(super) fn nodes(count: usize) -> String {
    let mut text = format!("{} {}", spelled(count), form(count, "node", "nodes"));
    text[..1].make_ascii_uppercase();
    text
}

fn calm_run(data: &Data) -> String {
    let suspicions = match data.marks.iter().filter(|mark| mark.what == "suspected").count() {
        0 => "none went down".to_owned(),
        count => format!("had {}", counted(count as u64, "suspicion")),
    };
    format!("{} ran for {}, and {suspicions}.", nodes(data.lanes.len()), span(data.end))
}

/// Returns the summaries of the two most serious troubles, and a hint if there are more.
fn worst_troubles(troubles: &[Trouble]) -> Vec<String> {
    let mut sorted: Vec<&Trouble> = troubles.iter().collect();
    sorted.sort_by_key(|trouble| (trouble.kind, Reverse(trouble.until.saturating_sub(trouble.from))));
    let rest = (troubles.len() > 2).then(|| "The list has more faults.".to_owned());
    sorted.iter().take(2).map(|trouble| trouble.summary.clone()).chain(rest).collect()
}

/// Returns the reason why the recording does not show one whole run.
fn recording_doubt(data: &Data) -> Option<String> {
    let Some(first_start) = data.recorded().map(|life| life.from).min() else {
        return Some("The recording shows no start of a node.".into());
    };
    let runs_at = |at| data.recorded().any(|life| life.from < at && (at <= life.until || life.went_down()));
    if data.clock == TimeBase::Wall && data.recorded().any(|life| life.from > first_start && !runs_at(life.from)) {
        return Some("These files are of different runs, or all nodes were restarted.".into());
    }
    if let Some(life) = data.recorded().find(|life| life.end == "cut") {
        return Some(format!("The recording of {} breaks off at {}.", data.lanes[life.lane].name, moment(life.until)));
    }
    if let Some(gap) = data.recording_gaps().next() {
        return Some(format!("The recording of {} has a gap at {}.", data.name(gap.incarnation), moment(gap.at)));
    }
    match (0..data.lanes.len()).filter(|lane| data.recorded().all(|life| life.lane != *lane)).count() {
        0 => (!data.complete).then(|| format!("The recording breaks off at {}.", moment(data.end))),
        count => Some(format!("{} of this run {} not recorded.", nodes(count), form(count, "was", "were"))),
    }
}

/// Counts the messages by their fate.
fn tally(outcomes: &[Outcome]) -> String {
    let count = |fate| outcomes.iter().filter(|outcome| outcome.fate == fate).count();
    let sentence = |count: usize, one, many| match count {
        0 => String::new(),
        _ => format!("{} {}.", number(count as u64), form(count, one, many)),
    };
    let all = counted(outcomes.len() as u64, "message");
    let arrived = match (count(Fate::Arrived), outcomes.len()) {
        (_, 0) => return String::new(),
        (1, 1) => "The only message".to_owned(),
        (arrived, sent) if arrived == sent => format!("All {all}"),
        (arrived, _) => format!("{} of {all}", number(arrived as u64)),
    };
    sentences(&[
        &format!("{arrived} reached every receiver that stayed up."),
        &sentence(outcomes.iter().filter(|outcome| outcome.late).count(), "came late", "came late"),
        &sentence(count(Fate::Lost), "was lost", "were lost"),
        &sentence(count(Fate::Abandoned), "went down with its sender", "went down with their senders"),
        &sentence(count(Fate::Unknown), "has an unknown end", "have an unknown end"),
    ])
}
