//! The records of a circle, indexed by their last change and by their deadline.

use crate::base::codec::Undecodable;
use crate::base::codec::put_head;
use crate::protocol::replicated_log::{Fields, Pieces};
use crate::service::sharing::error::{Refusal, require};
use crate::service::sharing::identity::PersonId;
use crate::service::sharing::records::{CopyState, GrantStatus, Record, RecordKey, Records};
use crate::service::sharing::secret::encode;
use crate::service::sharing::wire::{ChangePage, FeedCursor};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An unanswered request expires after this number of seconds. Ended requests and loans of withdrawn pictures are
/// listed for the same time.
const THIRTY_DAYS: u64 = 30 * 86_400;
const RECORDS_MAX: usize = 250_000;
const RECORDS_PER_PERSON_MAX: u64 = 50_000;
/// Maximum number of remembered deletions.
const DELETIONS_MAX: usize = 10_000;
/// The size at which a page of changes ends. It is small, because a slow link must carry a whole page before the node
/// closes the channel as silent.
const PAGE_BYTES: usize = 64 << 10;

/// Who may read a record: one person, or with `None` the whole circle.
type Reader = Option<PersonId>;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Usage {
    records: u64,
    copy_bytes: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Feed {
    records: Records,
    newest: FeedCursor,
    /// The feed position and the readers of each record's last change, also for deleted records.
    last_change: BTreeMap<RecordKey, (u64, [Reader; 2])>,
    by_reader: BTreeMap<(Reader, u64), RecordKey>,
    deadlines: BTreeSet<(u64, RecordKey)>,
    usage: BTreeMap<PersonId, Usage>,
    /// A running checksum of all records that were ever written, for comparing replicas.
    pub(super) checksum: u32,
}

impl Feed {
    pub(super) fn records(&self) -> &Records {
        &self.records
    }

    pub(super) fn newest(&self) -> FeedCursor {
        self.newest
    }

    /// Appends the feed to a snapshot. `owner` is the value that contains it, not a person, and `feed` finds it there.
    pub(super) fn write<S: Send + Sync + 'static>(owner: &Arc<S>, feed: fn(&S) -> &Feed, out: &mut Pieces) {
        out.put_map(owner, move |it| &feed(it).records.0);
        out.put(|out| put_head(out, &feed(owner).newest));
        out.put_map(owner, move |it| &feed(it).last_change);
        out.put_map(owner, move |it| &feed(it).by_reader);
        out.put(|out| put_head(out, &feed(owner).deadlines));
        out.put(|out| put_head(out, &(&feed(owner).usage, feed(owner).checksum)));
    }

    pub(super) fn read(&mut self, fields: &mut Fields<'_, '_>) -> Result<(), Undecodable> {
        fields.elements(|(key, record)| _ = self.records.0.insert(key, record))?;
        fields.value(&mut self.newest)?;
        fields.elements(|(key, change)| _ = self.last_change.insert(key, change))?;
        fields.elements(|(place, key)| _ = self.by_reader.insert(place, key))?;
        fields.elements(|deadline| _ = self.deadlines.insert(deadline))?;
        fields.value(&mut self.usage)?;
        fields.value(&mut self.checksum)
    }

    /// Checks that `author` may write the record with this key. Replacing a record is always allowed.
    pub(super) fn has_room(&self, author: PersonId, key: RecordKey) -> Result<(), Refusal> {
        let own = self.usage.get(&author).map_or(0, |usage| usage.records);
        let has_room = own < RECORDS_PER_PERSON_MAX && self.records.0.len() < RECORDS_MAX;
        require(has_room || self.records.0.contains_key(&key), Refusal::Limit)
    }

    pub(super) fn copy_bytes(&self, owner: PersonId) -> u64 {
        self.usage.get(&owner).map_or(0, |usage| usage.copy_bytes)
    }

    pub(super) fn put(&mut self, record: Record) {
        let key = record.key();
        self.take(key);
        self.deadlines.extend(deadline(&record).map(|at| (at, key)));
        if let Some((author, copy_bytes)) = cost(&record) {
            let usage = self.usage.entry(author).or_default();
            *usage = Usage { records: usage.records + 1, copy_bytes: usage.copy_bytes + copy_bytes };
        }
        self.checksum = crc32c::crc32c_append(self.checksum, &encode(&record));
        self.announce(key, readers(&record));
        self.records.0.insert(key, record);
    }

    pub(super) fn delete(&mut self, key: RecordKey) {
        let Some(record) = self.take(key) else { return };
        self.announce(key, readers(&record));
        if self.last_change.len() - self.records.0.len() > DELETIONS_MAX {
            self.last_change.retain(|key, _| self.records.0.contains_key(key));
            self.by_reader.retain(|_, key| self.records.0.contains_key(key));
            self.newest.epoch += 1;
        }
    }

    /// Makes all peers read all records again. `index` is above every epoch that a peer may have seen.
    pub(super) fn begin_history(&mut self, index: u64) {
        self.newest.epoch = index;
    }

    fn take(&mut self, key: RecordKey) -> Option<Record> {
        let record = self.records.0.remove(&key)?;
        if let Some(at) = deadline(&record) {
            self.deadlines.remove(&(at, key));
        }
        if let Some((author, copy_bytes)) = cost(&record) {
            let usage = self.usage.entry(author).or_default();
            *usage = Usage { records: usage.records - 1, copy_bytes: usage.copy_bytes - copy_bytes };
        }
        Some(record)
    }

    /// Moves a key to the end of the feed.
    fn announce(&mut self, key: RecordKey, readers: [Reader; 2]) {
        self.newest.position += 1;
        if let Some((position, readers)) = self.last_change.insert(key, (self.newest.position, readers)) {
            for reader in readers {
                self.by_reader.remove(&(reader, position));
            }
        }
        self.by_reader.extend(readers.map(|reader| ((reader, self.newest.position), key)));
    }

    /// Returns the record with the earliest deadline, if that deadline has passed.
    pub(super) fn due(&self, now: u64) -> Option<&Record> {
        self.deadlines.first().filter(|(at, _)| *at <= now).and_then(|(_, key)| self.records.0.get(key))
    }

    fn after(&self, reader: Reader, position: u64) -> impl DoubleEndedIterator<Item = (u64, RecordKey)> {
        self.by_reader.range((reader, position + 1)..(reader, u64::MAX)).map(|((_, position), key)| (*position, *key))
    }

    /// Returns the position of the newest change that `person` may see.
    pub(super) fn position_for(&self, person: PersonId) -> u64 {
        let newest = |reader| self.after(reader, 0).next_back().map_or(0, |(position, _)| position);
        newest(None).max(newest(Some(person)))
    }

    /// Returns the next changes that `person` may see.
    pub(super) fn page(&self, person: PersonId, cursor: FeedCursor) -> ChangePage {
        // A cursor can be ahead of the feed if the nodes' data directories were restored from older copies. A peer also
        // sends such a cursor on purpose, to read all records again.
        let restart = cursor.epoch != self.newest.epoch || cursor.position > self.newest.position;
        let start = if restart { 0 } else { cursor.position };
        let mut page = ChangePage { restart, next: self.newest, ..ChangePage::default() };
        let (mut public, mut private) =
            (self.after(None, start).peekable(), self.after(Some(person), start).peekable());
        let mut bytes = 0;
        while let Some((position, key)) =
            public.next_if(|next| private.peek().is_none_or(|other| next < other)).or_else(|| private.next())
        {
            if bytes > PAGE_BYTES {
                (page.more, page.next.position) = (true, position - 1);
                break;
            }
            let change = (key, self.records.0.get(&key).cloned());
            bytes += encode(&change).len();
            page.changes.push(change);
        }
        page
    }
}

