//! The replicated map: a conditional write, a lock with a fencing token, and a key that ends with its lease.
//!
//! `cargo run --example replicated_map`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::map::{Condition, Transaction};
use nodewright::{Node, start_together};
use std::error::Error;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
/// A lock ends this long after its holder has died.
const TTL: Duration = Duration::from_secs(20);

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-map-{}", std::process::id()));
    let nodes = ["alpha", "beta", "gamma"].map(|name| Node::new(name, 0, 2).has_replicated_log(dir.join(name)).take());
    let nodes = start_together(nodes)?;
    let (alpha, beta) = (nodes[0].map(), nodes[1].map());

    // Only the first of two conditional writes is done.
    let create = |colour| Transaction::default().when(Condition::Absent("colour".into())).put("colour", colour);
    println!("alpha: {:?}", alpha.commit(create("green"), TIMEOUT)?);
    println!("beta: {:?}", beta.commit(create("red"), TIMEOUT)?);

    let lock = alpha.lock("report", TTL, TIMEOUT)?;
    lock.commit(Transaction::default().put("report/author", "alpha"), TIMEOUT)?;
    println!("alpha has the lock, so beta gets {:?}", beta.try_lock("report", TTL, TIMEOUT)?);
    let fenced = alpha.fenced(&lock.token());
    fenced.commit(Transaction::default().put("report/text", "all is well"), TIMEOUT)?;

    // The token and the leased key end with the lock.
    lock.release(TIMEOUT)?;
    let late = fenced.commit(Transaction::default().put("report/text", "too late"), TIMEOUT);
    println!("a late write: {}", late.err().ok_or("the late write was done")?);
    println!("the author: {:?}", beta.get("report/author", TIMEOUT)?);
    println!("released: {}", beta.try_lock("report", TTL, TIMEOUT)?.is_some());

    nodes.iter().for_each(|node| node.stop());
    Ok(std::fs::remove_dir_all(dir)?)
}
