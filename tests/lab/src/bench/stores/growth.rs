//! A store at its full size: memory, processor time and disk writes of the server.

use super::mongodb::{self, MongoDb};
use super::ours::{COLLECTION, Nodewright, put_all};
use super::peers::load;
use super::{Store, is_installed};
use crate::bench::Bench;
use crate::bench::figure::{Measurement, median};
use crate::bench::process_use::{ProcessUse, TICKS_PER_SECOND};
use crate::bench::rounds::{Measure, Measured, TimedSample};
use nodewright::service::documents::http::client::HttpClientRequest;
use serde_json::{Value, json};
use std::io::{self, Error};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

const MIB: f64 = (1 << 20) as f64;
/// Bytes of documents in one request.
const BATCH_BYTES: usize = 256 << 10;
/// The clients of the long run of writes.
const CLIENTS: usize = 64;

/// The documents of one run.
#[derive(Clone, Copy)]
struct Data {
    count: u64,
    size: usize,
}

impl Data {
    /// Returns the documents with these numbers in batches. Their ids come in no order. Each `version` differs.
    fn batches(self, numbers: Range<u64>, version: u64) -> impl Iterator<Item = Vec<Value>> {
        let document = move |number: u64| {
            let id = format!("{:016x}", (number % self.count).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let text = "x".repeat(self.size.saturating_sub(88));
            json!({ "_id": id, "city": format!("c{:03}", number % 1000), "number": number, "text": text, "version": version })
        };
        let (step, end) = ((BATCH_BYTES / self.size).clamp(1, 1000), numbers.end);
        numbers.step_by(step).map(move |first| (first..end.min(first + step as u64)).map(document).collect())
    }

    /// Fills a new store. Returns the server's processor time for each document, in microseconds.
    fn import(self, store: &Nodewright) -> io::Result<f64> {
        let (mut client, server) = (store.client(0), store.servers[0].used());
        let fill = || self.batches(0..self.count, 0).try_for_each(|batch| put_all(&mut client, batch));
        Ok(cpu_seconds(server, fill)? * 1e6 / self.count as f64)
    }
}

/// Returns the processor time that `server` uses during `work`, and at least one tick.
fn cpu_seconds(server: ProcessUse, work: impl FnOnce() -> io::Result<()>) -> io::Result<f64> {
    let before = server.cpu_seconds()?;
    work()?;
    Ok((server.cpu_seconds()? - before).max(1.0 / TICKS_PER_SECOND))
}

fn single(figure: &str, unit: &'static str, value: f64, roofline: f64) -> Measurement {
    Measurement {
        figure: figure.into(),
        value,
        unit,
        roofline,
        ratio: value / roofline,
        runs: 1,
        ..Measurement::default()
    }
}

/// Kills and starts the only node. Returns its processor time until it serves, in seconds.
fn restart(store: &mut Nodewright) -> io::Result<f64> {
    store.restart()?;
    store.bytes(0)?;
    Ok(store.servers[0].used().cpu_seconds()?.max(1.0 / TICKS_PER_SECOND))
}

impl Bench<'_> {
    /// Measures a store of one node with `count` documents. `earlier` is another program to compare restarts with.
    pub(in crate::bench) fn growth(
        &self,
        size: usize,
        count: u64,
        earlier: Option<&Path>,
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        let data = Data { count, size };
        let [mut whole, mut tenth] = [data, Data { count: count.div_ceil(10), size }].map(|data| {
            let import = move || data.import(&Nodewright::start("import", 1, None)?);
            Measure(move |_| Ok(TimedSample { value: import()?, p99_us: None }))
        });
        let imports = self.pair("growth import", &mut whole, &mut tenth)?;
        show(self.figure("growth import".into(), "us", 1, &imports));
        let mut store = Nodewright::start("growth", 1, None)?;
        self.terminal.progress(&format!("importing {count} documents"));
        data.import(&store)?;
        let state = store.bytes(0)? as f64 / MIB;
        let show_peak = |phase: &str, server: ProcessUse| {
            show(single(&format!("growth memory {phase}"), "MiB", server.resident_bytes_max()? as f64 / MIB, state));
            server.reset_peak()
        };
        show_peak("import", store.servers[0].used())?;
        self.restarts(data, imports.ours * count as f64 / 1e3, &mut store, earlier, show)?;
        self.scans(data, &store, show)?;

        self.terminal.progress("updating until three snapshots are written");
        store.servers[0].used().reset_peak()?;
        let (written, updated, interval) = updates(data, &store)?;
        show(single("growth written", "MiB", written / MIB, updated / MIB));
        show_peak("updates", store.servers[0].used())?;
        // The worst moment for a restart: the next snapshot is nearly due.
        data.batches(0..interval * 9 / 10, 0).try_for_each(|batch| put_all(&mut store.client(0), batch))?;
        restart(&mut store)?;
        show_peak("restart", store.servers[0].used())?;
        store.add_node()?;
        store.bytes(1)?;
        show_peak("sending", store.servers[0].used())?;
        show_peak("receiving", store.servers[1].used())?;
        drop(store);
        self.terminal.progress("updating three nodes, of which one falls behind");
        cluster_memory(data).map(show)?;
        self.terminal.progress_done();
        Ok(())
    }

