//! The lists of the page. Each row has an id, so a live change never gives a control to another picture.

use super::markup::{
    ago, button, hidden, name, node_warning, seal, span, title, viewer_fields, views, views_input, when,
};
use super::paging::{self, PagedList, Paging, RowKey};
use super::previews::Previews;
use super::terms;
use crate::base::words::{counted, size};
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::peer::{Catalog, GrantInfo, KeyTrust, PictureInfo, RequestInfo};
use crate::service::sharing::records::{CopyState, GrantStatus, RequestStatus};
use crate::service::sharing::titles::name_order;
use crate::web::pages::{Html, html};

/// A grant with more views is shown without dots.
const DOTS_MAX: u32 = 8;

pub(super) struct Sections<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) paging: &'a Paging,
    pub(super) previews: &'a Previews,
    /// Pictures whose next look is already counted.
    pub(super) kept: &'a [PictureId],
    /// Seconds since 1970.
    pub(super) now: u64,
}

impl Sections<'_> {
    /// Renders the visible rows, and puts them into their `frame`. An empty list has no section.
    fn section(&self, list: PagedList, keys: &[RowKey], row: &dyn Fn(usize) -> Html, frame: fn(Html) -> Html) -> Html {
        let page = self.paging.page(list, self.catalog, keys);
        let add = html!(r#"<form action="/pictures/add"><button class="quiet">Add pictures</button></form>"#);
        let answer_all = html!(r#"<form action="/pictures/answer"><button>Answer all {}</button></form>"#, page.found);
        let section = html!(
            r#"<section id="{}"><div class="head"><h2 tabindex="-1">{}</h2>{}{}{}</div>{}{}</section>"#,
            list.id,
            list.heading,
            page.search,
            when(list == paging::YOURS, add),
            when(list == paging::INBOX && page.found > 1, answer_all),
            frame(page.rows.into_iter().map(row).collect()),
            page.buttons
        );
        when(!keys.is_empty() || list == paging::YOURS, section)
    }

    fn thumbnail(&self, picture: PictureId) -> Html {
        match self.previews.thumbnail(self.catalog, picture) {
            Some(_) => html!(r#"<img src="/pictures/thumbnail?picture={}" alt="">"#, picture),
            None => seal(picture, false),
        }
    }

    /// Returns the own pictures or the pictures of others, by title.
    fn pictures(&self, own: bool) -> (Vec<&PictureInfo>, Vec<RowKey>) {
        let Catalog { pictures, me, .. } = self.catalog;
        let mut pictures: Vec<_> = pictures.iter().filter(|picture| (picture.owner == *me) == own).collect();
        pictures.sort_by_cached_key(|picture| name_order(&picture.title));
        let keys = pictures.iter().map(|picture| (Some(picture.id), picture.owner)).collect();
        (pictures, keys)
    }

    /// Returns the given or the received grants by title. So a row keeps its place when its numbers change.
    fn grants(&self, given: bool) -> (Vec<&GrantInfo>, Vec<RowKey>) {
        let Catalog { grants, me, .. } = self.catalog;
        let is_listed = |grant: &&GrantInfo| (grant.owner == *me) == given && grant.status != GrantStatus::Withdrawn;
        let mut grants: Vec<_> = grants.iter().filter(is_listed).collect();
        grants.sort_by_cached_key(|grant| name_order(title(self.catalog, grant.picture)));
        let key = |grant: &&GrantInfo| (Some(grant.picture), if given { grant.viewer } else { grant.owner });
        let keys = grants.iter().map(key).collect();
        (grants, keys)
    }

    /// Returns the waiting requests to or from this person, by title.
    fn requests(&self, received: bool) -> (Vec<&RequestInfo>, Vec<RowKey>) {
        let waiting = self.catalog.requests.iter().filter(|request| request.status == RequestStatus::Waiting);
        let mut requests: Vec<_> = waiting.filter(|request| (request.owner == self.catalog.me) == received).collect();
        requests.sort_by_cached_key(|request| name_order(title(self.catalog, request.picture)));
        let key =
            |request: &&RequestInfo| (Some(request.picture), if received { request.viewer } else { request.owner });
        let keys = requests.iter().map(key).collect();
        (requests, keys)
    }

    /// Returns the received requests that match the search of the inbox.
    pub(super) fn found_requests(&self) -> Vec<&RequestInfo> {
        let (requests, keys) = self.requests(true);
        self.paging.found(paging::INBOX, self.catalog, &keys).into_iter().map(|at| requests[at]).collect()
    }

    pub(super) fn inbox(&self) -> Html {
        let (requests, keys) = self.requests(true);
        self.section(paging::INBOX, &keys, &|at| self.request(requests[at]), |rows| html!("<ul>{}</ul>", rows))
    }

    fn request(&self, &RequestInfo { picture, viewer, views: asked, since, .. }: &RequestInfo) -> Html {
        let (name, title) = (name(self.catalog, viewer), title(self.catalog, picture));
        let mut note = html!("asked {} for {}", ago(self.now, since), views(asked));
        if let Some(grant) = self.catalog.grant(picture, viewer).filter(|grant| grant.left > 0) {
            note += html!(", in place of the {} left", grant.left);
        }
        if self.catalog.grants.iter().all(|grant| grant.viewer != viewer)
            && let Some(code) = self.previews.code(self.catalog, viewer)
        {
            note += html!(r#". New to you: ask for the code, it has to be <b class="code">{}</b>"#, code);
        }
        html!(
            r#"<li id="asked-{0}-{1}">{2}<p><b>{3}</b> would like to see <b>{4}</b> <small>{5}</small>{6}</p>
<form method="post">{7}{8}<label>{9} views</label>{11}{10}

<button formaction="/pictures/deny" formnovalidate aria-label="Deny {3}: {4}">Deny</button></form></li>"#,
            picture,
            viewer,
            self.thumbnail(picture),
            name,
            title,
            note,
            node_warning(self.catalog, viewer),
            hidden("picture", &picture),
            viewer_fields(self.catalog, picture, viewer),
            views_input(&format!("Views for {name} of {title}"), 1, asked),
            button("main", "grant", "Grant", &format!("{name}: {title}")),
            terms::fields(&format!("{name}, {title}"), None, self.now)
        )
    }

    pub(super) fn borrowed(&self) -> Html {
        let (grants, keys) = self.grants(false);
        self.section(paging::BORROWED, &keys, &|at| self.borrowed_card(grants[at]), cards)
    }

    fn borrowed_card(&self, grant: &GrantInfo) -> Html {
        let (title, is_kept) = (title(self.catalog, grant.picture), self.kept.contains(&grant.picture));
        let (count, ask) = match grant.status {
            GrantStatus::Active => (format!("{} of {} left", grant.left, views(grant.views)), ""),
            GrantStatus::UsedUp => (used(grant), "Ask for more"),
            GrantStatus::Expired => (format!("ended {}", ago(self.now, grant.since)), "Ask again"),
            _ => ("taken back".into(), "Ask again"),
        };
        let dot = |at| html!(r#"<i class="{}"></i>"#, if at < grant.left { "on" } else { "" });
        let dots: Html = (0..grant.views).take_while(|_| grant.views <= DOTS_MAX).map(dot).collect();
        let may_look = grant.left > 0 || is_kept;
        html!(
            r#"<li id="borrowed-{}" class="{}"><form>{}<div class="cover">{}{}</div><h3>{}</h3><small>from {}</small>
<small class="views"><span aria-hidden="true">{}</span> {}</small>{}{}{}</form></li>"#,
            grant.picture,
            if may_look { "" } else { "shut" },
            hidden("picture", &grant.picture),
            seal(grant.picture, false),
            when(may_look, button("main", "look", "Look", &format!("at {title}"))),
            title,
            name(self.catalog, grant.owner),
            dots,
            count,
            self.end(grant),
            when(is_kept, html!("<small>a counted view waits for you</small>")),
            when(!may_look, button("quiet", "ask", ask, title))
        )
    }

    fn end(&self, grant: &GrantInfo) -> Html {
        let until = grant.until.filter(|until| grant.left > 0 && *until > self.now);
        until.map(|until| html!("<small>ends in {}</small>", span(until - self.now))).unwrap_or_default()
    }

    pub(super) fn yours(&self) -> Html {
        let (pictures, keys) = self.pictures(true);
        self.section(paging::YOURS, &keys, &|at| self.own_card(pictures[at]), cards)
    }

    fn own_card(&self, PictureInfo { id, title, copy, .. }: &PictureInfo) -> Html {
        let grants: Vec<_> =
            self.catalog.grants.iter().filter(|grant| grant.picture == *id && grant.left > 0).collect();
        let viewers = match grants[..] {
            [] => "nobody may look".into(),
            [grant] => {
                let times = counted(grant.left.into(), if grant.used > 0 { "more time" } else { "time" });
                format!("{} may look {times}", name(self.catalog, grant.viewer))
            }
            _ => format!("{} people may look", grants.len()),
        };
        html!(
            r#"<li id="own-{0}"><form>{1}<button class="cover" formaction="/pictures/look" aria-label="Look at {2}">{3}
</button><h3>{2}</h3><small>{4}</small>{5}{6}{7}</form></li>"#,
            id,
            hidden("picture", id),
            title,
            self.thumbnail(*id),
            viewers,
            button("quiet", "share", "Share", title),
            button("quiet", "withdraw", "Withdraw", title),
            when(*copy == CopyState::Uploading, html!("<small>the cluster’s copy is on its way</small>"))
        )
    }

    pub(super) fn others(&self) -> Html {
        let (pictures, keys) = self.pictures(false);
        let row = |at: usize| {
            let picture = pictures[at];
            html!(
                r#"<tr id="other-{0}"><td><input type="checkbox" name="picture" value="{0}" id="choose-{0}" data-owner="{3}">
</td><th scope="row"><label for="choose-{0}">{1}{2}</label></th><td>{3}{4}</td><td class="num less">{5}</td>
<td class="less">{6}</td></tr>"#,
                picture.id,
                seal(picture.id, true),
                picture.title,
                name(self.catalog, picture.owner),
                when(picture.copy != CopyState::Stored, html!("<small>has to be online to send it</small>")),
                size(picture.size),
                ago(self.now, picture.published)
            )
        };
        self.section(paging::OTHERS, &keys, &row, |rows| {
            html!(
                r#"<form id="ask" method="post" action="/pictures/ask" autocomplete="off">
<table class="find" aria-label="Pictures of others"><thead><tr><td></td><th scope="col">Picture</th>
<th scope="col">Owner</th><th scope="col" class="num less">Size</th><th scope="col" class="less">Put up</th></tr></thead>
<tbody>{}</tbody></table><div class="bar"><p id="chosen" role="status" data-keep></p>
<label>{} views of each</label><button class="main">Ask</button></div></form>"#,
                rows, views_input("Views of each", 1, 2)
            )
        })
    }

    pub(super) fn given(&self) -> Html {
        let (grants, keys) = self.grants(true);
        self.section(paging::GRANTS, &keys, &|at| self.grant_row(grants[at]), |rows| {
            html!(
                r#"<table aria-label="Who may look at yours"><thead><tr><th scope="col">Person</th>
<th scope="col">Picture</th><th scope="col">Views</th><th scope="col" class="less">Last look</th><td></td></tr></thead>
<tbody>{}</tbody></table>"#,
                rows
            )
        })
    }

    fn grant_row(&self, grant: &GrantInfo) -> Html {
        let (name, title) = (name(self.catalog, grant.viewer), title(self.catalog, grant.picture));
        let button = |verb, label| button("quiet", verb, label, &format!("{name}: {title}"));
        // The last view may still be on the screen, so a used grant can be revoked, too.
        let buttons = |change| html!("{}{}", button("change", change), button("revoke", "Revoke"));
        let (count, buttons) = match grant.status {
            GrantStatus::Active => (used(grant), buttons("Change")),
            GrantStatus::UsedUp => (used(grant), buttons("Give more")),
            GrantStatus::Expired => (format!("ended, {} used", grant.used), Html::default()),
            _ => (format!("revoked, {} used", grant.used), Html::default()),
        };
        let deleted = html!("<small>deleted on {} of {} devices</small>", grant.deleted_on, grant.devices);
        html!(
            r#"<tr id="grant-{}-{}"><th scope="row">{}</th><td>{}</td><td>{}{}{}{}</td><td class="less">{}</td>
<td class="acts"><form>{}{}{}</form></td></tr>"#,
            grant.picture,
            grant.viewer,
            name,
            title,
            count,
            self.end(grant),
            when(grant.left > 0 && grant.may_save, html!("<small>may save a copy</small>")),
            when(grant.left == 0 && grant.devices > 0, deleted),
            grant.last_look.map_or("never".into(), |time| ago(self.now, time)),
            hidden("picture", &grant.picture),
            hidden("person", &grant.viewer),
            buttons
        )
    }

    pub(super) fn waiting(&self) -> Html {
        let (requests, keys) = self.requests(false);
        let row = |at: usize| {
            let (request, title) = (requests[at], title(self.catalog, requests[at].picture));
            html!(
                r#"<li id="waiting-{}"><div><b>{}</b>, {} <small>You asked {} {}. You need not stay.</small></div>
<form method="post">{}{}</form></li>"#,
                request.picture,
                title,
                views(request.views),
                name(self.catalog, request.owner),
                ago(self.now, request.since),
                hidden("picture", &request.picture),
                button("quiet", "take-back", "Take back", title)
            )
        };
        self.section(paging::WAITING, &keys, &row, |rows| html!(r#"<ul class="list">{}</ul>"#, rows))
    }

    pub(super) fn people(&self) -> Html {
        let Catalog { people, me, .. } = self.catalog;
        let mut people: Vec<_> = people.iter().filter(|person| !person.removed && person.id != *me).collect();
        people.sort_by_key(|person| &person.name);
        let keys: Vec<_> = people.iter().map(|person| (None, person.id)).collect();
        let row = |at: usize| {
            let (id, name) = (people[at].id, name(self.catalog, people[at].id));
            html!(
                r#"<li id="person-{}"><div><b>{}</b>{}{}</div><form>{}{}</form></li>"#,
                id,
                name,
                when(people[at].runs_node, html!("<small>runs a node of the cluster</small>")),
                match people[at].key_trust {
                    KeyTrust::Signed => Html::default(),
                    KeyTrust::Pinned => html!("<small>keys are not signed: compare your codes</small>"),
                    KeyTrust::Unconfirmed => html!(r#"<small class="is down">nothing confirms these keys</small>"#),
                },
                hidden("person", &id),
                button("quiet", "code", "Compare codes", &format!("with {name}"))
            )
        };
        self.section(paging::PEOPLE, &keys, &row, |rows| {
            html!(r#"<ul class="list">{}</ul><small>This page does not know who is online.</small>"#, rows)
        })
    }
}

fn cards(rows: Html) -> Html {
    html!(r#"<ul class="cards">{}</ul>"#, rows)
}

fn used(grant: &GrantInfo) -> String {
    match grant.used > grant.views {
        true => format!("{} used, so none are left", grant.used),
        false => format!("{} of {} used", grant.used, grant.views),
    }
}
