//! The catalog as JSON and as text.

use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{
    Catalog, FolderStatus, GrantInfo, KeyTrust, PeerStatus, PictureInfo, RequestInfo, TransferRoute,
};
use crate::service::sharing::records::{CopyState, GrantStatus, RequestStatus};
use crate::service::sharing::titles::name_order;
use indicatif::{HumanBytes, HumanDuration};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

const RUNS_NODE: &str = "runs a node of the cluster, so a number of views does not bind this person";

pub(super) struct Lists<'a>(pub(super) &'a Catalog);

impl<'a> Lists<'a> {
    pub(super) fn title(&self, id: PictureId) -> &'a str {
        self.0.picture(id).map_or("(withdrawn)", |picture| &picture.title)
    }

    /// Adds the id to a name that two people have.
    pub(super) fn name(&self, id: PersonId) -> String {
        let name = self.0.person(id).map_or("(unknown)", |person| &person.name);
        let is_shared = self.0.people.iter().any(|other| other.name == name && other.id != id);
        if is_shared { format!("{name} ({id:.12})") } else { name.into() }
    }

    fn runs_node(&self, id: PersonId) -> bool {
        self.0.person(id).is_some_and(|person| person.runs_node)
    }

    pub(super) fn pictures(&self) -> (Value, String) {
        let mut notes = BTreeMap::<PictureId, Vec<String>>::new();
        let grants = self.0.grants.iter().map(|grant| (grant.picture, grant.viewer, views(grant)));
        let requests = self.0.requests.iter().filter_map(|it| Some((it.picture, it.viewer, request(it)?)));
        for (picture, viewer, note) in grants.chain(requests) {
            let note = if viewer == self.0.me { note } else { format!("{}: {note}", self.name(viewer)) };
            notes.entry(picture).or_default().push(note);
        }
        let mut pictures: Vec<_> = self.0.pictures.iter().collect();
        pictures.sort_by_cached_key(|picture| name_order(&picture.title));
        let mut sections = [("Your pictures", Vec::new()), ("Borrowed", Vec::new()), ("Other pictures", Vec::new())];
        for picture in pictures {
            let is_borrowed = self.0.grant(picture.id, self.0.me).is_some();
            let rows = &mut sections[if picture.owner == self.0.me {
                0
            } else if is_borrowed {
                1
            } else {
                2
            }]
            .1;
            let mut notes = notes.remove(&picture.id).unwrap_or_default().into_iter().chain(storage(picture));
            let (id, size) = (format!("{:.8}", picture.id), HumanBytes(picture.size).to_string());
            rows.push([id, picture.title.clone(), self.name(picture.owner), size, notes.next().unwrap_or_default()]);
            rows.extend(notes.map(|note| [String::new(), String::new(), String::new(), String::new(), note]));
        }
        (json!(self.0), sections.map(|(heading, rows)| format!("{heading}\n{}", table(&rows))).join("\n\n"))
    }

    pub(super) fn inbox(&self) -> (Value, String) {
        let (mut requests, mut text) = (Vec::new(), Vec::new());
        for request @ &RequestInfo { picture, viewer, views, since, .. } in self.0.inbox() {
            let (name, title, views) = (self.name(viewer), self.title(picture), count(views as usize, "view"));
            text.push(format!("{name} asked {} for {views} of {title} ({picture:.8}).", relative(since)));
            let left: Option<String> = self.views_left(picture, viewer);
            text.extend(left.map(|left| format!("  {name} still has {left}, which a grant replaces.")));
            let is_new = self.0.grants.iter().all(|grant| grant.viewer != viewer);
            text.extend(
                is_new.then(|| format!("  New to you: compare the digits of `code {viewer:.12}` with {name}.")),
            );
            text.extend(self.runs_node(viewer).then(|| format!("  {name} {RUNS_NODE}.")));
            let mut json = json!(request);
            (json["name"], json["title"], json["runs_node"]) =
                (name.into(), title.into(), self.runs_node(viewer).into());
            requests.push(json);
        }
        (
            json!({ "requests": requests }),
            if text.is_empty() { "Nobody waits for you.".into() } else { text.join("\n") },
        )
    }

    /// Returns the views that `viewer` can still use, if there are any.
    pub(super) fn views_left(&self, picture: PictureId, viewer: PersonId) -> Option<String> {
        let left: u32 = self.0.grant(picture, viewer)?.left;
        (left > 0).then(|| count(left as usize, "view"))
    }

    pub(super) fn people(&self) -> (Value, String) {
        let rows = self.0.people.iter().map(|person| {
            let notes = [
                (person.id == self.0.me, "you"),
                (person.removed, "removed"),
                (person.key_trust == KeyTrust::Unconfirmed, "the cluster names keys that nothing confirms"),
                (person.runs_node, RUNS_NODE),
                (person.key_trust == KeyTrust::Pinned, "keys are not signed: compare the digits of `code`"),
            ];
            let note = notes.into_iter().find(|(applies, _)| *applies).map_or("", |(_, note)| note);
            [format!("{:.12}", person.id), person.name.clone(), count(person.devices, "device"), note.into()]
        });
        (json!({ "me": self.0.me, "people": self.0.people }), table(&rows.collect::<Vec<_>>()))
    }

    pub(super) fn grant(&self, picture: PictureId, viewer: PersonId) -> (Value, String) {
        let Some(grant) = self.0.grant(picture, viewer) else {
            return (json!({ "picture": picture, "viewer": viewer }), "Done.".into());
        };
        let name = self.name(viewer);
        let warning = if self.runs_node(viewer) { format!("\n{name} {RUNS_NODE}.") } else { String::new() };
        let saving = match grant.may_save && grant.left > 0 {
            true => format!(" {name} may save the picture and keep it; `change` with --no-save forbids that."),
            false => String::new(),
        };
        (json!(grant), format!("{} for {name}: {}.{saving}{warning}", self.title(picture), views(grant)))
    }

    pub(super) fn denial(&self, picture: PictureId, viewer: PersonId) -> (Value, String) {
        let text = format!("Denied the request of {} for {}.", self.name(viewer), self.title(picture));
        (json!({ "picture": picture, "viewer": viewer, "status": "denied" }), text)
    }
}

