//! The binary client protocol. A body has a version byte that cannot start JSON, a compact header, and raw bytes.
//! Images are never encoded as text.

use super::request::{StegoStats, TaskInput, TaskRejection, TaskReply, TaskRequest};
use super::task::{Assignment, FencingToken, ImageHash, OwnerHash, OwnerKey, TaskId};
use crate::base::codec::{put_head, take_head};
use crate::base::time::Time;
use crate::service::stego::Format;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first byte of a body: the protocol version.
pub const VERSION: u8 = 0x02;

#[derive(Serialize, Deserialize)]
enum BinaryRequest {
    Hello(Option<String>),
    Leader,
    Assign {
        task: TaskId,
        image: Option<ImageHash>,
        refused: Option<u32>,
        owner: Option<OwnerHash>,
    },
    /// The payload follows, and then the cover.
    Submit {
        task: TaskId,
        fence: Option<FencingToken>,
        payload_bytes: u32,
        is_text: bool,
        boxed: bool,
        own_cover: bool,
    },
    Ack {
        task: TaskId,
        key: Option<OwnerKey>,
    },
    Where {
        task: TaskId,
    },
    Stats,
}

#[derive(Serialize, Deserialize)]
enum BinaryReply {
    Welcome(Time),
    Leader(u64, String, u64),
    Assigned(Assignment),
    /// A file follows.
    Image,
    Failed(String),
    Full,
    Acked(bool),
    Stats(Box<StegoStats>),
    Refused(TaskRejection),
    Unknown,
}

/// Encodes a request, which the server ignores after `deadline` on its clock. Returns the head of the
/// frame's body, and the parts that follow it.
pub fn encode(request: &TaskRequest, deadline: Time) -> (Vec<u8>, Vec<Bytes>) {
    let (head, parts) = match request.clone() {
        TaskRequest::Hello { token } => (BinaryRequest::Hello(token), Vec::new()),
        TaskRequest::Leader => (BinaryRequest::Leader, Vec::new()),
        TaskRequest::Assign { task, image, refused, owner } => {
            (BinaryRequest::Assign { task, image, refused, owner }, Vec::new())
        }
        TaskRequest::Submit { task, fence, work } => {
            let TaskInput { cover, payload, is_text, format } = work;
            let payload_bytes = u32::try_from(payload.len()).unwrap_or(u32::MAX);
            let boxed = format != Format::Raw;
            let head = BinaryRequest::Submit { task, fence, payload_bytes, is_text, boxed, own_cover: cover.is_none() };
            (head, [Some(payload), cover].into_iter().flatten().collect())
        }
        TaskRequest::Ack { task, key } => (BinaryRequest::Ack { task, key }, Vec::new()),
        TaskRequest::Where { task } => (BinaryRequest::Where { task }, Vec::new()),
        TaskRequest::Stats | TaskRequest::ServerVerb(_) => (BinaryRequest::Stats, Vec::new()),
    };
    (with_head(&(deadline, head)), parts)
}

fn with_head<T: Serialize>(head: &T) -> Vec<u8> {
    let mut out = vec![VERSION];
    put_head(&mut out, head);
    out
}

/// Decodes the body of a request, with its deadline on the server's clock.
///
/// # Errors
/// [`TaskRejection::Bad`], with the reason.
pub fn decode(body: &Bytes) -> Result<(TaskRequest, Time), TaskRejection> {
    let bad = |why: &str| Err(TaskRejection::Bad(why.to_string()));
    match body.first() {
        Some(&VERSION) => {}
        Some(other) => {
            return bad(&format!("unknown protocol: the body begins with {other:#04x}"));
        }
        None => return bad("an empty frame"),
    }
    let Some(((deadline, head), at)) = take_head::<(Time, BinaryRequest)>(&body[1..]) else {
        return bad("cannot decode the frame header");
    };
    let mut rest = body.slice(1 + at..);
    let request = match head {
        BinaryRequest::Hello(token) => TaskRequest::Hello { token },
        BinaryRequest::Leader => TaskRequest::Leader,
        BinaryRequest::Assign { task, image, refused, owner } => TaskRequest::Assign { task, image, refused, owner },
        BinaryRequest::Submit { task, fence, payload_bytes, is_text, boxed, own_cover } => {
            if payload_bytes as usize > rest.len() {
                return bad("the payload is longer than the frame");
            }
            let payload = rest.split_to(payload_bytes as usize);
            let cover = (!own_cover).then(|| std::mem::take(&mut rest));
            let format = if boxed { Format::Boxed } else { Format::Raw };
            TaskRequest::Submit { task, fence, work: TaskInput { cover, payload, is_text, format } }
        }
        // Only the JSON protocol acknowledges without a key, on the connection that received the result.
        BinaryRequest::Ack { key: None, .. } => return bad("an acknowledgement needs the key of the task's owner"),
        BinaryRequest::Ack { task, key } => TaskRequest::Ack { task, key },
        BinaryRequest::Where { task } => TaskRequest::Where { task },
        BinaryRequest::Stats => TaskRequest::Stats,
    };
    if rest.is_empty() { Ok((request, deadline)) } else { bad("unexpected bytes after the request") }
}

