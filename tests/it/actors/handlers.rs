//! What a handler can use, and what happens if it does not end.

use super::{List, NAMES, Order, SECOND, T, lists};
use crate::node_log::Directories;
use crate::wait;
use nodewright::actor::{Actor, ActorContext, Actors, TimerFailed};
use nodewright::error::Effect;
use nodewright::overview::Health;
use nodewright::protocol::overview::ReadOverview;
use nodewright::sim::{NodeIndex, World};
use nodewright::{CallError, Node};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;

const FIRST: NodeIndex = NodeIndex(0);

/// Counts the handlers whose results were kept.
#[derive(Serialize, Deserialize, Default)]
struct Worker(u64);

/// Counts the handlers that have begun.
type Begun = Arc<AtomicU64>;

#[derive(Serialize, Deserialize)]
enum Job {
    /// Reads one byte from this port, with a sleep, a socket and a task of Tokio.
    Fetch(u16),
    Later(Box<Job>),
    /// Waits for ever in the first so many runs.
    Hang(u64),
    /// The same with a sleep of Tokio.
    HangInTokio(u64),
    BlockPastDeadline,
    /// Waits once, and then blocks its thread until the test sets the count of runs to 0.
    BlockAfterWait,
    TimeLeft,
    /// Sets the timers with these numbers in their names, after so many seconds.
    Name(std::ops::Range<u32>, u64),
    Cancel(u32),
    Forget,
}

impl Actor for Worker {
    const NAME: &str = "worker";
    type Message = Job;
    type Answer = u64;

    async fn handle(&mut self, job: Job, cx: &mut ActorContext<Self>) -> u64 {
        self.0 += 1;
        let is_among_first = |runs: u64| cx.get::<Begun>().fetch_add(1, SeqCst) < runs;
        match job {
            Job::Fetch(port) => {
                tokio::time::sleep(SECOND / 1000).await;
                let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.expect("a server");
                let byte = stream.read_u8().await.expect("a byte");
                return tokio::spawn(async move { u64::from(byte) }).await.expect("a task");
            }
            Job::Later(job) => cx.set_timer("later", Duration::ZERO, *job),
            Job::Hang(runs) if is_among_first(runs) => std::future::pending().await,
            Job::HangInTokio(runs) if is_among_first(runs) => tokio::time::sleep(100 * T).await,
            Job::Hang(_) | Job::HangInTokio(_) => {}
            Job::BlockPastDeadline => std::thread::sleep(cx.time_left().expect("a deadline") + SECOND / 100),
            Job::BlockAfterWait => {
                tokio::time::sleep(SECOND / 10).await;
                is_among_first(0);
                wait::eventually("the end of the test", || cx.get::<Begun>().load(SeqCst) == 0);
            }
            Job::Name(numbers, after) => {
                numbers.for_each(|it| {
                    cx.set_named_timer(&format!("{it:0>900}"), Duration::from_secs(after), Job::Hang(0))
                });
            }
            Job::Cancel(number) => cx.cancel_named_timer(&format!("{number:0>900}")),
            Job::Forget => cx.forget(),
            Job::TimeLeft => return cx.time_left().map_or(0, |left| left.as_secs_f64().round() as u64),
        }
        self.0
    }
}

fn workers(begun: &Begun) -> Actors<Worker> {
    Actors::new(|_| Worker::default()).durable().shards(4).with(begun.clone())
}

fn world<A: Actor>(seed: u64, actors: impl Fn() -> Actors<A>) -> World {
    let mut world = World::new(seed);
    for name in NAMES {
        let mut node = Node::new(name, 0, 8);
        node.has_replicated_log(name).small_snapshots().has_overview().has_actors(actors());
        world.add_node(name, node.stack().expect("a valid node"));
    }
    world.run_for(5 * SECOND);
    world
}

fn ask(world: &mut World, job: Job) -> Result<u64, CallError> {
    world.block_on(world.handle(FIRST).actors::<Worker>().ask_async("key", job, T))
}

/// Runs a runtime on a thread of its own, and shuts it down when it is dropped.
struct Background {
    handle: tokio::runtime::Handle,
    _stop: tokio::sync::oneshot::Sender<()>,
}

impl Background {
    fn new() -> Self {
        Background::ending_with(drop)
    }

