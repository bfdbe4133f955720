//! All interleavings of one owner, two devices of one viewer, and a grant of two views.
//!
//! The directory is the real state machine; the log is assumed to be linearizable. The devices are a model of the peer: they
//! reserve, open and display. The network delays, repeats and loses commands and answers, also after their sender has crashed.
//! The owner can renew the grant, and then revoke it. The full scope adds one mishap of one device: it crashes, or its
//! delivery breaks off after the reservation. Two mishaps have too many states.

use crate::sharing_directory::{OWNER, PICTURE, TestCircle, VIEWER, apply, loan};
use nodewright::service::sharing::directory::{DirectoryState, Mutant};
use nodewright::service::sharing::wire::{Action, PeerResponse};
use nodewright::sharing::Refusal;
use std::collections::{BTreeMap, BTreeSet, HashSet};

const VIEWS: u32 = 2;

/// A command: `None` reserves, and `Some((ticket, version))` opens.
type Step = Option<(u32, u32)>;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Device {
    Waits(Step),
    /// The directory has opened the view, and the peer keeps it until a delivery succeeds.
    Displays,
    Refused,
}

/// Everything outside the directory.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Outside {
    /// The run, the command number and the state of each device.
    devices: Vec<(usize, u64, Device)>,
    /// Commands that can still arrive, by run and number: the last two commands of each run.
    network: BTreeMap<(usize, u64), Step>,
    /// The last command of each run that the directory has applied, and its refusal. This mirrors the sessions.
    applied: BTreeMap<usize, (u64, Option<Refusal>)>,
    owner_steps: usize,
    displays: u32,
    has_broken_delivery: bool,
    /// Crashes after an `Open` was sent, and before its display.
    risky_crashes: u32,
}

impl Outside {
    fn send(mut self, device: usize, step: Step) -> Self {
        let (run, number, _) = self.devices[device];
        self.devices[device] = (run, number + 1, Device::Waits(step));
        self.network.retain(|key, _| key.0 != run || key.1 == number);
        self.network.insert((run, number + 1), step);
        self
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mishap {
    Crash,
    BrokenDelivery,
}

struct SharingModel {
    circle: TestCircle,
    owner_actions: [Action; 2],
    /// The runs of each device before and after its crash.
    runs: [[usize; 2]; 2],
    mishap: Option<Mishap>,
}

impl SharingModel {
    fn successors(
        &self,
        directory: &DirectoryState,
        outside: &Outside,
    ) -> Result<Vec<(DirectoryState, Outside)>, &'static str> {
        let mut next = Vec::new();
        if let Some(action) = self.owner_actions.get(outside.owner_steps) {
            let mut directory = directory.clone();
            apply(&mut directory, 0, 0, self.circle.command(OWNER, 1000 + outside.owner_steps as u64, action.clone()));
            next.push((directory, Outside { owner_steps: outside.owner_steps + 1, ..outside.clone() }));
        }
        for (device, &(run, _, state)) in outside.devices.iter().enumerate() {
            if state == Device::Displays {
                next.push((
                    directory.clone(),
                    Outside { displays: outside.displays + 1, ..outside.clone() }.send(device, None),
                ));
            }
            if run == self.runs[device][0] && device == 0 && self.mishap == Some(Mishap::Crash) {
                let mut crashed = outside.clone();
                crashed.risky_crashes += u32::from(matches!(state, Device::Waits(Some(_)) | Device::Displays));
                crashed.devices[device] = (self.runs[device][1], 0, state);
                next.push((directory.clone(), crashed.send(device, None)));
            }
        }
        for (&(run, number), &step) in &outside.network {
            next.extend(self.deliver(directory.clone(), outside.clone(), run, number, step)?);
        }
        Ok(next)
    }

    /// Applies a command. Returns the states in which its answer is lost, and in which its answer arrives.
    fn deliver(
        &self,
        mut directory: DirectoryState,
        mut outside: Outside,
        run: usize,
        number: u64,
        step: Step,
    ) -> Result<Vec<(DirectoryState, Outside)>, &'static str> {
        let action = step.map_or(Action::Reserve(PICTURE), |(ticket, version)| Action::Open {
            picture: PICTURE,
            ticket,
            version,
        });
        let Some(PeerResponse::Outcome { outcome, .. }) =
            apply(&mut directory, 0, 0, self.circle.command(run, number, action))
        else {
            return Err("a session was lost");
        };
        match &outcome {
            Ok(Some(_)) if outside.owner_steps == 2 => return Err("a share after the revocation"),
            Ok(Some(reserved)) if reserved.ticket > self.counts(&directory).1.min(VIEWS) => {
                return Err("an uncounted share");
            }
            Err(Refusal::Replayed) => {}
            _ => _ = outside.applied.insert(run, (number, outcome.as_ref().err().copied())),
        }
        let mut next = vec![(directory.clone(), outside.clone())];
        if let Some(device) = outside.devices.iter().position(|device| *device == (run, number, Device::Waits(step))) {
            match outcome {
                Ok(Some(reserved)) => {
                    if device == 0 && self.mishap == Some(Mishap::BrokenDelivery) && !outside.has_broken_delivery {
                        let broken = Outside { has_broken_delivery: true, ..outside.clone() };
                        next.push((directory.clone(), broken.send(device, None)));
                    }
                    outside = outside.send(device, Some((reserved.ticket, reserved.grant.value.terms.version)))
                }
                Ok(None) => outside.devices[device].2 = Device::Displays,
                Err(Refusal::Conflict) => outside = outside.send(device, None),
                Err(_) => outside.devices[device].2 = Device::Refused,
            }
            next.push((directory, outside));
        }
        Ok(next)
    }

