//! Tests the ring's chunk store on a simulated disk. Acknowledged chunks survive crashes between any two effects, torn
//! writes, failed syncs and compactions. The tests also check that mutants are detected.

use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::id::{Incarnation, Kind, NodeId};
use nodewright::service::ring::catalog::ChunkRecord;
use nodewright::service::ring::chunk_store::{
    Ask, ChunkStore, Config, Delete, Head, Held, Mutant, NAME, Request, Response, Rot, ScrubResult, Seal,
    StoreCallError, StoreError, Survey,
};
use nodewright::service::ring::durability::{Durability, GROUP_TIMEOUT};
use nodewright::service::ring::hashing::{Hash, PartHasher, part_digest};
use nodewright::service::ring::ids::{PartId, PushId};
use nodewright::service::ring::part_layout::PartLayout;
use nodewright::sim::check::Violation;
use nodewright::sim::{DiskFault, DiskFaults, EventCounts, FaultPlan, NodeIndex, RecurringFault, World};
use std::time::Duration;

const NODE: NodeIndex = NodeIndex(0);

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn world(seed: u64, config: Config) -> World {
    let mut world = World::new(seed);
    world.add_node("alpha", ComponentStack { factories: vec![Factory::new(move || ChunkStore::new(config))] });
    world.run_for(millis(500));
    world
}

/// Small packs, so that they are closed and compacted often.
fn planted(mutant: Option<Mutant>) -> Config {
    Config { pack_bytes: 20_000, mutant, ..Config::default() }
}

fn restart(world: &mut World) {
    world.crash(NODE);
    world.restart(NODE, true);
    world.run_for(millis(500));
}

#[derive(Clone)]
struct Chunk {
    head: Head,
    digest: Hash,
    bytes: Bytes,
}

impl Chunk {
    fn new(number: u64, size: usize) -> Self {
        let mut bytes = vec![0; size];
        fastrand::Rng::with_seed(number).fill(&mut bytes);
        let part = PartId { push: PushId { incarnation: Incarnation::new(NodeId(5), 1), number }, part: 1 };
        let head =
            Head { record: ChunkRecord { part, log: 1, since: 1 }, layout: PartLayout::new(size as u64, 1, false) };
        let mut sums = PartHasher::new(&head.layout, 1);
        sums.push(&bytes);
        Chunk { head, digest: part_digest(&sums.finish()), bytes: bytes.into() }
    }

    fn id(&self) -> PartId {
        self.head.record.part
    }

    fn put(&self, world: &mut World, durability: Durability) -> Option<Result<Response, StoreError>> {
        let (head, half) = (self.head, world.rng().usize(0..=self.bytes.len()));
        if let Err(why) = once(world, Request::Put { head, offset: 0, seal: None }, self.bytes.slice(..half))? {
            return Some(Err(why));
        }
        let last = Request::Put { head, offset: half as u64, seal: Some(Seal { digest: self.digest, durability }) };
        Some(once(world, last, self.bytes.slice(half..))?.map(|(response, _)| response))
    }

    fn store(&self, world: &mut World) -> bool {
        self.put(world, Durability::Strict) == Some(Ok(Response::Done))
    }

    fn keep(&self, world: &mut World) -> bool {
        matches!(
            once(world, Request::Keep { head: self.head, digest: self.digest, name: None }, Bytes::new()),
            Some(Ok(_))
        )
    }

    fn held(&self, world: &mut World) -> Option<Held> {
        let found = (0..2000).find_map(|_| {
            world.run_for(millis(5));
            world.call(NODE, Survey(vec![self.id().push]), millis(400)).ok()
        });
        found.expect("an answer").into_iter().find(|held| held.is_whole)
    }

    fn delete(&self, world: &mut World) -> bool {
        self.held(world)
            .is_some_and(|held| world.call(NODE, Delete(vec![(held.id, held.mark)]), millis(400)) == Ok(vec![]))
    }

    /// Checks that the chunk is stored intact, with at least its log index.
    fn judge(&self, world: &mut World) -> Result<(), Violation> {
        let (id, mut read) = (self.id(), Vec::new());
        let since = self.held(world).and_then(|held| held.record).map(|record| record.since);
        if since < Some(self.head.record.since) {
            return Err(Violation::new("durability", format!("{id:?} has the index {since:?}")));
        }
        while read.len() < self.bytes.len() {
            match once(world, Request::Read { id, offset: read.len() as u64, bytes: 1 << 20 }, Bytes::new()) {
                Some(Ok((_, bytes))) if !bytes.is_empty() => read.extend_from_slice(&bytes),
                Some(Err(StoreError::Disk(_))) | None => world.run_for(millis(5)),
                other => return Err(Violation::new("durability", format!("{id:?}: {other:?}"))),
            }
        }
        if read == self.bytes { Ok(()) } else { Err(Violation::new("durability", format!("{id:?} reads otherwise"))) }
    }
}

