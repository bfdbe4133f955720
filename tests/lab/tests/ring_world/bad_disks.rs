//! Packs that vanish, and files that give errors. Once, such copies counted as good, and a lost pack's index hid later files.

use super::{DEADLINE, RingWorld};
use nodewright::component::{DiskDone, DiskOp};
use nodewright::overview::{Health, MayStop, Overview};
use nodewright::protocol::overview::ReadOverview;
use nodewright::ring::Ring;
use nodewright::service::ring::member::ReadMemberStatus;
use nodewright::sim::NodeIndex;
use nodewright_lab::scenario::ring::damage::{EIO, STORE, stored_files};
use std::ops::Range;

/// The node with the bad disk.
const ALPHA: NodeIndex = NodeIndex(0);
const EACCES: i32 = 13;
/// The error of opening a symbolic link to itself.
const ELOOP: i32 = 40;
const ALL: Range<u64> = 0..u64::MAX;
/// So many small files fill a pack that is too large for an early compaction.
const FILES: u8 = 12;
const SMALL: usize = 50_000;

impl RingWorld {
    fn filled(seed: u64, nodes: usize) -> Self {
        let mut ring = RingWorld::built(seed, nodes, &Ring::default());
        (0..FILES).for_each(|file| _ = ring.store(0, &file.to_string(), &vec![file; SMALL]));
        ring
    }

    fn readable(&mut self) -> u8 {
        (0..FILES).map(|it| u8::from(self.bytes(0, format!("FILE PULL {it}\n").into()) == vec![it; SMALL])).sum()
    }

    fn reboot(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        self.crash(&[0]);
        meanwhile(self);
        self.restart(&[0]);
        self.wait(4);
    }

    fn paths(&mut self, pattern: &str) -> Vec<String> {
        stored_files(&mut self.world, ALPHA, pattern).into_iter().map(|(path, _)| path).collect()
    }

    fn disk(&mut self, op: DiskOp) -> DiskDone {
        self.world.use_disk(ALPHA, STORE, op).expect("is done")
    }

    fn remove(&mut self, pattern: &str) {
        self.paths(pattern).into_iter().for_each(|name| _ = self.disk(DiskOp::Remove { name }));
    }

    fn spoil(&mut self, pattern: &str, bytes: Range<u64>, errno: i32) {
        self.paths(pattern).iter().for_each(|path| self.world.fail_reads(ALPHA, STORE, path, bytes.clone(), errno));
    }

    /// Shrinks the disk until at most so many further bytes fit.
    fn leave_room(&mut self, bytes: u64) {
        let (mut too_small, mut enough) = (0, 1 << 32);
        while enough - too_small > 1000 {
            let (space, name) = ((too_small + enough) / 2, "probe".to_owned());
            self.world.set_disk_space(ALPHA, Some(space));
            let fits = self.world.use_disk(ALPHA, STORE, DiskOp::Allocate { name: name.clone(), bytes }).is_ok();
            self.disk(DiskOp::Remove { name });
            (too_small, enough) = if fits { (too_small, space) } else { (space, enough) };
        }
        self.world.set_disk_space(ALPHA, Some(too_small));
    }

    fn overview(&mut self) -> Overview {
        self.wait(2);
        self.world.call(NodeIndex(1), ReadOverview, DEADLINE).expect("an answer")
    }

    fn lost_packs(&mut self) -> u64 {
        self.world.call(ALPHA, ReadMemberStatus, DEADLINE).expect("an answer").damage.lost_packs
    }

    /// Checks that the repair lasts, and that another node may stop.
    #[track_caller]
    fn assert_repaired(&mut self) {
        let verdict = self.overview().verdict;
        assert_eq!(verdict.health, Health::Well, "{verdict:?}");
        self.reboot(|_| {});
        self.crash(&[2]);
        self.wait(4);
        assert_eq!(self.readable(), FILES);
    }
}

#[test]
fn a_lost_pack_is_reported_and_its_number_never_returns() {
    for (seed, (lost, has_list)) in (0..).zip([(".pack", true), ("packs/", true), (".pack", false)]) {
        let mut ring = RingWorld::filled(seed, 1);
        ring.reboot(|_| {});
        assert_eq!(ring.lost_packs(), 0, "a crash is no loss");
        let before = ring.paths(".pack");
        ring.reboot(|ring| {
            ring.remove(lost);
            if !has_list {
                ring.disk(DiskOp::Remove { name: "ring/EXTENT".into() });
            }
        });
        assert!(ring.lost_packs() > 0);
        ring.store(0, "new", b"later");
        assert!(!ring.paths(".pack").contains(&before[0]));
        ring.reboot(|_| {});
        assert_eq!(ring.text(0, "FILE PULL new\n"), "later");
    }
}

