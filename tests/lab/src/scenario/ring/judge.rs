//! Properties that the ring must have after the faults have stopped.

use super::{RingRun, millis};
use bytes::Bytes;
use nodewright::protocol::replicated_log::Consistency;
use nodewright::service::ring::catalog::{self, Answer, Query};
use nodewright::service::ring::chunk_store;
use nodewright::service::ring::member::{RingCallError, Talk};
use nodewright::sim::check::Violation;
use nodewright::sim::{NodeIndex, World};

/// A byte that is read is a byte that was pushed.
pub(super) const NO_CREATION: &str = "no wrong byte";
/// Acknowledged files are stored.
pub(super) const DURABLE: &str = "durability";
/// Every listed file can be read through every node.
pub(super) const READABLE: &str = "what is listed can be read";
/// Versions are acknowledged once.
pub(super) const ONE_ORDER: &str = "one order of versions";
/// All nodes list the same.
pub(super) const SAME_LIST: &str = "one list";
/// Nothing is left in stage.
pub(super) const NOTHING_STAGED: &str = "nothing is left in stage";
/// Deleted files do not come back, and leave the disks after the undo time.
pub(super) const NOTHING_RETURNS: &str = "deleted files are gone";
/// Each node has only the chunks that the catalog gives it.
pub(super) const NO_GARBAGE: &str = "no garbage remains";
/// Every part has its copies, and they are right.
pub(super) const REDUNDANT: &str = "copies are whole";
/// Requests get a reply.
pub(super) const TERMINATION: &str = "termination";

/// A row of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ListedFile {
    name: String,
    version: u64,
    root: String,
}

pub(super) fn judge(run: &mut RingRun<'_>) -> Result<(), Violation> {
    if let Some(wrong) = run.users.wrong.take() {
        return Err(wrong);
    }
    let nodes: Vec<NodeIndex> = run.world.all().collect();
    // Read the files before the scrub can repair them.
    let rows = lists(&mut run.world, &nodes)?;
    readable(run, &nodes, &rows)?;
    durable(run, &rows)?;
    scrubbed(run)?;
    readable(run, &nodes, &rows)?;
    for node in &nodes {
        let staged = run.world.inspect_row(*node, "ring_holder", "staged").unwrap_or_default();
        if staged != "0" {
            return Err(Violation::new(NOTHING_STAGED, format!("{node:?}: {staged}")));
        }
    }
    collected(run, &nodes, &rows)?;
    match run.users.wrong.take() {
        Some(wrong) => Err(wrong),
        None => Ok(()),
    }
}

/// Checks that the chunks of failed pushes and of moves leave the disks, and those of deleted files after the undo time.
fn collected(run: &mut RingRun<'_>, nodes: &[NodeIndex], rows: &[ListedFile]) -> Result<(), Violation> {
    let mut found = Ok(());
    for _ in 0..12 {
        found = nodes.iter().try_for_each(|node| garbage(run, *node, rows));
        if found.is_ok() {
            break;
        }
        run.run_for(millis(10_000));
    }
    found
}

fn garbage(run: &mut RingRun<'_>, node: NodeIndex, rows: &[ListedFile]) -> Result<(), Violation> {
    let silent = |error| Violation::new(TERMINATION, format!("{node:?}: {error}"));
    let (me, all) = (run.world.incarnation(node).node, chunk_store::Inventory { after: None, limit: usize::MAX });
    for held in run.world.call(node, all, millis(5000)).map_err(silent)? {
        let question = catalog::question(&Query::Extent(held.id.push), Consistency::Linearizable);
        let answer = catalog::answer(&run.world.call(node, question, millis(5000)).map_err(silent)?.reply);
        let Answer::Extent(Some((name, extent)), _) = answer else {
            return Err(Violation::new(NO_GARBAGE, format!("{node:?} still has {held:?}: {answer:?}")));
        };
        if run.short_undo && rows.iter().all(|row| row.name != name.as_str()) {
            return Err(Violation::new(NOTHING_RETURNS, format!("{node:?} still stores {name:?}")));
        }
        // A surplus copy stays as long as a holder lacks its own.
        let is_holder = extent.chunk(held.id.part).is_some_and(|chunk| chunk.holders.contains(&me));
        if !is_holder && !may_be_lost(run, name.as_str()) {
            return Err(Violation::new(NO_GARBAGE, format!("{node:?} still has {held:?} of {extent:?}")));
        }
    }
    Ok(())
}

pub(super) fn talk(world: &mut World, node: NodeIndex, text: &str) -> Result<Bytes, Violation> {
    let answer = world.call(node, Talk(Bytes::copy_from_slice(text.as_bytes())), millis(60_000));
    answer.map_err(|error| Violation::new(TERMINATION, format!("{node:?}: {:?}: {error:?}", text.trim_end())))
}

