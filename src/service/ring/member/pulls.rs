//! Sends files to clients, one extent after the other. The read of an extent is planned before its first byte is sent,
//! and each block is verified ([`pull`](crate::service::ring::pull)). Data is written as fast as the client reads it.

use super::assembly::Assembly;
use super::env::{Env, unavailable};
use super::memory::{RESUMES_WITH_BYTES, TRANSFERS_MAX};
use super::signal::{Asked, Asker, ClientId, Found, Heard, Host};
use super::sources;
use super::view::RingView;
use crate::id::NodeId;
use crate::service::ring::catalog::{Answer, Content, Extent, File, Query};
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::BLOCK_BYTES;
use crate::service::ring::pull::{Pull, PullOutput, Unavailable};
use crate::service::ring::text::json::UploadEnd;
use crate::service::ring::text::reply::{RequestError, RingReply, error};
use crate::time::Time;
use bytes::Bytes;
use std::collections::BTreeMap;

struct Download {
    name: FileName,
    view: RingView,
    /// `None` until the catalog has answered.
    file: Option<File>,
    /// The offset of the next byte, and the end of the range.
    range: (u64, u64),
    /// The extent that is being read.
    pull: Option<(Pull, PushId)>,
    /// Sent before the first byte.
    header: Option<RingReply>,
    has_begun: bool,
    /// Set while the catalog is asked again: the chunk may have moved during the read.
    lost: Option<Unavailable>,
    /// Since when the read makes way for other transfers. It asks for no further blocks, and sends those that it has.
    yields_since: Option<Time>,
    /// Whether only this node is asked for the parts that it holds. Ends with the first failure.
    trusts_own_copies: bool,
    /// Takes the bytes in place of the client.
    assembly: Option<Box<Assembly>>,
}

/// How a download ends.
enum End {
    Done,
    /// Only before the first byte.
    Refused(RequestError),
    Lost(Unavailable),
}

/// See the module.
#[derive(Default)]
pub(super) struct Pulls(BTreeMap<ClientId, Download>);

impl Pulls {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn begin(&mut self, id: ClientId, name: FileName, view: RingView, env: &mut Env<'_, '_, impl Host>) {
        self.add(id, Download::new(name, view, None), env);
    }

    /// Reads the chosen parts of an upload, and then completes the upload.
    pub(super) fn assemble(&mut self, id: ClientId, request: UploadEnd, env: &mut Env<'_, '_, impl Host>) {
        self.add(id, Download::new(request.name.clone(), RingView::Parts, Some(Assembly::new(request))), env);
    }

    fn add(&mut self, id: ClientId, download: Download, env: &mut Env<'_, '_, impl Host>) {
        download.look_up(id, env);
        self.0.insert(id, download);
    }

    pub(super) fn found(&mut self, id: ClientId, found: Found, env: &mut Env<'_, '_, impl Host>) {
        match self.0.get_mut(&id).map(|download| download.found(id, found, env)) {
            Some(Err(end)) => self.end(id, end, env),
            _ => self.advance(id, env),
        }
    }

    pub(super) fn heard(&mut self, id: ClientId, answer: (Asked, NodeId, Heard), env: &mut Env<'_, '_, impl Host>) {
        if let Some((pull, push)) = self.0.get_mut(&id).and_then(|download| download.pull.as_mut()) {
            sources::hear((pull, *push), answer, true, env);
            self.advance(id, env);
        }
    }

