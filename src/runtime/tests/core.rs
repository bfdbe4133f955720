//! Order, calls, timers, events, jobs, stop.

use super::*;
use crate::base::codec::BatchBuilder;
use crate::base::error::CallError;
use crate::base::event::{AnyEvent, Event, EventType};
use crate::component::Target;
use std::sync::{Arc, Mutex};

/// Values that components observed, in order.
type Seen<T> = Arc<Mutex<Vec<T>>>;

fn seen<T>() -> Seen<T> {
    Arc::default()
}

#[test]
fn a_call_is_answered_or_ends_at_its_deadline() {
    let handle = started(vec![little(named("adder"), || {
        |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(call, reply)) = input
                && call != 0
            {
                reply.send(Ok(call + 1), cx);
            }
            Ok(())
        }
    })]);
    assert_eq!(ask(&handle, "adder", 41), Ok(42));
    let begun = Instant::now();
    let late = ask_within(&handle, "adder", 0, Duration::from_millis(20));
    assert!(matches!(late, Err(CallError::TimedOut(_))));
    assert!(begun.elapsed() >= Duration::from_millis(20));
    assert!(matches!(ask(&handle, "nobody", 1), Err(CallError::Refused(_))));
    handle.stop();
    assert_eq!(ask(&handle, "adder", 41), Err(CallError::Stopping));
    assert_eq!(handle.send_input(Kind::of("adder"), ErasedInput::Stop), Err(Stopped));
}

#[test]
fn components_call_each_other_and_deadlines_are_kept() {
    let answers: Seen<String> = seen();
    let told = answers.clone();
    let asker = little(named("asker"), move || {
        let told = told.clone();
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Started(_) => {
                    for (call, to) in [(1, "answerer"), (0, "answerer"), (2, "nobody")] {
                        let answered = move |answer| Signal::Answered(call, None, answer);
                        // Only the call without an answer may reach its deadline.
                        let timeout = Duration::from_millis(if call == 0 { 10 } else { 120_000 });
                        cx.call_any(question(to, call), cx.now() + timeout, answered);
                    }
                }
                Input::Signal(Signal::Answered(call, _, answer)) => {
                    let text = match answer {
                        Ok(answer) => format!("{call}: {answer}"),
                        Err(error) => format!("{call}: {error}"),
                    };
                    told.lock().expect("not poisoned").push(text);
                }
                _ => {}
            }
            Ok(())
        }
    });
    let answerer = little(named("answerer"), || {
        |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(1, reply)) = input {
                reply.send(Ok(2), cx);
            }
            Ok(())
        }
    });
    let handle = started(vec![answerer, asker]);
    until("three answers", || answers.lock().expect("not poisoned").len() == 3);
    let mut answers = answers.lock().expect("not poisoned").clone();
    answers.sort();
    assert!(answers[0].starts_with("0: no answer within 10ms"), "{answers:?}");
    assert_eq!(answers[1], "1: 2");
    assert!(answers[2].starts_with("2: refused"), "{answers:?}");
    handle.stop();
}

#[test]
fn timers_fire_in_order_and_cancelled_ones_never() {
    let fired: Seen<u64> = seen();
    let told = fired.clone();
    let handle = started(vec![little(named("clock"), move || {
        let told = told.clone();
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Started(_) => {
                    cx.set_timer(3, Duration::from_millis(30));
                    cx.set_timer(1, Duration::from_millis(50));
                    cx.set_timer(2, Duration::from_millis(20));
                    cx.set_timer(4, Duration::from_millis(5));
                    cx.set_timer(1, Duration::from_millis(10)); // replaces the earlier timer 1
                    cx.cancel_timer(&4);
                }
                Input::Signal(Signal::Timer(n)) => told.lock().expect("not poisoned").push(n),
                _ => {}
            }
            Ok(())
        }
    })]);
    until("three timers", || fired.lock().expect("not poisoned").len() >= 3);
    handle.stop();
    assert_eq!(*fired.lock().expect("not poisoned"), [1, 2, 3]);
}

