//! Exports and backups restore the same documents, for any content and despite concurrent writes.

use crate::cli_docs::{DEADLINE, Directory, command, json, refused};
use nodewright::documents::DocumentChanges;
use nodewright::node::{Node, Running};
use nodewright::service::documents::DOCUMENT_BYTES_MAX;
use nodewright::service::documents::http::HttpClient;
use nodewright::service::documents::query::DEPTH_MAX;
use proptest::collection::{hash_map, vec};
use proptest::prelude::*;
use serde_json::{Map, Value, json as value};
use std::sync::atomic::{AtomicBool, Ordering};

/// An in-process document store with an HTTP server.
pub struct Served {
    node: Running,
    pub at: String,
}

impl Served {
    pub fn start(dir: &str) -> Self {
        let node = Node::new("alone", 0, 5).has_documents(dir).has_http("127.0.0.1:0").start().expect("it starts");
        let at = node.http_addr().expect("it serves").to_string();
        Served { node, at }
    }

    fn client(&self) -> HttpClient {
        HttpClient::new([self.at.clone()]).timeout(DEADLINE)
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.node.stop();
    }
}

fn any_value() -> impl Strategy<Value = Value> {
    let number = prop_oneof![
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
    ];
    let leaf =
        prop_oneof![Just(Value::Null), any::<bool>().prop_map(Value::from), number, ".{0,20}".prop_map(Value::from)];
    leaf.prop_recursive(4, 24, 6, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..6).prop_map(Value::from),
            hash_map(".{0,8}", inner, 0..6).prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

/// How close a document is to the documented size limits.
#[derive(Clone, Copy, Debug)]
enum Size {
    Any,
    /// Three documents of this size do not fit into one log entry.
    Large,
}

/// Fields of a document, its size, and whether it is as deep as a document may be.
fn any_document() -> impl Strategy<Value = (Map<String, Value>, Size, bool)> {
    let fields = hash_map("[a-z$.\\\\\"ä]{1,8}", any_value(), 0..5).prop_map(|fields| fields.into_iter().collect());
    let size = prop_oneof![2 => Just(Size::Any), 1 => Just(Size::Large)];
    (fields, size, any::<bool>())
}

fn document(number: usize, (mut fields, size, deep): (Map<String, Value>, Size, bool)) -> Value {
    // An id of 256 bytes, with characters that are special in paths and lines.
    let id = format!("{number:03}/../?#%\n\"\\ä {}", "i".repeat(236));
    fields.insert("_id".into(), id.into());
    fields.insert("typed".into(), value!({"$numberInt": "1"}));
    if deep {
        // The document itself is the first level, and a scalar the last one.
        let inner = (2..DEPTH_MAX).fold(Value::from(1), |inner, _| value!([inner]));
        fields.insert("deep".into(), inner);
    }
    let wanted: usize = match size {
        Size::Any => 0,
        Size::Large => 350 << 10,
    };
    fields.insert("fill".into(), "".into());
    let length = Value::Object(fields.clone()).to_string().len();
    fields.insert("fill".into(), "x".repeat(wanted.saturating_sub(length)).into());
    Value::Object(fields)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).expect("it was written")
}

fn assert_round_trips(documents: Vec<(Map<String, Value>, Size, bool)>) {
    let dir = Directory::new();
    let (one, two) = (Served::start(&dir.path("one")), Served::start(&dir.path("two")));
    let mut client = one.client();
    client.create_collection("things").expect("new");
    for (number, it) in documents.into_iter().enumerate() {
        let document = document(number, it);
        client.insert("things", &document).expect("the store accepts it");
    }
    let [out, again, restored, backup] = ["out", "again", "restored", "backup"].map(|name| dir.path(name));
    json(&["export", "things", &out, "--at", &one.at]);
    json(&["import", "copies", &out, "--create", "--no-convert", "--at", &one.at]);
    json(&["export", "copies", &again, "--at", &one.at]);
    assert!(read(&again) == read(&out), "an import changed a document");
    client.drop_collection("copies").expect("it was there");
    json(&["backup", &backup, "--at", &one.at]);
    json(&["restore", &backup, "--reuse-revisions", "--at", &two.at]);
    json(&["export", "things", &restored, "--at", &two.at]);
    assert!(read(&restored) == read(&out), "a restore changed a document");
}

