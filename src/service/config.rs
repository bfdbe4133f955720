//! Configuration from a TOML file and from the environment.
//!
//! A key outside of tables is a builder call: `has_peers = [..]` is `.has_peers([..])`. A table holds the settings of one
//! part: `[ring]` with `copies = 3` is `.has_ring(Ring::default().copies(3))`. Environment variables have the same names,
//! `NODEWRIGHT_HAS_PEERS` and `NODEWRIGHT_RING_COPIES`, and take precedence over the file. All mistakes are reported
//! together. [`config_example`] prints every key.
//!
//! Three keys stand for keys of several parts: `dir`, `token_file` and `heartbeat`. The commands add their flags and
//! defaults as further values, so every value knows its `Origin`.

mod tables;
#[cfg(feature = "cli")]
mod wording;

use crate::base::error::Effect;
use crate::base::settings::{Key, Section, Setting};
use crate::node::{Node, top_level_keys};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tables::{Tables, visit_tables};
use toml::Value;

#[cfg(feature = "cli")]
pub(crate) use wording::Wording;

/// The beginning of all names of environment variables.
pub const PREFIX: &str = "NODEWRIGHT_";

/// Variables of `nodewright peer`. They are often set in a shell that also starts nodes.
const PEER_VARIABLES: [&str; 2] = ["PROFILE", "INVITATION"];

/// Tables that exist only with the feature of the same name.
const FEATURE_TABLES: [&str; 6] = ["documents", "http", "pages", "ring", "stego_service", "sharing"];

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

/// The keys that set a failure detector. Each has a `period`.
const DETECTORS: [&str; 3] = ["has_failure_detector", "has_growing_detector", "has_phi_detector"];

/// The tables of the services that demand a token from their clients.
const WITH_TOKEN: [&str; 3] = ["http", "ring", "stego_service"];

/// Configuration values by key, each with the file or environment variable that set it.
#[derive(Clone, Debug, Default)]
pub struct Config {
    values: BTreeMap<KeyName, SourcedValue>,
    /// Tables that a file contains, or that a command needs.
    tables: BTreeSet<&'static str>,
    /// The command's flag for each key that has one.
    flags: BTreeMap<KeyName, &'static str>,
    problems: Vec<String>,
    /// Whether the file is not TOML. Then nobody knows which keys it lacks.
    is_unreadable: bool,
}

