//! The ring's file store in a program, without the text protocol.

use crate::wait;
use nodewright::node::{Node, Running};
use nodewright::service::ring::api::RingError;
use nodewright::service::ring::text::reply::ErrorCode;
use std::path::PathBuf;

/// A ring of one node; its directory is removed afterwards.
struct Alone {
    dir: PathBuf,
    node: Running,
}

impl Alone {
    fn start(test: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("nodewright-{test}-{}", std::process::id()));
        let node = Node::new("alone", 0, 5).has_ring(&dir).start().expect("it starts");
        wait::until("the ring answers", || node.ring().list("").map_err(|error| error.to_string()));
        Alone { dir, node }
    }
}

impl Drop for Alone {
    fn drop(&mut self) {
        self.node.stop();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

#[test]
fn a_file_name_with_a_line_break_is_refused_and_executes_nothing() {
    let alone = Alone::start("ring-names");
    let ring = alone.node.ring();
    ring.push("b", "content").expect("stored");
    let name = "a\nFILE DELETE b";
    assert!(matches!(ring.pull(name), Err(RingError::Name(_))));
    assert!(matches!(ring.push(name, "x"), Err(RingError::Name(_))));
    assert!(matches!(ring.delete(name), Err(RingError::Name(_))));
    assert_eq!(&ring.pull("b").expect("still there")[..], b"content");
}

#[test]
fn a_program_stores_reads_lists_and_deletes_files() {
    let alone = Alone::start("ring-program");
    let ring = alone.node.ring();
    // the content looks like an answer of the text protocol
    let stored = ring.push("a b", "ERR nothing\nOK\n").expect("stored");
    assert_eq!((stored.size, stored.copies), (15, 1));
    assert_eq!(&ring.pull("a b").expect("read")[..], b"ERR nothing\nOK\n");
    assert_eq!(ring.stat("a b").expect("there").root, stored.root);
    ring.push("empty", "").expect("stored");
    assert!(ring.pull("empty").expect("read").is_empty());
    let names = |prefix| ring.list(prefix).expect("a list").into_iter().map(|row| row.name).collect::<Vec<_>>();
    assert_eq!((names(""), names("e")), (vec!["a b".to_owned(), "empty".to_owned()], vec!["empty".to_owned()]));
    let deletion = ring.delete("a b").expect("deleted");
    assert!(deletion > stored.version, "versions rise");
    let missing = ring.pull("a b").expect_err("deleted");
    assert!(matches!(missing, RingError::Refused(error) if error.code == Some(ErrorCode::NotFound)));
    assert!(ring.undo("a b").expect("brought back") > deletion);
    let large = vec![7; (64 << 20) + 1];
    ring.push("large", large).expect("stored");
    assert!(matches!(ring.pull("large"), Err(RingError::Cut(_))), "not a part of it");
}
