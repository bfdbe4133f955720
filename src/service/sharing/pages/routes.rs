//! The addresses of the page.

use super::actions::{FormAction, FormTicket, OpenDecisions};
use super::backend::PeerBackend;
use super::dialogs::{self, LookDialog};
use super::looks::{Confirmation, LookStage, Looks};
use super::markup::{name, now, sentence};
use super::notices::Notices;
use super::paging::Paging;
use super::previews::Previews;
use super::sections::Sections;
use super::upload;
use super::view::{self, ClusterContact};
use super::worker::{TaskQueue, lock};
use crate::service::sharing::error::SharingError;
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{Catalog, FolderStatus, PeerStatus};
use crate::service::sharing::records::PICTURE_BYTES_MAX;
use crate::web::pages::{Asset, Fields, Html, Page, PageReply, PageRequest, PageView, html};
use serde_json::json;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const QUEUED_FORMS_MAX: usize = 256;
const QUEUED_UPLOADS_MAX: usize = 2;
/// A GET waits at most this long for background work.
const OUTCOME_WAIT: Duration = Duration::from_millis(500);
/// The ages on the page are rendered again after this number of seconds.
const AGE_STEP: u64 = 20;

/// The values on which the lists depend. While the values stay equal, a watching tab causes no rendering.
#[derive(PartialEq)]
struct ViewInputs {
    catalog_version: u64,
    previews_version: u64,
    age_step: u64,
    contact: ClusterContact,
    paging: Paging,
    kept: Vec<PictureId>,
    folder: FolderStatus,
}

/// See [the module](super).
pub(crate) struct PicturesPage {
    peer: Arc<dyn PeerBackend>,
    watched_folder: Option<String>,
    looks: Looks,
    previews: Previews,
    paging: Mutex<Paging>,
    notices: Arc<Mutex<Notices>>,
    /// The decisions that wait in `changes`: first the grants and changes, then the revocations and denials.
    open: Mutex<(OpenDecisions, OpenDecisions)>,
    /// One thread, so that changes keep the order of the clicks.
    changes: TaskQueue,
    /// A second queue, so that a revocation overtakes large files.
    uploads: TaskQueue,
    rendered: Mutex<Option<(ViewInputs, PageView)>>,
}

impl PicturesPage {
    pub(crate) fn start(peer: Arc<dyn PeerBackend>, watched_folder: Option<String>) -> io::Result<Self> {
        Ok(PicturesPage {
            watched_folder,
            looks: Looks::start(peer.clone())?,
            previews: Previews::start(peer.clone())?,
            paging: Mutex::default(),
            notices: Arc::default(),
            open: Mutex::default(),
            changes: TaskQueue::start("nw-changes", 1, QUEUED_FORMS_MAX)?,
            uploads: TaskQueue::start("nw-uploads", 1, QUEUED_UPLOADS_MAX)?,
            rendered: Mutex::default(),
            peer,
        })
    }

    fn pending(&self) -> usize {
        self.changes.pending() + self.uploads.pending()
    }

    fn state(&self) -> Result<(Arc<Catalog>, PeerStatus), SharingError> {
        let (catalog, status) = (self.peer.catalog()?, self.peer.status()?);
        self.looks.drop_unwanted_files(&catalog);
        Ok((catalog, status))
    }

    fn lists(&self, catalog: &Catalog, status: PeerStatus) -> PageView {
        let (now, paging) = (now(), lock(&self.paging).clone());
        let inputs = ViewInputs {
            catalog_version: catalog.version,
            previews_version: self.previews.version(),
            age_step: now / AGE_STEP,
            contact: ClusterContact::of(&status),
            paging,
            kept: status.kept_views,
            folder: status.folder,
        };
        let mut rendered = lock(&self.rendered);
        if let Some((_, view)) = rendered.as_ref().filter(|(earlier, _)| *earlier == inputs) {
            return view.clone();
        }
        let sections = Sections { catalog, paging: &inputs.paging, previews: &self.previews, kept: &inputs.kept, now };
        let view = view::render(&sections, inputs.contact, self.watched_folder.as_deref(), &inputs.folder);
        rendered.insert((inputs, view)).1.clone()
    }

    fn json(&self) -> Result<PageReply, SharingError> {
        // Read the number of pending tasks first. If it is 0, the catalog and the notices read afterwards have all
        // outcomes.
        let pending = self.pending();
        let (catalog, status) = self.state()?;
        let mut all = json!(catalog);
        (all["status"], all["pending"], all["notices"]) = (json!(status), json!(pending), json!(*lock(&self.notices)));
        Ok(PageReply::json(200, &all))
    }

