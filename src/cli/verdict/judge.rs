//! Computes a verdict from histories, without side effects.

use super::history::{Histories, HistoryEvent, IncarnationIndex, NodeHistory, RecordedMessage};
use crate::protocol::delivery::{Delivery, Guarantee, Order};
use serde::Serialize;

/// The last line of a run. The order of the fields is the order of the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// `"ok"` or `"failed"`.
    pub verdict: &'static str,
    /// Nodes that left records.
    pub nodes: usize,
    /// Accepted broadcasts of all incarnations.
    pub broadcasts: u64,
    /// Deliveries of all incarnations.
    pub deliveries: u64,
    /// Required messages that a node never delivered, although it ran until the end.
    pub lost: u64,
    /// Repeated deliveries of a message by the same incarnation.
    pub duplicated: u64,
    /// Deliveries that violate the guaranteed order.
    pub out_of_order: u64,
    /// Suspicions of all incarnations.
    pub suspected: u64,
    /// Suspicions that were withdrawn.
    pub restored: u64,
    /// Highest resident memory of any incarnation.
    pub rss_bytes_max: u64,
}

impl Verdict {
    /// Returns whether the run passed all checks.
    pub fn ok(&self) -> bool {
        self.verdict == "ok"
    }
}

/// A problem found in a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// `lost`, `duplicated`, `out_of_order`, `created`, `silent`, `damaged` or `unjudged`. `nodewright mesh` also adds
    /// `crashed` and `unquiet`.
    pub finding: &'static str,
    /// Name of the affected node; empty if there is no single node.
    pub node: String,
    /// Human-readable description.
    pub what: String,
}

/// Totals of one incarnation.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeTotals {
    /// The node's name.
    pub node: String,
    /// The node's incarnation number.
    #[serde(rename = "incarnation")]
    pub incarnation_number: u64,
    /// Whether it was up from the start of the run to its end.
    pub up_throughout: bool,
    /// Whether the incarnation stopped on request.
    pub ended_well: bool,
    /// Whether it stopped on request, and no peer broadcast after learning that it had left.
    #[serde(skip)]
    pub ran_at_the_end: bool,
    /// Its broadcasts.
    pub broadcasts: u64,
    /// Its deliveries.
    pub deliveries: u64,
    /// Average processor usage, in percent of one core.
    pub cpu_percent: f64,
    /// Its greatest resident memory.
    pub rss_bytes_max: u64,
}

/// Maximum number of findings of one kind that are reported individually.
const LISTED_MAX: usize = 5;

