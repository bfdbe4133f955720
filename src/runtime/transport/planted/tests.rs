//! One judge for each property of the gate: the true gate passes it, and the
//! gate with the planted bug fails it, for the reason expected.
//!
//! All but one judge real sockets. A judge is told how long to wait for what a
//! true gate does: generously for the true one, and not for long where the bug
//! keeps it from ever coming.

use super::{Mutant, PlantedMutant};
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::{Lane, PeerChange};
use crate::protocol::link::{FrameHeader, FrameKind};
use crate::runtime::transport::admission::{ConnectionOrigin, INCARNATION_MAX};
use crate::runtime::transport::client::ClientLink;
use crate::runtime::transport::handshake::{self, HandshakeFailure, HandshakeResult};
use crate::runtime::transport::hello::{HandshakeError, HandshakeHello, HelloRole};
use crate::runtime::transport::keys::{ClusterSecret, KeyPair};
use crate::runtime::transport::records::RecordCipher;
use crate::runtime::transport::state::SessionReader;
use crate::runtime::transport::{Config, Credentials, LinkEvents, Links, ReceivedBlock, Security, TransportLimits};
use socket2::{Domain, Socket, Type};
use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(30);
/// How long a bug is waited for to do what it never does.
const IMPATIENCE: Duration = Duration::from_secs(1);
const LET_IN: &str = "was let in";
const TALK: Kind = Kind::of("talk");

type Judge = fn(PlantedMutant, Duration) -> Result<(), String>;

/// The judge passes the true gate and fails each of the bugs, for its reason.
#[track_caller]
fn check(judge: Judge, bugs: &[(Mutant, &str)]) {
    assert_eq!(judge(PlantedMutant::default(), PATIENCE), Ok(()), "the true gate");
    for (mutant, reason) in bugs {
        // who is let in shows it, sooner or later; what never happens does not
        let patience = if *reason == LET_IN { PATIENCE } else { IMPATIENCE };
        let found = judge(PlantedMutant(Some(*mutant)), patience).expect_err("a planted bug");
        assert!(found.contains(reason), "{mutant:?} fails because of '{reason}', not because: {found}");
    }
}

/// Records the connected peers, and blocks delivered from peers that were not connected.
#[derive(Default)]
struct Seen {
    linked: Mutex<BTreeSet<Incarnation>>,
    ever: Mutex<BTreeSet<Incarnation>>,
    out_of_turn: Mutex<Vec<Incarnation>>,
    /// The incarnation number with which the node has to restart.
    restart: Mutex<Option<u64>>,
}

impl LinkEvents for Seen {
    fn received(&self, from: Incarnation, _: &mut Vec<ReceivedBlock>, _: &[(Kind, u64)]) {
        if !self.linked.lock().expect("no panic").contains(&from) {
            self.out_of_turn.lock().expect("no panic").push(from);
        }
    }
    fn peer(&self, change: PeerChange) {
        let mut linked = self.linked.lock().expect("no panic");
        match change {
            PeerChange::Known { incarnation, .. } => {
                self.ever.lock().expect("no panic").insert(incarnation);
                linked.insert(incarnation)
            }
            PeerChange::Connected(_) | PeerChange::Disconnected(_) => false,
            PeerChange::Ended { incarnation, .. } => linked.remove(&incarnation),
        };
    }
    fn dialect(&self, _: Kind, _: crate::runtime::transport::ClientConnection, _: Vec<u8>) {}
    fn superseded(&self, at_least: u64, _: String) {
        *self.restart.lock().expect("no panic") = Some(at_least);
    }
}

struct Node {
    links: Arc<Links>,
    seen: Arc<Seen>,
}

fn config(name: &str, security: Security, planted: PlantedMutant) -> Config {
    let mut config = Config::new(Incarnation::new(NodeId::from_name(name), 1), name, ([127, 0, 0, 1], 0).into());
    config.security = security;
    config.planted = planted;
    config
}

