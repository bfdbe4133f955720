//! Multipart uploads. Each part is one extent in the ring, so the completion joins the parts without writing any byte again.
//!
//! The ring keeps one tag for an upload, and one for each part. Both are JSON: [`UploadTag`] and [`PartTag`].

use super::super::headers::set;
use super::buckets::{ListOptions, ROWS_MAX, key_parameter};
use super::checksum::{Algorithm, Checksum};
use super::conditions;
use super::error::{ABORTED, NO_UPLOAD, S3Error, S3Result};
use super::metadata::{checksum_of, checksum_type, labels_of, quoted, with_checksum, with_sums};
use super::objects::{copied, source_of, stored};
use super::payload::{Incoming, Payload, Source, Sums, checksum_header, named_algorithm};
use super::request::{Object, S3Request, encoded_path};
use super::response::{Response, empty, of_xml, owner, timestamp};
use super::store::Store;
use super::xml::{Element, Xml, malformed};
use crate::base::access_key::Right;
use crate::service::ring::catalog::{Labels, PartChoice, UploadPart, UploadRow};
use crate::service::ring::ids::PushId;
use crate::service::ring::text::json::{JsonRequest, LabelledPush, PushTarget, UploadEnd, end_of, rows_of, to_json};
use crate::web::server::auth::since_1970;
use data_encoding::{BASE64, HEXLOWER};
use hyper::StatusCode;
use md5::{Digest, Md5};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The highest number of a part.
const PARTS_MAX: u16 = 10_000;
/// Each part except the last has at least so many bytes.
const PART_BYTES_MIN: u64 = 5 << 20;
/// Maximum number of attempts while parts are being replaced.
const TRIES_MAX: usize = 3;

/// The tag of an unfinished upload. The completion replaces it by the ETag.
#[derive(Default, Serialize, Deserialize)]
struct UploadTag {
    /// Milliseconds since 1970.
    begun_ms: u64,
    algorithm: Option<Algorithm>,
    /// Whether the object gets a checksum of its parts' checksums, and not of its bytes.
    is_composite: bool,
}

/// What is known about the bytes of a part.
#[derive(Default, Serialize, Deserialize)]
struct PartTag {
    /// Milliseconds since 1970.
    stored_ms: u64,
    /// In hexadecimal digits.
    md5: String,
    checksum: Option<Checksum>,
}

/// Parses the JSON in a tag. Returns the default if it is missing or invalid, because other clients of the ring can
/// write any tag.
pub(super) fn decoded<T: DeserializeOwned + Default>(tag: Option<&str>) -> T {
    tag.and_then(|tag| serde_json::from_str(tag).ok()).unwrap_or_default()
}

/// The upload that a request names.
struct Upload {
    object: Object,
    id: PushId,
}

impl Upload {
    fn of(request: &S3Request) -> S3Result<Self> {
        let (object, text) = (request.object()?, request.parameter("uploadId").unwrap_or_default());
        Ok(Upload { object, id: PushId::from_upload_id(text).ok_or_else(S3Error::no_upload)? })
    }

    /// Returns the upload's tag, at most `limit` parts whose numbers are above `after`, and whether more follow.
    async fn parts(&self, store: &Store, after: u16, limit: u16) -> S3Result<(UploadTag, Vec<UploadPart>, bool)> {
        let request = JsonRequest::Parts { name: self.object.name.clone(), upload: self.id, after, limit };
        let lines = store.or_no_bucket(&self.object.bucket, store.call(request).await).await?;
        let (tag, has_more): (Option<String>, bool) = end_of(&lines)?;
        Ok((decoded(tag.as_deref()), rows_of(&lines)?, has_more))
    }

    fn named_in(&self, element: &'static str) -> Xml {
        let xml = Xml::new(element).with("Bucket", self.object.bucket.name()).with("Key", self.object.key());
        xml.with("UploadId", self.id.upload_id())
    }
}