    /// Returns the used and the reserved views.
    fn counts(&self, directory: &DirectoryState) -> (u32, u32) {
        loan(directory, self.circle.runs[OWNER].0).map(|loan| (loan.used, loan.reserved)).expect("granted")
    }
}

/// Returns the number of states, or the first violation.
fn explore(mutant: Option<Mutant>, mishap: Option<Mishap>) -> Result<usize, &'static str> {
    let mut circle = TestCircle::new();
    circle.state.mutant = mutant;
    circle.give(1, VIEWS).expect("granted");
    let runs = [[(); 2]; 2].map(|device| device.map(|()| circle.attach(VIEWER).expect("a member")));
    let owner_actions = [circle.grant(circle.terms(2, VIEWS)), circle.revocation()];
    let model = SharingModel { circle, owner_actions, runs, mishap };
    let first = Outside { devices: runs.map(|[run, _]| (run, 0, Device::Refused)).into(), ..Outside::default() };
    let mut open = vec![(model.circle.state.clone(), first.send(0, None).send(1, None))];
    let (mut seen, mut final_displays) = (HashSet::new(), BTreeSet::new());
    while let Some((directory, outside)) = open.pop() {
        let (used, reserved) = model.counts(&directory);
        if !seen.insert((used, reserved, outside.clone())) {
            continue;
        }
        if outside.displays > used.min(VIEWS) {
            return Err("too many displays");
        }
        if outside.devices.iter().all(|(.., state)| *state == Device::Refused) {
            let expected = if outside.owner_steps == 2 { used } else { VIEWS };
            if outside.displays + outside.risky_crashes < expected {
                return Err("a lost view");
            }
            final_displays.insert(outside.displays);
        }
        open.extend(model.successors(&directory, &outside)?);
    }
    assert_eq!(final_displays, [0, 1, 2].into());
    Ok(seen.len())
}

#[test]
fn two_devices_display_two_views() {
    let mishaps = if super::is_full() { &[Some(Mishap::Crash), Some(Mishap::BrokenDelivery)][..] } else { &[None] };
    for mishap in mishaps {
        println!("sharing, {mishap:?}: {} states", explore(None, *mishap).expect("no violation"));
    }
}

#[test]
fn the_model_finds_planted_bugs() {
    for (mutant, violation) in [
        (Mutant::TicketOpensTwice, "too many displays"),
        (Mutant::GrantResetsCount, "too many displays"),
        (Mutant::ShareWithoutCount, "an uncounted share"),
        (Mutant::RevocationIgnored, "a share after the revocation"),
        (Mutant::RepetitionApplied, "a lost view"),
    ] {
        assert_eq!(explore(Some(mutant), None), Err(violation), "{mutant:?}");
    }
}