fn start(config: Config) -> Node {
    let seen = Arc::new(Seen::default());
    let prepared = Links::prepare(Links::bind(config).expect("a port"), seen.clone()).expect("random");
    let links = prepared.links();
    prepared.start().expect("threads");
    Node { links, seen }
}

fn credentials(secret: &ClusterSecret, planted: PlantedMutant) -> Credentials {
    let mut credentials = Credentials::new(secret.clone(), KeyPair::generate().expect("random"));
    credentials.planted = planted;
    credentials
}

fn secret() -> ClusterSecret {
    ClusterSecret::generate().expect("random")
}

fn sealed(credentials: Credentials) -> Security {
    Security::Secured(Arc::new(credentials))
}

/// Checks that `gate` rejects the dialling `stranger` for `reason` and admits no peer.
fn refuses(gate: &Node, reason: &str, mut stranger: Config, patience: Duration) -> Result<(), String> {
    stranger.peers = vec![gate.links.local_addr().into()];
    let _stranger = start(stranger);
    let deadline = Instant::now() + patience;
    loop {
        let linked = gate.seen.ever.lock().expect("no panic").first().copied();
        if let Some(incarnation) = linked {
            return Err(format!("{incarnation} {LET_IN}"));
        }
        let refused = gate.links.counters().refused;
        if refused.contains_key(reason) {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("nobody was refused: {reason}, but {refused:?}"));
        }
        std::thread::sleep(Duration::from_millis(1)); // between two looks
    }
}

/// A gate that a stranger named beta may dial.
fn gate(credentials: Credentials, planted: PlantedMutant) -> (Node, Socket) {
    // Reserve beta's address without listening on it, so that only beta's dial can succeed.
    let place = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    place.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a port");
    let at = place.local_addr().ok().and_then(|at| at.as_socket()).expect("bound");
    let mut gate = config("alpha", sealed(credentials), planted);
    gate.peers = vec![format!("beta@{at}").parse().expect("an address")];
    (start(gate), place)
}

#[test]
fn a_stranger_without_the_secret_is_refused() {
    fn unsealed(planted: PlantedMutant, patience: Duration) -> Result<(), String> {
        let (gate, _place) = gate(credentials(&secret(), planted), planted);
        refuses(
            &gate,
            "sealed and unsealed",
            config("beta", Security::LoopbackOnly, PlantedMutant::default()),
            patience,
        )
    }
    fn another_secret(planted: PlantedMutant, patience: Duration) -> Result<(), String> {
        let (gate, _place) = gate(credentials(&secret(), planted), planted);
        refuses(&gate, "wrong secret", config("beta", sealed(credentials(&secret(), planted)), planted), patience)
    }
    check(unsealed, &[(Mutant::UnsealedAdmitted, LET_IN)]);
    check(another_secret, &[(Mutant::SecretNotMixed, LET_IN)]);
}

#[test]
fn a_key_that_is_not_on_the_allow_list_is_refused() {
    fn judge(planted: PlantedMutant, patience: Duration) -> Result<(), String> {
        let secret = secret();
        let mut guarded = credentials(&secret, planted);
        guarded.allowed = Some(BTreeSet::from([KeyPair::generate().expect("random").public()]));
        let (gate, _place) = gate(guarded, planted);
        let stranger = config("beta", sealed(credentials(&secret, PlantedMutant::default())), PlantedMutant::default());
        refuses(&gate, "unknown key", stranger, patience)
    }
    check(judge, &[(Mutant::AllowListNotConsulted, LET_IN)]);
}

#[test]
fn another_key_than_the_pinned_one_is_refused() {
    fn judge(planted: PlantedMutant, patience: Duration) -> Result<(), String> {
        let secret = secret();
        let mut guarded = credentials(&secret, planted);
        guarded.pinned.insert("beta".into(), KeyPair::generate().expect("random").public());
        let (gate, _place) = gate(guarded, planted);
        let stranger = config("beta", sealed(credentials(&secret, PlantedMutant::default())), PlantedMutant::default());
        refuses(&gate, "not the pinned key", stranger, patience)
    }
    check(judge, &[(Mutant::PinNotConsulted, LET_IN)]);
}