    fn ending_with(end: fn(Runtime)) -> Self {
        let runtime: Runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (handle, (_stop, stopped)) = (runtime.handle().clone(), tokio::sync::oneshot::channel());
        std::thread::spawn(move || {
            _ = runtime.block_on(stopped);
            end(runtime);
        });
        Background { handle, _stop }
    }

    fn build<A: Actor>(&self, dirs: &Directories, actors: Actors<A>) -> Node {
        let _entered = self.handle.enter();
        Node::new("alpha", 0, 8).has_replicated_log(dirs.path().join("alpha")).has_actors(actors).take()
    }
}

#[test]
fn handlers_and_tasks_use_the_runtime_in_which_their_node_was_built() {
    for threads in [0, 4] {
        let (dirs, tokio) = (Directories::new(), Background::new());
        let server = tokio.handle.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let port = server.local_addr().unwrap().port();
        let node = tokio.build(&dirs, workers(&Begun::default()).threads(threads)).start().unwrap();
        let serve = async move {
            tokio::time::sleep(SECOND / 1000).await;
            server.accept().await.unwrap().0.write_u8(7).await.unwrap();
        };
        node.node_handle().spawn(serve).unwrap();
        assert_eq!(node.actors::<Worker>().ask("key", Job::Fetch(port), T), Ok(7));
        node.stop();
    }
}

/// Reports its end from a task, as a connection of a pool does.
struct Pooled(std::sync::mpsc::Sender<()>);

impl Drop for Pooled {
    fn drop(&mut self) {
        let ended = self.0.clone();
        tokio::spawn(async move { ended.send(()) });
    }
}

impl Actor for Pooled {
    const NAME: &str = "pooled";
    type Message = ();
    type Answer = ();

    async fn handle(&mut self, (): (), _: &mut ActorContext<Self>) {}
}

#[test]
fn an_actor_is_dropped_in_the_runtime_when_it_rests_and_when_its_node_stops() {
    for (threads, rests) in [(0, true), (4, true), (0, false), (4, false)] {
        let (dirs, tokio, (ended, ends)) = (Directories::new(), Background::new(), std::sync::mpsc::channel());
        let actors = Actors::new(move |_| Pooled(ended.clone())).shards(1).threads(threads);
        let node =
            tokio.build(&dirs, actors.rest_after(if rests { SECOND / 10 } else { Duration::MAX })).start().unwrap();
        node.actors::<Pooled>().ask("key", (), T).unwrap();
        if !rests {
            node.stop();
        }
        assert_eq!(ends.recv_timeout(T), Ok(()), "{threads} threads, rests: {rests}");
        node.stop();
    }
}

#[test]
fn the_end_of_the_runtime_parks_no_timer() {
    let (dirs, tokio, begun) = (Directories::new(), Background::new(), Begun::default());
    let node = tokio.build(&dirs, workers(&begun).park_after(1)).start().unwrap();
    let failures = node.events::<TimerFailed>();
    node.actors::<Worker>().ask("key", Job::Later(Job::HangInTokio(1).into()), T).unwrap();
    wait::eventually("the timer runs", || begun.load(SeqCst) == 1);
    drop(tokio);
    assert!(failures.next_timeout(T).unwrap().retry_after.is_some());
    wait::eventually("the second run", || node.actors::<Worker>().state("key", T).unwrap().unwrap().0 == 2);
    assert!(node.node_handle().tokio().is_none());
    node.stop();
}

/// Says that its runtime has begun to shut down, and holds it there until the test ends.
struct SlowEnd(flume::Sender<()>, flume::Receiver<()>);

impl Drop for SlowEnd {
    fn drop(&mut self) {
        _ = self.0.send(());
        _ = self.1.recv();
    }
}

/// Its timer fails once the runtime shuts down.
#[derive(Serialize, Deserialize)]
struct Cancelled;

impl Actor for Cancelled {
    const NAME: &str = "cancelled";
    type Message = bool;
    type Answer = ();

    async fn handle(&mut self, is_timer: bool, cx: &mut ActorContext<Self>) {
        if !is_timer {
            return cx.set_timer("pay", Duration::ZERO, true);
        }
        _ = cx.get::<flume::Receiver<()>>().recv_async().await;
        panic!("a task of the handler is cancelled");
    }
}

