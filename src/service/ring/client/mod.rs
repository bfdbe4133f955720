//! The blocking client of a ring, for other programs and for the commands. It shares the protocol's
//! [rules](crate::service::ring::client_rules) with the gateway.
//!
//! | file | content |
//! |---|---|
//! | this one | the public methods |
//! | `upload` `download` | sends a file; reads one, also across failures |
//! | `pool` | chooses a node, repeats requests, orders writes, and keeps idle connections |
//! | `connection` | one connection to a node or a gateway |

mod connection;
mod download;
mod pool;
mod upload;

use crate::service::ring::catalog::Labels;
use crate::service::ring::client_rules::{BLOCK_BYTES, FolderEntry, ListPage, ReadPosition};
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{FileRow, FileStat, PushReceipt, version};
use crate::service::ring::text::{ClientError, ListRequest, RingRequest};
use crate::web::tls::{Endpoints, TrustedRoots};
use download::RangeReader;
use pool::{Pool, Settings};
use std::fmt;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

pub use download::Download;
pub use upload::PushOptions;

/// Rows of a list that are read with one request.
const PAGE: u32 = 1000;
/// Attempts to read a file that is being replaced.
const READS_MAX: usize = 5;

/// A blocking client of a ring, for a program that does not run a node itself.
///
/// ```no_run
/// use nodewright::ring::{Client, PushOptions};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let ring = Client::new(["10.0.0.1:7000", "10.0.0.2:7000"]).token("a long random line");
/// ring.push("notes/today.txt", "hello")?;
/// assert_eq!(ring.pull("notes/today.txt")?, b"hello");
///
/// // Files of any size pass through in little memory.
/// ring.push_from("backup.tar", std::io::stdin(), PushOptions::default().if_absent())?;
/// std::io::copy(&mut ring.open("backup.tar")?, &mut std::io::stdout())?;
///
/// for file in ring.list("notes/") {
///     println!("{}", file?.name);
/// }
/// # Ok(())
/// # }
/// ```
///
/// The client uses the first address that answers, and the next one after a failure. Until its [timeout](Client::timeout),
/// it repeats each request that has failed temporarily and had no effect. It never repeats a change with an unknown
/// [effect](ClientError::effect): [`stat`](Client::stat) shows what has happened so far. Such a change may still be done, but
/// not after a later change by this client or its clones: see [the guide](crate::guide::ring#writes-without-an-answer).
///
/// Threads can share a client or its clones; each running request has a connection of its own. A name has 1 to 1,024 bytes,
/// no control character, no leading `/`, and no `.` or `..` between slashes.
#[derive(Clone)]
pub struct Client(Arc<Pool>);

