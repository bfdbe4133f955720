//! A client that sends a frame byte by byte.

use super::{Server, work};
use crate::wait;
use bytes::Bytes;
use nodewright::component::{ComponentStack, Context, Input, NetComponent, StreamId, StreamInput, StreamOp};
use nodewright::error::Fault;
use nodewright::service::stego::service::frame::head;
use nodewright::service::stego::service::{TaskReply, TaskRequest};
use nodewright::sim::World;
use nodewright::stego::Steganography;
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn one_who_drips_delays_nobody() {
    let server = Server::start("drip", Steganography::default().request_timeout(5 * wait::HANG));
    let mut slow = begin_frame(&server);
    let done = server.client().embed(1, work(1, "meanwhile"), None).expect("is done");
    assert_eq!(done.wrong, 0);
    slow.write_all(b"x").expect("the connection is still open");
    assert_eq!(server.stats().cut, 0, "the task did not wait for the cut");
}

#[test]
fn one_who_drips_loses_the_socket() {
    let server = Server::start("drip-cut", Steganography::default().request_timeout(Duration::from_millis(400)));
    let mut slow = begin_frame(&server);
    wait::eventually("the connection is cut", || slow.write_all(b"x").is_err());
    wait::until("the cut is counted", || match server.client().ask(&server.address, &TaskRequest::Stats) {
        Ok(TaskReply::Stats(stats)) if stats.cut >= 1 => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn one_who_drips_is_cut_thirty_seconds_after_the_first_byte() {
    let mut world = World::new(1);
    let server = world.add_node("alpha", nodewright_lab::scenario::stego::stack("alpha", None));
    world.run_for(5 * SECOND);
    world.add_client("slow", ComponentStack::new(Dripper::default));
    for (seconds, cut) in [(29, 0), (2, 1)] {
        world.run_for(seconds * SECOND);
        let reply = world.call(server, TaskRequest::Stats, SECOND);
        assert!(matches!(&reply, Ok(TaskReply::Stats(stats)) if stats.cut == cut), "expected {cut} cuts: {reply:?}");
    }
}

fn begin_frame(server: &Server) -> TcpStream {
    let mut connection = TcpStream::connect(&server.address).expect("is reached");
    connection.write_all(&head(1 << 20)).expect("is written");
    connection
}

/// Begins a frame at `alpha`, and adds one byte each second while the connection is open.
#[derive(Default)]
struct Dripper(Option<StreamId>);

impl NetComponent for Dripper {
    const NAME: &'static str = "dripper";
    type Message = ();
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match (input, self.0) {
            (Input::Started(_), _) => _ = cx.open_stream(StreamOp::Connect { address: "alpha".into(), protocol: &[0] }),
            (Input::Stream { id, input: StreamInput::Writable(_) }, None) => {
                self.0 = Some(id);
                // Without a token, a client on another machine may begin only a short frame.
                cx.stream(id, StreamOp::Write(Bytes::copy_from_slice(&head(1000))));
                cx.set_timer((), SECOND);
            }
            (Input::Signal(()), Some(id)) => {
                cx.stream(id, StreamOp::Write("x".into()));
                cx.set_timer((), SECOND);
            }
            (Input::Stream { input: StreamInput::Reset(_), .. }, _) => self.0 = None,
            _ => {}
        }
        Ok(())
    }
}
