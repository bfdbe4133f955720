//! The states of copies, and the replies of explain and scrub.

use super::signal::Heard;
use crate::service::ring::chunk_store::{PartInfo, Response, StoreError};
use crate::service::ring::name::FileName;
use std::collections::BTreeMap;

/// Maximum number of faulty copies that a scrub names.
const NAMED_MAX: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyState {
    There,
    Missing,
    Corrupt,
    Unreadable,
    /// The holder has not said how the copy is.
    Silent,
    /// The copy is wanted, but has no holder.
    Unplaced,
}

impl CopyState {
    /// Reads a holder's answer to `Has` or `Scrub`.
    pub(super) fn of(heard: &Heard) -> Self {
        match heard {
            Some(Ok((Response::Held(held), _))) if held.checked_ms == PartInfo::UNREADABLE => CopyState::Unreadable,
            Some(Ok((Response::Scrubbed(found), _))) if !found.is_intact => CopyState::Corrupt,
            Some(Ok(_)) => CopyState::There,
            Some(Err(StoreError::Disk(_))) => CopyState::Unreadable,
            None | Some(Err(StoreError::Busy | StoreError::Full)) => CopyState::Silent,
            Some(Err(_)) => CopyState::Missing,
        }
    }

    fn word(self) -> &'static str {
        match self {
            CopyState::There => "there",
            CopyState::Missing => "missing",
            CopyState::Corrupt => "corrupt",
            CopyState::Unreadable => "unreadable",
            CopyState::Silent => "silent",
            CopyState::Unplaced => "unplaced",
        }
    }
}

/// A copy as a user knows it.
pub(super) struct NamedCopy {
    pub(super) file: FileName,
    pub(super) part: u64,
    /// Its position among the copies of the part; 0 for the owner's.
    pub(super) rank: usize,
    pub(super) port: String,
}

/// The findings of a scrub.
#[derive(Default)]
pub(super) struct Scrubbed {
    read: u64,
    bad: u64,
    silent: u64,
    unplaced: u64,
    /// One line for each faulty copy, if the client has asked for them.
    named: Option<Vec<String>>,
}

/// A reply that is being collected.
pub(super) enum CopyReport {
    /// The lines by part and rank.
    Explain(BTreeMap<(u64, usize), String>),
    Scrub(Scrubbed),
}

impl CopyReport {
    pub(super) fn scrub(names_copies: bool) -> Self {
        CopyReport::Scrub(Scrubbed { named: names_copies.then(Vec::new), ..Scrubbed::default() })
    }

    pub(super) fn add(&mut self, copy: NamedCopy, state: CopyState, response: Option<Response>) {
        let (NamedCopy { file, part, rank, port }, word) = (copy, state.word());
        match self {
            CopyReport::Explain(lines) => {
                let role = if rank == 0 { "owner" } else { "backup" };
                let verified = match (state, response) {
                    (CopyState::There, Some(Response::Held(PartInfo { checked_ms: Some(at), .. }))) => at.to_string(),
                    _ => "never".into(),
                };
                lines.insert((part, rank), format!("part {part} {role} {port} {word} verified={verified}\n"));
            }
            CopyReport::Scrub(scrub) => {
                if let Some(Response::Scrubbed(found)) = response {
                    scrub.read += found.bytes;
                }
                match state {
                    CopyState::There => return,
                    CopyState::Silent => scrub.silent += 1,
                    CopyState::Unplaced => scrub.unplaced += 1,
                    _ => scrub.bad += 1,
                }
                if let Some(lines) = scrub.named.as_mut().filter(|lines| lines.len() < NAMED_MAX) {
                    lines.push(format!("{word} {part} {port} {file}\n"));
                }
            }
        }
    }

    pub(super) fn text(&self) -> String {
        match self {
            CopyReport::Explain(lines) => lines.values().map(String::as_str).chain(["OK\n"]).collect(),
            CopyReport::Scrub(Scrubbed { read, bad, silent, unplaced, named }) => {
                let field = |key: &str, count: u64| if count > 0 { format!(" {key}={count}") } else { String::new() };
                let (silent, unplaced) = (field("silent", *silent), field("unplaced", *unplaced));
                // Clients of the releases expect `bad` at the end of the line.
                format!("{}OK read={read}{silent}{unplaced} bad={bad}\n", named.as_deref().unwrap_or_default().concat())
            }
        }
    }
}
