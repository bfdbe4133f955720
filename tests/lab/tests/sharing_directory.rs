//! The rules of the sharing directory, on its state machine alone.

use nodewright::protocol::replicated_log::{LogId, QueryOutcome, StateMachine};
use nodewright::service::sharing::directory::{DirectoryChange, DirectoryEntry, DirectoryQuery, DirectoryState};
use nodewright::service::sharing::identity::ExchangeKey;
use nodewright::service::sharing::invitation::InvitationDraft;
use nodewright::service::sharing::peer::Profile;
use nodewright::service::sharing::records::{BodyInfo, Grant, Loan, Picture, Record, Terms};
use nodewright::service::sharing::secret::{Entropy, encode};
use nodewright::service::sharing::titles::CircleText;
use nodewright::service::sharing::wire::{
    Action, ChangePage, Command, CommandOutcome, Conditional, FeedCursor, PeerResponse, Precondition,
};
use nodewright::sharing::{CopyState, Invitation, PersonId, PictureId, Refusal};
use std::time::Duration;

pub const PICTURE: PictureId = PictureId([1; 16]);
pub const OWNER: usize = 0;
pub const VIEWER: usize = 1;
const OTHER: usize = 2;
const CIRCLE: u64 = 1;
const CLUSTER: ExchangeKey = ExchangeKey([9; 32]);

/// Applies an entry, and returns the answer for the peer.
pub fn apply(state: &mut DirectoryState, index: u64, now: u64, change: DirectoryChange) -> Option<PeerResponse> {
    let entry = DirectoryEntry { now, copy_quota: Some(1000), change };
    postcard::from_bytes(&state.apply(LogId { index, term: 1 }, &encode(&entry))).ok()
}

fn page(state: &DirectoryState, person: PersonId, cursor: FeedCursor) -> ChangePage {
    let query = DirectoryQuery::Changes { circle: CIRCLE, person, cursor, wait: false };
    let QueryOutcome::Now(answer) = state.query(0, &encode(&query)) else { panic!("the query does not wait") };
    let Ok(PeerResponse::Changes(page, _)) = postcard::from_bytes(&answer) else { panic!("a member gets a page") };
    page
}

pub fn loan(state: &DirectoryState, person: PersonId) -> Option<Box<Loan>> {
    let mut records = page(state, person, FeedCursor::default()).changes.into_iter();
    records.find_map(|(_, record)| if let Record::Loan(loan) = record? { Some(loan) } else { None })
}

/// A circle of three people, with one picture. The invitation has room for one more person, for 100 seconds.
pub struct TestCircle {
    pub state: DirectoryState,
    pub profiles: Vec<Profile>,
    /// The person and the session of each run.
    pub runs: Vec<(PersonId, u64)>,
    invitation: Invitation,
    entropy: Entropy,
    index: u64,
    now: u64,
}

impl TestCircle {
    pub fn new() -> Self {
        let (mut state, mut entropy) = (DirectoryState::default(), Entropy::new([1; 32]));
        let draft = InvitationDraft::for_new_circle(4, Duration::from_secs(100), &mut entropy);
        apply(&mut state, CIRCLE, 0, DirectoryChange::CreateCircle(draft.terms, entropy.secret()));
        let invitation = draft.finish(Vec::new(), CLUSTER, CIRCLE);
        let mut circle =
            TestCircle { state, profiles: Vec::new(), runs: Vec::new(), invitation, entropy, index: 1, now: 0 };
        (0..3).for_each(|_| circle.join().expect("invited"));
        circle.act(OWNER, Action::Publish(Box::new(circle.picture()))).expect("a valid picture");
        circle
    }

    fn join(&mut self) -> Result<(), Refusal> {
        self.profiles.push(Profile::new("name", self.invitation.clone(), &mut self.entropy));
        self.attach(self.profiles.len() - 1).map(drop)
    }

    /// Starts a new run of a profile, and returns its number.
    pub fn attach(&mut self, profile: usize) -> Result<usize, Refusal> {
        self.index += 1;
        let peer = Box::new(self.profiles[profile].introduction(&mut self.entropy));
        match apply(&mut self.state, self.index, self.now, DirectoryChange::Attach(peer.clone())) {
            Some(PeerResponse::Welcome(session)) => self.runs.push((peer.person, session)),
            Some(PeerResponse::Refused(refusal)) => return Err(refusal),
            other => panic!("{other:?}"),
        }
        Ok(self.runs.len() - 1)
    }

