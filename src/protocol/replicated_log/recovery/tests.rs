//! Tests that recovery finds all durable records, even with a damaged tail.

use super::*;
use crate::component::{DiskOp, Token};
use crate::protocol::replicated_log::engine::normal;
use crate::protocol::replicated_log::wal::{DiskSubmit, Wal, number};
use crate::protocol::replicated_log::wire::GroupConfig;
use proptest::prelude::*;

const REPLICA: u64 = 7;

/// Files as the log's writes leave them, all of them durable.
#[derive(Default, Clone)]
struct Files {
    segments: BTreeMap<u64, Vec<u8>>,
    operations: u64,
    /// Where the last write began.
    written_at: usize,
    segment_bytes: u64,
}

impl Files {
    fn perform(&mut self, op: DiskOp) -> Token {
        let segment = |name: &str| number(name.rsplit_once('/').expect("in a directory").1).expect("a segment");
        match op {
            DiskOp::Allocate { name, bytes } => {
                self.segments.entry(segment(&name)).or_default().resize(bytes as usize, 0)
            }
            DiskOp::WriteAt { name, offset, bytes } => {
                let file = self.segments.entry(segment(&name)).or_default();
                self.written_at = offset as usize;
                let end = offset as usize + bytes.len();
                file.resize(file.len().max(end), 0);
                file[offset as usize..end].copy_from_slice(&bytes);
            }
            DiskOp::Replace { name, bytes } => drop(self.segments.insert(segment(&name), bytes.to_vec())),
            DiskOp::Remove { name } => drop(self.segments.remove(&segment(&name))),
            _ => {}
        }
        self.operations += 1;
        Token(self.operations)
    }

    /// Starts the replica once more, until its first write is durable.
    fn restart(&mut self) -> Wal {
        let RecoveredLog { start, live, dead, hard, .. } = self.recover().expect("sound").expect("there");
        let mut wal = Wal::new(REPLICA, self.segment_bytes, live, hard);
        wal.start(start, dead, &mut |op| self.perform(op));
        let token = Token(self.operations);
        assert!(wal.done(token, &mut |op| self.perform(op)));
        wal
    }

    fn recover(&self) -> Result<Option<RecoveredLog>, String> {
        let conf = GroupConfig { voters: vec![REPLICA], ..GroupConfig::default() };
        let segments =
            self.segments.iter().map(|(number, bytes)| (*number, SegmentBytes::from(bytes.clone()))).collect();
        recover(REPLICA, &segments, vec![SnapshotMeta { index: 1, term: 1, conf }])
    }
}

fn recover(
    replica: u64,
    segments: &BTreeMap<u64, SegmentBytes>,
    snapshots: Vec<SnapshotMeta>,
) -> Result<Option<RecoveredLog>, String> {
    let start = |bytes: &SegmentBytes| bytes.slice(..bytes.len().min(HEADER_BYTES as usize));
    let mut recovery =
        Recovery::new(replica, &segments.iter().map(|(number, bytes)| (*number, start(bytes))).collect());
    recovery.order().into_iter().try_for_each(|segment| recovery.read(segment, segments[&segment].clone()))?;
    recovery.finish(snapshots)
}

/// A log of `count` entries, a batch each, in segments of `segment_bytes`.
fn written(count: u64, segment_bytes: u64) -> Files {
    let mut files = Files { segment_bytes, ..Files::default() };
    let mut wal = Wal::new(REPLICA, segment_bytes, vec![], DurableState::default());
    wal.begin(1, SegmentHeader::default(), vec![], vec![], &mut |op| files.perform(op));
    let token = Token(files.operations);
    wal.done(token, &mut |op| files.perform(op));
    for n in 0..count {
        wal.push(WalRecord::Hard(DurableState { term: 3, vote: 7, commit: 1 + n }), false);
        wal.push(WalRecord::Entry(normal(3, 2 + n, b"an entry's payload of some length")), true);
        wal.write(&mut |op| files.perform(op));
        let token = Token(files.operations);
        assert!(wal.done(token, &mut |op| files.perform(op)));
    }
    assert_eq!(wal.durable(), 2 * count);
    files
}

fn indexes(recovered: &RecoveredLog) -> Vec<u64> {
    recovered.entries.iter().map(|entry| entry.index).collect()
}

