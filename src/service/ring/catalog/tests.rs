//! The catalog through its commands and queries. The laboratory's model checks the races between nodes.

use super::*;
use crate::base::id::{Incarnation, NodeId};
use crate::protocol::replicated_log::{LogId, StateMachine};
use crate::protocol::replicated_map::KeyValue;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::old_data::first_ring::{Imported, TOPOLOGY};
use crate::service::ring::old_data::manifest::tests::manifest;
use crate::service::ring::old_data::manifest::{FILES, FileManifest, ManifestState, OLD};
use crate::service::ring::part_layout::PartLayout;
use crate::service::ring::text::ExpectedVersion;
use std::collections::{BTreeMap, BTreeSet};

const UNDO_MS: u64 = 5000;

/// A catalog of the nodes 1 to 3, in which node 1 takes pushes.
struct Ring {
    catalog: Catalog,
    index: u64,
    pushes: u64,
    /// The pushes that settlements keep open.
    running: BTreeSet<u64>,
}

fn entry() -> Incarnation {
    Incarnation::new(NodeId(1), 7)
}

fn name(text: &str) -> FileName {
    FileName::from_bytes(text.as_bytes()).unwrap()
}

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn new_file(text: &str) -> NewFile {
    NewFile {
        name: name(text),
        root: [1; 32],
        mtime_ms: 9,
        labels: Labels::default(),
        expected: None,
        undo_ms: UNDO_MS,
    }
}

fn delete(text: &str) -> Command {
    Command::Delete { name: name(text), expected: None, undo_ms: UNDO_MS }
}

fn guarded(seen: u64, command: &Command) -> Command {
    Command::Guarded { seen, command: encoded(command).into() }
}

fn barrier(place: &str, stops_new: bool) -> Command {
    Command::Barrier(super::Barrier { place: place.into(), stops_new })
}

fn undo(text: &str) -> Command {
    Command::Undo { name: name(text), undo_ms: UNDO_MS }
}

impl Ring {
    fn new() -> Self {
        let mut ring = Ring { catalog: Catalog::default(), index: 0, pushes: 0, running: BTreeSet::new() };
        for node in [2, 3, 1] {
            ring.node(node, NodeChange::Enter(format!("host:{}", 8 + node))).unwrap();
        }
        ring.apply(Command::Register { entry: entry(), first: 1 }).unwrap();
        ring
    }

    fn apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        self.index += 1;
        let at = LogId { index: self.index, term: 1 };
        postcard::from_bytes(&self.catalog.apply(at, &postcard::to_vec(&command).unwrap())).unwrap()
    }

    fn node(&mut self, node: u64, change: NodeChange) -> Result<Outcome, Refusal> {
        self.apply(Command::SetNode(NodeId(node), change))
    }

    fn next_push(&mut self) -> PushId {
        self.pushes += 1;
        PushId { incarnation: entry(), number: self.pushes }
    }

    fn settlement(&self) -> Settlement {
        Settlement { below: self.pushes + 1, except: self.running.clone() }
    }

    /// A new push of one part on the nodes 1 and 2.
    fn extent(&mut self, size: u64) -> Extent {
        let chunks = vec![Chunk { digest: [2; 32], holders: nodes(&[1, 2]) }];
        Extent { push: self.next_push(), layout: PartLayout::new(size, 1, false), chunks, copies: 2 }
    }

    fn store_extent(&mut self, file: NewFile, extent: Extent) -> Result<Outcome, Refusal> {
        self.apply(Command::Store { file, extent, settlement: self.settlement() })
    }

    fn store(&mut self, text: &str, size: u64) -> PartId {
        let extent = self.extent(size);
        let part = PartId { push: extent.push, part: 1 };
        self.store_extent(new_file(text), extent).unwrap();
        part
    }

    fn begin_upload(&mut self, text: &str, follows_push: bool) -> PushId {
        let id = self.next_push();
        self.running.extend(follows_push.then_some(id.number));
        let labels = Labels { tag: None, attributes: [("type".into(), "text/plain".into())].into() };
        self.apply(Command::BeginUpload { id, name: name(text), labels, follows_push }).unwrap();
        id
    }

    fn add(&mut self, upload: PushId, number: u16, size: u64) -> Result<PushId, Refusal> {
        let extent = self.extent(size);
        let push = extent.push;
        self.apply(Command::AddExtent { upload, number, tag: None, extent, settlement: self.settlement() })
            .map(|_| push)
    }

    fn complete(&mut self, upload: PushId, text: &str, pushes: &[PushId]) -> Result<Outcome, Refusal> {
        self.apply(Command::CompleteUpload(Completion { upload, pushes: pushes.to_vec(), file: new_file(text) }))
    }

    fn begin_move(&mut self, part: PartId, from: &[u64], to: &[u64]) -> bool {
        self.apply(Command::Move(vec![PartMove { part, from: nodes(from), to: nodes(to) }]))
            == Ok(Outcome::Parts(vec![part]))
    }

    fn finish_move(&mut self, part: PartId, begun: u64) -> bool {
        self.apply(Command::Moved { begun, parts: vec![part] }) == Ok(Outcome::Parts(vec![part]))
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let Some(clock) = self.overview().clock else { return };
            self.apply(Command::Pass { clock, passed: 1000 }).unwrap();
        }
    }

    fn ask(&self, query: Query) -> Answer {
        self.catalog.answer(self.index, &query).unwrap()
    }

    fn file(&self, text: &str) -> Option<File> {
        let Answer::File(file) = self.ask(Query::File(name(text))) else { panic!() };
        file
    }

    fn size(&self, text: &str) -> Option<u64> {
        self.file(text).map(|file| file.content.size)
    }

    fn overview(&self) -> Overview {
        let Answer::Overview(overview) = self.ask(Query::Overview) else { panic!() };
        overview
    }

    fn verdict(&self, node: u64, push: PushId) -> Verdict {
        let chunks = vec![ChunkRecord { part: PartId { push, part: 1 }, log: 1, since: 1 }];
        let Answer::Inspect(_, mut verdicts) =
            self.ask(Query::Inspect { node: NodeId(node), log: 1, pushes: vec![], chunks })
        else {
            panic!()
        };
        verdicts.remove(0)
    }

    fn list(&self, prefix: &str, delimiter: &str, limit: u32) -> Vec<String> {
        let mut query = ListQuery { prefix: prefix.into(), after: Vec::new(), delimiter: delimiter.into(), limit };
        let mut all: Vec<String> = Vec::new();
        loop {
            let Answer::List(page) = self.ask(Query::List(query.clone())) else { panic!() };
            all.extend(page.rows.into_iter().map(|row| match row {
                Listed::File { name, .. } => name.as_str().into(),
                Listed::Folder(name) => name,
            }));
            if !page.has_more {
                return all;
            }
            query.after = all.last().unwrap().clone().into();
        }
    }
}

