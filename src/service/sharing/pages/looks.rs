//! The way from the button *Look now* to the picture.
//!
//! The dialog that says what a look will cost contains a random one-time token, the *pass*. Each pass goes through
//! these stages once:
//!
//! ```text
//! with the script:  Offered --POST--> Waiting --> Sealed --POST: received--> Waiting --count--> Ready --POST: key--> Shown
//! without it:       Offered --POST--> Waiting ---------------------------------------count--> Ready --GET: file--> Shown
//! ```
//!
//! The script first downloads the picture encrypted. Only then the view is counted, and the script gets the key. So a
//! download that breaks off costs nothing, and shows nothing.
//!
//! A repeated POST spends nothing, and a repeated GET shows nothing. From the count until `Shown`, the peer keeps the view.
//! So after a closed dialog, the next look or the command `view` gets that view.

use super::backend::PeerBackend;
use super::images;
use super::markup::{name, sentence};
use super::worker::{TaskQueue, lock};
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::peer::{Catalog, Handover, OpenPicture};
use crate::service::sharing::records::GrantStatus;
use crate::web::pages::random_text;
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const PASSES_MAX: usize = 256;
/// A cancelled look keeps its thread until its transfer ends or fails.
const LOOK_THREADS: usize = 12;
/// Maximum number of files that wait for a browser. A further file displaces the oldest file.
const FILES_MAX: usize = 8;
/// A waiting tab asks about once a second. After this silence, the tab counts as closed.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A file waits this long for a silent tab.
const FILE_SILENCE_MAX: Duration = Duration::from_secs(60);
const NOT_FETCHED: &str = "The browser has not fetched the picture. You keep your view.";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum LookStage {
    Offered,
    Waiting,
    /// The encrypted picture waits for the script. Nothing is counted.
    Sealed,
    Ready {
        /// The number of this view and the number of granted views, unless the look is free.
        view: Option<(u32, u32)>,
        is_sealed: bool,
    },
    Shown,
    /// Has the sentence for the user.
    Ended(String),
}

/// What a POST confirms.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// The user wants to look, and the browser needs the plain file.
    Plain,
    /// The user wants to look, and the script can decrypt.
    Sealed,
    /// The script has the whole encrypted picture.
    Received,
}

