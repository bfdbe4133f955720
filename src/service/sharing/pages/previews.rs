//! Values that take long to compute: thumbnails of own pictures, and safety codes. Both exist in memory only.

use super::backend::PeerBackend;
use super::images;
use super::worker::{TaskQueue, lock};
use crate::service::sharing::identity::{PersonId, PersonKeys, PictureId};
use crate::service::sharing::peer::{Catalog, Handover, KeyTrust};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const THUMBNAILS_MAX: usize = 64;
const RETRY_AFTER: Duration = Duration::from_secs(60);

struct Thumbnail {
    picture: PictureId,
    requested_at: Instant,
    png: Option<Bytes>,
}

#[derive(Default)]
struct ThumbnailCache {
    /// The most recently used thumbnail is first.
    entries: VecDeque<Thumbnail>,
    version: u64,
}

pub(super) struct Previews {
    peer: Arc<dyn PeerBackend>,
    thumbnails: Arc<Mutex<ThumbnailCache>>,
    /// At most one code for each person of the circle.
    codes: Mutex<BTreeMap<PersonId, (PersonKeys, String)>>,
    tasks: TaskQueue,
}

impl Previews {
    pub(super) fn start(peer: Arc<dyn PeerBackend>) -> io::Result<Self> {
        let tasks = TaskQueue::start("nw-thumbnails", 1, THUMBNAILS_MAX)?;
        Ok(Previews { peer, thumbnails: Arc::default(), codes: Mutex::default(), tasks })
    }

    /// Returns a number that rises with each finished thumbnail.
    pub(super) fn version(&self) -> u64 {
        lock(&self.thumbnails).version
    }

    /// Returns a finished thumbnail, or else starts its computation. Requests never wait for a thumbnail, because
    /// waiting requests would take all six connections of the browser.
    pub(super) fn thumbnail(&self, catalog: &Catalog, picture: PictureId) -> Option<Bytes> {
        // The thumbnail of a borrowed picture would spend a view.
        catalog.picture(picture).filter(|info| info.owner == catalog.me)?;
        let entries = &mut lock(&self.thumbnails).entries;
        let known = entries.iter().position(|entry| entry.picture == picture).and_then(|at| entries.remove(at));
        let known = known.filter(|entry| entry.png.is_some() || entry.requested_at.elapsed() < RETRY_AFTER);
        entries.push_front(known.or_else(|| self.request(picture))?);
        entries.truncate(THUMBNAILS_MAX);
        entries.front()?.png.clone()
    }

    fn request(&self, picture: PictureId) -> Option<Thumbnail> {
        let (peer, cache) = (self.peer.clone(), self.thumbnails.clone());
        let compute = move || {
            let png = peer.look(picture, Handover::Final).ok().and_then(|open| images::thumbnail(&open.bytes).ok());
            let mut cache = lock(&cache);
            cache.version += 1;
            if let Some(entry) = cache.entries.iter_mut().find(|entry| entry.picture == picture) {
                entry.png = png;
            }
        };
        self.tasks.push(Box::new(compute)).then(|| Thumbnail { picture, requested_at: Instant::now(), png: None })
    }

    /// Returns the digits that this person and the other person compare.
    pub(super) fn code(&self, catalog: &Catalog, person: PersonId) -> Option<String> {
        let keys = catalog.person(person).filter(|person| person.key_trust != KeyTrust::Unconfirmed)?.keys;
        let mut codes = lock(&self.codes);
        let known = codes.get(&person).filter(|(known, _)| *known == keys).map(|(_, code)| code.clone());
        let code = known.or_else(|| self.peer.safety_number(person).ok())?;
        codes.insert(person, (keys, code.clone()));
        Some(code)
    }
}
