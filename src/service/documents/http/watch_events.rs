//! Writes the events of a watch as text. Documents are copied, and parsed only for a filter.

use crate::service::documents::query::Filter;
use crate::service::documents::{ChangeKind, DocumentChange};
use serde_json::{Value, json};

pub(super) fn event(name: &str, id: Option<u64>, data: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    append_event(&mut out, name, id, |out| out.extend_from_slice(data.to_string().as_bytes()));
    out
}

/// Returns an event for each change. The last event has the id `through`.
pub(super) fn change_events(changes: &[DocumentChange], through: u64, filter: &Filter) -> Vec<u8> {
    let mut out = Vec::new();
    for (at, change) in changes.iter().enumerate() {
        let is_last = changes.get(at + 1).is_none_or(|next| next.index != change.index);
        append_event(&mut out, "change", is_last.then_some(change.index), |out| append_change(out, change, filter));
    }
    if changes.last().is_none_or(|change| change.index < through) {
        out.extend(event("through", Some(through), &json!({ "index": through })));
    }
    out
}

/// Appends a change as JSON.
pub(super) fn append_change(out: &mut Vec<u8>, change: &DocumentChange, filter: &Filter) {
    out.extend_from_slice(format!(r#"{{"collection":{}"#, json!(change.collection)).as_bytes());
    let (kind, id) = match &change.what {
        ChangeKind::Put(id, document)
            if filter.is_all() || filter.selects(document.fields(&filter.paths().into_iter().collect()).root()) =>
        {
            out.extend_from_slice(br#","document":"#);
            out.extend_from_slice(document.as_bytes());
            ("put", Some(id))
        }
        ChangeKind::Put(id, _) => ("out", Some(id)),
        ChangeKind::Deleted(id) => ("deleted", Some(id)),
        ChangeKind::Dropped => ("dropped", None),
    };
    let id = id.map(|id| format!(r#","id":{}"#, json!(id))).unwrap_or_default();
    out.extend_from_slice(format!(r#"{id},"index":{},"type":"{kind}"}}"#, change.index).as_bytes());
}

/// JSON text has no line breaks, so an event's data is one line.
pub(super) fn append_event(out: &mut Vec<u8>, name: &str, id: Option<u64>, append_data: impl FnOnce(&mut Vec<u8>)) {
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    out.extend_from_slice(format!("event: {name}\n{id}data: ").as_bytes());
    append_data(out);
    out.extend_from_slice(b"\n\n");
}
