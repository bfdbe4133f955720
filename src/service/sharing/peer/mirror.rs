//! The peer's copy of the records that its person may see. Names and titles stay encrypted, also in the saved copy.

use super::catalog::{Catalog, GrantInfo, PersonInfo, PictureInfo, RequestInfo};
use crate::service::sharing::error::Refusal;
use crate::service::sharing::identity::{Identity, PersonId, PersonKeys, PictureId};
use crate::service::sharing::invitation::{checked, with_checksum};
use crate::service::sharing::records::{Label, Loan, Person, Picture, Record, RecordKey, Records, ViewRequest};
use crate::service::sharing::secret::encode;
use crate::service::sharing::titles::{TitleKeys, printable};
use crate::service::sharing::wire::{ChangePage, FeedCursor};
use std::collections::BTreeMap;
use std::sync::Arc;

const UNREADABLE: &str = "(unreadable)";

pub(super) struct Mirror {
    pub(super) identity: Arc<Identity>,
    titles: TitleKeys,
    /// The keys of the profile, before any renewal.
    first_titles: TitleKeys,
    records: Records,
    cursor: FeedCursor,
    /// Pages that wait for the last page.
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
        let (records, cursor) = Default::default();
        Mirror {
            identity,
            first_titles: titles.clone(),
            titles,
            records,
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

    /// Returns the cursor for the next page.
    pub(super) fn next_cursor(&self) -> FeedCursor {
        self.incoming.as_ref().map_or(self.cursor, |pages| pages.next)
    }

    pub(super) fn my_loan(&self, picture: PictureId) -> Result<&Loan, Refusal> {
        self.records.loan(picture, self.me())
    }

    /// Returns the keys of a member if the member's encrypted name confirms them. The cluster cannot forge such keys.
    pub(super) fn genuine_keys(&self, id: PersonId) -> Result<PersonKeys, Refusal> {
        let person = self.records.member(id)?;
        self.name(person).map(|_| person.keys).ok_or(Refusal::NoSuchPerson)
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

    pub(super) fn save(&self) -> Vec<u8> {
        with_checksum(encode(&(self.me(), self.cursor, self.as_of, &self.records)))
    }

    /// Loads a saved copy, and returns its pictures. A damaged copy is ignored: the directory sends all records again.
    pub(super) fn load(&mut self, saved: &[u8]) -> Vec<PictureId> {
        let saved: Option<(PersonId, _, _, _)> = checked(saved).and_then(|bytes| postcard::from_bytes(bytes).ok());
        if let Some(saved) = saved.filter(|(person, ..)| *person == self.me()) {
            (_, self.cursor, self.as_of, self.records) = saved;
            self.renew_titles();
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
        let Person { keys, runs_node, removed, .. } = *person;
        let name = printable(self.name(person).as_deref().unwrap_or(UNREADABLE));
        PersonInfo { id: keys.id, name, devices: person.devices.len(), runs_node, removed, keys }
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
