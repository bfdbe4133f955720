//! The directory's state machine on the replicated log, and its snapshot.

use super::EntryContext;
use super::circle::{Circle, OwnerRefusals};
use crate::base::codec::put_head;
use crate::protocol::replicated_log::{
    FieldPlace, LogId, MachineReader, Pieces, QueryOutcome, SnapshotWork, StateMachine,
};
use crate::service::sharing::error::{Refusal, require};
use crate::service::sharing::identity::{ExchangeKey, PersonId, PictureId};
use crate::service::sharing::records::{CircleId, CopyState, Record, RequestStatus};
use crate::service::sharing::secret::{Secret, encode};
use crate::service::sharing::wire::{Command, Conditional, FeedCursor, Introduction, InvitationTerms, PeerResponse};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const CIRCLES_MAX: usize = 64;

/// A log entry. The proposer adds its time and its settings, so that all replicas decide alike.
///
/// The log stores it as a [`Conditional`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DirectoryEntry {
    pub now: u64,
    pub copy_quota: Option<u64>,
    pub change: DirectoryChange,
}

/// A change whose signatures were checked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum DirectoryChange {
    /// The key becomes the cluster's key if the cluster has none. Answer: `Result<(ExchangeKey, CircleId), Refusal>`.
    CreateCircle(InvitationTerms, Secret),
    /// Answer: [`PeerResponse`].
    Attach(Box<Introduction>),
    /// Answer: [`PeerResponse`].
    Command(CircleId, PersonId, Command),
    /// Expires old records, and forgets a copy that the file ring has deleted.
    CleanUp(Option<(CircleId, PictureId)>),
}

/// A read. Queries for peers are answered with a [`PeerResponse`], and checks with `Result<(), Refusal>`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum DirectoryQuery {
    /// Waits until the cluster has a key. Answer: [`Secret`].
    ClusterKey,
    /// Answer: [`DueWork`].
    DueWork {
        now: u64,
    },
    Position(CircleId, PersonId),
    Changes {
        circle: CircleId,
        person: PersonId,
        cursor: FeedCursor,
        wait: bool,
    },
    CheckAdmission {
        peer: Box<Introduction>,
        now: u64,
    },
    /// `written` is the length of a piece that the person wants to store; `None` for a read.
    CheckPiece {
        circle: CircleId,
        person: PersonId,
        picture: PictureId,
        index: u32,
        written: Option<u64>,
    },
    /// Answer: [`DirectoryCounts`].
    Counts,
}

/// The sums over all circles.
#[derive(Default, Serialize, Deserialize)]
pub struct DirectoryCounts {
    pub people: u64,
    pub pictures: u64,
    pub waiting_requests: u64,
    /// Grants that allow a further view.
    pub open_grants: u64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct DueWork {
    pub(super) has_expired_records: bool,
    /// A copy to delete, with its number of pieces.
    pub(super) copy: Option<(CircleId, PictureId, u32)>,
}

/// The replicated state of the directory.
#[derive(Clone, Default)]
pub struct DirectoryState {
    /// The private key with which all nodes accept channels.
    key: Option<Secret>,
    circles: Circles,
    /// See [`StateMachine::undecodable`]. Not part of the replicated state.
    undecodable: u64,
    level: u8,
    #[cfg(feature = "lab")]
    pub mutant: Option<super::Mutant>,
}

impl DirectoryState {
    fn create_circle(
        &mut self,
        terms: InvitationTerms,
        key: Secret,
        entry: EntryContext,
    ) -> Result<(ExchangeKey, CircleId), Refusal> {
        self.circles.retain(|_, circle| !circle.is_abandoned(entry.now));
        require(self.circles.len() < CIRCLES_MAX, Refusal::Limit)?;
        let id = entry.index;
        Arc::make_mut(self.circles.entry(id).or_default()).invite(None, terms, entry.now)?;
        Ok((ExchangeKey::of(self.key.get_or_insert(key)), id))
    }

    fn attach(&mut self, peer: Introduction, entry: EntryContext) -> PeerResponse {
        let circle = self.circle_mut(peer.circle).ok_or(Refusal::NotInvited);
        circle.and_then(|circle| circle.attach(peer, entry)).map_or_else(PeerResponse::Refused, PeerResponse::Welcome)
    }

    fn command(&mut self, circle: CircleId, from: PersonId, command: Command, entry: EntryContext) -> PeerResponse {
        let Some(circle) = self.circle_mut(circle) else { return PeerResponse::Refused(Refusal::NotInvited) };
        circle.expire(entry);
        match circle.command(from, command, entry) {
            Some(outcome) => PeerResponse::Outcome { outcome, position: circle.feed.position_for(from) },
            // The peer connects again, and then gets a new session or the reason why it has none.
            None => PeerResponse::Unavailable,
        }
    }

    fn circle_mut(&mut self, id: CircleId) -> Option<&mut Circle> {
        self.circles.get_mut(&id).map(Arc::make_mut)
    }