#[test]
#[ignore = "slow"]
fn the_longest_document_survives_between_small_ones() {
    let dir = Directory::new();
    let (one, two) = (Served::start(&dir.path("one")), Served::start(&dir.path("two")));
    let [input, backup, output] = ["input", "backup", "output"].map(|name| dir.path(name));
    let fill = "x".repeat(DOCUMENT_BYTES_MAX - r#"{"_id":"b","fill":""}"#.len());
    let text = format!("{{\"_id\":\"a\"}}\n{{\"_id\":\"b\",\"fill\":\"{fill}\"}}\n{{\"_id\":\"c\"}}\n");
    std::fs::write(&input, &text).expect("it is written");
    json(&["import", "things", &input, "--create", "--timeout", "90s", "--at", &one.at]);
    json(&["backup", &backup, "--timeout", "90s", "--at", &one.at]);
    json(&["restore", &backup, "--reuse-revisions", "--timeout", "90s", "--at", &two.at]);
    json(&["export", "things", &output, "--timeout", "90s", "--at", &two.at]);
    assert!(read(&output) == text, "a document has changed");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, max_shrink_iters: 20, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow"]
    fn every_accepted_document_survives_export_and_import_and_backup_and_restore(documents in vec(any_document(), 1..12)) {
        assert_round_trips(documents);
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_ends_under_load_and_shows_one_moment_also_of_new_and_dropped_collections() {
    let dir = Directory::new();
    let served = Served::start(&dir.path("store"));
    let mut client = served.client();
    for name in ["left", "right"] {
        client.create_collection(name).expect("new");
        let fill = |n: u32| value!({"op": "insert", "collection": name, "document": {"_id": format!("fill-{n:05}")}});
        client.batch(&(0..5000).map(fill).collect::<Vec<_>>()).expect("they are new");
    }
    let stop = AtomicBool::new(false);
    let backups: Vec<String> = (0..4).map(|n| dir.path(&format!("{n}.backup"))).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = served.client();
            for n in 1_u64.. {
                if stop.load(Ordering::SeqCst) {
                    return;
                }
                let put = |name: &str| value!({"op": "upsert", "collection": name, "document": {"_id": "n", "n": n}});
                client.batch(&[put("left"), put("right")]).expect("it is written");
                // Each collection exists for a few writes, and several exist at any time.
                client.create_collection(&format!("c{n}")).expect("new");
                client.insert(&format!("c{n}"), &value!({"_id": "n", "n": n})).expect("new");
                if n > 5 {
                    client.drop_collection(&format!("c{}", n - 5)).expect("it was there");
                }
            }
        });
        let end = std::panic::catch_unwind(|| {
            backups.iter().for_each(|file| drop(json(&["backup", file, "--at", &served.at])))
        });
        stop.store(true, Ordering::SeqCst);
        end.expect("all backups end");
    });
    for (number, file) in backups.iter().enumerate() {
        let restored = Served::start(&dir.path(&format!("restored-{number}")));
        json(&["restore", file, "--reuse-revisions", "--at", &restored.at]);
        let mut client = restored.client();
        let [left, right] =
            ["left", "right"].map(|name| client.get(name, "n").expect("it answers").map(|it| it.document));
        assert_eq!(left, right, "both were always written together");
        let collections = json(&["list", "--at", &restored.at]).remove(0);
        for it in collections["collections"].as_array().expect("a list") {
            let documents = it["documents"].as_u64().expect("a number");
            assert!(documents <= 1 || documents >= 5000, "{it}");
        }
    }
}

/// Builds a backup file from the lines, with a valid checksum.
fn backup_of(lines: &[Value]) -> String {
    let lines: Vec<String> = lines.iter().map(Value::to_string).collect();
    let checksum = lines.iter().fold(0, |sum, line| crc32c::crc32c_append(sum, line.as_bytes()));
    format!(
        "{}\n{}\n",
        lines.join("\n"),
        value!({"end": {"documents": 1, "changes": 0, "index": 1, "crc32c": checksum}})
    )
}