    /// Requests more blocks, and sends as many bytes as the client accepts.
    pub(super) fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        let is_crowded = self.0.len() as u64 > TRANSFERS_MAX;
        let Some(download) = self.0.get_mut(&id) else { return };
        let end = if env.it.clients.is_open(id) { download.advance(id, is_crowded, env) } else { Some(End::Done) };
        if let Some(end) = end {
            self.end(id, end, env);
        }
    }

    fn end(&mut self, id: ClientId, end: End, env: &mut Env<'_, '_, impl Host>) {
        let Some(download) = self.0.remove(&id) else { return };
        env.it.memory.release(id);
        // A read is also done when its client is gone.
        if let (End::Done, true, Some(assembly), Some(parts)) =
            (&end, env.it.clients.is_open(id), download.assembly, download.file)
        {
            return assembly.finish(id, parts, env);
        }
        match end {
            End::Done => download.header.into_iter().for_each(|header| env.it.clients.write(id, header)),
            End::Refused(why) => env.it.clients.write(id, why),
            // An error text after the first bytes would look like content.
            End::Lost(lost) if download.has_begun && download.view != RingView::Parts => {
                env.it.clients.cut(id, &lost.to_string())
            }
            End::Lost(Unavailable { part, parts, holders }) => {
                let holders = Vec::from_iter(holders.iter().map(|node| env.it.topology.port(*node)));
                env.it.clients.write(id, unavailable(&format!("part {part}/{parts} holders {}", holders.join(","))));
            }
        }
        env.it.clients.end(id, download.view == RingView::Whole);
    }

    /// Suspends the running reads, if other transfers wait for memory. A dropped block crosses the
    /// network again, so each read first gets some time to send its blocks.
    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let (is_short, patience, now) = (env.it.memory.is_short(), env.it.memory.patience(), env.now());
        let mut ended = Vec::new();
        for (id, download) in &mut self.0 {
            let waits = is_short && env.it.clients.room(*id) == 0;
            if waits && !env.it.memory.is_running(*id) {
                env.it.memory.release(*id);
            } else if waits || is_short && download.has_begun && env.it.memory.is_running(*id) {
                download.yields_since.get_or_insert(now);
            }
            if download.yields_since.take_if(|since| !is_short || now.since(*since) >= patience).is_some() {
                if is_short {
                    env.it.memory.release(*id);
                    download.pull.iter_mut().for_each(|(pull, _)| pull.release());
                }
                ended.push(*id);
            }
        }
        ended.into_iter().for_each(|id| self.advance(id, env));
    }
}

/// Returns the extent without the other holders of the parts that `me` holds.
fn with_own_copies(extent: &Extent, me: NodeId) -> Extent {
    let mut extent = extent.clone();
    extent.chunks.iter_mut().filter(|chunk| chunk.holders.contains(&me)).for_each(|chunk| chunk.holders = vec![me]);
    extent
}

fn as_file(extent: Extent) -> File {
    let content = Content { size: extent.layout.size(), pushes: vec![extent.push], ..Content::default() };
    File { content, extents: vec![extent] }
}

impl Download {
    fn new(name: FileName, view: RingView, assembly: Option<Box<Assembly>>) -> Self {
        Download {
            // The older verbs ask all holders, and so notice missing copies.
            trusts_own_copies: matches!(view, RingView::Described(..) | RingView::Extent(..) | RingView::Parts),
            name,
            view,
            file: None,
            range: (0, 0),
            pull: None,
            header: None,
            has_begun: false,
            lost: None,
            yields_since: None,
            assembly,
        }
    }

    fn look_up(&self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        let query = match (&self.assembly, &self.view) {
            (Some(assembly), _) => assembly.query(),
            (_, RingView::Extent(push, ..)) => Query::Extent(*push),
            _ => Query::File(self.name.clone()),
        };
        env.query_for(id, query, Asker::Pull(id, None));
    }