#[test]
fn a_push_is_stored_once_and_only_while_it_is_open() {
    let mut ring = Ring::new();
    let [first, slow, given_up] = [1, 2, 3].map(|size| ring.extent(size));
    ring.running.insert(slow.push.number);
    assert_eq!(ring.store_extent(new_file("a"), first.clone()), Ok(Outcome::Version(ring.index)));
    assert_eq!(ring.store_extent(new_file("b"), first), Err(Refusal::PushEnded));
    assert_eq!([slow.push, given_up.push].map(|push| ring.verdict(1, push)), [Verdict::Needed, Verdict::Garbage]);
    assert_eq!(ring.store_extent(new_file("b"), slow.clone()), Err(Refusal::Invalid), "it would stay open");
    ring.running = [given_up.push.number].into();
    assert!(ring.store_extent(new_file("b"), slow).is_ok());
    assert_eq!(ring.verdict(1, given_up.push), Verdict::Garbage, "a settlement opens nothing");

    ring.running.clear();
    let revoked = ring.extent(4);
    ring.apply(Command::Revoke(entry())).unwrap();
    ring.apply(Command::Register { entry: entry(), first: ring.pushes + 1 }).unwrap();
    assert_eq!(ring.store_extent(new_file("c"), revoked), Err(Refusal::PushEnded));
    ring.store("c", 5);
    let restarted = Incarnation::new(NodeId(1), 8);
    ring.apply(Command::Register { entry: restarted, first: 1 }).unwrap();
    assert_eq!((ring.overview().entries, ring.overview().files), (vec![restarted], Totals { count: 3, bytes: 8 }));
}

#[test]
fn conditions_compare_the_version() {
    let mut ring = Ring::new();
    let mut store = |expected| {
        let extent = ring.extent(1);
        let push = extent.push;
        let outcome = ring.store_extent(NewFile { expected: Some(expected), ..new_file("a") }, extent);
        assert_eq!(ring.verdict(1, push) == Verdict::Garbage, outcome.is_err());
        outcome
    };
    assert_eq!(store(ExpectedVersion::Version(1)), Err(Refusal::NotFound));
    let Ok(Outcome::Version(version)) = store(ExpectedVersion::Nothing) else { panic!() };
    assert_eq!(store(ExpectedVersion::Nothing), Err(Refusal::Version(version)));
    assert_eq!(store(ExpectedVersion::Version(version + 1)), Err(Refusal::Version(version)));
    let Ok(Outcome::Version(newer)) = store(ExpectedVersion::Version(version)) else { panic!() };
    let delete_at = |version| Command::Delete { name: name("a"), expected: Some(version), undo_ms: 0 };
    assert_eq!(ring.apply(delete_at(version)), Err(Refusal::Version(newer)));
    assert!(ring.apply(delete_at(newer)).is_ok());
    assert_eq!(ring.apply(delete("a")), Err(Refusal::NotFound));
}

#[test]
fn undo_brings_back_a_deletion_and_then_swaps_the_last_two_contents() {
    let mut ring = Ring::new();
    let parts = [1, 2, 3].map(|size| ring.store("a", size));
    assert_eq!(parts.map(|it| ring.verdict(1, it.push)), [Verdict::Garbage, Verdict::Needed, Verdict::Needed]);
    ring.apply(delete("a")).unwrap();
    assert_eq!((ring.size("a"), ring.list("", "", 9).len()), (None, 0));
    for size in [3, 2, 3] {
        assert_eq!(ring.apply(undo("a")), Ok(Outcome::Version(ring.index)));
        assert_eq!(ring.size("a"), Some(size));
    }
    ring.pass(6);
    assert_eq!(ring.verdict(1, parts[1].push), Verdict::Needed);
    ring.pass(1);
    assert_eq!((ring.verdict(1, parts[1].push), ring.overview().clock), (Verdict::Garbage, None));
    assert_eq!((ring.apply(undo("a")), ring.size("a")), (Err(Refusal::NothingBefore), Some(3)));
}

#[test]
fn a_list_gives_each_file_and_folder_once_with_any_size_of_page() {
    let mut ring = Ring::new();
    let long = "x".repeat(1000);
    let mut names =
        ["a", "a/b", "a/b/c", "a/", "a.", "a0", "a//d", "b/c/d", "b/c/e", "ä/ö", "z"].map(String::from).to_vec();
    names.extend([format!("{long}b"), format!("{long}a/c")]);
    names.iter().for_each(|text| _ = ring.store(text, 1));
    for prefix in ["", "a", "a/", "b/", "b/c/", "ä", "q", &long] {
        for delimiter in ["", "/", "/c", "ö"] {
            let row = |rest: &str| match rest.find(delimiter).filter(|_| !delimiter.is_empty()) {
                Some(at) => format!("{prefix}{}", &rest[..at + delimiter.len()]),
                None => format!("{prefix}{rest}"),
            };
            let wanted = BTreeSet::from_iter(names.iter().filter_map(|text| text.strip_prefix(prefix)).map(row));
            for limit in [1, 2, 1000] {
                assert_eq!(ring.list(prefix, delimiter, limit), Vec::from_iter(wanted.clone()), "{prefix} {delimiter}");
            }
        }
    }
}

#[test]
fn only_the_newest_move_changes_the_holders_and_the_version_stays() {
    let mut ring = Ring::new();
    let part = ring.store("a", 10);
    let version = ring.index;
    assert!(!ring.begin_move(part, &[2, 3], &[1, 3]) && !ring.begin_move(part, &[1, 2], &[1, 9]));
    assert!(ring.begin_move(part, &[1, 2], &[3, 2]));
    let older = ring.index;
    assert!(ring.begin_move(part, &[1, 2], &[1, 3]));
    assert!(!ring.finish_move(part, older) && ring.finish_move(part, older + 1));
    let file = ring.file("a").unwrap();
    assert_eq!((file.content.version, &file.extents[0].chunks[0].holders), (version, &nodes(&[1, 3])));
    assert_eq!(ring.verdict(2, part.push), Verdict::Surplus(nodes(&[1, 3])));

    assert!(ring.begin_move(part, &[1, 3], &[1, 2]));
    assert_eq!(ring.verdict(2, part.push), Verdict::Needed);
    assert!(ring.begin_move(part, &[1, 3], &[1, 3]));
    assert_eq!(ring.overview().moves, 0);
}

