//! The table of routes, and the dispatch of a request to its handler. The OpenAPI description is generated from the
//! same table.

use super::problem::{BUSY, Problem};
use super::request::{Caller, HttpRequest, PathParams, Rule};
use super::state::AppState;
use super::{batch, body, cluster, collections, queries, single, watch, worker};
use crate::base::access_key::Right;
use crate::service::documents::DocumentError;
use crate::service::documents::query::may_have_patterns;
use crate::web::server::exchange::AfterClose;
use crate::web::server::fair_semaphore::Owner;
use crate::web::server::listener::Client;
use crate::web::server::meaning;
use crate::web::server::meter::Load;
use axum::extract::{Query, Request};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Stands for the schema of a request without a body, and of an answer that is a stream.
pub(super) const NO_SCHEMA: &str = "None";
const HINT: &str = "GET /v1/openapi.json describes all routes";

/// The future that a route handler returns.
type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response, Problem>> + Send>>;

type RouteHandler = fn(Arc<AppState>, HttpRequest) -> ResponseFuture;

/// A route.
pub(super) struct HttpRoute {
    /// In lower case.
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// Unique name of the operation, used by generated clients.
    pub(super) name: &'static str,
    pub(super) summary: &'static str,
    /// Parameters of the query, besides those of its kind.
    pub(super) query: &'static [&'static str],
    /// Whether it writes (and takes an idempotency key), reads (and takes a consistency level), or neither.
    pub(super) kind: RouteKind,
    /// What an access key needs.
    pub(super) rule: Rule,
    /// The schema of the request's body in `schemas.json`, or [`NO_SCHEMA`].
    pub(super) request_schema: &'static str,
    /// An example of the request's body, as JSON.
    pub(super) body: &'static str,
    /// The schema of the answer, or [`NO_SCHEMA`].
    pub(super) response_schema: &'static str,
    /// The HTTP status on success.
    pub(super) status: u16,
    handler: RouteHandler,
}

