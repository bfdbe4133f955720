//! Simulated users of the ring. Records their requests and the replies.

use super::millis;
use bytes::Bytes;
use nodewright::id::Kind;
use nodewright::service::ring::member::{RingCallError, Talk};
use nodewright::sim::check::Violation;
use nodewright::sim::{CallTicket, DiskFault, EventCounts, NodeIndex, World};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const FILES: [&str; 4] = ["a", "b c", "d/e", ".f"];
/// Timeout of a user's request.
const TIMEOUT: Duration = Duration::from_secs(40);

/// The length of a stream's extents.
pub(super) const EXTENT_BYTES: usize = 300_000;

fn streamed(file: &str, content: &[u8]) -> Vec<u8> {
    let frames =
        content.chunks(100_001).chain([&[][..]]).flat_map(|it| [format!("{}\n", it.len()).into(), it.to_vec()]);
    [format!("FILE PUSH stream {file}\n").into_bytes()].into_iter().chain(frames).collect::<Vec<_>>().concat()
}

/// A content that somebody pushed.
#[derive(Clone)]
pub(super) struct PushedContent {
    pub(super) bytes: Bytes,
    /// The version and the copies that it was acknowledged with.
    pub(super) acknowledged: Option<(u64, u64)>,
}

enum RingOperation {
    Push(usize),
    Pull,
    Delete,
    Undo,
    List,
    Rebalance,
    Rebuild,
}

struct PendingRingCall {
    pending: CallTicket<Talk>,
    file: &'static str,
    what: RingOperation,
}

#[derive(Default)]
pub(super) struct RingUsers {
    nodes: usize,
    open: Vec<PendingRingCall>,
    pub(super) contents: BTreeMap<&'static str, Vec<PushedContent>>,
    /// For each file: the newest acknowledged version, and its index in `contents` (`None` after a delete or undo).
    pub(super) newest: BTreeMap<&'static str, (u64, Option<usize>)>,
    /// Files that had a write with an unknown outcome.
    pub(super) unsure: BTreeSet<&'static str>,
    told: BTreeSet<(&'static str, u64)>,
    pub(super) wrong: Option<Violation>,
    counts: EventCounts,
}

impl RingUsers {
    pub(super) fn new(nodes: usize) -> Self {
        RingUsers { nodes, ..RingUsers::default() }
    }

    pub(super) fn count(&mut self, counts: &mut EventCounts) {
        counts.append(&mut self.counts);
    }

    fn counted(&mut self, what: &'static str) {
        *self.counts.entry(what).or_insert(0) += 1;
    }

    /// Pushes the initial files, before the faults start.
    pub(super) fn first(&mut self, world: &mut World, but: Option<NodeIndex>) {
        let at = world.all().find(|node| Some(*node) != but).unwrap_or(NodeIndex(0));
        self.push(world, at, FILES[0]);
        self.push(world, at, FILES[1]);
        for _ in 0..100 {
            world.run_for(millis(50));
            self.collect(world);
        }
    }

    pub(super) fn ask_something(&mut self, world: &mut World) {
        let at = NodeIndex(world.rng().usize(0..self.nodes));
        let file = FILES[world.rng().usize(0..FILES.len())];
        match world.rng().u32(0..15) {
            0..=4 => self.push(world, at, file),
            5..=8 => self.say(world, at, file, RingOperation::Pull, format!("FILE GET 0 9999999999 {file}\n").into()),
            9 => self.say(world, at, file, RingOperation::Delete, format!("FILE DELETE {file}\n").into()),
            10 => self.say(world, at, file, RingOperation::Undo, format!("FILE UNDO {file}\n").into()),
            11 => self.say(world, at, file, RingOperation::List, "FILE LIST\n".into()),
            // no majority loses its logs here, so there is nothing to restore
            12 => self.say(world, at, file, RingOperation::Rebuild, "NODE REBUILD\n".into()),
            13 => self.say(world, at, file, RingOperation::Rebalance, "NODE REBALANCE stop\n".into()),
            _ => self.say(world, at, file, RingOperation::Rebalance, "NODE REBALANCE 50000000\n".into()),
        }
    }

    fn push(&mut self, world: &mut World, at: NodeIndex, file: &'static str) {
        let large = [5_300_000, 2 * EXTENT_BYTES, 2 * EXTENT_BYTES + 9, 3 * EXTENT_BYTES - 9, 50, 50, 50, 50];
        let sizes = [0, 1, 2, 3, 700, 30_000, large[world.rng().usize(0..large.len())]];
        let size = sizes[world.rng().usize(0..sizes.len())];
        // Number each content, so that a read shows which push it came from.
        let number: usize = self.contents.values().map(Vec::len).sum();
        let mut content = vec![0; size];
        world.rng().fill(&mut content);
        for (byte, own) in content.iter_mut().zip(number.to_le_bytes()) {
            *byte = own;
        }
        let is_stream = size < 5_000_000 && world.rng().bool();
        let mut bytes = match is_stream {
            true => streamed(file, &content),
            false => [format!("FILE PUSH {size} {file}\n").as_bytes(), &content].concat(),
        };
        if size >= 30_000 && world.rng().u32(0..3) == 0 {
            bytes.truncate(bytes.len() - 1000);
            self.counted("pushes broken off");
        }
        if is_stream && size > EXTENT_BYTES {
            self.counted("streams of several extents");
        }
        let all = self.contents.entry(file).or_default();
        all.push(PushedContent { bytes: content.into(), acknowledged: None });
        let nth = all.len() - 1;
        self.say(world, at, file, RingOperation::Push(nth), bytes.into());
    }

