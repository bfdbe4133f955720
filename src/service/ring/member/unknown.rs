//! Contents on this node's disk that the map does not know.
//!
//! This happens if a file was deleted or replaced, and its undo period expired, while this node was down.
//! Another cause is that a majority of the nodes lost their logs.
//!
//! | the content was committed by | action of this node |
//! |---|---|
//! | the current log | The file was deleted or replaced. Moves the content to `old/`; deletes it after the undo time |
//! | another log, or an older program | The log was lost. Keeps the content until `NODE REBUILD` restores the file |

use super::PushId;
use super::component::{Cx, RingMember, Signal};
use super::part_store::{self, PartCallError};
use crate::error::CallError;
use crate::protocol::replicated_log::{ReadStatus, ReplicaStatus};
use crate::service::ring::manifest::{FileManifest, ManifestState};
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout of calls to the log and the part store. Failed calls are retried.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// See [the module](self).
#[derive(Default)]
pub(super) struct Unknown {
    /// The id of the current log; 0 until it is known.
    log: u64,
    /// A call to the log or the part store is pending.
    waits: bool,
    compared: bool,
    /// Contents that are set aside, and when they are removed, in milliseconds since 1970.
    until_ms: BTreeMap<PushId, u64>,
}

impl Unknown {
    /// Returns the id of the current log; 0 until it is known.
    pub(super) fn log(&self) -> u64 {
        self.log
    }
}

impl RingMember {
    pub(super) fn unknown_tick(&mut self, cx: Cx<'_, '_>) {
        let unknown = &mut self.unknown;
        let deadline = cx.now() + ANSWER_TIMEOUT;
        if !unknown.waits && unknown.log == 0 {
            unknown.waits = true;
            cx.call(ReadStatus, deadline, Signal::LogStatus);
        } else if !unknown.waits && !unknown.compared && self.following.sees_all() {
            unknown.waits = true;
            cx.call(part_store::Contents, deadline, Signal::Contents);
        }
        let wall = self.wall_ms(cx);
        let due: Vec<PushId> =
            self.unknown.until_ms.iter().filter(|(_, until)| **until <= wall).map(|(push, _)| *push).collect();
        for push in due {
            self.unknown.until_ms.remove(&push);
            self.following.remove(push);
        }
    }

    /// The log has reported its status, which contains the id of the log.
    pub(super) fn log_known(&mut self, status: Result<ReplicaStatus, CallError>) {
        self.unknown.waits = false;
        if let Ok(status) = status {
            self.unknown.log = status.group;
        }
    }

    /// Handles the part store's list of all contents on this node's disk.
    pub(super) fn contents_known(&mut self, contents: Result<Vec<FileManifest>, PartCallError>, cx: Cx<'_, '_>) {
        self.unknown.waits = false;
        if let Ok(contents) = contents
            && self.following.sees_all()
        {
            self.compare(contents, cx);
        }
    }

    fn compare(&mut self, contents: Vec<FileManifest>, cx: Cx<'_, '_>) {
        self.unknown.compared = true;
        let later = self.wall_ms(cx) + self.config.undo.as_millis() as u64;
        let mut lost = 0;
        for mut manifest in contents {
            let push = manifest.push;
            if self.following.knows(push) {
                continue;
            }
            match manifest.state {
                // set aside before this node's last restart, or deleted while it was up
                ManifestState::Deleted { until_ms } => _ = self.unknown.until_ms.insert(push, until_ms),
                ManifestState::Live if manifest.origin.log == self.unknown.log => {
                    manifest.state = ManifestState::Deleted { until_ms: later };
                    self.unknown.until_ms.insert(push, later);
                    self.following.set_aside(manifest);
                }
                ManifestState::Live => lost += 1,
            }
        }
        if lost > 0 {
            log::warn!(
                target: "nodewright::ring",
                "{}: the ring does not know {lost} files on this node's disk, because its log was lost: use NODE REBUILD",
                cx.me()
            );
        }
    }
}