/// Asks the store once. Returns `None` if there is no answer.
fn once(world: &mut World, request: Request, bytes: Bytes) -> Option<Result<(Response, Bytes), StoreError>> {
    match world.call(NODE, Ask(request, bytes), millis(400)) {
        Ok(answer) => Some(Ok(answer)),
        Err(StoreCallError::Refused(why)) => Some(Err(why)),
        Err(StoreCallError::NoAnswer(_)) => None,
    }
}

fn run(seed: u64, mutant: Option<Mutant>) -> Result<World, Violation> {
    let mut world = world(seed, planted(mutant));
    let mut disk = DiskFaults::honest();
    // Disk errors are injected manually: most errors restart the node, and its restart budget is small.
    (disk.full, disk.write_errors, disk.sync_errors, disk.read_errors) = (None, None, None, None);
    let crashes = Some(RecurringFault { every: millis(400), lasting: millis(200) });
    world.set_faults(FaultPlan {
        crashes,
        crashes_between_effects: true,
        disk_kept: 1.0,
        down_max: 1,
        disk,
        ..FaultPlan::none()
    });
    let (mut rng, mut kept) = (world.rng().fork(), Vec::<Chunk>::new());
    for number in 1..=80 {
        if number % 20 == 0 {
            world.fail_next_disk(
                NODE,
                Kind::of(NAME),
                [DiskFault::Write, DiskFault::Sync, DiskFault::Read][rng.usize(0..3)],
            );
        }
        world.run_for(millis(rng.u64(..100)));
        let size = [0, 1, 700, 5000, 9000, 70_000, if rng.u32(0..20) == 0 { 2_200_000 } else { 100 }][rng.usize(0..7)];
        let (mut chunk, known) = (Chunk::new(number, size), rng.usize(0..kept.len().max(1)));
        match rng.u32(0..8) {
            0 | 1 if !kept.is_empty() => _ = kept.swap_remove(known).delete(&mut world),
            2 | 3 if !kept.is_empty() => {
                let mut again = kept[known].clone();
                again.head.record.since = number;
                if if rng.bool() { again.keep(&mut world) } else { again.store(&mut world) } {
                    kept[known] = again;
                }
            }
            4 => {
                chunk.digest[0] ^= 1;
                if chunk.store(&mut world) {
                    return Err(Violation::new("no wrong byte", format!("{:?} differs from its digest", chunk.id())));
                }
            }
            _ => kept.extend(chunk.store(&mut world).then_some(chunk)),
        }
    }
    world.heal();
    for _ in 0..2 {
        restart(&mut world);
        world.run_for(millis(2000));
        kept.iter().try_for_each(|chunk| chunk.judge(&mut world))?;
    }
    Ok(world)
}

