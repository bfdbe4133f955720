use super::{List, NAMES, Order, T, lists};
use crate::node_log::Directories;
use crate::wait;
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::error::Effect;
use nodewright::{Encoding, Node, Running, start_together};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

fn node<A: Actor>(name: &str, dirs: &Directories, actors: Actors<A>) -> Node {
    Node::new(name, 0, 8).has_replicated_log(dirs.path().join(name)).has_actors(actors).take()
}

/// A majority works before all nodes are connected, but a node may leave only if the others are known to be up.
fn await_all_up(nodes: &[Running]) {
    for node in nodes {
        let members = || node.members().unwrap_or_default();
        wait::state("all members are up", members, |all| all.iter().filter(|it| it.is_up).count() == nodes.len());
    }
}

#[test]
#[ignore = "slow"]
fn no_call_fails_while_a_node_joins_and_leaves() {
    let (dirs, is_done) = (Directories::new(), AtomicBool::new(false));
    let nodes = start_together(NAMES.map(|name| node(name, &dirs, lists().durable()))).unwrap();
    let push_until_done = |client: usize| {
        let lists = nodes[client].actors::<List>();
        for number in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let list = lists.ask(&format!("{client} {}", number % 32), Order::Push(number), T);
            assert_eq!(list, Ok((number % 32..=number).step_by(32).collect()));
        }
    };
    std::thread::scope(|scope| {
        (0..3).for_each(|client| _ = scope.spawn(move || push_until_done(client)));
        let address = nodes[0].local_addr().unwrap().to_string();
        let delta = node("delta", &dirs, lists().durable()).join([address]).start().unwrap();
        let has_worked = || {
            std::thread::sleep(T / 1000);
            let rows = delta.inspect().into_iter().find(|it| it.0 == "actor.list").unwrap().1.rows;
            rows.iter().any(|(name, value)| name == "handled" && value.len() > 1)
        };
        let (has_worked, left) = ((0..1000).any(|_| has_worked()), delta.leave(T));
        is_done.store(true, Ordering::Relaxed);
        assert_eq!((has_worked, left), (true, Ok(())));
    });
    nodes.iter().for_each(Running::stop);
}

#[test]
fn a_node_leaves_although_nobody_has_ever_hosted_its_actors() {
    let dirs = Directories::new();
    let nodes = start_together(NAMES.map(|name| node(name, &dirs, lists().hosts(false)))).unwrap();
    await_all_up(&nodes);
    assert_eq!(nodes[2].leave(T), Ok(()));
    nodes.iter().for_each(Running::stop);
}

#[test]
fn a_leave_succeeds_if_the_node_is_removed_meanwhile() {
    let (dirs, (arrive, arrived), (open, opened)) = (Directories::new(), flume::unbounded(), flume::unbounded());
    let nodes = start_together(NAMES.map(|name| {
        let (arrive, opened) = (arrive.clone(), opened.clone());
        let wait_for_removal = move |_: &_, _| {
            arrive.send(()).unwrap();
            opened.recv_timeout(2 * wait::HANG).expect("the test opens the gate");
            Ok(())
        };
        Node::new(name, 0, 8).has_replicated_log(dirs.path().join(name)).before_leave(wait_for_removal).take()
    }))
    .unwrap();
    await_all_up(&nodes);
    std::thread::scope(|scope| {
        let leaving = scope.spawn(|| nodes[2].leave(T));
        if arrived.recv_timeout(wait::HANG).is_err() {
            panic!("the leave has not come to its step: {:?}", leaving.join());
        }
        let removed = nodes[0].remove_member(NAMES[2], T);
        wait::eventually("it knows of its removal", || removed.is_err() || nodes[2].members().is_err());
        open.send(()).unwrap();
        assert_eq!((removed, leaving.join().unwrap()), (Ok(()), Ok(())));
    });
    nodes.iter().for_each(Running::stop);
}

#[test]
fn of_nodes_that_all_leave_together_one_stays_and_says_why() {
    let dirs = Directories::new();
    let nodes = start_together(NAMES.map(|name| node(name, &dirs, lists()))).unwrap();
    await_all_up(&nodes);
    let errors: Vec<String> = std::thread::scope(|scope| {
        let leaving: Vec<_> = nodes.iter().map(|node| scope.spawn(|| node.leave(T))).collect();
        leaving.into_iter().filter_map(|it| it.join().unwrap().err()).map(|error| error.to_string()).collect()
    });
    assert!(matches!(&errors[..], [only] if only.contains("is the only voter")), "{errors:?}");
    nodes.iter().for_each(Running::stop);
}

