//! The sections *Documents*, *Files*, *Image tasks*, *Picture sharing* and *Inside*, and those of gauges.

use super::cells;
use crate::base::words::{ago, counted, number, size};
use crate::protocol::overview::{
    DocumentsOverview, FilesOverview, GaugeTable, Health, NodeGauges, Overview, TasksOverview,
};
use crate::web::pages::{Html, html};

pub(super) fn sections(overview: &Overview, sharing_counts: &[(&str, u64)]) -> Html {
    let sections = [
        overview.documents.as_ref().map(documents),
        overview.files.as_ref().map(|state| files(state, overview.at_ms)),
        overview.tasks.as_ref().map(tasks),
        (!sharing_counts.is_empty()).then(|| sharing(sharing_counts)),
    ];
    html!(r#"<div class="three wide">{}</div>"#, sections.into_iter().flatten().collect::<Html>())
}

fn section(title: &str, health: Health, sentence: &str, proof: &Html) -> Html {
    html!(r#"<section><h2 class="is {}">{}</h2><p>{}</p>{}</section>"#, health.name(), title, sentence, proof)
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
    let table = cells::table("names", "Collections", &["Collection", "#Documents", "#Size", "Behind"], rows.collect());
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
    let proof = html!(r#"{}<a href="/copies"><small>The copies of each file</small></a>"#, facts(&rows));
    section("Files", files.health, &files.sentence, &proof)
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
        let table = cells::table("names", &title, &columns, rows.iter().map(row).collect());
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
        cells::table("names", "Components", &["Component", "#Waiting", "#Restarts"], rows.collect()),
    )
}
