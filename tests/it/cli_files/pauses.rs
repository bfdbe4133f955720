//! Requests that wait in the sockets of a paused server.

use super::Desk;
use crate::cli_serving::Server;
use nodewright::ring::Client;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::io::Write;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Runs `act` while the server is paused, and then gives the server time for its waiting requests.
fn while_paused(server: &Server, act: impl FnOnce()) {
    let pid = Pid::from_child(&server.0);
    kill_process(pid, Signal::STOP).expect("it runs");
    waitpid(Some(pid), WaitOptions::UNTRACED).expect("it stops");
    act();
    kill_process(pid, Signal::CONT).expect("it runs");
    sleep(2 * SECOND);
}

#[test]
fn a_ring_drops_the_requests_that_were_given_up() {
    let desk = Desk::new();
    let connected = Client::new([desk.ring.to_string()]).timeout(SECOND);
    crate::wait::eventually("the client has a connection", || connected.stat("note").is_ok());
    while_paused(&desk.servers[0], || {
        assert!(connected.delete("note").is_err());
        desk.check("echo late > late; ring push late --name note --timeout 1s", 3, "not known");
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
        sleep(11 * SECOND);
    });
    desk.check("docs export notes -", 0, "kept");
}
