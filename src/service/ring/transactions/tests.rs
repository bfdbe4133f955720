use super::super::manifest::tests::manifest;
use super::*;
use crate::protocol::replicated_log::{LogId, QueryOutcome, StateMachine};
use crate::protocol::replicated_map::{MapQuery, MapState, TxnOutcome};
use std::collections::BTreeSet;

/// The map's state machine, without replication.
#[derive(Default)]
struct Map {
    table: MapState,
    index: u64,
}

impl Map {
    /// Applies the transaction. Returns the written version if it succeeded.
    fn apply(&mut self, transaction: &Transaction) -> Option<u64> {
        assert_eq!(transaction.refusal(), None);
        self.index += 1;
        let command = postcard::to_stdvec(transaction).expect("encodes");
        let reply = self.table.apply(LogId { index: self.index, term: 1 }, &command);
        match postcard::from_bytes(&reply).expect("decodes") {
            TxnOutcome::Done { version } => Some(version),
            TxnOutcome::Failed { .. } => None,
            TxnOutcome::Refused(refusal) => panic!("{refusal:?}"),
        }
    }

    fn get(&self, keys: Vec<Bytes>) -> Vec<Option<KeyValue>> {
        let query = postcard::to_stdvec(&MapQuery::Get(keys)).expect("encodes");
        let QueryOutcome::Now(reply) = self.table.query(self.index, &query) else { panic!("is answered at once") };
        postcard::from_bytes(&reply).expect("decodes")
    }

    fn file(&self, name: &FileName) -> FileState {
        FileState::read(&self.get(FileState::keys(name).into())).expect("is whole")
    }

    /// The version of a push's key.
    fn begun(&self, push: PushId) -> Option<u64> {
        self.get(vec![push.key().into()])[0].as_ref().map(|entry| entry.version)
    }

    /// Runs a complete push without concurrent changes.
    fn push(&mut self, number: u64) -> FileManifest {
        let mut pushed = numbered(number);
        let begun = self.apply(&begin(&pushed)).expect("is new");
        let file = self.file(&pushed.name);
        pushed.version = file.next_version(None).expect("nothing is expected");
        let written = self.apply(&file.commit(&pushed, begun, 1000)).expect("nobody disturbs");
        pushed.version = pushed.version.max(written);
        pushed
    }
}

fn numbered(number: u64) -> FileManifest {
    let mut one = manifest("a", 1, 10, &[1, 2, 3]);
    one.push.number = number;
    one
}

#[test]
fn a_file_lives() {
    let mut map = Map::default();
    let name = numbered(1).name;
    assert_eq!(map.file(&name).next_version(Some(ExpectedVersion::Version(1))), Err(Conflict::NotFound));
    assert_eq!(map.file(&name).next_version(Some(ExpectedVersion::Nothing)), Ok(1));
    assert_eq!(map.file(&name).undo(0, 9), Err(Conflict::NothingBefore));
    let first = map.push(1);
    assert_eq!(map.file(&name).current(), Some(&first));
    assert_eq!(map.begun(first.push), None, "the push is over");
    let there = first.version;
    assert_eq!(map.file(&name).next_version(Some(ExpectedVersion::Nothing)), Err(Conflict::Version(there)));
    assert_eq!(map.file(&name).next_version(Some(ExpectedVersion::Version(there + 1))), Err(Conflict::Version(there)));
    assert_eq!(map.file(&name).next_version(Some(ExpectedVersion::Version(there))), Ok(there + 1));
    let second = map.push(2);
    assert!(second.version > there);

    // an undo brings the content back under a new version, and can be undone
    let (back, undo) = map.file(&name).undo(999, 2000).expect("undo is open");
    assert_eq!((back.push, back.version), (first.push, second.version + 1));
    map.apply(&undo).expect("as read");
    assert_eq!(map.apply(&undo), None, "not twice");
    let (again, undo) = map.file(&name).undo(999, 2000).expect("undo is open");
    assert_eq!((again.push, again.version), (second.push, back.version + 1));
    map.apply(&undo).expect("as read");

    // a deletion
    let (gone, delete) = map.file(&name).delete(5000).expect("is there");
    assert_eq!(gone.push, second.push);
    let last = map.apply(&delete).expect("as read");
    assert!(gone.version > again.version && last >= gone.version);
    let file = map.file(&name);
    assert_eq!((file.current(), file.delete(1).map(|_| ())), (None, Err(Conflict::NotFound)));
    assert_eq!(file.next_version(Some(ExpectedVersion::Nothing)), Ok(last + 1));
    assert_eq!(file.undo(4999, 9000).map(|(back, _)| (back.push, back.version)), Ok((second.push, last + 1)));

    // expired entries are removed, which releases their parts
    assert_eq!(map.file(&name).expire(1999).map(|(pushes, _)| pushes), None);
    let (pushes, expire) = map.file(&name).expire(2000).expect("one is over");
    assert_eq!(pushes, [first.push]);
    map.apply(&expire).expect("as read");
    let (pushes, expire) = map.file(&name).expire(5000).expect("the other is over");
    assert_eq!(pushes, [second.push]);
    map.apply(&expire).expect("as read");
    assert_eq!(map.file(&name), FileState::default());
    assert!(map.push(3).version > last, "versions go on although nothing is known of the file");
}