#[test]
fn a_file_that_is_replaced_during_its_move_keeps_its_new_content() {
    let mut ring = Ring::new();
    let old = ring.store("a", 10);
    ring.begin_move(old, &[1, 2], &[3, 2]);
    let begun = ring.index;
    ring.store("a", 20);
    ring.pass(7);
    assert!(!ring.finish_move(old, begun));
    assert_eq!((ring.size("a"), ring.overview().moves, ring.verdict(3, old.push)), (Some(20), 0, Verdict::Garbage));
}

#[test]
fn a_drain_ends_only_without_parts_and_a_later_push_is_refused() {
    let mut ring = Ring::new();
    let part = ring.store("a", 10);
    assert_eq!(ring.node(2, NodeChange::Drained), Err(Refusal::Outdated));
    ring.begin_move(part, &[1, 2], &[1, 3]);
    let begun = ring.index;
    for node in [2, 3] {
        ring.node(node, NodeChange::Drain).unwrap();
        assert_eq!(ring.node(node, NodeChange::Drained), Err(Refusal::HoldsParts(1)));
    }
    let late = ring.extent(1);
    ring.finish_move(part, begun);
    assert_eq!([(); 2].map(|()| ring.node(2, NodeChange::Drained)), [Ok(Outcome::Done), Ok(Outcome::Done)]);
    assert_eq!(ring.store_extent(new_file("b"), late), Err(Refusal::NoMember(NodeId(2))));
}

#[test]
fn nodes_are_ordered_by_address_until_a_client_orders_them() {
    let mut ring = Ring::new();
    let mut check = |node, change, order: [u64; 3], state| {
        ring.node(node, change).unwrap();
        let all = ring.overview().nodes;
        assert_eq!(Vec::from_iter(all.iter().map(|it| it.node)), nodes(&order));
        assert_eq!(all.iter().find(|it| it.node == NodeId(node)).unwrap().state, state);
    };
    check(2, NodeChange::Away, [1, 2, 3], NodeState::Away);
    check(2, NodeChange::Back, [1, 2, 3], NodeState::Member);
    check(1, NodeChange::Precede(NodeId(3)), [2, 1, 3], NodeState::Member);
    check(3, NodeChange::Precede(NodeId(2)), [3, 2, 1], NodeState::Member);
    check(2, NodeChange::Precede(NodeId(2)), [3, 2, 1], NodeState::Member);
    check(2, NodeChange::Drain, [3, 2, 1], NodeState::Draining);
    check(2, NodeChange::Away, [3, 2, 1], NodeState::Draining);
    check(2, NodeChange::Enter("other:1".into()), [3, 2, 1], NodeState::Draining);
    check(2, NodeChange::Forget, [3, 2, 1], NodeState::Left);
    check(2, NodeChange::Enter("other:1".into()), [3, 1, 2], NodeState::Member);
}

#[test]
fn an_upload_becomes_a_file_of_its_chosen_extents() {
    let mut ring = Ring::new();
    let id = ring.begin_upload("a", false);
    let [third, replaced, unused, first] =
        [(3, 30), (1, 1), (2, 2), (1, 10)].map(|it| ring.add(id, it.0, it.1).unwrap());
    assert_eq!([0, 10_001].map(|number| ring.add(id, number, 1)), [Err(Refusal::Invalid), Err(Refusal::Invalid)]);
    for stale in [[replaced, third], [third, first], [first, first]] {
        assert_eq!(ring.complete(id, "a", &stale), Err(Refusal::Outdated));
    }
    let done = ring.complete(id, "a", &[first, third]);
    let File { content, extents } = ring.file("a").unwrap();
    assert_eq!(done, Ok(Outcome::Version(content.version)));
    assert_eq!((content.size, extents.len(), &*content.labels.attributes["type"]), (40, 2, "text/plain"));
    assert_eq!([replaced, unused].map(|push| ring.verdict(1, push)), [Verdict::Garbage, Verdict::Garbage]);
    assert_eq!(ring.complete(id, "a", &[first, third]), done);
    assert_eq!(ring.apply(Command::AbortUpload(id)), Err(Refusal::NoUpload));
    assert_eq!((ring.add(id, 4, 1), ring.verdict(1, first)), (Err(Refusal::NoUpload), Verdict::Needed));
}

#[test]
fn an_upload_ends_with_its_push_or_its_abort() {
    let ends: [fn(PushId) -> Command; 4] = [
        Command::AbortUpload,
        |_| Command::Revoke(entry()),
        |_| Command::Settle(entry(), Settlement { below: 9, ..Settlement::default() }),
        |_| Command::Register { entry: Incarnation::new(NodeId(1), 8), first: 1 },
    ];
    for end in ends {
        let mut ring = Ring::new();
        let id = ring.begin_upload("a", true);
        let push = ring.add(id, 1, 5).unwrap();
        assert_eq!(ring.verdict(1, push), Verdict::Needed);
        ring.apply(end(id)).unwrap();
        assert_eq!((ring.complete(id, "a", &[push]), ring.overview().bytes), (Err(Refusal::NoUpload), 0));
    }
}

/// Returns the catalog that a replica gets from a snapshot.
fn from_snapshot(ring: &Ring) -> Ring {
    let (mut catalog, mut bytes) = (Catalog::default(), Vec::new());
    ring.catalog.snapshot(&mut bytes);
    catalog.restore(ring.index, &bytes).unwrap();
    Ring { catalog, running: ring.running.clone(), ..*ring }
}

fn uploads(ring: &Ring) -> Vec<UploadRow> {
    let Answer::Uploads(rows, _) = ring.ask(Query::Uploads { prefix: String::new(), after: None }) else { panic!() };
    rows
}

#[test]
fn the_bytes_of_uploads_and_of_undo_are_counted() {
    let mut ring = Ring::new();
    [1000, 200].into_iter().for_each(|size| _ = ring.store("a", size));
    let id = ring.begin_upload("b", false);
    let [_, first, _] = [(1, 7), (1, 30), (2, 4)].map(|it| ring.add(id, it.0, it.1).unwrap());
    ring.pass(2);
    for ring in [&ring, &from_snapshot(&ring)] {
        assert_eq!(ring.overview().other_bytes, OtherBytes { uploads: 34, undo: 1000 });
        assert_eq!(uploads(ring), [UploadRow { id, name: name("b"), tag: None, bytes: Some(34), idle_ms: Some(2000) }]);
    }
    ring.complete(id, "b", &[first]).unwrap();
    ring.apply(delete("a")).unwrap();
    assert_eq!(ring.overview().other_bytes, OtherBytes { uploads: 0, undo: 1200 });
    ring.pass(60);
    assert_eq!(ring.overview().other_bytes, OtherBytes::default());
}

