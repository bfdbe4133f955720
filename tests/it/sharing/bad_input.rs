//! Wrong files, wrong names, and a cluster that is away.

use super::*;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

#[test]
fn hostile_files_in_the_folder_do_no_harm_and_a_restart_publishes_nothing_twice() {
    let scene = Scene::new("folder");
    let (_cloud, invitation, _) = scene.cloud(1);
    let names: [&[u8]; 6] =
        [b"a\n\x1b[2Jb", b"\xff\xfe", b"x\\..\\..\\evil", b"--help", "\u{202e}gnp.exe".as_bytes(), &[b'x'; 255]];
    for name in names.into_iter().chain([&b".hidden.png"[..], b"../private.png", b" "]) {
        scene.picture(Path::new("pictures").join(OsStr::from_bytes(name)), 8);
    }
    let bomb = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus/images/a-bomb");
    fs::copy(bomb, scene.0.join("pictures/bomb.png")).expect("a file");
    scene.shell(
        "cd pictures && mkfifo pipe && mkdir sub && ln -s ../private.png link && : >empty && truncate -s 1G huge",
    );
    let owner = scene.peer("owner", &format!("{invitation} --folder pictures"));
    let ids = || {
        Vec::from_iter(scene.ok("owner list")["pictures"].as_array().expect("a list").iter().map(|it| it["id"].clone()))
    };
    eventually("all pictures", || ids().len() == names.len());
    assert!(!scene.expect("owner list", 0, "").contains(['\x1b', '\u{202e}']));
    scene.expect("owner publish pictures/bomb.png", 1, "no picture that can be shown");
    scene.expect("owner publish pictures/pipe", 2, "regular file");

    let before = ids();
    drop(owner);
    scene.shell("touch pictures/*");
    let _owner = scene.peer("owner", "--folder pictures");
    scene.picture("pictures/last.png", 9);
    scene.shows("owner list", "last.png");
    scene.ok("owner publish private.png --title ../../../evil");
    let after = ids();
    assert!(after.len() == names.len() + 2 && before.iter().all(|id| after.contains(id)));
    assert!(after.iter().all(|id| scene.0.join(format!("owner/own/{}.body", text(id))).exists()));
}

#[test]
fn a_damaged_sealed_file_is_fetched_again_and_a_changed_grant_gives_no_view() {
    let scene = Scene::new("damaged");
    let (_cloud, invitation, _) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    let picture = scene.share("--views 4");
    let damages: [fn(&mut Vec<u8>); 4] = [
        |file| file.truncate(70_000),
        |file| file[16..16 + 2 * 65_552].rotate_left(65_552),
        |file| file[8..16].copy_from_slice(&(1u64 << 63).to_le_bytes()),
        |file| {
            let views = file.len() - 160;
            assert_eq!(std::mem::replace(&mut file[views], 99), 4);
        },
    ];
    for (view, damage) in (1..).zip(damages) {
        let path = scene.borrowed_file();
        let mut file = scene.read(&path);
        damage(&mut file);
        fs::write(&path, file).expect("a file");
        scene.expect(&format!("viewer inspect {}", path.display()), 1, "");
        scene.expect(&format!("viewer view a.png --out {view}.png"), 0, &format!("View {view} of 4"));
        assert!(scene.read(format!("{view}.png")) == picture);
    }
    scene.expect("viewer view a.png --out 5.png", 1, "all 4 granted views are used");
}

#[test]
fn a_typing_error_and_a_stolen_name_are_noticed() {
    let scene = Scene::new("names");
    let (_cloud, invitation, _) = scene.cloud(1);
    scene.expect(&format!("owner {}{}", &invitation[..60], &invitation[61..]), 2, "typing error");
    scene.expect("owner --folder missing", 2, "create the folder first");
    assert!(!scene.0.join("owner").exists());
    let dead = scene.start("peer --profile dead").wait_for("up");
    scene.expect(&format!("viewer --invitation {} --timeout 1s", text(&dead["invitation"])), 4, "does not answer");
    scene.expect("owner list", 4, "no peer is running");
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 1");
    let _impostor = scene.peer("impostor", &format!("{invitation} --name viewer"));
    scene.expect("impostor view a.png --out b.png", 1, "no views of this picture were granted");
    scene.expect("owner grant a.png viewer --views 1", 2, "ambiguous");
    assert_ne!(scene.ok("impostor code owner")["safety_number"], scene.ok("viewer code owner")["safety_number"]);
}

