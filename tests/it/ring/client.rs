//! The public client against real processes.

use super::MIB;
use super::cluster::{Cluster, DEADLINE, content};
use nodewright::error::Effect;
use nodewright::ring::{Client, ClientError, ErrorCode, FolderEntry, PushOptions};
use std::io::{self, Read};
use std::time::Duration;

fn client(ring: &Cluster, nodes: usize) -> Client {
    Client::new((0..nodes).map(|node| ring.address(node).to_string())).timeout(DEADLINE)
}

/// An input that fails.
struct Failing;

impl Read for Failing {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("the source has failed"))
    }
}

#[test]
fn a_client_stores_lists_and_reads_files() {
    let ring = Cluster::start(1, &[]);
    let (client, large) = (client(&ring, 1), content(3 * MIB + 5));
    let first = client.push("a/b/large", &large).expect("is stored");
    let streamed = client.push_from("a/stream", &large[..], PushOptions::default().if_absent()).expect("is stored");
    assert_eq!((streamed.size, &streamed.root), (first.size, &first.root));
    client.push_from("a/empty", io::empty(), PushOptions::default()).expect("is stored");
    assert!(client.pull("a/stream") == Ok(large.clone()) && client.pull("a/empty") == Ok(Vec::new()));
    assert_eq!(client.pull_range("a/b/large", 3 * MIB as u64, 99).as_deref(), Ok(&large[3 * MIB..]));
    assert_eq!(client.pull_range("a/empty", 0, 99), Ok(Vec::new()));

    let names = Vec::from_iter(client.list("a/").map(|row| row.expect("a row").name));
    assert_eq!(names, ["a/b/large", "a/empty", "a/stream"]);
    let entries = Vec::from_iter(client.list_folder("a").map(|entry| entry.expect("a row")));
    assert!(
        matches!(&entries[..], [FolderEntry::Folder(name), FolderEntry::File(_), _] if name == "a/b/"),
        "{entries:?}"
    );

    let mut outdated = client.open("a/stream").expect("is there");
    client.delete("a/stream").expect("is deleted");
    let changed = outdated.read(&mut [0]).expect_err("the version is gone").downcast::<ClientError>();
    assert!(matches!(changed, Ok(ClientError::Changed)), "{changed:?}");
    assert_eq!(client.stat("a/stream").map_err(|error| error.code()), Err(Some(ErrorCode::NotFound)));
    assert!(client.undo("a/stream").is_ok_and(|version| version > streamed.version));
}

#[test]
fn a_push_that_fails_says_so_and_changes_nothing() {
    let ring = Cluster::start(1, &[]);
    let (client, large, any) = (client(&ring, 1), content(MIB), PushOptions::default());
    let before = client.push("file", "before").expect("is stored");
    // An input without an end shows that the client hears a refusal while it sends.
    for options in [any.if_absent(), any.if_version(before.version + 1).size(1 << 40)] {
        let refused = client.push_from("file", io::repeat(7), options).expect_err("the condition fails");
        assert_eq!((refused.code(), refused.effect()), (Some(ErrorCode::Conflict), Effect::NotDone));
    }
    for failed in [
        client.push_from("file", Read::chain(&large[..], Failing), any),
        client.push_from("file", &large[..], any.size(MIB as u64 + 1)),
    ] {
        assert!(matches!(failed, Err(ClientError::Local(_))), "{failed:?}");
    }
    assert!(matches!(client.push("file\nFILE DELETE file", ""), Err(ClientError::Name(_))));
    assert!(matches!(client.clone().token("a\nFILE DELETE file").stat("file"), Err(ClientError::Denied(_))));
    assert_eq!(client.pull("file").as_deref(), Ok(&b"before"[..]));
}

#[test]
#[ignore = "slow"]
fn a_client_goes_on_at_another_node() {
    let mut ring = Cluster::start(3, &[]);
    let (client, large) = (client(&ring, 3), content(24 * MIB));
    client.push("large", &large).expect("is stored");
    let (mut file, mut read) = (client.open("large").expect("is there"), vec![0; 1000]);
    file.read_exact(&mut read).expect("the start");
    ring.kill(0);
    file.read_to_end(&mut read).expect("the rest");
    assert!(read == large);
    client.push("later", "content").expect("is stored");
    (1..3).for_each(|node| ring.kill(node));
    let nobody = client.timeout(Duration::from_millis(300)).delete("later").expect_err("all are down");
    assert!(nobody.is_temporary() && nobody.effect() == Effect::NotDone, "{nobody}");
}
