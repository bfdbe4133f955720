//! The requests about labels, folders, uploads and sessions. Their arguments are JSON, because most have several
//! strings, which spaces could not separate.
//!
//! ```text
//!   FILE JSON {"describe":"a b.txt"}      ->   OK {"version":14,"size":5,..,"labels":{..}}
//!
//!   FILE PUSH json {"name":"a b.txt","size":5,"expected":null,"target":"file"}
//!   hello{"tag":null,"attributes":{"content-type":"text/plain"}}
//! ```
//!
//! A reply is one line of JSON for each row, and then a line that begins with `OK` or `ERR`. An empty line is a
//! keepalive: the node is still working on the request.
//!
//! The labels of a push follow its body, so they can hold a hash of the body. Nothing is stored before that line, so a
//! client can still give up after its last byte.
//!
//! # Sessions
//!
//! A write without an answer may still reach the log, even after the client's next write. To prevent that, the client gives
//! each connection a random [session](JsonRequest::Session). The node proposes the connection's writes with the
//! [numbered keys](crate::protocol::replicated_log::NumberedKeys) of that session. After an unknown outcome, the client
//! [ends the session](JsonRequest::EndSession) at any node, which uses the highest number. The log refuses all lower
//! numbers from then on. So the unanswered write precedes the end in the log, or it has no effect.

use super::client_replies::OK;
use super::errors::ClientError;
use super::expected_version::ExpectedVersion;
use crate::service::ring::catalog::{Barrier, Description, Labels, PartChoice};
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum length of a file's labels as JSON, in bytes. A restore must be able to send them in one line again.
pub(super) const LABELS_BYTES_MAX: usize = 7000;
/// The part of that limit which is kept free for the labels that completing an upload adds.
const ADDED_BYTES_MAX: usize = 1000;

/// The argument of `FILE JSON`. The documentation of each variant describes its reply: the rows, and what follows `OK`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[allow(missing_docs, reason = "the variants explain their fields")]
pub enum JsonRequest {
    /// The file's [`Description`].
    Describe(FileName),
    /// As `FILE GET`, with the file's [`Description`] at the end of the first line.
    Read { name: FileName, offset: u64, length: u64 },
    /// Rows of [`ListEntry`](crate::service::ring::catalog::ListEntry), and whether more follow.
    List { prefix: String, after: String, delimiter: String, limit: u32 },
    /// Replaces a file's labels if `version` and the old labels' [digest](Labels::digest) match. The version stays
    /// the same. The reply is `OK v<version>`.
    Relabel { name: FileName, version: u64, replaces: Hash, labels: Labels },
    /// Deletes the file that marks an empty folder. The reply is that of `FILE DELETE`.
    DeleteFolder(FileName),
    /// The id of the new upload. It ends after seven days without a new part.
    BeginUpload { name: FileName, labels: Labels },
    /// Nothing follows `OK`.
    AbortUpload { name: FileName, upload: PushId },
    /// Rows of [`UploadPart`](crate::service::ring::catalog::UploadPart), and the upload's tag with whether more follow.
    Parts { name: FileName, upload: PushId, after: u16, limit: u16 },
    /// Rows of [`UploadRow`](crate::service::ring::catalog::UploadRow), and the id after which the list goes on.
    Uploads { prefix: String, after: Option<PushId> },
    /// The node reads the parts once, to hash the file. The reply is `OK v<version>`.
    CompleteUpload(Box<UploadEnd>),
    /// Sets a write [`Barrier`] for a file, or for all files in a folder. No node then repeats an earlier write of
    /// these files for a client that has gone. Nothing follows `OK`.
    Barrier(Barrier),
    /// Puts the further writes of this connection into a new [session](self#sessions). Nothing follows `OK`.
    Session(u64),
    /// Ends a session. Nothing follows `OK`.
    EndSession(u64),
    /// Reads a range of one extent, even if its content is no longer current. The reply has only the bytes. Only
    /// callers inside the process can send this, because an access key for a name must not read what was deleted there.
    #[serde(skip_deserializing)]
    ReadExtent { name: FileName, push: PushId, offset: u64, length: u64 },
}

/// Completes a multipart upload: makes a file of the chosen parts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UploadEnd {
    pub name: FileName,
    pub upload: PushId,
    pub choice: PartChoice,
    /// These are added to the labels of the upload.
    pub labels: Labels,
    pub expected: Option<ExpectedVersion>,
    /// A folder above `name` that must exist, which means that it has a file. For S3, this is the bucket.
    pub folder: FileName,
}

/// The argument of `FILE PUSH json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LabelledPush {
    pub name: FileName,
    /// Without a size, the body comes in frames.
    pub size: Option<u64>,
    pub expected: Option<ExpectedVersion>,
    pub target: PushTarget,
}

