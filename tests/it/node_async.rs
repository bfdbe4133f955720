//! Receipts, events and changes in asynchronous programs: with the smallest possible executor, and with tokio.

use super::node_api::{DEADLINE, lone, mesh, minority};
use nodewright::error::CallError;
use nodewright::node::{DeliveryStage, Node, Receipt};
use nodewright::protocol::delivery::Delivery;
use nodewright::protocol::membership::View;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

/// Wakes the thread that runs the task.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future on the current thread. A future that is never woken fails the test.
pub(crate) fn block_on<T>(task: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let (mut task, end) = (pin!(task), Instant::now() + DEADLINE);
    loop {
        if let Poll::Ready(result) = task.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        assert!(Instant::now() < end, "the task was not woken in time");
        std::thread::park_timeout(end.saturating_duration_since(Instant::now()));
    }
}

#[test]
fn a_receipt_is_a_future() {
    let mesh = mesh(["alpha", "beta", "gamma"], |node| node.has_uniform_reliable_delivery());
    block_on(async {
        let receipt = mesh.0[0].broadcast(Delivery::Uniform, "hello").expect("sent");
        assert!(receipt.clone().await.expect("delivered") >= DeliveryStage::Delivered);
        assert_eq!(receipt.stable().await, Ok(DeliveryStage::Stable));
        let again = receipt.await;
        assert_eq!(again, Ok(DeliveryStage::Stable), "the outcome does not change");
    });
}

#[test]
fn a_future_ends_when_the_node_stops() {
    let node = minority(&mut Node::new("alpha", 0, 1));
    let mut receipt = node.0[0].broadcast(Delivery::Uniform, "nobody acknowledges this").expect("sent");
    let mut cx = Context::from_waker(Waker::noop());
    assert!(Pin::new(&mut receipt).poll(&mut cx).is_pending());
    let (stopping, waiting) = (node.0[0].clone(), receipt.clone());
    std::thread::scope(|scope| {
        scope.spawn(move || stopping.stop());
        let outcome = block_on(waiting);
        assert!(matches!(outcome, Err(CallError::PeerGone(_))), "{outcome:?}");
    });
    assert!(matches!(Pin::new(&mut receipt).poll(&mut cx), Poll::Ready(Err(CallError::PeerGone(_)))));
}

#[test]
fn events_are_a_stream_that_ends_with_the_node() {
    let node = lone(Node::new("alpha", 0, 1).has_uniform_reliable_delivery());
    let mut views = node.0[0].events::<View>().into_stream();
    let view = block_on(views.next()).expect("the last event is retained");
    assert_eq!(&*view.voters[0].name, "alpha");
    node.0[0].stop();
    assert_eq!(block_on(async { while views.next().await.is_some() {} }), ());
}

#[cfg(feature = "documents")]
#[test]
fn changes_are_a_stream() {
    use nodewright::service::documents::ChangeKind;
    use nodewright::service::documents::api::Documents;
    let dir = std::env::temp_dir().join(format!("nodewright-async-{}", std::process::id()));
    let node = lone(Node::new("alpha", 0, 1).has_documents(Documents::from(&dir).collections(["people"])));
    let documents = node.0[0].documents().timeout(DEADLINE);
    let first = documents.insert("people", serde_json::json!({"_id": "ada"})).expect("new");
    let mut changes = documents.changes_after("people", first.index).into_stream();
    let later = documents.clone();
    std::thread::scope(|scope| {
        // The task waits before the change is made, or after: both ways have to wake it.
        scope.spawn(move || later.delete("people", "ada", None).expect("deleted"));
        let change = block_on(changes.next()).expect("the node runs").expect("no error");
        assert_eq!(change.what, ChangeKind::Deleted("ada".into()));
    });
    node.0[0].stop();
    assert!(block_on(changes.next()).is_none(), "the node has stopped");
    std::fs::remove_dir_all(dir).expect("it is this test's own");
}

/// Sends and waits on many tasks at once.
#[cfg(feature = "http")]
#[test]
fn receipts_and_events_work_with_tokio() {
    let mesh = mesh(["alpha", "beta"], |node| node.has_uniform_reliable_delivery());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let mut views = mesh.0[0].events::<View>().into_stream();
        tokio::time::timeout(DEADLINE, views.next()).await.expect("in time").expect("the node runs");
        let sent = (0..100).map(|n| mesh.0[0].broadcast(Delivery::Uniform, format!("message {n}")).expect("sent"));
        let tasks: Vec<_> =
            sent.map(|receipt: Receipt| tokio::spawn(tokio::time::timeout(DEADLINE, receipt))).collect();
        for task in tasks {
            task.await.expect("no panic").expect("in time").expect("delivered");
        }
    });
    let silent = minority(&mut Node::new("gamma", 0, 1));
    let receipt = silent.0[0].broadcast(Delivery::Uniform, "nobody acknowledges this").expect("sent");
    let waited = runtime.block_on(async { tokio::time::timeout(Duration::from_millis(20), receipt).await });
    assert!(waited.is_err(), "a runtime's timeout ends the wait");
}

#[test]
fn asynchronous_calls_keep_their_order_while_the_mailbox_is_full() {
    use nodewright::component::{Answers, Call, Context, NetComponent, Reply};
    /// Counts its calls, and waits in the first one.
    struct Counter(usize, flume::Receiver<()>);
    struct Count;
    impl Call for Count {
        type To = Counter;
        type Reply = usize;
        type Error = nodewright::CallError;
    }
    impl Answers<Count> for Counter {
        fn answer(&mut self, _: Count, reply: Reply<Count>, cx: &mut Context<'_, Self>) {
            _ = self.1.recv();
            self.0 += 1;
            reply.send(Ok(self.0), cx);
        }
    }
    impl NetComponent for Counter {
        const NAME: &'static str = "counter";
        type Message = ();
        type Signal = ();
    }
    let (gate, closed) = flume::bounded(0);
    let node = Node::new("alone", 0, 0).has_component(move || Counter(0, closed.clone())).start().expect("it starts");
    let mut calls = Vec::from_iter((0..3000).map(|_| Box::pin(node.node_handle().call_async(Count, DEADLINE))));
    let mut context = std::task::Context::from_waker(Waker::noop());
    assert!(calls.iter_mut().all(|call| call.as_mut().poll(&mut context).is_pending()));
    drop(gate);
    assert_eq!(node.node_handle().call(Count, DEADLINE), Ok(3001), "a blocking call comes after them");
    let counts = calls.into_iter().rev().map(|call| block_on(call).expect("answered"));
    assert!(counts.eq((1..=3000).rev()));
    node.stop();
}
