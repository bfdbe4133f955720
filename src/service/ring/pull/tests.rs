use super::super::hashing::{FileHasher, PartHasher};
use super::super::old_data::manifest::tests::manifest;
use super::super::part_layout::{BLOCK_BYTES, PartLayout};
use super::*;
use crate::service::ring::old_data::manifest::FileManifest;
use proptest::prelude::*;

/// What is planted into a pull.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Bug {
    BelievesEveryList,
    BelievesEveryBlock,
}

/// The condition of a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Copy {
    Right,
    /// One bit of the last block is flipped. The hash list is unchanged.
    Flipped,
    /// Another content of the same length, with its own list.
    Other,
    /// Empty, under the right name and list.
    Empty,
    Absent,
    /// Answers the part query, but fails all block requests.
    Dies,
    Dead,
}

const COPIES: [Copy; 7] = [Copy::Right, Copy::Flipped, Copy::Other, Copy::Empty, Copy::Absent, Copy::Dies, Copy::Dead];

struct Ring {
    manifest: FileManifest,
    content: Vec<u8>,
    copies: BTreeMap<(u16, NodeId), Copy>,
}

impl Ring {
    /// Creates a file of `size` bytes on three nodes, with copies in the given conditions.
    fn new(size: u64, exact: bool, copies: &[Copy]) -> Self {
        let content: Vec<u8> = (0..size).map(|at| (at.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40) as u8).collect();
        let mut one = manifest("a", 1, size, &[1, 2, 3]);
        one.layout = PartLayout::new(size, 3, exact);
        let mut sums = FileHasher::new(one.layout);
        sums.push(&content, |_| {});
        (one.root, one.digests) = sums.finish().expect("is whole");
        let holders =
            (1..=3).flat_map(|part| one.replica_nodes(part, &members()).into_iter().map(move |node| (part, node)));
        let copies = holders.zip(copies.iter().copied().cycle()).collect();
        Ring { manifest: one, content, copies }
    }

    fn part(&self, part: u16) -> &[u8] {
        let from = self.manifest.layout.start(part) as usize;
        &self.content[from..from + self.manifest.layout.bytes(part) as usize]
    }

    fn bytes(&self, part: u16, node: NodeId) -> Vec<u8> {
        let mut bytes = self.part(part).to_vec();
        match self.copies[&(part, node)] {
            Copy::Flipped => bytes.iter_mut().last().into_iter().for_each(|byte| *byte ^= 1),
            Copy::Other => bytes.iter_mut().for_each(|byte| *byte = byte.wrapping_add(1)),
            Copy::Empty => bytes.clear(),
            _ => {}
        }
        bytes
    }

    fn held(&self, part: u16, node: NodeId) -> Option<PartInfo> {
        let listed = match self.copies[&(part, node)] {
            Copy::Other => self.bytes(part, node),
            _ => self.part(part).to_vec(),
        };
        let mut sums = PartHasher::new(&self.manifest.layout, part);
        sums.push(&listed);
        let sums = sums.finish();
        let info = PartInfo { bytes: listed.len() as u64, sums, checked_ms: None };
        (self.copies[&(part, node)] != Copy::Absent).then_some(info)
    }

    /// Whether the part can be read.
    fn is_readable(&self, part: u16) -> bool {
        let copies = self.copies.iter().filter(|((of, _), _)| *of == part);
        self.manifest.layout.bytes(part) == 0 || copies.into_iter().any(|(_, copy)| *copy == Copy::Right)
    }
}

fn members() -> BTreeSet<NodeId> {
    [1, 2, 3].map(NodeId).into()
}

