//! Configuration from a TOML file and from the environment.
//!
//! A key outside of tables is a builder call: `has_peers = [..]` is `.has_peers([..])`. A table holds the settings of one
//! part: `[ring]` with `copies = 3` is `.has_ring(Ring::default().copies(3))`. Environment variables have the same names,
//! `NODEWRIGHT_HAS_PEERS` and `NODEWRIGHT_RING_COPIES`, and take precedence over the file. All mistakes are reported
//! together. [`config_example`] prints every key.

use super::builder::keys;
use super::part::Tables;
use super::{Node, Parts};
use crate::error::Effect;
use crate::settings::{Key, Section};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use toml::Value;

/// The beginning of all names of environment variables.
pub const PREFIX: &str = "NODEWRIGHT_";

/// Names of earlier versions that do not consist of table and key.
const ALIASES: [(&str, &str, &str); 10] = [
    ("has_documents", "documents", "dir"),
    ("collections", "documents", "collections"),
    ("has_http", "http", "listen"),
    ("has_ring_store", "ring", "dir"),
    ("has_election", "election", "by"),
    ("allow_minority", "election", "elect_in_minority"),
    ("election.allow_minority", "election", "elect_in_minority"),
    ("election_allow_minority", "election", "elect_in_minority"),
    ("joins", "", "join"),
    ("log_leader_by_load", "", "balance_log_leader"),
];

/// Keys that the first release accepted without their part. They get a warning instead of an error.
const ACCEPTED_ALONE: [&str; 3] = ["http_token_file", "election_timeout", "election_pre_emption"];

/// Variables of `nodewright peer`. They are often set in a shell that also starts nodes.
const PEER_VARIABLES: [&str; 2] = ["PROFILE", "INVITATION"];

/// Tables that exist only with the feature of the same name.
const FEATURE_TABLES: [&str; 5] = ["http", "pages", "ring", "stego_service", "sharing"];

/// A configuration that cannot be read: file or variable, key, and what is accepted, line by line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigError {
    /// All problems.
    pub problems: Vec<String>,
}

impl ConfigError {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problems.join("\n"))
    }
}

impl std::error::Error for ConfigError {}

/// A key without the type of its section.
struct KnownKey {
    /// The key's table; empty for keys outside of tables.
    table: &'static str,
    name: &'static str,
    variable: fn(&str) -> Value,
}

impl KnownKey {
    fn of<S>(table: &'static str, key: &Key<S>) -> Self {
        KnownKey { table, name: key.name, variable: key.variable }
    }

    /// The key as an error message shows it.
    fn path(&self) -> String {
        if self.table.is_empty() { self.name.into() } else { format!("{}.{}", self.table, self.name) }
    }

    /// Whether `name` means this key: `ring.copies`, `ring_copies`, or a name of an earlier version.
    fn is(&self, name: &str) -> bool {
        let own = if self.table.is_empty() { self.name.to_string() } else { format!("{}_{}", self.table, self.name) };
        name == own || name == self.path() || ALIASES.contains(&(name, self.table, self.name))
    }
}

fn known() -> Vec<KnownKey> {
    struct Known(Vec<KnownKey>);
    impl Tables for Known {
        fn table<S: Section + Default>(&mut self, _: fn(&mut Node, S) -> &mut Node) {
            self.0.extend(S::KEYS.iter().map(|key| KnownKey::of(S::NAME, key)));
        }
    }
    let mut known = Known(keys::keys().map(|key| KnownKey::of("", key)).collect());
    Parts::tables(&mut known);
    known.0
}

/// Adds the parts that a configuration asks for to a node.
struct AddParts<'a> {
    config: &'a Config,
    node: &'a mut Node,
    problems: &'a mut Vec<String>,
}

impl Tables for AddParts<'_> {
    fn table<S: Section + Default>(&mut self, add: fn(&mut Node, S) -> &mut Node) {
        if let Some(settings) = self.config.section(self.problems) {
            add(self.node, settings);
        }
    }
}

