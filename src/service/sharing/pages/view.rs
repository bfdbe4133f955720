//! The whole page: the headline, and the places of the lists.

use super::markup::{ago, name, span, title, views, when};
use super::sections::Sections;
use crate::base::words::{counted, list};
use crate::service::sharing::error::Refusal;
use crate::service::sharing::peer::{Catalog, FolderStatus, GrantInfo, PeerStatus, RequestInfo};
use crate::service::sharing::records::{GrantStatus, RequestStatus};
use crate::web::pages::{Html, PageView, Tint, html};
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
    let (tint, headline, advice) = match (contact, askers(catalog)) {
        (ClusterContact::Rejected(why), _) => {
            (Tint::Down, "The cluster rejects this peer.".into(), html!("<p>The reason: {}.</p>", why))
        }
        (ClusterContact::Lost(as_of), _) => {
            (Tint::Unknown, "The cluster does not answer.".into(), outdated(sections.now, as_of))
        }
        (_, Some(names)) => (Tint::Busy, format!("{names} would like to see pictures of yours."), Html::default()),
        _ if folder.problem.is_some() || !folder.absent.is_empty() => {
            (Tint::Look, "Your folder needs a look.".into(), Html::default())
        }
        _ if is_new => (Tint::Well, "Put up your first picture.".into(), welcome(watched)),
        _ => (Tint::Well, "Nobody waits for you.".into(), Html::default()),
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
            folder_section(catalog, folder),
            sections.waiting(),
            history_section(catalog, sections.now),
            sections.people(),
            when(catalog.people.len() == 1, alone)
        ]),
    );
    let note = format!("You are {}, {}connected", name(catalog, catalog.me), if is_connected { "" } else { "not " });
    let footer = html!(r#"<a href="/pictures.json"><small>The same as JSON</small></a>"#);
    PageView { tint, note, footer, ..plain(main) }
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

const EVENTS_MAX: usize = 8;

enum SharingEvent<'a> {
    Look(&'a GrantInfo),
    Grant(&'a GrantInfo),
    Unfulfilled(&'a RequestInfo),
}

/// Returns the list *What happened*. The directory keeps no journal, so each grant shows only its last change and its
/// last look.
fn history_section(catalog: &Catalog, now: u64) -> Html {
    let looks = catalog.grants.iter().filter_map(|grant| Some((grant.last_look?, SharingEvent::Look(grant))));
    let grants = catalog.grants.iter().filter(|grant| grant.status != GrantStatus::UsedUp);
    let is_unfulfilled =
        |request: &&RequestInfo| matches!(request.status, RequestStatus::Denied | RequestStatus::Expired);
    let requests = catalog.requests.iter().filter(is_unfulfilled);
    let mut events: Vec<_> = looks.collect();
    events.extend(grants.map(|grant| (grant.since, SharingEvent::Grant(grant))));
    events.extend(requests.map(|request| (request.since, SharingEvent::Unfulfilled(request))));
    // Within one second, the end of a grant is newer than its last look.
    let is_end = |event: &SharingEvent<'_>| matches!(event, SharingEvent::Grant(grant) if grant.left == 0);
    events.sort_by_key(|(time, event)| std::cmp::Reverse((*time, is_end(event))));
    let rows = events.iter().take(EVENTS_MAX).map(|(time, event)| {
        html!("<li><time>{}</time><span>{}</span></li>", ago(now, *time), describe_event(catalog, event))
    });
    let list = html!(
        r#"<section id="history"><h2>What happened</h2><ol class="list">{}</ol></section>"#,
        rows.collect::<Html>()
    );
    when(!events.is_empty(), list)
}

fn describe_event(catalog: &Catalog, event: &SharingEvent<'_>) -> String {
    let (picture, owner, viewer) = match event {
        SharingEvent::Look(grant) | SharingEvent::Grant(grant) => (grant.picture, grant.owner, grant.viewer),
        SharingEvent::Unfulfilled(request) => (request.picture, request.owner, request.viewer),
    };
    let person = |id, me: &str, suffix| if id == catalog.me { me.into() } else { name(catalog, id) + suffix };
    let (title, owner, viewers) = (title(catalog, picture), person(owner, "You", ""), person(viewer, "your", "’s"));
    match event {
        SharingEvent::Look(_) => format!("{} looked at {title}", person(viewer, "You", "")),
        SharingEvent::Grant(grant) => match grant.status {
            GrantStatus::Revoked => format!("{owner} revoked {viewers} views of {title}"),
            GrantStatus::Expired => format!("The time for {viewers} views of {title} ended"),
            GrantStatus::Withdrawn => format!("{owner} withdrew a picture, which ended {viewers} views"),
            _ if grant.version > 1 => format!("{owner} set {viewers} views of {title} to {} in all", grant.views),
            _ => format!("{owner} granted {} {} of {title}", person(viewer, "you", ""), views(grant.views)),
        },
        SharingEvent::Unfulfilled(request) => match request.status {
            RequestStatus::Denied => format!("{owner} denied {viewers} request for {title}"),
            _ => format!("{owner} did not answer {viewers} request for {title} in 30 days"),
        },
    }
}

const TITLES_MAX: usize = 5;
const SKIPPED_MAX: usize = 20;

/// Returns the section that says what needs attention in the watched folder.
fn folder_section(catalog: &Catalog, status: &FolderStatus) -> Html {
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