/// A rebuild adds what a lost log knew, and changes nothing else.
#[test]
fn a_rebuild_leaves_names_alone_that_the_map_knows() {
    const LOST: u64 = 77;
    const NOW: u64 = 78;
    let on_disk = |number: u64, version: u64, log: u64| {
        let origin = Origin { log, restored: false };
        FileManifest { version, origin, ..numbered(number) }
    };
    let mut map = Map::default();
    let name = numbered(1).name;
    assert_eq!(map.file(&name).restore(&on_disk(1, 9, NOW), NOW), None, "it was deleted, and is not in the map");
    // two disks know different contents; the newer one counts, in whatever order they are read
    for (number, version, counts) in [(1, 50, true), (2, 60, true), (3, 40, false)] {
        let restore = map.file(&name).restore(&on_disk(number, version, LOST), NOW);
        assert_eq!(restore.is_some(), counts, "version {version}");
        restore.into_iter().for_each(|restore| _ = map.apply(&restore).expect("as read"));
    }
    let there = map.file(&name).current().cloned().expect("is the file again");
    assert_eq!((there.push, there.version), (numbered(2).push, 60));
    // a file that somebody pushed stays, whatever its version
    let pushed = map.push(4);
    assert!(pushed.version < 70);
    assert_eq!(map.file(&name).restore(&on_disk(5, 70, LOST), NOW), None);
    // and so does the knowledge that a file was deleted
    let (_, delete) = map.file(&name).delete(5000).expect("is there");
    map.apply(&delete).expect("as read");
    assert_eq!(map.file(&name).restore(&on_disk(5, 70, LOST), NOW), None);
}

#[test]
fn a_file_that_moves_keeps_the_older_content_that_can_be_brought_back() {
    let mut map = Map::default();
    let (first, second) = (map.push(1), map.push(2));
    let moved = numbered(3);
    let begun = map.apply(&begin(&moved)).expect("is new");
    let file = map.file(&moved.name);
    map.apply(&file.relocate(&moved, begun, 1000)).expect("nobody disturbs");
    let file = map.file(&moved.name);
    assert_eq!(file.current().map(|live| live.push), Some(moved.push));
    assert_eq!(file.before.map(|before| before.manifest.push), Some(first.push), "and not {}", second.push);
}

/// A transaction based on an outdated read fails, so a concurrent push is never lost.
#[test]
fn a_decision_on_what_is_gone_decides_nothing() {
    let mut map = Map::default();
    map.push(1);
    let stale = map.file(&numbered(1).name);
    map.push(2);
    let now = map.file(&numbered(1).name);
    assert_eq!(map.apply(&stale.delete(9).expect("was there").1), None);
    assert_eq!(map.file(&numbered(1).name), now);
}

/// Steps of the concurrent actors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Begin,
    Read,
    Commit,
    /// Another node aborts the push: `Look` reads its key, and `Abort` removes the key later.
    Look,
    Abort,
}

/// Rules without which something must go wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The commit does not ask for the push's key.
    CommitsBlind,
    /// The bytes go because the key was seen, not because it was taken away.
    AbortsWithoutTheMap,
    /// The commit does not ask what it replaces.
    Overwrites,
}

