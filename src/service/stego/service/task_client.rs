//! The client's state machine for one task, without I/O. It chooses the next request and server until the task ends.
//!
//! ```text
//!   seek --Assigned--> submit --Image--> acknowledge --> done
//!    ^  \--nobody: wait   | broken                  \--broken: the next server
//!    |                    v
//!    +--nobody has it-- poll --another attempt, or ten times the same--> submit
//! ```
//!
//! The state machine retries forever; the caller decides when to give up. After a failed submission, the client
//! polls the history. If ten rounds return the same assignment, it retries that server, which may have recovered.

use super::request::{TaskInput, TaskRejection, TaskReply, TaskRequest};
use super::task::{Assignment, ImageHash, OwnerKey, TaskId};
use bytes::Bytes;
use std::time::Duration;

/// Number of polling rounds with an unchanged assignment after which the task is submitted again.
pub const SAME_MAX: u32 = 10;

/// The next action that the caller must perform.
#[derive(Clone, PartialEq, Debug)]
pub enum ClientAction {
    /// Send a request to a server.
    Ask {
        /// The server's address.
        server: String,
        /// The request to send.
        request: TaskRequest,
    },
    /// Wait, then report [`ClientEvent::Waited`].
    Wait(Duration),
    /// Verify this result, then report [`ClientEvent::Good`] or [`ClientEvent::Bad`].
    Verify(Bytes),
    /// The task has succeeded and is acknowledged.
    Done,
    /// The task has failed permanently.
    Failed(String),
}

/// The outcome of an action.
#[derive(Clone, PartialEq, Debug)]
pub enum ClientEvent {
    /// The server's answer.
    Answer(TaskReply),
    /// The server is unreachable, or the request timed out.
    Broken,
    /// The time has passed.
    Waited,
    /// The result passed verification.
    Good,
    /// The result failed verification; the task is submitted again.
    Bad,
}

/// Delays between retries.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct RetryIntervals {
    /// Delay before all servers are tried again; default: 500 ms.
    pub poll: Duration,
    /// Delay while there is no leader or a server is full; default: 100 ms.
    pub leaderless: Duration,
}

impl Default for RetryIntervals {
    fn default() -> Self {
        RetryIntervals { poll: Duration::from_millis(500), leaderless: Duration::from_millis(100) }
    }
}

#[derive(Clone, PartialEq, Debug)]
enum TaskClientState {
    /// Requesting an assignment. `asked` counts the servers tried; `refused` is the attempt whose server was full.
    Seek {
        asked: usize,
        refused: Option<u32>,
    },
    Submit(Assignment),
    /// Polling for the assignment. `asked` counts the servers tried; `is_known` is set if any server knew the task.
    Poll {
        last: Assignment,
        asked: usize,
        is_known: bool,
    },
    Verify(Assignment),
    Acknowledge {
        asked: usize,
        failed: Option<String>,
    },
    Over,
}

/// The client's state machine for one task.
pub struct TaskClient {
    task: TaskId,
    key: OwnerKey,
    image: Option<ImageHash>,
    work: TaskInput,
    servers: Vec<String>,
    /// Index of the server to try first.
    first: usize,
    intervals: RetryIntervals,
    state: TaskClientState,
    /// Number of polling rounds with an unchanged assignment.
    unchanged_rounds: u32,
    /// Number of retries so far.
    pub retries: u32,
    /// Address of the server that produced the result.
    pub server: Option<String>,
}

impl TaskClient {
    /// Creates the client for a task. `servers` must not be empty; the server at index `first` is tried first.
    /// `key` proves that the task belongs to this client. A client that resumes a task needs the same key.
    pub fn new(
        task: TaskId,
        key: OwnerKey,
        work: TaskInput,
        servers: Vec<String>,
        first: usize,
        intervals: RetryIntervals,
    ) -> Self {
        let image = work.cover.as_ref().map(|cover| *blake3::hash(cover).as_bytes());
        let first = first % servers.len().max(1);
        let state = TaskClientState::Seek { asked: 0, refused: None };
        TaskClient {
            task,
            key,
            image,
            work,
            servers,
            first,
            intervals,
            state,
            unchanged_rounds: 0,
            retries: 0,
            server: None,
        }
    }