/// Configuration values by key, each with the file or environment variable that set it.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The key is the table's name and the key's name.
    values: BTreeMap<(&'static str, &'static str), (Value, String)>,
    /// Tables that a file contains.
    tables: BTreeSet<&'static str>,
    /// Keys that were spelt as in [`ACCEPTED_ALONE`].
    accepted_alone: BTreeSet<(&'static str, &'static str)>,
    problems: Vec<String>,
}

impl Config {
    /// Reads a file. [`Config::node`] reports mistakes in it.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let place = path.display().to_string();
        match std::fs::read_to_string(path) {
            Ok(text) => Ok(Config::parse(&text, &place)),
            Err(error) => Err(ConfigError { problems: vec![format!("{place}: {error}")] }),
        }
    }

    /// Reads TOML text. Error messages name `place` as its origin.
    pub fn parse(text: &str, place: &str) -> Self {
        let mut config = Config::default();
        match text.parse::<toml::Table>() {
            Err(error) => config.problems.push(format!("{place}: {}", error.to_string().trim_end())),
            Ok(table) => {
                let known = known();
                for (name, value) in table {
                    let tables = known.iter().map(|key| key.table).filter(|table| !table.is_empty());
                    match (tables.chain(FEATURE_TABLES).find(|table| *table == name), value) {
                        (Some(table), Value::Table(_)) if !known.iter().any(|key| key.table == table) => {
                            let problem = format!("{place}: [{table}] needs a program with the feature `{table}`");
                            config.problems.push(problem);
                        }
                        (Some(table), Value::Table(entries)) => {
                            config.tables.insert(table);
                            for (name, value) in entries {
                                config.put(&known, &format!("{table}.{name}"), |_| value, place);
                            }
                        }
                        (_, value) => config.put(&known, &name, |_| value, place),
                    }
                }
            }
        }
        config
    }

    /// Adds this process's environment variables, which take precedence over the values so far.
    /// `others` are variables with another purpose, without the prefix.
    #[must_use]
    pub fn with_environment(self, others: &[&str]) -> Self {
        let variables = std::env::vars_os();
        let texts = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        self.with_variables(texts, others)
    }

    /// Adds these variables, as [`Config::with_environment`] does.
    #[must_use]
    pub fn with_variables(mut self, variables: impl IntoIterator<Item = (String, String)>, others: &[&str]) -> Self {
        let mut ours: Vec<_> = variables.into_iter().filter(|(name, _)| name.starts_with(PREFIX)).collect();
        ours.sort();
        let known = known();
        for (variable, text) in ours {
            let name = &variable[PREFIX.len()..];
            if !others.contains(&name) && !PEER_VARIABLES.contains(&name) {
                self.put(&known, &name.to_ascii_lowercase(), |key| (key.variable)(&text), &variable);
            }
        }
        self
    }

    fn put(&mut self, known: &[KnownKey], name: &str, value: impl FnOnce(&KnownKey) -> Value, place: &str) {
        match known.iter().find(|key| key.is(name)) {
            Some(key) => {
                self.values.insert((key.table, key.name), (value(key), place.to_string()));
                if ACCEPTED_ALONE.contains(&name) {
                    self.accepted_alone.insert((key.table, key.name));
                }
            }
            None => {
                let near = known.iter().map(|key| (distance(name, &key.path()), key.path())).min();
                let meant = near.filter(|(distance, _)| *distance <= 1 + name.len() / 3);
                let meant = meant.map_or(String::new(), |(_, key)| format!("; did you mean '{key}'?"));
                self.problems.push(format!("{place}: unknown key '{name}'{meant}"));
            }
        }
    }

    /// Creates the node that the values describe.
    ///
    /// # Errors
    /// All keys that are unknown or whose value is not accepted. [`Node::plan`] and [`Node::start`] report mistakes in the
    /// composition.
    pub fn node(mut self) -> Result<Node, ConfigError> {
        let mut problems = std::mem::take(&mut self.problems);
        let value = |name| self.values.get(&("", name)).map(|(value, _)| value);
        let name = value("name").and_then(Value::as_str).unwrap_or_default();
        let listed = value("has_peers").and_then(Value::as_array).map_or(0, Vec::len);
        let mut node = Node::new(name, 0, listed.max(MOST_PEERS));
        self.apply("", keys::keys(), &mut node, &mut problems);
        Parts::tables(&mut AddParts { config: &self, node: &mut node, problems: &mut problems });
        if !self.values.contains_key(&("", "name")) {
            problems.push(format!("the key 'name' is missing: write name = \"alpha\", or set {PREFIX}NAME"));
        }
        if problems.is_empty() { Ok(node) } else { Err(ConfigError { problems }) }
    }

    /// Stores the values of `keys` in `section`.
    fn apply<S: 'static>(
        &self,
        table: &'static str,
        keys: impl Iterator<Item = &'static Key<S>>,
        section: &mut S,
        problems: &mut Vec<String>,
    ) {
        for key in keys {
            let Some((value, place)) = self.values.get(&(table, key.name)) else { continue };
            if !(key.set)(section, value) {
                let path = KnownKey::of(table, key).path();
                problems.push(format!("{place}: {path} = {value} is not accepted: {}", (key.accepts)()));
            }
        }
    }

    /// The settings of a part, if the configuration has its table or the table's first key.
    fn section<S: Section + Default>(&self, problems: &mut Vec<String>) -> Option<S> {
        let first = S::KEYS.first()?.name;
        let (mut section, default) = (S::default(), S::default());
        self.apply(S::NAME, S::KEYS.iter(), &mut section, problems);
        if self.tables.contains(S::NAME) || self.values.contains_key(&(S::NAME, first)) {
            return Some(section);
        }
        // Files that were made from an earlier example contain defaults of parts that the node does not have.
        for key in S::KEYS.iter().filter(|key| (key.write)(&section) != (key.write)(&default)) {
            if let Some((_, place)) = self.values.get(&(S::NAME, key.name)) {
                let problem = format!("{place}: {0}.{1} has no effect without {0}.{first}", S::NAME, key.name);
                if self.accepted_alone.contains(&(S::NAME, key.name)) {
                    log::warn!(target: "nodewright::config", "{problem}");
                } else {
                    problems.push(problem);
                }
            }
        }
        None
    }
}