#[test]
fn a_timer_set_in_place_wakes_the_thread() {
    let fired: Seen<u64> = seen();
    let told = fired.clone();
    let manifest = Manifest { run_mode: RunMode::Inline, ..named("clock") };
    let handle = started(vec![little(manifest, move || {
        let told = told.clone();
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Signal(Signal::Asked(call, reply)) => {
                    cx.set_timer(call, Duration::from_millis(call));
                    reply.send(Ok(call), cx);
                }
                Input::Signal(Signal::Timer(n)) => told.lock().expect("not poisoned").push(n),
                _ => {}
            }
            Ok(())
        }
    })]);
    until("the first run", || handle.counters().wakes > 0);
    while handle.counters().in_place == 0 {
        ask(&handle, "clock", 2).expect("answered");
    }
    fired.lock().expect("not poisoned").clear();
    ask(&handle, "clock", 9).expect("answered");
    until("the timer", || fired.lock().expect("not poisoned").contains(&9));
    handle.stop();
}

/// The answer arrives while the calling component still runs further up the stack. That inline run must handle the
/// answer without waking the caller's thread.
#[test]
fn an_answer_to_a_run_in_place_wakes_no_thread() {
    let in_place = |name| Manifest { run_mode: RunMode::Inline, ..named(name) };
    let asker = little(in_place("asker"), || {
        |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Signal(Signal::Asked(call, reply)) => {
                    let answered = move |answer| Signal::Answered(call, Some(reply), answer);
                    let deadline = cx.now() + DEADLINE;
                    cx.call_any(question("answerer", call), deadline, answered);
                }
                Input::Signal(Signal::Answered(_, Some(reply), answer)) => reply.send(answer, cx),
                _ => {}
            }
            Ok(())
        }
    });
    let answerer = little(in_place("answerer"), || {
        |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(call, reply)) = input {
                reply.send(Ok(call + 1), cx);
            }
            Ok(())
        }
    });
    let handle = started(vec![answerer, asker]);
    // The thread start and the first deadline wake each component a few times.
    until("the components to come to rest", || {
        let wakes = handle.counters().wakes;
        (0..50).for_each(|n| assert_eq!(ask(&handle, "asker", n), Ok(n + 1)));
        handle.counters().wakes == wakes
    });
    handle.stop();
}

#[derive(Debug, PartialEq)]
struct Level(u64);

impl Event for Level {
    const NAME: &'static str = "level";
    const RETAINED: bool = true;
    fn retained_key(&self) -> u64 {
        self.0 / 100
    }
}

fn publisher() -> Factory {
    little(named("publisher"), || {
        |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(call, reply)) = input {
                cx.publish(Level(call));
                reply.send(Ok(0), cx);
            }
            Ok(())
        }
    })
}

#[test]
fn events_reach_hearers_and_retained_ones_late_subscribers() {
    let heard: Seen<u64> = seen();
    let told = heard.clone();
    let hearer = Manifest { subscribes: vec![EventType::of::<Level>()], ..named("hearer") };
    let hearer = little(hearer, move || {
        let told = told.clone();
        move |input: Input<'_, Little>, _: &mut Context<'_, Little>| {
            if let Input::Event(event) = input {
                told.lock().expect("not poisoned").extend(event.get::<Level>().map(|level| level.0));
            }
            Ok(())
        }
    });
    let handle = started(vec![publisher(), hearer]);
    for level in [1, 2, 100, 3] {
        ask(&handle, "publisher", level).expect("answered");
    }
    let late = handle.subscribe(EventType::of::<Level>());
    ask(&handle, "publisher", 4).expect("answered");
    let levels: Vec<u64> =
        (0..3).map(|_| late.recv_timeout(DEADLINE).expect("told").get::<Level>().expect("a level").0).collect();
    assert_eq!(levels, [3, 100, 4], "the newest of each key, then what follows");
    until("all heard", || *heard.lock().expect("not poisoned") == [1, 2, 100, 3, 4]);
    let incarnation = handle.subscribe(EventType::of::<NodeRestarted>());
    assert_eq!(
        incarnation.recv_timeout(DEADLINE).expect("retained").get::<NodeRestarted>().expect("a start event").new,
        handle.incarnation()
    );
    handle.stop();
    assert!(late.recv_timeout(DEADLINE).is_err(), "closed at the end");
}

