//! A request as the handlers see it: its parameters, its body within the limits, its preconditions, and its sender's rights.

use super::problem::Problem;
use crate::base::access_key::{AccessKey, Need, Right};
use crate::protocol::replicated_log::{Consistency, IdempotencyKey};
use crate::service::documents::compact::{JsonFault, compact_request, outline};
use crate::service::documents::query::text::{count_values, elements, is_object, members};
use crate::service::documents::query::{DEPTH_MAX, Patch};
use crate::service::documents::{STEPS_MAX, StoreError};
use crate::web::server::connections::AcceptedConnection;
use crate::web::server::fair_semaphore::Owner;
use crate::web::server::meaning::KEY_HEADERS;
use axum::http::{HeaderMap, StatusCode, header};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a request without the parameter `within`.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The highest value of `within`.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// Maximum number of revisions in `If-Match`.
const REVISIONS_MAX: usize = 16;
/// Maximum bytes of a body without whitespace and needless escapes. The largest valid batch has less.
const COMPACT_BYTES_MAX: usize = 20 << 20;
/// Maximum number of JSON values in filters and operands, and of objects among these values. Unlike documents, they are
/// parsed into a tree, which needs about 100 MB at these limits.
const PARSED_MAX: (usize, usize) = (1_000_000, 150_000);
/// Members of a request that stay text.
const KEPT_AS_TEXT: [&str; 2] = ["document", "patch"];
/// The member with the writes of a batch.
const WRITES: &str = "writes";

