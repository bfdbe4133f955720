//! The loads for stored messages, and for states in PostgreSQL.

use super::super::clients;
use super::super::rounds::{Measured, TimedSample};
use super::shoppers::Cart;
use bytes::Bytes;
use nodewright::actor::{Actor, ActorContext, Actors, Store, StoreOrder};
use nodewright::{CallError, Running};
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
/// So many that a cart is back in the database before its next call.
pub(super) const RESTING_KEYS: u64 = 100_000;
/// The next cart to fill, and the next to wake. A process has one node.
static FILLED: AtomicU64 = AtomicU64::new(0);
static WOKEN: AtomicU64 = AtomicU64::new(0);

/// Keeps an item, and passes it on to the cart with its key.
#[derive(Serialize, Deserialize, Default)]
pub(super) struct Sender {
    items: u64,
    last: Bytes,
}

impl Actor for Sender {
    const NAME: &str = "sender";
    type Message = Option<Bytes>;
    type Answer = u64;

    async fn handle(&mut self, item: Option<Bytes>, cx: &mut ActorContext<Self>) -> u64 {
        if let Some(item) = item {
            let key = cx.key().to_owned();
            cx.send::<Cart>(&key, Some(item.clone()));
            (self.items, self.last) = (self.items + 1, item);
        }
        self.items
    }
}

pub(super) fn senders() -> Actors<Sender> {
    Actors::new(|_| Sender::default()).durable().sends_to::<Cart>()
}

/// Measures as [`clients::measure`] does. The time lasts until the carts have handled all messages.
pub(super) fn send(running: &Running, question: &str, payload: &Bytes) -> io::Result<String> {
    let key = |client: usize| format!("client {client}");
    let answer = clients::measure(question, |client| {
        let (senders, key, payload) = (running.actors::<Sender>(), key(client), payload.clone());
        move || senders.ask(&key, Some(payload.clone()), TIMEOUT).map(drop).map_err(io::Error::other)
    })?;
    let ended = Instant::now();
    for key in (0..question.split(' ').next().and_then(|it| it.parse().ok()).unwrap_or(0)).map(key) {
        let sent = running.actors::<Sender>().ask(&key, None, TIMEOUT).map_err(io::Error::other)?;
        while running.actors::<Cart>().ask(&key, None, TIMEOUT).map_err(io::Error::other)? != sent {
            if ended.elapsed() > TIMEOUT {
                return Err(io::Error::other(format!("{key} has not got its {sent} messages")));
            }
        }
    }
    let (rest, nanos) = answer.rsplit_once(' ').ok_or(io::ErrorKind::InvalidData)?;
    Ok(format!("{rest} {}", nanos.parse::<u128>().map_err(io::Error::other)? + ended.elapsed().as_nanos()))
}

/// Measures calls that go through the filled carts in a circle.
pub(super) fn wake(running: &Running, question: &str, payload: &Bytes) -> io::Result<String> {
    clients::measure(question, |_| {
        let (carts, payload) = (running.actors::<Cart>(), payload.clone());
        move || {
            let key = format!("cart {}", WOKEN.fetch_add(1, Ordering::Relaxed) % RESTING_KEYS);
            carts.ask(&key, Some(payload.clone()), TIMEOUT).map(drop).map_err(io::Error::other)
        }
    })
}

/// Fills carts until there are `count`, and waits until the database has them. Each has other bytes, which do not compress.
pub(super) fn fill(running: &Running, count: u64, payload: &Bytes) -> Result<(), CallError> {
    let carts = running.actors::<Cart>();
    let client = || {
        while let Ok(number) =
            FILLED.try_update(Ordering::Relaxed, Ordering::Relaxed, |it| (it < count).then_some(it + 1))
        {
            let mut item = payload.to_vec();
            fastrand::Rng::with_seed(number).fill(&mut item);
            carts.ask(&format!("cart {number}"), Some(item.into()), TIMEOUT)?;
        }
        Ok::<_, CallError>(())
    };
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..64).map(|_| scope.spawn(client)));
        threads.into_iter().try_for_each(|thread| thread.join().expect("a client does not panic"))
    })?;
    while carts.manage_store(StoreOrder::Look, TIMEOUT)?.states_in_log > 0 {
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

fn url() -> io::Result<String> {
    std::env::var("DATABASE_URL").map_err(|_| io::Error::other("set DATABASE_URL to an empty PostgreSQL database"))
}

/// Runs a program of PostgreSQL with this input, and returns its output.
fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let mut command = Command::new(program);
    let mut child = command.args(arguments).arg(url()?).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(text) } else { Err(io::Error::other(format!("{program} has failed: {text}"))) }
}

fn new_schema(name: &str, then: &str) -> io::Result<()> {
    let sql =
        format!("SET client_min_messages = error; DROP SCHEMA IF EXISTS {name} CASCADE; CREATE SCHEMA {name}; {then}");
    run("psql", &["--set=ON_ERROR_STOP=1"], &sql).map(drop)
}

/// Returns the store in a schema of the database. One node `empties` it first.
pub(super) fn schema(name: &str, empties: bool) -> io::Result<Store> {
    if empties {
        new_schema(name, "")?;
    }
    let url = url()?;
    Ok(Store::postgres(&format!("{url}{}options=-csearch_path%3D{name}", if url.contains('?') { '&' } else { '?' })))
}

/// Clients of pgbench that each update a row of their own, with a prepared statement.
pub(super) struct Updates(usize);

impl Updates {
    pub(super) fn prepare(clients: usize, size: usize) -> io::Result<Self> {
        let table = format!(
            "CREATE TABLE bench_plain.carts (id integer PRIMARY KEY, items bigint, last bytea);
             INSERT INTO bench_plain.carts SELECT id, 0, repeat('Z', {size})::bytea FROM generate_series(0, {clients}) AS id;"
        );
        new_schema("bench_plain", &table).map(|()| Updates(clients))
    }
}

impl Measured for Updates {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let (clients, seconds) = (format!("--client={}", self.0), format!("--time={}", time.as_secs().max(1)));
        let update = "UPDATE bench_plain.carts SET items = items + 1, last = last WHERE id = :client_id;";
        let report = run("pgbench", &["--no-vacuum", "--protocol=prepared", "--file=-", &clients, &seconds], update)?;
        let rate = report.split_once("tps = ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        Ok(TimedSample { value: rate.ok_or_else(|| io::Error::other(report))?, p99_us: None })
    }
}

/// The program of `tests/peers/dbos`.
const DBOS: &str = "dbos-peer";

/// Clients of DBOS that each run one workflow after the other.
pub(super) struct Workflows(usize);

impl Workflows {
    pub(super) fn prepare(clients: usize) -> io::Result<Self> {
        new_schema("dbos", "").map(|()| Workflows(clients))
    }
}

impl Measured for Workflows {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let rate = run(DBOS, &[&self.0.to_string(), &time.as_millis().to_string()], "")?;
        Ok(TimedSample { value: rate.trim().parse().map_err(io::Error::other)?, p99_us: None })
    }
}
