//! The route for atomic batches of writes.

use super::problem::Problem;
use super::replies::{BatchReply, answer, receipt_headers};
use super::request::HttpRequest;
use super::state::AppState;
use crate::service::documents::json::Plain;
use crate::service::documents::query::{Filter, Patch, Sort};
use crate::service::documents::{BatchWrite, Document, DocumentError, FindAndUpdate, Returned, StoreError, Write};
use axum::response::Response;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchBody {
    writes: Vec<BatchOperation>,
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
enum BatchOperation {
    Insert {
        collection: String,
        document: String,
    },
    Replace {
        collection: String,
        document: String,
        revision: Option<u64>,
    },
    Upsert {
        collection: String,
        document: String,
    },
    Patch {
        collection: String,
        id: String,
        patch: String,
        revision: Option<u64>,
        #[serde(default)]
        upsert: bool,
    },
    PatchWhere {
        collection: String,
        filter: Plain,
        patch: String,
        #[serde(default)]
        upsert: bool,
    },
    PatchOne {
        collection: String,
        filter: Plain,
        patch: String,
        #[serde(default)]
        sort: Plain,
        #[serde(default)]
        upsert: bool,
    },
    DeleteOne {
        collection: String,
        filter: Plain,
        #[serde(default)]
        sort: Plain,
    },
    Delete {
        collection: String,
        id: String,
        revision: Option<u64>,
    },
    DeleteWhere {
        collection: String,
        filter: Plain,
    },
}

impl BatchOperation {
    fn step(self) -> Result<BatchWrite, StoreError> {
        let (collection, write) = match self {
            BatchOperation::Insert { collection, document } => {
                (collection, Write::Insert(Document::from_compact(document.as_bytes())?))
            }
            BatchOperation::Replace { collection, document, revision } => {
                (collection, Write::Replace(Document::from_compact(document.as_bytes())?, revision))
            }
            BatchOperation::Upsert { collection, document } => {
                (collection, Write::Upsert(Document::from_compact(document.as_bytes())?))
            }
            BatchOperation::Patch { collection, id, patch, revision, upsert } => {
                let patch = Patch::from_request(patch, Some(&id))?;
                (collection, Write::Patch { id, patch, revision, upsert })
            }
            BatchOperation::PatchWhere { collection, filter, patch, upsert } => {
                let write = if upsert { Write::UpsertWhere } else { Write::PatchWhere };
                (collection, write(Filter::parse(&filter)?, Patch::from_request(patch, None)?))
            }
            BatchOperation::PatchOne { collection, filter, patch, sort, upsert } => {
                let update = FindAndUpdate::patch(Filter::parse(&filter)?, Patch::from_request(patch, None)?);
                (collection, first(update.upsert(upsert), &sort)?)
            }
            BatchOperation::DeleteOne { collection, filter, sort } => {
                (collection, first(FindAndUpdate::delete(Filter::parse(&filter)?), &sort)?)
            }
            BatchOperation::Delete { collection, id, revision } => (collection, Write::Delete(id, revision)),
            BatchOperation::DeleteWhere { collection, filter } => {
                (collection, Write::DeleteWhere(Filter::parse(&filter)?))
            }
        };
        Ok(BatchWrite { collection, write })
    }
}

fn first(write: FindAndUpdate, sort: &Value) -> Result<Write, StoreError> {
    Ok(Write::First(Box::new(write.sorted(Sort::parse(sort)?).returning(Returned::Nothing))))
}

pub(super) async fn commit(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let BatchBody { writes } = request.json()?;
    let step = |(at, op): (usize, BatchOperation)| {
        op.step().map_err(|why| Problem::from(DocumentError::Refused { at: 0, step: at, why }))
    };
    let steps = writes.into_iter().enumerate().map(step).collect::<Result<Vec<_>, _>>()?;
    let (receipt, results) = app.write(steps, &request).await?;
    answer(200, receipt_headers(receipt), &BatchReply { results, receipt })
}
