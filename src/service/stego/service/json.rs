//! The JSON protocol of existing clients: an externally tagged enum, with image bytes as arrays of numbers.
//! It shares the port with the binary protocol, and always uses the format `raw`.
//!
//! The protocol lacks replies for some errors, such as a missing leader or an unknown task. The server then closes
//! the connection, which makes these clients try another server.

use super::request::{TaskInput, TaskRejection, TaskReply, TaskRequest};
use super::task::TaskId;
use crate::service::stego::Format;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

/// Bodies longer than this number of bytes are decoded by a worker.
pub const LONG_BYTES: usize = 16 << 10;

#[derive(Deserialize)]
enum JsonMessage {
    Auth(Auth),
    LeaderQuery,
    TaskAssignmentRequest(TaskFields),
    TaskRequest(Task),
    TaskAck(TaskFields),
    TaskStatusQuery(TaskFields),
    Election(IgnoredAny),
    Alive(IgnoredAny),
    Coordinator(IgnoredAny),
    Heartbeat(IgnoredAny),
    HistoryAdd(IgnoredAny),
    HistoryRemove(IgnoredAny),
    LeaderResponse(IgnoredAny),
    TaskAssignmentResponse(IgnoredAny),
    TaskResponse(IgnoredAny),
    TaskStatusResponse(IgnoredAny),
}

/// The first message of a client on another machine. Existing clients do not send this message.
#[derive(Deserialize)]
struct Auth {
    token: String,
}

#[derive(Deserialize)]
struct TaskFields {
    client_name: String,
    request_id: u64,
}

/// A task in either form: an image with a text to embed, or a secret to embed in the server's image.
#[derive(Deserialize)]
struct Task {
    client_name: String,
    request_id: u64,
    image_data: Option<Vec<u8>>,
    #[expect(dead_code, reason = "its type is checked")]
    image_name: Option<String>,
    text_to_embed: Option<String>,
    secret_image_data: Option<Vec<u8>>,
    #[expect(dead_code, reason = "its type is checked; any server may be asked")]
    assigned_by_leader: u32,
}

/// The type of JSON reply that the client expects.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum JsonReply {
    /// `AuthResponse`.
    Auth,
    /// `LeaderResponse`.
    Leader,
    /// `TaskAssignmentResponse`, for this request.
    Assignment(u64),
    /// `TaskResponse`.
    Task(u64),
    /// The client expects no reply.
    Nothing,
    /// `TaskStatusResponse`.
    Status(u64),
}

impl TaskFields {
    fn task(self) -> TaskId {
        TaskId { client: self.client_name, request: self.request_id }
    }
}

/// Returns whether a body belongs to the JSON protocol.
pub fn is_json(body: &[u8]) -> bool {
    matches!(body.first(), Some(b'{' | b'"'))
}

/// Decodes a body into a request and the expected reply type.
///
/// # Errors
/// Fails on invalid JSON, an unknown variant, a missing field, or a field of the wrong type.
pub fn decode(body: &[u8]) -> Result<(TaskRequest, JsonReply), TaskRejection> {
    let message = serde_json::from_slice(body).map_err(|error| TaskRejection::Bad(error.to_string()))?;
    let verb = |verb| Ok((TaskRequest::ServerVerb(verb), JsonReply::Nothing));
    match message {
        JsonMessage::Auth(Auth { token }) => Ok((TaskRequest::Hello { token: Some(token) }, JsonReply::Auth)),
        JsonMessage::LeaderQuery => Ok((TaskRequest::Leader, JsonReply::Leader)),
        JsonMessage::TaskAssignmentRequest(named) => {
            let expected = JsonReply::Assignment(named.request_id);
            Ok((TaskRequest::Assign { task: named.task(), image: None, refused: None, owner: None }, expected))
        }
        JsonMessage::TaskRequest(task) => asked(task),
        JsonMessage::TaskAck(named) => Ok((TaskRequest::Ack { task: named.task(), key: None }, JsonReply::Nothing)),
        JsonMessage::TaskStatusQuery(named) => {
            let expected = JsonReply::Status(named.request_id);
            Ok((TaskRequest::Where { task: named.task() }, expected))
        }
        JsonMessage::Election(_) => verb("Election"),
        JsonMessage::Alive(_) => verb("Alive"),
        JsonMessage::Coordinator(_) => verb("Coordinator"),
        JsonMessage::Heartbeat(_) => verb("Heartbeat"),
        JsonMessage::HistoryAdd(_) => verb("HistoryAdd"),
        JsonMessage::HistoryRemove(_) => verb("HistoryRemove"),
        JsonMessage::LeaderResponse(_) => verb("LeaderResponse"),
        JsonMessage::TaskAssignmentResponse(_) => verb("TaskAssignmentResponse"),
        JsonMessage::TaskResponse(_) => verb("TaskResponse"),
        JsonMessage::TaskStatusResponse(_) => verb("TaskStatusResponse"),
    }
}

