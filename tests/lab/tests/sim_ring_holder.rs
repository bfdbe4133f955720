//! Tests the ring's part store on a simulated disk. Acknowledged parts survive crashes between any two effects,
//! torn writes and failed syncs. Aborted parts disappear, and the newest version of a file is visible under its name.
//! The tests also check that mutants are detected.

use bytes::Bytes;
use nodewright::component::{Call, ComponentStack, Factory};
use nodewright::id::{Incarnation, Kind, NodeId};
use nodewright::service::ring::durability::{Durability, GROUP_TIMEOUT};
use nodewright::service::ring::hashing::{FileHasher, Hash};
use nodewright::service::ring::manifest::{FileManifest, ManifestState, Origin, PushId};
use nodewright::service::ring::name::FileName;
use nodewright::service::ring::part_layout::PartLayout;
use nodewright::service::ring::part_log::{PartId, PartLocation};
use nodewright::service::ring::part_store::{
    Abort, CommitPush, Find, Has, Mutant, NAME, PartCallError, PartInfo, PartStore, PartStoreError, Prepare, Purge,
    PushState, Read, Retire, Scrub, ScrubResult, Seal, WritePart,
};
use nodewright::sim::check::Violation;
use nodewright::sim::{DiskFault, DiskFaults, FaultPlan, NodeIndex, RecurringFault, World};
use std::fmt::Debug;
use std::time::Duration;

const NODE: NodeIndex = NodeIndex(0);

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn kind() -> Kind {
    Kind::of(NAME)
}

fn world(seed: u64, mutant: Option<Mutant>) -> World {
    let mut world = World::new(seed);
    world.add_node("alpha", ComponentStack { factories: vec![Factory::new(move || PartStore::planted(mutant))] });
    world
}

/// A push from which this node stores one part.
#[derive(Clone)]
struct Push {
    manifest: FileManifest,
    id: PartId,
    bytes: Bytes,
    role: PartLocation,
    durability: Durability,
    sealed: bool,
    committed: bool,
    aborted: bool,
}

impl Push {
    fn draw(rng: &mut fastrand::Rng, number: u64) -> Self {
        let size = [0, 1, 700, 5000, 20_000, if rng.u32(0..6) == 0 { 2_200_000 } else { 100 }][rng.usize(0..6)];
        let mut content = vec![0; size];
        rng.fill(&mut content);
        let cuts = PartLayout::new(size as u64, 2, rng.bool());
        let mut sums = FileHasher::new(cuts);
        sums.push(&content, |_| {});
        let (root, digests) = sums.finish().expect("is whole");
        let part = rng.u16(1..=2);
        let push = PushId { incarnation: Incarnation::new(NodeId(5), 1), number };
        let manifest = FileManifest {
            name: FileName::from_bytes(["a", "b c"][rng.usize(0..2)].as_bytes()).expect("is taken"),
            version: number,
            push,
            cuts,
            root,
            placement: vec![NodeId(1), NodeId(2)],
            digests,
            replication_factor: 2,
            mtime_ms: 0,
            state: ManifestState::Live,
            origin: Origin::default(),
        };
        let from = cuts.start(part) as usize;
        let bytes = Bytes::from(content).slice(from..from + cuts.bytes(part) as usize);
        // In this test, a node has the same role for a part in all versions of a file.
        let role = if part == 1 { PartLocation::Content } else { PartLocation::Backup };
        let (id, durability) = (PartId { push, part }, Durability::Strict);
        Push { manifest, id, bytes, role, durability, sealed: false, committed: false, aborted: false }
    }

    fn digest(&self) -> Hash {
        self.manifest.digests[usize::from(self.id.part) - 1]
    }
}

