//! The deprecated methods, variants, flags and keys of the first release. `tests/old_paths` checks its types and paths.
#![allow(deprecated)]

use nodewright::component::{Context, EndReason, Input, NetComponent, PeerChange, PeerRole, RestartPolicy, RunMode};
use nodewright::component::{Stack, To};
use nodewright::documents::{BearerToken, Consistency, Documents, Find, Http, HttpClient, HttpClientRequest};
use nodewright::error::{CallError, Effect, Fault};
use nodewright::map::Transaction;
use nodewright::ring::{Durability, Ring};
use nodewright::sim::check::{DeliveryHistory, Violation};
use nodewright::sim::{NodeIndex, Setup, SimTraceEvent, Smallest, World, seeds};
use nodewright::stego::StegoClient;
use nodewright::{Config, Delivery, ExitReason, GapReason, LeaderElection, Node, NodeClient, Online, RankBy};
use nodewright::{Security, SendError};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

/// An empty folder on the file system of the command, so that a hard link to the command is possible.
fn folder(test: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("old-names-{test}"));
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).expect("a folder");
    dir
}

#[test]
fn variants_have_their_old_names() {
    assert!(matches!(EndReason::Excluded, EndReason::Decided));
    assert!(matches!(EndReason::Restarted, EndReason::Succeeded));
    assert!(matches!(GapReason::BeforeThisIncarnation, GapReason::BeforeThisLife));
    assert!(matches!(PeerRole::Observer, PeerRole::Listener));
    assert!(matches!(RestartPolicy::RestartComponent, RestartPolicy::Leaf));
    assert!(matches!(RestartPolicy::RestartNode, RestartPolicy::Protocol));
    assert!(matches!(RunMode::Inline, RunMode::InPlace));
    assert!(matches!(SendError::BetweenIncarnations, SendError::BetweenLives));
    let outlived = SimTraceEvent::Outlived;
    assert!(matches!(outlived, SimTraceEvent::Superseded));
    assert_eq!(CallError::Ended("x".into()), CallError::PeerGone("x".into()));
    assert_eq!(Fault::LifeEnded("x".into()), Fault::Excluded("x".into()));
    assert!(matches!(ExitReason::NoNewLife("x".into()), ExitReason::RestartFailed(_)));
    let life = nodewright::id::Life::new(nodewright::id::NodeId(1), 2);
    assert_eq!(To::Life(life), To::Incarnation(life));
}

/// Returns the plan of a node after these calls, or its mistakes.
fn planned(calls: impl FnOnce(&mut Node) -> &mut Node) -> String {
    calls(&mut Node::new("alpha", 0, 5)).check().map_or_else(|error| error.to_string(), |plan| plan.to_string())
}

/// Asserts that an old call changes the node like the new setting, before and after the call that adds the part.
#[track_caller]
fn same_setting(part: fn(&mut Node) -> &mut Node, old: fn(&mut Node) -> &mut Node, new: fn(&mut Node) -> &mut Node) {
    assert_ne!(planned(part), planned(new), "the setting must show in the plan or as a mistake");
    assert_eq!(planned(|node| old(part(node))), planned(new));
    assert_eq!(planned(|node| part(old(node))), planned(new));
}

#[test]
fn builder_calls_change_their_part_in_any_order() {
    let documents: fn(&mut Node) -> &mut Node = |n| n.has_documents("d");
    same_setting(documents, |n| n.collections([""]), |n| n.has_documents(Documents::from("d").collections([""])));
    same_setting(documents, |n| n.documents_bytes_max(1), |n| n.has_documents(Documents::from("d").bytes_max(1)));
    same_setting(documents, |n| n.log_leader_by_load(), |n| n.has_documents("d").balance_log_leader());
    same_setting(documents, |n| n.joins(["no port"]), |n| n.has_documents("d").join(["no port"]));

    let ring: fn(&mut Node) -> &mut Node = |n| n.has_ring("d");
    same_setting(ring, |n| n.ring_copies(9), |n| n.has_ring(Ring::from("d").copies(9)));
    same_setting(ring, |n| n.ring_token_file("absent"), |n| n.has_ring(Ring::from("d").token_file("absent")));

    let election: fn(&mut Node) -> &mut Node = |n| n.has_replicated_log("d").has_election(RankBy::Id);
    fn elects(node: &mut Node, settings: LeaderElection) -> &mut Node {
        node.has_replicated_log("d").has_election(settings)
    }
    same_setting(election, |n| n.allow_minority(), |n| elects(n, LeaderElection::default().elect_in_minority(true)));
    same_setting(
        election,
        |n| n.election_timeout(Duration::ZERO),
        |n| elects(n, LeaderElection::default().timeout(Duration::ZERO)),
    );

    fn serves(node: &mut Node, settings: Http) -> &mut Node {
        node.has_documents("d").has_http(settings)
    }
    same_setting(
        |n| serves(n, Http::default()),
        |n| n.http_token_file("absent"),
        |n| serves(n, Http::default().token_file("absent")),
    );
}

