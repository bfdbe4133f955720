//! Components that panic.

use super::*;
use crate::base::codec::BatchBuilder;
use crate::base::error::CallError;
use crate::base::event::EventType;
use crate::base::id::MessageId;
use crate::component::{DeliveredBatch, Progress, Target, Timestamps};
use std::sync::{Arc, Mutex};

/// Adds up the numbers in its calls and replies with the sum. Panics on 13.
fn fragile(role: RestartPolicy) -> Factory {
    little(Manifest { restart_policy: role, ..named("fragile") }, || {
        let mut count = 0u64;
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(call, reply)) = input {
                assert_ne!(call, 13, "a planted panic");
                count += call;
                reply.send(Ok(count), cx);
            }
            Ok(())
        }
    })
}

#[test]
fn a_leaf_begins_anew_and_its_caller_is_told() {
    let handle = started(vec![fragile(RestartPolicy::RestartComponent)]);
    let incarnation = handle.incarnation();
    let restarted = handle.subscribe(EventType::of::<ComponentRestarted>());
    assert_eq!(ask(&handle, "fragile", 1), Ok(1));
    assert!(matches!(ask(&handle, "fragile", 13), Err(CallError::PeerGone(_))));
    assert_eq!(ask(&handle, "fragile", 5), Ok(5), "its state is gone");
    let event = restarted.recv_timeout(DEADLINE).expect("told");
    assert!(event.get::<ComponentRestarted>().expect("a restart").why.contains("planted panic"));
    assert_eq!(handle.incarnation(), incarnation);
    assert_eq!((handle.counters().restarts, handle.counters().panics), (1, 1));
    handle.stop();
}

#[test]
fn a_protocol_component_that_falls_ends_the_incarnation() {
    let handle = started(vec![fragile(RestartPolicy::RestartNode)]);
    let old = handle.incarnation();
    let incarnations = handle.incarnations();
    assert_eq!(ask(&handle, "fragile", 1), Ok(1));
    assert!(matches!(ask(&handle, "fragile", 13), Err(CallError::PeerGone(_))));
    let new = incarnations.recv_timeout(DEADLINE).expect("a restart");
    assert!(new.number > old.number && new.node == old.node);
    assert_eq!(ask(&handle, "fragile", 2), Ok(2));
    assert_eq!((handle.counters().incarnations, handle.counters().restarts), (2, 0));
    handle.stop();
}

#[test]
fn a_leaf_that_falls_too_often_takes_the_node_along_and_that_ends_too() {
    let handle = started(vec![fragile(RestartPolicy::RestartComponent)]);
    for _ in 0..6 {
        assert!(matches!(ask(&handle, "fragile", 13), Err(CallError::PeerGone(_))));
    }
    until("a restart", || handle.counters().incarnations == 2);
    assert_eq!(handle.counters().restarts, 5);
    let fell = std::thread::scope(|scope| {
        scope.spawn(|| while !matches!(ask(&handle, "fragile", 13), Err(CallError::Stopping)) {});
        handle.join()
    });
    let Err(ExitReason::FailedTooOften { why, .. }) = fell else { panic!("{fell:?}") };
    assert!(why.contains("fragile") && why.contains("planted panic"), "{why}");
}

/// On a call with n, delivers the numbers 1 to n as one batch to "eater". Counts
/// the bytes that were consumed; reports progress on its requests.
pub(super) fn feeder(fed: Arc<Mutex<(u64, u64)>>) -> Factory {
    little(named("feeder"), move || {
        let fed = fed.clone();
        let (mut delivered, mut bytes) = (0, 0);
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Signal(Signal::Asked(call, _)) => {
                    let mut batch = BatchBuilder::default();
                    (1..=call).for_each(|n| batch.push(|out| out.extend_from_slice(&n.to_le_bytes())));
                    let batch = batch.take().expect("a call of at least one");
                    fed.lock().expect("not poisoned").0 += batch.run().len() as u64;
                    let id = MessageId { origin: cx.me(), delivery: Kind::of("feeder"), batch: 1, index: 0 };
                    let batch = DeliveredBatch { id, via: Kind::of("feeder"), stamp: Timestamps::default(), batch };
                    cx.deliver(Kind::of("eater"), batch);
                }
                Input::Consumed { bytes, .. } => fed.lock().expect("not poisoned").1 += bytes,
                Input::Request { from, target, batch } => {
                    delivered += u64::from(batch.count());
                    bytes += batch.run().len() as u64;
                    let via = Kind::of("feeder");
                    let progress =
                        Progress { via, target, delivered, stable: delivered, released_bytes: bytes, failed: None };
                    cx.progress(from, progress);
                }
                _ => {}
            }
            Ok(())
        }
    })
}

