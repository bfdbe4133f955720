//! Routes that select documents by a filter.

use super::problem::Problem;
use super::replies::{answer, append_found, index_headers, json, unexpected_answer};
use super::request::HttpRequest;
use super::state::AppState;
use crate::service::documents::json::{Plain, object};
use crate::service::documents::query::{Filter, Grouping, Patch, Projection, Sort};
use crate::service::documents::{Find, FindAndUpdate, QueryAnswer, Returned, StoreError, StoreQuery, Write, WriteMany};
use axum::response::Response;
use serde::Deserialize;
use serde_json::{Value, json as value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The body of a query. The parts are parsed separately, so that an error can name the invalid part.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct FindBody {
    filter: Option<Plain>,
    sort: Plain,
    projection: Plain,
    limit: Option<u32>,
    skip: Option<u32>,
    cursor: Option<String>,
    require_index: bool,
    max_examined: Option<u64>,
}

fn filter(value: Option<&Plain>) -> Result<Filter, StoreError> {
    value.map_or(Ok(Filter::default()), |value| Ok(Filter::parse(value)?))
}

fn parse_find(request: &HttpRequest) -> Result<Find, Problem> {
    let body: FindBody = request.json_or_default()?;
    let whole = Find::default();
    let read = || -> Result<Find, StoreError> {
        Ok(Find {
            filter: filter(body.filter.as_ref())?,
            sort: Sort::parse(&body.sort)?,
            projection: Projection::parse(&body.projection)?,
            limit: body.limit.unwrap_or(whole.limit),
            skip: body.skip.unwrap_or(0),
            cursor: body.cursor.clone(),
            require_index: body.require_index,
            max_examined: body.max_examined,
        })
    };
    Ok(read()?)
}

pub(super) async fn find(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let kind = if request.headers.contains_key(super::HOLD) { StoreQuery::FindHeld } else { StoreQuery::Find };
    let query = kind(request.param("collection"), parse_find(&request)?);
    let result = app.ask(query, request.level()?, &request).await?;
    let QueryAnswer::Page(page) = result.value else { return Err(unexpected_answer()) };
    let mut body = Vec::with_capacity(64 + page.documents.iter().map(|found| found.document.len() + 96).sum::<usize>());
    body.extend_from_slice(b"{\"documents\":[");
    for (at, found) in page.documents.iter().enumerate() {
        if at > 0 {
            body.push(b',');
        }
        append_found(&mut body, found);
    }
    let cursor = Value::from(page.cursor);
    body.extend_from_slice(
        format!("],\"at\":{},\"examined\":{},\"cursor\":{cursor}}}", page.at, page.examined).as_bytes(),
    );
    Ok(json(200, index_headers(page.at), body))
}

pub(super) async fn count(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    /// Sorting and pagination have no effect on a count, so their members are refused as unknown.
    #[derive(Deserialize, Default)]
    #[serde(deny_unknown_fields, default)]
    struct Body {
        filter: Option<Plain>,
        require_index: bool,
        max_examined: Option<u64>,
    }
    let Body { filter: wanted, require_index, max_examined } = request.json_or_default()?;
    let find = Find { filter: filter(wanted.as_ref())?, require_index, max_examined, ..Find::default() };
    let query = StoreQuery::Count(request.param("collection"), find);
    let result = app.ask(query, request.level()?, &request).await?;
    let QueryAnswer::Count(count) = result.value else { return Err(unexpected_answer()) };
    answer(200, index_headers(result.applied), &value!({ "count": count, "index": result.applied }))
}

pub(super) async fn explain(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let query = StoreQuery::Explain(request.param("collection"), parse_find(&request)?);
    let result = app.ask(query, request.level()?, &request).await?;
    let QueryAnswer::Plan(plan) = result.value else { return Err(unexpected_answer()) };
    answer(200, index_headers(result.applied), &value!({ "plan": plan, "index": result.applied }))
}

pub(super) async fn distinct(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        field: String,
        filter: Option<Plain>,
        #[serde(default)]
        require_index: bool,
        max_examined: Option<u64>,
    }
    let Body { field, filter: wanted, require_index, max_examined } = request.json()?;
    let find = Find { filter: filter(wanted.as_ref())?, require_index, max_examined, ..Find::default() };
    rows(&app, &request, StoreQuery::Distinct(request.param("collection"), find, field), "values").await
}

