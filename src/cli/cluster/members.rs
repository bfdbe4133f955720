//! The commands that act on the members of a running cluster: `members`, `add`, `remove`, `lead` and `compact`.

use super::remote::Remote;
use crate::base::words::{self, counted};
use crate::cli::CliError;
use crate::cli::cluster_args::{ClusterArgs, each_node};
use crate::cli::terminal::Terminal;
use crate::cli::values::duration;
use crate::node::ClusterMember;
use crate::node::cluster::messages::{ClusterRequest, FileAnswer, FileRequest, OwnCopies};
use crate::node::cluster::{Removal, named};
use crate::protocol::replicated_log::VOTERS_MAX;
use crate::runtime::transport::Security;
use serde_json::{Value, json};
use std::cell::Cell;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Pause between two questions to the cluster.
const PAUSE: Duration = Duration::from_millis(300);
/// Pause between two lines of progress without a terminal.
const PRINT_EVERY: Duration = Duration::from_secs(10);
/// Time in which a node must appear among the members. Admission comes before any data is copied.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// List the members with their roles; needs no majority
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright cluster members --at 10.0.0.1:7400 --secret-file cluster.secret")]
pub(super) struct ListArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Wait until a new node has the data and its vote, and move its share of the large files to it
#[derive(clap::Args)]
#[command(after_help = "\
Start the new node with an empty directory and --join, before this command or within a minute. The first five members
vote. For a member with a new disk, the command waits until the files have their copies again; if that repair stalls,
the exit status is 3. It also lets a node store files again that `ring drain` has taken out of a cloud.

Example:
  nodewright cloud serve --config node.toml --name delta --listen 10.0.0.4:7400 --join 10.0.0.1:7400
  nodewright cluster add delta --at 10.0.0.1:7400 --secret-file cluster.secret")]
pub(super) struct AddArgs {
    /// Name or address of the new node
    node: String,
    /// Time limit; the cluster goes on afterwards
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Remove a member for good, and wait until its machine can be switched off
#[derive(clap::Args)]
#[command(after_help = "\
The member may be up or down. First its files get their copies on other nodes, then it loses its vote. Deleted and
overwritten files count too, while `ring undo` can restore them: at most 10 minutes. The member takes no new files from
now on, even if you interrupt the command; `cluster add` reverses that. To replace a machine, add the new one first.

Examples:
  nodewright cluster remove alpha --at 10.0.0.2:7400 --secret-file cluster.secret
  nodewright cluster remove 10.0.0.3:7400 --force --at 10.0.0.2:7400 --secret-file cluster.secret")]
pub(super) struct RemoveArgs {
    /// Name, address or id of the member
    node: String,
    /// Remove a dead member without waiting for new copies. Files with no copy on another node are lost
    #[arg(long)]
    force: bool,
    /// Time limit; copying goes on afterwards
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn role(member: &ClusterMember) -> &'static str {
    match member {
        ClusterMember { leads: true, .. } => "leads",
        ClusterMember { votes: true, .. } => "votes",
        ClusterMember { has_log: true, .. } => "learns",
        _ => "former",
    }
}

fn to_json(it: &ClusterMember) -> Value {
    json!({
        "name": it.name, "id": it.id.to_string(), "address": it.address, "up": it.is_up, "role": role(it),
        "votes": it.votes, "stores_files": it.stores_files,
    })
}

pub(super) fn list(args: &ListArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let (addresses, security) = args.cluster.locate()?;
    let mut first = Remote::connect(&(addresses.clone(), security.clone()), false)?;
    let has_leader = |(_, members): &(Remote, Vec<ClusterMember>)| members.iter().any(|it| it.leads);
    // A partitioned node reports all others as down, so prefer a node that knows a leader.
    if !has_leader(&first) {
        let mut others =
            each_node(&addresses).filter_map(|node| Remote::connect(&(vec![node], security.clone()), false).ok());
        first = others.find(has_leader).unwrap_or(first);
    }
    let (mut remote, members) = first;
    let id = remote.ask::<u64>(&ClusterRequest::Id).ok().filter(|id| *id != 0).map(|id| format!("{id:016x}"));
    let address = |it: &ClusterMember| it.address.clone().unwrap_or("-".into());
    let names = members.iter().map(|it| it.name.chars().count()).fold(4, usize::max);
    let addresses = members.iter().map(|it| address(it).len()).fold(7, usize::max);
    let mut text = format!("{:names$}  {:addresses$}  state  role    files  id", "name", "address");
    for it in &members {
        let (state, files) = (if it.is_up { "up" } else { "down" }, if it.stores_files { "yes" } else { "no" });
        text += &format!(
            "\n{:names$}  {:addresses$}  {state:5}  {:6}  {files:5}  {}",
            it.name,
            address(it),
            role(it),
            it.id
        );
    }
    if !members.iter().any(|it| it.leads) {
        text += &format!("\n{} knows no leader, so this list may be outdated.", remote.name());
    }
    text.extend(id.iter().map(|id| format!("\nThe cluster's id is {id}.")));
    let rows: Vec<Value> = members.iter().map(to_json).collect();
    terminal.report(json, &json!({ "members": rows, "asked": remote.name(), "cluster": id }), &text);
    Ok(())
}

/// Shows what a command waits for, and ends the wait at its time limit.
struct Waiting<'a> {
    since: Instant,
    limit: Duration,
    terminal: &'a Terminal,
    /// When a line was last written for a reader without a terminal.
    last_printed: Cell<Instant>,
}