/// Waits until the verdict of `node` gives this reason.
fn await_reason(node: &Running, reason: &str) {
    let verdict = || node.overview().expect("the node has an overview").verdict;
    wait::state(reason, verdict, |verdict| verdict.reason.contains(reason));
}

#[test]
fn the_verdict_names_a_lack_of_hosts_and_a_limit_of_peers() {
    let dirs = Directories::new();
    let start = |name: &str, seed: Option<String>| {
        let mut node = Node::new(name, 0, 1);
        node.has_replicated_log(dirs.path().join(name)).has_actors(lists()).has_overview();
        seed.into_iter().for_each(|seed| _ = node.join([seed]));
        node.start().unwrap()
    };
    let alpha = start("alpha", None);
    alpha.actors::<List>().ask("key", Order::Read, T).unwrap();
    alpha.actors::<List>().hand_over(T).unwrap();
    await_reason(&alpha, "no node hosts these actors");

    let seed = alpha.local_addr().map(|address| address.to_string());
    let beta = start("beta", seed.clone());
    beta.actors::<List>().ask("key", Order::Read, T).unwrap();
    let gamma = start("gamma", seed);
    await_reason(&beta, "alpha already has 1 peers, which is its limit: raise `most_peers`");
    [alpha, beta, gamma].iter().for_each(Running::stop);
}

#[test]
fn members_of_the_log_reach_each_other_beyond_their_limit_of_peers() {
    let dirs = Directories::new();
    let start = |name: &str, most_peers: usize, seed: Option<&Running>| {
        let mut node = Node::new(name, 0, most_peers);
        node.has_replicated_log(dirs.path().join(name)).has_actors(lists());
        seed.and_then(Running::local_addr).into_iter().for_each(|seed| _ = node.join([seed.to_string()]));
        node.start().unwrap()
    };
    let alpha = start("alpha", 8, None);
    let mut joiners = ["beta", "gamma", "delta"].map(|name| start(name, 1, Some(&alpha)));
    let await_links = |node: &Running| {
        crate::wait::state("all links", || node.peers(), |it| it.iter().filter(|peer| peer.connected).count() == 3);
    };
    joiners.iter().for_each(await_links);

    // A member that has lost its folder knows no members, and its seed node is not the leader.
    wait::eventually("beta leads", || alpha.log_transfer(joiners[0].incarnation().node, T).is_ok());
    joiners[2].stop();
    std::fs::remove_dir_all(dirs.path().join("delta")).unwrap();
    joiners[2] = start("delta", 1, Some(&alpha));
    await_links(&joiners[2]);
    joiners.iter().chain([&alpha]).for_each(Running::stop);
}

/// With `true`, blocks its thread until the channel has a message.
struct Gate(flume::Receiver<()>);

impl Actor for Gate {
    const NAME: &str = "gate";
    type Message = bool;
    type Answer = ();

    async fn handle(&mut self, blocks: bool, _: &mut ActorContext<Self>) {
        if blocks {
            self.0.recv_timeout(2 * T).expect("the test opens the gate");
        }
    }
}

#[test]
fn handlers_that_block_leave_the_last_thread_to_the_others() {
    let (dirs, (open, opened)) = (Directories::new(), flume::unbounded());
    let node =
        node("alpha", &dirs, Actors::new(move |_| Gate(opened.clone())).rest_after(T).threads(3)).start().unwrap();
    let gates = node.actors::<Gate>();
    ["a", "b", "a", "b"].iter().for_each(|key| gates.tell(key, true, 2 * T).unwrap());
    (0..50).for_each(|key| gates.ask(&format!("key {key}"), false, T).unwrap());
    (0..4).for_each(|_| open.send(()).unwrap());
    assert_eq!(gates.flush(T), Ok(()));
    node.stop();
}

/// Waits, reports that it goes on, and blocks its thread until the gate closes.
struct LateBlocker(flume::Sender<()>, flume::Receiver<()>);

impl Actor for LateBlocker {
    const NAME: &str = "late_blocker";
    type Message = bool;
    type Answer = ();