    fn picture(&self) -> Picture {
        let body = BodyInfo { hash: [2; 32], size: 600, piece_bytes: 100, has_cover: false };
        Picture {
            id: PICTURE,
            owner: self.runs[OWNER].0,
            device: 0,
            label: CircleText::default(),
            body,
            copy: CopyState::Uploading,
            published: 0,
        }
    }

    pub fn command(&self, run: usize, number: u64, action: Action) -> DirectoryChange {
        let (person, session) = self.runs[run];
        DirectoryChange::Command(CIRCLE, person, Command { cluster: CLUSTER, session, number, action })
    }

    fn numbered(&mut self, run: usize, number: u64, action: Action) -> CommandOutcome {
        let command = self.command(run, number, action);
        let Some(PeerResponse::Outcome { outcome, .. }) = apply(&mut self.state, self.index, self.now, command) else {
            panic!("the session exists")
        };
        outcome
    }

    pub fn act(&mut self, run: usize, action: Action) -> CommandOutcome {
        self.index += 1;
        self.numbered(run, self.index, action)
    }

    /// Applies a first grant whose author has seen the changes up to `seen`.
    fn give_after(&mut self, seen: FeedCursor) -> CommandOutcome {
        self.index += 1;
        let change = self.command(OWNER, self.index, self.grant(self.terms(1, 5)));
        let value = DirectoryEntry { now: self.now, copy_quota: None, change };
        let entry = encode(&Conditional { value, precondition: Some(Precondition::NoRefusalAfter(seen)) });
        assert!(postcard::from_bytes::<DirectoryEntry>(&entry).is_ok(), "a program of level 3 reads the entry");
        let answer = self.state.apply(LogId { index: self.index, term: 1 }, &entry);
        let Ok(PeerResponse::Outcome { outcome, .. }) = postcard::from_bytes(&answer) else { panic!("no session") };
        outcome
    }

    pub fn terms(&self, version: u32, views: u32) -> Terms {
        let (owner, viewer) = (self.runs[OWNER].0, self.runs[VIEWER].0);
        Terms {
            cluster: CLUSTER,
            picture: PICTURE,
            body_hash: [2; 32],
            owner,
            viewer,
            version,
            views,
            until: None,
            may_save: true,
        }
    }

    pub fn grant(&self, terms: Terms) -> Action {
        let (owner, viewer) = (self.profiles[OWNER].identity(), self.profiles[VIEWER].identity().public_keys());
        let (grant, cluster_share) =
            Grant::issue(terms, &owner, viewer.sealing, &mut self.entropy.clone()).expect("a key");
        Action::Grant { grant: Box::new(grant), cluster_share }
    }

    pub fn give(&mut self, version: u32, views: u32) -> CommandOutcome {
        self.act(OWNER, self.grant(self.terms(version, views)))
    }

    pub fn revocation(&self) -> Action {
        Action::Revoke { picture: PICTURE, viewer: self.runs[VIEWER].0 }
    }

    fn look(&mut self) -> Result<u32, Refusal> {
        let reserved = self.act(VIEWER, Action::Reserve(PICTURE))?.expect("a reservation");
        let (ticket, version) = (reserved.ticket, reserved.grant.value.terms.version);
        self.act(VIEWER, Action::Open { picture: PICTURE, ticket, version }).map(|_| ticket)
    }
}

#[test]
fn used_views_never_fall_and_a_denial_blocks_no_grant() -> Result<(), Refusal> {
    let mut circle = TestCircle::new();
    circle.act(VIEWER, Action::Request { picture: PICTURE, views: 3 })?;
    circle.act(OWNER, Action::Deny { picture: PICTURE, viewer: circle.runs[VIEWER].0 })?;
    assert_eq!(circle.look(), Err(Refusal::NoGrant));
    circle.give(1, 5)?;
    assert_eq!([circle.look(), circle.look()], [Ok(1), Ok(2)]);
    for (version, views) in [(2, 1), (3, 0)] {
        circle.give(version, views)?;
        assert_eq!(circle.look(), Err(Refusal::UsedUp(views)));
    }
    circle.give(4, 4)?;
    assert_eq!([circle.look(), circle.look(), circle.look()], [Ok(3), Ok(4), Err(Refusal::UsedUp(4))]);
    Ok(())
}

