//! Picture sharing in virtual time.

use crate::worlds::worlds;
use nodewright::component::Call;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::LevelRequest;
use nodewright::service::ring::member::Talk;
use nodewright::service::sharing::peer::{
    self, AwaitTransfer, GrantCondition, GrantStart, Handover, Look, LookMode, OwnerDecisions, PeerOperation, Profile,
    Publish, ReadCatalog, ReadGrantStart, ReadPeerStatus, StagedLook, TakeView,
};
use nodewright::sharing::{GrantOptions, PersonId, PictureId, Refusal, RequestStatus, SharingError};
use nodewright::sim::{NodeIndex, Setup, World};
use nodewright_lab::scenario::changes::Changes;
use nodewright_lab::scenario::find;
use nodewright_lab::scenario::sharing::stacks::{
    PIECE_BYTES, add_peer_with_pieces, entropy, publication, start_cluster,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A day on the cluster's clock, in virtual time.
const DAY: Duration = Duration::from_secs(1);
const OWNER: usize = 0;
const VIEWER: usize = 1;

struct SimulatedCircle {
    world: World,
    people: Vec<(NodeIndex, PersonId)>,
    profiles: Vec<Profile>,
}

impl SimulatedCircle {
    fn new(people: usize) -> Self {
        SimulatedCircle::with_pieces(people, PIECE_BYTES)
    }

    fn with_pieces(people: usize, piece_bytes: u32) -> Self {
        SimulatedCircle::with_changes(people, piece_bytes, &Changes::new(0))
    }

    fn with_changes(people: usize, piece_bytes: u32, changes: &Changes) -> Self {
        let mut world = World::new(7);
        let invitation = start_cluster(&mut world, changes, 3, |time| time.0 / 11_574, None).expect("no faults");
        let mut profiles = Vec::new();
        let mut join = |name: String| {
            let profile = Profile::new(&name, invitation.clone(), &mut entropy(&mut world));
            profiles.push(profile.clone());
            (add_peer_with_pieces(&mut world, &name, &profile, None, piece_bytes), profile.identity().id())
        };
        let people = (0..people).map(|number| join(format!("p{number}"))).collect();
        world.run_for(3 * DAY);
        SimulatedCircle { world, people, profiles }
    }

    /// Starts another device of the owner, and returns its place among the people.
    fn add_device(&mut self) -> Result<usize, SharingError> {
        let profile = Profile::new("second", self.profiles[OWNER].device_invitation(), &mut entropy(&mut self.world));
        let node = add_peer_with_pieces(&mut self.world, "second", &profile, None, PIECE_BYTES);
        self.people.push((node, self.people[OWNER].1));
        self.call(self.people.len() - 1, PeerOperation::Refresh).map(|()| self.people.len() - 1)
    }

    /// Loses all that the owner's first device sends to the cluster; with `hears_nothing`, the answers instead.
    fn cut_owner_off(&mut self, hears_nothing: bool) {
        let owner = self.people[OWNER].0;
        for node in (0..3).map(NodeIndex) {
            if hears_nothing { self.world.block(node, owner) } else { self.world.block(owner, node) }
        }
    }

    /// Sends a command of the owner's first device over a link on which it takes seconds, and does `others` meanwhile.
    /// Returns the command's outcome.
    fn overtake(
        &mut self,
        held_up: PeerOperation,
        others: &[(usize, PeerOperation)],
    ) -> Result<Result<(), SharingError>, SharingError> {
        self.call(OWNER, PeerOperation::Refresh)?;
        let owner = self.people[OWNER].0;
        (0..3).for_each(|node| self.world.set_bandwidth(owner, NodeIndex(node), 150));
        let ticket = self.world.call_later(owner, held_up, 100 * DAY);
        self.world.run_for(DAY / 10);
        for (person, operation) in others {
            self.call(*person, PeerOperation::Refresh)?;
            self.call(*person, *operation)?;
        }
        (0..3).for_each(|node| self.world.set_bandwidth(owner, NodeIndex(node), 0));
        self.world.run_for(10 * DAY);
        Ok(self.world.outcome(&ticket).expect("an outcome"))
    }

    fn views_left(&mut self) -> Result<u32, SharingError> {
        self.call(VIEWER, PeerOperation::Refresh)?;
        Ok(self.call(VIEWER, ReadCatalog)?.grants.iter().map(|grant| grant.left).sum())
    }

    fn call<Q: Call>(&mut self, person: usize, call: Q) -> Result<Q::Reply, Q::Error> {
        self.world.call(self.people[person].0, call, Duration::from_secs(5))
    }

    /// Publishes a picture, and grants two views to the viewer while the viewer is away.
    fn share(&mut self, title: &str, copy: bool) -> Result<PictureId, SharingError> {
        self.world.stop(self.people[VIEWER].0);
        let picture = self.call(OWNER, publication(title, copy))?;
        self.call(OWNER, AwaitTransfer(picture))?;
        self.call(OWNER, PeerOperation::Grant(picture, self.people[VIEWER].1, 2.into())).map(|()| picture)
    }

    fn start(&mut self, person: usize) -> Result<(), SharingError> {
        self.world.restart(self.people[person].0, true);
        self.call(person, PeerOperation::Refresh)
    }
}

#[test]
fn views_are_counted_exactly_under_all_faults() {
    let scenario = find("sharing").expect("shipped");
    let batch = worlds("sim_sharing::views_are_counted_exactly_under_all_faults", 8, &[]);
    if let Err(failure) =
        batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None))
    {
        panic!("{failure}");
    }
}

