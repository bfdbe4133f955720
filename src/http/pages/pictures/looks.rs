//! The way from the button *Look now* to the picture.
//!
//! The question that states the price contains a random *pass*. Each pass goes through these stages once:
//!
//! ```text
//! Offered --POST--> Waiting --the view is counted--> Ready --one GET takes the bytes--> Shown
//! ```
//!
//! So a repeated POST spends nothing, and a repeated GET shows nothing. If the dialog closes before the count, the look
//! ends. If the dialog closes between the count and the GET, the picture stays in memory for the next look.

use super::backend::PeerBackend;
use super::images;
use super::parts::{name, sentence};
use super::worker::{TaskQueue, lock};
use crate::http::pages::token::random_text;
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::peer::{Catalog, OpenPicture};
use crate::service::sharing::records::GrantStatus;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const PASSES_MAX: usize = 256;
const LOOK_THREADS: usize = 4;
/// With this number of counted pictures in memory, looks at further pictures are refused.
const UNSEEN_MAX: usize = 16;
/// A waiting tab asks about once a second. After this silence, the tab counts as closed.
const SILENCE_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum LookStage {
    Offered,
    Waiting,
    /// Has the number of this view and the number of granted views, unless the look is free.
    Ready(Option<(u32, u32)>),
    Shown,
    /// Has the sentence for the user.
    Ended(String),
}

struct LookPass {
    id: String,
    picture: PictureId,
    stage: LookStage,
    asked_at: Instant,
}

#[derive(Default)]
struct LookTable {
    /// The oldest pass is first.
    passes: VecDeque<LookPass>,
    /// Opened pictures that no browser has fetched, with their content types.
    unseen: BTreeMap<PictureId, (&'static str, OpenPicture)>,
    /// Pictures on which a thread works. A second look waits for the same thread, and shares the view.
    opening: Vec<PictureId>,
}

impl LookTable {
    fn pass(&mut self, id: &str) -> Option<&mut LookPass> {
        self.passes.iter_mut().find(|pass| pass.id == id)
    }

    fn waiting(&mut self, picture: PictureId) -> impl Iterator<Item = &mut LookPass> {
        self.passes.iter_mut().filter(move |pass| pass.picture == picture && pass.stage == LookStage::Waiting)
    }

    /// Gives the next stage to all passes that wait for the picture.
    fn finish(&mut self, picture: PictureId, stage: &LookStage) {
        self.opening.retain(|other| *other != picture);
        self.waiting(picture).for_each(|pass| pass.stage = stage.clone());
    }
}

pub(super) struct Looks {
    peer: Arc<dyn PeerBackend>,
    table: Arc<Mutex<LookTable>>,
    tasks: TaskQueue,
}

impl Looks {
    pub(super) fn start(peer: Arc<dyn PeerBackend>) -> io::Result<Self> {
        Ok(Looks { peer, table: Arc::default(), tasks: TaskQueue::start("nw-looks", LOOK_THREADS, LOOK_THREADS)? })
    }

    /// Returns a new pass. A pass alone costs nothing.
    pub(super) fn offer(&self, picture: PictureId) -> Option<String> {
        let (id, passes) = (random_text().ok()?, &mut lock(&self.table).passes);
        if passes.len() == PASSES_MAX {
            // An open picture keeps its pass.
            let is_idle = |pass: &LookPass| pass.stage == LookStage::Offered || pass.asked_at.elapsed() > SILENCE_MAX;
            passes.remove(passes.iter().position(is_idle)?);
        }
        passes.push_back(LookPass { id: id.clone(), picture, stage: LookStage::Offered, asked_at: Instant::now() });
        Some(id)
    }

    /// Starts the look in the background, if the pass is unused.
    pub(super) fn confirm(&self, id: &str) {
        let mut table = lock(&self.table);
        let Some(pass) = table.pass(id).filter(|pass| pass.stage == LookStage::Offered) else { return };
        (pass.stage, pass.asked_at) = (LookStage::Waiting, Instant::now());
        let (picture, peer, shared) = (pass.picture, self.peer.clone(), self.table.clone());
        if let Some(view) = table.unseen.get(&picture).map(|(_, open)| open.view) {
            table.finish(picture, &LookStage::Ready(view));
        } else if !table.opening.contains(&picture) {
            table.opening.push(picture);
            if table.unseen.len() >= UNSEEN_MAX || !self.tasks.push(Box::new(move || open(&*peer, &shared, picture))) {
                table.finish(picture, &LookStage::Ended(sentence(&Refusal::Busy.into())));
            }
        }
    }

