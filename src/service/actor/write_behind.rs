//! Moves states between the log and the database, and follows an operator's orders about the database.
//!
//! The write-behind goes in steps: pack a [shipment](super::shipping), write it to the database, confirm it in the log.
//! A move back to the log imports one page in each step. Any node may take a step, and a repeated or late step is
//! harmless.

use super::database::{Binding, Failure, FailureKind, Query, Rows};
use super::ledger::Found;
use super::registry::Records;
use super::shipping::{Head, Phase, ShippingStep};
use super::states::{HAS_LEFT, NEWER, OLDER, States};
use super::store::{StatesHome, StoreOrder, StoreStatus};
use super::wire::mix;
use nodewright::machine::{Consistency, ReadTime};
use nodewright::{Bytes, CallError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of states in one import.
const PAGE_STATES_MAX: usize = 1000;
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// A shipment that is open for longer is a problem.
const SHIPMENT_MS_MAX: u64 = 10_000;
const POLL: Duration = Duration::from_millis(50);
const STUCK: &str = "a shipment has not reached the database for 10 s: `nodewright status` names the cause";
const NO_ROOM: &str = "the states do not fit the log: raise `Actors::stored_bytes`, or move them back to the database";
const STILL_PROMOTED: &str = "this is a former primary, and the nodes have just met the promoted server: stop that \
    one, and repeat this after 40 s";
const NOT_ATTACHED: &str = "these actors have no database yet: give all hosts `Actors::store`";
/// The number of states that [`Overwrites`] compares at once.
const COMPARED_KEYS_MAX: usize = 1000;
/// A refusal names at most so many rows.
const NAMED_ROWS_MAX: usize = 100;

/// Takes the next step. Returns whether there was one.
pub(super) async fn advance(states: &States) -> Result<bool, Failure> {
    let look = |it: &Records| {
        (it.ledger().shipping().phase().clone(), it.ledger().shipping().heads(), it.ledger().usage().bytes)
    };
    let (phase, seen, bytes) = states.read(Consistency::Stale, look).await?;
    match phase {
        _ if seen.open.is_some() => return ship(states).await,
        Phase::Unused => {
            states.check_unused().await?;
            states.propose(ShippingStep::Attach).await?;
        }
        Phase::Database => {
            states.propose(ShippingStep::Pack).await?;
            return ship(states).await;
        }
        // Imports stop at three quarters of the budget, so that the rest stays free for calls.
        Phase::Returning(_) if !has_room(states, bytes) => {
            return Err(Failure { kind: FailureKind::LogFull, ..Failure::permanent(NO_ROOM) });
        }
        Phase::Returning(after) => {
            let Some(page) = states.query_verified(page_after(&after), seen).await? else { return Ok(false) };
            let page = page.rows.into_iter().filter_map(|(key, state)| Some((key, state?))).collect();
            states.propose(ShippingStep::Import(seen.confirmed, after, page)).await?;
        }
        Phase::Returned => return Ok(false),
    }
    Ok(true)
}

fn page_after(key: &str) -> Query {
    Query::Scan { prefix: String::new(), after: key.into(), limit: PAGE_STATES_MAX, is_whole: true }
}

/// Checks that a move to the log can read its next page of states.
async fn check_return(states: &States) -> Result<(), Failure> {
    let look = |it: &Records| (it.ledger().shipping().phase().clone(), it.ledger().shipping().heads());
    match states.read(Consistency::Stale, look).await? {
        (Phase::Returning(after), seen) => states.query_verified(page_after(&after), seen).await.map(drop),
        _ => Ok(()),
    }
}

fn has_room(states: &States, bytes: u64) -> bool {
    bytes < states.limits.stored_bytes / 4 * 3
}

async fn ship(states: &States) -> Result<bool, Failure> {
    let look = |it: &Records| Some((it.ledger().shipping().open()?.clone(), it.ledger().shipping().heads()));
    let Some((shipment, seen)) = states.read(Consistency::Stale, look).await? else { return Ok(false) };
    let (head, binding) = (shipment.head, Binding { cluster: states.cluster().await?, head: seen.confirmed });
    if planted!(states.limits.mutant, ConfirmsUnshipped) {
        states.propose(ShippingStep::Confirm(head)).await?;
    }
    let answer = states.query_current(Query::Ship(binding, Arc::new(shipment)), seen).await?;
    if answer.binding.is_none() {
        // The database has refused the shipment. Either another node has already shipped further, or this query fails
        // with the cause.
        return states.query_verified(Query::Load(Vec::new()), seen).await.map(|_| false);
    }
    states.accept(seen, &answer).await?;
    states.propose(ShippingStep::Confirm(head)).await?;
    Ok(true)
}

/// Follows an operator's order.
pub(super) async fn manage(states: States, order: StoreOrder) -> Result<StoreStatus, CallError> {
    let phase = states.read(Consistency::Linearizable, |it| it.ledger().usage().phase).await?;
    let refused = |why: &str| Err(CallError::Refused(why.into()));
    match order {
        StoreOrder::Look => {}
        StoreOrder::MoveToLog if phase == Phase::Unused && states.store.is_none() => {}
        StoreOrder::Adopt | StoreOrder::AdoptAnyway => {
            adopt(&states, order == StoreOrder::AdoptAnyway).await?;
        }
        _ if phase == Phase::Unused => return refused(NOT_ATTACHED),
        StoreOrder::Pause(time) if time > PAUSE_MAX => return refused("a pause lasts at most an hour"),
        StoreOrder::Pause(time) => pause(&states, time).await?,
        StoreOrder::MoveToLog => states.propose(ShippingStep::Return).await?,
        _ => {
            // Without this check, the log could switch to a database that no host can reach.
            states.check().await?;
            states.propose(ShippingStep::Resume).await?;
        }
    }
    status(&states).await.map_err(|error| match error {
        CallError::Refused(why) | CallError::Overloaded(why) if order != StoreOrder::Look => CallError::Failed(why),
        other => other,
    })
}

/// Pauses the shipments, and waits until the open one is confirmed. A dump without that shipment would not fit a later
/// backup of the cluster.
async fn pause(states: &States, time: Duration) -> Result<(), CallError> {
    states.propose(ShippingStep::Pause(time)).await?;
    let is_open = |it: &Records| it.ledger().shipping().open().is_some();
    while !time.is_zero() && states.read(Consistency::Linearizable, is_open).await.unwrap_or(true) {
        if states.left() <= POLL {
            return Err(CallError::Failed(
                "the pause has begun, but a shipment is still open: repeat before a backup".into(),
            ));
        }
        states.node.sleep(POLL).await;
    }
    Ok(())
}

async fn adopt(states: &States, anyway: bool) -> Result<(), CallError> {
    let found: Rows = states.query(Query::AnyState).await?;
    if found.timeline.zip(states.store.as_ref()).is_some_and(|(timeline, store)| store.may_outdate(timeline)) {
        return Err(CallError::Refused(STILL_PROMOTED.into()));
    }
    if !anyway {
        return bind(states, Misfit::Refuse).await;
    }
    // The states have moved to the log, but this database has rows. If it were adopted, the last step of that move
    // would delete them, and a move back would revive deleted actors.
    let has_left = |it: &Records| it.ledger().shipping().has_left();
    if states.read(Consistency::Linearizable, has_left).await? && !found.rows.is_empty() {
        return bind(states, Misfit::HasLeft).await;
    }
    // Look for overwrites first, so that a refusal changes nothing. A damaged copy shows its rows only after it is
    // accepted; then `bind` compares them.
    let overwrites = match Overwrites::find(states).await {
        Err(failure) if failure.is_permanent => None,
        found => found?,
    };
    let is_compared = overwrites.map(Overwrites::refuse).transpose()?.is_some();
    // `AcceptCopy` gives the table a new stamp, which fits the log only after `Adopt` has restarted all actors. The
    // statement may take effect even after an error, so each failure from here on has an unknown outcome.
    let accepted = async {
        states.query(Query::AcceptCopy).await?;
        bind(states, Misfit::Take { is_compared }).await
    };
    accepted.await.map_err(|error: CallError| match error {
        CallError::Refused(why) | CallError::Failed(why) => CallError::Failed(format!("{why}. Repeat this afterwards")),
        other => CallError::Failed(format!("{other}. Repeat this afterwards")),
    })
}

/// What happens to a database that does not fit the log.
enum Misfit {
    Refuse,
    HasLeft,
    /// Takes it, unless the log would [overwrite newer rows](Overwrites). The caller may have ruled that out already.
    Take {
        is_compared: bool,
    },
}

/// Binds the database to this cluster, and makes the log adopt its head if necessary.
async fn bind(states: &States, misfit: Misfit) -> Result<(), CallError> {
    let look = |it: &Records| (it.ledger().shipping().is_unused(), it.ledger().shipping().heads());
    let ((is_unused, seen), cluster) = (states.read(Consistency::Linearizable, look).await?, states.cluster().await?);
    // This query skips the timeline check, so it also accepts a former primary. If that server's head fits the log, it
    // has lost no shipment.
    let Rows { binding: found, timeline, .. } = states.query(Query::Load(Vec::new())).await?;
    // A table without a binding gets a fresh stamp. With the default head, the hosts would take it for an empty table,
    // and live actors would not restart.
    let head = found.map_or(Head { stamp: mix(seen.confirmed.stamp ^ cluster) | 1, ..Head::default() }, |it| it.head);
    if found.is_none() || !seen.has(head) {
        // A working cluster may have shipped more since the log was read. Then nothing needs adopting.
        if !is_unused && states.check().await.is_ok() {
            return Ok(());
        }
        let is_older: bool = found.is_none() || head.number < seen.confirmed.number;
        match misfit {
            Misfit::Refuse => return Err(CallError::Refused(if is_older { OLDER } else { NEWER }.into())),
            Misfit::HasLeft => return Err(CallError::Refused(HAS_LEFT.into())),
            Misfit::Take { .. } => {}
        }
    }
    let wanted = Binding { cluster, head };
    let rebind = async {
        if found.is_none() {
            states.query(Query::Bind(cluster)).await?;
            states.query(Query::Rebind(Some(Binding { cluster, head: Head::default() }), wanted)).await?;
        }
        states.query(Query::Rebind(found, wanted)).await?;
        if is_unused || !seen.has(head) {
            if matches!(misfit, Misfit::Take { is_compared: false }) {
                Overwrites::find(states).await?.map(Overwrites::refuse).transpose()?;
            }
            states.propose(ShippingStep::Adopt(seen.confirmed, head)).await?;
        }
        if let Some((timeline, store)) = timeline.zip(states.store.as_ref()) {
            store.set_timeline(timeline);
            states.follow(seen.timeline, timeline).await?;
        }
        // A restored log still contains the pause during which its backup was made.
        if found != Some(wanted) {
            states.propose(ShippingStep::Pause(Duration::ZERO)).await?;
        }
        states.check().await
    };
    rebind.await.map_err(|failure| CallError::Failed(failure.why))
}

async fn status(states: &States) -> Result<StoreStatus, CallError> {
    let usage = states.read(Consistency::Linearizable, |it| it.ledger().usage()).await?;
    let date = states.node.call_async(ReadTime::default(), states.left()).await?;
    let home = match usage.phase {
        Phase::Database => StatesHome::Database,
        Phase::Returning(_) => StatesHome::Returning,
        Phase::Returned if usage.shipment_ms.is_some() => StatesHome::Returning,
        Phase::Unused | Phase::Returned => StatesHome::Log,
    };
    let is_needed = home != StatesHome::Log || states.store.is_some();
    let mut problem = if is_needed { states.check().await.err().map(|failure| failure.why) } else { None };
    if problem.is_none() && matches!(usage.phase, Phase::Returning(_)) {
        problem = match has_room(states, usage.bytes) {
            true => check_return(states).await.err().map(|failure| failure.why),
            false => Some(NO_ROOM.into()),
        };
    }
    if usage.shipment_ms.is_some_and(|packed| date.as_millis() as u64 > packed + SHIPMENT_MS_MAX) {
        problem.get_or_insert(STUCK.into());
    }
    let paused_for = Duration::from_millis(usage.paused_until_ms).saturating_sub(date);
    Ok(StoreStatus { home, states_in_log: usage.states, paused_for, problem })
}

/// The keys of the rows that the log would overwrite or delete if it adopted a database that is ahead of it.
///
/// The states that the log has not shipped yet take precedence over the rows of their keys. That is right while the log
/// is the newer side. But after the nodes were restored from older disks, the rows are newer.
struct Overwrites(Vec<String>);

impl Overwrites {
    /// Compares the log with the database. Returns `None` if the database has no binding, which hides its rows.
    async fn find(states: &States) -> Result<Option<Self>, Failure> {
        // The log is read second, so that a shipment between the two reads cannot make the database look newer.
        let Some(Binding { head, .. }) = states.query(Query::Load(Vec::new())).await?.binding else { return Ok(None) };
        let look = |it: &Records| (it.ledger().shipping().is_unused(), it.ledger().shipping().heads());
        let (is_unused, seen) = states.read(Consistency::Linearizable, look).await?;
        let is_ahead = is_unused || !seen.has(head) && head.number > seen.confirmed.number;
        Ok(Some(Overwrites(if is_ahead { differing_rows(states).await? } else { Vec::new() })))
    }

    /// Refuses the adoption if it would overwrite any row.
    fn refuse(self) -> Result<(), Failure> {
        let count = self.0.len();
        if count == 0 {
            return Ok(());
        }
        let named = &self.0[..count.min(NAMED_ROWS_MAX)];
        let more = if count > NAMED_ROWS_MAX { ", and more" } else { "" };
        Err(Failure::permanent(format!(
            "the database is not adopted: it is ahead of the log, whose older states would overwrite {count} of its \
             rows: {named:?}{more}. To keep the rows, start the nodes with their newest disks, or with new folders. To \
             keep the states in the log, delete these rows in SQL"
        )))
    }
}

/// Lists the keys that have a row, and another state or a deletion in the log.
async fn differing_rows(states: &States) -> Result<Vec<String>, Failure> {
    let (mut differing, mut after) = (Vec::new(), String::new());
    loop {
        let mut in_log = states.read(Consistency::Stale, move |it| states_after(it, &after)).await?;
        if in_log.is_empty() {
            return Ok(differing);
        }
        // The answer may cover only the first keys. The next page then begins after those.
        let rows = states.query(Query::Load(in_log.keys().cloned().collect())).await?.rows;
        let (last, _) =
            rows.last().ok_or_else(|| Failure::transient("the database has changed meanwhile: try again"))?;
        after = last.clone();
        let differs = |(key, row): &(String, Option<Bytes>)| row.is_some() && in_log.remove(key).flatten() != *row;
        differing.extend(rows.into_iter().filter(differs).map(|(key, _)| key));
    }
}

/// Returns the next states in the log. `None` is a deletion.
fn states_after(records: &Records, after: &str) -> BTreeMap<String, Option<Bytes>> {
    let with_state = |key: String| match records.find(&key) {
        Found::InLog(state) => Some((key, state)),
        Found::InDatabase => None,
    };
    records.ledger().keys("", after, COMPARED_KEYS_MAX).into_keys().filter_map(with_state).collect()
}