pub(super) async fn create(store: &Store, request: &S3Request) -> S3Result<Response> {
    let (object, algorithm) = (request.object()?, named_algorithm(request)?);
    store.check(Right::Write, object.name.as_str())?;
    let is_composite = match (algorithm, request.header("x-amz-checksum-type")) {
        (_, None) => algorithm != Some(Algorithm::Crc64Nvme),
        (Some(_), Some("COMPOSITE")) => true,
        (Some(algorithm), Some("FULL_OBJECT")) if algorithm.can_join() => false,
        _ => return Err(S3Error::bad("InvalidRequest", "x-amz-checksum-type does not fit x-amz-checksum-algorithm")),
    };
    let tag = UploadTag { begun_ms: since_1970().as_millis() as u64, algorithm, is_composite };
    let labels = Labels { tag: Some(to_json(&tag)), ..labels_of(request)? };
    store.check_exists(&object.bucket).await?;
    let id = end_of(&store.call(JsonRequest::BeginUpload { name: object.name.clone(), labels }).await?)?;
    let mut response = of_xml(Upload { object, id }.named_in("InitiateMultipartUploadResult"));
    if let Some(algorithm) = algorithm {
        set(response.headers_mut(), "x-amz-checksum-algorithm", algorithm.name());
        set(response.headers_mut(), "x-amz-checksum-type", checksum_type(is_composite));
    }
    Ok(response)
}

async fn store_part(store: &Store, request: &S3Request, source: Source<'_>, payload: Payload) -> S3Result<Sums> {
    let upload = Upload::of(request)?;
    store.check(Right::Write, upload.object.name.as_str())?;
    let number = request.number("partNumber")?.filter(|number| (1..=PARTS_MAX).contains(number));
    let number = number.ok_or_else(|| S3Error::argument(format!("partNumber is 1 to {PARTS_MAX}")))?;
    let incoming = Incoming::new(source, payload.summing(upload.parts(store, 0, 0).await?.0.algorithm)?);
    let (name, target) = (upload.object.name, PushTarget::Part(upload.id, number));
    let label = |Sums { md5, checksum }: &Sums| {
        let tag = PartTag { stored_ms: since_1970().as_millis() as u64, md5: md5.clone(), checksum: checksum.clone() };
        Labels { tag: Some(to_json(&tag)), ..Labels::default() }
    };
    store.push(LabelledPush { name, size: Some(incoming.size()), expected: None, target }, incoming, label).await
}

pub(super) async fn put_part(
    store: &Store,
    request: &S3Request,
    source: Source<'_>,
    payload: Payload,
) -> S3Result<Response> {
    store_part(store, request, source, payload).await.map(|sums| stored(&sums))
}

pub(super) async fn copy_part(store: &Store, request: &S3Request) -> S3Result<Xml> {
    let (source, file) = source_of(store, request).await?;
    let exactly = |text: &str| {
        let (first, last) = text.strip_prefix("bytes=")?.split_once('-')?;
        let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
        (first <= last && last < file.size).then(|| (first, last - first + 1))
    };
    let wrong = || S3Error::argument(format!("the range must be bytes=FIRST-LAST, within {} bytes", file.size));
    let range = request.header("x-amz-copy-source-range").map_or(Some((0, file.size)), exactly).ok_or_else(wrong)?;
    let reading = store.read(&source.name, range, file.version).await?;
    let sums = store_part(store, request, Source::Ring(reading.into()), Payload::of_size(range.1)).await?;
    Ok(with_checksum(copied("CopyPartResult", &quoted(&sums.md5)), sums.checksum.as_ref()))
}

pub(super) async fn abort(store: &Store, request: &S3Request) -> S3Result<Response> {
    let Upload { object, id } = Upload::of(request)?;
    let aborted = store.call(JsonRequest::AbortUpload { name: object.name, upload: id }).await;
    store.or_no_bucket(&object.bucket, aborted).await.map(|_| empty(StatusCode::NO_CONTENT))
}

pub(super) async fn list_parts(store: &Store, request: &S3Request) -> S3Result<Response> {
    let (upload, after) = (Upload::of(request)?, request.number("part-number-marker")?.unwrap_or(0));
    let limit = request.number("max-parts")?.unwrap_or(ROWS_MAX).min(ROWS_MAX);
    let (tag, parts, has_more) = upload.parts(store, after, limit as u16).await?;
    let row = |part: &UploadPart| {
        let PartTag { stored_ms, md5, checksum } = decoded(part.tag.as_deref());
        let xml = Xml::new("Part").with("PartNumber", part.number).with("LastModified", timestamp(stored_ms));
        with_checksum(xml.with("ETag", quoted(&md5)).with("Size", part.size), checksum.as_ref())
    };
    let xml = upload
        .named_in("ListPartsResult")
        .with_all([owner("Initiator"), owner("Owner")])
        .with("StorageClass", "STANDARD")
        .with_any("ChecksumAlgorithm", tag.algorithm.map(Algorithm::name))
        .with("PartNumberMarker", after)
        .with("NextPartNumberMarker", parts.last().map_or(after, |part| part.number))
        .with("MaxParts", limit)
        .with("IsTruncated", has_more && limit > 0);
    Ok(of_xml(xml.with_all(parts.iter().map(row))))
}

