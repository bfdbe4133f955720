//! A web service whose handlers await the replicated map. One thread serves all requests, and none of them blocks it.
//!
//! `cargo run --example axum_service`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use nodewright::map::{Condition, MapHandle, Transaction, TxnOutcome};
use nodewright::{CallError, Node, start_together};
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;

const TIMEOUT: Duration = Duration::from_secs(30);

type Answer<T> = Result<T, (StatusCode, String)>;

/// Gives a name to the first client that asks for it, on whichever node.
async fn claim(State(map): State<MapHandle>, Path(name): Path<String>, owner: Bytes) -> Answer<StatusCode> {
    let claim = Transaction::default().when(Condition::Absent(name.clone().into())).put(name, owner);
    match map.commit_async(claim, TIMEOUT).await.map_err(unavailable)? {
        TxnOutcome::Done { .. } => Ok(StatusCode::CREATED),
        _ => Ok(StatusCode::CONFLICT),
    }
}

async fn owner(State(map): State<MapHandle>, Path(name): Path<String>) -> Answer<Bytes> {
    let found = map.get_async(name, TIMEOUT).await.map_err(unavailable)?;
    found.map(|entry| entry.value).ok_or((StatusCode::NOT_FOUND, "this name is free".into()))
}

/// The text of the error tells the client whether the request may have taken effect.
fn unavailable(error: CallError) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// Serves the map on a free port.
async fn serve(map: MapHandle) -> std::io::Result<SocketAddr> {
    let app = Router::new().route("/names/{name}", get(owner).put(claim)).with_state(map);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(address)
}

/// Two clients compete for one name, at different nodes.
fn run_clients(alpha: SocketAddr, beta: SocketAddr) -> Result<(), ureq::Error> {
    let client = ureq::Agent::config_builder().http_status_as_error(false).proxy(None).build().new_agent();
    let [alpha, beta] = [alpha, beta].map(|node| format!("http://{node}/names/toolbox"));
    println!("client 1 claims the name at alpha: {}", client.put(&alpha).send("client 1")?.status());
    println!("client 2 claims the name at beta: {}", client.put(&beta).send("client 2")?.status());
    let found = client.get(&beta).call()?;
    println!("beta names the owner: {} {}", found.status(), found.into_body().read_to_string()?);
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-axum-{}", std::process::id()));
    let nodes = ["alpha", "beta", "gamma"].map(|name| Node::new(name, 0, 2).has_replicated_log(dir.join(name)).take());
    let nodes = start_together(nodes)?;

    let served = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (alpha, beta) = (serve(nodes[0].map()).await?, serve(nodes[1].map()).await?);
        Ok(tokio::task::spawn_blocking(move || run_clients(alpha, beta)).await??)
    });

    nodes.iter().for_each(|node| node.stop());
    std::fs::remove_dir_all(dir)?;
    served
}