impl<'a> Waiting<'a> {
    fn new(limit: Duration, terminal: &'a Terminal) -> Self {
        Waiting { since: Instant::now(), limit, terminal, last_printed: Cell::new(Instant::now()) }
    }

    fn left(&self) -> Duration {
        self.limit.saturating_sub(self.since.elapsed())
    }

    fn pause(&self, what: &str) -> Result<(), CliError> {
        if self.left() <= PAUSE {
            return Err(CliError { status: 3, message: format!("not finished in time: {what}. Repeat the command") });
        }
        self.terminal.progress(what);
        if !std::io::stderr().is_terminal() && self.last_printed.get().elapsed() >= PRINT_EVERY {
            self.last_printed.set(Instant::now());
            self.terminal.note(&format!("waiting: {what}"));
        }
        std::thread::sleep(PAUSE);
        Ok(())
    }
}

pub(super) fn add(args: &AddArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let waiting = Waiting::new(args.timeout, terminal);
    let mut nodes = args.cluster.locate()?;
    let (mut remote, mut members) = Remote::connect_within(&nodes, true, args.timeout)?;
    let mut has_ring = false;
    let member = loop {
        // Remember that a ring was seen, because a node with a new disk does not know the ring at first.
        has_ring |= members.iter().any(|it| it.stores_files);
        let voters = members.iter().filter(|it| it.votes).count();
        // After a recovery, the ring still lists an earlier node with the same name or address.
        members.retain(|it| it.has_log);
        // Look among the running members first, because a new node may have the address of a dead member.
        let running = Vec::from_iter(members.iter().filter(|it| it.is_up).cloned());
        let lacks = match named(&running, &args.node).or_else(|_| named(&members, &args.node)) {
            Err(why) if waiting.since.elapsed() + PAUSE >= JOIN_TIMEOUT.min(args.timeout) => {
                let advice = "Start the node with --join, the same secret and an empty directory, and read its log";
                return Err(CliError::failed(format!("{why} (nothing was done). {advice}")));
            }
            Err(_) => "has not joined yet",
            Ok(it) if !it.is_up => "is down",
            Ok(it) if !it.votes && voters < VOTERS_MAX => "is copying the log",
            Ok(it) if !remote.ask::<bool>(&ClusterRequest::IsSeated(it.id))? => "does not have the whole log yet",
            Ok(it) if has_ring && !it.stores_files => {
                remote.ask::<()>(&ClusterRequest::Admit(it.id))?;
                "is entering the ring"
            }
            Ok(it) if !has_ring && !own_copies(&mut remote, it, waiting.since.elapsed())?.has_all => {
                "is reading the ring"
            }
            Ok(it) => break it.clone(),
        };
        waiting.pause(&format!("{} {lacks}", args.node))?;
        members = match remote.confirmed_members() {
            Ok(members) => members,
            // The asked node may have failed or been cut off, and a rotation of the secret ends the connection.
            Err(_) => {
                nodes.1 = args.cluster.present_security().unwrap_or(nodes.1);
                match Remote::connect_within(&nodes, true, waiting.left()) {
                    Ok((other, members)) => {
                        remote = other;
                        members
                    }
                    // With two voters, there is no majority while the new one copies a large log. So accept an
                    // unconfirmed list.
                    Err(_) => remote.ask(&ClusterRequest::Members(false))?,
                }
            }
        };
    };
    let mut text = format!("{} is a member, {} a vote.", member.name, if member.votes { "with" } else { "without" });
    let (mut moved, mut stuck) = (0, 0);
    if has_ring {
        let short_parts = await_copies(&mut remote, &member, |why| waiting.pause(why))?;
        if short_parts > 0 {
            let short = counted(short_parts, "file part");
            text += &format!(" Copies of {short} are missing: see `nodewright status`.");
        }
        let members: Vec<ClusterMember> = remote.ask(&ClusterRequest::Members(false))?;
        let down: Vec<String> =
            members.into_iter().filter(|it| it.stores_files && !it.is_up).map(|it| it.name).collect();
        // Rebalance only if all nodes that store files are up. A rebalance would wait for those that are down, and
        // would delay the copying that their removal needs.
        if down.is_empty() {
            (moved, stuck) = rebalance(&mut remote, &waiting)?;
            text += &format!(" {} moved.", counted(moved, "file"));
            if stuck > 0 {
                text += &format!(" {} could not be moved: see `nodewright status`.", counted(stuck, "file"));
            }
        } else {
            let down = words::list(&down, "and");
            text += &format!(" It gets new files. For the others, start or remove {down}, and repeat this command.");
        }
    }
    terminal.progress_done();
    let added = to_json(&member);
    let result = json!({ "added": added, "files_moved": moved, "files_stuck": stuck, "confirmed": true });
    terminal.report(json, &result, &text);
    Ok(())
}