/// Lists uploads in the order of their keys and ids. The ring orders them by id only, so each page has to read all
/// uploads with the prefix.
pub(super) async fn list_uploads(store: &Store, request: &S3Request) -> S3Result<Response> {
    let (options, marker) = (ListOptions::of(request, "max-uploads")?, key_parameter(request, "key-marker")?);
    let id_marker = request.parameter("upload-id-marker").filter(|id| !id.is_empty());
    store.check(Right::Read, &options.name_of(options.prefix))?;
    store.check_exists(&options.bucket).await?;
    // The first rows of the answer, by key and id. A common prefix has no id and no time.
    let (mut first, mut after) = (BTreeMap::<(String, String), Option<u64>>::new(), None);
    loop {
        let lines = store.call(JsonRequest::Uploads { prefix: options.name_of(options.prefix), after }).await?;
        for UploadRow { id, name, tag, .. } in rows_of(&lines)? {
            let key = options.bucket.key_in(name.as_str());
            let behind = key.get(options.prefix.len()..).filter(|_| !options.delimiter.is_empty());
            let (key, id, begun_ms) = match behind.and_then(|rest| rest.find(options.delimiter)) {
                Some(at) => (&key[..options.prefix.len() + at + options.delimiter.len()], String::new(), None),
                None => (key, id.upload_id(), Some(decoded::<UploadTag>(tag.as_deref()).begun_ms)),
            };
            if key > marker || key == marker && id_marker.is_some_and(|marker| *id > *marker) {
                first.insert((key.into(), id), begun_ms);
            }
            if first.len() > options.limit as usize + 1 {
                first.pop_last();
            }
        }
        after = end_of(&lines)?;
        if after.is_none() {
            break;
        }
    }
    let has_more = first.len() > options.limit as usize && first.pop_last().is_some();
    let next = first.keys().next_back().filter(|_| has_more);
    let upload = |((key, id), begun_ms): (&(String, String), &Option<u64>)| {
        let xml = Xml::new("Upload").with("Key", options.shown(key)).with("UploadId", id);
        let xml = xml.with_all([owner("Initiator"), owner("Owner")]).with("StorageClass", "STANDARD");
        Some(xml.with("Initiated", timestamp((*begun_ms)?)))
    };
    let xml = options
        .repeated_in(Xml::new("ListMultipartUploadsResult").with("Bucket", options.bucket.name()))
        .with("KeyMarker", options.shown(marker))
        .with("UploadIdMarker", id_marker.unwrap_or_default())
        .with_any("NextKeyMarker", next.map(|(key, _)| options.shown(key)))
        .with_any("NextUploadIdMarker", next.map(|(_, id)| id))
        .with("MaxUploads", options.limit)
        .with("IsTruncated", next.is_some())
        .with_all(first.iter().filter_map(upload))
        .with_all(first.keys().filter(|(_, id)| id.is_empty()).map(|(key, _)| options.folder_row(key)));
    Ok(of_xml(xml))
}

/// A part that the client has chosen.
pub(super) struct ChosenPart {
    number: u16,
    /// In hexadecimal digits.
    md5: String,
    checksums: Vec<Checksum>,
}

