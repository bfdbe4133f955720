//! Acknowledged files must stay readable and intact despite random kills, damage to every kind of file,
//! and a node that joins in the middle of the ring.

use super::cluster::{Cluster, DEADLINE, content};
use crate::wait::eventually;
use std::fs::{self, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

const MIB: usize = 1 << 20;
/// Environment variable for the number of pushes with a kill; default: 12.
const KILLS: &str = "NODEWRIGHT_RING_KILLS";

/// Reads a file, retrying until enough nodes answer. Returns `None` if the file does not exist.
#[track_caller]
pub(super) fn read(ring: &Cluster, node: usize, name: &str) -> Option<Vec<u8>> {
    let until = Instant::now() + DEADLINE;
    loop {
        match ring.pull(node, name) {
            // The connection was cut, or a part's replica nodes are still starting.
            answer if answer.is_empty() || answer.starts_with(b"ERR UNAVAILABLE") => {
                assert!(Instant::now() < until, "{name}: {}", String::from_utf8_lossy(&answer));
            }
            answer if answer == b"ERR file not found\n" => return None,
            answer => return Some(answer),
        }
    }
}

#[test]
#[ignore = "slow"]
fn kills_at_random_points_of_pushes_lose_nothing_that_was_acknowledged() {
    let kills: usize = std::env::var(KILLS).ok().and_then(|text| text.parse().ok()).unwrap_or(12);
    let mut ring = Cluster::start(5, &[]);
    ring.stores(0, "first", b"there");
    let mut pushed = Vec::new();
    let (mut acknowledged, mut refused) = (0, 0);
    for kill in 0..kills {
        let (name, bytes) = (format!("f{kill}"), content(fastrand::usize(1..3 * MIB)));
        let entry = kill % 5;
        // the entry node, the owner of the second part, the predecessor
        let victim = [entry, (entry + 1) % 5, (entry + 4) % 5][kill / 3 % 3];
        let mut request = format!("FILE PUSH {} {name}\n", bytes.len()).into_bytes();
        request.extend_from_slice(&bytes);
        // Every third kill follows the reply: each node stores a part, so an earlier kill disturbs the push.
        let at = if kill % 3 == 1 { usize::MAX } else { fastrand::usize(0..=request.len()) };
        let (sent, over) = (AtomicUsize::new(0), AtomicBool::new(false));
        let mut stream = ring.connect(entry);
        let answer = std::thread::scope(|scope| {
            let push = scope.spawn(|| {
                for piece in request.chunks(64 << 10) {
                    if stream.write_all(piece).is_err() {
                        break; // the reply is still read
                    }
                    sent.fetch_add(piece.len(), Ordering::Relaxed);
                }
                let mut answer = Vec::new();
                while !answer.ends_with(b"\n") || answer.starts_with(b"FILE") && !answer.ends_with(b"\nOK\n") {
                    let mut byte = [0];
                    match stream.read(&mut byte) {
                        Ok(1) => answer.push(byte[0]),
                        _ => break,
                    }
                }
                over.store(true, Ordering::Relaxed);
                String::from_utf8_lossy(&answer).into_owned()
            });
            while sent.load(Ordering::Relaxed) < at && !over.load(Ordering::Relaxed) {
                std::thread::yield_now();
            }
            ring.kill(victim);
            // Restart like the supervisor. The new incarnation shows waiting peers that the old one has ended.
            ring.spawn(victim);
            push.join().expect("no panic")
        });
        let told = answer.ends_with("\nOK\n");
        if told {
            acknowledged += 1
        } else {
            refused += 1
        }
        let there = read(&ring, (victim + 2) % 5, &name);
        match &there {
            Some(found) => assert!(*found == bytes, "push {kill}: whole, not {} bytes of {}", found.len(), bytes.len()),
            None => assert!(!told, "push {kill} was acknowledged, and after the kill of {victim} it is not there"),
        }
        pushed.push((name, bytes, told));
        ring.until(victim, "NETMAP GET\n", |netmap| netmap.matches("=Alive").count() == 5);
    }
    println!("{kills} pushes were struck: {acknowledged} acknowledged, {refused} not");
    for (at, (name, bytes, told)) in pushed.iter().enumerate() {
        match read(&ring, at % 5, name) {
            Some(found) => assert!(found == *bytes, "{name}"),
            None => assert!(!told, "{name} was acknowledged"),
        }
    }
    for node in 0..5 {
        eventually("nothing is left in stage", || ring.files(node, "stage").is_empty());
    }
    ring.until(0, "FILE SCRUB\n", |answer| answer.ends_with(" bad=0\n"));
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    Flipped,
    Truncated,
    Emptied,
    Deleted,
}

fn damage(path: &Path, how: Damage) {
    let length = |bytes| OpenOptions::new().write(true).open(path).and_then(|file| file.set_len(bytes)).expect("cut");
    let bytes = fs::read(path).expect("read");
    match how {
        Damage::Flipped => {
            let mut bytes = bytes;
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            fs::write(path, bytes).expect("written");
        }
        Damage::Truncated => length(bytes.len() as u64 / 2),
        Damage::Emptied => length(0),
        Damage::Deleted => fs::remove_file(path).expect("removed"),
    }
}

#[test]
#[ignore = "slow"]
fn whatever_is_damaged_right_bytes_are_read_and_all_copies_come_back() {
    let mut ring = Cluster::start(3, &[]);
    let bytes = content(4 * MIB + 5);
    ring.stores(0, "precious", &bytes);
    let all_there = |explained: &str| explained.matches(" there ").count() == 6;
    ring.until(0, "FILE EXPLAIN precious\n", all_there);
    for how in [Damage::Flipped, Damage::Truncated, Damage::Emptied, Damage::Deleted] {
        for directory in ["content", "backup"] {
            let part = ring.part(1, directory);
            let intact = fs::read(&part).expect("read");
            damage(&part, how);
            for node in 0..3 {
                assert!(ring.pull(node, "precious") == bytes, "{how:?} in {directory}, read at {node}");
            }
            // Pulls do not read backups, so a scrub has to find the damage.
            ring.until(0, "FILE SCRUB precious\n", |answer| answer.ends_with(" bad=0\n"));
            eventually("it is there again", || fs::read(&part).is_ok_and(|found| found == intact));
            ring.until(0, "FILE EXPLAIN precious\n", all_there);
        }
        ring.kill(1);
        let packs =
            ring.files(1, "ring/packs").into_iter().filter(|path| fs::metadata(path).is_ok_and(|it| it.len() > 0));
        packs.for_each(|path| damage(&path, how));
        assert!(read(&ring, 2, "precious").is_some_and(|found| found == bytes), "without the node");
        ring.spawn(1);
        for node in 0..3 {
            assert!(
                read(&ring, node, "precious").is_some_and(|found| found == bytes),
                "{how:?} in the packs, at {node}"
            );
        }
        ring.until(0, "FILE EXPLAIN precious\n", all_there);
        ring.until(0, "FILE SCRUB precious\n", |answer| answer.ends_with(" bad=0\n"));
    }
    assert!(!ring.files(1, "quarantine").is_empty(), "what was wrong is kept aside");
    // Each copy was just verified, which its timestamp must show.
    let explained = ring.text(0, "FILE EXPLAIN precious\n");
    let verified = explained.lines().filter_map(|line| line.split("verified=").nth(1)?.parse::<u64>().ok());
    let hour_ago = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_millis()
        as u64
        - 3_600_000;
    assert_eq!(verified.filter(|at_ms| *at_ms > hour_ago).count(), 6, "{explained}");
}

#[test]
#[ignore = "slow"]
fn a_newcomer_in_mid_ring_disturbs_no_reader_and_moves_no_byte() {
    let mut ring = Cluster::start(3, &[]);
    let bytes = content(5 * MIB + 1);
    ring.stores(0, "precious", &bytes);
    ring.until(0, "FILE EXPLAIN precious\n", |explained| explained.matches(" there ").count() == 6);
    let all_parts = |ring: &Cluster| -> Vec<_> {
        let files = |node| [ring.files(node, "content"), ring.files(node, "backup")].concat();
        let parts = (0..3).flat_map(files);
        parts.map(|path| (fs::metadata(&path).and_then(|about| about.modified()).expect("its time"), path)).collect()
    };
    eventually("what was committed lies in its place", || all_parts(&ring).len() == 6);
    let before = all_parts(&ring);
    let newcomer = ring.join();
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..3)
            .map(|node| {
                let (ring, bytes, over) = (&ring, &bytes, &over);
                scope.spawn(move || {
                    let mut reads = 0;
                    while !over.load(Ordering::Relaxed) {
                        assert!(ring.pull(node, "precious") == *bytes, "read {reads} at node {node}");
                        reads += 1;
                    }
                    reads
                })
            })
            .collect();
        let next = format!("NODE NEXT {}\n", ring.address(1));
        ring.until(newcomer, &next, |answer| answer.starts_with("OK next="));
        ring.until(0, "TOPOLOGY WALK\n", |walk| walk.contains(&format!("{}->{}", ring.port(newcomer), ring.port(1))));
        assert!(read(&ring, newcomer, "precious").is_some_and(|found| found == bytes), "at the newcomer");
        over.store(true, Ordering::Relaxed);
        for reader in readers {
            assert!(reader.join().expect("no read failed") > 0, "it was read meanwhile");
        }
    });
    assert_eq!(all_parts(&ring), before, "no byte was moved");
    let none = [ring.files(newcomer, "content"), ring.files(newcomer, "backup")].concat();
    assert!(none.is_empty(), "{none:?}");
    // Files move only when a rebalance is requested.
    assert!(ring.text(newcomer, "NODE REBALANCE 1000000000\n").starts_with("OK state=running"));
    ring.until(0, "NODE REBALANCE status\n", |status| status.starts_with("OK state=done moved=1 "));
    eventually("the newcomer has its share", || ring.files(newcomer, "content").len() == 1);
    assert!(ring.pull(newcomer, "precious") == bytes);
}