fn asked(task: Task) -> Result<(TaskRequest, JsonReply), TaskRejection> {
    let Task { client_name, request_id, image_data, text_to_embed, secret_image_data, .. } = task;
    let (cover, payload, is_text) = match (image_data, text_to_embed, secret_image_data) {
        (Some(image), Some(text), None) => (Some(Bytes::from(image)), Bytes::from(text), true),
        (None, None, Some(secret)) => (None, Bytes::from(secret), false),
        _ => {
            let why = "a TaskRequest has image_data and text_to_embed, or else secret_image_data";
            return Err(TaskRejection::Bad(why.to_string()));
        }
    };
    let work = TaskInput { cover, payload, is_text, format: Format::Raw };
    let task = TaskId { client: client_name, request: request_id };
    Ok((TaskRequest::Submit { task, fence: None, work }, JsonReply::Task(request_id)))
}

/// Encodes a reply; returns `None` if the JSON protocol cannot express it.
pub fn encode_answer(answer: &TaskReply, expected: JsonReply) -> Option<Bytes> {
    let told = match (answer, expected) {
        (TaskReply::Welcome(_), JsonReply::Auth) => json!({ "AuthResponse": { "success": true } }),
        (TaskReply::Leader(id, ..), JsonReply::Leader) => json!({ "LeaderResponse": { "leader_id": short(*id) } }),
        (TaskReply::Assigned(assignment), JsonReply::Assignment(request) | JsonReply::Status(request)) => {
            let name =
                if matches!(expected, JsonReply::Status(_)) { "TaskStatusResponse" } else { "TaskAssignmentResponse" };
            let server = short(assignment.server.node.0);
            let address = &assignment.address;
            json!({ name: { "request_id": request, "assigned_server_id": server, "assigned_server_address": address } })
        }
        (TaskReply::Image(image), JsonReply::Task(request)) => return Some(result(request, image)),
        (TaskReply::Failed(why), JsonReply::Task(request)) => failed(request, why),
        (TaskReply::Refused(why @ (TaskRejection::Bad(_) | TaskRejection::OtherImage)), JsonReply::Task(request)) => {
            failed(request, &why.to_string())
        }
        _ => return None,
    };
    Some(told.to_string().into())
}

fn failed(request: u64, why: &str) -> serde_json::Value {
    json!({ "TaskResponse":
        { "request_id": request, "encrypted_image_data": [], "success": false, "error_message": why } })
}

/// Ids have 32 bits in this protocol. Larger ids, which are derived from names, are truncated.
fn short(id: u64) -> u32 {
    id as u32
}

