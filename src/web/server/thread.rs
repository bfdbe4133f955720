//! The threads of one port. The first one accepts connections, and starts further threads if there are many.

use super::auth::BearerToken;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::thread::{Builder, JoinHandle};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

/// Connections that may wait to be accepted. With the usual 128, a burst of clients overflows the queue, and those
/// whose SYN is dropped wait for seconds.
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
fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Up to this number, all connections stay on the first thread. Most servers thus never start another one.
const FEW_CONNECTIONS: usize = 16;

/// Spreads connections over threads, of which the first is the caller's. A connection stays on its thread, so its
/// requests need no hand-over.
pub(super) struct Spread {
    threads_max: usize,
    others: Vec<OtherThread>,
    chosen: usize,
}

struct OtherThread {
    runtime: Handle,
    /// The thread ends when this is dropped.
    running: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Spread {
    pub(super) fn new(threads_max: usize) -> Self {
        Spread { threads_max, others: Vec::new(), chosen: 0 }
    }

    /// Returns the runtime for a new connection, beside `open` others.
    pub(super) fn choose(&mut self, open: usize) -> Handle {
        if open < FEW_CONNECTIONS {
            return Handle::current();
        }
        self.chosen += 1;
        // The first thread has `FEW_CONNECTIONS` already, so it is skipped until the others have as many.
        let skips_first = open < FEW_CONNECTIONS * self.threads_max;
        let choices = self.threads_max - usize::from(skips_first);
        let Some(at) = self.chosen.checked_rem(choices).filter(|at| at + 1 < self.threads_max) else {
            return Handle::current();
        };
        if at >= self.others.len() {
            match OtherThread::start() {
                Ok(thread) => self.others.push(thread),
                Err(error) => log::warn!(target: "nodewright::http", "cannot start a further thread: {error}"),
            }
        }
        self.others.get(at).or(self.others.last()).map_or_else(Handle::current, |other| other.runtime.clone())
    }
}

impl OtherThread {
    fn start() -> io::Result<Self> {
        let ((running, ended), (started, has_started)) = (oneshot::channel(), flume::bounded(1));
        // The new thread builds its runtime itself. If the caller built it and the spawn failed, it would be dropped
        // inside the caller's runtime, where Tokio panics.
        let serve = move || match runtime() {
            Ok(runtime) => {
                let _ = started.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(ended);
            }
            Err(error) => drop(started.send(Err(error))),
        };
        let thread = Builder::new().name(std::thread::current().name().unwrap_or_default().into()).spawn(serve)?;
        Ok(OtherThread { runtime: has_started.recv().map_err(io::Error::other)??, running, thread })
    }
}

impl Drop for Spread {
    fn drop(&mut self) {
        for OtherThread { running, thread, .. } in self.others.drain(..) {
            drop(running);
            let _ = thread.join(); // its runtime catches the panics of connections
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    /// Returns how many of so many connections each thread gets.
    fn shares(threads_max: usize, connections: usize) -> Vec<usize> {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            let (mut spread, mut shares) = (Spread::new(threads_max), HashMap::new());
            for open in 0..connections {
                let thread = spread.choose(open).spawn(async { std::thread::current().id() }).await.unwrap();
                *shares.entry(thread).or_default() += 1;
            }
            shares.into_values().collect()
        })
    }

    #[test]
    fn few_connections_share_one_thread_and_many_are_spread_evenly() {
        assert_eq!(shares(4, 16), [16]);
        assert_eq!(shares(1, 100), [100]);
        assert_eq!(shares(2, 64), [32; 2]);
        let of_four = shares(4, 200);
        assert!(of_four.len() == 4 && of_four.iter().all(|share| share.abs_diff(50) <= 1), "{of_four:?}");
    }
}
