//! The sections of the page *Cluster* as HTML, and the data from which its script draws the mesh and the charts.

use crate::base::address;
use crate::base::words::{ago, counted, duration, list, number, size};
use crate::protocol::overview::{
    ClusterHistory, CopiesPage, DocumentsOverview, FileCopies, FilesOverview, GaugeTable, Health, Hearing,
    HistoryPoint, MayStop, NodeGauges, NodeOverview, Overview, PartCopy, TasksOverview, TimelineEvent,
};
use crate::web::pages::{Html, html};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

/// From this number of nodes on, *Who hears whom* shows only the rows and columns with a gap.
const MANY_NODES: usize = 12;

/// Number of events on the page. The JSON has all events.
const EVENTS_SHOWN: usize = 8;

const POINTS_PER_MINUTE: usize = 12;

const DAY_MS: u64 = 86_400_000;

const LABEL_CHARS_MAX: usize = 9;

pub(super) fn nodes_table(overview: &Overview) -> Html {
    let columns = ["Node", "State", "#Load", "#Memory", "#Up for", "#Last heard", "May I stop it?"];
    let rows = overview.nodes.iter().map(node_row).collect();
    html!("<section><h2>Nodes</h2>{}</section>", html_table("nodes", "Nodes", &columns, rows))
}