#[test]
fn an_upload_is_an_orphan_once_its_bucket_has_lost_its_last_file() {
    let mut ring = Ring::new();
    ["s3/lab/a", "s3/lab/b", "s3/lab2/a"].into_iter().for_each(|file| _ = ring.store(file, 1));
    let [id, other, outside] = ["s3/lab/x/y", "s3/lab2/x", "lab/x"].map(|file| ring.begin_upload(file, false));
    ring.begin_upload("s3/lab/stream", true);
    ring.apply(delete("s3/lab/a")).unwrap();
    assert_eq!(ring.overview().orphan, None);
    ring.apply(delete("s3/lab/b")).unwrap();
    assert_eq!(from_snapshot(&ring).overview().orphan, Some(id));

    ring.store("s3/lab/", 0);
    assert_eq!(ring.overview().orphan, Some(id), "a new bucket of that name does not inherit it");
    assert!(uploads(&ring).iter().map(|row| row.id).eq([other, outside]));
    ring.apply(Command::AbortUpload(id)).unwrap();
    assert_eq!(ring.overview().orphan, None);

    let late = ring.begin_upload("s3/gone/x", false);
    assert_eq!(ring.overview().orphan, Some(late));
}

#[test]
fn an_upload_without_a_push_ends_after_seven_idle_days() {
    let mut ring = Ring::new();
    let id = ring.begin_upload("a", false);
    ring.pass(10);
    let push = ring.add(id, 1, 5).unwrap();
    ring.apply(Command::Revoke(entry())).unwrap();
    for second in 10..10 + 7 * 24 * 3600 - 1 {
        ring.catalog.perform(99, Command::Pass { clock: second * 1000, passed: 1000 }).unwrap();
    }
    assert_eq!(ring.verdict(1, push), Verdict::Needed);
    ring.pass(1);
    assert_eq!(ring.overview().bytes, 0);
}

#[test]
fn a_full_catalog_still_deletes_and_moves() {
    let mut ring = Ring::new();
    let part = ring.store("a", 1);
    assert!(ring.catalog.set_limit(BYTES_MAX, 1));
    let extent = ring.extent(1);
    assert!(matches!(ring.store_extent(new_file("b"), extent), Err(Refusal::Full { budget: 1, .. })));
    assert!(ring.begin_move(part, &[1, 2], &[3]) && ring.apply(delete("a")).is_ok());
    ring.pass(7);
    ring.store("b", 1);
    assert_eq!(ring.catalog.refused_for_room(), 1);
}

#[test]
fn a_rebuild_takes_the_newest_content_and_changes_nothing_that_clients_did() {
    let mut lost = Ring::new();
    lost.index = 100;
    let [older, newer, other] = [("a", 1), ("a", 2), ("b", 3)].map(|(text, size)| {
        lost.store(text, size);
        lost.file(text).unwrap()
    });
    let mut ring = Ring { pushes: 50, ..Ring::new() };
    let restore = |text, file: &File| Command::Restore { name: name(text), file: file.clone() };
    ring.store("b", 4);
    assert_eq!(ring.apply(restore("b", &other)), Err(Refusal::Known));
    assert_eq!(ring.apply(restore("a", &older)), Ok(Outcome::Version(101)));
    assert_eq!(ring.apply(restore("a", &newer)), Ok(Outcome::Version(102)));
    assert_eq!(ring.apply(restore("a", &older)), Err(Refusal::Known));
    assert_eq!(ring.apply(restore("c", &newer)), Err(Refusal::Known), "a chunk belongs to one content");
    assert_eq!(ring.apply(delete("a")), Ok(Outcome::Version(103)));
    ring.pass(7);
    assert_eq!(ring.apply(restore("a", &older)), Err(Refusal::Known));
}

#[test]
fn a_rebuild_drops_no_content_that_may_be_the_newest_for_a_third_one() {
    let mut lost = Ring::new();
    let contents = [(500, 1), (20, 2), (10, 3)].map(|(version, size)| {
        lost.store("a", size);
        let File { content, extents } = lost.file("a").unwrap();
        File { content: Content { version, mtime_ms: size, root: [size as u8; 32], ..content }, extents }
    });
    let mut ring = Ring { pushes: 50, ..Ring::new() };
    ring.catalog.set_level(3);
    // The repetition shows that the third content can still be restored.
    let outcomes = [0, 2, 1, 1].map(|at| ring.apply(Command::Restore { name: name("a"), file: contents[at].clone() }));
    assert!(outcomes[1..].iter().all(|outcome| *outcome == Ok(Outcome::Done)), "{outcomes:?}");
    ring.apply(Command::Undo { name: name("a"), undo_ms: 0 }).unwrap();
    assert_eq!(ring.file("a").unwrap().content.size, 3);
}

#[test]
fn a_rebuild_reports_and_keeps_two_contents_whose_versions_and_times_disagree() {
    let mut lost = Ring::new();
    let contents = [(500, 1), (20, 2)].map(|(version, size)| {
        lost.store("a", size);
        let File { content, extents } = lost.file("a").unwrap();
        File { content: Content { version, mtime_ms: size, root: [size as u8; 32], ..content }, extents }
    });
    for [first, second] in [[0, 1], [1, 0]] {
        let mut ring = Ring { pushes: 50, ..Ring::new() };
        ring.catalog.set_level(3);
        let restore = |at: usize| Command::Restore { name: name("a"), file: contents[at].clone() };
        assert!(matches!(ring.apply(restore(first)), Ok(Outcome::Version(_))));
        assert_eq!(ring.apply(restore(second)), Ok(Outcome::Done));
        assert_eq!(ring.apply(restore(second)), Err(Refusal::Known));
        assert_eq!(ring.file("a").unwrap().content.size, 1);
        ring.apply(Command::Undo { name: name("a"), undo_ms: 0 }).unwrap();
        assert_eq!(ring.file("a").unwrap().content.size, 2);
    }
}

