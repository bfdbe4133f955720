//! The reconciler makes this node's disk match the map.
//!
//! ```text
//!   inventory of the part store -> list ring/ from the local replica
//!                               -> read the index that covers all acknowledged writes
//!                               -> watch, without a gap, from the index of the list's first page
//! ```
//!
//! | state of a push in the map | commands to the part store |
//! |---|---|
//! | current content of a file | `CommitPush` |
//! | former content, undo is possible | `CommitPush`, `Retire` |
//! | no entry | `Abort`, or `Retire` and `Purge` if it was committed |
//!
//! All commands are idempotent and are repeated after every restart. A node thus catches up on the decisions that it
//! missed while it was down. A push is registered in the map before its bytes are sent. So if a staged push has no
//! map entry, its entry was deleted permanently.
//!
//! An entry that this program cannot read may refer to any push. While the map has such an entry, no part is deleted.

use super::PushId;
use super::component::{Cx, RingMember, Signal};
use super::metadata_client::{MetadataCaller, MetadataRequest};
use super::part_store::{self, PartCallError, PartStoreError, PushState, StoredPartInfo};
use super::rebalance::REBALANCE;
use super::topology::TOPOLOGY;
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::{KeyPage, MapChanges, ReadResult};
use crate::service::ring::manifest::{FILES, FileManifest, ManifestError, ManifestState, OLD, PUSHES};
use crate::service::ring::part_log::PartLocation;
use crate::service::ring::text::reply::unreadable;
use crate::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The prefix of all keys that the reconciler reads.
const PREFIX: &[u8] = b"ring/";
/// Number of map entries that are read per request.
const PAGE: u32 = 500;
/// Timeout for reading a page. After that, the read is retried.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a watch waits for a change.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The shorter watch timeout that is used while the reconciler catches up with the map.
const SOON: Duration = Duration::from_millis(300);
/// Delay before a failed request is retried.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// Maximum number of concurrent store actions.
const BUSY_MAX: usize = 32;
/// Timeout of a call to the part store.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of a push in the map. If several keys refer to a push, the greatest state counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ContentState {
    /// The push has been in progress since this time, in milliseconds since 1970.
    Pending(u64),
    /// A former content of a file, which can be restored until this time.
    Was(u64),
    Is,
}

/// The action to apply to the local parts of a push.
#[derive(Clone, PartialEq, Eq, Debug)]
enum StoreAction {
    Commit(Box<FileManifest>),
    Retire(Box<FileManifest>),
    Drop,
}

/// The last command that was sent to the part store for an action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SentCommand {
    Commit,
    Abort,
    Retire,
    Purge,
}

/// An action that the part store is executing.
#[derive(Clone)]
pub struct Doing {
    push: PushId,
    op: StoreAction,
    told: SentCommand,
}

/// The result of a request to the map.
pub(super) enum MapUpdate {
    Page(ReadResult<KeyPage>),
    Watched(Option<MapChanges>),
    Nothing,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum SyncStage {
    /// Lists the entries of the local replica.
    #[default]
    Listing,
    /// Reads the cluster's current index. Without a majority the reconciler stays in this stage:
    /// files remain readable, and no parts are removed.
    Confirming,
    Watching,
}

/// The reconciler's view of the map, and its pending actions.
#[derive(Default)]
pub(super) struct Reconciler {
    /// Map keys, each with the push that it refers to.
    pub(super) keys: BTreeMap<Bytes, (PushId, ContentState)>,
    claims: BTreeMap<PushId, BTreeMap<Bytes, ContentState>>,
    /// Pushes that the current map reply has changed. `manifests` stores their manifests.
    touched: BTreeSet<PushId>,
    manifests: BTreeMap<PushId, FileManifest>,
    todo: BTreeMap<PushId, StoreAction>,
    busy: BTreeSet<PushId>,
    /// Map keys whose values this program cannot read.
    unreadable: BTreeSet<Bytes>,
    /// Pushes that are dropped when this node has read all entries, unless an entry then refers to them.
    spared: BTreeSet<PushId>,
    /// Pushes that were staged at startup. They are compared with the map when the listing is complete.
    staged: BTreeSet<PushId>,
    /// Pushes that reserved space in this incarnation, with the log index that registered each one. A push that is
    /// missing from the map after that index has ended, even if its parts arrived later.
    pub(super) prepared: BTreeMap<PushId, u64>,
    /// The list's last key so far.
    after: Option<Bytes>,
    stage: SyncStage,
    /// The watch continues after this index.
    from: u64,
    /// This index covers all writes that were acknowledged before this incarnation started.
    through: u64,
    /// A request to the map is pending.
    waits: bool,
    again_at: Time,
    /// An inventory request to the part store is pending.
    counting: bool,
    inventory: bool,
    caught_up: bool,
}

impl Reconciler {
    /// Returns the number of queued and running actions.
    pub(super) fn waiting(&self) -> usize {
        self.todo.len() + self.busy.len()
    }