impl Config {
    /// Reads a file. [`Config::node`] reports mistakes in it.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let place = path.display().to_string();
        match std::fs::read(path).and_then(crate::base::text::decode) {
            Ok(text) => Ok(Config::parse(&text, &place)),
            Err(error) => Err(ConfigError { problems: vec![format!("{place}: {error}")] }),
        }
    }

    /// Reads TOML text. Error messages name `place` as its origin.
    pub fn parse(text: &str, place: &str) -> Self {
        let mut config = Config::default();
        match text.parse::<toml::Table>() {
            Err(error) => {
                config.problems.push(format!("{place}: {}", error.to_string().trim_end()));
                config.is_unreadable = true;
            }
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
                                config.put(&known, &format!("{table}.{name}"), |_| value, Origin::File, place);
                            }
                        }
                        (_, value) => config.put(&known, &name, |_| value, Origin::File, place),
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
        self.with_variables(environment(), others)
    }

    /// Adds these variables, as [`Config::with_environment`] does.
    #[must_use]
    pub fn with_variables(mut self, variables: impl IntoIterator<Item = (String, String)>, others: &[&str]) -> Self {
        let known = known();
        for (variable, name, text) in own_variables(variables, others) {
            self.put(&known, &name, |key| (key.variable)(&text), Origin::Variable, &variable);
        }
        self
    }

    /// Stores a value. Records a problem if no key has this name.
    fn put(
        &mut self,
        known: &[KnownKey],
        name: &str,
        value: impl FnOnce(&KnownKey) -> Value,
        origin: Origin,
        place: &str,
    ) {
        match known.iter().find(|key| key.is(name)) {
            Some(key) => {
                let mut value = value(key);
                // The command has dealt with the paths in its flags.
                if let (Value::String(text), true) = (&mut value, key.is_path && origin != Origin::Flag) {
                    match with_home(text.as_str().into()) {
                        Ok(path) => *text = path.to_string_lossy().into(),
                        Err(why) => self.problems.push(format!("{place}: {name}: {why}")),
                    }
                }
                self.values.insert(key.id(), SourcedValue { value, origin, place: place.into(), key: key.id() });
            }
            None if name.ends_with("token_on_loopback") => {
                self.problems.push(format!("{place}: delete '{name}': a token now holds for every client"));
            }
            None => {
                let near = known.iter().map(|key| path(key.id())).map(|key| (distance(name, &key), key)).min();
                let meant = near.filter(|(distance, _)| *distance <= 1 + name.len() / 3);
                let meant = meant.map_or(
                    "; `nodewright config --example` prints all keys, and CHANGELOG.md names those that are gone"
                        .into(),
                    |(_, key)| format!("; did you mean '{key}'?"),
                );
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
        self.expand_shared_keys();
        let mut problems = std::mem::take(&mut self.problems);
        let value = |name| self.values.get(&("", name)).map(|given| &given.value);
        let name = value("name").and_then(Value::as_str).unwrap_or_default();
        let listed = value("has_peers").and_then(Value::as_array).map_or(0, Vec::len);
        let mut node = Node::new(name, 0, listed.max(MOST_PEERS));
        self.apply("", top_level_keys(), &mut node, &mut problems);
        visit_tables(&mut AddParts { config: &self, node: &mut node, problems: &mut problems });
        if !self.values.contains_key(&("", "name")) && !self.is_unreadable {
            problems.push(format!("the key 'name' is missing: write name = \"alpha\", or set {PREFIX}NAME"));
        }
        if let Some(token) = self.values.get(&("", "token_file"))
            && !WITH_TOKEN.into_iter().any(|table| self.has_part(table))
        {
            let place = &token.place;
            log::warn!(target: "nodewright::config", "{place}: the token has no effect: no service of this node has clients");
        }
        if problems.is_empty() { Ok(node) } else { Err(ConfigError { problems }) }
    }

    /// Whether the node has the part of this table: the configuration has the table or the table's first key.
    pub(crate) fn has_part(&self, table: &str) -> bool {
        let first = known().into_iter().find(|key| key.table == table);
        self.tables.contains(table) || first.is_some_and(|key| self.values.contains_key(&key.id()))
    }

    /// Returns the keys that name the node's directory, for all parts that the node has.
    fn dir_keys(&self) -> Vec<KeyName> {
        let of_parts = known().into_iter().filter(|key| key.name == "dir" && !key.table.is_empty());
        let log = Some(("", "has_replicated_log")).filter(|key| self.values.contains_key(key));
        of_parts.filter(|key| self.has_part(key.table)).map(|key| key.id()).chain(log).collect()
    }

    /// Copies the values of `dir`, `token_file` and `heartbeat` to the keys that they stand for. Such a key keeps a
    /// value of its own unless that value has a weaker origin.
    fn expand_shared_keys(&mut self) {
        let dir_keys = self.dir_keys();
        if let Some(dir) = self.values.get(&("", "dir")).cloned() {
            dir_keys.iter().for_each(|key| self.offer(*key, &dir));
        }
        // One part may name the directory for the others, but never moves them to another directory.
        if let Some(dir) = dir_keys.iter().find_map(|key| self.values.get(key)).cloned() {
            dir_keys.iter().for_each(|key| _ = self.values.entry(*key).or_insert_with(|| dir.clone()));
        }
        if let Some(token) = self.values.get(&("", "token_file")).cloned() {
            // `http.token` would otherwise win against the file that a stronger origin names.
            self.values.retain(|key, given| *key != ("http", "token") || given.origin >= token.origin);
            for table in WITH_TOKEN {
                if self.has_part(table) {
                    self.offer((table, "token_file"), &token);
                }
            }
        }
        if let Some(heartbeat) = self.values.get(&("", "heartbeat")).cloned() {
            let configured = DETECTORS.into_iter().find_map(|name| self.values.get_key_value(&("", name)));
            let (key, mut value) = match configured {
                Some((_, given)) if given.origin > heartbeat.origin => return,
                Some((key, given)) => (*key, given.value.clone()),
                None => (("", "has_phi_detector"), Value::from(BTreeMap::from([("threshold", 8.0)]))),
            };
            // A wrong value of either key is reported once, under its own key.
            if let (Some(detector), Some(_)) = (value.as_table_mut(), Duration::read(&heartbeat.value)) {
                detector.insert("period".into(), heartbeat.value.clone());
                self.values.insert(key, SourcedValue { value, ..heartbeat });
            }
        }
    }

    /// Sets `key`, unless it has a value from an origin that is at least as strong.
    fn offer(&mut self, key: KeyName, given: &SourcedValue) {
        if self.values.get(&key).is_none_or(|own| own.origin < given.origin) {
            self.values.insert(key, given.clone());
        }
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
            let Some(SourcedValue { value, place, .. }) = self.values.get(&(table, key.name)) else { continue };
            if !(key.set)(section, value) {
                let path = path((table, key.name));
                problems.push(format!("{place}: {path} = {value} is not accepted: {}", (key.accepts)()));
            }
        }
    }

    /// The settings of a part, if the node has the part.
    fn section<S: Section + Default>(&self, problems: &mut Vec<String>) -> Option<S> {
        let first = S::KEYS.first()?.name;
        let (mut section, default) = (S::default(), S::default());
        self.apply(S::NAME, S::KEYS.iter(), &mut section, problems);
        if self.has_part(S::NAME) {
            return Some(section);
        }
        // Files that were made from an earlier example contain defaults of parts that the node does not have.
        for key in S::KEYS.iter().filter(|key| (key.write)(&section) != (key.write)(&default)) {
            if let Some(SourcedValue { place, origin, .. }) = self.values.get(&(S::NAME, key.name)) {
                let problem = match (origin, self.flags.get(&(S::NAME, first))) {
                    (Origin::Flag, Some(flag)) => format!("{place} has no effect without {flag}"),
                    _ => format!("{place}: {0}.{1} has no effect without {0}.{first}", S::NAME, key.name),
                };
                problems.push(problem);
            }
        }
        None
    }
}