/// The hello of an incarnation of beta, which is no voter.
fn hello_of_beta(incarnation_number: u64) -> HandshakeHello {
    HandshakeHello {
        claim: None,
        host: None,
        listed_hosts: Vec::new(),
        incarnation: Incarnation::new(NodeId::from_name("beta"), incarnation_number),
        name: "beta".into(),
        boot: incarnation_number,
        role: HelloRole::Observer,
        listen: None,
        block_bytes_max: crate::protocol::link::BLOCK_BYTES_MAX as u32,
        voters: 1,
        provides: Vec::new(),
    }
}

/// Beta dials a node and refuses it: a newer incarnation of that node exists, it has to restart with at least this
/// number. Returns the number with which the node restarts, if it does.
fn restart_after_claim(guard: impl FnOnce(&mut Credentials), counted_as: &str, at_least: u64) -> Option<u64> {
    let secret = secret();
    let mut credentials = credentials(&secret, PlantedMutant::default());
    guard(&mut credentials);
    let node = start(config("alpha", sealed(credentials), PlantedMutant::default()));
    let beta = sealed(self::credentials(&secret, PlantedMutant::default()));
    let stream = TcpStream::connect(node.links.local_addr()).expect("listening");
    let refuse = |_, _| Err::<(), _>(HandshakeError::Superseded { at_least });
    let failure = handshake::dial(&stream, &beta, &hello_of_beta(1), Instant::now() + PATIENCE, refuse).err();
    assert!(matches!(failure, Some(HandshakeFailure::Refusing(_))), "{failure:?}");
    let deadline = Instant::now() + PATIENCE;
    while !node.links.counters().refused.contains_key(counted_as) {
        assert!(Instant::now() < deadline, "not '{counted_as}' but {:?}", node.links.counters());
        std::thread::sleep(Duration::from_millis(1)); // between two looks
    }
    node.links.stop(); // waits for threads that are still reporting
    *node.seen.restart.lock().expect("no panic")
}

#[test]
fn a_refused_stranger_cannot_make_a_node_restart() {
    let nobody = |credentials: &mut Credentials| credentials.allowed = Some(BTreeSet::new());
    assert_eq!(restart_after_claim(nobody, "unknown key", 2), None);
    assert_eq!(restart_after_claim(|_| {}, "life outlived", 2), Some(2), "an admitted peer can");
}

#[test]
fn a_node_never_restarts_with_a_number_that_no_clock_gives() {
    for far in [u64::MAX, INCARNATION_MAX + 60_000] {
        assert_eq!(restart_after_claim(|_| {}, "life outlived", far), None);
    }
    let soon = INCARNATION_MAX - 60_000;
    assert_eq!(restart_after_claim(|_| {}, "life outlived", soon), Some(soon));
}

/// Whether the other side closed the connection in time.
fn closed(mut connection: &TcpStream, patience: Duration) -> bool {
    connection.set_read_timeout(Some(patience)).expect("a timeout");
    match connection.read(&mut [0]) {
        Ok(read) => read == 0,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
    }
}

#[test]
fn no_more_than_the_most_are_half_open() {
    fn judge(planted: PlantedMutant, patience: Duration) -> Result<(), String> {
        let secret = secret();
        let mut config = config("alpha", sealed(credentials(&secret, planted)), planted);
        config.limits =
            TransportLimits { half_open_max: 4, handshake_timeout: Duration::from_secs(3600), ..config.limits };
        let gate = start(config);
        let connect = |_| TcpStream::connect(gate.links.local_addr()).expect("listening");
        let silent: Vec<TcpStream> = (0..5).map(connect).collect();
        // Accepted after the silent ones: they have been counted by now.
        let good = ClientLink::credentials(secret).map_err(|error| error.to_string())?;
        ClientLink::connect(gate.links.local_addr(), &good, PATIENCE).map_err(|error| error.to_string())?;
        if !gate.links.counters().refused.contains_key("pushed out half-open") {
            return Err("five are half open, and four may".into());
        }
        closed(&silent[0], patience).then_some(()).ok_or_else(|| "the oldest stays".into())
    }
    check(judge, &[(Mutant::HalfOpenUnbounded, "five are half open")]);
}

