//! Simulated users of the store. Records their requests and the replies.
//!
//! - *registers* `d0..` of `docs`: put, compare-and-set, delete, and single reads;
//! - *tagged* documents `e0..` of `docs`: patched, found by an index, paged;
//! - *the list*: each append is a document of `list` and an element of one counter, in
//!   one batch;
//! - *the bank*: transfers between accounts, compare-and-set on two revisions;
//! - *people*: documents that compete for the values of a unique field.

use crate::scenario::stacks::millis;
use nodewright::base::time::Time;
use nodewright::error::Effect;
use nodewright::protocol::replicated_log::Consistency;
use nodewright::service::documents::query::{Filter, Patch, Projection, Sort};
use nodewright::service::documents::{
    BatchWrite, Document, DocumentError, Find, FoundDocument, IndexSpec, QueryAnswer, RunCommand, RunQuery,
    StoreCommand, StoreError, StoreQuery, StoreReadResult, Write,
};
use nodewright::sim::{CallTicket, EventCounts, NodeIndex, World};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const COLLECTIONS: [&str; 4] = ["bank", "docs", "list", "people"];
pub(super) const ACCOUNTS: usize = 4;
pub(super) const EACH: u64 = 100;
const REGISTERS: u64 = 3;
const TAGGED: u64 = 8;
const MAILS: u64 = 3;
const TIMEOUT: Duration = Duration::from_secs(3);

/// A call that is waiting for its reply.
pub(super) struct PendingStoreCall<Q, T> {
    pending: CallTicket<Q>,
    pub(super) asked: Time,
    /// The highest index that any user had seen when the call started.
    pub(super) known: u64,
    pub(super) about: T,
}

/// A write.
#[derive(Clone, Debug)]
pub(super) enum UserWrite {
    Append(u64),
    Put(u64, u64),
    Swap(u64, u64, u64),
    Delete(u64),
    /// All documents with the first tag get the second.
    Retag(String, String),
    Other,
}

/// A read.
#[derive(Clone, Debug)]
pub(super) enum ReadKind {
    Register(u64),
    Bank,
    List,
    People,
    /// A read of all of `docs`, at least as recent as the last index that this user saw.
    Session(usize, u64),
    Tagged(String),
    /// A paged query, and the documents of its earlier pages.
    Page(Find, Vec<FoundDocument>),
}

/// A finished write and its outcome.
#[derive(Clone, Debug)]
pub(super) struct WriteRecord {
    pub(super) asked: Time,
    pub(super) answered: Time,
    pub(super) known: u64,
    pub(super) wrote: UserWrite,
    /// The log index of the write, or the error.
    pub(super) result: Result<u64, DocumentError>,
}

/// An answered read.
pub(super) struct ReadRecord {
    pub(super) asked: Time,
    pub(super) answered: Time,
    pub(super) known: u64,
    pub(super) reading: ReadKind,
    pub(super) at: u64,
    pub(super) found: Vec<FoundDocument>,
}

pub(super) struct StoreUsers {
    nodes: usize,
    writes: Vec<PendingStoreCall<RunCommand, UserWrite>>,
    reads: Vec<PendingStoreCall<RunQuery, ReadKind>>,
    pub(super) outcomes: Vec<WriteRecord>,
    pub(super) seen: Vec<ReadRecord>,
    pub(super) known: u64,
    sessions: [u64; 2],
    next: u64,
    again: u64,
    expired: u64,
}

fn text(value: &Value) -> Document {
    Document::new(value).expect("a document of ours")
}

fn step(collection: &str, write: Write) -> BatchWrite {
    BatchWrite { collection: collection.to_string(), write }
}

fn filter(value: &Value) -> Filter {
    Filter::parse(value).expect("a filter of ours")
}

/// The patch that gives a document another tag, and counts how often it was done.
pub(super) fn retag(tag: &str) -> Patch {
    Patch::parse(&json!({"$set": {"tag": tag}, "$inc": {"moves": 1}})).expect("a patch of ours")
}

impl StoreUsers {
    pub(super) fn new(nodes: usize) -> Self {
        StoreUsers {
            nodes,
            writes: Vec::new(),
            reads: Vec::new(),
            outcomes: Vec::new(),
            seen: Vec::new(),
            known: 0,
            sessions: [0; 2],
            next: 1,
            again: 0,
            expired: 0,
        }
    }