#[test]
fn what_was_acknowledged_survives() {
    let mut counts = EventCounts::new();
    for seed in 0..40 {
        let world = run(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        world.counts().into_iter().for_each(|(what, count)| *counts.entry(what).or_default() += count);
    }
    for what in ["crashes between effects", "disk errors", "component faults", "writes torn", "names lost"] {
        assert!(counts.get(what).is_some_and(|count| *count > 0), "{what} never happened: {counts:?}");
    }
}

#[test]
fn planted_bugs_are_caught() {
    let rows = [
        (Mutant::PackUnsynced, "durability"),
        (Mutant::FileUnsynced, "durability"),
        (Mutant::FolderUnsynced, "durability"),
        (Mutant::IgnoresDigest, "no wrong byte"),
    ];
    for (mutant, property) in rows {
        let caught = (0..60).filter_map(|seed| run(seed, Some(mutant)).err()).find(|found| found.property == property);
        assert!(caught.is_some(), "{mutant:?} breaks '{property}', and nobody notices");
    }
}

/// Stores chunks with the given durability, and cuts the power after `pause`.
fn powerless(seed: u64, durability: Durability, pause: Duration, mutant: Option<Mutant>) -> Result<(), Violation> {
    let (mut world, chunks) = (world(seed, planted(mutant)), [Chunk::new(1, 700), Chunk::new(2, 70_000)]);
    chunks.iter().for_each(|chunk| assert_eq!(chunk.put(&mut world, durability), Some(Ok(Response::Done))));
    world.run_for(pause);
    restart(&mut world);
    chunks.iter().try_for_each(|chunk| chunk.judge(&mut world))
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

#[test]
fn a_confirmation_outdates_a_deletion() {
    for (mutant, stays) in [(None, true), (Some(Mutant::IgnoresMark), false)] {
        let (mut world, chunk) = (world(1, planted(mutant)), Chunk::new(1, 700));
        assert!(chunk.store(&mut world));
        let Held { id, mark, .. } = chunk.held(&mut world).expect("is there");
        assert!(chunk.keep(&mut world));
        world.call(NODE, Delete(vec![(id, mark)]), millis(400)).expect("an answer");
        assert_eq!(chunk.judge(&mut world).is_ok(), stays);
    }
}

#[test]
fn a_damaged_chunk_is_found_and_can_be_put_again() {
    for size in [700, 70_000] {
        let (mut world, chunk) = (world(1, Config::default()), Chunk::new(1, size));
        let scrub = |world: &mut World| {
            once(world, Request::Scrub { id: chunk.id(), at_ms: 77 }, Bytes::new()).expect("an answer")
        };
        assert!(chunk.store(&mut world));
        assert_eq!(
            scrub(&mut world).map(|it| it.0),
            Ok(Response::Scrubbed(ScrubResult { bytes: size as u64, is_intact: true }))
        );
        assert_eq!(chunk.held(&mut world).and_then(|held| held.checked_ms), Some(77));
        assert_eq!(world.call(NODE, Rot(0), millis(400)), Ok(true));
        assert!(!matches!(scrub(&mut world), Ok((Response::Scrubbed(ScrubResult { is_intact: true, .. }), _))));
        assert!(chunk.held(&mut world).is_none() && !chunk.keep(&mut world) && chunk.store(&mut world));
        restart(&mut world);
        chunk.judge(&mut world).expect("is there");
    }
}

#[test]
fn a_file_whose_record_is_lost_is_recognised_by_its_digest() {
    let (mut world, chunk) = (world(1, Config::default()), Chunk::new(1, 70_000));
    assert!(chunk.store(&mut world));
    assert!(world.flip_bit(NODE, Kind::of(NAME), "ring/packs/000001.pack", 200));
    restart(&mut world);
    assert!(chunk.held(&mut world).is_none() && chunk.keep(&mut world));
    chunk.judge(&mut world).expect("is there");
}

#[test]
fn a_full_disk_refuses_serves_on_and_can_be_emptied() {
    for size in [5000, 70_000] {
        let mut world = world(1, Config { reserve_bytes: 30_000, ..planted(None) });
        world.set_disk_space(NODE, Some(400_000));
        let chunks = Vec::from_iter((1..).map(|number| Chunk::new(number, size)).take_while(|it| it.store(&mut world)));
        assert_eq!(Chunk::new(999, size).put(&mut world, Durability::Strict), Some(Err(StoreError::Full)));
        chunks.iter().for_each(|chunk| chunk.judge(&mut world).expect("is still there"));
        chunks[1..].iter().for_each(|chunk| assert!(chunk.delete(&mut world)));
        world.run_for(millis(5000));
        assert!(Chunk::new(999, size).store(&mut world), "there is room again");
        chunks[0].judge(&mut world).expect("is still there");
    }
}

#[test]
fn deleting_a_few_small_chunks_makes_room_on_a_full_disk() {
    for every in [3, 8] {
        let mut world = world(1, Config { reserve_bytes: 110_000, pack_bytes: 100_000, ..Config::default() });
        world.set_disk_space(NODE, Some(600_000));
        let chunks = Vec::from_iter((1..).map(|number| Chunk::new(number, 3000)).take_while(|it| it.store(&mut world)));
        chunks.iter().step_by(every).for_each(|chunk| assert!(chunk.delete(&mut world)));
        world.run_for(millis(10_000));
        assert!((900..910).all(|number| Chunk::new(number, 3000).store(&mut world)), "there is room again");
        chunks.chunks(every).flat_map(|it| &it[1..]).for_each(|chunk| chunk.judge(&mut world).expect("is still there"));
    }
}

/// Disk usage depends on the stored chunks, regardless of the number of past changes, and no deleted chunk returns.
#[test]
fn chunks_that_come_and_go_do_not_fill_the_disk() {
    for (mutant, stays_deleted) in [(None, true), (Some(Mutant::DropsDeletions), false)] {
        let (mut world, first) = (world(1, planted(mutant)), [Chunk::new(1, 700), Chunk::new(2, 30_000)]);
        world.set_disk_space(NODE, Some(300_000));
        first.iter().for_each(|chunk| assert!(chunk.store(&mut world)));
        assert!(first[0].delete(&mut world));
        for chunk in (3..1500).map(|number| Chunk::new(number, 700)) {
            assert!(chunk.store(&mut world) && chunk.delete(&mut world), "{:?}", chunk.id());
        }
        restart(&mut world);
        first[1].judge(&mut world).expect("is still there");
        assert_eq!(first[0].held(&mut world).is_none(), stays_deleted);
    }
}

/// An announced size takes no room from others.
#[test]
fn a_chunk_that_cannot_fit_is_refused_and_others_are_taken() {
    let (mut world, small) = (world(1, Config { reserve_bytes: 1 << 20, ..Config::default() }), Chunk::new(1, 700));
    world.set_disk_space(NODE, Some(10 << 20));
    let head = Head { layout: PartLayout::new(400 << 30, 1, true), ..Chunk::new(2, 0).head };
    assert_eq!(
        once(&mut world, Request::Put { head, offset: 0, seal: None }, Bytes::new()),
        Some(Err(StoreError::TooLarge))
    );
    assert!(small.store(&mut world), "at once");
}
