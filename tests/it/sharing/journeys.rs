//! The things that people do. The simulator has the journey of a hundred people.

use super::*;

#[test]
fn a_picture_from_the_folder_is_requested_granted_and_viewed_twice() {
    let scene = Scene::new("first");
    let (_cloud, invitation, _) = scene.cloud(3);
    let _peers = [scene.peer("owner", &format!("{invitation} --folder pictures")), scene.peer("viewer", &invitation)];
    let picture = scene.picture("pictures/a.png", 700);
    scene.shows("viewer list", "a.png");
    scene.expect("viewer view a.png --out 0.png", 1, "no views of this picture were granted");
    scene.ok("viewer request a.png --views 3");
    scene.shows("owner inbox", "for 3 views of a.png");
    let codes = ["owner code viewer", "viewer code owner"].map(|command| scene.ok(command));
    assert_eq!(text(&codes[0]["safety_number"]), text(&codes[1]["safety_number"]));
    scene.ok("owner grant a.png viewer --views 2 --save");
    // After an unknown outcome, people repeat a request that may be granted already.
    scene.expect("viewer request a.png --views 3", 0, "You still have 2 views");
    scene.shows("owner inbox", "viewer still has 2 views");
    scene.ok("viewer take-back a.png");
    for view in 1..=2 {
        scene.expect(&format!("viewer view a.png --out {view}.png"), 0, &format!("View {view} of 2"));
        assert!(scene.read(format!("{view}.png")) == picture);
    }
    scene.expect("viewer view a.png --out 3.png", 1, "all 2 granted views are used");
    assert!(!scene.0.join("3.png").exists());
    scene.shows("viewer list", "2 of 2 used");
    scene.shows("owner list", "2 of 2 used, deleted on 1 of 1 devices");

    scene.expect("owner withdraw a.png", 2, "remove its file from the folder");
    scene.shell("rm pictures/a.png");
    eventually("the withdrawal", || {
        !scene.expect("viewer list", 0, "").contains("a.png") && scene.files("owner/own").is_empty()
    });
}

#[test]
fn the_owner_and_the_viewer_are_never_online_together() {
    let scene = Scene::new("away");
    let (_cloud, invitation, _) = scene.cloud(3);
    let owner = scene.peer("owner", &invitation);
    let pictures = [scene.picture("a.png", 700), scene.picture("b.png", 9), scene.picture("c.png", 10)];
    scene.ok("owner publish a.png b.png c.png");
    drop(owner);
    let viewer = scene.peer("viewer", &invitation);
    scene.ok("viewer request a.png b.png c.png");
    drop(viewer);

    let owner = scene.peer("owner", "");
    eventually("three requests", || scene.ok("owner inbox")["requests"].as_array().map(Vec::len) == Some(3));
    scene.ok("owner grant a.png viewer --save");
    scene.ok("owner deny b.png viewer");
    drop(owner);
    let _viewer = scene.peer("viewer", "");
    scene.ok("viewer take-back c.png");
    scene.expect("viewer take-back b.png", 1, "no such request");
    scene.ok("viewer view a.png --out seen.png");
    assert!(scene.read("seen.png") == pictures[0]);
}

#[test]
#[ignore = "slow"]
fn kills_during_a_look_never_give_an_additional_view() {
    const VIEWS: usize = 20;
    let scene = Scene::new("kills");
    let (cloud, invitation, mut nodes) = scene.cloud(3);
    let mut peers = ["owner", "viewer"].map(|name| Some(scene.peer(name, &invitation)));
    scene.share(&format!("--views {VIEWS}"));
    scene.ok("viewer view a.png --out pictures/first");
    let began = Instant::now();
    scene.ok("viewer view a.png --out pictures/second");
    let (one_look, mut unknown) = (began.elapsed(), 0);
    for round in 0..15 {
        let (victim, node) = (round % 3, round / 3 % 3);
        let status = std::thread::scope(|scope| {
            let look = scope.spawn(|| scene.run(&format!("peer --profile viewer view a.png --out pictures/{round}")));
            std::thread::sleep(one_look * round as u32 / 15);
            if victim < 2 {
                peers[victim] = None
            } else {
                signal(&nodes[node], Signal::KILL)
            }
            look.join().expect("no panic")
        });
        assert!(status.0 == 0 || victim == 1, "only the viewer's own crash can end a look: {status:?}");
        unknown += usize::from(status.0 == 3);
        match victim {
            2 => nodes[node] = cloud.wait_for("up"),
            _ => peers[victim] = Some(scene.peer(["owner", "viewer"][victim], "")),
        }
    }
    let look = |number| scene.run(&format!("peer --profile viewer view a.png --out pictures/rest-{number}")).0;
    assert_eq!((0..=VIEWS).map(look).find(|status| *status != 0), Some(1));
    let displayed = scene.files("pictures").len();
    assert!((VIEWS - unknown..=VIEWS).contains(&displayed), "{displayed} displays, {unknown} unknown outcomes");
    scene.shows("owner list", "20 of 20 used");
}

