//! Faults at many moments of a push and of a move. Afterwards a file is whole or absent, and no garbage remains.

use super::streams::{EXTENT, config, content, stream};
use super::{NAMES, RingWorld};
use nodewright::id::Kind;
use nodewright::protocol::replicated_log;
use nodewright::service::ring::member::Config;
use nodewright::sim::NodeIndex;
use std::collections::BTreeSet;
use std::time::Duration;

/// Longer than the leader waits before it ends the pushes of a dead node.
const ABSENCE: Duration = Duration::from_secs(25);

/// Longer than a node needs to return, and to delete a chunk that is not needed.
const CALM: Duration = Duration::from_secs(75);

/// The number of moments in each operation.
const MOMENTS: u32 = 6;

/// The part that a node plays.
#[derive(Clone, Copy, Debug)]
enum Role {
    Entry,
    Leader,
    Other,
}

/// Returns a ring of three nodes whose entry node has registered, and the nodes by their roles.
fn ring(config: &Config) -> (RingWorld, [usize; 3]) {
    let mut ring = RingWorld::start(3, config);
    ring.until(0, "FILE LIST - - 1\n", |list| list.ends_with("OK\n"));
    let leader = ring.leader();
    let roles = [(leader + 1) % 3, leader, (leader + 2) % 3];
    ring.store(roles[0], "first", b"content");
    (ring, roles)
}

/// Returns how many copies the files have. All of them must be there.
#[track_caller]
fn copies(ring: &mut RingWorld, node: usize, names: &[&str]) -> usize {
    let explained = String::from_iter(names.iter().map(|name| ring.text(node, &format!("FILE EXPLAIN {name}\n"))));
    assert!(!explained.contains(" missing ") && !explained.contains(" silent "), "{explained}");
    explained.matches(" there ").count()
}

/// Takes a node away at each moment of a push. Returns whether the file was stored, for all moments.
fn strike_push(request: &[u8], content: &[u8], role: Role, pauses: bool) -> BTreeSet<bool> {
    let config = Config { repair_after: None, ..config() };
    let (mut calm, [entry, ..]) = ring(&config);
    let begun = calm.world.now();
    calm.bytes(entry, request.to_vec());
    let lasts = calm.world.now().since(begun);
    let strike = |moment: u32| {
        let (mut ring, roles) = ring(&config);
        let (push, victim) = (ring.begin(entry, request.to_vec()), NodeIndex(roles[role as usize]));
        ring.world.run_for(lasts * moment / MOMENTS);
        if pauses {
            ring.world.pause(victim)
        } else {
            ring.world.crash(victim)
        }
        ring.world.run_for(ABSENCE);
        if pauses {
            ring.world.resume(victim)
        } else {
            ring.world.restart(victim, true)
        }
        ring.world.run_for(CALM);
        let answer = ring.world.outcome(&push).expect("the push has ended");
        let answer = answer.map_or("not known whether".into(), |it| String::from_utf8_lossy(&it).into_owned());
        let (read, case) =
            (ring.bytes(roles[2], b"FILE PULL file\n".to_vec()), format!("{role:?} at {moment}: {answer}"));
        let is_stored = read == content;
        assert!(is_stored || read == "ERR file not found\n", "{case}");
        assert!(answer.contains("not known whether") || is_stored == answer.contains("STORED"), "{case}");
        assert_eq!(copies(&mut ring, entry, &["first", "file"]), ring.chunks(), "{case}");
        ring.store(entry, "later", b"content");
        is_stored
    };
    (1..=MOMENTS).map(strike).collect()
}

fn strike_both_kinds(role: Role, pauses: bool) {
    let content = content(2 * EXTENT + 9);
    let sized = [format!("FILE PUSH {} file\n", content.len()).as_bytes(), &content].concat();
    let outcomes =
        [sized, stream("FILE PUSH stream file", &content)].map(|it| strike_push(&it, &content, role, pauses));
    assert_eq!(outcomes.into_iter().flatten().collect::<BTreeSet<_>>().len(), 2, "the moments miss an outcome");
}

#[test]
fn an_entry_node_crashes_during_a_push() {
    strike_both_kinds(Role::Entry, false);
}