/// Judges a run of `expected` nodes (as many as the records say, if `None`).
pub fn judge(histories: &Histories, expected: Option<usize>) -> (Verdict, Vec<NodeTotals>, Vec<Finding>) {
    let incarnations = histories.incarnations();
    let mut findings = Findings::default();
    let mut failed = false;
    let delivery = histories.delivery().unwrap_or_else(|why| {
        failed = true;
        findings.add("damaged", "", why);
        Delivery::BestEffort
    });
    for defect in &histories.defects {
        failed = true;
        findings.add("damaged", "", defect.clone());
    }
    let declared = || incarnations.iter().filter(|history| history.declared);
    let mut nodes: Vec<_> = declared().map(|history| history.incarnation.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let expected = expected.unwrap_or(histories.voters);
    if nodes.len() < expected {
        failed = true;
        findings.add("silent", "", format!("{} of {expected} nodes left records", nodes.len()));
    }

    let mut sorted: Vec<Vec<RecordedMessage>> = incarnations.iter().map(deliveries).collect();
    let mut duplicated = 0;
    for (history, sorted) in incarnations.iter().zip(&mut sorted) {
        sorted.sort_unstable();
        for pair in sorted.windows(2).filter(|pair| pair[0] == pair[1]) {
            duplicated += 1;
            findings.add("duplicated", &history.name, describe(incarnations, pair[0]));
        }
        sorted.dedup();
    }

    let survivors: Vec<usize> =
        (0..incarnations.len()).filter(|at| up_throughout(histories, &incarnations[*at])).collect();
    if survivors.is_empty() {
        findings.add("unjudged", "", "no node was up throughout: lost messages cannot be detected".to_string());
    }
    let mut lost: Vec<RecordedMessage> = Vec::new();
    let due = due(incarnations, &sorted, delivery.guarantee());
    for at in &survivors {
        for message in due.iter().filter(|message| sorted[*at].binary_search(message).is_err()) {
            lost.push(*message);
            findings.add("lost", &incarnations[*at].name, describe(incarnations, *message));
        }
    }
    for (history, sorted) in incarnations.iter().zip(&sorted).filter(|(history, _)| has_returned(histories, history)) {
        for message in missed_after_restart(incarnations, history, sorted) {
            lost.push(message);
            findings.add("lost", &history.name, describe(incarnations, message));
        }
    }
    lost.sort_unstable();
    lost.dedup();

    let mut late = 0;
    for history in incarnations {
        for message in out_of_order(incarnations, history, delivery.order()) {
            late += 1;
            findings.add("out_of_order", &history.name, describe(incarnations, message));
        }
    }

    failed |= created(incarnations, &sorted, &mut findings) | silent(histories, &sorted, &mut findings);
    let totals: Vec<_> = declared().map(|history| totals(histories, history)).collect();
    failed |= !lost.is_empty() || duplicated > 0 || late > 0;
    // If no incarnation stopped on request, a lost message cannot be detected, so the run must not pass.
    failed |= !totals.iter().any(|node| node.ended_well);
    let verdict = Verdict {
        verdict: if failed { "failed" } else { "ok" },
        nodes: nodes.len(),
        broadcasts: totals.iter().map(|totals| totals.broadcasts).sum(),
        deliveries: totals.iter().map(|totals| totals.deliveries).sum(),
        lost: lost.len() as u64,
        duplicated,
        out_of_order: late,
        suspected: incarnations.iter().map(|history| history.suspected).sum(),
        restored: incarnations.iter().map(|history| history.restored).sum(),
        rss_bytes_max: totals.iter().map(|totals| totals.rss_bytes_max).max().unwrap_or(0),
    };
    (verdict, totals, findings.into_list())
}

/// Returns whether the node never restarted and ran until the end.
fn up_throughout(histories: &Histories, history: &NodeHistory) -> bool {
    ran_at_the_end(histories, history) && histories.incarnations_of(history.incarnation.node).count() == 1
}

/// Returns whether the incarnation stopped on request, and no peer broadcast after it knew that.
fn ran_at_the_end(histories: &Histories, history: &NodeHistory) -> bool {
    let goes_on = |other: &NodeHistory| -> bool {
        let later = other.left.get(&history.incarnation).map_or(&[][..], |at| &other.events[*at..]);
        later.iter().any(|event| matches!(event, HistoryEvent::Broadcast(_)))
    };
    history.ended_well && !histories.incarnations().iter().any(goes_on)
}

/// Returns whether this is the last incarnation of a node that has restarted, and ran until the end.
fn has_returned(histories: &Histories, history: &NodeHistory) -> bool {
    let me = history.incarnation;
    let is_later = |other: &NodeHistory| other.incarnation.node == me.node && other.incarnation > me;
    ran_at_the_end(histories, history)
        && !up_throughout(histories, history)
        && !histories.incarnations().iter().any(is_later)
}

/// Returns the broadcasts of surviving senders that a restarted `receiver` should have delivered, but has not. It may
/// miss the first ones. But it must deliver each sender's last messages, and leave no gap once the two are connected.
fn missed_after_restart(
    incarnations: &[NodeHistory],
    receiver: &NodeHistory,
    sorted: &[RecordedMessage],
) -> Vec<RecordedMessage> {
    let mut missed = Vec::new();
    for (origin, sender) in (0..=IncarnationIndex::MAX).zip(incarnations).filter(|(_, sender)| sender.ended_well) {
        let heard = || sorted.iter().filter(|message| message.0 == origin).map(|message| message.1);
        let (first, last) = (heard().min().unwrap_or(0), heard().max().unwrap_or(u32::MAX));
        let connected = first_broadcast_to(sender, receiver);
        let is_due = |n: &u32| *n > last || *n > first && connected.is_some_and(|from| *n >= from);
        let due = broadcasts(sender).into_iter().filter(is_due).map(|n| (origin, n));
        missed.extend(due.filter(|message| sorted.binary_search(message).is_err()));
    }
    missed
}

/// Returns the number of the first broadcast of `sender` after `receiver` has connected to it.
fn first_broadcast_to(sender: &NodeHistory, receiver: &NodeHistory) -> Option<u32> {
    sender.events[*sender.met.get(&receiver.incarnation)?..].iter().find_map(|event| match event {
        HistoryEvent::Broadcast(n) => Some(*n),
        _ => None,
    })
}

fn deliveries(history: &NodeHistory) -> Vec<RecordedMessage> {
    let delivered = |event: &HistoryEvent| match event {
        HistoryEvent::Delivered(origin, n) => Some((*origin, *n)),
        _ => None,
    };
    history.events.iter().filter_map(delivered).collect()
}

/// Returns the sorted numbers of an incarnation's accepted broadcasts.
fn broadcasts(history: &NodeHistory) -> Vec<u32> {
    let mut done = Vec::new();
    for event in &history.events {
        match event {
            HistoryEvent::Broadcast(n) => done.push(*n),
            // A refusal follows its broadcast closely.
            HistoryEvent::Refused(n) => {
                if let Some(at) = done.iter().rposition(|m| m == n) {
                    done.remove(at);
                }
            }
            HistoryEvent::Delivered(..) => {}
        }
    }
    done.sort_unstable();
    done
}

/// The messages that every node which was up throughout has to deliver.
fn due(incarnations: &[NodeHistory], sorted: &[Vec<RecordedMessage>], guarantee: Guarantee) -> Vec<RecordedMessage> {
    let mut due = Vec::new();
    for (number, history) in incarnations.iter().enumerate().filter(|(_, history)| history.ended_well) {
        let number = IncarnationIndex::try_from(number).expect("all incarnation indexes fit this type");
        due.extend(broadcasts(history).into_iter().map(|n| (number, n)));
    }
    for (history, sorted) in incarnations.iter().zip(sorted) {
        match guarantee {
            Guarantee::Uniform | Guarantee::UniformAllAck => due.extend(sorted),
            Guarantee::Reliable if history.ended_well => due.extend(sorted),
            Guarantee::Reliable => {}
            Guarantee::BestEffort => {
                due.extend(sorted.iter().filter(|(origin, _)| incarnations[usize::from(*origin)].ended_well));
            }
        }
        due.sort_unstable();
        due.dedup();
    }
    due
}

/// Reports delivered messages that were never broadcast. Ignores messages that a killed incarnation may have sent
/// after its last record.
fn created(incarnations: &[NodeHistory], sorted: &[Vec<RecordedMessage>], findings: &mut Findings) -> bool {
    let broadcast: Vec<Vec<u32>> = incarnations.iter().map(broadcasts).collect();
    let highest = |history: &NodeHistory| {
        let number = |event: &HistoryEvent| match event {
            HistoryEvent::Broadcast(n) => Some(*n),
            _ => None,
        };
        history.events.iter().filter_map(number).max().unwrap_or(0)
    };
    let highest: Vec<u32> = incarnations.iter().map(highest).collect();
    let mut any = false;
    for (history, sorted) in incarnations.iter().zip(sorted) {
        for (origin, n) in sorted {
            let at = usize::from(*origin);
            let unknown = !incarnations[at].ended_well && *n > highest[at];
            if !unknown && broadcast[at].binary_search(n).is_err() {
                any = true;
                findings.add("created", &history.name, describe(incarnations, (*origin, *n)));
            }
        }
    }
    any
}

/// Reports incarnations that stopped on request but delivered nothing from other nodes, although another node broadcast
/// and also stopped on request.
fn silent(histories: &Histories, sorted: &[Vec<RecordedMessage>], findings: &mut Findings) -> bool {
    let incarnations = histories.incarnations();
    let mut any = false;
    for (history, sorted) in incarnations.iter().zip(sorted).filter(|(history, _)| history.ended_well) {
        let is_other = |other: &NodeHistory| other.incarnation.node != history.incarnation.node;
        // A restarted node may have connected after the last broadcast.
        let has_rejoined = !up_throughout(histories, history)
            && incarnations.iter().any(|other| other.met.contains_key(&history.incarnation));
        let has_sent = |other: &NodeHistory| {
            if has_rejoined { first_broadcast_to(other, history).is_some() } else { !broadcasts(other).is_empty() }
        };
        let has_heard = sorted.iter().any(|(origin, _)| is_other(&incarnations[usize::from(*origin)]));
        if !has_heard && incarnations.iter().any(|other| is_other(other) && other.ended_well && has_sent(other)) {
            any = true;
            findings.add(
                "silent",
                &history.name,
                format!("{} delivered nothing from other nodes", history.incarnation),
            );
        }
    }
    any
}

fn totals(histories: &Histories, history: &NodeHistory) -> NodeTotals {
    let last = history.samples.last().copied().unwrap_or_default();
    NodeTotals {
        node: history.name.clone(),
        incarnation_number: history.incarnation.number.0,
        up_throughout: up_throughout(histories, history),
        ran_at_the_end: ran_at_the_end(histories, history),
        ended_well: history.ended_well,
        broadcasts: broadcasts(history).len() as u64,
        deliveries: deliveries(history).len() as u64,
        cpu_percent: last.cpu_ms as f64 * 100.0 / last.at_ms.max(1) as f64,
        rss_bytes_max: history.samples.iter().map(|sample| sample.rss_bytes_max).max().unwrap_or(0),
    }
}

fn describe(incarnations: &[NodeHistory], (origin, n): RecordedMessage) -> String {
    let history = &incarnations[usize::from(origin)];
    match history.name.as_str() {
        "" => format!("message {n} of {}", history.incarnation),
        name => format!("message {n} of {name} ({})", history.incarnation),
    }
}

/// Findings, the first few of each sort in full and the rest as a count.
#[derive(Default)]
struct Findings {
    listed: Vec<Finding>,
    omitted: Vec<(&'static str, usize)>,
}

impl Findings {
    fn add(&mut self, finding: &'static str, node: &str, what: String) {
        if self.listed.iter().filter(|listed| listed.finding == finding).count() < LISTED_MAX {
            self.listed.push(Finding { finding, node: node.to_string(), what });
            return;
        }
        match self.omitted.iter_mut().find(|(omitted, _)| *omitted == finding) {
            Some((_, count)) => *count += 1,
            None => self.omitted.push((finding, 1)),
        }
    }

    fn into_list(mut self) -> Vec<Finding> {
        for (finding, count) in self.omitted {
            self.listed.push(Finding { finding, node: String::new(), what: format!("and {count} more") });
        }
        self.listed
    }
}

/// Returns the messages that `receiver` delivered out of `order`, duplicates excluded.
///
/// The check keeps one number per origin, the *floor*: the highest broadcast of that origin in the past of all messages
/// delivered so far. A message at or below its floor is out of order.
///
/// Delivering the nth broadcast of an origin raises its floor to n (FIFO). Causal order also raises the floors,
/// recursively, for all messages that the origin delivered before that broadcast. Each origin's history is read once
/// per receiver, so the cost is the number of incarnations times the number of deliveries.
fn out_of_order(incarnations: &[NodeHistory], receiver: &NodeHistory, order: Order) -> Vec<RecordedMessage> {
    if order == Order::None {
        return Vec::new();
    }
    let mut first: Vec<(IncarnationIndex, u32, usize)> =
        positioned_deliveries(receiver).map(|(at, (o, n))| (o, n, at)).collect();
    first.sort_unstable();
    let seen_before = |origin, n, at| {
        let found = first.partition_point(|entry| *entry < (origin, n, 0));
        first.get(found).is_some_and(|(o, m, earliest)| (*o, *m) == (origin, n) && *earliest < at)
    };
    let mut past =
        CausalPast { incarnations, order, floor: vec![0; incarnations.len()], walked: vec![0; incarnations.len()] };
    let mut late = Vec::new();
    for (at, (origin, n)) in positioned_deliveries(receiver) {
        if n <= past.floor[usize::from(origin)] && !seen_before(origin, n, at) {
            late.push((origin, n));
        }
        past.include((origin, n));
    }
    late
}

fn positioned_deliveries(history: &NodeHistory) -> impl Iterator<Item = (usize, RecordedMessage)> {
    history.events.iter().enumerate().filter_map(|(at, event)| match event {
        HistoryEvent::Delivered(origin, n) => Some((at, (*origin, *n))),
        _ => None,
    })
}

struct CausalPast<'a> {
    incarnations: &'a [NodeHistory],
    order: Order,
    floor: Vec<u32>,
    /// How far each origin's history is included.
    walked: Vec<usize>,
}

impl CausalPast<'_> {
    /// Includes a message and its past.
    fn include(&mut self, message: RecordedMessage) {
        let mut open = vec![message];
        while let Some((origin, n)) = open.pop() {
            let origin = usize::from(origin);
            if n <= self.floor[origin] {
                continue;
            }
            self.floor[origin] = n;
            if self.order != Order::Causal {
                continue;
            }
            let events = &self.incarnations[origin].events;
            // A killed origin's history may end before its nth broadcast.
            // All its recorded events then precede that broadcast.
            while let Some(event) = events.get(self.walked[origin]) {
                if matches!(event, HistoryEvent::Broadcast(m) if *m > n) {
                    break;
                }
                self.walked[origin] += 1;
                match *event {
                    HistoryEvent::Broadcast(m) if m == n => break,
                    HistoryEvent::Delivered(o, m) => open.push((o, m)),
                    HistoryEvent::Broadcast(_) | HistoryEvent::Refused(_) => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
