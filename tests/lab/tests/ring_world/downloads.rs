//! Clients that read slowly: they get their whole content, and cost the other clients and the holders little.

use super::RingWorld;
use bytes::Bytes;
use nodewright::component::{
    ComponentStack, Context, Input, Inspection, NetComponent, StreamId, StreamInput, StreamOp,
};
use nodewright::error::Fault;
use nodewright::protocol::client_access::ClientAccess;
use nodewright::service::ring::member::{Config, ReadMemberStatus};
use nodewright::sim::NodeIndex;
use std::collections::BTreeMap;
use std::time::Duration;

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// Pulls the file `film` from `alpha` on several connections. Each takes so many bytes after each pause.
#[derive(Clone)]
struct Viewers {
    count: usize,
    bytes: u64,
    pause: Duration,
    /// The bytes that each open connection has received.
    open: BTreeMap<StreamId, Option<usize>>,
    /// The number of bytes of each reply that has ended without a reset.
    ended: Vec<usize>,
}

impl NetComponent for Viewers {
    const NAME: &'static str = "viewers";
    type Message = ();
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => {
                for _ in 0..self.count {
                    self.open
                        .insert(cx.open_stream(StreamOp::Connect { address: "alpha".into(), protocol: b"" }), None);
                }
                cx.set_timer((), SECOND);
            }
            Input::Signal(()) => {
                self.open.keys().for_each(|id| cx.stream(*id, StreamOp::Grant(self.bytes)));
                cx.set_timer((), self.pause);
            }
            Input::Stream { id, input } => match (input, self.open.get_mut(&id)) {
                (StreamInput::Writable(_), Some(received @ None)) => {
                    *received = Some(0);
                    cx.stream(id, StreamOp::Write(Bytes::from_static(b"AUTH token\nFILE PULL film\n")));
                }
                (StreamInput::Chunk(bytes), Some(Some(received))) => *received += bytes.len(),
                (StreamInput::Finished, _) => {
                    self.ended.extend(self.open.remove(&id).flatten().map(|it| it - "OK\n".len()))
                }
                (StreamInput::Reset(_), _) => _ = self.open.remove(&id),
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("ended", format!("{:?}", self.ended));
    }
}

/// Starts a ring whose files have as many parts as copies.
fn ring(nodes: usize, config: Config) -> RingWorld {
    RingWorld::start(nodes, &Config { access: ClientAccess::with_token("token"), min_part: 1 << 30, ..config })
}

impl RingWorld {
    fn watch(&mut self, count: usize, bytes: usize, pause: Duration) -> NodeIndex {
        let viewers = Viewers { count, bytes: bytes as u64, pause, open: BTreeMap::new(), ended: Vec::new() };
        self.world.add_client("viewers", ComponentStack::new(move || viewers.clone()))
    }

    fn ended(&mut self, viewers: NodeIndex) -> String {
        self.world.inspect_row(viewers, Viewers::NAME, "ended").expect("a row")
    }
}

#[test]
fn a_download_gets_its_content_although_the_file_changes_and_then_the_space_is_freed() {
    for (undo, changes) in [(600, "FILE PUSH 1 film\n2FILE PUSH 1 film\n3"), (0, "FILE DELETE film\n")] {
        let mut ring = ring(3, Config { undo: Duration::from_secs(undo), ..Config::default() });
        // The node of the download holds no copy.
        ring.store(1, "film", &vec![7; 10 * MIB]);
        assert_eq!(ring.parts(0), 0);
        // Behind the buffers of a gateway, a slow client takes its bytes in bursts.
        let viewer = ring.watch(1, 4 * MIB, 40 * SECOND);
        ring.wait(3);
        assert!(!ring.text(2, changes).contains("ERR"));
        ring.wait(85);
        assert_eq!(ring.ended(viewer), format!("[{}]", 10 * MIB));
        // Each of the two later contents has two copies of two parts.
        assert_eq!((0..3).map(|node| ring.parts(node)).sum::<usize>(), if undo > 0 { 8 } else { 0 });
    }
}

#[test]
fn a_download_follows_its_replaced_content_to_new_holders() {
    let mut ring = ring(3, Config { copies: 1, ..Config::default() });
    ring.store(1, "film", &vec![7; 8 * MIB]);
    let viewer = ring.watch(1, MIB / 4, SECOND);
    ring.wait(2);
    ring.store(0, "film", b"newer");
    ring.until(0, "NODE DRAIN beta\n", |answer| answer == "OK\n");
    ring.crash(&[1]);
    ring.wait(60);
    assert_eq!(ring.ended(viewer), format!("[{}]", 8 * MIB));
}

#[test]
fn small_requests_do_not_wait_for_slow_downloads_and_one_key_cannot_take_all_places() {
    let mut ring = ring(1, Config::default());
    ring.store(0, "film", &vec![7; MIB + 5000]);
    ring.store(0, "small", b"content");
    ring.watch(130, 1000, SECOND);
    ring.wait(2);
    let began = ring.world.now();
    for _ in 0..5 {
        assert_eq!(ring.text(0, "FILE PULL small\n"), "content");
        assert!(ring.text(0, "FILE GET 100 4 film\n").ends_with("\x07\x07\x07\x07"));
        ring.store(0, "other", b"content");
    }
    assert!(ring.world.now().since(began) < SECOND / 4, "in virtual time, only a queue takes long");
    assert_eq!(ring.world.call(NodeIndex(0), ReadMemberStatus, SECOND).expect("an answer").refused, 2);
}

#[test]
fn a_holder_that_has_paused_sends_few_blocks_that_nobody_wants() {
    let mut ring = ring(3, Config { copies: 1, ..Config::default() });
    let (entry, holder) = (NodeIndex(0), NodeIndex(1));
    ring.store(holder.0, "film", &vec![7; 8 * MIB]);
    let viewers = ring.watch(30, MIB, SECOND);
    ring.world.run_for(SECOND * 3 / 2);
    ring.world.pause(holder);
    ring.wait(3);
    ring.world.crash(viewers);
    // The requests time out, and the downloads end.
    ring.wait(15);
    let before = ring.world.bytes_sent(holder, entry);
    ring.world.resume(holder);
    ring.wait(5);
    let blocks = (ring.world.bytes_sent(holder, entry) - before) as usize / MIB;
    assert!((1..=8).contains(&blocks), "{blocks} blocks");
    assert_eq!(ring.bytes(0, b"FILE PULL film\n".to_vec()).len(), 8 * MIB);
}
