//! Properties that elections must have in every run.

use super::leader_commands::CommandDone;
use nodewright::id::Incarnation;
use nodewright::protocol::election::{ElectionMode, ElectionRank, Epoch, LeaderElected};
use nodewright::sim::World;
use nodewright::sim::check::Violation;
use std::collections::BTreeMap;

/// Checks all properties.
pub(super) fn judge(world: &World, mode: ElectionMode) -> Result<(), Violation> {
    one_rank_an_election(world)?;
    one_leader_an_epoch(world, mode)?;
    lower_epochs_refused(world)?;
    epochs_only_rise(world)
}

/// Checks that each epoch has at most one leader. In safe mode, the number alone identifies an epoch.
fn one_leader_an_epoch(world: &World, mode: ElectionMode) -> Result<(), Violation> {
    let mut leaders: BTreeMap<(u64, u64), Incarnation> = BTreeMap::new();
    for node in world.all() {
        for (at, by, LeaderElected { epoch, leader, .. }) in world.events::<LeaderElected>(node) {
            let of = if mode == ElectionMode::Safe { 0 } else { epoch.leader.0 };
            let first = *leaders.entry((epoch.number, of)).or_insert(*leader);
            if first != *leader {
                let why = format!("{first} and {leader} lead in epoch {epoch}, says {by} at {at:?}");
                return Err(Violation::new("one leader an epoch", why));
            }
        }
    }
    Ok(())
}

/// Checks that the epochs that an incarnation follows or obeys never decrease.
fn lower_epochs_refused(world: &World) -> Result<(), Violation> {
    for node in world.all() {
        let followed = world.events::<LeaderElected>(node).map(|(at, by, it)| (at, by, it.epoch));
        rises(followed.collect(), "follows")?;
        let obeyed = world.events::<CommandDone>(node).map(|(at, by, it)| (at, by, it.0));
        rises(obeyed.collect(), "obeys")?;
    }
    Ok(())
}

fn rises(epochs: Vec<(nodewright::base::time::Time, Incarnation, Epoch)>, does: &str) -> Result<(), Violation> {
    let mut last: Option<(Incarnation, Epoch)> = None;
    for (at, by, epoch) in epochs {
        if let Some((incarnation, before)) = last
            && incarnation == by
            && epoch < before
        {
            let why = format!("{by} {does} epoch {epoch} after {before}, at {at:?}");
            return Err(Violation::new("lower epochs refused", why));
        }
        last = Some((by, epoch));
    }
    Ok(())
}

/// Checks that the epoch that a node follows never decreases, even across restarts.
fn epochs_only_rise(world: &World) -> Result<(), Violation> {
    for node in world.all() {
        let mut last: Option<Epoch> = None;
        for (at, by, it) in world.events::<LeaderElected>(node) {
            if let Some(before) = last.filter(|before| it.epoch < *before) {
                let why = format!("{by} follows epoch {} after {before}, at {at:?}", it.epoch);
                return Err(Violation::new("epochs only rise", why));
            }
            last = Some(it.epoch);
        }
    }
    Ok(())
}

/// Checks that an incarnation keeps the same rank throughout an election.
fn one_rank_an_election(world: &World) -> Result<(), Violation> {
    let mut ranks: BTreeMap<(Incarnation, u64), Option<u8>> = BTreeMap::new();
    for node in world.all() {
        for (at, by, ElectionRank { number, bucket }) in world.events::<ElectionRank>(node) {
            let first = *ranks.entry((by, *number)).or_insert(*bucket);
            if first != *bucket {
                let why = format!("{by} has ranks {first:?} and {bucket:?} in election {number}, at {at:?}");
                return Err(Violation::new("one rank an election", why));
            }
        }
    }
    Ok(())
}