impl HttpRoute {
    /// Whether the route changes the store or its group.
    pub(super) fn changes(&self) -> bool {
        self.kind == RouteKind::Writes || self.method == "delete"
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RouteKind {
    Writes,
    Reads,
    Other,
}

/// The query parameters that all routes of a kind accept.
impl RouteKind {
    pub(super) fn query(self) -> &'static [&'static str] {
        match self {
            RouteKind::Writes => &["within"],
            RouteKind::Reads => &["within", "level"],
            RouteKind::Other => &["within"],
        }
    }
}

macro_rules! routes {
    ($($method:ident $path:literal $name:ident $kind:ident $place:ident($right:ident) $status:literal $query:expr, $summary:literal,
       $request_schema:ident $($body:literal)? => $response_schema:ident, $handler:path;)*) => {
        &[$(HttpRoute {
            method: stringify!($method),
            path: $path,
            name: stringify!($name),
            summary: $summary,
            query: $query,
            kind: RouteKind::$kind,
            rule: Rule::$place(Right::$right),
            request_schema: stringify!($request_schema),
            body: concat!($($body)?),
            response_schema: stringify!($response_schema),
            status: $status,
            handler: |app, request| Box::pin($handler(app, request)),
        }),*]
    };
}

/// All routes of the API.
pub(super) const ROUTES: &[HttpRoute] = routes! {
    get "/v1/openapi.json" openapi Other Somewhere(Monitor) 200 &[], "This description", None => Description, cluster::describe;
    get "/v1/status" status Other All(Monitor) 200 &[], "This node and its view of the group", None => Status, cluster::status;
    get "/v1/members" members Other All(Monitor) 200 &[], "The nodes of the group", None => Members, cluster::members;
    delete "/v1/members/{node}" remove_member Other All(Operate) 200 &[], "Removes a node from the group", None => Removed, cluster::remove;
    get "/v1/outcome/{key}" outcome Other All(Read) 200 &[], "The outcome of the write with this idempotency key", None => Outcome, cluster::outcome;
    get "/v1/collections" list_collections Reads All(Read) 200 &[], "All collections, with counts and indexes", None => Collections, collections::list;
    put "/v1/collections/{collection}" create_collection Writes Path(Write) 200 &[], "Creates a collection; succeeds if it exists with the same options",
        CollectionOptions r#"{"expire_after_ms":60000}"# => Changed, collections::create;
    get "/v1/collections/{collection}" read_collection Reads Path(Read) 200 &[], "A collection, with counts and indexes", None => Collection, collections::show;
    delete "/v1/collections/{collection}" drop_collection Writes Path(Write) 200 &[], "Drops a collection and its documents", None => Changed, collections::remove;
    get "/v1/collections/{collection}/indexes" list_indexes Reads Path(Read) 200 &[], "The indexes of a collection", None => Indexes, collections::indexes;
    put "/v1/collections/{collection}/indexes/{index}" create_index Writes Path(Write) 200 &[], "Creates an index; it is built while writes continue",
        IndexOptions r#"{"fields":["city","age"],"unique":false,"sparse":false}"# => Changed, collections::create_index;
    delete "/v1/collections/{collection}/indexes/{index}" drop_index Writes Path(Write) 200 &[], "Drops an index", None => Changed, collections::drop_index;
    post "/v1/collections/{collection}/documents" add_documents Writes Path(Write) 201 &[], "Adds a document, or all of a list in one step; a missing '_id' is generated",
        NewDocuments r#"{"name":"Ada","age":36}"# => Added, single::add;
    get "/v1/collections/{collection}/documents/{id}" get_document Reads Path(Read) 200 &["projection"], "A document", None => Read, single::get;
    put "/v1/collections/{collection}/documents/{id}" put_document Writes Path(Write) 200 &["revision", "replace"],
        "Replaces a document, or adds it; only replaces with 'replace' or a revision",
        Document r#"{"name":"Ada","age":37}"# => WriteResult, single::put;
    patch "/v1/collections/{collection}/documents/{id}" patch_document Writes Path(Write) 200 &["revision", "upsert"],
        "Changes a document by operators or a merge patch",
        Patch r#"{"$inc":{"age":1}}"# => WriteResult, single::patch;
    delete "/v1/collections/{collection}/documents/{id}" delete_document Writes Path(Write) 200 &["revision"], "Deletes a document", None => WriteResult, single::delete;
    post "/v1/collections/{collection}/find" find Reads Path(Read) 200 &[], "A page of the documents that match a filter; 'cursor' for the next one",
        Query r#"{"filter":{"age":{"$gte":18}},"sort":["-age"],"projection":["name"],"limit":100}"# => Page, queries::find;
    post "/v1/collections/{collection}/count" count Reads Path(Read) 200 &[], "How many documents match",
        CountQuery r#"{"filter":{"age":{"$gte":18}}}"# => Count, queries::count;
    post "/v1/collections/{collection}/distinct" distinct Reads Path(Read) 200 &[], "The different values of a field; an array gives its elements",
        DistinctQuery r#"{"field":"city","filter":{"age":{"$gte":18}}}"# => Distinct, queries::distinct;
    post "/v1/collections/{collection}/group" group Reads Path(Read) 200 &[], "Count, sum, minimum, maximum and average for groups of documents",
        GroupQuery r#"{"by":"city","fields":{"people":{"$count":{}},"age":{"$avg":"age"}},"sort":["-people"]}"# => Groups, queries::group;
    post "/v1/collections/{collection}/find_and_update" find_and_update Writes Path(Write) 200 &[], "Changes the first matching document atomically, and returns it",
        FindAndUpdate r#"{"filter":{"state":"new"},"sort":["-priority"],"patch":{"$set":{"state":"taken"}}}"# => WriteResult, queries::find_and_update;
    post "/v1/collections/{collection}/find_and_delete" find_and_delete Writes Path(Write) 200 &[], "Deletes the first matching document atomically, and returns it",
        FindAndDelete r#"{"filter":{"state":"done"},"sort":["created"]}"# => WriteResult, queries::find_and_delete;
    post "/v1/collections/{collection}/explain" explain Reads Path(Read) 200 &[], "The query plan: how the documents are found, and how many are read",
        Query r#"{"filter":{"age":{"$gte":18}}}"# => Plan, queries::explain;
    post "/v1/collections/{collection}/patch" patch_where Writes Path(Write) 200 &[], "Changes all matching documents atomically, or the next batch of them",
        PatchQuery r#"{"filter":{"age":{"$gte":18}},"patch":{"$set":{"adult":true}}}"# => WriteResult, queries::patch;
    post "/v1/collections/{collection}/delete" delete_where Writes Path(Write) 200 &[],
        "Deletes all documents that match; 'exact' instead of 'filter' names attributes to be equal",
        DeleteQuery r#"{"filter":{"age":{"$lt":18}}}"# => WriteResult, queries::delete;
    post "/v1/batch" batch Writes Somewhere(Write) 200 &[], "Writes of several documents and collections, all or none",
        Batch r#"{"writes":[{"op":"insert","collection":"people","document":{"name":"Bo"}},{"op":"delete","collection":"people","id":"0ax1"}]}"# => BatchResult, batch::commit;
    get "/v1/changes" changes Reads All(Read) 200 &["after"], "Changes of all collections after an index, at most about 1000; 'through' is the index for the next request", None => Changes, watch::changes;
    get "/v1/watch" watch_all Other All(Read) 200 &["after", "state", "watch_token"], "Changes of all collections, as server-sent events; 'Last-Event-ID' resumes after an event", None => None, watch::all;
    get "/v1/collections/{collection}/watch" watch_collection Other Path(Read) 200 &["after", "state", "filter", "watch_token"],
        "Changes of a collection, as server-sent events; with 'state' all its documents first", None => None, watch::one;
    post "/v1/watch_tokens" create_watch_token Other Somewhere(Read) 200 &[], "A token that opens only watches, and expires; for the address of an EventSource",
        WatchTokenOptions r#"{"collection":"people","expire_after_ms":3600000}"# => WatchToken, watch::create_token;
};

/// Finds the route of an authenticated request, and answers the request.
pub(super) async fn answer(app: &Arc<AppState>, caller: Caller, client: &Client, request: Request) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let Some(route) = find_route(method, path) else { return refusal(method, path) };
    let answered = match path_params(route, path) {
        Ok(params) => check_and_handle(app, route, params, caller, client, request).await,
        Err(problem) => Err(problem),
    };
    if answered.as_ref().is_err_and(|problem| problem.code == BUSY) {
        app.options.meter.record(Load::Refused);
    }
    answered.into_response()
}

