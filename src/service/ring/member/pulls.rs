//! Sends files to clients, one extent after the other. The read of an extent is planned before its first byte is sent,
//! and each block is verified ([`pull`](crate::service::ring::pull)). Data is written as fast as the client reads it.
//!
//! A download that has begun keeps sending the same content, even if the file is replaced or deleted. That works
//! because the holders [ask](super::collector) before they delete a chunk.

use super::chunk_client::ReadKind;
use super::env::{Env, unavailable};
use super::memory::{RESUMES_WITH_BYTES, Share};
use super::signal::{Asked, ClientId, Host, NodeAnswer, QueryResult, Requester};
use super::sources;
use crate::base::error::texts::{self, AT_MOST, FILE_NOT_FOUND};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::service::ring::catalog::{Answer, Command, Completion, Content, Extent, File, NewFile, Query, Refusal};
use crate::service::ring::ids::PushId;
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::BLOCK_BYTES;
use crate::service::ring::pull::{Pull, PullOutput, Unavailable};
use crate::service::ring::text::ChunkName;
use crate::service::ring::text::client_replies::RangeHeader;
use crate::service::ring::text::json::{UploadEnd, to_json};
use crate::service::ring::text::reply::{self, ErrorCode, RequestError, RingReply, error, error_with_code};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A read that gets no memory within this time is refused, unless it has begun.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Maximum number of long downloads for one access key, and for all clients without a key together. This leaves some of
/// the node's request slots to other keys, and to short requests.
const DOWNLOADS_PER_KEY_MAX: usize = 128;

/// With more reads than this, each piece of a reply is copied out of its block, so that the block can be freed.
const UNCOPIED_MAX: usize = 6;

struct Download {
    name: FileName,
    format: ReadFormat,
    /// `None` until the catalog has answered.
    file: Option<File>,
    /// The offset of the next byte, and the end of the range.
    range: (u64, u64),
    /// The share of the memory, and the bytes of the largest block. Known with the range.
    need: (Share, u64),
    /// Since when the read waits for memory before its first byte.
    waits_since: Option<Time>,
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
    /// Set when the read completes a multipart upload. The bytes are then hashed instead of being sent to the client.
    assembly: Option<Box<Assembly>>,
}

/// How a download ends.
enum End {
    Done,
    /// Only before the first byte.
    Refused(RequestError),
    Lost(Unavailable),
}

/// The running downloads.
#[derive(Default)]
pub(super) struct Pulls {
    all: BTreeMap<ClientId, Download>,
    refused: u64,
}

impl Pulls {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns how many reads were refused for overload.
    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    /// Returns those of these pushes that a download has yet to send.
    pub(super) fn needed(&self, pushes: &BTreeSet<PushId>) -> BTreeSet<PushId> {
        let rest = self.all.values().flat_map(Download::rest).map(|(_, extent)| extent.push);
        rest.filter(|push| pushes.contains(push)).collect()
    }

    pub(super) fn begin(&mut self, id: ClientId, name: FileName, format: ReadFormat, env: &mut Env<'_, '_, impl Host>) {
        self.add(id, Download::new(name, format, None), env);
    }

    /// Reads the chosen parts of an upload, and then completes the upload.
    pub(super) fn assemble(&mut self, id: ClientId, request: UploadEnd, env: &mut Env<'_, '_, impl Host>) {
        self.add(id, Download::new(request.name.clone(), ReadFormat::Parts, Some(Assembly::new(request))), env);
    }

    fn add(&mut self, id: ClientId, download: Download, env: &mut Env<'_, '_, impl Host>) {
        download.look_up(id, env);
        self.all.insert(id, download);
    }

    pub(super) fn on_query_result(&mut self, id: ClientId, found: QueryResult, env: &mut Env<'_, '_, impl Host>) {
        let Some(download) = self.all.get_mut(&id) else { return };
        let is_new = download.file.is_none();
        match download.on_query_result(id, found, env) {
            Err(end) => self.end(id, end, env),
            Ok(()) if is_new && self.is_beyond_quota(id, env) => {
                self.refuse(id, &format!("this client has {DOWNLOADS_PER_KEY_MAX} downloads at this node"), env)
            }
            Ok(()) => self.advance(id, env),
        }
    }