    fn circle_of(&self, circle: CircleId, member: PersonId) -> Result<&Circle, Refusal> {
        let circle = self.circles.get(&circle).ok_or(Refusal::NotInvited)?;
        let person = circle.records().person(member).ok_or(Refusal::NotInvited)?;
        require(!person.removed, Refusal::Removed).map(|()| &**circle)
    }

    fn due_work(&self, now: u64) -> DueWork {
        let copy = self.circles.iter().find_map(|(id, circle)| {
            let (picture, copy) = circle.obsolete_copies.iter().find(|(_, copy)| copy.delete_at <= now)?;
            Some((*id, *picture, copy.pieces))
        });
        DueWork { has_expired_records: self.circles.values().any(|circle| circle.feed.due(now).is_some()), copy }
    }

    fn counts(&self) -> DirectoryCounts {
        let mut counts = DirectoryCounts::default();
        for record in self.circles.values().flat_map(|circle| circle.records().0.values()) {
            match record {
                Record::Person(person) => counts.people += u64::from(!person.removed),
                Record::Picture(_) => counts.pictures += 1,
                Record::Request(it) => counts.waiting_requests += u64::from(it.status == RequestStatus::Waiting),
                Record::Loan(loan) => counts.open_grants += u64::from(loan.allows_view().is_ok()),
                Record::Renewal(_) => {}
            }
        }
        counts
    }

    /// Returns `None` if the query has to wait.
    fn answer(&self, query: DirectoryQuery) -> Option<Vec<u8>> {
        Some(match query {
            DirectoryQuery::ClusterKey => encode(self.key.as_ref()?),
            DirectoryQuery::Counts => encode(&self.counts()),
            DirectoryQuery::DueWork { now } => encode(&self.due_work(now)),
            DirectoryQuery::Position(circle, person) => encode(&match self.circle_of(circle, person) {
                Ok(circle) => PeerResponse::Outcome { outcome: Ok(None), position: circle.feed.position_for(person) },
                Err(refusal) => PeerResponse::Refused(refusal),
            }),
            DirectoryQuery::Changes { circle, person, cursor, wait } => {
                encode(&match self.circle_of(circle, person).map(|circle| circle.feed.page(person, cursor)) {
                    Ok(page) if wait && page.changes.is_empty() && !page.restart => return None,
                    Ok(page) => PeerResponse::Changes(page, 0), // the component adds the time
                    Err(refusal) => PeerResponse::Refused(refusal),
                })
            }
            DirectoryQuery::CheckAdmission { peer, now } => {
                let circle = self.circles.get(&peer.circle).ok_or(Refusal::NotInvited);
                encode(&circle.and_then(|circle| circle.admits(&peer, now)).map(drop))
            }
            DirectoryQuery::CheckPiece { circle, person, picture, index, written } => {
                let circle = self.circle_of(circle, person);
                encode(&circle.and_then(|circle| check_piece(circle, person, picture, index, written)))
            }
        })
    }
}

fn check_piece(
    circle: &Circle,
    from: PersonId,
    id: PictureId,
    index: u32,
    written: Option<u64>,
) -> Result<(), Refusal> {
    let picture = circle.records().picture_to_fetch(from, id)?;
    let piece = picture.body.piece(index);
    require(!piece.is_empty(), Refusal::Malformed)?;
    let Some(written) = written else { return require(picture.copy == CopyState::Stored, Refusal::NoCopy) };
    require(picture.owner == from, Refusal::NotOwner)?;
    require(picture.copy == CopyState::Uploading && written == piece.end - piece.start, Refusal::Malformed)
}

struct DirectoryReader {
    empty: DirectoryState,
    content: SnapshotReader,
}

impl MachineReader for DirectoryReader {
    fn read(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, String> {
        self.content.read(bytes, is_end)
    }

    fn finish(self: Box<Self>, _: u64) -> Box<dyn StateMachine> {
        let (key, circles) = self.content.finish();
        Box::new(DirectoryState { key, circles, ..self.empty })
    }
}

impl StateMachine for DirectoryState {
    fn apply(&mut self, at: LogId, entry: &[u8]) -> Bytes {
        let Ok(Conditional { value: DirectoryEntry { now, copy_quota, change }, precondition }) =
            postcard::from_bytes(entry)
        else {
            self.undecodable += 1;
            return Bytes::new();
        };
        let entry = EntryContext {
            index: at.index,
            level: self.level,
            now,
            copy_quota,
            precondition,
            #[cfg(feature = "lab")]
            mutant: self.mutant,
        };
        Bytes::from(match change {
            DirectoryChange::CreateCircle(terms, key) => encode(&self.create_circle(terms, key, entry)),
            DirectoryChange::Attach(peer) => encode(&self.attach(*peer, entry)),
            DirectoryChange::Command(circle, from, command) => encode(&self.command(circle, from, command, entry)),
            DirectoryChange::CleanUp(deleted) => {
                let due = self.circles.values_mut().filter(|circle| circle.feed.due(now).is_some());
                due.for_each(|circle| Arc::make_mut(circle).expire(entry));
                if let Some((circle, picture)) = deleted
                    && let Some(circle) = self.circle_mut(circle)
                {
                    circle.obsolete_copies.remove(&picture);
                }
                Vec::new()
            }
        })
    }