    /// Returns the first action.
    pub fn begin(&mut self) -> ClientAction {
        self.seek(0, None)
    }

    /// Returns the index of the server to try first, usually the last assigned server.
    pub fn first_server(&self) -> usize {
        self.first
    }

    /// Handles the outcome of the last action, and returns the next action.
    pub fn handle(&mut self, event: ClientEvent) -> ClientAction {
        match (std::mem::replace(&mut self.state, TaskClientState::Over), event) {
            (TaskClientState::Seek { refused, .. }, ClientEvent::Waited) => self.seek(0, refused),
            (TaskClientState::Seek { .. }, ClientEvent::Answer(TaskReply::Assigned(assignment))) => {
                self.submit(assignment)
            }
            (TaskClientState::Seek { .. }, ClientEvent::Answer(TaskReply::Refused(why))) if is_final(&why) => {
                ClientAction::Failed(why.to_string())
            }
            (
                TaskClientState::Seek { refused, .. },
                ClientEvent::Answer(
                    TaskReply::Refused(TaskRejection::NoLeader | TaskRejection::Busy | TaskRejection::JustFinished)
                    | TaskReply::Unknown,
                ),
            ) => {
                self.retries += 1;
                self.first = (self.first + 1) % self.servers.len();
                self.state = TaskClientState::Seek { asked: 0, refused };
                ClientAction::Wait(self.intervals.leaderless)
            }
            (TaskClientState::Seek { asked, refused }, _) => self.seek(asked + 1, refused),

            (TaskClientState::Submit(at), ClientEvent::Answer(answer)) => self.submitted(at, answer),
            (TaskClientState::Submit(last), _) => {
                self.retries += 1;
                self.poll(last, 0, false)
            }

            (TaskClientState::Poll { last, .. }, ClientEvent::Waited) => self.poll(last, 0, false),
            (TaskClientState::Poll { last, asked, .. }, ClientEvent::Answer(TaskReply::Assigned(now))) => {
                if now.fence() != last.fence() {
                    return self.submit(now);
                }
                self.poll(last, asked + 1, true)
            }
            (TaskClientState::Poll { last, asked, is_known }, _) => self.poll(last, asked + 1, is_known),

            (TaskClientState::Verify(at), ClientEvent::Good) => {
                self.server = Some(at.address);
                self.acknowledge(0, None)
            }
            (TaskClientState::Verify(at), _) => {
                self.retries += 1;
                self.submit(at)
            }

            (
                TaskClientState::Acknowledge { failed, .. },
                ClientEvent::Answer(TaskReply::Acked(_) | TaskReply::Refused(TaskRejection::NoSuchTask)),
            ) => failed.map_or(ClientAction::Done, ClientAction::Failed),
            (TaskClientState::Acknowledge { .. }, ClientEvent::Answer(TaskReply::Refused(why))) if is_final(&why) => {
                ClientAction::Failed(why.to_string())
            }
            (TaskClientState::Acknowledge { failed, .. }, ClientEvent::Waited) => self.acknowledge(0, failed),
            (TaskClientState::Acknowledge { asked, failed }, _) => self.acknowledge(asked + 1, failed),
            (TaskClientState::Over, _) => ClientAction::Done,
        }
    }

    fn nth(&self, asked: usize) -> String {
        self.servers[(self.first + asked) % self.servers.len()].clone()
    }

    fn seek(&mut self, asked: usize, refused: Option<u32>) -> ClientAction {
        let wait = asked >= self.servers.len();
        self.state = TaskClientState::Seek { asked, refused };
        if wait {
            self.retries += 1;
            return ClientAction::Wait(self.intervals.poll);
        }
        let owner = Some(self.key.hash());
        let request = TaskRequest::Assign { task: self.task.clone(), image: self.image, refused, owner };
        ClientAction::Ask { server: self.nth(asked), request }
    }