#[test]
fn only_a_display_costs_a_view() {
    let scene = Scene::new("free");
    let (_cloud, invitation, nodes) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 1");
    scene.ok("owner change a.png viewer --no-save");
    scene.borrowed_file();
    for command in ["viewer list", "viewer inbox", "viewer people", "owner view a.png --out own.png"] {
        scene.ok(command);
    }
    scene.expect("viewer view a.png --out b.png", 1, "does not allow saving");
    scene.ok("owner change a.png viewer --save");
    for destination in ["", "--out missing/b.png", "--out own.png"] {
        scene.expect(&format!("viewer view a.png {destination}"), 2, "nothing was counted");
    }
    // The first write fails: for a limit on the size of files, and then for a pipe whose reader is gone.
    let view = format!("'{PROGRAM}' peer --profile viewer --timeout 60s view a.png --out");
    scene.shell(&format!("trap '' XFSZ; ulimit -f 0; {view} b.png 2>&1 | grep 'nothing was counted'"));
    assert_eq!(scene.ok("owner list")["grants"][0]["used"], 0);
    scene.shell("mkfifo pipe");
    signal(&nodes[0], Signal::STOP);
    std::thread::scope(|scope| {
        let look = scope.spawn(|| scene.expect("viewer view a.png --out pipe", 1, "keeps the view for the next look"));
        drop(File::open(scene.0.join("pipe")));
        signal(&nodes[0], Signal::CONT);
        look.join().expect("no panic");
    });
    scene.shows("viewer status", "a.png: a counted view waits");
    assert_eq!(scene.ok("viewer view a.png --out b.png")["view"], 1);
}

#[test]
fn devices_copied_profiles_and_restored_profiles_share_the_views() {
    let scene = Scene::new("devices");
    let (_cloud, invitation, _) = scene.cloud(1);
    let [_owner, viewer] = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 5");
    scene.borrowed_file();
    scene.expect("viewer", 1, "another peer is running with this profile");
    let _phone = scene.peer("phone", &format!("--invitation {}", text(&scene.ok("viewer add-device")["invitation"])));
    viewer.stop();
    scene.shell("cp -r viewer copy && cp -r viewer backup");
    let _peers = ["viewer", "copy"].map(|name| scene.peer(name, ""));
    std::thread::scope(|scope| {
        for device in ["viewer", "copy", "phone"] {
            let scene = &scene;
            let look = move |number| {
                drop(scene.run(&format!("peer --profile {device} view a.png --out pictures/{device}{number}")))
            };
            scope.spawn(move || (0..4).for_each(look));
        }
    });
    assert_eq!(scene.files("pictures").len(), 5);
    let _restored = scene.peer("backup", "");
    scene.expect("backup view a.png --out again.png", 1, "all 5 granted views are used");
    eventually("the deletion", || scene.files("backup/borrowed").is_empty());
}