/// Maximum number of connected peers, unless the configuration names one or lists more peers.
const MOST_PEERS: usize = 16;

impl Node {
    /// Reads a configuration file. Environment variables take precedence over the file.
    ///
    /// # Errors
    /// Names the file, the key and the accepted values.
    pub fn from_config(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        Config::read(path.as_ref())?.with_environment(&[]).node()
    }
}

/// Returns a configuration file with all keys, their defaults and explanations.
///
/// Lines that begin with `#` and a letter or bracket can be used without the `#`.
pub fn config_example() -> String {
    let mut text = String::from(
        "# A node of Nodewright. The environment variable NODEWRIGHT_<KEY> takes precedence over a key of this file,\n\
         # NODEWRIGHT_<TABLE>_<KEY> over a key of a table. Durations are \"500ms\", \"5s\", \"2m\" or \"1h\"; bytes are\n\
         # numbers, \"64KiB\" or \"4MiB\". Commas separate the items of a list in the environment.\n",
    );
    let node = Node::new("alpha", 0, MOST_PEERS);
    for key in keys::keys() {
        let comment = if (key.write)(&node).is_some() { "" } else { "#" };
        describe(&mut text, key, &node, comment);
    }
    struct Example<'a>(&'a mut String);
    impl Tables for Example<'_> {
        fn table<S: Section + Default>(&mut self, _: fn(&mut Node, S) -> &mut Node) {
            let about: String = S::ABOUT.iter().map(|line| format!("#{line}\n")).collect();
            self.0.push_str(&format!("\n{about}#[{}]\n", S::NAME));
            S::KEYS.iter().for_each(|key| describe(self.0, key, &S::default(), "#"));
        }
    }
    Parts::tables(&mut Example(&mut text));
    text
}

