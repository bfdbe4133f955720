//! The peer's copy of the records that its person may see. Names and titles stay encrypted, also in the saved copy.

use super::catalog::{Catalog, GrantInfo, KeyTrust, PersonInfo, PictureInfo, RequestInfo};
use crate::base::time::Time;
use crate::service::sharing::error::Refusal;
use crate::service::sharing::identity::{Identity, PersonId, PersonKeys, PictureId, Signature, Signed};
use crate::service::sharing::invitation::{checked, with_checksum};
use crate::service::sharing::records::{Label, Loan, Person, Picture, Record, RecordKey, Records, ViewRequest};
use crate::service::sharing::secret::{Entropy, encode};
use crate::service::sharing::titles::{CircleText, TitleKeys, printable};
use crate::service::sharing::wire::{ChangePage, FeedCursor};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const UNREADABLE: &str = "(unreadable)";

pub(super) struct Mirror {
    pub(super) identity: Arc<Identity>,
    titles: TitleKeys,
    /// The keys of the profile, before any renewal.
    first_titles: TitleKeys,
    records: Records,
    /// The trusted keys of each person. They are kept apart from the records, because the directory can replace those.
    pins: PinnedKeys,
    cursor: FeedCursor,
    /// The pages received so far, merged. They are applied when the last page arrives, because only then are the
    /// records consistent.
    incoming: Option<ChangePage>,
    /// The cluster's time at the last page.
    pub(super) as_of: Option<u64>,
    /// Whether the directory has answered in this run. Until then the records can be very old.
    pub(super) is_confirmed: bool,
    pub(super) version: u64,
    catalog: Option<Arc<Catalog>>,
    /// Pictures with their decrypted titles. Otherwise each counted view would decrypt all titles again.
    pictures: BTreeMap<PictureId, PictureInfo>,
}

impl Mirror {
    pub(super) fn new(identity: Arc<Identity>, titles: TitleKeys) -> Self {
        let (records, pins, cursor) = Default::default();
        Mirror {
            identity,
            first_titles: titles.clone(),
            titles,
            records,
            pins,
            cursor,
            incoming: None,
            as_of: None,
            is_confirmed: false,
            version: 0,
            catalog: None,
            pictures: BTreeMap::new(),
        }
    }

    pub(super) fn me(&self) -> PersonId {
        self.identity.id()
    }

    pub(super) fn records(&self) -> &Records {
        &self.records
    }

    pub(super) fn titles(&self) -> &TitleKeys {
        &self.titles
    }

    pub(super) fn position(&self) -> u64 {
        self.cursor.position
    }

    /// Returns the place in the directory's changes that the records show.
    pub(super) fn cursor(&self) -> FeedCursor {
        self.cursor
    }

    /// Returns the cursor for the next page.
    pub(super) fn next_cursor(&self) -> FeedCursor {
        self.incoming.as_ref().map_or(self.cursor, |pages| pages.next)
    }

    /// Returns whether pages wait for their last one.
    fn is_reading(&self) -> bool {
        self.incoming.is_some()
    }

    fn drop_pages(&mut self) {
        self.incoming = None;
    }

    pub(super) fn my_loan(&self, picture: PictureId) -> Result<&Loan, Refusal> {
        self.records.loan(picture, self.me())
    }

    /// Returns the keys of a member, if this peer can trust them.
    pub(super) fn genuine_keys(&self, id: PersonId) -> Result<PersonKeys, Refusal> {
        match self.pins.get(self.records.member(id)?.keys) {
            (_, KeyTrust::Unconfirmed) => Err(Refusal::UnconfirmedKeys),
            (keys, _) => Ok(keys),
        }
    }

