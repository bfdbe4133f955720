//! Rates of requests: many at once against one at a time, and one encoding against the other.

use super::children::Child;
use super::rounds::{Measured, TimedSample};
use nodewright::id::NodeId;
use nodewright::{Encoding, MessageBody, Node, Running};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

const AT_ONCE: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The handlers. All return their request.
const SHORT: u16 = 1;
const CONCURRENT: u16 = 2;
/// Concurrent, and waits for 1 ms, as for a database.
const WAITING: u16 = 3;
/// Short, with the self-describing encoding.
const DESCRIBED: u16 = 4;

/// Requests to one handler, with a constant number in flight.
#[derive(Copy, Clone)]
pub(super) struct Load {
    handler: u16,
    pub(super) at_once: usize,
}

/// One figure: a load and its baseline.
#[derive(Copy, Clone)]
pub(super) struct Comparison {
    pub(super) name: &'static str,
    pub(super) ours: Load,
    pub(super) baseline: Load,
}

const fn concurrency(name: &'static str, handler: u16) -> Comparison {
    Comparison { name, ours: Load { handler, at_once: AT_ONCE }, baseline: Load { handler, at_once: 1 } }
}

pub(super) const COMPARISONS: [Comparison; 4] = [
    concurrency("64 at once", CONCURRENT),
    concurrency("64 at once, short handler", SHORT),
    concurrency("64 at once, 1 ms handler", WAITING),
    Comparison {
        name: "self-describing",
        ours: Load { handler: DESCRIBED, at_once: 1 },
        baseline: Load { handler: SHORT, at_once: 1 },
    },
];

/// A record with a few fields, because their names are what the self-describing encoding adds.
#[derive(Serialize, Deserialize)]
struct Order<const HANDLER: u16> {
    number: u64,
    customer: u32,
    urgent: bool,
    text: String,
}

impl<const HANDLER: u16> MessageBody for Order<HANDLER> {
    const KIND: &'static str =
        ["", "bench.short", "bench.concurrent", "bench.waiting", "bench.named"][HANDLER as usize];
    const ENCODING: Encoding = if HANDLER == DESCRIBED { Encoding::SelfDescribing } else { Encoding::Compact };
}

pub(super) fn add_handlers(node: &mut Node) {
    node.on_short_request::<Order<SHORT>, _>(|order| Ok(order.value))
        .on_short_request::<Order<DESCRIBED>, _>(|order| Ok(order.value))
        .on_concurrent_request::<Order<CONCURRENT>, _>(AT_ONCE, |order| Ok(order.value))
        .on_concurrent_request::<Order<WAITING>, _>(AT_ONCE, |order| {
            std::thread::sleep(Duration::from_millis(1));
            Ok(order.value)
        });
}

/// Handles `requests HANDLER AT_ONCE MS`. Replies with the number of answers and the elapsed nanoseconds.
pub(super) fn measure(question: &str, running: &Running, to: NodeId, size: usize) -> io::Result<String> {
    let numbers: Vec<u16> = question.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let keep_asking = match numbers[..] {
        [SHORT, _, _] => keep_asking::<SHORT>,
        [CONCURRENT, _, _] => keep_asking::<CONCURRENT>,
        [WAITING, _, _] => keep_asking::<WAITING>,
        [DESCRIBED, _, _] => keep_asking::<DESCRIBED>,
        _ => return Err(io::Error::other(format!("'{question}' is no question"))),
    };
    let begin = Instant::now();
    let answers = keep_asking(running, to, size, numbers[1].into(), begin + Duration::from_millis(numbers[2].into()))?;
    Ok(format!("{answers} {}", begin.elapsed().as_nanos()))
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Keeps `at_once` requests in flight until `end`, and waits for the last ones. Returns the number of answers.
fn keep_asking<const HANDLER: u16>(
    running: &Running,
    to: NodeId,
    size: usize,
    at_once: usize,
    end: Instant,
) -> io::Result<u64> {
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut cx = Context::from_waker(&waker);
    let mut order = Order::<HANDLER> { number: 0, customer: 4711, urgent: false, text: "x".repeat(size) };
    let mut open = VecDeque::new();
    loop {
        let asks_more = open.len() < at_once && (order.number == 0 || Instant::now() < end);
        let (number, mut answer) = if asks_more {
            order.number += 1;
            (order.number, running.request_async::<_, Order<HANDLER>>(to, &order, TIMEOUT))
        } else {
            let Some(oldest) = open.pop_front() else { return Ok(order.number) };
            oldest
        };
        match Pin::new(&mut answer).poll(&mut cx) {
            Poll::Ready(Ok(echo)) if echo.number == number => {}
            Poll::Ready(Ok(_)) => return Err(io::Error::other("the answer belongs to another request")),
            Poll::Ready(Err(error)) => return Err(io::Error::other(error)),
            Poll::Pending if asks_more => open.push_back((number, answer)),
            Poll::Pending => {
                open.push_front((number, answer));
                std::thread::park();
            }
        }
    }
}

/// Measures the answers per second that a child gets.
pub(super) struct RequestRate<'a> {
    pub(super) caller: &'a mut Child,
    pub(super) load: Load,
}

impl Measured for RequestRate<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let (Load { handler, at_once }, ms) = (self.load, time.as_millis().min(u16::MAX.into()));
        let [answers, nanos] = self.caller.numbers(&format!("requests {handler} {at_once} {ms}"))?;
        Ok(TimedSample { value: answers as f64 / (nanos as f64 / 1e9), p99_us: None })
    }
}