pub(super) async fn group(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Body {
        filter: Option<Plain>,
        require_index: bool,
        max_examined: Option<u64>,
        #[serde(flatten)]
        grouping: BTreeMap<String, Plain>,
    }
    let Body { filter: wanted, require_index, max_examined, grouping } = request.json_or_default()?;
    let find = Find { filter: filter(wanted.as_ref())?, require_index, max_examined, ..Find::default() };
    let query = StoreQuery::Group(request.param("collection"), find, Grouping::parse(&object(grouping).into())?);
    rows(&app, &request, query, "groups").await
}

/// Answers with the rows of a query, as the member `name`.
async fn rows(app: &AppState, request: &HttpRequest, query: StoreQuery, name: &str) -> Result<Response, Problem> {
    let result = app.ask(query, request.level()?, request).await?;
    let QueryAnswer::Rows(rows) = result.value else { return Err(unexpected_answer()) };
    let body = format!("{{\"{name}\":{rows},\"index\":{}}}", result.applied);
    Ok(json(200, index_headers(result.applied), body.into_bytes()))
}

pub(super) async fn find_and_update(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        filter: Plain,
        patch: String,
        #[serde(default)]
        sort: Plain,
        #[serde(default)]
        projection: Plain,
        #[serde(default)]
        upsert: bool,
        #[serde(default, rename = "return")]
        returns: Returned,
    }
    let body: Body = request.json()?;
    let update = FindAndUpdate::patch(Filter::parse(&body.filter)?, Patch::from_request(body.patch, None)?)
        .sorted(Sort::parse(&body.sort)?)
        .projected(Projection::parse(&body.projection)?)
        .upsert(body.upsert)
        .returning(body.returns);
    app.write_one(Write::First(Box::new(update)), &request, 200).await
}

pub(super) async fn find_and_delete(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        filter: Plain,
        #[serde(default)]
        sort: Plain,
        #[serde(default)]
        projection: Plain,
    }
    let body: Body = request.json()?;
    let delete = FindAndUpdate::delete(Filter::parse(&body.filter)?)
        .sorted(Sort::parse(&body.sort)?)
        .projected(Projection::parse(&body.projection)?);
    app.write_one(Write::First(Box::new(delete)), &request, 200).await
}

/// Returns one batch of `write` if the request asks for batches.
fn one_batch(write: WriteMany, batches: bool, after: Option<String>, limit: Option<u64>) -> Option<Write> {
    (batches || after.is_some() || limit.is_some())
        .then(|| Write::Many(write.after(after.unwrap_or_default()).limit(limit.unwrap_or(u64::MAX))))
}

pub(super) async fn patch(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        filter: Plain,
        patch: String,
        #[serde(default)]
        upsert: bool,
        #[serde(default)]
        batches: bool,
        after: Option<String>,
        limit: Option<u64>,
    }
    let Body { filter, patch, upsert, batches, after, limit } = request.json()?;
    let (filter, patch) = (Filter::parse(&filter)?, Patch::from_request(patch, None)?);
    let write = match one_batch(WriteMany::patch(filter.clone(), patch.clone()), batches, after, limit) {
        Some(_) if upsert => {
            let why = "an upsert is one atomic write: leave out 'limit', 'after' and 'batches', or use find_and_update";
            return Err(Problem::bad("upsert", why));
        }
        Some(batch) => batch,
        None if upsert => Write::UpsertWhere(filter, patch),
        None => Write::PatchWhere(filter, patch),
    };
    app.write_one(write, &request, 200).await
}

pub(super) async fn delete(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        filter: Option<Plain>,
        exact: Option<BTreeMap<String, Plain>>,
        #[serde(default)]
        batches: bool,
        after: Option<String>,
        limit: Option<u64>,
    }
    let Body { filter, exact, batches, after, limit } = request.json()?;
    let filter = match (filter, exact) {
        (Some(filter), None) => Filter::parse(&filter)?,
        (None, Some(example)) => Filter::exact(&object(example))?,
        _ => {
            let why = "either a 'filter' or 'exact' says what is deleted; {\"filter\":{}} is all";
            return Err(Problem::bad("request", why));
        }
    };
    let batch = one_batch(WriteMany::delete(filter.clone()), batches, after, limit);
    app.write_one(batch.unwrap_or(Write::DeleteWhere(filter)), &request, 200).await
}
