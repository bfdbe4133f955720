//! Finds the headers that give a write another meaning, in HTTP or in a common storage protocol.
//!
//! A front that ignored them would report success for something else than the client has asked: S3 copies a file by a
//! `PUT` without a body, which would empty the target. Unknown headers pass, because proxies and clients add harmless ones.
//!
//! The lists are in lower case. A trailing `*` matches any suffix.

use hyper::http::{HeaderMap, Method, StatusCode, header};

/// Each row names a refused feature, and lists the headers that request the feature.
const HEADERS: [(&str, &str); 6] = [
    (
        "the check of a checksum",
        "content-md5 content-sha* content-crc* digest content-digest repr-digest etag \
        oc-checksum x-checksum* x-content-sha* x-content-md5 trailer",
    ),
    ("a condition", "if if-range if-schedule-tag-match lock-token overwrite override x-upsert x-if-*"),
    (
        "a write of one part",
        "range x-update-range x-content-range upload-* tus-* x-upload-content-* oc-chunk* x-chunk-* \
        x-object-manifest x-static-large-object",
    ),
    ("a copy, a move or a link", "destination x-copy-from* x-symlink-target*"),
    ("an expiry", "x-delete-at x-delete-after"),
    (
        "a feature of another storage protocol",
        "x-amz-* x-goog-* x-oss-* x-cos-* x-obs-* x-bz-* x-minio-* x-object-meta-* \
        x-explode-archive* dropbox-api-arg x-ms-blob-* x-ms-copy-* x-ms-source-* x-ms-rename-* x-ms-range* x-ms-page-* \
        x-ms-write x-ms-type x-ms-content-* x-ms-structured-* x-ms-lease-* x-ms-if-* x-ms-delete-* x-ms-meta-* x-ms-tags \
        x-ms-encryption-* x-ms-immutability-* x-ms-legal-hold x-ms-expiry-* x-ms-access-tier x-ms-acl x-ms-permissions \
        x-remove-object-meta-*",
    ),
];

/// The names under which clients send an idempotency key. Each front must honour or refuse both.
#[cfg(feature = "http")]
pub(crate) const KEY_HEADERS: [&str; 2] = ["idempotency-key", "x-idempotency-key"];

/// Exceptions from [`HEADERS`], which only sign or trace a request.
const HARMLESS: &str = "x-amz-date x-amz-user-agent x-amz-security-token x-amz-algorithm x-amz-credential x-amz-expires \
    x-amz-signature x-amz-signedheaders x-amz-cf-* x-amz-sns-* x-goog-date x-goog-api-client x-goog-authenticated-user-* \
    x-goog-iap-* upload-draft-interop-version";

/// Why a write is refused.
#[derive(Debug)]
pub(crate) struct OtherMeaning {
    pub(crate) status: StatusCode,
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "the errors of pages have no code"))]
    pub(crate) code: &'static str,
    pub(crate) cause: String,
    pub(crate) remedy: &'static str,
}

impl OtherMeaning {
    /// Refuses the header `name`, which asks for `what`.
    pub(crate) fn of_header(name: &str, what: &str) -> Self {
        let cause = format!("the header {name} asks for {what}, which this route does not offer");
        OtherMeaning {
            status: StatusCode::BAD_REQUEST,
            code: "header",
            cause,
            remedy: "leave it out for a plain write",
        }
    }
}

pub(crate) fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|entry| entry.strip_suffix('*').map_or(entry == name, |start| name.starts_with(start)))
}

/// Returns what a header asks for beyond a plain write.
fn asked_by(name: &str, value: &[u8]) -> Option<&'static str> {
    let plain: &[u8] = match name {
        // Most requests have only these, and skip the lists.
        "host" | "accept" | "accept-encoding" | "authorization" | "connection" | "content-length" | "content-type"
        | "idempotency-key" | "user-agent" => return None,
        "x-amz-content-sha256" => b"unsigned-payload",
        "x-ms-blob-type" => b"blockblob",
        "overwrite" | "override" | "x-upsert" if value.eq_ignore_ascii_case(b"true") => return None,
        "overwrite" => b"t",
        // Apple's systems offer to resume each upload, and mark a whole one in this way.
        "upload-complete" => b"?1",
        "upload-incomplete" => b"?0",
        _ => b"",
    };
    let (what, _) = HEADERS.iter().find(|(_, names)| is_in(names, name))?;
    let is_plain = is_in(HARMLESS, name) || !plain.is_empty() && value.eq_ignore_ascii_case(plain);
    (!is_plain).then_some(*what)
}

/// Checks the headers of a write. The front must honour or refuse `If-Match` and `If-None-Match` itself.
pub(crate) fn check_headers(method: &Method, headers: &HeaderMap) -> Result<(), OtherMeaning> {
    for (name, value) in headers {
        let (name, value) = (name.as_str(), value.as_bytes());
        let is = |text: &str| value.eq_ignore_ascii_case(text.as_bytes());
        let asked = match name {
            "content-range" if !whole_range(headers).is_some_and(|whole| is(&whole)) => {
                let cause = "an upload cannot be continued or sent in parts".into();
                let remedy = "send the whole file, without Content-Range";
                return Err(OtherMeaning { status: StatusCode::BAD_REQUEST, code: "range", cause, remedy });
            }
            // Some clients put their character set into `Content-Encoding`. That does not change the bytes, so it is
            // allowed.
            "content-encoding" if !["", "identity", "utf-8", "utf8"].into_iter().any(is) => {
                let cause = "a compressed body is not unpacked".into();
                let remedy = "leave out Content-Encoding to store these very bytes";
                return Err(OtherMeaning {
                    status: StatusCode::UNSUPPORTED_MEDIA_TYPE,
                    code: "content",
                    cause,
                    remedy,
                });
            }
            "content-transfer-encoding" if !["", "binary", "8bit", "7bit"].into_iter().any(is) => {
                Some("the decoding of the body")
            }
            // These name the length of the whole file, so a body of another length is not that file.
            "x-expected-entity-length" | "oc-total-length"
                if headers.get(header::CONTENT_LENGTH).is_some_and(|length| length.as_bytes() != value) =>
            {
                Some("a write of one part")
            }
            "transfer-encoding" if !is("chunked") => Some("the unpacking of the body"),
            "x-http-method-override" | "x-http-method" | "x-method-override" if !is(method.as_str()) => {
                Some("another method")
            }
            // `If-Match` takes the place of the date (RFC 9110, section 13.1.4).
            "if-unmodified-since" if !headers.contains_key(header::IF_MATCH) => Some("a condition on a date"),
            _ => asked_by(name, value),
        };
        if let Some(what) = asked {
            return Err(OtherMeaning::of_header(name, what));
        }
    }
    Ok(())
}

/// Returns the `Content-Range` of a whole body. Some clients always send such a range.
fn whole_range(headers: &HeaderMap) -> Option<String> {
    let length: u64 = headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()?;
    Some(format!("bytes 0-{}/{length}", length.checked_sub(1)?))
}

/// Refuses `If-Match` and `If-None-Match`, for a route that has no version to compare.
pub(crate) fn check_unconditional(headers: &HeaderMap) -> Result<(), OtherMeaning> {
    let condition = ["if-match", "if-none-match"].into_iter().find(|name| headers.contains_key(*name));
    condition.map_or(Ok(()), |name| Err(OtherMeaning::of_header(name, "a condition")))
}
