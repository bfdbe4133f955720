//! The section that says what needs attention in the watched folder.

use super::parts::{title, when};
use crate::base::words::{counted, list};
use crate::service::sharing::peer::{Catalog, FolderStatus};
use crate::web::pages::{Html, html};

const TITLES_MAX: usize = 5;
const SKIPPED_MAX: usize = 20;

pub(super) fn section(catalog: &Catalog, status: &FolderStatus) -> Html {
    let FolderStatus { problem, skipped, further_skipped, absent } = status;
    let problem = problem.iter().map(|problem| html!(r#"<p class="is look">The folder waits: {}.</p>"#, problem));
    let mut titles: Vec<String> = absent.iter().take(TITLES_MAX).map(|id| title(catalog, *id).into()).collect();
    titles.extend((absent.len() > TITLES_MAX).then(|| format!("{} more", absent.len() - TITLES_MAX)));
    let missing = html!(
        r#"<p class="is look">The files of {} are missing: {}.</p>
<p>They stay published, with their views. Bring the files back, or withdraw the pictures.</p>"#,
        counted(absent.len() as u64, "picture"),
        list(&titles, "and")
    );
    let rows = skipped.iter().take(SKIPPED_MAX);
    let rows =
        rows.map(|file| html!("<li><div><b>{}</b><small>not published: {}</small></div></li>", file.name, file.reason));
    let hidden = skipped.len().saturating_sub(SKIPPED_MAX) + further_skipped;
    let section = html!(
        r#"<section id="folder"><h2>Your folder</h2>{}{}{}{}</section>"#,
        problem.collect::<Html>(),
        when(!absent.is_empty(), missing),
        when(!skipped.is_empty(), html!(r#"<ul class="list">{}</ul>"#, rows.collect::<Html>())),
        when(hidden > 0, html!("<small>Not published, too: {}.</small>", counted(hidden as u64, "more file")))
    );
    when(*status != FolderStatus::default(), section)
}
