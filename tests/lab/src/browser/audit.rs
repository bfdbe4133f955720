//! Checks that every page must pass: names of controls, no overflow, enough contrast, no errors.

use super::tab::WIDTH;
use super::{Colours, Tab};
use serde_json::{Value, json};

/// Window widths in pixels: both extremes, and the narrowest width of each layout.
const WIDTHS: [u32; 5] = [360, 673, 993, 1600, WIDTH];

/// Roles of the accessibility tree that need a name.
const ROLES: &str = "button checkbox combobox Date dialog DisclosureTriangle link listbox menuitem progressbar radio \
                     searchbox slider spinbutton switch tab textbox";

/// A control, as a screen reader presents it.
#[derive(Clone, Debug)]
pub struct Control {
    /// The role in the accessibility tree, such as `button`.
    pub role: String,
    /// The accessible name; empty if the page gives none.
    pub name: String,
    pub(super) node: u64,
}

impl Control {
    fn of(node: &Value) -> Control {
        let text = |key: &str| node[key]["value"].as_str().unwrap_or_default().trim().to_owned();
        Control { role: text("role"), name: text("name"), node: node["backendDOMNodeId"].as_u64().unwrap_or(0) }
    }
}

impl Tab {
    /// Returns all controls of the accessibility tree.
    pub fn controls(&self) -> Vec<Control> {
        self.try_controls().expect("an accessibility tree")
    }

    pub(super) fn try_controls(&self) -> Result<Vec<Control>, String> {
        let tree = self.try_call("Accessibility.getFullAXTree", json!({}))?;
        let nodes = tree["nodes"].as_array().into_iter().flatten().filter(|node| node["ignored"] != true);
        Ok(nodes.map(Control::of).filter(|control| ROLES.split(' ').any(|role| role == control.role)).collect())
    }

    /// Returns the accessible name of the focused element.
    pub fn focused(&self) -> String {
        let element = self.call("Runtime.evaluate", json!({ "expression": "document.activeElement" }));
        let query = json!({ "objectId": element["result"]["objectId"], "fetchRelatives": false });
        Control::of(&self.call("Accessibility.getPartialAXTree", query)["nodes"][0]).name
    }

    /// Returns the elements and texts that reach beyond the right edge of the window.
    pub fn overflow(&self) -> Vec<String> {
        serde_json::from_value(self.eval(include_str!("overflow.js"))).expect("a list of texts")
    }

    /// Returns the HTML texts whose contrast with their background is below 4.5.
    pub fn faint_texts(&self) -> Vec<String> {
        serde_json::from_value(self.eval(include_str!("contrast.js"))).expect("a list of texts")
    }

    /// Checks names, widths from 360 to 1600 pixels, all [`Colours`], and the console. Ends with the default window.
    #[track_caller]
    pub fn check_page(&self) {
        // A page that is still being parsed may end within a link.
        self.wait_for("document.readyState == 'complete'");
        let controls = self.controls();
        assert!(controls.iter().all(|control| !control.name.is_empty()), "a control has no name: {controls:?}");
        for width in WIDTHS {
            self.set_width(width);
            assert_eq!(self.overflow(), [""; 0], "overflow at {width} px");
        }
        for colours in [Colours::Forced, Colours::Dark, Colours::Light] {
            self.set_colours(colours);
            assert_eq!(self.faint_texts(), [""; 0], "low contrast in {colours:?} colours");
        }
        assert_eq!(self.errors(), [""; 0], "errors in the console");
    }
}