    pub(super) fn caught_up(&self) -> bool {
        self.caught_up
    }

    /// Whether this node has read all entries, so that a content without an entry is garbage.
    pub(super) fn sees_all(&self) -> bool {
        self.caught_up && self.unreadable.is_empty()
    }

    /// Whether the map has a file, an older content or a push in progress with this id.
    pub(super) fn knows(&self, push: PushId) -> bool {
        self.claims.contains_key(&push)
    }

    /// Moves a content that the map does not know to `old/`.
    pub(super) fn set_aside(&mut self, manifest: FileManifest) {
        if !self.knows(manifest.push) {
            self.todo.insert(manifest.push, StoreAction::Retire(Box::new(manifest)));
        }
    }

    /// Removes a content that the map does not know from this node's disk.
    pub(super) fn remove(&mut self, push: PushId) {
        if !self.knows(push) {
            self.todo.insert(push, StoreAction::Drop);
        }
    }

    /// Returns the state of a push in the map, or `None` if no key refers to it.
    fn standing(&self, push: PushId) -> Option<ContentState> {
        self.claims.get(&push)?.values().copied().max()
    }

    fn set(&mut self, key: Bytes, now: Option<(PushId, ContentState)>) {
        let before = match now {
            Some(now) => self.keys.insert(key.clone(), now),
            None => self.keys.remove(&key),
        };
        if let Some((push, _)) = before {
            self.touched.insert(push);
            if let Some(claims) = self.claims.get_mut(&push) {
                claims.remove(&key);
                if claims.is_empty() {
                    self.claims.remove(&push);
                }
            }
        }
        if let Some((push, standing)) = now {
            self.touched.insert(push);
            self.claims.entry(push).or_default().insert(key, standing);
        }
    }

    fn read(&mut self, key: &Bytes, value: Option<&Bytes>, written: u64) {
        let manifest = |prefix: &[u8], value: &Bytes| FileManifest::decode(prefix, key, value, written);
        self.unreadable.remove(key);
        let (found, pending) = match value {
            None => return self.set(key.clone(), None),
            Some(value) if key.starts_with(FILES) => (manifest(FILES, value), false),
            Some(value) if key.starts_with(OLD) => (manifest(OLD, value), false),
            Some(value) if key.starts_with(PUSHES) => (FileManifest::decode_whole(value), true),
            Some(_) => return,
        };
        let manifest = match found {
            Ok(manifest) => manifest,
            Err(wrong) => {
                log::error!(target: "nodewright::ring", "{}, and no parts are deleted", unreadable(key, wrong));
                self.unreadable.insert(key.clone());
                return;
            }
        };
        let standing = match manifest.state {
            _ if pending => ContentState::Pending(manifest.mtime_ms),
            ManifestState::Live => ContentState::Is,
            ManifestState::Deleted { until_ms } => ContentState::Was(until_ms),
        };
        self.set(key.clone(), Some((manifest.push, standing)));
        if !pending {
            self.manifests.insert(manifest.push, manifest);
        }
    }
}

impl RingMember {
    /// Starts the reconciler by requesting the part store's inventory.
    pub(super) fn start_reconciling(&mut self, cx: Cx<'_, '_>) {
        self.following.counting = true;
        cx.call(part_store::Inventory, cx.now() + HOLDER_TIMEOUT, Signal::Inventory);
    }

    fn list(&mut self, cx: Cx<'_, '_>) {
        let following = &mut self.following;
        following.waits = true;
        let prefix = Bytes::from_static(PREFIX);
        let wish = match following.stage {
            SyncStage::Listing => {
                MetadataRequest::List { prefix, after: following.after.clone(), limit: PAGE, level: Consistency::Stale }
            }
            SyncStage::Confirming => {
                MetadataRequest::List { prefix, after: None, limit: 1, level: Consistency::Linearizable }
            }
            SyncStage::Watching => MetadataRequest::Watch(following.from),
        };
        let timeout = match (following.stage, following.caught_up) {
            (SyncStage::Watching, true) => WATCH_TIMEOUT,
            (SyncStage::Watching, false) => SOON,
            _ => PAGE_TIMEOUT,
        };
        self.send_metadata_request(MetadataCaller::Follow, wish, timeout, cx);
    }

