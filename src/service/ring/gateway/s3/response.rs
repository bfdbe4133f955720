//! Builds responses.

use super::super::bodies::{ResponseBody, whole};
use super::super::headers::{set, time_of};
use super::error::{S3Error, S3Result};
use super::xml::Xml;
use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::channel::Channel;
use hyper::{StatusCode, header};
use std::fmt::Display;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub(super) type Response = hyper::Response<ResponseBody>;

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
/// How long `with_keepalive` waits before it sends status 200 and spaces. Work that ends sooner gets its real status.
/// This is longer than a node waits for a majority.
const STATUS_WITHIN: Duration = Duration::from_secs(10);
/// Interval of the spaces that keep the client waiting after that.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(whole(Bytes::new()));
    *response.status_mut() = status;
    response
}

fn with_xml(body: ResponseBody) -> Response {
    let mut response = Response::new(body);
    set(response.headers_mut(), header::CONTENT_TYPE, "application/xml");
    response
}

pub(super) fn of_xml(xml: Xml) -> Response {
    with_xml(whole(DECLARATION.to_owned() + &xml.into_text()))
}

fn error_xml(error: &S3Error) -> Xml {
    Xml::new("Error").with("Code", error.code).with("Message", &error.message)
}

pub(super) fn of_error(error: &S3Error) -> Response {
    let mut response = of_xml(error_xml(error));
    *response.status_mut() = error.status;
    response
}

/// Answers with the result of `work`. If that takes long, the client gets status 200 and spaces first, so that it goes on
/// waiting. An error then stands in the body, as S3 defines it for copies and completions.
pub(super) async fn with_keepalive(work: impl Future<Output = S3Result<Xml>> + Send + 'static) -> S3Result<Response> {
    let mut work = Box::pin(work);
    match timeout(STATUS_WITHIN, &mut work).await {
        Ok(result) => result.map(of_xml),
        Err(_) => Ok(with_spaces(work)),
    }
}

fn with_spaces(mut work: impl Future<Output = S3Result<Xml>> + Send + Unpin + 'static) -> Response {
    let (mut sender, body) = Channel::new(1);
    // The body owns the task, so the work is cancelled as soon as the client disconnects. Otherwise it could finish
    // late, and overwrite that client's next write.
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut filler = DECLARATION;
        while sender.send_data(Bytes::from_static(filler.as_bytes())).await.is_ok() {
            if let Ok(result) = timeout(KEEPALIVE_INTERVAL, &mut work).await {
                let text = result.unwrap_or_else(|error| error_xml(&error)).into_text();
                return drop(sender.send_data(text.into()).await);
            }
            filler = " ";
        }
    });
    let keeping_task = move |frame| {
        let _owned = &task;
        frame
    };
    with_xml(body.map_frame(keeping_task).boxed_unsync())
}

/// Formats milliseconds since 1970 for XML. Rounds down to whole seconds, because clients compare the result with
/// `Last-Modified`.
pub(super) fn timestamp(ms: u64) -> impl Display {
    humantime::format_rfc3339_millis(time_of(ms / 1000 * 1000))
}

/// Returns the owner of a bucket, an object or an upload. This server has only one.
pub(super) fn owner(element: &'static str) -> Xml {
    Xml::new(element).with("ID", "nodewright").with("DisplayName", "nodewright")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_work_ends_with_its_body_before_the_next_space() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        runtime.block_on(async {
            let (running, watched) = flume::bounded::<()>(0);
            let mut response = with_spaces(Box::pin(async move {
                let _running = running;
                std::future::pending().await
            }));
            assert!(response.body_mut().frame().await.is_some() && !watched.is_disconnected());
            drop(response);
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            assert!(watched.is_disconnected());
        });
    }
}
