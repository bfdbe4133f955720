//! A document store of three nodes in one process: write at one, read at another,
//! follow the changes at the third.
//!
//! ```text
//! cargo run --example documents
//! ```
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::documents::{Documents, Filter, Find, IndexSpec, Patch};
use nodewright::{Node, start_together};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

#[derive(Serialize, Deserialize, Debug)]
struct Person {
    #[serde(rename = "_id")]
    id: String,
    name: String,
    born: u32,
}

fn person(id: &str, name: &str, born: u32) -> Person {
    Person { id: id.into(), name: name.into(), born }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-example-{}", std::process::id()));
    let nodes = ["alpha", "beta", "gamma"].map(|name| {
        Node::new(name, 0, 5).has_documents(Documents::from(dir.join(name)).collections(["people"])).take()
    });
    let nodes = start_together(nodes)?;
    let [alpha, beta, gamma] = [0, 1, 2].map(|n| nodes[n].documents().timeout(Duration::from_secs(30)));

    // Subscribe to all later changes at the third node.
    let changes = gamma.changes("people")?;

    alpha.create_index("people", IndexSpec::over(["born"]))?;
    let ada = alpha.insert("people", person("ada", "Ada", 1815))?;
    println!("ada is stored on {} nodes, at index {}", ada.synced, ada.index);
    beta.upsert("people", person("alan", "Alan", 1912))?;

    // A read on any node sees all acknowledged writes.
    let alan: Option<Person> = gamma.get("people", "alan")?;
    println!("{alan:?}");
    let old = Filter::parse(&json!({ "born": { "$lt": 1900 } }))?;
    for person in gamma.iter::<Person>("people", Find::matching(old)) {
        println!("born before 1900: {}", person?.name);
    }
    println!("{} people in all", beta.iter::<Person>("people", Find::all()).count());

    // The patch succeeds only if the document still has this revision.
    let patch = Patch::parse(&json!({ "$push": { "known_for": "notes" } }))?;
    let patched = beta.patch("people", "ada", patch.clone(), Some(ada.value.revision))?;
    let again = beta.patch("people", "ada", patch, Some(ada.value.revision));
    println!("patched at {}; with the old revision: {}", patched.index, again.expect_err("it has a new one"));

    for change in changes.take(3) {
        println!("changed: {:?}", change?.what);
    }
    nodes.iter().for_each(|node| node.stop());
    std::fs::remove_dir_all(dir)?;
    Ok(())
}