/// Runs a pull. Returns the client's bytes, the error if any, and the fault reports.
fn pull(
    ring: &Ring,
    offset: u64,
    length: u64,
    bug: Option<Bug>,
    rng: &mut impl FnMut(usize) -> usize,
) -> (Vec<u8>, Option<Unavailable>, BTreeSet<FaultReport>) {
    let mut pull =
        Pull::new(&super::super::old_data::first_ring::file(&ring.manifest, members()).extents[0], offset, length);
    pull.planted = bug;
    let mut asks: Vec<(u16, NodeId)> = pull.part_queries().collect();
    let (mut fetches, mut out, mut reports) = (Vec::new(), Vec::new(), BTreeSet::new());
    for step in 0.. {
        assert!(step < 10_000, "it ends");
        reports.extend(pull.reports());
        if let Some(Err(unavailable)) = pull.plan().filter(|_| out.is_empty()) {
            return (out, Some(unavailable), reports);
        }
        if !asks.is_empty() && (fetches.is_empty() || rng(2) == 0) {
            let (part, node) = asks.swap_remove(rng(asks.len()));
            match ring.copies[&(part, node)] {
                Copy::Dead => pull.node_timed_out(part, node),
                _ => pull.part_info_received(part, node, ring.held(part, node)),
            }
        }
        while let Some(fetch) = pull.next_fetch(AHEAD_MAX, |_| false) {
            fetches.push(fetch);
            assert!(fetches.len() <= AHEAD_MAX * 2, "bounded");
        }
        if !fetches.is_empty() {
            let fetch: Fetch = fetches.swap_remove(rng(fetches.len()));
            let bytes = ring.bytes(fetch.part, fetch.node);
            let end = bytes.len().min((fetch.offset + fetch.bytes) as usize);
            let bytes = Bytes::copy_from_slice(&bytes[end.min(fetch.offset as usize)..end]);
            match ring.copies[&(fetch.part, fetch.node)] {
                Copy::Dies | Copy::Dead => pull.failed(fetch),
                _ => pull.block_received(fetch, bytes),
            }
        }
        loop {
            match pull.take() {
                PullOutput::Bytes(bytes) => out.extend_from_slice(&bytes),
                PullOutput::Later => break,
                PullOutput::Done if pull.plan() == Some(Ok(())) || out.len() as u64 >= length.min(1) => {
                    reports.extend(pull.reports());
                    return (out, None, reports);
                }
                PullOutput::Done => break,
                PullOutput::Lost(unavailable) => return (out, Some(unavailable), reports),
            }
        }
    }
    unreachable!("steps are counted")
}

fn judge(ring: &Ring, offset: u64, length: u64, bug: Option<Bug>, seed: u64) -> Result<(), String> {
    let mut state = seed | 1;
    let mut rng = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below.max(1)
    };
    let (out, lost, _) = pull(ring, offset, length, bug, &mut rng);
    let from = (offset as usize).min(ring.content.len());
    let to = (from + length as usize).min(ring.content.len());
    let wanted = &ring.content[from..to];
    if !wanted.starts_with(&out) {
        return Err("a wrong byte".into());
    }
    let needed: BTreeSet<u16> = ring.manifest.layout.pieces(offset, length).map(|piece| piece.part).collect();
    match lost {
        None if out.len() < wanted.len() => Err("bytes are missing, and nobody says so".into()),
        None => Ok(()),
        Some(lost) if ring.is_readable(lost.part) => Err(format!("part {} could be read", lost.part)),
        Some(lost) if !needed.contains(&lost.part) => Err(format!("part {} is not needed", lost.part)),
        Some(_) => Ok(()),
    }
}

#[test]
fn a_bad_copy_is_replaced_and_reported() {
    let ring = Ring::new(3 * BLOCK_BYTES + 5, false, &[Copy::Flipped, Copy::Right]);
    let (out, lost, reports) = pull(&ring, 0, u64::MAX, None, &mut |_| 0);
    assert_eq!((out == ring.content, lost), (true, None));
    let bad: Vec<(u16, NodeId)> =
        ring.copies.iter().filter(|(_, copy)| **copy == Copy::Flipped).map(|(at, _)| *at).collect();
    let told = reports.iter().filter(|report| report.what == CopyFault::Bad).map(|report| (report.part, report.node));
    assert_eq!(told.collect::<Vec<_>>(), bad);
}

#[test]
fn a_part_without_a_source_is_an_error_before_the_first_byte() {
    let mut ring = Ring::new(3000, false, &[Copy::Right]);
    for node in ring.manifest.replica_nodes(3, &members()) {
        ring.copies.insert((3, node), Copy::Dead);
    }
    let (out, lost, _) = pull(&ring, 0, u64::MAX, None, &mut |_| 0);
    let holders = vec![NodeId(3), NodeId(2)];
    assert_eq!((out.len(), lost), (0, Some(Unavailable { part: 3, parts: 3, holders })));
    let (out, lost, _) = pull(&ring, 0, 2000, None, &mut |_| 0);
    assert_eq!((out.len(), lost), (2000, None), "a range that needs it not is served");
}

/// Regression test: losing the last source of a later part must not stall the read of the earlier parts.
#[test]
fn what_stands_before_a_lost_part_is_read() {
    let mut ring = Ring::new(7 * BLOCK_BYTES + 1, false, &[Copy::Right]);
    for node in ring.manifest.replica_nodes(3, &members()) {
        ring.copies.insert((3, node), Copy::Dies);
    }
    let (out, lost, _) = pull(&ring, 0, u64::MAX, None, &mut |below| below - 1);
    assert_eq!(lost.map(|lost| lost.part), Some(3));
    assert!(out == ring.content[..ring.manifest.layout.start(3) as usize], "{} bytes", out.len());
}

