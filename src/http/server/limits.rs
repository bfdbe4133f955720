//! The limits of a server.

use std::time::Duration;

/// Resource limits and timeouts of an HTTP server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpLimits {
    /// Maximum size of a request body, in bytes. A larger declared size is refused before reading.
    /// Default: 64 MiB, because escapes such as `\u00e9` can triple the size of a document.
    pub body_bytes: usize,
    /// Maximum total size of large request bodies, in bytes. Large responses have the same limit, and so have large
    /// events. Default: 256 MiB.
    pub transit_bytes: u32,
    /// Open connections, including watches. Default: 256. If more clients connect, idle connections are closed. At most
    /// three quarters may have a request in progress; a further request is answered with 503. See
    /// [`ConnectionLimit`](crate::connection_limit::ConnectionLimit).
    pub connections: usize,
    /// Maximum number of open watches. Default: 64.
    pub watches: usize,
    /// Maximum requests per second from one address, and also the burst size. Default: 50,000.
    pub requests_per_second: u32,
    /// Timeout for a TLS handshake, and for the head of a connection's first request. Default: 30 s.
    pub head_timeout: Duration,
    /// Time after which a connection without a further request is closed. Default: 10 min, which is longer than proxies
    /// usually keep theirs. Otherwise a write could meet the close, and its outcome would be unknown.
    pub idle_timeout: Duration,
    /// Timeout for a pause in the body of a request. The whole body has one more second for each 128 KiB. Default: 30 s.
    pub body_timeout: Duration,
    /// Timeout for a client that stops reading its response. Default: 30 s.
    pub write_timeout: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        let half_a_minute = Duration::from_secs(30);
        HttpLimits {
            body_bytes: 64 << 20,
            transit_bytes: 256 << 20,
            connections: 256,
            watches: 64,
            requests_per_second: 50_000,
            head_timeout: half_a_minute,
            idle_timeout: Duration::from_secs(600),
            body_timeout: half_a_minute,
            write_timeout: half_a_minute,
        }
    }
}
