//! The HTTP headers that describe or select a file: those that the ring stores as labels, entity tags, dates and `Range`.

use crate::service::ring::catalog::{Description, Labels};
use crate::service::ring::text::json::to_json;
use hyper::header::{self, HeaderMap, HeaderValue, IntoHeaderName};
use hyper::{Response, StatusCode};
use std::cmp::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A write keeps these headers as attributes of the same name, and a read returns them.
pub(super) const CONTENT_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
/// Maximum length of all kept headers as JSON, in bytes. They then fit into a line of the text protocol beside any name.
const KEPT_BYTES_MAX: usize = 5000;
/// The last second of the year 9999, in milliseconds since 1970. The date formats of HTTP and S3 cannot express a later
/// time.
const TIME_MS_MAX: u64 = 253_402_300_799_000;

/// Returns the headers that are `wanted`, as labels.
///
/// # Errors
/// Says why the headers cannot be kept exactly.
pub(super) fn labels_of(headers: &HeaderMap, wanted: impl Fn(&str) -> bool) -> Result<Labels, String> {
    let mut labels = Labels::default();
    for (name, value) in headers.iter().filter(|(name, _)| wanted(name.as_str())) {
        let value =
            str::from_utf8(value.as_bytes()).map_err(|_| format!("the header {name} is no UTF-8: encode it"))?;
        let known = labels.attributes.entry(name.as_str().into());
        known.and_modify(|earlier| *earlier += &format!(",{value}")).or_insert_with(|| value.into());
    }
    match to_json(&labels.attributes).len() {
        ..=KEPT_BYTES_MAX => Ok(labels),
        bytes => Err(format!("the headers to keep have {bytes} bytes: send at most {KEPT_BYTES_MAX}")),
    }
}

/// Returns whether the header `name` lists this entity tag, or `*`. Some clients quote the `*`, or leave out the quotes
/// of a tag. Both forms match, so that `If-None-Match` also protects the files of these clients.
pub(super) fn matches_etag(headers: &HeaderMap, name: impl header::AsHeaderName, tag: &str) -> bool {
    let mut given = headers.get_all(name).into_iter().flat_map(|line| line.to_str().unwrap_or_default().split(','));
    given.any(|one| ["*", tag.trim_matches('"')].contains(&one.trim().trim_start_matches("W/").trim_matches('"')))
}

/// Sets a header, unless HTTP forbids its value.
pub(super) fn set(headers: &mut HeaderMap, name: impl IntoHeaderName, value: impl AsRef<str>) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_ref().as_bytes()) {
        headers.insert(name, value);
    }
}

/// Converts a file's time in milliseconds since 1970. The value is capped, because a node with a wrong clock may have
/// set it.
pub(super) fn time_of(ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ms.min(TIME_MS_MAX))
}

/// Compares the file's time, in whole seconds, with the date in the header `name`, if there is a valid one.
pub(super) fn compare_time(file: &Description, headers: &HeaderMap, name: &str) -> Option<Ordering> {
    let date = httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok()?;
    Some(time_of(file.mtime_ms / 1000 * 1000).cmp(&date))
}

/// Builds the response to a read, except for the `ETag`. Without a `range`, the response is 304 Not Modified.
pub(super) fn describe<B>(file: &Description, range: Option<ByteRange>, body: B) -> Response<B> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    set(headers, header::ACCEPT_RANGES, "bytes");
    set(headers, header::LAST_MODIFIED, httpdate::fmt_http_date(time_of(file.mtime_ms)));
    let is_sent = |name: &&str| range.is_some() || !name.starts_with("content-");
    for name in CONTENT_HEADERS.into_iter().filter(is_sent) {
        file.labels.attributes.get(name).into_iter().for_each(|value| set(headers, name, value));
    }
    // Browsers must never run an uploaded file as a page of this host.
    set(headers, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(headers, header::CONTENT_SECURITY_POLICY, "sandbox");
    let status = match range {
        None => StatusCode::NOT_MODIFIED,
        Some(ByteRange::Part(offset, length)) => {
            set(headers, header::CONTENT_LENGTH, length.to_string());
            set(headers, header::CONTENT_RANGE, format!("bytes {offset}-{}/{}", offset + length.max(1) - 1, file.size));
            StatusCode::PARTIAL_CONTENT
        }
        Some(_) => {
            set(headers, header::CONTENT_LENGTH, file.size.to_string());
            StatusCode::OK
        }
    };
    *response.status_mut() = status;
    response
}

