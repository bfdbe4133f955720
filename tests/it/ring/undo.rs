//! `ring rm --if-version`, `ring undo -r`, `ring list --deleted`, and the names in `ring scrub`.

use super::cluster::{Cluster, content};
use nodewright::ring::{Client, ErrorCode};
use std::process::Command;

#[track_caller]
fn run(ring: &Cluster, args: &str, status: i32) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
    command.arg("ring").args(args.split(' ')).args(["--at", &ring.address(0).to_string()]);
    let output = command.output().expect("the command starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{args}: {text}");
    text
}

#[test]
fn a_deleted_folder_comes_back_and_newer_files_stay() {
    let ring = Cluster::start(1, &[]);
    let client = Client::new([ring.address(0).to_string()]);
    ["t/a", "t/deep/b", "t/c", "other"].iter().for_each(|name| ring.stores(0, name, b"old"));
    let version = client.stat("other").expect("is there").version;
    assert_eq!(client.delete_if_version("other", version - 1).map_err(|it| it.code()), Err(Some(ErrorCode::Conflict)));
    run(&ring, "rm other --if-version 1", 1);
    run(&ring, &format!("rm other t/a --if-version {version}"), 2);
    run(&ring, &format!("rm other --if-version {version}"), 0);
    run(&ring, "rm -r t", 0);
    ring.stores(0, "t/c", b"new");
    assert_eq!(run(&ring, "list --deleted --json", 0).lines().count(), 3);
    assert!(run(&ring, "undo -r t", 0).starts_with("2 files brought back"));
    run(&ring, "undo -r t", 5);
    assert_eq!([ring.pull(0, "t/deep/b"), ring.pull(0, "t/c")], [b"old", b"new"]);
    run(&ring, "undo t/c", 0);
    assert_eq!(ring.pull(0, "t/c"), b"old");
}

#[test]
fn a_scrub_names_the_file_of_a_bad_copy() {
    let ring = Cluster::start(1, &[]);
    ring.stores(0, "a photo", &content(100_000));
    ["scrub", "heal", "status"].iter().for_each(|command| _ = run(&ring, command, 0));
    std::fs::write(ring.part(0, "content"), "other bytes").expect("is written");
    assert!(run(&ring, "scrub", 1).contains("part 1 of a photo\n"));
    assert!(run(&ring, "scrub --json", 1).contains(r#""name":"a photo""#));
}
