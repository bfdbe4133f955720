//! Routes for the API's description, the node's status, the group's members and the outcome of a write.

use super::problem::Problem;
use super::replies::{self, ReceiptBody, answer};
use super::request::{Caller, HttpRequest, read_key};
use super::state::AppState;
use super::worker;
use crate::base::access_key::{Need, Right};
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{Consistency, GroupMember, ReplicaStatus};
use crate::service::documents::{CommandResult, DocumentError, IndexState, QueryAnswer, StoreQuery, StoreStats};
use axum::http::HeaderMap;
use axum::response::Response;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for reading the store's statistics. After it, the status is returned without them.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);

fn name_of(app: &AppState, node: NodeId) -> Value {
    app.store.name_of(node).map_or_else(|| Value::from(node.to_string()), Value::from)
}

pub(super) async fn describe(app: Arc<AppState>, _: HttpRequest) -> Result<Response, Problem> {
    Ok(replies::json(200, HeaderMap::new(), app.description.clone().into_bytes()))
}

pub(super) async fn status(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let log = app.store.status().await?;
    let store = app.store.ask(StoreQuery::Collections, Consistency::Stale, STATS_TIMEOUT).await;
    let store = match store {
        Ok(Some(result)) => match result.value {
            QueryAnswer::Collections(stats) => json!(readable(stats, &request.caller)),
            _ => Value::Null,
        },
        _ => Value::Null,
    };
    let ReplicaStatus { replica, leads, leader, term, commit, applied, voters, learners, hash, unusable, group } = log;
    let body = json!({
        "node": app.store.about(),
        "log": {
            "cluster": format!("{group:016x}"),
            "replica": format!("{replica:016x}"),
            "leads": leads,
            "leader": leader.map(|leader| name_of(&app, leader)),
            "term": term,
            "commit": commit,
            "applied": applied,
            "voters": voters.len(),
            "learners": learners.len(),
            "hash": format!("{hash:016x}"),
            "unusable": unusable,
        },
        "store": store,
    });
    answer(200, HeaderMap::new(), &body)
}

/// Leaves out the ids and values that a failed index names, unless the caller may read its collection.
fn readable(mut stats: StoreStats, caller: &Caller) -> StoreStats {
    let closed =
        stats.collections.iter_mut().filter(|it| caller.check(Need::Collection(Right::Read, &it.name)).is_err());
    for index in closed.flat_map(|collection| &mut collection.indexes) {
        match &mut index.state {
            IndexState::Failed { holders, values } => (*holders, *values) = Default::default(),
            IndexState::Refused(why) => why.clear(),
            IndexState::Ready | IndexState::Building(_) => {}
        }
    }
    stats
}

pub(super) async fn members(app: Arc<AppState>, _: HttpRequest) -> Result<Response, Problem> {
    let log = app.store.status().await?;
    let member = |member: &GroupMember, votes: bool| {
        json!({
            "node": member.node.0.to_string(),
            "name": name_of(&app, member.node),
            "replica": format!("{:016x}", member.replica),
            "votes": votes,
            "leads": log.leader == Some(member.node),
        })
    };
    let voters = log.voters.iter().map(|it| member(it, true));
    let members: Vec<_> = voters.chain(log.learners.iter().map(|it| member(it, false))).collect();
    answer(200, HeaderMap::new(), &json!({ "members": members, "term": log.term, "applied": log.applied }))
}

pub(super) async fn remove(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let text = request.param("node");
    let log = app.store.status().await?;
    let members = log.voters.iter().chain(&log.learners);
    let named = |member: &&GroupMember| {
        member.node.0.to_string() == text || app.store.name_of(member.node).is_some_and(|name| name == text)
    };
    let Some(member) = members.clone().find(named) else {
        let known: Vec<_> =
            members.map(|it| app.store.name_of(it.node).unwrap_or_else(|| it.node.0.to_string())).collect();
        let why = format!("'{text}' is not a member; the members are {}", known.join(", "));
        return Err(Problem::new(axum::http::StatusCode::NOT_FOUND, "no_member", why, "GET /v1/members lists them"));
    };
    log::warn!(target: "nodewright::http", "{} asks to remove the member {text}", request.caller);
    app.store.remove(member.node, request.timeout()?).await?;
    answer(200, HeaderMap::new(), &json!({ "removed": text }))
}

pub(super) async fn outcome(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let key = read_key(&request.param("key"))?;
    let body = match app.store.outcome(key, request.timeout()?).await {
        Ok(None) => json!({
            "known": false,
            "state": "unknown",
            "hint": "the key is unknown, has expired, or has a higher number by now; a write that is still in progress may yet take effect",
        }),
        Ok(Some(receipt)) => {
            worker::move_if_large(worker::result_bytes(&receipt.value)).await;
            let result = match &receipt.value {
                CommandResult::Written(written) => json!(written),
                CommandResult::Changed(changed) => json!({ "changed": changed }),
            };
            json!({ "known": true, "state": "done", "receipt": ReceiptBody::from(&receipt), "result": result })
        }
        Err(error @ DocumentError::Refused { at, .. }) if at > 0 => {
            json!({ "known": true, "state": "not_done", "problem": Problem::from(error) })
        }
        Err(DocumentError::Done(why)) => json!({ "known": true, "state": "done", "hint": why }),
        Err(error) => return Err(error.into()),
    };
    answer(200, HeaderMap::new(), &body)
}