/// Decides whether a request goes on after its client has closed the connection. The method alone does not tell a read
/// from a write, because queries use `POST`.
pub(super) fn after_close(request: &Request) -> AfterClose {
    let is_query = || find_route(request.method(), request.uri().path()).is_some_and(|route| !route.changes());
    if request.method() == Method::POST && is_query() { AfterClose::AnswerSoon } else { AfterClose::by_method(request) }
}

/// Returns the route for a request. `HEAD` takes the route of `GET`.
fn find_route(method: &Method, path: &str) -> Option<&'static HttpRoute> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let has_method = |route: &HttpRoute| route.method.bytes().map(|it| it.to_ascii_uppercase()).eq(method.bytes());
    ROUTES.iter().find(|route| has_method(route) && fits(route.path, path))
}

/// Returns the response to a request without a route.
fn refusal(method: &Method, path: &str) -> Response {
    let methods = ROUTES.iter().filter(|route| fits(route.path, path)).map(|route| route.method.to_uppercase());
    let allowed = Vec::from_iter(methods).join(",").replace("GET", "GET,HEAD");
    let Some(allowed) = HeaderValue::try_from(allowed).ok().filter(|allowed| !allowed.is_empty()) else {
        let why = format!("nothing is at {method} {path}");
        return Problem::new(StatusCode::NOT_FOUND, "route", why, HINT).into_response();
    };
    let why = format!("{path} does not take {method}");
    let mut response = Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method", why, HINT).into_response();
    response.headers_mut().insert(header::ALLOW, allowed);
    response
}

