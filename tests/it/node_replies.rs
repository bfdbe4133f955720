//! Callbacks that answer, private messages, and the list of nodes that are online.

use super::node_api::{DEADLINE, collect, lone, mesh, texts};
use crate::wait::{self, eventually};
use nodewright::error::CallError;
use nodewright::node::{Message, MessageType, Node, Online, Running, SendError};
use nodewright::protocol::delivery::Delivery;
use nodewright::sim::World;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Answers what others broadcast.
fn thank(message: &Message) {
    if message.origin() != message.receiver() {
        message.reply("thank you").expect("sent");
    }
}

/// A node that thanks for broadcasts, and reports private and other messages.
fn polite<'a>(node: &'a mut Node, private: &Sender<String>, others: &Sender<String>) -> &'a mut Node {
    node.has_best_effort_delivery()
        .on_receive_message(MessageType::UniformReliableDelivery, |message| thank(&message))
        .on_receive_message(MessageType::PrivateMessage, texts(private))
        .on_receive_message(MessageType::BestEffortDelivery, texts(others))
}

#[test]
fn a_callback_answers_and_the_answer_is_private() {
    let ((private, answers), (others, broadcasts)) = (channel(), channel());
    let mesh = mesh(["alpha", "beta", "gamma"], |node| polite(node, &private, &others));
    eventually("all are connected", || mesh.0.iter().all(|node| node.peers().len() == 2));
    mesh.0[0].broadcast(Delivery::Uniform, "hello").expect("sent");
    assert_eq!(collect(&answers, 2), ["beta: thank you", "gamma: thank you"]);
    mesh.0[1].send("gamma", "a word for you").expect("sent");
    assert_eq!(collect(&answers, 1), ["beta: a word for you"]);
    mesh.0[1].broadcast(Delivery::BestEffort, "to all").expect("sent");
    assert_eq!(collect(&broadcasts, 3), ["beta: to all"; 3], "and no private message");
    assert_eq!(answers.recv_timeout(Duration::from_millis(50)), Err(RecvTimeoutError::Timeout));
}

#[test]
fn a_callback_answers_in_the_simulator() {
    let ((private, answers), (others, broadcasts)) = (channel(), channel());
    let mut world = World::new(5);
    let nodes = ["alpha", "beta", "gamma"].map(|name| {
        let stack = polite(&mut Node::new(name, 0, 2), &private, &others).stack().expect("it composes");
        world.add_node(name, stack)
    });
    world.run_for(Duration::from_secs(2));
    assert!(world.broadcast(nodes[0], Delivery::Uniform.kind(), "hello"));
    world.run_for(Duration::from_secs(5));
    assert_eq!(collect(&answers, 2), ["beta: thank you", "gamma: thank you"]);
    assert!(answers.try_recv().is_err() && broadcasts.try_recv().is_err());
}

#[test]
fn an_answer_after_the_node_has_stopped_is_refused() {
    let (sender, receiver) = channel();
    let node = lone(
        Node::new("alpha", 0, 1)
            .has_best_effort_delivery()
            .on_receive_message(MessageType::BestEffortDelivery, move |message| drop(sender.send(message))),
    );
    node.0[0].broadcast(Delivery::BestEffort, "hello").expect("sent");
    let message = receiver.recv_timeout(DEADLINE).expect("delivered");
    message.reply("while it runs").expect("sent, also from another thread");
    node.0[0].stop();
    eventually("the reply is refused", || message.reply("too late") == Err(SendError::Stopping));
}

/// A callback gets an error if it waits for messages that only its own thread could handle.
#[test]
fn a_callback_that_waits_for_its_own_answer_is_refused_and_does_not_hang() {
    let handle = Arc::new(OnceLock::<Running>::new());
    let (sender, receiver) = channel();
    let for_callback = handle.clone();
    let node = lone(Node::new("alpha", 0, 1).has_best_effort_delivery().on_receive_message(
        MessageType::BestEffortDelivery,
        move |_| {
            let node = for_callback.wait();
            let receipt = node.send("alpha", "to myself").expect("sent");
            drop(sender.send((receipt.wait(DEADLINE), node.call_service("alpha", "echo", Vec::new(), b"", DEADLINE))));
        },
    ));
    handle.set(node.0[0].clone()).expect("set once");
    node.0[0].broadcast(Delivery::BestEffort, "hello").expect("sent");
    let (waited, called) = receiver.recv_timeout(DEADLINE).expect("the callback returns");
    let refused_or_done = waited.is_ok() || matches!(waited, Err(CallError::Waiting { .. }));
    assert!(refused_or_done && matches!(called, Err(CallError::Refused(_))), "{waited:?} {called:?}");
}

#[test]
fn a_callback_that_runs_before_start_returns_can_send() {
    let (sender, receiver) = channel();
    let mut node = Node::new("alpha", 0, 1);
    let from_callbacks = node.sender();
    node.on_receive_message(MessageType::ReliableDelivery, texts(&sender)).on_event(move |online: &Online| {
        from_callbacks.broadcast(Delivery::Reliable, format!("online: {online}")).expect("sent, or kept for the start");
    });
    let _node = lone(&mut node);
    assert_eq!(collect(&receiver, 1), ["alpha: online: alpha"]);
}

#[test]
fn one_event_lists_all_nodes_that_are_online() {
    let mesh =
        mesh(["beta", "alpha", "gamma"], |node| node.has_failure_detector(wait::SILENCE, Duration::from_millis(100)));
    let lists = mesh.0[0].events::<Online>();
    let until = |wanted: &str| {
        let found = std::iter::from_fn(|| lists.next_timeout(DEADLINE)).find(|online| online.to_string() == wanted);
        assert!(found.is_some(), "no list is '{wanted}'");
    };
    until("alpha, beta, gamma");
    mesh.0[2].stop();
    until("alpha, beta");
    let late = mesh.0[0].events::<Online>().next_timeout(DEADLINE).expect("the last list is retained");
    assert_eq!(late.names().collect::<Vec<_>>(), ["alpha", "beta"]);
}

#[test]
fn a_typed_private_message_arrives_whichever_best_effort_delivery_carries_it() {
    use crate::node_messages::{Body, Described};
    let (heard, numbers) = channel();
    let mesh = mesh(["alpha", "beta"], |node| {
        let heard = heard.clone();
        node.has_delivery(Delivery::BestEffortFifo)
            .on::<Described<u64>>(Delivery::BestEffort, move |message| _ = heard.send(message.value.0))
    });
    eventually("they are connected", || mesh.0[0].peers().len() == 1);
    mesh.0[0].send_typed::<Described<u64>>("beta", &Body(7)).expect("sent");
    assert_eq!(numbers.recv_timeout(DEADLINE), Ok(7));
}
