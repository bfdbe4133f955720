//! The calls of tasks that are ready together.

use super::*;
use crate::component::BoxedTask;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Poll, Waker};

/// Starts a node that answers each call, and the tasks, which become ready at the same moment.
fn with_tasks(tasks: impl FnOnce(Arc<Caller>) -> Vec<BoxedTask>) -> Handle {
    let echo = little(Manifest { run_mode: RunMode::Inline, ..named("echo") }, || {
        |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(number, reply)) = input {
                reply.send(Ok(number), cx);
            }
            Ok(())
        }
    });
    let handle = started(vec![echo]);
    let (caller, (open, gate)) = (Arc::new(Caller::new(handle.node())), flume::bounded::<()>(0));
    caller.spawn(Box::pin(async move { _ = gate.recv() })).expect("room");
    tasks(caller.clone()).into_iter().for_each(|task| caller.spawn(task).expect("room"));
    drop(open);
    handle
}

#[test]
fn ready_tasks_share_the_runs_of_a_component_although_one_is_never_idle() {
    let ((report, reports), is_done) = (flume::unbounded(), Arc::new(AtomicBool::new(false)));
    let handle = with_tasks(|caller| {
        let busy = || -> BoxedTask {
            let is_done = is_done.clone();
            Box::pin(std::future::poll_fn(move |cx| {
                cx.waker().wake_by_ref();
                if is_done.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }
            }))
        };
        let asking = |number| -> BoxedTask {
            let (caller, report) = (caller.clone(), report.clone());
            Box::pin(async move {
                let answered = caller.send_when_free(question("echo", number), DEADLINE).await;
                _ = report.send(Pending::<Ask>::new(answered).answer().await == Ok(number));
            })
        };
        [busy(), busy()].into_iter().chain((0..100).map(asking)).collect()
    });
    assert!((0..100).all(|_| reports.recv_timeout(DEADLINE) == Ok(true)));
    assert!(handle.counters().in_place < 20, "{:?}", handle.counters());
    is_done.store(true, SeqCst);
    handle.stop();
}

#[test]
fn an_executor_inside_a_task_gets_its_answer() {
    let (report, reports) = flume::unbounded();
    let handle = with_tasks(|caller| {
        let blocking = async move {
            let sending = std::pin::pin!(caller.send_when_free(question("echo", 7), DEADLINE));
            if let Poll::Ready(answered) = sending.poll(&mut std::task::Context::from_waker(Waker::noop())) {
                _ = report.send(Pending::<Ask>::new(answered).wait());
            }
        };
        vec![Box::pin(blocking), Box::pin(async {})]
    });
    assert_eq!(reports.recv_timeout(DEADLINE), Ok(Ok(7)));
    handle.stop();
}
