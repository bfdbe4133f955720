//! Tests a ring of real processes with `netcat`-style clients, kills, damaged files and forbidden requests.

mod client;
mod cluster;
mod faults;
mod folders;
mod interrupted;
mod members;
mod old_verbs;
mod separate;
mod slow_clients;
mod undo;
mod versions;
mod web_pages;

use crate::wait;
use cluster::{Cluster, DEADLINE, content};
use std::fs;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::time::Instant;

const MIB: usize = 1 << 20;

#[test]
#[ignore = "slow"]
fn what_was_acknowledged_survives_the_kill_of_all_nodes() {
    let mut ring = Cluster::start(3, &["--visible-parts"]);
    let (small, large) = (content(3), content(7 * MIB + 13));
    ring.stores(0, "small", &small);
    ring.stores(1, "a large one", &large);
    (0..3).for_each(|node| ring.kill(node));
    (0..3).for_each(|node| ring.spawn(node));
    for node in 0..3 {
        assert_eq!(ring.pull(node, "small"), small, "as soon as a node answers");
        assert!(ring.pull(node, "a large one") == large, "bit for bit");
    }
    for node in 0..3 {
        wait::state("what was committed lies in content/", || ring.files(node, "content"), |parts| parts.len() >= 2);
    }
    // Parts are plain files, and their concatenation is the original file.
    let mut parts: Vec<_> = (0..3).flat_map(|node| ring.files(node, "content")).collect();
    parts.retain(|path| path.to_string_lossy().contains("a%20large%20one"));
    parts.sort_by_key(|path| path.file_name().map(ToOwned::to_owned));
    let names: Vec<_> = parts.iter().filter_map(|path| path.file_name()?.to_str()).collect();
    let expected: Vec<String> = (1..=3).map(|part| format!("a%20large%20one.part-00{part}-of-003")).collect();
    assert_eq!(names, expected);
    let joined: Vec<u8> = parts.iter().flat_map(|path| fs::read(path).expect("a part")).collect();
    assert!(joined == large);
    // deleted, and brought back
    let version = |answer: &str| -> u64 {
        let version = answer.split([' ', '\n']).rev().find_map(|word| word.strip_prefix('v')?.parse().ok());
        version.unwrap_or_else(|| panic!("{answer} names no version"))
    };
    let deleted = version(&ring.text(2, "FILE DELETE small\n"));
    assert_eq!(ring.text(0, "FILE PULL small\n"), "ERR file not found\n");
    let undone = version(&ring.text(1, "FILE UNDO small\n"));
    assert!(undone > deleted);
    assert_eq!(ring.pull(0, "small"), small);
    // A conditional push.
    let refused = ring.text(0, "FILE PUSH-IF none 2 small\nxy");
    assert!(refused.starts_with("ERR CONFLICT"), "{refused}");
    let done = ring.text(0, &format!("FILE PUSH-IF {undone} 2 small\nxy"));
    assert!(done.contains(" copies=2") && version(&done) > undone, "{done}");
}

#[test]
#[ignore = "slow"]
fn less_durable_levels_are_named_and_outlive_processes_too() {
    for level in ["group", "none"] {
        let mut ring = Cluster::start(3, &["--durability", level]);
        let content = content(5 * MIB);
        ring.stores(0, "file", &content);
        let receipt = ring.push(0, "small", b"abc");
        assert!(receipt.ends_with(&format!(" copies=2 durability={level}\nOK\n")), "{receipt}");
        (0..3).for_each(|node| ring.kill(node));
        (0..3).for_each(|node| ring.spawn(node));
        for node in 0..3 {
            assert_eq!(ring.pull(node, "small"), b"abc", "{level}");
            assert!(ring.pull(node, "file") == content, "{level}: the system has what was written");
        }
    }
}