/// Decodes the parameters in a path of `route`.
fn path_params(route: &HttpRoute, path: &str) -> Result<PathParams, Problem> {
    let segments = route.path.split('/').zip(path.split('/'));
    let named = segments.filter_map(|(pattern, text)| Some((pattern.strip_prefix('{')?.strip_suffix('}')?, text)));
    let decode = |(name, text): (&'static str, &str)| match percent_encoding::percent_decode_str(text).decode_utf8() {
        Ok(value) => Ok((name, value.into_owned())),
        Err(_) => Err(Problem::bad("path", format!("the {name} in the path is not UTF-8"))),
    };
    named.map(decode).collect()
}

/// Returns whether `path` has the form `pattern`. A parameter stands for one segment; only the last one cannot be empty.
fn fits(pattern: &str, path: &str) -> bool {
    let (mut pattern, mut path) = (pattern.as_bytes(), path.as_bytes());
    loop {
        let same = pattern.iter().zip(path).take_while(|(one, other)| one == other && **one != b'{').count();
        (pattern, path) = (&pattern[same..], &path[same..]);
        if pattern.first() != Some(&b'{') || path.is_empty() {
            return pattern.is_empty() && path.is_empty();
        }
        (pattern, path) = (after_segment(pattern), after_segment(path));
    }
}

fn after_segment(text: &[u8]) -> &[u8] {
    &text[text.iter().position(|byte| *byte == b'/').unwrap_or(text.len())..]
}

/// Checks a request against its route, and calls the handler.
async fn check_and_handle(
    app: &Arc<AppState>,
    route: &'static HttpRoute,
    params: PathParams,
    caller: Caller,
    client: &Client,
    request: Request,
) -> Result<Response, Problem> {
    let pairs = Query::<Vec<(String, String)>>::try_from_uri(request.uri());
    let Query(pairs) = pairs.map_err(|error| Problem::bad("query", error))?;
    let mut query = BTreeMap::new();
    for (name, value) in pairs {
        if !accepts_parameter(route, &name) {
            let known: Vec<_> = route.kind.query().iter().chain(route.query).copied().collect();
            return Err(Problem::bad("query", format!("unknown parameter '{name}'; allowed: {}", known.join(", "))));
        }
        if query.insert(name.clone(), value).is_some() {
            return Err(Problem::bad("query", format!("'{name}' is given twice")));
        }
    }
    let (parts, content) = request.into_parts();
    let (owner, connection) =
        (Owner::new(client.address.ip(), caller.key().map(|key| key.name())), client.connection.clone());
    let (headers, body, waited) = (parts.headers, Bytes::new(), Duration::ZERO);
    let mut request = HttpRequest { caller, owner, connection, params, query, headers, body, waited };
    request.caller.check(route.rule.need(&request.param("collection")))?;
    let (time_limit, budgets) = (request.timeout()?, &app.budgets);
    request.body = body::read(content, &app.options.limits, &budgets.requests, time_limit).await?;
    // This is checked after the body is read, because many clients read the response only after they have sent the
    // whole body.
    if route.changes() {
        meaning::check_headers(&parts.method, &request.headers)?;
    }
    let permits = match route.kind {
        RouteKind::Writes => &app.permits.writes,
        RouteKind::Reads => &app.permits.reads,
        RouteKind::Other => &app.permits.others,
    };
    // Wait at most half of the time for a slot. A write that began just before its deadline would end with an unknown
    // outcome.
    let (queued, time_limit) = (Instant::now(), time_limit / 2);
    let _permit = client.connection.permit(permits, &request.owner, time_limit).await?;
    request.waited = queued.elapsed().min(time_limit);
    let key = request.caller.key().cloned().zip(app.options.keys.as_ref());
    let work = worker::run(handle(app.clone(), route, request));
    // Reading the body and computing the answer can each take minutes, in which the access key may be removed. So it is
    // checked again here. For writes, the log does that.
    let response = match key.filter(|_| route.kind != RouteKind::Writes) {
        None => work.await?,
        Some((key, checker)) => {
            checker.confirm(&key, route.changes()).await?;
            let response = tokio::select! {
                response = work => response?,
                why = checker.ended(&key) => return Err(match route.changes() {
                    true => DocumentError::Unknown(why.to_string()).into(),
                    false => why.into(),
                }),
            };
            // If the process was paused, the answer can be ready before the periodic check has noticed the key's
            // removal.
            if !route.changes() {
                checker.confirm(&key, false).await?;
            }
            response
        }
    };
    body::count_response(response, &budgets.responses, route.kind == RouteKind::Writes).await
}

