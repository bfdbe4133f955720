//! Finds the route of a request in the table.

use super::problem::{BUSY, Problem};
use super::request::PathParams;
use super::rights::Caller;
use super::routes::{self, HttpRoute, ROUTES};
use super::state::AppState;
use crate::web::server::exchange::AfterClose;
use crate::web::server::listener::Client;
use crate::web::server::meter::Load;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

const HINT: &str = "GET /v1/openapi.json describes all routes";

/// Answers a request of a client that is admitted.
pub(super) async fn answer(front: &Arc<AppState>, caller: Caller, client: &Client, request: Request) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let Some(route) = route(method, path) else { return refusal(method, path) };
    let answered = match params(route, path) {
        Ok(params) => routes::answered(front, route, params, caller, client, request).await,
        Err(problem) => Err(problem),
    };
    if answered.as_ref().is_err_and(|problem| problem.code == BUSY) {
        front.options.meter.record(Load::Refused);
    }
    answered.into_response()
}

/// Tells reads from writes. The method does not, because queries use `POST`.
pub(super) fn after_close(request: &Request) -> AfterClose {
    let is_query = || route(request.method(), request.uri().path()).is_some_and(|route| !route.changes());
    if request.method() == Method::POST && is_query() { AfterClose::AnswerSoon } else { AfterClose::by_method(request) }
}

/// Returns the route for a request. `HEAD` takes the route of `GET`.
fn route(method: &Method, path: &str) -> Option<&'static HttpRoute> {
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
fn params(route: &HttpRoute, path: &str) -> Result<PathParams, Problem> {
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
            let ours = match route(&method, &path).map(|route| (route.name, params(route, &path))) {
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
