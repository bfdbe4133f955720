//! A child process that runs a node with a document store, and clients on its own threads.

use super::child::serve;
use super::clients::measure;
use super::figure::quantile;
use super::process_use::ProcessUse;
use nodewright::id::NodeId;
use nodewright::node::{Node, Running};
use nodewright::service::documents::api::{Documents, DocumentsHandle, WriteBatch};
use nodewright::service::documents::query::{Filter, Patch, Sort};
use nodewright::service::documents::{DOCUMENT_BYTES_MAX, Document, Find, FindAndUpdate, IndexSpec, Write};
use serde_json::{Value, json};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Timeout for each operation of a run.
const PATIENCE: Duration = Duration::from_secs(60);
const COLLECTION: &str = "bench";
/// Documents that reads choose from.
const READ_FROM: u64 = 10_000;

/// Arguments of a measured document store node.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Index of this node's port in `ports`
    #[arg(long)]
    index: usize,
    /// Ports of all nodes
    #[arg(long, value_delimiter = ',')]
    ports: Vec<u16>,
    /// The file with the cluster secret
    #[arg(long)]
    secret: PathBuf,
    /// Document size in bytes
    #[arg(long)]
    size: usize,
    /// Data directory
    #[arg(long)]
    dir: PathBuf,
}

fn name(index: usize) -> String {
    format!("docs-{index}")
}

/// A document of about `size` bytes of JSON.
fn document(id: u64, size: usize) -> Value {
    let bare = json!({ "_id": format!("d{id:010}"), "n": id, "text": "" });
    let room = size.saturating_sub(bare.to_string().len());
    json!({ "_id": format!("d{id:010}"), "n": id, "text": "x".repeat(room) })
}

fn other(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(error.to_string())
}

/// Runs the node and handles the parent's commands:
///
/// - `clients N MS` inserts documents.
/// - `reads N MS` performs linearizable reads.
/// - `batches N MS SIZE` inserts documents in batches.
/// - `beside N MS` inserts documents while one more client writes large documents.
/// - `claims N MS` moves the first document of a queue to its end.
/// - `newest N MS` reads the newest ten documents.
/// - `load N` fills the store.
/// - `finds MS` looks up single documents through an index.
/// - `snapshot` replaces documents until the next snapshot is durable.
/// - `bytes` reports the memory used per document.
pub(super) fn run(args: &Args) -> io::Result<()> {
    let peers = args.ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let mut node = Node::new(name(args.index), args.ports[args.index], 16);
    node.secret_file(&args.secret)
        .has_peers(peers)
        .has_documents(Documents::from(args.dir.join(name(args.index))).bytes_max(8 << 30));
    let running = node.start().map_err(other)?;
    let documents = running.documents().timeout(PATIENCE);
    if args.index == 0 {
        begin(&running, &documents, args)?;
    }
    let next = AtomicU64::new(READ_FROM);
    serve("", |question| {
        let insert = |_| {
            let (documents, next, size) = (documents.clone(), &next, args.size);
            move || {
                let id = next.fetch_add(1, Ordering::Relaxed);
                documents.insert(COLLECTION, document(id, size)).map(drop).map_err(other)
            }
        };
        let words: Vec<&str> = question.split_whitespace().collect();
        match &words[..] {
            ["clients", ..] => measure(question, insert),
            ["beside", ..] => beside_large_writes(&documents, || measure(question, insert)),
            ["claims", ..] => measure(question, |_| || claim(&documents, next.fetch_add(1, Ordering::Relaxed))),
            ["newest", ..] => measure(question, |_| || newest_ten(&documents, next.load(Ordering::Relaxed) - 1)),
            ["reads", ..] => measure(question, |client| {
                let documents = documents.clone();
                let mut at = client as u64;
                move || {
                    at = (at * 7 + 13) % READ_FROM;
                    let got = documents.get_with_revision(COLLECTION, format!("d{at:010}")).map_err(other)?;
                    got.value.map(drop).ok_or_else(|| io::Error::other("a document is missing"))
                }
            }),
            ["batches", clients, ms, batch] => {
                let batch: u64 = batch.parse().map_err(other)?;
                measure(&format!("clients {clients} {ms}"), |_| {
                    let (documents, next, size) = (documents.clone(), &next, args.size);
                    move || {
                        let first = next.fetch_add(batch, Ordering::Relaxed);
                        batch_of(&documents, first..first + batch, size)
                    }
                })
            }
            ["load", count] => {
                let count: u64 = count.parse().map_err(other)?;
                let first = next.fetch_add(count, Ordering::Relaxed);
                load(&documents, first, count, args.size)?;
                Ok("loaded".to_string())
            }
            ["finds", ms] => measure(&format!("clients 1 {ms}"), |_| {
                let documents = documents.clone();
                let mut at = 1u64;
                move || {
                    at = (at * 7 + 13) % READ_FROM;
                    let filter = Filter::parse(&json!({ "n": at })).map_err(other)?;
                    let page = documents.find(COLLECTION, Find::matching(filter).require_index()).map_err(other)?;
                    if page.value.documents.len() == 1 { Ok(()) } else { Err(io::Error::other("not found once")) }
                }
            }),
            ["snapshot"] => until_snapshot(&running, &documents, next.load(Ordering::Relaxed), args.size),
            ["bytes"] => {
                let stats = documents.collections().map_err(other)?.value;
                let (bytes, count) = stats
                    .collections
                    .iter()
                    .fold((0, 0), |(bytes, count), it| (bytes + it.bytes, count + it.documents));
                Ok(format!("{} {count}", bytes / count.max(1)))
            }
            _ => Err(io::Error::other(format!("'{question}' is no question"))),
        }
    })
}