fn readers(record: &Record) -> [Reader; 2] {
    match record {
        Record::Renewal(_) | Record::Person(_) | Record::Picture(_) => [None; 2],
        Record::Request(request) => [request.owner, request.viewer].map(Some),
        Record::Loan(loan) => [loan.terms().owner, loan.terms().viewer].map(Some),
    }
}

/// Returns the time at which a record expires or is deleted.
fn deadline(record: &Record) -> Option<u64> {
    match record {
        Record::Request(request) => Some(request.since.saturating_add(THIRTY_DAYS)),
        Record::Loan(loan) if loan.status == GrantStatus::Withdrawn => Some(loan.since.saturating_add(THIRTY_DAYS)),
        Record::Loan(loan) if loan.allows_display() => loan.terms().until,
        _ => None,
    }
}

/// Returns the person against whose limits a record counts, and the size of its copy.
fn cost(record: &Record) -> Option<(PersonId, u64)> {
    match record {
        Record::Renewal(_) | Record::Person(_) => None,
        Record::Picture(picture) if picture.copy == CopyState::None => Some((picture.owner, 0)),
        Record::Picture(picture) => Some((picture.owner, picture.body.size)),
        Record::Request(request) => Some((request.viewer, 0)),
        Record::Loan(loan) => Some((loan.terms().owner, 0)),
    }
}
