//! Starts a gateway, and detects the protocol of each client.

use super::nodes::Nodes;
use super::options::{GatewayOptions, TRANSFERS_MAX};
use super::proxy::first_line;
use super::state::GatewayState;
use super::{proxy, web};
use crate::web::server::fair_semaphore::FairSemaphore;
use crate::web::server::listener::http_refusal;
use crate::web::server::listener::{self, Client, Front};
use crate::web::server::origins::AllowedOrigins;
use crate::web::server::rate::RateLimit;
use crate::web::server::socket::{Socket, linger, send};
use crate::web::server::thread::ServerThread;
use bytes::BytesMut;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use tokio::net::TcpStream;

/// A running gateway. Stops when dropped.
pub struct Gateway(ServerThread);

impl Gateway {
    /// Serves on a bound listener, on a thread of its own.
    ///
    /// # Errors
    /// Fails if the thread cannot be started or `options.nodes` is empty. Also fails if other machines can reach the
    /// address and no token is set.
    pub fn start(listener: TcpListener, options: GatewayOptions) -> io::Result<Self> {
        if options.nodes.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "no node of the ring is named"));
        }
        let GatewayOptions { nodes, poll, token, origins, certificate, node_encryption, limits } = options;
        let is_tls = certificate.is_some();
        let rules = limits.port_rules(certificate, 1);
        let (clients, meter) = (token.clone(), rules.meter.clone());
        let serving = ServerThread::start("ring gateway", listener, clients.as_ref(), move |listener, stopping| {
            let gateway = Arc::new(GatewayState {
                nodes: Arc::new(Nodes::new(nodes, token.clone(), node_encryption, limits.clone(), poll)),
                token,
                origins: AllowedOrigins::new(origins),
                rates: Arc::new(RateLimit::new(limits.requests_per_second)),
                transfers: Arc::new(FairSemaphore::new(TRANSFERS_MAX)),
                limits,
                is_tls,
                meter,
            });
            async move {
                let nodes = gateway.nodes.clone();
                tokio::spawn(async move { nodes.keep_polling().await });
                listener::serve(listener, stopping, rules, gateway).await;
            }
        });
        serving.map(Gateway)
    }

    /// Returns the address that the gateway listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.address()
    }

    /// Stops accepting connections, gives running HTTP requests two seconds to finish, and stops.
    pub fn stop(&mut self) {
        self.0.stop();
    }
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Gateway({})", self.0.address())
    }
}

impl Front for GatewayState {
    fn admits(&self, from: SocketAddr, stream: &TcpStream) -> bool {
        let is_allowed = self.is_within_rate(from.ip());
        // Send the refusal only on a port without TLS. A TLS client that got plain text would conclude that the port
        // has no TLS.
        if !is_allowed && !self.is_tls {
            // A new socket's buffer is empty, so the write is never partial. The client's protocol is not known yet, so
            // an HTTP client gets this line too.
            let _ = stream.try_write(b"ERR BUSY too many connections within a second: try again\n");
        }
        is_allowed
    }

    fn refusal_without_tls(&self, first: &[u8]) -> String {
        // `first` has only the first bytes, which may cut off a long HTTP request line. So treat an incomplete line as
        // HTTP.
        if web::is_http_request(first) || !first.contains(&b'\n') {
            return http_refusal();
        }
        "ERR this port needs TLS, so nothing was done: write https:// before the address\n".into()
    }

    async fn serve(self: Arc<Self>, mut socket: Socket, client: Client) -> io::Result<()> {
        let mut received = BytesMut::new();
        let first = tokio::time::timeout(self.limits.head_timeout, first_line(&mut socket, &mut received)).await;
        match first {
            Err(_) => Ok(()), // no request arrived in time, so no reply is needed
            Ok(Ok(())) if web::is_http_request(&received) => {
                web::serve(socket, received.freeze(), &client, &self).await
            }
            Ok(Ok(())) => match self.begin_transfer(&client).await {
                // A text connection counts as one request. It is evicted only if it stalls while another request needs
                // its slot.
                Ok(_in_progress) => proxy::serve(socket, received.freeze(), &client, &self).await,
                Err(full) => {
                    send(&mut socket, format!("ERR BUSY {full}: nothing was done, try again\n").as_bytes()).await?;
                    linger(&mut socket).await;
                    Ok(())
                }
            },
            Ok(Err(error)) => {
                if error.kind() == io::ErrorKind::InvalidData {
                    send(&mut socket, format!("ERR {error}\n").as_bytes()).await?;
                    linger(&mut socket).await;
                }
                Err(error)
            }
        }
    }
}