#[test]
fn a_rebuild_after_a_recovery_replaces_only_what_the_lost_entries_had_replaced() {
    let mut lost = Ring::new();
    let names = ["replaced", "deleted", "written again", "deleted later"];
    names.iter().for_each(|name| _ = lost.store(name, 1));
    lost.apply(delete("deleted")).unwrap();
    let mut ring = Ring { catalog: lost.catalog.clone(), index: 1 << 50, pushes: 50, ..Ring::new() };
    let restores = names.map(|text| {
        lost.store(text, 2);
        Command::Restore { name: name(text), file: lost.file(text).unwrap() }
    });
    assert_eq!(ring.apply(restores[0].clone()), Err(Refusal::Known), "below level 3");
    let mut emptied = Ring { pushes: 50, ..Ring::new() };
    emptied.catalog.set_level(3);
    emptied.store("replaced", 3);
    emptied.index = 1000;
    assert_eq!(emptied.apply(restores[0].clone()), Err(Refusal::Known), "a client has written it since the loss");
    ring.catalog.set_level(3);
    ring.store("written again", 3);
    ring.apply(delete("deleted later")).unwrap();
    assert_eq!(restores.map(|restore| ring.apply(restore).is_ok()), [true, true, false, false]);
    let size = |ring: &Ring, name| ring.file(name).map(|file| file.content.size);
    assert_eq!(names.map(|name| size(&ring, name)), [Some(2), Some(2), Some(3), None]);
    ring.apply(undo("replaced")).unwrap();
    assert_eq!(size(&ring, "replaced"), Some(1));
}

#[test]
fn the_first_ring_keeps_its_files_versions_and_undo_times() {
    let older = |text, version| {
        let mut older = manifest(text, version, version, &[1, 2, 3]);
        older.state = ManifestState::Deleted { until_ms: 13_000 };
        older
    };
    let entry =
        |prefix, it: FileManifest| KeyValue { key: it.key(prefix).into(), value: it.encode().into(), version: 1 };
    let nodes_with_left = postcard::to_vec(&vec![(1u64, "a", false), (2, "b", true), (3, "c", false)]).unwrap();
    let mut entries = vec![KeyValue { key: TOPOLOGY.into(), value: nodes_with_left.into(), version: 1 }];
    let files = [manifest("a", 30, 30, &[1, 2, 3]), older("b", 31), manifest("c", 32, 32, &[1, 2, 3])];
    entries.extend(
        files.map(|it| entry(FILES, it)).into_iter().chain([older("a", 20), older("c", 32)].map(|it| entry(OLD, it))),
    );
    let (mut ring, mut imported) = (Ring::new(), Imported::default());
    let import = Command::Import(imported.read(&entries, 12_000).unwrap());
    for command in [import.clone(), import.clone(), imported.opening()] {
        ring.apply(command).unwrap();
    }
    assert_eq!(ring.apply(import), Err(Refusal::Outdated));
    entries[1].value = vec![3].into();
    assert!(imported.read(&entries, 0).unwrap_err().contains("'ring/f/a'"));
    let File { content, extents } = ring.file("a").unwrap();
    let holders = Vec::from_iter(extents[0].chunks.iter().map(|chunk| chunk.holders.clone()));
    assert_eq!((content.version, holders), (30, vec![nodes(&[1, 3]), nodes(&[3, 1]), nodes(&[3, 1])]));
    ring.pass(2);
    assert!(ring.apply(undo("a")).is_ok());
    ring.pass(1);
    assert_eq!((ring.size("a"), ring.apply(undo("b"))), (Some(20), Err(Refusal::NothingBefore)));
    assert_eq!(ring.file("c").unwrap().extents.len(), 1);
}

#[test]
fn changes_come_in_whole_entries_and_a_gap_is_reported() {
    let mut ring = Ring::new();
    let start = ring.index;
    assert_eq!(ring.catalog.answer(start, &Query::Changes(start)), None);
    let part = ring.store("a", 1);
    let changes = vec![Change::Extent(part.push); 2];
    assert_eq!(ring.ask(Query::Changes(start)), Answer::Changes(Some((changes, start + 1))));
    (0..40_000).for_each(|_| _ = ring.node(1, NodeChange::Back));
    assert_eq!(ring.ask(Query::Changes(start)), Answer::Changes(None));
    let Answer::Changes(Some((changes, last))) = ring.ask(Query::Changes(30_000)) else { panic!() };
    assert_eq!((changes.len(), last), (1000, 31_000));
}

#[test]
fn a_file_of_five_parts_takes_less_than_700_bytes() {
    let mut ring = Ring::new();
    let ids = [1, 2, 3, 4, 5].map(|id| u64::MAX / 2 - id);
    ids.iter().for_each(|id| _ = ring.node(*id, NodeChange::Enter(id.to_string())));
    let incarnation = Incarnation::new(NodeId(ids[0]), 1_800_000_000_000);
    ring.apply(Command::Register { entry: incarnation, first: 1 }).unwrap();
    ring.pushes = 1_000_000;
    let chunks =
        Vec::from_iter((0..5).map(|at| Chunk { digest: [2; 32], holders: nodes(&[ids[at], ids[(at + 1) % 5]]) }));
    let push = PushId { incarnation, ..ring.next_push() };
    let file = NewFile { mtime_ms: 1_800_000_000_000, ..new_file(&"x".repeat(60)) };
    ring.store_extent(file, Extent { push, layout: PartLayout::new(1 << 30, 5, false), chunks, copies: 2 }).unwrap();
    assert!(ring.overview().bytes < 700, "{}", ring.overview().bytes);
}

fn random_step(ring: &mut Ring, random: &mut fastrand::Rng, uploads: &mut Vec<(PushId, String)>) {
    let text = format!("{}/{}", random.u8(..4), random.u8(..30));
    let part =
        PartId { push: PushId { incarnation: entry(), number: ring.pushes.saturating_sub(random.u64(..9)) }, part: 1 };
    let (upload, target) = uploads.iter().rev().nth(random.usize(..3)).cloned().unwrap_or((part.push, text.clone()));
    match random.u8(..12) {
        0..=2 => _ = ring.store(&text, random.u64(..1000)),
        3 => _ = ring.apply(delete(&text)),
        4 => _ = ring.apply(undo(&text)),
        5 => ring.pass(random.u64(..2)),
        6 => uploads.push((ring.begin_upload(&text, random.bool()), text)),
        7 | 8 => _ = ring.add(upload, random.u16(1..4), 7),
        9 => {
            if let Answer::Upload(Some(page)) = ring.ask(Query::Upload(upload, random.u16(..2))) {
                _ = ring.complete(upload, &target, &Vec::from_iter(page.rows.iter().map(|row| row.2)));
            }
        }
        10 => _ = ring.begin_move(part, &[1, 2], &[3, 1]) && random.bool() && ring.finish_move(part, ring.index),
        _ => _ = ring.running.pop_first(),
    }
}