/// Spreads the files over all nodes of the ring. Returns how many have moved, and how many cannot be moved.
fn rebalance(remote: &mut Remote, waiting: &Waiting<'_>) -> Result<(u64, u64), CliError> {
    // Start a rebalance only if none runs, because a new request would reset its rate.
    let is_running: bool =
        matches!(remote.files(FileRequest::Spread(None))?, FileAnswer::Spreading { goes_on: true, .. });
    let (mut order, mut progress) = ((!is_running).then_some(true), ((0, false), Instant::now()));
    while let FileAnswer::Spreading { goes_on, moved, left } = remote.files(FileRequest::Spread(order.take()))? {
        if !goes_on {
            return Ok((moved, left));
        }
        if (moved, left > 0) != progress.0 {
            progress = ((moved, left > 0), Instant::now());
        }
        let is_stuck: bool = progress.1.elapsed() >= STUCK_AFTER;
        // The command does not wait for further attempts at files that cannot be moved.
        order = (is_stuck && left > 0).then_some(false);
        let why: String = match left {
            0 if is_stuck => "; repairs go first, and no node may be down or full".into(),
            0 => String::new(),
            _ => format!("; trying {} again", counted(left, "file")),
        };
        waiting.pause(&format!("moving files, {moved} so far{why}"))?;
    }
    Ok((0, 0))
}