#[test]
fn a_timer_that_fails_while_the_runtime_shuts_down_is_not_parked() {
    let (dirs, tokio) = (Directories::new(), Background::new());
    let ((begins, begun), (_release, released)) = (flume::unbounded(), flume::unbounded());
    // The runtime cancels the oldest task of each of its lists first.
    for end in (0..64).map(|_| SlowEnd(begins.clone(), released.clone())) {
        tokio.handle.spawn(async move {
            let _end = end;
            std::future::pending::<()>().await;
        });
    }
    let node =
        tokio.build(&dirs, Actors::new(|_| Cancelled).durable().park_after(1).shards(1).with(begun)).start().unwrap();
    let failures = node.events::<TimerFailed>();
    node.actors::<Cancelled>().ask("key", false, T).unwrap();
    drop(tokio);
    assert!(failures.next_timeout(T).unwrap().retry_after.is_some());
    node.stop();
}

#[test]
fn a_timer_that_fails_after_the_blocking_pool_has_closed_is_not_parked() {
    // A runtime with several threads closes its pool first, too.
    let (dirs, tokio) = (Directories::new(), Background::ending_with(|runtime| runtime.shutdown_timeout(10 * T)));
    let ((begins, begun), (_release, released)) = (flume::unbounded(), flume::unbounded());
    let (end, handle) = (SlowEnd(begins.clone(), released), tokio.handle.clone());
    handle.spawn_blocking(move || drop(end));
    begun.recv().unwrap();
    let node =
        tokio.build(&dirs, Actors::new(|_| Cancelled).durable().park_after(1).shards(1).with(begun)).start().unwrap();
    let failures = node.events::<TimerFailed>();
    node.actors::<Cancelled>().ask("key", false, T).unwrap();
    drop(tokio);
    wait::eventually("the pool is closed", || handle.block_on(handle.spawn_blocking(|| ())).is_err());
    begins.send(()).unwrap();
    assert!(failures.next_timeout(T).unwrap().retry_after.is_some());
    node.stop();
}

#[test]
fn a_timer_is_not_parked_if_the_runtime_ends_before_its_node_is_a_host() {
    let (dirs, runtime) = (Directories::new(), tokio::runtime::Builder::new_current_thread().build().unwrap());
    let actors = Actors::new(|_| Cancelled).durable().park_after(1).shards(1).with(flume::unbounded::<()>().1);
    let node = runtime.block_on(async {
        let mut node = Node::new("alpha", 0, 8);
        node.has_replicated_log(dirs.path().join("alpha")).has_overview().has_actors(actors).start().unwrap()
    });
    drop(runtime);
    let failures = node.events::<TimerFailed>();
    node.actors::<Cancelled>().ask("key", false, T).unwrap();
    assert!(failures.next_timeout(T).unwrap().retry_after.is_some());
    let verdict = || format!("{:?}", node.call(ReadOverview, T).unwrap().verdict);
    wait::state("the verdict names the runtime", verdict, |it| it.contains("Tokio runtime has shut down"));
    node.stop();
}

#[test]
fn a_missing_dependency_is_named() {
    let mut world = world(1, || Actors::new(|_| Worker::default()).durable().shards(4).with("text"));
    let error = ask(&mut world, Job::Hang(0)).unwrap_err().to_string();
    assert!(["Atomic", "&str", "Actors::with"].iter().all(|part| error.contains(part)), "{error}");
}

#[test]
#[ignore = "slow"]
fn a_handler_is_dropped_at_its_deadline_and_its_timer_runs_again() {
    for seed in 0..3 {
        let begun = Begun::default();
        let mut world = world(seed, || workers(&begun).deadline(10 * SECOND));
        assert_eq!(ask(&mut world, Job::TimeLeft), Ok(10));
        let (asked, error) = (world.now(), ask(&mut world, Job::Hang(1)).unwrap_err());
        assert!(error.effect() == Effect::Unknown && error.to_string().contains("deadline"), "{error}");
        assert_eq!(world.now().since(asked).as_secs(), 10);
        assert_eq!(ask(&mut world, Job::Later(Job::Hang(3).into())), Ok(2));
        world.run_for(30 * SECOND);
        assert_eq!(begun.load(SeqCst), 4, "one call, and three runs of the timer");
        assert_eq!(ask(&mut world, Job::Hang(0)), Ok(4), "the dropped runs have stored nothing");
    }
}