/// Reads the body of a completion.
pub(super) fn chosen_parts(root: &Element) -> S3Result<Vec<ChosenPart>> {
    root.check_children(|name| name == "Part")?;
    let elements = Algorithm::ALL.map(|algorithm| (algorithm, algorithm.element()));
    let read = |part: &Element| {
        // Some clients send the rows of `ListParts` back unchanged, so `Size` and `LastModified` are accepted and
        // ignored.
        let others = ["PartNumber", "ETag", "Size", "LastModified"];
        part.check_children(|name| others.contains(&name) || elements.iter().any(|(_, element)| element == name))?;
        let number = part.text_of("PartNumber")?.and_then(|number| number.trim().parse().ok());
        let (number, tag) =
            number.zip(part.text_of("ETag")?).ok_or_else(|| malformed("a part needs a number and an ETag"))?;
        let mut checksums = Vec::new();
        for (algorithm, element) in &elements {
            let value = part.text_of(element)?.map(str::trim).filter(|value| !value.is_empty());
            checksums.extend(value.map(|value| Checksum { algorithm: *algorithm, value: value.into() }));
        }
        Ok(ChosenPart { number, md5: tag.trim().trim_matches('"').into(), checksums })
    };
    match root.all("Part").map(read).collect::<S3Result<Vec<_>>>()? {
        parts if parts.is_empty() => Err(malformed("it names no part")),
        parts if !parts.is_sorted_by(|a, b| a.number < b.number) => {
            Err(S3Error::bad("InvalidPartOrder", "the numbers of the parts must rise"))
        }
        parts => Ok(parts),
    }
}

/// Returns the ETag of the object: the MD5 of the parts' MD5s, followed by `-` and the number of parts.
fn tag_of(chosen: &[ChosenPart]) -> String {
    let mut all = Md5::new();
    chosen.iter().for_each(|part| all.update(HEXLOWER.decode(part.md5.as_bytes()).unwrap_or_default()));
    format!("{}-{}", HEXLOWER.encode(&all.finalize()), chosen.len())
}

pub(super) async fn complete(store: &Store, request: &S3Request, chosen: &[ChosenPart]) -> S3Result<Xml> {
    let (upload, mut tries) = (Upload::of(request)?, 1);
    let checksum = loop {
        match complete_once(store, request, &upload, chosen).await {
            Err(error) if error.code == ABORTED && tries < TRIES_MAX => tries += 1,
            // The upload is gone. The client may be retrying a completion whose response it has missed, so succeed if
            // the object came from this upload and these parts.
            Err(error) if error.code == NO_UPLOAD => match store.find(&upload.object.name).await? {
                Some(file) if file.upload == Some(upload.id) && file.labels.tag == Some(tag_of(chosen)) => {
                    let stored = checksum_of(&file.labels);
                    break check_claim(checksum_header(request)?, stored.as_ref()).map(|()| stored)?;
                }
                _ => return Err(error),
            },
            done => break done?,
        }
    };
    let xml = Xml::new("CompleteMultipartUploadResult")
        .with("Location", encoded_path(&request.path))
        .with("Bucket", upload.object.bucket.name())
        .with("Key", upload.object.key())
        .with("ETag", quoted(&tag_of(chosen)))
        .with_any("ChecksumType", checksum.as_ref().map(|it| checksum_type(it.value.contains('-'))));
    Ok(with_checksum(xml, checksum.as_ref()))
}

/// Returns the checksum of the new object.
async fn complete_once(
    store: &Store,
    request: &S3Request,
    upload: &Upload,
    chosen: &[ChosenPart],
) -> S3Result<Option<Checksum>> {
    let (tag, mut all, mut has_more) = upload.parts(store, 0, ROWS_MAX as u16).await?;
    while let Some(last) = all.last().filter(|_| has_more) {
        let more;
        (_, more, has_more) = upload.parts(store, last.number, ROWS_MAX as u16).await?;
        all.extend(more);
    }
    let parts = chosen.iter().map(|part| stored_as(part, &all)).collect::<S3Result<Vec<_>>>()?;
    if let Some(short) = parts.iter().rev().skip(1).find(|part| part.size < PART_BYTES_MIN) {
        let why = format!("part {} has less than 5 MiB, and is not the last one", short.number);
        return Err(S3Error::bad("EntityTooSmall", why));
    }
    let size: u64 = parts.iter().map(|part| part.size).sum();
    if request.header("x-amz-mp-object-size").is_some_and(|claimed| claimed.parse() != Ok(size)) {
        return Err(S3Error::bad("InvalidRequest", format!("the parts have {size} bytes, not x-amz-mp-object-size")));
    }
    let checksum = checked_sum(request, &tag, &parts)?;
    let end = UploadEnd {
        name: upload.object.name.clone(),
        upload: upload.id,
        choice: PartChoice::of(parts.iter().map(|part| (part.number, part.tag.as_deref()))),
        labels: with_sums(Labels::default(), Some(tag_of(chosen)), checksum.clone()),
        expected: conditions::expected(store, request, &upload.object).await?,
        folder: upload.object.bucket.folder().clone(),
    };
    let done = store.call(JsonRequest::CompleteUpload(end.into())).await;
    conditions::explain_conflict(store, request, &upload.object, done).await.map(|_| checksum)
}

