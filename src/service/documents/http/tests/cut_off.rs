//! A node that runs, but has no majority.

use super::super::backend::{StoreBackend, StoreFuture};
use super::super::client::{HttpClient, HttpClientRequest};
use super::{Yes, ask, connect_from, raw, raw_on, refused, serve};
use crate::base::error::Effect;
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{Consistency, FencingToken, IdempotencyKey, ReplicaStatus};
use crate::service::documents::http::{HttpOptions, HttpServer};
use crate::service::documents::{
    CommandResult, DocumentError, QueryAnswer, StoreCommand, StoreQuery, StoreReadResult, WriteReceipt,
};
use crate::web::BearerToken;
use serde_json::Value;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// Refuses all that needs a majority when its time is over.
struct CutOff {
    /// Whether a watch can still begin.
    lists_collections: bool,
}

fn no_leader<T>(timeout: Duration) -> StoreFuture<T> {
    Box::pin(async move {
        tokio::time::sleep(timeout).await;
        Err(DocumentError::NotDone("there is no leader".into()))
    })
}

impl StoreBackend for CutOff {
    fn commit(
        &self,
        _: StoreCommand,
        _: Option<IdempotencyKey>,
        _: Option<FencingToken>,
        timeout: Duration,
    ) -> StoreFuture<WriteReceipt<CommandResult>> {
        no_leader(timeout)
    }

    fn ask(
        &self,
        question: StoreQuery,
        level: Consistency,
        timeout: Duration,
    ) -> StoreFuture<Option<StoreReadResult<QueryAnswer>>> {
        match question {
            StoreQuery::Watch(_) => Box::pin(async { Ok(None) }),
            StoreQuery::Collections if self.lists_collections => Yes.ask(question, level, timeout),
            _ => no_leader(timeout),
        }
    }

    fn outcome(&self, _: IdempotencyKey, timeout: Duration) -> StoreFuture<Option<WriteReceipt<CommandResult>>> {
        no_leader(timeout)
    }

    fn status(&self) -> StoreFuture<ReplicaStatus> {
        Box::pin(async { Ok(ReplicaStatus::default()) })
    }

    fn date(&self, timeout: Duration) -> StoreFuture<u64> {
        no_leader(timeout)
    }

    fn about(&self) -> Value {
        Yes.about()
    }

    fn name_of(&self, _: NodeId) -> Option<String> {
        None
    }

    fn remove(&self, _: NodeId, timeout: Duration) -> StoreFuture<()> {
        no_leader(timeout)
    }
}

fn serve_cut_off(options: HttpOptions, lists_collections: bool) -> HttpServer {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    HttpServer::start(listener, options, Arc::new(CutOff { lists_collections })).expect("serves")
}

#[test]
fn writes_and_reads_pass_a_node_without_a_majority() {
    let token = BearerToken::new("0123456789abcdef").expect("valid");
    let options = HttpOptions { token: Some(token.clone()), ..HttpOptions::default() };
    let servers = [serve_cut_off(options.clone(), false), serve(options)];
    let addresses = servers.each_ref().map(|it| it.local_addr().to_string());
    for (method, path) in [("PUT", "/v1/collections/a"), ("GET", "/v1/collections")] {
        let mut client = HttpClient::new(&addresses).token(token.clone()).timeout(Duration::from_secs(60));
        client.call(HttpClientRequest::new(method, path)).expect("the second node answers");
    }
}

#[test]
fn a_write_that_no_node_could_take_is_not_done() {
    let servers = [(); 2].map(|()| serve_cut_off(HttpOptions::default(), false));
    let addresses = servers.each_ref().map(|it| it.local_addr().to_string());
    let mut client = HttpClient::new(addresses);
    let problem = client.call(HttpClientRequest::new("PUT", "/v1/collections/a")).expect_err("no majority");
    assert_eq!(problem.state, Effect::NotDone, "{problem}");
}

#[test]
fn writes_that_find_no_turn_are_not_done_and_delay_neither_another_client_nor_the_status() {
    let mut options = HttpOptions::default();
    options.limits.connections = 1000;
    let server = serve_cut_off(options, true);
    let to = server.local_addr();
    let write = |within: &str| {
        format!("PUT /v1/collections/a?within={within} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
    };
    let hold = |_| {
        let mut stream = TcpStream::connect(to).expect("listens");
        stream.write_all(write("5m").as_bytes()).map(|()| stream).expect("is sent")
    };
    let is_queued = |stream| raw_on(stream, &write("20ms")).1.contains("too many other requests");
    let wait_until_queued = |wanted: bool| assert!((0..3000).any(|_| is_queued(connect_from(1, to)) == wanted));
    let held = Vec::from_iter((0..288).map(hold));
    wait_until_queued(true);
    refused(ask(to, "PUT", "/v1/collections/a?within=20ms", ""), 503, "connections");
    assert!(!is_queued(connect_from(2, to)));
    assert_eq!(ask(to, "GET", "/v1/status", "").0, 200);
    // The writes end with their clients, long before their deadline.
    drop(held);
    wait_until_queued(false);
}

#[test]
fn a_quiet_watch_ends_at_a_node_without_a_majority() {
    let server = serve_cut_off(HttpOptions::default(), true);
    let request = "GET /v1/watch HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n";
    let (status, events) = raw(server.local_addr(), request);
    assert!(status == 200 && events.contains("event: problem") && !events.contains("nothing new"), "{events}");
}