    /// Handles a POST. Never waits for the cluster, so the answer comes at once. Returns `None` for a malformed form.
    fn post(&self, verb: &str, form: &Fields) -> Option<PageReply> {
        let pass = form.get("pass").filter(|pass| pass.bytes().all(|digit| digit.is_ascii_hexdigit()));
        match verb {
            "look" => {
                let confirmation = match form.get("step") {
                    None => Confirmation::Plain,
                    Some("sealed") => Confirmation::Sealed,
                    Some("received") => Confirmation::Received,
                    Some(_) => return None,
                };
                self.looks.confirm(pass?, confirmation);
                return Some(PageReply::SeeOther(format!("/pictures/viewing?pass={}", pass?)));
            }
            "key" => {
                let refused = || PageReply::text(409, "This look has ended.");
                return Some(
                    self.looks.key(pass?).map_or_else(refused, |(kind, key)| PageReply::Content(200, kind, key)),
                );
            }
            "find" => return Some(PageReply::SeeOther(format!("/#{}", lock(&self.paging).set(form)?))),
            "close" => self.looks.close(pass.unwrap_or_default()),
            "dismiss" => *lock(&self.notices) = Notices::default(),
            _ => return Some(self.queue_actions(FormAction::parse(verb, form)?)),
        }
        Some(PageReply::SeeOther("/".into()))
    }

    fn queue_actions(&self, actions: Vec<FormAction>) -> PageReply {
        let (ticket, mut open) = (FormTicket::default(), lock(&self.open));
        let (grants, refusals) = &mut *open;
        grants.add(actions.iter().filter_map(FormAction::granted), &ticket);
        refusals.add(actions.iter().filter_map(FormAction::refused), &ticket);
        let follows_opposite = |it: &FormAction| {
            it.granted().is_some_and(|loan| refusals.had(loan)) || it.refused().is_some_and(|loan| grants.had(loan))
        };
        let follows_opposite: Vec<bool> = actions.iter().map(follows_opposite).collect();
        drop(open);
        // Read the catalog only now, so that it has the outcome of each decision that has left the queue.
        let Ok(seen) = self.peer.catalog() else {
            return PageReply::text(503, "The peer does not answer. Nothing was done. Try again.");
        };
        let mut actions: Vec<(FormAction, bool)> = actions.into_iter().zip(follows_opposite).collect();
        // The form may wait long, and the owner may decide on another device meanwhile.
        actions.iter_mut().for_each(|(action, _)| action.guard(&seen));
        let (peer, notices, queued_at) = (self.peer.clone(), self.notices.clone(), Instant::now());
        queued(self.changes.push(Box::new(move || {
            let (_ticket, catalog) = (ticket, peer.catalog());
            for (mut action, follows_opposite) in actions {
                if follows_opposite && let Ok(catalog) = &catalog {
                    action.follow(catalog);
                }
                let (attempt, done) = catalog.as_ref().map(|catalog| action.describe(catalog)).unwrap_or_default();
                let outcome = action.run(&*peer, queued_at);
                lock(&notices).add(&attempt, outcome.map(|()| done));
            }
        })))
    }

    fn queue_upload(&self, request: &PageRequest) -> Option<PageReply> {
        let content_type = request.headers.get("content-type")?.to_str().ok()?.to_owned();
        let (peer, notices, body) = (self.peer.clone(), self.notices.clone(), request.body.clone());
        Some(queued(self.uploads.push(Box::new(move || {
            let Some(files) = upload::files(&content_type, body) else {
                let problem = SharingError::Invalid("the form is incomplete, or has too many files".into());
                return lock(&notices).add("Adding pictures", Err(problem));
            };
            for (title, content) in files {
                let outcome = upload::publish(&*peer, &title, content);
                lock(&notices).add(&format!("Adding {title}"), outcome);
            }
        }))))
    }

