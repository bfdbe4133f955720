//! A web service whose handlers await the replicated map. One thread serves all requests, and none of them blocks it.
//!
//! `cargo run --example axum_service`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use nodewright::map::{Condition, MapHandle, Transaction, TxnOutcome};
use nodewright::{CallError, Node, start_together};
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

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

/// Serves the map on a free port. With the default features of axum, `axum::serve(listener, app)` replaces the loop.
async fn serve(map: MapHandle) -> std::io::Result<SocketAddr> {
    let app = Router::new().route("/names/{name}", get(owner).put(claim)).with_state(map);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let app = TowerToHyperService::new(app.clone());
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), app));
        }
    });
    Ok(address)
}

/// Sends one request. Returns the status and the body of the response.
async fn request(to: SocketAddr, method: &str, body: &str) -> Result<String, Box<dyn Error>> {
    let mut stream = TcpStream::connect(to).await?;
    let head = format!("{method} /names/toolbox HTTP/1.1\r\nhost: {to}\r\nconnection: close");
    stream.write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("the response has no end of its head")?;
    Ok(format!("{} {body}", head.lines().next().unwrap_or_default().trim_start_matches("HTTP/1.1 ")))
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-axum-{}", std::process::id()));
    let nodes = ["alpha", "beta", "gamma"].map(|name| Node::new(name, 0, 2).has_replicated_log(dir.join(name)).take());
    let nodes = start_together(nodes)?;

    let served = tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let (alpha, beta) = (serve(nodes[0].map()).await?, serve(nodes[1].map()).await?);
        println!("client 1 claims the name at alpha: {}", request(alpha, "PUT", "client 1").await?);
        println!("client 2 claims the name at beta: {}", request(beta, "PUT", "client 2").await?);
        println!("beta names the owner: {}", request(beta, "GET", "").await?);
        Ok(())
    });

    nodes.iter().for_each(|node| node.stop());
    std::fs::remove_dir_all(dir)?;
    served
}
