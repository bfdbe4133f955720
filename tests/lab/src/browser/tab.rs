//! One tab: navigation, scripts, emulation and screenshots.

use super::connection::{Connection, exception};
use super::poll;
use serde_json::{Value, json};
use std::path::Path;

/// Width of a new tab, in pixels.
pub(super) const WIDTH: u32 = 1280;

/// The colours that the user's system asks for.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Colours {
    Light,
    Dark,
    /// The system replaces the colours of the page, as in a high-contrast theme.
    Forced,
}

/// A tab in a window of its own. Dropping the value closes the tab.
pub struct Tab {
    connection: Connection,
    target: Value,
    session: String,
}

impl Tab {
    pub(super) fn new(connection: Connection) -> Tab {
        let call = |method, parameters| connection.call(None, method, parameters).expect("a tab opens");
        // A window shows only one of its tabs, and the pages stop their work while hidden.
        let target = call("Target.createTarget", json!({ "url": "about:blank", "newWindow": true }))["targetId"].take();
        let attached = call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        let session = attached["sessionId"].as_str().expect("a session id").to_owned();
        let tab = Tab { connection, target, session };
        tab.call("Runtime.enable", json!({}));
        tab.call("Log.enable", json!({}));
        tab.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": true }));
        tab.resize(WIDTH);
        tab
    }

    /// Runs a command of the DevTools protocol and returns its result.
    #[track_caller]
    pub fn call(&self, method: &str, parameters: Value) -> Value {
        self.try_call(method, parameters).expect("Chromium runs the command")
    }

    pub(super) fn try_call(&self, method: &str, parameters: Value) -> Result<Value, String> {
        self.connection.call(Some(&self.session), method, parameters)
    }

    /// Navigates to `url`, and waits until the page has loaded.
    #[track_caller]
    pub fn goto(&self, url: &str) {
        self.eval("window.replacedSoon = true");
        let navigation = self.call("Page.navigate", json!({ "url": url }));
        assert!(navigation["errorText"].is_null(), "{url} does not load: {navigation}");
        // A change of the fragment alone keeps the document, and has no loader.
        if navigation["loaderId"].is_string() {
            self.wait_for_new_document();
        }
    }

    /// Loads the page again, and waits until the page has loaded.
    #[track_caller]
    pub fn reload(&self) {
        self.eval("window.replacedSoon = true");
        self.call("Page.reload", json!({}));
        self.wait_for_new_document();
    }

    /// Runs a script that starts a navigation. Wait for the new page afterwards: only that proves that the script has run.
    #[track_caller]
    pub fn leave_by(&self, script: &str) {
        // The new page can overtake the script's answer, which Chromium then replaces by an error.
        if let Err(why) = self.try_eval(script) {
            assert!(why.starts_with("Runtime.evaluate failed"), "`{script}` failed: {why}");
        }
    }

    #[track_caller]
    fn wait_for_new_document(&self) {
        self.wait_for("!window.replacedSoon && document.readyState === 'complete'");
    }

    /// Returns the value of a JavaScript expression. Waits if the value is a promise.
    #[track_caller]
    pub fn eval(&self, script: &str) -> Value {
        match self.try_eval(script) {
            Ok(value) => value,
            Err(why) => panic!("`{script}` failed: {why}"),
        }
    }

    pub(super) fn try_eval(&self, script: &str) -> Result<Value, String> {
        let parameters = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let mut answer = self.try_call("Runtime.evaluate", parameters)?;
        match answer.get("exceptionDetails") {
            Some(details) => Err(exception(details)),
            None => Ok(answer["result"]["value"].take()),
        }
    }

    /// Waits until a JavaScript expression is truthy, and returns its value. An exception counts as false.
    #[track_caller]
    pub fn wait_for(&self, script: &str) -> Value {
        let falsy = [json!(null), json!(false), json!(0), json!("")];
        match poll(|| self.try_eval(script).ok().filter(|value| !falsy.contains(value))) {
            Some(value) => value,
            None => self.give_up(&format!("`{script}` is still {:?}", self.try_eval(script))),
        }
    }

    #[track_caller]
    pub(super) fn give_up(&self, why: &str) -> ! {
        panic!("{why}\nconsole: {:?}\npage:\n{}", self.errors(), self.text("body"))
    }

