//! `nodewright ring status`: draws the state of the ring.

use super::files::copies;
use super::nodes::hops;
use super::target::{RingArgs, RingTarget};
use super::transfer::PartCopy;
use crate::cli::CliError;
use crate::cli::terminal::{Colour, Terminal};
use crate::service::ring::netmap::{Netmap, NodeStatus};
use crate::service::ring::text::RingRequest;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Show the nodes of the ring with their states, backups and missing parts
#[derive(clap::Args)]
#[command(after_help = "\
Parts are counted only for some files (see --files), first for those with the fewest holders; `nodewright status` counts
all. A part counts as missing if its node does not have it, cannot read it, or does not answer. The exit status is 1 if
a node is dead or a part has too few reachable copies.

Examples:
  nodewright ring status
  nodewright ring status --files 0
      Show only the nodes
  nodewright ring status --json")]
pub(super) struct Args {
    /// Maximum number of files whose parts are counted
    #[arg(long, default_value_t = 200)]
    files: u64,
    #[command(flatten)]
    at: RingArgs,
}

/// Part counts of one node, for the examined files.
#[derive(Default, Clone, PartialEq, Eq, Debug)]
struct StoredParts {
    owned: u64,
    backed: u64,
    missing: u64,
}

/// Totals for the files of the ring.
#[derive(Default)]
struct FileTotals {
    nodes: BTreeMap<String, StoredParts>,
    /// For each node, how many parts of each other node it backs.
    backed: BTreeMap<String, BTreeMap<String, u64>>,
    files: u64,
    bytes: u64,
    looked_at: u64,
    /// Parts without a reachable copy, as file name and part number.
    unreadable: Vec<(String, u64)>,
    /// Parts with fewer copies than there should be.
    short: u64,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let target = args.at.find(terminal)?;
    let lines = target.ask(&RingRequest::Netmap { all: true })?;
    let map = Netmap::from_lines(lines.iter().map(String::as_str)).map_err(CliError::failed)?;
    let order = order(&hops(&target)?, &map);
    // Use stale reads: the status matters most when no majority is up.
    let found = count_parts(&args.at.find(terminal)?.accepting_older(), args.files)?;
    let is_healthy =
        map.0.values().all(|status| *status != NodeStatus::Dead) && found.unreadable.is_empty() && found.short == 0;
    if args.at.json {
        let nodes: Vec<_> = order
            .iter()
            .enumerate()
            .map(|(at, port)| {
                let StoredParts { owned, backed, missing } = found.nodes.get(port).cloned().unwrap_or_default();
                let (status, backs) = (map.0.get(port).map(ToString::to_string), found.backs(&order, at));
                json!({ "port": port, "state": status, "backs": backs, "parts": owned, "backups": backed,
                    "missing": missing })
            })
            .collect();
        let unreadable: Vec<_> =
            found.unreadable.iter().map(|(file, part)| json!({ "name": file, "part": part })).collect();
        terminal
            .json(&json!({ "nodes": nodes, "files": found.files, "bytes": found.bytes, "looked_at": found.looked_at,
            "short_of_copies": found.short, "unreadable": unreadable, "well": is_healthy }));
    } else {
        let dark = |text: &str| terminal.paint(Colour::Dim, text);
        let alive = map.0.values().filter(|status| status.plain() == NodeStatus::Alive).count();
        terminal.line(&format!("ring of {}, {alive} alive; {} files, {} bytes", order.len(), found.files, found.bytes));
        for line in picture(&order, &map, &found, terminal) {
            terminal.line(&line);
        }
        if found.looked_at < found.files {
            terminal.line(&dark(&format!("parts of {} files; `nodewright status` counts all", found.looked_at)));
        }
        if found.short > 0 {
            terminal.line(&terminal.paint(Colour::Yellow, &format!("{} parts are short of copies", found.short)));
        }
        for (file, part) in found.unreadable.iter().take(10) {
            terminal.line(&terminal.paint(Colour::Red, &format!("unreadable now: part {part} of {file}")));
        }
        if found.unreadable.len() > 10 {
            terminal.line(&terminal.paint(Colour::Red, &format!("and {} more", found.unreadable.len() - 10)));
        }
    }
    if is_healthy { Ok(()) } else { Err(CliError::already_reported()) }
}

/// Returns the nodes in ring order, followed by the nodes that are missing from `hops`.
fn order(hops: &[(String, String)], map: &Netmap) -> Vec<String> {
    let next: BTreeMap<&str, &str> = hops.iter().map(|(from, to)| (from.as_str(), to.as_str())).collect();
    let mut order: Vec<String> = Vec::new();
    let mut at = hops.iter().map(|(from, _)| from.as_str()).min();
    while let Some(port) = at.filter(|port| !order.iter().any(|seen| seen == port)) {
        order.push(port.to_owned());
        at = next.get(port).copied();
    }
    order.extend(map.0.keys().filter(|port| !next.contains_key(port.as_str())).cloned());
    order
}

