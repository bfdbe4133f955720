//! Sharing by keyboard, by mouse, and without scripts.

use super::*;

#[test]
#[ignore = "needs Chromium"]
fn a_first_share_works_by_keyboard_and_leaves_no_trace_in_the_browser() {
    let (scene, browser) = (Scene::new("page-first"), Browser::start());
    let _servers = scene.two_people();
    let [owner, viewer] = ["owner", "viewer"].map(|profile| browser.open(&scene.login(profile)));
    let picture = scene.picture("pictures/SecretTitle", 200);
    fill(&viewer, "Find in: Pictures of others", "SecretTitle");
    viewer.wait_for_text("#others", "1 to 1 of 1 found");
    press(&viewer, "SecretTitle", "Space");
    fill(&viewer, "Views of each", "3");
    viewer.press("Enter");

    owner.wait_for_text("h1", "viewer would like to see pictures of yours.");
    owner.wait_for_text("#inbox", "for 3 views");
    owner.wait_for("document.querySelector('#inbox img').naturalWidth");
    press(&viewer, "Compare codes with owner", "Enter");
    viewer.wait_for_text("dialog", &owner.text("#inbox .code"));
    viewer.press("Escape");
    owner.check_page();
    fill(&owner, "Views for viewer", "2");
    let grant = fields(&owner, "#inbox form");
    press(&owner, "Grant viewer", "Enter");
    eventually("the focus on the headline", || owner.focused() == "Nobody waits for you.");
    post(&owner, "grant", &grant);
    owner.wait_for_text("#notices", "already given");

    // A second tab keeps its question open, for a third look.
    let late = browser.open(&scene.login("viewer"));
    press(&late, "Look at SecretTitle", "Enter");
    late.wait_for_text("dialog", "2 remaining views");
    for (price, count) in [("one of your 2 remaining views", "View 1 of 2"), ("your last view", "View 2 of 2")] {
        press(&viewer, "Look at SecretTitle", "Enter");
        viewer.wait_for_text("dialog", price);
        assert_eq!(viewer.focused(), "Not now");
        viewer.press("Shift+Tab");
        viewer.press("Enter");
        assert_eq!(viewer.wait_for(PICTURE_WIDTH), 200);
        viewer.wait_for_text("dialog", count);
        viewer.press("Escape");
        assert_eq!(viewer.eval(PICTURE_WIDTH), 0);
    }
    press(&late, "Look now", "Enter");
    late.wait_for_text("dialog", "All 2 granted views are used");
    viewer.wait_for_text("#borrowed", "2 of 2 used");
    owner.wait_for_text("#grants", "2 of 2 used");
    assert_eq!(scene.used("owner"), 2);
    viewer.check_page();

    // The tabs stay open, so Chromium also saves their state. `strangers` searches the other disks and the traffic.
    browser.quit();
    let utf16: Vec<u8> = "SecretTitle".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let pixels = picture[1000..].windows(16).find(|part| !part.contains(&b'\n')).expect("a part");
    let secrets = [b"SecretTitle", &utf16[..], pixels].join(&b'\n');
    assert_ne!(files_with(&scene, &scene.0.join("pictures"), &secrets), "", "the search finds the original");
    assert_ne!(files_with(&scene, browser.profile(), "Pictures · Nodewright".as_bytes()), "", "the history is on disk");
    for folder in [browser.profile(), &scene.0.join("viewer"), &scene.0.join("owner")] {
        assert_eq!(files_with(&scene, folder, &secrets), "");
    }
}

/// Returns the names of the files that contain one of the `lines`. A search in a debug build would take seconds.
fn files_with(scene: &Scene, folder: &Path, lines: &[u8]) -> String {
    fs::write(scene.0.join("patterns"), lines).expect("a file");
    let found =
        Command::new("grep").env("LC_ALL", "C").arg("-ralFf").arg(scene.0.join("patterns")).arg(folder).output();
    String::from_utf8_lossy(&found.expect("grep runs").stdout).into()
}

