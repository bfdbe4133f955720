//! The journeys on the page *Pictures*, with real processes and Chromium.

mod albums;
mod faults;
mod journeys;

use super::*;
use nodewright_lab::browser::{Browser, Tab};
use serde_json::json;

const HTTP: &str = "--http 127.0.0.1:0";
/// The width of the displayed picture, or 0.
const PICTURE_WIDTH: &str = "(document.querySelector('#question img')?.naturalWidth ?? 0)";

impl Scene {
    /// Starts a cloud of one node, an owner and a viewer.
    fn two_people(&self) -> [Server; 3] {
        let (cloud, invitation, _) = self.cloud(1);
        let owner = self.peer("owner", &format!("{invitation} {HTTP} --folder pictures"));
        [cloud, owner, self.peer("viewer", &format!("{invitation} {HTTP}"))]
    }

    fn login(&self, profile: &str) -> String {
        text(&self.ok(&format!("{profile} page"))["page"]).into()
    }

    /// Returns the number of used views in the directory. The command `list` asks a majority first.
    fn used(&self, profile: &str) -> u64 {
        let mut list = Value::Null;
        eventually("current numbers", || {
            list = self.ok(&format!("{profile} list"));
            list["connected"] == true
        });
        list["grants"].as_array().expect("a list").iter().filter_map(|grant| grant["used"].as_u64()).sum()
    }
}

#[track_caller]
fn click(tab: &Tab, names: &[&str]) {
    for name in names {
        tab.click_named(name);
    }
}

/// Returns the width of the picture, once the browser has decoded it.
#[track_caller]
fn look(tab: &Tab, title: &str) -> Value {
    click(tab, &[&format!("Look at {title}"), "Look now"]);
    tab.wait_for(PICTURE_WIDTH)
}

#[track_caller]
fn press(tab: &Tab, name: &str, key: &str) {
    eventually(name, || tab.controls().iter().any(|control| control.name.contains(name)));
    tab.tab_to(name);
    tab.press(key);
}

#[track_caller]
fn fill(tab: &Tab, name: &str, text: &str) {
    press(tab, name, "Control+a");
    tab.type_text(text);
}

/// Returns the encoded fields of a form.
fn fields(tab: &Tab, form: &str) -> String {
    text(&tab.wait_for(&format!("new URLSearchParams(new FormData(document.querySelector('{form}'))).toString()")))
        .into()
}

fn post(tab: &Tab, verb: &str, fields: &str) {
    let request = format!("fetch('/pictures/{verb}', {{ method: 'POST', body: '{fields}' }})");
    assert_eq!(tab.eval(&format!("{request}.then((response) => response.ok)")), true);
}

/// Presses the browser's back button, and waits for the earlier page.
fn go_back(tab: &Tab) {
    let here = tab.eval("performance.timeOrigin");
    tab.leave_by("history.back()");
    tab.wait_for(&format!("performance.timeOrigin !== {here} && document.readyState === 'complete'"));
}
