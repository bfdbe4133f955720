//! Turns a survey into the tables of an overview.

use super::census::FileTally;
use super::report::Shortage;
use super::survey::{Reachability, Survey, SurveyedNode, name_order};
use super::values::{
    CollectionOverview, DocumentsOverview, FilesOverview, Health, Hearing, NodeOverview, Overview, RepairProgress,
    TaskCounts, TasksOverview,
};
use super::{elapsed_ms, stop, verdict};
use crate::base::words::{counted, duration, form, list, number, spelled};
use crate::component::Finding;

/// Returns all parts of an overview that follow from the reports.
pub(super) fn overview(survey: &Survey<'_>, tally: Option<&FileTally>) -> Overview {
    let mut sorted: Vec<_> = survey.all().collect();
    sorted.sort_by_key(|node| name_order(&node.name));
    let row = |node: &&_| NodeOverview {
        hears: sorted.iter().map(|other| hearing(node, other)).collect(),
        stop: stop::advice(survey, tally, node),
        ..node_row(survey, node)
    };
    let nodes: Vec<_> = sorted.iter().map(row).collect();
    Overview {
        seen_from: survey.name(survey.me),
        verdict: verdict::verdict(survey, tally, &nodes),
        voters: survey.voters,
        nodes,
        documents: survey.has.documents.then(|| documents(survey)),
        files: survey.has.files.then(|| files(survey, tally)),
        tasks: survey.has.tasks.then(|| tasks(survey)),
        ..Overview::default()
    }
}

fn node_row<'a>(survey: &Survey<'a>, node: &SurveyedNode<'a>) -> NodeOverview {
    let (health, state, detail) = node_state(survey, node);
    let latest = node.received.map(|received| &received.report);
    let age_ms = node.received.map(|received| elapsed_ms(received.at, survey.now));
    NodeOverview {
        name: node.name.clone(),
        health,
        state: state.into(),
        detail,
        votes: node.votes,
        leads: survey.leader() == Some(node.id),
        answered: node.report().is_some(),
        age_ms,
        last_heard_ms: survey.silent_ms(node).into_iter().chain(age_ms).min(),
        through: node.report().and(node.received).and_then(|received| received.route.through).map(|id| survey.name(id)),
        machine: latest.map(|report| report.machine.clone()).unwrap_or_default(),
        up_for_ms: latest.filter(|_| !node.is_gone()).map(|report| report.up_for_ms),
        applied: latest.and_then(|report| report.services.log.as_ref()).map(|log| log.applied),
        repair: node.repair().cloned(),
        ..NodeOverview::default()
    }
}

fn node_state<'a>(survey: &Survey<'a>, node: &SurveyedNode<'a>) -> (Health, &'static str, String) {
    let silence = || survey.silent_ms(node).map_or("never heard".into(), |ms| format!("for {}", duration(ms)));
    let deaf = survey.names(&|other| other.misses(node));
    let (health, state) = match node.reachability {
        Reachability::Gone if !survey.is_heard(node) => {
            return (Health::Down, if survey.fell_silent(node) { "Silent" } else { "Down" }, silence());
        }
        Reachability::PartlyLinked if deaf.is_empty() => (Health::Look, "Hears only some"),
        Reachability::Gone | Reachability::PartlyLinked => {
            return (Health::Look, "Suspected", format!("by {}", list(&deaf, "and")));
        }
        _ if node.is_disabled() => (Health::Look, "Disabled"),
        _ if node.is_unknown() => (Health::Unknown, "No answer yet"),
        _ if node.report().is_some_and(|report| report.shortage == Some(Shortage::DiskFull)) => (Health::Look, "Full"),
        _ if let Some(proof) = node.first_proof(Finding::Fails) => {
            return (Health::Look, "Fails", format!("in its {}", proof.service));
        }
        _ if node.report().is_some_and(|report| report.disk_is_low) => (Health::Look, "Nearly full"),
        _ if node.report().is_some_and(|it| it.certificate_warning.is_some()) => {
            (Health::Look, "Check its certificate")
        }
        _ if survey.is_catching_up(node) => (Health::Busy, "Catching up"),
        _ if let Some(proof) = node.first_proof(Finding::Unknown) => {
            return (Health::Unknown, "No answer yet", format!("from its {}", proof.service));
        }
        _ => (Health::Well, "Well"),
    };
    (health, state, String::new())
}

fn hearing<'a>(node: &SurveyedNode<'a>, other: &SurveyedNode<'a>) -> Hearing {
    match node.contact(other) {
        _ if node.id == other.id => Hearing::Itself,
        Some(contact) if !contact.is_heard => Hearing::Silent { for_ms: Some(contact.silent_ms) },
        Some(_) if other.misses(node) => Hearing::OneWay,
        Some(contact) => Hearing::Heard { round_trip_ms: contact.round_trip_ms },
        None if node.misses(other) => Hearing::Silent { for_ms: None },
        None => Hearing::Unknown,
    }
}

/// Writes a cell of the table "Who hears whom".
impl std::fmt::Display for Hearing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Hearing::Itself => Ok(()),
            Hearing::Heard { round_trip_ms: Some(ms) } => write!(f, "{ms:.*}", usize::from(*ms < 10.0)),
            Hearing::Heard { round_trip_ms: None } => f.write_str("yes"),
            Hearing::OneWay => f.write_str("one way"),
            Hearing::Silent { for_ms: Some(ms) } => write!(f, "not for {}", duration(*ms)),
            Hearing::Silent { for_ms: None } => f.write_str("never"),
            Hearing::Unknown => f.write_str("?"),
        }
    }
}

