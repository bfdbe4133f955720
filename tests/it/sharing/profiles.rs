//! Profiles that were copied, put back, or have lost a file.

use super::Scene;
use nodewright::sharing::{Peer, PeerOptions};
use std::time::Duration;

const TIMEOUT: Duration = crate::process::DEADLINE;

fn options(scene: &Scene, profile: &str) -> PeerOptions {
    PeerOptions::from(scene.0.join(profile)).timeout(TIMEOUT)
}

fn titles(peer: &Peer) -> Vec<String> {
    peer.refresh().expect("the cluster answers");
    let mut titles = Vec::from_iter(peer.catalog().expect("loaded").pictures.iter().map(|it| it.title.clone()));
    titles.sort();
    titles
}

#[test]
fn a_guest_that_was_away_while_an_older_cluster_was_put_back_gets_its_lists() {
    let (scene, port) = (Scene::new("put-back"), crate::process::Port::keep());
    let picture = scene.picture("a.png", 8);
    let owners_options = || options(&scene, "owner").cluster_listen(port.address.to_string());
    let start_owner = || crate::wait::for_port(|| Peer::start(owners_options())).expect("starts");
    let owner = start_owner();
    let invitation = owner.invite(1, TIMEOUT).expect("invited");
    let guest = Peer::start(options(&scene, "guest").invitation(invitation)).expect("it joins");
    owner.stop();
    scene.shell("cp -a owner copy");
    let owner = start_owner();
    owner.publish(picture.clone(), "lost").expect("published");
    assert_eq!(titles(&guest), ["lost"]);
    let saved = || std::fs::metadata(scene.0.join("guest/directory.cache")).map_or(0, |it| it.len());
    let owner_saved = || std::fs::metadata(scene.0.join("copy/directory.cache")).map_or(0, |it| it.len());
    crate::wait::eventually("the guest has saved the picture", || saved() > owner_saved() + 100);
    [guest, owner].iter().for_each(Peer::stop);

    scene.shell("rm -r owner && mv copy owner");
    let owner = start_owner();
    for title in ["a", "b", "c", "d"] {
        owner.publish(picture.clone(), title).expect("published");
    }
    let guest = Peer::start(options(&scene, "guest")).expect("it starts");
    crate::wait::eventually("the lists are those of the cluster", || titles(&guest) == ["a", "b", "c", "d"]);
    [guest, owner].iter().for_each(Peer::stop);
}

#[test]
fn a_guest_ignores_the_cluster_of_a_failed_start_and_refuses_a_profile_without_keys() {
    let scene = Scene::new("leftovers");
    let owner = Peer::start(options(&scene, "owner")).expect("it starts");
    scene.shell("mkdir -m 700 guest guest/cluster");
    let invitation = owner.invite(1, TIMEOUT).expect("invited");
    Peer::start(options(&scene, "guest").invitation(invitation)).expect("it joins").stop();
    let guest = Peer::start(options(&scene, "guest")).expect("it starts");
    assert_eq!(guest.refresh(), Ok(()));
    crate::wait::eventually("the lists are saved", || scene.0.join("guest/directory.cache").exists());
    [guest, owner].iter().for_each(Peer::stop);

    scene.shell("rm guest/identity");
    let refused = Peer::start(options(&scene, "guest")).map(|peer| peer.stop()).expect_err("no new person");
    assert!(refused.to_string().contains("this profile was in use"), "{refused}");
}
