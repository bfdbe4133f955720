//! The questions before an action, and the stages of a look. Without scripts, each dialog is a page of its own.

use super::looks::{LookStage, why_ended};
use super::markup::{hidden, name, node_warning, now, seal, title, viewer_fields, views, views_input, when};
use super::terms;
use crate::base::words::counted;
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{Catalog, OwnerDecisions, PeerStatus, PersonInfo, PictureInfo, RequestInfo};
use crate::service::sharing::records::CopyState;
use crate::service::sharing::titles::name_order;
use crate::web::pages::{Html, html};
use std::collections::BTreeMap;

/// Only the script learns of a revocation. Without scripts, the picture closes after this time.
const SECONDS_WITHOUT_SCRIPT: u32 = 60;

/// Maximum number of requests that one form answers.
const ANSWERS_MAX: usize = 1000;

/// Returns the form of a dialog. `stage` becomes the form's class, from which the page's script reads the stage of a
/// look.
fn dialog(stage: &str, top: &Html, heading: &str, content: &Html) -> Html {
    html!(
        r#"<form id="question" class="{}" method="post" autocomplete="off">{}<div><h2 id="heading">{}</h2>{}</div></form>"#,
        stage,
        top,
        heading,
        content
    )
}

/// Returns the button that closes a dialog. This button has the focus, so a second Enter confirms nothing.
fn close(label: &str) -> Html {
    html!(r#"<button id="close" formaction="/pictures/close" formnovalidate autofocus>{}</button>"#, label)
}

fn confirm(verb: &str, label: &str) -> Html {
    html!(r#"<button class="main" formaction="/pictures/{}">{}</button>"#, verb, label)
}

pub(super) fn message(heading: &str, text: &str) -> Html {
    dialog("", &Html::default(), heading, &html!("<p>{}</p>{}", text, close("Close")))
}

pub(super) fn add() -> Html {
    let content = html!(
        r#"<p>Everybody in the circle sees the name of the file. Nobody sees the picture until you grant views.</p>
<input type="file" name="file" accept="image/*,.heic,.heif,.avif" multiple required aria-label="Pictures">
<small>PNG, JPEG, WebP, GIF, BMP, TIFF, HEIC or AVIF, up to 64 MiB.</small>
<button class="main" formaction="/pictures/add" formenctype="multipart/form-data">Put up</button>{}"#,
        close("Cancel")
    );
    dialog("", &Html::default(), "Add pictures", &content)
}

pub(super) fn code(name: &str, code: &str) -> Html {
    let content = html!(
        r#"<p><b class="code">{1}</b></p><p>{0} finds the same digits under People. Compare them, for example by telephone.
If you hear another code, do not grant anything: somebody else has taken the name.</p>{2}"#,
        name,
        code,
        close("Close")
    );
    dialog("", &Html::default(), &format!("Your code with {name}"), &content)
}

/// Returns the question for a change of the directory, or `None` if the verb or the grant is unknown.
pub(super) fn question(verb: &str, catalog: &Catalog, picture: &PictureInfo, person: Option<PersonId>) -> Option<Html> {
    let (id, title) = (picture.id, &picture.title);
    let (heading, content, label) = match (verb, person.and_then(|person| catalog.grant(id, person))) {
        ("ask", _) => {
            let content = html!("<label>{} views</label>", views_input("Views", 1, 2));
            (format!("Ask {} for {title}", name(catalog, picture.owner)), content, "Ask")
        }
        ("share", _) => {
            (format!("Share {title}"), html!("{}{}", viewers(catalog, id), terms::fields("", None, now())), "Share")
        }
        ("withdraw", _) => {
            let hint = html!("<small>While its file is in the watched folder, remove that file instead.</small>");
            let content = html!(
                "<p>All its views end, and all its sealed copies are deleted, yours too.</p>{}",
                when(picture.source.is_some(), hint)
            );
            (format!("Withdraw {title}?"), content, "Withdraw")
        }
        ("change", Some(grant)) => {
            let content = html!(
                r#"{0}<label>May look {1} times in all</label><p id="left" data-used="{2}">{2} used so far.</p>{4}{3}"#,
                viewer_fields(catalog, id, grant.viewer),
                views_input("Views in all", 0, grant.views),
                grant.used,
                node_warning(catalog, grant.viewer),
                terms::fields("", Some(grant), now())
            );
            (format!("{} and {title}", name(catalog, grant.viewer)), content, "Save")
        }
        ("revoke", Some(grant)) => {
            let name = name(catalog, grant.viewer);
            let content = html!(
                "{}<p>The picture is deleted from {}’s devices as soon as they are reached. What was seen was seen.</p>",
                viewer_fields(catalog, id, grant.viewer),
                name
            );
            (format!("Revoke {name}’s views of {title}?"), content, "Revoke")
        }
        _ => return None,
    };
    Some(dialog(
        "",
        &hidden("picture", &id),
        &heading,
        &Html::from_iter([content, confirm(verb, label), close("Cancel")]),
    ))
}

/// Returns the question that grants or denies all `requests`.
pub(super) fn answer_all(catalog: &Catalog, requests: &[&RequestInfo]) -> Option<Html> {
    let requests = requests.chunks(ANSWERS_MAX).next()?;
    let (mut fields, mut people) = (Html::default(), BTreeMap::<PersonId, (u64, u32)>::new());
    for &&RequestInfo { picture, viewer, views, .. } in requests {
        let version = OwnerDecisions::of(catalog, picture, viewer);
        fields += hidden("request", &format!("{picture}.{viewer}.{views}.{version}"));
        let (pictures, views_max) = people.entry(viewer).or_default();
        (*pictures, *views_max) = (*pictures + 1, views.max(*views_max));
    }
    let row = |(id, (pictures, views_max))| {
        let is_new = catalog.grants.iter().all(|grant| grant.viewer != id);
        html!(
            "<p><b>{}</b> asks for {}, with up to {} of each.</p>{}{}",
            name(catalog, id),
            counted(pictures, "picture"),
            views(views_max),
            when(is_new, html!("<small>New to you: compare your codes first, under People.</small>")),
            node_warning(catalog, id)
        )
    };
    let deny = html!(r#"<button formaction="/pictures/deny-all" formnovalidate>Deny all</button>"#);
    let rows = people.into_iter().map(row).collect();
    let content = [rows, terms::fields("", None, now()), confirm("grant-all", "Grant all"), deny, close("Cancel")];
    let heading = format!("Answer {}", counted(requests.len() as u64, "request"));
    Some(dialog("", &fields, &heading, &Html::from_iter(content)))
}

fn viewers(catalog: &Catalog, picture: PictureId) -> Html {
    let mut people: Vec<_> =
        catalog.people.iter().filter(|person| !person.removed && person.id != catalog.me).collect();
    people.sort_by_key(|person| &person.name);
    let row = |&PersonInfo { id, .. }| {
        let (name, left) = (name(catalog, id), catalog.grant(picture, id).map_or(0, |grant| grant.left));
        html!(
            "{}<label><b>{}</b>{} times{}</label>{}",
            viewer_fields(catalog, picture, id),
            name,
            views_input(&format!("Views for {name}"), 0, 0),
            when(left > 0, html!(", in place of the {} left", left)),
            node_warning(catalog, id)
        )
    };
    html!(
        "<small>How often each may look. Who is away gets it when back.</small>{}",
        people.into_iter().map(row).collect::<Html>()
    )
}

/// The dialog of one look.
pub(super) struct LookDialog<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) status: &'a PeerStatus,
    pub(super) picture: PictureId,
    pub(super) pass: &'a str,
}

impl LookDialog<'_> {
    pub(super) fn render(&self, stage: &LookStage) -> Html {
        let LookDialog { catalog, picture, pass, .. } = *self;
        match stage {
            LookStage::Offered => self.offer(),
            LookStage::Waiting => {
                html!("{}{}", self.sealed("waiting", &self.progress(), &close("Cancel")), reload_after(1))
            }
            LookStage::Sealed => self.sealed("sealed", &self.progress(), &close("Cancel")),
            LookStage::Ready { view, is_sealed } => {
                let text = match *view {
                    Some((view, views)) if view < views => {
                        format!("View {view} of {views}. {} left after this one.", views - view)
                    }
                    Some((view, views)) => format!("View {view} of {views}. This was the last one."),
                    None => "Your own looks never count.".into(),
                };
                let source = when(!is_sealed, html!(r#" src="/pictures/picture?pass={}""#, pass));
                let image = html!(r#"<img{} alt="{}">"#, source, title(catalog, picture));
                let full_screen = html!(r#"<button type="button" id="full" class="quiet">Full screen</button>"#);
                let buttons = Html::from_iter([close("Close"), self.neighbours(), full_screen]);
                html!("{}{}", self.frame("open", &image, &text, &buttons), reload_after(SECONDS_WITHOUT_SCRIPT))
            }
            LookStage::Shown => self.sealed("shown", "This view was shown. Nothing more was counted.", &close("Close")),
            LookStage::Ended(why) => {
                let again = html!(r#"<button formaction="/pictures/look" formmethod="get">Try again</button>"#);
                self.sealed("", why, &html!("{}{}", when(catalog.may_display(picture), again), close("Close")))
            }
        }
    }

    fn offer(&self) -> Html {
        let LookDialog { catalog, picture, .. } = *self;
        let price = match catalog.grant(picture, catalog.me).map(|grant| grant.left) {
            None if catalog.may_display(picture) => "Your own looks never count.".into(),
            _ if self.status.kept_views.contains(&picture) => {
                "This view was counted but not shown. Looking costs nothing more.".into()
            }
            None | Some(0) => return self.sealed("", &why_ended(catalog, picture), &close("Close")),
            Some(1) => "Looking uses your last view.".into(),
            Some(left) => format!("Looking counts as one of your {left} remaining views."),
        };
        let limit = html!(
            r#"<small class="no-script">Without scripts, the picture closes after {} s.</small>"#,
            SECONDS_WITHOUT_SCRIPT
        );
        // The script skips this question on its way through own pictures.
        let free = when(catalog.picture(picture).is_some_and(|it| it.owner == catalog.me), hidden("free", &"yes"));
        let buttons = [limit, free, confirm("look", "Look now"), close("Not now"), self.neighbours()];
        self.sealed("", &price, &Html::from_iter(buttons))
    }

    /// Returns buttons to the same owner's pictures before and after this title. They only open the question for that
    /// picture, and never spend a view.
    fn neighbours(&self) -> Html {
        let LookDialog { catalog, status, .. } = *self;
        let Some(present) = catalog.picture(self.picture) else { return Html::default() };
        let has_views =
            |id| catalog.grant(id, catalog.me).is_some_and(|it| it.left > 0) || status.kept_views.contains(&id);
        let album = catalog.pictures.iter().filter(|it| it.owner == present.owner);
        let place = |picture: &PictureInfo| (name_order(&picture.title), picture.id);
        let album: Vec<_> = album.filter(|it| it.owner == catalog.me || has_views(it.id)).map(place).collect();
        let here = place(present);
        let (before, after) =
            (album.iter().filter(|it| **it < here).max(), album.iter().filter(|it| **it > here).min());
        let button = |label: &str, id: PictureId| {
            html!(
                r#"<button id="{}" class="quiet" formaction="/pictures/look" formmethod="get" name="go" value="{}">{} picture</button>"#,
                label.to_lowercase(),
                id,
                label
            )
        };
        [("Previous", before), ("Next", after)]
            .into_iter()
            .filter_map(|(label, to)| Some(button(label, to?.1)))
            .collect()
    }

    fn progress(&self) -> String {
        let transfer = self.status.transfers.iter().find(|it| it.picture == self.picture && it.done > 0);
        let without_copy = self.catalog.picture(self.picture).filter(|picture| picture.copy != CopyState::Stored);
        let state = match (transfer, without_copy) {
            (Some(transfer), _) => format!("{} % have arrived.", 100 * transfer.done / transfer.size.max(1)),
            _ if self.status.connected_to.is_none() => "The cluster does not answer.".into(),
            (None, Some(picture)) => format!("{} has to be online to send it.", name(self.catalog, picture.owner)),
            (None, None) => String::new(),
        };
        format!("Waiting for the picture. {state} If you cancel, you keep your view.")
    }

    fn sealed(&self, stage: &str, text: &str, buttons: &Html) -> Html {
        self.frame(stage, &seal(self.picture, false), text, buttons)
    }

    fn frame(&self, stage: &str, image: &Html, text: &str, buttons: &Html) -> Html {
        let heading = self.catalog.picture(self.picture).map_or("A withdrawn picture".into(), |picture| {
            format!("{}, from {}", picture.title, name(self.catalog, picture.owner))
        });
        let top = html!("{}{}{}", hidden("pass", &self.pass), hidden("picture", &self.picture), image);
        dialog(stage, &top, &heading, &html!(r#"<p id="price" role="status">{}</p>{}"#, text, buttons))
    }
}

/// Returns an element that reloads the page, for browsers without scripts. Put it outside the form, so that the script
/// does not copy it into its dialog.
fn reload_after(seconds: u32) -> Html {
    html!(r#"<meta http-equiv="refresh" content="{}">"#, seconds)
}