/// Runs the steps in the given order. Returns an error if the final state is inconsistent.
fn race(order: &[(usize, Step)], bug: Option<Bug>) -> Result<(), String> {
    let mut map = Map::default();
    let name = numbered(1).name;
    let (mut begun, mut seen) = ([None; 2], [None; 2]);
    let mut read: [Option<FileState>; 2] = [None, None];
    let (mut committed, mut removed) = (Vec::new(), BTreeSet::new());
    for &(who, step) in order {
        let own = numbered(who as u64 + 1);
        match step {
            Step::Begin => begun[who] = map.apply(&begin(&own)),
            Step::Read => read[who] = Some(map.file(&name)),
            Step::Commit => {
                let (Some(file), Some(begun)) = (&read[who], begun[who]) else { continue };
                let mut transaction = file.commit(&own, begun, 9);
                match bug {
                    Some(Bug::CommitsBlind) => drop(transaction.conditions.remove(0)),
                    Some(Bug::Overwrites) => transaction.conditions.truncate(1),
                    _ => {}
                }
                if let Some(version) = map.apply(&transaction) {
                    committed.push((own.push, version));
                }
            }
            Step::Look => seen[who] = map.begun(own.push),
            Step::Abort => {
                let Some(begun) = seen[who] else { continue };
                let done = map.apply(&abort(own.push, begun)).is_some();
                if done || bug == Some(Bug::AbortsWithoutTheMap) {
                    removed.insert(own.push);
                }
            }
        }
    }
    if let Some((push, _)) = committed.iter().find(|(push, _)| removed.contains(push)) {
        return Err(format!("{push} was committed, and its bytes are gone"));
    }
    if !committed.is_sorted_by_key(|(_, version)| *version) {
        return Err(format!("versions {committed:?}"));
    }
    let file = map.file(&name);
    let last = file.current().map(|manifest| (manifest.push, manifest.version));
    if last != committed.last().copied() {
        return Err(format!("{last:?} is there, {committed:?} were committed"));
    }
    let before = file.before.map(|seen| (seen.manifest.push, seen.manifest.version));
    if committed.len() > 1 && before != committed.first().copied() {
        return Err(format!("{before:?} can be brought back, {committed:?} were committed"));
    }
    Ok(())
}

/// Checks every interleaving of two pushes to one name, each with a concurrent abort.
fn every_race(bug: Option<Bug>) -> Result<u64, String> {
    let actors = [0, 1].into_iter().flat_map(|who| {
        [vec![(who, Step::Begin), (who, Step::Read), (who, Step::Commit)], vec![(who, Step::Look), (who, Step::Abort)]]
    });
    let mut actors: Vec<Vec<(usize, Step)>> = actors.collect();
    let (mut order, mut count) = (Vec::new(), 0);
    orders(&mut actors, &mut order, &mut |order| {
        count += 1;
        race(order, bug).map_err(|wrong| format!("{wrong}: {order:?}"))
    })?;
    Ok(count)
}

fn orders(
    actors: &mut Vec<Vec<(usize, Step)>>,
    order: &mut Vec<(usize, Step)>,
    judge: &mut impl FnMut(&[(usize, Step)]) -> Result<(), String>,
) -> Result<(), String> {
    if actors.iter().all(Vec::is_empty) {
        return judge(order);
    }
    for at in 0..actors.len() {
        if actors[at].is_empty() {
            continue;
        }
        order.push(actors[at].remove(0));
        orders(actors, order, judge)?;
        actors[at].insert(0, order.pop().expect("was pushed"));
    }
    Ok(())
}

#[test]
fn a_push_is_committed_or_given_up_in_every_order() {
    assert_eq!(every_race(None), Ok(25_200));
}

#[test]
fn planted_bugs_are_caught() {
    let wrong = |bug| every_race(Some(bug)).expect_err("is noticed");
    assert!(wrong(Bug::CommitsBlind).contains("its bytes are gone"));
    assert!(wrong(Bug::AbortsWithoutTheMap).contains("its bytes are gone"));
    assert!(wrong(Bug::Overwrites).contains("can be brought back"));
}
