//! Access control for HTTP requests.

use crate::base::access_key::{self, AccessKey, is_same_secret};
use crate::base::error::Effect;
use hyper::http::{HeaderMap, StatusCode, header};
use snow::params::HashChoice;
use snow::resolvers::{CryptoResolver, DefaultResolver};
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use thiserror::Error;

/// Shortest token, in bytes.
const TOKEN_BYTES_MIN: usize = 16;
const TOKEN_BYTES_MAX: usize = 512;
const BEARER: &[u8] = b"Bearer ";
/// The header in which a browser says which site a request comes from.
const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// A secret that a client sends as `Authorization: Bearer`. A server's own token grants full access. The type also
/// holds the text of an access key, a login code or a signature.
#[derive(Clone, PartialEq, Eq)]
pub struct BearerToken(String);

/// Why a token cannot be loaded or created.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The file cannot be read or made.
    #[error("{}: {error}", path.display())]
    File {
        /// Path of the token file.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The text is not a valid token.
    #[error("{0} is not a valid token: expected {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} visible ASCII characters")]
    Malformed(String),
}

impl TokenError {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

impl BearerToken {
    /// A token of 16 to 512 visible ASCII characters.
    ///
    /// # Errors
    /// The text has a wrong length or contains other characters.
    pub fn new(text: impl Into<String>) -> Result<Self, TokenError> {
        let text = text.into();
        let fits = (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&text.len());
        if fits && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(BearerToken(text))
        } else {
            Err(TokenError::Malformed("that".into()))
        }
    }

    /// Reads a token from a file, ignoring surrounding whitespace.
    ///
    /// # Errors
    /// The file cannot be read, or does not contain a valid token.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, TokenError> {
        let path = path.as_ref();
        let text = std::fs::read(path)
            .and_then(crate::base::text::decode)
            .map_err(|error| TokenError::File { path: path.into(), error })?;
        BearerToken::new(text.trim()).map_err(|_| TokenError::Malformed(path.display().to_string()))
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Compares tokens of equal length in constant time, to prevent timing attacks.
    pub(crate) fn is(&self, other: &[u8]) -> bool {
        is_same_secret(self.0.as_bytes(), other)
    }

    /// Wraps the text of an access key, so that it can be sent as a bearer token and can sign cookies.
    pub(crate) fn of_key(key: &AccessKey) -> Self {
        BearerToken(key.text())
    }

    /// Returns 128 bits of the HMAC of `message` under the token, as hexadecimal digits.
    pub(crate) fn sign(&self, message: &str) -> Option<BearerToken> {
        let mut hash = DefaultResolver.resolve_hash(&HashChoice::Blake2s)?;
        // A token may be longer than the longest HMAC key.
        let (mut key, mut code) = ([0; 32], [0; 32]);
        hash.input(self.0.as_bytes());
        hash.result(&mut key);
        hash.hmac(&key, message.as_bytes(), &mut code);
        BearerToken::new(format!("{:032x}", u128::from_be_bytes(*code.first_chunk()?))).ok()
    }
}

/// Returns the time since 1970 by this machine's clock. Clock skew does not affect the expiry of a cookie, because the
/// node that sets a cookie also checks it.
pub(crate) fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Hides the token's text.
impl fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// The reason for denying access to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(crate) enum AccessError {
    #[error("a token is missing")]
    NoToken,
    #[error("the token does not match this node's token")]
    WrongToken,
    #[error("{}", access_key::UNKNOWN)]
    WrongKey,
    #[error("{}", access_key::UNCONFIRMED)]
    UnconfirmedKey,
    #[error("the request comes from a page in a browser")]
    Browser,
    #[error("the request names a host that is not this machine")]
    ForeignHost,
    #[error("the request comes from a web page whose origin is not allowed")]
    ForeignOrigin,
    #[error("the watch token is not valid for this address")]
    WrongWatchToken,
    #[error("the watch token has expired")]
    ExpiredWatchToken,
}

impl AccessError {
    /// Returns advice for the user.
    pub(crate) fn hint(self) -> &'static str {
        match self {
            AccessError::NoToken | AccessError::WrongToken => {
                "send the header 'Authorization: Bearer TOKEN', with an access key or the token of the node's token file; \
                 a command takes that file with --token-file"
            }
            AccessError::WrongKey => "`nodewright cluster keys` lists the keys, and adds one",
            AccessError::UnconfirmedKey => "try again, or ask another node",
            AccessError::Browser | AccessError::ForeignHost => {
                "this node has no token: ask from a program on its machine, by its loopback address"
            }
            AccessError::ForeignOrigin => "name the page's origin with --allow-origin, or in 'http.allow_origins'",
            AccessError::WrongWatchToken | AccessError::ExpiredWatchToken => {
                "POST /v1/watch_tokens returns a new token, which opens only watches"
            }
        }
    }

    /// Returns the status of the answer, and the code in its body.
    pub(crate) fn status(self) -> (StatusCode, &'static str) {
        match self {
            AccessError::Browser | AccessError::ForeignHost | AccessError::ForeignOrigin => {
                (StatusCode::FORBIDDEN, "foreign")
            }
            AccessError::UnconfirmedKey => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            _ => (StatusCode::UNAUTHORIZED, "unauthorized"),
        }
    }
}

