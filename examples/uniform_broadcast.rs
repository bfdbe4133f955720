//! Uniform broadcast: if one node delivers a message, all correct nodes deliver it. A receipt reports when this
//! guarantee is met, and when all live nodes have the message.
//!
//! `cargo run --example uniform_broadcast`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::{Delivery, DeliveryStage, MessageType, Node, start_together};
use std::error::Error;
use std::sync::mpsc::channel;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

fn main() -> Result<(), Box<dyn Error>> {
    let (tell, told) = channel();
    let nodes = ["alpha", "beta", "gamma"].map(|name| {
        let tell = tell.clone();
        let mut node = Node::new(name, 0, 2);
        node.has_uniform_reliable_delivery();
        node.on_receive_message(MessageType::UniformReliableDelivery, move |message| {
            let _ = tell.send((name, message.to_string(), message.id()));
        });
        node
    });
    println!("{}\n", nodes[0].plan()?);
    let mesh = start_together(nodes)?;

    let receipt = mesh[0].broadcast(Delivery::Uniform, "to all or to none")?;
    println!("delivered by a majority: {:?}", receipt.wait(TIMEOUT)?);
    for _ in 0..3 {
        let (name, message, id) = told.recv_timeout(TIMEOUT)?;
        println!("{name} delivers {message}");
        if let (Some(id), "alpha") = (id, name) {
            println!("explained: {}", mesh[0].explain(id));
        }
    }
    let stable = receipt.wait_stable(TIMEOUT)?;
    println!("held by everyone: {stable:?}");

    mesh.iter().for_each(|node| node.stop());
    if stable == DeliveryStage::Stable { Ok(()) } else { Err("not stable".into()) }
}
