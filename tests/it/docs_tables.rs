//! An import, an export and a dry run tell what they change.

use crate::cli_docs::{DEADLINE, Directory, command, json, refused};
use crate::docs_files::Served;
use fastrand::Rng;
use nodewright::documents::{HttpClient, HttpClientRequest};
use serde_json::{Value, json as value};
use std::collections::BTreeMap;

struct Desk {
    served: Served,
    dir: Directory,
}

impl Desk {
    fn new() -> Self {
        let dir = Directory::new();
        Desk { served: Served::start(&dir.path("store")), dir }
    }

    fn file(&self, text: &str) -> String {
        std::fs::write(self.dir.path("input"), text).expect("it is written");
        self.dir.path("input")
    }

    #[track_caller]
    fn json(&self, args: &[&str]) -> Vec<Value> {
        json(&[args, &["--at", &self.served.at]].concat())
    }

    #[track_caller]
    fn import(&self, collection: &str, text: &str, flags: &[&str]) -> Value {
        self.json(&[&["import", collection, &self.file(text), "--create"], flags].concat()).remove(0)
    }

    #[track_caller]
    fn says(&self, args: &[&str], status: i32, wanted: &str) {
        let output = command(args).args(["--at", &self.served.at]).output().expect("it starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(status) && text.contains(wanted), "{args:?}: {text}");
    }
}

#[test]
#[ignore = "slow"]
fn a_table_comes_back_equal_or_a_note_names_exactly_the_columns_that_differ() {
    let families = value!([
        [
            "lamp", "a, b", "a;b|c", "x\ty", "\"q\"", "x\r\ny", "x\ry\n", " x ", "=1+1", "'=1", "=\"7\"", "#", "ö🙂",
            "a\\"
        ],
        [0, -7, 2.5, 0.001, 1e-7],
        [1.234, 950, 1e300, u64::MAX],
        [true, false],
        ["10115", "01067", "1.10", "1,5", "1e3"],
        ["2024-02-29", "29.02.2024", "2024-02-29 10:00"],
        ["TRUE", "@home'", "", " "],
        [null, {}, [], [1, "a"]],
    ]);
    let columns = BTreeMap::from([
        ("a", &["a"][..]),
        ("PM2.5", &["PM2.5"]),
        ("No.", &["No."]),
        (r"c\.d", &["c.d"]),
        ("c.d", &["c", "d"]),
        ("y.2024", &["y", "2024"]),
        ("5", &["5"]),
        ("Town, land", &["Town, land"]),
        ("$ net", &["$ net"]),
        ("=x", &["=x"]),
        (r"x\y", &[r"x\y"]),
        (" pad", &[" pad"]),
        ("p;q;r", &["p;q;r"]),
    ]);
    let (desk, mut equal) = (Desk::new(), 0);
    for seed in 0..24 {
        let mut random = Rng::with_seed(seed);
        let mut documents = Vec::from_iter((0..random.u8(1..6)).map(|id| value!({"_id": format!("0{id}")})));
        for names in columns.values() {
            let family = random.usize(..if seed % 2 == 0 { 2 } else { 8 });
            let is_used = random.bool();
            for document in documents.iter_mut().filter(|_| is_used) {
                let family = if seed % 2 == 1 && random.u8(..8) == 0 { random.usize(..8) } else { family };
                let cell = random.choice(families[family].as_array().expect("a list")).expect("not empty");
                if random.u8(..5) > 0 {
                    *names.iter().fold(document, |object, name| &mut object[name]) = cell.clone();
                }
            }
        }
        let (old, new, table) =
            (format!("old{seed}"), format!("new{seed}"), desk.dir.path(if seed % 3 == 0 { "t.tsv" } else { "t.csv" }));
        desk.import(&old, &value!(documents).to_string(), &[]);
        let notes: Vec<String> =
            serde_json::from_value(desk.json(&["export", &old, &table])[0]["notes"].take()).expect("texts");
        desk.json(&["import", &new, &table, "--create"]);
        let copies = desk.json(&["export", &new]);
        assert_eq!((copies.len(), notes.is_empty()), (documents.len(), copies == documents), "seed {seed}: {notes:?}");
        equal += usize::from(notes.is_empty());
        for (column, names) in &columns {
            let pointer = format!("/{}", names.join("/"));
            let differs = documents.iter().zip(&copies).any(|(a, b)| a.pointer(&pointer) != b.pointer(&pointer));
            assert_eq!(
                differs,
                notes.iter().any(|note| note.contains(&format!("column '{column}'"))),
                "seed {seed}, {column}: {notes:?}"
            );
        }
    }
    assert!(equal > 0, "plain texts and numbers survive");
}

#[test]
fn an_upsert_names_the_fields_that_it_drops_inside_lists() {
    let desk = Desk::new();
    desk.import("t", r#"{"_id":"a","tags":[{"x":1,"y":2},{"y":3,"z":[{"n":4}]}],"sizes":[1,2]}"#, &[]);
    let report = desk.import("t", r#"{"_id":"a","tags":[{"x":{"more":1}}],"sizes":[1]}"#, &["--upsert"]);
    assert_eq!(report["dropped"], value!({"tags.y": 1, "tags.z.n": 1}));
}

#[test]
fn an_export_names_the_rows_that_an_import_skips() {
    let desk = Desk::new();
    desk.import("t", r#"{"_id":"a","mail":"x"} {"_id":"b"}"#, &[]);
    desk.says(&["export", "t", &desk.dir.path("t.csv"), "--fields=-_id"], 0, "an import skips 1 blank row");
}

#[test]
fn an_upsert_and_its_dry_run_report_the_same_losses() {
    let desk = Desk::new();
    desk.import("t", r#"{"_id":"a","zip":"10115","y":{"m":1,"n":2}} {"_id":"b","mail":"x"}"#, &[]);
    let (before, table) = (desk.json(&["export", "t"]), "_id,zip,y.m\na,10115,1\nb,2,\nc,3,\n");
    desk.says(&["import", "t", &desk.file(table), "--dry-run"], 1, "line 2: the id 'a' exists");
    for (flags, imported) in [(&["--upsert", "--dry-run"][..], 0), (&["--upsert", "--batch", "2"], 3)] {
        assert_eq!(desk.json(&["export", "t"]), before);
        let report = desk.import("t", table, flags);
        assert_eq!(["imported", "new", "replaced"].map(|name| report[name].clone()), [imported, 1, 2]);
        assert_eq!(report["dropped"], value!({"mail": 1, "y.n": 1}));
        assert!(report["notes"].to_string().contains("column 'zip' gives a number"), "{report}");
    }
    assert_eq!(desk.import("u", table, &["--dry-run"])["new"], 3);
    desk.says(&["import", "u", &desk.file(table), "--dry-run"], 1, "no collection");
    let folder = desk.dir.path("new");
    json(&["import", "t", &desk.file(table), "--create", "--dry-run", "--dir", &folder]);
    refused(&["import", "t", &desk.file(table), "--dry-run", "--dir", &folder], 1, "no store");
    assert!(!std::path::Path::new(&folder).exists());
}

#[test]
fn a_needless_backslash_deletes_no_document() {
    let desk = Desk::new();
    desk.import("t", r#"{"price":{"net":1}} {"price.net":1} {"air":{"PM2.5":1}}"#, &[]);
    for (filter, spelling) in
        [(r#"{"price\\.net":{"$ne":1}}"#, r#""price.net""#), (r#"{"air\\.PM2\\.5":{"$ne":1}}"#, r#""air.PM2\\.5""#)]
    {
        desk.says(
            &["delete", "t", "--where", filter, "--no-field-check"],
            1,
            &format!("write that field as {spelling}"),
        );
    }
    // A clean-up can be repeated.
    for _ in 0..2 {
        desk.says(&["patch", "t", "--where", r#"{"price\\.net":1}"#, r#"{"$unset":{"price\\.net":""}}"#], 0, "");
    }
    assert_eq!(desk.json(&["export", "t"]).len(), 3);
}

#[test]
fn no_conversion_loses_a_value_in_silence() {
    let desk = Desk::new();
    desk.import("t", r#"[{"_id":null,"a":1},{"A":2,"_id":null},{"_id":null}]"#, &["--upsert"]);
    assert_eq!(desk.json(&["export", "t"]).len(), 3);
    for (text, flag, status, told) in [
        (r#"{"_id":7} {"_id":"7"}"#, "--upsert", 1, "become equal"),
        (r#"{"_id":{"$oid":"ab"}} {"_id":"ab"}"#, "--upsert", 1, "become equal"),
        (r#"{"a":1} {"a":2}"#, "--upsert", 0, "2 new, 0 replaced; 2 without an id"),
        (r#"{"_id":"k","a":1} {"_id":"k"}"#, "--upsert", 0, "1 new, 1 replaced, 1 of them from this input"),
        (r#"{"a":1,"a":2}"#, "--no-convert", 1, "two values for 'a'"),
        (r#"{"a":0.10000000000000001,"b":12345678901234567.89}"#, "--no-convert", 0, "1 number, first 1234"),
        ("k,t\na,1.5\nb,-999.0\nc,-999\n", "--missing=-999", 0, "'-999.0' in line 3 is a value"),
        ("k,a\u{a0}b\n1,2\n", "--upsert", 0, "invisible sign U+00A0"),
        ("genres\nDrama|Comedy\nAction|Crime\nHorror|Drama\nWar\n", "--upsert", 1, "header of one column"),
        ("to\na@x.org;b@x.org\nc@x.org;d@y.org\ne@x.org;f@x.org\n", "--upsert", 1, "header of one column"),
        ("Contacts\nname,town,job\nAda,Graz,cook\nBob,Linz\nCy,Wien,smith\n", "--upsert", 0, "header is line 2"),
        ("\u{feff}\u{feff}_id,a\nk,1\n", "--upsert", 0, "invisible sign U+FEFF"),
    ] {
        desk.says(&["import", "t", &desk.file(text), flag], status, told);
    }
}

#[test]
fn a_batch_without_ids_is_imported_once_with_its_key_and_a_late_repetition_is_refused() {
    let (desk, flags) = (Desk::new(), ["--batch", "2", "--key", "6e776e6f0123456789abcdef00000001"]);
    desk.import("t", "{} {}", &flags);
    desk.import("t", "{} {} {}", &[&flags[..], &["--key-until", "2999-01-01T00:00:00Z"]].concat());
    let (file, late) =
        (desk.file("{}"), ["--key", "6e776e6f0123456789abcdef00000009", "--key-until", "2020-01-01T00:00:00Z"]);
    for write in [&["import", "t", &file][..], &["add", "new", "{}", "--create"], &["delete", "t", "--where", "{}"]] {
        desk.says(&[write, &late].concat(), 1, "could take effect twice");
    }
    desk.says(&[&["import", "t", &file, "--json"], &late[..]].concat(), 1, r#""in_doubt":[1,1]"#);
    desk.says(&["count", "new"], 1, "no collection");
    assert_eq!(desk.json(&["export", "t"]).len(), 3);
}

#[test]
fn a_dry_run_foretells_a_write_by_filter() {
    let desk = Desk::new();
    desk.import("t", "_id,n,t\na,1,x\nb,2,x\nc,3,x\nd,4,x\n", &[]);
    desk.says(&["delete", "t", "a", "--dry-run"], 2, "belongs to --where");
    desk.says(&["patch", "t", "a", "{}", "--dry-run"], 2, "belongs to --where");
    desk.says(&["patch", "t", "--where", "{}", r#"{"$inc":{"t":1}}"#, "--dry-run"], 1, "does not fit 'a'");
    for write in [
        &["patch", "t", "--where", "{}", r#"{"$max":{"n":2}}"#][..],
        &["patch", "t", "--where", r#"{"n":9}"#, r#"{"t":"y"}"#, "--upsert"],
        &["delete", "t", "--where", "{}", "--after", "a", "--limit", "2"],
        &["delete", "t", "--exact", r#"{"n":4}"#],
    ] {
        let counts = |report: &Value| ["matched", "changed", "deleted", "inserted"].map(|name| report[name].clone());
        let before = desk.json(&["export", "t"]);
        let forecast = counts(&desk.json(&[write, &["--dry-run"]].concat())[0]);
        assert_eq!(desk.json(&["export", "t"]), before);
        assert_eq!(counts(&desk.json(write)[0]), forecast, "{write:?}");
    }
}

#[test]
fn the_name_of_a_column_works_or_the_answer_has_its_spelling() {
    let desk = Desk::new();
    desk.import("t", "_id,PM2.5,No.,$ net,\"Town, land\",n\na,1,1,5,x,5\nb,2,2,6,y,NA\n", &[]);
    for (args, status, told) in [
        (&["delete", "t", "--where", r#"{"PM2.5":{"$ne":1}}"#][..], 1, r#""PM2\\.5""#),
        (&["patch", "t", "a", r#"{"$inc":{"PM2.5":1}}"#], 1, r#""PM2\\.5""#),
        (&["patch", "t", "--where", "{}", r#"{"$inc":{"PM2.5":1}}"#, "--dry-run"], 1, r#""PM2\\.5""#),
        (&["watch", "t", "--where", r#"{"PM2.5":1}"#, "--for", "60s"], 1, r#""PM2\\.5""#),
        (&["count", "t", r#"{"No.":1}"#], 1, r#""No\\.""#),
        (&["find", "t", "--fields", "Town, land"], 1, r"'Town\, land'"),
        (&["group", "t", "--by", "Town, land"], 1, r"'Town\, land'"),
        (&["group", "t", "--by", r"Town\, land", "--sum", r"PM2\.5"], 0, r#"{"_id":"y","count":1,"sum_PM2__5":2}"#),
        (&["group", "t", "--sum", "n"], 0, r#"no number, such as "NA""#),
        (&["export", "t", "--format", "csv"], 0, r#"_id,$ net,No.,PM2.5,"Town, land",n"#),
        (&["export", "t", "--where", r#"{"_id":1}"#], 1, "is a string"),
        (&["delete", "t", "--where", r#"{"\\$ net":5}"#], 0, "1 deleted"),
    ] {
        desk.says(args, status, told);
    }
}

#[test]
fn an_empty_example_deletes_nothing() {
    let desk = Desk::new();
    desk.import("t", "{} {}", &[]);
    desk.says(&["delete", "t", "--exact", "{}"], 1, "matches all documents");
    desk.says(&["delete", "t", "--exact", "{}", "--dry-run"], 1, "matches all documents");
    desk.says(&["delete", "t", "--where", "{}"], 0, "2 deleted");
}

#[test]
fn a_date_in_the_spelling_of_the_imported_file_selects_nothing() {
    let desk = Desk::new();
    desk.import("t", "_id,paid,at\na,15.03.2024,2024-03-01 08:00:00\nb,20.06.2031,2024-03-01 20:00:00\n", &[]);
    let (paid, at) = (r#"{"paid":{"$lt":"31.12.2020"}}"#, r#"{"at":{"$gt":"2024-03-01 12:00:00"}}"#);
    let (stored, respelled) = (r#"such as "2024-03-15""#, r#"write "2024-03-01T12:00:00""#);
    for (args, status, told) in [
        (&["delete", "t", "--where", paid][..], 1, stored),
        (&["delete", "t", "--where", at, "--batches"], 1, respelled),
        (&["find-and-delete", "t", at], 1, respelled),
        (&["count", "t", r#"{"paid":"15.03.2024"}"#], 1, stored),
        (&["watch", "t", "--where", at, "--for", "60s"], 1, respelled),
        (&["patch", "t", "a", r#"{"paid":"16.03.2024"}"#], 1, stored),
        (&["find-and-update", "t", "{}", r#"{"$max":{"at":"2024-03-01 12:00:00"}}"#], 1, respelled),
        (&["delete", "t", "--where", r#"{"at":{"$gt":"2024-03-01T12:00:00"}}"#], 0, "1 deleted"),
        (&["patch", "t", "a", r#"{"paid":"2024-03-16"}"#], 0, "a is at revision"),
        (&["patch", "t", "a", r#"{"paid":"16.03.2024"}"#, "--no-field-check"], 0, "a is at revision"),
    ] {
        desk.says(args, status, told);
    }
}

#[test]
fn filters_and_patches_take_the_types_of_mongodb() {
    let desk = Desk::new();
    let document = |id: &str, day: &str| value!({"_id": {"$oid": id}, "at": {"$date": format!("{day}T00:00:00Z")}});
    desk.import("t", &value!([document("a1", "2024-03-01"), document("b2", "2024-02-29")]).to_string(), &[]);
    let patch = r#"{"$set":{"seen":{"$date":0}}}"#;
    for (args, status, told) in [
        (&["delete", "t", "--where", r#"{"at":{"$lt":"2024-03-01T00:00:00Z"}}"#][..], 1, "T00:00:00.000Z\""),
        (&["delete", "t", "--where", r#"{"at":{"$lt":{"$date":"2024-03-01T00:00:00Z"}}}"#], 0, "1 deleted"),
        (&["patch", "t", "--where", r#"{"_id":{"$in":[{"$oid":"a1"}]}}"#, patch], 0, "1 changed"),
        (&["find", "t"], 0, r#""seen":"1970-01-01T00:00:00.000Z""#),
    ] {
        desk.says(args, status, told);
    }
}

#[test]
fn a_filter_that_can_exclude_nothing_writes_nothing() {
    let desk = Desk::new();
    desk.import("t", r#"{"zip":10115,"Status":"keep","pets":[{"kind":"cat"}]} {"zip":80331,"Status":"old"}"#, &[]);
    for (filter, field) in [
        (r#"{"zip":{"$ne":"10115"}}"#, "'zip' of the type string"),
        (r#"{"status":{"$nin":["keep"]}}"#, "'status' of the type string"),
        (r#"{"$nor":[{"zip":{"$regex":"^1"}}]}"#, "'zip' of the type string"),
        (r#"{"status":null}"#, "'status',"),
        (r#"{"status":{"$exists":false}}"#, "'status',"),
        (r#"{"pets":{"$elemMatch":{"Kind":{"$ne":"cat"}}}}"#, "'pets.Kind'"),
    ] {
        desk.says(&["delete", "t", "--where", filter], 1, field);
    }
    desk.says(&["patch", "t", "--where", r#"{"zip":{"$ne":"1"}}"#, r#"{"n":1}"#], 1, "--no-field-check");
    // The first attempt removes the field, and the repetition still gets its result.
    let (others, key) = (r#"{"Status":{"$ne":"x"}}"#, "ab".repeat(16));
    for _ in 0..2 {
        desk.says(&["patch", "t", "--where", others, r#"{"Status":null}"#, "--key", &key], 0, "2 changed");
    }
    desk.says(&["delete", "t", "--where", r#"{"zip":{"$ne":10115}}"#], 0, "1 deleted");
    desk.says(&["delete", "t", "--where", others, "--no-field-check"], 0, "1 deleted");
    desk.says(&["delete", "t", "--where", others], 0, "0 deleted");
}

#[test]
fn a_refused_document_creates_no_collection() {
    let desk = Desk::new();
    desk.says(&["add", "new", "{}", r#"{"_id":1}"#, "--create"], 1, "is not a string");
    desk.says(&["count", "new"], 1, "no collection");
}

#[test]
fn a_request_that_other_systems_read_differently_is_refused() {
    let desk = Desk::new();
    desk.import("t", r#"{"_id":"u","role":"guest"}"#, &[]);
    let mut client = HttpClient::new([&desk.served.at]).timeout(DEADLINE);
    let mut merge = |patch: Value| {
        let request = HttpClientRequest::new("PATCH", "/v1/collections/t/documents/u").json(&patch);
        client.call(request.header("content-type", "Application/Merge-Patch+JSON; charset=utf-8")).map(drop)
    };
    assert_eq!(merge(value!({"$set": {"role": "admin"}})).map_err(|problem| problem.status), Err(400));
    assert_eq!(merge(value!({"name": "Ada"})), Ok(()));
    assert_eq!(desk.json(&["export", "t"]), [value!({"_id": "u", "name": "Ada", "role": "guest"})]);
    assert!(client.find("t", &value!({"limit": 0})).is_err_and(|problem| problem.message.contains("at least 1")));
    desk.says(&["delete", "t", "--where", r#"{"role":{"$regex":"^g++uest"}}"#], 1, "possessive");
}
