//! Runs the actors of a release's archive under load, until `tests/python/actors/released.py` kills the process.

use nodewright::actor::{Actor, ActorContext, Actors, Store, StoreOrder};
use nodewright::cli::CliError;
use nodewright::{CallError, Encoding, Node, Running, start_together};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::Write;
use std::path::PathBuf;
use std::thread::{scope, sleep};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const KEYS: u64 = 300;

#[derive(clap::Args)]
pub(crate) struct Args {
    dir: PathBuf,
    /// Begins each word of this process.
    run: u32,
    #[arg(long)]
    database: Option<String>,
    #[arg(long)]
    to_log: bool,
    /// First binds the database to this cluster, as an operator does after a restore.
    #[arg(long)]
    adopt: bool,
}

/// The type of `tests/it/promises/machine_user.rs`, which wrote the archive.
#[derive(Serialize, Deserialize, Default)]
struct Notes<const IS_COMPACT: bool> {
    words: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum Note {
    Show,
    Add(String),
}

impl<const IS_COMPACT: bool> Actor for Notes<IS_COMPACT> {
    const NAME: &str = if IS_COMPACT { "compact" } else { "self-describing" };
    const ENCODING: Encoding = if IS_COMPACT { Encoding::Compact } else { Encoding::SelfDescribing };
    type Message = Note;
    type Answer = ();

    async fn handle(&mut self, note: Note, _: &mut ActorContext<Self>) {
        if let Note::Add(word) = note {
            self.words.push(word);
        }
    }
}

fn notes<const IS_COMPACT: bool>(store: Option<&Store>) -> Actors<Notes<IS_COMPACT>> {
    let actors = Actors::new(|_| Notes::default()).durable().shards(8).rest_after(Duration::from_millis(50));
    store.into_iter().cloned().fold(actors, Actors::store)
}

fn say(line: &Value) {
    // Without its reader, the process has no purpose.
    if writeln!(std::io::stdout(), "{line}").is_err() {
        std::process::exit(1);
    }
}

/// Repeats a call while the cluster forms, or the database is not known yet.
fn patiently<T>(call: impl Fn() -> Result<T, CallError>) -> Result<T, CallError> {
    let attempt = |_| call().inspect_err(|_| sleep(Duration::from_millis(100))).ok();
    (0..600).find_map(attempt).map_or_else(call, Ok)
}

/// Prints all states, gives the order, and then prints each added word with the status of the store.
fn work<const IS_COMPACT: bool>(node: &Running, args: &Args) -> Result<(), CallError> {
    let (actors, name) = (node.actors::<Notes<IS_COMPACT>>(), Notes::<IS_COMPACT>::NAME);
    if args.adopt {
        patiently(|| actors.manage_store(StoreOrder::Adopt, TIMEOUT))?;
    }
    let mut states = serde_json::Map::new();
    for key in patiently(|| actors.list("", None, 1000, TIMEOUT))? {
        states.insert(key.clone(), json!(patiently(|| actors.state(&key, TIMEOUT))?.map(|it| it.words)));
    }
    say(&json!({ "type": name, "states": states }));
    if args.database.is_some() {
        let order = if args.to_log { StoreOrder::MoveToLog } else { StoreOrder::MoveToDatabase };
        patiently(|| actors.manage_store(order, TIMEOUT))?;
    }
    for number in 0.. {
        let (key, word) =
            (format!("load-{}", fastrand::Rng::with_seed(number).u64(..KEYS)), format!("{}/{number}", args.run));
        actors.ask(&key, Note::Add(word.clone()), TIMEOUT)?;
        let home = format!("{:?}", actors.manage_store(StoreOrder::Look, TIMEOUT)?.home);
        say(&json!({ "type": name, "key": key, "word": word, "home": home }));
    }
    Ok(())
}

pub(crate) fn run(args: &Args) -> Result<(), CliError> {
    let store = args.database.as_deref().map(Store::postgres);
    let node = |name| {
        let (mut node, store) = (Node::new(name, 0, 4), store.as_ref());
        node.has_replicated_log(args.dir.join(name)).has_actors(notes::<true>(store));
        node.has_actors(notes::<false>(store)).take()
    };
    let nodes = start_together(["n1", "n2", "n3"].map(node)).map_err(CliError::failed)?;
    patiently(|| nodes[0].upgrade(TIMEOUT)).map_err(CliError::failed)?;
    let report = |result: Result<(), CallError>| result.unwrap_or_else(|it| say(&json!({ "error": it.to_string() })));
    scope(|threads| {
        threads.spawn(|| report(work::<true>(&nodes[0], args)));
        report(work::<false>(&nodes[1], args));
    });
    Ok(())
}