    fn restarts(
        &self,
        data: Data,
        import_ms: f64,
        store: &mut Nodewright,
        earlier: Option<&Path>,
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        let Some(program) = earlier else {
            let seconds = (0..self.rounds).map(|_| restart(store)).collect::<io::Result<_>>()?;
            show(Measurement {
                runs: self.rounds,
                ..single("growth restart beside import", "ms", median(seconds) * 1e3, import_ms)
            });
            return Ok(());
        };
        let mut other = Nodewright::start("earlier", 1, Some(program))?;
        data.import(&other)?;
        let [mut ours, mut theirs] = [store, &mut other].map(|store| Measure(move |_| milliseconds(restart(store))));
        let paired = self.pair("growth restart", &mut ours, &mut theirs)?;
        show(self.figure("growth restart".into(), "ms", 1, &paired));
        Ok(())
    }

    /// Compares the processor time of a count that reads all documents.
    fn scans(&self, data: Data, store: &Nodewright, show: &dyn Fn(Measurement)) -> io::Result<()> {
        if !is_installed(mongodb::PROGRAM) {
            self.terminal.note("mongod is not installed, so scans are not measured");
            return Ok(());
        }
        let (peer, filter) = (MongoDb::start(1)?, json!({ "city": "c007", "version": { "$lt": 5 } }));
        let (mut client, mut other) = (store.client(0), peer.client()?);
        data.batches(0..data.count, 0).try_for_each(|batch| other.insert(batch))?;
        let request = HttpClientRequest::new("POST", format!("/v1/collections/{COLLECTION}/count"));
        let request = request.json(&json!({ "filter": filter, "max_examined": data.count })).idempotent();
        let mut count = || client.call(request.clone()).map(drop).map_err(Error::other);
        let mut ours = Measure(|_| milliseconds(cpu_seconds(store.servers[0].used(), &mut count)));
        let mut theirs = Measure(|_| milliseconds(cpu_seconds(peer.servers[0].used(), || other.count(&filter))));
        let paired = self.pair("MongoDB: scan", &mut ours, &mut theirs)?;
        show(self.figure("MongoDB: scan".into(), "ms", 1, &paired));
        Ok(())
    }

