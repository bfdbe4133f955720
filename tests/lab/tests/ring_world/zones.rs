//! Copies and votes spread over zones. The first letter of a node's name is its zone.

use super::{DEADLINE, RingWorld};
use nodewright::Node;
use nodewright::component::ComponentStack;
use nodewright::id::NodeId;
use nodewright::overview::{ClusterVerdict, Situation};
use nodewright::protocol::overview::{ReadCopies, ReadOverview};
use nodewright::ring::Ring;
use nodewright::sim::{NodeIndex, World};

const FILES: usize = 6;

fn stack(name: &str) -> ComponentStack {
    Node::new(name, 0, 8)
        .has_ring(Ring::from("data").copies(2))
        .zone(&name[..1])
        .has_overview()
        .stack()
        .expect("a valid node")
}

fn start(seed: u64, names: &[&str]) -> RingWorld {
    let mut ring = RingWorld { world: World::new(seed) };
    names.iter().for_each(|name| _ = ring.world.add_node(name, stack(name)));
    ring.until_alive(names.len());
    ring
}

fn fill(ring: &mut RingWorld) {
    (0..FILES).for_each(|file| _ = ring.store(file % 2, &format!("file{file}"), &[b'x'; 600]));
}

fn verdict(ring: &mut RingWorld) -> ClusterVerdict {
    ring.wait(5);
    ring.world.call(NodeIndex(0), ReadOverview, DEADLINE).expect("an answer").verdict
}

fn is_spread(ring: &mut RingWorld) -> bool {
    ring.wait(1);
    let page =
        ring.world.call(NodeIndex(0), ReadCopies { after: String::new(), limit: 100 }, DEADLINE).expect("counted");
    assert!(page.files.len() == FILES && page.files.iter().all(|file| file.copies == 2));
    page.files.iter().flat_map(|file| &file.parts).all(|part| part[0].node[..1] != part[1].node[..1])
}

#[test]
fn a_zone_may_fail_right_after_a_push() {
    for zone in 0..3 {
        let mut ring = start(zone as u64, &["a1", "a2", "b1", "b2", "c1", "c2"]);
        fill(&mut ring);
        assert!((0..6).all(|node| ring.parts(node) == 2 * FILES), "the loads are even");
        ring.crash(&[2 * zone, 2 * zone + 1]);
        ring.wait(5);
        (0..FILES)
            .for_each(|file| assert_eq!(ring.text((2 * zone + 2) % 6, &format!("FILE PULL file{file}\n")).len(), 600));
    }
}

#[test]
fn a_new_zone_gets_copies_and_votes_and_keeps_them_in_a_rebalance_and_a_drain() {
    for seed in 0..2 {
        let mut ring = start(seed, &["a1", "a2", "a3", "a4", "a5"]);
        fill(&mut ring);
        assert_eq!(verdict(&mut ring).situation, Situation::Well);
        ["b1", "b2"].into_iter().for_each(|name| _ = ring.world.add_joiner(name, stack(name)));
        ring.wait(10);
        assert!(is_spread(&mut ring) && verdict(&mut ring).consequence.ends_with("if the zone a fails."));
        let voters = Vec::from_iter(ring.log(0).voters.iter().map(|voter| voter.node));
        assert!(voters.len() == 5 && ["b1", "b2"].iter().all(|name| voters.contains(&NodeId::from_name(name))));
        ring.text(0, "NODE REBALANCE\n");
        assert!((0..5).all(|_| is_spread(&mut ring)));
        ring.until(0, "NODE REBALANCE status\n", |status| status.contains("done"));
        ring.until(0, "NODE DRAIN b2\n", |answer| answer.starts_with("OK"));
        assert!(is_spread(&mut ring));
    }
}

#[test]
fn copies_spread_when_their_zone_returns_and_the_verdict_waits_for_that() {
    for seed in 0..2 {
        let mut ring = start(seed, &["a1", "a2", "b1"]);
        ring.crash(&[2]);
        ring.wait(5);
        fill(&mut ring);
        ring.restart(&[2]);
        ring.world.set_sync_time(NodeIndex(2), std::time::Duration::from_millis(200));
        let mut headlines = Vec::new();
        for _ in 0..200 {
            ring.world.run_for(std::time::Duration::from_millis(100));
            headlines.push(ring.world.call(NodeIndex(0), ReadOverview, DEADLINE).expect("an answer").verdict.headline);
        }
        headlines.dedup();
        assert!(headlines.iter().any(|headline| headline.ends_with("are in one zone.")), "{headlines:?}");
        assert!(is_spread(&mut ring) && verdict(&mut ring).situation == Situation::Well);
    }
}
