//! Lists, shows and deletes the states that a program has opened to its page.
//!
//! Keys travel in the address, also for a deletion: a browser would change the line ends in a form's field.

use super::sections::html_table;
use crate::base::encoding::cbor_to_json;
use crate::base::error::{CallError, Effect};
use crate::base::words::percent_encoded;
use crate::protocol::overview::{PageAccess, StateSource};
use crate::web::pages::{Html, PageRequest, html};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

pub(in crate::web::pages) const PATH: &str = "/states";
const KEYS_PER_PAGE: usize = 100;

/// The sources of a node, by name.
#[derive(Clone, Default)]
pub struct StateLists(BTreeMap<String, (PageAccess, Arc<dyn StateSource>)>);

/// The status, the title and the content of an answer.
type Answer = (u16, String, Html);

impl StateLists {
    /// Adds a source. If the name is taken, replaces the earlier source and returns false.
    pub fn add(&mut self, name: &str, access: PageAccess, source: Arc<dyn StateSource>) -> bool {
        self.0.insert(name.into(), (access, source)).is_none()
    }

    /// Returns the section of the main page.
    pub(super) fn links(&self) -> Html {
        if self.0.is_empty() {
            return Html::default();
        }
        let item = |name: &String| html!(r#"<li><a href="{}">{}</a></li>"#, address(name, &[]), name);
        let items: Html = self.0.keys().map(item).collect();
        html!(r#"<section class="wide"><h2>Stored states</h2><ul class="list">{}</ul></section>"#, items)
    }

    pub(super) fn answer(&self, request: &PageRequest) -> Answer {
        let field = |name| request.query.get(name);
        let Some((name, (access, source))) = field("of").and_then(|name| self.0.get_key_value(name)) else {
            let text = "The program chooses the states that its page shows. Nothing was done.";
            return page(404, "This node shows no such states".into(), text, &self.links());
        };
        let back = html!(r#"<p class="wide"><a href="{}">All keys of {}</a></p>"#, address(name, &[]), name);
        let answer = match (request.is_post, field("key")) {
            _ if request.query.has_replacements() => {
                Ok(page(400, "The address is no UTF-8".into(), "Nothing was done.", &back))
            }
            (false, None) => list(name, &**source, field("prefix").unwrap_or_default(), field("after")),
            (false, Some(key)) => show(name, &**source, key, *access, &back),
            (true, Some(key)) if *access == PageAccess::Delete => delete(name, &**source, key, field("version"), &back),
            (true, Some(_)) => Ok(page(403, format!("This page only reads {name}"), "Nothing was done.", &back)),
            (true, None) => Ok(page(400, "The key is missing".into(), "Nothing was done.", &back)),
        };
        answer.unwrap_or_else(|error| {
            let title = match request.is_post {
                false => "The states cannot be read now",
                true if error.effect() == Effect::NotDone => "The state is not deleted",
                true => "It is unknown whether the state is deleted",
            };
            page(503, title.into(), &error.to_string(), &back)
        })
    }
}

fn page(status: u16, title: String, sentence: &str, content: &Html) -> Answer {
    let main =
        html!(r#"<section class="verdict sky"><div><h1>{}</h1><p>{}</p></div></section>{}"#, title, sentence, content);
    (status, title, main)
}

fn address(name: &str, fields: &[(&str, &str)]) -> String {
    let more = String::from_iter(fields.iter().map(|(field, value)| format!("&{field}={}", percent_encoded(value))));
    format!("{PATH}?of={}{more}", percent_encoded(name))
}

fn list(name: &str, source: &dyn StateSource, prefix: &str, after: Option<&str>) -> Result<Answer, CallError> {
    let mut keys = source.keys(prefix, after, KEYS_PER_PAGE + 1)?;
    let has_more = keys.len() > KEYS_PER_PAGE;
    keys.truncate(KEYS_PER_PAGE);
    let row = |key: &String| {
        // A page hides spaces at the ends and control characters, so two keys could look equal.
        let shown = if key.trim() != key || key.contains(char::is_control) { format!("{key:?}") } else { key.clone() };
        html!(r#"<tr><th scope="row"><a href="{}">{}</a></th></tr>"#, address(name, &[("key", key)]), shown)
    };
    let next = keys.last().filter(|_| has_more).map(|last| {
        html!(r#"<p><a href="{}">The next keys</a></p>"#, address(name, &[("prefix", prefix), ("after", last)]))
    });
    let content = html!(
        r#"<section class="wide"><form action="{}"><input type="hidden" name="of" value="{}">
<label>Keys that begin with <input type="search" name="prefix" value="{}"></label><button>Show</button></form>{}{}</section>"#,
        PATH,
        name,
        prefix,
        html_table("names", "Keys", &["Key"], keys.iter().map(row).collect()),
        next.unwrap_or_default(),
    );
    let sentence = if keys.is_empty() { "No such key has a stored state." } else { "Each key has a stored state." };
    Ok(page(200, format!("The states of {name}"), sentence, &content))
}

/// Identifies one version of a state, so that a deletion can name the version that the user has seen.
fn version_of(state: &[u8]) -> String {
    let mut hasher = DefaultHasher::new();
    hasher.write(state);
    format!("{:016x}", hasher.finish())
}

/// Deletes a state, unless it differs from the version that the form has `shown`. A form can arrive long after its click.
fn delete(
    name: &str,
    source: &dyn StateSource,
    key: &str,
    shown: Option<&str>,
    back: &Html,
) -> Result<Answer, CallError> {
    if let Some(shown) = shown {
        match source.state(key) {
            Ok(Some(state)) if version_of(&state) != shown => {
                return Ok(page(
                    409,
                    format!("{name} {key:?} has changed"),
                    "Nothing was done. Look at it again.",
                    back,
                ));
            }
            Ok(_) => {}
            Err(error) => return Ok(page(503, "The state is not deleted".into(), &error.to_string(), back)),
        }
    }
    let result = if source.delete(key)? { "is deleted" } else { "had no state" };
    Ok(page(200, format!("{name} {key:?} {result}"), "", back))
}

fn show(name: &str, source: &dyn StateSource, key: &str, access: PageAccess, back: &Html) -> Result<Answer, CallError> {
    let Some(bytes) = source.state(key)? else {
        return Ok(page(404, format!("{name} {key:?} has no stored state"), "", back));
    };
    let (sentence, state) = match cbor_to_json(&bytes) {
        Some(state) => ("This is the stored state, as JSON.", format!("{state:#}")),
        None => ("The state is damaged, or nested too deeply to be shown.", String::new()),
    };
    let deletion = (access == PageAccess::Delete).then(|| {
        html!(
            r#"<details><summary>Delete this state</summary><form method="post" action="{}">
<button>Delete it for good</button></form></details>"#,
            address(name, &[("key", key), ("version", &version_of(&bytes))])
        )
    });
    let content = html!(
        r#"<section class="wide"><pre><code>{}</code></pre>{}</section>{}"#,
        state,
        deletion.unwrap_or_default(),
        back
    );
    Ok(page(200, format!("{name} {key:?}"), sentence, &content))
}
