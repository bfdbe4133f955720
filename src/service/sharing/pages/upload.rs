//! Publishes the files of a form (`multipart/form-data`, RFC 7578).

use super::backend::PeerBackend;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::titles::printable;
use crate::service::stego::image_file::note_on_file;
use bytes::Bytes;

const FILES_MAX: usize = 1000;

/// Returns the title and the content of each file. Returns `None` if the body is malformed or has too many files.
pub(super) fn files(content_type: &str, body: &Bytes) -> Option<Vec<(String, Bytes)>> {
    let boundary = content_type.split_once("boundary=")?.1.split(';').next()?.trim_matches('"');
    let delimiter = format!("\r\n--{boundary}").into_bytes();
    // The first delimiter has no line break in front.
    let (mut rest, mut files) = (body.strip_prefix(&delimiter[2..])?, Vec::new());
    while !rest.starts_with(b"--") {
        let (part, after) = split(rest, &delimiter).filter(|_| files.len() < FILES_MAX)?;
        let (head, content) = split(part, b"\r\n\r\n")?;
        if let Some((name, _)) = split(head, b"filename=\"").and_then(|(_, name)| split(name, b"\"")) {
            files.push((printable(&String::from_utf8_lossy(name).replace("%22", "\"")), body.slice_ref(content)));
        }
        rest = after;
    }
    Some(files)
}

fn split<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = bytes.windows(separator.len()).position(|window| window[0] == separator[0] && window == separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}

/// Publishes a file, unless an own picture has the same title and content. So a repeated POST adds nothing.
pub(super) fn publish(peer: &dyn PeerBackend, title: &str, content: Bytes) -> Result<String, SharingError> {
    let note = note_on_file(&content).map(|note| format!(": {note}")).unwrap_or_default();
    let is_new = peer.publish_once(content, title)?;
    Ok(if is_new { format!("You put up {title}{note}.") } else { format!("You have put up {title} before.") })
}
