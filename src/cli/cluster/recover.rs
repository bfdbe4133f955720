//! `nodewright cluster recover`: makes a new cluster from the directory of one surviving node.
//!
//! If the old cluster still works, a recovery causes a split brain. So the command first asks the other members at
//! their last addresses; see [`OldMembers`].

use super::folder::{OUTPUTS_LOST, OpenFolder, TIMEOUT, folder_failed};
use super::remote::Remote;
use crate::base::error::CallError;
use crate::base::error::texts::Cause;
use crate::base::words::{ago, counted, list};
use crate::cli::CliError;
use crate::cli::cluster_args::security_of;
use crate::cli::new_group::new_group;
use crate::cli::terminal::Terminal;
use crate::node::{MEMBERS, Running};
use crate::protocol::replicated_log::{self as log, Consistency, GroupFounded, GroupSource, VOTERS_MAX};
use crate::runtime::transport::client::ClientLink;
use crate::runtime::transport::{LAST_ADDRESSES, PeerAddr, Security, last_addresses};
use crate::service::ring::catalog::{self, Answer, Query};
use crate::service::ring::chunk_store::{self, Inventory};
use crate::service::ring::ids::PartId;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// So many names of files are printed without `--json`.
const NAMES_SHOWN: usize = 20;

/// Make a new cluster from one node's directory: after the majority is lost for good, or from an older copy
#[derive(clap::Args)]
#[command(after_help = "\
Stop the node first. If several directories survive, run the dry run on each, and take the one with the highest entry.
Then start the node without --peers and --join, and let other nodes join it with empty directories. Of a damaged log,
the new cluster gets what precedes the damage.

Also use this when you put back an older copy of a single store, or of all directories of a cluster. The new cluster
starts with higher revisions and fencing tokens, so that those of the lost writes are never given out again.

The command asks the other members at their last addresses, and refuses while a majority of them works. Keep them off
afterwards. If they start again and find this node at its old address, they stop serving. But if the old cluster still
takes writes, this node stops.

Examples:
  nodewright cluster recover --dir data --dry-run
  nodewright cluster recover --dir data")]
pub(super) struct Args {
    /// The directory of the surviving node
    #[arg(long)]
    dir: PathBuf,
    /// Say what the new cluster would have and what may be missing, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// File with the cluster secret, for asking the other members
    #[arg(long, env = "NODEWRIGHT_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Do not ask the other members; if they still work, there are two clusters afterwards
    #[arg(long)]
    force: bool,
}

/// The log, documents and files in the surviving node's directory.
struct Survey {
    founded: GroupFounded,
    /// The number of documents in each collection.
    collections: BTreeMap<String, u64>,
    whole_files: u64,
    /// The files of which a part is only on other nodes.
    partial_files: Vec<String>,
    lacks_outputs: bool,
}