    fn found(&mut self, id: ClientId, found: Found, env: &Env<'_, '_, impl Host>) -> Result<(), End> {
        let file = match found {
            Some((Answer::File(file), _)) => file.ok_or_else(|| self.view.not_found(&self.name)),
            Some((Answer::Extent(found, _), _)) => {
                found.map(|(_, extent)| as_file(extent)).ok_or_else(|| self.view.not_found(&self.name))
            }
            _ => Err(env.unread(id)),
        };
        let file = match (self.lost.take(), file, &self.file) {
            (None, file, _) => file.map_err(End::Refused)?,
            (_, Ok(file), Some(before))
                if file != *before && (!self.has_begun || file.content.root == before.content.root) =>
            {
                file
            }
            (Some(lost), ..) => return Err(End::Lost(lost)),
        };
        if self.assembly.is_some() && file.content.size > env.it.config.size_max {
            let text = format!("at most {} bytes are allowed: nothing was stored", env.it.config.size_max);
            return Err(End::Refused(error(&text)));
        }
        let keeps_range = self.has_begun || self.file.is_some() && planted!(env.it.config.mutant, OldLength);
        if !keeps_range {
            let (offset, length) = self.view.bytes(&file).map_err(End::Refused)?;
            // In a ring of one node, the next node is the node itself.
            let next = env.it.topology.next(env.me()).unwrap_or(&env.it.address);
            (self.range, self.header) = ((offset, offset + length), self.view.header(length, &file, next));
        }
        self.file = Some(file);
        Ok(())
    }

    fn advance(&mut self, id: ClientId, is_crowded: bool, env: &mut Env<'_, '_, impl Host>) -> Option<End> {
        let (file, asker) = (self.file.as_ref().filter(|_| self.lost.is_none())?, |asked| Asker::Pull(id, Some(asked)));
        loop {
            let (next, end) = self.range;
            let Some((start, extent)) = file.extent_at(next).filter(|_| next < end) else { return Some(End::Done) };
            let is_empty = self.pull.as_ref().is_none_or(|(pull, _)| !pull.holds_blocks());
            if self.yields_since.take_if(|_| is_empty).is_some() {
                env.it.memory.release(id);
            }
            let is_suspended = self.pull.is_some() && !env.it.memory.is_running(id);
            if is_suspended && env.it.clients.room(id) < RESUMES_WITH_BYTES.min(end - next)
                || !env.it.memory.admit(id, extent.layout.size())
            {
                return None;
            }
            let (pull, push) = self.pull.get_or_insert_with(|| {
                let own = self.trusts_own_copies.then(|| with_own_copies(extent, env.me()));
                let mut pull = Pull::new(own.as_ref().unwrap_or(extent), next - start, end - next);
                pull.prefer(env.me());
                if self.trusts_own_copies {
                    pull.expect_at(env.me());
                }
                sources::find(&pull, extent.push, asker, env);
                (pull, extent.push)
            });
            if self.yields_since.is_none() {
                let ahead = (env.it.memory.bytes_per_transfer() / BLOCK_BYTES) as usize;
                sources::read_ahead((pull, *push), ahead, asker, env);
            }
            let output = match (pull.plan(), env.it.clients.room(id)) {
                (None, _) if !self.has_begun => return None,
                (Some(Err(lost)), _) if !pull.has_begun() => PullOutput::Lost(lost),
                (_, 0) => return None,
                _ if self.assembly.is_some() => pull.take(),
                (_, room) => pull.take_up_to(room),
            };
            match output {
                PullOutput::Bytes(bytes) => {
                    (self.range.0, self.has_begun) = (next + bytes.len() as u64, true);
                    self.header.take().into_iter().for_each(|header| env.it.clients.write(id, header));
                    match &mut self.assembly {
                        Some(assembly) => assembly.add(id, &bytes, env),
                        // A slow client may hold its piece for long, and each piece would keep a whole block.
                        None if is_crowded => env.it.clients.write(id, Bytes::copy_from_slice(&bytes)),
                        None => env.it.clients.write(id, bytes),
                    }
                }
                PullOutput::Later => return None,
                PullOutput::Done => self.pull = None,
                PullOutput::Lost(_) if self.trusts_own_copies => (self.pull, self.trusts_own_copies) = (None, false),
                PullOutput::Lost(lost) => {
                    (self.pull, self.lost) = (None, Some(lost));
                    self.look_up(id, env);
                    return None;
                }
            }
        }
    }
}
