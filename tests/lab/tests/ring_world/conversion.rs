//! A ring of the release c7e58cf: its keys in the map, and its folders.

use super::{DEADLINE, LogConfig, NAMES, RingWorld, stack_with};
use nodewright::id::{Incarnation, Kind, NodeId};
use nodewright::protocol::replicated_log::{Consistency, LevelRequest};
use nodewright::protocol::replicated_map::{Commit, List, Transaction};
use nodewright::service::ring::chunk_store::NAME;
use nodewright::service::ring::hashing::{FileHasher, PartHasher};
use nodewright::service::ring::ids::{PartId, PushId};
use nodewright::service::ring::member::Config;
use nodewright::service::ring::name::FileName;
use nodewright::service::ring::old_data::first_ring::TOPOLOGY;
use nodewright::service::ring::old_data::manifest::{FILES, FileManifest, ManifestState, OLD, Origin};
use nodewright::service::ring::old_data::part_log::{PartLocation, PartRecord};
use nodewright::service::ring::part_layout::PartLayout;
use nodewright::sim::{NodeIndex, World};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// Name, content and folder. Each part has one copy, so no other node can make up for a loss.
const CONTENTS: [(&str, &str, &str); 5] = [
    ("plain", "a plain file", "content"),
    ("replaced", "older bytes", "old"),
    ("replaced", "newer bytes", "content"),
    ("staged", "committed, but not moved yet", "stage"),
    ("aborted", "never committed", "stage"),
];

struct FirstRing {
    ring: RingWorld,
    level_max: Arc<AtomicU8>,
}

impl FirstRing {
    fn start() -> Self {
        let (mut world, level_max) = (World::new(7), Arc::new(AtomicU8::new(1)));
        for name in &NAMES[..3] {
            let level = level_max.clone();
            let log = move || LogConfig { level_max: level.load(Ordering::Relaxed), ..LogConfig::default() };
            world.add_node(name, stack_with(Config::default(), log));
        }
        world.run_for(Duration::from_secs(4));
        let mut first = FirstRing { ring: RingWorld { world }, level_max };
        first.fill();
        first
    }

    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        let commit = Commit { transaction: Transaction::default().put(key, value), key: None };
        self.ring.world.call(NodeIndex(0), commit, DEADLINE).expect("is written");
    }

    fn fill(&mut self) {
        let (log, mut records) = (self.ring.log(0).group, [Vec::new(), Vec::new(), Vec::new()]);
        let placement = Vec::from_iter(NAMES[..3].iter().map(|name| NodeId::from_name(name)));
        let nodes = Vec::from_iter(placement.iter().zip(NAMES).map(|(node, name)| (node, name, false)));
        self.put(TOPOLOGY.into(), postcard::to_vec(&nodes).expect("is encoded"));
        for (number, (name, content, folder)) in (1..).zip(CONTENTS) {
            let (layout, push) = (
                PartLayout::new(content.len() as u64, 3, true),
                PushId { incarnation: Incarnation::new(NodeId(5), 1), number },
            );
            let mut sums = FileHasher::new(layout);
            sums.push(content.as_bytes(), |_| {});
            let (root, digests) = sums.finish().expect("is whole");
            let manifest = FileManifest {
                name: FileName::from_bytes(name.as_bytes()).expect("is valid"),
                version: number,
                push,
                layout,
                root,
                placement: placement.clone(),
                digests,
                replication_factor: 1,
                mtime_ms: 0,
                state: if folder == "old" { ManifestState::Deleted { until_ms: 600_000 } } else { ManifestState::Live },
                origin: Origin { log, restored: false },
            };
            if name != "aborted" {
                self.put(manifest.key(if folder == "old" { OLD } else { FILES }), manifest.encode());
            }
            for (part, log) in (1..).zip(&mut records) {
                self.write_part(
                    &manifest,
                    part,
                    &content.as_bytes()[layout.start(part) as usize..layout.start(part + 1) as usize],
                    folder,
                    log,
                );
            }
        }
        (0..3).zip(records).for_each(|(node, log)| self.write(node, "parts.log", log));
    }

    fn write_part(&mut self, manifest: &FileManifest, part: u16, bytes: &[u8], folder: &str, log: &mut Vec<u8>) {
        let (id, name, mut sums) =
            (PartId { push: manifest.push, part }, manifest.name.clone(), PartHasher::new(&manifest.layout, part));
        let file =
            if folder == "content" { name.part_file(part, 3) } else { format!("{}.part-{part:03}-of-003", id.push) };
        self.write(usize::from(part) - 1, &format!("{folder}/{file}"), bytes.into());
        sums.push(bytes);
        PartRecord::Sums { id, first: 0, hashes: sums.finish() }.put(log);
        let digest = manifest.digests[usize::from(part) - 1];
        PartRecord::Staged { id, name, parts: 3, bytes: bytes.len() as u64, digest, role: PartLocation::Content }
            .put(log);
        if folder != "stage" {
            PartRecord::committed(manifest).put(log);
        }
    }

    fn write(&mut self, node: usize, file: &str, bytes: Vec<u8>) {
        assert!(self.ring.world.write_file(NodeIndex(node), Kind::of(NAME), file, bytes));
    }

    fn upgrade(&mut self, nodes: &[usize]) {
        self.level_max.store(3, Ordering::Relaxed);
        self.ring.crash(nodes);
        self.ring.restart(nodes);
    }

    fn judge(&mut self) {
        let ring = &mut self.ring;
        for (name, content, _) in [0, 2, 3].map(|at| CONTENTS[at]) {
            ring.until(1, &format!("FILE PULL {name}\n"), |answer| answer == content);
        }
        assert!(ring.text(2, "FILE UNDO replaced\n").starts_with("OK"));
        assert_eq!(ring.text(0, "FILE PULL replaced\n"), "older bytes");
        ring.world.run_for(Duration::from_secs(2));
        assert_eq!([0, 1, 2].map(|node| ring.parts(node)), [4; 3], "only the aborted push is gone");
    }
}