/// Encodes a reply. Returns the header and the image that follows it, if any.
pub fn encode_answer(answer: TaskReply) -> (Vec<u8>, Option<Bytes>) {
    let (head, file) = match answer {
        TaskReply::Leader(id, address, epoch) => (BinaryReply::Leader(id, address, epoch), None),
        TaskReply::Assigned(assignment) => (BinaryReply::Assigned(assignment), None),
        TaskReply::Image(image) => (BinaryReply::Image, Some(image)),
        TaskReply::Failed(why) => (BinaryReply::Failed(why), None),
        TaskReply::Full => (BinaryReply::Full, None),
        TaskReply::Acked(recorded) => (BinaryReply::Acked(recorded), None),
        TaskReply::Stats(stats) => (BinaryReply::Stats(stats), None),
        TaskReply::Refused(why) => (BinaryReply::Refused(why), None),
        TaskReply::Welcome(clock) => (BinaryReply::Welcome(clock), None),
        TaskReply::Unknown => (BinaryReply::Unknown, None),
    };
    (with_head(&head), file)
}

/// Decodes the body of a reply, for clients.
pub fn decode_answer(body: &Bytes) -> Option<TaskReply> {
    let (head, at) = take_head::<BinaryReply>(body.strip_prefix(&[VERSION])?)?;
    let rest = body.slice(1 + at..);
    Some(match head {
        BinaryReply::Leader(id, address, epoch) => TaskReply::Leader(id, address, epoch),
        BinaryReply::Assigned(assignment) => TaskReply::Assigned(assignment),
        BinaryReply::Image => TaskReply::Image(rest),
        BinaryReply::Failed(why) => TaskReply::Failed(why),
        BinaryReply::Full => TaskReply::Full,
        BinaryReply::Acked(recorded) => TaskReply::Acked(recorded),
        BinaryReply::Stats(stats) => TaskReply::Stats(stats),
        BinaryReply::Refused(why) => TaskReply::Refused(why),
        BinaryReply::Welcome(clock) => TaskReply::Welcome(clock),
        BinaryReply::Unknown => TaskReply::Unknown,
    })
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(stego_client: BinaryRequest, BinaryReply);

#[cfg(test)]
mod tests {
    use super::*;

    fn joined((head, parts): (Vec<u8>, Vec<Bytes>)) -> Bytes {
        parts.iter().fold(head, |body, part| [&body[..], part].concat()).into()
    }

    fn task() -> TaskId {
        TaskId { client: "Client1".into(), request: 7 }
    }

    #[test]
    fn what_is_asked_arrives() {
        let work =
            TaskInput { cover: Some("a cover".into()), payload: "text".into(), is_text: true, format: Format::Raw };
        let fence = Some(FencingToken { epoch: 5, attempt: 2 });
        for request in [
            TaskRequest::Hello { token: Some("secret".into()) },
            TaskRequest::Leader,
            TaskRequest::Stats,
            TaskRequest::Assign { task: task(), image: Some([7; 32]), refused: Some(1), owner: Some([8; 32]) },
            TaskRequest::Submit { task: task(), fence, work: work.clone() },
            TaskRequest::Submit {
                task: task(),
                fence: None,
                work: TaskInput { cover: None, format: Format::Boxed, ..work },
            },
            TaskRequest::Ack { task: task(), key: Some(OwnerKey([9; 32])) },
            TaskRequest::Where { task: task() },
        ] {
            assert_eq!(decode(&joined(encode(&request, Time(70)))), Ok((request, Time(70))));
        }
    }

    #[test]
    fn an_acknowledgement_without_a_key_is_refused() {
        let request = TaskRequest::Ack { task: task(), key: None };
        assert!(
            matches!(decode(&joined(encode(&request, Time(1)))), Err(TaskRejection::Bad(why)) if why.contains("key"))
        );
    }

    #[test]
    fn junk_is_refused_and_says_why() {
        let good = joined(encode(&TaskRequest::Where { task: task() }, Time(1)));
        for length in 0..good.len() {
            assert!(matches!(decode(&good.slice(..length)), Err(TaskRejection::Bad(_))), "cut at {length}");
        }
        let longer = Bytes::from([&good[..], b"x"].concat());
        assert_eq!(decode(&longer), Err(TaskRejection::Bad("unexpected bytes after the request".into())));
        assert!(matches!(decode(&Bytes::from_static(b"\x01")), Err(TaskRejection::Bad(why)) if why.contains("0x01")));
        assert!(decode(&Bytes::from_static(b"\x02\x00\xff\xff\xff\xff")).is_err(), "an unknown verb");
    }

    #[test]
    fn a_payload_cannot_be_longer_than_its_frame() {
        let head = BinaryRequest::Submit {
            task: task(),
            fence: None,
            payload_bytes: u32::MAX,
            is_text: false,
            boxed: true,
            own_cover: true,
        };
        assert_eq!(
            decode(&with_head(&(Time(1), head)).into()),
            Err(TaskRejection::Bad("the payload is longer than the frame".into()))
        );
    }
}