#[test]
fn a_restored_replica_decides_alike_and_nothing_stays_behind_the_last_file() {
    for seed in 0..4 {
        let (mut ring, mut twin) = (Ring::new(), Ring::new());
        let [mut ours, mut theirs] = [(); 2].map(|()| (fastrand::Rng::with_seed(seed), Vec::new()));
        for step in 0..1500 {
            random_step(&mut ring, &mut ours.0, &mut ours.1);
            random_step(&mut twin, &mut theirs.0, &mut theirs.1);
            if step % 100 == 0 {
                let mut snapshot = Vec::new();
                twin.catalog.snapshot(&mut snapshot);
                twin.catalog = Catalog::default();
                twin.catalog.restore(twin.index, &snapshot).unwrap();
                let (mut reader, half) = (twin.catalog.reader().unwrap(), snapshot.len() / 2);
                let read = reader.read(&snapshot[..half], false).unwrap();
                reader.read(&snapshot[read..], true).unwrap();
                assert_eq!(reader.finish(twin.index).hash(), ring.catalog.hash());
            }
            assert_eq!((ring.catalog.hash(), ring.overview()), (twin.catalog.hash(), twin.overview()), "{seed} {step}");
        }
        for text in ring.list("", "", 1000) {
            let File { content, extents } = ring.file(&text).unwrap();
            assert_eq!(extents.iter().map(|it| it.layout.size()).sum::<u64>(), content.size);
            assert_eq!(extents.len(), content.pushes.len());
            ring.apply(delete(&text)).unwrap();
        }
        ours.1.iter().for_each(|(id, _)| _ = ring.apply(Command::AbortUpload(*id)));
        ring.pass(9);
        let Overview { bytes, files, chunks, clock, .. } = ring.overview();
        assert_eq!((bytes, files, chunks, clock), (0, Totals::default(), BTreeMap::new(), None));
    }
}

#[test]
fn damaged_commands_and_snapshots_cause_no_panic() {
    let (mut ring, mut random) = (Ring::new(), fastrand::Rng::with_seed(1));
    let part = ring.store("a", 10);
    let (extent, file, upload) = (ring.extent(u64::MAX), ring.file("a").unwrap(), ring.begin_upload("u", false));
    let commands = [
        Command::Store { file: new_file("a"), extent: extent.clone(), settlement: ring.settlement() },
        Command::AddExtent { upload, number: 1, tag: None, extent, settlement: ring.settlement() },
        Command::Settle(entry(), Settlement { below: 3, except: [0, 1, 2].into() }),
        Command::Restore { name: name("b"), file },
        Command::Move(vec![PartMove { part, from: nodes(&[1, 2]), to: nodes(&[3]) }]),
        Command::SetNode(NodeId(1), NodeChange::Precede(NodeId(3))),
    ];
    let mut damaged = |mut bytes: Vec<u8>| {
        let at = random.usize(..bytes.len());
        bytes[at] = [0, 1, 0x7f, 0xff, random.u8(..)][random.usize(..5)];
        bytes
    };
    let mut snapshot = Vec::new();
    ring.catalog.snapshot(&mut snapshot);
    let mut undecodable = 0;
    for command in commands.iter().cycle().take(6000) {
        let (mut catalog, bytes) = (ring.catalog.clone(), damaged(postcard::to_vec(command).unwrap()));
        catalog.apply(LogId { index: 99, term: 1 }, &bytes);
        assert_eq!(catalog.undecodable() == 0, catalog.can_decode(&bytes));
        undecodable += catalog.undecodable();
        _ = catalog.restore(9, &damaged(snapshot.clone()));
    }
    assert!((1..6000).contains(&undecodable));
    snapshot[1] += 1;
    assert!(ring.catalog.restore(9, &snapshot).unwrap_err().contains("newer version"));
}

/// Plays steps on one name: a digit pushes a content of that size, `x` deletes, `u` undoes. Returns the size at the end,
/// or `None` if an undo is refused.
fn size_after(level: u8, steps: &str) -> Option<u64> {
    let mut ring = Ring::new();
    ring.catalog.set_level(level);
    for step in steps.chars() {
        match step.to_digit(10) {
            Some(size) => _ = ring.store("a", size.into()),
            None => _ = ring.apply(if step == 'x' { delete("a") } else { undo("a") }).ok()?,
        }
    }
    ring.pass(10);
    assert_eq!(ring.overview().chunks[&NodeId(1)].count, 1, "{steps}: all other contents expire");
    Some(ring.overview().files.bytes)
}

#[test]
fn undo_gives_the_last_different_content_from_level_3_on() {
    for (steps, before, now) in [
        ("12x3u", Some(1), Some(2)),
        ("1x2u", None, Some(1)),
        ("1222u", Some(2), Some(1)),
        ("11u", Some(1), None),
        ("12x2u", Some(1), Some(1)),
        ("12xuu", Some(1), Some(1)),
        ("12uu", Some(2), Some(2)),
    ] {
        assert_eq!([size_after(2, steps), size_after(3, steps)], [before, now], "{steps}");
    }
}

#[test]
fn undelete_brings_back_only_the_deleted_content() {
    let (mut ring, undelete) = (Ring::new(), Command::Undelete { name: name("a"), undo_ms: UNDO_MS });
    ring.catalog.set_level(3);
    ring.store("a", 1);
    ring.store("a", 2);
    assert!(matches!(ring.apply(undelete.clone()), Err(Refusal::Version(_))));
    ring.apply(Command::Delete { name: name("a"), expected: None, undo_ms: 0 }).unwrap();
    assert_eq!(ring.apply(undelete), Err(Refusal::NothingBefore));
}

fn store_in(ring: &mut Ring, folder: &str, text: &str) -> Result<Outcome, Refusal> {
    let extent = ring.extent(1);
    ring.apply(Command::StoreIn { folder: name(folder), file: new_file(text), extent, settlement: ring.settlement() })
}