#[test]
fn a_download_from_the_owner_continues_from_the_cluster_after_a_restart() -> Result<(), SharingError> {
    let (mut circle, title) = (SimulatedCircle::new(2), "long".repeat(20));
    let picture = circle.share(&title, true)?;
    circle.start(VIEWER)?;
    while circle.call(VIEWER, ReadPeerStatus)?.bytes_from_owners < 10 * u64::from(PIECE_BYTES) {}
    circle.people.iter().for_each(|(peer, _)| circle.world.stop(*peer));
    circle.start(VIEWER)?;
    assert_eq!(circle.call(VIEWER, Look(picture, LookMode::Display))?.bytes, publication(&title, true).picture);
    // The tenth piece had arrived, but may not have been written.
    let rest = circle.call(VIEWER, ReadCatalog)?.pictures[0].size - 9 * u64::from(PIECE_BYTES);
    assert!((1..=rest).contains(&circle.call(VIEWER, ReadPeerStatus)?.bytes_from_cluster));
    Ok(())
}

#[test]
fn an_upload_ends_on_a_link_on_which_a_piece_takes_longer_than_each_timeout() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::with_pieces(2, 1 << 20);
    let owner = circle.people[OWNER].0;
    let picture = circle.call(OWNER, Publish { picture: vec![7; 1_000_000].into(), ..publication("thin", true) })?;
    (0..3).for_each(|node| circle.world.set_bandwidth(owner, NodeIndex(node), 25_000));
    circle.world.call(owner, AwaitTransfer(picture), Duration::from_secs(300))
}

#[test]
fn a_damaged_file_does_not_become_the_copy_and_its_picture_is_not_granted() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let picture = circle.call(OWNER, Publish { picture: vec![7; 20_000].into(), ..publication("rot", true) })?;
    let file = format!("own/{picture}.body");
    assert!(circle.world.flip_bit(circle.people[OWNER].0, Kind::of(peer::NAME), &file, 19_000));
    let grant = PeerOperation::Grant(picture, circle.people[VIEWER].1, 2.into());
    let awaited = circle.call(OWNER, AwaitTransfer(picture));
    for outcome in [awaited, circle.call(OWNER, grant), circle.call(OWNER, Look(picture, LookMode::Display)).map(drop)]
    {
        assert!(matches!(&outcome, Err(SharingError::Local(why)) if why.contains("publish it again")), "{outcome:?}");
    }
    Ok(())
}

#[test]
fn a_piece_from_the_only_source_may_take_minutes() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::with_pieces(2, 1 << 20);
    let [(owner, _), (viewer, person)] = [circle.people[OWNER], circle.people[VIEWER]];
    let picture = circle.call(OWNER, Publish { picture: vec![7; 1_200_000].into(), ..publication("thin", false) })?;
    circle.world.set_bandwidth(owner, viewer, 12_000);
    circle.call(OWNER, PeerOperation::Grant(picture, person, 2.into()))?;
    circle.world.run_for(DAY);
    circle.world.call(viewer, AwaitTransfer(picture), Duration::from_secs(600))
}

#[test]
fn wrong_bytes_from_the_owner_are_replaced_and_a_withdrawal_deletes_the_copy() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let picture = circle.share("harbour", true)?;
    assert!(circle.world.flip_bit(circle.people[OWNER].0, Kind::of(peer::NAME), &format!("own/{picture}.body"), 999));
    circle.start(VIEWER)?;
    assert_eq!(circle.call(VIEWER, Look(picture, LookMode::Display))?.bytes, publication("harbour", true).picture);

    let has_copy = |world: &mut World| {
        format!("{:?}", world.call(NodeIndex(0), Talk("FILE LIST\n".into()), DAY).expect("a list")).contains("sharing/")
    };
    assert!(has_copy(&mut circle.world));
    circle.call(OWNER, PeerOperation::Withdraw(picture))?;
    circle.world.run_for(3 * DAY);
    assert!(!has_copy(&mut circle.world));
    assert_eq!(circle.call(VIEWER, ReadPeerStatus)?.borrowed_files, 0);
    Ok(())
}

