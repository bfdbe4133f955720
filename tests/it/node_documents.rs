//! The document store on threads, TCP and files.

use super::node_log_disk::Small;
use nodewright::error::Effect;
use nodewright::node::{Node, Running, start_together};
use nodewright::protocol::replicated_log::Consistency;
use nodewright::service::documents::api::{CollectionEvent, Documents, DocumentsHandle, WriteBatch};
use nodewright::service::documents::query::{Filter, Patch, Sort};
use nodewright::service::documents::{
    ChangeKind, Document, DocumentChange, Find, FindAndUpdate, IndexSpec, IndexState, StoreError, Write, WriteMany,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(60);
const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

/// Directories for one group, removed afterwards.
struct Directories(PathBuf);

impl Directories {
    fn new() -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("nodewright-documents-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a temporary directory");
        Directories(dir)
    }
}

impl Drop for Directories {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// The settings of a store with one collection.
fn people(dir: &Path) -> Documents {
    Documents::from(dir).collections(["people"])
}

fn group(dirs: &Directories) -> Vec<Running> {
    let nodes = NAMES.map(|name| Node::new(name, 0, 5).has_documents(people(&dirs.0.join(name))).take());
    start_together(nodes).expect("they start")
}

fn filter(value: serde_json::Value) -> Filter {
    Filter::parse(&value).expect("a filter")
}

/// Waits until the configured collection exists.
fn ready(node: &Running) -> DocumentsHandle {
    let documents = node.documents().timeout(DEADLINE);
    let end = Instant::now() + DEADLINE;
    while documents.collections().expect("it answers").value.collections.is_empty() {
        assert!(Instant::now() < end, "no collection: {:#?}", node.inspect());
        std::thread::sleep(Duration::from_millis(10));
    }
    documents
}

#[test]
fn any_node_takes_what_all_show_and_the_next_incarnation_of_all_has_it() {
    let dirs = Directories::new();
    let nodes = group(&dirs);
    let all: Vec<DocumentsHandle> = nodes.iter().map(ready).collect();
    let ada = all[0].insert("people", json!({"name": "Ada", "born": 1815})).expect("new");
    assert_eq!((ada.synced, ada.value.revision), (2, ada.index));
    let id = ada.value.id.expect("given");
    let found = all[1].get_with_revision("people", &id).expect("it answers").value.expect("linearizable");
    assert_eq!((found.revision, found.document.value()["name"].as_str()), (ada.index, Some("Ada")));
    let patch = Patch::parse(&json!({"$inc": {"born": 1}})).expect("a patch");
    let stale = all[2].patch("people", &id, patch.clone(), Some(1)).expect_err("another revision");
    assert_eq!((stale.effect(), stale.refusal().map(StoreError::code)), (Effect::NotDone, Some("revision")));
    let patched = all[2].patch("people", &id, patch, Some(ada.index)).expect("as it was read");
    let own =
        all[0].consistency(Consistency::AtLeast(patched.index)).get_with_revision("people", &id).expect("it answers");
    assert_eq!(own.value.map(|found| found.revision), Some(patched.index), "it reads what it knows of");

    all[1].create_index("people", IndexSpec::over(["name"]).unique()).expect("new");
    let mut batch = WriteBatch::new();
    for n in 0..50 {
        let document = Document::new(&json!({"_id": format!("p{n:02}"), "name": format!("n{n}"), "born": 1900 + n}));
        batch.push("people", Write::Insert(document.expect("a document")));
    }
    assert_eq!(all[2].batch(batch).expect("all").value.len(), 50);
    let again = all[0].insert("people", json!({"name": "n7"})).expect_err("held");
    assert_eq!(again.refusal().map(StoreError::code), Some("unique"));
    let born = filter(json!({"born": {"$gte": 1940}}));
    let find = Find::matching(born.clone()).sorted(Sort::parse(&json!(["-born"])).expect("a sort")).limit(4);
    let first = all[1].find("people", find.clone()).expect("it answers").value;
    assert_eq!(all[0].delete_where("people", born).expect("done").value.deleted, 10);
    let second = all[1].find("people", find.resume_at(first.cursor.expect("more"))).expect("pinned").value;
    assert_eq!((first.documents[0].id.as_str(), second.documents[0].id.as_str()), ("p49", "p45"));

    let once = all[0].key(77).insert("people", json!({"name": "Eve"})).expect("new");
    let twice = all[1].key(77).insert("people", json!({"name": "Eve"})).expect("the first outcome");
    assert_eq!((once.index, &once.value), (twice.index, &twice.value));
    let known = all[2].outcome(77).expect("it answers").expect("remembered");
    assert_eq!(known.index, once.index);
    assert_eq!(all[2].outcome(78).expect("it answers"), None);
    nodes.iter().for_each(Running::stop);

    let nodes = group(&dirs);
    let documents = ready(&nodes[1]);
    assert_eq!(documents.count("people", Filter::default()).expect("it answers").value, 42);
    let stats = documents.collections().expect("it answers").value;
    assert_eq!(stats.collections[0].indexes[0].state, IndexState::Ready);
    let plan = documents.explain("people", Find::matching(filter(json!({"name": "Eve"})))).expect("it answers");
    assert_eq!(plan.value.examined, 1);
    nodes.iter().for_each(Running::stop);
}

#[test]
fn a_follower_hears_everything_once_and_goes_on_at_another_node() {
    let dirs = Directories::new();
    let nodes = group(&dirs);
    let all: Vec<DocumentsHandle> = nodes.iter().map(ready).collect();
    for n in 0..5 {
        all[0].insert("people", json!({"_id": format!("a{n}")})).expect("new");
    }
    let mut follow = all[1].follow("people", None);
    let Some(CollectionEvent::State { documents, last: true, .. }) = follow.next().expect("it answers") else {
        panic!("the state comes first");
    };
    assert_eq!(documents.len(), 5);
    let mut heard: Vec<DocumentChange> = Vec::new();
    for n in 0..20 {
        all[n % 3].insert("people", json!({"_id": format!("b{n:02}")})).expect("new");
        if n == 10 {
            follow = all[2].follow("people", follow.token());
        }
        if n % 4 == 0
            && let Some(CollectionEvent::Changes { changes, .. }) = follow.next().expect("it answers")
        {
            heard.extend(changes);
        }
    }
    while heard.len() < 20 {
        match follow.next().expect("it answers") {
            Some(CollectionEvent::Changes { changes, .. }) => heard.extend(changes),
            other => panic!("{other:?}"),
        }
    }
    let ids = heard.iter().map(|change| match &change.what {
        ChangeKind::Put(id, _) => id.as_str(),
        other => panic!("{other:?}"),
    });
    assert_eq!(ids.collect::<Vec<_>>(), (0..20).map(|n| format!("b{n:02}")).collect::<Vec<_>>());
    let mut brief = all[2].timeout(Duration::from_millis(300)).follow("people", follow.token());
    let answer = crate::wait::until("an answer in time", || {
        let asked = std::time::Instant::now();
        match brief.next() {
            // A busy machine can miss the timeout. An earlier error is a fault.
            Err(error) if asked.elapsed() >= Duration::from_millis(300) => Err(error.to_string()),
            other => Ok(other),
        }
    });
    assert_eq!(answer.expect("it answers"), None);
    nodes.iter().for_each(Running::stop);
}

#[test]
fn a_minority_says_what_it_cannot_do_and_shows_what_it_has() {
    let dirs = Directories::new();
    let nodes = group(&dirs);
    let all: Vec<DocumentsHandle> = nodes.iter().map(ready).collect();
    let written = all[0].insert("people", json!({"_id": "a"})).expect("new");
    all[2].consistency(Consistency::AtLeast(written.index)).get_with_revision("people", "a").expect("it is there too");
    nodes[0].stop();
    nodes[1].stop();
    let minority = all[2].timeout(Duration::from_secs(2));
    let refused = minority.insert("people", json!({"_id": "b"})).expect_err("no majority");
    assert_ne!(refused.effect(), Effect::Done, "{refused}");
    minority.get_with_revision("people", "a").expect_err("no majority");
    let stale = all[2].consistency(Consistency::Stale).get_with_revision("people", "a").expect("what it has").value;
    assert_eq!(stale.map(|found| found.revision), Some(written.index));
    nodes[2].stop();
}

#[test]
fn a_single_node_needs_no_set_up_and_what_is_wrong_is_said_with_the_line_that_mends_it() {
    let dirs = Directories::new();
    let node = Node::new("alpha", 0, 5).has_documents(dirs.0.join("one")).start().expect("it starts");
    let documents = node.documents().timeout(DEADLINE);
    documents.create_collection("people").expect("new");
    documents.insert("people", json!({"_id": "a"})).expect("new");
    assert_eq!(documents.count("people", Filter::default()).expect("it answers").value, 1);
    let missing = documents.insert("others", json!({})).expect_err("unknown");
    assert_eq!(missing.refusal(), Some(&StoreError::NoCollection("others".into())));
    let long = documents.insert("people", json!({"text": "x".repeat(16 << 20)})).expect_err("too long");
    assert_eq!(long.refusal().map(StoreError::code), Some("document"));
    let plan = node.plan().to_string();
    assert!(plan.contains("documents"), "{plan}");
    node.stop();

    let without = Node::new("alpha", 0, 5).start().expect("it starts");
    let missing = without.documents().create_collection("people").expect_err("there is none").to_string();
    assert!(missing.contains("add it with .has_documents(\"data\")"), "{missing}");
    without.stop();
    for (documents, fix) in [
        (Documents::from("data").collections(["a b"]), "collections([\"people\"])"),
        (Documents::from("data").bytes_max(7), "bytes_max(1 << 30)"),
    ] {
        let plan = Node::new("alpha", 0, 5).has_documents(documents).plan();
        let report = plan.expect_err("a fault").to_string();
        assert!(report.contains(fix), "{report}");
    }
}

#[test]
fn reads_continue_on_a_full_disk_and_writes_do_when_there_is_room() {
    let dirs = Directories::new();
    let dir = dirs.0.join("alpha");
    let Some(small) = Small::mount(&dir, "17m") else {
        crate::skipped::not_tested("a full disk needs the right to mount a small file system");
        return;
    };
    let node = Node::new("alpha", 0, 5).has_documents(people(&dir)).start().expect("it starts");
    let (documents, incarnation) = (ready(&node), node.incarnation());
    let write = |n: usize, within: u64| {
        let document = json!({"_id": format!("{n:03}"), "text": "x".repeat(50_000)});
        documents.timeout(Duration::from_secs(within)).insert("people", document)
    };
    // The first 40 must fit beside the ballast, however slow the machine is.
    let written = (0..1000).take_while(|n| write(*n, if *n < 40 { DEADLINE.as_secs() } else { 5 }).is_ok()).count();
    assert!((40..1000).contains(&written), "a disk of 17 MiB takes {written} documents of 50 kB");
    // A node that restarted after every failed write would give up long before this loop ends.
    for n in 0..8 {
        write(written + 1 + n, 2).expect_err("the disk is full");
        let found =
            documents.get_with_revision("people", "007").expect("reads continue").value.expect("it was written");
        assert_eq!(found.id, "007");
        assert!(documents.count("people", filter(json!({"_id": {"$lt": "010"}}))).is_ok_and(|got| got.value == 10));
    }
    assert_eq!(node.incarnation(), incarnation, "the node has not restarted");
    node.stop();
    // Leave enough space for a start, but too little for another log segment.
    small.grow("17600k");
    let node = Node::new("alpha", 0, 5).has_documents(&dir).start().expect("it starts");
    let (documents, incarnation) = (node.documents().timeout(DEADLINE), node.incarnation());
    // Some writes may fit into the added space.
    documents.get_with_revision("people", "007").expect("the node leads");
    assert!((0..10).any(|_| documents.insert("people", json!({"text": "x".repeat(300_000)})).is_err()));
    for _ in 0..4 {
        assert!(documents.get_with_revision("people", "007").expect("reads continue").value.is_some());
        let large = json!({"text": "x".repeat(300_000)});
        documents.timeout(Duration::from_secs(2)).insert("people", large).expect_err("the disk is full");
    }
    assert_eq!(node.incarnation(), incarnation, "the node has not restarted");
    small.grow("200m");
    crate::wait::eventually("there is room again", || documents.insert("people", json!({"_id": "more"})).is_ok());
    node.stop();
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct Person {
    #[serde(rename = "_id")]
    id: String,
    born: u32,
}

fn person(id: usize) -> Person {
    Person { id: format!("p{id}"), born: 1900 + id as u32 }
}

/// The first write follows the start immediately, because the test checks exactly that call.
#[test]
fn collections_of_the_builder_can_be_used_at_once_with_types_of_the_program() {
    let dirs = Directories::new();
    let nodes = group(&dirs);
    let documents = nodes[1].documents().timeout(DEADLINE);
    assert_eq!(documents.get::<Person>("people", "p1").expect("the collection exists"), None);
    let mut changes = documents.changes("people").expect("it answers");
    for n in 0..5 {
        documents.insert("people", person(n)).expect("new");
    }
    documents.upsert("people", Person { born: 2000, ..person(1) }).expect("replaced");
    documents.upsert("people", person(5)).expect("new");
    let changed = documents.get::<Person>("people", "p1").expect("it answers").expect("it exists");
    assert_eq!(changed.born, 2000);
    let wrong = documents.get::<Vec<u32>>("people", "p1").expect_err("a person is no list").to_string();
    assert!(wrong.contains("document 'p1' is no"), "{wrong}");

    let pages = nodes[2].documents().timeout(DEADLINE).iter::<Person>("people", Find::all().limit(2));
    let all: Vec<Person> = pages.map(|person| person.expect("it answers")).collect();
    assert_eq!(all, [person(0), changed.clone(), person(2), person(3), person(4), person(5)]);

    let seen: Vec<String> = changes.by_ref().take(7).map(|change| id_of(change.expect("no error"))).collect();
    assert_eq!(seen, ["p0", "p1", "p2", "p3", "p4", "p1", "p5"]);
    assert_eq!(changes.next_timeout(Duration::from_millis(50)), None, "there is no other change");
    nodes[0].documents().timeout(DEADLINE).delete("people", "p0", None).expect("done");
    let deleted = changes.next_timeout(DEADLINE).expect("in time").expect("no error");
    assert_eq!(deleted.what, ChangeKind::Deleted("p0".into()));
    let foreign = documents.changes_after("people", deleted.index + 1000).next_timeout(DEADLINE);
    assert!(matches!(&foreign, Some(Err(why)) if why.to_string().contains("another store")), "{foreign:?}");
    nodes.iter().for_each(Running::stop);
    assert_eq!(changes.next(), None, "the node has stopped");
}

fn id_of(change: DocumentChange) -> String {
    match change.what {
        ChangeKind::Put(id, _) | ChangeKind::Deleted(id) => id,
        ChangeKind::Dropped => panic!("the collection was dropped"),
    }
}

#[test]
fn a_minority_says_which_collections_it_could_not_create() {
    let dirs = Directories::new();
    let node = Node::new("alpha", 0, 5)
        .has_peers(["127.0.0.1:1", "127.0.0.1:2"])
        .has_documents(Documents::from(dirs.0.join("alpha")).collections(["people"]))
        .start()
        .expect("it starts");
    let error = node.documents().timeout(Duration::from_secs(1)).insert("people", person(1)).expect_err("no majority");
    assert_eq!(error.effect(), Effect::NotDone);
    assert!(error.to_string().contains("people"), "{error}");
    node.stop();
}

#[test]
fn a_long_write_continues_after_a_rejected_batch() -> Result<(), Box<dyn std::error::Error>> {
    let dirs = Directories::new();
    let node = Node::new("alpha", 0, 1).has_documents(people(&dirs.0)).start()?;
    let store = ready(&node);
    store.insert("people", json!({"_id": "a", "n": 0, "text": "fills a batch".repeat(330_000)}))?;
    store.insert("people", json!({"_id": "b", "n": "no number"}))?;
    let mut write = store.write_many("people", WriteMany::patch(Filter::default(), r#"{"$inc": {"n": 1}}"#.parse()?));
    assert_eq!(write.next().transpose()?.and_then(|sum| sum.next).as_deref(), Some("a"));
    assert!(write.finish().is_err_and(|error| matches!(error.refusal(), Some(StoreError::Patch { .. }))));

    let repair = r#"{"$set": {"n": 5}, "$currentDate": {"at": true}}"#.parse()?;
    let repair = FindAndUpdate::patch(filter(json!({"n": {"$type": "string"}})), repair);
    let repaired: serde_json::Value = store.find_and_update("people", repair)?.value.expect("one matches");
    assert!(repaired["at"].as_str() > Some("2020"), "{repaired}");
    assert_eq!(write.finish()?.changed, 2);
    assert_eq!(store.distinct::<u32>("people", "n", Find::all())?.value, [1, 6]);

    // The log remembers that the write is done, but not the large document.
    let take = || store.key(7).find_and_update::<serde_json::Value>("people", FindAndUpdate::delete(Filter::default()));
    assert!(take()?.value.is_some());
    assert!(take().is_err_and(|error| error.effect() == Effect::Done && error.to_string().contains("'a'")));
    assert_eq!(store.count("people", Filter::default())?.value, 1);
    node.stop();
    Ok(())
}

#[test]
fn a_typed_replacement_keeps_the_fields_of_a_newer_program() -> Result<(), Box<dyn std::error::Error>> {
    let dirs = Directories::new();
    let node = Node::new("alpha", 0, 1).has_documents(Documents::from(&dirs.0).collections(["people"])).start()?;
    let store = node.documents().timeout(DEADLINE);
    let first = store.key(7).upsert("people", person(1))?;
    let revision = store.patch("people", "p1", r#"{"mail": "a@b"}"#.parse()?, None)?.value.revision;

    for refused in [store.replace("people", person(1), Some(revision)), store.key(8).upsert("people", person(1))] {
        assert!(refused.is_err_and(|why| why.effect() == Effect::NotDone && why.to_string().contains("field 'mail'")));
    }
    assert_eq!(store.key(7).upsert("people", person(1))?.index, first.index, "a repetition gets the first outcome");
    assert_eq!(store.replace("people", Document::from_typed(&person(1))?, Some(revision))?.value.changed, 1);
    assert_eq!(store.replace("people", Person { born: 2000, ..person(1) }, None)?.value.changed, 1);
    node.stop();
    Ok(())
}
