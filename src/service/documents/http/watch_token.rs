//! Tokens that may appear in a URL, because a browser's `EventSource` cannot send headers.
//!
//! A watch token is `EXPIRY.SIGNATURE`. The bearer token signs the expiry time and the path of the watch. Nothing is
//! stored, so each node with the same bearer token accepts the watch token, also after a restart. The expiry is in the
//! cluster's time, so a node with a wrong clock neither shortens nor extends a token.
//!
//! An access key signs its own watch tokens, `EXPIRY.SIGNATURE.NAME`. They have the key's rights, and end when it is
//! removed.

use super::backend::StoreBackend;
use super::client::segment;
use super::problem::Problem;
use super::request::Caller;
use crate::base::access_key::{AccessKey, Need, Right};
use crate::web::server::auth::{AccessError, BearerToken};
use crate::web::server::keys::KeyChecker;
use axum::http::Uri;
use serde::Deserialize;
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Name of the query parameter.
pub(super) const PARAMETER: &str = "watch_token";
/// A token for this path also opens the watch of each collection.
const WATCH_ALL: &str = "/v1/watch";
const DEFAULT_LIFETIME_MS: u64 = 3_600_000;
const LIFETIMES_MS: RangeInclusive<u64> = 1000..=86_400_000;
/// A node that has just started needs a few round trips to learn the cluster's time.
const DATE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
pub(super) struct WatchTokenOptions {
    collection: Option<String>,
    expire_after_ms: Option<u64>,
}

/// Returns a new token, with its path and its expiry time.
pub(super) async fn create(
    bearer: Option<&BearerToken>,
    caller: &Caller,
    options: WatchTokenOptions,
    store: &dyn StoreBackend,
) -> Result<Value, Problem> {
    let WatchTokenOptions { collection, expire_after_ms } = options;
    let lifetime_ms = expire_after_ms.unwrap_or(DEFAULT_LIFETIME_MS);
    if !LIFETIMES_MS.contains(&lifetime_ms) {
        return Err(Problem::bad("request", "'expire_after_ms' must be between 1000 and 86400000, which is one day"));
    }
    caller
        .check(collection.as_deref().map_or(Need::Everywhere(Right::Read), |it| Need::Collection(Right::Read, it)))?;
    let end_ms = store.date(DATE_TIMEOUT).await? + lifetime_ms;
    let path = collection.map_or(WATCH_ALL.into(), |name| format!("/v1/collections/{}/watch", segment(&name)));
    // A server without a bearer token checks no signature. The route still answers, so one page fits both servers.
    let signer = caller.key().map(|key| BearerToken::of_key(key));
    let signed = signer.as_ref().or(bearer).and_then(|signer| signature(signer, end_ms, &path));
    let name = caller.key().map_or(String::new(), |key| format!(".{}", key.name()));
    let token = format!("{end_ms}.{}{name}", signed.as_ref().map_or("unsigned", BearerToken::as_str));
    Ok(json!({ "token": token, "path": format!("{path}?{PARAMETER}={token}"), "expires_at_ms": end_ms }))
}

/// Checks that `uri` is a watch with a correctly signed token. The watch itself checks the expiry, with [`time_left`].
pub(super) async fn admit(bearer: &BearerToken, keys: Option<&KeyChecker>, uri: &Uri) -> Result<Caller, AccessError> {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    let token = pairs.find_map(|pair| pair.strip_prefix(PARAMETER)?.strip_prefix('=')).ok_or(AccessError::NoToken)?;
    let (end_ms, given) = parts(token).ok_or(AccessError::WrongWatchToken)?;
    // Match the whole path, because a document or a collection may have the name "watch".
    let segments: Vec<_> = uri.path().split('/').collect();
    let is_watch = matches!(segments[..], ["", "v1", "watch"] | ["", "v1", "collections", _, "watch"]);
    let is_signed = |signer: &BearerToken, given: &str| {
        let is_for = |path| signature(signer, end_ms, path).is_some_and(|expected| expected.is(given.as_bytes()));
        is_for(uri.path()) || is_for(WATCH_ALL)
    };
    match given.split_once('.').zip(keys) {
        Some(((given, name), keys)) if is_watch => {
            let key = keys.find(name, |key: &AccessKey| is_signed(&BearerToken::of_key(key), given)).await?;
            Ok(Caller::Key(Arc::new(key)))
        }
        None if is_watch && is_signed(bearer, given) => Ok(Caller::Unlimited),
        _ => Err(AccessError::WrongWatchToken),
    }
}

/// Returns the time until `token` expires, and refuses it after that. Only [`admit`] checks the signature.
pub(super) async fn time_left(token: &str, store: &dyn StoreBackend) -> Result<Duration, Problem> {
    let end_ms = parts(token).map_or(0, |(end_ms, _)| end_ms);
    match end_ms.saturating_sub(store.date(DATE_TIMEOUT).await?) {
        0 => Err(AccessError::ExpiredWatchToken.into()),
        left_ms => Ok(Duration::from_millis(left_ms)),
    }
}

fn parts(token: &str) -> Option<(u64, &str)> {
    let (end_ms, signature) = token.split_once('.')?;
    Some((end_ms.parse().ok()?, signature))
}

/// Signs the expiry time and the path. The prefix `watch` keeps the signature from being valid for a cookie, and the
/// other way round.
fn signature(bearer: &BearerToken, end_ms: u64, path: &str) -> Option<BearerToken> {
    bearer.sign(&format!("watch {end_ms} {path}"))
}
