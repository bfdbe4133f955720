//! Tests malformed and hostile input on the client port.

use super::{Folder, PATIENCE, Server, cover, work};
use bytes::Bytes;
use nodewright::map::Transaction;
use nodewright::service::stego::Format;
use nodewright::service::stego::service::frame::head;
use nodewright::service::stego::service::{OwnerKey, PREFIX, TaskId, TaskInput, TaskRejection, TaskReply, TaskRequest};
use nodewright::stego::Steganography;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

const KEY: OwnerKey = OwnerKey([1; 32]);

fn ack(request: u64) -> TaskRequest {
    TaskRequest::Ack { task: task(request), key: Some(KEY) }
}

fn task(request: u64) -> TaskId {
    TaskId { client: "client".into(), request }
}

fn assign(server: &Server, request: u64, image: Option<[u8; 32]>) -> TaskReply {
    server.ask(&TaskRequest::Assign { task: task(request), image, refused: None, owner: Some(KEY.hash()) })
}

#[test]
fn what_does_not_fit_is_a_final_answer_with_both_numbers() {
    let server = Server::start("unfit", Steganography::default());
    let mut client = server.client();
    let error = client.embed(1, work(1, &"x".repeat(2000)), None).map(drop);
    let _ = error.as_ref().expect("compressed it fits");
    let mut rng = fastrand::Rng::with_seed(1);
    let noise: Bytes = (0..2000).map(|_| rng.u8(..)).collect::<Vec<u8>>().into();
    let long = TaskInput { payload: noise, is_text: false, ..work(1, "") };
    let error = client.embed(2, long, None).expect_err("48 x 48 pixels hold 864 bytes").to_string();
    assert!(error.contains("takes 2000") && error.contains("room for"), "{error}");
    let empty = client.embed(3, work(1, ""), None).expect("an empty text is a text");
    assert!(!empty.image.is_empty());
    let junk = TaskInput { cover: Some("no image".into()), ..work(1, "x") };
    let error = client.embed(4, junk, None).expect_err("no image").to_string();
    assert!(error.contains("PNG"), "{error}");
    let bare = TaskInput { cover: None, ..work(1, "x") };
    let error = client.embed(5, bare, None).expect_err("the server has no image").to_string();
    assert!(error.contains("cover_file"), "{error}");
    assert_eq!(server.stats().open, 0, "those that failed are over too");
}

#[test]
fn a_request_id_stands_for_one_image() {
    let server = Server::start("ids", Steganography::default());
    let hash = |seed| Some(*blake3_of(&cover(seed, 48, 48)));
    let TaskReply::Assigned(first) = assign(&server, 1, hash(1)) else { panic!("is assigned") };
    assert_eq!(assign(&server, 1, hash(1)), TaskReply::Assigned(first.clone()), "the same until it is acknowledged");
    assert_eq!(assign(&server, 1, hash(2)), TaskReply::Refused(TaskRejection::OtherImage));
    let other = TaskRequest::Submit { task: task(1), fence: Some(first.fence()), work: work(2, "x") };
    assert_eq!(server.ask(&other), TaskReply::Refused(TaskRejection::OtherImage));
    let right = TaskRequest::Submit { task: task(1), fence: Some(first.fence()), work: work(1, "x") };
    assert!(matches!(server.ask(&right), TaskReply::Image(_)));
}

fn blake3_of(bytes: &[u8]) -> Box<[u8; 32]> {
    Box::new(*blake3::hash(bytes).as_bytes())
}