#[test]
fn a_folder_takes_files_only_while_it_exists_and_ends_only_when_it_is_empty() {
    let (mut ring, delete_folder) = (Ring::new(), || Command::DeleteFolder { name: name("b/"), undo_ms: UNDO_MS });
    ring.store("b", 1);
    ring.store("b0", 1);
    assert_eq!(store_in(&mut ring, "b/", "b/x"), Err(Refusal::NoFolder));
    ring.store("b/", 0);
    store_in(&mut ring, "b/", "b/x").unwrap();
    assert_eq!(ring.apply(delete_folder()), Err(Refusal::NotEmpty));
    let upload = ring.begin_upload("b/y", false);
    let completion = Completion { upload, pushes: vec![ring.add(upload, 1, 1).unwrap()], file: new_file("b/y") };
    ring.apply(delete("b/x")).unwrap();
    ring.apply(delete_folder()).unwrap();
    assert_eq!(ring.apply(delete_folder()), Err(Refusal::NotFound));
    let complete = Command::CompleteIn { folder: name("b/"), completion };
    assert_eq!(ring.apply(complete.clone()), Err(Refusal::NoFolder));
    ring.store("b/", 0);
    assert_eq!(ring.apply(complete), Err(Refusal::NoUpload), "the upload has ended with its folder");
}

#[test]
fn of_two_completions_with_different_parts_only_one_succeeds() {
    let mut ring = Ring::new();
    ring.store("b/", 0);
    let upload = ring.begin_upload("b/x", false);
    let pushes = [1, 2].map(|number| ring.add(upload, number, 1).unwrap());
    let results = [&pushes[..1], &pushes].map(|pushes| {
        let completion = Completion { upload, pushes: pushes.to_vec(), file: new_file("b/x") };
        ring.apply(Command::CompleteIn { folder: name("b/"), completion }).err()
    });
    assert_eq!(results, [None, Some(Refusal::NoUpload)]);
}

#[test]
fn new_labels_need_the_version_and_keep_the_bytes_and_the_undo() {
    let mut ring = Ring::new();
    let content = |ring: &Ring| match ring.catalog.answer(0, &Query::File(name("a"))) {
        Some(Answer::File(Some(file))) => file.content,
        other => panic!("{other:?}"),
    };
    ring.store("a", 1);
    ring.store("a", 2);
    let (before, labels) = (content(&ring), Labels { tag: Some("new".into()), ..Labels::default() });
    let (expected, replaces) = (before.version, before.labels.digest());
    let set = Command::SetLabels { name: name("a"), expected, replaces, labels: labels.clone(), mtime_ms: 77 };
    assert_eq!(ring.apply(set.clone()), Ok(Outcome::Version(expected)));
    assert_eq!(content(&ring), Content { labels, mtime_ms: 77, ..before });
    assert_eq!(ring.apply(set.clone()), Err(Refusal::Version(expected)), "its writer has not seen the new labels");
    ring.catalog.set_level(3);
    ring.apply(undo("a")).unwrap();
    assert_eq!((content(&ring).size, content(&ring).mtime_ms), (1, 1077), "the time of an object never goes back");
    assert_eq!(ring.apply(set), Err(Refusal::Version(ring.index - 1)));
}

#[test]
fn an_upload_answers_only_under_its_name_and_for_the_parts_that_the_client_has_seen() {
    let mut ring = Ring::new();
    let (upload, stream) = (ring.begin_upload("a", false), ring.begin_upload("a", true));
    for (upload, number) in [(upload, 1), (upload, 70), (upload, 10_000), (stream, 1)] {
        ring.add(upload, number, number.into()).unwrap();
    }
    let size = |upload, text, parts: &[(u16, Option<&str>)]| {
        let query = Query::Assembly { upload, name: name(text), choice: PartChoice::of(parts.iter().copied()) };
        let Some(Answer::File(file)) = ring.catalog.answer(0, &query) else { panic!("{query:?}") };
        file.map(|file| file.content.size)
    };
    assert_eq!(size(upload, "a", &[(1, None), (10_000, None)]), Some(10_001));
    assert_eq!([size(upload, "a", &[(1, Some("older"))]), size(upload, "a", &[(1, None), (2, None)])], [None; 2]);
    assert_eq!([size(upload, "b", &[(1, None)]), size(stream, "a", &[(1, None)])], [None; 2]);
    let listed = ring.catalog.answer(0, &Query::Uploads { prefix: "a".into(), after: None });
    assert!(matches!(listed, Some(Answer::Uploads(rows, None)) if rows.iter().map(|row| row.id).eq([upload])));
}

#[test]
fn a_guard_refuses_a_command_whose_file_has_changed_behind_its_index() {
    let mut ring = Ring::new();
    ring.store("a", 1);
    let (stored, extent) = (ring.index, ring.extent(2));
    let store = Command::Store { file: new_file("a"), extent, settlement: ring.settlement() };
    assert_eq!(ring.apply(guarded(stored - 1, &store)), Err(Refusal::Overtaken(stored)));
    assert!(ring.apply(guarded(stored, &store)).is_ok(), "the push has stayed open");
    let version = ring.index;
    let conditional = Command::Delete { name: name("a"), expected: Some(stored), undo_ms: UNDO_MS };
    assert_eq!(ring.apply(guarded(stored, &conditional)), Err(Refusal::Version(version)));

    let (replaces, labels) = (Labels::default().digest(), Labels::default());
    let relabel = Command::SetLabels { name: name("a"), expected: version, replaces, labels, mtime_ms: 0 };
    assert!(ring.apply(guarded(stored, &relabel)).is_ok());
    let relabelled = ring.index;
    assert_eq!(ring.apply(guarded(version, &delete("a"))), Err(Refusal::Overtaken(relabelled)));

    assert_eq!(ring.apply(guarded(u64::MAX, &guarded(u64::MAX, &delete("a")))), Err(Refusal::Invalid));
    assert!(ring.catalog.needs_room(&encoded(&guarded(0, &store))));
}

#[test]
fn a_barrier_stops_the_late_writes_of_its_file_or_folder_and_no_others() {
    let names = ["a", "a/b", "a/b/c", "ab"];
    let cases = [("", [true; 4]), ("a", [true, false, false, false]), ("a/", [false, true, true, false])];
    for (place, stopped) in cases {
        let mut ring = Ring::new();
        names.iter().for_each(|name| _ = ring.store(name, 1));
        let seen = ring.index;
        assert_eq!(ring.apply(barrier(place, true)), Ok(Outcome::Done));
        let is_stopped = |name| ring.apply(guarded(seen, &delete(name))) == Err(Refusal::Overtaken(seen + 1));
        assert_eq!(names.map(is_stopped), stopped, "{place}");
        assert!(!matches!(ring.apply(guarded(ring.index, &delete("a"))), Err(Refusal::Overtaken(_))));
        assert_eq!(ring.apply(barrier("\0", true)), Err(Refusal::Invalid));
    }
}