fn count_parts(target: &RingTarget<'_>, most: u64) -> Result<FileTotals, CliError> {
    let (mut found, mut names) = (FileTotals::default(), BTreeSet::new());
    for row in target.client.list("") {
        let row = target.or_fail(row)?;
        found.files += 1;
        found.bytes += row.size;
        names.insert((row.copies, row.name));
        if names.len() as u64 > most {
            names.pop_last();
        }
    }
    for (_, name) in names {
        match copies(target, &name) {
            Ok(copies) => found.count(&name, &copies),
            Err(failure) if failure.status == 5 => {} // deleted since
            Err(failure) => return Err(failure),
        }
        found.looked_at += 1;
    }
    Ok(found)
}

impl FileTotals {
    /// Returns the node whose parts `order[at]` backs up. That is its successor, unless zones or moves have given it
    /// only parts of other nodes.
    fn backs<'a>(&'a self, order: &'a [String], at: usize) -> &'a String {
        let next = &order[(at + 1) % order.len()];
        let owners = self.backed.get(&order[at]).filter(|owners| !owners.contains_key(next));
        owners.into_iter().flatten().max_by_key(|(_, parts)| **parts).map_or(next, |(owner, _)| owner)
    }

    fn count(&mut self, name: &str, copies: &[PartCopy]) {
        let mut parts: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        for copy in copies {
            let there = copy.state == "there";
            let part = parts.entry(copy.part).or_default();
            part.0 += u64::from(there);
            part.1 += 1;
            let node = self.nodes.entry(copy.port.clone()).or_default();
            match (there, copy.role == "owner") {
                (true, true) => node.owned += 1,
                (true, false) => node.backed += 1,
                (false, _) => node.missing += 1,
            }
        }
        for (owner, backups) in copies.chunk_by(|one, other| one.part == other.part).filter_map(<[_]>::split_first) {
            for backup in backups {
                *self.backed.entry(backup.port.clone()).or_default().entry(owner.port.clone()).or_default() += 1;
            }
        }
        for (part, (there, wanted)) in parts {
            if there == 0 {
                self.unreadable.push((name.to_owned(), part));
            } else if there < wanted {
                self.short += 1;
            }
        }
    }
}

fn picture(order: &[String], map: &Netmap, found: &FileTotals, terminal: &Terminal) -> Vec<String> {
    let width = order.iter().map(String::len).max().unwrap_or(0);
    let last = order.len().saturating_sub(1);
    let line = |(at, port): (usize, &String)| {
        let status = map.0.get(port).copied().unwrap_or(NodeStatus::Dead);
        let (dot, paint) = match status {
            NodeStatus::Alive => ("●", Colour::Green),
            NodeStatus::Suspect | NodeStatus::Full | NodeStatus::Joining => ("◐", Colour::Yellow),
            NodeStatus::Dead => ("○", Colour::Red),
        };
        let edge = match (at, last) {
            (0, 0) => "──",
            (0, _) => "┌▶",
            (at, last) if at == last => "└─",
            _ => "│ ",
        };
        let StoredParts { owned, backed, missing } = found.nodes.get(port).cloned().unwrap_or_default();
        let lacks = match missing {
            0 => String::new(),
            missing => terminal.paint(Colour::Red, &format!(", {missing} missing")),
        };
        let state = terminal.paint(paint, &format!("{dot} {:<7}", status.to_string()));
        let backs = found.backs(order, at);
        format!("  {edge} {port:>width$} {state} backs {backs:<width$}  {owned} parts, {backed} backups{lacks}")
    };
    order.iter().enumerate().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(part: u64, role: &str, port: &str, state: &str) -> PartCopy {
        PartCopy::read(&format!("part {part} {role} {port} {state} verified=never")).expect("a copy")
    }

    #[test]
    fn the_picture_goes_round_and_says_what_is_missing() {
        let hops = [("7001", "7002"), ("7002", "7000"), ("7000", "7001")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        let map = Netmap::from_entries("7000=Alive,7001=Dead,7002=Alive,7009=Joining").expect("a map");
        let order = order(&hops, &map);
        assert_eq!(order, ["7000", "7001", "7002", "7009"]);
        let mut found = FileTotals::default();
        let copies = [
            copy(1, "owner", "7000", "there"),
            copy(1, "backup", "7002", "there"),
            copy(2, "owner", "7001", "silent"),
            copy(2, "backup", "7000", "there"),
            copy(3, "owner", "7002", "missing"),
            copy(3, "backup", "7001", "silent"),
        ];
        found.count("a", &copies);
        assert_eq!((found.short, &found.unreadable[..]), (1, &[("a".to_owned(), 3)][..]));
        assert_eq!(found.nodes["7001"], StoredParts { owned: 0, backed: 0, missing: 2 });
        let lines = picture(&order, &map, &found, &Terminal::new());
        assert_eq!(lines[0], "  ┌▶ 7000 ● Alive   backs 7001  1 parts, 1 backups");
        assert!(lines[1].contains("○ Dead") && lines[1].ends_with("0 parts, 0 backups, 2 missing"), "{lines:?}");
    }
}
