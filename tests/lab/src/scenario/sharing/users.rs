//! An owner and the devices of one viewer, with everything that they were told.

use super::stacks::{add_peer, entropy, publication};
use crate::scenario::stacks::millis;
use nodewright::id::Incarnation;
use nodewright::service::sharing::peer::{
    Handover, Look, LookMode, Mutant, PeerOperation, Profile, Publish, StagedLook, TakeView,
};
use nodewright::sharing::{GrantOptions, Invitation, OpenPicture, PersonId, PictureId, SharingError};
use nodewright::sim::{CallTicket, NodeIndex, World};
use std::time::Duration;

/// Time limit of a call while there are no faults.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// Each picture has another story.
pub(super) const TITLES: [&str; 4] = ["constant", "changed", "revoked", "requested"];
pub(super) const CONSTANT: usize = 0;
const CHANGED: usize = 1;
pub(super) const REVOKED: usize = 2;
const REQUESTED: usize = 3;

/// A picture that has reached a screen.
pub(super) struct Display {
    pub(super) picture: usize,
    pub(super) on: Incarnation,
    pub(super) open: OpenPicture,
}

pub(super) struct SharingUsers {
    pub(super) owner: NodeIndex,
    /// A first device, a machine with a copy of its profile, and a second device.
    pub(super) devices: [NodeIndex; 3],
    pub(super) viewer: PersonId,
    pub(super) pictures: Vec<PictureId>,
    /// The highest number of views that the owner may have granted for each picture.
    pub(super) granted: [u32; 4],
    pub(super) displays: Vec<Display>,
    pub(super) is_revoked: bool,
    /// Acknowledged publications during the faults.
    pub(super) published: Vec<PictureId>,
    pub(super) unknown_looks: u64,
    pub(super) broken_deliveries: u64,
    /// Looks whose caller still has to take the view, or to give up.
    held: Vec<(usize, NodeIndex, Incarnation, CallTicket<StagedLook>)>,
    takes: Vec<(Display, CallTicket<TakeView>)>,
    looks: Vec<(usize, Incarnation, CallTicket<Look>)>,
    revocations: Vec<CallTicket<PeerOperation>>,
    publications: Vec<CallTicket<Publish>>,
}