    async fn handle(&mut self, blocks: bool, cx: &mut ActorContext<Self>) {
        cx.node().sleep(Duration::from_millis(20)).await;
        if blocks {
            self.0.send(()).expect("the test listens");
            _ = self.1.recv();
        }
    }
}

#[test]
fn handlers_that_block_after_a_wait_hold_up_neither_other_types_nor_the_last_thread() {
    let (dirs, (blocking, blocked), (gate, closed)) = (Directories::new(), flume::unbounded(), flume::unbounded());
    let blockers = Actors::new(move |_| LateBlocker(blocking.clone(), closed.clone())).rest_after(T).threads(2);
    let node = node("alpha", &dirs, blockers).has_actors(lists()).start().unwrap();
    let (blockers, lists) = (node.actors::<LateBlocker>(), node.actors::<List>());
    for key in ["a", "b"] {
        blockers.ask("free", false, T).unwrap();
        blockers.tell(key, true, 4 * T).unwrap();
        blocked.recv_timeout(T).unwrap();
        assert_eq!(lists.ask("first", Order::WaitAndAsk(20, "second".into()), T), Ok(vec![]));
    }
    drop(gate);
    assert_eq!(blockers.flush(T), Ok(()));
    node.stop();
}

#[test]
fn a_thread_learns_of_its_failed_tell_although_another_thread_has_flushed() {
    let dirs = Directories::new();
    let node = node("alpha", &dirs, lists()).start().unwrap();
    let lists = node.actors::<List>();
    lists.tell("a", Order::PushAndPanic(1), T).unwrap();
    let by_another = || std::thread::scope(|scope| scope.spawn(|| lists.flush(T).is_ok()).join().unwrap());
    assert_eq!(
        [by_another(), by_another(), lists.flush(T).is_ok(), lists.flush(T).is_ok()],
        [false, true, false, true]
    );
    node.stop();
}

#[derive(Serialize, Deserialize, Default)]
struct Stock<const IS_COMPACT: bool>(i64);

impl<const IS_COMPACT: bool> Actor for Stock<IS_COMPACT> {
    const NAME: &str = "stock";
    const ENCODING: Encoding = if IS_COMPACT { Encoding::Compact } else { Encoding::SelfDescribing };
    type Message = i64;
    type Answer = i64;

    async fn handle(&mut self, more: i64, _: &mut ActorContext<Self>) -> i64 {
        self.0 += more;
        self.0
    }
}

#[test]
fn a_repeated_call_gets_its_answer_after_a_change_of_the_encoding() {
    fn add_five<const IS_COMPACT: bool>(dirs: &Directories) -> Option<i64> {
        let stocks = Actors::new(|_| Stock::<IS_COMPACT>::default()).durable();
        let node = node("alpha", dirs, stocks).start().expect("it starts");
        let answer = node.actors::<Stock<IS_COMPACT>>().ask_with_key("a", 7, 5, T);
        node.stop();
        answer.ok()
    }
    let (one, other) = (Directories::new(), Directories::new());
    let answers =
        [add_five::<true>(&one), add_five::<false>(&one), add_five::<false>(&other), add_five::<true>(&other)];
    assert_eq!(answers, [Some(5); 4]);
}

/// Two versions of one actor. Only the second knows stars.
#[derive(Serialize, Deserialize, Default)]
struct Note<Stars> {
    words: u32,
    #[serde(flatten)]
    more: Stars,
}

#[derive(Serialize, Deserialize, Default)]
struct NoStars {}

#[derive(Serialize, Deserialize, Default)]
struct Stars {
    #[serde(default)]
    stars: u32,
}

impl Actor for Note<NoStars> {
    const NAME: &str = "note";
    type Message = ();
    type Answer = u32;

    async fn handle(&mut self, (): (), _: &mut ActorContext<Self>) -> u32 {
        self.words += 1;
        self.words
    }
}

impl Actor for Note<Stars> {
    const NAME: &str = "note";
    type Message = ();
    type Answer = (u32, u32);

    async fn handle(&mut self, (): (), _: &mut ActorContext<Self>) -> (u32, u32) {
        self.more.stars += 1;
        (self.words, self.more.stars)
    }
}

