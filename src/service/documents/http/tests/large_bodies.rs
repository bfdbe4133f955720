//! The memory and the threads of large bodies.

use super::*;
use crate::service::documents::http::body::Budgets;
use crate::service::documents::http::{body, worker};
use crate::web::server::budget::SendBudget;
use crate::web::server::connections::Connections;
use axum::response::Response;
use http_body_util::BodyExt;

#[test]
fn an_upload_that_fills_the_budget_delays_only_large_requests() {
    let server = limited(|limits| limits.transit_bytes = 200_000);
    let (to, large) = (server.local_addr(), json!({ "a": "x".repeat(100_000) }).to_string());
    let add = |within: &str, body: &str| ask(to, "POST", &format!("/v1/collections/c/documents?within={within}"), body);
    let mut stalled = TcpStream::connect(to).expect("listens");
    write!(stalled, "POST /v1/batch HTTP/1.1\r\nhost: localhost\r\ncontent-length: 200000\r\n\r\n{large}")
        .expect("is sent");
    let refusal = (0..1000).map(|_| add("10ms", &large)).find(|(status, _)| *status != 201);
    refused(refusal.expect("the budget is full"), 503, "busy");
    assert_eq!(add("30s", "{}").0, 201);
    drop(stalled);
    assert_eq!(add("30s", &large).0, 201);
}

#[tokio::test]
async fn a_large_response_counts_until_its_bytes_are_dropped() {
    let budget = Budgets::new(1).responses;
    let count = |is_write| {
        body::count_response(Response::new(vec![0; SendBudget::ORDINARY_BYTES_MAX + 1].into()), &budget, is_write)
    };
    let unsent = count(false).await.expect("there is room").into_body().frame().await;
    assert_eq!(count(false).await.expect_err("there is no room").code, "busy");
    assert!(count(true).await.is_ok(), "a write never loses its result");
    drop(unsent);
    assert!(count(false).await.is_ok());
}

#[tokio::test]
async fn a_large_response_can_be_cut_off_until_its_bytes_are_dropped() {
    let connection = Connections::new(1, 0, Arc::default()).connected([127, 0, 0, 1].into());
    let unsent = async |condition: tokio::sync::oneshot::Receiver<()>| {
        let mut condition = Some(async { _ = condition.await });
        let once = move || condition.take().expect("the body has one piece");
        let response = body::cut_off(Response::new(vec![0; 1 << 20].into()), &connection, once);
        response.await.expect("a whole body").into_body().frame().await
    };
    let (mut first, condition) = tokio::sync::oneshot::channel();
    drop(unsent(condition).await);
    tokio::time::timeout(Duration::from_secs(30), first.closed()).await.expect("nobody waits for the condition");
    let (second, condition) = tokio::sync::oneshot::channel();
    let _unsent = unsent(condition).await;
    second.send(()).expect("the condition is awaited");
    assert_eq!(connection.serve(tokio::time::sleep(Duration::from_secs(30))).await, None);
}

#[tokio::test]
async fn small_work_continues_while_large_work_blocks_its_thread() {
    let (sender, receiver) = std::sync::mpsc::channel();
    let large = worker::run(async move {
        worker::move_if_large(usize::MAX).await;
        worker::move_if_large(usize::MAX).await; // a large request with a large answer
        Ok(receiver.recv_timeout(Duration::from_secs(30)))
    });
    let small = worker::run(async move {
        worker::move_if_large(worker::INLINE_BYTES_MAX).await;
        for _ in 0..10 {
            tokio::task::yield_now().await; // the large work goes first
        }
        Ok(sender.send(std::thread::current().id()))
    });
    assert_eq!(tokio::join!(large, small).0, Ok(Ok(std::thread::current().id())));
}

#[tokio::test]
async fn requests_and_watches_that_wait_too_long_to_compile_are_refused_and_counted() {
    use crate::web::server::meter::Load;
    let options = HttpOptions::default();
    let (meter, server) = (options.meter.clone(), serve(options));
    let (to, filter) = (server.local_addr(), "%7B%22a%22:%7B%22$regex%22:%22b%22%7D%7D");
    let other_request = crate::service::documents::http::worker::COMPILER.acquire().await;
    let count = ask(to, "POST", "/v1/collections/c/count?within=100ms", r#"{"filter":{"a":{"$regex":"b"}}}"#);
    let watch = ask(to, "GET", &format!("/v1/collections/c/watch?within=100ms&filter={filter}"), "");
    drop(other_request);
    refused(count, 503, "busy");
    refused(watch, 503, "busy");
    assert_eq!(meter.get(Load::Refused), 2);
}
