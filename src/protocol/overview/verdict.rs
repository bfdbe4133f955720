//! Describes a cluster in sentences: the state, the reason, the consequence and the next step.

use super::census::FileTally;
use super::report::Shortage;
use super::stop::{unproven, writes};
use super::survey::{Reachability, Survey, SurveyedNode};
use super::values::{ClusterVerdict, Health, MayStop, NodeOverview, Situation};
use crate::base::id::NodeId;
use crate::base::words::{counted, duration, form, list, number, sentences, size, spelled};
use crate::component::{Finding, Proof};

/// Nodes that fall silent within this time probably have a common cause.
const TOGETHER_MS: u64 = 2000;

/// Maximum length of a cause in the headline. A longer cause goes into the verdict's reason.
const HEADLINE_CAUSE_BYTES: usize = 60;

/// Returns the verdict of the first rule that applies. Its reason also names other nodes whose services or clocks fail.
pub(super) fn verdict(survey: &Survey<'_>, files: Option<&FileTally>, rows: &[NodeOverview]) -> ClusterVerdict {
    let rules = [
        Evidence::conflict,
        Evidence::majority_lost,
        Evidence::files_out_of_reach,
        Evidence::two_parts,
        Evidence::one_way,
        Evidence::files_pause,
        Evidence::nodes_down,
        Evidence::log_disabled,
        Evidence::limits_in_doubt,
        Evidence::disk_full,
        Evidence::service_fails,
        Evidence::nobody_leads,
        Evidence::nearly_full,
        Evidence::budget_used,
        Evidence::peer_limit,
        Evidence::service_warns,
        Evidence::proof_warns,
        Evidence::voter_moved,
        Evidence::secret_ignored,
        Evidence::rotation_unfinished,
        Evidence::wrong_clock,
        Evidence::certificate,
        Evidence::catching_up,
        Evidence::unanswered,
        Evidence::short_of_copies,
        Evidence::short_of_zones,
    ];
    let (gone, unknown) = (survey.names(&|node| node.is_gone()), survey.names(&|node| node.is_unknown()));
    let evidence = Evidence { survey, files, rows, gone, unknown };
    let Some(first) = rules.iter().find_map(|rule| rule(&evidence)) else { return evidence.well() };
    // The verdict's action concerns only the first fault. An operator who follows it must know of other faulty nodes,
    // so add them to the reason.
    let others = [Evidence::log_disabled, Evidence::service_fails, Evidence::wrong_clock];
    let others = others.into_iter().filter_map(|rule| rule(&evidence));
    let reason = others.fold(first.reason.clone(), |reason, other| match (first.situation, other.situation) {
        // The nodes of another cluster refuse a fenced node, which looks like a fault of the network.
        (Situation::TwoParts | Situation::OneWay, Situation::LogDisabled) => {
            sentences(&[&reason, &other.headline, &other.reason])
        }
        _ if other.nodes.iter().all(|node| first.nodes.contains(node)) => reason,
        _ => sentences(&[&reason, &other.headline]),
    });
    ClusterVerdict { reason, ..first }
}

/// Builds a verdict from its headline, reason, consequence and action.
fn stated(situation: Situation, nodes: &[String], texts: [&str; 4]) -> ClusterVerdict {
    let (health, word) = match situation {
        Situation::MajorityLost | Situation::FilesOutOfReach => (Health::Down, "Needs you"),
        Situation::NobodyLeads => (Health::Busy, "Wait a moment"),
        Situation::Unanswered => (Health::Unknown, "Wait a moment"),
        Situation::CatchingUp => (Health::Busy, "Mending itself"),
        Situation::Alone | Situation::Well => (Health::Well, "All is well"),
        _ => (Health::Look, "Needs a look"),
    };
    let [headline, reason, consequence, action] = texts.map(String::from);
    let (word, nodes) = (word.into(), nodes.to_vec());
    ClusterVerdict { situation, health, word, for_ms: 0, headline, reason, consequence, action, nodes }
}

/// Joins names and adds the fitting form of a verb.
fn subject(names: &[String], one: &'static str, many: &'static str) -> String {
    format!("{} {}", list(names, "and"), form(names.len(), one, many))
}

