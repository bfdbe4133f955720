//! Stores an object's metadata in the labels of its file.
//!
//! | label | content |
//! |---|---|
//! | the tag | the ETag without quotes |
//! | an attribute | a header with the same name: content headers, `x-amz-meta-*`, and one checksum |

use super::super::headers::{self, CONTENT_HEADERS, set};
use super::checksum::{Algorithm, Checksum};
use super::error::{S3Error, S3Result};
use super::payload::{Sums, names_framing};
use super::request::S3Request;
use super::xml::Xml;
use crate::service::ring::catalog::{Description, Labels};
use hyper::header::{HeaderMap, HeaderName};

/// The prefix of user-defined metadata.
const OWN: &str = "x-amz-meta-";

/// Returns the labels that a request gives to a new object.
pub(super) fn labels_of(request: &S3Request) -> S3Result<Labels> {
    let is_kept = |name: &str| name.starts_with(OWN) || CONTENT_HEADERS.contains(&name);
    let mut labels =
        headers::labels_of(&request.headers, is_kept).map_err(|why| S3Error::bad("MetadataTooLarge", why))?;
    // `aws-chunked` describes only the transfer. The stored content is decoded.
    if let Some(all) = labels.attributes.remove("content-encoding") {
        let others = Vec::from_iter(all.split(',').filter(|it| !names_framing(it))).join(",");
        labels
            .attributes
            .extend((!others.trim().is_empty()).then(|| ("content-encoding".into(), others.trim().into())));
    }
    Ok(labels)
}

/// Returns the labels with this ETag and this checksum, in place of any others.
pub(super) fn with_sums(mut labels: Labels, tag: Option<String>, checksum: Option<Checksum>) -> Labels {
    labels.attributes.retain(|name, _| Algorithm::ALL.iter().all(|it| it.header() != name));
    labels.attributes.extend(checksum.map(|it| (it.algorithm.header().into(), it.value)));
    Labels { tag, ..labels }
}

/// Returns the labels of an object that was written in one piece.
pub(super) fn of_whole(labels: Labels, sums: &Sums) -> Labels {
    with_sums(labels, Some(sums.md5.clone()), sums.checksum.clone())
}

pub(super) fn quoted(tag: &str) -> String {
    format!("\"{tag}\"")
}

/// Returns the ETag with its quotes. A file that was not written through S3 has no MD5. Its ETag ends in `-1` like that
/// of a multipart upload, because clients would check a plain ETag against the content's MD5.
pub(super) fn etag(file: &Description) -> String {
    file.labels.tag.as_deref().map_or_else(|| format!("\"{:.32}-1\"", file.root), quoted)
}

pub(super) fn checksum_of(labels: &Labels) -> Option<Checksum> {
    let stored =
        |algorithm: Algorithm| Some(Checksum { algorithm, value: labels.attributes.get(algorithm.header())?.clone() });
    Algorithm::ALL.into_iter().find_map(stored)
}

/// Returns what S3 calls the type of a checksum.
pub(super) fn checksum_type(is_composite: bool) -> &'static str {
    if is_composite { "COMPOSITE" } else { "FULL_OBJECT" }
}

pub(super) fn set_checksum(headers: &mut HeaderMap, checksum: Option<&Checksum>) {
    if let Some(Checksum { algorithm, value }) = checksum {
        set(headers, algorithm.header(), value);
        set(headers, "x-amz-checksum-type", checksum_type(value.contains('-')));
    }
}

pub(super) fn with_checksum(xml: Xml, checksum: Option<&Checksum>) -> Xml {
    checksum.into_iter().fold(xml, |xml, it| xml.with(&it.algorithm.element(), &it.value))
}

/// Adds the user-defined metadata. Any client of the ring can write labels, so a label with another name must never
/// become a header.
pub(super) fn set_own(headers: &mut HeaderMap, labels: &Labels) {
    for (name, value) in labels.attributes.iter().filter(|(name, _)| name.starts_with(OWN)) {
        HeaderName::try_from(name).into_iter().for_each(|name| set(headers, name, value));
    }
}
