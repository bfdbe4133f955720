//! A thread that serves connections until it is stopped.

use super::auth::BearerToken;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::thread::JoinHandle;
use tokio::sync::watch;

/// Connections that may wait to be accepted. With the usual 128, a crowd of clients loses its first packets, and waits for
/// seconds.
const BACKLOG: i32 = 4096;

/// Handle of a server thread. Dropping the handle stops the thread.
pub(crate) struct ServerThread {
    name: &'static str,
    address: SocketAddr,
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl ServerThread {
    /// Starts a thread that runs `serve` with the bound listener and a stop signal.
    ///
    /// # Errors
    /// The thread cannot be started, or the token is missing for a non-loopback address.
    pub(crate) fn start<F: Future<Output = ()>>(
        name: &'static str,
        listener: TcpListener,
        token: Option<&BearerToken>,
        serve: impl FnOnce(tokio::net::TcpListener, watch::Receiver<bool>) -> F + Send + 'static,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        if token.is_none() && !address.ip().is_loopback() {
            let why = format!("others can reach {address}, and there is no token: name a token file");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        Self::start_without_token(name, listener, serve)
    }

    /// Like [`ServerThread::start`], on any address. The front must authenticate each request, also on loopback.
    pub(crate) fn start_without_token<F: Future<Output = ()>>(
        name: &'static str,
        listener: TcpListener,
        serve: impl FnOnce(tokio::net::TcpListener, watch::Receiver<bool>) -> F + Send + 'static,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        socket2::SockRef::from(&listener).listen(BACKLOG)?;
        let runtime = runtime()?;
        let listener = {
            let _entered = runtime.enter();
            tokio::net::TcpListener::from_std(listener)?
        };
        let (stop, stopping) = watch::channel(false);
        let serve = move || runtime.block_on(serve(listener, stopping));
        let thread = std::thread::Builder::new().name(name.into()).spawn(serve)?;
        Ok(ServerThread { name, address, stop, thread: Some(thread) })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn stop(&mut self) {
        let _ = self.stop.send(true); // it may have ended by itself
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            log::error!(target: "nodewright::http", "the thread '{}' that served {} panicked", self.name, self.address);
        }
    }
}

/// Returns the runtime for one thread of a server.
pub(super) fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.stop();
    }
}
