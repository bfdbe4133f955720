//! Fuzz target for all that an S3 client sends.
//!
//! ```text
//!   [step][method and address LF][name: value LF]..[LF][body]
//! ```

use super::error::S3Result;
use super::metadata::labels_of;
use super::multipart::chosen_parts;
use super::operation::Operation;
use super::payload::Payload;
use super::request::{ROOT, S3Request};
use super::signature::Claim;
use super::xml::Element;
use crate::service::ring::text::json::labels_line;
use bytes::Bytes;
use std::time::{Duration, UNIX_EPOCH};

/// Checks that no input has a valid signature, names a file outside its bucket, or depends on how its body is cut.
pub fn request(input: &[u8]) {
    let Some((step, input)) = input.split_first() else { return };
    let end = input.windows(2).position(|it| it == b"\n\n").unwrap_or(input.len());
    let body = input.get(end + 2..).unwrap_or_default();
    if let Ok(root) = Element::read(body, "CompleteMultipartUpload") {
        let _ = chosen_parts(&root); // any result will do
    }
    let Some(request) = head_of(&input[..end]) else { return };
    for object in [request.object(), request.copy_source()].into_iter().flatten() {
        assert_eq!(object.name.as_str(), format!("{ROOT}{}/{}", object.bucket.name(), object.key()));
        assert!(!object.key().is_empty() && !object.bucket.name().contains('/'));
    }
    let _ = Operation::of(&request); // any result will do
    assert!(labels_of(&request).map_or(0, |labels| labels_line(&labels).len()) < 6000, "the labels fit into a line");
    let claim = Claim::read(&request, UNIX_EPOCH + Duration::from_secs(1_369_353_600)).ok();
    assert!(!claim.as_ref().is_some_and(|claim| claim.is_signed_by(b"a secret that no input knows")));
    let content = |step: usize| -> S3Result<Vec<u8>> {
        let signed = request.header("x-amz-content-sha256").unwrap_or_default();
        let mut payload =
            Payload::of(&request, signed, || claim.as_ref()?.chunk_signer(b""))?.with_checksum_of(&request)?;
        let (size, mut content) = (payload.size(), Vec::new());
        body.chunks(step).try_for_each(|bytes| payload.add(Bytes::copy_from_slice(bytes), &mut content))?;
        payload.finish()?;
        assert_eq!(content.concat().len() as u64, size);
        Ok(content.concat())
    };
    assert_eq!(content(usize::from(*step).max(1)).ok(), content(body.len().max(1)).ok());
}

fn head_of(text: &[u8]) -> Option<S3Request> {
    let mut lines = text.split(|byte| *byte == b'\n');
    let (method, address) = str::from_utf8(lines.next()?).ok()?.split_once(' ')?;
    let mut head = hyper::Request::builder().method(method).uri(address);
    for line in lines {
        let colon = line.iter().position(|byte| *byte == b':')?;
        head = head.header(&line[..colon], line[colon + 1..].trim_ascii());
    }
    S3Request::read(&head.body(()).ok()?.into_parts().0, &[]).ok()
}
