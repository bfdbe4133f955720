//! A cluster-wide lock, built with conditional writes to the replicated map.
//!
//! `cargo run --example replicated_map`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::map::{Condition, Transaction, TxnOutcome};
use nodewright::{Node, start_together};
use std::error::Error;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-map-{}", std::process::id()));
    let nodes = ["alpha", "beta", "gamma"].map(|name| Node::new(name, 0, 2).has_replicated_log(dir.join(name)).take());
    let nodes = start_together(nodes)?;

    // All nodes want the lock at the same time. One of them gets it.
    let wanted: Vec<_> = nodes
        .iter()
        .map(|node| {
            let take =
                Transaction::default().when(Condition::Absent("lock".into())).put("lock", node.name().to_string());
            let node = node.clone();
            std::thread::spawn(move || (node.name().to_string(), node.map().commit(take, TIMEOUT)))
        })
        .collect();
    for thread in wanted {
        let (name, outcome) = thread.join().map_err(|_| "a thread panicked")?;
        match outcome? {
            TxnOutcome::Done { version } => println!("{name} has the lock, since entry {version} of the log"),
            _ => println!("{name} has to wait"),
        }
    }

    let holder = nodes[2].map().get("lock", TIMEOUT)?.ok_or("somebody has the lock")?;
    println!("gamma reads that {} has the lock", String::from_utf8_lossy(&holder.value));
    let release = Transaction::default().when(Condition::Version("lock".into(), holder.version)).delete("lock");
    let released = matches!(nodes[0].map().commit(release, TIMEOUT)?, TxnOutcome::Done { .. });
    println!("released: {released}");

    nodes.iter().for_each(|node| node.stop());
    std::fs::remove_dir_all(dir)?;
    if released { Ok(()) } else { Err("the lock had another version".into()) }
}
