//! Rewrites the errors of a start for a person who configured the node with flags, variables or a file.
//!
//! The errors of a node's checks quote builder calls, such as `Ring::copies(9)`. Each such call corresponds to a
//! configuration key, so it can be replaced by what the person wrote, `--replicas 9`. A suggested fix takes the same
//! form as the mistake: a flag, a variable or a line of the file.

use super::{KeyName, KnownKey, Origin, SourcedValue, known, path};
use crate::base::settings::toml_value;
use crate::component::WiringFault;
use crate::node::StartError;
use std::collections::BTreeMap;
use toml::Value;

/// Builder calls whose configuration key has a different name, each with that key.
const CALLS: [(&str, &str); 8] = [
    ("has_documents", "documents.dir"),
    ("has_election", "election.by"),
    ("has_http", "http.listen"),
    ("has_pages", "pages.listen"),
    ("has_ring", "ring.dir"),
    ("has_steganography", "stego_service.dir"),
    ("has_sharing_directory", "sharing.dir"),
    ("secret", "dir"), // names a failure of the key file in the directory
];

/// Settings types whose table in the file is not named like the type in lower case, each with the name of its table.
const TYPES: [(&str, &str); 2] = [("Steganography", "stego_service"), ("LeaderElection", "election")];

/// Replaces the builder calls in a start error by flags, variables or keys of a file. See [the module](self).
pub(crate) struct Wording {
    known: Vec<KnownKey>,
    values: BTreeMap<KeyName, SourcedValue>,
    flags: BTreeMap<KeyName, &'static str>,
}

/// A builder call in a text.
struct Call<'a> {
    start: usize,
    end: usize,
    key: &'a KnownKey,
    arguments: &'a str,
}

impl Wording {
    pub(super) fn new(values: BTreeMap<KeyName, SourcedValue>, flags: BTreeMap<KeyName, &'static str>) -> Self {
        Wording { known: known(), values, flags }
    }

    /// Returns the text of the error, without builder calls.
    pub(crate) fn of(&self, error: &StartError) -> String {
        let StartError::Wiring(report) = error else {
            return self.rewrite(&error.to_string(), "", |call| self.suggest(call, None));
        };
        let mut report = report.clone();
        for fault in &mut report.faults {
            match fault {
                WiringFault::BadValue { call, fix, .. } => {
                    let subject = self.find(call, 0, "").map(|call| call.key.id());
                    *fix = self.rewrite(fix, subject.map_or("", |(table, _)| table), |it| self.suggest(it, subject));
                    *call =
                        self.rewrite(call, "", |it| self.quote(it.key.id()).unwrap_or_else(|| self.suggest(it, None)));
                }
                WiringFault::Assumption { fix, .. } => *fix = self.rewrite(fix, "", |it| self.suggest(it, None)),
                _ => {}
            }
        }
        self.rewrite(&report.to_string(), "", |call| self.quote(call.key.id()).unwrap_or_else(|| path(call.key.id())))
    }

    /// Returns the value of the key as the person wrote it.
    fn quote(&self, key: KeyName) -> Option<String> {
        let copy = self.values.get(&key)?;
        let SourcedValue { value, origin, place, key } = self.values.get(&copy.key).unwrap_or(copy);
        match origin {
            Origin::Default => None,
            Origin::File => Some(format!("{place}: {} = {value}", path(*key))),
            Origin::Variable => Some(format!("{place}={}", plain(value))),
            Origin::Flag => Some(format!("{place} {}", plain(value))),
        }
    }

    /// Spells a call that the person should add or change. `subject` is the key with the mistake.
    fn suggest(&self, call: &Call<'_>, subject: Option<KeyName>) -> String {
        let written = |key| self.values.get(&key).filter(|given| given.origin != Origin::Default);
        let mistake = subject.and_then(written);
        let (key, value) = match self.known.iter().find(|key| key.name == "heartbeat") {
            // The wrong period came from the key `heartbeat`. Suggest that key and not the detector's call, because the
            // person may not know about detectors.
            Some(heartbeat) if mistake.is_some_and(|given| given.key == heartbeat.id()) => {
                (heartbeat.id(), Some(toml_value(heartbeat.example)))
            }
            _ => (call.key.id(), value_of(call)),
        };
        let has_file = self.values.values().any(|given| given.origin == Origin::File);
        let usual = if has_file { Origin::File } else { Origin::Flag };
        // One flag sets the directory or the token of all parts.
        let for_all = self.flags.get(&("", key.1)).filter(|_| matches!(key.1, "dir" | "token_file"));
        let in_file = value.as_ref().map_or_else(|| path(key), |value| format!("{} = {value}", path(key)));
        let with_value =
            |name: &str, sign| value.as_ref().map_or(name.into(), |it| format!("{name}{sign}{}", plain(it)));
        match (written(key).or(mistake).map_or(usual, |given| given.origin), self.flags.get(&key).or(for_all)) {
            (Origin::Variable, _) => {
                with_value(&format!("NODEWRIGHT_{}", path(key).replace('.', "_").to_uppercase()), "=")
            }
            (Origin::Flag, Some(flag)) if value == Some(true.into()) => flag.to_string(),
            (Origin::Flag, Some(flag)) => with_value(flag, " "),
            (Origin::Flag, None) => format!("{in_file} in the file of --config"),
            (Origin::File | Origin::Default, _) => in_file,
        }
    }