/// The names and values of a path's parameters.
pub(super) type PathParams = Vec<(&'static str, String)>;

/// A request to one route.
pub(super) struct HttpRequest {
    pub(super) caller: Caller,
    pub(super) owner: Owner,
    pub(super) connection: AcceptedConnection,
    /// Path parameters, by name.
    pub(super) params: PathParams,
    /// Query parameters, by name.
    pub(super) query: BTreeMap<String, String>,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// The time that the request has waited for a slot, which counts towards its timeout.
    pub(super) waited: Duration,
}

impl HttpRequest {
    /// Returns a path parameter.
    pub(super) fn param(&self, name: &str) -> String {
        self.params.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone()).unwrap_or_default()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.body.iter().all(u8::is_ascii_whitespace)
    }

    /// The body as compact JSON text. Documents, filters and patches check their own depth; the parser stops at 128 levels.
    pub(super) fn text(&self) -> Result<Vec<u8>, Problem> {
        let text = crate::base::text::decode_slice(&self.body)
            .map_err(|why| Problem::bad("json", format!("the body: {why}")))?;
        compact_request(text.as_bytes(), COMPACT_BYTES_MAX).map_err(|fault| match &fault {
            // Only the text tells: serde_json keeps its error codes private.
            JsonFault::Invalid(error, _) if error.to_string().starts_with("recursion limit") => deep(),
            JsonFault::TooLong(_) => too_large(
                format!("the body {fault}"),
                "a document has at most 16 MiB; send many documents in several batches",
            ),
            _ => Problem::new(
                StatusCode::BAD_REQUEST,
                "json",
                format!("the body {fault}"),
                "correct it; nothing was changed",
            ),
        })
    }

    /// The body as a patch of the document `id`.
    pub(super) fn patch(&self, id: &str) -> Result<Patch, Problem> {
        let text = self.text()?;
        check_parsed(parsed_in_patch(&text))?;
        Ok(Patch::from_request(String::from_utf8_lossy(&text).into_owned(), Some(id))?)
    }

    /// Reads the body, a JSON object, as the type that a route takes. The members `document` and `patch` arrive as
    /// strings with their compact text.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        let text = self.text()?;
        // Without this check, serde would read a list as the fields of the type, in their order.
        if !is_object(&text) {
            return Err(invalid(&"it has to be an object"));
        }
        check_parsed(parsed_in_request(&text)?)?;
        T::deserialize(outline(&text, &KEPT_AS_TEXT, WRITES)).map_err(|error| invalid(&error))
    }

    /// Like [`HttpRequest::json`], but returns the default value for an empty body.
    pub(super) fn json_or_default<T: DeserializeOwned + Default>(&self) -> Result<T, Problem> {
        if self.is_empty() { Ok(T::default()) } else { self.json() }
    }

    /// `level=linearizable`, `stale` or `at_least:INDEX`.
    pub(super) fn level(&self) -> Result<Consistency, Problem> {
        match self.query.get("level").map(String::as_str) {
            None | Some("linearizable") => Ok(Consistency::Linearizable),
            Some("stale") => Ok(Consistency::Stale),
            Some(text) => match text.strip_prefix("at_least:").and_then(|index| index.parse().ok()) {
                Some(index) => Ok(Consistency::AtLeast(index)),
                None => {
                    Err(Problem::bad("level", format!("bad level '{text}': use linearizable, stale or at_least:INDEX")))
                }
            },
        }
    }

    /// Returns the time that the request has for its work.
    pub(super) fn timeout(&self) -> Result<Duration, Problem> {
        // Whole milliseconds, because messages name this time.
        Ok(self.within()?.saturating_sub(Duration::from_millis(self.waited.as_millis() as u64)))
    }

    /// Returns the timeout from the query, such as `within=500ms`. A bare number means seconds.
    fn within(&self) -> Result<Duration, Problem> {
        let Some(text) = self.query.get("within") else { return Ok(TIMEOUT) };
        let timeout = text.parse().map(Duration::from_secs).ok().or_else(|| crate::base::settings::duration(text));
        match timeout.filter(|timeout| (Duration::from_millis(1)..=TIMEOUT_MAX).contains(timeout)) {
            Some(timeout) => Ok(timeout),
            None => Err(Problem::bad("within", format!("bad timeout '{text}': use 500ms, 10s or 2m (at most 5m)"))),
        }
    }

    /// The idempotency key. The IETF's draft of the header puts the key in quotes.
    pub(super) fn key(&self) -> Result<Option<IdempotencyKey>, Problem> {
        let values = KEY_HEADERS.into_iter().flat_map(|name| self.headers.get_all(name));
        let mut keys = values.map(|value| read_key(value.to_str().unwrap_or_default().trim_matches('"')));
        let first: Option<IdempotencyKey> = keys.next().transpose()?;
        // A proxy may add a key of its own to each attempt, and nothing shows which one is the client's.
        if keys.any(|other| other.ok() != first) {
            return Err(Problem::bad("idempotency_key", "the request has several idempotency keys: send one"));
        }
        Ok(first)
    }

    /// Returns the preconditions of a write on one document. There is exactly one, perhaps `Precondition::None`, unless
    /// `If-Match` lists several revisions. The write takes effect if one of them holds.
    pub(super) fn conditions(&self) -> Result<Vec<Precondition>, Problem> {
        // Several lines of a header are one list.
        let header = |name| {
            let lines = self.headers.get_all(name).iter().map(|line| line.to_str().unwrap_or_default().trim());
            lines.map(String::from).reduce(|list, line| format!("{list},{line}"))
        };
        let (if_match, if_none_match) = (header(header::IF_MATCH), header(header::IF_NONE_MATCH));
        match (if_match.as_deref(), if_none_match.as_deref(), self.query.get("revision")) {
            (None, None, None) => Ok(vec![Precondition::None]),
            (Some("*"), None, None) => Ok(vec![Precondition::Exists]),
            (None, Some("*"), None) => Ok(vec![Precondition::Absent]),
            (Some(list), None, None) => revisions(list),
            (None, None, Some(text)) => Ok(vec![revision(text)?]),
            (None, Some(_), None) => Err(Problem::bad("revision", "a write takes only '*' in If-None-Match")),
            _ => {
                Err(Problem::bad("revision", "several preconditions: send one of If-Match, If-None-Match and revision"))
            }
        }
    }

    /// Refuses `If-Match` and `If-None-Match`, on routes that support no precondition. Ignoring such a header would
    /// perform the write that the client wanted to prevent.
    pub(super) fn refuse_conditions(&self) -> Result<(), Problem> {
        match [header::IF_MATCH, header::IF_NONE_MATCH].iter().find(|name| self.headers.contains_key(*name)) {
            Some(name) => Err(Problem::bad("revision", format!("{name} is only for the route of one document"))),
            None => Ok(()),
        }
    }

    /// Returns a numeric query parameter.
    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, Problem> {
        let parse = |text: &String| text.parse().map_err(|_| Problem::bad(name, format!("{name}={text}: bad number")));
        self.query.get(name).map(parse).transpose()
    }

    /// Returns a boolean query parameter. A bare name, such as `upsert`, means true.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.query.get(name).map(String::as_str) {
            None | Some("false" | "0") => Ok(false),
            Some("true" | "1" | "") => Ok(true),
            Some(other) => Err(Problem::bad(name, format!("{name}={other} is neither true nor false"))),
        }
    }
}