#[test]
fn a_slow_subscriber_misses_the_oldest() {
    let handle = started(vec![publisher()]);
    let slow = handle.subscribe(EventType::of::<Level>());
    for level in 0..1500 {
        ask(&handle, "publisher", level).expect("answered");
    }
    let levels: Vec<u64> = slow.try_iter().filter_map(|event: AnyEvent| Some(event.get::<Level>()?.0)).collect();
    assert_eq!(levels, (476..1500).collect::<Vec<_>>());
    assert_eq!(handle.counters().events_missed, 476);
    handle.stop();
}

#[test]
fn jobs_bring_their_result_and_a_panic_brings_none() {
    let done: Seen<Option<u64>> = seen();
    let told = done.clone();
    let handle = started(vec![little(named("worker"), move || {
        let told = told.clone();
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Started(_) => {
                    cx.job(|| 42, |_, done| Signal::Done(done));
                    cx.job(|| panic!("a planted panic"), |_, done| Signal::Done(done));
                }
                Input::Signal(Signal::Done(done)) => told.lock().expect("not poisoned").push(done),
                _ => {}
            }
            Ok(())
        }
    })]);
    until("both jobs", || done.lock().expect("not poisoned").len() == 2);
    let mut done = done.lock().expect("not poisoned").clone();
    done.sort();
    assert_eq!(done, [None, Some(42)]);
    assert_eq!(handle.counters().job_panics, 1);
    handle.stop();
}

#[test]
fn requests_between_two_flushes_are_one_batch() {
    let batches: Seen<u32> = seen();
    let told = batches.clone();
    let below = little(named("below"), move || {
        let told = told.clone();
        move |input: Input<'_, Little>, _: &mut Context<'_, Little>| {
            if let Input::Request { batch, from, .. } = input {
                assert_eq!(from, Kind::of("above"));
                told.lock().expect("not poisoned").push(batch.count());
            }
            Ok(())
        }
    });
    let above = little(named("above"), || {
        |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(call, _)) = input {
                for n in 0..call {
                    cx.request(Kind::of("below"), Target::All, |out| out.extend_from_slice(&n.to_le_bytes()));
                }
            }
            Ok(())
        }
    });
    let handle = started(vec![below, above]);
    post(&handle, "above", 100);
    until("a batch", || *batches.lock().expect("not poisoned") == [100]);
    let mut batch = BatchBuilder::default();
    batch.push(|out| out.push(1));
    let batch = batch.take().expect("one message");
    let asked = handle.request(Kind::of("below"), Kind::of("above"), Target::All, batch, |incarnation| incarnation);
    assert_eq!(asked, Ok(handle.incarnation()));
    until("the user's batch", || *batches.lock().expect("not poisoned") == [100, 1]);
    handle.stop();
}

#[test]
fn the_order_of_each_producer_is_kept_in_place_and_not() {
    const PRODUCERS: u64 = 4;
    const EACH: u64 = 3_000;
    for run in [RunMode::Thread, RunMode::Inline] {
        let last: Arc<Mutex<[u64; PRODUCERS as usize]>> = Arc::default();
        let told = last.clone();
        let manifest = Manifest { run_mode: run, ..named("counter") };
        let handle = started(vec![little(manifest, move || {
            let told = told.clone();
            move |input: Input<'_, Little>, _: &mut Context<'_, Little>| {
                if let Input::Signal(Signal::Asked(call, _)) = input {
                    let (producer, n) = ((call >> 32) as usize, call & 0xffff_ffff);
                    let last = &mut told.lock().expect("not poisoned")[producer];
                    if *last + 1 != n {
                        return Err(Fault::Stop(format!("{n} came after {last} of producer {producer}")));
                    }
                    *last = n;
                }
                Ok(())
            }
        })]);
        std::thread::scope(|scope| {
            for producer in 0..PRODUCERS {
                let handle = &handle;
                scope.spawn(move || {
                    for n in 1..=EACH {
                        post(handle, "counter", producer << 32 | n);
                        if n % 64 == 0 {
                            std::thread::yield_now();
                        }
                    }
                });
            }
        });
        until("all handled", || *last.lock().expect("not poisoned") == [EACH; PRODUCERS as usize]);
        let counters = handle.counters();
        assert_eq!(counters.in_place > 0, run == RunMode::Inline, "{counters:?}");
        handle.stop();
        assert_eq!(handle.join(), Ok(()));
    }
}