/// Encodes a successful `TaskResponse`. It writes the text directly, because one `serde_json::Value` for each byte of
/// an image would take 50 times the image's size.
fn result(request: u64, image: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(image.len() * 4 + 128);
    out.extend_from_slice(
        format!("{{\"TaskResponse\":{{\"request_id\":{request},\"encrypted_image_data\":[").as_bytes(),
    );
    for (at, byte) in image.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        if *byte >= 100 {
            out.push(b'0' + byte / 100);
        }
        if *byte >= 10 {
            out.push(b'0' + byte / 10 % 10);
        }
        out.push(b'0' + byte % 10);
    }
    out.extend_from_slice(b"],\"success\":true,\"error_message\":null}}");
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn refused(text: &str) -> String {
        match decode(text.as_bytes()) {
            Err(TaskRejection::Bad(why)) => why,
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn requests_of_existing_clients_are_understood() {
        let (request, expected) = decode(b"\"LeaderQuery\"").expect("a unit variant");
        assert_eq!((request, expected), (TaskRequest::Leader, JsonReply::Leader));
        let text = r#"{"TaskRequest":{"client_name":"C","request_id":3,"image_data":[137,80],"image_name":"a.png",
            "text_to_embed":"hi","assigned_by_leader":1,"later":{"unknown":[1]}}}"#;
        let task = TaskId { client: "C".into(), request: 3 };
        let work =
            TaskInput { cover: Some(vec![137, 80].into()), payload: "hi".into(), is_text: true, format: Format::Raw };
        let asked = TaskRequest::Submit { task: task.clone(), fence: None, work };
        assert_eq!(decode(text.as_bytes()), Ok((asked, JsonReply::Task(3))));
        let text =
            r#"{"TaskRequest":{"client_name":"C","request_id":3,"secret_image_data":[1],"assigned_by_leader":1}}"#;
        let work = TaskInput { cover: None, payload: vec![1].into(), is_text: false, format: Format::Raw };
        assert_eq!(decode(text.as_bytes()), Ok((TaskRequest::Submit { task, fence: None, work }, JsonReply::Task(3))));
    }

    #[test]
    fn an_unknown_variant_and_a_field_of_another_type_are_named() {
        assert!(refused(r#"{"Shutdown":{}}"#).contains("Shutdown"));
        assert!(refused(r#"{"TaskAck":{"client_name":"C","request_id":"3"}}"#).contains("u64"));
        assert!(refused(r#"{"TaskAck":{"client_name":"C"}}"#).contains("request_id"));
        let byte = r#"{"TaskRequest":{"client_name":"C","request_id":1,"image_data":[256],"image_name":"a",
            "text_to_embed":"","assigned_by_leader":1}}"#;
        assert!(refused(byte).contains("256"));
        let both = r#"{"TaskRequest":{"client_name":"C","request_id":1,"assigned_by_leader":1}}"#;
        assert!(refused(both).contains("secret_image_data"));
        assert!(refused("{").contains("EOF"));
    }

    #[test]
    fn what_only_servers_say_is_known_as_such() {
        for (text, name) in [
            (r#"{"Coordinator":{"leader_id":9}}"#, "Coordinator"),
            (r#"{"HistoryRemove":{"client_name":"C","request_id":1}}"#, "HistoryRemove"),
            (r#"{"Election":{"from_id":1,"priority":0.0}}"#, "Election"),
        ] {
            assert_eq!(decode(text.as_bytes()), Ok((TaskRequest::ServerVerb(name), JsonReply::Nothing)));
        }
    }

    #[test]
    fn a_result_is_an_array_of_numbers() {
        let image: Vec<u8> = (0..=255).collect();
        let body = encode_answer(&TaskReply::Image(image.clone().into()), JsonReply::Task(9)).expect("has words");
        let value: Value = serde_json::from_slice(&body).expect("JSON");
        let told = &value["TaskResponse"];
        let bytes: Vec<u8> = serde_json::from_value(told["encrypted_image_data"].clone()).expect("bytes");
        assert_eq!((bytes, &told["success"], &told["request_id"]), (image, &Value::Bool(true), &json!(9)));
        assert!(told["error_message"].is_null());
        assert!(encode_answer(&TaskReply::Refused(TaskRejection::NoLeader), JsonReply::Assignment(1)).is_none());
    }
}