#[test]
fn a_restore_that_fails_leaves_nothing_that_blocks_the_next_one() {
    let dir = Directory::new();
    let (store, file) = (dir.path("store"), dir.path("all.backup"));
    let with_id = |id: Value| {
        backup_of(&[
            value!({"backup": 2}),
            value!({"c": "people", "d": {"_id": id}}),
            value!({"collection": {"name": "people", "options": {}, "indexes": [], "documents": 1}}),
        ])
    };
    std::fs::write(&file, with_id(value!(3))).expect("it is written");
    refused(&["restore", &file, "--dir", &store], 1, "the restore is undone");
    assert_eq!(json(&["list", "--dir", &store])[0]["collections"], value!([]));
    std::fs::write(&file, with_id(value!("ada"))).expect("it is written");
    assert_eq!(json(&["restore", &file, "--dir", &store])[0]["restored"], 1);
    assert_eq!(json(&["count", "people", "--dir", &store])[0]["count"], 1);
}

#[test]
fn a_restore_that_fails_after_its_first_index_is_undone() {
    let dir = Directory::new();
    let (store, file) = (dir.path("store"), dir.path("all.backup"));
    let indexes =
        ["age", "no/name"].map(|name| value!({"name": name, "fields": ["age"], "unique": false, "sparse": false}));
    let backup = backup_of(&[
        value!({"backup": 2}),
        value!({"c": "people", "d": {"_id": "ada"}}),
        value!({"collection": {"name": "people", "options": {}, "indexes": indexes, "documents": 1}}),
    ]);
    std::fs::write(&file, backup).expect("it is written");
    refused(&["restore", &file, "--dir", &store], 1, "the restore is undone");
    assert_eq!(json(&["list", "--dir", &store])[0]["collections"], value!([]));
}

#[test]
fn ctrl_c_undoes_a_restore() {
    let dir = Directory::new();
    let (served, file) = (Served::start(&dir.path("store")), dir.path("all.backup"));
    let mut lines = vec![value!({"backup": 2})];
    lines.extend((0..50_000).map(|id| value!({"c": "people", "d": {"_id": id.to_string()}})));
    lines.push(value!({"collection": {"name": "people", "options": {}, "indexes": [], "documents": 50_000}}));
    std::fs::write(&file, backup_of(&lines)).expect("it is written");
    let mut restore = std::process::Command::new(env!("CARGO_BIN_EXE_nodewright"));
    let restore = restore
        .args(["docs", "restore", &file, "--reuse-revisions", "--at", &served.at])
        .stderr(std::process::Stdio::piped());
    let (mut restore, mut client) =
        (restore.spawn().expect("it starts"), HttpClient::new([&served.at]).timeout(DEADLINE));
    while client.collections().expect("listed")["collections"] == value!([]) {
        assert_eq!(restore.try_wait().expect("it can be asked"), None);
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    rustix::process::kill_process(rustix::process::Pid::from_child(&restore), rustix::process::Signal::INT)
        .expect("it runs");
    let output = restore.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(130));
    assert!(String::from_utf8_lossy(&output.stderr).contains("the restore is undone"));
    assert_eq!(client.collections().expect("listed")["collections"], value!([]));
}

#[test]
fn a_short_timeout_does_not_cut_off_the_election_in_a_folder() {
    let dir = Directory::new();
    let store = dir.path("store");
    json(&["create", "people", "--dir", &store]);
    // On a busy machine, the request itself may need longer.
    let output = command(&["count", "people", "--dir", &store, "--timeout", "300ms"]).output().expect("it starts");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(!complaint.contains("found no leader"), "{complaint}");
}