#[test]
fn the_index_of_another_pack_does_not_count() {
    let (mut other, name) = (RingWorld::filled(9, 1), "ring/packs/000001.index");
    other.store(0, "0", b"other");
    other.reboot(|_| {});
    let DiskDone::Read(index) = other.disk(DiskOp::Read { name: name.into(), offset: 0, bytes: 1 << 20 }) else {
        panic!()
    };
    for seed in 0..2 {
        let mut ring = RingWorld::built(seed, 1, &Ring::default());
        ring.store(0, "file", b"content");
        ring.reboot(|ring| _ = ring.disk(DiskOp::Replace { name: name.into(), bytes: index.clone() }));
        assert_eq!(ring.text(0, "FILE PULL file\n"), "content");
    }
}

#[test]
fn a_lost_pack_is_repaired_for_good_also_on_a_running_node() {
    for (seed, is_running) in [(1, false), (2, true)] {
        let mut ring = RingWorld::filled(seed, 3);
        ring.reboot(|_| {});
        if is_running {
            ring.remove("1.pack")
        } else {
            ring.reboot(|ring| ring.remove(".pack"))
        }
        ring.wait(8);
        assert!(ring.lost_packs() > 0);
        ring.assert_repaired();
    }
}

#[test]
fn an_unreadable_pack_is_replaced_after_one_read_or_a_start() {
    for (seed, is_running, errno) in [(1, false, EIO), (2, true, EIO), (3, true, ELOOP)] {
        let mut ring = RingWorld::filled(seed, 3);
        let bad = ring.paths(".pack");
        ring.spoil(".pack", ALL, errno);
        match is_running {
            true => assert!(ring.text(1, "FILE EXPLAIN 0\n").contains(" alpha unreadable ")),
            false => ring.reboot(|_| {}),
        }
        ring.wait(25);
        assert!(!ring.paths(".pack").contains(&bad[0]), "the pack is gone");
        ring.assert_repaired();
    }
}

#[test]
fn an_unreadable_large_part_is_named_and_replaced() {
    for (seed, errno) in (0..).zip([EIO, EACCES, ELOOP]) {
        let mut ring = RingWorld::built(seed, 3, &Ring::default());
        ring.store(0, "a photo", &vec![7; 300_000]);
        ring.spoil("chunks/", ALL, errno);
        let found = ring.text(1, "FILE SCRUB-LIST\n");
        assert!(found.contains("unreadable 1 alpha a photo\n") && found.ends_with(" bad=2\n"), "{found}");
        assert_eq!(ring.text(1, "NODE HEAL\n"), "OK network healed\n");
        assert_eq!(ring.text(1, "FILE SCRUB\n"), "OK read=600000 bad=0\n");
    }
}

#[test]
fn a_heal_or_a_minute_brings_back_the_lost_files_of_large_parts() {
    for seed in 0..4 {
        let mut ring = RingWorld::built(seed, 3, &Ring::default());
        ring.store(0, "photo", &vec![7; 300_000]);
        ring.wait(2);
        ring.remove("chunks/");
        match seed % 2 {
            0 => assert_eq!(ring.text(1, "NODE HEAL\n"), "OK network healed\n"),
            _ => ring.wait(60),
        }
        assert_eq!(ring.text(1, "FILE SCRUB\n"), "OK read=600000 bad=0\n");
    }
}

#[test]
fn a_heal_replaces_files_and_packs_that_were_cut_short() {
    for (seed, (pattern, bytes)) in (0..).zip([("chunks/", 0), ("chunks/", 99_999), (".pack", 0), (".pack", 70_000)]) {
        let mut ring = RingWorld::filled(seed, 3);
        ring.store(0, "photo", &vec![7; 300_000]);
        ring.wait(1);
        ring.paths(pattern).into_iter().for_each(|name| _ = ring.disk(DiskOp::Allocate { name, bytes }));
        assert_eq!(ring.text(1, "NODE HEAL\n"), "OK network healed\n");
        assert_eq!(ring.text(1, "FILE SCRUB\n"), "OK read=1800000 bad=0\n", "{pattern} with {bytes} bytes");
    }
}

#[test]
fn a_write_does_not_hide_that_the_open_pack_was_cut_short() {
    for (seed, bytes) in (0..16).zip([0, 70_000].into_iter().cycle()) {
        let mut ring = RingWorld::filled(seed, 3);
        ring.paths(".pack").into_iter().for_each(|name| _ = ring.disk(DiskOp::Allocate { name, bytes }));
        ring.store(0, "later", &vec![7; SMALL]);
        assert_eq!(ring.text(1, "NODE HEAL\n"), "OK network healed\n");
        assert_eq!(ring.text(1, "FILE SCRUB\n"), "OK read=1300000 bad=0\n", "{bytes} bytes");
        ring.assert_repaired();
    }
}

