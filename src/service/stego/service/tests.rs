//! Tests of a single server with manually driven connections.

use super::component::StegoService;
use super::frame::{HEAD_BYTES, head};
use super::{Config, TaskRejection, TaskReply, TaskRequest, binary};
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{ComponentEffect, ErasedInput, StreamId, StreamInput, StreamOp, answer_to};
use crate::protocol::client_access::ClientAccess;
use crate::protocol::election::{Epoch, LeaderElected};
use crate::protocol::replicated_map::{Commit, KeyPage, List, ReadResult};
use crate::protocol::test_driver::{Did, TestDriver};
use bytes::Bytes;

const TOKEN: &str = "0123456789abcdef";

struct Server(TestDriver<StegoService>);

impl Server {
    fn start(access: ClientAccess) -> Self {
        let config = Config { address: "10.0.0.1:8001".into(), access, ..Config::default() };
        Server(TestDriver::start(StegoService::new(config), Incarnation::new(NodeId(1), 1), 1, true))
    }

    fn input(&mut self, client: u64, input: StreamInput) -> Did {
        self.0.give(ErasedInput::Stream { id: StreamId(client), input })
    }

    fn connect(&mut self, client: u64, address: &str) -> Did {
        let did = self.input(client, StreamInput::Opened { peer: None, name: address.into() });
        self.input(client, StreamInput::Writable(1 << 20));
        did
    }

    /// Sends a frame. Returns the body of the answer, and whether the server then closed the connection.
    fn send(&mut self, client: u64, body: &[u8]) -> (Bytes, bool) {
        let did = self.input(client, StreamInput::Chunk([&head(body.len())[..], body].concat().into()));
        let (mut written, mut closed) = (Vec::new(), false);
        for effect in did.0 {
            match effect {
                ComponentEffect::Stream(_, StreamOp::Write(bytes)) => written.extend_from_slice(&bytes),
                ComponentEffect::Stream(_, StreamOp::Finish | StreamOp::Reset(_)) => closed = true,
                _ => {}
            }
        }
        (Bytes::from(written.split_off(HEAD_BYTES.min(written.len()))), closed)
    }

    fn ask(&mut self, client: u64, request: &TaskRequest) -> (TaskReply, bool) {
        let (answer, closed) = self.send(client, &binary::encode(request, Time(u64::MAX)).0);
        (binary::decode_answer(&answer).expect("an answer"), closed)
    }
}

fn hello(token: Option<&str>) -> TaskRequest {
    TaskRequest::Hello { token: token.map(Into::into) }
}

#[test]
fn a_client_on_another_machine_is_rejected_without_the_token() {
    let mut server = Server::start(ClientAccess::with_token(TOKEN));
    let requests = [TaskRequest::Stats, hello(None), hello(Some("another token of it"))];
    for (client, request) in (1..).zip(&requests) {
        server.connect(client, "10.0.0.9:5000");
        assert_eq!(server.ask(client, request), (TaskReply::Refused(TaskRejection::NoToken), true), "{request:?}");
    }
    server.connect(7, "10.0.0.9:5000");
    let (text, closed) = server.send(7, br#"{"TaskAssignmentRequest":{"client_name":"C","request_id":1}}"#);
    assert!(closed && String::from_utf8_lossy(&text).contains("token"), "{text:?}");
    // A server without a token has no clients on other machines.
    let mut server = Server::start(ClientAccess::default());
    server.connect(1, "10.0.0.9:5000");
    assert_eq!(server.ask(1, &hello(Some(TOKEN))).0, TaskReply::Refused(TaskRejection::NoToken));
}

#[test]
fn each_client_needs_the_token_also_on_this_machine() {
    let mut server = Server::start(ClientAccess::with_token(TOKEN));
    server.connect(1, "10.0.0.9:5000");
    assert!(matches!(server.ask(1, &hello(Some(TOKEN))), (TaskReply::Welcome(_), false)));
    assert!(matches!(server.ask(1, &TaskRequest::Stats), (TaskReply::Stats(_), false)));
    server.connect(2, "10.0.0.9:5001");
    let (text, closed) = server.send(2, format!(r#"{{"Auth":{{"token":"{TOKEN}"}}}}"#).as_bytes());
    assert_eq!((&text[..], closed), (&br#"{"AuthResponse":{"success":true}}"#[..], false));
    server.connect(3, "127.0.0.1:5002");
    assert_eq!(server.ask(3, &TaskRequest::Stats), (TaskReply::Refused(TaskRejection::NoToken), true));
}

#[test]
fn connections_without_a_token_take_no_place_of_others() {
    let mut server = Server::start(ClientAccess::with_token(TOKEN));
    for client in 1..=300 {
        server.connect(client, "10.0.0.9:5000");
    }
    server.connect(301, "10.0.0.8:5000");
    assert!(matches!(server.ask(301, &hello(Some(TOKEN))), (TaskReply::Welcome(_), false)));
    server.connect(302, "127.0.0.1:5000");
    assert!(matches!(server.ask(302, &hello(Some(TOKEN))), (TaskReply::Welcome(_), false)));
}

#[test]
fn a_long_message_is_not_read_before_the_token() {
    let mut server = Server::start(ClientAccess::with_token(TOKEN));
    server.connect(1, "10.0.0.9:5000");
    let did = server.input(1, StreamInput::Chunk(Bytes::copy_from_slice(&head(1 << 20))));
    assert!(did.0.iter().any(|effect| matches!(effect, ComponentEffect::Stream(_, StreamOp::Finish))));
}

#[test]
fn a_new_leader_keeps_a_request_until_it_has_read_the_history() {
    for is_listed in [true, false] {
        let mut server = Server::start(ClientAccess::default());
        let (epoch, leader) = (Epoch { number: 5, leader: NodeId(1) }, Incarnation::new(NodeId(1), 1));
        let did = server.0.event(LeaderElected { epoch, leader, name: "me".into() });
        let Some(ComponentEffect::Call { token, .. }) = did.0.into_iter().next() else { panic!("lists nothing") };
        server.connect(1, "127.0.0.1:5000");
        let request = br#"{"TaskAssignmentRequest":{"client_name":"C","request_id":1}}"#;
        assert_eq!(server.send(1, request), (Bytes::new(), false));
        let did = if is_listed {
            let page = ReadResult { applied: 5, value: KeyPage { entries: Vec::new(), more: false } };
            server.0.give(ErasedInput::Reply { token, value: Ok(answer_to::<List>(Ok(page))) })
        } else {
            server.0.run_for(Config::default().leader_timeout)
        };
        let (mut is_assigned, mut is_closed) = (false, false);
        for effect in did.0 {
            match effect {
                ComponentEffect::Call { call, .. } => is_assigned |= call.downcast::<Commit>().is_ok(),
                ComponentEffect::Stream(_, StreamOp::Finish) => is_closed = true,
                _ => {}
            }
        }
        assert_eq!((is_assigned, is_closed), (is_listed, !is_listed));
    }
}
