//! Formats an overview as text.

use crate::base::words::{ago, counted, duration, list, number, sentences, size};
use crate::cli::terminal::{Colour, Terminal};
use crate::protocol::overview::{FileCopies, GaugeTable, Health, NodeGauges, NodeOverview, Overview};

const EVENTS_SHOWN: usize = 6;

pub(super) fn overview(overview: &Overview, gauges: &[NodeGauges], terminal: &Terminal) -> String {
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
    // A terminal has no style for old values, so old values are left out.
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

pub(super) fn copies(files: &[FileCopies], now_ms: u64) -> String {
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
