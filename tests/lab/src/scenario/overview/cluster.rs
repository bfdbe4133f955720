//! A simulated cluster with all services, and requests that show which services work.

use crate::scenario::sharing::stacks::entropy;
use crate::scenario::stacks::{NAMES, millis};
use crate::scenario::stego;
use nodewright::component::{ComponentStack, Factory, LoadSample};
use nodewright::protocol::overview::{ClusterMonitor, Composition, Config, Mutant};
use nodewright::protocol::replicated_log::{self as log, ReplicatedLog};
use nodewright::protocol::replicated_map::{self as map, MapState};
use nodewright::service::documents::{self, DocumentState, DocumentStore, RunCommand, StoreCommand};
use nodewright::service::overview_sources;
use nodewright::service::ring::catalog::{self, Catalog};
use nodewright::service::ring::chunk_store::ChunkStore;
use nodewright::service::ring::member::{self, RingMember, Talk};
use nodewright::service::sharing::directory::{self, CreateCircle, Directory, DirectoryState};
use nodewright::service::sharing::invitation::InvitationDraft;
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

/// Size of a part. Small files are on few nodes, so that the answers for the nodes differ.
const PART_BYTES: usize = 16;
const TIMEOUT: Duration = millis(1500);

/// Starts a cluster, and lets the nodes find each other. `tasks` adds the image tasks.
pub fn start(world: &mut World, nodes: usize, copies: u8, tasks: bool, mutant: Option<Mutant>) {
    for name in &NAMES[..nodes] {
        let stack = stack(world, name, copies, tasks, mutant);
        let node = world.add_node(name, stack);
        // The election waits for a load sample.
        let cpu_percent = world.rng().f64() * 100.0;
        world.set_load(node, LoadSample { cpu_percent, memory_percent: 50.0 });
    }
    world.run_for(millis(4000));
}

fn stack(world: &mut World, name: &str, copies: u8, tasks: bool, mutant: Option<Mutant>) -> ComponentStack {
    let log = log::Config { segment_bytes: 16384, snapshot_bytes: 20_000, ..log::Config::default() }
        .machine(map::CHANNEL, || Box::new(MapState::default()))
        .machine(catalog::CHANNEL, || Box::new(Catalog::default()))
        .machine(documents::CHANNEL, || Box::new(DocumentState::new(Default::default())))
        .machine(directory::CHANNEL, || Box::new(DirectoryState::default()));
    let mut stack = stego::stack(name, None);
    stack.factories.retain(|factory| tasks || !["election", "steganography"].contains(&factory.manifest().name));
    let plain_log = stack.factories.iter_mut().find(|factory| factory.manifest().name == log::NAME);
    *plain_log.expect("image tasks need a log") = Factory::new(move || ReplicatedLog::new(log.clone()));
    let directory = directory::Config {
        entropy: entropy(world),
        clock: |now| now.0 / 1_000_000_000,
        copies: None,
        copy_bytes_per_person: 0,
        channels_max: 320,
    };
    let has =
        Composition { log: true, documents: true, files: true, tasks, shares: true, mutant, ..Default::default() };
    let overview = Config { sources: overview_sources(&has), has, ..Config::default() };
    stack
        .with(|| DocumentStore::new(Default::default()))
        .with(ChunkStore::default)
        .with(move || RingMember::new(member::Config { copies, min_part: PART_BYTES as u64, ..Default::default() }))
        .with(move || Directory::new(directory.clone()))
        .with(move || ClusterMonitor::new(overview.clone()))
}

/// Returns the content of the file with this number. The size is between 1 and 5 parts.
fn content(file: usize) -> String {
    format!("{file:PART_BYTES$}").repeat(1 + file % 5)
}

/// Returns whether the node has acknowledged the file.
pub fn push(world: &mut World, node: NodeIndex, file: usize) -> bool {
    let request = format!("FILE PUSH {} file{file}\n{}", content(file).len(), content(file));
    world.call(node, Talk(request.into()), TIMEOUT).is_ok_and(|reply| reply.ends_with(b"OK\n"))
}

pub(super) fn running(world: &World) -> Vec<NodeIndex> {
    world.all().filter(|node| world.is_up(*node) && !world.is_paused(*node)).collect()
}

/// Writes to the documents, the sharing directory and the ring. Each attempt uses the next running node.
pub fn writes_work(world: &mut World, file: usize, attempts: usize) -> bool {
    running(world).into_iter().cycle().take(attempts).any(|node| {
        let command = StoreCommand::CreateCollection("notes".into(), Default::default());
        let works = world.call(node, RunCommand { command, key: None, fence: None }, TIMEOUT).is_ok()
            && create_circle(world, node)
            && push(world, node, file);
        if !works {
            world.run_for(millis(300));
        }
        works
    })
}

fn create_circle(world: &mut World, node: NodeIndex) -> bool {
    let draft = InvitationDraft::for_new_circle(1, Duration::MAX, &mut entropy(world));
    world.call(node, CreateCircle(draft.terms), TIMEOUT).is_ok()
}

/// Returns the files that no running node can read.
pub(super) fn unreadable(world: &mut World, mut files: Vec<usize>) -> Vec<usize> {
    let mut reads = Vec::new();
    for node in running(world) {
        for file in &files {
            reads.push((*file, world.call_later(node, Talk(format!("FILE PULL file{file}\n").into()), millis(8000))));
        }
    }
    for _ in 0..100 {
        if files.is_empty() || reads.is_empty() {
            break;
        }
        world.run_for(millis(100));
        reads.retain(|(file, read)| {
            let Some(outcome) = world.outcome(read) else { return true };
            files.retain(|other| other != file || !outcome.as_ref().is_ok_and(|bytes| *bytes == content(*file)));
            false
        });
    }
    files
}
