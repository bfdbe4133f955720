//! Runs the commands of the page "Coming from MongoDB" in a shell, one after the other.

use crate::cli_docs::Directory;
use crate::docs_files::Served;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const PAGE: &str = include_str!("../../src/guide/from_mongodb.md");

const ADA: &str = r#"{"_id":"ada","age":36,"city":"Graz","tags":["math","art"]}"#;
const BO: &str = r#"{"_id":"bo","age":17,"city":"Graz"}"#;
const CY: &str = r#"{"_id":"cy","age":52,"pets":[{"age":3,"kind":"cat"}]}"#;

/// The expected standard output of a command.
enum Output {
    Lines(&'static [&'static str]),
    Contains(&'static str),
}
use Output::{Contains, Lines};

const TASKS: [(&str, Output); 30] = [
    ("create a collection", Contains("people created")),
    ("insert one", Contains("ada added")),
    ("insert many", Contains("2 added: bo, cy")),
    ("list the collections", Contains("3 documents")),
    ("read by id", Contains(r#""age": 17"#)),
    ("find a range", Lines(&[ADA])),
    ("find in an array", Lines(&[ADA])),
    ("find in an array of objects", Lines(&[CY])),
    ("find null or missing", Lines(&[CY])),
    ("find a pattern", Lines(&[ADA, BO])),
    ("choose fields", Lines(&[r#"{"_id":"ada","age":36}"#, r#"{"_id":"bo","age":17}"#, r#"{"_id":"cy","age":52}"#])),
    ("sort, skip and limit", Lines(&[ADA, BO])),
    ("count", Lines(&["2"])),
    ("list distinct values", Lines(&[r#""art""#, r#""math""#])),
    ("group", Lines(&[r#"{"_id":null,"count":1,"sum_age":52}"#, r#"{"_id":"Graz","count":2,"sum_age":53}"#])),
    ("update by id", Contains("bo is at revision")),
    ("update many", Contains("2 matched, 2 changed")),
    // The task "delete many" finds the inserted document.
    ("update or insert", Contains("synced")),
    ("update one and return it", Lines(&[r#"{"_id":"bo","age":18,"busy":true,"city":"Linz","tags":["new"]}"#])),
    ("create an index", Contains("by_city of people created")),
    ("create a unique index", Contains("by_mail of people created")),
    ("explain a query", Contains("by_city")),
    ("let documents expire", Contains("logins created")),
    ("delete by id", Contains("1 deleted")),
    ("delete many", Contains("1 deleted")),
    ("export", Contains("2 documents exported")),
    ("import", Lines(&["2 documents imported into copies"])),
    ("back up", Contains("4 documents")),
    ("drop a collection", Contains("copies dropped")),
    ("watch changes", Contains(r#"= people {"_id":"ada""#)),
];

fn whole_output(mut shell: Command) -> String {
    let output = shell.output().expect("the shell starts");
    assert!(output.status.success(), "{shell:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A watch has no end, and prints nothing without writes. With `--state`, a first line comes at once.
fn first_event(mut shell: Command) -> String {
    let mut watch = shell.args(["--state", "--for", "90s"]).stdout(Stdio::piped()).spawn().expect("the shell starts");
    let line = BufReader::new(watch.stdout.take().expect("piped")).lines().next();
    watch.kill().expect("the watch stops");
    watch.wait().expect("the watch ends");
    line.expect("an event").expect("text")
}

#[test]
fn the_thirty_tasks_give_the_expected_results() {
    let rows: Vec<_> = PAGE.lines().filter_map(|line| line.strip_suffix("` |")?.split_once("` | `docs ")).collect();
    assert_eq!(rows.len(), TASKS.len());
    let dir = Directory::new();
    let served = Served::start(&dir.path("store"));
    for ((row, arguments), (task, expected)) in rows.into_iter().zip(TASKS) {
        assert!(row.starts_with(&format!("| {task} |")), "{row} is not the task '{task}'");
        let script = format!("exec \"$0\" docs {arguments} --at {} \"$@\"", served.at);
        let mut shell = Command::new("sh");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_nodewright")]).current_dir(dir.path(""));
        let text = if arguments.starts_with("watch") { first_event(shell) } else { whole_output(shell) };
        match expected {
            Lines(lines) => assert_eq!(text.lines().collect::<Vec<_>>(), lines, "{task}"),
            Contains(part) => assert!(text.contains(part), "{task}: {text}"),
        }
    }
}
