//! Checks that the browser driver finds planted mistakes, and that its input reaches the page.

use nodewright_lab::browser::Browser;
use std::path::Path;

const FAULTY_PAGE: &str = "data:text/html,<!doctype html>\
    <meta http-equiv=Content-Security-Policy content=\"img-src 'none'\"><body style='overflow-x: clip'>\
    <p style='width: 500px; color: silver'>wide and faint</p><button></button><img src=http://localhost/forbidden>\
    <button onclick='result.value += event.isTrusted'>Add</button><output id=result></output>\
    <input type=file><script>window.ran = true; console.error('logged'); missing()</script>";

#[test]
#[ignore = "needs Chromium"]
fn the_driver_finds_planted_mistakes() {
    let browser = Browser::start();
    let tab = browser.open(FAULTY_PAGE);
    let errors = tab.errors().join("\n");
    for planted in ["Content Security Policy", "logged", "missing is not defined"] {
        assert!(errors.contains(planted), "{planted}: {errors}");
    }
    assert_eq!(tab.controls().iter().filter(|control| control.name.is_empty()).count(), 1);
    assert_eq!((tab.faint_texts().len(), tab.overflow().len()), (1, 0));
    tab.set_width(360);
    assert_eq!(tab.overflow().len(), 1);

    tab.set_hidden(true);
    tab.set_hidden(false);
    tab.tab_to("Add");
    tab.press("Enter");
    tab.press("Space");
    tab.click_named("Add");
    tab.click("[onclick]");
    assert_eq!(tab.text("output"), "true".repeat(4));
    tab.choose_files("input", &[&Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml")]);
    tab.wait_for("document.querySelector('input').files[0].size > 0");

    assert_eq!(tab.eval("'ran' in window"), true);
    tab.set_scripts(false);
    tab.reload();
    tab.set_width(800);
    assert_eq!(tab.eval("'ran' in window"), false);

    let profile = browser.profile().to_owned();
    drop(browser);
    assert!(!profile.exists());
}

#[test]
#[ignore = "needs Chromium"]
fn a_click_follows_a_control_that_moves() {
    let browser = Browser::start();
    let tab = browser.open(
        "data:text/html,<!doctype html><style>button { display: block; width: 99px }</style>\
         <button id=wanted onclick='result.value += id'>Wanted</button>\
         <button id=other onclick='result.value += id'>Other</button><output id=result></output>",
    );
    let before_the_press = "document.elementFromPoint = () => (delete document.elementFromPoint, swap(), wanted)";
    let during_the_press = "addEventListener('mousedown', swap, { once: true })";
    for moment in [before_the_press, during_the_press] {
        for click in [&(|| tab.click("#wanted")) as &dyn Fn(), &|| tab.click_named("Wanted")] {
            tab.eval(&format!("result.value = ''; wanted.after(other); swap = () => wanted.before(other); {moment}"));
            click();
            assert_eq!(tab.eval("[result.value, other.nextSibling.id].join()"), "wanted,wanted", "{moment}");
        }
    }
}

#[test]
#[ignore = "needs Chromium"]
fn a_script_may_leave_its_page_before_it_answers() {
    let browser = Browser::start();
    let tab = browser.open("data:text/html,first");
    tab.goto("data:text/html,second");
    tab.leave_by("history.back(), new Promise(() => {})");
    tab.wait_for_text("body", "first");
}
