//! Web pages that may send requests to the gateway (CORS).

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use std::str::FromStr;

/// How long a browser remembers the answer to a preflight request, in seconds.
const MAX_AGE: &str = "600";

/// The origin of web pages that may use the gateway: scheme, host and port, as in `http://localhost:5173`.
///
/// `*` and `null` are refused: every page on the internet could send them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WebOrigin(String);

impl FromStr for WebOrigin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let host = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-:[]".contains(c);
        match host {
            Some(host) if !host.is_empty() && host.chars().all(plain) => Ok(WebOrigin(text.to_owned())),
            _ => Err(format!("'{text}' is not the origin of a web page: write http://localhost:5173, without a path")),
        }
    }
}

/// The web pages that are allowed.
#[derive(Clone, Debug, Default)]
pub(super) struct Origins(Vec<WebOrigin>);

impl Origins {
    pub(super) fn new(allowed: Vec<WebOrigin>) -> Self {
        Origins(allowed)
    }

    /// Returns the origin of the page that sent the request, if it is allowed. A link of a page names its origin only in
    /// `Referer`.
    pub(super) fn allowed(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
        let sender = match (text(header::ORIGIN), text(header::REFERER)) {
            (Some(origin), _) => origin,
            (None, Some(page)) => page.find("://").map_or(page, |scheme| {
                let path = page[scheme + 3..].find('/').map_or(page.len(), |path| scheme + 3 + path);
                &page[..path]
            }),
            (None, None) => return None,
        };
        let allowed = self.0.iter().find(|origin| origin.0 == sender)?;
        HeaderValue::from_str(&allowed.0).ok()
    }
}

/// Returns whether `request` is a CORS preflight request.
pub(super) fn is_preflight<B>(request: &Request<B>) -> bool {
    request.method() == Method::OPTIONS && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

/// Allows the request that a browser asks for, with all its headers.
pub(super) fn preflight<B: Default>(asked: &HeaderMap) -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, HEAD, PUT, POST, DELETE"));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(MAX_AGE));
    if let Some(names) = asked.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    // Browsers ask for this when a page of another network calls this machine.
    if asked.contains_key("access-control-request-private-network") {
        let name = HeaderName::from_static("access-control-allow-private-network");
        headers.insert(name, HeaderValue::from_static("true"));
    }
    response
}

/// Removes the headers for which the gateway would reject a cross-origin request.
pub(super) fn admit(headers: &mut HeaderMap) {
    headers.remove(header::ORIGIN);
    headers.remove("sec-fetch-site");
}

/// Lets the page read the response.
pub(super) fn expose(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("ETag, X-Version, Content-Range"));
    headers.append(header::VARY, HeaderValue::from_static("Origin"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(name: HeaderName, value: &'static str) -> Option<HeaderValue> {
        let allowed = ["http://localhost:5173", "https://ring.example"].map(|text| text.parse().expect("an origin"));
        let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
        Origins::new(allowed.into()).allowed(&headers)
    }

    #[test]
    fn only_pages_of_a_named_origin_are_allowed() {
        for page in ["http://localhost:5173", "https://ring.example"] {
            assert_eq!(origin(header::ORIGIN, page), Some(HeaderValue::from_static(page)));
        }
        let link = origin(header::REFERER, "http://localhost:5173/files?all=1");
        assert_eq!(link, Some(HeaderValue::from_static("http://localhost:5173")));
        for other in ["null", "http://localhost", "http://localhost:51730", "https://ring.example.evil", "ring.example"]
        {
            assert_eq!(origin(header::ORIGIN, other), None, "{other}");
            assert_eq!(origin(header::REFERER, other), None, "{other}");
        }
        for wrong in ["*", "null", "localhost:5173", "http://", "http://a/b", "http://a/", "http://A"] {
            assert!(wrong.parse::<WebOrigin>().is_err(), "{wrong}");
        }
    }
}