/// What the serving commands add to a configuration, and read from it. Keys are spelt as in a file: `ring.copies`.
#[cfg(feature = "cli")]
impl Config {
    /// Returns the names of the environment variables that [`Config::with_environment`] would read.
    pub(crate) fn variables(others: &[&str]) -> Vec<String> {
        own_variables(environment(), others).into_iter().map(|(variable, ..)| variable).collect()
    }

    /// Declares that `flag` sets `key`, and stores the flag's value, which has the syntax of an environment variable.
    pub(crate) fn flag(&mut self, flag: &'static str, key: &str, text: Option<impl ToString>) {
        let known = known();
        if let Some(key) = known.iter().find(|it| it.is(key)) {
            self.flags.entry(key.id()).or_insert(flag);
        }
        if let Some(text) = text {
            self.put(&known, key, |key| (key.variable)(&text.to_string()), Origin::Flag, flag);
        }
    }

    /// Stores a value from a file of another format. `place` names the file and its own key.
    pub(crate) fn translated(&mut self, place: &str, key: &str, text: impl ToString) {
        self.put(&known(), key, |key| (key.variable)(&text.to_string()), Origin::File, place);
    }

    /// Stores a value unless the key has one.
    pub(crate) fn or_default(&mut self, key: &str, text: impl ToString) {
        if !self.has(key) {
            self.put(&known(), key, |key| (key.variable)(&text.to_string()), Origin::Default, "the default");
        }
    }