#[test]
fn a_grant_that_was_computed_before_a_revocation_is_a_conflict() -> Result<(), Refusal> {
    let mut circle = TestCircle::new();
    let guarded = |circle: &TestCircle| loan(&circle.state, circle.runs[OWNER].0).and_then(|it| it.guarded_version());
    circle.give(1, 5)?;
    let outdated = guarded(&circle).expect("a loan");
    assert_eq!(circle.give(outdated, 6), Err(Refusal::Conflict), "older replicas would refuse it");
    circle.state.set_level(3);
    circle.act(OWNER, circle.revocation())?;
    assert_eq!([circle.give(outdated, 6).err(), circle.look().err()], [Refusal::Conflict, Refusal::Revoked].map(Some));
    let after_first = guarded(&circle).expect("a loan");
    circle.now += 1;
    circle.act(OWNER, circle.revocation())?;
    assert_eq!(circle.give(after_first, 6), Err(Refusal::Conflict));
    // A peer of an earlier version counts on.
    circle.give(2, 1)?;
    assert_eq!(circle.give(outdated, 6), Err(Refusal::Conflict));
    circle.give(guarded(&circle).expect("a loan"), 2)?;
    assert_eq!([circle.look(), circle.look(), circle.look()], [Ok(1), Ok(2), Err(Refusal::UsedUp(2))]);
    // Programs rely on versions that rise.
    let mut last = 2;
    for _ in 0..20 {
        let next = guarded(&circle).expect("a loan");
        assert!(next > std::mem::replace(&mut last, next));
        circle.give(next, 9)?;
    }
    Ok(())
}

#[test]
fn a_denial_outlasts_a_new_request_and_a_snapshot_from_level_4_on() -> Result<(), Refusal> {
    for level in [3, 4] {
        let (mut circle, request) = (TestCircle::new(), Action::Request { picture: PICTURE, views: 3 });
        let newest = |circle: &TestCircle| page(&circle.state, circle.runs[OWNER].0, FeedCursor::default()).next;
        circle.state.set_level(level);
        circle.act(VIEWER, request.clone())?;
        let before = newest(&circle);
        circle.act(OWNER, Action::Deny { picture: PICTURE, viewer: circle.runs[VIEWER].0 })?;
        let after = newest(&circle);
        circle.act(VIEWER, request)?;

        let mut snapshot = Vec::new();
        std::mem::take(&mut circle.state).snapshot(&mut snapshot);
        circle.state.restore(circle.index, &snapshot).expect("its own");
        circle.state.set_level(level);
        if level == 3 {
            assert_eq!((snapshot[0], circle.give_after(before)), (1, Ok(None)), "as a program of level 3 has it");
            continue;
        }
        for unseen in [before, FeedCursor { epoch: after.epoch + 1, ..after }] {
            assert_eq!(circle.give_after(unseen), Err(Precondition::REFUSAL));
        }
        assert_eq!(circle.look(), Err(Refusal::NoGrant));
        circle.give_after(after)?;
        assert_eq!(circle.look(), Ok(1));
    }
    Ok(())
}

#[test]
fn the_right_to_remove_is_handed_over() -> Result<(), Refusal> {
    let mut circle = TestCircle::new();
    let [first, second] = [OWNER, VIEWER].map(|run| Action::HandOver(circle.runs[run].0));
    assert_eq!(circle.act(OTHER, second.clone()), Err(Refusal::MayNotRemove));
    assert_eq!(circle.act(OWNER, Action::HandOver(PersonId([7; 32]))), Err(Refusal::NoSuchPerson));
    circle.act(OWNER, second.clone())?;
    assert_eq!(circle.act(OWNER, second), Err(Refusal::MayNotRemove));
    circle.act(VIEWER, first).map(drop)
}

