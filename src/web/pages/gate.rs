//! Decides which requests reach a page.
//!
//! Programs send the token. A browser trades a one-time code for a cookie, so the token is never part of an address.
//! The cookie is signed with the token, and therefore stays valid when the server restarts.
//! An access key works as the token does. It signs its own cookies, so they end with the key.
//!
//! The cookie is `HttpOnly` and `SameSite=Strict`, and `Secure` after a login with `https://`. The headers `Origin` and
//! `Sec-Fetch-Site` show that another site has caused a request. The host name is checked only for a request that has
//! neither TLS nor the token nor an access key, and an IP address always passes.

use crate::base::access_key::AccessKey;
use crate::base::address;
use crate::web::server::auth::{self, BearerToken};
use crate::web::server::origins::WebOrigin;
use hyper::http::{HeaderMap, header};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// Maximum number of unused login codes. A further code replaces the oldest code.
const CODES_MAX: usize = 64;

pub(super) const CODE_SECONDS: u64 = 24 * 3600;

pub(super) const COOKIE_SECONDS: u64 = 7 * 24 * 3600;

/// The access rules of one server. All times are seconds since 1970.
pub(super) struct Gate {
    token: BearerToken,
    /// Allowed host names besides `localhost`.
    hosts: Vec<String>,
    /// The address under which browsers reach the server, for example through a proxy.
    public_url: Option<WebOrigin>,
    codes: Mutex<VecDeque<LoginCode>>,
}

/// An unused login.
struct LoginCode {
    code: BearerToken,
    end: u64,
    /// The access key that has asked for the login, if it was not the token.
    key: Option<AccessKey>,
    /// Whether the login's address has TLS. A proxy need not say so when the browser opens the address.
    is_https: bool,
}

impl Gate {
    pub(super) fn new(token: BearerToken, mut hosts: Vec<String>, public_url: Option<WebOrigin>) -> Self {
        let public_host = public_url.as_ref().and_then(|url| url.as_str().split_once("://"));
        hosts.extend(public_host.map(|(_, host)| address::host(host).to_owned()));
        Gate { token, hosts, public_url, codes: Mutex::default() }
    }

    pub(super) fn token(&self) -> &BearerToken {
        &self.token
    }

    /// Refuses requests that another site has caused, whatever their credentials. The error is the reason.
    pub(super) fn check_source(&self, headers: &HeaderMap, is_post: bool, is_tls: bool) -> Result<(), &'static str> {
        // DNS rebinding needs a name that the attacker controls, so numeric addresses are safe. The attacker has
        // neither the token nor a certificate of this server for that name.
        let name = auth::host_name(headers);
        // The key is not verified yet. That is safe, because `Site::admit` then checks the key and ignores any cookie.
        let has_bearer = self.has_token(headers) || self.key_in(headers).is_some();
        let is_listed = self.hosts.iter().any(|host| host.eq_ignore_ascii_case(name));
        if !(is_listed || name == "localhost" || name.parse::<IpAddr>().is_ok() || is_tls || has_bearer) {
            return Err(
                "This host name is unknown here. Use the IP address, or name it with --public-url or in 'pages.hosts'.",
            );
        }
        let origin = headers.get(header::ORIGIN).map(|origin| origin.to_str().unwrap_or_default());
        let origin_fits = match origin {
            // A proxy may replace `Host`, so the browser's own verdict and the public address count, too.
            Some(_) if auth::is_from_same_origin(headers) => true,
            Some(origin) if self.public_url.as_ref().is_some_and(|url| url.as_str() == origin) => true,
            Some(origin) => origin.split_once("://").is_some_and(|(_, host)| host == auth::host(headers)),
            // Browsers send `Origin` with each POST, so a POST with a cookie but without `Origin` is refused.
            None => !is_post || !headers.contains_key(header::COOKIE),
        };
        if !origin_fits || auth::is_from_other_site(headers) {
            return Err("Another site has caused this request. Nothing was done. Type the address to open the page.");
        }
        Ok(())
    }

    pub(super) fn has_token(&self, headers: &HeaderMap) -> bool {
        auth::admit(Some(&self.token), headers).is_ok()
    }

    /// Returns the text of the access key that the request sends in place of the token.
    pub(super) fn key_in<'h>(&self, headers: &'h HeaderMap) -> Option<&'h str> {
        auth::key_in(Some(&self.token), headers)
    }

    pub(super) fn has_cookie(&self, headers: &HeaderMap, now: u64) -> bool {
        cookies(headers, now).iter().any(|cookie| cookie.key.is_none() && cookie.is_signed_by(&self.token))
    }

    /// Returns a new address with a one-time code. It begins with the public address, or else with `origin`.
    pub(super) fn new_login(&self, origin: &str, key: Option<AccessKey>, now: u64) -> io::Result<String> {
        let origin = self.public_url.as_ref().map_or(origin, WebOrigin::as_str);
        let code = random_text()?;
        let mut codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
        codes.push_front(LoginCode {
            code: BearerToken::new(&code).map_err(io::Error::other)?,
            end: now + CODE_SECONDS,
            key,
            is_https: origin.starts_with("https:"),
        });
        codes.truncate(CODES_MAX);
        Ok(format!("{origin}/login?code={code}"))
    }

    /// Uses up a valid code, and returns the value of the header `Set-Cookie`.
    pub(super) fn log_in(&self, given: &str, headers: &HeaderMap, is_https: bool, now: u64) -> Option<String> {
        let mut codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
        let position = codes.iter().position(|login| login.code.is(given.as_bytes()) && now < login.end)?;
        let login = codes.remove(position)?;
        let secure = if login.is_https || is_https { "; Secure" } else { "" };
        let cookie = format!("{}={}", cookie_name(headers), now + COOKIE_SECONDS);
        let signed = login.key.as_ref().map(BearerToken::of_key).as_ref().unwrap_or(&self.token).sign(&cookie)?;
        let key = login.key.map_or(String::new(), |key| format!(".{}", key.name()));
        Some(format!(
            "{cookie}.{}{key}; Path=/; Max-Age={COOKIE_SECONDS}; HttpOnly; SameSite=Strict{secure}",
            signed.as_str()
        ))
    }
}