    /// Adds a part. `defaults` has the values for the keys that are not set.
    pub(crate) fn add_part<S: Section + Default>(&mut self, defaults: &S) {
        self.tables.insert(S::NAME);
        for key in S::KEYS.iter().filter(|key| (key.write)(defaults) != (key.write)(&S::default())) {
            let (name, text) = (path((S::NAME, key.name)), (key.write)(defaults).unwrap_or_default());
            if !self.has(&name) {
                self.put(&known(), &name, |_| crate::base::settings::toml_value(&text), Origin::Default, "the default");
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.values.retain(|name, _| path(*name) != key);
    }

    fn value(&self, key: &str) -> Option<&Value> {
        self.values.iter().find(|(name, _)| path(**name) == key).map(|(_, given)| &given.value)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.value(key).is_some()
    }

    /// Returns the value of a key. A value of another type counts as missing; [`Config::node`] reports it.
    pub(crate) fn get<T: Setting>(&self, key: &str) -> Option<T> {
        self.value(key).and_then(T::read)
    }

    /// Returns this configuration as the parts get it: with the values of `dir`, `token_file` and `heartbeat` in the
    /// keys that they stand for.
    pub(crate) fn resolved(mut self) -> Self {
        self.expand_shared_keys();
        self
    }

    /// Whether any key names the node's directory.
    pub(crate) fn has_dir(&self) -> bool {
        self.has("dir") || self.dir_keys().iter().any(|key| self.values.contains_key(key))
    }

    /// Returns the address to listen on, with its port.
    pub(crate) fn listen_address(&self) -> String {
        crate::node::listen_text(self.get::<String>("listen").as_deref(), self.get("port").unwrap_or(0))
    }

    /// Returns what is needed to word the errors of the node's start like this configuration.
    pub(crate) fn wording(&self) -> Wording {
        Wording::new(self.clone().resolved().values, self.flags.clone())
    }
}

fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Selects the variables that configure a node. Returns each with the name of its key, sorted.
fn own_variables(
    variables: impl IntoIterator<Item = (String, String)>,
    others: &[&str],
) -> Vec<(String, String, String)> {
    let select = |(variable, text): (String, String)| {
        let name =
            variable.strip_prefix(PREFIX).filter(|name| !others.contains(name) && !PEER_VARIABLES.contains(name));
        let name = name.filter(|_| !is_service_link(&variable, &text))?.to_ascii_lowercase();
        Some((variable, name, text))
    };
    let mut ours: Vec<_> = variables.into_iter().filter_map(select).collect();
    ours.sort();
    ours
}

/// Returns whether Kubernetes has set this variable, for a service whose name begins with `nodewright`.
fn is_service_link(variable: &str, text: &str) -> bool {
    match Vec::from_iter(variable.rsplit('_'))[..] {
        ["HOST", "SERVICE", ..] => true,
        ["PORT", ..] if ["tcp://", "udp://", "sctp://"].iter().any(|scheme| text.starts_with(scheme)) => true,
        ["TCP" | "UDP" | "SCTP", _, "PORT", ..] | [_, "TCP" | "UDP" | "SCTP", _, "PORT", ..] => true,
        _ => variable.contains("_SERVICE_PORT"),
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
         # numbers, \"64KiB\" or \"2GB\". Commas separate the items of a list in the environment.\n",
    );
    let node = Node::new("alpha", 0, MOST_PEERS);
    for key in top_level_keys() {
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
    visit_tables(&mut Example(&mut text));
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

/// The name of a table and the name of a key. The table is empty for keys outside of tables.
type KeyName = (&'static str, &'static str);

/// The source of a value. A greater source takes precedence.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Origin {
    Default,
    File,
    Variable,
    Flag,
}

/// A value of a configuration, with the place where a person wrote it.
#[derive(Clone, Debug)]
struct SourcedValue {
    value: Value,
    origin: Origin,
    /// The file, the variable or the flag.
    place: String,
    /// The key that was set. It differs from the key that has the value if one key stands for several.
    key: KeyName,
}

/// A key without the type of its section.
struct KnownKey {
    /// The key's table; empty for keys outside of tables.
    table: &'static str,
    name: &'static str,
    variable: fn(&str) -> Value,
    is_path: bool,
    example: &'static str,
}

impl KnownKey {
    fn of<S>(table: &'static str, key: &Key<S>) -> Self {
        KnownKey { table, name: key.name, variable: key.variable, is_path: key.is_path, example: key.example }
    }

    fn id(&self) -> KeyName {
        (self.table, self.name)
    }

    /// Whether `name` means this key: `ring.copies` or `ring_copies`. `peers` is short for `has_peers`.
    fn is(&self, name: &str) -> bool {
        let path = path(self.id());
        name == path || name == path.replace('.', "_") || (name, path.as_str()) == ("peers", "has_peers")
    }
}

/// Returns the key as a file spells it in one line.
fn path((table, name): KeyName) -> String {
    if table.is_empty() { name.into() } else { format!("{table}.{name}") }
}

/// Returns all keys that exist in this build.
fn known() -> Vec<KnownKey> {
    struct Known(Vec<KnownKey>);
    impl Tables for Known {
        fn table<S: Section + Default>(&mut self, _: fn(&mut Node, S) -> &mut Node) {
            self.0.extend(S::KEYS.iter().map(|key| KnownKey::of(S::NAME, key)));
        }
    }
    let mut known = Known(top_level_keys().map(|key| KnownKey::of("", key)).collect());
    visit_tables(&mut known);
    known.0
}

/// Replaces a first segment `~` by the user's home folder.
///
/// # Errors
/// The user has no home folder.
pub(crate) fn with_home(path: PathBuf) -> Result<PathBuf, &'static str> {
    let Ok(rest) = path.strip_prefix("~") else { return Ok(path) };
    Ok(std::env::home_dir().ok_or("'~' needs a home folder: set HOME, or write the whole path")?.join(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        Config::parse(text, "alpha.toml").node().err().map(|error| error.problems).unwrap_or_default()
    }

    /// Returns the settings that `config` passes to `Node::has_ring`.
    #[cfg(feature = "ring")]
    fn ring_of(mut config: Config) -> crate::service::ring::api::Ring {
        config.clone().node().expect("can be read");
        config.expand_shared_keys();
        config.section(&mut Vec::new()).expect("a ring")
    }

    #[test]
    fn the_example_can_be_read_and_contains_every_key() {
        let example = config_example();
        let node = Config::parse(&example, "example").node().expect("the example can be read");
        node.plan().expect("and composes");
        for key in known() {
            assert!(example.contains(&format!("{} = ", key.name)), "{} is missing", path(key.id()));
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

    #[cfg(feature = "ring")]
    #[test]
    fn a_setting_has_the_same_meaning_in_a_table_in_flat_keys_and_in_the_environment() {
        let wanted =
            crate::service::ring::api::Ring::from("data/alpha").copies(3).undo(std::time::Duration::from_secs(60));
        let variables = [("RING_DIR", "data/alpha"), ("RING_COPIES", "3"), ("RING_UNDO", "1m")];
        let variables = variables.map(|(name, value)| (format!("{PREFIX}{name}"), value.to_string()));
        for config in [
            Config::parse("name = \"a\"\n[ring]\ndir = \"data/alpha\"\ncopies = 3\nundo = \"60s\"", "new"),
            Config::parse("name = \"a\"\nring_dir = \"data/alpha\"\nring_copies = 3\nring_undo = \"1m\"", "flat"),
            Config::parse("name = \"a\"", "environment").with_variables(variables, &[]),
        ] {
            assert_eq!(ring_of(config), wanted);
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

    #[cfg(feature = "ring")]
    #[test]
    fn a_key_for_all_parts_yields_only_to_an_origin_that_is_at_least_as_strong() {
        let ring = |text: &str, variables: &[(&str, &str)]| {
            let variables = variables.iter().map(|(name, value)| (format!("{PREFIX}{name}"), value.to_string()));
            let config = Config::parse(&format!("name = 'a'\n{text}"), "a.toml").with_variables(variables, &[]);
            let ring = ring_of(config);
            (ring.dir.display().to_string(), ring.token_file.map(|path| path.display().to_string()))
        };
        let pair = |dir: &str, token: &str| (dir.to_string(), Some(token.to_string()));
        let own = "token_file = 'all'\n[ring]\ndir = 'ring'\ntoken_file = 'own'";
        assert_eq!(ring("dir = 'd'\ntoken_file = 'all'\n[ring]", &[]), pair("d", "all"));
        assert_eq!(ring(own, &[]), pair("ring", "own"));
        assert_eq!(ring(own, &[("DIR", "d"), ("TOKEN_FILE", "t")]), pair("d", "t"));
        assert_eq!(ring("[documents]\ndir = 'd'\n[ring]", &[]), ("d".into(), None));
        assert_eq!(ring(own, &[("DOCUMENTS_DIR", "d")]), pair("ring", "own"));
    }

    #[test]
    fn the_heartbeat_sets_the_period_of_the_configured_detector() {
        let detectors = |text: &str, variables: Vec<(String, String)>| {
            let config = Config::parse(&format!("name = 'a'\nheartbeat = '1s'\n{text}"), "a.toml");
            let node = config.with_variables(variables, &[]).node().expect("can be read");
            node.detector_calls()
        };
        let fixed = "{ timeout = '9s', period = '2s' }";
        assert_eq!(detectors("", vec![]), [".has_phi_detector(8.0, 1s)"]);
        assert_eq!(detectors(&format!("has_failure_detector = {fixed}"), vec![]), [".has_failure_detector(9s, 1s)"]);
        let stronger = vec![("NODEWRIGHT_HAS_FAILURE_DETECTOR".into(), fixed.into())];
        assert_eq!(detectors("", stronger), [".has_failure_detector(9s, 2s)"]);
        assert_eq!(problems("name = 'a'\nheartbeat = 1").len(), 1);
    }

    #[test]
    fn what_is_wrong_is_said_at_once_with_place_and_key() {
        let found =
            problems("nmae = \"alpha\"\nport = \"x\"\nexclude_after = 5\nzebra = 1\nhas_delivery = [\"uniformly\"]");
        assert_eq!(
            found,
            [
                "alpha.toml: unknown key 'nmae'; did you mean 'name'?",
                "alpha.toml: unknown key 'zebra'; `nodewright config --example` prints all keys, and CHANGELOG.md names those that are gone",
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
    fn the_variables_of_a_kubernetes_service_are_ignored() {
        let links = "PORT=tcp://10.0.0.9:7000 PORT_7000_TCP=tcp://10.0.0.9:7000 PORT_7000_TCP_PORT=7000 \
                 PORT_7000_TCP_ADDR=10.0.0.9 SERVICE_HOST=10.0.0.9 SERVICE_PORT=7000 SERVICE_PORT_HTTP=80";
        let variables = ["", "RING_"].into_iter().flat_map(|service| {
            let pairs = links.split(' ').filter_map(|link| link.split_once('='));
            pairs.map(move |(name, text)| (format!("{PREFIX}{service}{name}"), text.to_string()))
        });
        let config = Config::parse("name = 'alpha'\nport = 1", "alpha.toml").with_variables(variables, &[]);
        assert_eq!(config.node().expect("reads").port_and_peer_count().0, 1);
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
        assert_eq!((node.name(), node.port_and_peer_count()), ("beta", (8888, 2)));
        assert_eq!((node.detector_calls().len(), node.configured_window_bytes()), (1, 1 << 20));
        let two = config.clone().with_variables(variables(&[("NODEWRIGHT_PORT", "1\nmost_peers = 2")]), &[]);
        assert_eq!(
            two.node().err().expect("two values").problems,
            ["NODEWRIGHT_PORT: port = \"\"\"\n1\nmost_peers = 2\"\"\" is not accepted: a port from 0 to 65535"]
        );
        let wrong = config.with_variables(variables(&[("NODEWRIGHT_PRT", "1")]), &[]).node().err().expect("unknown");
        assert_eq!(wrong.problems, ["NODEWRIGHT_PRT: unknown key 'prt'; did you mean 'port'?"]);
    }
}
