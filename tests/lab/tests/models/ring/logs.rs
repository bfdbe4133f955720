//! All logs of a search as one tree, with the real catalog after each entry.

use nodewright::id::{Incarnation, NodeId};
use nodewright::service::ring::catalog::{
    Answer, Catalog, Chunk, ChunkRecord, Command, Content, Extent, File, FirstFile, Labels, Mutant, NewFile, NodeState,
    Outcome, PartMove, Place, Query, RingNode, Settlement, Verdict,
};
use nodewright::service::ring::ids::{PartId, PushId};
use nodewright::service::ring::name::FileName;
use nodewright::service::ring::old_data::first_ring;
use nodewright::service::ring::old_data::manifest::{FileManifest, ManifestState, Origin};
use nodewright::service::ring::part_layout::PartLayout;
use std::collections::HashMap;

/// A set of nodes: one bit for each.
pub type Nodes = u8;

pub fn each(nodes: Nodes) -> impl Iterator<Item = usize> {
    (0..3).filter(move |node| nodes >> node & 1 == 1)
}

fn ids(nodes: Nodes) -> Vec<NodeId> {
    each(nodes).map(|node| NodeId(node as u64)).collect()
}

fn set_of(ids: &[NodeId]) -> Nodes {
    ids.iter().map(|id| 1 << id.0).sum()
}

fn part() -> PartId {
    PartId { push: PushId { incarnation: Incarnation::new(NodeId(0), 1), number: 1 }, part: 1 }
}

fn name() -> FileName {
    FileName::from_bytes(b"a").expect("a name")
}

/// A command about the one chunk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Entry {
    Register,
    Revoke,
    Store(Nodes),
    Delete,
    Undo,
    /// The undo time passes.
    Expire,
    Move(Nodes),
    Moved(u8),
    Restore(Nodes),
}

/// The id of the log and the index in the record of a chunk.
pub type Record = (u8, u8);

/// A log, as its position in [`Logs`].
pub type Log = u32;

/// What a replica knows after the last entry of a log.
pub struct Replica {
    catalog: Catalog,
    pub index: u8,
    /// The logs that this one begins with, and itself.
    pub prefixes: Vec<Log>,
    pub entries: Vec<Entry>,
    /// `None` while the catalog has no extent for the chunk.
    pub holders: Option<Nodes>,
    /// The index of each `Move`, and the nodes that get a put for it.
    pub moves: Vec<(u8, Nodes)>,
}

#[derive(Default)]
pub struct Logs {
    replicas: Vec<Replica>,
    appended: HashMap<(Log, Entry), Option<Log>>,
    verdicts: HashMap<(Log, usize, Record), Option<Nodes>>,
}

impl Logs {
    pub fn get(&self, log: Log) -> &Replica {
        &self.replicas[log as usize]
    }

    /// Begins a log with the switch from the first ring, in which the nodes `left` have left. If that ring has committed
    /// the file, `placement` has its nodes and its number of copies.
    pub fn begin(&mut self, placement: Option<(Nodes, u8)>, left: Nodes, mutant: Option<Mutant>) -> Log {
        let node = |id: NodeId| {
            let state = if set_of(&[id]) & left == 0 { NodeState::Member } else { NodeState::Left };
            RingNode { node: id, address: id.to_string(), state }
        };
        let manifest = |(nodes, copies): (Nodes, u8)| FileManifest {
            name: name(),
            version: 1,
            push: part().push,
            layout: PartLayout::new(9, nodes.count_ones() as u16, false),
            root: [0; 32],
            placement: ids(nodes),
            digests: each(nodes).map(|_| [0; 32]).collect(),
            replication_factor: copies,
            mtime_ms: 0,
            state: ManifestState::Live,
            origin: Origin::default(),
        };
        let first = |it: &FileManifest| FirstFile {
            name: it.name.clone(),
            file: first_ring::file(it, ids(set_of(&it.placement) & !left).into_iter().collect()),
            place: Place::Current,
        };
        let (nodes, files) =
            (ids(7).into_iter().map(node).collect(), placement.map(manifest).iter().map(first).collect());
        let mut catalog = Catalog::default().planted(mutant);
        for command in [Command::Import(files), Command::Open { nodes, rebalance: Default::default() }] {
            catalog.perform(1, command).expect("the catalog is new");
        }
        self.add(Replica { catalog, index: 1, prefixes: vec![], entries: vec![], holders: None, moves: vec![] })
    }

