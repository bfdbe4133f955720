//! The list *What happened*. The directory keeps no journal, so each grant shows only its last change and its last look.

use super::parts::{ago, name, title, views, when};
use crate::service::sharing::peer::{Catalog, GrantInfo, RequestInfo};
use crate::service::sharing::records::{GrantStatus, RequestStatus};
use crate::web::pages::{Html, html};

const EVENTS_MAX: usize = 8;

enum SharingEvent<'a> {
    Look(&'a GrantInfo),
    Grant(&'a GrantInfo),
    Unfulfilled(&'a RequestInfo),
}

pub(super) fn section(catalog: &Catalog, now: u64) -> Html {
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
        html!("<li><time>{}</time><span>{}</span></li>", ago(now, *time), describe(catalog, event))
    });
    let list = html!(
        r#"<section id="history"><h2>What happened</h2><ol class="list">{}</ol></section>"#,
        rows.collect::<Html>()
    );
    when(!events.is_empty(), list)
}

fn describe(catalog: &Catalog, event: &SharingEvent<'_>) -> String {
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
