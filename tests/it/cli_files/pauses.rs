//! Requests that wait in the sockets of a paused server.

use super::Desk;
use crate::cli_serving::Server;
use nodewright::ring::Client;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, OnceLock};
use std::thread::sleep;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn stop(server: &Server) {
    let pid = Pid::from_child(&server.0);
    kill_process(pid, Signal::STOP).expect("it runs");
    waitpid(Some(pid), WaitOptions::UNTRACED).expect("it stops");
}

/// Runs `act` while the server is paused, and then gives the server time for its waiting requests.
fn while_paused(server: &Server, act: impl FnOnce()) {
    stop(server);
    act();
    kill_process(Pid::from_child(&server.0), Signal::CONT).expect("it runs");
    sleep(2 * SECOND);
}

#[test]
fn a_ring_drops_the_requests_that_were_given_up() {
    let desk = Desk::new();
    let connected = Client::new([desk.ring.to_string()]).timeout(SECOND);
    crate::wait::eventually("the client has a session", || connected.push("other", "").is_ok());
    while_paused(&desk.servers[0], || {
        assert!(connected.delete("note").is_err());
        desk.check("echo late > late; ring push late --name note --timeout 1s", 4, "nothing was done");
    });
    desk.check("ring pull note --output -", 0, "kept");
}

#[test]
fn a_store_drops_the_requests_that_have_waited_through_a_pause() {
    let desk = Desk::new();
    let connect = || TcpStream::connect(desk.docs).expect("it listens");
    let mut streams = vec![connect()];
    // The server accepts in order, so it has the first connection afterwards.
    desk.check("docs export notes -", 0, "kept");
    while_paused(&desk.servers[1], || {
        streams.extend([connect(), connect()]);
        for stream in &mut streams {
            stream.write_all(b"DELETE /v1/collections/notes HTTP/1.1\r\nhost: localhost\r\n\r\n").expect("is sent");
        }
        sleep(31 * SECOND);
    });
    desk.check("docs export notes -", 0, "kept");
}

#[test]
fn a_write_that_is_interrupted_says_that_it_may_be_done_and_dies_of_the_signal() {
    use std::os::unix::process::ExitStatusExt;
    for line in ["docs drop notes", "ring rm note", "cloud call DeleteCollection --data notes"] {
        for signal in [Signal::INT, Signal::TERM] {
            let silent = TcpListener::bind("127.0.0.1:0").unwrap();
            // Tests that run in the background would pass on an ignored Ctrl-C.
            let command = std::process::Command::new("env")
                .args(["--default-signal", env!("CARGO_BIN_EXE_nodewright")])
                .args(format!("{line} --at {}", silent.local_addr().unwrap()).split(' '))
                .stderr(std::process::Stdio::piped())
                .spawn()
                .unwrap();
            silent.set_nonblocking(true).unwrap();
            let _connection = crate::wait::state("the command connects", || silent.accept(), Result::is_ok);
            kill_process(Pid::from_child(&command), signal).unwrap();
            let output = command.wait_with_output().unwrap();
            assert!(String::from_utf8_lossy(&output.stderr).contains("may still be done"), "{line}: {output:?}");
            assert_eq!(output.status.signal(), Some(signal.as_raw()), "{line}");
        }
    }
}

#[test]
fn a_past_pause_refuses_no_write() {
    let desk = Desk::new();
    let mut old = TcpStream::connect(desk.docs).expect("it listens");
    // The server accepts in order, so it has this connection afterwards.
    desk.check("docs export notes -", 0, "kept");
    while_paused(&desk.servers[1], || sleep(6 * SECOND));
    old.write_all(b"DELETE /v1/collections/notes?within=5s HTTP/1.1\r\nhost: localhost\r\n\r\n").expect("is sent");
    assert_eq!(std::io::read_to_string(old.take(12)).expect("a response"), "HTTP/1.1 200");
}