/// Calls the part store once. Returns `None` if there is no answer.
fn once<Q: Call<Error = PartCallError>>(world: &mut World, call: Q) -> Option<Result<Q::Reply, PartStoreError>> {
    let pending = world.call_later(NODE, call, millis(400));
    let answer = (0..90).find_map(|_| {
        world.run_for(millis(5));
        world.outcome(&pending)
    });
    match answer? {
        Ok(reply) => Some(Ok(reply)),
        Err(PartCallError::Refused(refusal)) => Some(Err(refusal)),
        Err(PartCallError::NoAnswer(_)) => None,
    }
}

/// Repeats a call until there is an answer that is not an error of the disk.
fn ask<Q: Call<Error = PartCallError> + Clone + Debug>(
    world: &mut World,
    call: &Q,
) -> Result<Result<Q::Reply, PartStoreError>, Violation> {
    for _ in 0..2000 {
        match once(world, call.clone()) {
            Some(Err(PartStoreError::Disk(_))) | None => {}
            Some(answer) => return Ok(answer),
        }
    }
    Err(Violation::new("termination", format!("no answer to {call:?}")))
}

/// Writes a part and returns whether it was acknowledged. With `missing`, some bytes are left out.
fn write(world: &mut World, push: &Push, missing: bool) -> Result<bool, Violation> {
    let Push { id, manifest, role, bytes, .. } = push;
    let prepare = Prepare { id: *id, name: manifest.name.clone(), cuts: manifest.cuts, role: *role };
    if once(world, prepare) != Some(Ok(())) {
        return Ok(false);
    }
    let end = if missing { bytes.len().saturating_sub(1) } else { bytes.len() };
    let half = world.rng().usize(0..=end);
    for (from, to) in [(0, half), (half, end)] {
        let write = WritePart { id: *id, offset: from as u64, bytes: bytes.slice(from..to) };
        if once(world, write) != Some(Ok(())) {
            return Ok(false);
        }
    }
    let seal = Seal { id: *id, digest: push.digest(), durability: push.durability };
    let sealed = once(world, seal) == Some(Ok(()));
    if sealed && end < bytes.len() {
        return Err(Violation::new("no wrong byte", format!("{id:?} lacks bytes and was called whole")));
    }
    Ok(sealed)
}

/// Checks that every acknowledged part is stored intact in the correct folder.
fn judge(world: &mut World, pushes: &[Push]) -> Result<(), Violation> {
    for push in pushes.iter().filter(|push| push.sealed || push.aborted) {
        let id = push.id;
        let held = ask(world, &Has(id))?;
        if push.aborted {
            if held != Err(PartStoreError::Unknown) {
                return Err(Violation::new("aborted", format!("{id:?} is there: {held:?}")));
            }
            continue;
        }
        let newer = |other: &&Push| {
            let later = other.manifest.version > push.manifest.version;
            other.committed && other.manifest.name == push.manifest.name && later
        };
        let place = match (push.committed, pushes.iter().any(|other| newer(&other))) {
            (false, _) => PartLocation::Stage,
            (true, true) => PartLocation::Old,
            (true, false) => push.role,
        };
        // A newer version's part on another node is irrelevant here.
        let found = held.as_ref().map(|held| (held.place, held.digest)).ok();
        if found != Some((place, push.digest())) {
            return Err(Violation::new("durability", format!("{id:?} is {found:?}, not in {place:?}")));
        }
        let mut read = Vec::new();
        while read.len() < push.bytes.len() {
            let offset = read.len() as u64;
            match ask(world, &Read { id, offset, bytes: 1 << 20 })? {
                Ok(bytes) if !bytes.is_empty() => read.extend_from_slice(&bytes),
                other => return Err(Violation::new("durability", format!("{id:?} at {offset}: {other:?}"))),
            }
        }
        if read != push.bytes {
            return Err(Violation::new("no wrong byte", format!("{id:?} ({place:?}) reads otherwise")));
        }
    }
    Ok(())
}