fn lists(world: &mut World, nodes: &[NodeIndex]) -> Result<Vec<ListedFile>, Violation> {
    let mut first: Option<Vec<ListedFile>> = None;
    for node in nodes {
        let text = String::from_utf8_lossy(&talk(world, *node, "FILE LIST\n")?).into_owned();
        let row = |line: &str| {
            let fields: Vec<&str> = line.split(',').collect();
            Some(ListedFile {
                name: (*fields.first()?).to_owned(),
                version: fields.get(3)?.parse().ok()?,
                root: (*fields.last()?).to_owned(),
            })
        };
        let rows: Vec<ListedFile> = text.lines().skip(1).filter_map(row).collect();
        match &first {
            None => first = Some(rows),
            Some(before) if *before != rows => {
                return Err(Violation::new(SAME_LIST, format!("{node:?}: {before:?} and {text:?}")));
            }
            Some(_) => {}
        }
    }
    Ok(first.unwrap_or_default())
}

/// Whether a file's copies may all be gone: it was acknowledged with fewer than
/// there should be, and a disk was lost or rotted.
fn may_be_lost(run: &RingRun<'_>, name: &str) -> bool {
    let struck = run.damage.copies_struck();
    let contents = run.users.contents.get(name).into_iter().flatten();
    contents.filter_map(|content| content.acknowledged).any(|(_, copies)| copies <= struck)
        || struck > 1 && run.users.unsure.contains(name)
}

fn readable(run: &mut RingRun<'_>, nodes: &[NodeIndex], rows: &[ListedFile]) -> Result<(), Violation> {
    for row in rows {
        let Some(file) = run.users.contents.keys().copied().find(|file| *file == row.name) else {
            return Err(Violation::new(NO_CREATION, format!("{row:?} is listed, and nobody pushed it")));
        };
        for node in nodes {
            let get = Talk(format!("FILE GET 0 9999999999 {file}\n").into());
            let answer = match run.world.call(*node, get, millis(60_000)) {
                Ok(answer) => answer,
                // A stream has several extents, and the loss of a later one shows only after the first bytes.
                Err(RingCallError::Cut(why)) => format!("ERR {why}").into(),
                Err(error) => return Err(Violation::new(TERMINATION, format!("{node:?}: {file:?}: {error:?}"))),
            };
            if answer.starts_with(b"ERR") {
                if may_be_lost(run, file) {
                    continue;
                }
                let why = format!("{node:?}: {row:?}: {}", String::from_utf8_lossy(&answer));
                return Err(Violation::new(READABLE, why));
            }
            run.users.read(file, &answer);
            let end = answer.iter().position(|byte| *byte == b'\n').map_or(answer.len(), |end| end + 1);
            if blake3::hash(&answer[end..]).to_hex().as_str() != row.root {
                return Err(Violation::new(NO_CREATION, format!("{node:?}: {row:?} is not what was read")));
            }
        }
    }
    Ok(())
}

/// Checks that each file is in its newest acknowledged state, or was changed by a write with an unknown outcome.
fn durable(run: &RingRun<'_>, rows: &[ListedFile]) -> Result<(), Violation> {
    for (file, (version, content)) in &run.users.newest {
        let row = rows.iter().find(|row| row.name == *file);
        let unsure = run.users.unsure.contains(file);
        let wrong = match (row, content) {
            (None, Some(_)) => !unsure,
            (Some(row), _) if row.version < *version => true,
            (Some(row), Some(nth)) if row.version == *version => !is_content(run, file, *nth, row),
            // Moving a file to other nodes increases its version.
            (Some(row), Some(nth)) => !unsure && !is_content(run, file, *nth, row),
            (Some(_), None) => !unsure,
            (None, None) => false,
        };
        if wrong {
            let why = format!("{file:?}: version {version} was acknowledged, {row:?} is there");
            return Err(Violation::new(DURABLE, why));
        }
    }
    Ok(())
}

fn is_content(run: &RingRun<'_>, file: &str, nth: usize, row: &ListedFile) -> bool {
    let content = run.users.contents.get(file).and_then(|all| all.get(nth));
    content.is_some_and(|content| blake3::hash(&content.bytes).to_hex().as_str() == row.root)
}

/// Scrubs repeatedly and checks that all corrupt copies get repaired.
fn scrubbed(run: &mut RingRun<'_>) -> Result<(), Violation> {
    let mut last = String::new();
    for _ in 0..12 {
        let at = NodeIndex(run.world.rng().usize(0..run.setup.nodes));
        last = String::from_utf8_lossy(&talk(&mut run.world, at, "FILE SCRUB\n")?).into_owned();
        if last.contains("bad=0") {
            return Ok(());
        }
        run.run_for(millis(5000));
    }
    let files: Vec<&'static str> = run.users.contents.keys().copied().collect();
    let mut told = Vec::new();
    for file in files {
        if may_be_lost(run, file) {
            return Ok(());
        }
        told.push(talk(&mut run.world, NodeIndex(0), &format!("FILE EXPLAIN {file}\n"))?);
    }
    Err(Violation::new(REDUNDANT, format!("{last}: {told:?}")))
}
