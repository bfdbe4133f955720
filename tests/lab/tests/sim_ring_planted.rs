//! Two hand-written ring schedules that random worlds rarely reach.
//! The second detects a mutant, and adds a row to the table in [`mutants`](crate::mutants).

use crate::mutants::Row;
use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::protocol::replicated_log::{self as log, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap};
use nodewright::service::ring::catalog::{self, Catalog};
use nodewright::service::ring::chunk_store::{self, ChunkStore};
use nodewright::service::ring::member::{Config, Mutant, RingMember, Talk};
use nodewright::sim::{CallTicket, NodeIndex, SurvivingDisk, World};
use std::time::Duration;

const NAMES: [&str; 5] = ["alpha", "beta", "gamma", "delta", "epsilon"];
const CONTENT: &str = "forty bytes, that five nodes keep parts of";

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn world(seed: u64, nodes: usize, copies: u8, mutant: Option<Mutant>) -> World {
    // The part store would reject an unverified repair, so it needs a mutant too.
    let believes = (mutant == Some(Mutant::RepairsUnverified)).then_some(chunk_store::Mutant::IgnoresDigest);
    let stack = || {
        let log = || {
            let small = log::Config { segment_bytes: 16_384, snapshot_bytes: 20_000, ..log::Config::default() };
            ReplicatedLog::new(
                small
                    .machine(CHANNEL, || Box::new(MapState::default()))
                    .machine(catalog::CHANNEL, || Box::new(Catalog::default())),
            )
        };
        let config = Config { copies, mutant, ..Config::default() };
        ComponentStack {
            factories: vec![
                Factory::new(|| Detector::new(detector::Config::phi(8.0, millis(200)))),
                Factory::new(log),
                Factory::new(ReplicatedMap::default),
                Factory::new(move || {
                    ChunkStore::new(chunk_store::Config {
                        pack_bytes: 40_000,
                        visible_parts: true,
                        mutant: believes,
                        ..Default::default()
                    })
                }),
                Factory::new(move || RingMember::new(config.clone())),
            ],
        }
    };
    let mut world = World::new(seed);
    NAMES[..nodes].iter().for_each(|name| _ = world.add_node(name, stack()));
    world.run_for(millis(4000));
    world
}

fn say(node: NodeIndex, text: &str, world: &mut World) -> String {
    let answer = world.call(node, Talk(Bytes::copy_from_slice(text.as_bytes())), millis(60_000));
    answer.map_or_else(|error| format!("{error:?}"), |it| String::from_utf8_lossy(&it).into_owned())
}

fn leader(world: &mut World) -> NodeIndex {
    let leads =
        |world: &mut World, node| world.call(node, log::ReadStatus, millis(1000)).is_ok_and(|status| status.leads);
    world.all().find(|node| leads(world, *node)).expect("one leads")
}

/// Starts a push on a node that does not lead the log. Returns the world, the call's ticket, the node and the leader.
fn pushing() -> (World, CallTicket<Talk>, NodeIndex, NodeIndex) {
    let mut world = world(3, 5, 1, None);
    let leads = leader(&mut world);
    let entry = world.all().find(|node| *node != leads).expect("another");
    let push = Bytes::from(format!("FILE PUSH {} a\n{CONTENT}", CONTENT.len()));
    let pending = world.call_later(entry, Talk(push), millis(50_000));
    (world, pending, entry, leads)
}

const STEP: Duration = Duration::from_micros(100);

/// Returns the number of steps that a push takes without faults.
fn done_after() -> u64 {
    let (mut world, pending, ..) = pushing();
    let done = |world: &mut World| {
        world.run_for(STEP);
        world.outcome(&pending).is_some()
    };
    (1..).find(|_| done(&mut world)).unwrap_or(0)
}

/// Crashes a majority at the given step of a push, so that the entry node gives up with an unknown outcome.
/// After the restart, every listed file must be readable.
fn abandoned(step: u64) -> Result<(), String> {
    let (mut world, _, entry, leads) = pushing();
    world.run_for(STEP * u32::try_from(step).expect("few"));
    let others = world.all().filter(|node| ![entry, leads].contains(node)).take(2);
    let fall: Vec<NodeIndex> = others.chain([leads]).collect();
    fall.iter().for_each(|node| world.crash(*node));
    world.run_for(millis(20_000));
    fall.iter().for_each(|node| world.restart(*node, true));
    world.run_for(millis(40_000));
    for node in world.all() {
        let (list, read) = (say(node, "FILE LIST\n", &mut world), say(node, "FILE GET 0 99 a\n", &mut world));
        let listed = list.lines().any(|line| line.starts_with("a,"));
        if !list.contains("root") || listed && !read.ends_with(CONTENT) {
            return Err(format!("step {step}, {node:?}: {list:?}, {read:?}"));
        }
    }
    Ok(())
}

/// Crashes are injected in this many final steps of a push.
const STEPS: u64 = 100;

#[test]
fn a_push_that_was_given_up_without_knowing_keeps_its_bytes_until_the_catalog_says_so() {
    let done = done_after();
    for step in (done.saturating_sub(STEPS)..done).step_by(7) {
        abandoned(step).unwrap_or_else(|why| panic!("{why}"));
    }
}

/// Corrupts one copy and wipes another. The repair must use the third, intact copy.
fn refilled(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = world(seed, 3, 3, mutant);
    // Only a large chunk has no checksum of its own.
    let content = CONTENT.repeat(6000);
    let pushed = say(NodeIndex(0), &format!("FILE PUSH {} a\n{content}", content.len()), &mut world);
    assert!(pushed.ends_with("\nOK\n"), "{pushed}");
    world.run_for(millis(1000)); // all nodes know that it was committed
    for nth in 0..3 {
        assert_eq!(world.call(NodeIndex(0), chunk_store::Rot(nth), millis(200)), Ok(true));
    }
    world.crash(NodeIndex(1));
    world.restart_with(NodeIndex(1), SurvivingDisk::Nothing);
    world.run_for(millis(60_000));
    assert_eq!(world.inspect_row(NodeIndex(1), "ring_holder", "chunks").as_deref(), Some("3"), "all is there again");
    [0, 2].into_iter().for_each(|node| world.crash(NodeIndex(node)));
    let read = say(NodeIndex(1), "STALE FILE PULL a\n", &mut world);
    if read == content { Ok(()) } else { Err(format!("seed {seed}: a copy was filled from a bad one")) }
}

#[test]
fn a_corrupt_copy_is_never_the_source_of_a_repair() {
    for seed in 0..10 {
        refilled(seed, None).unwrap_or_else(|why| panic!("{why}"));
    }
}

/// Returns the mutant table rows.
pub fn rows() -> Vec<Row> {
    let caught = |runs: u64, run: &dyn Fn(u64) -> Result<(), String>, mutant: &str| {
        (0..runs).find(|it| run(*it).is_err()).unwrap_or_else(|| panic!("{mutant} is not noticed")) + 1
    };
    let repairs = caught(10, &|it| refilled(it, Some(Mutant::RepairsUnverified)), "repairs-unverified");
    vec![Row {
        property: "ring: copies are what was pushed",
        mutant: "a copy is filled from whatever bytes a holder gives (repairs-unverified)".into(),
        caught_by: "sim_ring_planted".into(),
        needed: format!("{repairs} seeds"),
    }]
}