#[test]
fn what_was_never_assigned_is_neither_done_nor_acknowledged() {
    let server = Server::start("never", Steganography::default());
    assert_eq!(server.ask(&ack(9)), TaskReply::Refused(TaskRejection::NoSuchTask));
    let TaskReply::Assigned(made) = assign(&server, 1, None) else { panic!("is assigned") };
    let submit = |request, fence| TaskRequest::Submit { task: task(request), fence: Some(fence), work: work(1, "x") };
    assert_eq!(server.ask(&submit(9, made.fence())), TaskReply::Refused(TaskRejection::NoSuchTask));
    let TaskReply::Assigned(anew) =
        server.ask(&TaskRequest::Assign { task: task(1), image: None, refused: Some(1), owner: Some(KEY.hash()) })
    else {
        panic!("is assigned anew")
    };
    assert_eq!(anew.attempt, 2);
    assert_eq!(server.ask(&submit(1, made.fence())), TaskReply::Assigned(anew.clone()), "the first attempt is over");
    assert!(matches!(server.ask(&submit(1, anew.fence())), TaskReply::Image(_)));
    assert_eq!(server.ask(&ack(1)), TaskReply::Acked(true));
    assert_eq!(server.ask(&ack(1)), TaskReply::Refused(TaskRejection::NoSuchTask), "recorded once");
    let stats = server.stats();
    assert_eq!((stats.recorded, stats.fenced, stats.open), (1, 1, 0));
    let nameless = TaskId { client: String::new(), request: 1 };
    assert!(matches!(
        server.ask(&TaskRequest::Ack { task: nameless, key: Some(KEY) }),
        TaskReply::Refused(TaskRejection::Bad(_))
    ));
}

fn connect(server: &Server) -> TcpStream {
    let connection = TcpStream::connect(&server.address).expect("is reached");
    connection.set_read_timeout(Some(PATIENCE)).expect("is set");
    connection
}

/// Reads until the server closes the connection.
fn rest(mut connection: TcpStream) -> String {
    let mut all = Vec::new();
    match connection.read_to_end(&mut all) {
        Ok(_) => {}
        // Cut in the middle of what we wrote.
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
        Err(error) => panic!("not closed: {error}"),
    }
    String::from_utf8_lossy(&all).into_owned()
}

#[test]
fn a_frame_over_the_limit_is_refused_before_it_comes() {
    let server = Server::start("long", Steganography::default().max_request(1 << 20));
    let mut connection = connect(&server);
    connection.write_all(&head((1 << 20) + 1)).expect("is written");
    let said = rest(connection);
    assert!(said.contains("over the limit of 1048576"), "{said}");
    let mut connection = connect(&server);
    connection.write_all(&head(usize::MAX)).expect("is written");
    assert_eq!(rest(connection), "", "no frame of this dialect begins so");
    let mut connection = connect(&server);
    connection.write_all(&[&head(3)[..], b"\x05ab"].concat()).expect("is written");
    let said = rest(connection);
    assert!(said.contains("0x05"), "{said}");
    assert!(server.stats().cut >= 2);
}

#[test]
fn idle_connections_keep_no_client_out() {
    let server = Server::start("cap", Steganography::default().max_clients(3));
    let mut kept: Vec<TcpStream> = (0..3).map(|_| connect(&server)).collect();
    let ask = |connection: &mut TcpStream| {
        let body = b"\"LeaderQuery\"";
        // The server may have closed the connection already.
        let _ = connection.write_all(&[&head(body.len())[..], body].concat());
        let mut answer = [0; 64];
        connection.read(&mut answer).unwrap_or(0)
    };
    for number in 0..20 {
        let mut new = connect(&server);
        assert!(ask(&mut new) > 0, "connection {number} is served, although three are open");
        kept.push(new);
    }
    kept.into_iter().take(20).map(rest).for_each(drop); // the oldest are closed
}

#[test]
fn a_full_server_says_so() {
    let server = Server::start("full", Steganography::default().workers(1).max_queued(0));
    let large = TaskInput { cover: Some(cover(1, 1200, 900).into()), format: Format::Raw, ..work(1, "x") };
    let answers: Vec<TaskReply> = std::thread::scope(|scope| {
        let asked = |n| {
            let (server, work) = (&server, large.clone());
            move || server.ask(&TaskRequest::Submit { task: task(n), fence: None, work })
        };
        let running: Vec<_> = (0..6).map(|n| scope.spawn(asked(n))).collect();
        running.into_iter().map(|client| client.join().expect("is answered")).collect()
    });
    let full = answers.iter().filter(|answer| **answer == TaskReply::Full).count();
    let done = answers.iter().filter(|answer| matches!(answer, TaskReply::Image(_))).count();
    assert_eq!(full + done, 6, "each is answered");
    assert!(done >= 1 && server.stats().full == full as u64);
}

