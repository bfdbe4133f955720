//! Tests for a read-only directory with an in-memory overlay.

use super::disk::Directory;
use crate::component::{DiskDone, DiskOp};
use crate::runtime::directory::Overlay;
use crate::runtime::disk;
use std::io::ErrorKind;

fn files(dir: &std::path::Path) -> Vec<(String, u64, Vec<u8>)> {
    let files = disk::list(dir).expect("listed").into_iter();
    files.map(|(name, length)| (name.clone(), length, std::fs::read(dir.join(name)).expect("read"))).collect()
}

#[test]
fn all_operations_see_their_changes_and_the_directory_stays_as_it_is() {
    let dir = Directory::new("overlay");
    std::fs::write(dir.path().join("old"), b"content").expect("written");
    std::fs::write(dir.path().join("gone"), b"x").expect("written");
    let before = files(&dir.path());
    let mut overlay = Overlay::new(dir.path());
    let name = |name: &str| name.to_string();
    for op in [
        DiskOp::WriteAt { name: name("old"), offset: 9, bytes: "end".into() },
        DiskOp::Append { name: name("log/new"), bytes: "ab".into() },
        DiskOp::Allocate { name: name("log/new"), bytes: 4 },
        DiskOp::Sync { name: name("log/new") },
        DiskOp::Rename { from: name("gone"), to: name("moved") },
        DiskOp::Replace { name: name("whole"), bytes: "w".into() },
        DiskOp::Remove { name: name("whole") },
        DiskOp::SyncDir { name: name("log") },
    ] {
        overlay.perform(op.clone()).unwrap_or_else(|error| panic!("{op:?}: {error}"));
    }
    let mut read = |file: &str| match overlay.perform(DiskOp::Read { name: name(file), offset: 0, bytes: 100 }) {
        Ok(DiskDone::Read(bytes)) => Ok(bytes),
        Ok(_) => panic!("no bytes"),
        Err(error) => Err(error.kind()),
    };
    assert_eq!(read("old").as_deref(), Ok(&b"content\0\0end"[..]));
    assert_eq!(read("log/new").as_deref(), Ok(&b"ab\0\0"[..]));
    assert_eq!((read("moved").as_deref(), read("gone")), (Ok(&b"x"[..]), Err(ErrorKind::NotFound)));
    let mut list = |dir: &str| match overlay.perform(DiskOp::List { name: name(dir) }) {
        Ok(DiskDone::List(files)) => files,
        other => panic!("{other:?}"),
    };
    assert_eq!(list(""), [(name("moved"), 1), (name("old"), 12)]);
    assert_eq!(list("log"), [(name("new"), 4)]);
    assert!(matches!(overlay.perform(DiskOp::read_uncached("moved", 0, 9)), Ok(DiskDone::Read(bytes)) if bytes == "x"));
    assert_eq!(files(&dir.path()), before);
    assert!(!dir.path().join("log").exists());
}
