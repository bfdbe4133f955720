//! The whole page: the headline, and the places of the lists.

use super::parts::{name, span, when};
use super::sections::Sections;
use super::{folder, history};
use crate::base::words::list;
use crate::service::sharing::error::Refusal;
use crate::service::sharing::peer::{Catalog, FolderStatus, PeerStatus};
use crate::web::pages::{Html, PageView, Sky, html};
use std::collections::BTreeSet;

/// The state of the connection to the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterContact {
    Connected,
    /// Has the time of the last known numbers.
    Lost(Option<u64>),
    Rejected(Refusal),
}

impl ClusterContact {
    pub(super) fn of(status: &PeerStatus) -> Self {
        match (status.rejected, &status.connected_to) {
            (Some(refusal), _) => ClusterContact::Rejected(refusal),
            (None, Some(_)) => ClusterContact::Connected,
            (None, None) => ClusterContact::Lost(status.as_of),
        }
    }
}

/// Returns a page with a fixed title. Browsers write the title of a tab to disk, so the title has no name in it.
pub(super) fn plain(main: Html) -> PageView {
    PageView { title: "Pictures".into(), source: "Your peer".into(), main, ..PageView::default() }
}

/// `watched` is the path of the watched folder.
pub(super) fn render(
    sections: &Sections<'_>,
    contact: ClusterContact,
    watched: Option<&str>,
    folder: &FolderStatus,
) -> PageView {
    let (catalog, is_connected) = (sections.catalog, contact == ClusterContact::Connected);
    let is_new = catalog.grants.is_empty() && catalog.pictures.iter().all(|picture| picture.owner != catalog.me);
    let (sky, headline, advice) = match (contact, askers(catalog)) {
        (ClusterContact::Rejected(why), _) => {
            (Sky::Down, "The cluster rejects this peer.".into(), html!("<p>The reason: {}.</p>", why))
        }
        (ClusterContact::Lost(as_of), _) => {
            (Sky::Unknown, "The cluster does not answer.".into(), outdated(sections.now, as_of))
        }
        (_, Some(names)) => (Sky::Busy, format!("{names} would like to see pictures of yours."), Html::default()),
        _ if folder.problem.is_some() || !folder.absent.is_empty() => {
            (Sky::Look, "Your folder needs a look.".into(), Html::default())
        }
        _ if is_new => (Sky::Well, "Put up your first picture.".into(), welcome(watched)),
        _ => (Sky::Well, "Nobody waits for you.".into(), Html::default()),
    };
    let alone = html!(
        r#"<section id="alone"><h2>People</h2>
<p>You are alone so far. <code>nodewright peer invite</code> prints an invitation.</p></section>"#
    );
    let main = html!(
        r#"<section class="verdict sky"><div><h1 tabindex="-1" aria-live="polite">{0}</h1>{1}{2}</div>
<aside><h2>What a view is</h2><p>One look, on whichever device, until the picture is closed. Your own looks never count.
Who may save a copy can keep the picture.</p>
<p>Nobody can be kept from photographing a screen. This is for people who play fair.</p></aside></section>
<div class="{3}">{4}</div><div class="{3}">{5}<section><h2>Who sees what</h2><p>The nodes that pass pictures on see who
shares with whom, how large and when. They never see a picture or its title.</p></section></div>"#,
        headline,
        advice,
        sections.inbox(),
        if is_connected { "stack" } else { "stack old" },
        Html::from_iter([sections.borrowed(), when(!is_new, sections.yours()), sections.others(), sections.given()]),
        Html::from_iter([
            folder::section(catalog, folder),
            sections.waiting(),
            history::section(catalog, sections.now),
            sections.people(),
            when(catalog.people.len() == 1, alone)
        ]),
    );
    let note = format!("You are {}, {}connected", name(catalog, catalog.me), if is_connected { "" } else { "not " });
    let footer = html!(r#"<a href="/pictures.json"><small>The same as JSON</small></a>"#);
    PageView { sky, note, footer, ..plain(main) }
}

fn askers(catalog: &Catalog) -> Option<String> {
    let people: BTreeSet<_> = catalog.inbox().map(|request| request.viewer).collect();
    match people.len() {
        0 => None,
        1..=3 => Some(list(&people.iter().map(|id| name(catalog, *id)).collect::<Vec<_>>(), "and")),
        many => Some(format!("{many} people")),
    }
}

fn outdated(now: u64, as_of: Option<u64>) -> Html {
    html!(
        "<p>Numbers are as of {}. Changes and looks at borrowed pictures need the cluster. Check your network and the nodes.</p>",
        as_of.map_or("an unknown time".into(), |time| format!("{} ago", span(now.saturating_sub(time))))
    )
}

fn welcome(folder: Option<&str>) -> Html {
    html!(
        r#"<p>Drop it anywhere on this page{}. Others see only its title until you say who may look, and how often.</p>
<br><form action="/pictures/add"><button class="main">Choose a picture</button></form>"#,
        folder.map(|folder| html!(", or into the folder <code>{}</code>", folder)).unwrap_or_default()
    )
}
