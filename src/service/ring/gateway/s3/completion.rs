//! Makes an object of the parts of an upload. No byte is written again.

use super::checksum::{Algorithm, Checksum};
use super::conditions;
use super::error::{NO_UPLOAD, OVERTAKEN, S3Error, S3Result};
use super::listing::ROWS_MAX;
use super::metadata::{checksum_of, checksum_type, quoted, with_checksum, with_sums};
use super::multipart::{PartTag, Upload, UploadTag, decoded};
use super::payload::checksum_header;
use super::request::{S3Request, encoded_path};
use super::store::Store;
use super::xml::{Element, Xml, malformed};
use crate::service::ring::catalog::{Labels, PartChoice, UploadPart};
use crate::service::ring::text::json::{JsonRequest, UploadEnd};
use data_encoding::{BASE64, HEXLOWER};
use md5::{Digest, Md5};

/// Each part except the last has at least so many bytes.
const PART_BYTES_MIN: u64 = 5 << 20;
/// Maximum number of attempts while parts are being replaced.
const TRIES_MAX: usize = 3;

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
        // Some clients send a row of the list of parts back as it is.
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

/// Returns the MD5 of the parts' MD5s, with their number behind it.
fn tag_of(chosen: &[ChosenPart]) -> String {
    let mut all = Md5::new();
    chosen.iter().for_each(|part| all.update(HEXLOWER.decode(part.md5.as_bytes()).unwrap_or_default()));
    format!("{}-{}", HEXLOWER.encode(&all.finalize()), chosen.len())
}

pub(super) async fn complete(store: &Store, request: &S3Request, chosen: &[ChosenPart]) -> S3Result<Xml> {
    let (upload, mut tries) = (Upload::of(request)?, 1);
    let checksum = loop {
        match attempt(store, request, &upload, chosen).await {
            Err(error) if error.code == OVERTAKEN && tries < TRIES_MAX => tries += 1,
            // The client may have missed the answer to an earlier completion.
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
async fn attempt(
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
    conditions::decided(store, request, &upload.object, done).await.map(|_| checksum)
}

/// Returns the stored part that has all that the client says about it.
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
    // Clients may leave out the number of parts.
    let has_value = |own: &Checksum| own.value == claimed.value || own.value.split('-').next() == Some(&claimed.value);
    match own.is_some_and(|own| own.algorithm == claimed.algorithm && has_value(own)) {
        true => Ok(()),
        false => Err(S3Error::bad("BadDigest", "the parts do not have the checksum of the request")),
    }
}
