//! Tests rebalancing to a new node in virtual time. Files stay readable, concurrent pushes are preserved,
//! and rebalancing resumes after the node that runs it crashes.

use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::protocol::replicated_log::{Config as LogConfig, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap};
use nodewright::service::ring::catalog::{self, Catalog};
use nodewright::service::ring::chunk_store::ChunkStore;
use nodewright::service::ring::member::{Config, Mutant, RingMember, Talk};
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const LATE: NodeIndex = NodeIndex(1);
const SIZE: usize = 6 << 20;

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn stack(mutant: Option<Mutant>) -> ComponentStack {
    let log = || {
        let small = LogConfig { segment_bytes: 1 << 20, snapshot_bytes: 1 << 20, ..LogConfig::default() };
        ReplicatedLog::new(
            small
                .machine(CHANNEL, || Box::new(MapState::default()))
                .machine(catalog::CHANNEL, || Box::new(Catalog::default())),
        )
    };
    let config = Config { mutant, ..Config::default() };
    ComponentStack {
        factories: vec![
            Factory::new(|| Detector::new(detector::Config::phi(8.0, millis(200)))),
            Factory::new(log),
            Factory::new(ReplicatedMap::default),
            Factory::new(ChunkStore::default),
            Factory::new(move || RingMember::new(config.clone())),
        ],
    }
}

/// Pushes files while the second of four nodes is down, then starts that node.
fn joined(mutant: Option<Mutant>, content: &[u8]) -> World {
    let mut world = World::new(7);
    for name in ["alpha", "beta", "gamma", "delta"] {
        world.add_node(name, stack(mutant));
    }
    until(&mut world, "NETMAP GET\n", |netmap| netmap.matches("=Alive").count() == 4);
    world.crash(LATE);
    until(&mut world, "NETMAP GET\n", |netmap| netmap.matches("=Alive").count() == 3);
    push(&mut world, "file", content);
    push(&mut world, "small", b"abc");
    world.restart(LATE, true);
    until(&mut world, "NETMAP GET\n", |netmap| netmap.matches("=Alive").count() == 4);
    world
}

fn say(world: &mut World, node: NodeIndex, said: Vec<u8>) -> Bytes {
    world.call(node, Talk(said.into()), millis(60_000)).expect("a complete answer")
}

fn text(world: &mut World, node: NodeIndex, said: &str) -> String {
    String::from_utf8_lossy(&say(world, node, said.as_bytes().to_vec())).into_owned()
}

fn push(world: &mut World, name: &str, content: &[u8]) {
    let mut said = format!("FILE PUSH {} {name}\n", content.len()).into_bytes();
    said.extend_from_slice(content);
    for _ in 0..100 {
        let answer = say(world, NodeIndex(0), said.clone());
        let answer = String::from_utf8_lossy(&answer).into_owned();
        if answer.ends_with("\nOK\n") {
            return;
        }
        assert!(answer.starts_with("ERR UNAVAILABLE"), "{answer}"); // the ring is not known yet
        world.run_for(millis(200));
    }
    panic!("{name} is not taken");
}

fn until(world: &mut World, said: &str, well: impl Fn(&str) -> bool) -> String {
    for _ in 0..600 {
        let answer = text(world, NodeIndex(0), said);
        if well(&answer) {
            return answer;
        }
        world.run_for(millis(200));
    }
    panic!("{said:?}: {}", text(world, NodeIndex(0), said));
}

fn content(seed: u64) -> Vec<u8> {
    let mut content = vec![0; SIZE];
    fastrand::Rng::with_seed(seed).fill(&mut content);
    content
}

/// Returns how many copies of the large file the late node holds.
fn share(world: &mut World) -> usize {
    text(world, NodeIndex(0), "FILE EXPLAIN file\n").matches(" beta there ").count()
}