    fn is_beyond_quota(&self, id: ClientId, env: &Env<'_, '_, impl Host>) -> bool {
        // A client inside the process takes no connection, and has a deadline instead.
        let key_of = |(id, download): (&ClientId, &Download)| {
            let counts = download.need.0 == Share::Downloads && env.shared.clients.deadline(*id).is_none();
            counts.then(|| env.shared.clients.key(*id).map(|key| key.name()))
        };
        let Some(key) = self.all.get_key_value(&id).and_then(key_of) else { return false };
        self.all.iter().filter_map(key_of).filter(|other| *other == key).count() > DOWNLOADS_PER_KEY_MAX
    }

    fn refuse(&mut self, id: ClientId, cause: &str, env: &mut Env<'_, '_, impl Host>) {
        self.refused += 1;
        let why = error_with_code(ErrorCode::Busy, &format!("{cause}: nothing was done, try again"));
        self.end(id, End::Refused(why), env);
    }

    pub(super) fn on_answer(
        &mut self,
        id: ClientId,
        answer: (Asked, NodeId, NodeAnswer),
        env: &mut Env<'_, '_, impl Host>,
    ) {
        if let Some((pull, push)) = self.all.get_mut(&id).and_then(|download| download.pull.as_mut()) {
            sources::hear((pull, *push), answer, true, env);
            self.advance(id, env);
        }
    }

