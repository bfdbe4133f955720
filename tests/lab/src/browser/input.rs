//! Mouse, keyboard and file inputs. The page receives trusted events, as from a person.

use super::tab::element;
use super::{Tab, poll};
use serde_json::{Value, json};
use std::path::Path;

/// Most presses of the Tab key in search of a control.
const TAB_STOPS_MAX: usize = 200;

const AIM: &str = include_str!("aim.js");

impl Tab {
    /// Waits until the mouse can reach the first element that matches a CSS selector, and clicks the element.
    #[track_caller]
    pub fn click(&self, selector: &str) {
        let aim: String = format!("({AIM}).call({})", element(selector));
        if poll(|| self.click_at(&self.try_eval(&aim).ok().filter(Value::is_array)?)).is_none() {
            self.give_up(&format!("the mouse cannot reach {selector:?}"));
        }
    }

    /// Waits until the mouse can reach the first control with exactly this accessible name, and clicks the control.
    #[track_caller]
    pub fn click_named(&self, name: &str) {
        if poll(|| self.click_at(&self.centre_of_control(name)?)).is_none() {
            self.give_up(&format!("the mouse cannot reach {name:?} among {:?}", self.controls()));
        }
    }

    fn centre_of_control(&self, name: &str) -> Option<Value> {
        let control = self.try_controls().ok()?.into_iter().find(|control| control.name == name)?;
        let node = self.try_call("DOM.resolveNode", json!({ "backendNodeId": control.node })).ok()?;
        let call = json!({ "objectId": node["object"]["objectId"], "functionDeclaration": AIM, "returnByValue": true });
        Some(self.try_call("Runtime.callFunctionOn", call).ok()?["result"]["value"].take()).filter(Value::is_array)
    }

    /// Returns `None` if the element has moved away from `point`.
    fn click_at(&self, point: &Value) -> Option<()> {
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({ "type": kind, "x": point[0], "y": point[1], "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", event);
        }
        // Only a click that hits can replace the document, and so make this question fail.
        (self.try_eval("window.clickHasMissed") != Ok(json!(true))).then_some(())
    }

    /// Presses and releases a key: one character, or a name such as `Enter`, `Space`, `Shift+Tab` or `Control+a`.
    pub fn press(&self, keys: &str) {
        const CONTROL: u8 = 2;
        const SHIFT: u8 = 8;
        let (modifiers, key) = match keys.split_once('+') {
            Some(("Control", key)) => (CONTROL, key),
            Some(("Shift", key)) => (SHIFT, key),
            _ => (0, keys),
        };
        let key = if key == "Space" { " " } else { key };
        let text = match key {
            "Enter" => "\r",
            _ if key.chars().count() == 1 && modifiers != CONTROL => key,
            _ => "",
        };
        for (kind, text) in [("keyDown", text), ("keyUp", "")] {
            let event = json!({
                "type": kind, "key": key, "text": text, "modifiers": modifiers, "windowsVirtualKeyCode": key_code(key),
            });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Enters text into the focused control.
    pub fn type_text(&self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Presses Tab until the accessible name of the focused control contains `part`.
    #[track_caller]
    pub fn tab_to(&self, part: &str) {
        for _ in 0..TAB_STOPS_MAX {
            if self.focused().contains(part) {
                return;
            }
            self.press("Tab");
        }
        self.give_up(&format!("the Tab key does not reach {part:?} among {:?}", self.controls()));
    }

    /// Chooses files in the file input that matches a CSS selector.
    #[track_caller]
    pub fn choose_files(&self, selector: &str, files: &[&Path]) {
        self.wait_for(&element(selector));
        let input = self.call("Runtime.evaluate", json!({ "expression": element(selector) }));
        self.call("DOM.setFileInputFiles", json!({ "objectId": input["result"]["objectId"], "files": files }));
    }
}

/// Returns the virtual key code, from which Chromium derives the default action of a key.
fn key_code(key: &str) -> u8 {
    match key.as_bytes() {
        b"Backspace" => 8,
        b"Tab" => 9,
        b"Enter" => 13,
        b"Escape" => 27,
        b" " => 32,
        b"End" => 35,
        b"Home" => 36,
        b"ArrowLeft" => 37,
        b"ArrowUp" => 38,
        b"ArrowRight" => 39,
        b"ArrowDown" => 40,
        b"Delete" => 46,
        [letter] if letter.is_ascii_alphanumeric() => letter.to_ascii_uppercase(),
        _ => 0,
    }
}
