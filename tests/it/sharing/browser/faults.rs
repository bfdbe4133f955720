//! The page while people are away and processes fail.

use super::*;

#[test]
#[ignore = "needs Chromium"]
fn requests_and_revocations_wait_for_people_and_old_numbers_are_marked() {
    let (scene, browser) = (Scene::new("page-away"), Browser::start());
    let [cloud, owner, viewer] = scene.two_people();
    for name in ["a.png", "b.png", "c.png"] {
        scene.picture(name, 20);
    }
    scene.ok("owner publish a.png b.png c.png --no-copy");
    drop(owner);
    let tab = browser.open(&scene.login("viewer"));
    tab.wait_for_text("#others", "c.png");
    click(&tab, &["a.png", "b.png", "c.png", "Ask"]);
    tab.wait_for("document.querySelectorAll('#waiting li').length === 3");
    drop(viewer);

    let owner = scene.peer("owner", HTTP);
    let owners_tab = browser.open(&scene.login("owner"));
    for (waiting, button) in [(3, "Grant viewer: a.png"), (2, "Deny viewer: b.png")] {
        owners_tab.wait_for(&format!("document.querySelectorAll('#inbox li').length === {waiting}"));
        owners_tab.click_named(button);
    }
    owners_tab.wait_for_text("#history", "You denied");
    assert_eq!(owners_tab.focused(), "Views for viewer of c.png");

    // The picture cannot arrive from a stopped owner, but the page goes on. `bench pages` measures how fast.
    owner.signal(Signal::STOP);
    let viewer = scene.peer("viewer", HTTP);
    tab.goto(&scene.login("viewer"));
    click(&tab, &["Look at a.png", "Look now"]);
    tab.wait_for_text("dialog", "owner has to be online");
    tab.record("pictures-waiting");
    click(&tab, &["Cancel", "Take back c.png"]);
    tab.wait_for("!document.querySelector('#waiting')");
    owner.signal(Signal::CONT);
    eventually("the file", || scene.ok("owner list")["grants"][0]["devices"] == 1);
    owners_tab.wait_for_text("h1", "Nobody waits for you.");

    drop(viewer);
    // The pause was as long as this machine is slow. After a long one, a peer takes forms only on new connections.
    let other_browser = Browser::start();
    let other_tab = other_browser.open(&scene.login("owner"));
    click(&other_tab, &["Revoke viewer: a.png", "Revoke"]);
    owners_tab.wait_for_text("#grants", "deleted on 0 of 1 devices");
    let _viewer = scene.peer("viewer", "");
    owners_tab.wait_for_text("#grants", "deleted on 1 of 1 devices");
    assert_eq!((scene.files("viewer/borrowed").len(), scene.used("owner")), (0, 0));

    drop(cloud);
    owners_tab.wait_for_text(".verdict", "Numbers are as of");
    owners_tab.wait_for_text(".old #grants", "revoked, 0 used");
    owners_tab.record("pictures-cluster-away");
}

/// The kills follow the click. The simulator kills between all steps of the protocol.
#[test]
#[ignore = "needs Chromium"]
fn kills_devices_and_copied_profiles_never_give_an_additional_view() {
    let (scene, browser) = (Scene::new("page-kills"), Browser::start());
    let (_cloud, invitation, nodes) = scene.cloud(3);
    let [owner, viewer] = ["owner", "viewer"].map(|name| scene.peer(name, &format!("{invitation} {HTTP}")));
    scene.share("--views 4");
    let tab = browser.open(&scene.login("viewer"));
    let connected_to = scene.ok("viewer status")["connected_to"].take();
    let node = nodes.iter().find(|node| node["listen"] == connected_to).expect("the viewer's node");
    let kills: [&dyn Fn(); 2] = [&|| owner.signal(Signal::KILL), &|| signal(node, Signal::KILL)];
    for (used, kill) in (1..).zip(kills) {
        click(&tab, &["Look at a.png", "Look now"]);
        kill();
        tab.wait_for(PICTURE_WIDTH);
        tab.click_named("Close");
        assert_eq!(scene.used("viewer"), used);
    }

    // The viewer dies while its look waits for the cluster.
    let others = || nodes.iter().filter(|other| *other != node);
    others().for_each(|other| signal(other, Signal::STOP));
    click(&tab, &["Look at a.png", "Look now"]);
    tab.wait_for_text("dialog", "Waiting for the picture");
    drop(viewer);
    others().for_each(|other| signal(other, Signal::CONT));
    tab.wait_for_text("dialog", "Your peer does not answer");

    scene.shell("cp -r viewer copy");
    let _peers = ["viewer", "copy"].map(|name| scene.peer(name, HTTP));
    let _phone =
        scene.peer("phone", &format!("{HTTP} --invitation {}", text(&scene.ok("viewer add-device")["invitation"])));
    let tabs = ["viewer", "copy", "phone"].map(|profile| browser.open(&scene.login(profile)));
    for tab in &tabs {
        tab.wait_for_text(".stack:not(.old) #borrowed", "2 of 4 views left");
        tab.click_named("Look at a.png");
        tab.wait_for_text("dialog", "2 remaining views");
    }
    tabs.iter().for_each(|tab| tab.click_named("Look now"));
    let ended = format!("{PICTURE_WIDTH} || document.querySelector('dialog').innerText.includes('views are used')");
    assert_eq!(tabs.iter().filter(|tab| tab.wait_for(&ended) == 220).count(), 2);
    assert_eq!(scene.used("phone"), 4);
}