/// Appends a key with its explanation. `comment` is "#" if the line has no effect.
fn describe<S>(text: &mut String, key: &Key<S>, section: &S, comment: &str) {
    let about: String = key.about.iter().map(|line| format!("#{line}\n")).collect();
    let value = (key.write)(section).unwrap_or_else(|| key.example.into());
    text.push_str(&format!("\n{about}{comment}{} = {value}\n", key.name));
}

/// Returns the Levenshtein distance between two names.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, from) in a.chars().enumerate() {
        let mut corner = i;
        row[0] = i + 1;
        for (j, to) in b.iter().enumerate() {
            let changed = corner + usize::from(from != *to);
            corner = row[j + 1];
            row[j + 1] = changed.min(corner + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        Config::parse(text, "alpha.toml").node().err().map(|error| error.problems).unwrap_or_default()
    }

    #[test]
    fn the_example_can_be_read_and_contains_every_key() {
        let example = config_example();
        let node = Config::parse(&example, "example").node().expect("the example can be read");
        node.plan().expect("and composes");
        for key in known() {
            assert!(example.contains(&format!("{} = ", key.name)), "{} is missing", key.path());
        }
        // Lines that have no effect are right, too: first each line alone, then all tables together.
        let commented: Vec<_> = example.lines().filter_map(|line| line.strip_prefix('#')).collect();
        let commented = commented.into_iter().filter(|line| !line.is_empty() && !line.starts_with(' '));
        let (mut table, mut tables) = ("", String::from("name = \"alpha\"\n"));
        for line in commented {
            if line.starts_with('[') {
                table = line;
            }
            if !table.is_empty() {
                tables += &format!("{line}\n");
            }
            assert_eq!(problems(&format!("name = \"alpha\"\n{table}\n{}", line.replace(table, ""))), [] as [String; 0]);
        }
        assert_eq!(problems(&tables), [] as [String; 0]);
        assert!(cfg!(not(feature = "ring")) || tables.contains("[ring]\ndir = "), "{tables}");
    }

    #[cfg(all(feature = "http", feature = "ring"))]
    #[test]
    fn the_example_of_version_0_1_0_is_still_valid() {
        let example = include_str!("../../tests/golden/config_0.1.0.toml");
        assert_eq!(problems(example), [] as [String; 0]);
        // All keys, also those that the example shows as comments.
        let is_key = |line: &str| line.split_once(" = ").is_some_and(|(key, _)| !key.contains(' '));
        let all = example.lines().map(|line| line.strip_prefix("# ").unwrap_or(line)).filter(|line| is_key(line));
        let all: Vec<_> = all.collect();
        assert_eq!(all.len(), 51);
        assert_eq!(problems(&all.join("\n")), [] as [String; 0]);
    }

    #[cfg(feature = "ring")]
    #[test]
    fn a_setting_has_the_same_meaning_in_a_table_in_old_keys_and_in_the_environment() {
        let wanted = crate::node::Ring::from("data/alpha").copies(3).undo(std::time::Duration::from_secs(60));
        let variables = [("RING_DIR", "data/alpha"), ("RING_COPIES", "3"), ("RING_UNDO", "1m")];
        let variables = variables.map(|(name, value)| (format!("{PREFIX}{name}"), value.to_string()));
        for config in [
            Config::parse("name = \"a\"\n[ring]\ndir = \"data/alpha\"\ncopies = 3\nundo = \"60s\"", "new"),
            Config::parse("name = \"a\"\nhas_ring_store = \"data/alpha\"\nring_copies = 3\nring_undo = \"1m\"", "old"),
            Config::parse("name = \"a\"", "environment").with_variables(variables, &[]),
        ] {
            let mut node = config.node().expect("can be read");
            assert_eq!(node.parts.ring.settings_mut().as_deref(), Some(&wanted));
        }
        assert_eq!(
            problems("name = \"a\"\nring_copies = 3"),
            ["alpha.toml: ring.copies has no effect without ring.dir"]
        );
        assert_eq!(
            problems("name = \"a\"\n[ring]\ncopys = 3\nundo = 3"),
            [
                "alpha.toml: unknown key 'ring.copys'; did you mean 'ring.copies'?",
                "alpha.toml: ring.undo = 3 is not accepted: a duration as \"500ms\", \"5s\", \"2m\" or \"1h\"",
            ]
        );
    }

    #[test]
    fn what_is_wrong_is_said_at_once_with_place_and_key() {
        let found =
            problems("nmae = \"alpha\"\nport = \"x\"\nexclude_after = 5\nzebra = 1\nhas_delivery = [\"uniformly\"]");
        assert_eq!(
            found,
            [
                "alpha.toml: unknown key 'nmae'; did you mean 'name'?",
                "alpha.toml: unknown key 'zebra'",
                "alpha.toml: port = \"x\" is not accepted: a port from 0 to 65535",
                "alpha.toml: has_delivery = [\"uniformly\"] is not accepted: a list of best_effort, best_effort.fifo, \
                 reliable, reliable.fifo, reliable.causal, uniform, uniform.fifo, uniform.causal, uniform.all_ack",
                "alpha.toml: exclude_after = 5 is not accepted: a duration as \"500ms\", \"5s\", \"2m\" or \"1h\"",
                "the key 'name' is missing: write name = \"alpha\", or set NODEWRIGHT_NAME",
            ]
        );
        assert!(problems("name = ").first().is_some_and(|problem| problem.starts_with("alpha.toml: TOML parse error")));
        assert!(Config::read(Path::new("/nowhere/alpha.toml")).is_err());
    }

    #[test]
    fn a_node_connects_to_as_many_peers_as_are_listed() {
        let peers: Vec<_> = (1..=32).map(|port| format!("\"127.0.0.1:{port}\"")).collect();
        let listed = format!("name = \"alpha\"\nhas_peers = [{}]", peers.join(","));
        let node = |text: &str| Config::parse(text, "alpha.toml").node().expect("reads");
        assert!(node(&listed).check().is_ok());
        let refused = node(&format!("{listed}\nmost_peers = 3")).check().expect_err("too many").to_string();
        assert!(refused.contains("most_peers"), "{refused}");
    }

    #[test]
    fn the_environment_goes_before_the_file() {
        let variables = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect::<Vec<_>>()
        };
        let config = Config::parse("name = \"alpha\"\nwindow_bytes = \"1MiB\"\nport = 1", "alpha.toml");
        let set = [
            ("NODEWRIGHT_NAME", "beta"),
            ("NODEWRIGHT_HAS_PEERS", "a:1, b:2"),
            ("NODEWRIGHT_PORT", "8888"),
            ("NODEWRIGHT_HAS_PHI_DETECTOR", "{ threshold = 4.0, period = \"100ms\" }"),
            ("NODEWRIGHT_HAS_DELIVERY", "uniform.causal"),
            ("NODEWRIGHT_JSON", "1"),
            ("PATH", "/bin"),
        ];
        let node = config.clone().with_variables(variables(&set), &["JSON"]).node().expect("reads");
        assert_eq!((node.name.as_str(), node.port, node.peers.len()), ("beta", 8888, 2));
        assert_eq!((node.detectors.len(), node.limits.window_bytes), (1, 1 << 20));
        let two = config.clone().with_variables(variables(&[("NODEWRIGHT_PORT", "1\nmost_peers = 2")]), &[]);
        assert_eq!(
            two.node().err().expect("two values").problems,
            ["NODEWRIGHT_PORT: port = \"\"\"\n1\nmost_peers = 2\"\"\" is not accepted: a port from 0 to 65535"]
        );
        let wrong = config.with_variables(variables(&[("NODEWRIGHT_PRT", "1")]), &[]).node().err().expect("unknown");
        assert_eq!(wrong.problems, ["NODEWRIGHT_PRT: unknown key 'prt'; did you mean 'port'?"]);
    }
}
