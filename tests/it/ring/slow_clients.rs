//! Clients that pause during a transfer must not block other clients, and can finish the transfer later.

use super::cluster::{Cluster, content};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

/// More clients than the node allows to hold buffers at the same time.
const SLOW: usize = 8;

#[test]
fn slow_readers_keep_nobody_waiting_and_get_the_whole_file() {
    let ring = Cluster::start(3, &[]);
    let big = content(24 << 20); // more than the buffers of two sockets
    ring.stores(0, "big", &big);
    let pull = |_| {
        let mut reader = ring.connect(0);
        reader.write_all(b"FILE PULL big\n").expect("taken");
        reader.read_exact(&mut [0; 1]).expect("the first byte");
        reader
    };
    let slow: Vec<TcpStream> = (0..SLOW).map(pull).collect();
    assert!(ring.pull(0, "big") == big, "a fast reader");
    ring.stores(0, "new", &big);
    for mut reader in slow {
        let mut rest = Vec::new();
        reader.read_to_end(&mut rest).expect("not reset");
        assert!(rest == big[1..], "{} bytes", rest.len());
    }
}

#[test]
fn slow_pushes_keep_nobody_waiting_and_are_stored() {
    let ring = Cluster::start(3, &[]);
    ring.stores(0, "first", b"the ring is up");
    let big = content(3 << 20);
    let begin = |number| {
        let mut pusher = ring.connect(0);
        pusher.write_all(format!("FILE PUSH {} slow-{number}\n", big.len()).as_bytes()).expect("taken");
        pusher.write_all(&big[..1000]).expect("taken");
        pusher
    };
    let slow: Vec<TcpStream> = (0..SLOW).map(begin).collect();
    ring.stores(0, "fast", &big);
    for mut pusher in slow {
        pusher.write_all(&big[1000..]).expect("taken");
        pusher.shutdown(Shutdown::Write).expect("half closed");
        let mut answer = String::new();
        pusher.read_to_string(&mut answer).expect("an answer");
        assert!(answer.ends_with("\nOK\n"), "{answer}");
    }
}

#[test]
fn long_pushes_take_turns_with_a_new_one() {
    let ring = Cluster::start(3, &[]);
    ring.stores(0, "first", b"the ring is up");
    let (block, has_ended) = (content(1 << 20), AtomicBool::new(false));
    let (running, all_running) = mpsc::channel();
    std::thread::scope(|scope| {
        let push = |number| {
            let (mut pusher, running) = (ring.connect(0), running.clone());
            let (block, has_ended) = (&block, &has_ended);
            scope.spawn(move || {
                pusher.write_all(format!("FILE PUSH {} long-{number}\n", 1 << 29).as_bytes()).expect("taken");
                (0..500).any(|sent| {
                    pusher.write_all(block).expect("taken");
                    // That is more than the sockets hold.
                    if sent == 12 {
                        running.send(()).expect("the test waits");
                    }
                    has_ended.load(Ordering::Relaxed)
                })
            })
        };
        let long: Vec<_> = (0..6).map(push).collect();
        drop(running);
        assert_eq!(all_running.iter().take(6).count(), 6);
        ring.stores(0, "new", &content(2 << 20));
        has_ended.store(true, Ordering::Relaxed);
        assert!(long.into_iter().all(|pusher| pusher.join().expect("no panic")), "the new push has waited for an end");
    });
}