#[test]
#[ignore = "slow"]
fn names_and_sizes_are_kept_or_refused() {
    let ring = Cluster::start(3, &["--visible-parts"]);
    let kept = [
        "-rf",
        " a b ",
        "a,b",
        "say \"x\"",
        "%2e%2e",
        "a\\b",
        "x",
        "x.part-001-of-003",
        "\u{1F40D}",
        "\u{e9}",
        "e\u{301}",
        &"n".repeat(255),
        &"n".repeat(1024),
        "d/e/f",
        ".hidden",
        "...",
    ];
    for (at, name) in kept.iter().enumerate() {
        ring.stores(at % 3, name, format!("of {name}").as_bytes());
    }
    for name in kept {
        assert_eq!(ring.pull(1, name), format!("of {name}").into_bytes(), "{name:?}");
    }
    let listed = ring.text(2, "FILE LIST\n");
    assert_eq!(listed.lines().count(), kept.len() + 1, "{listed}");
    assert!(listed.contains("\"say \"\"x\"\"\",") && listed.contains("\"a,b\","), "{listed}");
    let long = "n".repeat(1025);
    for name in
        [&b"../x"[..], b"/etc/x", b"a/../../b", b".", b"..", b"a\tb", b"a\0b", b"a\rb", b"\xff\xfe", long.as_bytes()]
    {
        let mut request = b"FILE PUSH 4 ".to_vec();
        request.extend_from_slice(name);
        request.extend_from_slice(b"\nbodyNODE PING\n");
        let answer = String::from_utf8_lossy(&ring.say(0, &request)).into_owned();
        assert!(answer.starts_with("ERR NAME") && answer.ends_with("\nPONG\n"), "{name:?}: {answer}");
    }
    for node in 0..3 {
        for directory in ["content", "backup"] {
            let outside =
                |path: &std::path::PathBuf| !path.is_file() || path.parent() != Some(&ring.dir(node).join(directory));
            assert!(!ring.files(node, directory).iter().any(outside), "all lie in one directory");
        }
    }
    for size in [0, 1, 2, 3, 4, MIB - 1, MIB, MIB + 1, 3 * MIB - 1, 3 * MIB, 3 * MIB + 1] {
        let bytes = content(size);
        ring.stores(size % 3, "sized", &bytes);
        assert!(ring.pull((size + 1) % 3, "sized") == bytes, "{size}");
    }
    for size in ["-1", "1e3", "9223372036854775808", "99999999999999999999999", "", "x"] {
        let answer = ring.text(0, &format!("FILE PUSH {size} a\n"));
        assert!(answer.starts_with("ERR invalid size for FILE PUSH"), "{size}: {answer}");
    }
    ring.stores(0, "zeros before", b"x");
    assert!(ring.text(0, "FILE PUSH 0003 zeros\nabc").contains("\nSTORED 3 "));
    let missing = ring.text(0, "FILE PUSH 3\n");
    assert_eq!(missing, "ERR missing file name for FILE PUSH\n");
}

#[test]
#[ignore = "slow"]
fn clients_that_do_not_behave_harm_nobody() {
    let ring = Cluster::start(3, &[]);
    ring.stores(0, "there", b"all the time");
    // A client that closes its sending side in the middle of a push.
    let mut early = ring.connect(1);
    early.write_all(b"FILE PUSH 5000000 early\nonly this").expect("taken");
    early.shutdown(Shutdown::Write).expect("half closed");
    let mut answer = String::new();
    early.read_to_string(&mut answer).expect("an answer");
    assert!(answer.starts_with("ERR the body ended before its 5000000 bytes"), "{answer}");
    // A client that disconnects in the middle of a push.
    let mut gone = ring.connect(2);
    gone.write_all(b"FILE PUSH 5000000 gone\nonly this").expect("taken");
    drop(gone);
    // A client that sends more bytes than it announced.
    let more = ring.text(0, "FILE PUSH 3 more\nabcNODE PING\r\nnode ping\nFOO\n");
    assert!(more.ends_with("PONG\nPONG\nERR unknown command namespace: 'FOO'\n"), "{more}");
    // byte by byte
    let mut slow = ring.connect(0);
    for byte in b"FILE PULL there\n" {
        slow.write_all(&[*byte]).expect("taken");
    }
    let mut heard = String::new();
    slow.read_to_string(&mut heard).expect("an answer");
    assert_eq!(heard, "all the time");
    // a line that does not end
    let mut endless = ring.connect(0);
    let _ = endless.write_all(&vec![b'x'; MIB]); // it may be cut off
    let mut heard = Vec::new();
    let _ = endless.read_to_end(&mut heard); // the connection may be reset while sending
    assert!(heard.is_empty() || heard.starts_with(b"ERR the line is longer"), "{:?}", String::from_utf8_lossy(&heard));
    for verb in [
        "NODE HEAL-HOP t a",
        "NETMAP SET 1=Alive",
        "TOPOLOGY DONE x",
        "FILE TAGS-SET a:1:2:3",
        "FILE NOTIFY-CHUNK-SAVED a",
    ] {
        assert_eq!(ring.text(0, &format!("{verb}\n")), "ERR node verb\n");
    }
    // Many idle connections.
    let idle: Vec<_> = (0..2000).map(|_| ring.connect(0)).collect();
    assert_eq!(ring.pull(0, "there"), b"all the time", "they delay nobody");
    drop(idle);
    // Many clients stay connected after a reply. The oldest connections make room for new ones.
    let answered = |_| {
        let (mut stream, mut pong) = (ring.connect(1), [0; 5]);
        stream.write_all(b"NODE PING\n").expect("taken");
        stream.read_exact(&mut pong).expect("an answer");
        assert_eq!(&pong, b"PONG\n");
        stream
    };
    let crowd: Vec<_> = (0..300).map(answered).collect();
    assert_eq!(ring.pull(1, "there"), b"all the time", "they keep nobody out");
    drop(crowd);
    // The failed pushes must leave no staged files.
    for node in 0..3 {
        wait::state("no staged file is left", || ring.files(node, "stage"), Vec::is_empty);
    }
    let listed = ring.until(1, "FILE LIST\n", |answer| !answer.starts_with("ERR"));
    assert!(!listed.contains("early") && !listed.contains("gone") && listed.contains("more"), "{listed}");
}