    /// Measures the longest wait of a small write beside a `$pull` of a tenth of an array of `objects`, and the elections.
    fn beside_pull(&self, objects: usize, test: &Value, program: Option<&Path>) -> io::Result<[f64; 2]> {
        let store = Nodewright::start("pull", 3, program)?;
        let (mut large, mut small) = (store.client(store.leader()?), store.connect()?);
        let path = format!("/v1/collections/{COLLECTION}/documents/large");
        let ten = String::from_iter((0..10).map(|value| format!(r#"{{"a":{value}}},"#)));
        let text = format!(r#"{{"list":[{}{{}}]}}"#, ten.repeat(objects / 10));
        let term = || store.client(0).status().map(|status| status["log"]["term"].as_f64().unwrap_or(0.0));
        let (first_term, mut waits, mut written) = (term().map_err(Error::other)?, Vec::new(), 0);
        for _ in 0..self.rounds {
            large.call(HttpClientRequest::new("PUT", path.clone()).body(text.clone())).map_err(Error::other)?;
            let patch = json!({ "$pull": { "list": { "a": test } } });
            let request = HttpClientRequest::new("PATCH", path.clone()).json(&patch);
            waits.push(std::thread::scope(|scope| {
                let (pull, mut longest) = (scope.spawn(|| large.call(request)), Duration::ZERO);
                while !pull.is_finished() {
                    let begun = Instant::now();
                    written += 1;
                    small.write(&written.to_string(), "")?;
                    longest = longest.max(begun.elapsed());
                }
                pull.join().map_err(|_| Error::other("the client panicked"))?.map_err(Error::other)?;
                io::Result::Ok(longest.as_secs_f64() * 1e3)
            })?);
        }
        Ok([median(waits), term().map_err(Error::other)? - first_term])
    }

    /// Compares the last tenth of `writes` through `HttpClient` with their first tenth.
    fn long_run(&self, writes: u64) -> io::Result<Measurement> {
        let store = Nodewright::start("long-run", 1, None)?;
        let (mut clients, mut rates, mut done) = (load(&store, CLIENTS, Some(""))?, Vec::new(), 0.0);
        while done < writes as f64 {
            self.terminal.progress(&format!("{done:.0} of {writes} writes"));
            let rate = clients.measure(self.time)?.value;
            done += rate * self.time.as_secs_f64();
            rates.push(rate);
        }
        self.terminal.progress_done();
        let tenth = rates.len().div_ceil(10);
        let [first, last] = [&rates[..tenth], &rates[rates.len() - tenth..]].map(|rates| median(rates.to_vec()));
        Ok(Measurement { clients: Some(CLIENTS), ..single("growth long run", "1/s", last, first) })
    }

    /// Measures the waits beside `$pull`, against `earlier` or else against an array of a tenth, and a long run of writes.
    pub(in crate::bench) fn growth_of_writes(
        &self,
        count: u64,
        earlier: Option<&Path>,
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        // Two million objects fill the largest document.
        let objects = 2 * count.min(1_000_000) as usize;
        let mut all_elections = 0.0;
        for (name, test) in [("value", json!(2)), ("range", json!({ "$gt": 8 }))] {
            let [wait, elections] = self.beside_pull(objects, &test, None)?;
            let [other, _] =
                self.beside_pull(if earlier.is_some() { objects } else { objects / 10 }, &test, earlier)?;
            let figure = format!("growth wait beside $pull of a {name}");
            show(Measurement { runs: self.rounds, ..single(&figure, "ms", wait, other) });
            all_elections += elections;
        }
        show(single("growth elections", "times", all_elections, 2.0 * self.rounds as f64));
        self.long_run(2 * count).map(show)
    }
}

fn milliseconds(seconds: io::Result<f64>) -> io::Result<TimedSample> {
    Ok(TimedSample { value: seconds? * 1e3, p99_us: None })
}

/// Returns the highest peak memory of three nodes while all documents are replaced twice. Each time, one node is down,
/// and then catches up beside further writes.
fn cluster_memory(data: Data) -> io::Result<Measurement> {
    let (mut store, mut peak) = (Nodewright::start("cluster", 3, None)?, 0);
    data.import(&store)?;
    let (mut client, most) = (store.client(0), data.count * 3 / 4);
    for version in 1..=2 {
        store.servers.pop();
        data.batches(0..most, version).try_for_each(|batch| put_all(&mut client, batch))?;
        store.add_node()?;
        data.batches(most..data.count, version).try_for_each(|batch| put_all(&mut client, batch))?;
        store.bytes(2)?;
        for server in &store.servers {
            peak = peak.max(server.used().resident_bytes_max()?);
        }
    }
    Ok(single("growth memory cluster", "MiB", peak as f64 / MIB, store.bytes(0)? as f64 / MIB))
}

/// Replaces documents from the end of one snapshot to the end of the second after it. Returns the bytes that went to the
/// disk, the bytes of the new documents, and the number of documents between two snapshots.
fn updates(data: Data, store: &Nodewright) -> io::Result<(f64, f64, u64)> {
    let (mut client, server) = (store.client(0), store.servers[0].used());
    let (mut newest, mut marks, mut documents) = (store.newest_snapshot()?, Vec::new(), 0);
    for batch in (1..).flat_map(|version| data.batches(0..data.count, version)) {
        documents += batch.len() as u64;
        put_all(&mut client, batch)?;
        let now = store.newest_snapshot()?;
        if std::mem::replace(&mut newest, now.clone()) != now {
            marks.push((server.written_bytes()?, documents));
        }
        if let [(written, first), _, (all_written, last)] = marks[..] {
            return Ok(((all_written - written) as f64, (last - first) as f64 * data.size as f64, (last - first) / 2));
        }
    }
    Err(Error::other("there are no documents to update"))
}