/// Regression test: if the first copy to answer is corrupt, the pull must wait for the other replica node.
#[test]
fn who_has_not_answered_yet_may_have_it() {
    let ring = Ring::new(30, true, &[Copy::Flipped, Copy::Right]);
    let mut pull = Pull::new(&super::super::old_data::first_ring::file(&ring.manifest, members()).extents[0], 0, 10);
    let asks: Vec<(u16, NodeId)> = pull.part_queries().collect();
    assert_eq!(asks.len(), 2, "the owner and a backup of part 1");
    let (bad, right) = match ring.copies[&asks[0]] {
        Copy::Flipped => (asks[0].1, asks[1].1),
        _ => (asks[1].1, asks[0].1),
    };
    pull.part_info_received(1, bad, ring.held(1, bad));
    let fetch = pull.next_fetch(AHEAD_MAX, |_| false).expect("it has a source");
    pull.block_received(fetch, ring.bytes(1, bad).into());
    assert_eq!(pull.take(), PullOutput::Later);
    pull.part_info_received(1, right, ring.held(1, right));
    let fetch = pull.next_fetch(AHEAD_MAX, |_| false).expect("another source");
    pull.block_received(fetch, ring.bytes(1, right).into());
    assert!(matches!(pull.take(), PullOutput::Bytes(_)));
}

#[test]
fn an_expected_block_is_verified_by_its_digest_and_a_larger_part_is_asked_for() {
    let expecting = |ring: &Ring| {
        let mut extent = super::super::old_data::first_ring::file(&ring.manifest, members()).extents.remove(0);
        extent.chunks[0].holders.truncate(1);
        let mut pull = Pull::new(&extent, 2, 5);
        pull.expect_at(extent.chunks[0].holders[0]);
        pull
    };
    for copy in [Copy::Right, Copy::Flipped, Copy::Other, Copy::Empty] {
        let ring = Ring::new(30, true, &[copy]);
        let mut pull = expecting(&ring);
        assert_eq!(pull.part_queries().count(), 0);
        let fetch = pull.next_fetch(AHEAD_MAX, |_| false).expect("it has a source");
        pull.block_received(fetch, ring.bytes(1, fetch.node).into());
        match pull.take() {
            PullOutput::Bytes(bytes) => assert_eq!((copy, &bytes[..]), (Copy::Right, &ring.content[2..7])),
            other => assert!(copy != Copy::Right && matches!(other, PullOutput::Lost(_)), "{copy:?}: {other:?}"),
        }
        assert_eq!(pull.reports(), BTreeSet::new());
    }
    assert_eq!(expecting(&Ring::new(3 * BLOCK_BYTES + 3, true, &[Copy::Right])).part_queries().count(), 1);
}

#[test]
fn planted_bugs_are_caught() {
    for (bug, copy) in [
        (Bug::BelievesEveryBlock, Copy::Flipped),
        (Bug::BelievesEveryBlock, Copy::Empty),
        (Bug::BelievesEveryList, Copy::Other),
    ] {
        let ring = Ring::new(3000, false, &[copy, Copy::Right]);
        assert_eq!(judge(&ring, 0, u64::MAX >> 1, None, 1), Ok(()));
        let caught = (0..20).any(|seed| judge(&ring, 0, u64::MAX >> 1, Some(bug), seed).is_err());
        assert!(caught, "{bug:?} with {copy:?} copies is not noticed");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
    #[test]
    fn right_bytes_or_an_error(
        size in prop_oneof![8 => 0..5000u64, 1 => 0..3_500_000u64], exact: bool,
        copies in prop::collection::vec(0..COPIES.len(), 6), right in 0..64usize,
        offset in 0..6000u64, whole: bool, length in 0..5000u64, seed: u64,
    ) {
        let copies: Vec<Copy> =
            copies.iter().enumerate().map(|(at, copy)| if right >> at & 1 == 1 { Copy::Right } else { COPIES[*copy] }).collect();
        let ring = Ring::new(size, exact, &copies);
        let (offset, length) = if whole { (0, u64::MAX >> 1) } else { (offset, length) };
        prop_assert_eq!(judge(&ring, offset, length, None, seed), Ok(()));
    }
}

#[test]
fn a_busy_holder_is_passed_over_and_a_resumed_pull_asks_only_for_what_it_may_hold() {
    let ring = Ring::new(12 * BLOCK_BYTES, false, &[Copy::Right]);
    let extent = &super::super::old_data::first_ring::file(&ring.manifest, members()).extents[0];
    let (mut pull, holders) = (Pull::new(extent, 0, 4 * BLOCK_BYTES), &extent.chunks[0].holders);
    holders.iter().for_each(|node| pull.part_info_received(1, *node, ring.held(1, *node)));
    let mut source = |busy: &[NodeId]| pull.next_fetch(AHEAD_MAX, |node| busy.contains(&node)).map(|it| it.node);
    assert_eq!([source(&[]), source(&holders[..1]), source(holders)], [0, 1, 0].map(|at| Some(holders[at])));
    pull.release();
    assert_eq!(std::iter::from_fn(|| pull.next_fetch(1, |_| false)).count(), 1);
}