    /// Handles the map's reply to a list or watch request.
    pub(super) fn followed(&mut self, followed: MapUpdate, cx: Cx<'_, '_>) {
        self.following.waits = false;
        match followed {
            MapUpdate::Page(ReadResult { applied, .. }) if self.following.stage == SyncStage::Confirming => {
                self.following.through = applied;
                self.following.stage = SyncStage::Watching;
            }
            MapUpdate::Page(ReadResult { applied, value: KeyPage { entries, more } }) => {
                let following = &mut self.following;
                if following.after.is_none() {
                    following.from = applied;
                }
                following.after = entries.last().map(|entry| entry.key.clone()).or(following.after.take());
                if !more {
                    following.stage = SyncStage::Confirming;
                }
                for entry in &entries {
                    self.entry(&entry.key, Some(&entry.value), entry.version, cx);
                }
                if !more {
                    self.topology.seen(None, 0);
                }
            }
            MapUpdate::Watched(Some(MapChanges::Changes { changes, through })) => {
                self.following.from = through;
                for change in &changes {
                    self.entry(&change.key, change.value.as_ref(), change.index, cx);
                }
            }
            MapUpdate::Watched(Some(MapChanges::Gone { .. })) => {
                // The watch has missed changes. List the map again, and then check all pushes that were known.
                let staged = std::mem::take(&mut self.following.staged);
                let keys = std::mem::take(&mut self.following.keys);
                self.following.staged = staged.into_iter().chain(keys.into_values().map(|(push, _)| push)).collect();
                self.following.claims.clear();
                self.following.unreadable.clear();
                (self.following.stage, self.following.after) = (SyncStage::Listing, None);
                self.following.caught_up = false;
            }
            // The watch timed out, so no keys have changed up to the confirmed index.
            MapUpdate::Watched(None) => self.following.from = self.following.from.max(self.following.through),
            MapUpdate::Nothing => {
                self.following.again_at = cx.now() + AGAIN_AFTER;
                return;
            }
        }
        self.plan_actions(cx);
        let following = &mut self.following;
        let seen = following.stage == SyncStage::Watching && following.from >= following.through;
        if seen && !following.caught_up {
            following.caught_up = true;
            // A push is registered before its bytes are sent, so a missing entry was deleted permanently.
            for push in std::mem::take(&mut following.staged) {
                if following.standing(push).is_none() {
                    following.todo.insert(push, StoreAction::Drop);
                }
            }
            self.check_inventory(cx);
        }
        self.work(cx);
        self.list(cx);
    }

    fn entry(&mut self, key: &Bytes, value: Option<&Bytes>, version: u64, cx: Cx<'_, '_>) {
        if key == TOPOLOGY {
            if self.topology.seen(value, version) && self.following.caught_up {
                self.check_inventory(cx);
            }
            if self.topology.is_unreadable() {
                log::error!(target: "nodewright::ring", "{}", unreadable(key, ManifestError::Damaged));
            }
            return self.topology_changed(cx);
        }
        if key == REBALANCE {
            return self.rebalance.seen(value, version);
        }
        self.following.read(key, value, version);
    }

    /// Queues an action for each push that the last map reply has changed.
    fn plan_actions(&mut self, cx: Cx<'_, '_>) {
        let me = cx.me().node;
        let following = &mut self.following;
        let manifests = std::mem::take(&mut following.manifests);
        for push in std::mem::take(&mut following.touched) {
            let op = match (following.standing(push), manifests.get(&push)) {
                (None, _) => StoreAction::Drop,
                (Some(ContentState::Pending(_)), _) | (_, None) => continue,
                (Some(_), Some(manifest)) if !manifest.placement.contains(&me) => continue,
                (Some(ContentState::Was(_)), Some(manifest)) => StoreAction::Retire(Box::new(manifest.clone())),
                (Some(ContentState::Is), Some(manifest)) => StoreAction::Commit(Box::new(manifest.clone())),
            };
            following.todo.insert(push, op);
        }
    }

    /// Starts queued actions. Only actions for different pushes run concurrently.
    fn work(&mut self, cx: Cx<'_, '_>) {
        let following = &mut self.following;
        if !following.inventory {
            return;
        }
        if following.sees_all() {
            std::mem::take(&mut following.spared).into_iter().for_each(|push| following.remove(push));
        }
        let free = BUSY_MAX.saturating_sub(following.busy.len());
        let next: Vec<PushId> =
            following.todo.keys().filter(|push| !following.busy.contains(push)).take(free).copied().collect();
        for push in next {
            let Some(op) = self.following.todo.remove(&push) else { continue };
            if op == StoreAction::Drop && !self.following.sees_all() {
                self.following.spared.insert(push);
                continue;
            }
            self.following.busy.insert(push);
            let first = if op == StoreAction::Drop { SentCommand::Abort } else { SentCommand::Commit };
            self.tell(push, op, first, cx);
        }
    }