#[test]
fn images_wait_for_memory_and_one_that_needs_too_much_is_refused() {
    let memory = 5 << 20; // for one small image at a time
    let server = Server::start("memory", Steganography::default().memory(memory));
    let answers: Vec<TaskReply> = std::thread::scope(|scope| {
        let ask = |n| {
            let server = &server;
            move || server.ask(&TaskRequest::Submit { task: task(n), fence: None, work: work(n, "x") })
        };
        let running: Vec<_> = (0..8).map(|n| scope.spawn(ask(n))).collect();
        running.into_iter().map(|client| client.join().expect("is answered")).collect()
    });
    assert!(answers.iter().all(|answer| matches!(answer, TaskReply::Image(_))), "{answers:?}");
    let large = TaskInput { cover: Some(cover(1, 1200, 900).into()), ..work(1, "x") };
    let answer = server.ask(&TaskRequest::Submit { task: task(9), fence: None, work: large });
    assert!(matches!(&answer, TaskReply::Failed(why) if why.contains("more memory")), "{answer:?}");
    let answer = server.ask(&TaskRequest::Submit { task: task(10), fence: None, work: work(10, "x") });
    assert!(matches!(answer, TaskReply::Image(_)), "all memory was released: {answer:?}");
}

#[test]
fn keys_that_are_not_known_are_named() {
    let folder = Folder::new("keys");
    let refused = |name: &str, text: &str, arguments: &[&str], says: &str| {
        std::fs::write(folder.path(name), text).expect("is written");
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
        let output = command.arg("stego").args(arguments).args(["--config", &folder.path(name)]).output();
        let output = output.expect("starts");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(2), "{text}: {said}");
        assert!(said.contains(says), "{text} does not say {says}: {said}");
    };
    let server = "[server]\nid = 1\naddress = \"127.0.0.1:1\"\n";
    let peers = "[peers]\npeers = [{ id = 2, address = \"127.0.0.1:2\" }]\n";
    let serve = |more: &str, says| refused("server.toml", &format!("{server}{more}"), &["serve"], says);
    serve(&format!("colour = 1\n{peers}"), "colour");
    serve(&format!("{peers}[election]\nheartbeat = 1\n"), "heartbeat");
    serve(&format!("{peers}[election]\nfailure_timeout_secs = \"3\"\n"), "failure_timeout_secs");
    serve(&format!("{peers}[election]\nmonitor_interval_secs = 0\n"), "monitor_interval_secs");
    serve(&format!("{peers}[encryption]\nthread_pool_size = 0\n"), "thread_pool_size");
    serve("[peers]\npeers = [{ id = 1, address = \"127.0.0.1:2\" }]\n", "id 1 is given twice");
    serve("", "peers");
    let client = "[client]\nname = \"C\"\nserver_addresses = [\"127.0.0.1:1\"]\n";
    let send = |text: &str, says| refused("client.toml", text, &["send", "--image", &folder.path("client.toml")], says);
    send(&format!("{client}retries = 3\n"), "retries");
    send(&format!("{client}[requests]\nrate_per_second = 0\n"), "rate_per_second");
    send("[client]\nname = \"C\"\nserver_addresses = []\n", "server_addresses");
    send(&format!("{client}[requests]\nmin_delay_ms = 3\n"), "total_requests is missing");
    send(&format!("{client}[requests]\ntotal_requests = 3\nrate_per_second = 1\n"), "one of the two groups");
    send(&format!("{client}[requests]\ntotal_requests = 3\nmin_delay_ms = 3\nmax_delay_ms = 2\n"), "max_delay_ms = 2");
}

#[test]
fn a_task_of_a_newer_version_is_refused_and_kept() {
    let server = Server::start("newer-task", Steganography::default());
    assert!(matches!(assign(&server, 1, None), TaskReply::Assigned(_)));
    let key = |request: u64| [PREFIX, &request.to_be_bytes(), task(request).client.as_bytes()].concat();
    let map = server.running.map();
    let stored = |request| map.get(key(request), PATIENCE).expect("read").expect("is there");
    let newer = [&stored(1).value[..], &[2]].concat();
    map.commit(Transaction::default().put(key(2), newer.clone()), PATIENCE).expect("is written");
    for reply in [assign(&server, 2, None), server.ask(&ack(2))] {
        assert!(matches!(&reply, TaskReply::Refused(why) if why.to_string().contains("newer version")), "{reply:?}");
    }
    assert_eq!(stored(2).value, newer);
}
