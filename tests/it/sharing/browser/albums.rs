//! Many pictures, and photos with metadata.

use super::*;
use crate::sharing::ordinary_use::photo;

#[test]
#[ignore = "needs Chromium"]
fn fifty_requests_take_two_clicks_and_an_album_counts_only_on_request() {
    let (scene, browser) = (Scene::new("page-album"), Browser::start());
    let _servers = scene.two_people();
    let ((bare, with_position), names) = (photo(), Vec::from_iter((1..=50).map(|number| format!("IMG_{number}.jpg"))));
    names.iter().for_each(|name| fs::write(scene.0.join(name), &with_position).expect("a file"));
    scene.ok(&format!("owner publish --no-copy {}", names.join(" ")));
    scene.ok(&format!("viewer request {}", names.join(" ")));
    fs::write(scene.0.join("pictures/x.jpg.part"), &bare).expect("a file");
    let [owner, viewer] = ["owner", "viewer"].map(|profile| browser.open(&scene.login(profile)));
    owner.wait_for_text("#folder", "x.jpg.part");
    owner.record("pictures-inbox");
    click(&owner, &["Answer all 50", "Grant all"]);
    owner.wait_for_text("h1", "Nobody waits for you.");
    scene.expect("viewer view IMG_1.jpg --out kept.jpg", 1, "does not allow saving");

    owner.click_named("Change viewer: IMG_1.jpg");
    owner.click("dialog [type=checkbox]");
    owner.eval("document.querySelector('dialog [type=date]').value = '2999-12-31'");
    owner.click_named("Save");
    owner.wait_for_text("#grants", "may save a copy");
    owner.wait_for_text("#grants", "ends in");
    scene.ok("viewer view IMG_1.jpg --out kept.jpg");

    // The first downloads break off. The script's last step shows the bytes that the browser gets.
    viewer.eval(
        "{ const [real, address] = [fetch, URL.createObjectURL]; window.breaks = true;
           fetch = (url, options) => breaks && url.includes('sealed') ? Promise.reject(window.broken = true) : real(url, options);
           URL.createObjectURL = (file) => address(window.received = file); true }",
    );
    viewer.wait_for_text("#borrowed", "IMG_9.jpg");
    click(&viewer, &["Look at IMG_9.jpg", "Look now"]);
    viewer.wait_for("window.broken");
    viewer.click_named("Cancel");
    assert_eq!(scene.used("owner"), 1);
    viewer.eval("breaks = false");
    assert_eq!(look(&viewer, "IMG_9.jpg"), 48);
    assert_eq!(viewer.eval("received.arrayBuffer().then((bytes) => [...new Uint8Array(bytes)])"), json!(bare));

    viewer.click("#question img");
    viewer.wait_for("getComputedStyle(document.querySelector('#question img')).objectFit === 'none'");
    for kind in ["contextmenu", "dragstart"] {
        let event = format!("new Event('{kind}', {{ bubbles: true, cancelable: true }})");
        assert_eq!(viewer.eval(&format!("document.querySelector('#question img').dispatchEvent({event})")), false);
    }
    viewer.click_named("Full screen");
    viewer.wait_for("!!document.fullscreenElement");
    viewer.record("pictures-full-screen");
    viewer.press("ArrowRight");
    viewer.wait_for_text("dialog", "IMG_10.jpg");
    viewer.click_named("Previous picture");
    viewer.wait_for_text("dialog", "IMG_8.jpg");
    assert_eq!((viewer.eval(PICTURE_WIDTH), scene.used("owner")), (json!(0), 2));
    viewer.click_named("Look now");
    viewer.wait_for(&format!("{PICTURE_WIDTH} && !!document.fullscreenElement"));

    look(&owner, "IMG_2.jpg");
    owner.click_named("Next picture");
    owner.wait_for("document.querySelector('#question img')?.alt === 'IMG_3.jpg'");
    assert_eq!(scene.used("owner"), 3);
}