#[test]
fn zeros_are_written_ahead_only_in_allocated_room_and_replace_no_record() {
    for is_allocated in [true, false] {
        let mut files = written(0, 1 << 20);
        let (mut wal, mut rng, mut long_writes) = (files.restart(), fastrand::Rng::with_seed(1), 0);
        if is_allocated {
            wal.allocated(files.segment_bytes);
        }
        for index in 2..400 {
            let payload = vec![7; if index % 50 == 0 { 90_000 } else { rng.usize(1..4000) }];
            wal.push(WalRecord::Entry(WireEntry { payload: payload.clone().into(), ..normal(1, index, b"") }), true);
            wal.write(&mut |op| {
                if let DiskOp::WriteAt { bytes, .. } = &op {
                    long_writes += u32::from(bytes.len() > payload.len() + 1000);
                }
                files.perform(op)
            });
            assert!(wal.done(Token(files.operations), &mut |op| files.perform(op)));
        }
        assert_eq!(long_writes, if is_allocated { 3 } else { 0 });
        assert_eq!(Vec::from_iter(files.segments.values().map(Vec::len)), [1 << 20; 2]);
        let recovered = files.recover().expect("sound").expect("there");
        assert_eq!((indexes(&recovered), recovered.torn), (Vec::from_iter(2..400), false));
    }
}

#[test]
fn all_of_it_is_found_in_however_many_segments() {
    for segment_bytes in [1 << 20, 1000, 300] {
        let recovered = written(20, segment_bytes).recover().expect("sound").expect("there");
        assert_eq!(indexes(&recovered), (2..22).collect::<Vec<_>>());
        assert_eq!(recovered.hard, DurableState { term: 3, vote: 7, commit: 20 });
        assert!(!recovered.torn);
    }
}

#[test]
fn the_folder_does_not_grow_with_the_number_of_starts() {
    let mut files = written(5, 1000);
    let before = files.clone();
    for _ in 0..60 {
        files.restart();
        assert_eq!(indexes(&files.recover().expect("sound").expect("there")), [2, 3, 4, 5, 6]);
    }
    assert_eq!(files.segments, before.segments, "60 starts without a write change no byte");
    for n in 0..60 {
        let mut wal = files.restart();
        wal.push(WalRecord::Entry(normal(3, 7 + n, b"written by a later start")), true);
        wal.write(&mut |op| files.perform(op));
    }
    assert_eq!(indexes(&files.recover().expect("sound").expect("there")), (2..67).collect::<Vec<_>>());
    assert!(files.segments.len() < 10, "{} segments for 65 short entries", files.segments.len());
}

#[test]
fn the_rest_of_a_torn_write_never_follows_a_new_record() {
    let (torn, new): (&[u8], &[u8]) = (&[b'x'; 50], &[b'y'; 17]);
    let mut files = written(2, 4096);
    let mut wal = files.restart();
    wal.push(WalRecord::Entry(normal(3, 4, torn)), true);
    wal.push(WalRecord::Entry(normal(3, 5, b"behind the damage")), true);
    wal.write(&mut |op| files.perform(op));
    let bytes = files.segments.values_mut().next_back().expect("one");
    let damaged = bytes.windows(50).position(|window| window == torn).expect("written");
    bytes[damaged] ^= 1;
    let mut wal = files.restart();
    assert_eq!(indexes(&files.recover().expect("sound").expect("there")), [2, 3]);
    // a mark of 33 bytes and this entry end exactly where the damaged entry ended
    wal.push(WalRecord::Entry(normal(3, 4, new)), true);
    wal.write(&mut |op| files.perform(op));
    let recovered = files.recover().expect("sound").expect("there");
    assert_eq!(indexes(&recovered), [2, 3, 4]);
    assert!(!recovered.torn);
}

#[test]
fn no_log_is_no_replica_and_a_lost_one_is_told() {
    assert_eq!(recover(REPLICA, &BTreeMap::new(), vec![]), Ok(None));
    assert!(Files::default().recover().is_err(), "a snapshot without a log");
    let mut files = written(20, 300);
    let middle = *files.segments.keys().nth(3).expect("many segments");
    files.segments.remove(&middle);
    assert!(files.recover().is_err(), "a segment in the middle");
}

