//! `nodewright status`: fetches the overview of a cluster, and prints it as tables or as JSON.

use super::CliError;
use super::cluster_args::{ClusterArgs, connect, no_answer_message};
use super::terminal::{Colour, Terminal};
use crate::base::error::CallError;
use crate::base::words::{ago, counted, duration, list, number, sentences, size};
use crate::node::NodeClient;
use crate::protocol::overview::{FileCopies, GaugeTable, Health, NodeGauges, NodeOverview, Overview, Situation};
use crate::runtime::transport::Security;
use serde_json::json;
use std::time::Duration;

/// Exit status if no majority is known to run.
const NO_MAJORITY: u8 = 2;

/// Show how a cluster is, and which nodes may be stopped
#[derive(clap::Args)]
#[command(after_help = "\
Any node answers for the whole cluster. Use the port on which the nodes reach each other, not an HTTP port.

Examples:
  nodewright status --dir cluster --watch
  nodewright status --at 172.28.0.2:8888 --secret-file cluster.secret --json

Exit status: 0 healthy, 1 needs a look, 2 no majority, no answer or wrong usage")]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Repeat once a second, until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// List each file with its copies instead
    #[arg(long, conflicts_with = "watch")]
    copies: bool,
    /// Print one JSON object for each overview or file
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub(crate) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let mut cluster = Cluster::locate(args)?;
    if args.watch {
        watch(&mut cluster, args, terminal);
        return Ok(());
    }
    let no_answer = |error| CliError { status: NO_MAJORITY, message: no_answer_message(&error) };
    let overview = cluster.settled_overview().map_err(no_answer)?;
    match &mut cluster.client {
        Some(client) if args.copies => list_copies(client, &overview, args.json, terminal).map_err(CliError::failed)?,
        _ => terminal.line(&cluster.show(&overview, args.json, terminal)),
    }
    match (overview.verdict.situation, overview.verdict.health) {
        (Situation::MajorityLost, _) => Err(CliError { status: NO_MAJORITY, message: String::new() }),
        (_, Health::Well) => Ok(()),
        _ => Err(CliError::already_reported()),
    }
}