    /// Returns the visible text of the first element that matches a CSS selector.
    #[track_caller]
    pub fn text(&self, selector: &str) -> String {
        self.eval(&text_of(selector)).as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the text of the first matching element contains `part`.
    #[track_caller]
    pub fn wait_for_text(&self, selector: &str, part: &str) {
        self.wait_for(&format!("{}.includes({})", text_of(selector), json!(part)));
    }

    /// Returns the console's errors since the last call, with exceptions, failed requests and policy violations.
    pub fn errors(&self) -> Vec<String> {
        // Events are read only while a command waits for its answer.
        _ = self.try_eval("0");
        self.connection.take_errors(&self.session)
    }

    /// Sets the width of the window in pixels, and waits until the page has been drawn again.
    pub fn set_width(&self, pixels: u32) {
        self.resize(pixels);
        self.wait_for(&format!("innerWidth === {pixels}"));
        self.next_frame();
    }

    fn resize(&self, pixels: u32) {
        let metrics = json!({ "width": pixels, "height": 900, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", metrics);
    }

    /// Waits until the page has drawn a whole frame. Returns at once if the page is hidden or runs no scripts.
    pub fn next_frame(&self) {
        self.eval(
            "document.hidden || matchMedia('(scripting: none)').matches
                || new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))",
        );
    }

    /// Emulates the colours of the user's system.
    pub fn set_colours(&self, colours: Colours) {
        let scheme = if colours == Colours::Dark { "dark" } else { "light" };
        let forced = if colours == Colours::Forced { "active" } else { "none" };
        let features =
            json!([{ "name": "prefers-color-scheme", "value": scheme }, { "name": "forced-colors", "value": forced }]);
        self.call("Emulation.setEmulatedMedia", json!({ "features": features }));
    }

    /// Allows or forbids the scripts of pages. Load the page afterwards. [`Tab::eval`] works in both cases.
    pub fn set_scripts(&self, allowed: bool) {
        self.call("Emulation.setScriptExecutionDisabled", json!({ "value": !allowed }));
    }

    /// Minimizes or restores the window, and waits until the page has noticed the change.
    pub fn set_hidden(&self, hidden: bool) {
        // An emulated focus keeps a page visible.
        self.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": !hidden }));
        let window = self.call("Browser.getWindowForTarget", json!({}))["windowId"].take();
        let state = if hidden { "minimized" } else { "normal" };
        self.call("Browser.setWindowBounds", json!({ "windowId": window, "bounds": { "windowState": state } }));
        self.wait_for(&format!("document.hidden === {hidden}"));
    }

    /// Writes a picture of the whole page as a PNG file.
    pub fn screenshot(&self, file: impl AsRef<Path>) {
        self.next_frame();
        let clip =
            self.eval("({ x: 0, y: 0, scale: 1, width: innerWidth, height: document.documentElement.scrollHeight })");
        let picture = self.call("Page.captureScreenshot", json!({ "clip": clip, "captureBeyondViewport": true }));
        std::fs::write(file, decode_base64(picture["data"].as_str().unwrap_or_default())).expect("a writable file");
    }

    /// Writes the screenshot `name.png` if the environment variable `NODEWRIGHT_SCREENSHOTS` names a folder.
    pub fn record(&self, name: &str) {
        if let Some(folder) = std::env::var_os("NODEWRIGHT_SCREENSHOTS") {
            self.screenshot(Path::new(&folder).join(format!("{name}.png")));
        }
    }
}

impl Drop for Tab {
    fn drop(&mut self) {
        _ = self.connection.call(None, "Target.closeTarget", json!({ "targetId": self.target }));
    }
}

/// Returns a JavaScript expression for the first element that matches `selector`.
pub(super) fn element(selector: &str) -> String {
    format!("document.querySelector({})", json!(selector))
}

fn text_of(selector: &str) -> String {
    // SVG elements have no `innerText`.
    format!("({0}.innerText ?? {0}.textContent)", element(selector))
}

fn decode_base64(text: &str) -> Vec<u8> {
    const DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (mut bytes, mut buffer, mut bits) = (Vec::new(), 0, 0);
    for digit in text.chars().filter_map(|letter| DIGITS.find(letter)) {
        (buffer, bits) = ((buffer << 6) | digit, bits + 6);
        if bits >= 8 {
            bits -= 8;
            bytes.push((buffer >> bits) as u8);
        }
    }
    bytes
}