proptest! {
    /// Damage after the last mark is a torn tail, and the earlier records are recovered.
    /// Damage before the mark is reported as corruption.
    #[test]
    fn a_torn_tail_is_cut_off_and_corruption_is_told(
        count in 1u64..12, small in any::<bool>(), at in 0.0f64..1.0, bit in 0u32..8,
    ) {
        let segment_bytes = if small { 400 } else { 4096 };
        let mut files = written(count, segment_bytes);
        let ended = files.written_at;
        let bytes = files.segments.values_mut().next_back().expect("one");
        let used = bytes.iter().rposition(|byte| *byte != 0).expect("a record") + 1;
        let at = (at * used as f64) as usize;
        bytes[at] ^= 1 << bit;
        match files.recover() {
            Ok(Some(recovered)) => {
                prop_assert!(at >= ended, "damage at {at} before {ended} went unnoticed");
                prop_assert!(recovered.torn || recovered.dead.len() == 1);
                let kept = indexes(&recovered);
                prop_assert!(kept.len() as u64 >= count - 1, "{kept:?} of {count}");
            }
            Ok(None) => prop_assert!(false, "all is lost"),
            Err(_) => prop_assert!(at < ended),
        }
    }

    /// Recovery never panics on arbitrary file content.
    #[test]
    fn junk_is_no_log(junk in prop::collection::vec(any::<u8>(), 0..300), at in 0usize..600) {
        let mut files = written(8, 400);
        let bytes = files.segments.values_mut().next_back().expect("one");
        for (n, byte) in junk.iter().enumerate() {
            if let Some(place) = bytes.get_mut(at + n) {
                *place = *byte;
            }
        }
        let _ = files.recover();
    }
}

/// Returns what a start finds after a crash at each byte of the operations of `write`.
fn after_each_crash(mut files: Files, write: impl FnOnce(DiskSubmit<'_>)) -> Vec<RecoveredLog> {
    let mut crashes = Vec::new();
    write(&mut |op| {
        if let DiskOp::WriteAt { name, offset, bytes } = &op {
            for length in 0..bytes.len() {
                let mut torn = files.clone();
                torn.perform(DiskOp::WriteAt { name: name.clone(), offset: *offset, bytes: bytes.slice(..length) });
                crashes.push(torn);
            }
        }
        let token = files.perform(op);
        crashes.push(files.clone());
        token
    });
    assert!(!crashes.is_empty());
    crashes.iter().map(|files| files.recover().expect("sound").expect("there")).collect()
}

#[test]
fn the_vote_survives_a_crash_while_the_log_restarts_behind_a_snapshot() {
    let mut files = written(3, 1024);
    let mut wal = files.restart();
    for log in after_each_crash(files, |disk| wal.restart(1, disk)) {
        assert_eq!((log.hard.term, log.hard.vote), (3, 7));
    }
}

#[test]
fn entries_survive_a_crash_while_a_start_copies_the_last_segment() {
    let files = written(3, 200);
    let RecoveredLog { start, live, dead, hard, entries, .. } = files.recover().expect("sound").expect("there");
    assert!(matches!(&start, Start::Begin { records, .. } if !records.is_empty()));
    for log in after_each_crash(files, |disk| Wal::new(REPLICA, 200, live, hard).start(start, dead, disk)) {
        assert_eq!(log.entries, entries);
    }
}

#[test]
fn a_torn_write_never_commits_the_entry_that_it_was_to_replace() {
    for segment_bytes in [200, 1024] {
        let mut files = written(3, segment_bytes);
        let mut wal = files.restart();
        wal.push_round(Some(DurableState { term: 4, vote: 0, commit: 4 }), vec![normal(4, 4, b"the right one")], true);
        let logs = after_each_crash(files, |disk| wal.write(disk));
        assert!(logs.iter().all(|log| log.hard.commit < 4 || log.entries[2].term == 4));
        assert_eq!(logs.last().map(|log| log.hard.commit), Some(4));
    }
}

#[test]
fn the_segment_with_the_vote_stays_until_its_successor_is_durable() {
    let mut files = written(3, 200);
    let mut wal = files.restart();
    wal.push_round(None, vec![normal(3, 5, b"the disk has no room for its segment")], true);
    wal.write(&mut |_| Token(0));
    wal.remove_through(4, &mut |op| files.perform(op));
    assert_eq!(files.segments.len(), 1);
}