    /// Requests more blocks, and sends as many bytes as the client accepts.
    pub(super) fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        let has_many_reads = self.all.len() > UNCOPIED_MAX;
        let Some(download) = self.all.get_mut(&id) else { return };
        let end =
            if env.shared.clients.is_open(id) { download.advance(id, has_many_reads, env) } else { Some(End::Done) };
        if let Some(end) = end {
            self.end(id, end, env);
        }
    }

    fn end(&mut self, id: ClientId, end: End, env: &mut Env<'_, '_, impl Host>) {
        let Some(mut download) = self.all.remove(&id) else { return };
        download.drop_blocks(id, env);
        env.shared.memory.release(id);
        // `End::Done` also means that the client is gone, and then the upload must not be completed.
        if let (End::Done, true, Some(assembly), Some(parts)) =
            (&end, env.shared.clients.is_open(id), download.assembly, download.file)
        {
            return assembly.finish(id, parts, env);
        }
        match end {
            End::Done => download.header.into_iter().for_each(|header| env.shared.clients.write(id, header)),
            End::Refused(why) => env.shared.clients.write(id, why),
            // An error text after the first bytes would look like content.
            End::Lost(lost) if download.has_begun && download.format != ReadFormat::Parts => {
                env.shared.clients.cut(id, &lost.to_string())
            }
            End::Lost(Unavailable { part, parts, holders }) => {
                let holders = Vec::from_iter(holders.iter().map(|node| env.shared.topology.port(*node)));
                env.shared.clients.write(id, unavailable(&texts::part_unavailable(part, parts, &holders.join(","))));
            }
        }
        env.shared.clients.end(id, download.format == ReadFormat::Whole);
    }

    /// Suspends the running reads, if other transfers wait for their memory. A dropped block crosses the
    /// network again, so each read first gets some time to send its blocks.
    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let (now, mut ended, mut overdue) = (env.now(), Vec::new(), Vec::new());
        // Compute all time slices first, so that a read that leaves the queue in the loop below does not change those
        // of the reads behind it.
        let turns = Vec::from_iter(
            self.all.keys().map(|id| (env.shared.memory.is_contended(*id), env.shared.memory.time_slice(*id))),
        );
        for ((id, download), (is_contended, time_slice)) in self.all.iter_mut().zip(turns) {
            let waits = is_contended && env.shared.clients.room(*id) == 0;
            if waits && !env.shared.memory.is_running(*id) {
                env.shared.memory.release(*id);
            } else if waits || is_contended && download.has_begun && env.shared.memory.is_running(*id) {
                download.yields_since.get_or_insert(now);
            }
            if download.yields_since.take_if(|since| !is_contended || now.since(*since) >= time_slice).is_some() {
                if is_contended {
                    env.shared.memory.release(*id);
                    download.drop_blocks(*id, env);
                }
                ended.push(*id);
            }
            if download.waits_since.is_some_and(|since| now.since(since) >= WAIT_MAX) {
                overdue.push(*id);
            }
        }
        overdue.into_iter().for_each(|id| self.refuse(id, "other reads hold this node's memory", env));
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
    fn new(name: FileName, format: ReadFormat, assembly: Option<Box<Assembly>>) -> Self {
        Download {
            // Only the JSON requests rely on the local copy. The plain verbs, such as `FILE GET`, ask all holders, and
            // so notice missing copies.
            trusts_own_copies: matches!(format, ReadFormat::Described(..) | ReadFormat::Extent(..) | ReadFormat::Parts),
            name,
            format,
            file: None,
            range: (0, 0),
            need: (Share::SmallReads, 0),
            waits_since: None,
            pull: None,
            header: None,
            has_begun: false,
            lost: None,
            yields_since: None,
            assembly,
        }
    }

    /// Iterates over the extents with bytes that are not sent yet, each with its offset in the file.
    fn rest(&self) -> impl Iterator<Item = (u64, &Extent)> {
        let (next, end) = self.range;
        let all = self.file.iter().flat_map(File::placed);
        all.skip_while(move |(start, extent)| start + extent.layout.size() <= next).take_while(move |it| it.0 < end)
    }

    /// Returns the memory that the read reserves: the length of the range or of the largest block that it touches,
    /// whichever is greater, but at most `BLOCK_BYTES`.
    fn block_bytes(&self) -> u64 {
        let (next, end) = self.range;
        if end - next >= BLOCK_BYTES {
            return BLOCK_BYTES;
        }
        let pieces =
            |(start, extent): (u64, &Extent)| extent.layout.pieces(next.saturating_sub(start), end - next.max(start));
        self.rest().flat_map(pieces).map(|piece| piece.bytes).fold(end - next, u64::max)
    }

    /// Frees the blocks that have arrived, and cancels the others. They are read again if the download goes on.
    fn drop_blocks(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        if let Some((pull, _)) = self.pull.as_mut().filter(|(pull, _)| pull.holds_blocks()) {
            pull.release();
            env.shared.chunk_client.cancel_reads(id, env.cx.now());
        }
    }

    /// Replaces the download's copy of an extent with `moved`, which has the current holders. Returns whether it
    /// differed.
    fn follow(&mut self, moved: &Extent) -> bool {
        let mut extents = self.file.iter_mut().flat_map(|file| &mut file.extents);
        extents.find(|it| it.push == moved.push && **it != *moved).map(|it| it.clone_from(moved)).is_some()
    }

    fn look_up(&self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        let query = match (&self.assembly, &self.format) {
            (Some(assembly), _) => assembly.query(),
            (_, ReadFormat::Extent(push, ..)) => Query::Extent(*push),
            _ => Query::File(self.name.clone()),
        };
        env.query_for(id, query, Requester::Pull(id, None));
    }

    fn on_query_result(
        &mut self,
        id: ClientId,
        found: QueryResult,
        env: &mut Env<'_, '_, impl Host>,
    ) -> Result<(), End> {
        if let Some((Answer::Extent(Some((_, moved)), _), _)) = &found
            && self.follow(moved)
        {
            self.lost = None;
            return Ok(());
        }
        let is_by_name = matches!(found, Some((Answer::File(_), _)));
        let file = match found {
            Some((Answer::File(file), _)) => file.ok_or_else(|| self.format.not_found(&self.name)),
            Some((Answer::Extent(found, _), _)) => {
                found.map(|(_, extent)| as_file(extent)).ok_or_else(|| self.format.not_found(&self.name))
            }
            _ => Err(env.read_failed(id)),
        };
        let file = match (self.lost.take(), file, &self.file) {
            (None, file, _) => file.map_err(End::Refused)?,
            (_, Ok(file), Some(before))
                if file != *before && (!self.has_begun || file.content.root == before.content.root) =>
            {
                file
            }
            (Some(lost), ..) => {
                let push = self.rest().next().map(|(_, extent)| extent.push);
                let Some(push) = push.filter(|_| is_by_name && self.has_begun) else { return Err(End::Lost(lost)) };
                // Look up the extent instead. The name may have a new content by now, while this one is kept for an
                // undo and was moved by a drain.
                env.query_for(id, Query::Extent(push), Requester::Pull(id, None));
                self.lost = Some(lost);
                return Ok(());
            }
        };
        if self.assembly.is_some() && file.content.size > env.shared.config.size_max {
            let text = format!("{AT_MOST} {} bytes are allowed: nothing was stored", env.shared.config.size_max);
            return Err(End::Refused(error(&text)));
        }
        let keeps_range = self.has_begun || self.file.is_some() && planted!(env.shared.config.mutant, OldLength);
        if !keeps_range {
            let (offset, length) = self.format.bytes(&file).map_err(End::Refused)?;
            // In a ring of one node, the next node is the node itself.
            let next = env.shared.topology.next(env.me()).unwrap_or(&env.shared.address);
            (self.range, self.header) = ((offset, offset + length), self.format.header(length, &file, next));
        }
        self.file = Some(file);
        if !keeps_range {
            let block_bytes = self.block_bytes();
            self.need = (Share::of_read(self.range.1 - self.range.0, block_bytes), block_bytes);
        }
        Ok(())
    }

    fn advance(&mut self, id: ClientId, has_many_reads: bool, env: &mut Env<'_, '_, impl Host>) -> Option<End> {
        let (file, requester) =
            (self.file.as_ref().filter(|_| self.lost.is_none())?, |asked| Requester::Pull(id, Some(asked)));
        loop {
            let (next, end) = self.range;
            let Some((start, extent)) = file.extent_at(next).filter(|_| next < end) else { return Some(End::Done) };
            let is_empty = self.pull.as_ref().is_none_or(|(pull, _)| !pull.holds_blocks());
            if self.yields_since.take_if(|_| is_empty).is_some() {
                env.shared.memory.release(id);
            }
            let is_suspended = self.pull.is_some() && !env.shared.memory.is_running(id);
            if is_suspended && env.shared.clients.room(id) < RESUMES_WITH_BYTES.min(end - next) {
                return None;
            }
            let (share, block_bytes) = self.need;
            if !env.shared.memory.admit(id, share, block_bytes) {
                self.waits_since = self.waits_since.or((!self.has_begun).then(|| env.now()));
                return None;
            }
            self.waits_since = None;
            let (pull, push) = self.pull.get_or_insert_with(|| {
                let own = self.trusts_own_copies.then(|| with_own_copies(extent, env.me()));
                let mut pull = Pull::new(own.as_ref().unwrap_or(extent), next - start, end - next);
                pull.prefer(env.me());
                if self.trusts_own_copies {
                    pull.expect_at(env.me());
                }
                sources::find(&pull, extent.push, requester, env);
                (pull, extent.push)
            });
            if self.yields_since.is_none() {
                let ahead = (env.shared.memory.bytes_for(id) / BLOCK_BYTES) as usize;
                let kind = if share == Share::Downloads { ReadKind::Bulk } else { ReadKind::Short };
                sources::read_ahead((pull, *push), (ahead, kind), requester, env);
            }
            let output = match (pull.plan(), env.shared.clients.room(id)) {
                (None, _) if !self.has_begun => return None,
                (Some(Err(lost)), _) if !pull.has_begun() => PullOutput::Lost(lost),
                (_, 0) => return None,
                _ if self.assembly.is_some() => pull.take(),
                (_, room) => pull.take_up_to(room),
            };
            match output {
                PullOutput::Bytes(bytes) => {
                    (self.range.0, self.has_begun) = (next + bytes.len() as u64, true);
                    self.header.take().into_iter().for_each(|header| env.shared.clients.write(id, header));
                    match &mut self.assembly {
                        Some(assembly) => assembly.add(id, &bytes, env),
                        // A slow client may hold its piece for long, and each piece would keep a whole block.
                        None if has_many_reads || share == Share::Ranges => {
                            env.shared.clients.write(id, Bytes::copy_from_slice(&bytes))
                        }
                        None => env.shared.clients.write(id, bytes),
                    }
                }
                PullOutput::Later => return None,
                PullOutput::Done => self.pull = None,
                PullOutput::Lost(lost) => {
                    self.pull = None;
                    env.shared.chunk_client.cancel_reads(id, env.cx.now());
                    if !std::mem::take(&mut self.trusts_own_copies) {
                        self.lost = Some(lost);
                        self.look_up(id, env);
                        return None;
                    }
                }
            }
        }
    }
}