#[test]
fn a_setting_without_its_part_is_a_mistake_where_it_was_one() {
    let fixes = |node: &mut Node| node.plan().err().map(|report| report.faults[0].mend());
    let node = || Node::new("alpha", 0, 5);
    assert_eq!(fixes(node().ring_copies(3)).as_deref(), Some(".has_ring(\"data\")"));
    assert_eq!(fixes(node().collections(["a"])).as_deref(), Some(".has_documents(\"data\")"));
    assert_eq!(fixes(node().allow_minority()).as_deref(), Some(".has_election(RankBy::Id)"));
    assert_eq!(fixes(node().election_timeout(SECOND).election_pre_emption().http_token_file("absent")), None);

    let accepted = |line: &str| Config::parse(&format!("name = \"alpha\"\n{line}"), "file").node().is_ok();
    for line in ["http_token_file = \"t\"", "election_timeout = \"3s\"", "election_pre_emption = true"] {
        assert!(accepted(line), "{line}");
    }
    assert!(!accepted("ring_copies = 3") && !accepted("http_allow_origins = [\"*\"]"));
}

#[test]
fn handles_and_clients_have_their_old_methods() {
    let (dir, token) = (folder("handles"), BearerToken::new("0123456789abcdef").expect("long enough"));
    let mut node = Node::new("alpha", 0, 1);
    node.collections(["c"]).http_token(token.clone()).ring_durability(Durability::Group).has_best_effort_delivery();
    node.has_documents(&dir).has_http("127.0.0.1:0").has_ring(&dir).on_service("echo", |_, data| Ok(data.to_vec()));
    let node = node.start().expect("starts");
    assert_eq!((node.life(), node.outstanding_bytes(Delivery::BestEffort)), (node.incarnation(), 0));
    assert!(node.events::<Online>().next_within(TIMEOUT).is_some());

    let store = node.documents().within(TIMEOUT).level(Consistency::Linearizable);
    store.insert("c", json!({ "_id": "a" })).expect("the collection exists");
    assert_eq!(store.insert("c", json!({ "_id": "a" })).expect_err("taken").fate(), Effect::NotDone);
    let find = Find::all().after("x").demanding_index().examining_at_most(7);
    assert_eq!((find.cursor.as_deref(), find.require_index, find.max_examined), (Some("x"), true, Some(7)));

    let put = || node.map().commit_once(7, Transaction::default().put("k", "v"), TIMEOUT).expect("committed");
    assert_eq!(put(), put(), "the same key has the same outcome");
    let pushed = node.ring().within(TIMEOUT).push("f", "text").expect("stored");
    assert_eq!(pushed.durability, Durability::Group);

    let address = node.local_addr().expect("listens").to_string();
    let mut client = NodeClient::connect([address], Security::LoopbackOnly).expect("connects").within(TIMEOUT);
    assert_eq!(&client.send_data(b"x", "echo").expect("answered")[..], b"x");

    let http = || HttpClient::new([node.http_addr().expect("serves").to_string()]).within(TIMEOUT);
    let list = || HttpClientRequest::new("GET", "/v1/collections").reading();
    assert!(http().call(list()).and_then(|reply| reply.value()).is_err(), "the token is needed");
    let mut http = http().token(token);
    http.next_key(9);
    http.insert("c", &json!({ "_id": "b" })).expect("inserted");
    assert!(store.outcome(9).expect("read").is_some());
    assert!(http.watch(Some("c"), Some(1), None).next_within(TIMEOUT).expect("watches").is_some());
    node.stop();

    let _ = StegoClient::new("client", ["127.0.0.1:1"]).task_within(SECOND).starting_at(0);
    let error = nodewright::stego::Error::NotText;
    assert_eq!(error.outcome(), error.kind());
}

/// Excludes every peer if it is strict.
struct Gate<const STRICT: bool>;

impl<const STRICT: bool> NetComponent for Gate<STRICT> {
    const NAME: &'static str = if STRICT { "strict" } else { "open" };
    type Message = ();
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let (Input::Peer(PeerChange::Known { incarnation, .. }), true) = (input, STRICT) {
            cx.end_life(*incarnation);
        }
        Ok(())
    }
}

