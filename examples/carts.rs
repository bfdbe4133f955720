//! Shopping carts as durable actors: any node reaches any cart, while nodes join and leave.
//!
//! `cargo run --example carts`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::topic::Topics;
use nodewright::{Node, Running, start_together};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, error::Error, path::Path, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize, Default)]
struct Cart {
    items: BTreeMap<String, u32>,
}

#[derive(Serialize, Deserialize)]
enum Order {
    Add(String),
    Count,
    CheckOut,
    Expire,
}

impl Actor for Cart {
    const NAME: &str = "cart";
    type Message = Order;
    type Answer = u32; // the number of items

    async fn handle(&mut self, order: Order, cx: &mut ActorContext<Self>) -> u32 {
        match order {
            Order::Add(item) => {
                *self.items.entry(item).or_default() += 1;
                cx.set_timer("expiry", Duration::from_secs(24 * 3600), Order::Expire);
            }
            Order::Count => {}
            Order::CheckOut => {
                let sale = format!("{} bought {:?}", cx.key(), self.items);
                if cx.node().topic::<String>("sales").publish_async(&sale).await.is_ok() {
                    cx.forget();
                }
            }
            Order::Expire => cx.forget(),
        }
        self.items.values().sum()
    }
}

fn shop(name: &str, dir: &Path) -> Node {
    let mut node = Node::new(name, 0, 64);
    node.has_replicated_log(dir.join(name)).has_topics(Topics::default());
    node.has_actors(Actors::new(|_key| Cart::default()).durable()).take()
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-carts-{}", std::process::id()));
    let nodes = start_together(["alpha", "beta", "gamma"].map(|name| shop(name, &dir)))?;
    let carts = nodes[0].actors::<Cart>();
    let fill = |item: &str| -> Result<(), Box<dyn Error>> {
        (0..100).try_for_each(|cart| carts.tell(&format!("cart {cart}"), Order::Add(item.into()), TIMEOUT))?;
        Ok(carts.flush(TIMEOUT)?)
    };
    fill("tea")?;

    // The new node takes over a quarter of the carts, and gives them back when it leaves.
    let delta = shop("delta", &dir).join(nodes[0].local_addr().map(|address| address.to_string())).start()?;
    println!("delta sees {} item in cart 7", delta.actors::<Cart>().ask("cart 7", Order::Count, TIMEOUT)?);
    fill("milk")?;
    delta.leave(TIMEOUT)?;

    let count = |cart| nodes[1].actors::<Cart>().ask(&format!("cart {cart}"), Order::Count, TIMEOUT);
    println!("all carts have {} items", (0..100).map(count).sum::<Result<u32, _>>()?);

    let sales = nodes[2].topic::<String>("sales").subscribe(TIMEOUT)?;
    carts.ask("cart 7", Order::CheckOut, TIMEOUT)?;
    println!("gamma hears: {}", sales.next_timeout(TIMEOUT).ok_or("no sale")??);
    nodes.iter().for_each(Running::stop);
    Ok(std::fs::remove_dir_all(dir)?)
}