impl Client {
    /// Creates a client of these nodes or gateways, without connecting. An address is `host:port`, or `https://host:port`
    /// for TLS.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Client(Arc::new(Pool::new(Settings {
            endpoints: Endpoints::new(addresses),
            token: None,
            timeout: Duration::from_secs(30),
            is_stale: false,
            waits_for_parts: true,
        })))
    }

    fn with(self, change: impl FnOnce(&mut Settings)) -> Self {
        Client(Arc::new(self.0.reconfigured(change)))
    }

    /// Sets the token that the ring requires of its clients. Without TLS, it is sent unencrypted.
    #[must_use]
    pub fn token(self, token: impl AsRef<str>) -> Self {
        self.with(|it| it.token = Some(token.as_ref().trim().to_owned()))
    }

    /// Trusts only these authorities instead of the system's. Addresses without a scheme then use TLS too.
    #[must_use]
    pub fn trust(self, roots: TrustedRoots) -> Self {
        self.with(|it| it.endpoints.trust(roots))
    }

    /// Sets the timeout for a connection that makes no progress. It also limits how long a request is retried, counted
    /// from its first failure. A transfer that makes progress may take longer. Default: 30 s.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        self.with(|it| it.timeout = timeout)
    }

    /// Lets reads succeed without a majority of the nodes. They may then miss the newest changes.
    #[must_use]
    pub fn stale(self) -> Self {
        self.with(|it| it.is_stale = true)
    }

    /// Stores a file, in place of an older one with this name. Success means that all copies have the receipt's
    /// durability, and that a majority has recorded the file.
    ///
    /// # Errors
    /// [`ClientError::effect`] returns whether the file may have been stored.
    pub fn push(&self, name: &str, content: impl AsRef<[u8]>) -> Result<PushReceipt, ClientError> {
        let content = content.as_ref();
        self.0.retry(|| self.push_from(name, content, PushOptions::default().size(content.len() as u64).once()))
    }

    /// Stores what `input` yields, in little memory. Waits for a node until the timeout. The input cannot be read
    /// twice, so a push is repeated only while all that it has read is still buffered. Only the first 256 KiB or so of
    /// an input of unknown size are buffered.
    ///
    /// # Errors
    /// As for [`push`](Client::push). If the input fails, nothing is stored.
    pub fn push_from(&self, name: &str, input: impl Read, options: PushOptions) -> Result<PushReceipt, ClientError> {
        self.push_labelled(name, input, options, &Labels::default())
    }

    /// Like [`Client::push_from`], with labels.
    pub(crate) fn push_labelled(
        &self,
        name: &str,
        input: impl Read,
        options: PushOptions,
        labels: &Labels,
    ) -> Result<PushReceipt, ClientError> {
        upload::push(&self.0, &parse_name(name)?, input, (options, labels))
    }

    /// Reads a whole file into memory, and checks its hash.
    ///
    /// # Errors
    /// There is no such file, too few nodes answer, or the file was replaced during each of five attempts.
    pub fn pull(&self, name: &str) -> Result<Vec<u8>, ClientError> {
        unchanged(|| {
            let mut download = self.open(name)?;
            read_all(download.stat().size, |block| download.next(block))
        })
    }

    /// Reads `length` bytes from `offset` on, or fewer at the end of the file.
    ///
    /// # Errors
    /// As for [`pull`](Client::pull). An offset beyond the end has the code `Range`.
    pub fn pull_range(&self, name: &str, offset: u64, length: u64) -> Result<Vec<u8>, ClientError> {
        unchanged(|| {
            let mut range =
                RangeReader::new(self.0.clone(), ReadPosition::new(parse_name(name)?, (offset, length), None));
            read_all(length, |block| range.next(block))
        })
    }

    /// Returns a reader of the file's present version.
    ///
    /// # Errors
    /// There is no such file, or too few nodes answer.
    pub fn open(&self, name: &str) -> Result<Download, ClientError> {
        Ok(self.resume(parse_name(name)?, self.stat(name)?, blake3::Hasher::new()))
    }

    /// Reads size, hash and version of a file.
    ///
    /// # Errors
    /// There is no such file, or too few nodes answer.
    pub fn stat(&self, name: &str) -> Result<FileStat, ClientError> {
        FileStat::read(&self.read(RingRequest::Stat(parse_name(name)?))?.concat())
    }

    /// Iterates over all files whose names start with `prefix`, in the order of their bytes. It reads 1,000 rows at a
    /// time, so it may miss files that change meanwhile. An error is the last item.
    pub fn list(&self, prefix: &str) -> impl Iterator<Item = Result<FileRow, ClientError>> + Send + use<> {
        self.entries(prefix, "", false).filter_map(file_row)
    }

    /// Like [`list`](Client::list), for the deleted files that can still be brought back.
    pub fn list_deleted(&self, prefix: &str) -> impl Iterator<Item = Result<FileRow, ClientError>> + Send + use<> {
        self.deleted_entries(prefix, "").filter_map(file_row)
    }

    /// Like [`list`](Client::list), for the files and folders directly in a folder such as `photos/2026`. The empty name is
    /// the top. A folder exists as long as a file's name begins with it.
    pub fn list_folder(&self, folder: &str) -> impl Iterator<Item = Result<FolderEntry, ClientError>> + Send + use<> {
        self.entries(&prefix_of(folder), "", true)
    }

    /// Deletes a file, and returns the version of the deletion. [`undo`](Client::undo) brings the file back.
    ///
    /// # Errors
    /// The file does not exist. For other errors, see [`ClientError::effect`].
    pub fn delete(&self, name: &str) -> Result<u64, ClientError> {
        version(&self.ask(&RingRequest::Delete(parse_name(name)?))?.concat())
    }

    /// Deletes a file only if it has the `expected` version. The check and the deletion are one step.
    ///
    /// # Errors
    /// The code is `Conflict` if the file has another version or is gone. For other errors, see [`ClientError::effect`].
    pub fn delete_if_version(&self, name: &str, expected: u64) -> Result<u64, ClientError> {
        version(&self.ask(&RingRequest::DeleteIf { version: expected, name: parse_name(name)? })?.concat())
    }

    /// Brings back a deleted file, and returns its new version. Unlike [`undo`](Client::undo), it never replaces a file.
    ///
    /// # Errors
    /// The code is `Conflict` if the file exists, or if the time for undo is over. For
    /// other errors, see [`ClientError::effect`].
    pub fn undelete(&self, name: &str) -> Result<u64, ClientError> {
        version(&self.ask(&RingRequest::Undelete(parse_name(name)?))?.concat())
    }

    /// Brings back a deleted file, or else the last different content, and returns its new version. A second undo of a
    /// replacement reverses the first.
    ///
    /// # Errors
    /// The time for undo is over; by default, it is 10 minutes. For other errors, see [`ClientError::effect`].
    pub fn undo(&self, name: &str) -> Result<u64, ClientError> {
        version(&self.ask(&RingRequest::Undo(parse_name(name)?))?.concat())
    }

    /// Makes a read fail without retries if no node with a copy of some part answers.
    #[cfg(feature = "cli")]
    pub(crate) fn without_waiting_for_parts(self) -> Self {
        self.with(|it| it.waits_for_parts = false)
    }

    /// Sends a request without a body once, and returns the lines of its reply.
    pub(crate) fn ask_once(&self, request: &RingRequest) -> Result<Vec<String>, ClientError> {
        match request.changes_file() {
            true => self.0.write(|connection| connection.ask(request)),
            false => self.0.with_connection(|connection| connection.ask(request)),
        }
    }

    /// Like [`Client::ask_once`], with retries.
    pub(crate) fn ask(&self, request: &RingRequest) -> Result<Vec<String>, ClientError> {
        self.0.retry(|| self.ask_once(request))
    }

    /// Like [`Client::ask`], for a request that reads files.
    pub(crate) fn read(&self, request: RingRequest) -> Result<Vec<String>, ClientError> {
        self.ask(&self.0.with_consistency(request))
    }

    /// Iterates over the entries whose names sort after `after`.
    pub(crate) fn entries(
        &self,
        prefix: &str,
        after: &str,
        by_folder: bool,
    ) -> impl Iterator<Item = Result<FolderEntry, ClientError>> + Send + use<> {
        let first = ListRequest { prefix: prefix.into(), after: after.into(), limit: PAGE, by_folder };
        Listing::new(self.0.clone(), RingRequest::ListPage, first)
    }

    /// Iterates over the deleted files whose names sort after `after`.
    pub(crate) fn deleted_entries(
        &self,
        prefix: &str,
        after: &str,
    ) -> impl Iterator<Item = Result<FolderEntry, ClientError>> + Send + use<> {
        let first = ListRequest { prefix: prefix.into(), after: after.into(), limit: PAGE, by_folder: false };
        Listing::new(self.0.clone(), RingRequest::ListDeleted, first)
    }

    /// Waits until each write with an unknown outcome has been done, or never will be. Later reads show which.
    #[cfg(feature = "cli")]
    pub(crate) fn settle_writes(&self) -> Result<(), ClientError> {
        self.0.retry(|| self.0.end_unresolved_sessions())
    }

    /// Stops the nodes from proposing again any write to a file or folder whose client has disconnected. Changes no
    /// file.
    #[cfg(feature = "cli")]
    pub(crate) fn barrier(&self, barrier: crate::service::ring::catalog::Barrier) -> Result<(), ClientError> {
        use crate::base::error::Effect;
        use crate::service::ring::text::{json::JsonRequest, reply::ErrorCode};

        let request = RingRequest::Json(JsonRequest::Barrier(barrier));
        self.0.retry(|| match self.ask_once(&request) {
            Err(error) if error.is_temporary() && error.effect() == Effect::Unknown => {
                Err(ClientError::Unreachable("no majority of the nodes answers".into()))
            }
            // This client has no right to write there, so it cannot set a barrier either.
            Err(error) if error.code() == Some(ErrorCode::Auth) => Ok(()),
            answer => answer.map(drop),
        })
    }

    /// Asks a node how many copies a new file should get. Returns `None` if the first attempt fails.
    #[cfg(feature = "cli")]
    pub(crate) fn wanted_copies(&self) -> Option<u64> {
        self.ask_once(&RingRequest::Copies).ok()?.concat().strip_prefix("OK wanted=")?.parse().ok()
    }

    /// Resumes a download. `hash` has been fed the bytes that the caller already has.
    pub(crate) fn resume(&self, name: FileName, stat: FileStat, hash: blake3::Hasher) -> Download {
        Download::new(self.0.clone(), name, stat, hash)
    }
}