#[test]
fn a_barrier_can_spare_the_names_without_a_file() {
    for stops_new in [false, true] {
        let mut ring = Ring::new();
        ring.store("a/old", 1);
        let seen = ring.index;
        ring.apply(barrier("a/", stops_new)).unwrap();
        let is_stopped = |name| ring.apply(guarded(seen, &undo(name))) == Err(Refusal::Overtaken(seen + 1));
        assert_eq!(["a/old", "a/new"].map(is_stopped), [true, stops_new]);
    }
}

#[test]
fn a_late_part_does_not_replace_a_later_one() {
    let mut ring = Ring::new();
    let upload = ring.begin_upload("a", false);
    let (seen, extents) = (ring.index, [1, 2, 3].map(|size| ring.extent(size)));
    let mut add = |number, at: usize| {
        let settlement = Settlement { below: extents[at].push.number + 1, except: BTreeSet::new() };
        let (tag, extent) = (Some("tag".into()), extents[at].clone());
        ring.apply(guarded(seen, &Command::AddExtent { upload, number, tag, extent, settlement }))
    };
    assert_eq!(
        [add(1, 0), add(1, 1), add(2, 2)],
        [Ok(Outcome::Done), Err(Refusal::Overtaken(seen + 1)), Ok(Outcome::Done)]
    );
}

#[test]
fn deletions_of_missing_files_do_not_fill_the_catalog() {
    let mut ring = Ring::new();
    ring.catalog.set_limit(BYTES_MAX, 20_000);
    for number in 0..1000 {
        assert_eq!(ring.apply(guarded(0, &delete(&format!("missing {number}")))), Err(Refusal::NotFound));
    }
    ring.store("a", 1);
}

#[test]
fn a_version_ahead_of_the_log_is_no_recent_change() {
    let mut ring = Ring::new();
    let extent = ring.extent(1);
    let content = Content { version: 1000, size: 1, pushes: vec![extent.push], ..Content::default() };
    ring.apply(Command::Restore { name: name("a"), file: File { content, extents: vec![extent] } }).unwrap();
    let seen = ring.index;
    assert_eq!(ring.apply(guarded(seen, &delete("a"))), Ok(Outcome::Version(1001)));
    assert_eq!(ring.apply(guarded(seen, &undo("a"))), Err(Refusal::Overtaken(seen + 1)));
}

#[test]
fn a_hold_keeps_the_contents_of_its_moment_and_no_later_ones() {
    let mut ring = Ring::new();
    ring.catalog.set_level(3);
    let old = ["deleted", "replaced", "undone", "kept"].map(|name| ring.store(name, 1).push);
    let hold = Command::Hold { backup: 7, through: Some(ring.index) };
    ring.apply(hold.clone()).unwrap();
    for command in [delete("deleted"), delete("undone"), undo("undone"), delete("undone")] {
        ring.apply(command).unwrap();
    }
    let new = [2, 3, 4].map(|size| ring.store("replaced", size).push);
    let is_kept = |ring: &Ring, push| ring.verdict(1, push) == Verdict::Needed;
    for _ in 0..4 {
        ring.pass(200);
        ring.apply(hold.clone()).unwrap();
        assert_eq!(old.map(|push| is_kept(&ring, push)), [true; 4]);
        assert_eq!(new.map(|push| is_kept(&ring, push)), [false, false, true]);
    }
    assert_eq!(ring.apply(undo("deleted")), Err(Refusal::NothingBefore));
    // The end of another backup changes nothing.
    ring.apply(Command::Hold { backup: 8, through: None }).unwrap();
    ring.pass(250);
    assert!(is_kept(&ring, old[0]));
    // A later backup does not need what was gone before it.
    ring.apply(Command::Hold { backup: 9, through: Some(u64::MAX) }).unwrap();
    ring.pass(100);
    assert_eq!(old.map(|push| is_kept(&ring, push)), [false, false, false, true]);
    ring.pass(250);
    assert_eq!((ring.overview().clock, ring.overview().chunks[&NodeId(1)].count), (None, 2));
}

#[test]
fn the_end_of_a_hold_takes_no_content_that_a_name_still_has() {
    let mut ring = Ring::new();
    ring.catalog.set_level(3);
    let pushes = ["back", "deleted"].map(|name| ring.store(name, 1).push);
    ring.apply(Command::Hold { backup: 7, through: Some(u64::MAX) }).unwrap();
    let for_long = Command::Delete { name: name("deleted"), expected: None, undo_ms: 1_000_000 };
    for command in [delete("back"), undo("back"), for_long, Command::Hold { backup: 7, through: None }] {
        ring.apply(command).unwrap();
    }
    ring.pass(400);
    assert_eq!(pushes.map(|push| ring.verdict(1, push)), [Verdict::Needed, Verdict::Needed]);
    ring.pass(700);
    assert_eq!(pushes.map(|push| ring.verdict(1, push)), [Verdict::Needed, Verdict::Garbage]);
}

#[test]
fn overlapping_holds_keep_their_moments_and_leave_nothing_behind() {
    for seed in 0..4 {
        let (mut ring, mut random, mut uploads) = (Ring::new(), fastrand::Rng::with_seed(seed), Vec::new());
        ring.catalog.set_level(3);
        // The version and the pushes of each backup's moment.
        let mut moments: [(u64, Vec<PushId>); 2] = Default::default();
        for round in 0..12 {
            let files = ring.list("", "", 1000).into_iter().filter_map(|name| ring.file(&name));
            moments[round % 2] = (ring.index, files.flat_map(|file| file.content.pushes).collect());
            for _ in 0..2 {
                for (backup, (through, _)) in (0..).zip(&moments) {
                    ring.apply(Command::Hold { backup, through: Some(*through) }).unwrap();
                }
                (0..150).for_each(|_| random_step(&mut ring, &mut random, &mut uploads));
                ring.pass(200);
            }
            let is_kept = |push: &PushId| matches!(ring.ask(Query::Extent(*push)), Answer::Extent(Some(_), _));
            assert!(moments.iter().flat_map(|(_, pushes)| pushes).all(is_kept), "{seed} {round}");
        }
        ring.list("", "", 1000).iter().for_each(|name| _ = ring.apply(delete(name)).unwrap());
        uploads.iter().for_each(|(id, _)| _ = ring.apply(Command::AbortUpload(*id)));
        ring.pass(110);
        let Overview { bytes, chunks, clock, .. } = ring.overview();
        assert_eq!((bytes, chunks, clock), (0, BTreeMap::new(), None));
    }
}