/// Prints overviews until standard output is closed.
fn watch(cluster: &mut Cluster, args: &Args, terminal: &Terminal) {
    let json = args.json;
    while !terminal.has_failed() {
        let mut overview = cluster.overview();
        // The request may have failed because the secret was rotated, which closes the connection and changes the
        // secret's file. Read the file again, and retry.
        if overview.is_err()
            && let Some(security) = args.cluster.present_security()
        {
            cluster.security = security;
            overview = cluster.overview();
        }
        // If this node has lost the majority, drop the connection. The next round then looks for a node that has one.
        cluster.client.take_if(|_| overview.as_ref().is_ok_and(|it| it.verdict.situation == Situation::MajorityLost));
        let text = match overview {
            Ok(overview) => cluster.show(&overview, json, terminal),
            Err(error) if json => json!({ "unreachable": error.to_string() }).to_string(),
            Err(error) => no_answer_message(&error),
        };
        if json {
            terminal.line(&text)
        } else {
            terminal.screen(&text)
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

fn list_copies(client: &mut NodeClient, overview: &Overview, json: bool, terminal: &Terminal) -> Result<(), CallError> {
    let mut after = String::new();
    loop {
        let mut page = client.copies(&after)?;
        if json {
            page.files.iter().for_each(|file| terminal.json(file));
        } else {
            terminal.line(&copies_text(&page.files, overview.at_ms));
        }
        let Some(last) = page.files.pop().filter(|_| page.more) else { return Ok(()) };
        after = last.name;
    }
}

struct Cluster {
    addresses: Vec<String>,
    security: Security,
    client: Option<NodeClient>,
    /// The gauges that came with the last overview.
    gauges: Vec<NodeGauges>,
}

impl Cluster {
    fn locate(args: &Args) -> Result<Self, CliError> {
        let (addresses, security) = args.cluster.locate()?;
        Ok(Cluster { addresses, security, client: None, gauges: Vec::new() })
    }

    /// Asks the connected node. After a failure, the next call connects again.
    fn overview(&mut self) -> Result<Overview, CallError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => connect(&self.addresses, &self.security)?.timeout(Duration::from_secs(5)),
        };
        let (overview, gauges) = client.overview_with_gauges()?;
        (self.client, self.gauges) = (Some(client), gauges);
        Ok(overview)
    }

    /// Returns the overview as text, with the cluster level if the node knows levels.
    fn show(&mut self, overview: &Overview, json: bool, terminal: &Terminal) -> String {
        #[derive(serde::Serialize)]
        struct Status<'a> {
            #[serde(flatten)]
            overview: &'a Overview,
            #[cfg(feature = "replicated_log")]
            #[serde(skip_serializing_if = "Option::is_none")]
            levels: Option<crate::protocol::replicated_log::LevelStatus>,
            #[serde(skip_serializing_if = "<[_]>::is_empty")]
            gauges: &'a [NodeGauges],
        }
        let status = Status {
            overview,
            #[cfg(feature = "replicated_log")]
            levels: self.client.as_mut().and_then(|client| client.level_status().ok()),
            gauges: &self.gauges,
        };
        if json {
            return serde_json::to_string(&status).unwrap_or_default();
        }
        let text = overview_text(overview, status.gauges, terminal);
        #[cfg(feature = "replicated_log")]
        if let Some(levels) = &status.levels {
            return format!("{text}\n\n{}", super::levels::describe(levels));
        }
        text
    }

    /// Asks at least twice, because the first request starts the measurement of round trips and the count of copies.
    fn settled_overview(&mut self) -> Result<Overview, CallError> {
        let mut overview = self.overview()?;
        for _ in 0..6 {
            overview = self.overview()?;
            if overview.files.as_ref().is_none_or(|files| files.health != Health::Unknown) {
                break;
            }
        }
        Ok(overview)
    }
}

const EVENTS_SHOWN: usize = 6;

fn overview_text(overview: &Overview, gauges: &[NodeGauges], terminal: &Terminal) -> String {
    let verdict = &overview.verdict;
    let colour = match verdict.health {
        Health::Well => Colour::Green,
        Health::Unknown => Colour::Dim,
        Health::Busy | Health::Look => Colour::Yellow,
        Health::Down => Colour::Red,
    };
    let state = format!("{}, for {} (as seen from {})", verdict.word, duration(verdict.for_ms), overview.seen_from);
    let mut lines = vec![terminal.paint(colour, &printable(&state))];
    let texts = [&verdict.headline, &verdict.reason, &verdict.consequence, &verdict.action];
    lines.extend(texts.into_iter().filter(|text| !text.is_empty()).map(|text| printable(text)));

    let columns = ["Node", "State", "Load", "Memory", "Up for", "Last heard", "May I stop it?"];
    let mut sections = vec![lines.join("\n"), table(&columns, overview.nodes.iter().map(node_row).collect())];
    let names: Vec<_> = ["Hears (ms)"].into_iter().chain(overview.nodes.iter().map(|node| &*node.name)).collect();
    let hears = |node: &NodeOverview| {
        [node.name.clone()].into_iter().chain(node.hears.iter().map(ToString::to_string)).collect()
    };
    sections.push(table(&names, overview.nodes.iter().map(hears).collect()));
    sections.extend(services(overview));
    sections.extend(GaugeTable::of(gauges).into_iter().map(|GaugeTable { title, columns, rows }| {
        format!("{}:\n{}", printable(&title), table(&columns.iter().map(String::as_str).collect::<Vec<_>>(), rows))
    }));
    let events = overview.events.iter().take(EVENTS_SHOWN);
    let events = events.map(|event| vec![ago(overview.at_ms.saturating_sub(event.at_ms)), event.text.clone()]);
    sections.push(table(&["When", "What happened"], events.collect()));
    sections.join("\n\n")
}