#[test]
fn replayed_commands_and_grants_do_not_undo_a_revocation() -> Result<(), Refusal> {
    let mut circle = TestCircle::new();
    let grant = circle.grant(circle.terms(1, 5));
    circle.numbered(OWNER, 100, grant.clone())?;
    circle.numbered(VIEWER, 100, Action::Reserve(PICTURE))?;
    circle.numbered(OWNER, 101, circle.revocation())?;
    assert_eq!(circle.numbered(OWNER, 100, grant.clone()), Err(Refusal::Replayed));
    assert_eq!(circle.numbered(OWNER, 102, grant), Err(Refusal::Conflict));
    assert_eq!(circle.numbered(VIEWER, 100, Action::Reserve(PICTURE)), Err(Refusal::Revoked));
    assert_eq!(
        circle.numbered(VIEWER, 101, Action::Open { picture: PICTURE, ticket: 1, version: 1 }),
        Err(Refusal::Revoked)
    );
    Ok(())
}

#[test]
fn an_expired_grant_stays_expired_when_a_clock_goes_back() -> Result<(), Refusal> {
    let mut circle = TestCircle::new();
    circle.act(OWNER, circle.grant(Terms { until: Some(50), ..circle.terms(1, 5) }))?;
    for (now, outcome) in [(49, Ok(1)), (50, Err(Refusal::Expired)), (10, Err(Refusal::Expired))] {
        circle.now = now;
        assert_eq!(circle.look(), outcome);
    }
    Ok(())
}

#[test]
fn a_grant_serves_only_its_viewer_and_only_the_owner_decides() -> Result<(), Refusal> {
    let mut circle = TestCircle::new();
    circle.give(1, 5)?;
    assert_eq!(circle.act(OTHER, Action::Reserve(PICTURE)), Err(Refusal::NoGrant));
    assert_eq!(loan(&circle.state, circle.runs[OTHER].0), None);
    for action in
        [circle.grant(circle.terms(2, 99)), circle.revocation(), Action::Withdraw(PICTURE), Action::CopyStored(PICTURE)]
    {
        assert_eq!(circle.act(VIEWER, action), Err(Refusal::NotOwner));
    }
    let mut reserved = circle.act(VIEWER, Action::Reserve(PICTURE))?.expect("a reservation");
    let [owner, viewer, other] = [OWNER, VIEWER, OTHER].map(|person| circle.profiles[person].identity());
    let (picture, share) = (circle.picture(), reserved.cluster_share.clone());
    assert_eq!(reserved.grant.content_key(&picture, &viewer, &share), Some(owner.content_key(PICTURE)));
    assert_eq!(reserved.grant.content_key(&picture, &other, &share), None, "made for somebody else");
    assert_eq!(other.sign(reserved.grant.value.clone()).content_key(&picture, &viewer, &share), None, "forged");
    reserved.grant.value.terms.views = 99;
    assert_eq!(reserved.grant.content_key(&picture, &viewer, &share), None, "changed");
    Ok(())
}

#[test]
fn a_share_is_in_no_page_and_leaves_the_state_with_the_revocation() -> Result<(), Refusal> {
    let mut circle = TestCircle::new();
    circle.give(1, 5)?;
    let share = circle.act(VIEWER, Action::Reserve(PICTURE))?.expect("a reservation").cluster_share.clone();
    let has_share = |bytes: &[u8]| bytes.windows(32).any(|window| window == share.0);
    assert!(!has_share(&encode(&page(&circle.state, circle.runs[VIEWER].0, FeedCursor::default()))));
    let (mut before, mut after) = (Vec::new(), Vec::new());
    circle.state.snapshot(&mut before);
    circle.act(OWNER, circle.revocation())?;
    circle.state.snapshot(&mut after);
    assert!(has_share(&before) && !has_share(&after));
    Ok(())
}

#[test]
fn an_invitation_has_an_end_and_a_number_of_people() {
    let mut circle = TestCircle::new();
    for (now, outcome) in [(100, Err(Refusal::NotInvited)), (99, Ok(())), (99, Err(Refusal::NotInvited))] {
        circle.now = now;
        assert_eq!(circle.join(), outcome);
    }
    assert!(circle.attach(VIEWER).is_ok(), "a member needs no invitation");
}

