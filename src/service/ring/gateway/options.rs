//! The settings of a gateway.

use crate::web::BearerToken;
use crate::web::server::limits::connections_by_default;
use crate::web::server::listener::PortRules;
use crate::web::server::origins::WebOrigin;
use crate::web::tls::{ServerCertificate, TrustedRoots};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of requests that one port forwards at a time. Each needs buffers and a connection to a node. Further
/// requests wait.
pub(super) const TRANSFERS_MAX: usize = 256;

/// Limits and timeouts of a gateway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GatewayLimits {
    /// Open connections. If more clients connect, idle connections are closed. At most three quarters may have a request
    /// in progress or waiting for its turn; a further request is answered with an error. Default: a quarter of the process's
    /// limit of open files, and at most 4,096.
    pub connections: usize,
    /// New connections and HTTP requests per second from one address; also the burst size. The S3 port does not apply
    /// this limit. Default: 50,000.
    pub requests_per_second: u32,
    /// Timeout for a TLS handshake, for a client's first line, or for the head of its first HTTP request. Default: 30 s.
    pub head_timeout: Duration,
    /// Time after which a client or node is disconnected if a transfer makes no progress. Default: 30 s.
    pub stall_timeout: Duration,
    /// Time after which an idle connection is closed. Default: 10 min, as on a node.
    pub idle_timeout: Duration,
    /// Timeout for connecting to a node, and again for its reply to the ping. If a node is paused, a client waits this
    /// long before the next node is tried. Default: 1 s.
    pub connect_timeout: Duration,
    /// Timeout for a node's reply, excluding file transfers. Default: 75 s, because a heal may take 60 s.
    pub answer_timeout: Duration,
    /// Buffer size for an HTTP body without a declared length, in bytes. If the body fits and ends within half a
    /// second, it is pushed with its size. Otherwise it is pushed as a stream. Default: 256 KiB.
    pub unsized_body_bytes: usize,
}

impl GatewayLimits {
    pub(super) fn port_rules(&self, certificate: Option<ServerCertificate>, threads_max: usize) -> PortRules {
        let (connections_max, handshake_timeout) = (self.connections, self.head_timeout);
        PortRules {
            connections_max,
            watches_max: 0,
            meter: Arc::default(),
            certificate,
            handshake_timeout,
            threads_max,
        }
    }
}

impl Default for GatewayLimits {
    fn default() -> Self {
        GatewayLimits {
            connections: connections_by_default(),
            requests_per_second: 50_000,
            head_timeout: Duration::from_secs(30),
            stall_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(600),
            connect_timeout: Duration::from_secs(1),
            answer_timeout: Duration::from_secs(75),
            unsized_body_bytes: 256 << 10,
        }
    }
}

/// How a gateway protects the token and the files on their way to the nodes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum NodeEncryption {
    /// No encryption, and therefore only nodes on this machine.
    #[default]
    LoopbackOnly,
    /// No encryption, for nodes on any machine.
    Plain,
    /// TLS with each node. The gateway trusts these authorities, or else those of the system.
    Tls(Option<TrustedRoots>),
}

/// Configuration of a gateway.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// Some nodes of the ring, as `host:port`. The gateway discovers the other nodes through them.
    pub nodes: Vec<String>,
    /// Interval for polling the netmap. Default: 5 s. A node that fails is skipped immediately.
    pub poll: Duration,
    /// Token that clients must send, and that the gateway sends to the nodes. Without a token, only loopback is served.
    pub token: Option<BearerToken>,
    /// Web pages that may send requests. Default: none.
    pub origins: Vec<WebOrigin>,
    /// With a certificate, HTTP and the text protocol both need TLS. Default: none.
    pub certificate: Option<ServerCertificate>,
    /// Protection of the connections to the nodes. Default: none, for nodes on this machine only.
    pub node_encryption: NodeEncryption,
    /// Limits and timeouts.
    pub limits: GatewayLimits,
}

impl Default for GatewayOptions {
    fn default() -> Self {
        let (nodes, origins) = (Vec::new(), Vec::new());
        GatewayOptions {
            nodes,
            poll: Duration::from_secs(5),
            token: None,
            origins,
            certificate: None,
            node_encryption: NodeEncryption::default(),
            limits: GatewayLimits::default(),
        }
    }
}
