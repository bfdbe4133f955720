//! Answers "May I stop this node?".
//!
//! | service | needs after the stop |
//! |---|---|
//! | log, documents, uniform broadcast | a majority of the voters, all linked with each other |
//! | files, shared pictures | that majority, a copy of each part on a linked node, and two nodes with room |
//! | each service with proofs | a proof from each other node, and a node on which it works |
//! | image tasks | that majority, and no node with broken links; the clients submit interrupted tasks again |
//!
//! The simulator's scenarios `overview` and `overview.services` take an answer, stop the node, and try all services.

use super::census::FileTally;
use super::report::Shortage;
use super::survey::{Reachability, Survey, SurveyedNode};
use super::values::{MayStop, StopAdvice};
use crate::base::id::NodeId;
use crate::base::words::{counted, form, list, sentences};
use crate::component::{Finding, Proof};
use std::collections::BTreeSet;

/// A voter with less free disk space may be unable to acknowledge writes.
const VOTER_FREE_BYTES_MIN: u64 = 1 << 20;

pub(super) fn advice<'a>(survey: &Survey<'a>, files: Option<&FileTally>, node: &SurveyedNode<'a>) -> StopAdvice {
    if node.is_gone() && !survey.is_heard(node) {
        return StopAdvice {
            answer: MayStop::AlreadyDown,
            note: "It is down or cut off.".into(),
            ..Default::default()
        };
    }
    // A node that still reaches some peer may run. Its vote and its copies could change the answer.
    let unknown = survey.names(&|other| other.is_unknown() || other.is_gone() && survey.is_heard(other));
    if !unknown.is_empty() {
        let note = format!("{} {} not answered.", list(&unknown, "and"), form(unknown.len(), "has", "have"));
        return StopAdvice { note, ..StopAdvice::default() };
    }
    // A node with another version or log answers like any other, but acknowledges no write.
    if survey.all().filter_map(|other| other.report()).any(|report| !report.services.conflicts.is_empty()) {
        return StopAdvice { note: "Some nodes cannot work together.".into(), ..StopAdvice::default() };
    }
    let stays = |other: &&SurveyedNode<'_>| other.id != node.id || planted!(survey.has.mutant, OwnVoteCounts);
    let needed = survey.needed_voters() + usize::from(planted!(survey.has.mutant, SpareVoterNeeded));
    let remaining = survey.all().filter(stays).filter(|other| can_acknowledge(other)).count();
    let writes_stop = remaining < needed;
    // While a node with a new disk replaces its old replica, writes also need a majority of the old voters.
    let joining =
        survey.names(&|other| survey.awaits_vote_from_log(other) && !planted!(survey.has.mutant, OldVotersIgnored));
    let needs_joiners = node.votes && !joining.is_empty() && 2 * remaining <= survey.voters + joining.len();
    let dependence = files.and_then(|files| files.depend_on.get(&node.id).copied());
    let dependence = dependence.filter(|_| !planted!(survey.has.mutant, FilesIgnored)).unwrap_or_default();
    let tasks = node.report().and_then(|report| report.services.tasks.as_ref());
    let tasks_moved = tasks.map_or(0, |tasks| tasks.running.saturating_add(tasks.waiting));
    let lost = counted(dependence.files, "file");
    let ring = survey.nodes.get(&survey.me).and_then(|me| me.report()?.services.ring.as_ref());
    let has_left_ring = node.is_disabled() || ring.is_some_and(|ring| !ring.members.contains(&node.id));
    let unsteady = survey.names(&|other| other.id != node.id && other.reachability == Reachability::PartlyLinked);
    let (answer, note) = if !survey.has_majority() {
        (MayStop::No, "Writes need more nodes, not fewer.".into())
    } else if writes_stop {
        (MayStop::No, format!("{} would stop.", stopped_services(survey)))
    } else if survey.has.files && files.is_none() {
        (MayStop::Unknown, "The copies are not counted yet.".into())
    } else if has_left_ring && files.is_some_and(|files| files.counts.unreadable_files > 0) {
        // The count ignores the copies on a node that has left the ring, but a repair can still fetch them.
        (MayStop::NotYet, "It may have the last copies of files that cannot be read.".into())
    } else if dependence.is_lasting {
        (MayStop::No, format!("{lost} would have no copy within reach."))
    } else if dependence.files > 0 {
        (MayStop::NotYet, format!("{lost} must get another copy first."))
    } else if ring.is_some_and(|ring| has_last_room(node, &ring.members, survey)) {
        (MayStop::No, "New files need its room for their second copy.".into())
    } else if needs_joiners {
        (MayStop::NotYet, format!("{} must get a vote first.", list(&joining, "and")))
    } else if let Some(note) = survey.all().filter(|other| other.id != node.id).find_map(unproven) {
        (MayStop::Unknown, note)
    } else if let Some(proof) = node.proofs().find(|proof| ends_with(node, proof, survey)) {
        (MayStop::No, format!("The {} needs it.", proof.service))
    } else if survey.has.tasks && !unsteady.is_empty() {
        // A stop can move a leader. Tasks stall if the elected node then cannot reach the leader of the log.
        (MayStop::Unknown, format!("Image tasks may stall until the links of {} work.", list(&unsteady, "and")))
    } else {
        (MayStop::Yes, side_effects(survey, node, tasks_moved))
    };
    StopAdvice { answer, note, writes_stop, files_lost: dependence.files, tasks_moved }
}