/// Calls the handler of the route; on a worker thread if the body is large.
async fn handle(app: Arc<AppState>, route: &'static HttpRoute, request: HttpRequest) -> Result<Response, Problem> {
    let bytes = request.body.len();
    let _reservation = if bytes > worker::INLINE_BYTES_MAX {
        let reserved = tokio::time::timeout(request.timeout()?, app.budgets.parsed.reserve(bytes)).await;
        Some(reserved.map_err(|_| body::busy())?)
    } else {
        None
    };
    worker::move_if_large(bytes).await;
    if route.request_schema == NO_SCHEMA && !request.is_empty() {
        return Err(Problem::bad("body", "this route does not accept a body"));
    }
    if route.changes() && !route.path.ends_with("{id}") {
        request.refuse_conditions()?;
    }
    if may_have_patterns(&request.body) {
        return worker::with_compiler_permit(request.timeout()?, async { (route.handler)(app, request).await }).await;
    }
    (route.handler)(app, request).await
}

fn accepts_parameter(route: &HttpRoute, name: &str) -> bool {
    route.kind.query().contains(&name) || route.query.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::{MethodFilter, on};
    use hyper::service::Service;
    use hyper_util::service::TowerToHyperService;

    /// Clients rely on the answers of this library's router, also for odd paths.
    #[test]
    fn odd_requests_are_routed_as_axum_routes_them() {
        let router = ROUTES.iter().fold(axum::Router::new(), |router, route| {
            let method = Method::from_bytes(route.method.to_uppercase().as_bytes()).unwrap();
            let answer = move |path: axum::extract::Path<Vec<(String, String)>>| async move {
                [("found", format!("{} {:?}", route.name, path.0).escape_default().to_string())]
            };
            router.route(route.path, on(MethodFilter::try_from(method).unwrap(), answer))
        });
        let (router, runtime) =
            (TowerToHyperService::new(router), tokio::runtime::Builder::new_current_thread().build());
        let (runtime, mut rng) = (runtime.unwrap(), fastrand::Rng::with_seed(1));
        let odd = ["", "a", "find", "documents", "a%2Fb", "100%", "%zz%4", "%FF", "%C3%a9+", "{id}", "..", "a/", "/"];
        let mut statuses = std::collections::BTreeSet::new();
        for _ in 0..10_000 {
            let segments = rng.choice(ROUTES).unwrap().path.split('/').skip(1);
            let segments = segments.map(|it| match it.starts_with('{') || rng.u8(..8) == 0 {
                true => rng.choice(odd).unwrap(),
                false => it,
            });
            let path = format!("/{}", Vec::from_iter(segments).join("/"));
            let method: Method =
                rng.choice(["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH", "get"]).unwrap().parse().unwrap();
            let request = axum::http::Request::builder().method(&method).uri(&path).body(axum::body::Body::empty());
            let theirs = runtime.block_on(router.call(request.unwrap())).unwrap();
            let ours = match find_route(&method, &path).map(|route| (route.name, path_params(route, &path))) {
                Some((name, Ok(all))) => {
                    [("found", format!("{name} {all:?}").escape_default().to_string())].into_response()
                }
                Some((_, Err(problem))) => problem.into_response(),
                None => refusal(&method, &path),
            };
            let seen = |it: &Response| (it.status(), ["found", "allow"].map(|name| it.headers().get(name).cloned()));
            assert_eq!(seen(&ours), seen(&theirs), "{method} {path}");
            statuses.insert(ours.status().as_u16());
        }
        assert_eq!(Vec::from_iter(statuses), [200, 400, 404, 405]);
    }
}
