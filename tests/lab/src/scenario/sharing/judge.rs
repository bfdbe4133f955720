//! The properties of picture sharing, checked after the faults have stopped.

use super::stacks::publication;
use super::users::{CONSTANT, PATIENCE, REVOKED, SharingUsers, TITLES};
use crate::scenario::stacks::millis;
use nodewright::service::sharing::directory::ShareReleased;
use nodewright::service::sharing::peer::{Look, LookMode, PeerOperation, ReadCatalog, ReadPeerStatus, ViewOpening};
use nodewright::sharing::{Catalog, GrantStatus, SharingError};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, World};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const AT_MOST_N: &str = "at most the granted views";
pub(super) const NO_LOST_VIEW: &str = "only a crash loses a view";
pub(super) const SHARES_COUNTED: &str = "every share is counted";
pub(super) const SAME_COUNT: &str = "both sides show the same count";
pub(super) const REVOCATION: &str = "a revocation ends the views";
pub(super) const REQUESTS_END: &str = "every request ends";

pub(super) fn stuck(error: SharingError) -> Violation {
    Violation::new("termination", format!("a call fails although there are no faults: {error}"))
}

fn check(property: &'static str, holds: bool, why: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(property, why())) }
}

pub(super) fn judge(world: &mut World, users: &mut SharingUsers, counts: &mut EventCounts) -> Result<(), Violation> {
    // This check comes first: further looks would count a ticket whose share left without a count.
    let catalog = common_catalog(world, users)?;
    check_shares(world, users, &catalog)?;

    for picture in 0..TITLES.len() {
        let displays = users.use_all_views(world, picture).map_err(stuck)?;
        let has_ended = picture == REVOKED && users.is_revoked;
        check(REVOCATION, !has_ended || displays == 0, || format!("{displays} displays after the revocation"))?;
    }
    for picture in &users.published {
        world.call(users.owner, PeerOperation::Grant(*picture, users.viewer, 1.into()), PATIENCE).map_err(stuck)?;
        world.call(users.devices[0], PeerOperation::Refresh, PATIENCE).map_err(stuck)?;
        world.call(users.devices[0], Look(*picture, LookMode::Display), PATIENCE).map_err(stuck)?;
    }
    let catalog = common_catalog(world, users)?;
    for picture in 0..TITLES.len() {
        check_displays(users, picture)?;
        *counts.entry("views lost in crashes").or_default() += check_losses(world, users, &catalog, picture)?;
    }

    eventually(world, REQUESTS_END, |world| {
        Ok(world.call(users.owner, ReadCatalog, PATIENCE)?.inbox().next().map(|request| format!("{request:?}")))
    })?;
    eventually(world, "ended grants leave no file", |world| {
        for device in users.devices {
            let status = world.call(device, ReadPeerStatus, PATIENCE)?;
            if status.borrowed_files > 0 {
                return Ok(Some(format!("{device:?}: {status:?}")));
            }
        }
        let catalog = world.call(users.owner, ReadCatalog, PATIENCE)?;
        Ok(catalog.grants.iter().find(|grant| grant.deleted_on < grant.devices).map(|grant| format!("{grant:?}")))
    })
}

/// Runs the world until `problem` returns `None`.
fn eventually(
    world: &mut World,
    property: &'static str,
    mut problem: impl FnMut(&mut World) -> Result<Option<String>, SharingError>,
) -> Result<(), Violation> {
    let end = world.now() + 3 * PATIENCE;
    while let Some(problem) = problem(world).map_err(stuck)? {
        check(property, world.now() < end, || problem)?;
        world.run_for(millis(1000));
    }
    Ok(())
}

/// Checks that all peers show the same counts, and returns the owner's catalog.
fn common_catalog(world: &mut World, users: &SharingUsers) -> Result<Arc<Catalog>, Violation> {
    // In the first round, the peers send their last commands. In the second round, all peers see the results.
    for peer in users.peers().chain(users.peers()) {
        world.call(peer, PeerOperation::Refresh, PATIENCE).map_err(stuck)?;
    }
    let numbers =
        |catalog: &Catalog| catalog.grants.iter().map(|it| (it.picture, it.used, it.views)).collect::<Vec<_>>();
    let owner = world.call(users.owner, ReadCatalog, PATIENCE).map_err(stuck)?;
    for device in users.devices {
        let viewer = world.call(device, ReadCatalog, PATIENCE).map_err(stuck)?;
        check(SAME_COUNT, numbers(&viewer) == numbers(&owner), || {
            format!("{:?} and {:?}", owner.grants, viewer.grants)
        })?;
    }
    Ok(owner)
}

fn check_shares(world: &World, users: &SharingUsers, catalog: &Catalog) -> Result<(), Violation> {
    for (_, node, share) in world.all().flat_map(|node| world.events::<ShareReleased>(node)) {
        let counted = catalog.grant(share.picture, users.viewer).map_or(0, |it| it.used + u32::from(it.reserved));
        check(SHARES_COUNTED, share.ticket <= counted, || format!("{node} sent {share:?}; counted are {counted}"))?;
    }
    Ok(())
}

fn check_displays(users: &SharingUsers, picture: usize) -> Result<(), Violation> {
    let (title, granted) = (TITLES[picture], users.granted[picture]);
    let displays: Vec<_> =
        users.displays.iter().filter(|it| it.picture == picture).map(|it| (it.on, &it.open)).collect();
    check(AT_MOST_N, displays.len() <= granted as usize, || format!("'{title}' has {granted} views: {displays:?}"))?;
    let content = publication(title, false).picture;
    check("the right picture", displays.iter().all(|(_, open)| open.bytes == content), || title.into())
}

/// Compares the used views with the displays. Returns the number of views that were lost in crashes.
fn check_losses(world: &World, users: &SharingUsers, catalog: &Catalog, picture: usize) -> Result<u64, Violation> {
    let (id, title) = (users.pictures[picture], TITLES[picture]);
    let Some(grant) = catalog.grant(id, users.viewer) else { return Ok(0) };
    let displays = || users.displays.iter().filter(|display| display.picture == picture);
    let lost = i64::from(grant.used) - displays().count() as i64;
    check(AT_MOST_N, lost >= 0, || format!("'{title}' has {} displays that were not counted", -lost))?;
    if grant.status != GrantStatus::UsedUp {
        // A revocation or an expiry also takes a view that was opened, but not displayed yet.
        let has_ended = picture != CONSTANT && grant.status != GrantStatus::Active;
        return check(NO_LOST_VIEW, has_ended, || format!("the views of '{title}' cannot be used: {grant:?}"))
            .map(|()| 0);
    }
    let mut opening = BTreeMap::new();
    for device in users.devices {
        for (_, run, ViewOpening(_, begins)) in world.events::<ViewOpening>(device).filter(|(.., it)| it.0 == id) {
            *opening.entry(run).or_insert(0) += if *begins { 1 } else { -1 };
        }
        opening.remove(&world.incarnation(device));
    }
    let crashes =
        opening.iter().filter(|(run, opened)| **opened > displays().filter(|it| it.on == **run).count() as i64);
    let crashes = crashes.count() as i64;
    // The last picture's grant may have expired before a later grant.
    let holds = lost <= crashes || picture > REVOKED;
    check(NO_LOST_VIEW, holds, || format!("'{title}' has lost {lost} views in {crashes} crashes before a display"))?;
    Ok(lost.min(crashes) as u64)
}