#[test]
fn undelivered_views_are_kept_block_nothing_and_are_taken_once() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let pictures: Vec<_> = (0..18).map(|_| circle.share("x", false)).collect::<Result<_, _>>()?;
    let (first, staged) = (pictures[0], |id, handover| StagedLook(Look(id, LookMode::Display), handover));
    circle.start(VIEWER)?;
    assert_eq!(circle.call(VIEWER, staged(first, Handover::Peek))?.view, None);
    assert_eq!(circle.call(VIEWER, TakeView(first, 1)), Err(Refusal::Conflict.into()));
    assert!(circle.call(VIEWER, ReadCatalog)?.grants.iter().all(|grant| grant.left == 2));
    for picture in pictures.iter().chain([&first]) {
        assert_eq!(circle.call(VIEWER, staged(*picture, Handover::Hold))?.view, Some((1, 2)));
    }
    assert_eq!([(); 2].map(|()| circle.call(VIEWER, TakeView(first, 1))), [Ok(()), Err(Refusal::Conflict.into())]);
    assert_eq!(circle.call(VIEWER, Look(pictures[1], LookMode::Display))?.view, Some((1, 2)));
    circle.call(OWNER, PeerOperation::Revoke(pictures[2], circle.people[VIEWER].1))?;
    circle.call(VIEWER, PeerOperation::Refresh)?;
    assert_eq!(circle.call(VIEWER, TakeView(pictures[2], 1)), Err(Refusal::Revoked.into()));
    assert_eq!(circle.call(VIEWER, ReadPeerStatus)?.kept_views.len(), 15);
    Ok(())
}

#[test]
fn a_grant_that_has_waited_undoes_no_revocation_and_no_denial() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let (picture, viewer) = (circle.share("harbour", true)?, circle.people[VIEWER].1);
    circle.start(VIEWER)?;
    circle.call(VIEWER, PeerOperation::Request(picture, 1))?;
    let prepare = |circle: &mut SimulatedCircle| {
        circle.call(OWNER, PeerOperation::Refresh)?;
        let seen = OwnerDecisions::of(&*circle.call(OWNER, ReadCatalog)?, picture, viewer);
        Ok::<_, SharingError>(PeerOperation::Grant(picture, viewer, GrantCondition::Unchanged(seen).attach(50.into())))
    };
    for decision in [PeerOperation::Revoke(picture, viewer), PeerOperation::Deny(picture, viewer)] {
        let waiting = prepare(&mut circle)?;
        circle.call(OWNER, decision)?;
        assert!(matches!(circle.call(OWNER, waiting), Err(SharingError::Invalid(_))), "{decision:?}");
    }
    let fresh = prepare(&mut circle)?;
    circle.call(OWNER, fresh)
}

#[test]
fn a_grant_that_has_begun_before_a_refusal_does_not_follow_it() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let (picture, viewer) = (circle.share("harbour", true)?, circle.people[VIEWER].1);
    let second = circle.add_device()?;
    circle.start(VIEWER)?;
    for device in [OWNER, second] {
        for refusal in [PeerOperation::Deny(picture, viewer), PeerOperation::Revoke(picture, viewer)] {
            circle.call(OWNER, PeerOperation::Grant(picture, viewer, 2.into()))?;
            circle.call(VIEWER, PeerOperation::Request(picture, 1))?;
            circle.call(OWNER, PeerOperation::Refresh)?;
            let earlier = circle.call(OWNER, ReadGrantStart(picture, viewer))?;
            circle.world.run_for(DAY);
            circle.call(device, refusal)?;
            circle.call(OWNER, PeerOperation::Refresh)?;
            // On its own device, a refusal also counts if it has come before the grant's refresh.
            let start = if device == OWNER { circle.call(OWNER, ReadGrantStart(picture, viewer))? } else { earlier };
            let late = PeerOperation::Grant(picture, viewer, GrantStart { at: earlier.at, ..start }.attach(50.into()));
            assert!(matches!(circle.call(OWNER, late), Err(SharingError::Overtaken(_))), "{device}: {refusal:?}");
            assert!(circle.views_left()? <= 2);
        }
    }
    Ok(())
}

