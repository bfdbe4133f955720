//! Backups of version 1 whose store changed during the backup, or breaks today's rules for indexes.

use crate::cli_docs::{Directory, command, json};
use serde_json::{Value, json};

/// Restores a backup with these collections and lines. Returns the store, the command's report, and its warnings.
fn restore(dir: &Directory, collections: Value, lines: &[Value]) -> (String, Value, String) {
    let first = json!({ "backup": 1, "collections": collections });
    let lines: Vec<String> = [&first].into_iter().chain(lines).map(Value::to_string).collect();
    let end = json!({ "end": { "crc32c": crc32c::crc32c(lines.concat().as_bytes()) } });
    let (file, store) = (dir.path("old.backup"), dir.path("store"));
    std::fs::write(&file, format!("{}\n{end}\n", lines.join("\n"))).expect("written");
    let output = command(&["restore", &file, "--dir", &store, "--json"]).output().expect("it starts");
    let warnings = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{warnings}");
    (store, serde_json::from_slice(&output.stdout).expect("JSON"), warnings)
}

fn ids(store: &str, collection: &str) -> Vec<Value> {
    json(&["find", collection, "--dir", store]).iter().filter_map(|line| line["document"].get("_id").cloned()).collect()
}

#[test]
fn collections_may_come_and_go_during_the_backup() {
    let dir = Directory::new();
    let listed = ["again", "gone", "kept"].map(|name| json!({ "name": name, "options": {}, "indexes": [] }));
    let lines = [
        json!({ "c": "again", "d": { "_id": "old" } }),
        json!({ "c": "gone", "d": { "_id": "old" } }),
        json!({ "c": "kept", "d": { "_id": "old" } }),
        json!({ "c": "kept", "d": { "_id": "stays" } }),
        json!({ "dropped": "again" }),
        json!({ "dropped": "gone" }),
        json!({ "c": "again", "put": { "_id": "new" } }),
        json!({ "c": "late", "put": { "_id": "new" } }),
        json!({ "c": "kept", "deleted": "old" }),
    ];
    let (store, report, _) = restore(&dir, json!(listed), &lines);
    assert_eq!(report["collections"], json!(["again", "kept", "late"]));
    for (collection, id) in [("again", "new"), ("kept", "stays"), ("late", "new")] {
        assert_eq!(ids(&store, collection), [id]);
    }
}

#[test]
fn values_that_are_equal_today_are_kept_and_reported() {
    let dir = Directory::new();
    let unique = |field: &str| json!({ "name": field, "fields": [field], "unique": true, "sparse": false });
    let listed = json!([{ "name": "c", "options": {}, "indexes": [unique("mail"), unique("n")] }]);
    let documents = [json!({ "_id": "a", "mail": null, "n": 1 }), json!({ "_id": "b", "n": 2 })];
    let (store, report, warnings) = restore(&dir, listed, &documents.map(|it| json!({ "c": "c", "d": it })));
    assert_eq!((&report["restored"], &report["refused_indexes"][0]["index"]), (&json!(2), &json!("mail")));
    assert!(warnings.contains("the index 'mail' of 'c' was not created"), "{warnings}");
    assert_eq!(ids(&store, "c"), ["a", "b"]);
    crate::cli_docs::refused(&["add", "c", r#"{"n":2}"#, "--dir", &store], 1, "'n'");
}

#[test]
fn an_index_of_a_nested_path_returns_beside_a_field_with_that_name() {
    let index = |name: &str| json!({ "name": name, "fields": [format!("{name}.5")], "unique": true, "sparse": true });
    let listed = json!([{ "name": "c", "options": {}, "indexes": [index("PM2"), index("twice")] }]);
    let dir = Directory::new();
    let (_, report, warnings) = restore(&dir, listed.clone(), &[json!({ "c": "c", "d": { "_id": "a", "PM2.5": 1 } })]);
    assert_eq!(report["refused_indexes"], json!([]), "{warnings}");

    let dir = Directory::new();
    let equal = ["a", "b"].map(|id| json!({ "c": "c", "d": { "_id": id, "twice": { "5": 1 } } }));
    let (store, report, _) = restore(&dir, listed, &equal);
    assert_eq!(report["refused_indexes"][0]["index"], "twice");
    assert_eq!(ids(&store, "c"), ["a", "b"]);
}
