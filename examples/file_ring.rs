//! A ring that stores files on three nodes: push at one node, pull at another, delete, and bring back.
//!
//! `cargo run --example file_ring`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::{Node, start_together};
use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-ring-{}", std::process::id()));
    let nodes = ["alpha", "beta", "gamma"].map(|name| Node::new(name, 0, 2).has_ring(dir.join(name)).take());
    let nodes = start_together(nodes)?;
    let [alpha, beta, gamma] = [0, 1, 2].map(|n| nodes[n].ring());
    // Without a leader, a ring refuses a request after some seconds. On a busy machine, its start can take longer.
    for ring in [&alpha, &beta, &gamma] {
        (0..15).find_map(|_| ring.list("").ok()).ok_or("the ring has found no leader")?;
    }

    let stored = alpha.push("notes/today.txt", "buy bread")?;
    println!("version {} of {} bytes is stored in {} copies", stored.version, stored.size, stored.copies);
    println!("beta reads: {}", String::from_utf8_lossy(&beta.pull("notes/today.txt")?));

    gamma.delete("notes/today.txt")?;
    println!("after the deletion: {}", beta.pull("notes/today.txt").expect_err("the file is gone"));
    gamma.undo("notes/today.txt")?;
    for file in alpha.list("notes/")? {
        println!("{} is back, {} bytes", file.name, file.size);
    }

    nodes.iter().for_each(|node| node.stop());
    std::fs::remove_dir_all(dir)?;
    Ok(())
}