impl SharingUsers {
    pub(super) fn start(
        world: &mut World,
        invitation: &Invitation,
        mutant: Option<Mutant>,
    ) -> Result<Self, SharingError> {
        let [owner, viewer] =
            ["owner", "viewer"].map(|name| Profile::new(name, invitation.clone(), &mut entropy(world)));
        let second_device = Profile::new("viewer", viewer.device_invitation(), &mut entropy(world));
        let (owner, first) = (add_peer(world, "owner", &owner, mutant), add_peer(world, "first", &viewer, mutant));
        world.call(first, PeerOperation::Refresh, PATIENCE)?;
        let devices =
            [first, add_peer(world, "copy", &viewer, mutant), add_peer(world, "second", &second_device, mutant)];
        let (viewer, mut pictures) = (viewer.identity().id(), Vec::new());
        for title in TITLES {
            let copy = world.rng().bool();
            pictures.push(world.call(owner, publication(title, copy), PATIENCE)?);
        }
        let granted = [world.rng().u32(1..=8), 4, 20, 0];
        // Some downloads must meet the faults.
        let late = devices[world.rng().usize(..3)];
        world.crash(late);
        for picture in [CONSTANT, CHANGED, REVOKED] {
            world.call(owner, PeerOperation::Grant(pictures[picture], viewer, granted[picture].into()), PATIENCE)?;
        }
        world.restart(late, true);
        let (displays, published, looks, revocations, publications) = Default::default();
        Ok(SharingUsers {
            owner,
            devices,
            viewer,
            pictures,
            granted,
            displays,
            is_revoked: false,
            published,
            unknown_looks: 0,
            broken_deliveries: 0,
            held: Vec::new(),
            takes: Vec::new(),
            looks,
            revocations,
            publications,
        })
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = NodeIndex> + use<> {
        self.devices.into_iter().chain([self.owner])
    }

    /// Looks at one picture on one or more devices at the same moment.
    pub(super) fn look(&mut self, world: &mut World) {
        self.deliver(world);
        let picture = world.rng().usize(..TITLES.len());
        for _ in 0..world.rng().usize(1..=3) {
            let (device, timeout) = (self.devices[world.rng().usize(..3)], millis(world.rng().u64(100..6000)));
            let (look, run) = (Look(self.pictures[picture], LookMode::Display), world.incarnation(device));
            match world.rng().u32(..8) {
                0 => _ = world.call_later(device, StagedLook(look, Handover::Peek), timeout),
                1..3 => {
                    let ticket = world.call_later(device, StagedLook(look, Handover::Hold), timeout);
                    self.held.push((picture, device, run, ticket));
                }
                _ => self.looks.push((picture, run, world.call_later(device, look, timeout))),
            }
        }
    }

    /// Takes the views that have arrived, or breaks their delivery off.
    fn deliver(&mut self, world: &mut World) {
        for (picture, device, on, ticket) in std::mem::take(&mut self.held) {
            match world.outcome(&ticket) {
                None => self.held.push((picture, device, on, ticket)),
                Some(Ok(open)) if world.incarnation(device) == on && world.rng().bool() => {
                    let take = TakeView(self.pictures[picture], open.view.expect("a borrowed picture").0);
                    self.takes.push((Display { picture, on, open }, world.call_later(device, take, millis(5000))));
                }
                Some(outcome) => self.broken_deliveries += u64::from(outcome.is_ok()),
            }
        }
    }

    pub(super) fn change_something(&mut self, world: &mut World) {
        let (device, requested, timeout) =
            (self.devices[world.rng().usize(..3)], self.pictures[REQUESTED], millis(5000));
        let (peer, operation) = match world.rng().u32(..16) {
            0..4 => (device, PeerOperation::Request(requested, 2)),
            4 => (device, PeerOperation::TakeBack(requested)),
            5 => (self.owner, PeerOperation::Deny(requested, self.viewer)),
            6..8 => {
                self.granted[REQUESTED] += 2;
                let for_some_days = GrantOptions::default().valid_for(Duration::from_secs(15 * 86_400));
                (self.owner, PeerOperation::Grant(requested, self.viewer, for_some_days))
            }
            8..13 => {
                let views = world.rng().u32(0..=self.granted[CHANGED]);
                (self.owner, PeerOperation::Change(self.pictures[CHANGED], self.viewer, views.into()))
            }
            13 => return self.publications.push(world.call_later(self.owner, publication("late", true), timeout)),
            _ => {
                let revoke = PeerOperation::Revoke(self.pictures[REVOKED], self.viewer);
                return self.revocations.push(world.call_later(self.owner, revoke, timeout));
            }
        };
        world.call_later(peer, operation, timeout);
    }

    /// Records the outcomes of all calls. Call this after the longest timeout.
    pub(super) fn collect(&mut self, world: &mut World) {
        for (picture, on, ticket) in self.looks.drain(..) {
            match world.outcome(&ticket).expect("each call has an outcome") {
                Ok(open) => self.displays.push(Display { picture, on, open }),
                Err(error) => self.unknown_looks += u64::from(error == SharingError::Unknown),
            }
        }
        let taken = self.takes.drain(..).filter(|(_, ticket)| world.outcome(ticket) == Some(Ok(())));
        self.displays.extend(taken.map(|(display, _)| display));
        self.is_revoked = self.revocations.iter().any(|ticket| world.outcome(ticket) == Some(Ok(())));
        self.published = self.publications.iter().filter_map(|ticket| world.outcome(ticket)?.ok()).collect();
    }

    /// Looks on each device until the peer refuses. Returns the number of displays.
    pub(super) fn use_all_views(&mut self, world: &mut World, picture: usize) -> Result<usize, SharingError> {
        let before = self.displays.len();
        for device in self.devices {
            for _ in 0..=self.granted[picture] {
                match world.call(device, Look(self.pictures[picture], LookMode::Display), PATIENCE) {
                    Ok(open) => self.displays.push(Display { picture, on: world.incarnation(device), open }),
                    Err(SharingError::Refused(_)) => break,
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(self.displays.len() - before)
    }
}
