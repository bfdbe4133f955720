//! A bank on three nodes: your own replicated state machine, which survives a restart of all nodes.
//!
//! `cargo run --example bank`; `cargo test --example bank` checks it under simulated faults.
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::machine::{Applied, Consistency, StateMachine};
use nodewright::{Node, Running, start_together};
use serde::{Deserialize, Serialize};
use std::{collections::HashMap, error::Error, path::Path, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize, Default)]
struct Bank {
    balances: HashMap<String, u64>,
}

#[derive(Serialize, Deserialize, Clone, Debug)]
enum Order {
    Deposit { to: String, amount: u64 },
    Transfer { from: String, to: String, amount: u64 },
}

impl StateMachine for Bank {
    const NAME: &str = "bank";
    type Command = Order;
    type Output = Result<u64, String>; // the receiver's new balance

    fn apply(&mut self, _: Applied, order: Order) -> Self::Output {
        let (Order::Deposit { to, amount } | Order::Transfer { to, amount, .. }) = &order;
        let balance = |name| self.balances.get(name).copied().unwrap_or(0);
        balance(to).checked_add(*amount).ok_or("the balance would overflow")?;
        if let Order::Transfer { from, .. } = &order {
            let left = balance(from).checked_sub(*amount).ok_or(format!("{from} has too little"))?;
            self.balances.insert(from.clone(), left);
        }
        Ok(*self.balances.entry(to.clone()).and_modify(|balance| *balance += amount).or_insert(*amount))
    }
}

fn start(dir: &Path) -> Result<Vec<Running>, Box<dyn Error>> {
    let node = |name| Node::new(name, 0, 2).has_replicated_log(dir.join(name)).has_state_machine(Bank::default).take();
    Ok(start_together(["alpha", "beta", "gamma"].map(node))?)
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-bank-{}", std::process::id()));
    let nodes = start(&dir)?;
    nodes[0].machine::<Bank>().propose(Order::Deposit { to: "savings".into(), amount: 100 }, TIMEOUT)??;
    let transfer = Order::Transfer { from: "savings".into(), to: "rent".into(), amount: 70 };
    for node in &nodes {
        // The same key on three nodes: the money moves once.
        println!("{}: {:?}", node.name(), node.machine::<Bank>().propose_with_key(1, transfer.clone(), TIMEOUT)?);
    }
    println!("without the key: {:?}", nodes[1].machine::<Bank>().propose(transfer, TIMEOUT)?);
    nodes.iter().for_each(Running::stop);

    let nodes = start(&dir)?;
    let left = nodes[2].machine::<Bank>().read(Consistency::Linearizable, |bank| bank.balances["savings"], TIMEOUT)?;
    println!("after the restart, savings has {left}");
    nodes.iter().for_each(Running::stop);
    Ok(std::fs::remove_dir_all(dir)?)
}

#[test]
fn the_bank_survives_all_faults() {
    let check = nodewright::machine::check(Bank::default, |rng| {
        let (from, to, amount) = (rng.char('a'..='c').to_string(), rng.char('a'..='c').to_string(), rng.u64(1..100));
        if rng.bool() { Order::Deposit { to, amount } } else { Order::Transfer { from, to, amount } }
    });
    check.run(0..10);
}