#[test]
fn an_entry_node_is_only_taken_for_dead_during_a_push() {
    strike_both_kinds(Role::Entry, true);
}

#[test]
fn a_holder_crashes_during_a_push() {
    strike_both_kinds(Role::Other, false);
}

#[test]
fn the_leader_crashes_during_a_push() {
    strike_both_kinds(Role::Leader, false);
}

#[test]
fn a_client_disconnects_during_a_push() {
    let (mut ring, [entry, ..]) = ring(&Config::default());
    let half = [&b"FILE PUSH 600000 file\n"[..], &content(EXTENT)].concat();
    assert!(ring.bytes(entry, half).starts_with(b"ERR the body ended"));
    ring.world.run_for(Duration::from_millis(20));
    assert!(ring.chunks() > 6, "the holders have begun their chunks");
    ring.world.run_for(CALM);
    assert_eq!(copies(&mut ring, entry, &["first", "file"]), ring.chunks());
}

#[test]
fn the_leader_or_the_target_of_a_move_crashes() {
    for (role, millis) in
        [Role::Leader, Role::Entry].into_iter().flat_map(|role| [5, 20, 110, 130].map(|at| (role, at)))
    {
        let (mut ring, roles @ [entry, _, leaving]) = ring(&Config { shares_log: true, ..Config::default() });
        let (content, drain) = (content(3 * EXTENT), format!("NODE DRAIN {}\n", NAMES[leaving]));
        ring.store(entry, "file", &content);
        ring.begin(leaving, drain.clone().into());
        ring.world.run_for(Duration::from_millis(millis));
        ring.crash(&[roles[role as usize]]);
        ring.world.run_for(Duration::from_secs(3));
        ring.restart(&[roles[role as usize]]);
        ring.until(entry, &drain, |answer| answer.starts_with("OK"));
        ring.world.run_for(CALM);
        ring.crash(&[leaving]);
        ring.until(entry, "FILE STAT file\n", |answer| answer.starts_with("OK"));
        assert!(ring.bytes(entry, b"FILE PULL file\n".to_vec()) == content, "{role:?} after {millis} ms");
        assert_eq!(
            (copies(&mut ring, entry, &["first", "file"]), ring.chunks()),
            (12, 12),
            "{role:?} after {millis} ms"
        );
    }
}

#[test]
fn a_holder_that_missed_a_deletion_collects_after_its_return() {
    let (mut ring, [entry, _, holder]) = ring(&Config { undo: Duration::from_secs(5), ..Config::default() });
    ring.crash(&[holder]);
    assert!(ring.text(entry, "FILE DELETE first\n").starts_with("OK"));
    ring.world.run_for(ABSENCE);
    ring.restart(&[holder]);
    ring.world.run_for(Duration::from_secs(1));
    assert_eq!(ring.chunks(), 2);
    ring.world.run_for(CALM);
    assert_eq!(ring.chunks(), 0);
}

#[test]
fn after_the_loss_of_all_logs_nothing_is_collected_and_a_rebuild_finds_the_files() {
    let (mut ring, [entry, ..]) = ring(&config());
    let content = content(3 * EXTENT);
    ring.bytes(entry, stream("FILE PUSH stream file", &content));
    ring.world.run_for(Duration::from_secs(2));
    // A label is synced with the next chunk.
    ring.store(entry, "last", b"content");
    let chunks = ring.chunks();
    ring.crash(&[0, 1, 2]);
    for folder in ["", "log", "snapshot"] {
        (0..3).for_each(|node| ring.world.remove_files(NodeIndex(node), Kind::of(replicated_log::NAME), folder));
    }
    ring.restart(&[0, 1, 2]);
    ring.world.run_for(CALM);
    assert_eq!((ring.text(0, "FILE PULL file\n").as_str(), ring.chunks()), ("ERR file not found\n", chunks));
    (0..3).for_each(|node| _ = ring.until(node, "NODE REBUILD\n", |answer| answer.starts_with("OK")));
    assert_eq!(ring.text(1, "FILE PULL first\n"), "content");
    assert!(ring.bytes(2, b"FILE PULL file\n".to_vec()) == content);
}