#[test]
fn a_peer_drops_a_command_that_was_given_up_during_its_pause() {
    let scene = Scene::new("paused-peer");
    let (_cloud, invitation, _) = scene.cloud(1);
    let [owner, _viewer] = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 1");
    owner.signal(Signal::STOP);
    scene.expect("owner revoke a.png viewer --timeout 1s", 3, "");
    owner.signal(Signal::CONT);
    std::thread::sleep(std::time::Duration::from_secs(2));
    scene.expect("viewer view a.png --out b.png", 0, "View 1 of 1");
}

#[test]
fn a_peer_drops_a_grant_that_was_given_up_while_the_cluster_hung() {
    let scene = Scene::new("hung-grant");
    let (_cloud, invitation, nodes) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 1");
    signal(&nodes[0], Signal::STOP);
    let given_up = scene.start("peer --profile owner grant a.png viewer --views 50");
    // Nothing shows that the peer has begun. If it has not, the test passes without proving much.
    std::thread::sleep(std::time::Duration::from_secs(2));
    drop(given_up);
    signal(&nodes[0], Signal::CONT);
    eventually("the cluster answers", || scene.run("peer --profile owner status").0 == 0);
    // A change keeps the number of views, and reaches the cluster after each earlier command of the peer.
    scene.expect("owner change a.png viewer --save", 0, "0 of 1 used");
    scene.expect("viewer view a.png --out b.png", 0, "View 1 of 1");
}

#[test]
fn two_commands_that_grant_all_requests_grant_each_once() {
    let scene = Scene::new("twice-all");
    let (_cloud, invitation, nodes) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 1");
    scene.ok("viewer request a.png");
    signal(&nodes[0], Signal::STOP);
    let outcomes = std::thread::scope(|scope| {
        let grant = || scene.run("peer --profile owner grant --all --views 4 --save --json");
        let commands = [scope.spawn(grant), scope.spawn(grant)];
        // Both should list the request before either grants it.
        std::thread::sleep(std::time::Duration::from_secs(2));
        signal(&nodes[0], Signal::CONT);
        commands.map(|command| command.join().expect("no panic"))
    });
    let grants = outcomes.iter().filter(|(status, said)| *status == 0 && said.contains("\"picture\""));
    assert_eq!(grants.count(), 1, "{outcomes:?}");
    scene.expect("viewer view a.png --out b.png", 0, "View 1 of 4");
}