fn run(seed: u64, mutant: Option<Mutant>) -> Result<World, Violation> {
    let mut world = world(seed, mutant);
    let every = RecurringFault { every: millis(80), lasting: millis(200) };
    let mut disk = DiskFaults::honest();
    // Disk errors are injected manually: most errors restart the node, and its restart budget is small.
    (disk.full, disk.write_errors, disk.sync_errors, disk.read_errors) = (None, None, None, None);
    let crashes = FaultPlan {
        crashes: Some(every),
        crashes_between_effects: true,
        disk_kept: 1.0,
        down_max: 1,
        disk,
        ..FaultPlan::none()
    };
    let mut rng = world.rng().fork();
    let mut pushes: Vec<Push> = Vec::new();
    world.set_faults(crashes);
    for number in 1..=30 {
        if number % 8 == 0 {
            world.fail_next_disk(NODE, kind(), [DiskFault::Write, DiskFault::Sync, DiskFault::Read][rng.usize(0..3)]);
        }
        let mut push = Push::draw(&mut rng, number);
        let missing = !push.bytes.is_empty() && rng.u32(0..4) == 0;
        push.sealed = write(&mut world, &push, missing)?;
        match rng.u32(0..4) {
            0 => {}
            _ if !push.sealed => {
                ask(&mut world, &Abort(push.id.push))?.expect("was not committed");
                push.aborted = true;
            }
            1 => {
                ask(&mut world, &Abort(push.id.push))?.expect("was not committed");
                (push.sealed, push.aborted) = (false, true);
            }
            _ => {
                let parts = ask(&mut world, &CommitPush(Box::new(push.manifest.clone())))?;
                if parts != Ok(1) {
                    return Err(Violation::new("durability", format!("{:?} is not committed: {parts:?}", push.id)));
                }
                push.committed = true;
            }
        }
        pushes.push(push);
        if rng.bool() {
            judge(&mut world, &pushes)?;
        }
    }
    world.heal();
    for _ in 0..2 {
        world.crash(NODE);
        world.restart(NODE, true);
        world.run_for(millis(500));
        judge(&mut world, &pushes)?;
    }
    Ok(world)
}