    /// Replaces each builder call in `text` with the result of `spell`. A call with neither a leading dot nor a type,
    /// such as `timeout(..)`, names a key of `table`.
    fn rewrite(&self, text: &str, table: &str, spell: impl Fn(&Call<'_>) -> String) -> String {
        let (mut out, mut at) = (String::new(), 0);
        while let Some(call) = self.find(text, at, table) {
            let is_chained = at > 0 && call.start == at;
            out += if is_chained { " and " } else { &text[at..call.start] };
            out += &spell(&call);
            at = call.end;
        }
        out + &text[at..]
    }

    /// Returns the first builder call at or after the byte offset `from` that corresponds to a configuration key.
    fn find<'a>(&'a self, text: &'a str, from: usize, table: &str) -> Option<Call<'a>> {
        text[from..].match_indices('(').find_map(|(open, _)| {
            let open = from + open;
            let start = from
                + text[from..open].trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "_:.".contains(c)).len();
            let end = open + closed(&text[open..])?;
            let (callee, mut arguments) = (&text[start..open], &text[open + 1..end - 1]);
            let name = match (callee.strip_prefix('.'), callee.split_once("::")) {
                _ if callee == "Node::new" => {
                    let (name, most) = (arguments.split(", ").next()?, arguments.rsplit(", ").next()?);
                    arguments = if name == ".." { most } else { name };
                    if name == ".." { "most_peers" } else { "name" }.into()
                }
                (Some(call), _) => CALLS.iter().find(|it| it.0 == call).map_or(call, |it| it.1).into(),
                (None, Some((of, key))) => {
                    format!("{}.{key}", TYPES.iter().find(|it| it.0 == of).map_or(of.to_lowercase(), |it| it.1.into()))
                }
                (None, None) => format!("{table}.{callee}"),
            };
            Some(Call { start, end, key: self.known.iter().find(|key| key.is(&name))?, arguments })
        })
    }
}

/// `text` begins with `(`. Returns the length up to and including the matching `)`. Brackets in quotes do not count.
fn closed(text: &str) -> Option<usize> {
    let (mut depth, mut is_quoted, mut is_escaped) = (0, false, false);
    let end = text.find(|c| {
        match c {
            '"' if !is_escaped => is_quoted = !is_quoted,
            '(' if !is_quoted => depth += 1,
            ')' if !is_quoted => depth -= 1,
            _ => {}
        }
        is_escaped = c == '\\' && !is_escaped;
        depth == 0
    });
    end.map(|end| end + 1)
}

/// Converts the arguments of a call into the value of its key. `None` if the call leaves the value open.
fn value_of(call: &Call<'_>) -> Option<Value> {
    let arguments = call.arguments;
    let number = |prefix| arguments.strip_prefix(prefix)?.trim_end_matches(')').parse::<u32>().ok();
    if let Some(seconds) = number("Duration::from_secs(") {
        return Some(format!("{seconds}s").into());
    }
    if let Some(bytes) = number("1 << ").and_then(|shift| 1i64.checked_shl(shift)) {
        return Some(bytes.into());
    }
    match toml_value(arguments) {
        _ if arguments.is_empty() => Some(true.into()),
        _ if matches!(arguments, ".." | "[..]") => None,
        // The arguments do not parse as a TOML value, so use the key's example instead.
        Value::String(text) if text == arguments => Some(call.key.example).filter(|it| !it.is_empty()).map(toml_value),
        value => Some(value),
    }
}

/// Returns a value as a flag or a variable takes it.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(","),
        value => value.to_string(),
    }
}

#[cfg(all(test, feature = "cloud"))]
mod tests {
    use super::super::Config;