/// Replaces documents below `ids` in batches, until a new snapshot is durable. Returns the memory between the lowest
/// point and the peak, the bytes written, the longest and the median time of a batch, and the number of new terms.
fn until_snapshot(running: &Running, documents: &DocumentsHandle, ids: u64, size: usize) -> io::Result<String> {
    const BATCH: u64 = 100;
    let newest = || {
        let mut rows = running.inspect().into_iter().flat_map(|(_, inspection)| inspection.rows);
        rows.find(|(name, _)| name == "newest snapshot").ok_or_else(|| other("the log does not answer"))
    };
    let term = || running.log_status().map(|status| status.term).map_err(other);
    let (before, first_term, mut lowest) = (newest()?, term()?, ProcessUse::own().resident_bytes()?);
    let (mut nanos, mut at) = (Vec::<u64>::new(), 0);
    ProcessUse::own().reset_peak()?;
    while !nanos.len().is_multiple_of(16) || newest()? == before {
        let mut batch = WriteBatch::new();
        for id in (at..at + BATCH).map(|id| id % ids) {
            batch.push(COLLECTION, Write::Upsert(document(id, size).try_into().map_err(other)?));
        }
        let begin = Instant::now();
        documents.batch(batch).map_err(other)?;
        nanos.push(begin.elapsed().as_nanos() as u64);
        (at, lowest) = (at + BATCH, lowest.min(ProcessUse::own().resident_bytes()?));
    }
    nanos.sort_unstable();
    let (added, written) = (ProcessUse::own().resident_bytes_max()?.saturating_sub(lowest), at * size as u64);
    Ok(format!("{added} {written} {} {} {}", quantile(&nanos, 1.0), quantile(&nanos, 0.5), term()? - first_term))
}

fn claim(documents: &DocumentsHandle, position: u64) -> io::Result<()> {
    let claim = FindAndUpdate::patch(Filter::default(), Patch::parse(&json!({ "n": position })).map_err(other)?);
    let job = documents.find_and_update::<Value>(COLLECTION, claim.sorted(Sort::parse(&json!("n")).map_err(other)?));
    job.map_err(other)?.value.map(drop).ok_or_else(|| other("the queue is empty"))
}

fn newest_ten(documents: &DocumentsHandle, newest: u64) -> io::Result<()> {
    let find = Find::all().sorted(Sort::parse(&json!("-n")).map_err(other)?).limit(10);
    let page = documents.find(COLLECTION, find).map_err(other)?.value;
    let is_right = page.documents.len() == 10 && page.documents[0].id == format!("d{newest:010}");
    if is_right { Ok(()) } else { Err(other("these documents are not the newest ten")) }
}

/// Runs `measure` while another thread replaces a document of almost 16 MiB without a pause.
fn beside_large_writes(
    documents: &DocumentsHandle,
    measure: impl FnOnce() -> io::Result<String>,
) -> io::Result<String> {
    let items = vec![document(0, 127); DOCUMENT_BYTES_MAX / 128 - 1];
    let versions = [0, 1].map(|n| Document::new(&json!({"_id": "large", "items": items, "n": n})));
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut versions = versions.iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed));
            versions.try_for_each(|version| documents.write(COLLECTION, Write::Upsert(version.clone()?)).map(drop))
        });
        let result = measure();
        is_over.store(true, Ordering::Relaxed);
        writer.join().map_err(|_| other("the writer panicked"))?.map_err(other)?;
        result
    })
}

/// Creates the collection, makes this node the leader and loads the documents for the read benchmarks.
fn begin(running: &Running, documents: &DocumentsHandle, args: &Args) -> io::Result<()> {
    documents.create_collection(COLLECTION).map_err(other)?;
    documents.create_index(COLLECTION, IndexSpec::over(["n"])).map_err(other)?;
    let me: NodeId = running.incarnation().node;
    running.log_transfer(me, PATIENCE).map_err(other)?;
    load(documents, 0, READ_FROM, args.size)
}

fn load(documents: &DocumentsHandle, first: u64, count: u64, size: usize) -> io::Result<()> {
    let until = Instant::now() + Duration::from_secs(600);
    for start in (first..first + count).step_by(1000) {
        batch_of(documents, start..(start + 1000).min(first + count), size)?;
        if Instant::now() > until {
            return Err(io::Error::other("loading takes too long"));
        }
    }
    Ok(())
}

fn batch_of(documents: &DocumentsHandle, ids: std::ops::Range<u64>, size: usize) -> io::Result<()> {
    let mut batch = WriteBatch::new();
    for id in ids {
        batch.push(COLLECTION, Write::Insert(document(id, size).try_into().map_err(other)?));
    }
    documents.batch(batch).map(drop).map_err(other)
}
