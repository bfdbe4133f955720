//! Usage: `hiqlite-peer NODE SIZE FOLDER PORT..`, with two ports for each node. Nodes count from 1, and the first leads.
//!
//! A call is the cheapest write that hiqlite replicates: it replaces one value of `SIZE` bytes in the cache, without SQL.
//! It returns when a majority has synced its log. All other settings are the defaults, so the links are not encrypted.

use hiqlite::{CacheVariants, Client, LogSync, Node, NodeConfig};
use peer_child::{Result, measure, serve};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Values;

impl CacheVariants for Values {
    fn hiqlite_cache_index(&self) -> usize {
        0
    }

    fn hiqlite_cache_variants() -> &'static [(usize, &'static str)] {
        &[(0, "Values")]
    }
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, size, folder, ports @ ..] = &arguments[..] else {
        return Err("usage: hiqlite-peer NODE SIZE FOLDER PORT..".into());
    };
    let nodes: Vec<Node> = Vec::from_iter((1..).zip(ports.as_chunks::<2>().0).map(|(id, ports)| Node {
        id,
        addr_raft: format!("127.0.0.1:{}", ports[0]),
        addr_api: format!("127.0.0.1:{}", ports[1]),
    }));
    let (size, voters): (usize, usize) = (size.parse()?, nodes.len());
    let config = NodeConfig {
        node_id: id.parse()?,
        nodes,
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        data_dir: format!("{folder}/hiqlite-{id}").into(),
        wal_sync: LogSync::Immediate,
        secret_raft: "only for loopback".into(),
        secret_api: "only for loopback".into(),
        ..NodeConfig::default()
    };
    let runtime: Runtime = Runtime::new()?;
    let client: Client = runtime.block_on(hiqlite::start_node_with_cache::<Values>(config))?;
    serve(|question| match question {
        ["clients", clients, millis] => runtime.block_on(async {
            await_lead(&client, voters).await?;
            let client: Client = client.clone();
            let put = move |_| {
                let client: Client = client.clone();
                async move { Ok(client.put_bytes(Values, "value", vec![0x5a; size], None).await?) }
            };
            measure(clients, millis, put).await
        }),
        _ => Err(format!("{question:?} is no question").into()),
    })
}

/// Waits until this node leads all voters. The first node starts alone, and would then measure a cluster of one.
async fn await_lead(client: &Client, voters: usize) -> Result<()> {
    let begin: Instant = Instant::now();
    loop {
        let metrics = client.metrics_cache().await?;
        if metrics.current_leader == Some(metrics.id) && metrics.membership_config.voter_ids().count() == voters {
            return Ok(());
        }
        if begin.elapsed() > PATIENCE {
            return Err(format!("this node does not lead {voters} voters: {metrics}").into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