    fn submit(&mut self, at: Assignment) -> ClientAction {
        if let Some(place) = self.servers.iter().position(|server| *server == at.address) {
            self.first = place; // the leader considers this server alive
        }
        let request = TaskRequest::Submit { task: self.task.clone(), fence: Some(at.fence()), work: self.work.clone() };
        let server = at.address.clone();
        self.unchanged_rounds = 0;
        self.state = TaskClientState::Submit(at);
        ClientAction::Ask { server, request }
    }

    fn submitted(&mut self, at: Assignment, answer: TaskReply) -> ClientAction {
        match answer {
            TaskReply::Image(image) => {
                self.state = TaskClientState::Verify(at);
                ClientAction::Verify(image)
            }
            TaskReply::Failed(why) => self.acknowledge(0, Some(why)),
            TaskReply::Assigned(now) => {
                self.retries += 1;
                if now.fence() == at.fence() {
                    // A redirect to the same assignment is treated like a missing reply.
                    return self.poll(at, 0, false);
                }
                self.submit(now)
            }
            TaskReply::Full => {
                self.retries += 1;
                self.state = TaskClientState::Seek { asked: 0, refused: Some(at.attempt) };
                ClientAction::Wait(self.intervals.leaderless)
            }
            TaskReply::Refused(TaskRejection::NoSuchTask) => {
                self.retries += 1;
                self.seek(0, None)
            }
            TaskReply::Refused(why) if is_final(&why) => ClientAction::Failed(why.to_string()),
            _ => {
                self.retries += 1;
                self.poll(at, 0, false)
            }
        }
    }

    fn poll(&mut self, last: Assignment, asked: usize, is_known: bool) -> ClientAction {
        if asked < self.servers.len() {
            self.state = TaskClientState::Poll { last, asked, is_known };
            return ClientAction::Ask {
                server: self.nth(asked),
                request: TaskRequest::Where { task: self.task.clone() },
            };
        }
        if !is_known {
            return self.seek(0, None);
        }
        self.unchanged_rounds += 1;
        if self.unchanged_rounds >= SAME_MAX {
            return self.submit(last);
        }
        self.state = TaskClientState::Poll { last, asked, is_known };
        ClientAction::Wait(self.intervals.poll)
    }

    fn acknowledge(&mut self, asked: usize, failed: Option<String>) -> ClientAction {
        let wait = asked >= self.servers.len();
        self.state = TaskClientState::Acknowledge { asked, failed };
        if wait {
            return ClientAction::Wait(self.intervals.poll);
        }
        let request = TaskRequest::Ack { task: self.task.clone(), key: Some(self.key) };
        ClientAction::Ask { server: self.nth(asked), request }
    }
}

