//! The commands and replies of the first release.

use super::filter::Filter;
use super::patch::Patch;
use crate::service::documents::command::{self, CollectionOptions, CommandOutcome, CommandResult, IndexSpec};
use crate::service::documents::document::Document;
use crate::service::documents::entry::FORMAT;
use crate::service::documents::error::StoreError;
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
pub(super) enum Command {
    /// Each write with the name of its collection.
    Write(Vec<(String, Write)>),
    CreateCollection(String, CollectionOptions),
    DropCollection(String),
    CreateIndex(String, IndexSpec),
    DropIndex(String, String),
    /// Adds milliseconds to the clock.
    Pass(u64),
}

#[derive(Deserialize)]
pub(super) enum Write {
    Insert(Document),
    Replace(Document, Option<u64>),
    Upsert(Document),
    Patch { id: String, patch: Patch, revision: Option<u64>, upsert: bool },
    PatchWhere(Filter, Patch),
    Delete(String, Option<u64>),
    DeleteWhere(Filter),
}

/// The error has the position of the refused write. [`StoreError`] has only gained variants at its end.
pub(super) type Reply = Result<Done, (usize, StoreError)>;

#[derive(Serialize, Deserialize)]
pub(super) enum Done {
    Written(Vec<Written>),
    Changed(bool),
}

#[derive(Serialize, Deserialize, Default)]
pub(super) struct Written {
    pub(super) id: Option<String>,
    pub(super) revision: u64,
    pub(super) matched: u64,
    pub(super) inserted: u64,
    pub(super) changed: u64,
    pub(super) deleted: u64,
}

/// Tells the release by an entry's first byte: the number of a [`Command`], or the mark of today's format.
pub(crate) fn is_first_release(entry: &[u8]) -> Option<bool> {
    match entry {
        [0..=5, ..] => Some(true),
        [FORMAT, ..] => Some(false),
        _ => None,
    }
}

/// Converts a reply to today's type.
pub(super) fn current(reply: Reply) -> CommandOutcome {
    let written = |Written { id, revision, matched, inserted, changed, deleted }| command::Written {
        id,
        revision,
        matched,
        inserted,
        changed,
        deleted,
        document: None,
        next: None,
    };
    match reply {
        Ok(Done::Written(all)) => CommandOutcome::Done(CommandResult::Written(all.into_iter().map(written).collect())),
        Ok(Done::Changed(changed)) => CommandOutcome::Done(CommandResult::Changed(changed)),
        Err((step, why)) => CommandOutcome::Refused { step, why },
    }
}