#[test]
fn a_newcomer_gets_its_share_and_readers_see_no_gap() {
    let content = content(1);
    let mut world = joined(None, &content);
    assert_eq!(share(&mut world), 0, "nothing moves by itself");
    // Move a tenth of the file per second.
    let answer = text(&mut world, LATE, &format!("NODE REBALANCE {}\n", SIZE / 10));
    assert!(answer.starts_with("OK state=running moved=0"), "{answer}");
    let (mut reads, begun) = (0, world.now());
    loop {
        for node in 0..4 {
            assert!(say(&mut world, NodeIndex(node), b"FILE PULL file\n".to_vec()) == content, "node {node}");
            assert_eq!(text(&mut world, NodeIndex(node), "FILE PULL small\n"), "abc");
            reads += 1;
        }
        if text(&mut world, NodeIndex(2), "NODE REBALANCE status\n").starts_with("OK state=done ") {
            break;
        }
        assert!(reads < 10_000, "{}", text(&mut world, NodeIndex(2), "NODE REBALANCE status\n"));
        world.run_for(millis(100));
    }
    assert!(world.now().since(begun) > Duration::from_secs(1), "at the rate that was asked for");
    assert!((1..=2).contains(&share(&mut world)), "a quarter of six copies");
    let stat = text(&mut world, NodeIndex(0), "FILE STAT file\n");
    assert!(stat.contains(" parts=3 copies=2 ") && stat.contains(blake3::hash(&content).to_hex().as_str()), "{stat}");
    // The old copies get deleted, and the file must still be complete.
    world.run_for(millis(40_000));
    until(&mut world, "FILE SCRUB\n", |scrub| scrub.ends_with(" bad=0\n"));
    assert!(say(&mut world, LATE, b"FILE PULL file\n".to_vec()) == content);
    // nothing is left to be moved
    text(&mut world, NodeIndex(0), "NODE REBALANCE\n");
    until(&mut world, "NODE REBALANCE status\n", |status| status.starts_with("OK state=done moved=0 "));
}

/// Returns whether a push during the move is preserved.
fn pushed_meanwhile() -> bool {
    let (first, second) = (content(1), content(2));
    let mut world = joined(None, &first);
    text(&mut world, NodeIndex(0), &format!("NODE REBALANCE {}\n", SIZE / 20));
    world.run_for(millis(1500));
    push(&mut world, "file", &second);
    world.run_for(millis(20_000));
    say(&mut world, NodeIndex(2), b"FILE PULL file\n".to_vec()) == second
}

#[test]
fn what_is_pushed_meanwhile_stays() {
    assert!(pushed_meanwhile());
}

#[test]
fn it_ends_while_clients_go_on_writing() {
    let mut world = joined(None, &content(1));
    let mut random = fastrand::Rng::with_seed(1);
    // A low rate lets new files arrive during each pass.
    text(&mut world, NodeIndex(0), &format!("NODE REBALANCE {}\n", SIZE / 10));
    let is_done = |number: usize| {
        push(&mut world, &format!("new{number}"), &vec![7; random.usize(1..200_000)]);
        push(&mut world, "replaced", &vec![number as u8; 50_000]);
        world.run_for(millis(50));
        text(&mut world, NodeIndex(0), "NODE REBALANCE status\n").starts_with("OK state=done ")
    };
    assert!((0..1000).any(is_done));
    assert!(share(&mut world) > 0);
}

/// Returns whether the file has all its copies although the target's disk was full during a rebalance.
fn target_was_full(mutant: Option<Mutant>) -> bool {
    let mut world = joined(mutant, &content(1));
    world.set_disk_space(LATE, Some(2 << 20));
    text(&mut world, NodeIndex(0), "NODE REBALANCE\n");
    world.run_for(millis(10_000));
    !text(&mut world, NodeIndex(0), "FILE EXPLAIN file\n").contains(" missing ")
}

#[test]
fn a_chunk_moves_only_when_its_target_has_it() {
    assert!(target_was_full(None));
    assert!(!target_was_full(Some(Mutant::MovesBlindly)), "nobody notices that a copy is missing");
}

#[test]
fn it_goes_on_after_a_fall_and_stops_when_it_is_told_to() {
    let content = content(1);
    let mut world = joined(None, &content);
    text(&mut world, NodeIndex(0), &format!("NODE REBALANCE {}\n", SIZE / 8));
    world.run_for(millis(2000));
    // Crash all nodes, including the node that runs the rebalancing.
    for node in 0..4 {
        world.crash(NodeIndex(node));
    }
    for node in 0..4 {
        world.restart(NodeIndex(node), true);
    }
    until(&mut world, "NODE REBALANCE status\n", |status| status.starts_with("OK state=done "));
    assert!((1..=2).contains(&share(&mut world)), "a quarter of six copies");
    assert!(say(&mut world, NodeIndex(3), b"FILE PULL file\n".to_vec()) == content);

    let mut world = joined(None, &content);
    text(&mut world, NodeIndex(0), &format!("NODE REBALANCE {}\n", SIZE / 30));
    world.run_for(millis(3000));
    let told = text(&mut world, NodeIndex(3), "NODE REBALANCE stop\n");
    assert!(told.starts_with("OK state=stopped"), "{told}");
    world.run_for(millis(60_000));
    assert_eq!(share(&mut world), 0, "nothing was moved");
    for node in world.all().collect::<Vec<_>>() {
        assert_eq!(world.inspect_row(node, "ring_holder", "staged").as_deref(), Some("0"), "what was copied is gone");
    }
    assert!(say(&mut world, NodeIndex(3), b"FILE PULL file\n".to_vec()) == content);
}