/// Returns the prefix that the names of all files in a folder share.
pub(crate) fn prefix_of(folder: &str) -> String {
    match folder {
        "" | "/" | "." | "./" => String::new(),
        folder if folder.ends_with('/') => folder.to_owned(),
        folder => format!("{folder}/"),
    }
}

/// Runs `read`, and repeats it if the file was replaced during the read, for at most `READS_MAX` attempts.
pub(crate) fn unchanged<T>(read: impl FnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let mut attempts = std::iter::repeat_with(read).take(READS_MAX);
    attempts.find(|it| !matches!(it, Err(ClientError::Changed))).unwrap_or(Err(ClientError::Changed))
}

fn file_row(entry: Result<FolderEntry, ClientError>) -> Option<Result<FileRow, ClientError>> {
    match entry {
        Ok(FolderEntry::File(row)) => Some(Ok(row)),
        entry => entry.err().map(Err),
    }
}

fn parse_name(name: &str) -> Result<FileName, ClientError> {
    Ok(FileName::from_bytes(name.as_bytes())?)
}

/// Reads until `next` returns 0. `bytes_max` only sizes the buffer: the result grows with the bytes that arrive,
/// whatever size a server claims.
fn read_all(
    bytes_max: u64,
    mut next: impl FnMut(&mut [u8]) -> Result<usize, ClientError>,
) -> Result<Vec<u8>, ClientError> {
    let (mut all, mut block) = (Vec::new(), vec![0; bytes_max.min(BLOCK_BYTES as u64) as usize]);
    while let read @ 1.. = next(&mut block)? {
        all.extend_from_slice(&block[..read]);
    }
    Ok(all)
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("addresses", &self.0.settings().endpoints.addresses()).finish_non_exhaustive()
    }
}

/// Iterates over a list, and requests it page by page. An error is the last item.
struct Listing {
    pool: Arc<Pool>,
    verb: fn(ListRequest) -> RingRequest,
    entries: std::vec::IntoIter<FolderEntry>,
    next: Option<ListRequest>,
}

impl Listing {
    fn new(pool: Arc<Pool>, verb: fn(ListRequest) -> RingRequest, first: ListRequest) -> Self {
        Listing { pool, verb, entries: Vec::new().into_iter(), next: Some(first) }
    }

    fn read_page(&mut self, list: ListRequest) -> Result<(), ClientError> {
        let request = self.pool.with_consistency((self.verb)(list.clone()));
        let page =
            ListPage::read(&self.pool.retry(|| self.pool.with_connection(|connection| connection.ask(&request)))?)?;
        (self.entries, self.next) = (page.entries.into_iter(), page.after.map(|after| ListRequest { after, ..list }));
        Ok(())
    }
}

impl Iterator for Listing {
    type Item = Result<FolderEntry, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.entries.as_slice().is_empty() {
            let list = self.next.take()?;
            if let Err(error) = self.read_page(list) {
                return Some(Err(error));
            }
        }
        self.entries.next().map(Ok)
    }
}