    fn query(&self, _: u64, query: &[u8]) -> QueryOutcome {
        let Ok(query) = postcard::from_bytes(query) else { return QueryOutcome::Now(Bytes::new()) };
        self.answer(query).map_or(QueryOutcome::NotYet, |answer| QueryOutcome::Now(answer.into()))
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        let mut pieces = Pieces::default();
        write_snapshot(self.key.as_ref(), &self.circles, &mut pieces);
        pieces.move_to(out);
    }

    fn background_snapshot(&self) -> Option<SnapshotWork> {
        let (key, circles) = (self.key.clone(), self.circles.clone());
        Some(Box::new(move |out| write_snapshot(key.as_ref(), &circles, out)))
    }

    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        let mut reader = SnapshotReader::default();
        reader.read(snapshot, true)?;
        (self.key, self.circles) = reader.finish();
        Ok(())
    }

    fn reader(&self) -> Option<Box<dyn MachineReader>> {
        Some(Box::new(DirectoryReader { empty: self.clone(), content: SnapshotReader::default() }))
    }

    fn begin_history(&mut self, index: u64) {
        self.circles.values_mut().for_each(|circle| Arc::make_mut(circle).feed.begin_history(index));
    }

    fn hash(&self) -> u64 {
        self.circles.iter().fold(0, |hash, (id, circle)| hash.rotate_left(7) ^ id ^ u64::from(circle.feed.checksum))
    }

    fn is_first_release(&self, _: &[u8]) -> Option<bool> {
        Some(false) // that release had no directory
    }

    /// No command is refused on a full disk: a peer sends its commands in order, so a refused one would block a later
    /// revocation. The large data is in the ring, which refuses it.
    fn needs_room(&self, _: &[u8]) -> bool {
        false
    }

    fn set_level(&mut self, level: u8) {
        self.level = level;
    }

    fn can_decode(&self, command: &[u8]) -> bool {
        postcard::from_bytes::<DirectoryEntry>(command).is_ok()
    }

    fn undecodable(&self) -> u64 {
        self.undecodable
    }
}

/// The first byte of a snapshot. The cluster's key and the circles by id follow, all in postcard's encoding.
const VERSION: u8 = 1;
/// The first byte if each circle is followed by its [`OwnerRefusals`]. There are none below cluster level 4.
const VERSION_WITH_REFUSALS: u8 = 2;

/// A snapshot shares the circles. Only a circle that changes meanwhile is copied.
type Circles = BTreeMap<CircleId, Arc<Circle>>;

fn write_snapshot(key: Option<&Secret>, circles: &Circles, out: &mut Pieces) {
    let has_refusals: bool = circles.values().any(|circle| !circle.refusals.is_empty());
    let version: u8 = if has_refusals { VERSION_WITH_REFUSALS } else { VERSION };
    out.put(|out| put_head(out, &(version, key, circles.len())));
    for (id, circle) in circles {
        out.put(|out| put_head(out, id));
        circle.write(out);
        if has_refusals {
            OwnerRefusals::write(circle, |it| &it.refusals, out);
        }
    }
}

/// Reads a snapshot while it arrives.
#[derive(Default)]
struct SnapshotReader {
    /// The key, and the number of circles.
    head: Option<(Option<Secret>, usize)>,
    has_refusals: bool,
    done: Vec<(CircleId, Arc<Circle>)>,
    open: (CircleId, Circle),
    place: FieldPlace,
}

impl SnapshotReader {
    /// See [`MachineReader::read`](crate::protocol::replicated_log::MachineReader::read).
    fn read(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, String> {
        let mut rest = bytes;
        if self.head.is_none() {
            match bytes {
                [] if !is_end => {}
                [VERSION | VERSION_WITH_REFUSALS, ..] => {}
                [] | [0, ..] => return Err("the snapshot of the sharing directory has no version".into()),
                _ => return Err("the sharing directory was written by a newer version: start that version".into()),
            }
            let mut head = (VERSION, None, 0);
            if self.place.read(&mut rest, is_end, |fields| fields.value(&mut head))? {
                (self.head, self.has_refusals) = (Some((head.1, head.2)), head.0 == VERSION_WITH_REFUSALS);
            }
        }
        while self.head.as_ref().is_some_and(|(_, circles)| self.done.len() < *circles) {
            let (id, circle) = &mut self.open;
            let is_whole = self.place.read(&mut rest, is_end, |fields| {
                fields.value(id)?;
                circle.read(fields)?;
                if self.has_refusals { circle.refusals.read(fields) } else { Ok(()) }
            })?;
            if !is_whole {
                break;
            }
            self.done.push((*id, Arc::new(std::mem::take(circle))));
        }
        Ok(bytes.len() - rest.len())
    }

    fn finish(self) -> (Option<Secret>, Circles) {
        (self.head.and_then(|(key, _)| key), self.done.into_iter().collect())
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(sharing_entry: DirectoryEntry);