/// Calls that arrive at `echo` must be 1, 2, 3, ... whatever thread runs its
/// caller, and so must the answers that come back.
#[test]
fn components_in_place_on_many_threads_keep_the_order_between_them() {
    const PRODUCERS: u64 = 4;
    const EACH: u64 = 2_000;
    let in_place = |name| Manifest { run_mode: RunMode::Inline, ..named(name) };
    let echo = little(in_place("echo"), || {
        let mut last = 0;
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(call, reply)) = input {
                last += 1;
                if call != last {
                    return Err(Fault::Stop(format!("echo got {call} for {last}")));
                }
                reply.send(Ok(call), cx);
            }
            Ok(())
        }
    });
    let answered = Arc::<Mutex<u64>>::default();
    let told = answered.clone();
    let caller = little(in_place("caller"), move || {
        let told = told.clone();
        let mut called = 0;
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Signal(Signal::Asked(..)) => {
                    called += 1;
                    ask_another(cx, "echo", called, DEADLINE);
                }
                Input::Signal(Signal::Answered(_, _, answer)) => {
                    let mut answered = told.lock().expect("not poisoned");
                    *answered += 1;
                    if answer != Ok(*answered) {
                        return Err(Fault::Stop(format!("{answer:?} came back for {answered}")));
                    }
                }
                _ => {}
            }
            Ok(())
        }
    });
    let handle = started(vec![echo, caller]);
    std::thread::scope(|scope| {
        for _ in 0..PRODUCERS {
            scope.spawn(|| {
                for n in 0..EACH {
                    post(&handle, "caller", n);
                    if n % 16 == 0 {
                        std::thread::yield_now();
                    }
                }
            });
        }
    });
    until("all answers", || *answered.lock().expect("not poisoned") == PRODUCERS * EACH);
    let counters = handle.counters();
    assert!(counters.in_place > 0 && counters.wakes > 0, "{counters:?}");
    handle.stop();
    assert_eq!(handle.join(), Ok(()));
}

/// An item must be handled even if it arrives just after another thread has drained the mailbox, while that thread
/// still runs the component.
#[test]
fn an_item_sent_at_the_end_of_a_run_in_place_is_not_forgotten() {
    const ROUNDS: usize = 100;
    let in_place = |name| Manifest { run_mode: RunMode::Inline, ..named(name) };
    let slow = little(in_place("slow"), || {
        |input: Input<'_, Little>, _: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(..)) = input {
                // Spin for a while, so that the caller's cell stays locked.
                let begun = Instant::now();
                while begun.elapsed() < Duration::from_micros(300) {
                    std::hint::spin_loop();
                }
            }
            Ok(())
        }
    });
    let handled = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let told = handled.clone();
    let caller = little(in_place("caller"), move || {
        let told = told.clone();
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(..)) = input {
                // The deadline is later than the test's, so its timer cannot wake the thread and hide the bug.
                ask_another(cx, "slow", 1, DEADLINE * 10);
                told.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
            }
            Ok(())
        }
    });
    let handle = started(vec![slow, caller]);
    let again = || post(&handle, "caller", 1);
    let all = |round: usize| handled.load(std::sync::atomic::Ordering::SeqCst) == 2 * round;
    std::thread::scope(|scope| {
        let (go, gone) = flume::bounded::<usize>(0);
        scope.spawn(move || gone.iter().for_each(|_| again()));
        for round in 1..=ROUNDS {
            go.send(round).expect("the other thread runs");
            again();
            until("both of this round", || all(round));
        }
    });
    handle.stop();
}