/// A cookie of this page that has not expired: `NAME=END.SIGNATURE`, followed by `.KEY` if an access key has signed it.
pub(super) struct Cookie {
    signed: String,
    signature: String,
    key: Option<String>,
}

impl Cookie {
    /// Returns the name of the access key that the cookie claims.
    pub(super) fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    pub(super) fn is_signed_by(&self, signer: &BearerToken) -> bool {
        signer.sign(&self.signed).is_some_and(|expected| expected.is(self.signature.as_bytes()))
    }
}

pub(super) fn cookies(headers: &HeaderMap, now: u64) -> Vec<Cookie> {
    let name = cookie_name(headers);
    let parse = |cookie: &str| {
        let mut parts = cookie.trim().strip_prefix(&name)?.strip_prefix('=')?.splitn(3, '.');
        let end = parts.next().filter(|end| end.parse().is_ok_and(|end| now < end))?;
        Some(Cookie {
            signed: format!("{name}={end}"),
            signature: parts.next()?.into(),
            key: parts.next().map(Into::into),
        })
    };
    // Cookies of other programs on this host may contain any bytes.
    let lines = headers.get_all(header::COOKIE).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    lines.flat_map(|line| Vec::from_iter(line.split(';').filter_map(parse))).collect()
}

/// All ports of a host share their cookies, so the name contains the port. The port is taken from the request, because
/// a tunnel or a container may change the port.
fn cookie_name(headers: &HeaderMap) -> String {
    let port = address::split(auth::host(headers)).1.and_then(|port| port.parse::<u16>().ok());
    format!("nodewright-{}", port.unwrap_or(80))
}

/// Default name of the token file in a data directory.
pub const TOKEN_FILE: &str = "pages.token";

/// Reads the token from `file`, and creates the file if it is missing. Without a file, the token lives in memory only.
///
/// # Errors
/// The file cannot be read or written, or contains no valid token.
pub fn page_token(file: Option<&Path>) -> io::Result<BearerToken> {
    let Some(file) = file else { return BearerToken::new(random_text()?).map_err(io::Error::other) };
    if !file.exists() {
        create(file).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", file.display())))?;
    }
    BearerToken::load(file).map_err(io::Error::other)
}

/// Creates the file in one step. A crash leaves no empty token, and nodes that start together agree on one token.
fn create(file: &Path) -> io::Result<()> {
    let (token, draft) = (random_text()?, file.with_extension(random_text()?));
    let mut output = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&draft)?;
    let written = writeln!(output, "{token}").and_then(|()| output.sync_all());
    let published = written.and_then(|()| match std::fs::hard_link(&draft, file) {
        // Some file systems have no hard links.
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => std::fs::rename(&draft, file),
        _ => Ok(()),
    });
    let _ = std::fs::remove_file(draft); // already gone after a rename
    published
}

/// Returns 128 random bits as hexadecimal digits.
pub(crate) fn random_text() -> io::Result<String> {
    let mut bytes = [0; 16];
    let filled = DefaultResolver.resolve_rng().and_then(|mut source| source.try_fill_bytes(&mut bytes).ok());
    filled.ok_or_else(|| io::Error::other("the system gives no random numbers"))?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}