/// Returns the stored part with the number, the ETag and the checksums that the client names.
fn stored_as<'p>(chosen: &ChosenPart, all: &'p [UploadPart]) -> S3Result<&'p UploadPart> {
    let fits = |part: &&UploadPart| {
        let PartTag { md5, checksum, .. } = decoded(part.tag.as_deref());
        md5 == chosen.md5 && chosen.checksums.iter().all(|it| Some(it) == checksum.as_ref())
    };
    let found = all.binary_search_by_key(&chosen.number, |part| part.number).ok().map(|at| &all[at]).filter(fits);
    let why = || format!("part {} is missing, or has another ETag or checksum: upload it again", chosen.number);
    found.ok_or_else(|| S3Error::bad("InvalidPart", why()))
}

/// Returns the checksum of the object, if its upload has asked for one. A checksum in the request must match.
fn checked_sum(request: &S3Request, upload: &UploadTag, parts: &[&UploadPart]) -> S3Result<Option<Checksum>> {
    let claimed = checksum_header(request)?;
    let Some(algorithm) = upload.algorithm.or(claimed.as_ref().map(|it| it.algorithm)) else { return Ok(None) };
    let is_composite = match request.header("x-amz-checksum-type") {
        Some(given) if upload.algorithm.is_some() && given != checksum_type(upload.is_composite) => {
            return Err(S3Error::bad("InvalidRequest", "the upload has begun with another x-amz-checksum-type"));
        }
        _ if upload.algorithm.is_some() => upload.is_composite,
        _ => claimed.as_ref().is_some_and(|it| it.value.contains('-')),
    };
    let sum_of = |part: &&UploadPart| {
        let own = decoded::<PartTag>(part.tag.as_deref()).checksum.filter(|it| it.algorithm == algorithm)?;
        Some((BASE64.decode(own.value.as_bytes()).ok()?, part.size))
    };
    let sums: Option<Vec<_>> = parts.iter().map(sum_of).collect();
    let own =
        sums.and_then(|sums| if is_composite { Some(algorithm.composite(&sums)) } else { algorithm.joined(&sums) });
    let why = "this checksum cannot be checked: name its algorithm when the upload begins";
    let own = own.ok_or_else(|| S3Error::bad("InvalidRequest", why))?;
    check_claim(claimed, Some(&own)).map(|()| Some(own))
}

fn check_claim(claimed: Option<Checksum>, own: Option<&Checksum>) -> S3Result<()> {
    let Some(claimed) = claimed else { return Ok(()) };
    // Clients may send a composite checksum without its suffix `-N`, the number of parts.
    let has_value = |own: &Checksum| own.value == claimed.value || own.value.split('-').next() == Some(&claimed.value);
    match own.is_some_and(|own| own.algorithm == claimed.algorithm && has_value(own)) {
        true => Ok(()),
        false => Err(S3Error::bad("BadDigest", "the parts do not have the checksum of the request")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tags_of_an_unfinished_upload_keep_their_format_and_fit_into_the_catalog() {
        let upload: UploadTag = decoded(Some(r#"{"begun_ms":7,"algorithm":"Crc64Nvme","is_composite":true}"#));
        assert_eq!((upload.begun_ms, upload.algorithm, upload.is_composite), (7, Some(Algorithm::Crc64Nvme), true));
        let (md5, sum) = ("a".repeat(32), "b".repeat(44));
        let text = format!(
            r#"{{"stored_ms":{},"md5":"{md5}","checksum":{{"algorithm":"Sha256","value":"{sum}"}}}}"#,
            u64::MAX
        );
        assert_eq!(to_json(&decoded::<PartTag>(Some(&text))), text);
        assert!(Labels { tag: Some(text), ..Labels::default() }.is_valid());
    }
}