/// A content type, and bytes of that type.
type Content = (&'static str, Bytes);

struct LookPass {
    id: String,
    picture: PictureId,
    stage: LookStage,
    asked_at: Instant,
    /// The plain or the encrypted picture, until the browser has it.
    file: Option<Content>,
    /// The type of the encrypted picture, and its key.
    key: Option<Content>,
}

/// The oldest pass is first.
#[derive(Default)]
struct LookTable(VecDeque<LookPass>);

impl LookTable {
    fn pass(&mut self, id: &str) -> Option<&mut LookPass> {
        self.0.iter_mut().find(|pass| pass.id == id)
    }

    fn is_awaited(&mut self, id: &str) -> bool {
        self.pass(id).is_some_and(|pass| pass.stage == LookStage::Waiting && pass.asked_at.elapsed() < SILENCE_MAX)
    }
}

pub(super) struct Looks {
    peer: Arc<dyn PeerBackend>,
    table: Arc<Mutex<LookTable>>,
    tasks: TaskQueue,
}

impl Looks {
    pub(super) fn start(peer: Arc<dyn PeerBackend>) -> io::Result<Self> {
        Ok(Looks { peer, table: Arc::default(), tasks: TaskQueue::start("nw-looks", LOOK_THREADS, PASSES_MAX)? })
    }

    /// Returns a new pass. A pass alone costs nothing.
    pub(super) fn offer(&self, picture: PictureId) -> Option<String> {
        let (id, passes) = (random_text().ok()?, &mut lock(&self.table).0);
        if passes.len() == PASSES_MAX {
            // Evict only a pass that is unconfirmed or whose tab is silent, so that a picture on the screen keeps its
            // pass.
            let is_idle = |pass: &LookPass| pass.stage == LookStage::Offered || pass.asked_at.elapsed() > SILENCE_MAX;
            passes.remove(passes.iter().position(is_idle)?);
        }
        let (stage, asked_at) = (LookStage::Offered, Instant::now());
        passes.push_back(LookPass { id: id.clone(), picture, stage, asked_at, file: None, key: None });
        Some(id)
    }

    /// Starts the next step in the background, if the pass waits for this confirmation.
    pub(super) fn confirm(&self, id: &str, confirmation: Confirmation) {
        let expected = if confirmation == Confirmation::Received { LookStage::Sealed } else { LookStage::Offered };
        let mut table = lock(&self.table);
        let Some(pass) = table.pass(id).filter(|pass| pass.stage == expected) else { return };
        (pass.stage, pass.asked_at, pass.file) = (LookStage::Waiting, Instant::now(), None);
        let step =
            LookStep { peer: self.peer.clone(), table: self.table.clone(), pass: id.into(), picture: pass.picture };
        if !self.tasks.push(Box::new(move || step.run(confirmation))) {
            pass.stage = LookStage::Ended(sentence(&Refusal::Busy.into()));
        }
    }

    pub(super) fn close(&self, id: &str) {
        lock(&self.table).0.retain(|pass| pass.id != id);
    }

    /// Returns the stage of a pass, and notes that its tab is still there.
    pub(super) fn stage(&self, id: &str, catalog: &Catalog) -> Option<(PictureId, LookStage)> {
        let mut table = lock(&self.table);
        let pass = table.pass(id)?;
        pass.asked_at = Instant::now();
        if !catalog.may_display(pass.picture) {
            pass.stage = LookStage::Ended(why_ended(catalog, pass.picture));
        }
        Some((pass.picture, pass.stage.clone()))
    }

    /// Returns the encrypted picture, any number of times.
    pub(super) fn sealed(&self, id: &str) -> Option<Content> {
        lock(&self.table).pass(id).filter(|pass| pass.stage == LookStage::Sealed)?.file.clone()
    }

    /// Returns the plain picture, once.
    pub(super) fn picture(&self, id: &str) -> Option<Content> {
        let mut table = lock(&self.table);
        let pass = table.pass(id).filter(|pass| pass.key.is_none())?;
        self.take_view(pass).then(|| pass.file.take())?
    }

    /// Returns the key of the encrypted picture. The script can ask again if the answer is lost.
    pub(super) fn key(&self, id: &str) -> Option<Content> {
        let mut table = lock(&self.table);
        let pass = table.pass(id).filter(|pass| pass.key.is_some())?;
        (pass.stage == LookStage::Shown || self.take_view(pass)).then(|| pass.key.clone())?
    }

    /// Takes the counted view of a `Ready` pass from the peer, and returns whether the picture may be displayed. The
    /// caller holds the table's lock, but only for a moment, because the peer answers from memory.
    fn take_view(&self, pass: &mut LookPass) -> bool {
        let LookStage::Ready { view, .. } = pass.stage else { return false };
        pass.stage = match self.peer.take_view(pass.picture, view) {
            Ok(()) => LookStage::Shown,
            Err(SharingError::Refused(Refusal::Conflict)) => {
                LookStage::Ended("Another tab has shown this view. Nothing more was counted.".into())
            }
            Err(error) => LookStage::Ended(sentence(&error)),
        };
        pass.stage == LookStage::Shown
    }

    /// Drops the files that no browser will fetch.
    pub(super) fn drop_unwanted_files(&self, catalog: &Catalog) {
        let table = &mut *lock(&self.table);
        for (newer, pass) in table.0.iter_mut().rev().filter(|pass| pass.file.is_some()).enumerate() {
            let is_unwanted = newer >= FILES_MAX || pass.asked_at.elapsed() > FILE_SILENCE_MAX;
            if is_unwanted || matches!(pass.stage, LookStage::Ended(_)) || !catalog.may_display(pass.picture) {
                pass.file = None;
            }
            // End only `Ready` passes. A tab does not poll while it downloads the encrypted picture, so a silent
            // `Sealed` pass may still succeed.
            if pass.file.is_none() && matches!(pass.stage, LookStage::Ready { .. }) {
                pass.stage = LookStage::Ended(NOT_FETCHED.into());
            }
        }
    }
}

/// The work between two stages of a pass. Runs on a background thread.
struct LookStep {
    peer: Arc<dyn PeerBackend>,
    table: Arc<Mutex<LookTable>>,
    pass: String,
    picture: PictureId,
}

impl LookStep {
    fn run(&self, confirmation: Confirmation) {
        let outcome = match confirmation {
            Confirmation::Plain => self.open(Handover::Hold).and_then(|open| {
                let stage = LookStage::Ready { view: open.view, is_sealed: false };
                Ok((stage, Some(for_browser(open.bytes)?), None))
            }),
            Confirmation::Sealed => self.open(Handover::Peek).and_then(|open| {
                let (file, key) = seal(for_browser(open.bytes)?).ok_or("The picture cannot be encrypted.")?;
                Ok((LookStage::Sealed, Some(file), Some(key)))
            }),
            Confirmation::Received => self
                .open(Handover::Hold)
                .map(|open| (LookStage::Ready { view: open.view, is_sealed: true }, None, None)),
        };
        let (stage, file, key) = outcome.unwrap_or_else(|why| (LookStage::Ended(why), None, None));
        if let Some(pass) = lock(&self.table).pass(&self.pass).filter(|pass| pass.stage == LookStage::Waiting) {
            (pass.stage, pass.file, pass.key) = (stage, file, key.or(pass.key.take()));
        }
    }

    fn open(&self, handover: Handover) -> Result<OpenPicture, String> {
        let (id, began, explain) = (self.picture, Instant::now(), |error| sentence(&error));
        let catalog = self.peer.catalog().map_err(explain)?;
        // A transfer can take minutes. The view is spent only if somebody still waits afterwards.
        if catalog.grant(id, catalog.me).is_some_and(|grant| grant.left > 0)
            && lock(&self.table).is_awaited(&self.pass)
            && !self.peer.status().map_err(explain)?.kept_views.contains(&id)
        {
            self.peer.wait_for_transfer(id).map_err(explain)?;
        }
        while lock(&self.table).is_awaited(&self.pass) {
            match self.peer.look(id, handover) {
                // Another tab, or the thumbnail, is opening the same picture.
                Err(SharingError::Refused(Refusal::Busy)) if began.elapsed() < FILE_SILENCE_MAX => {
                    std::thread::sleep(Duration::from_millis(50));
                }
                outcome => return outcome.map_err(explain),
            }
        }
        Err(NOT_FETCHED.into())
    }
}

fn for_browser(picture: Bytes) -> Result<Content, String> {
    let converted = std::panic::catch_unwind(|| images::for_browser(picture)).ok().and_then(Result::ok);
    converted.ok_or_else(|| "This file is no picture that can be shown.".into())
}

/// Returns the encrypted file and its key. Each key encrypts one file, so the nonce can be constant.
fn seal((content_type, plain): Content) -> Option<(Content, Content)> {
    let (mut key, mut file) = ([0; 32], Vec::from(plain));
    SystemRandom::new().fill(&mut key).ok()?;
    let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).ok()?);
    cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key([0; 12]), Aad::empty(), &mut file).ok()?;
    Some((("application/octet-stream", file.into()), (content_type, key.to_vec().into())))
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
