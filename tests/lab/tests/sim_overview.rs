//! The sentences and the copies of the overview under chosen faults, in virtual time.

use nodewright::id::Kind;
use nodewright::overview::{Health, Hearing, HistorySpan, MayStop, Overview, Situation};
use nodewright::protocol::overview::{ReadCopies, ReadHistory, ReadOverview};
use nodewright::protocol::replicated_log::ReadStatus;
use nodewright::service::ring::chunk_store::Rot;
use nodewright::service::ring::member::Talk;
use nodewright::sim::{NodeIndex, World};
use nodewright_lab::scenario::overview::cluster;
use nodewright_lab::scenario::stacks::{NAMES, millis};

const ALPHA: NodeIndex = NodeIndex(0);
const BETA: NodeIndex = NodeIndex(1);
const GAMMA: NodeIndex = NodeIndex(2);
const DELTA: NodeIndex = NodeIndex(3);
const EPSILON: NodeIndex = NodeIndex(4);

/// Starts five nodes that have only a uniform broadcast.
fn mesh() -> World {
    let mut world = World::new(1);
    for name in &NAMES[..5] {
        let stack = nodewright::Node::new(*name, 0, 5).has_uniform_reliable_delivery().has_overview().stack();
        world.add_node(name, stack.expect("a valid node"));
    }
    world.run_for(millis(4000));
    world
}

/// Starts nodes with all services, and stores files that have a part on each node.
fn cloud(nodes: usize, files: usize) -> World {
    let mut world = World::new(1);
    cluster::start(&mut world, nodes, 2, true, None);
    (0..files).for_each(|file| assert!(cluster::push(&mut world, ALPHA, 5 * file + 4)));
    world
}

fn ask_after(world: &mut World, pause_ms: u64, node: NodeIndex) -> Overview {
    world.run_for(millis(pause_ms));
    let asked = world.now();
    let overview = world.call(node, ReadOverview, millis(5000)).expect("an answer");
    assert!(world.now().since(asked) <= millis(510));
    overview
}

#[test]
fn an_unwatched_mesh_sends_nothing_and_still_knows_its_past() {
    let mut world = mesh();
    world.pause(DELTA);
    world.run_for(millis(5000));
    world.resume(DELTA);
    world.run_for(millis(5000));
    assert_eq!(world.inspect_row(ALPHA, "overview", "messages sent").as_deref(), Some("0"));
    let history = world.call(ALPHA, ReadHistory(HistorySpan::Seconds), millis(100)).expect("an answer");
    let delta = history.nodes.iter().position(|name| name == "delta").expect("known");
    let mut states: Vec<_> = history.points.iter().map(|point| point.nodes[delta]).collect();
    states.dedup();
    assert_eq!(states, [Health::Unknown, Health::Well, Health::Look, Health::Well]);
    let overview = ask_after(&mut world, 0, ALPHA);
    assert_eq!(overview.verdict.headline, "All five nodes are up and hear one another.");
    assert!((3000..5100).contains(&overview.verdict.for_ms), "{:?}", overview.verdict);
    assert_eq!(overview.events[0].text, "delta is back");
}

#[test]
fn a_member_that_crashes_before_it_gets_a_free_vote_is_missed() {
    for seed in 0..4 {
        let mut world = World::new(seed);
        let stack = |name| nodewright::Node::new(name, 0, 5).has_replicated_log("data").has_overview().stack().unwrap();
        NAMES[..2].iter().for_each(|name| _ = world.add_node(name, stack(*name)));
        world.add_joiner(NAMES[2], stack(NAMES[2]));
        let has_learner = (0..5000).any(|_| {
            world.run_for(millis(2));
            world.call(ALPHA, ReadStatus, millis(100)).is_ok_and(|status| !status.learners.is_empty())
        });
        assert!(has_learner, "seed {seed}");
        world.crash(GAMMA);
        let verdict = ask_after(&mut world, 30_000, ALPHA).verdict;
        assert_eq!(world.call(ALPHA, ReadStatus, millis(100)).unwrap().learners.len(), 1, "seed {seed}");
        assert_eq!((verdict.situation, &verdict.nodes[..]), (Situation::NodesDown, &["gamma".to_owned()][..]));
    }
}

#[test]
fn a_paused_node_is_unknown_and_then_silent() {
    let mut world = mesh();
    ask_after(&mut world, 0, ALPHA);
    world.pause(DELTA);
    let early = ask_after(&mut world, 0, ALPHA);
    assert_eq!((early.verdict.health, &*early.verdict.headline), (Health::Unknown, "delta has not answered yet."));
    assert!(early.nodes.iter().all(|node| node.stop.answer == MayStop::Unknown));
    let late = ask_after(&mut world, 3000, ALPHA);
    assert_eq!(late.verdict.headline, "delta is silent.");
    assert!(!late.nodes[3].answered && late.nodes[3].age_ms > Some(3000));
    assert_eq!(late.nodes[3].hears[0], Hearing::Unknown);
}

#[test]
fn all_nodes_name_the_node_that_is_heard_one_way() {
    let mut world = mesh();
    world.block(DELTA, ALPHA);
    world.block(DELTA, BETA);
    world.run_for(millis(2600));
    for node in [ALPHA, GAMMA, DELTA] {
        let overview = ask_after(&mut world, 0, node);
        assert_eq!(overview.verdict.headline, "delta is no longer heard by alpha and beta, though it hears them.");
        assert_eq!(overview.nodes[3].through.is_some(), node == ALPHA);
        assert_eq!(overview.nodes[3].hears[0], Hearing::OneWay);
    }
}