    fn add(&mut self, mut replica: Replica) -> Log {
        let Some(Answer::Extent(extent, _)) = replica.catalog.answer(0, &Query::Extent(part().push)) else { panic!() };
        replica.holders = extent.map(|(_, extent)| set_of(&extent.chunks[0].holders));
        replica.prefixes.push(self.replicas.len() as Log);
        self.replicas.push(replica);
        self.replicas.len() as Log - 1
    }

    /// Returns the log with one more entry, or `None` if the catalog refuses it.
    pub fn append(&mut self, log: Log, entry: Entry) -> Option<Log> {
        if let Some(known) = self.appended.get(&(log, entry)) {
            return *known;
        }
        let before = self.get(log);
        let (mut catalog, index, mut moves) = (before.catalog.clone(), before.index + 1, before.moves.clone());
        let mut is_done = true;
        for command in commands(entry, &catalog) {
            is_done &= catalog.perform(index.into(), command).is_ok_and(|it| it != Outcome::Parts(vec![]));
        }
        if let Entry::Move(to) = entry {
            moves.push((index, to & !before.holders.unwrap_or(0)));
        }
        let (prefixes, entries) = (before.prefixes.clone(), [&before.entries[..], &[entry]].concat());
        let next = is_done.then(|| self.add(Replica { catalog, index, prefixes, entries, holders: None, moves }));
        self.appended.insert((log, entry), next);
        next
    }

    /// Returns the nodes whose confirmations a deletion needs, or `None` if the chunk stays.
    pub fn judge(&mut self, log: Log, log_id: u8, node: usize, record: Record) -> Option<Nodes> {
        // The empty log is the start of both logs, so only the relation of the ids may count.
        let record = (u8::from(record.0 == log_id), record.1);
        *self.verdicts.entry((log, node, record)).or_insert_with(|| self.replicas[log as usize].judge(node, record))
    }
}

impl Replica {
    fn judge(&self, node: usize, (log, since): Record) -> Option<Nodes> {
        let chunks = vec![ChunkRecord { part: part(), log: log.into(), since: since.into() }];
        let query = Query::Inspect { node: NodeId(node as u64), log: 1, pushes: vec![], chunks };
        let Some(Answer::Inspect(_, verdicts)) = self.catalog.answer(self.index.into(), &query) else { panic!() };
        match &verdicts[0] {
            Verdict::OtherLog | Verdict::TooEarly | Verdict::Needed => None,
            Verdict::Surplus(holders) => Some(set_of(holders)),
            Verdict::Garbage => Some(0),
        }
    }

    pub fn count(&self, is_counted: impl Fn(&Entry) -> bool) -> usize {
        self.entries.iter().filter(|entry| is_counted(entry)).count()
    }
}

fn commands(entry: Entry, catalog: &Catalog) -> Vec<Command> {
    let (push, layout, labels) = (part().push, PartLayout::new(9, 1, false), Labels::default());
    let extent =
        |nodes| Extent { push, layout, chunks: vec![Chunk { digest: [0; 32], holders: ids(nodes) }], copies: 2 };
    vec![match entry {
        Entry::Register => Command::Register { entry: push.incarnation, first: 1 },
        Entry::Revoke => Command::Revoke(push.incarnation),
        Entry::Store(nodes) => Command::Store {
            file: NewFile { name: name(), root: [0; 32], mtime_ms: 0, labels, expected: None, undo_ms: 1 },
            extent: extent(nodes),
            settlement: Settlement { below: 2, ..Settlement::default() },
        },
        Entry::Delete => Command::Delete { name: name(), expected: None, undo_ms: 1 },
        Entry::Undo => Command::Undo { name: name(), undo_ms: 1 },
        Entry::Expire => {
            let Some(Answer::Overview(overview)) = catalog.answer(0, &Query::Overview) else { panic!() };
            // Without a deadline, this names a wrong time, and is refused.
            let clock = overview.clock.unwrap_or(1);
            return (0..3).map(|second| Command::Pass { clock: clock + second * 1000, passed: 1000 }).collect();
        }
        Entry::Move(to) => {
            let Some(Answer::Extent(extent, _)) = catalog.answer(0, &Query::Extent(push)) else { panic!() };
            let from = extent.map_or(vec![], |(_, extent)| extent.chunks[0].holders.clone());
            Command::Move(vec![PartMove { part: part(), from, to: ids(to) }])
        }
        Entry::Moved(begun) => Command::Moved { begun: begun.into(), parts: vec![part()] },
        Entry::Restore(nodes) => {
            let (pushes, root) = (vec![push], [0; 32]);
            let content =
                Content { version: 1, size: 9, root, mtime_ms: 0, pushes, upload: None, labels, is_restored: false };
            Command::Restore { name: name(), file: File { content, extents: vec![extent(nodes)] } }
        }
    }]
}