pub(super) fn remove(args: &RemoveArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let waiting = Waiting::new(args.timeout, terminal);
    let nodes = args.cluster.locate()?;
    let (mut remote, members) = Remote::connect_within(&nodes, true, args.timeout)?;
    let member = named(&members, &args.node).map_err(|why| CliError::failed(format!("{why} (nothing was done)")))?;
    if args.force && member.is_up && member.has_log {
        let why = format!("{} is up, so its files can be copied: leave out --force (nothing was done)", member.name);
        return Err(CliError::failed(why));
    }
    let hint = if member.is_up { "" } else { "; --force does not wait" };
    terminal.progress(&format!("removing {}", member.name));
    let request = ClusterRequest::Remove { id: member.id, skips_files: args.force };
    loop {
        remote = remote.within(waiting.left());
        let why = match remote.ask(&request) {
            Ok(Removal::Done) => break,
            Ok(Removal::Waiting(why)) => why,
            // The asked node may have failed. Any other node can continue the removal.
            Err(unknown) if unknown.status == 3 && waiting.left() > PAUSE => {
                let Ok((other, _)) = Remote::connect_within(&nodes, true, waiting.left()) else { return Err(unknown) };
                remote = other;
                unknown.message
            }
            Err(error) => return Err(error),
        };
        waiting.pause(&format!("{why}{hint}"))?;
    }
    terminal.progress_done();
    let text = format!("{} is removed. Its machine can be switched off.", member.name);
    terminal.report(json, &json!({ "removed": member.name, "id": member.id.to_string() }), &text);
    Ok(())
}

/// Time after which a repair or a rebalance counts as stuck, if nothing moves.
const STUCK_AFTER: Duration = Duration::from_secs(15);

/// Waits while the ring repairs missing copies. Calls `pause` with the reason before each further poll. Returns the
/// number of parts that stay under-replicated although `member` has all its copies.
fn await_copies(
    remote: &mut Remote,
    member: &ClusterMember,
    pause: impl Fn(&str) -> Result<(), CliError>,
) -> Result<u64, CliError> {
    let (began, mut progress) = (Instant::now(), (None, Instant::now()));
    loop {
        // Ask the member, too: the overview leaves out deleted files that `ring undo` can still restore.
        let own = own_copies(remote, member, began.elapsed())?;
        let overview = match remote.overview() {
            Err(refusal) if refusal.status == 1 => {
                pause(&refusal.message)?;
                continue;
            }
            overview => overview?,
        };
        let Some((files, nodes)) = overview.and_then(|it| Some((it.files?, it.nodes))) else {
            if own.has_all {
                return Ok(0);
            }
            pause(&format!("{} is repairing its files", member.name))?;
            continue;
        };
        let node = nodes.iter().find(|it| it.name == member.name && it.answered);
        let Some((counts, node)) = files.counts.zip(node) else {
            pause("counting the copies of the files")?;
            continue;
        };
        if counts.short_parts == 0 && node.repair.is_none() && own.has_all {
            return Ok(0);
        }
        let present = Some((counts.short_parts, files.repair.map(|it| it.done), own.fetched_bytes));
        if present != progress.0 {
            progress = (present, Instant::now());
        }
        // The counts are cached. Add their age, so that only a count from the end of the wait declares a stall.
        if progress.1.elapsed() >= STUCK_AFTER + Duration::from_millis(counts.age_ms) {
            if own.has_all {
                return Ok(counts.short_parts);
            }
            let advice = "Stop no node, see `nodewright status`, and repeat the command";
            let message = format!("the repair stalls, and {} may still lack parts of files. {advice}", member.name);
            return Err(CliError { status: 3, message });
        }
        pause(&match counts.short_parts {
            0 => format!("{} is checking and repairing its copies", member.name),
            short => format!("repairing files; copies of {} are missing", counted(short, "part")),
        })?;
    }
}

/// Asks the member whether it has all the copies that it should store. Its answer uses only reports of other nodes that
/// are at most `age` old. See [`ClusterRequest::HasCopies`].
fn own_copies(remote: &mut Remote, member: &ClusterMember, age: Duration) -> Result<OwnCopies, CliError> {
    remote.ask(&ClusterRequest::HasCopies(member.id, age))
}