/// Returns the records and counts of a world with two voters and an observer, after `act`.
fn after(act: fn(&mut World, [NodeIndex; 3])) -> String {
    let mut world = World::new(1);
    let stack = || Node::new("n", 0, 3).has_reliable_delivery().into_stack().expect("complete");
    let (a, b) = (world.add_node("a", stack()), world.add_node("b", stack()));
    let c = world.add_listener("c", stack(), a);
    world.run_for(SECOND);
    act(&mut world, [a, b, c]);
    world.run_for(SECOND);
    assert_eq!(world.listeners(), [world.life(c).node].into());
    assert_eq!(world.trace().listeners(), &world.listeners());
    assert!(
        DeliveryHistory::of(world.trace(), Delivery::Reliable.kind())
            .listening([world.life(c).node], false)
            .is_listener(world.life(c))
    );
    format!("{:?} {:?}", world.trace().records(), world.counts())
}

#[test]
fn the_simulator_has_its_old_methods() {
    let same = |old, new| assert_eq!(after(old), after(new));
    same(|w, [a, ..]| w.hang(a), |w, [a, ..]| w.freeze_components(a));
    same(|w, [a, b, _]| w.part(a, b), |w, [a, b, _]| w.block(a, b));
    same(|w, [a, b, _]| w.join(a, b), |w, [a, b, _]| w.unblock(a, b));
    same(|w, [a, b, _]| w.cut(a, b), |w, [a, b, _]| w.disconnect(a, b));
    same(|w, [a, ..]| w.jump(a, TIMEOUT), |w, [a, ..]| w.advance_clock(a, TIMEOUT));
    same(|w, [_, b, c]| w.change_sponsor(c, b), |w, [_, b, c]| w.change_sync_source(c, b));
    same(|w, [a, ..]| w.set_slowness(a, SECOND), |w, [a, ..]| w.set_consumer_delay(a, SECOND));
    same(|w, _| w.ready_when(|_, _| true), |w, _| w.set_ready_check(|_, _| true));

    let mut world = World::new(1);
    world.add_node("a", Stack::of(|| Gate::<false>).and(|| Gate::<true>));
    let b = world.add_node("b", Stack::of(|| Gate::<false>));
    let first = world.life(b);
    assert!(world.run_until(|world| world.life(b) != first, TIMEOUT), "the excluded node starts again");

    let odd = |seed| (World::new(seed), if seed == 1 { Err(Violation::new("even", "odd")) } else { Ok(()) });
    assert_eq!(seeds("odd", 0..4).catch(odd).map(|(seed, _)| seed), Ok(1));
    let sized = seeds("sized", 0..1).measures(Setup { nodes: 9, ..Setup::default() }, Smallest { nodes: 2, calls: 1 });
    let missed = sized.sometimes(&["a miracle"]).explore(|setup| {
        assert_eq!(setup.nodes, 9);
        (World::new(setup.seed), Ok(()))
    });
    assert!(missed.is_err_and(|why| why.contains("a miracle")));
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[test]
fn count_accepts_a_sort() {
    let dir = folder("count");
    let docs = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
        said(&command.arg("docs").args(args).arg("--dir").arg(&dir).output().expect("starts"))
    };
    docs(&["add", "people", "{}", "--create"]);
    assert_eq!(docs(&["count", "people", "--sort", "-born"]), "1\n");
}

#[test]
fn commands_of_the_laboratory_start_it_or_say_how_to_install_it() {
    let (dir, on_path) = (folder("beside"), folder("path"));
    std::fs::hard_link(env!("CARGO_BIN_EXE_nodewright"), dir.join("nodewright")).expect("linked");
    let run = |args: &[&str]| {
        Command::new(dir.join("nodewright"))
            .args(args)
            .current_dir(&dir)
            .env("PATH", &on_path)
            .output()
            .expect("starts")
    };
    let missing = run(&["soak", "mesh"]);
    assert_eq!(missing.status.code(), Some(2));
    assert!(said(&missing).contains("cargo install --path tests/lab"), "{}", said(&missing));

    // A shell stands in for the laboratory. It takes the name of the command as its script.
    std::os::unix::fs::symlink("/bin/sh", on_path.join("nodewright-lab")).expect("linked");
    for command in ["sim", "soak", "bench"] {
        std::fs::write(dir.join(command), "echo \"$0|$1|$2\"; exit 7").expect("written");
        let output = run(&[command, "--help", "two words"]);
        assert_eq!((output.status.code(), said(&output)), (Some(7), format!("{command}|--help|two words\n")));
    }

    std::os::unix::fs::symlink(nodewright_lab::built(), dir.join("nodewright-lab")).expect("linked");
    let beside = run(&["sim", "--scenario", "link", "--seeds", "0..1"]);
    assert_eq!(beside.status.code(), Some(0), "{}", said(&beside));
}