fn views(grant: &GrantInfo) -> String {
    let mut parts = vec![match grant.used > grant.views {
        true => format!("{} used, so none are left", grant.used),
        false => format!("{} of {} used", grant.used, grant.views),
    }];
    match grant.status {
        GrantStatus::Active => {
            parts.extend(grant.until.map(|until| format!("ends {}", relative(until))));
            parts.extend((!grant.may_save).then(|| "no saving".into()));
        }
        GrantStatus::UsedUp => {}
        GrantStatus::Revoked | GrantStatus::Withdrawn => parts.push("revoked".into()),
        GrantStatus::Expired => parts.push("expired".into()),
    }
    parts.extend(grant.reserved.then(|| "one more was begun but not displayed".into()));
    if grant.status != GrantStatus::Active && grant.devices > 0 {
        parts.push(format!("deleted on {} of {} devices", grant.deleted_on, grant.devices));
    }
    parts.join(", ")
}

fn request(request: &RequestInfo) -> Option<String> {
    let status = match request.status {
        RequestStatus::Waiting => "waiting",
        RequestStatus::Denied => "denied",
        RequestStatus::Expired => "expired",
        RequestStatus::Granted | RequestStatus::TakenBack => return None,
    };
    Some(format!("asked for {}, {status}", count(request.views as usize, "view")))
}

fn storage(picture: &PictureInfo) -> impl Iterator<Item = String> {
    let copy = match picture.copy {
        CopyState::None => Some("no copy in the cluster"),
        CopyState::Uploading => Some("copy is being uploaded"),
        CopyState::Stored => None,
    };
    copy.into_iter().chain(picture.has_cover.then_some("hidden in a cover")).map(String::from)
}

pub(super) fn status(catalog: &Catalog, status: &PeerStatus, is_current: bool) -> (Value, String) {
    let (lists, mut json) = (Lists(catalog), json!(status));
    let name = lists.name(catalog.me);
    let mut text = vec![match (status.rejected, &status.connected_to) {
        (Some(_), _) => "The cluster rejects this peer.".into(),
        (None, Some(node)) if is_current => format!("{name} is connected to {node}."),
        _ => outdated(status.as_of),
    }];
    let (pictures, requests) = (count(catalog.pictures.len(), "picture"), count(catalog.inbox().count(), "request"));
    text.push(format!(
        "{pictures} in the circle, {requests} in the inbox, {}.",
        count(status.borrowed_files, "borrowed file")
    ));
    text.extend(status.transfers.iter().map(|it| {
        format!("{}: {} of {} {}", lists.title(it.picture), HumanBytes(it.done), HumanBytes(it.size), route(it.route))
    }));
    let kept = |id: &PictureId| format!("{}: a counted view waits until this peer stops.", lists.title(*id));
    text.extend(status.kept_views.iter().map(kept));
    text.extend(folder(&lists, &status.folder));
    (json["id"], json["name"], json["connected"]) = (json!(catalog.me), name.into(), is_current.into());
    (json, text.join("\n"))
}

fn folder(lists: &Lists<'_>, FolderStatus { problem, skipped, further_skipped, absent }: &FolderStatus) -> Vec<String> {
    let mut text = Vec::from_iter(problem.iter().map(|problem| format!("The watched folder waits: {problem}.")));
    if !absent.is_empty() {
        text.push(format!(
            "The watched folder lacks the files of {}. They stay published, with their grants. Bring the files back, or \
             use `withdraw`:",
            count(absent.len(), "picture")
        ));
        text.extend(absent.iter().map(|id| format!("  {id:.8}  {}", lists.title(*id))));
    }
    text.extend(skipped.iter().map(|file| format!("{} is not published: {}.", file.name, file.reason)));
    text.extend(
        (*further_skipped > 0).then(|| format!("Not published, too: {}.", count(*further_skipped, "more file"))),
    );
    text.extend(
        (!skipped.is_empty())
            .then(|| "If such a file was published before, that version stays, with its grants.".into()),
    );
    text
}

pub(super) fn route(route: TransferRoute) -> &'static str {
    match route {
        TransferRoute::FromOwner => "from the owner",
        TransferRoute::FromCluster => "from the cluster",
        TransferRoute::ToCluster => "to the cluster",
    }
}

pub(super) fn outdated(as_of: Option<u64>) -> String {
    format!("The cluster does not answer. Numbers are from {}.", as_of.map_or("an unknown time".into(), relative))
}

/// Formats seconds since 1970 as "in 2 days" or "3 minutes ago".
pub(super) fn relative(time: u64) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let distance = HumanDuration(Duration::from_secs(time.abs_diff(now).min(u32::MAX.into())));
    if time > now { format!("in {distance}") } else { format!("{distance} ago") }
}

pub(super) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn table<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> String {
    let widths: [usize; COLUMNS] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; COLUMNS]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("  {cell:width$}"));
        cells.collect::<String>().trim_end().to_string()
    };
    if rows.is_empty() { "  none".into() } else { rows.iter().map(line).collect::<Vec<_>>().join("\n") }
}