    pub(super) fn close(&self, id: &str) {
        lock(&self.table).passes.retain(|pass| pass.id != id);
    }

    /// Returns the stage of a pass, and notes that its tab is still there.
    pub(super) fn stage(&self, id: &str, catalog: &Catalog) -> Option<(PictureId, LookStage)> {
        let mut table = lock(&self.table);
        let picture = table.pass(id)?.picture;
        let (is_unseen, pass) = (table.unseen.contains_key(&picture), table.pass(id)?);
        pass.asked_at = Instant::now();
        if !catalog.may_display(picture) {
            pass.stage = LookStage::Ended(why_ended(catalog, picture));
        } else if matches!(pass.stage, LookStage::Ready(_)) && !is_unseen {
            pass.stage = LookStage::Ended("Another tab has shown this view. Nothing more was counted.".into());
        }
        Some((picture, pass.stage.clone()))
    }

    /// Returns the content type and the picture, once.
    pub(super) fn take(&self, id: &str, catalog: &Catalog) -> Option<(&'static str, Bytes)> {
        let mut table = lock(&self.table);
        let picture = table.pass(id).filter(|pass| matches!(pass.stage, LookStage::Ready(_)))?.picture;
        let (content_type, open) = table.unseen.remove(&picture).filter(|_| catalog.may_display(picture))?;
        table.pass(id)?.stage = LookStage::Shown;
        Some((content_type, open.bytes))
    }

    /// Returns the pictures whose next look is already counted. Drops the pictures that nobody can fetch any longer.
    pub(super) fn kept(&self, catalog: &Catalog) -> Vec<PictureId> {
        let LookTable { passes, unseen, .. } = &mut *lock(&self.table);
        let is_awaited = |id| passes.iter().any(|pass| pass.picture == id && matches!(pass.stage, LookStage::Ready(_)));
        unseen.retain(|id, (_, open)| catalog.may_display(*id) && (open.view.is_some() || is_awaited(*id)));
        unseen.keys().copied().collect()
    }
}

/// Runs on a background thread.
fn open(peer: &dyn PeerBackend, table: &Mutex<LookTable>, picture: PictureId) {
    let opened = spend_view(peer, table, picture).map_err(|error| sentence(&error)).and_then(|open| {
        let converted = std::panic::catch_unwind(|| images::for_browser(open.bytes)).ok().and_then(Result::ok);
        let (content_type, bytes) = converted.ok_or("This file is no picture that can be shown.")?;
        Ok((content_type, OpenPicture { bytes, view: open.view }))
    });
    let stage =
        opened.as_ref().map_or_else(|why| LookStage::Ended(why.clone()), |(_, open)| LookStage::Ready(open.view));
    let mut table = lock(table);
    table.unseen.extend(opened.map(|open| (picture, open)));
    table.finish(picture, &stage);
}

fn spend_view(peer: &dyn PeerBackend, table: &Mutex<LookTable>, id: PictureId) -> Result<OpenPicture, SharingError> {
    let catalog = peer.catalog()?;
    // A transfer can take minutes. The view is spent only if somebody still waits afterwards.
    if catalog.grant(id, catalog.me).is_some_and(|grant| grant.left > 0) {
        peer.wait_for_transfer(id)?;
    }
    let is_awaited = lock(table).waiting(id).any(|pass| pass.asked_at.elapsed() < SILENCE_MAX);
    if is_awaited { peer.look(id) } else { Err(SharingError::NotArrived) }
}

/// Returns the reason why a picture allows no further look.
pub(super) fn why_ended(catalog: &Catalog, picture: PictureId) -> String {
    let Some(grant) = catalog.grant(picture, catalog.me) else { return "You have no views of this picture.".into() };
    match grant.status {
        GrantStatus::UsedUp => format!("All views are used: {} of {}.", grant.used, grant.views),
        GrantStatus::Active | GrantStatus::Expired => "The time for this picture is over.".into(),
        _ => format!("{} has taken this picture back.", name(catalog, grant.owner)),
    }
}
