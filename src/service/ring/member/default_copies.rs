//! The number of copies for a ring whose operator has not chosen one.
//!
//! Five voters survive two failures, so the files of such a ring need three copies to survive them too. All nodes must
//! use the same number, also those that join later, and a ring that has always kept two copies must not suddenly need
//! half as much space again. So the number is decided once, before the catalog of a new ring opens, and is stored in the
//! replicated map. A ring without that entry keeps two copies.

use super::env::{Env, TIMEOUT};
use super::signal::{Host, Signal};
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::{Commit, Get, KeyValue, Transaction};

/// The key in the replicated map. Its presence means [`LARGE_RING_COPIES`].
const KEY: &str = "ring/has_three_copies";

/// A new ring with at least this many voters gets [`LARGE_RING_COPIES`].
const LARGE_RING_VOTERS: usize = 5;
const LARGE_RING_COPIES: u8 = 3;

/// Returns the commit that the leader must make before it opens the catalog of a new ring, if one is needed.
pub(in crate::service::ring) fn decision(env: &Env<'_, '_, impl Host>) -> Option<Commit> {
    let is_large = env.shared.config.takes_default_copies && env.shared.configured_voters >= LARGE_RING_VOTERS;
    is_large.then(|| Commit { transaction: Transaction::default().put(KEY, ""), key: None })
}

/// Reads the decision once the catalog is open. Clients wait until `takes_default_copies` is false.
#[derive(Default)]
pub(super) struct DefaultCopies {
    is_asking: bool,
}

impl DefaultCopies {
    pub(super) fn advance(&mut self, env: &mut Env<'_, '_, impl Host>) {
        if env.shared.config.takes_default_copies && env.shared.topology.overview().is_open && !self.is_asking {
            self.is_asking = true;
            // The map's entry is committed before the command that opens the catalog, so the local replica has it. No
            // majority is needed.
            let get = Get { keys: vec![KEY.into()], level: Consistency::Stale };
            env.cx.call(get, env.cx.now() + TIMEOUT, |read| Signal::DefaultCopies(read.ok().map(|it| it.value)));
        }
    }

    /// Takes the answer of the map. Without one, the next tick asks again.
    pub(super) fn read(&mut self, entries: Option<Vec<Option<KeyValue>>>, env: &mut Env<'_, '_, impl Host>) {
        self.is_asking = false;
        let Some(entries) = entries else { return };
        if entries.iter().any(Option::is_some) {
            env.shared.config.copies = LARGE_RING_COPIES;
        }
        env.shared.config.takes_default_copies = false;
    }
}
