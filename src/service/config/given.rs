//! The keys that exist, and a value together with the place where a person wrote it.

use super::tables::{Tables, visit_tables};
use crate::base::settings::{Key, Section};
use crate::node::{Node, top_level_keys};
use toml::Value;

/// The name of a table and the name of a key. The table is empty for keys outside of tables.
pub(super) type KeyName = (&'static str, &'static str);

/// The source of a value. A greater source takes precedence.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Origin {
    Default,
    File,
    Variable,
    Flag,
}

/// A value of a configuration.
#[derive(Clone, Debug)]
pub(super) struct Given {
    pub(super) value: Value,
    pub(super) origin: Origin,
    /// The file, the variable or the flag.
    pub(super) place: String,
    /// The key that was set. It differs from the key that has the value if one key stands for several.
    pub(super) key: KeyName,
}

/// A key without the type of its section.
pub(super) struct KnownKey {
    /// The key's table; empty for keys outside of tables.
    pub(super) table: &'static str,
    pub(super) name: &'static str,
    pub(super) variable: fn(&str) -> Value,
    pub(super) is_path: bool,
    pub(super) example: &'static str,
}

impl KnownKey {
    fn of<S>(table: &'static str, key: &Key<S>) -> Self {
        KnownKey { table, name: key.name, variable: key.variable, is_path: key.is_path, example: key.example }
    }

    pub(super) fn id(&self) -> KeyName {
        (self.table, self.name)
    }

    /// Whether `name` means this key: `ring.copies` or `ring_copies`. `peers` is short for `has_peers`.
    pub(super) fn is(&self, name: &str) -> bool {
        let path = path(self.id());
        name == path || name == path.replace('.', "_") || (name, path.as_str()) == ("peers", "has_peers")
    }
}

/// Returns the key as a file spells it in one line.
pub(super) fn path((table, name): KeyName) -> String {
    if table.is_empty() { name.into() } else { format!("{table}.{name}") }
}

pub(super) fn known() -> Vec<KnownKey> {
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