/// What the bytes of a push become.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PushTarget {
    /// A file.
    File,
    /// A file, provided that this folder above it exists. Needs a size.
    InFolder(FileName),
    /// The part of an upload with this number. It keeps only the tag of its labels. Needs a size, and takes no condition.
    Part(PushId, u16),
}

impl JsonRequest {
    /// Returns the file that the request is about, or the start of all names in its list.
    pub(crate) fn place(&self) -> &str {
        match self {
            JsonRequest::List { prefix, .. } | JsonRequest::Uploads { prefix, .. } => prefix,
            JsonRequest::Barrier(barrier) => &barrier.place,
            _ => self.name().map_or("", FileName::as_str),
        }
    }

    pub(crate) fn name(&self) -> Option<&FileName> {
        use JsonRequest::*;
        match self {
            Describe(name) | DeleteFolder(name) | Read { name, .. } | Relabel { name, .. } => Some(name),
            BeginUpload { name, .. } | AbortUpload { name, .. } | Parts { name, .. } => Some(name),
            ReadExtent { name, .. } => Some(name),
            CompleteUpload(end) => Some(&end.name),
            List { .. } | Uploads { .. } | Barrier(_) | Session(_) | EndSession(_) => None,
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        match self {
            JsonRequest::Relabel { labels, .. } => fit(labels, LABELS_BYTES_MAX),
            JsonRequest::BeginUpload { labels, .. } => fit(labels, LABELS_BYTES_MAX - ADDED_BYTES_MAX),
            JsonRequest::CompleteUpload(end) => is_in(&end.name, &end.folder) && fit(&end.labels, ADDED_BYTES_MAX),
            _ => true,
        }
    }

    pub(crate) fn only_reads(&self) -> bool {
        use JsonRequest::*;
        matches!(
            self,
            Describe(_) | Read { .. } | ReadExtent { .. } | List { .. } | Parts { .. } | Uploads { .. } | Session(_)
        )
    }
}

impl LabelledPush {
    /// Returns the push of a file in any folder.
    pub(crate) fn of_file(name: FileName, size: Option<u64>, expected: Option<ExpectedVersion>) -> Self {
        LabelledPush { name, size, expected, target: PushTarget::File }
    }

    pub(super) fn is_valid(&self) -> bool {
        match &self.target {
            PushTarget::File => true,
            PushTarget::InFolder(folder) => self.size.is_some() && is_in(&self.name, folder),
            PushTarget::Part(..) => self.size.is_some() && self.expected.is_none(),
        }
    }
}

/// Returns whether `folder` lies above `name`. A write may depend on no other folder, or an access key could probe for
/// names outside its prefixes.
fn is_in(name: &FileName, folder: &FileName) -> bool {
    folder.as_str().ends_with('/') && name.as_str().starts_with(folder.as_str())
}

pub(super) fn fit(labels: &Labels, bytes_max: usize) -> bool {
    labels.is_valid() && to_json(labels).len() <= bytes_max
}

/// Returns a value as one line, without a line ending.
pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys of these values are texts")
}

/// Returns the line that ends a labelled push.
pub(crate) fn labels_line(labels: &Labels) -> String {
    to_json(labels) + "\n"
}

/// Returns a whole reply.
pub(crate) fn reply<R: Serialize>(rows: &[R], end: &impl Serialize) -> String {
    rows.iter().fold(String::new(), |text, row| text + &to_json(row) + "\n") + &end_line(end)
}

/// Returns a reply without rows.
pub(crate) fn end_line(end: &impl Serialize) -> String {
    format!("{OK} {}\n", to_json(end))
}

fn decoded<T: DeserializeOwned>(text: &str) -> Result<T, ClientError> {
    serde_json::from_str(text).map_err(|_| ClientError::Unexpected(text.chars().take(100).collect()))
}

/// Reads the rows of a reply.
#[cfg(any(feature = "s3", feature = "cli"))]
pub(crate) fn rows_of<R: DeserializeOwned>(lines: &[String]) -> Result<Vec<R>, ClientError> {
    lines[..lines.len().saturating_sub(1)].iter().map(|line| decoded(line)).collect()
}

/// Reads what follows `OK` in a reply.
#[cfg(any(feature = "s3", feature = "cli"))]
pub(crate) fn end_of<T: DeserializeOwned>(lines: &[String]) -> Result<T, ClientError> {
    decoded(lines.last().and_then(|line| line.strip_prefix(OK)).unwrap_or_default())
}

/// Reads the reply to [`JsonRequest::Describe`] or [`JsonRequest::Read`].
#[cfg_attr(not(any(feature = "cli", feature = "http")), expect(dead_code, reason = "the public client has no labels"))]
pub(crate) fn description_in(lines: &[String]) -> Result<Description, ClientError> {
    let line = lines.last().map_or("", String::as_str);
    decoded(line.find('{').map_or(line, |start| &line[start..]))
}
