//! A write that got no answer does not replace a later write of its client.

use super::Desk;
use super::pauses::stop;
use crate::cli_serving::Site;
use crate::process::Port;
use crate::wait;
use nodewright::error::Effect;
use nodewright::ring::{Client, ClientError};
use nodewright::{NodeClient, Security};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{sleep, spawn};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A request that a relay has kept, with the connection to the node on which it belongs.
struct Held(Vec<u8>, Arc<TcpStream>, flume::Receiver<Vec<u8>>);

impl Held {
    /// Passes the request on, and returns the start of the node's answer.
    fn release(&self) -> String {
        (&*self.1).write_all(&self.0).expect("the node has kept the connection");
        String::from_utf8_lossy(&self.2.recv_timeout(60 * SECOND).expect("the node answers")).into_owned()
    }
}

/// Starts a relay to `node`. It keeps each block of a client that `holds`, and cuts that client off.
fn relay(node: SocketAddr, holds: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> (String, flume::Receiver<Held>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (address, holds) = (listener.local_addr().expect("an address").to_string(), Arc::new(holds));
    let (keep, kept) = flume::unbounded();
    spawn(move || {
        for client in listener.incoming().flatten().map(Arc::new) {
            let (node, holds, keep) =
                (Arc::new(TcpStream::connect(node).expect("it listens")), holds.clone(), keep.clone());
            let (from_node, to_client, (pass, unsent)) = (node.clone(), client.clone(), flume::unbounded());
            spawn(move || {
                let mut block = [0; 4096];
                while let Ok(read @ 1..) = (&*from_node).read(&mut block) {
                    if (&*to_client).write_all(&block[..read]).is_err() {
                        let _ = pass.send(block[..read].to_vec()); // the test may be over
                    }
                }
            });
            spawn(move || {
                let mut block = [0; 4096];
                while let Ok(read @ 1..) = (&*client).read(&mut block) {
                    if holds(&block[..read]) {
                        let _ = client.shutdown(Shutdown::Both); // it may be gone
                        return drop(keep.send(Held(block[..read].to_vec(), node, unsent)));
                    }
                    let _ = (&*node).write_all(&block[..read]); // the client gets no answer then
                }
                let _ = node.shutdown(Shutdown::Both); // it may be gone
            });
        }
    });
    (address, kept)
}

/// Returns a switch, and a rule for a relay that holds one block that begins with `start` after each use of the switch.
fn once(start: &'static [u8]) -> (impl Fn(), impl Fn(&[u8]) -> bool + Send + Sync + 'static) {
    let is_armed = Arc::new(AtomicBool::new(false));
    let switch = is_armed.clone();
    let holds = move |block: &[u8]| block.starts_with(start) && is_armed.swap(false, Ordering::SeqCst);
    (move || switch.store(true, Ordering::SeqCst), holds)
}

#[test]
fn a_held_write_of_a_ring_client_does_not_replace_its_later_one() {
    type Late = fn(&Client) -> Result<(), ClientError>;
    let cases: [(&'static [u8], Late); 3] = [
        (b"FILE PUSH", |client| client.push("f", "late").map(drop)),
        (b"FILE DELETE", |client| client.delete("f").map(drop)),
        (b"FILE UNDO", |client| client.undo("f").map(drop)),
    ];
    let desk = Desk::new();
    for (start, late) in cases {
        let (arm, holds) = once(start);
        let (address, kept) = relay(desk.ring, holds);
        let client = Client::new([address]);
        let hold = || {
            client.push("f", "old").unwrap();
            arm();
            assert_eq!(late(&client).unwrap_err().effect(), Effect::Unknown);
            kept.recv().unwrap()
        };
        let held = hold();
        // Other settings keep the order.
        client.clone().timeout(60 * SECOND).push("f", "new").unwrap();
        assert!(held.release().starts_with("ERR CONFLICT"));
        assert_eq!(client.pull("f").unwrap(), b"new");

        assert!(!hold().release().starts_with("ERR"), "without a later write, it may take effect");
    }
}

#[test]
fn a_folder_push_ends_its_unanswered_attempt() {
    let (desk, (arm, holds)) = (Desk::new(), once(b"FILE PUSH"));
    let (address, kept) = relay(desk.ring, holds);
    arm();
    desk.check(&format!("mkdir f; echo a > f/a; nodewright ring push -r f --at {address}"), 0, "1 file");
    desk.check("ring rm f/a", 0, "deleted");
    assert!(kept.recv().unwrap().release().starts_with("ERR CONFLICT"));
    desk.check("ring stat f/a", 5, "not found");
}

#[test]
fn a_ring_client_writes_at_a_node_without_sessions() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::new([listener.local_addr().unwrap().to_string()]);
    spawn(move || {
        for stream in listener.incoming().flatten() {
            for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                let reply = match line.as_str() {
                    "FILE DELETE lost" => break,
                    "FILE DELETE a" => "OK v7\n",
                    _ => "ERR invalid request for FILE JSON: unknown variant `session`\n",
                };
                (&stream).write_all(reply.as_bytes()).unwrap();
            }
        }
    });
    assert_eq!(client.delete("lost").unwrap_err().effect(), Effect::Unknown);
    assert_eq!(client.delete("a"), Ok(7));
}