fn node_row(node: &NodeOverview) -> Vec<String> {
    // The values of a node that has not answered are stale. This table cannot mark them as stale, so it shows "?".
    let current = |value: Option<String>| value.filter(|_| node.answered).unwrap_or("?".into());
    let through = node.through.as_ref().map(|name| format!(", through {name}")).unwrap_or_default();
    let answer = match (node.stop.answer.word(), node.stop.note.as_str()) {
        (text, "") | ("", text) => text.into(),
        (word, note) => format!("{word}. {note}"),
    };
    vec![
        sentences(&[&node.name, if node.leads { "(leads)" } else { "" }]),
        sentences(&[&node.state, &node.detail]),
        current(node.machine.load.map(|load| format!("{load:.1}"))),
        current(node.machine.memory_bytes.map(size)),
        current(node.up_for_ms.map(duration)),
        node.last_heard_ms.map_or("never".into(), ago) + &through,
        answer,
    ]
}

fn services(overview: &Overview) -> impl Iterator<Item = String> {
    let documents = overview.documents.as_ref().map(|documents| {
        let rows = documents.collections.iter();
        let rows = rows.map(|it| vec![it.name.clone(), number(it.documents), size(it.bytes), it.behind.clone()]);
        ("Documents", &documents.sentence, table(&["Collection", "Documents", "Size", "Behind"], rows.collect()))
    });
    let files = overview.files.as_ref().map(|files| {
        let rows = files.counts.iter().map(|counts| {
            vec![
                number(counts.files),
                size(counts.bytes),
                number(counts.parts),
                files.repair.as_ref().map_or("nothing".into(), |it| counted(it.total.saturating_sub(it.done), "part")),
                number(counts.unchecked_copies),
                checked(counts.oldest_check_at_ms, overview.at_ms),
            ]
        });
        let columns = ["Files", "Size", "Parts", "Being repaired", "Copies never checked", "Oldest check"];
        ("Files", &files.sentence, table(&columns, rows.collect()))
    });
    let tasks = overview.tasks.as_ref().map(|tasks| {
        let row = [tasks.counts.running, tasks.counts.waiting, tasks.counts.done, tasks.counts.failed].map(number);
        ("Image tasks", &tasks.sentence, table(&["Running", "Waiting", "Done", "Failed"], vec![row.into()]))
    });
    let sections = [documents, files, tasks].into_iter().flatten();
    sections.map(|(title, sentence, table)| format!("{title}: {}\n{table}", printable(sentence)))
}

fn copies_text(files: &[FileCopies], now_ms: u64) -> String {
    let row = |file: &FileCopies| {
        let known = file.parts.iter().flatten().filter(|copy| copy.stored == Some(true));
        vec![
            file.name.clone(),
            size(file.bytes),
            format!("{} of {}", file.copies, file.wanted),
            checked(known.map(|copy| copy.checked_at_ms).min().flatten(), now_ms),
            if file.copies == 0 { "unreadable now".into() } else { list(&file.lost_with, "or") },
        ]
    };
    table(&["File", "Size", "Known copies", "All checked", "Unreadable without"], files.iter().map(row).collect())
}

fn checked(at_ms: Option<u64>, now_ms: u64) -> String {
    at_ms.map_or("never".into(), |at_ms| ago(now_ms.saturating_sub(at_ms)))
}

/// Replaces control characters, so that a name cannot send commands to the terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}

fn table(columns: &[&str], mut rows: Vec<Vec<String>>) -> String {
    rows.insert(0, columns.iter().map(ToString::to_string).collect());
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<_> = (0..columns.len()).map(|column| width(column).unwrap_or(0).min(60)).collect();
    let line = |row: &Vec<String>| {
        let cells: Vec<_> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        printable(cells.join("  ").trim_end())
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}
