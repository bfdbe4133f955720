//! The list *What happened*. A fact that many nodes have recorded becomes one step.

use super::data::{Data, EXCLUDED, LifelineIndex};
use super::outcome::{Fate, Outcome};
use super::troubles::{Trouble, TroubleKind, ending};
use super::verdict::{State, nodes};
use crate::base::words::form;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Starts or stops within this many nanoseconds are one step.
const TOGETHER: u64 = 500_000_000;

#[derive(Serialize)]
pub(super) struct Step {
    pub(super) at: u64,
    pub(super) state: State,
    pub(super) text: String,
    /// The lane and the word of the step's mark in the drawing.
    label: Option<(usize, &'static str)>,
}

/// Returns the steps in the order of time.
pub(super) fn list(data: &Data, troubles: &[Trouble], outcomes: &[Outcome]) -> Vec<Step> {
    let mut story = Story { data, steps: Vec::new() };
    story.incarnations();
    story.troubles(troubles);
    story.suspicions();
    story.marks();
    story.messages(outcomes);
    story.steps.sort_by_key(|step| step.at);
    story.steps
}

struct Story<'a> {
    data: &'a Data,
    steps: Vec<Step>,
}

/// A span in which at least one node suspects an incarnation.
struct Suspicion {
    step: usize,
    /// Lanes that have suspected the incarnation at some time of the span.
    lanes: BTreeSet<usize>,
    /// Incarnations that suspect the incarnation now.
    holders: BTreeSet<LifelineIndex>,
}

