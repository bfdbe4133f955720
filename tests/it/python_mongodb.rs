//! Compares the query language with mongomock on random requests. The comparison is in `tests/python/mongodb`.
//! `NODEWRIGHT_ROUNDS` shortens it.

use crate::cli_docs::Directory;
use crate::docs_join::Member;
use std::process::Command;

#[test]
#[ignore = "needs Python packages"]
fn random_requests_have_the_results_of_mongomock_with_and_without_indexes() {
    let python = match std::env::var_os("NODEWRIGHT_MONGODB") {
        Some(_) => crate::venv::python("mongodb", &["mongomock==4.3.0", "pymongo==4.21.0"]),
        None => crate::venv::python("mongomock", &["mongomock==4.3.0"]),
    };
    let dir = Directory::new();
    let server = Member::serve(&["--dir", &dir.path("store")]);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/mongodb/compare.py");
    let rounds = std::env::var("NODEWRIGHT_ROUNDS").map(|rounds| format!("--rounds={rounds}"));
    // `-B` keeps Python's cache files out of the source tree.
    let status = Command::new(python).args(["-B", script, &server.http]).args(rounds).status().expect("Python starts");
    assert!(status.success(), "the comparison has failed: see its output");
}