    /// Adds a page. After the last page, returns the pictures whose files may need attention, each with whether the
    /// directory reports its withdrawal. A picture that is only missing may have been lost in a restore.
    pub(super) fn receive(&mut self, mut page: ChangePage, now: u64) -> Vec<(PictureId, bool)> {
        if let Some(mut earlier) = self.incoming.take().filter(|_| !page.restart) {
            earlier.changes.append(&mut page.changes);
            (page.restart, page.changes) = (earlier.restart, earlier.changes);
        }
        if page.more {
            self.incoming = Some(page);
            return Vec::new();
        }
        (self.cursor, self.as_of, self.is_confirmed) = (page.next, Some(now), true);
        if !page.restart && page.changes.is_empty() {
            return Vec::new();
        }
        let dropped = if page.restart { std::mem::take(&mut self.records) } else { Records::default() };
        let mut touched: Vec<_> = dropped.0.keys().filter_map(picture_in).map(|id| (id, false)).collect();
        let has_renewal = page.changes.iter().any(|(key, _)| *key == RecordKey::Renewal);
        let has_person = page.changes.iter().any(|(key, _)| matches!(key, RecordKey::Person(_)));
        for (key, record) in page.changes {
            touched.extend(picture_in(&key).map(|id| (id, key == RecordKey::Picture(id) && record.is_none())));
            match record.filter(|record| record.key() == key) {
                Some(record) => self.records.0.insert(key, record),
                None => self.records.0.remove(&key),
            };
        }
        if page.restart {
            // A restored directory may lack the last renewal.
            self.titles = self.first_titles.clone();
        }
        if has_renewal || page.restart {
            self.renew_titles();
            self.pictures.clear();
        }
        if has_renewal || has_person {
            self.pin_keys();
        }
        for (id, _) in &touched {
            self.pictures.remove(id);
        }
        (self.version, self.catalog) = (self.version + 1, None);
        touched
    }

    fn renew_titles(&mut self) {
        if let Some(titles) = self.records.renewal().and_then(|renewal| self.titles.after(renewal, &self.identity)) {
            self.titles = titles;
        }
    }

    fn pin_keys(&mut self) {
        self.records.people().for_each(|person| self.pins.learn(person, &self.titles));
    }

    /// Encodes the mirror for the disk. The pins come last, where older programs ignore them.
    pub(super) fn save(&self) -> Vec<u8> {
        with_checksum(encode(&(self.me(), self.cursor, self.as_of, &self.records, &self.pins)))
    }

    /// Loads a saved copy, and returns its pictures. A damaged copy is ignored: the directory sends all records again.
    pub(super) fn load(&mut self, saved: &[u8]) -> Vec<PictureId> {
        let saved = checked(saved).and_then(|bytes| postcard::take_from_bytes::<(PersonId, _, _, _)>(bytes).ok());
        if let Some((saved, pins)) = saved.filter(|((person, ..), _)| *person == self.me()) {
            (_, self.cursor, self.as_of, self.records) = saved;
            self.pins = postcard::from_bytes(pins).unwrap_or_default();
            self.renew_titles();
            self.pin_keys();
        }
        self.records.0.keys().filter_map(picture_in).collect()
    }

    pub(super) fn catalog(&mut self) -> Arc<Catalog> {
        let catalog = self.catalog.take().unwrap_or_else(|| Arc::new(self.decrypt_all()));
        self.catalog.insert(catalog).clone()
    }

    fn decrypt_all(&mut self) -> Catalog {
        let (people, pictures, requests, grants) = Default::default();
        let mut catalog = Catalog { version: self.version, me: self.me(), people, pictures, requests, grants };
        for record in self.records.0.values() {
            match record {
                Record::Renewal(_) => {}
                Record::Person(person) => catalog.people.push(self.person_info(person)),
                Record::Picture(picture) => {
                    if !self.pictures.contains_key(&picture.id) {
                        self.pictures.insert(picture.id, self.picture_info(picture));
                    }
                    catalog.pictures.push(self.pictures[&picture.id].clone());
                }
                &Record::Request(ViewRequest { picture, owner, viewer, views, status, since }) => {
                    catalog.requests.push(RequestInfo { picture, owner, viewer, views, status, since });
                }
                Record::Loan(loan) => catalog.grants.push(GrantInfo::of(loan)),
            }
        }
        catalog
    }

    fn name(&self, person: &Person) -> Option<String> {
        self.titles.decrypt(&person.name, &person.keys)
    }