#[test]
fn impossible_sizes_and_too_many_copies_are_refused() {
    let mut circle = TestCircle::new();
    let bad = Refusal::Malformed;
    for (size, piece_bytes, refusal) in
        [(1 << 63, 1 << 20, bad), (0, 1, bad), (5, 0, bad), (5, u32::MAX, bad), (401, 100, Refusal::NoSpace)]
    {
        let body = BodyInfo { size, piece_bytes, ..circle.picture().body };
        let picture = Picture { id: PictureId([2; 16]), body, ..circle.picture() };
        assert_eq!(circle.act(OWNER, Action::Publish(Box::new(picture))), Err(refusal));
    }
}

#[test]
fn long_lists_come_in_pages_and_forgotten_deletions_restart_the_feed() -> Result<(), Refusal> {
    let mut circle = TestCircle::new();
    let ids = || (0..10_001u128).map(|number| PictureId(number.to_le_bytes()));
    for id in ids() {
        circle.act(OWNER, Action::Publish(Box::new(Picture { id, copy: CopyState::None, ..circle.picture() })))?;
    }
    let (mut last, mut lengths) = (ChangePage { more: true, ..ChangePage::default() }, Vec::new());
    while last.more {
        last = page(&circle.state, circle.runs[VIEWER].0, last.next);
        lengths.push(last.changes.len());
    }
    assert!(lengths.len() > 2 && lengths.iter().sum::<usize>() == 10_005, "{lengths:?}");
    ids().try_for_each(|id| circle.act(OWNER, Action::Withdraw(id)).map(drop))?;
    let after = page(&circle.state, circle.runs[VIEWER].0, last.next);
    assert_eq!((after.restart, after.changes.len()), (true, 4));
    Ok(())
}

#[test]
fn a_snapshot_and_the_rest_of_the_log_equal_the_live_directory() {
    let snapshot = |state: &DirectoryState| {
        let mut bytes = Vec::new();
        state.snapshot(&mut bytes);
        bytes
    };
    let circle = TestCircle::new();
    for seed in 0..20 {
        let (mut live, mut restored) = (circle.state.clone(), circle.state.clone());
        let (mut rng, mut now) = (fastrand::Rng::with_seed(seed), 0);
        for index in 100..160 {
            let (version, ticket) =
                loan(&live, circle.runs[VIEWER].0).map_or((0, 0), |it| (it.terms().version, it.reserved));
            let (run, action) = match rng.u8(..30) {
                0 => (OWNER, Action::Withdraw(PICTURE)),
                1..3 => (OWNER, circle.revocation()),
                3..8 => (
                    OWNER,
                    circle.grant(Terms { until: Some(now + 2_000_000), ..circle.terms(version + 1, ticket + 2) }),
                ),
                8..12 => (rng.usize(VIEWER..=OTHER), Action::Request { picture: PICTURE, views: 3 }),
                12..21 => (VIEWER, Action::Reserve(PICTURE)),
                _ => (VIEWER, Action::Open { picture: PICTURE, ticket, version }),
            };
            now += rng.u64(..500_000);
            // Some numbers repeat, so that the sessions matter.
            let change = circle.command(run, index - rng.u64(..2), action);
            let (at, entry) = (LogId { index, term: 1 }, encode(&DirectoryEntry { now, copy_quota: None, change }));
            assert!(live.can_decode(&entry));
            assert_eq!(live.apply(at, &entry), restored.apply(at, &entry), "seed {seed}");
            if rng.bool() {
                let bytes = snapshot(&std::mem::take(&mut restored));
                restored.restore(index, &bytes).expect("its own");
            }
            assert!(live.hash() == restored.hash() && snapshot(&live) == snapshot(&restored), "seed {seed}");
        }
    }
}

#[test]
fn entries_and_snapshots_of_a_newer_version_are_noticed() {
    let (mut state, unknown) = (DirectoryState::default(), [0, 0, 99]);
    state.apply(LogId { index: 1, term: 1 }, &unknown);
    assert_eq!((state.can_decode(&unknown), state.undecodable()), (false, 1));
    assert!(state.restore(1, &[3, 0, 0]).is_err_and(|why| why.contains("written by a newer version")));
}
