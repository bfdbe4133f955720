//! Clients that pause during a transfer must not block other clients, and can finish the transfer later.

use super::cluster::{Cluster, content};
use rustix::process::{Signal, kill_process};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// More clients than the node allows to hold buffers at the same time.
const SLOW: usize = 8;

#[test]
#[ignore = "slow"]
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
    let (fast_ones_run, fast_ones_end) = flume::bounded::<()>(0);
    let read_slowly = |mut reader: TcpStream| {
        let mut rest = Vec::new();
        // The second half waits for their end, so they cannot succeed by waiting for this reader.
        while fast_ones_end.recv_timeout(Duration::from_secs(10)) == Err(flume::RecvTimeoutError::Timeout) {
            if rest.len() < big.len() / 2 {
                (&mut reader).take(1 << 20).read_to_end(&mut rest).expect("not reset");
            }
        }
        reader.read_to_end(&mut rest).expect("not reset");
        assert!(rest == big[1..], "{} bytes", rest.len());
    };
    std::thread::scope(|scope| {
        let _running = fast_ones_run;
        (0..SLOW).map(pull).for_each(|reader| _ = scope.spawn(move || read_slowly(reader)));
        assert!(ring.pull(0, "big") == big, "a fast reader");
        ring.stores(0, "new", &big);
    });
}

#[test]
#[ignore = "slow"]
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
    let (fast_one_runs, fast_one_ends) = flume::bounded::<()>(0);
    let push_slowly = |mut pusher: TcpStream| {
        let mut sent = 1000;
        // A silent client is disconnected. As for the readers, the second half waits for the fast one.
        while fast_one_ends.recv_timeout(Duration::from_secs(10)) == Err(flume::RecvTimeoutError::Timeout) {
            let end = (sent + (128 << 10)).min(big.len() / 2);
            pusher.write_all(&big[sent..end]).expect("taken");
            sent = end;
        }
        pusher.write_all(&big[sent..]).expect("taken");
        pusher.shutdown(Shutdown::Write).expect("half closed");
        let mut answer = String::new();
        pusher.read_to_string(&mut answer).expect("an answer");
        assert!(answer.ends_with("\nOK\n"), "{answer}");
    };
    std::thread::scope(|scope| {
        let _running = fast_one_runs;
        (0..SLOW).map(begin).for_each(|pusher| _ = scope.spawn(move || push_slowly(pusher)));
        ring.stores(0, "fast", &big);
    });
}

#[test]
#[ignore = "slow"]
fn long_pushes_take_turns() {
    const MIB_MAX: u64 = 64;
    let ring = Cluster::start(3, &[]);
    ring.stores(0, "first", b"the ring is up");
    let (block, sent) = (content(1 << 20), [const { AtomicU64::new(0) }; 12]);
    let all = || sent.iter().map(|mib| mib.load(Ordering::Relaxed));
    // The sockets of a push that waits take less than 12 MiB.
    let goes_on = || all().any(|mib| mib < 12) && all().all(|mib| mib < MIB_MAX);
    let pushers = sent.each_ref().map(|_| ring.connect(0));
    std::thread::scope(|scope| {
        for (number, (mut pusher, sent)) in pushers.iter().zip(&sent).enumerate() {
            let block = &block;
            scope.spawn(move || {
                pusher.write_all(format!("FILE PUSH {} long-{number}\n", 1 << 27).as_bytes()).expect("taken");
                while goes_on() && pusher.write_all(block).is_ok() {
                    sent.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        // With slow holders, no push gives up its place because it waits for its client.
        let deadline = std::time::Instant::now() + Duration::from_secs(300);
        while goes_on() && std::time::Instant::now() < deadline {
            for signal in [Signal::STOP, Signal::CONT] {
                [1, 2].into_iter().for_each(|node| kill_process(ring.pid(node), signal).expect("it runs"));
                std::thread::sleep(Duration::from_millis(if signal == Signal::STOP { 90 } else { 30 }));
            }
        }
        pushers.iter().for_each(|pusher| _ = pusher.shutdown(Shutdown::Both));
    });
    assert!(all().all(|mib| mib >= 12), "a push has waited while another went on: {sent:?}");
}