pub(super) fn run(args: &Args, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let dir = &args.dir;
    terminal.progress("reading the directory");
    let (idle_ms, survey) = (idle_ms(dir), survey(dir)?);
    terminal.progress("asking the other members");
    let ask = || OldMembers::ask(dir, &survey.founded, args.secret_file.as_deref());
    let old = (!args.force).then(ask).transpose()?;
    let objection = old.as_ref().and_then(OldMembers::objection);
    let unasked = old.as_ref().map_or_else(|| survey.founded.others.clone(), OldMembers::unasked);
    if !args.dry_run {
        if let Some(why) = objection {
            return Err(CliError::failed(format!("{why} (nothing was done). --force recovers all the same")));
        }
        terminal.progress("founding the new cluster");
        let source = if survey.founded.damage.is_some() { GroupSource::Remains } else { GroupSource::Log };
        let group = new_group(source, survey.founded.last, Some(survey.founded.predecessor));
        if group.source == GroupSource::Remains {
            let aside = dir.join(log::NAME).join(log::DAMAGED).join(format!("{:016x}", group.index.unwrap_or(0)));
            keep_files(&dir.join(log::NAME), &aside).map_err(|error| {
                let why = format!("the damaged files cannot be kept in {} ({error})", aside.display());
                CliError::failed(format!("{why}, so nothing was done: copy the directory to a sound disk first"))
            })?;
        }
        drop(OpenFolder::open(dir, |node| _ = node.founds(group))?);
        // Delete the saved addresses. Otherwise the node would connect to the old members.
        let _ = fs::remove_file(dir.join(MEMBERS));
        let _ = fs::remove_file(dir.join(LAST_ADDRESSES));
    }
    terminal.progress_done();
    let Survey { founded, collections, whole_files, partial_files, lacks_outputs } = &survey;
    let result = json!({
        "recovered": !args.dry_run, "last_entry": founded.last, "unconfirmed_entries": founded.unconfirmed,
        "last_write_ms_ago": idle_ms, "old_members": founded.others, "collections": collections,
        "whole_files": whole_files, "partial_files": partial_files, "lacks_outputs": lacks_outputs,
        "objection": objection, "unasked_members": unasked,
        "damage": founded.damage, "lost_entries": if founded.damage.is_some() { founded.lost } else { Some(0) },
    });
    let end = match args.dry_run {
        true => "Nothing was changed. Without --dry-run, this directory becomes the only member of a new cluster.",
        false => "Recovered. Start this node without --peers and --join, and let others join with empty directories.",
    };
    let mut text = describe(&survey, idle_ms);
    text.extend(lacks_outputs.then(|| format!("\n{OUTPUTS_LOST}")));
    if !unasked.is_empty() {
        text += &format!("\nNot asked whether they still run: {}. Keep them off.", list(&unasked, "and"));
    }
    text.extend(objection.map(|why| format!("\nA recovery is refused now, because {why}.")));
    terminal.report(json, &result, &format!("{text}\n{end}"));
    Ok(())
}

/// Keeps the segments and snapshots of the log in `from`, because the new cluster removes them.
fn keep_files(from: &Path, to: &Path) -> std::io::Result<()> {
    for folder in ["log", log::SNAPSHOTS].into_iter().filter(|folder| from.join(folder).is_dir()) {
        crate::runtime::transport::private::create_dir_all(&to.join(folder))?;
        for file in fs::read_dir(from.join(folder))? {
            let (file, kept) = file.map(|file| (file.path(), to.join(folder).join(file.file_name())))?;
            // A hard link needs no disk space, and does not read a bad sector.
            fs::hard_link(&file, &kept).or_else(|_| fs::copy(&file, &kept).map(drop))?;
        }
    }
    fs::copy(from.join(log::IDENTITY), to.join(log::IDENTITY)).map(drop)
}

/// Returns the time since the log was last written.
fn idle_ms(dir: &Path) -> Option<u64> {
    let segments = fs::read_dir(dir.join(log::NAME).join("log")).ok()?.flatten();
    let newest = segments.filter_map(|segment| segment.metadata().ok()?.modified().ok()).max()?;
    Some(newest.elapsed().unwrap_or_default().as_millis() as u64)
}

fn survey(dir: &Path) -> Result<Survey, CliError> {
    let folder = OpenFolder::salvaged(dir)?;
    let failed = |error| folder_failed(dir, &error);
    let log::ReplicaStatus { group: predecessor, applied: last, .. } =
        folder.node().call(log::ReadStatus, TIMEOUT).map_err(failed)?;
    let alone = GroupFounded { predecessor, last, unconfirmed: 0, others: Vec::new(), damage: None, lost: None };
    let founded = folder.founded().unwrap_or(alone);
    let (whole_files, partial_files) = files(folder.node()).map_err(failed)?;
    let lacks_outputs = folder.has_own_machines().map_err(failed)?;
    Ok(Survey {
        founded,
        collections: collections(folder.node()).map_err(failed)?,
        whole_files,
        partial_files,
        lacks_outputs,
    })
}

#[cfg(feature = "documents")]
fn collections(node: &Running) -> Result<BTreeMap<String, u64>, CallError> {
    let stats = node.documents().timeout(TIMEOUT).collections().map_err(|why| CallError::Refused(why.to_string()))?;
    Ok(stats.value.collections.into_iter().map(|it| (it.name, it.documents)).collect())
}

