//! The example in the README of rust_net, an earlier program: it compiles and runs with the same calls.

use crate::node_api::DEADLINE;
use crate::process::Port;
use crate::wait::eventually;
use nodewright::node::{NodeClient, Security};
use std::process::{Child, Command, Stdio};

/// Tells the child process of the test which port it uses.
const PORT: &str = "TEST_RUST_NET_PORT";

/// The calls of the example, in the same order and form. The port is the only difference.
#[allow(deprecated, unused_variables, reason = "the program is as its author wrote it")]
#[rustfmt::skip]
fn program(port: u16) {
    use nodewright::node::{Join, MessageType, Node};
    use std::time::Duration;

    let mut node = Node::new("MyNode".to_string(), port, 5);

    node.has_faillure_detector(Duration::from_millis(5000), Duration::from_millis(5000))
        .on_receive_message(
            MessageType::UniformReliableDelivery,
            Box::new(|msg| println!("FROM USER: Triggering my callback")),
        )
        .has_uniform_reliable_delivery();

    node.start().join().expect("Failled Joining node handle");
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have ended
        let _ = self.0.wait();
    }
}

#[test]
fn the_example_of_rust_net_runs() {
    // The program runs until it is killed. So this test starts itself as another process, which runs the program.
    if let Some(port) = std::env::var(PORT).ok().and_then(|port| port.parse().ok()) {
        return program(port);
    }
    let port = Port::keep();
    let mut command = Command::new(std::env::current_exe().expect("this test"));
    command.args(["--exact", "rust_net::the_example_of_rust_net_runs"]).env(PORT, port.address.port().to_string());
    let mut child = Killed(command.stdout(Stdio::null()).spawn().expect("the test starts again"));
    let mut stats = None;
    eventually("the node answers", || {
        assert_eq!(child.0.try_wait().expect("ours"), None, "the program ended");
        let client = NodeClient::connect([port.address.to_string()], Security::LoopbackOnly);
        stats = client.ok().and_then(|mut client| client.collect_stats().ok());
        stats.is_some()
    });
    let stats = stats.expect("the node answers");
    assert!(stats["MyNode"]["components"]["uniform"].is_object(), "not within {DEADLINE:?}: {stats}");
}
