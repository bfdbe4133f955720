//! An asynchronous program without a runtime: receipts are futures, events are streams.
//!
//! `cargo run --example async_program`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::{Delivery, Node, View, start_together};
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{Thread, current, park};

async fn program() -> Result<(), Box<dyn Error>> {
    let nodes = ["alpha", "beta", "gamma"].map(|name| Node::new(name, 0, 2).has_uniform_reliable_delivery().take());
    let mesh = start_together(nodes)?;

    let mut views = mesh[0].events::<View>().into_stream();
    while let Some(view) = views.next().await {
        println!("{} of {} nodes are connected", view.voters.len(), view.configured);
        if view.voters.len() == view.configured {
            break;
        }
    }

    let receipt = mesh[0].broadcast(Delivery::Uniform, "hello")?;
    println!("delivered: {:?}", receipt.clone().await?);
    println!("on all nodes: {:?}", receipt.stable().await?);
    mesh.iter().for_each(|node| node.stop());
    Ok(())
}

/// Runs a task on this thread. Programs with tokio or another runtime use that instead.
fn block_on<T>(task: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(current())));
    let mut task = pin!(task);
    loop {
        match task.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => park(),
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    block_on(program())
}
