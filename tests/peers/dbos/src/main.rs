//! Usage: `dbos-peer CLIENTS MILLISECONDS URL`. Prints the durable calls per second.
//!
//! A call is the cheapest durable work of DBOS: a workflow without steps, which stores an item of 256 B and its answer.
//! Unlike a call to an actor, it changes no state of a cart.

use dbos::{Config, DBOS};
use std::error::Error;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const ITEM_BYTES: usize = 256;
/// The pool opens its connections in this time.
const WARM_UP: Duration = Duration::from_millis(500);

async fn add(item: String) -> dbos::Result<usize> {
    Ok(item.len())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [clients, millis, url] = &arguments[..] else { return Err("usage: dbos-peer CLIENTS MILLISECONDS URL".into()) };
    let (clients, time): (u32, Duration) = (clients.parse()?, Duration::from_millis(millis.parse()?));
    let config = Config { app_version: Some("1".into()), max_connections: clients + 2, ..Config::new("peer", url) };
    let dbos = DBOS::new(config);
    let workflow = dbos.register_workflow("add", add)?;
    dbos.launch().await?;

    let (start, mut tasks) = (Instant::now() + WARM_UP, JoinSet::new());
    for _ in 0..clients {
        let workflow = workflow.clone();
        tasks.spawn(async move {
            let mut done: u32 = 0;
            while Instant::now() < start + time {
                workflow.run("Z".repeat(ITEM_BYTES)).await?;
                done += u32::from(Instant::now() > start);
            }
            dbos::Result::<u32>::Ok(done)
        });
    }
    let done: u32 = tasks.join_all().await.into_iter().sum::<dbos::Result<u32>>()?;
    println!("{}", f64::from(done) / start.elapsed().as_secs_f64());
    dbos.shutdown().await;
    Ok(())
}