#[test]
fn the_last_copy_outlasts_an_error_that_passes() {
    for (seed, is_running) in [(1, false), (2, true)] {
        let mut ring = RingWorld::filled(seed, 1);
        ring.spoil(".pack", 70_000..70_001, EIO);
        if !is_running {
            ring.reboot(|_| {});
        }
        assert_eq!(ring.readable(), FILES - 1);
        ring.wait(45);
        ring.spoil(".pack", 0..0, EIO);
        if !is_running {
            ring.reboot(|_| {});
        }
        assert_eq!(ring.readable(), FILES);
    }
}

#[test]
fn every_report_knows_a_copy_that_stays_unreadable_also_after_a_restart() {
    for seed in 0..2 {
        let mut ring = RingWorld::built(seed, 3, &Ring::default());
        ring.store(0, "photo", &vec![7; 9 << 20]);
        ring.spoil("chunks/", ALL, EACCES);
        ring.leave_room(2 << 20);
        assert!(ring.text(1, "FILE SCRUB\n").ends_with(" bad=2\n"));
        ring.wait(1);
        ring.reboot(|_| {});
        let Overview { verdict, nodes, .. } = ring.overview();
        assert!(
            verdict.health == Health::Look && verdict.reason.contains("alpha reports: ring/chunks/"),
            "{verdict:?}"
        );
        assert!(nodes.iter().all(|node| (node.stop.answer == MayStop::Yes) == (node.name == "alpha")), "{nodes:?}");
        assert_eq!(ring.text(1, "FILE EXPLAIN photo\n").matches(" alpha unreadable ").count(), 2);
        assert!(ring.text(1, "NODE WHATIF gamma\n").contains(" unreadable=1 "));
        ring.spoil("chunks/", 0..0, EACCES);
        ring.until(1, "NODE HEAL\n", |answer| answer.starts_with("OK"));
        assert_eq!(ring.overview().verdict.health, Health::Well);
    }
}

#[test]
fn a_fenced_node_takes_no_copy_and_sends_its_clients_away() {
    for seed in 0..3 {
        let mut ring = RingWorld::built(seed, 3, &Ring::default());
        let fence = format!("{:016x} 0000000000000001\nanother cluster serves\n", ring.log(0).group);
        let log = nodewright::id::Kind::of(nodewright::protocol::replicated_log::NAME);
        ring.reboot(|ring| assert!(ring.world.write_file(ALPHA, log, "FENCE", fence.into())));
        (0..6)
            .for_each(|file| _ = ring.store(1, &file.to_string(), &vec![file; [SMALL, 5 * SMALL][file as usize % 2]]));
        assert_eq!(ring.parts(0), 0, "seed {seed}");
        assert!(ring.text(0, "FILE LIST\n").contains("this node is fenced"), "seed {seed}");
    }
}

#[test]
fn a_heal_says_at_once_why_a_copy_cannot_be_replaced() {
    for (nodes, cause) in
        [(3, "Node alpha cannot store a copy: the part is larger"), (1, "Node alpha finds no readable copy")]
    {
        let mut ring = RingWorld::built(1, nodes, &Ring::default());
        ring.store(0, "photo", &vec![7; 9 << 20]);
        ring.spoil("chunks/", ALL, ELOOP);
        ring.leave_room(2 << 20);
        ring.text(0, "FILE SCRUB\n");
        // By now the node tries only twice a minute.
        ring.wait(40);
        let began = ring.world.now();
        let answer = ring.text(0, "NODE HEAL\n");
        assert!(
            answer.starts_with("ERR heal walk failed: 1 file with too few copies") && answer.contains(cause),
            "{answer}"
        );
        assert!(ring.world.now().since(began).as_secs() < 3);
        ring.spoil("chunks/", 0..0, ELOOP);
        assert_eq!(ring.text(0, "NODE HEAL\n"), "OK network healed\n");
    }
}

#[test]
fn a_drain_passes_another_holder_that_is_damaged_and_full() {
    for drained in ["beta", "gamma", "delta"] {
        let mut ring = RingWorld::built(1, 4, &Ring::default());
        ring.store(0, "photo", &vec![7; 12 << 20]);
        ring.spoil("chunks/", ALL, EIO);
        ring.leave_room(2 << 20);
        let began = ring.world.now();
        ring.until(0, &format!("NODE DRAIN {drained}\n"), |answer| answer.starts_with("OK"));
        assert!(ring.world.now().since(began).as_secs() < 90, "{drained}");
        assert_eq!(ring.bytes(0, b"FILE PULL photo\n".to_vec()).len(), 12 << 20);
    }
}