#[test]
fn a_form_may_grant_behind_a_form_that_revokes() {
    use std::io::Write;
    let (scene, port) = (Scene::new("revoke-grant"), crate::process::Port::keep());
    let (_cloud, invitation, nodes) = scene.cloud(1);
    let _peers =
        [scene.peer("owner", &format!("{invitation} --http {}", port.address)), scene.peer("viewer", &invitation)];
    scene.share("--views 1");
    let (grant, token) = (scene.ok("owner list")["grants"][0].clone(), scene.read("owner/pages.token"));
    let (picture, viewer, token) = (text(&grant["picture"]), text(&grant["viewer"]), String::from_utf8(token).unwrap());
    let body = format!("picture={picture}&person={viewer}&version={}&views=5", grant["version"]);
    signal(&nodes[0], Signal::STOP);
    for verb in ["revoke", "grant"] {
        let mut page = std::net::TcpStream::connect(port.address).unwrap();
        let head = format!("host: localhost\r\nauthorization: Bearer {}\r\nconnection: close", token.trim());
        write!(page, "POST /pictures/{verb} HTTP/1.1\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
            .unwrap();
        let response = std::io::read_to_string(page).unwrap();
        assert!(response.starts_with("HTTP/1.1 303"), "{response}");
    }
    signal(&nodes[0], Signal::CONT);
    // The earlier grant has allowed saving, but this form has no field `save`.
    scene.shows("viewer list", "0 of 5 used, no saving");
}

#[test]
fn a_late_form_undoes_no_later_decision() {
    use std::io::Write;
    let (scene, port) = (Scene::new("late-form"), crate::process::Port::keep());
    let (_cloud, invitation, _) = scene.cloud(1);
    let _peers =
        [scene.peer("owner", &format!("{invitation} --http {}", port.address)), scene.peer("viewer", &invitation)];
    scene.share("--views 1");
    let token = String::from_utf8(scene.read("owner/pages.token")).unwrap();
    let grant = || scene.ok("owner list")["grants"][0].clone();
    let (picture, viewer) = (text(&grant()["picture"]).to_owned(), text(&grant()["viewer"]).to_owned());
    let send = |method: &str, path: &str, body: &str| {
        let mut page = std::net::TcpStream::connect(port.address).unwrap();
        let head = format!("host: localhost\r\nauthorization: Bearer {}\r\nconnection: close", token.trim());
        write!(page, "{method} {path} HTTP/1.1\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        std::io::read_to_string(page).unwrap()
    };
    let fields = format!("picture={picture}&person={viewer}");
    let show = |verb: &str| {
        let dialog = send("GET", &format!("/pictures/{verb}?{fields}"), "");
        dialog.split(r#"name="version" value=""#).nth(1).and_then(|rest| rest.split('"').next()).unwrap().to_owned()
    };
    let post = |verb: &str, version: &str| {
        let response = send("POST", &format!("/pictures/{verb}"), &format!("{fields}&version={version}&views=5"));
        assert!(response.starts_with("HTTP/1.1 303"), "{response}");
        eventually("the form has ended", || send("GET", "/pictures.json", "").contains(r#""pending":0"#));
        (grant()["status"] == "revoked", grant()["views"].as_u64())
    };
    let before_grant = show("revoke");
    scene.ok(&format!("owner grant {picture} viewer --views 2"));
    assert_eq!(post("revoke", &before_grant), (false, Some(2)));
    let before_revocation = show("share");
    assert_eq!(post("revoke", &show("revoke")), (true, Some(2)));
    assert_eq!(post("grant", &before_revocation), (true, Some(2)));
    assert_eq!(post("grant", &show("share")), (false, Some(5)));
}

#[test]
fn without_a_majority_lists_are_old_and_nothing_is_counted_or_deleted() {
    let scene = Scene::new("minority");
    let (_cloud, invitation, nodes) = scene.cloud(3);
    let [_owner, viewer] = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 1");
    let file = scene.borrowed_file();
    let grant = scene.read(&file).into_iter().rev().skip(12).take(64).rev().collect::<Vec<_>>();
    let saved = || fs::read(scene.0.join("viewer/directory.cache")).unwrap_or_default();
    eventually("the saved lists", || saved().windows(64).any(|window| window == grant));
    nodes[1..].iter().for_each(|node| signal(node, Signal::STOP));
    drop(viewer);
    let _viewer = scene.peer("viewer", "");
    assert!(scene.expect("viewer list", 0, "The cluster does not answer").contains("0 of 1 used"));
    for command in
        ["viewer view a.png --out b.png", "viewer status", "owner revoke a.png viewer", &format!("new {invitation}")]
    {
        scene.expect(&format!("{command} --timeout 1s"), 4, "the cluster does not answer");
    }
    assert!(file.exists());
    signal(&nodes[1], Signal::CONT);
    scene.expect("viewer view a.png --out b.png", 0, "View 1 of 1");
}

#[test]
fn what_a_newer_version_has_written_is_not_called_damaged() {
    let scene = Scene::new("newer");
    scene.shell("mkdir owner && printf NWPROFILE2xyz >owner/identity && printf NWPICT02 >a && printf xNWGRANT2 >b");
    let (status, said) = scene.run("peer --profile owner --timeout 1s");
    assert!(status != 0 && said.contains("written by a newer version"), "{said}");
    assert_eq!(scene.read("owner/identity"), b"NWPROFILE2xyz");
    for file in ["a", "b"] {
        scene.expect(&format!("viewer inspect {file}"), 1, "written by a newer version");
    }
    scene.expect("viewer --invitation nw2abc", 2, "use a newer program");
}