struct Evidence<'a> {
    survey: &'a Survey<'a>,
    files: Option<&'a FileTally>,
    rows: &'a [NodeOverview],
    gone: Vec<String>,
    unknown: Vec<String>,
}

impl Evidence<'_> {
    /// Reports replicas that cannot work together, or a disabled replica when the majority is lost. Otherwise these
    /// would look like nodes that are down or catching up.
    fn conflict(&self) -> Option<ClusterVerdict> {
        let (survey, has_majority) = (self.survey, self.survey.has_majority());
        let disabled = survey.all().find_map(|node| Some((&node.name, node.log()?.disabled.as_ref()?)));
        let (name, why) = match disabled {
            Some(_) if has_majority => return None,
            Some(disabled) => disabled,
            None => survey.all().find_map(|node| Some((&node.name, node.report()?.services.conflicts.first()?)))?,
        };
        let (situation, consequence) = match has_majority {
            true if self.lacks_leader() => (Situation::LogDisabled, "Writes wait."),
            true => (Situation::LogDisabled, "Writes go on, but not on all nodes."),
            false => (Situation::MajorityLost, "What is stored stays stored, but no majority takes writes here."),
        };
        let headline = match disabled {
            Some(_) => format!("{} have stopped: {name} no longer takes part.", writes(survey)),
            None => "Some nodes cannot work together.".into(),
        };
        Some(stated(
            situation,
            std::slice::from_ref(name),
            [&headline, &format!("{name} reports: {why}."), consequence, ""],
        ))
    }

    fn majority_lost(&self) -> Option<ClusterVerdict> {
        let survey = Some(self.survey).filter(|survey| !survey.has_majority())?;
        let up = survey.running_voters();
        let share = match up {
            0 => "no voter is up".into(),
            _ => format!("only {} of {} nodes {} up", spelled(up), spelled(survey.voters), form(up, "is", "are")),
        };
        let headline = format!("{} have stopped: {share}.", writes(survey));
        let reason = match self.gone.is_empty() {
            true => "The others have not connected, or have lost their log.".into(),
            false => format!("{} down, or cut off from {}.", subject(&self.gone, "is", "are"), survey.name(survey.me)),
        };
        let consequence = match survey.has.log {
            true => "What is stored stays stored, but only reads that accept old values work now.",
            false => "Uniform broadcasts wait for a majority.",
        };
        let mut gone: Vec<_> = survey.all().filter(|node| node.is_gone()).collect();
        gone.sort_by_key(|node| std::cmp::Reverse(self.files.and_then(|files| files.missed.get(&node.id))));
        let action = match gone.get(..survey.needed_voters() - up) {
            Some(first) => {
                let first = survey.names(&|node| first.iter().any(|other| other.id == node.id));
                format!("Start {} first: that makes a majority.", list(&first, "and"))
            }
            None if survey.has.log => {
                "Start the other nodes with their old directories. If these are lost, see `nodewright cluster recover`."
                    .into()
            }
            None => "Start the other nodes, and check their addresses.".into(),
        };
        let (reason, action) = self.or_refused(&reason, &action);
        Some(stated(Situation::MajorityLost, &self.gone, [&headline, &reason, consequence, &action]))
    }

    fn files_out_of_reach(&self) -> Option<ClusterVerdict> {
        let files = self.files.filter(|files| files.counts.unreadable_files > 0 && self.unknown.is_empty())?;
        let holders = self.survey.names(&|node| files.missed.contains_key(&node.id));
        let (cause, action) = match holders.is_empty() {
            true => {
                let removed = "If removed nodes had them, start these with their old directories until the files are back. After a \
                     recovery, first move each one's `replicated_log` aside, and start it with --join.";
                (
                    "no member has an intact copy".into(),
                    format!("Find them with `nodewright status --copies`. {removed}"),
                )
            }
            false => (subject(&holders, "is down", "are down"), format!("Start {}.", list(&holders, "or"))),
        };
        let headline = format!("{} cannot be read: {cause}.", counted(files.counts.unreadable_files, "file"));
        let reason = "Some parts have no copy on a node that answers.";
        Some(stated(Situation::FilesOutOfReach, &holders, [&headline, reason, &self.writes_now(), &action]))
    }

    /// Detects a network partition. No message crosses a complete partition, so this is only a guess, and the texts say
    /// so.
    fn two_parts(&self) -> Option<ClusterVerdict> {
        let survey = self.survey;
        let gone = survey.all().filter(|node| node.is_gone());
        let silences: Vec<_> =
            gone.map(|node| survey.silent_ms(node).filter(|_| survey.fell_silent(node))).collect::<Option<_>>()?;
        if silences.len() < 2 || silences.iter().max()? - silences.iter().min()? > TOGETHER_MS {
            return None;
        }
        let (here, there) = (list(&survey.names(&|node| !node.is_gone()), "and"), list(&self.gone, "and"));
        let headline = format!("The cluster seems to be in two parts: {here}; {there}.");
        let reason = format!("{there} fell silent together. They may also be paused or switched off.");
        let action = self.and_keep_running("Check the network between them.");
        Some(stated(Situation::TwoParts, &self.gone, [&headline, &reason, &self.writes_now(), &action]))
    }

    fn one_way(&self) -> Option<ClusterVerdict> {
        let node = self.survey.all().find(|node| {
            node.reachability == Reachability::PartlyLinked || node.is_gone() && self.survey.is_heard_by_some(node)
        })?;
        let deaf = self.survey.names(&|other| other.misses(node));
        let unheard = self.survey.names(&|other| node.misses(other) && other.report().is_some());
        let (name, by, whom) = (&node.name, list(&deaf, "and"), list(&unheard, "and"));
        let (headline, way) = match (deaf.len(), unheard.len()) {
            _ if node.is_gone() => (format!("{name} is no longer heard by {by}."), "leaves"),
            (1, 0) => (format!("{name} is no longer heard by {by}, though it hears {by}."), "leaves"),
            (_, 0) => (format!("{name} is no longer heard by {by}, though it hears them."), "leaves"),
            (0, _) => (format!("{name} no longer hears {whom}, though it is heard."), "enters"),
            _ => (format!("{name} is no longer heard by {by}, and does not hear {whom}."), "enters and leaves"),
        };
        let action = self.peer_limit_reason().unwrap_or(format!("Check what {way} {name}'s network."));
        let action = self.and_keep_running(&action);
        let texts = [&headline, "It is running, and reaches other nodes.", &self.writes_now(), &action];
        Some(stated(Situation::OneWay, std::slice::from_ref(name), texts))
    }

    fn nodes_down(&self) -> Option<ClusterVerdict> {
        let (survey, gone) = (self.survey, &self.gone);
        let (are, them) = (subject(gone, "is", "are"), form(gone.len(), "it", "them"));
        let (headline, reason, action) = if gone.is_empty() {
            let listed = survey.all().filter(|node| node.votes || node.log().is_some()).count();
            let unseen = survey.voters.checked_sub(listed).filter(|unseen| *unseen > 0)?;
            let headline = format!("{} {} not connected.", counted(unseen as u64, "node"), form(unseen, "has", "have"));
            (headline, "", "Start all nodes, and check their addresses.".into())
        } else if survey.all().all(|node| !node.is_gone() || survey.fell_silent(node)) {
            let reason = "Messages stopped on an open connection: a pause, a power cut or the network.";
            (format!("{are} silent."), reason, format!("Check on {them}."))
        } else {
            let state = if self.refusals().is_empty() { "down" } else { "refused or down" };
            (format!("{are} {state}."), "", format!("Start {them}, or check the network."))
        };
        let (reason, action) = self.or_refused(reason, &action);
        let action = self.and_keep_running(&action);
        Some(stated(Situation::NodesDown, gone, [&headline, &reason, &self.writes_now(), &action]))
    }

    /// Returns the refused handshakes of a single node, preferably this one. The other nodes mostly report the same
    /// refusals.
    fn refusals(&self) -> &[String] {
        let nodes = self.survey.nodes.get(&self.survey.me).into_iter().chain(self.survey.all());
        nodes.filter_map(|node| Some(&node.report()?.links.refusals[..])).find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// Adds the refused handshakes to the texts about missing nodes. A refusal may also concern a node of another
    /// cluster.
    fn or_refused(&self, reason: &str, action: &str) -> (String, String) {
        match self.refusals() {
            [] => (reason.into(), action.into()),
            refusals => (
                sentences(&[reason, &format!("{}.", refusals.join(". "))]),
                "Correct the cause of each refusal, and start the nodes that do not run.".into(),
            ),
        }
    }

    /// A full disk can also be the reason why nobody leads.
    fn disk_full(&self) -> Option<ClusterVerdict> {
        self.survey.all().filter_map(|node| node.report()).find(|it| it.shortage == Some(Shortage::DiskFull))?;
        self.nearly_full()
    }

    fn service_fails(&self) -> Option<ClusterVerdict> {
        self.of_proof(Finding::Fails, "fails")
    }

    fn proof_warns(&self) -> Option<ClusterVerdict> {
        self.of_proof(Finding::Warns, "needs a look")
    }

    fn of_proof(&self, finding: Finding, verb: &str) -> Option<ClusterVerdict> {
        let (name, Proof { service, cause, next_step, .. }) =
            self.survey.all().find_map(|node| Some((&node.name, node.first_proof(finding)?)))?;
        let names = self.survey.names(&|node| node.finding(service) == Some(finding));
        let headline = format!("The {service} {verb} on {}", list(&names, "and"));
        let (headline, reason) = match cause.len() <= HEADLINE_CAUSE_BYTES {
            true => (format!("{headline}: {cause}."), String::new()),
            false => (format!("{headline}."), format!("{name} reports: {cause}.")),
        };
        Some(stated(Situation::NearlyFull, &names, [&headline, &reason, "", &self.and_keep_running(next_step)]))
    }

    fn voter_moved(&self) -> Option<ClusterVerdict> {
        let why = self.survey.all().find_map(|node| node.report()?.links.moved_voter.as_ref())?;
        let names = self.survey.names(&|node| node.report().is_some_and(|report| report.links.moved_voter.is_some()));
        let consequence = format!("After a restart, {} would refuse it.", list(&names, "and"));
        let texts =
            ["A voter has a new address.", &format!("{why}."), &consequence, "Correct --peers there, and restart."];
        Some(stated(Situation::NearlyFull, &names, texts))
    }

    fn secret_ignored(&self) -> Option<ClusterVerdict> {
        let (name, why) =
            self.survey.all().find_map(|node| Some((&node.name, node.report()?.links.secret_warning.as_ref()?)))?;
        let (headline, reason) = (format!("{name} does not follow its secret's file."), format!("It reports: {why}."));
        let texts: [&str; 4] = [&headline, &reason, "It still admits the secrets that the file had before.", ""];
        Some(stated(Situation::NearlyFull, std::slice::from_ref(name), texts))
    }

    fn rotation_unfinished(&self) -> Option<ClusterVerdict> {
        let having = |two| self.survey.names(&|node| node.report().is_some_and(|it| it.links.has_two_secrets == two));
        let names = Some(having(true)).filter(|names| !names.is_empty())?;
        let (others, action) = match having(false).is_empty() {
            true => ("", "Put the new secret first on all nodes, and then remove the old one."),
            false => (", and other nodes only one", "Give all nodes the same file."),
        };
        let reason = format!("{} two secrets{others}.", subject(&names, "admits", "admit"));
        let texts = ["The rotation of the secret is not finished.", &reason, "", action];
        Some(stated(Situation::NearlyFull, &names, texts))
    }

    fn log_disabled(&self) -> Option<ClusterVerdict> {
        let (node, why) = self.survey.all().find_map(|node| Some((node, node.log()?.disabled.as_ref()?)))?;
        let (name, action) = (&node.name, if node.is_removed() { "Switch it off." } else { "Repair or stop it." });
        let (headline, reason) = (format!("{name} no longer takes part in writes."), format!("It reports: {why}."));
        let texts: [&str; 4] = [&headline, &reason, &self.writes_now(), &self.and_keep_running(action)];
        Some(stated(Situation::LogDisabled, std::slice::from_ref(name), texts))
    }

    fn limits_in_doubt(&self) -> Option<ClusterVerdict> {
        let (name, why) =
            self.survey.all().find_map(|node| Some((&node.name, node.report()?.services.doubt.as_ref()?)))?;
        let (headline, reason) = (format!("{name} may lack old writes."), format!("It reports: {why}."));
        Some(stated(Situation::NearlyFull, std::slice::from_ref(name), [&headline, &reason, "", ""]))
    }

    fn nobody_leads(&self) -> Option<ClusterVerdict> {
        let texts = ["The nodes are choosing who leads.", "", "Writes wait, usually for about 1 s.", ""];
        (self.lacks_leader() && self.unknown.is_empty()).then(|| stated(Situation::NobodyLeads, &[], texts))
    }

    fn files_pause(&self) -> Option<ClusterVerdict> {
        let why = self.survey.all().find_map(|node| node.report()?.services.ring_pause.as_ref())?;
        let (headline, reason) = ("Files pause until the ring is converted.", format!("The cause: {why}."));
        let consequence = "No file is lost, and other services go on.";
        Some(stated(Situation::FilesOutOfReach, &[], [headline, &reason, consequence, ""]))
    }

    fn nearly_full(&self) -> Option<ClusterVerdict> {
        let low = self.survey.all().filter_map(|node| node.report()).filter(|report| report.disk_is_low);
        let report = low.min_by_key(|it| (it.shortage != Some(Shortage::DiskFull), it.machine.disk_free_bytes))?;
        let (name, mut consequence) = (&report.name, "A full node stores nothing new.");
        let space = report.machine.disk_free_bytes.zip(report.machine.disk_bytes);
        let space = space.map(|(free, all)| format!("{} of {} are free.", size(free), size(all))).unwrap_or_default();
        let (headline, reason, action) = match (report.shortage, report.disk_full_in_ms) {
            (Some(Shortage::DiskFull), _) => {
                let reason = sentences(&["It is out of space, inodes or quota.", &space]);
                (format!("{name}'s disk is full."), reason, "Delete files, or enlarge the disk or the quota.")
            }
            (Some(Shortage::Inodes { free, all }), _) => {
                let reason = format!("{} of {} are free.", number(free), counted(all, "inode"));
                (format!("{name}'s disk is running out of inodes."), reason, "Delete files, or add a node.")
            }
            (Some(Shortage::Descriptors { open, limit }), _) => {
                consequence = "At the limit, the node cannot write or accept connections.";
                let reason = format!("{} of {} are open.", number(open), number(limit));
                (format!("{name} is running out of file descriptors."), reason, "Raise its limit of open files.")
            }
            (None, left_ms) => {
                let state = left_ms.map_or("nearly full".into(), |ms| format!("full in about {}", duration(ms)));
                (format!("{name}'s disk is {state}."), space, "Free some space, or add a node.")
            }
        };
        Some(stated(Situation::NearlyFull, std::slice::from_ref(name), [&headline, &reason, consequence, action]))
    }

    fn budget_used(&self) -> Option<ClusterVerdict> {
        let budget = self.survey.tight_budget()?;
        let headline =
            format!("The documents use {} of their budget of {}.", size(budget.bytes), size(budget.bytes_max));
        let consequence = "Writes that would exceed the budget are refused. Reads and deletions go on.";
        let action = "Delete documents, or run `nodewright limits --set documents.bytes_max=SIZE`.";
        Some(stated(Situation::NearlyFull, &[], [&headline, "", consequence, action]))
    }

    fn peer_limit(&self) -> Option<ClusterVerdict> {
        let consequence = "Calls and messages between such nodes do not arrive.";
        let texts = ["Some nodes cannot connect to each other.", &self.peer_limit_reason()?, consequence, ""];
        Some(stated(Situation::NearlyFull, &[], texts))
    }

    fn peer_limit_reason(&self) -> Option<String> {
        self.survey.all().find_map(|node| node.report()?.peer_limit_warning.as_ref()).map(|why| format!("{why}."))
    }

    fn service_warns(&self) -> Option<ClusterVerdict> {
        let reports = self.survey.all().filter_map(|node| node.report());
        let mut all = reports.flat_map(|report| report.gauges.iter().map(|gauges| (&report.name, gauges)));
        let (name, gauges, why) = all.find_map(|(name, gauges)| Some((name, gauges, gauges.warning.as_ref()?)))?;
        let headline = format!("The service {} '{}' needs a look.", gauges.kind, gauges.name);
        let reason = format!("{name} reports: {why}.");
        Some(stated(Situation::NearlyFull, std::slice::from_ref(name), [&headline, &reason, "", ""]))
    }

    fn wrong_clock(&self) -> Option<ClusterVerdict> {
        let (name, why) =
            self.survey.all().find_map(|node| Some((&node.name, node.report()?.services.wrong_clock.as_ref()?)))?;
        let (headline, reason) = (format!("{name}'s clock differs from the others."), format!("It reports: {why}."));
        let (consequence, action) = ("Timers and grants follow the majority.", "Compare the clocks, and set them.");
        Some(stated(Situation::NearlyFull, std::slice::from_ref(name), [&headline, &reason, consequence, action]))
    }

    fn certificate(&self) -> Option<ClusterVerdict> {
        let report = |node: &SurveyedNode<'_>| {
            Some(format!("{} reports: {}.", node.name, node.report()?.certificate_warning.as_ref()?))
        };
        let names = Some(self.survey.names(&|node| report(node).is_some())).filter(|names| !names.is_empty())?;
        let (certificates, need) =
            (form(names.len(), "certificate", "certificates"), form(names.len(), "needs", "need"));
        let headline = format!("The {certificates} of {} {need} a look.", list(&names, "and"));
        let reason = self.survey.all().filter_map(report).collect::<Vec<_>>().join(" ");
        Some(stated(Situation::NearlyFull, &names, [&headline, &reason, "", ""]))
    }

    fn catching_up(&self) -> Option<ClusterVerdict> {
        let behind = self.survey.all().filter(|node| self.survey.is_catching_up(node));
        let node = behind.max_by_key(|node| node.repair().map(|repair| repair.total))?;
        let is_back = node.report()?.up_for_ms < 600_000;
        let headline = format!("{} is {}catching up.", node.name, if is_back { "back and is " } else { "" });
        let reason = node.repair().map_or("It copies the changes that it missed.".into(), |repair| {
            let left = repair.left_ms.map(|ms| format!(", about {} to go", duration(ms.max(1000)))).unwrap_or_default();
            format!("It has copied {} of {}{left}.", number(repair.done), counted(repair.total, "missing file part"))
        });
        let action = self.and_keep_running("There is nothing to do.");
        let texts: [&str; 4] = [&headline, &reason, &self.writes_now(), &action];
        Some(stated(Situation::CatchingUp, std::slice::from_ref(&node.name), texts))
    }

    fn unanswered(&self) -> Option<ClusterVerdict> {
        let headline = match self.unknown.is_empty() {
            false => format!("{} not answered yet.", subject(&self.unknown, "has", "have")),
            true if self.survey.has.files && self.files.is_none() => "The copies of files are being counted.".into(),
            true => self.survey.all().find_map(unproven)?,
        };
        let texts = [&headline, "No node is suspected.", "Some values are unknown.", "Stop no node until then."];
        Some(stated(Situation::Unanswered, &self.unknown, texts))
    }

    fn short_of_copies(&self) -> Option<ClusterVerdict> {
        let short = self.files.map(|files| files.counts.short_parts).filter(|short| *short > 0)?;
        let headline =
            format!("{} {} too few copies.", counted(short, "file part"), form(short as usize, "has", "have"));
        let action = self.and_keep_running("If this lasts, run `nodewright ring rebalance`.");
        Some(stated(
            Situation::ShortOfCopies,
            &[],
            [&headline, "No repair is running.", "All files can be read.", &action],
        ))
    }

    fn short_of_zones(&self) -> Option<ClusterVerdict> {
        let parts = self.files.map(|files| files.parts_in_one_zone).filter(|parts| *parts > 0)?;
        let members = &self.survey.nodes.get(&self.survey.me)?.report()?.services.ring.as_ref()?.members;
        let zones = &self.survey.zones;
        (zones.count(members.iter().copied().filter(|node| zones.of(*node).is_some())) > 1).then(|| {
            let headline = format!("All copies of {} are in one zone.", counted(parts, "file part"));
            let action = "The ring moves them. If this lasts, make room in the other zones.";
            stated(Situation::ShortOfCopies, &[], [&headline, "", "They are out of reach if that zone fails.", action])
        })
    }

    /// Names one of several zones, if it has so many votes that the others are no majority.
    fn needed_zone(&self) -> Option<String> {
        let Survey { zones, voters, .. } = self.survey;
        let voting: Vec<NodeId> = self.survey.all().filter(|node| node.votes).map(|node| node.id).collect();
        let node = voting.iter().find(|node| 2 * zones.beside(**node, &voting) >= (*voters).max(4))?;
        let zone = zones.of(*node)?;
        let has_others = self.survey.all().any(|other| zones.of(other.id).is_some_and(|other| other != zone));
        has_others.then(|| format!("Writes stop if the zone {zone} fails."))
    }

    fn well(&self) -> ClusterVerdict {
        let headline = match self.rows {
            [only] => {
                let headline = format!("{} is alone.", only.name);
                return stated(Situation::Alone, &[], [&headline, "", "It works, but nothing has a second copy.", ""]);
            }
            [_, _] => "Both nodes are up and hear one another.".into(),
            all => format!("All {} nodes are up and hear one another.", spelled(all.len())),
        };
        let open = match (self.survey.has.documents, self.survey.has.files) {
            (true, true) => "Documents and files are open for reading and writing.",
            (true, false) => "Documents are open for reading and writing.",
            (false, true) => "Files are open for reading and writing.",
            (false, false) => "",
        };
        let spare = match &self.needed_nodes()[..] {
            [] => "Any one node may stop without a loss.".into(),
            needed => format!("{} to keep running.", subject(needed, "has", "have")),
        };
        let consequence = sentences(&[open, &spare, &self.needed_zone().unwrap_or_default()]);
        stated(Situation::Well, &[], [&headline, "", &consequence, ""])
    }

    fn lacks_leader(&self) -> bool {
        self.survey.has.log && self.survey.leader().is_none()
    }

    fn writes_now(&self) -> String {
        if self.survey.all().filter_map(|node| node.report()).any(|report| report.services.writes_wait.is_some()) {
            return "Writes wait until the cluster level has risen, which needs all members. Reads go on.".into();
        }
        let linked = || self.survey.all().filter(|node| node.votes && node.reachability == Reachability::Linked);
        let stores = |node: &&SurveyedNode| !node.is_disabled() && node.finding(Proof::LOG) != Some(Finding::Fails);
        let answers = linked().filter(stores).count();
        let leader = self.survey.leader().filter(|_| self.survey.has.log).and_then(|id| self.survey.nodes.get(&id));
        let cut_off = self
            .survey
            .names(&|node| !node.is_gone() && leader.is_some_and(|leader| node.misses(leader) || leader.misses(node)));
        if !cut_off.is_empty() {
            return format!(
                "Writes through {} wait: the link to the node that leads is broken.",
                list(&cut_off, "and")
            );
        }
        let effect = match self.lacks_leader() {
            _ if answers < self.survey.needed_voters() => "may wait",
            true => "wait until a node leads",
            false => "go on",
        };
        let share = format!("{} of {} nodes", spelled(answers), spelled(self.survey.voters));
        let verb = if answers < linked().count() { "can store them" } else { form(answers, "answers", "answer") };
        format!("{} {effect}: {share} {verb}.", writes(self.survey))
    }

    fn needed_nodes(&self) -> Vec<String> {
        let needed = self.rows.iter().filter(|row| matches!(row.stop.answer, MayStop::No | MayStop::NotYet));
        needed.map(|row| row.name.clone()).collect()
    }

    fn and_keep_running(&self, action: &str) -> String {
        match &self.needed_nodes()[..] {
            [] => action.into(),
            needed => format!("{action} Keep {} running until then.", list(needed, "and")),
        }
    }
}