    /// One holder cannot write, while the others store their chunks. No later push or restart of the entry node will end this
    /// push in passing.
    pub(super) fn fail_last_push(&mut self, world: &mut World) {
        let at = world.rng().usize(0..self.nodes);
        let holder = NodeIndex((at + 1) % self.nodes);
        world.fail_next_disk(holder, Kind::of("ring_holder"), DiskFault::Write);
        self.push(world, NodeIndex(at), FILES[0]);
        world.run_for(millis(100));
        world.heal();
    }

    fn say(&mut self, world: &mut World, at: NodeIndex, file: &'static str, what: RingOperation, bytes: Bytes) {
        let pending = world.call_later(at, Talk(bytes), TIMEOUT);
        self.open.push(PendingRingCall { pending, file, what });
    }

    /// Collects the available replies.
    pub(super) fn collect(&mut self, world: &mut World) {
        for asked in std::mem::take(&mut self.open) {
            match world.outcome(&asked.pending) {
                None => self.open.push(asked),
                Some(answer) => self.told(&asked, answer),
            }
        }
    }

    fn told(&mut self, asked: &PendingRingCall, answer: Result<Bytes, RingCallError>) {
        let Ok(bytes) = answer else {
            match asked.what {
                RingOperation::Pull | RingOperation::List | RingOperation::Rebalance | RingOperation::Rebuild => {}
                RingOperation::Push(_) => {
                    self.counted("pushes unknown");
                    self.unsure.insert(asked.file);
                }
                RingOperation::Delete | RingOperation::Undo => _ = self.unsure.insert(asked.file),
            }
            return;
        };
        if let RingOperation::Pull = asked.what {
            return self.read(asked.file, &bytes);
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let last = text.lines().last().unwrap_or_default();
        // the version is in the last line, or in the one before a last line that is only `OK`
        let told = text.lines().rfind(|line| *line != "OK").unwrap_or_default();
        let number = |key: &str| told.split(' ').find_map(|word| word.strip_prefix(key)?.parse::<u64>().ok());
        match (&asked.what, last.starts_with("OK"), number("v")) {
            (RingOperation::Push(nth), true, Some(version)) => {
                let copies = number("copies=").unwrap_or(0);
                self.counted("pushes acknowledged");
                if copies < 2 {
                    self.wrong
                        .get_or_insert(Violation::new(super::judge::REDUNDANT, format!("too few copies: {told}")));
                }
                if let Some(content) = self.contents.get_mut(asked.file).and_then(|all| all.get_mut(*nth)) {
                    content.acknowledged = Some((version, copies));
                }
                self.version(asked.file, version, Some(*nth));
            }
            (RingOperation::Push(_), ..) => {
                self.counted("pushes refused");
                if text.contains("not known") {
                    self.unsure.insert(asked.file);
                }
            }
            (RingOperation::Delete, true, Some(version)) => {
                self.counted("deletions");
                self.version(asked.file, version, None);
            }
            (RingOperation::Undo, true, Some(version)) => {
                self.counted("brought back");
                self.version(asked.file, version, None);
                // The reply does not show which earlier content was restored.
                self.unsure.insert(asked.file);
            }
            (RingOperation::Rebuild, true, _) if last != "OK files=0" => {
                let why = format!("a rebuild changed files that were deleted or replaced: {last}");
                self.wrong.get_or_insert(Violation::new(super::judge::NOTHING_RETURNS, why));
            }
            (RingOperation::Delete | RingOperation::Undo, ..) if text.contains("not known") => {
                _ = self.unsure.insert(asked.file)
            }
            _ => {}
        }
    }

    /// Records an acknowledged version, and checks that each version is acknowledged only once.
    fn version(&mut self, file: &'static str, version: u64, content: Option<usize>) {
        if !self.told.insert((file, version)) {
            let why = format!("version {version} of {file:?} was acknowledged twice");
            self.wrong.get_or_insert(Violation::new(super::judge::ONE_ORDER, why));
        }
        let newest = self.newest.entry(file).or_default();
        if version > newest.0 {
            *newest = (version, content);
        }
    }

    /// Checks that a read returned the complete content of some push.
    pub(super) fn read(&mut self, file: &'static str, answer: &Bytes) {
        let Some(end) = answer.iter().position(|byte| *byte == b'\n') else { return };
        if answer.starts_with(b"ERR") {
            return;
        }
        self.counted("reads");
        let bytes = answer.slice(end + 1..);
        if !self.contents.get(file).is_some_and(|all| all.iter().any(|content| content.bytes == bytes)) {
            let why = format!("{} bytes of {file:?} were read that nobody pushed", bytes.len());
            self.wrong.get_or_insert(Violation::new(super::judge::NO_CREATION, why));
        }
    }
}
