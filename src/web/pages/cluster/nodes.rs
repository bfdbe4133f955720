//! The sections *Nodes* and *Who hears whom*.

use super::cells::{self, or_unknown};
use super::labels;
use crate::base::words::{ago, duration, size};
use crate::protocol::overview::{Hearing, MayStop, NodeOverview, Overview};
use crate::web::pages::{Html, html};
use serde_json::{Value, json};

/// From this number of nodes on, *Who hears whom* shows only the rows and columns with a gap.
const MANY_NODES: usize = 12;

pub(super) fn table(overview: &Overview) -> Html {
    let columns = ["Node", "State", "#Load", "#Memory", "#Up for", "#Last heard", "May I stop it?"];
    let rows = overview.nodes.iter().map(row).collect();
    html!("<section><h2>Nodes</h2>{}</section>", cells::table("nodes", "Nodes", &columns, rows))
}

fn row(node: &NodeOverview) -> Html {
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

pub(super) fn hearing(overview: &Overview) -> Html {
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
    let (labels, mut titles) = (labels::of(nodes.iter().map(|node| &node.name)), vec!["hears"]);
    titles.extend(columns.iter().map(|column| labels[*column].as_str()));
    html!(
        r#"<section><h2>Who hears whom</h2>{}
<small>Milliseconds until an answer, or for how long nothing was heard{}</small></section>"#,
        cells::table("hears", "Who hears whom", &titles, rows),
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
pub(super) fn drawing(overview: &Overview) -> Value {
    let node = |(node, label): (&NodeOverview, String)| {
        let hears = node.hears.iter().map(|hearing| (*hearing != Hearing::Unknown).then(|| !is_silent(hearing)));
        let hears: Value = hears.collect();
        json!({ "name": node.name, "label": label, "state": node.health, "leads": node.leads, "hears": hears })
    };
    overview.nodes.iter().zip(labels::of(overview.nodes.iter().map(|node| &node.name))).map(node).collect()
}