    fn somewhere(&self, world: &mut World) -> NodeIndex {
        NodeIndex(world.rng().usize(0..self.nodes))
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Creates the initial documents and the unique index.
    pub(super) fn open(&mut self, world: &mut World) {
        let mut steps = vec![step("docs", Write::Upsert(text(&json!({"_id": "counter", "by": []}))))];
        for n in 0..ACCOUNTS {
            steps.push(step("bank", Write::Upsert(text(&json!({"_id": format!("a{n}"), "amount": EACH})))));
        }
        for n in 0..TAGGED {
            let tag = format!("t{}", n % 3);
            steps.push(step("docs", Write::Upsert(text(&json!({"_id": format!("e{n}"), "tag": tag})))));
        }
        // The judge relies on the index. So it must be acknowledged before a crash can lose the request.
        let index = StoreCommand::CreateIndex("people".into(), IndexSpec::over(["mail"]).unique());
        for (command, key) in [(index, None), (StoreCommand::Write(steps), Some(1))] {
            for _ in 0..40 {
                if world.call(NodeIndex(0), RunCommand { command: command.clone(), key, fence: None }, TIMEOUT).is_ok()
                {
                    break;
                }
                world.run_for(millis(100)); // the collections are still being created
            }
        }
    }

    pub(super) fn create_index(&mut self, world: &mut World, collection: &str, spec: IndexSpec) {
        let at = self.somewhere(world);
        self.write(world, at, StoreCommand::CreateIndex(collection.into(), spec), None, UserWrite::Other);
    }

    fn write(&mut self, world: &mut World, at: NodeIndex, command: StoreCommand, key: Option<u128>, about: UserWrite) {
        let pending = world.call_later(at, RunCommand { command, key, fence: None }, TIMEOUT);
        self.writes.push(PendingStoreCall { pending, asked: world.now(), known: self.known, about });
    }

    fn read(&mut self, world: &mut World, at: NodeIndex, query: StoreQuery, level: Consistency, about: ReadKind) {
        let pending = world.call_later(at, RunQuery { query, level }, TIMEOUT);
        self.reads.push(PendingStoreCall { pending, asked: world.now(), known: self.known, about });
    }

    fn find(&mut self, world: &mut World, at: NodeIndex, collection: &str, find: Find, about: ReadKind) {
        self.read(world, at, StoreQuery::Find(collection.into(), find), Consistency::Linearizable, about);
    }

    /// Starts a random call on a random node.
    pub(super) fn ask_something(&mut self, world: &mut World) {
        let at = self.somewhere(world);
        match world.rng().u32(0..18) {
            0..=2 => self.append(world, at),
            3..=4 => {
                let (id, value) = (world.rng().u64(0..REGISTERS), self.number());
                let put = Write::Upsert(text(&json!({"_id": format!("d{id}"), "v": value})));
                self.write(world, at, StoreCommand::Write(vec![step("docs", put)]), None, UserWrite::Put(id, value));
            }
            5 => {
                let id = world.rng().u64(0..REGISTERS);
                let delete = step("docs", Write::Delete(format!("d{id}"), None));
                self.write(world, at, StoreCommand::Write(vec![delete]), None, UserWrite::Delete(id));
            }
            6..=7 => self.read_register(world, at),
            8..=9 => self.tag_one(world, at),
            10 => {
                let mail = format!("m{}", world.rng().u64(0..MAILS));
                let id = format!("p{}", world.rng().u64(0..6));
                let write = match world.rng().u32(0..3) {
                    0 => Write::Delete(id, None),
                    _ => Write::Upsert(text(&json!({"_id": id, "mail": mail}))),
                };
                self.write(world, at, StoreCommand::Write(vec![step("people", write)]), None, UserWrite::Other);
                self.find(world, at, "people", Find::default(), ReadKind::People);
            }
            11 => self.find(world, at, "list", Find::default().limit(1000), ReadKind::List),
            12..=13 => self.find(world, at, "bank", Find::default(), ReadKind::Bank),
            16..=17 => {
                let [from, to] = [(); 2].map(|()| format!("t{}", world.rng().u32(0..3)));
                let retag = Write::PatchWhere(filter(&json!({ "tag": from })), retag(&to));
                self.write(world, at, StoreCommand::Write(vec![step("docs", retag)]), None, UserWrite::Retag(from, to));
                // may be done after the filter was evaluated and before the write
                let other = self.somewhere(world);
                self.tag_one(world, other);
            }
            14 => {
                let user = world.rng().usize(0..self.sessions.len());
                let (token, find) = (self.sessions[user], Find::default().limit(1000));
                let question = StoreQuery::Find("docs".into(), find);
                self.read(world, at, question, Consistency::AtLeast(token), ReadKind::Session(user, token));
            }
            _ => {
                let tag = format!("t{}", world.rng().u32(0..3));
                let tagged = Find::matching(filter(&json!({ "tag": tag })));
                self.find(world, at, "docs", tagged, ReadKind::Tagged(tag));
                let order = if world.rng().bool() { json!(["tag"]) } else { json!([]) };
                let find = Find::default().sorted(Sort::parse(&order).expect("a sort of ours")).limit(3);
                self.find(world, at, "docs", find.clone(), ReadKind::Page(find, Vec::new()));
            }
        }
    }

    fn append(&mut self, world: &mut World, at: NodeIndex) {
        let number = self.number();
        let push = Patch::parse(&json!({"$push": {"by": number}})).expect("a patch of ours");
        let pad = if number.is_multiple_of(7) { 300 } else { 4 };
        let document = text(&json!({"_id": format!("n{number:06}"), "pad": "x".repeat(pad)}));
        let patch = Write::Patch { id: "counter".into(), patch: push, revision: None, upsert: false };
        let steps = vec![step("docs", patch), step("list", Write::Upsert(document))];
        let key = world.rng().bool().then(|| u128::from(number) << 64);
        self.write(world, at, StoreCommand::Write(steps.clone()), key, UserWrite::Append(number));
        if key.is_some() && world.rng().bool() {
            let other = self.somewhere(world);
            self.again += 1;
            self.write(world, other, StoreCommand::Write(steps), key, UserWrite::Append(number));
        }
    }

    /// Gives one document another tag.
    fn tag_one(&mut self, world: &mut World, at: NodeIndex) {
        let patch = json!({"$set": {"tag": format!("t{}", world.rng().u32(0..3))}});
        let patch = Patch::parse(&patch).expect("a patch of ours");
        let id = format!("e{}", world.rng().u64(0..TAGGED));
        let patch = step("docs", Write::Patch { id, patch, revision: None, upsert: false });
        self.write(world, at, StoreCommand::Write(vec![patch]), None, UserWrite::Other);
    }

    fn read_register(&mut self, world: &mut World, at: NodeIndex) {
        let id = world.rng().u64(0..REGISTERS);
        self.get(world, at, id);
    }

    fn get(&mut self, world: &mut World, at: NodeIndex, id: u64) {
        let ids = vec![format!("d{id}")];
        let question = StoreQuery::Get { collection: "docs".into(), ids, projection: Projection::default() };
        self.read(world, at, question, Consistency::Linearizable, ReadKind::Register(id));
    }

    /// Appends once more and reads all collections, on the node `at`.
    pub(super) fn ask_all(&mut self, world: &mut World, at: NodeIndex) {
        self.append(world, at);
        (0..REGISTERS).for_each(|id| self.get(world, at, id));
        self.find(world, at, "list", Find::default().limit(1000), ReadKind::List);
        self.find(world, at, "bank", Find::default(), ReadKind::Bank);
        self.find(world, at, "people", Find::default(), ReadKind::People);
        let question = StoreQuery::Find("docs".into(), Find::default().limit(1000));
        self.read(world, at, question, Consistency::Linearizable, ReadKind::Session(0, 0));
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.writes.is_empty() || !self.reads.is_empty()
    }

    /// Collects the available replies. Some replies trigger a follow-up request.
    pub(super) fn collect(&mut self, world: &mut World) {
        let now = world.now();
        for asked in std::mem::take(&mut self.writes) {
            match world.outcome(&asked.pending) {
                None => self.writes.push(asked),
                Some(answer) => {
                    let result = answer.map(|receipt| receipt.index);
                    if let Ok(index) = result {
                        self.known = self.known.max(index);
                        let user = index as usize % self.sessions.len();
                        self.sessions[user] = self.sessions[user].max(index);
                    }
                    let PendingStoreCall { asked, known, about: wrote, .. } = asked;
                    self.outcomes.push(WriteRecord { asked, answered: now, known, wrote, result });
                }
            }
        }
        for asked in std::mem::take(&mut self.reads) {
            match world.outcome(&asked.pending) {
                None => self.reads.push(asked),
                Some(answer) => self.answered(world, asked, answer),
            }
        }
    }

    fn answered(
        &mut self,
        world: &mut World,
        asked: PendingStoreCall<RunQuery, ReadKind>,
        answer: Result<StoreReadResult<QueryAnswer>, DocumentError>,
    ) {
        let got = match answer {
            Ok(got) => got,
            Err(error) => {
                let expired = matches!(error.refusal(), Some(StoreError::CursorExpired { .. }));
                self.expired += u64::from(expired);
                return;
            }
        };
        let PendingStoreCall { asked, known, about: reading, .. } = asked;
        let (mut at, mut cursor) = (got.applied, None);
        let mut found: Vec<FoundDocument> = match got.value {
            QueryAnswer::Documents(found) => found.into_iter().flatten().collect(),
            QueryAnswer::Page(page) => {
                (at, cursor) = (page.at, page.cursor);
                page.documents
            }
            _ => return,
        };
        match &reading {
            ReadKind::Page(find, before) => {
                found = before.iter().cloned().chain(found).collect();
                if let Some(cursor) = cursor {
                    // Request the next page from a random node, which may not know the cursor.
                    let (to, next) = (self.somewhere(world), find.clone().resume_at(cursor));
                    let question = StoreQuery::Find("docs".into(), next);
                    return self.read(
                        world,
                        to,
                        question,
                        Consistency::AtLeast(at),
                        ReadKind::Page(find.clone(), found),
                    );
                }
            }
            ReadKind::Session(user, _) => self.sessions[*user] = self.sessions[*user].max(at),
            ReadKind::Bank => self.transfer(world, &found),
            ReadKind::Register(id) => self.swap(world, *id, &found),
            _ => {}
        }
        if !matches!(reading, ReadKind::Page(..)) {
            self.known = self.known.max(at);
        }
        self.seen.push(ReadRecord { asked, answered: world.now(), known, reading, at, found });
    }

    /// Transfers an amount between two accounts, if both revisions are unchanged.
    fn transfer(&mut self, world: &mut World, accounts: &[FoundDocument]) {
        if accounts.len() < 2 {
            return;
        }
        let (from, to) = (world.rng().usize(0..accounts.len()), world.rng().usize(0..accounts.len()));
        let much = world.rng().u64(0..=amount(&accounts[from]));
        if from == to || much == 0 {
            return;
        }
        let replace = |account: &FoundDocument, amount: u64| {
            let document = text(&json!({"_id": account.id, "amount": amount}));
            step("bank", Write::Replace(document, Some(account.revision)))
        };
        let (less, more) = (amount(&accounts[from]) - much, amount(&accounts[to]) + much);
        let steps = vec![replace(&accounts[from], less), replace(&accounts[to], more)];
        let at = self.somewhere(world);
        self.write(world, at, StoreCommand::Write(steps), None, UserWrite::Other);
    }

    /// Follows half of the register reads with a compare-and-set on the revision that was read.
    fn swap(&mut self, world: &mut World, id: u64, found: &[FoundDocument]) {
        if let (Some(found), true) = (found.first(), world.rng().bool()) {
            let (at, value) = (self.somewhere(world), self.number());
            let document = text(&json!({"_id": found.id, "v": value}));
            let replace = step("docs", Write::Replace(document, Some(found.revision)));
            let wrote = UserWrite::Swap(id, value_of(found), value);
            self.write(world, at, StoreCommand::Write(vec![replace]), None, wrote);
        }
    }

    pub(super) fn count(&self, counts: &mut EventCounts) {
        let outcomes = |wanted: fn(&Result<u64, DocumentError>) -> bool| {
            self.outcomes.iter().filter(|it| wanted(&it.result)).count() as u64
        };
        counts.insert("writes done", outcomes(Result::is_ok));
        counts.insert("writes refused", outcomes(|it| it.as_ref().is_err_and(|it| it.effect() == Effect::NotDone)));
        counts.insert("writes unknown", outcomes(|it| it.as_ref().is_err_and(|it| it.effect() == Effect::Unknown)));
        counts.insert("asked again by key", self.again);
        let by_filter = self.outcomes.iter().filter(|it| matches!(it.wrote, UserWrite::Retag(..)) && it.result.is_ok());
        counts.insert("writes by filter", by_filter.count() as u64);
        let seen = |wanted: fn(&ReadKind) -> bool| self.seen.iter().filter(|it| wanted(&it.reading)).count() as u64;
        counts.insert("reads", self.seen.len() as u64);
        counts.insert("session reads", seen(|it| matches!(it, ReadKind::Session(..))));
        counts.insert("reads by index", seen(|it| matches!(it, ReadKind::Tagged(_))));
        counts.insert("further pages", seen(|it| matches!(it, ReadKind::Page(_, before) if !before.is_empty())));
        counts.insert("cursors expired", self.expired);
    }
}

pub(super) fn amount(account: &FoundDocument) -> u64 {
    account.document.value()["amount"].as_u64().unwrap_or(u64::MAX)
}

/// A register's value.
pub(super) fn value_of(found: &FoundDocument) -> u64 {
    found.document.value()["v"].as_u64().unwrap_or_default()
}

/// Documents by id, with revisions.
pub(super) fn by_id(found: &[FoundDocument]) -> BTreeMap<String, (u64, Document)> {
    found.iter().map(|it| (it.id.clone(), (it.revision, it.document.clone()))).collect()
}