#[test]
fn a_revocation_closes_the_picture_and_reaches_a_viewer_who_was_away() {
    let scene = Scene::new("revoke");
    let (_cloud, invitation, _) = scene.cloud(1);
    let [_owner, viewer] = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 1");
    scene.borrowed_file();
    drop(viewer);
    scene.expect("owner revoke a.png viewer", 0, "deleted on 0 of 1 devices");
    let _viewer = scene.peer("viewer", "");
    scene.shows("owner list", "revoked, deleted on 1 of 1 devices");
    assert!(scene.files("viewer/borrowed").is_empty());

    scene.ok("owner grant a.png viewer --views 1");
    // `script` gives the command a terminal.
    let view = format!("'{PROGRAM}' peer --profile viewer view a.png --timeout 60s");
    let mut terminal = Command::new("script");
    terminal.current_dir(&scene.0).args(["-qefc", &view, "screen"]).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut terminal = Server { child: terminal.spawn().expect("`script` is installed"), events: channel().1 };
    let screen = || fs::read_to_string(scene.0.join("screen")).unwrap_or_default();
    eventually("the picture", || screen().contains("View 1 of 1"));
    scene.ok("owner revoke a.png viewer");
    eventually("the end", || terminal.child.try_wait().expect("a child").is_some());
    assert!(screen().split("\x1b[?1049l").nth(1).is_some_and(|after| after.contains("its owner has taken it back")));
}

#[test]
fn a_stopped_owner_blocks_nothing() {
    let scene = Scene::new("stopped");
    let (_cloud, invitation, _) = scene.cloud(1);
    let [owner, viewer] = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    drop(viewer);
    let picture = scene.share("--views 1");
    owner.signal(Signal::STOP);
    let _viewer = scene.peer("viewer", "");
    for command in ["list", "request a.png", "take-back a.png", "view a.png --out b.png"] {
        scene.ok(&format!("viewer {command}"));
    }
    assert!(scene.read("b.png") == picture);
}

#[test]
fn without_a_grant_only_the_cover_is_visible() {
    let scene = Scene::new("cover");
    let (_cloud, invitation, _) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    let (picture, cover) = (scene.picture("a.png", 40), scene.picture("cover.png", 200));
    scene.expect("owner publish cover.png --cover a.png", 2, "use a larger cover");
    scene.ok("owner publish a.png --cover cover.png --no-copy");
    scene.expect("viewer view a.png --out b.png", 1, "`view --cover` shows the cover");
    scene.ok("viewer view a.png --cover --out shown.png");
    scene.ok("owner grant a.png viewer --views 1 --save");
    let pixels = |png: &[u8]| Cover::read(png, &Default::default(), false).expect("an ordinary picture").pixels;
    for file in [scene.read("shown.png"), scene.read(scene.borrowed_file())] {
        assert!(pixels(&file).iter().map(|value| value >> 1).eq(pixels(&cover).iter().map(|value| value >> 1)));
    }
    scene.ok("viewer view a.png --out b.png");
    assert!(scene.read("b.png") == picture);
}

#[test]
fn the_first_person_runs_the_cluster_and_removes_a_member() {
    let scene = Scene::new("founder");
    let owner = scene.start("peer --profile owner");
    let invitation = format!("--invitation {}", text(&owner.wait_for("up")["invitation"]));
    let _peers = ["viewer", "third"].map(|name| scene.peer(name, &invitation));
    scene.shows("viewer people", "runs a node of the cluster");
    scene.share("--views 2");
    scene.borrowed_file();
    scene.expect("viewer remove third", 1, "only the person who joined the circle first");
    scene.ok("owner remove viewer");
    eventually("the deletion", || scene.files("viewer/borrowed").is_empty());
    scene.expect("viewer view a.png --out b.png", 1, "you were removed");
    scene.expect(&format!("newcomer {invitation}"), 1, "ask for a new one");

    owner.stop();
    let _owner = scene.peer("owner", "");
    scene.ok("owner publish a.png --title after");
    let _newcomer = scene.peer("newcomer", &format!("--invitation {}", text(&scene.ok("third invite")["invitation"])));
    for title in ["a.png", "after"] {
        scene.shows("third list", title);
        scene.shows("newcomer list", title);
    }

    assert_eq!(scene.ok("third people")["people"][0]["key_trust"], "signed");
    scene.expect("third hand-over newcomer", 1, "only the person who joined the circle first");
    scene.ok("owner hand-over third");
    scene.expect("owner remove newcomer", 1, "or who was handed that role");
    scene.ok("third remove owner");
}