#[test]
fn a_handshake_that_takes_too_long_is_ended() {
    fn judge(planted: PlantedMutant, patience: Duration) -> Result<(), String> {
        let mut config = config("alpha", sealed(credentials(&secret(), planted)), planted);
        config.limits.handshake_timeout = Duration::from_millis(50);
        let gate = start(config);
        let slow = TcpStream::connect(gate.links.local_addr()).expect("listening");
        (&slow).write_all(&[0xD7, b'N', b'W', b'L', 1, 1, 48, 0]).expect("written");
        closed(&slow, patience).then_some(()).ok_or_else(|| "it goes on for ever".into())
    }
    check(judge, &[(Mutant::DeadlineNotKept, "it goes on for ever")]);
}

/// Both ends of a connection.
fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let far = TcpStream::connect(listener.local_addr().expect("bound")).expect("listening");
    (listener.accept().expect("it dialled").0, far)
}

#[test]
fn the_reader_of_a_replaced_session_delivers_nothing() {
    fn judge(planted: PlantedMutant, _: Duration) -> Result<(), String> {
        let node = start(config("alpha", Security::LoopbackOnly, planted));
        let shared = &node.links.shared;
        // Create beta's sessions by hand, so that the old reader reaches its last block after the
        // new incarnation's session has started.
        let session = |incarnation_number: u64, near: TcpStream| {
            let hello = hello_of_beta(incarnation_number);
            let remote = near.peer_addr().expect("linked");
            let judged = shared
                .admit(&hello, None, ConnectionOrigin::Accepted, remote)
                .map_err(|refusal| refusal.to_string())?;
            let agreed = HandshakeResult {
                seal: RecordCipher::Plain,
                send_nonce: 0,
                receive_nonce: 0,
                judged,
                told: Vec::new(),
                secret: None,
            };
            shared.attach(near, agreed).ok_or_else(|| "no session".to_string())
        };
        let (near, mut far) = connection();
        let (peer, old): (_, SessionReader) = session(1, near)?;
        let header =
            FrameHeader { what: FrameKind::Block, lane: Lane::Data, seq: 1, ack: 0, component: TALK, block_bytes: 3 };
        let mut record = Vec::new();
        let plain = [&header.encode()[..], b"old"].concat();
        RecordCipher::Plain.seal(&mut 0, &plain, &mut record).map_err(|_| "it does not seal".to_string())?;
        far.write_all(&record).expect("written");
        while old.socket.peek(&mut [0; 64]).expect("it is there") < record.len() {
            std::thread::yield_now();
        }
        let (near, _far) = connection();
        session(2, near)?;
        old.run(shared, &peer);
        let out_of_turn = node.seen.out_of_turn.lock().expect("no panic").clone();
        out_of_turn.first().map_or(Ok(()), |incarnation| Err(format!("delivered from {incarnation}, which is over")))
    }
    check(judge, &[(Mutant::OldReaderDelivers, "which is over")]);
}

#[test]
fn a_node_without_a_secret_listens_on_loopback_only() {
    fn judge(planted: PlantedMutant, _: Duration) -> Result<(), String> {
        let mut config = config("alpha", Security::LoopbackOnly, planted);
        config.listen = ([0, 0, 0, 0], 0).into();
        match Links::bind(config) {
            Err(error) if error.to_string().contains("no cluster secret") => Ok(()),
            Err(error) => Err(error.to_string()),
            Ok(bound) => Err(format!("listens on {}", bound.local_addr())),
        }
    }
    check(judge, &[(Mutant::OpenToAll, "listens on 0.0.0.0")]);
}