#[test]
#[ignore = "needs Chromium"]
fn only_look_now_spends_a_view_and_a_revocation_closes_the_picture() {
    let (scene, browser) = (Scene::new("page-free"), Browser::start());
    let _servers = scene.two_people();
    let [owner, viewer] = ["owner", "viewer"].map(|profile| browser.open(&scene.login(profile)));
    let tiff = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus/images/a-tiff");
    owner.click_named("Choose a picture");
    owner.choose_files("[type=file]", &[&tiff, &scene.0.join("log")]);
    owner.click_named("Put up");
    owner.wait_for_text("#notices", "Adding log: This file is no picture");
    click(&owner, &["Dismiss", "Share a-tiff"]);
    fill(&owner, "Views for viewer", "5");
    owner.click_named("Share");
    look(&owner, "a-tiff");
    owner.click_named("Close");

    // The second half of a double click lands on the new button.
    viewer.click_named("Look at a-tiff");
    let pass = fields(&viewer, "#question");
    let button = viewer.eval("document.querySelector('dialog .main').getBoundingClientRect().toJSON()");
    let [x, y] = ["x", "y"].map(|axis| button[axis].as_f64().expect("a number") + 9.0);
    for kind in ["mousePressed", "mouseReleased"] {
        viewer.call(
            "Input.dispatchMouseEvent",
            json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 2 }),
        );
    }
    let status = |verb| viewer.eval(&format!("fetch('/pictures/{verb}?{pass}').then((response) => response.status)"));
    assert_eq!(["look", "viewing", "picture", "thumbnail"].map(status), [203, 203, 404, 404]);
    assert_eq!((scene.used("owner"), viewer.errors().len()), (0, 2));

    viewer.click_named("Look now");
    viewer.wait_for(PICTURE_WIDTH);
    viewer.check_page();
    post(&viewer, "look", &pass);
    assert_eq!(status("picture"), 404);
    let origin = viewer.eval("origin");
    browser.open(&format!("{}/pictures/viewing?{pass}", text(&origin))).wait_for_text("main", "This view was shown");
    viewer.goto(&format!("{}/pictures/add", text(&origin)));
    go_back(&viewer);
    assert_eq!(viewer.eval(PICTURE_WIDTH), 0);
    look(&viewer, "a-tiff");
    viewer.reload();
    assert_eq!((viewer.eval(PICTURE_WIDTH), scene.used("owner")), (json!(0), 2));

    owner.click_named("Change viewer: a-tiff");
    fill(&owner, "Views in all", "3");
    owner.wait_for_text("dialog", "2 used, so 1 is left.");
    owner.click_named("Save");
    viewer.wait_for_text("#borrowed", "1 of 3 views left");
    look(&viewer, "a-tiff");
    owner.wait_for_text("#grants", "deleted on 1 of 1 devices");
    click(&owner, &["Revoke viewer: a-tiff", "Revoke"]);
    viewer.wait_for_text("dialog", "owner has taken this picture back.");
    assert_eq!(viewer.eval(PICTURE_WIDTH), 0);
    click(&owner, &["Withdraw a-tiff", "Withdraw"]);
    viewer.wait_for("!document.querySelector('main').innerText.includes('a-tiff')");
    assert_eq!(owner.errors(), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn sharing_works_without_scripts_and_warns_of_a_viewer_who_runs_the_cluster() {
    let (scene, browser) = (Scene::new("page-plain"), Browser::start());
    let founder = scene.start(&format!("peer --profile viewer {HTTP}"));
    let started = founder.wait_for("up");
    let _owner = scene.peer("owner", &format!("{HTTP} --invitation {}", text(&started["invitation"])));
    let tab = browser.tab();
    tab.set_scripts(false);
    let load_until = |address: &str, part: &str| {
        eventually(part, || {
            tab.goto(address);
            tab.text("main").contains(part)
        });
    };
    let send = |button| {
        tab.eval("window.isOld = true");
        tab.click_named(button);
        tab.wait_for("!window.isOld && document.readyState === 'complete'");
    };
    let (owner, viewer) = (scene.login("owner"), text(&started["page"]));
    scene.picture("<i>&.png", 30);
    load_until(&owner, "Put up your first picture.");
    send("Choose a picture");
    tab.choose_files("[type=file]", &[&scene.0.join("<i>&.png"), &scene.0.join("<i>&.png")]);
    send("Put up");
    load_until(viewer, "<i>&.png");
    tab.click_named("<i>&.png");
    send("Ask");
    load_until(&owner, "a number of views does not bind viewer");
    send("Grant viewer: <i>&.png");
    load_until(viewer, "2 of 2 views left");
    assert_eq!(tab.eval("document.querySelectorAll('#others tbody tr').length"), 1, "the same file was sent twice");

    assert_eq!(look(&tab, "<i>&.png"), 30);
    send("Close");
    go_back(&tab);
    assert_eq!(tab.eval(PICTURE_WIDTH), 0);
    load_until(viewer, "1 of 2 views left");
    look(&tab, "<i>&.png");
    tab.reload();
    assert_eq!((tab.eval(PICTURE_WIDTH), scene.used("owner")), (json!(0), 2));
}