#[test]
fn what_was_acknowledged_survives() {
    let mut counts = nodewright::sim::EventCounts::new();
    for seed in 0..20 {
        match run(seed, None) {
            Ok(world) => world.counts().into_iter().for_each(|(what, count)| *counts.entry(what).or_default() += count),
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
    for what in ["crashes between effects", "disk errors", "component faults", "writes torn", "names lost"] {
        assert!(counts.get(what).is_some_and(|count| *count > 0), "{what} never happened: {counts:?}");
    }
}

#[test]
fn planted_bugs_are_caught() {
    let rows = [
        (Mutant::AckBeforeSync, "durability"),
        (Mutant::RelabelsEmpty, "no wrong byte"),
        (Mutant::LogUnsynced, "durability"),
        (Mutant::NoDirectorySync, "durability"),
        (Mutant::Overwrites, "durability"),
    ];
    for (mutant, property) in rows {
        let caught = (0..60).filter_map(|seed| run(seed, Some(mutant)).err()).find(|found| found.property == property);
        assert!(caught.is_some(), "{mutant:?} breaks '{property}', and nobody notices");
    }
}

/// Stores parts with the given durability, and cuts the power after `pause`.
fn powerless(seed: u64, durability: Durability, pause: Duration, mutant: Option<Mutant>) -> Result<(), Violation> {
    let mut world = world(seed, mutant);
    world.run_for(millis(200));
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut pushes: Vec<Push> = (1..=4).map(|number| Push { durability, ..Push::draw(&mut rng, number) }).collect();
    for push in &mut pushes {
        push.sealed = write(&mut world, push, false)?;
        assert!(push.sealed, "nothing is in the way of it");
    }
    // Commits are stored in the map's synced log, and are sent again after the restart.
    world.run_for(pause);
    world.crash(NODE);
    world.restart(NODE, true);
    world.run_for(millis(300));
    judge(&mut world, &pushes)
}

#[test]
fn a_group_is_durable_soon_and_what_is_strict_at_once() {
    let soon = GROUP_TIMEOUT * 3;
    for seed in 0..20 {
        powerless(seed, Durability::Strict, Duration::ZERO, None).expect("was synced before");
        powerless(seed, Durability::Group, soon, None).expect("was synced meanwhile");
    }
    let lost = |level, pause, mutant| (0..40).any(|seed| powerless(seed, level, pause, mutant).is_err());
    assert!(lost(Durability::Group, soon, Some(Mutant::GroupForgotten)), "nobody notices that nothing is synced");
    assert!(lost(Durability::None, soon, None), "else it is no level of its own");
}

/// Creates a part store with one committed file of 5000 bytes.
fn with_a_file() -> (World, Push) {
    let mut world = world(1, None);
    world.run_for(millis(200));
    let mut rng = fastrand::Rng::with_seed(1);
    let mut push = Push::draw(&mut rng, 1);
    while push.bytes.len() != 2500 {
        push = Push::draw(&mut rng, 1);
    }
    assert_eq!(write(&mut world, &push, false), Ok(true));
    assert_eq!(once(&mut world, CommitPush(Box::new(push.manifest.clone()))), Some(Ok(1)));
    push.committed = true;
    push.sealed = true;
    judge(&mut world, std::slice::from_ref(&push)).expect("is there");
    (world, push)
}

#[test]
fn a_call_waits_until_the_directory_is_read() {
    let (mut world, push) = with_a_file();
    world.crash(NODE);
    world.restart(NODE, true);
    let held = world.call(NODE, Has(push.id), millis(1000)).expect("an answer");
    assert_eq!(held.digest, push.digest());
}

#[test]
fn a_flipped_bit_is_found_and_is_no_source() {
    let (mut world, push) = with_a_file();
    let scrub = Scrub { id: push.id, at_ms: 77 };
    let clean = ScrubResult { bytes: 2500, bad: None };
    assert_eq!(once(&mut world, scrub), Some(Ok(clean)));
    let checked = |world: &mut World| once(world, Has(push.id)).expect("an answer").expect("is there").checked_ms;
    assert_eq!(checked(&mut world), Some(77));
    for _ in 0..2 {
        // The second incarnation reads the data that the first incarnation rewrote.
        world.run_for(millis(100));
        world.crash(NODE);
        world.restart(NODE, true);
        world.run_for(millis(300));
        assert_eq!(checked(&mut world), Some(77), "it is known after a fall");
    }
    let file = push.manifest.name.part_file(push.id.part, 2);
    let directory = if push.role == PartLocation::Content { "content" } else { "backup" };
    assert!(world.flip_bit(NODE, kind(), &format!("{directory}/{file}"), 777));
    assert_eq!(once(&mut world, scrub), Some(Ok(ScrubResult { bytes: 2500, bad: Some(0) })));
    for _ in 0..2 {
        let read = Read { id: push.id, offset: 0, bytes: 10 };
        assert_eq!(once(&mut world, read), Some(Err(PartStoreError::Unknown)));
        let held = once(&mut world, Has(push.id));
        assert!(matches!(held, Some(Ok(PartInfo { place: PartLocation::Quarantine, .. }))), "{held:?}");
        world.crash(NODE);
        world.restart(NODE, true);
        world.run_for(millis(300));
    }
}

#[test]
fn a_full_disk_refuses_and_serves_on() {
    let (mut world, push) = with_a_file();
    world.set_disk_space(NODE, Some(4000));
    let mut next = Push::draw(&mut fastrand::Rng::with_seed(3), 2);
    while next.bytes.len() < 5000 {
        next = Push::draw(world.rng(), 2);
    }
    let Push { id, manifest, role, .. } = &next;
    let prepare = Prepare { id: *id, name: manifest.name.clone(), cuts: manifest.cuts, role: *role };
    assert_eq!(once(&mut world, prepare), Some(Err(PartStoreError::Full)));
    judge(&mut world, std::slice::from_ref(&push)).expect("is still there");
    world.set_disk_space(NODE, None);
    assert_eq!(write(&mut world, &next, false), Ok(true), "there is room again");
}

#[test]
fn a_full_disk_can_be_emptied() {
    for ballast in [8000, 0] {
        let mut world = World::new(1);
        let holder = Factory::new(move || PartStore::with_ballast(ballast));
        world.add_node("alpha", ComponentStack { factories: vec![holder] });
        world.run_for(millis(200));
        let mut rng = fastrand::Rng::with_seed(1);
        let mut drawn = |number, bytes: usize| loop {
            let push = Push::draw(&mut rng, number);
            if push.bytes.len() == bytes {
                return push;
            }
        };
        let (there, large, small) = (drawn(1, 2500), drawn(2, 10_000), drawn(3, 50));
        assert_eq!(write(&mut world, &there, false), Ok(true));
        assert_eq!(once(&mut world, CommitPush(Box::new(there.manifest.clone()))), Some(Ok(1)));
        // Less space than the part store already uses.
        world.set_disk_space(NODE, Some(if ballast > 0 { 9500 } else { 100 }));
        let prepare = |push: &Push| {
            let Push { id, manifest, role, .. } = push.clone();
            Prepare { id, name: manifest.name, cuts: manifest.cuts, role }
        };
        assert_eq!(once(&mut world, prepare(&large)), Some(Err(PartStoreError::Full)));
        assert_eq!(once(&mut world, prepare(&small)), Some(Err(PartStoreError::Full)), "what is free is for deletions");
        let retired = once(&mut world, Retire(there.id.push));
        if ballast == 0 {
            assert_ne!(retired, Some(Ok(())), "without room nothing goes on, which is what the ballast is for");
            continue;
        }
        assert_eq!(retired, Some(Ok(())));
        assert_eq!(once(&mut world, Purge(there.id.push)), Some(Ok(())));
        assert_eq!(write(&mut world, &small, false), Ok(true), "there is room again");
    }
}

/// Disk usage depends on the stored parts, regardless of the number of past changes.
#[test]
fn files_that_come_and_go_do_not_fill_the_disk() {
    let (mut world, push) = with_a_file();
    world.set_disk_space(NODE, Some(1 << 20));
    let mut rng = fastrand::Rng::with_seed(2);
    for number in 2..4000 {
        let mut next = Push::draw(&mut rng, number);
        while next.bytes.len() > 700 || next.manifest.name == push.manifest.name {
            next = Push::draw(&mut rng, number);
        }
        assert_eq!(write(&mut world, &next, false), Ok(true), "file {number}");
        assert_eq!(once(&mut world, CommitPush(Box::new(next.manifest.clone()))), Some(Ok(1)));
        assert_eq!(once(&mut world, Retire(next.id.push)), Some(Ok(())));
        assert_eq!(once(&mut world, Purge(next.id.push)), Some(Ok(())), "file {number}");
    }
    for _ in 0..2 {
        judge(&mut world, std::slice::from_ref(&push)).expect("is still there");
        world.crash(NODE);
        world.restart(NODE, true);
        world.run_for(millis(300));
    }
}

/// An announced size takes no room from others.
#[test]
fn a_part_that_cannot_fit_is_refused_and_others_are_taken() {
    let mut world = World::new(1);
    world.add_node("alpha", ComponentStack { factories: vec![Factory::new(|| PartStore::with_ballast(1 << 20))] });
    world.run_for(millis(200));
    world.set_disk_space(NODE, Some(10 << 20));
    let mut rng = fastrand::Rng::with_seed(1);
    let mut small = |number| loop {
        let push = Push::draw(&mut rng, number);
        if (1..5000).contains(&push.bytes.len()) {
            return push;
        }
    };
    for number in 1..4 {
        let next = small(number);
        let id = PartId { push: PushId { number: 100 + number, ..next.id.push }, part: 1 };
        let (name, cuts) = (next.manifest.name.clone(), PartLayout::new(600 << 30, 1, true));
        let huge = Prepare { id, name, cuts, role: PartLocation::Content };
        assert_eq!(once(&mut world, huge), Some(Err(PartStoreError::TooLarge)));
        assert_eq!(write(&mut world, &next, false), Ok(true), "at once");
    }
}

#[test]
fn undo_brings_the_older_content_back() {
    let (mut world, mut push) = with_a_file();
    assert_eq!(once(&mut world, Purge(push.id.push)), Some(Err(PartStoreError::State(PushState::Yes))));
    assert_eq!(once(&mut world, Retire(push.id.push)), Some(Ok(())));
    let held = once(&mut world, Has(push.id));
    assert!(matches!(held, Some(Ok(PartInfo { place: PartLocation::Old, .. }))), "{held:?}");
    push.manifest.version = 9;
    assert_eq!(once(&mut world, CommitPush(Box::new(push.manifest.clone()))), Some(Ok(1)));
    judge(&mut world, std::slice::from_ref(&push)).expect("is the file again");
    assert_eq!(once(&mut world, Retire(push.id.push)), Some(Ok(())));
    assert_eq!(once(&mut world, Purge(push.id.push)), Some(Ok(())));
    assert_eq!(once(&mut world, Has(push.id)), Some(Err(PartStoreError::Unknown)));
}

/// Restarts the part store with a log in which no record is left.
fn lose_records(world: &mut World) {
    world.crash(NODE);
    (0..).step_by(32).take_while(|bit| world.flip_bit(NODE, kind(), "parts.log", *bit)).count();
    world.restart(NODE, true);
}

fn find(push: &Push) -> Find {
    Find { manifest: Box::new(push.manifest.clone()), part: push.id.part, role: push.role, is_current: true }
}

#[test]
fn a_part_without_a_record_is_found_again_wherever_the_node_crashes() {
    for micros in (0..30_000).step_by(250) {
        let (mut world, push) = with_a_file();
        lose_records(&mut world);
        world.call_later(NODE, find(&push), millis(400));
        world.run_for(Duration::from_micros(micros));
        world.crash(NODE);
        world.restart(NODE, true);
        if ask(&mut world, &Has(push.id)).expect("an answer").is_err() {
            assert_eq!(ask(&mut world, &find(&push)), Ok(Ok(())), "after {micros} µs");
        }
        assert_eq!(once(&mut world, CommitPush(Box::new(push.manifest.clone()))), Some(Ok(1)));
        judge(&mut world, &[push]).expect("is there");
    }
}

#[test]
fn another_content_neither_takes_nor_overwrites_a_part_without_a_record() {
    let (mut world, push) = with_a_file();
    lose_records(&mut world);
    let mut other = push.clone();
    other.id.push.number = 2;
    other.manifest.push = other.id.push;
    let refused = Ok(Err(PartStoreError::Unknown));
    assert_eq!(ask(&mut world, &Find { is_current: false, ..find(&other) }), refused, "the same bytes");
    let mut wrong = find(&other);
    wrong.manifest.digests.reverse();
    assert_eq!(ask(&mut world, &wrong), refused, "the same name and length");
    assert_eq!(write(&mut world, &other, false), Ok(true));
    assert_eq!(once(&mut world, CommitPush(Box::new(other.manifest.clone()))), Some(Ok(1)));
    assert_eq!(once(&mut world, Retire(other.id.push)), Some(Ok(())));
    assert_eq!(once(&mut world, Purge(other.id.push)), Some(Ok(())));
    assert_eq!(ask(&mut world, &find(&push)), Ok(Ok(())));
    let read = Read { id: push.id, offset: 0, bytes: 2500 };
    assert_eq!(once(&mut world, read), Some(Ok(push.bytes)));
}
