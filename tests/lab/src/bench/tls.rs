//! Compares the REST API with and without TLS. Each client keeps its connection.
//!
//! Two servers stand in front of one store of one node. The clients run in the same process, so both sides' encryption
//! counts. Stale reads do the least other work, and show the largest cost of TLS.

use super::clients;
use super::figure::Measurement;
use super::rounds::{Measure, Measured};
use super::{Bench, bytes};
use crate::certificates::Authority;
use nodewright::node::{Node, Running};
use nodewright::service::documents::http::client::HttpClientRequest;
use nodewright::service::documents::http::{HttpClient, HttpOptions, HttpServer};
use nodewright::web::HttpLimits;
use nodewright::web::tls::{ServerCertificate, TrustedRoots};
use serde_json::json;
use std::io::{self, Error};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const CLIENTS: usize = 16;
const PATIENCE: Duration = Duration::from_secs(60);
const DOCUMENTS: &str = "/v1/collections/bench/documents";

impl Bench<'_> {
    /// Measures reads and writes of documents with `size` bytes.
    pub(super) fn tls(&self, size: usize, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let dir = std::env::temp_dir().join(format!("nodewright-bench-tls-{}", std::process::id()));
        let node = Node::new("alone", 0, 1).has_documents(dir.join("store")).start().map_err(Error::other)?;
        let measured = self.with_and_without_tls(&node, &dir, size, show);
        node.stop();
        let _ = std::fs::remove_dir_all(&dir); // a temporary folder
        measured
    }

    fn with_and_without_tls(
        &self,
        node: &Running,
        dir: &Path,
        size: usize,
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        let authority = Authority::new(dir, "ca")?;
        let files = authority.issue("server", &["127.0.0.1"])?;
        let roots = TrustedRoots::load(&authority.files().cert).map_err(Error::other)?;
        let certificate = ServerCertificate::load(files.cert, files.key).map_err(Error::other)?;
        let (secure, plain) = (serve(node, Some(certificate))?, serve(node, None)?);
        let client = |scheme: &str, server: &HttpServer| {
            HttpClient::new([format!("{scheme}://{}", server.local_addr())]).trust(roots.clone()).timeout(PATIENCE)
        };
        let document = json!({ "text": "x".repeat(size.saturating_sub(24)) });
        let write = HttpClientRequest::new("PUT", format!("{DOCUMENTS}/a")).json(&document);
        let read = HttpClientRequest::new("GET", format!("{DOCUMENTS}/a")).query("level", "stale");
        client("http", &plain).create_collection("bench").map_err(Error::other)?;
        client("http", &plain).call(write.clone()).map_err(Error::other)?;
        for (name, request) in [("read", read), ("write", write)] {
            let figure = format!("tls {name} {}", bytes(size));
            let mut ours = rate(|| client("https", &secure), &request);
            let mut baseline = rate(|| client("http", &plain), &request);
            let paired = self.pair(&figure, &mut ours, &mut baseline)?;
            show(Measurement { p50_us: None, clients: Some(CLIENTS), ..self.figure(figure, "1/s", 1, &paired) });
        }
        Ok(())
    }
}

fn serve(node: &Running, certificate: Option<ServerCertificate>) -> io::Result<HttpServer> {
    // All clients have one address, whose rate limit would cap both sides alike.
    let limits = HttpLimits { requests_per_second: u32::MAX, ..HttpLimits::default() };
    let options = HttpOptions { certificate, limits, ..HttpOptions::default() };
    HttpServer::start(TcpListener::bind("127.0.0.1:0")?, options, Arc::new(node.clone()))
}

/// Measures requests per second. The connections last over all rounds.
fn rate(connect: impl Fn() -> HttpClient, request: &HttpClientRequest) -> impl Measured {
    let mut clients: Vec<HttpClient> = (0..CLIENTS).map(|_| connect()).collect();
    Measure(move |time: Duration| {
        clients::rate(&mut clients, time, |client| client.call(request.clone()).map(drop).map_err(Error::other))
    })
}
