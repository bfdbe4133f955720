//! Keeps a typed `replace` or `upsert` from deleting the fields that its type lacks.
//!
//! A typed read ignores unknown fields. While two versions of a program run, the older one would read a document, change
//! it, and write it back without the fields of the newer one. So the stored document is read first.

use super::DocumentsHandle;
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::{Document, DocumentError, FoundDocument, StoreError, StoreReadResult};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::any::{TypeId, type_name};

impl DocumentsHandle {
    /// Fails if `new`, which comes from a `T`, would replace a document with a field that `T` lacks.
    pub(super) fn check_replacement<T>(&self, collection: &str, new: &Document) -> Result<(), DocumentError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let Some(id) = id_to_check::<T>(new) else { return Ok(()) };
        let stored = self.consistency(Consistency::Linearizable).get_with_revision(collection, id);
        match (check_stored::<T>(stored), self.key) {
            (Err(DocumentError::Refused { .. }), Some(key)) if is_decided(&self.outcome(key))? => Ok(()),
            (checked, _) => checked,
        }
    }

    /// As [`DocumentsHandle::check_replacement`], without blocking.
    pub(super) async fn check_replacement_async<T>(&self, collection: &str, new: &Document) -> Result<(), DocumentError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let Some(id) = id_to_check::<T>(new) else { return Ok(()) };
        let stored = self.consistency(Consistency::Linearizable).get_with_revision_async(collection, id).await;
        match (check_stored::<T>(stored), self.key) {
            (Err(DocumentError::Refused { .. }), Some(key)) if is_decided(&self.outcome_async(key).await)? => Ok(()),
            (checked, _) => checked,
        }
    }
}

/// Returns the id of the document to read. `Value` and `Document` hold any field, so they need no check.
fn id_to_check<T: 'static>(new: &Document) -> Option<String> {
    new.id().filter(|_| ![TypeId::of::<Value>(), TypeId::of::<Document>()].contains(&TypeId::of::<T>()))
}

fn check_stored<T: Serialize + DeserializeOwned>(
    stored: Result<StoreReadResult<Option<FoundDocument>>, DocumentError>,
) -> Result<(), DocumentError> {
    let found = match stored.map(|stored| stored.value) {
        Ok(Some(found)) => found,
        // The write itself reports a missing document or collection.
        Ok(None) | Err(DocumentError::Refused { .. }) => return Ok(()),
        Err(overloaded @ DocumentError::Overloaded(_)) => return Err(overloaded),
        Err(DocumentError::NotDone(why) | DocumentError::Done(why) | DocumentError::Unknown(why)) => {
            return Err(DocumentError::NotDone(format!("the stored document was not read: {why}")));
        }
    };
    let Some(field) = found.document.field_unknown_to::<T>() else { return Ok(()) };
    Err(DocumentError::refused(StoreError::Document(format!(
        "it would delete the field '{field}' of '{}', which the type {} lacks. Add the field to the type, or use a \
         patch. To delete the field, pass `Document::from_typed(&value)?`",
        found.id,
        type_name::<T>()
    ))))
}

/// Returns whether the log has an outcome for a key. A repeated write must then get that outcome, and no new refusal.
fn is_decided<R>(outcome: &Result<Option<R>, DocumentError>) -> Result<bool, DocumentError> {
    match outcome {
        Ok(receipt) => Ok(receipt.is_some()),
        Err(DocumentError::Refused { .. } | DocumentError::Done(_)) => Ok(true),
        Err(error) => Err(error.clone()),
    }
}
