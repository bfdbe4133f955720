//! The document store in the simulator: batches of whole runs, and single cases.

use crate::worlds::worlds;
use nodewright::component::{ComponentStack, Factory, SLACK};
use nodewright::error::Effect;
use nodewright::protocol::replicated_log::{Config, Consistency, ReadStatus, ReplicatedLog};
use nodewright::service::documents::{
    BatchWrite, CHANNEL, CollectionOptions, CommandResult, Document, DocumentError, DocumentState, DocumentStore, Find,
    FindAndUpdate, IndexSpec, QueryAnswer, RunCommand, RunQuery, StoreCommand, StoreError, StoreLimits, StoreQuery,
    Write, query::Filter,
};
use nodewright::sim::{NodeIndex, Setup, World};
use nodewright_lab::scenario;
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);
const LIFETIME: Duration = Duration::from_secs(30);

#[test]
fn documents_are_written_once_read_as_they_are_and_watched_without_a_gap() {
    let scenario = scenario::find("documents").expect("shipped");
    let goals: Vec<&str> = scenario.goals().iter().map(|goal| goal.what).collect();
    let test = "sim_documents::documents_are_written_once_read_as_they_are_and_watched_without_a_gap";
    let batch = worlds(test, 24, &goals);
    let setup = Setup::default();
    match batch.start_with(setup, scenario.smallest()).explore(|setup| scenario.run(setup, None)) {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}

/// Three nodes with a document store, and the collection `sessions`, whose documents live
/// for [`LIFETIME`].
fn group(seed: u64, limits: StoreLimits) -> World {
    let mut world = World::new(seed);
    for name in ["alpha", "beta", "gamma"] {
        let config = move || Config::default().machine(CHANNEL, move || Box::new(DocumentState::new(limits)));
        let log = Factory::new(move || ReplicatedLog::new(config()));
        let store = Factory::new(|| DocumentStore::new(Vec::new()));
        world.add_node(name, ComponentStack { factories: vec![log, store] });
    }
    world.run_for(Duration::from_secs(4));
    let options = CollectionOptions { expire_after_ms: Some(LIFETIME.as_millis() as u64) };
    commit(&mut world, StoreCommand::CreateCollection("sessions".into(), options)).expect("it is new");
    world
}

fn commit(world: &mut World, command: StoreCommand) -> Result<(), DocumentError> {
    world.call(NodeIndex(0), RunCommand { command, key: None, fence: None }, TIMEOUT).map(|_| ())
}

fn insert(world: &mut World, document: Value) {
    let write = Write::Insert(Document::new(&document).expect("a document"));
    commit(world, StoreCommand::Write(vec![BatchWrite { collection: "sessions".into(), write }])).expect("it is new");
}

fn count(world: &mut World) -> u64 {
    let query = RunQuery { query: StoreQuery::Collections, level: Consistency::Linearizable };
    match world.call(NodeIndex(0), query, TIMEOUT).expect("a majority is up").value {
        QueryAnswer::Collections(stats) => stats.collections[0].documents,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_document_lives_as_long_as_asked_for_after_an_idle_time() {
    let mut world = group(1, StoreLimits::default());
    for idle in [600, 45, 3] {
        world.run_for(Duration::from_secs(idle));
        insert(&mut world, json!({}));
        world.run_for(LIFETIME - Duration::from_millis(100));
        assert_eq!(count(&mut world), 1, "after {idle} s without documents");
        world.run_for(Duration::from_secs(5));
        assert_eq!(count(&mut world), 0, "it expires soon after");
    }
}

#[test]
fn a_document_lives_as_long_as_asked_for_while_leaders_are_paused() {
    let mut world = group(2, StoreLimits::default());
    let written = world.now();
    insert(&mut world, json!({}));
    for _ in 0..2 {
        let status = world.call(NodeIndex(0), ReadStatus, TIMEOUT);
        let leader = status.expect("it answers").leader.expect("there is one");
        let leader = world.all().find(|node| world.incarnation(*node).node == leader).expect("it is a node");
        world.pause(leader);
        world.run_for(Duration::from_secs(12));
        world.resume(leader);
        world.run_for(Duration::from_secs(2));
    }
    let left = LIFETIME - world.now().since(written) - Duration::from_millis(100);
    world.run_for(left);
    assert_eq!(count(&mut world), 1);
    world.run_for(Duration::from_secs(40));
    assert_eq!(count(&mut world), 0);
}

#[test]
fn without_a_majority_calls_end_at_their_deadline() {
    let mut world = group(4, StoreLimits::default());
    world.crash(NodeIndex(1));
    world.crash(NodeIndex(2));
    let asked = world.now();
    let query = RunQuery { query: StoreQuery::Collections, level: Consistency::Linearizable };
    let read = world.call(NodeIndex(0), query, TIMEOUT);
    assert!(read.as_ref().is_err_and(|error| error.effect() == Effect::Unknown), "{read:?}");
    let took = world.now().since(asked);
    assert!(TIMEOUT <= took && took < TIMEOUT + SLACK, "{took:?}");

    // The log is called twice: first for the filter, then for the write.
    let asked = world.now();
    let delete = Write::DeleteWhere(Filter::parse(&json!({"mail": 1})).expect("a filter"));
    let written =
        commit(&mut world, StoreCommand::Write(vec![BatchWrite { collection: "sessions".into(), write: delete }]));
    assert!(written.as_ref().is_err_and(|error| error.effect() == Effect::NotDone), "{written:?}");
    let took = world.now().since(asked);
    assert!(TIMEOUT <= took && took < TIMEOUT + SLACK, "{took:?}");
}

#[test]
fn creating_a_unique_index_fails_and_names_two_documents_with_the_same_value() {
    let mut world = group(3, StoreLimits { build_step: 10, ..StoreLimits::default() });
    for n in 0..50 {
        insert(&mut world, json!({"_id": format!("{n:02}"), "mail": n % 49}));
    }
    let index = || StoreCommand::CreateIndex("sessions".into(), IndexSpec::over(["mail"]).unique());
    match commit(&mut world, index()) {
        Err(error) => assert_eq!(
            error.to_string(),
            "not done: the unique index 'mail' was not created: '00' and '49' both have [0]; change or delete one of \
             them, then create the index again"
        ),
        Ok(()) => panic!("two documents have the same value"),
    }
    let delete = Write::DeleteWhere(Filter::parse(&json!({"_id": "49"})).expect("a filter"));
    commit(&mut world, StoreCommand::Write(vec![BatchWrite { collection: "sessions".into(), write: delete }]))
        .expect("done");
    commit(&mut world, index()).expect("all values differ");
    let again = Write::Insert(Document::new(&json!({"mail": 7})).expect("a document"));
    let again =
        commit(&mut world, StoreCommand::Write(vec![BatchWrite { collection: "sessions".into(), write: again }]));
    assert!(again.is_err_and(|error| matches!(error.refusal(), Some(StoreError::Unique { .. }))));
}

/// Sends the writes to `jobs` at once, and repeats each with its key until it succeeds. Meanwhile, nodes crash.
/// Returns the results, and the number of repeated calls.
fn write_under_crashes(world: &mut World, writes: Vec<Write>) -> (Vec<CommandResult>, usize) {
    let command = |write| StoreCommand::Write(vec![BatchWrite { collection: "jobs".into(), write }]);
    let mut open: Vec<_> = writes
        .into_iter()
        .map(|write| RunCommand { command: command(write), key: Some(world.rng().u128(..)), fence: None })
        .collect();
    let (mut results, mut repeated) = (Vec::new(), 0);
    for round in 0..10 {
        let start = |(at, call): (usize, &RunCommand)| world.call_later(NodeIndex(at % 3), call.clone(), TIMEOUT);
        let tickets: Vec<_> = open.iter().enumerate().map(start).collect();
        if round < 2 {
            let (delay, victim) = (world.rng().u64(..30_000), NodeIndex(world.rng().usize(..3)));
            world.run_for(Duration::from_micros(delay));
            world.crash(victim);
            world.run_for(Duration::from_millis(200));
            world.restart(victim, true);
        }
        world.run_for(TIMEOUT + SLACK);
        for (call, ticket) in std::mem::take(&mut open).into_iter().zip(tickets) {
            match world.outcome(&ticket) {
                Some(Ok(receipt)) => results.push(receipt.value),
                _ => open.push(call),
            }
        }
        repeated += open.len();
        if open.is_empty() {
            return (results, repeated);
        }
    }
    panic!("{} writes never succeeded", open.len());
}

#[test]
fn large_writes_and_claims_take_effect_once_while_nodes_crash() {
    let (mut inserts_repeated, mut claims_repeated) = (0, 0);
    for seed in 0..6 {
        let mut world = group(seed, StoreLimits::default());
        commit(&mut world, StoreCommand::CreateCollection("jobs".into(), CollectionOptions::default())).expect("new");
        let job = |n| Document::new(&json!({"claims": 0, "text": "x".repeat(if n < 2 { 1_100_000 } else { 1 })}));
        inserts_repeated +=
            write_under_crashes(&mut world, (0..9).map(|n| Write::Insert(job(n).expect("a job"))).collect()).1;

        let (free, take) =
            (r#"{"claims": 0}"#.parse().expect("a filter"), r#"{"$inc": {"claims": 1}}"#.parse().expect("a patch"));
        let claim = FindAndUpdate::patch(free, take).projected(r#""claims""#.parse().expect("a projection"));
        let (results, repeated) = write_under_crashes(&mut world, vec![Write::First(claim.into()); 12]);
        claims_repeated += repeated;
        let claimed = results.iter().filter(|it| matches!(it, CommandResult::Written(it) if it[0].document.is_some()));
        assert_eq!(claimed.count(), 9, "seed {seed}");
        for node in 0..3 {
            let query =
                StoreQuery::Group("jobs".into(), Find::all(), r#"{"by": "claims"}"#.parse().expect("a grouping"));
            let groups = world.call(NodeIndex(node), RunQuery { query, level: Consistency::Linearizable }, TIMEOUT);
            assert_eq!(
                groups.map(|it| it.value),
                Ok(QueryAnswer::Rows(r#"[{"_id":1,"count":9}]"#.into())),
                "seed {seed}"
            );
        }
    }
    assert!(
        inserts_repeated > 0 && claims_repeated > 0,
        "crashes have hit {inserts_repeated} and {claims_repeated} calls"
    );
}
