//! Completes a client's upload. A file needs its root, and the offset of a part is unknown until the client chooses the
//! parts. So [`Pulls`](super::pulls::Pulls) reads the parts once, into an [`Assembly`].

use super::env::Env;
use super::signal::{Asker, ClientId, Host};
use crate::service::ring::catalog::{Command, Completion, File, NewFile, Query};
use crate::service::ring::text::json::UploadEnd;

/// The client gets an empty line after so many bytes, so that it goes on waiting.
const PROGRESS_BYTES: u64 = 8 << 20;

/// See the module.
pub(super) struct Assembly {
    request: UploadEnd,
    root: blake3::Hasher,
}

impl Assembly {
    pub(super) fn new(request: UploadEnd) -> Box<Self> {
        Box::new(Assembly { request, root: blake3::Hasher::new() })
    }

    /// Returns the query for the chosen parts.
    pub(super) fn query(&self) -> Query {
        let UploadEnd { upload, name, choice, .. } = &self.request;
        Query::Assembly { upload: *upload, name: name.clone(), choice: choice.clone() }
    }

    /// Hashes the next bytes.
    pub(super) fn add(&mut self, id: ClientId, bytes: &[u8], env: &mut Env<'_, '_, impl Host>) {
        let before = self.root.count();
        if self.root.update(bytes).count() / PROGRESS_BYTES > before / PROGRESS_BYTES {
            env.it.clients.write(id, "\n");
        }
    }

    /// Gives the file to the catalog, after all its bytes were added. The catalog refuses it if a part was replaced since.
    pub(super) fn finish(self, id: ClientId, parts: File, env: &mut Env<'_, '_, impl Host>) {
        debug_assert_eq!(self.root.count(), parts.content.size, "the root covers all bytes");
        let UploadEnd { name, upload, labels, expected, folder, .. } = self.request;
        let (root, mtime_ms, undo_ms) = (self.root.finalize().into(), env.wall_ms(), env.undo_ms());
        let file = NewFile { name, root, mtime_ms, labels, expected, undo_ms };
        let completion = Completion { upload, pushes: parts.content.pushes, file };
        env.propose(&Command::CompleteIn { folder, completion }, Asker::FileCommand(id));
    }
}
