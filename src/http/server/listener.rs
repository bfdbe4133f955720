//! The connection loop: accepts connections within their limit, and hands them to a front.

use super::connections::{AcceptedConnection, Connections};
use super::socket::Socket;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How long connections have to end when the thread is stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// What answers on a port.
pub(crate) trait Front: Send + Sync + 'static {
    /// Decides whether a new connection gets a place. To refuse, a front may write a short reply without waiting.
    fn admits(&self, _from: SocketAddr, _stream: &TcpStream) -> bool {
        true
    }

    /// Serves one connection until it ends. The future is dropped if another connection needs the place.
    fn serve(self: Arc<Self>, socket: Socket, client: Client) -> impl Future<Output = io::Result<()>> + Send;
}

/// The other side of a connection.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    pub(crate) connection: AcceptedConnection,
    /// Changes when the server stops.
    pub(crate) stopping: watch::Receiver<bool>,
}

/// Serves at most `connections_max` connections at a time, until `stopping` changes.
pub(crate) async fn serve(
    listener: TcpListener,
    mut stopping: watch::Receiver<bool>,
    connections_max: usize,
    front: Arc<impl Front>,
) {
    let (connections, mut tasks) = (Connections::new(connections_max), JoinSet::new());
    while let Some((stream, from)) = accept(&listener, &mut stopping).await {
        while tasks.try_join_next().is_some() {} // remove finished tasks
        if !front.admits(from, &stream) {
            continue;
        }
        let connection = connections.connected(from.ip());
        let _ = stream.set_nodelay(true); // a failure only delays responses
        let client = Client { address: from, connection: connection.clone(), stopping: stopping.clone() };
        let serve = front.clone().serve(Box::new(stream), client);
        tasks.spawn(async move {
            match connection.serve(serve).await {
                Some(Ok(())) => {}
                Some(Err(error)) => log::debug!(target: "nodewright::http", "the connection of {from} broke: {error}"),
                None => log::debug!(target: "nodewright::http", "the connection of {from} made room for another one"),
            }
        });
    }
    drop(listener);
    drain(tasks).await;
}

/// The next connection; `None` once the thread is to stop.
async fn accept(listener: &TcpListener, stopping: &mut watch::Receiver<bool>) -> Option<(TcpStream, SocketAddr)> {
    loop {
        let accepted = tokio::select! {
            _ = stopping.changed() => return None,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(accepted) => return Some(accepted),
            Err(error) => {
                // The process may be out of file descriptors. Wait for other connections to close.
                log::warn!(target: "nodewright::http", "cannot accept a connection: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Waits until all connections have ended. Closes the remaining connections after two seconds.
async fn drain(mut connections: JoinSet<()>) {
    let ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_TIMEOUT, ended).await.is_err() {
        log::debug!(target: "nodewright::http", "connections that did not end in time are cut");
    }
}