#[test]
#[ignore = "slow"]
fn damage_is_found_and_repaired_and_a_lost_disk_is_filled_again() {
    let mut ring = Cluster::start(3, &[]);
    let bytes = content(5 * MIB + 77);
    ring.stores(0, "precious", &bytes);
    let flipped = ring.part(0, "content");
    let mut damaged = fs::read(&flipped).expect("read");
    damaged[1000] ^= 1;
    fs::write(&flipped, &damaged).expect("written");
    let truncated = ring.part(1, "content");
    fs::OpenOptions::new().write(true).open(&truncated).and_then(|file| file.set_len(10)).expect("cut");
    let gone = ring.part(2, "content");
    fs::remove_file(&gone).expect("removed");
    for node in 0..3 {
        assert!(ring.pull(node, "precious") == bytes, "from the backups");
    }
    let whole = |answer: &str| answer.starts_with("OK") && answer.contains("bad=0");
    ring.until(1, "FILE SCRUB precious\n", whole);
    for path in [&flipped, &truncated, &gone] {
        wait::eventually("it is there again", || path.exists());
    }
    assert!(!ring.files(0, "quarantine").is_empty(), "what was wrong is kept aside");
    // a disk is lost
    ring.kill(2);
    fs::remove_dir_all(ring.dir(2)).expect("wiped");
    assert!(ring.pull(0, "precious") == bytes, "from the others");
    ring.spawn(2);
    // A scrub covers only connected nodes, so check the new disk directly.
    let parts = || (ring.files(2, "content").len(), ring.files(2, "backup").len());
    wait::state("both parts are on the new disk", parts, |parts| *parts == (1, 1));
    ring.until(0, "FILE SCRUB\n", whole);
    // Remove read permission. This has no effect for root.
    let locked = ring.part(0, "content");
    let mode = |mode| fs::set_permissions(&locked, std::os::unix::fs::PermissionsExt::from_mode(mode)).expect("set");
    mode(0o000);
    match fs::File::open(&locked) {
        Ok(_) => crate::skipped::not_tested("a part that nobody may read, because root reads it"),
        Err(_) => assert!(ring.pull(1, "precious") == bytes, "from the backup"),
    }
    mode(0o644);
    // Kill two neighbouring nodes.
    ring.kill(0);
    ring.kill(1);
    let (first, second) = (ring.port(0), ring.port(1));
    let answer = ring.text(2, "FILE PULL precious\n");
    assert!(answer.starts_with("ERR UNAVAILABLE no majority "), "{answer}");
    let answer = ring.text(2, "STALE FILE PULL precious\n");
    assert!(answer.starts_with("ERR UNAVAILABLE part "), "{answer}");
    assert!(answer.contains(&first) && answer.contains(&second), "{answer}");
    let refused = ring.push(2, "new", b"x");
    assert!(refused.starts_with("ERR UNAVAILABLE"), "{refused}");
    ring.spawn(0);
    ring.spawn(1);
    let until = Instant::now() + DEADLINE;
    while ring.pull(2, "precious") != bytes {
        assert!(Instant::now() < until, "they are back");
    }
}

#[test]
fn a_directory_has_one_node() {
    let ring = Cluster::start(1, &[]);
    ring.stores(0, "alone", b"x");
    let second = Cluster::start(1, &[]);
    let output = second.command(0, &ring.dir(0)).output().expect("the command runs");
    assert!(!output.status.success(), "its port and its directory are in use");
    assert_eq!(ring.pull(0, "alone"), b"x");
}

#[test]
fn a_killed_entry_node_leaves_a_file_whole_or_absent() {
    let mut ring = Cluster::start(3, &[]);
    let before = content(100_000);
    ring.stores(1, "both", &before);
    for round in 0..4 {
        let bytes = content(3 * MIB + round);
        let mut stream = ring.connect(0);
        let mut request = format!("FILE PUSH {} both\n", bytes.len()).into_bytes();
        request.extend_from_slice(&bytes);
        let upto = request.len() * (round + 1) / 4;
        stream.write_all(&request[..upto]).expect("taken");
        ring.kill(0);
        let read = |node: usize| {
            let until = Instant::now() + DEADLINE;
            loop {
                let answer = ring.pull(node, "both");
                if !answer.starts_with(b"ERR UNAVAILABLE") {
                    return answer;
                }
                assert!(Instant::now() < until, "{}", String::from_utf8_lossy(&answer));
            }
        };
        let there = read(1);
        assert!(there == before || there == bytes, "whole or absent, not {} bytes", there.len());
        drop(stream);
        ring.spawn(0);
        ring.stores(1, "both", &before);
    }
    for node in 0..3 {
        wait::state("no staged file is left", || ring.files(node, "stage"), Vec::is_empty);
    }
}