#[test]
fn a_handler_that_blocks_past_its_deadline_stores_nothing() {
    let (dirs, actors) = (Directories::new(), workers(&Begun::default()).deadline(SECOND / 10));
    let node =
        Node::new("alpha", 0, 8).has_replicated_log(dirs.path().join("alpha")).has_actors(actors).start().unwrap();
    let error = node.actors::<Worker>().ask("key", Job::BlockPastDeadline, T).unwrap_err();
    assert!(error.to_string().contains("deadline"), "{error}");
    assert!(node.actors::<Worker>().state("key", T).unwrap().is_none());
    node.stop();
}

#[test]
#[ignore = "slow"]
fn the_verdict_names_a_handler_that_takes_longer_than_expected() {
    for deadline in [None, Some(T)] {
        let mut world = world(1, || deadline.into_iter().fold(lists(), Actors::deadline));
        world.block_on(world.handle(FIRST).actors::<List>().tell_async("slow", Order::Wait(50), T)).unwrap();
        let verdicts = [20, 20, 20].map(|seconds| {
            world.run_for(seconds * SECOND);
            world.call(FIRST, ReadOverview, T).unwrap().verdict
        });
        let healths = [Health::Well, if deadline.is_some() { Health::Well } else { Health::Look }, Health::Well];
        assert_eq!(verdicts.each_ref().map(|it| it.health), healths, "{verdicts:?}");
        assert_eq!(format!("{verdicts:?}").contains("slow"), deadline.is_none(), "{verdicts:?}");
    }
}

#[test]
#[ignore = "slow"]
fn the_verdict_names_the_handler_that_blocks_and_not_one_that_waits_behind_it() {
    let (dirs, tokio, begun) = (Directories::new(), Background::new(), Begun::default());
    let node = tokio.build(&dirs, workers(&begun)).has_overview().start().unwrap();
    for (runs, key, job) in [(1, "waiter", Job::Hang(1)), (2, "blocker", Job::BlockAfterWait)] {
        node.actors::<Worker>().tell(key, job, wait::HANG).unwrap();
        wait::eventually(key, || begun.load(SeqCst) == runs);
    }
    let verdict = || format!("{:?}", node.overview().map(|it| it.verdict));
    wait::state("the blocker is named", verdict, |it| it.contains("blocker"));
    begun.store(0, SeqCst);
    node.stop();
}

#[test]
#[ignore = "slow"]
fn timers_have_names_from_run_time_and_any_number_can_be_forgotten() {
    let begun = Begun::default();
    let mut world = world(1, || workers(&begun));
    ask(&mut world, Job::Name(0..3, 5)).unwrap();
    ask(&mut world, Job::Cancel(1)).unwrap();
    world.run_for(10 * SECOND);
    assert_eq!(begun.swap(0, SeqCst), 2);

    assert!(ask(&mut world, Job::Name(0..1300, 30)).unwrap_err().to_string().contains("the limit is"));
    // Together, these names do not fit a command.
    [0..650, 650..1300].into_iter().for_each(|numbers| _ = ask(&mut world, Job::Name(numbers, 30)).unwrap());
    ask(&mut world, Job::Forget).unwrap();
    world.all().for_each(|node| world.crash(node));
    world.all().for_each(|node| world.restart(node, true));
    world.run_for(T);
    assert_eq!((begun.load(SeqCst), ask(&mut world, Job::Cancel(0)).unwrap()), (0, 1));
}

#[test]
#[ignore = "slow"]
fn an_idempotency_key_lives_as_long_as_its_setting_says() {
    for (minutes, runs) in [(10, 2), (40, 1)] {
        let mut world = world(1, || workers(&Begun::default()).key_life(minutes * T).lease(60 * T));
        let workers = world.handle(FIRST).actors::<Worker>();
        world.block_on(workers.ask_with_key_async("key", 7, Job::Cancel(0), T)).unwrap();
        for _ in 0..35 {
            world.all().for_each(|node| world.advance_clock(node, 64 * SECOND));
            world.run_for(SECOND / 2);
        }
        assert_eq!(world.block_on(workers.ask_with_key_async("key", 7, Job::Cancel(0), T)).unwrap(), runs);
    }
}