#[test]
fn a_state_gains_a_field_that_an_older_program_does_not_drop() {
    fn run<A: Actor + Default + Serialize + for<'a> Deserialize<'a>>(
        dirs: &Directories,
        message: A::Message,
    ) -> Result<A::Answer, nodewright::CallError> {
        let node = node("alpha", dirs, Actors::new(|_| A::default()).durable()).start().unwrap();
        let answer = node.actors::<A>().ask("a", message, T);
        node.stop();
        answer
    }
    let dirs = Directories::new();
    assert_eq!(run::<Note<NoStars>>(&dirs, ()), Ok(1));
    assert_eq!(run::<Note<Stars>>(&dirs, ()), Ok((1, 1)));
    let refusal = run::<Note<NoStars>>(&dirs, ()).unwrap_err();
    assert!(refusal.effect() == Effect::NotDone && refusal.to_string().contains("`stars`"), "{refusal}");
    assert_eq!(run::<Note<Stars>>(&dirs, ()), Ok((1, 2)));
}

#[cfg(all(feature = "cli", feature = "cloud"))]
#[test]
fn status_the_page_and_the_metrics_show_the_actors_of_each_node() {
    let dirs = Directories::new();
    let nodes = start_together(NAMES.map(|name| node(name, &dirs, lists()).has_pages("127.0.0.1:0").take())).unwrap();
    (0..30).for_each(|key| _ = nodes[0].actors::<List>().ask(&format!("key {key}"), Order::Push(1), T).unwrap());
    let sum = |name| nodes[1].gauges().unwrap().iter().filter_map(|it| it.gauges.get(name)).sum::<u64>();
    wait::state("all messages and shards", || (sum("messages_total"), sum("shards")), |sums| *sums == (30, 24));

    let token = std::fs::read_to_string(dirs.path().join("alpha/pages.token")).unwrap();
    let get =
        |path| crate::cluster_page::get(&format!("http://{}{path}", nodes[0].page_addr().unwrap()), token.trim()).1;
    let shows = |read: &dyn Fn() -> String, part: &str| wait::state(part, read, |text| text.contains(part));
    shows(&|| get("/metrics"), "nodewright_actors_shards{node=\"gamma\",name=\"list\"} 8\n");
    shows(&|| get("/metrics"), "# TYPE nodewright_actors_messages_total counter");
    shows(&|| get("/"), "<td>gamma</td><td class=\"num\">8</td>");
    let status = |more: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_nodewright"));
        let output = command.args(["status", "--at", &nodes[0].local_addr().unwrap().to_string()]).args(more).output();
        String::from_utf8(output.unwrap().stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    };
    shows(&|| status(&[]), "list gamma 8 ");
    shows(&|| status(&["--json"]), r#""node":"gamma""#);
    nodes.iter().for_each(Running::stop);
}

/// One handler blocks the component until the lease has ended. The other one waits, and is given up.
#[test]
fn a_call_that_the_end_of_the_lease_interrupts_is_not_sent_again_as_new() {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    struct Worker;

    impl Actor for Worker {
        const NAME: &str = "worker";
        type Message = ();
        type Answer = ();

        async fn handle(&mut self, (): (), cx: &mut ActorContext<Self>) {
            if cx.key() == "blocks" {
                std::thread::sleep(Duration::from_secs(3));
            } else if RUNS.fetch_add(1, Ordering::Relaxed) == 0 {
                loop {
                    cx.node().sleep(Duration::from_millis(10)).await;
                }
            }
        }
    }

    let dirs = Directories::new();
    let workers =
        |hosts| Actors::new(|_| Worker).rest_after(T).shards(1).threads(0).lease(Duration::from_secs(2)).hosts(hosts);
    let start = |name| node(name, &dirs, workers(name == "alpha"));
    let nodes = start_together(NAMES.map(start)).unwrap();
    let (near, far) = (nodes[0].actors::<Worker>(), nodes[1].actors::<Worker>());
    near.tell("waits", (), T).unwrap();
    wait::eventually("the handler runs", || RUNS.load(Ordering::Relaxed) == 1);
    nodes[2].stop();
    _ = far.ask("blocks", (), T);
    let flushed = near.flush(T).map_err(|error| error.effect());
    assert_eq!((flushed, RUNS.load(Ordering::Relaxed)), (Err(Effect::Unknown), 1));
    nodes.iter().for_each(Running::stop);
}