#[test]
fn a_command_that_is_repeated_after_an_outage_undoes_no_decision_of_another_device() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let (picture, viewer) = (circle.call(OWNER, publication("harbour", false))?, circle.people[VIEWER].1);
    let (owner, second) = (circle.people[OWNER].0, circle.add_device()?);
    circle.call(VIEWER, PeerOperation::Request(picture, 1))?;
    let race = |circle: &mut SimulatedCircle, first, has_arrived, then| {
        circle.call(OWNER, PeerOperation::Refresh)?;
        circle.cut_owner_off(has_arrived);
        let ticket = circle.world.call_later(owner, first, 100 * DAY);
        circle.world.run_for(DAY);
        circle.call(second, then)?;
        circle.world.run_for(20 * DAY);
        circle.world.heal();
        circle.world.run_for(20 * DAY);
        Ok::<_, SharingError>((circle.world.outcome(&ticket).expect("an outcome").is_ok(), circle.views_left()?))
    };
    let grant = |views: u32| PeerOperation::Grant(picture, viewer, views.into());
    assert_eq!(race(&mut circle, grant(5), false, PeerOperation::Deny(picture, viewer))?, (false, 0));
    // The repetition tells the truth about a grant that has arrived.
    assert_eq!(race(&mut circle, grant(5), true, PeerOperation::Revoke(picture, viewer))?, (true, 0));
    circle.call(OWNER, grant(2))?;
    let version = circle.call(OWNER, ReadGrantStart(picture, viewer))?.seen.version();
    let revoke = PeerOperation::RevokeVersion(picture, viewer, version);
    assert_eq!(race(&mut circle, revoke, false, grant(3))?, (false, 3));
    Ok(())
}

#[test]
fn the_log_refuses_a_command_that_another_device_has_overtaken_on_its_way() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let (picture, viewer) = (circle.call(OWNER, publication("harbour", false))?, circle.people[VIEWER].1);
    let (second, request) = (circle.add_device()?, PeerOperation::Request(picture, 1));
    let (deny, revoke) = (PeerOperation::Deny(picture, viewer), PeerOperation::Revoke(picture, viewer));
    let grant = |views: u32| PeerOperation::Grant(picture, viewer, views.into());
    let is_overtaken = |outcome: Result<(), SharingError>| matches!(outcome, Err(SharingError::Overtaken(_)));

    // In the second round, a new request has replaced the denied one before the grant arrives.
    for others in [&[(second, deny)][..], &[(second, deny), (VIEWER, request)]] {
        circle.call(VIEWER, request)?;
        assert!(is_overtaken(circle.overtake(grant(5), others)?), "{others:?}");
        assert_eq!(circle.views_left()?, 0);
    }
    // Neither a denial that the owner has seen nor a new request stands in the way.
    assert_eq!((circle.overtake(grant(2), &[(VIEWER, request)])?, circle.views_left()?), (Ok(()), 2));

    let version = circle.call(OWNER, ReadGrantStart(picture, viewer))?.seen.version();
    let late_revocation = PeerOperation::RevokeVersion(picture, viewer, version);
    assert!(is_overtaken(circle.overtake(late_revocation, &[(second, grant(3))])?));
    assert_eq!(circle.views_left()?, 3);
    assert!(is_overtaken(circle.overtake(grant(5), &[(second, revoke)])?));
    assert_eq!(circle.views_left()?, 0);
    Ok(())
}

#[test]
fn an_upgraded_cluster_checks_grants_once_its_level_is_raised() -> Result<(), SharingError> {
    let changes = Changes::new(0).beginning_at(3);
    let mut circle = SimulatedCircle::with_changes(2, PIECE_BYTES, &changes);
    let (viewer, second) = (circle.people[VIEWER].1, circle.add_device()?);
    changes.replace_old_program(&mut circle.world);
    circle.world.run_for(20 * DAY);
    let grant_follows_denial = |circle: &mut SimulatedCircle| {
        let picture = circle.call(OWNER, publication("harbour", false))?;
        circle.call(VIEWER, PeerOperation::Request(picture, 1))?;
        let grant = PeerOperation::Grant(picture, viewer, 5.into());
        circle.overtake(grant, &[(second, PeerOperation::Deny(picture, viewer))]).map(|outcome| outcome.is_ok())
    };
    assert!(grant_follows_denial(&mut circle)?, "a replica of level 3 would apply this grant");
    let raised = circle.world.call(NodeIndex(0), LevelRequest::Raise { accept_limits: false }, 30 * DAY);
    assert_eq!(raised.map(|status| status.level), Ok(Some(4)));
    assert!(!grant_follows_denial(&mut circle)?);
    Ok(())
}