/// The part of a file that a `Range` header selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ByteRange {
    /// The whole file: the header is missing or ignored (other units, several ranges, invalid syntax).
    Whole,
    /// Offset and length.
    Part(u64, u64),
    /// The range is outside the file.
    Beyond,
}

impl ByteRange {
    /// Returns offset and length in a file of this size, unless the range is outside.
    pub(super) fn within(self, size: u64) -> Option<(u64, u64)> {
        match self {
            ByteRange::Whole => Some((0, size)),
            ByteRange::Part(offset, length) => Some((offset, length)),
            ByteRange::Beyond => None,
        }
    }
}

/// Parses a `Range` header (RFC 9110, section 14) for a file of `size` bytes.
pub(super) fn requested_range(header: Option<&str>, size: u64) -> ByteRange {
    let Some((unit, range)) = header.and_then(|header| header.split_once('=')) else { return ByteRange::Whole };
    let Some((first, last)) = range.trim().split_once('-') else { return ByteRange::Whole };
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        // A number that overflows is beyond the end of any file.
        digits.then(|| text.parse::<u64>().unwrap_or(u64::MAX))
    };
    let (first, last) = (first.trim(), last.trim());
    match (unit.trim().eq_ignore_ascii_case("bytes"), first, number(first), last, number(last)) {
        (true, "", _, _, Some(0)) => ByteRange::Beyond,
        (true, "", _, _, Some(_)) if size == 0 => ByteRange::Beyond,
        (true, "", _, _, Some(length)) => ByteRange::Part(size - length.min(size), length.min(size)),
        (true, _, Some(first), "", _) if first < size => ByteRange::Part(first, size - first),
        (true, _, Some(first), _, Some(last)) if first > last => ByteRange::Whole,
        (true, _, Some(first), _, Some(last)) if first < size => ByteRange::Part(first, last.min(size - 1) - first + 1),
        (true, _, Some(_), "", _) | (true, _, Some(_), _, Some(_)) => ByteRange::Beyond,
        _ => ByteRange::Whole,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_the_rfc_says() {
        let rows = [
            (None, ByteRange::Whole),
            (Some("bytes=0-0"), ByteRange::Part(0, 1)),
            (Some("bytes=0-9"), ByteRange::Part(0, 10)),
            (Some("bytes=9-"), ByteRange::Part(9, 1)),
            (Some("Bytes = 3 - 4"), ByteRange::Part(3, 2)),
            (Some("bytes=5-99999999999999999999999"), ByteRange::Part(5, 5)),
            (Some("bytes=-3"), ByteRange::Part(7, 3)),
            (Some("bytes=-30"), ByteRange::Part(0, 10)),
            (Some("bytes=-0"), ByteRange::Beyond),
            (Some("bytes=10-"), ByteRange::Beyond),
            (Some("bytes=10-12"), ByteRange::Beyond),
            (Some("bytes=99999999999999999999999-"), ByteRange::Beyond),
            (Some("bytes=4-3"), ByteRange::Whole),
            (Some("bytes=0-1,3-4"), ByteRange::Whole),
            (Some("bytes=-"), ByteRange::Whole),
            (Some("bytes=a-b"), ByteRange::Whole),
            (Some("bytes=+1-2"), ByteRange::Whole),
            (Some("lines=0-1"), ByteRange::Whole),
            (Some("bytes"), ByteRange::Whole),
            (Some(""), ByteRange::Whole),
        ];
        for (header, expected) in rows {
            assert_eq!(requested_range(header, 10), expected, "{header:?}");
        }
        for header in ["bytes=0-", "bytes=0-0", "bytes=-1"] {
            assert_eq!(requested_range(Some(header), 0), ByteRange::Beyond, "{header}: nothing is in an empty file");
        }
    }
}
