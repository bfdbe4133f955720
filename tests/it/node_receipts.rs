//! Tests the receipts of broadcasts that make no progress.

use super::node_api::{DEADLINE, Mesh, mesh, minority};
use crate::wait::{self, eventually};
use nodewright::error::CallError;
use nodewright::node::{Node, start_together};
use nodewright::protocol::delivery::Delivery;
use std::time::Duration;

#[test]
fn a_broadcast_without_a_majority_says_so_and_has_an_id() {
    let node = minority(&mut Node::new("alpha", 0, 1));
    let node = &node.0[0];
    for _ in 0..3 {
        node.broadcast(Delivery::Uniform, "earlier").expect("sent");
    }
    let receipt = node.broadcast(Delivery::Uniform, "hello").expect("sent");
    wait::state("the message is under way", || receipt.id(), Option::is_some);
    let outcome = receipt.wait(Duration::from_millis(200));
    let Err(CallError::Waiting { reason, .. }) = outcome else { panic!("{outcome:?}") };
    assert!(reason.contains("no majority is connected: 1 of 2 voters store it (this node), 2 are needed"), "{reason}");
    let id = receipt.id().expect("it was broadcast");
    assert_eq!(id.origin, node.incarnation());
    let explained = node.explain(id);
    assert!(explained.contains("no majority is connected"), "{explained}");
    let next = node.broadcast(Delivery::Uniform, "next").expect("sent");
    eventually("the next message has the next id", || next.id().is_some_and(|next| next > id));
}

#[test]
fn a_receipt_names_the_node_that_lacks_the_delivery() {
    let alpha = Node::new("alpha", 0, 1).has_uniform_reliable_delivery().take();
    let beta = Node::new("beta", 0, 1).has_reliable_delivery().take();
    let mesh = Mesh(start_together([alpha, beta]).expect("they start"));
    eventually("they are connected", || mesh.0[0].peers().len() == 1);
    let receipt = mesh.0[0].broadcast(Delivery::Uniform, "hello").expect("sent");
    wait::state("the message is under way", || receipt.id(), Option::is_some);
    let outcome = receipt.wait(Duration::from_millis(200));
    let Err(CallError::Waiting { reason, .. }) = outcome else { panic!("{outcome:?}") };
    assert!(reason.contains("beta has no delivery uniform: add .has_delivery(Delivery::Uniform) there"), "{reason}");
}

#[test]
fn a_finished_broadcast_says_so_and_its_id_is_forgotten() {
    let mesh = mesh(["alpha", "beta"], |node| node.has_uniform_reliable_delivery());
    let receipt = mesh.0[0].broadcast(Delivery::Uniform, "hello").expect("sent");
    receipt.wait_stable(DEADLINE).expect("stable");
    assert_eq!(receipt.id(), None);
    assert_eq!(receipt.explain(), "all live nodes have the message");
}