#[test]
fn files_pause_until_all_nodes_run_the_new_program() {
    let mut first = FirstRing::start();
    first.upgrade(&[0, 1]);
    let paused = first.ring.until(0, "FILE PULL plain\n", |answer| answer.contains("gamma"));
    assert!(paused.starts_with("ERR UNAVAILABLE files pause"), "{paused}");
    first.upgrade(&[2]);
    first.judge();
    let keys = List { prefix: "ring/".into(), after: None, limit: 9, level: Consistency::Linearizable };
    assert_eq!(first.ring.world.call(NodeIndex(0), keys, DEADLINE).expect("a page").value.entries, []);
}

#[test]
fn a_crash_after_any_disk_operation_of_the_conversion_loses_nothing() {
    let (mut first, node) = (FirstRing::start(), NodeIndex(0));
    first.upgrade(&[0, 1, 2]);
    let before = first.ring.world.disk_operations(node);
    first.ring.until(1, "FILE PULL staged\n", |answer| answer == CONTENTS[3].1);
    for operations in before + 25..first.ring.world.disk_operations(node) {
        let mut first = FirstRing::start();
        first.upgrade(&[0, 1, 2]);
        let until = first.ring.world.now() + Duration::from_secs(10);
        while first.ring.world.disk_operations(node) < operations && first.ring.world.now() < until {
            first.ring.world.run_for(Duration::from_micros(100));
        }
        first.upgrade(if operations % 2 == 0 { &[0, 1, 2] } else { &[0] });
        first.judge();
    }
}

#[test]
fn a_node_that_is_down_at_the_switch_converts_its_folder_after_its_return() {
    let mut first = FirstRing::start();
    first.upgrade(&[0, 1, 2]);
    while first.ring.world.call(NodeIndex(0), LevelRequest::Read, DEADLINE).expect("an answer").level < Some(3) {}
    let late = (first.ring.leader() + 1) % 3;
    first.ring.crash(&[late]);
    first.ring.until((late + 1) % 3, "FILE STAT plain\n", |answer| answer.starts_with("OK"));
    first.ring.world.run_for(Duration::from_secs(60));
    first.ring.restart(&[late]);
    first.judge();
}

#[test]
fn a_node_whose_drain_was_running_at_the_switch_keeps_its_parts_until_others_have_them() {
    let mut first = FirstRing::start();
    let nodes = [0, 1, 2].map(|node| (NodeId::from_name(NAMES[node]), NAMES[node], node == 2));
    first.put(TOPOLOGY.into(), postcard::to_vec(&nodes[..]).expect("is encoded"));
    first.upgrade(&[0, 1, 2]);
    first.ring.world.run_for(Duration::from_secs(120));
    assert_eq!((first.ring.chunks(), first.ring.parts(2)), (12, 0));
    assert_eq!(first.ring.text(0, "FILE PULL plain\n"), CONTENTS[0].1);
}

#[test]
fn an_entry_that_cannot_be_read_stops_the_conversion_until_it_is_deleted() {
    let mut first = FirstRing::start();
    first.put(b"ring/f/x".into(), vec![3]);
    first.upgrade(&[0, 1, 2]);
    first.ring.world.run_for(Duration::from_secs(20));
    let leader = (0..3).find(|node| first.ring.log(*node).leads).expect("one leads");
    first.ring.until(leader, "FILE LIST\n", |answer| answer.contains("the entry 'ring/f/x' of the map cannot be read"));
    let commit = Commit { transaction: Transaction::default().delete("ring/f/x"), key: None };
    first.ring.world.call(NodeIndex(0), commit, DEADLINE).expect("is deleted");
    first.judge();
}