#[test]
fn a_message_that_kills_twice_is_a_dead_letter_and_no_other_is_lost_or_doubled() {
    let eaten = Arc::<Mutex<Vec<(u32, u64)>>>::default();
    let fed = Arc::<Mutex<(u64, u64)>>::default();
    let told = eaten.clone();
    let eater = little(named("eater"), move || {
        let told = told.clone();
        let mut here = 0;
        move |input: Input<'_, Little>, _: &mut Context<'_, Little>| {
            if let Input::Delivered(delivered) = input {
                let n = u64::from_le_bytes(delivered.body.try_into().expect("eight bytes"));
                here += 1;
                assert!(n != 13 && here < 17, "a planted panic");
                told.lock().expect("not poisoned").push((delivered.id.index, n));
            }
            Ok(())
        }
    });
    let handle = started(vec![feeder(fed.clone()), eater]);
    post(&handle, "feeder", 33);
    until("the last of the batch", || eaten.lock().expect("not poisoned").last() == Some(&(32, 33)));
    let all: Vec<(u32, u64)> = (1..=33).filter(|n| *n != 13).map(|n| (n as u32 - 1, n)).collect();
    assert_eq!(*eaten.lock().expect("not poisoned"), all);
    // Two failures on 13, and one caused by the component's state. The retry of that message succeeds.
    assert_eq!((handle.counters().restarts, handle.counters().dead_letters), (3, 1));
    let dead = handle.dead_letters();
    assert_eq!((dead.len(), dead[0].component), (1, "eater"));
    assert!(dead[0].item.contains("index: 12") && dead[0].why.contains("planted panic"), "{dead:?}");
    until("all consumed", || {
        let (delivered, consumed) = *fed.lock().expect("not poisoned");
        delivered == consumed
    });
    handle.stop();
}

#[test]
fn a_component_made_anew_counts_its_requests_from_one() {
    let seen = Arc::<Mutex<Vec<(u64, u64)>>>::default();
    let told = seen.clone();
    let eater = little(named("eater"), move || {
        let told = told.clone();
        let mut asked = 0;
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Signal(Signal::Asked(13, _)) => panic!("a planted panic"),
                Input::Signal(Signal::Asked(call, _)) => {
                    for _ in 0..call {
                        asked = cx.request(Kind::of("feeder"), Target::All, |out| out.push(7));
                    }
                }
                Input::Progress(progress) if progress.delivered == asked => {
                    told.lock().expect("not poisoned").push((progress.delivered, progress.released_bytes));
                }
                _ => {}
            }
            Ok(())
        }
    });
    let handle = started(vec![feeder(Arc::default()), eater]);
    post(&handle, "eater", 5);
    until("the first report", || *seen.lock().expect("not poisoned") == [(5, 10)]);
    assert!(ask(&handle, "eater", 13).is_err());
    post(&handle, "eater", 2);
    until("the second report", || *seen.lock().expect("not poisoned") == [(5, 10), (2, 4)]);
    handle.stop();
}

#[test]
fn a_component_that_falls_at_its_start_ends_the_node_with_the_reason() {
    let handle = started(vec![little(named("hopeless"), || {
        |_: Input<'_, Little>, _: &mut Context<'_, Little>| Err(Fault::Broken("born broken".into()))
    })]);
    let fell = handle.join();
    assert!(matches!(&fell, Err(ExitReason::FailedTooOften { why, .. }) if why.contains("born broken")), "{fell:?}");
    assert_eq!(handle.join(), fell, "whoever asks is told");
}

#[test]
fn a_component_can_ask_for_the_stop_or_for_a_new_incarnation() {
    let asker = || {
        little(named("asker"), || {
            |input: Input<'_, Little>, _: &mut Context<'_, Little>| match input {
                Input::Signal(Signal::Asked(1, _)) => Err(Fault::Stop("enough".into())),
                Input::Signal(Signal::Asked(..)) => Err(Fault::Excluded("voted out".into())),
                _ => Ok(()),
            }
        })
    };
    let handle = started(vec![asker()]);
    let (old, incarnations) = (handle.incarnation(), handle.incarnations());
    assert!(matches!(ask(&handle, "asker", 2), Err(CallError::PeerGone(_))));
    assert!(incarnations.recv_timeout(DEADLINE).expect("a restart") > old);
    post(&handle, "asker", 1);
    assert_eq!(handle.join(), Err(ExitReason::Asked { component: "asker", why: "enough".into() }));
}