fn node_row(node: &NodeOverview) -> Html {
    let class = if node.answered { "num" } else { "num old" };
    let cell = |label: &str, value| html!(r#"<td class="{}" data-l="{}">{}</td>"#, class, label, or_unknown(value));
    let numbers = [
        cell("load", node.machine.load.map(|load| format!("{load:.1}"))),
        cell("", node.machine.memory_bytes.map(size)),
        cell("up", node.up_for_ms.map(duration)),
        cell("heard", node.last_heard_ms.map(ago)),
    ];
    let origin = match (&node.through, node.age_ms) {
        (_, Some(age_ms)) if !node.answered => format!("data {} old", duration(age_ms)),
        (Some(through), _) => format!("answers through {through}"),
        _ => String::new(),
    };
    let answer = match node.stop.answer {
        MayStop::No | MayStop::NotYet => html!("<b>{}</b>", node.stop.answer.word()),
        other => html!("{}", other.word()),
    };
    html!(
        r#"<tr><th scope="row">{} <small>{}</small></th><td><span class="is {}">{}</span> <small>{}</small> <small>{}</small></td>
{}<td class="may">{} <small>{}</small></td></tr>"#,
        node.name,
        if node.leads { "leads" } else { "" },
        node.health.name(),
        node.state,
        node.detail,
        origin,
        numbers.into_iter().collect::<Html>(),
        answer,
        node.stop.note,
    )
}

pub(super) fn round_trip_table(overview: &Overview) -> Html {
    let nodes = &overview.nodes;
    let shows_all = nodes.len() < MANY_NODES;
    let columns: Vec<usize> = (0..nodes.len())
        .filter(|column| shows_all || nodes.iter().any(|node| node.hears.get(*column).is_some_and(is_silent)))
        .collect();
    let row = |node: &NodeOverview| {
        let cells: Html = columns.iter().filter_map(|column| node.hears.get(*column)).map(hearing_cell).collect();
        html!(r#"<tr><th scope="row">{}</th>{}</tr>"#, node.name, cells)
    };
    let rows = nodes.iter().filter(|node| shows_all || node.hears.iter().any(is_silent)).map(row).collect();
    let (labels, mut titles) = (short_labels(nodes.iter().map(|node| &node.name)), vec!["hears"]);
    titles.extend(columns.iter().map(|column| labels[*column].as_str()));
    html!(
        r#"<section><h2>Who hears whom</h2>{}
<small>Milliseconds until an answer, or for how long nothing was heard{}</small></section>"#,
        html_table("hears", "Who hears whom", &titles, rows),
        if shows_all { "" } else { ". Only nodes with a gap are shown." },
    )
}

fn is_silent(hearing: &Hearing) -> bool {
    matches!(hearing, Hearing::Silent { .. })
}

fn hearing_cell(hearing: &Hearing) -> Html {
    let silence = match hearing {
        Hearing::Silent { for_ms: Some(for_ms) } => html!(r#"<span class="vh">not for </span>{}"#, duration(*for_ms)),
        Hearing::Silent { for_ms: None } => html!("never"),
        other => return html!("<td>{}</td>", other),
    };
    html!(r#"<td class="no"><span class="is down">{}</span></td>"#, silence)
}

/// Returns the data for the picture of the mesh.
pub(super) fn mesh_data(overview: &Overview) -> Value {
    let node = |(node, label): (&NodeOverview, String)| {
        let hears = node.hears.iter().map(|hearing| (*hearing != Hearing::Unknown).then(|| !is_silent(hearing)));
        let hears: Value = hears.collect();
        json!({ "name": node.name, "label": label, "state": node.health, "leads": node.leads, "hears": hears })
    };
    overview.nodes.iter().zip(short_labels(overview.nodes.iter().map(|node| &node.name))).map(node).collect()
}

type Measure = fn(&HistoryPoint) -> Option<f64>;

fn has_log(history: &ClusterHistory) -> bool {
    history.points.iter().any(|point| point.applied_per_second.is_some())
}

/// Returns the rate that shows the node's work, with its caption.
fn rate(history: &ClusterHistory) -> (Measure, &'static str) {
    let has_messages = history.points.iter().any(|point| point.delivered_per_second > Some(0.0));
    match has_log(history) && !has_messages {
        true => (|point| point.applied_per_second, "changes applied a second"),
        false => (|point| point.delivered_per_second, "messages delivered a second"),
    }
}

pub(super) fn charts(history: &ClusterHistory) -> Html {
    html!(
        r#"<section><h2>The last 15 minutes</h2><figure class="plot" id="plot"><svg id="lanes" aria-hidden="true" data-keep></svg>
<p><b id="rate" data-keep></b> {}</p><svg id="rates" aria-hidden="true" data-keep></svg>
<div {}><p>Until a write is safe: <b id="safe" data-keep></b></p><svg id="writes" aria-hidden="true" data-keep></svg></div>
<svg id="axis" height="20" aria-hidden="true" data-keep></svg><div class="pick" data-keep><small id="when">Now</small>
<input id="pick" type="range" min="0" max="179" value="179" aria-label="Moment"></div></figure>
<details><summary>The same as numbers</summary>{}</details></section>"#,
        rate(history).1,
        if has_log(history) { "" } else { "hidden" },
        chart_numbers(history),
    )
}

fn chart_numbers(history: &ClusterHistory) -> Html {
    let (rate, caption) = rate(history);
    let time = |ms: Option<f64>| ms.map_or_else(|| "no writes".into(), |ms| format!("{ms:.1} ms"));
    let row = |point: &HistoryPoint| {
        html!(
            r#"<tr><td>{}</td><td class="num">{}</td><td class="num">{}</td><td class="num">{}</td></tr>"#,
            clock(point.at_ms),
            or_unknown(rate(point).map(|rate| format!("{rate:.1}"))),
            time(point.write_p50_ms),
            time(point.write_p99_ms),
        )
    };
    let known = history.points.iter().rev().filter(|point| rate(point).is_some());
    let columns = ["Time", &format!("#{caption}"), "#half of the writes safe in", "#99 of 100 in"];
    html_table("", "The last 15 minutes", &columns, known.step_by(POINTS_PER_MINUTE).map(row).collect())
}

pub(super) fn events(overview: &Overview) -> Html {
    let item = |event: &TimelineEvent| {
        let age_ms = overview.at_ms.saturating_sub(event.at_ms);
        let time = if age_ms < DAY_MS { clock(event.at_ms) } else { html!("<time>{}</time>", ago(age_ms)) };
        html!(r#"<li>{}<span class="is {}">{}</span></li>"#, time, event.health.name(), event.text)
    };
    html!(
        r#"<section><div class="head"><h2>What happened</h2>
<button class="quiet" data-copy="events">Copy as text</button></div><ol class="list" id="events">{}</ol></section>"#,
        overview.events.iter().take(EVENTS_SHOWN).map(item).collect::<Html>()
    )
}

/// Returns the data for the charts. A lane is a list of states, each with its number of points.
pub(super) fn chart_data(history: &ClusterHistory) -> Value {
    let series = |measure: Measure| -> Value {
        history.points.iter().map(|point| measure(point).map(|value| (value * 10.0).round() / 10.0)).collect()
    };
    let lane = |(index, name): (usize, &String)| {
        let state = |point: &HistoryPoint| point.nodes.get(index).copied().unwrap_or_default();
        let runs = history.points.chunk_by(|earlier, later| state(earlier) == state(later));
        json!({ "name": name, "runs": runs.map(|run| json!([state(&run[0]), run.len()])).collect::<Value>() })
    };
    json!({
        "start": history.points.first().map(|point| point.at_ms),
        "step": history.step_ms,
        "lanes": history.nodes.iter().enumerate().map(lane).collect::<Value>(),
        "rate": series(rate(history).0),
        "half": series(|point| point.write_p50_ms),
        "most": series(|point| point.write_p99_ms),
    })
}

pub(super) fn services(overview: &Overview, sharing_counts: &[(&str, u64)]) -> Html {
    let sections = [
        overview.documents.as_ref().map(documents),
        overview.files.as_ref().map(|state| files(state, overview.at_ms)),
        overview.tasks.as_ref().map(tasks),
        (!sharing_counts.is_empty()).then(|| sharing(sharing_counts)),
    ];
    html!(r#"<div class="three wide">{}</div>"#, sections.into_iter().flatten().collect::<Html>())
}

fn section(title: &str, health: Health, sentence: &str, details: &Html) -> Html {
    html!(r#"<section><h2 class="is {}">{}</h2><p>{}</p>{}</section>"#, health.name(), title, sentence, details)
}

fn facts(facts: &[(&str, String)]) -> Html {
    let items = facts.iter().map(|(name, value)| html!("<div><dt>{}</dt><dd>{}</dd></div>", name, value));
    html!("<dl>{}</dl>", items.collect::<Html>())
}

fn documents(documents: &DocumentsOverview) -> Html {
    let rows = documents.collections.iter().map(|collection| {
        html!(
            r#"<tr><th scope="row">{}</th><td class="num">{}</td><td class="num">{}</td><td>{}</td></tr>"#,
            collection.name,
            number(collection.documents),
            size(collection.bytes),
            collection.behind,
        )
    });
    let table = html_table("names", "Collections", &["Collection", "#Documents", "#Size", "Behind"], rows.collect());
    section("Documents", documents.health, &documents.sentence, &table)
}

fn files(files: &FilesOverview, now_ms: u64) -> Html {
    let mut rows = Vec::new();
    if let Some(counts) = &files.counts {
        rows.push(("Files", format!("{}, together {}", number(counts.files), size(counts.bytes))));
        rows.push(("Parts", format!("{}, of which {} lack a copy", number(counts.parts), number(counts.short_parts))));
        rows.push(("Copies not checked yet", number(counts.unchecked_copies)));
        rows.extend(counts.oldest_check_at_ms.map(|at| ("Oldest check of a copy", ago(now_ms.saturating_sub(at)))));
        rows.push(("Counted", ago(counts.age_ms)));
    }
    if let Some(repair) = &files.repair {
        rows.push(("Repaired", format!("{} of {}", number(repair.done), counted(repair.total, "part"))));
    }
    let details = html!(r#"{}<a href="/copies"><small>The copies of each file</small></a>"#, facts(&rows));
    section("Files", files.health, &files.sentence, &details)
}

fn tasks(tasks: &TasksOverview) -> Html {
    let rows = [
        ("Running", number(tasks.counts.running)),
        ("Waiting", number(tasks.counts.waiting)),
        ("Done since the start", number(tasks.counts.done)),
        ("Failed since the start", number(tasks.counts.failed)),
    ];
    section("Image tasks", tasks.health, &tasks.sentence, &facts(&rows))
}

fn sharing(counts: &[(&str, u64)]) -> Html {
    let rows: Vec<_> = counts.iter().map(|(name, count)| (*name, number(*count))).collect();
    let sentence = "The nodes count views. They cannot read pictures, titles or names.";
    html!("<section><h2>Picture sharing</h2><p>{}</p>{}</section>", sentence, facts(&rows))
}

pub(super) fn gauges(all: &[NodeGauges]) -> Html {
    let section = |GaugeTable { title, columns, rows }: GaugeTable| {
        let row = |cells: &Vec<String>| {
            let numbers = cells[2..].iter().map(|cell| html!(r#"<td class="num">{}</td>"#, cell));
            html!(r#"<tr><th scope="row">{}</th><td>{}</td>{}</tr>"#, cells[0], cells[1], numbers.collect::<Html>())
        };
        let columns: Vec<String> =
            (0..).zip(columns).map(|(at, it)| if at < 2 { it } else { format!("#{it}") }).collect();
        let columns: Vec<&str> = columns.iter().map(String::as_str).collect();
        let table = html_table("names", &title, &columns, rows.iter().map(row).collect());
        html!(r#"<section class="wide"><h2>{}</h2>{}</section>"#, title, table)
    };
    GaugeTable::of(all).into_iter().map(section).collect()
}

pub(super) fn components(overview: &Overview) -> Html {
    let rows = overview.components.iter().map(|component| {
        html!(
            r#"<tr><th scope="row">{} <small>{}</small></th><td class="num">{}</td><td class="num">{}</td></tr>"#,
            component.name,
            component.purpose,
            number(component.waiting),
            number(component.restarts),
        )
    });
    html!(
        r#"<details class="wide"><summary>Inside {}: {}</summary>{}</details>"#,
        overview.seen_from,
        counted(overview.components.len() as u64, "component"),
        html_table("names", "Components", &["Component", "#Waiting", "#Restarts"], rows.collect()),
    )
}

pub(super) fn copies_table(copies: &CopiesPage) -> Html {
    let more = copies.files.last().filter(|_| copies.more).map(|last| {
        html!(
            r#"<form action="/copies"><button name="after" value="{}">Show the next files</button></form>"#,
            last.name
        )
    });
    let columns = ["File", "#Copies", "Where they are"];
    html!(
        r#"<section class="verdict sky"><div><h1>The copies of each file</h1>
<p>A copy counts only if its node answers and has the copy. Counted {}.</p></div></section>
<section class="wide">{}<a href="/copies.json"><small>copies.json</small></a>{}</section>"#,
        ago(copies.age_ms),
        html_table("names", "Copies", &columns, copies.files.iter().map(file_row).collect()),
        more.unwrap_or_default(),
    )
}

fn file_row(file: &FileCopies) -> Html {
    let risk = match (file.copies, file.lost_with.as_slice()) {
        (0, _) => "A part is out of reach".into(),
        (_, []) => "Any one node may fail".into(),
        (_, nodes) => format!("Out of reach if {} fails", list(nodes, "or")),
    };
    let parts = (1_usize..).zip(&file.parts).map(|(number, copies)| {
        html!("<li>Part {}: {}</li>", number, copies.iter().map(describe_copy).collect::<Vec<_>>().join(", "))
    });
    html!(
        r#"<tr><th scope="row">{} <small>{}</small></th><td class="num"><span class="is {}">{} of {}</span></td>
<td><details><summary>{}</summary><ol>{}</ol></details></td></tr>"#,
        file.name,
        size(file.bytes),
        file.health.name(),
        file.copies,
        file.wanted,
        risk,
        parts.collect::<Html>(),
    )
}

fn describe_copy(copy: &PartCopy) -> String {
    let state = match (copy.stored, copy.checked_at_ms) {
        (None, _) => "unknown".into(),
        (Some(false), _) => "missing".into(),
        (Some(true), None) => "not compared yet".into(),
        (Some(true), Some(at_ms)) => {
            let age = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(Duration::from_millis(at_ms));
            format!("compared {}", ago(age.as_millis() as u64))
        }
    };
    format!("{} ({state})", copy.node)
}

/// Returns a different label for each name. Labels omit the common part of addresses: `10.0.0.1:7400` and `10.0.0.2:7400`
/// become `10.0.0.1` and `10.0.0.2`.
fn short_labels<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    let names: Vec<&str> = names.map(String::as_str).collect();
    let fits = |text: &str| text.chars().count() <= LABEL_CHARS_MAX;
    let host = |name: &str| address::split(name).0.to_owned();
    let port = |name: &str| name[name.rfind(':').unwrap_or(0)..].to_owned();
    let end = |text: String| match fits(&text) {
        true => text,
        false => std::iter::once('…').chain(text.chars().skip(text.chars().count() + 1 - LABEL_CHARS_MAX)).collect(),
    };
    let start = |name: &str| name.chars().take(LABEL_CHARS_MAX - 1).chain(['…']).collect();
    let forms: [&dyn Fn(&str) -> String; 4] =
        [&|name| end(host(name)), &|name| end(port(name)), &|name| end(name.into()), &start];
    let labels = |form: &dyn Fn(&str) -> String| -> Vec<String> {
        names.iter().map(|name| if fits(name) { (*name).into() } else { form(name) }).collect()
    };
    let distinct = forms.into_iter().map(labels).find(|labels| BTreeSet::from_iter(labels).len() == names.len());
    distinct.unwrap_or_else(|| (1..=names.len()).map(|row| format!("row {row}")).collect())
}

/// Returns a table. A column whose title starts with `#` contains numbers.
pub(super) fn html_table(class: &str, label: &str, columns: &[&str], rows: Html) -> Html {
    let title = |column: &&str| match column.strip_prefix('#') {
        Some(column) => html!(r#"<th scope="col" class="num">{}</th>"#, column),
        None => html!(r#"<th scope="col">{}</th>"#, column),
    };
    let titles: Html = columns.iter().map(title).collect();
    html!(
        r#"<table class="{}" aria-label="{}"><thead><tr>{}</tr></thead><tbody>{}</tbody></table>"#,
        class,
        label,
        titles,
        rows
    )
}

fn or_unknown(value: Option<String>) -> String {
    value.unwrap_or_else(|| "?".into())
}

/// Returns the time of day in UTC. The script replaces the text with the browser's local time.
fn clock(at_ms: u64) -> Html {
    let seconds = at_ms / 1000;
    let text = format!("{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    html!(r#"<time data-at="{}">{} UTC</time>"#, at_ms, text)
}

#[cfg(test)]
mod tests {
    #[test]
    fn labels_are_short_and_differ() {
        for (names, labels) in [
            ("alpha epsilon", "alpha epsilon"),
            ("127.0.0.1:22400 127.0.0.2:22400", "127.0.0.1 127.0.0.2"),
            ("127.0.0.1:22400 127.0.0.1:22401", ":22400 :22401"),
            ("192.168.1.10:7400 192.168.1.11:7400", "…168.1.10 …168.1.11"),
            ("db1.example.org:7400 db2.example.org:7400", "db1.exam… db2.exam…"),
            ("database-1.example.org database-2.example.org", "row 1 row 2"),
        ] {
            let names: Vec<String> = names.split(' ').map(String::from).collect();
            assert_eq!(super::short_labels(names.iter()).join(" "), labels);
        }
    }
}