    fn get(&self, verb: &str, query: &Fields) -> Result<Option<PageReply>, SharingError> {
        let pass = query.get("pass").unwrap_or_default();
        // The buttons for the previous and the next picture stand in the form of the current picture.
        let picture = query.get("go").or(query.get("picture")).and_then(PictureId::parse);
        let (catalog, status) = self.state()?;
        Ok(match verb {
            "picture" => self.looks.picture(pass).map(|(kind, bytes)| PageReply::Content(200, kind, bytes)),
            "sealed" => self.looks.sealed(pass).map(|(kind, bytes)| PageReply::Content(200, kind, bytes)),
            "thumbnail" => {
                let png = picture.and_then(|id| self.previews.thumbnail(&catalog, id));
                png.map(|png| PageReply::Content(200, "image/png", png))
            }
            "outcome" => {
                // Without scripts, the next page is the only chance to show the outcome.
                wait_briefly(&|| self.pending() == 0);
                Some(PageReply::SeeOther("/".into()))
            }
            "viewing" => {
                wait_briefly(&|| !matches!(self.looks.stage(pass, &catalog), Some((_, LookStage::Waiting))));
                let dialog =
                    |(picture, stage)| LookDialog { catalog: &catalog, status: &status, picture, pass }.render(&stage);
                let closed = || dialogs::message("This look is over.", "Nothing more was counted.");
                Some(page_of(self.looks.stage(pass, &catalog).map_or_else(closed, dialog)))
            }
            "add" => Some(page_of(dialogs::add())),
            "answer" | "look" | "ask" | "share" | "withdraw" | "change" | "revoke" | "code" => {
                let question =
                    self.question(verb, picture, query.get("person").and_then(PersonId::parse), &catalog, &status);
                Some(page_of(
                    question.unwrap_or_else(|| dialogs::message("This is no longer there.", "Nothing was changed.")),
                ))
            }
            _ => None,
        })
    }

    fn question(
        &self,
        verb: &str,
        picture: Option<PictureId>,
        person: Option<PersonId>,
        catalog: &Catalog,
        status: &PeerStatus,
    ) -> Option<Html> {
        match verb {
            "code" => Some(dialogs::code(&name(catalog, person?), &self.previews.code(catalog, person?)?)),
            "answer" => {
                let paging = &lock(&self.paging).clone();
                let sections = Sections { catalog, paging, previews: &self.previews, kept: &[], now: now() };
                dialogs::answer_all(catalog, &sections.found_requests())
            }
            "look" => {
                let pass = &self.looks.offer(picture?)?;
                Some(LookDialog { catalog, status, picture: picture?, pass }.render(&LookStage::Offered))
            }
            _ => dialogs::question(verb, catalog, catalog.picture(picture?)?, person),
        }
    }
}

impl Page for PicturesPage {
    fn name(&self) -> &'static str {
        "Pictures"
    }

    fn assets(&self) -> &'static [Asset] {
        &[
            Asset { name: "pictures.css", text: include_str!("pictures.css") },
            Asset { name: "pictures.js", text: include_str!("pictures.js") },
        ]
    }

    fn view(&self) -> PageView {
        let mut view = match self.state() {
            Ok((catalog, status)) => self.lists(&catalog, status),
            Err(_) => {
                view::plain(html!(r#"<section class="verdict sky"><h1>Your peer does not answer.</h1></section>"#))
            }
        };
        view.main += lock(&self.notices).render(self.pending());
        view
    }

    fn answer(&self, request: &PageRequest) -> Option<PageReply> {
        let malformed = || PageReply::text(400, "The action is unknown, or a field is wrong. Nothing was done.");
        let unavailable = |error| PageReply::text(503, &sentence(&error));
        match (request.is_post, request.path.strip_prefix("/pictures/")) {
            (true, Some("add")) => Some(self.queue_upload(request).unwrap_or_else(malformed)),
            (true, Some(verb)) => Some(self.post(verb, &Fields::parse(&request.body)).unwrap_or_else(malformed)),
            (false, Some(verb)) => self.get(verb, &request.query).unwrap_or_else(|error| Some(unavailable(error))),
            (false, None) if request.path == "/pictures.json" => Some(self.json().unwrap_or_else(unavailable)),
            _ => None,
        }
    }

    fn upload_bytes_max(&self, path: &str) -> Option<usize> {
        match path {
            "/pictures/add" => Some(PICTURE_BYTES_MAX as usize + 4096),
            // These forms have about 120 bytes for each person or request.
            "/pictures/share" | "/pictures/grant-all" | "/pictures/deny-all" => Some(160 << 10),
            _ => None,
        }
    }
}

fn page_of(dialog: Html) -> PageReply {
    // Answer with 203: Chromium's back button restores a page with the status 200 despite `no-store`, including its
    // picture.
    PageReply::View(203, view::plain(dialog))
}

fn queued(has_room: bool) -> PageReply {
    match has_room {
        true => PageReply::SeeOther("/pictures/outcome".into()),
        false => PageReply::text(503, "Too many changes are waiting. Nothing was done. Try again."),
    }
}

fn wait_briefly(is_done: &dyn Fn() -> bool) {
    let began = Instant::now();
    while !is_done() && began.elapsed() < OUTCOME_WAIT {
        std::thread::sleep(Duration::from_millis(5));
    }
}
