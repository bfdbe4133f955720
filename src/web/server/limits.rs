//! The limits of a server.

use std::time::Duration;

/// The default of [`HttpLimits::body_bytes`].
pub(crate) const BODY_BYTES_MAX: usize = 64 << 20;

/// Resource limits and timeouts of an HTTP server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpLimits {
    /// Maximum size of a request body, in bytes. A larger declared size is refused before reading.
    /// Default: 64 MiB, because escapes such as `\u00e9` can triple the size of a document.
    pub body_bytes: usize,
    /// Maximum total size of large request bodies, in bytes. Large responses have the same limit, and so have large
    /// events. Default: 256 MiB.
    pub transit_bytes: u32,
    /// Open connections, without watches. If more clients connect, idle connections are closed. At most three quarters
    /// may have a request in progress; a further request is answered with 503. Default: a quarter of the process's limit
    /// of open files, and at most 4,096.
    pub connections: usize,
    /// Open watches. One client may have three quarters of them. Default: as for `connections`.
    pub watches: usize,
    /// Maximum requests per second from one address, and also the burst size. Default: 50,000.
    pub requests_per_second: u32,
    /// Timeout for a TLS handshake, and for the head of a connection's first request. Default: 30 s.
    pub head_timeout: Duration,
    /// Time after which a connection without a further request is closed. Default: 10 min, which is longer than proxies
    /// usually keep theirs. Otherwise a proxy could send a write just as the server closes the connection, and would
    /// not learn its outcome.
    pub idle_timeout: Duration,
    /// Timeout for a pause in the body of a request. The whole body has one more second for each 128 KiB. Default: 30 s.
    pub body_timeout: Duration,
    /// Timeout for a client that stops reading its response. Default: 30 s.
    pub write_timeout: Duration,
}

/// Returns the default limit for connections or watches: a quarter of the limit of open files, and at most 4,096. A
/// node has several such limits, and must still be able to open its files.
pub(crate) fn connections_by_default() -> usize {
    let open_files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    (open_files.unwrap_or(u64::MAX) / 4).min(4096) as usize
}

impl Default for HttpLimits {
    fn default() -> Self {
        let half_a_minute = Duration::from_secs(30);
        HttpLimits {
            body_bytes: BODY_BYTES_MAX,
            transit_bytes: 256 << 20,
            connections: connections_by_default(),
            watches: connections_by_default(),
            requests_per_second: 50_000,
            head_timeout: half_a_minute,
            idle_timeout: Duration::from_secs(600),
            body_timeout: half_a_minute,
            write_timeout: half_a_minute,
        }
    }
}