impl Story<'_> {
    fn add(&mut self, at: u64, state: State, text: String, label: Option<(usize, &'static str)>) {
        self.steps.push(Step { at, state, text, label });
    }

    fn incarnations(&mut self) {
        let data = self.data;
        let (mut starts, mut stops, mut started) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for life in data.recorded() {
            let (lane, name) = (life.lane, &data.lanes[life.lane].name);
            if started.insert(lane) {
                starts.insert((life.from, lane));
            } else {
                self.add(life.from, State::Well, format!("{name} is back with a new life"), Some((lane, "back")));
            }
            if life.went_down() {
                let [label, ends, _] = ending(data, life);
                let colon = if life.why.is_empty() { "" } else { ": " };
                self.add(life.until, State::Down, format!("{name} {ends}{colon}{}", life.why), Some((lane, label)));
            } else if life.end == "cut" {
                let text = format!("The recording of {name} breaks off");
                self.add(life.until, State::Unknown, text, Some((lane, "breaks off")));
            } else if life.end == "stopped" {
                stops.insert((life.until, lane));
            }
        }
        self.together(starts, "starts", "start");
        self.together(stops, "stops", "stop");
    }

    fn together(&mut self, events: BTreeSet<(u64, usize)>, one: &'static str, many: &'static str) {
        for group in Vec::from_iter(events).chunk_by(|earlier, later| later.0 - earlier.0 < TOGETHER) {
            let lanes: Vec<usize> = group.iter().map(|(_, lane)| *lane).collect();
            let subject = if lanes.len() > 2 { nodes(lanes.len()) } else { self.data.names(&lanes) };
            self.add(group[0].0, State::Well, format!("{subject} {}", form(lanes.len(), one, many)), None);
        }
    }

    fn troubles(&mut self, troubles: &[Trouble]) {
        let data = self.data;
        for (index, trouble) in troubles.iter().enumerate().filter(|(_, trouble)| trouble.kind != TroubleKind::Down) {
            // Capitalise only "nobody". The other texts begin with a node's name, which keeps its case.
            let text = trouble.text.strip_prefix("nobody ").map(|rest| format!("Nobody {rest}"));
            self.add(trouble.from, State::Look, text.unwrap_or_else(|| trouble.text.clone()), None);
            let (goes_on, text) = if trouble.kind == TroubleKind::Pause {
                let ends = data.recorded().any(|life| life.until == trouble.until && trouble.lanes == [life.lane]);
                (ends, format!("{} runs again", data.names(&trouble.lanes)))
            } else {
                let next = troubles.get(index + 1).filter(|next| next.kind == trouble.kind);
                (next.is_some_and(|next| next.from == trouble.until), "The network is whole again".into())
            };
            if !goes_on && trouble.until < data.end {
                self.add(trouble.until, State::Well, text, None);
            }
        }
    }

    fn suspicions(&mut self) {
        let data = self.data;
        let mut open: BTreeMap<LifelineIndex, Suspicion> = BTreeMap::new();
        for mark in data.marks.iter().filter(|mark| matches!(mark.what, "suspected" | "restored")) {
            let Some(peer) = mark.peer else { continue };
            // An incarnation that has ended never takes its suspicion back.
            open.retain(|_, suspicion| {
                suspicion.holders.retain(|holder| data.incarnations[*holder].until >= mark.at);
                !suspicion.holders.is_empty()
            });
            if mark.what == "suspected" {
                let suspicion = open.entry(peer).or_insert_with(|| {
                    self.add(mark.at, State::Look, String::new(), Some((data.lane(peer), "suspected")));
                    Suspicion { step: self.steps.len() - 1, lanes: BTreeSet::new(), holders: BTreeSet::new() }
                });
                suspicion.holders.insert(mark.incarnation);
                suspicion.lanes.insert(data.lane(mark.incarnation));
                let lanes: Vec<usize> = suspicion.lanes.iter().copied().collect();
                let all = lanes.len() > 1 && lanes.len() + 1 == data.lanes.len();
                let subject = if all { "The others".into() } else { data.names(&lanes) };
                let verb = form(lanes.len(), "suspects", "suspect");
                self.steps[suspicion.step].text = format!("{subject} {verb} {}", data.name(peer));
            } else if let Some(suspicion) = open.get_mut(&peer)
                && suspicion.holders.remove(&mark.incarnation)
                && suspicion.holders.is_empty()
            {
                self.add(mark.at, State::Well, format!("{} is no longer suspected", data.name(peer)), None);
            }
        }
    }

    fn marks(&mut self) {
        let data = self.data;
        let mut told = BTreeSet::new();
        for mark in &data.marks {
            let (name, lane) = (data.name(mark.incarnation), data.lane(mark.incarnation));
            let (state, text, label) = match (mark.what, mark.peer) {
                ("ended", Some(peer)) if mark.text == EXCLUDED && told.insert((mark.what, peer)) => {
                    (State::Look, format!("A majority gives {}’s life up", data.name(peer)), None)
                }
                ("missing", _) if told.insert((mark.what, mark.incarnation)) => {
                    (State::Look, format!("{name} is told what it missed"), None)
                }
                ("dropped" | "full", _) => (State::Unknown, format!("{name}: {}", mark.text), Some((lane, "gap"))),
                ("disk", _) => (State::Look, format!("{name}’s disk: {}", mark.text), None),
                ("jumped", _) => (State::Look, format!("{name}’s clock jumps by {}", mark.text), None),
                _ => continue,
            };
            self.add(mark.at, state, text, label);
        }
    }

    /// Adds steps for the first lost message and for the slowest late message.
    fn messages(&mut self, outcomes: &[Outcome]) {
        let data = self.data;
        let all = || {
            data.messages
                .iter()
                .zip(outcomes)
                .filter_map(|(message, outcome)| Some((message.at?, data.name(message.incarnation), outcome)))
        };
        if let Some((at, sender, lost)) = all().find(|(.., outcome)| outcome.fate == Fate::Lost) {
            self.add(at, State::Down, format!("{sender} sends {}; {}", lost.name, lost.remark), None);
        }
        if let Some((at, sender, slow)) =
            all().filter(|(.., outcome)| outcome.late).max_by_key(|(.., outcome)| outcome.took)
        {
            self.add(at, State::Look, format!("{sender}’s message {} has to wait", slow.name), None);
            if slow.fate == Fate::Arrived {
                self.add(at + slow.took.unwrap_or(0), State::Well, format!("{} has arrived", slow.name), None);
            }
        }
    }
}