#[test]
fn a_second_fault_is_named_beside_broken_links() {
    let mut world = cloud(5, 0);
    world.crash(DELTA);
    assert!(world.write_file(DELTA, Kind::of("replicated_log"), "FORMAT", b"version 200\n".to_vec()));
    world.restart(DELTA, true);
    world.set_wall_clock(BETA, 3_600_000, 0.0);
    world.run_for(millis(5000));
    world.block(DELTA, ALPHA);
    world.block(DELTA, BETA);
    let verdict = ask_after(&mut world, 3000, GAMMA).verdict;
    assert_eq!(verdict.situation, Situation::OneWay, "{verdict:?}");
    assert!(verdict.reason.contains("newer program") && verdict.reason.contains("beta's clock"), "{verdict:?}");
}

#[test]
fn each_half_describes_its_own_side() {
    let mut world = mesh();
    world.partition(&[DELTA, EPSILON]);
    let larger = ask_after(&mut world, 3500, ALPHA);
    let headline = "The cluster seems to be in two parts: alpha, beta and gamma; delta and epsilon.";
    assert_eq!((&*larger.verdict.headline, larger.nodes[0].stop.answer), (headline, MayStop::No));
    let smaller = ask_after(&mut world, 0, DELTA);
    assert_eq!(smaller.verdict.headline, "Broadcasts have stopped: only two of five nodes are up.");
}

#[test]
fn the_count_of_copies_is_right_across_the_pages_of_list_and_inventories() {
    let mut world = cloud(3, 2);
    let before = ask_after(&mut world, 1000, ALPHA).files.and_then(|files| files.counts).expect("counted").files;
    for client in 0..100 {
        let pushes = String::from_iter((0..21).map(|file| format!("FILE PUSH 1 {client}-{file}\nx")));
        let _unread = world.call_later(BETA, Talk(pushes.into()), millis(90_000));
    }
    let counts = ask_after(&mut world, 5000, ALPHA).files.and_then(|files| files.counts).expect("counted");
    assert_eq!((counts.files - before, counts.short_parts, counts.unchecked_copies), (2100, 0, 2 * counts.parts));
    let page = world.call(ALPHA, ReadCopies { after: "99-8".into(), limit: 1 }, millis(600)).expect("counted");
    assert_eq!((page.files[0].name.as_str(), page.files[0].copies), ("99-9", 2));
}

#[test]
fn copies_count_only_if_they_answer_and_are_intact() {
    let mut world = cloud(3, 2);
    let first_file = |world: &mut World| {
        world.run_for(millis(1000));
        let mut page = world.call(ALPHA, ReadCopies { after: String::new(), limit: 1 }, millis(600)).expect("counted");
        assert!(page.more);
        page.files.remove(0)
    };
    let scrub = |world: &mut World| world.call(ALPHA, Talk("FILE SCRUB\n".into()), millis(90_000)).expect("done");
    let file = first_file(&mut world);
    assert_eq!((file.health, file.copies, file.lost_with.len()), (Health::Well, 2, 0));
    assert!(file.parts.iter().flatten().all(|copy| copy.checked_at_ms.is_none()));
    scrub(&mut world);
    assert!(first_file(&mut world).parts.iter().flatten().all(|copy| copy.checked_at_ms.is_some()));

    world.stop(GAMMA);
    let file = first_file(&mut world);
    assert_eq!((file.health, file.copies, file.lost_with.join(" ")), (Health::Look, 1, "alpha beta".into()));
    assert!(file.parts.iter().flatten().all(|copy| copy.stored.is_none() == (copy.node == "gamma")));
    assert_eq!(ask_after(&mut world, 3000, ALPHA).verdict.headline, "gamma is down.");

    (0..4).for_each(|part| assert_eq!(world.call(BETA, Rot(part), millis(200)), Ok(true)));
    scrub(&mut world);
    assert_eq!(ask_after(&mut world, 1000, ALPHA).verdict.headline, "2 files cannot be read: gamma is down.");
}

#[test]
fn the_neighbours_of_a_wiped_node_must_wait_for_its_repair() {
    let mut world = cloud(5, 30);
    world.crash(GAMMA);
    world.restart(GAMMA, false);
    let repairing = (0..500).map(|_| ask_after(&mut world, 10, ALPHA)).find(|it| it.nodes[2].repair.is_some());
    let overview = repairing.expect("a repair");
    assert_eq!(overview.verdict.headline, "gamma is back and is catching up.");
    assert_eq!(overview.nodes[2].repair.as_ref().map(|repair| repair.total), Some(60));
    assert_eq!(overview.nodes.iter().filter(|node| node.stop.answer == MayStop::NotYet).count(), 2);
    assert_eq!(ask_after(&mut world, 5000, ALPHA).verdict.situation, Situation::Well);
}

#[test]
fn with_image_tasks_only_the_node_with_broken_links_may_stop() {
    let mut world = cloud(5, 0);
    world.block(BETA, ALPHA);
    let answers: Vec<_> = ask_after(&mut world, 3000, GAMMA).nodes.iter().map(|node| node.stop.answer).collect();
    assert_eq!(answers, [MayStop::Unknown, MayStop::Yes, MayStop::Unknown, MayStop::Unknown, MayStop::Unknown]);
}