/// Checks whether a request with these headers has access.
pub(crate) fn admit(token: Option<&BearerToken>, headers: &HeaderMap) -> Result<(), AccessError> {
    let Some(token) = token else { return from_this_machine(headers) };
    match bearer(headers) {
        Some(given) if token.is(given) => Ok(()),
        given => Err(if given.is_some() { AccessError::WrongToken } else { AccessError::NoToken }),
    }
}

fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, given) = headers.get(header::AUTHORIZATION)?.as_bytes().split_at_checked(BEARER.len())?;
    // The scheme may have any case, and several spaces may follow (RFC 9110, section 11).
    scheme.eq_ignore_ascii_case(BEARER).then(|| given.trim_ascii_start())
}

/// Returns the access key that a request sends in place of `token`. It may be a wrong one.
pub(crate) fn key_in<'h>(token: Option<&BearerToken>, headers: &'h HeaderMap) -> Option<&'h str> {
    let given = bearer(headers).filter(|given| !token.is_some_and(|token| token.is(given)))?;
    str::from_utf8(given).ok().filter(|text| access_key::name_in(text).is_some())
}

/// Without a token, only programs on this machine have access. Refuses requests that a web page makes from a browser on
/// this machine:
/// - Scripts and forms send `Origin`.
/// - Images, links and simple GET requests send no `Origin`, but all current browsers send `Sec-Fetch-Site`. Its value
///   is `none` if the user typed the address. Another port on this machine is `same-site`, so this value is refused too.
/// - DNS rebinding reaches this machine by a foreign host name.
fn from_this_machine(headers: &HeaderMap) -> Result<(), AccessError> {
    if headers.contains_key(header::ORIGIN) || is_from_other_site(headers) {
        return Err(AccessError::Browser);
    }
    names_this_machine(headers)
}

/// Refuses a request for a foreign host name, which DNS rebinding needs.
pub(crate) fn names_this_machine(headers: &HeaderMap) -> Result<(), AccessError> {
    let name = host_name(headers);
    match name.parse::<IpAddr>() {
        Ok(address) if address.is_loopback() => Ok(()),
        Err(_) if name == "localhost" => Ok(()),
        _ => Err(AccessError::ForeignHost),
    }
}

/// Returns whether a browser reports that a page of another origin has caused the request.
pub(crate) fn is_from_other_site(headers: &HeaderMap) -> bool {
    headers.get(SEC_FETCH_SITE).is_some_and(|site| site != "none" && site != "same-origin")
}

/// Returns whether a browser reports that a page of the requested origin has caused the request. Pages cannot set the
/// header. Browsers send it only with TLS and on loopback.
pub(crate) fn is_from_same_origin(headers: &HeaderMap) -> bool {
    headers.get(SEC_FETCH_SITE).is_some_and(|site| site == "same-origin")
}

/// Returns the header `Host`, or an empty text.
pub(crate) fn host(headers: &HeaderMap) -> &str {
    headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// Returns the header `Host` without port and brackets.
pub(crate) fn host_name(headers: &HeaderMap) -> &str {
    crate::base::address::host(host(headers))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(header::HeaderName, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), value.parse().expect("a value"))).collect()
    }

    #[test]
    fn without_a_token_only_programs_of_this_machine_get_in() {
        let may = |pairs: &[_]| admit(None, &headers(pairs)).is_ok();
        for host in ["127.0.0.1:80", "localhost", "localhost:1", "[::1]:80", "127.9.9.9"] {
            assert!(may(&[(header::HOST, host)]), "{host}");
        }
        for host in ["evil.example:80", "10.0.0.1:80", "", "localhost.evil.example"] {
            assert!(!may(&[(header::HOST, host)]), "{host}");
        }
        assert!(!may(&[(header::HOST, "127.0.0.1"), (header::ORIGIN, "http://evil.example")]));
    }

    #[test]
    fn a_web_page_cannot_make_requests_without_an_origin() {
        let from = |site| [(header::HOST, "127.0.0.1:80"), (header::HeaderName::from_static(SEC_FETCH_SITE), site)];
        for site in ["cross-site", "same-site", "anything else"] {
            assert_eq!(admit(None, &headers(&from(site))), Err(AccessError::Browser), "{site}");
        }
        assert!(admit(None, &headers(&from("none"))).is_ok(), "the user typed the address");
        assert!(admit(None, &headers(&from("same-origin"))).is_ok());
    }

    #[test]
    fn with_a_token_it_alone_counts() {
        let token = BearerToken::new("0123456789abcdef").expect("one");
        let may = |value| admit(Some(&token), &headers(&[(header::AUTHORIZATION, value)])).is_ok();
        assert!(may("Bearer 0123456789abcdef") && may("BEARER  0123456789abcdef"));
        for wrong in ["Bearer 0123456789abcdeg", "Bearer 0123456789abcde", "0123456789abcdef", "Basic 0123456789abcdef"]
        {
            assert!(!may(wrong), "{wrong}");
        }
        assert_eq!(admit(Some(&token), &HeaderMap::new()), Err(AccessError::NoToken));
        assert!(BearerToken::new("short").is_err() && BearerToken::new("with a blank in it").is_err());
        assert_eq!(format!("{token:?}"), "Token(..)");
    }
}
