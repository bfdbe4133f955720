//! Streams of files, peers and clients.

use super::disk::Directory;
use super::links::mesh_of;
use super::*;
use crate::base::id::Incarnation;
use crate::component::{PeerChange, StreamId, StreamInput, StreamOp};
use crate::runtime::transport;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};

/// Bytes that are granted ahead.
const WINDOW: u64 = 4 << 20;

/// Observations of a stream's consumer.
#[derive(Default, Clone)]
struct Saw {
    bytes: u64,
    sum: u32,
    finished: bool,
    reset: Option<String>,
    opened: Vec<String>,
}

type Shared = Arc<Mutex<Saw>>;

fn look(saw: &Shared) -> Saw {
    saw.lock().expect("not poisoned").clone()
}

/// On a call with n, opens "big" and grants n bytes. If n is `WINDOW`, renews the credit after every chunk.
fn reader(saw: Shared) -> ComponentStack {
    let reader = little(named("reader"), move || {
        let saw = saw.clone();
        let (mut file, mut window) = (StreamId(0), 0);
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Signal(Signal::Asked(call, _)) if file == StreamId(0) => {
                    (file, window) = (cx.open_stream(StreamOp::OpenFile { name: "big".into(), offset: 3 }), call);
                    cx.stream(file, StreamOp::Grant(call));
                }
                Input::Signal(Signal::Asked(call, _)) => cx.stream(file, StreamOp::Grant(call)),
                Input::Stream { id, input } => {
                    assert_eq!(id, file);
                    let mut saw = saw.lock().expect("not poisoned");
                    match input {
                        StreamInput::Opened { name, .. } => saw.opened.push(name),
                        StreamInput::Chunk(chunk) => {
                            saw.bytes += chunk.len() as u64;
                            if window == WINDOW {
                                cx.stream(file, StreamOp::Grant(chunk.len() as u64));
                            }
                        }
                        StreamInput::Finished => saw.finished = true,
                        StreamInput::Reset(why) => saw.reset = Some(why),
                        StreamInput::Writable(_) => {}
                    }
                }
                _ => {}
            }
            Ok(())
        }
    });
    ComponentStack { factories: vec![reader] }
}

fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").expect("this is Linux");
    pages.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()).expect("two numbers") * 4096
}

#[test]
fn a_long_file_is_read_in_flat_memory() {
    run_alone("streams::alone");
}

#[test]
#[ignore = "run by the test above, in a process of its own"]
fn alone() {
    const BYTES: u64 = 1 << 30;
    let (saw, dir) = (Shared::default(), Directory::new("long"));
    let file = dir.file("reader/big");
    file.set_len(BYTES + 3).expect("sparse");
    let before = resident_bytes();
    let handle = start(reader(saw.clone()), RuntimeOptions { dir: Some(dir.path()), ..RuntimeOptions::new("long") })
        .expect("starts");
    post(&handle, "reader", WINDOW);
    let mut most = 0;
    // A busy machine may need long for the whole file, so only a standstill fails.
    while !look(&saw).finished {
        let read = look(&saw).bytes;
        until("more of the file", || {
            most = most.max(resident_bytes());
            look(&saw).bytes > read || look(&saw).finished
        });
    }
    assert_eq!(look(&saw).bytes, BYTES);
    assert!(most.saturating_sub(before) < BYTES / 4, "{} bytes grew to {most}", before);
    handle.stop();
}

#[test]
fn nothing_is_read_beyond_what_was_granted() {
    let (saw, dir) = (Shared::default(), Directory::new("granted"));
    dir.file("reader/big").set_len(100_003).expect("sparse");
    let handle = start(reader(saw.clone()), RuntimeOptions { dir: Some(dir.path()), ..RuntimeOptions::new("granted") });
    let handle = handle.expect("starts");
    for granted in [10u64, 1000, 70_000] {
        let before = look(&saw).bytes;
        post(&handle, "reader", granted);
        until("as much as was granted", || look(&saw).bytes == before + granted);
    }
    assert!(!look(&saw).finished);
    post(&handle, "reader", 1 << 40);
    until("the file's end", || look(&saw).finished);
    assert_eq!(look(&saw).bytes, 100_000);
    handle.stop();
}

#[test]
fn a_file_that_is_not_there_or_outside_is_a_reset() {
    let saw = Shared::default();
    let handle = start(reader(saw.clone()), RuntimeOptions::new("none")).expect("starts");
    post(&handle, "reader", 1);
    until("a reset", || look(&saw).reset.is_some_and(|why| why.contains("no directory")));
    handle.stop();
}

