//! Jobs on the worker pool: embedding, and decoding long messages of the JSON protocol.

use super::json;
use super::request::{TaskInput, TaskRejection, TaskReply, TaskRequest};
use crate::service::stego::{Cover, EmbedOptions, ImageLimits, MemoryBudget, NoMemory, Payload, Reservation, embed};
use bytes::Bytes;

/// Memory for embedding, in multiples of the decoded image: its pixels, a compressed copy of up to 1.5
/// times that size, and the result.
const EMBEDDING: u64 = 4;
/// The factor if the result is also written as JSON, which takes up to four bytes for each byte.
const EMBEDDING_FOR_JSON: u64 = 6;
/// Memory in addition to the pixels: the colour profile and the decoder's tables.
const BESIDE_BYTES: u64 = 4 << 20;

/// Limits what a decoder may allocate to the size of this image: a compressed colour profile could
/// otherwise take much more than was reserved.
fn narrowed(limits: ImageLimits, decoded: u64) -> ImageLimits {
    let bytes = decoded.saturating_mul(2).saturating_add(BESIDE_BYTES);
    ImageLimits { decoded_bytes_max: limits.decoded_bytes_max.min(bytes), ..limits }
}

/// A job for the worker pool.
pub enum StegoJob {
    /// Embeds a payload into a cover.
    Embed {
        /// The cover and the payload.
        work: TaskInput,
        /// The server's own cover.
        own: Option<Bytes>,
        /// Size limits for the image.
        limits: ImageLimits,
        /// Memory that all jobs of the server share.
        memory: MemoryBudget,
        /// The request id, if the reply must be encoded as JSON.
        json: Option<u64>,
        /// Maximum size of the reply in bytes, so that it fits into a frame.
        answer_bytes_max: usize,
    },
    /// Decodes a long body of the JSON protocol.
    Read(Bytes, MemoryBudget),
}

/// The result of a job.
pub enum JobResult {
    /// The image or an error message, and the encoded JSON reply if requested.
    Embedded(Result<Bytes, String>, Option<Bytes>),
    /// The decoded request.
    Read(Result<(TaskRequest, json::JsonReply), TaskRejection>),
    /// The memory budget is in use: retry this job when another job has ended.
    NoMemory(StegoJob),
}

/// Runs a job.
pub(super) fn run(job: StegoJob) -> JobResult {
    let _reserved = match reserve(&job) {
        Ok(reserved) => reserved,
        Err(NoMemory::Now) => return JobResult::NoMemory(job),
        Err(NoMemory::Ever(limit)) => {
            let limit = limit >> 20;
            let why =
                format!("processing this image takes more memory than the server has for all images ({limit} MiB)");
            return match job {
                StegoJob::Embed { .. } => JobResult::Embedded(Err(why), None),
                StegoJob::Read(..) => JobResult::Read(Err(TaskRejection::Bad(why))),
            };
        }
    };
    match job {
        StegoJob::Read(body, _) => JobResult::Read(json::decode(&body)),
        StegoJob::Embed { work, own, limits, json, answer_bytes_max, .. } => {
            let result = embedded(work, own, limits);
            let text = json.zip(result.as_ref().ok());
            let text = text.and_then(|(request, image)| {
                json::encode_answer(&TaskReply::Image(image.clone()), json::JsonReply::Task(request))
            });
            let bytes = text.as_ref().or(result.as_ref().ok()).map_or(0, Bytes::len);
            if bytes > answer_bytes_max {
                let why = format!("the result takes {bytes} bytes, but a reply is limited to {answer_bytes_max}");
                return JobResult::Embedded(Err(why), None);
            }
            JobResult::Embedded(result, text)
        }
    }
}

/// Reserves the job's peak memory. An unreadable image needs no reservation, because embedding fails at the header.
fn reserve(job: &StegoJob) -> Result<Option<Reservation>, NoMemory> {
    let (bytes, memory) = match job {
        // The body's length bounds the decoded size: each byte of an array takes at least two bytes of text, and a
        // vector that grows by doubling takes at most twice its content.
        StegoJob::Read(body, memory) => (body.len() as u64, memory),
        StegoJob::Embed { work, own, limits, memory, json, .. } => {
            let Some(cover) = work.cover.as_ref().or(own.as_ref()) else { return Ok(None) };
            let Ok(decoded) = Cover::decoded_bytes(cover, limits) else { return Ok(None) };
            let copies = if json.is_some() { EMBEDDING_FOR_JSON } else { EMBEDDING };
            (decoded.saturating_mul(copies).saturating_add(BESIDE_BYTES), memory)
        }
    };
    memory.reserve(bytes).map(Some)
}

fn embedded(work: TaskInput, own: Option<Bytes>, limits: ImageLimits) -> Result<Bytes, String> {
    let Some(cover) = work.cover.or(own) else {
        return Err("this server has no cover image of its own: send one, or set stego_service.cover_file".into());
    };
    let payload = if work.is_text {
        Payload::Text(String::from_utf8(work.payload.into()).map_err(|_| "the text is not UTF-8".to_string())?)
    } else {
        Payload::Bytes(work.payload.into())
    };
    let decoded = Cover::decoded_bytes(&cover, &limits).map_err(|error| error.to_string())?;
    let options = EmbedOptions { format: work.format, limits: narrowed(limits, decoded), ..EmbedOptions::default() };
    // Randomness is unused: raw and boxed have no salt, and matching is off.
    let embedded = embed(&cover, &payload, &options, None, &mut |bytes| bytes.fill(0));
    embedded.map(|it| it.image.into()).map_err(|error| error.to_string())
}
