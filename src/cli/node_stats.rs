//! Reads facts from the statistics of one node.

use serde_json::Value;

/// Lists the node's types of actors, each with whether its states are in a database.
pub(super) fn actor_types(stats: &Value) -> impl Iterator<Item = (&str, bool)> {
    let components = stats["components"].as_object().into_iter().flatten();
    components.filter_map(|(name, rows)| Some((name.strip_prefix("actor.")?, rows["uses a database"] == "true")))
}