/// On a call with n, sends a pattern of n bytes to the peer. Counts and checksums received bytes. Panics on 13.
/// Excludes the peer on 14.
fn shipper(saw: Shared) -> ComponentStack {
    let shipper = little(named("shipper"), move || {
        let saw = saw.clone();
        let mut peer = None;
        let (mut left, mut writable, mut at) = (0u64, 0u64, 0u64);
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Peer(PeerChange::Known { incarnation, .. }) => peer = Some(*incarnation),
                Input::Signal(Signal::Asked(0, reply)) => reply.send(Ok(u64::from(peer.is_some())), cx),
                Input::Signal(Signal::Asked(13, _)) => panic!("a planted panic"),
                Input::Signal(Signal::Asked(14, _)) => cx.exclude(peer.expect("asked after it joined")),
                Input::Signal(Signal::Asked(call, _)) => {
                    left = call;
                    let incarnation = peer.expect("asked after it joined");
                    cx.open_stream(StreamOp::OpenPeer { incarnation, name: "cargo".into() });
                }
                Input::Stream { id, input } => {
                    let incoming = id.0 & 1 == 0;
                    let mut saw = saw.lock().expect("not poisoned");
                    match input {
                        StreamInput::Opened { name, peer: Some(_) } => {
                            saw.opened.push(name);
                            if incoming {
                                cx.stream(id, StreamOp::Grant(WINDOW));
                            }
                        }
                        StreamInput::Opened { peer: None, .. } => {}
                        StreamInput::Chunk(chunk) => {
                            saw.bytes += chunk.len() as u64;
                            saw.sum = crc32c::crc32c_append(saw.sum, &chunk);
                            cx.stream(id, StreamOp::Grant(chunk.len() as u64));
                        }
                        StreamInput::Writable(bytes) => {
                            writable += bytes;
                            while left > 0 && writable > 0 {
                                let bytes = left.min(writable).min(300_000);
                                cx.stream(id, StreamOp::Write(pattern(at, bytes)));
                                (left, writable, at) = (left - bytes, writable - bytes, at + bytes);
                            }
                            if left == 0 {
                                cx.stream(id, StreamOp::Finish);
                            }
                        }
                        StreamInput::Finished => {
                            saw.finished = true;
                            cx.stream(id, StreamOp::Finish);
                        }
                        StreamInput::Reset(why) => saw.reset = Some(why),
                    }
                }
                _ => {}
            }
            Ok(())
        }
    });
    ComponentStack { factories: vec![shipper] }
}

fn pattern(at: u64, bytes: u64) -> bytes::Bytes {
    (at..at + bytes).map(|n| (n ^ (n >> 8) ^ (n >> 16)) as u8).collect()
}

fn ship(bytes: u64) -> (Vec<Handle>, [Shared; 2]) {
    let saw = [Shared::default(), Shared::default()];
    let mut each = saw.iter().cloned();
    let nodes = mesh_of(&["from", "to"], |_| shipper(each.next().expect("two nodes")));
    until("a link", || nodes.iter().all(|node| ask(node, "shipper", 0) == Ok(1)));
    post(&nodes[0], "shipper", bytes);
    (nodes, saw)
}

#[test]
fn a_stream_reaches_a_peer_whole_though_connections_are_cut() {
    const BYTES: u64 = 24 << 20;
    let (nodes, saw) = ship(BYTES);
    let mut cuts = 0;
    until("the stream's end", || {
        if cuts < 5 && look(&saw[1]).bytes > cuts * BYTES / 6 {
            cuts += 1;
            nodes[1].links().expect("linked").disconnect(crate::runtime::transport::Disconnect::All);
        }
        look(&saw[1]).finished
    });
    assert!(cuts > 0, "no connection was cut");
    assert_eq!(look(&saw[1]).bytes, BYTES);
    assert_eq!(look(&saw[1]).sum, crc32c::crc32c(&pattern(0, BYTES)));
    until("the end on the other side", || look(&saw[0]).finished);
    assert_eq!((look(&saw[0]).opened, look(&saw[1]).opened), (vec!["cargo".to_owned()], vec!["cargo".to_owned()]));
    nodes.iter().for_each(Handle::stop);
}

#[test]
fn a_stream_is_reset_when_the_other_component_falls_or_the_other_incarnation_ends() {
    for exclude in [false, true] {
        let (nodes, saw) = ship(1 << 40);
        until("some of it", || look(&saw[1]).bytes > 1 << 20);
        if exclude {
            nodes[1].stop();
            // The last frame of a node that stops can be lost, and this stack has no detector that would step in.
            post(&nodes[0], "shipper", 14);
        } else {
            assert!(ask(&nodes[1], "shipper", 13).is_err());
        }
        let why = if exclude { "has ended" } else { "the component failed" };
        until(why, || look(&saw[0]).reset.is_some_and(|reset| reset.contains(why)));
        nodes.iter().for_each(Handle::stop);
    }
}