/// Selects the bytes of a file that a client reads, and the header that precedes them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ReadFormat {
    /// `FILE PULL`: the whole file without a header. The connection ends after the last byte.
    Whole,
    /// `FILE GET`: offset and length.
    Range(u64, u64),
    /// As `Range`, with the file's description in the header.
    Described(u64, u64),
    /// Offset and length within the extent of a push, without a header.
    Extent(PushId, u64, u64),
    /// The chosen parts of an upload. No client reads them.
    Parts,
    /// `FILE GET-CHUNK`, `FILE GET-BACKUP-CHUNK`: one part, after a line with its size.
    Chunk(ChunkName),
    /// `FILE GET-CHUNK-FOR-BACKUP`: one part, after its size as a number of 8 bytes.
    CountedChunk(ChunkName),
}

impl ReadFormat {
    /// Returns offset and length.
    pub(super) fn bytes(&self, file: &File) -> Result<(u64, u64), RequestError> {
        let (size, parts) = (file.content.size, u16::try_from(file.parts().count()).unwrap_or(0));
        match self {
            ReadFormat::Whole | ReadFormat::Parts => Ok((0, size)),
            ReadFormat::Range(offset, _) | ReadFormat::Described(offset, _) | ReadFormat::Extent(_, offset, _)
                if *offset > size =>
            {
                Err(error_with_code(ErrorCode::Range, &format!("the file has {size} bytes")))
            }
            ReadFormat::Range(offset, length)
            | ReadFormat::Described(offset, length)
            | ReadFormat::Extent(_, offset, length) => Ok((*offset, (*length).min(size - offset))),
            ReadFormat::Chunk(chunk) | ReadFormat::CountedChunk(chunk)
                if (1..=parts).contains(&chunk.part) && chunk.parts == parts =>
            {
                Ok(file
                    .parts()
                    .nth(usize::from(chunk.part) - 1)
                    .map(|part| (part.start, part.bytes))
                    .unwrap_or_default())
            }
            ReadFormat::Chunk(_) | ReadFormat::CountedChunk(_) => Err(error_with_code(
                ErrorCode::NotFound,
                &format!("the file has {parts} parts: part-001-of-{parts:03} is the first"),
            )),
        }
    }