#[test]
fn a_backup_can_be_restored_although_a_unique_index_has_failed() {
    let dir = Directory::new();
    let (store, other, file) = (dir.path("store"), dir.path("other"), dir.path("all.backup"));
    json(&["add", "people", r#"{"mail":"a@x"}"#, r#"{"mail":"a@x"}"#, "--create", "--dir", &store]);
    refused(&["index", "people", "mail", "--fields", "mail", "--unique", "--dir", &store], 1, "mail");
    json(&["backup", &file, "--dir", &store]);
    assert_eq!(json(&["restore", &file, "--dir", &other])[0]["restored"], 2);
}

#[test]
fn an_import_names_the_line_that_is_refused_also_behind_blank_lines() {
    let dir = Directory::new();
    let (store, file) = (dir.path("store"), dir.path("people.ndjson"));
    std::fs::write(&file, "{\"_id\":\"a\"}\n\n\n{\"_id\":\"b\"}\n\n{\"_id\":\"c\"}\n").expect("it is written");
    json(&["add", "people", r#"{"_id":"c"}"#, "--create", "--dir", &store]);
    refused(&["import", "people", &file, "--dir", &store], 1, "line 6: ");
    let output = command(&["import", "people", &file, "--batch", "1", "--dir", &store]).output().expect("it starts");
    let why = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(why.contains("line 6: ") && why.contains("--from 6"), "{why}");
}

/// `mongoexport` 100.13 wrote the four files from the same collection.
#[test]
fn all_formats_of_mongoexport_give_the_same_plain_documents() {
    let dates = [
        "2024-02-29T12:00:00.000Z",
        "2024-02-29T12:00:00.120Z",
        "1815-12-10T00:00:00.001Z",
        "9999-12-31T23:59:59.999Z",
        "0001-01-01T00:00:00.000Z",
    ];
    let boss = value!({"$ref": "people", "$id": "65a1b2c3d4e5f60718293a4c"});
    let kept = value!([
        {"$numberDouble": "NaN"},
        {"$numberDecimal": "0.12345678901234567890123"},
        {"$binary": {"base64": "YWJj", "subType": "00"}},
        {"$regularExpression": {"pattern": "^a", "options": "i"}},
        {"$timestamp": {"t": 1, "i": 2}},
        {"$minKey": 1},
        {"$date": {"$numberLong": "4611686018427387904"}},
    ]);
    let expected = [
        value!({"_id": "123e4567-e89b-12d3-a456-426614174000"}),
        value!({"_id": "65a1b2c3d4e5f60718293a4b", "text": "ä \"}],[{\\", "dates": dates, "boss": boss}),
        value!({"_id": "7", "numbers": [1, 9_007_199_254_740_993_u64, 1.5, 2.0, 1e300, 19.9]}),
        value!({"_id": r#"{"city":"Graz","year":2024}"#, "kept": kept}),
    ];
    let dir = Directory::new();
    let served = Served::start(&dir.path("store"));
    for format in ["relaxed", "pretty", "canonical_array", "pretty_array"] {
        let file = format!("{}/tests/golden/mongoexport/{format}.json", env!("CARGO_MANIFEST_DIR"));
        let report = json(&["import", format, &file, "--create", "--batch", "3", "--at", &served.at]).remove(0);
        assert_eq!(json(&["export", format, "--at", &served.at]), expected, "{format}");
        assert_eq!(["$oid", "$date", "_id"].map(|name| report["converted"][name].clone()), [2, 5, 2], "{report}");
        assert_eq!(report["kept"].as_object().map(Map::len), Some(7), "{report}");
    }
}

#[test]
fn an_import_continues_in_the_middle_of_an_array_on_one_line() {
    let dir = Directory::new();
    let (served, file) = (Served::start(&dir.path("store")), dir.path("people.json"));
    let import = ["import", "people", &file, "--create", "--batch", "2", "--at", &served.at];
    std::fs::write(&file, r#"[{"_id":1},{"_id":2},{"_id":3},{"_id":9.0}]"#).expect("it is written");
    json(&["add", "people", r#"{"_id":"9"}"#, "--create", "--at", &served.at]);
    refused(&import, 3, "2 documents before line 1:22 are imported; continue with --from 1:22");
    std::fs::write(&file, r#"[{"_id":1},{"_id":2},{"_id":3},{"_id":4}]"#).expect("it is written");
    assert_eq!(json(&[&import[..], &["--from", "1:22"]].concat())[0]["imported"], 2);
    assert_eq!(json(&["count", "people", "--at", &served.at])[0]["count"], 5);
}

#[test]
fn an_interrupted_restore_drops_no_collection_that_another_client_has_changed() {
    let dir = Directory::new();
    let (served, file) = (Served::start(&dir.path("store")), dir.path("all.backup"));
    let mut lines = vec![value!({"backup": 2})];
    lines.extend((0..50_000).map(|id| value!({"c": "people", "d": {"_id": id.to_string()}})));
    lines.push(value!({"collection": {"name": "people", "options": {}, "indexes": [], "documents": 50_000}}));
    std::fs::write(&file, backup_of(&lines)).expect("it is written");
    let mut restore = std::process::Command::new(env!("CARGO_BIN_EXE_nodewright"));
    let restore = restore
        .args(["docs", "restore", &file, "--reuse-revisions", "--at", &served.at])
        .stderr(std::process::Stdio::piped());
    let (restore, mut client) = (restore.spawn().expect("it starts"), served.client());
    crate::wait::eventually("the first batch", || client.get("people", "0").is_ok_and(|found| found.is_some()));
    client.put("people", "0", &value!({"v": 1}), None).expect("it is put");
    rustix::process::kill_process(rustix::process::Pid::from_child(&restore), rustix::process::Signal::INT)
        .expect("it runs");
    let output = restore.wait_with_output().expect("it ends");
    assert!(String::from_utf8_lossy(&output.stderr).contains("may have written to people"), "{output:?}");
    assert_eq!(client.get("people", "0").expect("read").expect("kept").document["v"], 1);
}

#[test]
#[ignore = "slow"]
fn a_restore_keeps_what_another_client_stores_meanwhile_and_says_so() {
    let dir = Directory::new();
    let (served, file) = (Served::start(&dir.path("store")), dir.path("all.backup"));
    let mut lines = vec![value!({"backup": 2})];
    lines.extend((0..20_000).map(|id| value!({"c": "people", "d": {"_id": id.to_string()}})));
    lines.extend([value!({"c": "people", "deleted": "0"}), value!({"c": "people", "put": {"_id": "1", "v": 2}})]);
    lines.push(value!({"collection": {"name": "people", "options": {}, "indexes": [], "documents": 19_999}}));
    std::fs::write(&file, backup_of(&lines)).expect("it is written");
    let mut client = served.client();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            refused(&["restore", &file, "--reuse-revisions", "--at", &served.at], 3, "2 of the backup's ids")
        });
        // This id is the first of its batch.
        crate::wait::eventually("the insert", || client.insert("people", &value!({"_id": "19502"})).is_ok());
        crate::wait::eventually("the insert", || client.insert("people", &value!({"_id": "19999", "v": 3})).is_ok());
    });
    let found =
        ["0", "1", "19999"].map(|id| client.get("people", id).expect("read").map(|it| it.document["v"].clone()));
    assert_eq!(found, [None, Some(value!(2)), Some(value!(3))]);
    assert_eq!(json(&["count", "people", "--at", &served.at])[0]["count"], 19_999);
}

#[test]
fn no_patch_stores_a_document_that_a_restore_would_refuse() {
    let dir = Directory::new();
    let served = Served::start(&dir.path("store"));
    json(&["add", "c", r#"{"_id":"a"}"#, "--create", "--at", &served.at]);
    let patch = r#"{"$set":{"\\$max":1}}"#;
    refused(&["patch", "c", "a", patch, "--at", &served.at], 1, "is an operator");
    json(&["patch", "c", "a", r#"{"$set":{"limits.\\$max":1}}"#, "--at", &served.at]);
}

#[test]
fn a_restore_gives_out_no_revision_a_second_time() {
    let dir = Directory::new();
    let (old, file, new) = (Served::start(&dir.path("old")), dir.path("all.backup"), dir.path("new"));
    let mut client = old.client();
    client.create_collection("c").expect("new");
    (0..20).for_each(|n| _ = client.put("c", "a", &value!({ "n": n }), None).expect("it is put"));
    json(&["backup", &file, "--at", &old.at]);
    let last = client.put("c", "a", &value!({}), None).expect("it is put").value.revision;

    json(&["restore", &file, "--dir", &new]);
    assert!(json(&["get", "c", "a", "--dir", &new])[0]["revision"].as_u64() > Some(last));
    refused(&["patch", "c", "a", "{}", "--revision", &last.to_string(), "--dir", &new], 1, "read it again");
    let mut node = Node::new("embedded", 0, 1);
    let node = node.id_from(&new).has_documents(new.as_str()).start().expect("it starts");
    let changes = node.documents().timeout(DEADLINE).watch(Some("c"), last).expect("it answers").value;
    assert!(matches!(changes, DocumentChanges::Gone { .. }), "{changes:?}");
    node.stop();

    // The store of the backup has passed all its revisions, but another running store has not.
    client.drop_collection("c").expect("it was there");
    json(&["restore", &file, "--at", &old.at]);
    let other = Served::start(&dir.path("other"));
    refused(&["restore", &file, "--at", &other.at], 1, "--reuse-revisions");
    // An index above that of the backup proves nothing: the backed-up store has gone on, too.
    let mut client = other.client();
    client.create_collection("d").expect("new");
    (0..last).for_each(|n| _ = client.put("d", "a", &value!({ "n": n }), None).expect("it is put"));
    refused(&["restore", &file, "--at", &other.at], 1, "--reuse-revisions");
    json(&["restore", &file, "--reuse-revisions", "--at", &other.at]);
}