/// The condition that a document must meet for a write to take effect (RFC 9110, section 13).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Precondition {
    None,
    /// `If-Match: *`
    Exists,
    /// `If-None-Match: *`
    Absent,
    /// `If-Match: "41"`, or `revision=41` in the query.
    Revision(u64),
}

impl Precondition {
    /// The revision, for writes that check nothing else; `Exists` is checked by the caller.
    pub(super) fn revision(self) -> Result<Option<u64>, Problem> {
        match self {
            Precondition::None | Precondition::Exists => Ok(None),
            Precondition::Revision(revision) => Ok(Some(revision)),
            Precondition::Absent => Err(Problem::bad("revision", "If-None-Match is for PUT and GET only")),
        }
    }

    /// Changes the status to 412 if the store's error means that this precondition failed.
    pub(super) fn failed(self, problem: Problem) -> Problem {
        match problem.code.as_str() {
            "exists" | "no_document" if self != Precondition::None => Problem { status: 412, ..problem },
            _ => problem,
        }
    }
}

/// Reads the tags of `If-Match`. A weak tag counts, too: a proxy that compresses a response weakens its tag, and the
/// revision still names exactly one version of the document.
fn revisions(list: &str) -> Result<Vec<Precondition>, Problem> {
    let tags: Vec<&str> = list.split(',').map(str::trim).filter(|tag| !tag.is_empty()).collect();
    if !(1..=REVISIONS_MAX).contains(&tags.len()) {
        return Err(Problem::bad("revision", format!("If-Match takes 1 to {REVISIONS_MAX} revisions, or '*'")));
    }
    tags.into_iter().map(|tag| revision(tag.strip_prefix("W/").unwrap_or(tag).trim_matches('"'))).collect()
}

fn revision(text: &str) -> Result<Precondition, Problem> {
    let number = text.parse().map(Precondition::Revision);
    number.map_err(|_| {
        Problem::bad("revision", format!("'{text}' is not a revision: the header ETag of a document is one"))
    })
}

/// Reads 32 hexadecimal digits, with or without a UUID's dashes.
pub(super) fn read_key(text: &str) -> Result<IdempotencyKey, Problem> {
    let digits: String = text.chars().filter(|c| *c != '-').collect();
    let is_key = digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_key.then(|| IdempotencyKey::from_str_radix(&digits, 16).ok()).flatten().ok_or_else(|| {
        Problem::bad(
            "idempotency_key",
            "an idempotency key is 32 hexadecimal digits, or a UUID; a new random one for each write",
        )
    })
}

/// Refuses a list with more writes than a batch may have, before any of them is read.
pub(super) fn check_writes(list: &[u8]) -> Result<(), Problem> {
    let (asked, max) = (elements(list).count() as u64, STEPS_MAX as u64);
    let refused = || Problem {
        write: Some(STEPS_MAX),
        ..StoreError::TooMany { what: "writes in a batch".into(), asked, max }.into()
    };
    if asked > max { Err(refused()) } else { Ok(()) }
}

fn sum(a: (usize, usize), b: (usize, usize)) -> (usize, usize) {
    (a.0 + b.0, a.1 + b.1)
}