/// Echoes the data of clients whose first bytes are "ECHO".
fn echo() -> ComponentStack {
    let manifest = Manifest { client_protocols: vec![b"ECHO"], ..named("echo") };
    let echo = little(manifest, || {
        |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Stream { id, input } = input {
                match input {
                    StreamInput::Opened { peer: None, .. } => cx.stream(id, StreamOp::Grant(64 << 10)),
                    StreamInput::Chunk(chunk) => cx.stream(id, StreamOp::Write(chunk)),
                    StreamInput::Writable(bytes) if bytes < 256 << 10 => cx.stream(id, StreamOp::Grant(bytes)),
                    StreamInput::Finished => cx.stream(id, StreamOp::Finish),
                    _ => {}
                }
            }
            Ok(())
        }
    });
    ComponentStack { factories: vec![echo] }
}

#[test]
fn a_client_of_a_dialect_is_a_stream() {
    let nodes = mesh_of(&["echo"], |_| echo());
    let mut client = TcpStream::connect(nodes[0].local_addr().expect("it listens")).expect("it accepts");
    let mut sent = b"ECHO".to_vec();
    sent.extend_from_slice(&pattern(0, 3 << 20));
    let mut writing = client.try_clone().expect("one connection");
    let mut got = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            writing.write_all(&sent).expect("it reads on");
            writing.shutdown(Shutdown::Write).expect("open");
        });
        client.read_to_end(&mut got).expect("it ends");
    });
    assert!(got == sent, "{} of {} bytes came back", got.len(), sent.len());
    let mut silent = TcpStream::connect(nodes[0].local_addr().expect("it listens")).expect("it accepts");
    silent.write_all(b"ECHO").expect("open");
    silent.read_exact(&mut [0; 4]).expect("echoed");
    nodes[0].stop();
    assert_eq!(silent.read(&mut [0]).unwrap_or(0), 0, "the stop closes the connection");
}

/// Sends this many bytes to its client, then ends.
fn sender(bytes: u64) -> ComponentStack {
    let manifest = Manifest { client_protocols: vec![b"SEND"], ..named("sender") };
    let sender = little(manifest, move || {
        let mut left = bytes;
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Stream { id, input: StreamInput::Writable(writable) } = input
                && left > 0
            {
                let bytes = left.min(writable);
                left -= bytes;
                cx.stream(id, StreamOp::Write(vec![0; bytes as usize].into()));
                if left == 0 {
                    cx.stream(id, StreamOp::Finish);
                }
            }
            Ok(())
        }
    });
    ComponentStack { factories: vec![sender] }
}

#[test]
fn a_client_that_pauses_reading_for_longer_than_nodes_may_gets_the_rest() {
    const BYTES: u64 = 32 << 20; // more than the buffers of both sockets
    let mut options = RuntimeOptions::new("sender");
    let mut links = transport::Config::new(Incarnation::new(options.id, 1), "sender", ([127, 0, 0, 1], 0).into());
    links.limits.unanswered_max = Duration::from_millis(300);
    options.links = Some(links);
    let node = start(sender(BYTES), options).expect("starts");
    let mut client = TcpStream::connect(node.local_addr().expect("it listens")).expect("it accepts");
    client.write_all(b"SEND").expect("open");
    std::thread::sleep(Duration::from_secs(3)); // the pause
    let read = std::io::copy(&mut client, &mut std::io::sink()).expect("still connected");
    assert_eq!(read, BYTES);
    node.stop();
}

#[test]
fn clients_that_send_nothing_more_keep_no_new_one_out() {
    let nodes = mesh_of(&["crowded"], |_| echo());
    let connect = || {
        let mut client = TcpStream::connect(nodes[0].local_addr().expect("it listens")).expect("it accepts");
        client.write_all(b"ECHO").expect("open");
        client.read_exact(&mut [0; 4]).map(|()| client)
    };
    let crowd: Vec<TcpStream> = (0..520).map(|_| connect().expect("an answer")).collect();
    drop(crowd);
    nodes[0].stop();
}

#[test]
fn the_end_of_an_own_stream_leaves_an_incoming_stream_with_the_same_number_open() {
    const BYTES: u64 = 24 << 20;
    let (nodes, saw) = ship(BYTES);
    until("the first bytes", || look(&saw[1]).bytes > 0);
    post(&nodes[1], "shipper", 1);
    until("all bytes in both directions", || look(&saw[0]).bytes == 1 && look(&saw[1]).bytes == BYTES);
    nodes.iter().for_each(Handle::stop);
}