    /// Returns the mistakes of a node with this file, variable and flag. The flag is the last value.
    fn mistakes(file: &str, variable: Option<(&str, &str)>, flag: Option<(&'static str, &str, &str)>) -> String {
        let variables = variable.map(|(name, value)| (name.to_string(), value.to_string()));
        let mut config = Config::parse(file, "a.toml").with_variables(variables, &[]);
        config.or_default("name", "a");
        config.flag("--secret-file", "secret_file", None::<&str>);
        if let Some((flag, key, text)) = flag {
            config.flag(flag, key, Some(text));
        }
        let wording = config.wording();
        wording.of(&config.node().expect("can be read").check().expect_err("has a mistake"))
    }

    #[test]
    fn a_mistake_and_its_fix_are_spelt_as_the_person_wrote_the_value() {
        let open = "others can reach this address, and there is no secret\n   fix: ";
        let fix = |secret, insecure| format!("{secret} (`nodewright keygen` makes one), or {insecure}");
        for (found, wrote, fix) in [
            (
                mistakes("listen = '0.0.0.0:0'", None, None),
                "a.toml: listen = \"0.0.0.0:0\"",
                fix("secret_file = \"cluster.secret\"", "insecure = true"),
            ),
            (
                mistakes("listen = '127.0.0.1'", Some(("NODEWRIGHT_LISTEN", "0.0.0.0:0")), None),
                "NODEWRIGHT_LISTEN=0.0.0.0:0",
                fix("NODEWRIGHT_SECRET_FILE=cluster.secret", "NODEWRIGHT_INSECURE=true"),
            ),
            (
                mistakes("", None, Some(("--listen", "listen", "0.0.0.0:0"))),
                "--listen 0.0.0.0:0",
                fix("--secret-file cluster.secret", "insecure = true in the file of --config"),
            ),
        ] {
            assert!(found.ends_with(&format!("1. {wrote}: {open}{fix}")), "{found}");
        }
    }

    #[test]
    fn no_check_answers_with_rust_code() {
        let beta = format!("pin_key = ['beta@nwp1-{}']", "0".repeat(64));
        for (file, expected) in [
            ("name = 'a (b'", "a.toml: name = \"a (b\": the name has blanks"),
            ("has_peers = ['a:1', 'b:1', 'c:1']\nmost_peers = 1", "fix: most_peers = 3"),
            ("peers = ['a']", "fix: has_peers = [\"host:port\"]"),
            ("exclude_after = '1ms'", "fix: exclude_after = \"30s\""),
            ("heartbeat = '0s'", "a.toml: heartbeat = \"0s\": "),
            ("heartbeat = '0s'", "fix: heartbeat = \"500ms\""),
            (
                "has_uniform_reliable_delivery_all_ack = true",
                "period = \"500ms\", timeout = \"5s\" } and assume_synchrony = true",
            ),
            (
                "has_failure_detector = { timeout = '5s', period = '1s' }\nhas_phi_detector = { threshold = 8, period = '1s' }",
                "keep one of a.toml: ",
            ),
            ("has_delivery = ['uniform']\nbalance_log_leader = true", "fix: has_replicated_log = \"data\""),
            (&beta, "fix: secret_file = \"cluster.secret\""),
            ("[ring]\ncopies = 9", "a.toml: ring.copies = 9: a part has 1 to 8 copies\n   fix: ring.copies = 2"),
            ("token_file = '/nowhere'\n[ring]", "a.toml: token_file = \"/nowhere\": "),
            ("[documents]\nbytes_max = 1", "fix: documents.bytes_max = 1073741824"),
            ("[documents]\n[http]\nlisten = '0.0.0.0:0'", "fix: http.token_file = \"http.token\", or a loopback"),
            ("[http]", "fix: documents.dir = \"data\""),
            ("[pages]\nlisten = 'x'", "a.toml: pages.listen = \"x\": "),
            ("[election]\ntimeout = '1ms'", "fix: election.timeout = \"2s\""),
            ("[stego_service]\nworkers = 0", "a.toml: stego_service.workers = 0: "),
            ("[documents]\ndir = 'a'\n[sharing]\ndir = 'b'", "a.toml: sharing.dir = \"b\": "),
        ] {
            let found = mistakes(file, None, None);
            assert!(found.contains(expected), "{file}: {found}");
            assert!(!["::", " .", "(\"", "()", "(.", "(["].iter().any(|code| found.contains(code)), "{file}: {found}");
        }
    }
}