#[test]
fn a_stop_goes_from_top_to_bottom_and_drains() {
    let stopped: Seen<String> = seen();
    let part = |name: &'static str, below: Option<&'static str>| {
        let told = stopped.clone();
        little(named(name), move || {
            let told = told.clone();
            let mut handled = 0u64;
            move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
                match input {
                    Input::Signal(Signal::Asked(call, _)) => handled += call,
                    Input::Stop => {
                        told.lock().expect("not poisoned").push(format!("{name} {handled}"));
                        if let Some(below) = below {
                            ask_another(cx, below, 1000, DEADLINE);
                        }
                    }
                    _ => {}
                }
                Ok(())
            }
        })
    };
    let handle = started(vec![part("low", None), part("middle", Some("low")), part("high", Some("middle"))]);
    for _ in 0..50 {
        post(&handle, "high", 1);
        post(&handle, "low", 1);
    }
    handle.stop();
    assert_eq!(*stopped.lock().expect("not poisoned"), ["high 50", "middle 1000", "low 1050"]);
    assert_eq!(handle.counters().left_over, 0);
}

#[test]
fn inspect_and_explain_ask_all_components() {
    let quiet = || |_: Input<'_, Little>, _: &mut Context<'_, Little>| Ok(());
    let handle = started(vec![little(named("one"), quiet), little(named("two"), quiet)]);
    let names: Vec<_> = handle.inspect().into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["one", "two"]);
    let message =
        crate::base::id::MessageId { origin: handle.incarnation(), delivery: Kind::of("one"), batch: 1, index: 0 };
    assert!(handle.explain(message).is_empty());
    handle.stop();
    assert!(handle.inspect().is_empty());
}

#[test]
fn gathered_calls_keep_their_order_and_never_wait_for_their_own_run() {
    let counter = little(Manifest { run_mode: RunMode::Inline, ..named("counter") }, || {
        let mut count = 0;
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            if let Input::Signal(Signal::Asked(_, reply)) = input {
                count += 1;
                reply.send(Ok(count), cx);
            }
            Ok(())
        }
    });
    let (handle, mut expected) = (started(vec![counter]), 1..);
    // The last round has more calls than a mailbox has room for.
    for calls in [1, 20, 5000] {
        let (answers, runs): (Vec<_>, Vec<_>) =
            (0..calls).map(|_| handle.call_gathered(question("counter", 0), DEADLINE)).unzip();
        assert_eq!(runs.into_iter().flatten().count(), 1);
        for answer in answers {
            assert_eq!(Pending::<Ask>::new(answer).wait().ok(), expected.next());
        }
    }
    handle.stop();
}

#[test]
fn a_consumer_shows_its_progress_to_each_delivery() {
    let shown = seen();
    let told = shown.clone();
    let waiting = little(named("waiting"), move || {
        let told = told.clone();
        move |input: Input<'_, Little>, cx: &mut Context<'_, Little>| {
            match input {
                Input::Signal(Signal::Asked(..)) => {
                    let mut batch = BatchBuilder::default();
                    batch.push(|out| out.push(1));
                    let (via, batch) = (Kind::of("waiting"), batch.take().expect("one message"));
                    let id = crate::base::id::MessageId { origin: cx.me(), delivery: via, batch: 1, index: 0 };
                    let stamp = crate::component::Timestamps::default();
                    cx.deliver(Kind::of("eater"), crate::component::DeliveredBatch { id, via, stamp, batch });
                }
                Input::Consumed { channel, bytes } => told.lock().expect("not poisoned").push((channel, bytes)),
                _ => {}
            }
            Ok(())
        }
    });
    let eater = little(named("eater"), || |_: Input<'_, Little>, _: &mut Context<'_, Little>| Ok(()));
    let handle = started(vec![waiting, super::falls::feeder(Arc::default()), eater]);
    post(&handle, "waiting", 1);
    until("the end of the only batch", || shown.lock().expect("not poisoned").drain(..).any(|(_, bytes)| bytes > 0));
    until("a sign of progress", || {
        post(&handle, "feeder", 1);
        shown.lock().expect("not poisoned").first() == Some(&(Kind::of("eater"), 0))
    });
    handle.stop();
}