    fn tell(&mut self, push: PushId, op: StoreAction, told: SentCommand, cx: Cx<'_, '_>) {
        let deadline = cx.now() + HOLDER_TIMEOUT;
        let doing = Doing { push, op, told };
        match (told, &doing.op) {
            (SentCommand::Commit, StoreAction::Commit(manifest) | StoreAction::Retire(manifest)) => {
                let commit = part_store::CommitPush(manifest.clone());
                cx.call(commit, deadline, |parts| Signal::Followed(doing, parts));
            }
            (SentCommand::Retire, _) => {
                cx.call(part_store::Retire(push), deadline, |done| Signal::Followed(doing, done.map(|()| 0)));
            }
            (SentCommand::Purge, _) => {
                cx.call(part_store::Purge(push), deadline, |done| Signal::Followed(doing, done.map(|()| 0)));
            }
            (SentCommand::Abort | SentCommand::Commit, _) => {
                cx.call(part_store::Abort(push), deadline, |done| Signal::Followed(doing, done.map(|()| 0)));
            }
        }
    }

    /// Handles the part store's reply to a command. For a commit, `answer` is the number of local parts.
    pub(super) fn follow_answered(&mut self, doing: Doing, answer: Result<u16, PartCallError>, cx: Cx<'_, '_>) {
        let Doing { push, op, told } = doing;
        match (answer, told, &op) {
            (Err(PartCallError::NoAnswer(_)), ..) => {
                // Retry, unless a newer action is already queued.
                self.following.busy.remove(&push);
                self.following.todo.entry(push).or_insert(op);
                self.following.again_at = cx.now() + AGAIN_AFTER;
                return;
            }
            (Ok(_), SentCommand::Commit, StoreAction::Retire(_)) => {
                return self.tell(push, op, SentCommand::Retire, cx);
            }
            (Err(PartCallError::Refused(PartStoreError::State(PushState::Yes))), SentCommand::Abort, _) => {
                return self.tell(push, op, SentCommand::Retire, cx);
            }
            (Ok(_), SentCommand::Retire, StoreAction::Drop) => return self.tell(push, op, SentCommand::Purge, cx),
            (Ok(parts), SentCommand::Commit, StoreAction::Commit(manifest)) => {
                let should = manifest.parts_of(cx.me().node, &self.holding(manifest)).len();
                if usize::from(parts) < should {
                    self.check_inventory(cx);
                }
            }
            _ => {}
        }
        self.following.busy.remove(&push);
        self.work(cx);
    }

    /// Handles the part store's inventory at the start of this node.
    pub(super) fn has_inventory(&mut self, stock: Result<Vec<StoredPartInfo>, PartCallError>, cx: Cx<'_, '_>) {
        self.following.counting = false;
        let Ok(stock) = stock else {
            self.following.again_at = cx.now() + AGAIN_AFTER;
            return;
        };
        let staged = stock.into_iter().filter(|part| part.place == PartLocation::Stage && part.version.is_none());
        self.following.staged.extend(staged.map(|part| part.id.push));
        self.following.inventory = true;
        self.list(cx);
    }

    /// Returns whether the content is current or can still be restored.
    pub(super) fn is_wanted(&self, push: PushId) -> bool {
        matches!(self.following.standing(push), Some(ContentState::Is | ContentState::Was(_)))
    }

    /// Returns whether the content is the current content of its file.
    pub(super) fn is_current(&self, push: PushId) -> bool {
        self.following.standing(push) == Some(ContentState::Is)
    }

    /// Handles a part that arrived late: hides or deletes it if its content is no longer current.
    pub(super) fn reconcile_again(&mut self, manifest: FileManifest, cx: Cx<'_, '_>) {
        let push = manifest.push;
        let op = match self.following.standing(push) {
            None => StoreAction::Drop,
            Some(ContentState::Was(_)) => StoreAction::Retire(Box::new(manifest)),
            Some(_) => return,
        };
        self.following.todo.entry(push).or_insert(op);
        self.work(cx);
    }

    pub(super) fn following_tick(&mut self, cx: Cx<'_, '_>) {
        if cx.now() < self.following.again_at {
            return;
        }
        if !self.following.inventory {
            if !self.following.counting {
                self.start_reconciling(cx);
            }
            return;
        }
        if !self.following.waits {
            self.list(cx);
        }
        let following = &mut self.following;
        let (known, from) = (std::mem::take(&mut following.prepared), following.from);
        for (push, begun) in known {
            match following.standing(push) {
                None if following.stage == SyncStage::Watching && from >= begun => {
                    following.todo.insert(push, StoreAction::Drop);
                }
                None | Some(ContentState::Pending(_)) => _ = following.prepared.insert(push, begun),
                Some(_) => {}
            }
        }
        self.work(cx);
    }
}