/// The close is already there when the node has read the body, as at a node that is slow itself.
#[test]
fn a_late_write_does_not_begin_if_its_client_has_closed() {
    let desk = Desk::new();
    let mut streams = Vec::from_iter((0..10).map(|_| TcpStream::connect(desk.docs).unwrap()));
    for (id, stream) in streams.iter_mut().enumerate() {
        let head = "HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\n";
        stream.write_all(format!("PUT /v1/collections/notes/documents/d{id}?within=5m {head}").as_bytes()).unwrap();
        stream.read_exact(&mut [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()]).unwrap();
    }
    let mut waiting = streams.pop().unwrap();
    while_paused(&desk.servers[1], || {
        for mut stream in streams {
            // A drop would not close while another test's new process holds a copy of the descriptor.
            stream.write_all(b"{}").and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
        }
    });
    waiting.write_all(b"{}").unwrap();
    assert_eq!(std::io::read_to_string(waiting.take(12)).unwrap(), "HTTP/1.1 201");
    desk.check("docs count notes --json", 0, r#""count":2"#);
}

/// Starts a proxy that keeps the first push for itself, and cuts that connection. It answers later pushes with
/// `refusal`, if that is given.
fn keeping_a_push(ring: SocketAddr, kept: Arc<OnceLock<Vec<u8>>>, refusal: Option<&'static str>) -> SocketAddr {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = proxy.local_addr().expect("an address");
    let relay = move |client: TcpStream| {
        let (node, mut block) = (TcpStream::connect(ring).expect("it listens"), [0; 4096]);
        std::thread::scope(|scope| {
            scope.spawn(|| std::io::copy(&mut &node, &mut &client));
            while let Ok(length @ 1..) = (&client).read(&mut block)
                && !(block.starts_with(b"FILE PUSH") && kept.set(block[..length].to_vec()).is_ok())
                && match refusal.filter(|_| block.starts_with(b"FILE PUSH")) {
                    Some(refusal) => (&client).write_all(refusal.as_bytes()).is_ok(),
                    None => (&node).write_all(&block[..length]).is_ok(),
                }
            {}
            _ = node.shutdown(Shutdown::Both);
        });
    };
    std::thread::spawn(move || {
        std::thread::scope(|scope| proxy.incoming().flatten().for_each(|client| _ = scope.spawn(|| relay(client))))
    });
    address
}

#[test]
fn a_refused_retry_leaves_the_outcome_of_a_folder_push_unknown() {
    let desk = Desk::new();
    let proxy = keeping_a_push(desk.ring, Arc::default(), Some("ERR FULL no room: nothing was stored\n"));
    desk.check(&format!("mkdir f; echo a > f/a; nodewright ring push -r f --at {proxy}"), 3, "not known");
}

#[test]
#[ignore = "slow"]
fn a_late_attempt_of_a_folder_push_replaces_no_newer_file() {
    let desk = Desk::new();
    for (old, new) in [("first", "second"), ("third", "fourth")] {
        let kept = Arc::new(OnceLock::new());
        let proxy = keeping_a_push(desk.ring, kept.clone(), None);
        desk.check(&format!("mkdir -p f; echo {old} > f/a; nodewright ring push -r f --at {proxy}"), 0, "1 file");
        desk.check(&format!("echo {new} > f/a; ring push -r f"), 0, "1 file");

        let (mut late, mut reply) = (TcpStream::connect(desk.ring).unwrap(), String::new());
        late.write_all(kept.get().unwrap()).unwrap();
        late.shutdown(Shutdown::Write).unwrap();
        late.read_to_string(&mut reply).unwrap();
        assert!(reply.contains("CONFLICT"), "{reply}");
        desk.check("ring pull f/a --output -", 0, new);
    }
}

#[test]
fn a_folder_push_does_not_undo_what_has_followed_its_unanswered_attempt() {
    let desk = Desk::new();
    for (later, status, text) in [("ring push note --name f/a", 0, "kept"), ("ring rm f/a", 5, "not found")] {
        desk.check("mkdir -p f; echo new > f/a; ring push note --name f/a", 0, "");
        let (kept, refusal) = (Arc::new(OnceLock::new()), "ERR CONFLICT not yet\n");
        let proxy = keeping_a_push(desk.ring, kept.clone(), Some(refusal));
        std::thread::scope(|scope| {
            // A command that adopted the new version would repeat its push beyond the desk's deadline.
            scope.spawn(|| desk.check(&format!("nodewright ring push -r f --at {proxy} --timeout 200s"), 3, "known"));
            crate::wait::eventually("the first attempt is made", || kept.get().is_some());
            desk.check(later, 0, "");
        });
        desk.check("ring pull f/a --output -", status, text);
    }
}

#[test]
fn a_folder_push_does_not_bring_back_a_new_file_that_was_deleted_after_its_unanswered_attempt() {
    let (desk, proxy) = (Desk::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (ring, address) = (desk.ring, proxy.local_addr().unwrap());
    std::thread::spawn(move || {
        let deleted = Arc::new(OnceLock::new());
        for client in proxy.incoming().flatten().map(Arc::new) {
            let (node, deleted) = (Arc::new(TcpStream::connect(ring).unwrap()), deleted.clone());
            let (from, to) = (client.clone(), node.clone());
            std::thread::spawn(move || std::io::copy(&mut &*from, &mut &*to));
            std::thread::spawn(move || {
                let mut block = [0; 4096];
                while let Ok(read @ 1..) = (&*node).read(&mut block) {
                    // The first answer after the file has appeared is the receipt.
                    let is_lost = deleted.get().is_none() && Client::new([ring.to_string()]).delete("f/a").is_ok();
                    if is_lost && deleted.set(()).is_ok() || (&*client).write_all(&block[..read]).is_err() {
                        break;
                    }
                }
                client.shutdown(Shutdown::Both)
            });
        }
    });
    desk.check(
        &format!("mkdir f; echo new > f/a; nodewright ring push -r f --at {address} --timeout 200s"),
        3,
        "known",
    );
    desk.check("ring pull f/a --output -", 5, "not found");
}

#[test]
fn rows_that_are_appended_after_the_check_of_a_table_are_refused() {
    let (desk, proxy) = (Desk::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let import = format!("nodewright docs import notes t.csv --timeout 60s --at {}", proxy.local_addr().unwrap());
    let (docs, path) = (desk.docs, desk.site.0.path("t.csv"));
    // The command connects between its two passes.
    std::thread::spawn(move || {
        for client in proxy.incoming().flatten().map(Arc::new) {
            std::fs::File::options().append(true).open(&path).unwrap().write_all(b"b,01067\n").unwrap();
            let node = Arc::new(TcpStream::connect(docs).unwrap());
            for (from, to) in [(client.clone(), node.clone()), (node, client)] {
                std::thread::spawn(move || std::io::copy(&mut &*from, &mut &*to));
            }
        }
    });
    desk.check(&format!(r"printf 'name,zip\na,10115\n' > t.csv; {import}"), 1, "has grown");
}

#[test]
fn a_command_that_decides_by_a_read_stops_abandoned_writes_first() {
    let desk = Desk::new();
    desk.check("mkdir f; echo a > f/a; ring push -r f", 0, "1 file");
    let (proxy, ring) = (TcpListener::bind("127.0.0.1:0").unwrap(), desk.ring);
    let (address, (record, recorded)) = (proxy.local_addr().unwrap(), flume::unbounded::<Vec<u8>>());
    std::thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            let (node, record) = (TcpStream::connect(ring).unwrap(), record.clone());
            let (mut from_node, mut to_client) = (node.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from_node, &mut to_client));
            std::thread::spawn(move || {
                let mut block = [0; 4096];
                while let Ok(length @ 1..) = (&client).read(&mut block)
                    && record.send(block[..length].to_vec()).is_ok()
                    && (&node).write_all(&block[..length]).is_ok()
                {}
                node.shutdown(Shutdown::Both)
            });
        }
    });
    let commands = [
        ("push -r f", "f/", "FILE LIST "),
        ("push f/a --keep-paths --skip-stored", "f/a", "FILE STAT "),
        ("rm -r f", "f/", "FILE LIST "),
        ("undo -r f", "f/", "FILE LIST-DELETED "),
    ];
    for (command, place, read) in commands {
        desk.check(&format!("nodewright ring {command} --at {address}"), 0, "");
        let sent = String::from_utf8(recorded.drain().flatten().collect()).unwrap();
        let behind = sent.split_once(&format!("FILE JSON {{\"barrier\":{{\"place\":\"{place}\""));
        assert!(behind.is_some_and(|(_, behind)| behind.contains(read)), "{command}: {sent}");
    }
}
