//! The list of files with their copies.

use super::cells;
use crate::base::words::{ago, list, size};
use crate::protocol::overview::{CopiesPage, FileCopies, PartCopy};
use crate::web::pages::{Html, html};
use std::time::{Duration, UNIX_EPOCH};

pub(super) fn table(copies: &CopiesPage) -> Html {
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
        cells::table("names", "Copies", &columns, copies.files.iter().map(row).collect()),
        more.unwrap_or_default(),
    )
}

fn row(file: &FileCopies) -> Html {
    let risk = match (file.copies, file.lost_with.as_slice()) {
        (0, _) => "A part is out of reach".into(),
        (_, []) => "Any one node may fail".into(),
        (_, nodes) => format!("Out of reach if {} fails", list(nodes, "or")),
    };
    let parts = (1_usize..).zip(&file.parts).map(|(number, copies)| {
        html!("<li>Part {}: {}</li>", number, copies.iter().map(copy).collect::<Vec<_>>().join(", "))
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

fn copy(copy: &PartCopy) -> String {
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