fn documents(survey: &Survey<'_>) -> DocumentsOverview {
    let unknown = survey.names(&|node| node.votes && node.log().is_none());
    // The changes of the last second may still be on their way, even in a healthy cluster.
    let lacking =
        |index: u64| survey.names(&|node| node.log().is_some_and(|log| log.applied < index.min(survey.settled_index)));
    let local = survey.nodes.get(&survey.me).and_then(|node| node.report()?.services.collections.as_ref());
    let collections = local.into_iter().flatten().map(|(collection, changed)| {
        let mut names = lacking(*changed);
        names.extend((!unknown.is_empty()).then(|| format!("{} unknown", list(&unknown, "and"))));
        CollectionOverview {
            behind: if names.is_empty() { "nobody".into() } else { names.join(", ") },
            ..collection.clone()
        }
    });
    let behind = lacking(local.into_iter().flatten().map(|(_, changed)| *changed).max().unwrap_or(0));
    let (health, sentence) = if !survey.has_majority() {
        (Health::Down, "They cannot be changed without a majority, and reads may be old.".into())
    } else if local.is_none() {
        (Health::Unknown, "The store has not answered yet.".into())
    } else if survey.tight_budget().is_some() {
        (Health::Look, "Their memory budget is nearly or wholly used up.".into())
    } else if !behind.is_empty() {
        (Health::Busy, format!("Changes are still missing on {}.", list(&behind, "and")))
    } else if !unknown.is_empty() {
        (
            Health::Look,
            format!("The nodes that answer have every change; of {} it is not known.", list(&unknown, "and")),
        )
    } else {
        (Health::Well, "Every node has every change.".into())
    };
    DocumentsOverview { health, sentence, collections: collections.collect() }
}

fn files(survey: &Survey<'_>, tally: Option<&FileTally>) -> FilesOverview {
    let repair = survey.all().filter_map(|node| node.repair().cloned()).reduce(|sum, next| RepairProgress {
        done: sum.done.saturating_add(next.done),
        total: sum.total.saturating_add(next.total),
        left_ms: sum.left_ms.zip(next.left_ms).map(|(one, other)| one.max(other)),
    });
    let counts = tally.map(|tally| tally.counts.clone());
    let (health, sentence) = match &counts {
        _ if !survey.has_majority() => (Health::Down, "They cannot be changed without a majority.".into()),
        None => (Health::Unknown, "The copies are not counted yet.".into()),
        Some(counts) if counts.unreadable_files > 0 => {
            let readable = number(counts.files - counts.unreadable_files);
            (Health::Down, format!("{readable} of {} can be read.", counted(counts.files, "file")))
        }
        Some(counts) if counts.short_parts > 0 => {
            let (parts, have) = (counted(counts.short_parts, "part"), form(counts.short_parts as usize, "has", "have"));
            let health = if repair.is_some() { Health::Busy } else { Health::Look };
            (health, format!("{parts} {have} too few copies that answer."))
        }
        Some(counts) => match counts.fewest_copies {
            0 => (Health::Well, "No file is stored.".into()),
            1 => (Health::Well, "Every part is there, but not every part has a second copy.".into()),
            2 => (Health::Well, format!("Every part is there twice. {}", failures_survived(survey, 2))),
            copies => (
                Health::Well,
                format!("Every part is there {copies} times. {}", failures_survived(survey, copies as usize)),
            ),
        },
    };
    FilesOverview { health, sentence, counts, repair }
}

/// Says how many more nodes may fail while all files stay readable, which takes one of their `copies` and a majority.
fn failures_survived(survey: &Survey<'_>, copies: usize) -> String {
    match (copies - 1).min(survey.running_voters().saturating_sub(survey.needed_voters())) {
        0 => "Files cannot be read if one more voter fails.".into(),
        nodes => format!("Files survive the failure of {} {}.", spelled(nodes), form(nodes, "node", "nodes")),
    }
}

fn tasks(survey: &Survey<'_>) -> TasksOverview {
    let of_node = |node: &SurveyedNode<'_>| node.report()?.services.tasks.clone();
    let counts = survey.all().filter_map(of_node).fold(TaskCounts::default(), |sum, next| TaskCounts {
        running: sum.running.saturating_add(next.running),
        waiting: sum.waiting.saturating_add(next.waiting),
        done: sum.done.saturating_add(next.done),
        failed: sum.failed.saturating_add(next.failed),
    });
    let unknown = survey.names(&|node| node.votes && of_node(node).is_none());
    let (health, sentence) = if !survey.has_majority() {
        (Health::Down, "Nobody assigns tasks.".into())
    } else if !unknown.is_empty() {
        (Health::Look, format!("The tasks of {} are not known.", list(&unknown, "and")))
    } else if !survey.all().filter_map(|node| node.report()).any(|report| report.has_won_election) {
        (Health::Busy, "The nodes are choosing who assigns tasks.".into())
    } else if counts.waiting > 0 {
        (Health::Busy, "Some tasks wait for a worker.".into())
    } else {
        (Health::Well, "Nothing has to wait.".into())
    };
    TasksOverview { health, sentence, counts }
}