#[test]
fn a_held_call_of_a_node_client_does_not_replace_its_later_one() {
    let (site, port) = (Site::new(), Port::keep());
    let _server = site.start(&format!("cloud serve --dir n --listen {}", port.address));
    site.until(&format!("cloud call CreateCollection --data notes --at {}", port.address), 0, "");
    // The link is encrypted, so only its length tells a request from an acknowledgement.
    let (address, kept) = relay(port.address, |block| block.len() > 2000);
    let mut client = NodeClient::connect([address], Security::LoopbackOnly).unwrap().timeout(60 * SECOND);
    let mut call =
        |service, data: &str| client.send_data_with_params(data.as_bytes(), service, &[("collection", "notes")]);
    let (document, padded) = (r#"{"_id":"a"}"#, format!(r#"{{"_id":"a"}}{:2000}"#, ""));

    assert_eq!(call("DeleteDocument", &padded).unwrap_err().effect(), Effect::Unknown);
    call("AddDocument", document).unwrap();
    kept.recv().unwrap().release();
    sleep(2 * SECOND);
    assert_eq!(call("ReadCollection", "").unwrap(), format!("[{document}]"));

    assert_eq!(call("DeleteDocument", &padded).unwrap_err().effect(), Effect::Unknown);
    kept.recv().unwrap().release();
    wait::eventually("without a later write, it takes effect", || call("ReadCollection", "").unwrap() == "[]");
}

#[test]
fn a_ring_node_does_not_repeat_a_write_for_a_client_that_has_gone() {
    assert_eq!(after_abandoned_deletion(|node| Client::new([node]).push("f", "new").is_ok()), b"new");
}

#[test]
fn a_barrier_stops_the_write_of_a_client_that_has_gone() {
    let barrier = |node: &str| -> std::io::Result<String> {
        let (mut stream, mut answer) = (TcpStream::connect(node)?, String::new());
        stream.write_all(b"FILE JSON {\"barrier\":{\"place\":\"\",\"stops_new\":false}}\n")?;
        stream.shutdown(Shutdown::Write)?;
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    assert_eq!(after_abandoned_deletion(|node| barrier(node).is_ok_and(|answer| answer.starts_with("OK"))), b"old");
}

/// Holds the deletion of a file up at one node until its client has gone, and `later` has succeeded at another node.
/// Returns the file afterwards.
fn after_abandoned_deletion(later: impl Fn(&str) -> bool) -> Vec<u8> {
    let (site, ports) = (Site::new(), [(); 3].map(|()| Port::keep()));
    let nodes = ports.each_ref().map(|port| port.address.to_string());
    let serve =
        |n: usize| site.start(&format!("ring serve --dir n{n} --listen {} --peers {}", nodes[n], nodes.join(",")));
    let [first, second, third] = [0, 1, 2].map(serve);
    let others = Client::new(nodes[1..].to_vec());
    wait::eventually("the ring serves", || Client::new([&nodes[0]]).push("f", "old").is_ok());

    // The other nodes lose the proposal, so only a repetition can bring it into the log.
    [&second, &third].into_iter().for_each(stop);
    let mut client = TcpStream::connect(&nodes[0]).unwrap();
    socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
    client.write_all(b"FILE DELETE f\n").unwrap();
    sleep(SECOND / 4);
    stop(&first);
    drop((client, second, third));
    let _restarted = [1, 2].map(serve);
    wait::eventually("the later write is done", || later(&nodes[1]));
    kill_process(Pid::from_child(&first.0), Signal::CONT).unwrap();

    // The log keeps the order of one node's proposals.
    wait::eventually("the node has caught up", || Client::new([&nodes[0]]).push("other", "").is_ok());
    others.pull("f").unwrap()
}