#[cfg(not(feature = "documents"))]
fn collections(_: &Running) -> Result<BTreeMap<String, u64>, CallError> {
    Ok(BTreeMap::new())
}

/// Returns the number of files that have all their parts on this disk, and the names of the others.
fn files(node: &Running) -> Result<(u64, Vec<String>), CallError> {
    let (mut whole, mut partial) = (0, Vec::new());
    if node.plan().component(chunk_store::NAME).is_none() {
        return Ok((whole, partial));
    }
    // If the ring is of an earlier release, the chunk store answers only after converting it. Here, that conversion
    // happens only in memory.
    let chunks = node.call(Inventory { after: None, limit: usize::MAX }, TIMEOUT)?;
    // A copy that has moved away counts, too: the ring takes it back when its holders are removed.
    let here: BTreeSet<PartId> = chunks.iter().map(|held| held.id).collect();
    let mut after: Vec<u8> = Vec::new();
    loop {
        let reply = node.call(catalog::question(&Query::Files(after), Consistency::Linearizable), TIMEOUT)?.reply;
        let Answer::Files(page) = catalog::answer(&reply) else { return Err(CallError::Failed("no list".into())) };
        for (name, file) in &page.rows {
            match file.parts().all(|part| here.contains(&part.id)) {
                true => whole += 1,
                false => partial.push(name.to_string()),
            }
        }
        let Some((last, _)) = page.rows.last().filter(|_| page.has_more) else { return Ok((whole, partial)) };
        after = last.as_str().into();
    }
}

fn describe(Survey { founded, collections, whole_files, partial_files, .. }: &Survey, idle_ms: Option<u64>) -> String {
    let written = idle_ms.map(|ms| format!(", last written {}", ago(ms))).unwrap_or_default();
    let mut text = format!("The directory has the log up to entry {}{written}. It holds:", founded.last);
    let documents = counted(collections.values().sum(), "document");
    text += &format!("\n  {documents} in {}", counted(collections.len() as u64, "collection"));
    text += &format!("\n  {} with all parts", counted(*whole_files, "file"));
    if let Some(damage) = &founded.damage {
        let loss = match founded.lost {
            Some(0) => "All entries up to its recorded end are left".into(),
            Some(lost) => format!("Lost: at least the last {lost} of its entries"),
            None => "It is unknown whether entries are lost".into(),
        };
        let kept = format!("A recovery keeps the old files in {}/{}", log::NAME, log::DAMAGED);
        text += &format!("\nThe log is corrupt ({damage}). {loss}. {kept}.");
    }
    if !founded.others.is_empty() {
        text += &format!("\nMay be missing: writes that only {} received.", list(&founded.others, "and"));
    }
    if founded.unconfirmed > 0 {
        text += &format!(
            "\nKept, although their writers may have got no answer: the last {} of the log.",
            founded.unconfirmed
        );
    }
    if !partial_files.is_empty() {
        let files = counted(partial_files.len() as u64, "file");
        text += &format!("\nUnreadable, unless the parts on another disk survive: {files}");
        text.extend(partial_files.iter().take(NAMES_SHOWN).map(|name| format!("\n  {name}")));
        if partial_files.len() > NAMES_SHOWN {
            text += "\n  ... --json lists all";
        }
    }
    text
}

/// Time for a handshake, and for the answer of a majority.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// What answers at the last address of a member. The variants are ordered: a later one is a stronger reason to refuse
/// the recovery.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MemberState {
    /// The directory has no address.
    Unknown,
    /// Nothing that could take a write of this cluster.
    Nothing,
    /// A node that has no majority now. It may be loading its log, or be cut off from another one.
    Waiting,
    /// A node refuses the handshake, or takes the connection and stays silent.
    Closed,
    /// A node with the member's name, and a majority of another cluster behind it.
    Successor,
    /// A member, and a majority behind it.
    Majority,
}

/// The answers of the members, by name.
struct OldMembers(Vec<(String, MemberState)>);