/// Returns whether every server would answer the same, however often it is asked.
fn is_final(why: &TaskRejection) -> bool {
    matches!(
        why,
        TaskRejection::OtherImage | TaskRejection::OtherClient | TaskRejection::NoToken | TaskRejection::Bad(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Incarnation, NodeId};
    use crate::protocol::election::Epoch;
    use crate::service::stego::Format;

    fn client() -> TaskClient {
        let task = TaskId { client: "c".into(), request: 1 };
        let work = TaskInput { cover: Some("cover".into()), payload: "p".into(), is_text: true, format: Format::Raw };
        TaskClient::new(
            task,
            OwnerKey([1; 32]),
            work,
            vec!["a".into(), "b".into(), "c".into()],
            0,
            RetryIntervals::default(),
        )
    }

    fn at(server: &str, attempt: u32) -> TaskReply {
        let (incarnation, leader) = (Incarnation::new(NodeId(1), 1), NodeId(1));
        let epoch = Epoch { number: 4, leader };
        TaskReply::Assigned(Assignment {
            server: incarnation,
            address: server.into(),
            epoch,
            attempt,
            image: None,
            owner: None,
        })
    }

    fn asks(step: &ClientAction) -> (&str, &TaskRequest) {
        match step {
            ClientAction::Ask { server, request } => (server, request),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn straight_on_it_is_assigned_done_and_acknowledged() {
        let mut client = client();
        let step = client.begin();
        assert!(matches!(asks(&step), ("a", TaskRequest::Assign { refused: None, .. })));
        let step = client.handle(ClientEvent::Answer(at("b", 1)));
        assert!(matches!(asks(&step), ("b", TaskRequest::Submit { .. })));
        assert_eq!(
            client.handle(ClientEvent::Answer(TaskReply::Image("png".into()))),
            ClientAction::Verify("png".into())
        );
        let step = client.handle(ClientEvent::Good);
        assert!(matches!(asks(&step), ("b", TaskRequest::Ack { .. })));
        assert_eq!(client.handle(ClientEvent::Answer(TaskReply::Acked(true))), ClientAction::Done);
        assert_eq!((client.retries, client.server.as_deref()), (0, Some("b")));
    }

    #[test]
    fn after_a_fall_it_polls_and_takes_the_next_server() {
        let mut client = client();
        client.begin();
        client.handle(ClientEvent::Answer(at("b", 1)));
        let step = client.handle(ClientEvent::Broken);
        assert!(matches!(asks(&step), ("b", TaskRequest::Where { .. })));
        assert!(matches!(asks(&client.handle(ClientEvent::Broken)), ("c", TaskRequest::Where { .. })));
        let step = client.handle(ClientEvent::Answer(at("b", 1)));
        assert!(matches!(asks(&step), ("a", TaskRequest::Where { .. })), "the same: the others may know more");
        assert_eq!(client.handle(ClientEvent::Answer(at("b", 1))), ClientAction::Wait(RetryIntervals::default().poll));
        let step = client.handle(ClientEvent::Waited);
        assert!(matches!(asks(&step), ("b", TaskRequest::Where { .. })));
        let step = client.handle(ClientEvent::Answer(at("c", 2)));
        assert!(matches!(asks(&step), ("c", TaskRequest::Submit { fence: Some(fence), .. }) if fence.attempt == 2));
    }

    #[test]
    fn ten_times_the_same_and_it_is_tried_again() {
        let mut client = client();
        client.begin();
        client.handle(ClientEvent::Answer(at("b", 1)));
        let mut step = client.handle(ClientEvent::Broken);
        for _ in 1..SAME_MAX {
            for _ in 0..3 {
                assert!(matches!(asks(&step), (_, TaskRequest::Where { .. })));
                step = client.handle(ClientEvent::Answer(at("b", 1)));
            }
            assert_eq!(step, ClientAction::Wait(RetryIntervals::default().poll));
            step = client.handle(ClientEvent::Waited);
        }
        for _ in 0..3 {
            step = client.handle(ClientEvent::Answer(at("b", 1)));
        }
        assert!(matches!(asks(&step), ("b", TaskRequest::Submit { .. })));
    }

    #[test]
    fn a_full_server_is_named_to_the_leader_and_a_failure_is_final() {
        let mut client = client();
        client.begin();
        client.handle(ClientEvent::Answer(at("b", 3)));
        assert!(matches!(client.handle(ClientEvent::Answer(TaskReply::Full)), ClientAction::Wait(_)));
        let step = client.handle(ClientEvent::Waited);
        assert!(matches!(asks(&step), (_, TaskRequest::Assign { refused: Some(3), .. })));
        client.handle(ClientEvent::Answer(at("c", 4)));
        let step = client.handle(ClientEvent::Answer(TaskReply::Failed("does not fit".into())));
        assert!(matches!(asks(&step), (_, TaskRequest::Ack { .. })), "the task is over, and leaves the history");
        assert_eq!(
            client.handle(ClientEvent::Answer(TaskReply::Acked(true))),
            ClientAction::Failed("does not fit".into())
        );
    }
}