    /// Returns the header of `length` bytes; `next` is the address of the next node.
    pub(super) fn header(&self, length: u64, file: &File, next: &str) -> Option<RingReply> {
        match self {
            ReadFormat::Whole | ReadFormat::Parts | ReadFormat::Extent(..) => None,
            ReadFormat::Described(..) => {
                let range = RangeHeader::of(length, file).to_string();
                Some(format!("{} {}\n", range.trim_end(), to_json(&file.content.description())).into())
            }
            ReadFormat::Range(..) => Some(RingReply::Ranged(RangeHeader::of(length, file))),
            ReadFormat::Chunk(chunk) => Some(reply::chunk(next, length, chunk).into()),
            ReadFormat::CountedChunk(_) => Some(Bytes::copy_from_slice(&length.to_be_bytes()).into()),
        }
    }

    pub(super) fn not_found(&self, name: &FileName) -> RequestError {
        match self {
            ReadFormat::Range(..) | ReadFormat::Extent(..) => error_with_code(ErrorCode::NotFound, name.as_str()),
            ReadFormat::Described(..) => reply::not_found(),
            ReadFormat::Parts => reply::refused(&Refusal::Outdated),
            _ => error(FILE_NOT_FOUND),
        }
    }
}

/// While the parts are hashed, the client gets an empty line after this many bytes, so that it does not time out.
const PROGRESS_BYTES: u64 = 8 << 20;

/// Completes a multipart upload. A file needs its root hash, and that cannot be computed earlier, because the offset of
/// a part is unknown until the client chooses the parts. So a download reads the parts once, and hands them to this
/// type instead of a client.
struct Assembly {
    request: UploadEnd,
    root: blake3::Hasher,
}

impl Assembly {
    fn new(request: UploadEnd) -> Box<Self> {
        Box::new(Assembly { request, root: blake3::Hasher::new() })
    }

    /// Returns the query for the chosen parts.
    fn query(&self) -> Query {
        let UploadEnd { upload, name, choice, .. } = &self.request;
        Query::Assembly { upload: *upload, name: name.clone(), choice: choice.clone() }
    }

    /// Hashes the next bytes.
    fn add(&mut self, id: ClientId, bytes: &[u8], env: &mut Env<'_, '_, impl Host>) {
        let before = self.root.count();
        if self.root.update(bytes).count() / PROGRESS_BYTES > before / PROGRESS_BYTES {
            env.shared.clients.write(id, "\n");
        }
    }

    /// Gives the file to the catalog, after all its bytes were added. The catalog refuses it if a part was replaced since.
    fn finish(self, id: ClientId, parts: File, env: &mut Env<'_, '_, impl Host>) {
        debug_assert_eq!(self.root.count(), parts.content.size, "the root covers all bytes");
        let UploadEnd { name, upload, labels, expected, folder, .. } = self.request;
        let (root, mtime_ms, undo_ms) = (self.root.finalize().into(), env.wall_ms(), env.undo_ms());
        let file = NewFile { name, root, mtime_ms, labels, expected, undo_ms };
        let completion = Completion { upload, pushes: parts.content.pushes, file };
        env.propose(&Command::CompleteIn { folder, completion }, Requester::FileCommand(id));
    }
}
