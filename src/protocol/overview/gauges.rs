//! Numbers that any component can show in the overview.

use crate::base::event::Event;
use crate::base::id::Kind;
use serde::{Deserialize, Serialize};

/// Maximum number of [`Gauges`] of one node.
pub(super) const GAUGES_MAX: usize = 64;
const VALUES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 48;
const WARNING_CHARS_MAX: usize = 240;

/// An event with the present numbers of a service on one node. `status`, the page and `/metrics` show the last one.
///
/// `status --json` has them in `gauges`. Actors and topics show their numbers in this way.
///
/// A node shows up to 64 of them, each with up to 16 values. All names are cut to 48 characters. In `kind` and in the
/// names of values, other characters than `a` to `z` and digits become `_`.
///
/// ```
/// use nodewright::overview::Gauges;
///
/// // In a component: `cx.publish(gauges)`. Prometheus gets `nodewright_queues_waiting{node="alpha",name="mail"} 7`.
/// let gauges = Gauges::new("queues", "mail").with("waiting", 7).with("sent_total", 120);
/// assert_eq!(gauges.get("waiting"), Some(7));
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gauges {
    /// The kind of the service, such as `actors`.
    pub kind: String,
    /// Tells the services of one kind apart.
    pub name: String,
    /// The values with their names. A name that ends in `_total` marks a counter, and `_bytes` a size.
    pub values: Vec<(String, u64)>,
    /// Why the service needs an operator: see [`Gauges::warn`].
    pub warning: Option<String>,
}

/// The [`Gauges`] of one node, from [`Running::gauges`](crate::Running::gauges).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeGauges {
    /// The node's name.
    pub node: String,
    /// Its numbers.
    pub gauges: Gauges,
}

/// All gauges of one kind, as text.
pub struct GaugeTable {
    pub title: String,
    /// The first two columns are the name and the node.
    pub columns: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

impl Gauges {
    /// Creates gauges without values.
    pub fn new(kind: &str, name: &str) -> Self {
        let name = name.chars().take(NAME_BYTES_MAX).collect();
        Gauges { kind: plain(kind), name, values: Vec::new(), warning: None }
    }

    /// Adds a value.
    #[must_use]
    pub fn with(mut self, name: &str, value: u64) -> Self {
        self.values.push((plain(name), value));
        self
    }

    /// With `Some`, the verdict of `status` and of the page is "Needs a look", unless something worse applies. The text
    /// should name the cause and the next step. It is cut to 240 characters.
    #[must_use]
    pub fn warn(mut self, warning: Option<&str>) -> Self {
        self.warning = warning.map(|text| text.chars().take(WARNING_CHARS_MAX).collect());
        self
    }

    /// Returns the value of this name.
    pub fn get(&self, name: &str) -> Option<u64> {
        self.values.iter().find(|(other, _)| other == name).map(|(_, value)| *value)
    }

    /// Applies the limits: the fields are public, and peers send them.
    pub(super) fn limited(&self) -> Self {
        let values = self.values.iter().take(VALUES_MAX);
        values.fold(Gauges::new(&self.kind, &self.name).warn(self.warning.as_deref()), |all, (name, value)| {
            match all.get(&plain(name)) {
                Some(_) => all,
                None => all.with(name, *value),
            }
        })
    }
}

impl Event for Gauges {
    const NAME: &'static str = "gauges";
    const RETAINED: bool = true;

    fn retained_key(&self) -> u64 {
        u64::from(Kind::of(&self.kind).0) << 32 | u64::from(Kind::of(&self.name).0)
    }
}

impl GaugeTable {
    /// Makes one table for each kind. `all` is sorted by kind.
    pub fn of(all: &[NodeGauges]) -> Vec<GaugeTable> {
        all.chunk_by(|one, other| one.gauges.kind == other.gauges.kind).map(GaugeTable::of_kind).collect()
    }

    fn of_kind(all: &[NodeGauges]) -> GaugeTable {
        let mut names: Vec<&str> = Vec::new();
        for (name, _) in all.iter().flat_map(|it| &it.gauges.values) {
            if !names.contains(&name.as_str()) {
                names.push(name);
            }
        }
        let row = |NodeGauges { node, gauges }: &NodeGauges| {
            let cell = |name: &&str| match gauges.get(name) {
                Some(value) if name.ends_with("_bytes") => crate::base::words::size(value),
                value => value.map(crate::base::words::number).unwrap_or_default(),
            };
            [gauges.name.clone(), node.clone()].into_iter().chain(names.iter().map(cell)).collect()
        };
        let columns = ["name", "node"].iter().chain(&names).map(|name| label(name)).collect();
        GaugeTable { title: label(&all[0].gauges.kind), columns, rows: all.iter().map(row).collect() }
    }
}

fn plain(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    name.chars().take(NAME_BYTES_MAX).map(plain).collect()
}

/// Turns `messages_total` into `Messages`.
fn label(name: &str) -> String {
    let mut words = name.trim_end_matches("_total").trim_end_matches("_bytes").replace('_', " ");
    words.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    words
}
