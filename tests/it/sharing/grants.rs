//! What a grant allows by default, and what its repetition does.

use super::*;
use nodewright::sharing::{GrantOptions, Peer, PeerOptions, Refusal, SharingError};

#[test]
fn only_a_grant_that_says_so_allows_saving() {
    let scene = Scene::new("saving");
    let (_cloud, invitation, _) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.picture("a.png", 9);
    scene.ok("owner publish a.png");
    scene.ok("viewer request a.png");
    scene.ok("owner grant a.png viewer");
    scene.expect("viewer view a.png --out copy.png", 1, "does not allow saving");
    assert!(!scene.0.join("copy.png").exists());
    for (command, may_save) in [
        ("change a.png viewer --views 2", false),
        ("grant a.png viewer --views 2 --save", true),
        ("change a.png viewer --views 3", true),
        ("grant a.png viewer --views 2", false),
        ("grant a.png viewer --views 2 --no-save", false),
    ] {
        scene.ok(&format!("owner {command}"));
        assert_eq!(scene.ok("owner list")["grants"][0]["may_save"], may_save, "{command}");
    }
}

#[test]
fn a_repeated_request_or_grant_adds_no_views() {
    let scene = Scene::new("repeated");
    let (_cloud, invitation, _) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.picture("a.png", 9);
    scene.ok("owner publish a.png");
    for _ in 0..2 {
        scene.ok("viewer request a.png --views 3");
        scene.ok("owner grant --all --save");
    }
    scene.expect("viewer view a.png --out 1.png", 0, "View 1 of 3");
    for _ in 0..2 {
        scene.ok("owner grant a.png viewer --views 4 --save");
    }
    scene.expect("viewer view a.png --out 2.png", 0, "View 2 of 5. 3 left");
}

#[test]
fn a_program_grants_by_the_same_rules() -> Result<(), SharingError> {
    let scene = Scene::new("program-grants");
    let options = |profile: &str| PeerOptions::from(scene.0.join(profile)).timeout(crate::wait::HANG);
    let owner = Peer::start(options("owner"))?;
    let viewer = Peer::start(options("viewer").invitation(owner.invite(1, DEADLINE * 10)?))?;
    let picture = owner.publish(scene.picture("a.png", 9), "a")?;
    owner.grant(picture, viewer.id(), 2)?;
    assert_eq!(viewer.look_to_save(picture), Err(Refusal::SavingForbidden.into()));
    assert_eq!(viewer.look(picture)?.view, Some((1, 2)));
    for _ in 0..2 {
        owner.grant(picture, viewer.id(), GrantOptions::from(2).may_save(true))?;
    }
    assert_eq!(viewer.look_to_save(picture)?.view, Some((2, 3)));
    viewer.stop();
    owner.stop();
    Ok(())
}
