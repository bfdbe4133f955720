//! Publishes the files of a form (`multipart/form-data`, RFC 7578).

use super::backend::PeerBackend;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::titles::printable;
use crate::service::stego::image_file::note_on_file;
use bytes::Bytes;
use futures_util::{FutureExt, stream};
use std::convert::Infallible;

/// Maximum number of files in one form. The server limits the size of the body before it gets here.
const FILES_MAX: usize = 1000;

/// Returns the title and the content of each file. Returns `None` if the body is malformed or has too many files.
pub(super) fn files(content_type: &str, body: Bytes) -> Option<Vec<(String, Bytes)>> {
    let boundary = multer::parse_boundary(content_type).ok()?;
    let mut form = multer::Multipart::new(stream::iter([Ok::<_, Infallible>(body)]), boundary);
    let read = async {
        let mut files = Vec::new();
        while let Some(field) = form.next_field().await.ok()? {
            if files.len() == FILES_MAX {
                return None;
            }
            match field.file_name().map(|name| printable(&name.replace("%22", "\""))) {
                Some(title) => files.push((title, field.bytes().await.ok()?)),
                // The file's name is missing or not UTF-8. Skipping the file would lose it without a word.
                None if field.name() == Some("file") => return None,
                None => {}
            }
        }
        Some(files)
    };
    // The whole body is in memory, so the parser never waits.
    read.now_or_never()?
}

/// Publishes a file, unless an own picture has the same title and content. So a repeated POST adds nothing.
pub(super) fn publish(peer: &dyn PeerBackend, title: &str, content: Bytes) -> Result<String, SharingError> {
    let note = note_on_file(&content).map(|note| format!(": {note}")).unwrap_or_default();
    let is_new = peer.publish_once(content, title)?;
    Ok(if is_new { format!("You put up {title}{note}.") } else { format!("You have put up {title} before.") })
}