/// Time for the new leader to take over. Short, because writes wait during each attempt.
const LEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Make a voter the leader of the log, for example before work on the leader's machine
#[derive(clap::Args)]
#[command(after_help = "Example:\n  nodewright cluster lead beta --at 10.0.0.1:7400 --secret-file cluster.secret")]
pub(super) struct LeadArgs {
    /// Name, address or id of the voter
    node: String,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Replace each member's log with one snapshot, which frees the disk space of deleted data now
#[derive(clap::Args)]
#[command(after_help = "\
The members compact one after the other, and serve meanwhile. The command connects to each of them.
It also drops the changes of documents up to the last deletion, so a watch that lags gets `gone`.

Example:
  nodewright cluster compact --at 10.0.0.1:7400 --secret-file cluster.secret")]
pub(super) struct CompactArgs {
    /// Name, address or id of the only member that compacts
    node: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn not_done(why: impl std::fmt::Display) -> CliError {
    CliError::failed(format!("{why} (nothing was done)"))
}

pub(super) fn lead(args: &LeadArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let (remote, members) = Remote::connect(&args.cluster.locate()?, true)?;
    let member = named(&members, &args.node).map_err(not_done)?;
    if !member.votes || !member.is_up {
        let lacks = if member.votes { "is down" } else { "has no vote" };
        return Err(not_done(format!("{} {lacks}: choose a voter that is up", member.name)));
    }
    terminal.progress(&format!("moving the leader to {}", member.name));
    remote.within(LEAD_TIMEOUT).ask::<()>(&ClusterRequest::Lead(member.id)).map_err(|error| match error.status {
        3 => {
            let advice = "It may lag or have a full disk: see `nodewright status`, and repeat the command";
            CliError {
                status: 3,
                message: format!("{} has not taken over in time (outcome unknown). {advice}", member.name),
            }
        }
        _ => error,
    })?;
    terminal.progress_done();
    terminal.report(json, &json!({ "leader": member.name }), &format!("{} leads.", member.name));
    Ok(())
}

pub(super) fn compact(args: &CompactArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let nodes = args.cluster.locate()?;
    // Prefer a node with a majority, because a partitioned one reports all others as down. But full disks can cost the
    // majority, and this command is their remedy.
    let (mut asked, mut members) = Remote::connect(&nodes, true).or_else(|refusal| match refusal.status {
        1 => Remote::connect(&nodes, false),
        _ => Err(refusal),
    })?;
    members.retain(|member| member.has_log);
    if let Some(node) = &args.node {
        members = vec![named(&members, node).map_err(not_done)?.clone()];
    }
    let (mut rows, mut lines, mut status) = (Vec::new(), Vec::new(), 0);
    for member in &members {
        terminal.progress(&format!("compacting {}", member.name));
        let outcome = match member.name == asked.name() {
            true => asked.compact(),
            false => connect(member, &nodes.1).and_then(|mut remote| remote.compact()),
        };
        let problem = outcome.as_ref().err().map(|error| &error.message);
        rows.push(json!({ "name": member.name, "index": outcome.as_ref().ok(), "problem": problem }));
        lines.push(match &outcome {
            Ok(index) => format!("{} is compacted up to index {index}.", member.name),
            Err(error) => format!("{} may not be compacted: {}", member.name, error.message),
        });
        status = status.max(outcome.err().map_or(0, |error| if error.status == 3 { 3 } else { 1 }));
    }
    terminal.progress_done();
    terminal.report(json, &json!({ "members": rows }), &lines.join("\n"));
    if status == 0 { Ok(()) } else { Err(CliError { status, message: String::new() }) }
}

fn connect(member: &ClusterMember, security: &Security) -> Result<Remote, CliError> {
    let address = member.address.clone().filter(|_| member.is_up).ok_or_else(|| CliError::failed("it is down"))?;
    let (remote, _) = Remote::connect(&(vec![address.clone()], security.clone()), false)?;
    // Behind a forwarded port, the member's address may mean another node here.
    match remote.name() == member.name {
        true => Ok(remote),
        false => Err(CliError::failed(format!("{} answers at {address}: name the member with --at", remote.name()))),
    }
}