#[test]
fn a_bomb_from_a_hostile_owner_costs_no_view() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let picture = circle.share("bomb", false)?;
    circle.start(VIEWER)?;
    assert!(matches!(circle.call(VIEWER, Look(picture, LookMode::Display)), Err(SharingError::BadPicture(_))));
    assert_eq!(circle.call(VIEWER, ReadCatalog)?.grants[0].left, 2);
    Ok(())
}

#[test]
fn an_owner_who_never_comes_back_costs_no_view_and_requests_expire() -> Result<(), SharingError> {
    let mut circle = SimulatedCircle::new(2);
    let (copied, not_copied) = (circle.share("harbour", true)?, circle.share("dunes", false)?);
    circle.world.crash(circle.people[OWNER].0);
    circle.start(VIEWER)?;
    assert_eq!(circle.call(VIEWER, Look(not_copied, LookMode::Display)), Err(SharingError::NotArrived));
    circle.call(VIEWER, PeerOperation::Request(copied, 5))?;
    for (days, status) in [(29, RequestStatus::Waiting), (3, RequestStatus::Expired)] {
        circle.world.run_for(days * DAY);
        assert_eq!(circle.call(VIEWER, ReadCatalog)?.requests[0].status, status);
    }
    assert!(circle.call(VIEWER, ReadCatalog)?.grants.iter().all(|grant| grant.left == 2));
    assert_eq!(circle.call(VIEWER, Look(copied, LookMode::Display))?.view, Some((1, 2)));
    Ok(())
}

#[test]
fn a_hundred_people_come_and_go_for_a_week() -> Result<(), SharingError> {
    const PEOPLE: usize = 100;
    let (mut circle, mut rng) = (SimulatedCircle::new(PEOPLE), fastrand::Rng::with_seed(1));
    let pictures: Vec<_> =
        (0..PEOPLE).map(|owner| circle.call(owner, publication("x", true))).collect::<Result<_, _>>()?;
    circle.world.run_for(DAY);
    let (mut asked, mut displayed, end) = (BTreeSet::new(), BTreeMap::new(), circle.world.now() + 7 * DAY);
    while circle.world.now() < end {
        circle.world.crash(circle.people[rng.usize(..PEOPLE)].0);
        let person = rng.usize(..PEOPLE);
        circle.start(person)?;
        let catalog = circle.call(person, ReadCatalog)?;
        for request in catalog.requests.iter().filter(|request| request.status == RequestStatus::Waiting) {
            let (picture, viewer) = (request.picture, request.viewer);
            match (viewer == catalog.me, rng.u32(..4)) {
                (true, 0) => circle.call(person, PeerOperation::TakeBack(picture))?,
                (true, _) => {}
                (false, 0) => circle.call(person, PeerOperation::Deny(picture, viewer))?,
                (false, _) => circle.call(person, PeerOperation::Grant(picture, viewer, GrantOptions::default()))?,
            }
        }
        for grant in catalog.grants.iter().filter(|grant| grant.viewer == catalog.me && grant.left > 0) {
            // If the owner has just crashed, the viewer waits some seconds before it turns to the cluster.
            let look = Look(grant.picture, LookMode::Display);
            circle.world.call(circle.people[person].0, look, Duration::from_secs(30))?;
            *displayed.entry((grant.picture, grant.viewer)).or_insert(0) += 1;
        }
        let picture = pictures[(person + rng.usize(1..PEOPLE)) % PEOPLE];
        circle.call(person, PeerOperation::Request(picture, 2))?;
        asked.insert((picture, catalog.me));
    }

    // Ended requests are listed for 30 days, so read the lists before and after the last requests expire.
    let mut ends = BTreeMap::new();
    for days in [0, 31] {
        circle.world.run_for(days * DAY);
        for person in 0..PEOPLE {
            circle.start(person)?;
            let catalog = circle.call(person, ReadCatalog)?;
            ends.extend(catalog.requests.iter().map(|it| ((it.picture, it.viewer), format!("{:?}", it.status))));
            for grant in &catalog.grants {
                assert_eq!(grant.used, displayed.get(&(grant.picture, grant.viewer)).copied().unwrap_or(0));
            }
            circle.world.stop(circle.people[person].0);
        }
    }
    println!("{} requests, {} displays", asked.len(), displayed.values().sum::<u32>());
    assert!(ends.keys().eq(&asked) && displayed.len() > 10);
    assert_eq!(
        BTreeSet::from_iter(ends.values().map(String::as_str)),
        ["Denied", "Expired", "Granted", "TakenBack"].into()
    );
    Ok(())
}