/// Counts the values of a request that will be parsed, and the objects among them.
fn parsed_in_request(text: &[u8]) -> Result<(usize, usize), Problem> {
    if !is_object(text) {
        return Ok(count_values(text));
    }
    members(text).try_fold((1, 1), |all, (name, value)| match &*name {
        "document" => Ok(all),
        "patch" => Ok(sum(all, parsed_in_patch(value))),
        WRITES if value.starts_with(b"[") => {
            check_writes(value)?;
            elements(value).enumerate().try_fold(all, |all, (at, write)| match is_object(write) {
                true => Ok(sum(all, parsed_in_request(write)?)),
                // Serde would read the elements of an array as the fields of the write. A client's string could then
                // pose as the validated compact text of a document.
                false => Err(Problem { write: Some(at), ..invalid(&"each write has to be an object") }),
            })
        }
        // A name takes about as much memory as two more values.
        _ => Ok(sum(all, sum((2, 0), count_values(value)))),
    })
}

/// Counts the parsed values of a patch. The operands of `$set`, `$setOnInsert` and `$push` are only stored, so they
/// stay text.
fn parsed_in_patch(text: &[u8]) -> (usize, usize) {
    let is_parsed = |name: &str| name.starts_with('$') && !["$set", "$setOnInsert", "$push"].contains(&name);
    members(text).filter(|(name, _)| is_parsed(name)).map(|(_, operands)| count_values(operands)).fold((0, 0), sum)
}

fn check_parsed((values, objects): (usize, usize)) -> Result<(), Problem> {
    let (values_max, objects_max) = PARSED_MAX;
    if values > values_max || objects > objects_max {
        let why =
            format!("filters and operands have more than {values_max} values, or more than {objects_max} objects");
        return Err(too_large(why, "split the request"));
    }
    Ok(())
}

fn invalid(why: &dyn std::fmt::Display) -> Problem {
    let hint = "see /v1/openapi.json for the request format; nothing was done";
    Problem::new(StatusCode::BAD_REQUEST, "request", format!("invalid request body: {why}"), hint)
}

fn too_large(why: String, hint: &str) -> Problem {
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body", why, hint)
}

fn deep() -> Problem {
    let why = format!("the body is nested deeper than {DEPTH_MAX}");
    Problem::new(StatusCode::BAD_REQUEST, "too_deep", why, "flatten it, or keep the inner part as a string")
}

/// The sender of a request.
#[derive(Clone)]
pub(super) enum Caller {
    /// Has the token, or needs none.
    Unlimited,
    Key(Arc<AccessKey>),
}

impl Caller {
    pub(super) fn key(&self) -> Option<&Arc<AccessKey>> {
        if let Caller::Key(key) = self { Some(key) } else { None }
    }

    pub(super) fn check(&self, need: Need<'_>) -> Result<(), Problem> {
        let hint = "`nodewright cluster keys add` makes a key with other rights";
        let refused = |why: String| Problem::new(StatusCode::FORBIDDEN, "forbidden", why, hint);
        self.key().map_or(Ok(()), |key| key.allows(need).map_err(refused))
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Unlimited => f.write_str("a client with all rights"),
            Caller::Key(key) => write!(f, "the key {}", key.name()),
        }
    }
}

/// The right that an access key needs for a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rule {
    /// The right for the whole cluster.
    All(Right),
    /// The right for the collection in the path.
    Path(Right),
    /// The right for at least one collection. If the body names collections, the handler checks each of them.
    Somewhere(Right),
}

impl Rule {
    pub(super) fn need(self, collection: &str) -> Need<'_> {
        match self {
            Rule::All(right) => Need::Everywhere(right),
            Rule::Path(right) => Need::Collection(right, collection),
            Rule::Somewhere(right) => Need::Somewhere(right),
        }
    }

    /// Returns the sentence for the description of the API.
    pub(super) fn text(self) -> String {
        let (right, place) = match self {
            Rule::All(right) => (right, " for the whole cluster"),
            Rule::Path(right) => (right, " for this collection"),
            Rule::Somewhere(right) => (right, ""),
        };
        format!("An access key needs the right to {}{place}.", right.name())
    }
}
