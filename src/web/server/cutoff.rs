//! Closes a connection from outside. The task of a connection cannot do that while it waits for a slow reader.

use super::connections::AcceptedConnection;
use bytes::Bytes;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// A guard that closes a connection when the future `condition` completes. Dropping the guard cancels this.
pub(crate) struct Cutoff(JoinHandle<()>);

impl Cutoff {
    pub(crate) fn new(connection: &AcceptedConnection, condition: impl Future<Output = ()> + Send + 'static) -> Self {
        let connection = connection.clone();
        Cutoff(tokio::spawn(async move {
            condition.await;
            connection.cut();
        }))
    }

    /// Ties this guard to `content`, so that it stays active while the returned bytes wait in a connection's write
    /// buffer.
    pub(crate) fn attach(self: Arc<Self>, content: Bytes) -> Bytes {
        Bytes::from_owner(GuardedBytes { content, _cutoff: self })
    }
}

impl Drop for Cutoff {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct GuardedBytes {
    content: Bytes,
    _cutoff: Arc<Cutoff>,
}

impl AsRef<[u8]> for GuardedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}
