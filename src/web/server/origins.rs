//! Web pages that may send requests to the REST API or to the ring's gateway (CORS).
//!
//! No response allows credentials: both servers ignore cookies, and a page sends its token itself.

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use std::str::FromStr;

/// How long a browser remembers the answer to a preflight request, in seconds.
const MAX_AGE: &str = "600";

/// The origin of web pages that may use a server: scheme, host and port, as in `http://localhost:5173`.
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

impl WebOrigin {
    /// Reads the address under which browsers reach a server, and writes it as browsers write an origin.
    pub(crate) fn of_public_url(url: &str) -> Result<Self, String> {
        let origin = url.strip_suffix('/').unwrap_or(url).to_ascii_lowercase();
        let default_port = if origin.starts_with("https:") { ":443" } else { ":80" };
        let parsed = origin.strip_suffix(default_port).unwrap_or(&origin).parse();
        parsed.map_err(|_| {
            format!("'{url}' is not a public address: write https://HOST or https://HOST:PORT, without a path")
        })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The origins whose pages may use a server. Default: none.
#[derive(Clone, Debug, Default)]
pub struct AllowedOrigins {
    listed: Vec<WebOrigin>,
    allows_all: bool,
}

impl AllowedOrigins {
    pub(crate) fn new(listed: Vec<WebOrigin>) -> Self {
        AllowedOrigins { listed, allows_all: false }
    }

    /// Reads a list of origins. The list may contain `*` if the server has a token.
    pub(crate) fn parse(origins: &[String], has_token: bool) -> Result<Self, String> {
        let allows_all = origins.iter().any(|origin| origin == "*");
        if allows_all && !has_token {
            return Err("the origin '*' needs a token, or every web site could read and change the documents".into());
        }
        let listed = origins.iter().filter(|origin| *origin != "*").map(|origin| origin.parse());
        Ok(AllowedOrigins { listed: listed.collect::<Result<_, _>>()?, allows_all })
    }

    /// Returns the header `Origin`, if the origin is allowed.
    pub(crate) fn find(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        self.allowed(headers.get(header::ORIGIN)?.to_str().ok()?)
    }

    /// Like [`AllowedOrigins::find`], but also for a download link, which names its origin only in `Referer`.
    pub(crate) fn find_with_links(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        if headers.contains_key(header::ORIGIN) {
            return self.find(headers);
        }
        let page = headers.get(header::REFERER)?.to_str().ok()?;
        self.allowed(page.match_indices('/').nth(2).map_or(page, |(path, _)| &page[..path]))
    }

    fn allowed(&self, sender: &str) -> Option<HeaderValue> {
        let is_allowed = self.allows_all || self.listed.iter().any(|origin| origin.0 == sender);
        HeaderValue::from_str(sender).ok().filter(|_| is_allowed)
    }

    /// Lets the page of an allowed `origin` read a response, with the headers in the list `names`.
    pub(crate) fn expose(&self, response: &mut HeaderMap, origin: Option<HeaderValue>, names: &'static str) {
        // Also without an origin: a cache must not give this response to an allowed page.
        if self.allows_all || !self.listed.is_empty() {
            response.append(header::VARY, HeaderValue::from_static("origin"));
        }
        if let Some(origin) = origin {
            response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(names));
        }
    }
}

/// Returns whether `request` is a CORS preflight request.
pub(crate) fn is_preflight<B>(request: &Request<B>) -> bool {
    request.method() == Method::OPTIONS && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

/// Allows the request that a browser asks for, with all its headers.
pub(crate) fn preflight<B: Default>(asked: &HeaderMap) -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers
        .insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, HEAD, PUT, POST, PATCH, DELETE"));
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

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(name: HeaderName, value: &'static str) -> Option<HeaderValue> {
        let allowed = ["http://localhost:5173", "https://ring.example"].map(|text| text.parse().expect("an origin"));
        let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
        AllowedOrigins::new(allowed.into()).find_with_links(&headers)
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
