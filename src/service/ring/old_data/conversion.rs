//! Opens the catalog of a new ring, or fills it with the files that the first ring has in the replicated map.
//!
//! ```text
//!   wait until the log takes writes -> Import each page of keys -> Open -> delete the keys
//! ```
//!
//! The import waits for cluster level 2. From then on, no program of the first ring is a member of the log, so its keys
//! no longer change. Each step can be repeated by the next leader: the catalog skips a file that it has, and refuses
//! all imports once it is open. Files pause until then.

use super::first_ring::{self, Imported, PREFIX};
use crate::base::error::CallError;
use crate::base::time::Time;
use crate::protocol::replicated_log::{Consistency, LevelRequest, LevelStatus};
use crate::protocol::replicated_map::{Commit, KeyPage, List, ReadResult, Transaction, TxnOutcome};
use crate::service::ring::catalog::{Command, LEVEL, Query};
use crate::service::ring::member::default_copies;
use crate::service::ring::member::env::{Env, TIMEOUT};
use crate::service::ring::member::signal::{Host, ProposalResult, Requester, Signal};
use bytes::Bytes;
use std::time::Duration;

/// Number of keys in one `Import`, and in one deletion.
const PAGE: u32 = 128;

/// Pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
enum Step {
    #[default]
    Level,
    /// Reads the nodes, which decide the holders.
    Nodes,
    Files,
    /// Stores the number of copies of a new ring.
    Bootstrapping,
    Opening,
    Deleting,
    Done,
}

/// The progress of the conversion, which the member drives.
#[derive(Default)]
pub(in crate::service::ring) struct Conversion {
    step: Step,
    is_waiting: bool,
    paused_until: Time,
    imported: Imported,
    /// The last key that was read.
    after: Option<Bytes>,
    obstacle: Option<String>,
}

impl Conversion {
    /// Returns why the catalog cannot be opened now.
    pub(in crate::service::ring) fn obstacle(&self) -> Option<&str> {
        self.obstacle.as_deref()
    }

    pub(in crate::service::ring) fn advance(&mut self, env: &mut Env<'_, '_, impl Host>) {
        if self.is_waiting || env.now() < self.paused_until || env.shared.topology.applied() == 0 {
            return;
        }
        if env.shared.topology.overview().is_open && !matches!(self.step, Step::Deleting | Step::Done) {
            *self = Conversion { step: Step::Deleting, ..Conversion::default() };
        }
        let deadline = env.now() + TIMEOUT;
        let list = |prefix: &'static [u8], after| List {
            prefix: prefix.into(),
            after,
            limit: PAGE,
            level: Consistency::Linearizable,
        };
        let keys = |page: Result<_, CallError>| Signal::Keys(page.ok().map(|it: ReadResult<_>| it.value));
        match self.step {
            Step::Level => env.cx.call(LevelRequest::Read, deadline, Signal::Level),
            Step::Done => return,
            _ if !env.shared.leads => return,
            Step::Nodes => env.cx.call(list(first_ring::TOPOLOGY, None), deadline, keys),
            Step::Files | Step::Deleting => env.cx.call(list(PREFIX, self.after.clone()), deadline, keys),
            Step::Bootstrapping => {
                let Some(commit) = default_copies::decision(env) else { return self.step = Step::Opening };
                env.cx.call(commit, deadline, |outcome| {
                    Signal::CopiesDecided(matches!(outcome, Ok(TxnOutcome::Done { .. })))
                });
            }
            Step::Opening => env.propose(&self.imported.opening(), Requester::Conversion),
        }
        self.is_waiting = true;
    }

    /// Starts over after a pause.
    fn fail(&mut self, obstacle: Option<String>, now: Time) {
        if let Some(why) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
            log::warn!(target: "nodewright::ring", "files pause until the ring is converted: {why}");
        }
        *self = Conversion { paused_until: now + PAUSE, obstacle, ..Conversion::default() };
    }

    pub(in crate::service::ring) fn level(
        &mut self,
        status: Result<LevelStatus, CallError>,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let status = match status {
            Ok(status) => status,
            Err(error) => return self.fail(Some(error.to_string()), env.now()),
        };
        if status.level >= Some(LEVEL) && status.writes_wait.is_none() {
            (self.step, self.is_waiting) = (Step::Nodes, false);
        } else {
            // The log raises its level by itself, and warns of what stands in the way.
            *self = Conversion {
                paused_until: env.now() + PAUSE / 10,
                obstacle: status.writes_wait,
                ..Conversion::default()
            };
        }
    }

    pub(in crate::service::ring) fn listed(&mut self, page: Option<KeyPage>, env: &mut Env<'_, '_, impl Host>) {
        let Some(KeyPage { entries, more }) = page else { return self.fail(None, env.now()) };
        self.is_waiting = false;
        if let Step::Nodes = self.step {
            return match self.imported.read(&entries, env.wall_ms()) {
                Ok(_) => (self.step, self.obstacle) = (Step::Files, None),
                Err(why) => self.fail(Some(why), env.now()),
            };
        }
        self.after = entries.last().map(|entry| entry.key.clone());
        if let Step::Deleting = self.step {
            let own = entries.into_iter().filter(|entry| first_ring::is_own_key(&entry.key));
            let transaction = own.fold(Transaction::default(), |all, entry| all.delete(entry.key));
            if !transaction.operations.is_empty() {
                // Keys that stay after a failure do no harm, and the next leader or start deletes them.
                env.cx.call_and_forget(Commit { transaction, key: None }, env.cx.now() + TIMEOUT);
            }
            return self.step = if more { Step::Deleting } else { Step::Done };
        }
        self.step = if more { Step::Files } else { Step::Opening };
        match self.imported.read(&entries, env.wall_ms()) {
            Ok(files)
                if !more
                    && files.is_empty()
                    && !self.imported.has_nodes()
                    && default_copies::decision(env).is_some() =>
            {
                // A replica that replays its log may not have reached the opening of an existing ring. The list has
                // made it current, so this query tells whether the ring is really new.
                (self.step, self.is_waiting) = (Step::Bootstrapping, true);
                env.query(Query::Overview, Consistency::Stale, Requester::Conversion);
            }
            Ok(files) if files.is_empty() => {}
            Ok(files) => {
                self.is_waiting = true;
                env.propose(&Command::Import(files), Requester::Conversion);
            }
            Err(why) => self.fail(Some(why), env.now()),
        }
    }

    pub(in crate::service::ring) fn on_outcome(&mut self, decided: &ProposalResult, env: &mut Env<'_, '_, impl Host>) {
        match decided {
            Ok(_) => env.query(Query::Overview, Consistency::Stale, Requester::Conversion),
            Err(_) => self.fail(None, env.now()),
        }
    }

    pub(in crate::service::ring) fn copies_decided(&mut self, is_stored: bool, now: Time) {
        if is_stored { (self.step, self.is_waiting) = (Step::Opening, false) } else { self.fail(None, now) }
    }

    /// Takes the end of a query for the overview. If it `is_answered`, the topology shows the effect of the last
    /// command.
    pub(in crate::service::ring) fn on_query_result(&mut self, is_answered: bool, now: Time) {
        if is_answered { self.is_waiting = false } else { self.fail(None, now) }
    }
}