/// Names a service of `node` whose proof is missing.
pub(super) fn unproven(node: &SurveyedNode<'_>) -> Option<String> {
    let service = &node.first_proof(Finding::Unknown)?.service;
    Some(format!("The {service} of {} has not shown that it works.", node.name))
}

/// Returns whether the service of this proof works now, and may not without `node`.
fn ends_with(node: &SurveyedNode<'_>, proof: &Proof, survey: &Survey<'_>) -> bool {
    let others = || survey.all().filter(|other| other.id != node.id && other.reachability == Reachability::Linked);
    let serving = others().filter(|other| other.serves(&proof.service)).count();
    let failing = others().filter(|other| other.finding(&proof.service) == Some(Finding::Fails)).count();
    // Whether the log survives was decided from the votes. Another service may need a majority of its own, as a state
    // machine does.
    proof.serves() && proof.service != Proof::LOG && (proof.needs_node || serving <= failing + failing.min(1))
}

/// Returns whether fewer than two of the ring's `members` have room without `node`, because another one is full.
fn has_last_room(node: &SurveyedNode<'_>, members: &BTreeSet<NodeId>, survey: &Survey<'_>) -> bool {
    let is_full = |it: &&SurveyedNode<'_>| it.report().is_some_and(|it| it.shortage == Some(Shortage::DiskFull));
    let linked = survey.all().filter(|it| members.contains(&it.id) && it.reachability == Reachability::Linked);
    let (full, others): (Vec<_>, Vec<_>) = linked.partition(is_full);
    !full.is_empty() && others.len() <= 2 && others.iter().any(|it| it.id == node.id)
}

fn can_acknowledge(node: &SurveyedNode<'_>) -> bool {
    let free_bytes = node.report().and_then(|report| report.machine.disk_free_bytes);
    let has_room = free_bytes.is_none_or(|free| free >= VOTER_FREE_BYTES_MIN);
    let log_works = node.log().is_none_or(|log| log.disabled.is_none() && !log.voters.is_empty() && has_room);
    node.votes
        && node.reachability == Reachability::Linked
        && log_works
        && node.finding(Proof::LOG) != Some(Finding::Fails)
}

fn stopped_services(survey: &Survey<'_>) -> String {
    let mut services = vec![writes(survey).to_string()];
    services.extend(survey.has.tasks.then(|| "image tasks".into()));
    services.extend(survey.has.shares.then(|| "views of shared pictures".into()));
    list(&services, "and")
}

/// Returns the name of the cluster's main work, for the start of a sentence.
pub(super) fn writes(survey: &Survey<'_>) -> &'static str {
    if survey.has.log { "Writes" } else { "Broadcasts" }
}

fn side_effects(survey: &Survey<'_>, node: &SurveyedNode<'_>, tasks: u64) -> String {
    let moved = format!("{} would start again elsewhere.", counted(tasks, "image task"));
    sentences(&[
        if survey.has.log && survey.leader() == Some(node.id) { "Writes pause for about 1 s." } else { "" },
        if tasks > 0 { &moved } else { "" },
        if node.repair().is_some() { "Its repair would wait." } else { "" },
    ])
}