    fn person_info(&self, person: &Person) -> PersonInfo {
        let (Person { runs_node, removed, .. }, (keys, key_trust)) = (person, self.pins.get(person.keys));
        let name = printable(self.name(person).as_deref().unwrap_or(UNREADABLE));
        PersonInfo {
            id: keys.id,
            name,
            devices: person.devices.len(),
            runs_node: *runs_node,
            removed: *removed,
            key_trust,
            keys,
        }
    }

    fn picture_info(&self, picture: &Picture) -> PictureInfo {
        let Picture { id, owner, body, copy, published, .. } = *picture;
        let label: Option<Label> = self.titles.decrypt(&picture.label, &(id, owner, body));
        let title = printable(label.as_ref().map_or(UNREADABLE, |label| &label.title));
        let source = label.and_then(|label| label.source).filter(|_| owner == self.me());
        PictureInfo { id, title, owner, size: body.size, has_cover: body.has_cover, copy, published, source }
    }
}

fn picture_in(key: &RecordKey) -> Option<PictureId> {
    if let RecordKey::Picture(id) | RecordKey::Loan(id, _) = key { Some(*id) } else { None }
}

/// A longer name and its signature would exceed the directory's limit for a text.
const NAME_BYTES_MAX: usize = 380;

/// Encrypts the name of a new person, with the signature of the person's keys.
pub(super) fn signed_name(name: &str, person: &Identity, titles: &TitleKeys, entropy: &mut Entropy) -> CircleText {
    let (keys, name) = (person.public_keys(), &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
    titles.encrypt(&(name, Some(person.sign(keys).signature())), &keys, entropy)
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Pin {
    keys: PersonKeys,
    is_signed: bool,
}

/// The keys that this peer trusts. The directory cannot be trusted with that: a node that has seen any invitation knows
/// the title key, and could forge a person's record.
///
/// So a person's encrypted name is followed by the person's signature of the keys. Older programs neither write nor
/// read that signature, so their keys are trusted on first use.
#[derive(Default, Serialize, Deserialize)]
struct PinnedKeys(BTreeMap<PersonId, Pin>);

impl PinnedKeys {
    /// Pins the keys in a record if they are signed, or if they are the first keys of this person.
    fn learn(&mut self, Person { keys, name, .. }: &Person, titles: &TitleKeys) {
        let known = self.0.get(&keys.id);
        if known.is_some_and(|pin| pin.is_signed) {
            return;
        }
        // The padding after an unsigned name reads as `None`, or is missing.
        let signature = titles.decrypt::<(String, Option<Signature>)>(name, keys).and_then(|(_, signature)| signature);
        let is_trusted = match signature {
            Some(signature) => Signed::new(*keys, signature).is_from(keys.id),
            None => known.is_none() && titles.decrypt::<String>(name, keys).is_some(),
        };
        if is_trusted {
            self.0.insert(keys.id, Pin { keys: *keys, is_signed: signature.is_some() });
        }
    }

    /// Returns the keys to use for a person whose record names `listed`.
    fn get(&self, listed: PersonKeys) -> (PersonKeys, KeyTrust) {
        match self.0.get(&listed.id) {
            Some(&Pin { keys, is_signed: true }) => (keys, KeyTrust::Signed),
            Some(pin) if pin.keys == listed => (listed, KeyTrust::Pinned),
            // Either the pin or the record is false.
            _ => (listed, KeyTrust::Unconfirmed),
        }
    }
}

/// A mirror with more records than this skips the resync, and relies on its cursor alone. This many records have a few
/// megabytes.
const RESYNC_RECORDS_MAX: usize = 10_000;
/// The pause after a slow or interrupted resync in one session, so that a slow link carries other work too.
const RESYNC_PAUSE: Duration = Duration::from_secs(600);
const QUICK_RESYNC: Duration = Duration::from_secs(5);

/// Reads all records again after each connection, in the background.
///
/// While this peer was offline, the directory may have been restored from an older copy, and then have passed the
/// mirror's position with other changes. The cursor alone does not show that.
#[derive(Default)]
pub(super) struct Resync {
    session: Option<u64>,
    is_wanted: bool,
    /// When the running resync began.
    begun: Option<Time>,
    not_before: Time,
}

impl Resync {
    pub(super) fn is_running(&self) -> bool {
        self.begun.is_some()
    }

    pub(super) fn connected(&mut self, session: u64, mirror: &mut Mirror) {
        if self.begun.take().is_some() {
            mirror.drop_pages();
        }
        if self.session.replace(session) != Some(session) {
            self.not_before = Time::ZERO;
        }
        self.is_wanted = (1..=RESYNC_RECORDS_MAX).contains(&mirror.records().0.len());
    }

    /// Returns the cursor for the next page. A resync is abandoned if an outcome waits for the mirror.
    pub(super) fn next_cursor(&mut self, mirror: &mut Mirror, is_awaited: bool, now: Time) -> FeedCursor {
        match self.begun {
            Some(begun) if !mirror.is_reading() => {
                self.begun = None;
                self.not_before = if now.since(begun) < QUICK_RESYNC { now } else { self.not_before };
            }
            Some(_) if is_awaited => {
                (self.begun, self.is_wanted, self.not_before) = (None, true, now + QUICK_RESYNC);
                mirror.drop_pages();
            }
            None if self.is_wanted && now >= self.not_before && !mirror.is_reading() && !is_awaited => {
                (self.begun, self.is_wanted, self.not_before) = (Some(now), false, now + RESYNC_PAUSE);
                // A cursor that is ahead of the feed makes the directory send all records from the beginning.
                return FeedCursor { position: u64::MAX, ..mirror.next_cursor() };
            }
            _ => {}
        }
        mirror.next_cursor()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::sharing::secret::Secret;

    #[test]
    fn a_node_that_knows_the_title_key_cannot_swap_a_key() {
        let (titles, mut entropy) = (TitleKeys::first(Secret([1; 32])), Entropy::new([2; 32]));
        let [me, viewer, node] = [3, 4, 5].map(|seed| Arc::new(Identity::new(Secret([seed; 32]))));
        let (real, false_key) = (viewer.public_keys(), node.public_keys().sealing);
        let swapped = PersonKeys { sealing: false_key, ..real };
        let long_name = "\u{1f600}".repeat(100);
        let signed = (real, signed_name(&long_name, &viewer, &titles, &mut entropy));
        assert!(signed.1.encrypted.len() <= 512 && titles.decrypt::<String>(&signed.1, &real).is_some());
        let unsigned = (real, titles.encrypt(&"viewer", &real, &mut entropy));
        let forged = (swapped, titles.encrypt(&"viewer", &swapped, &mut entropy));
        let copied = ("viewer", Some(viewer.sign(real).signature()));
        let with_copied_signature = (swapped, titles.encrypt(&copied, &swapped, &mut entropy));

        // The peer restarts after each record.
        let keys_after = |records: &[&(PersonKeys, CircleText)]| {
            let mut mirror = Mirror::new(me.clone(), titles.clone());
            for (keys, name) in records.iter().copied().cloned() {
                let record = Record::Person(Person { keys, name, devices: vec![], runs_node: false, removed: false });
                let changes = vec![(record.key(), Some(record))];
                mirror.receive(ChangePage { restart: true, changes, ..ChangePage::default() }, 0);
                let saved = mirror.save();
                mirror = Mirror::new(me.clone(), titles.clone());
                mirror.load(&saved);
            }
            mirror.genuine_keys(real.id).map(|keys| (keys, mirror.catalog().people[0].key_trust))
        };
        assert_eq!(keys_after(&[&signed, &forged]), Ok((real, KeyTrust::Signed)));
        assert_eq!(keys_after(&[&forged, &signed]), Ok((real, KeyTrust::Signed)));
        assert_eq!(keys_after(&[&with_copied_signature]), Err(Refusal::UnconfirmedKeys));
        assert_eq!(keys_after(&[&unsigned]), Ok((real, KeyTrust::Pinned)));
        assert_eq!(keys_after(&[&unsigned, &forged]), Err(Refusal::UnconfirmedKeys));
    }
}