impl OldMembers {
    /// Asks all members at the same time.
    fn ask(dir: &Path, cluster: &GroupFounded, secret_file: Option<&Path>) -> Result<Self, CliError> {
        let (addresses, security) = (&last_addresses(dir), &security_of(secret_file)?);
        let found = std::thread::scope(|scope| {
            let start = |name: &String| {
                let name = name.clone();
                let places = addresses.get(&name).map_or(&[][..], Vec::as_slice);
                scope.spawn(move || probe_member(&name, places, security, cluster.predecessor))
            };
            let threads = Vec::from_iter(cluster.others.iter().map(start));
            Vec::from_iter(threads.into_iter().map(|thread| thread.join().unwrap_or(MemberState::Unknown)))
        });
        Ok(OldMembers(cluster.others.iter().cloned().zip(found).collect()))
    }

    fn names(&self, wanted: MemberState) -> Vec<String> {
        self.0.iter().filter(|(_, found)| *found == wanted).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the members that could not be asked.
    fn unasked(&self) -> Vec<String> {
        self.names(MemberState::Unknown)
    }

    /// Returns why a recovery could cause a split brain, and what to do instead.
    fn objection(&self) -> Option<String> {
        let (working, closed) = (self.names(MemberState::Majority), self.names(MemberState::Closed));
        if let Some(name) = working.first() {
            return Some(format!(
                "the cluster still works: {name} has a majority. Start this node as before, or stop the others first"
            ));
        }
        if let Some(name) = self.names(MemberState::Successor).first() {
            return Some(format!(
                "{name} serves in another cluster, which may have been recovered from this one: move this directory \
                 aside, and join that cluster"
            ));
        }
        let waiting = self.names(MemberState::Waiting);
        if 2 * waiting.len() > (self.0.len() + 1).min(VOTERS_MAX) {
            return Some(format!(
                "the cluster may work again: {} run, and have a majority as soon as they reach each other with their \
                 data. Stop them first",
                list(&waiting, "and")
            ));
        }
        if 2 * (waiting.len() + 1) > (self.0.len() + 1).min(VOTERS_MAX) && !waiting.is_empty() {
            return Some(format!(
                "this node and {} would have a majority, and a recovery would drop any newer writes of theirs. Start \
                 this node as before. If it cannot serve, stop the others, and recover from the most complete directory",
                list(&waiting, "and")
            ));
        }
        // Even one node that does not answer or admit this command is a reason to refuse: members may have joined since
        // this directory was last written, and may form a majority with that node.
        (!closed.is_empty()).then(|| {
            format!(
                "the cluster may still work: nodes run at the addresses of {}, and do not answer or admit this \
                 command. Stop them first, or let the command ask them with the cluster's --secret-file",
                list(&closed, "and")
            )
        })
    }
}

/// Probes each address to which a member's last known `places` resolve now.
fn probe_member(name: &str, places: &[PeerAddr], security: &Security, cluster: u64) -> MemberState {
    let addresses = BTreeSet::from_iter(places.iter().flat_map(PeerAddr::resolve));
    std::thread::scope(|scope| {
        let threads =
            Vec::from_iter(addresses.iter().map(|at| scope.spawn(|| probe_address(name, *at, security, cluster))));
        threads.into_iter().filter_map(|thread| thread.join().ok()).max().unwrap_or(MemberState::Unknown)
    })
}

fn probe_address(name: &str, address: SocketAddr, security: &Security, cluster: u64) -> MemberState {
    match ClientLink::is_admitted(address, security, PROBE_TIMEOUT) {
        None => MemberState::Nothing,
        Some(false) => MemberState::Closed,
        Some(true) => {
            let nodes = (vec![address.to_string()], security.clone());
            // Earlier versions do not report a cluster id, so such a node counts as one of this cluster.
            let is_other = Remote::cluster_at(&nodes.0[0], security, PROBE_TIMEOUT).is_some_and(|id| id != cluster);
            match Remote::connect_within(&nodes, true, PROBE_TIMEOUT) {
                Ok(_) if !is_other => MemberState::Majority,
                Ok((remote, _)) if remote.name() == name => MemberState::Successor,
                Err(error) if !is_other && !Cause::ReplicaDisabled.is_in(&error.message) => MemberState::Waiting,
                _ => MemberState::Nothing,
            }
        }
    }
}
