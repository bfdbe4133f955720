//! Attackers with their own programs, with the disks, and with the traffic.

use super::*;
use crate::process::Port;
use nodewright::service::sharing::channel::{ChannelCodec, PROTOCOL};
use nodewright::service::sharing::identity::{ExchangeKey, Identity};
use nodewright::service::sharing::invitation::InvitationDraft;
use nodewright::service::sharing::peer::Profile;
use nodewright::service::sharing::records::{Grant, Record};
use nodewright::service::sharing::sealed_file::read_terms;
use nodewright::service::sharing::secret::Entropy;
use nodewright::service::sharing::wire::{self, Action, Hello, Introduction, PeerRequest, PeerResponse};
use nodewright::sharing::Refusal;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// A client that sends any request.
struct RawClient(TcpStream, ChannelCodec);

impl RawClient {
    fn connect(address: &str, key: ExchangeKey) -> Self {
        let socket = TcpStream::connect(address).expect("it listens");
        socket.set_read_timeout(Some(DEADLINE)).expect("a socket");
        let mut client = RawClient(socket, ChannelCodec::caller(key, &Entropy::new([3; 32])));
        while client.1.handshake_hash().is_none() {
            client.exchange().expect("a handshake");
        }
        client
    }

    fn exchange(&mut self) -> Option<Vec<(u64, PeerResponse)>> {
        let mut buffer = [0; 4096];
        self.0.write_all(&self.1.outgoing.split()).ok()?;
        let length = self.0.read(&mut buffer).ok().filter(|length| *length > 0)?;
        self.1.receive(&buffer[..length]).ok()
    }

    /// Returns `None` if the other side closes the connection.
    fn ask(&mut self, request: PeerRequest) -> Option<PeerResponse> {
        self.1.send(1, &request);
        std::iter::from_fn(|| self.exchange()).flatten().next().map(|(_, response)| response)
    }

    fn hello(&self, signer: &Identity, introduction: &Introduction) -> PeerRequest {
        let handshake = self.1.handshake_hash().expect("connected");
        PeerRequest::Hello(Box::new(signer.sign(Hello { handshake, introduction: introduction.clone() })))
    }

    #[track_caller]
    fn refusal(&mut self, request: PeerRequest) -> Refusal {
        match self.ask(request) {
            Some(PeerResponse::Refused(refusal) | PeerResponse::Outcome { outcome: Err(refusal), .. }) => refusal,
            other => panic!("not refused: {other:?}"),
        }
    }
}

#[test]
fn strangers_and_dishonest_members_get_nothing_and_change_nothing() {
    let (scene, mut entropy) = (Scene::new("strangers"), Entropy::new([1; 32]));
    let (_cloud, invitation, nodes) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    scene.share("--views 1");
    let terms = read_terms(&scene.read(scene.borrowed_file())).expect("a grant");
    let (node, cluster, picture) = (text(&nodes[0]["listen"]), terms.cluster, terms.picture);
    let connect = || RawClient::connect(node, cluster);
    let changes = || PeerRequest::Changes { cursor: Default::default(), wait: false };

    // A member without a grant.
    let member = Profile::new("member", invitation["--invitation ".len()..].parse().expect("valid"), &mut entropy);
    let (me, other, introduction) =
        (member.identity(), Identity::new(entropy.secret()), member.introduction(&mut entropy));
    let mut client = connect();
    let hello = client.hello(&me, &introduction);
    let Some(PeerResponse::Welcome(session)) = client.ask(hello.clone()) else { panic!("invited") };
    let command = |signer: &Identity, cluster, action| {
        PeerRequest::Command(Box::new(signer.sign(wire::Command { cluster, session, number: 1, action })))
    };
    let (forged, cluster_share) =
        Grant::issue(terms.clone(), &other, me.public_keys().sealing, &mut entropy).expect("a key");
    for (request, refusal) in [
        (command(&other, cluster, Action::Request { picture, views: 1 }), Refusal::BadSignature),
        (command(&me, ExchangeKey([1; 32]), Action::Request { picture, views: 1 }), Refusal::BadSignature),
        (command(&me, cluster, Action::Grant { grant: Box::new(forged), cluster_share }), Refusal::BadSignature),
        (command(&me, cluster, Action::Reserve(picture)), Refusal::NoGrant),
        (PeerRequest::ReadPiece(picture, 0), Refusal::NoGrant),
        (PeerRequest::WritePiece(picture, 0, "x".into()), Refusal::NoGrant),
    ] {
        assert_eq!(client.refusal(request), refusal);
    }
    let Some(PeerResponse::Changes(page, _)) = client.ask(changes()) else { panic!("a member reads the lists") };
    let mut people = page
        .changes
        .into_iter()
        .filter_map(|(_, it)| if let Record::Person(person) = it? { Some(person) } else { None });
    let owner = people.find(|person| person.keys.id == terms.owner).expect("listed");
    scene.shows("owner people", "member");
    let mut direct = RawClient::connect(&owner.devices[0].1, owner.keys.link);
    assert!(matches!(direct.ask(direct.hello(&me, &introduction)), Some(PeerResponse::Welcome(_))));
    assert_eq!(direct.refusal(PeerRequest::ReadPiece(picture, 0)), Refusal::NoGrant);

    // A stranger who even knows the cluster's public key.
    assert!(connect().ask(changes()).is_none(), "no hello");
    assert!(connect().ask(hello).is_none(), "the hello of another connection");
    let mut client = connect();
    assert!(client.ask(client.hello(&other, &introduction)).is_none(), "the id of another person");
    let mut client = connect();
    let stolen_admission = Introduction { person: other.id(), ..introduction.clone() };
    assert_eq!(client.refusal(client.hello(&other, &stolen_admission)), Refusal::BadSignature);
    let invented =
        InvitationDraft::for_new_circle(1, DEADLINE, &mut entropy).finish(Vec::new(), cluster, introduction.circle);
    let (stranger, mut client) = (Profile::new("stranger", invented, &mut entropy), connect());
    assert_eq!(
        client.refusal(client.hello(&stranger.identity(), &stranger.introduction(&mut entropy))),
        Refusal::NotInvited
    );
    assert!(client.ask(changes()).is_none());
    assert_eq!(scene.run(&format!("cloud circle --at {node}")).0, 4, "no secret");
    let talk = |address: &str, bytes: &[u8]| {
        let (mut socket, mut answer) = (TcpStream::connect(address).expect("it listens"), String::new());
        let _ = socket.write_all(bytes).and_then(|()| BufReader::new(socket).read_line(&mut answer)); // a reset is fine
        answer
    };
    assert!(talk(node, b"FILE LIST\n").contains("AUTH"));
    assert!(talk(text(&nodes[0]["http"]), b"GET /v1/collections HTTP/1.1\r\nHost: localhost\r\n\r\n").contains("401"));
    for address in [node, &owner.devices[0].1] {
        assert_eq!(talk(address, &[PROTOCOL, &[7; 5000]].concat()), "");
    }

    // More silent connections than the node has room for.
    let silent = |_| TcpStream::connect(node).and_then(|mut socket| socket.write_all(PROTOCOL).map(|()| socket));
    let _flood: Vec<_> = (0..400).map(silent).collect();
    let _newcomer = scene.peer("newcomer", &invitation);
    scene.expect("viewer view a.png --out b.png", 0, "View 1 of 1");
    scene.expect("owner inbox", 0, "Nobody waits for you");
}

/// The bytes of each direction of each connection.
type Capture = Arc<Mutex<Vec<Vec<u8>>>>;

/// Returns an address that forwards to `target`, and records all bytes.
fn tap(target: String, capture: &Capture) -> String {
    let (listener, capture) = (TcpListener::bind("127.0.0.1:0").expect("a port"), capture.clone());
    let address = listener.local_addr().expect("bound").to_string();
    std::thread::spawn(move || {
        for (near, far) in listener.incoming().filter_map(|near| near.ok().zip(TcpStream::connect(&target).ok())) {
            let (near, far) = (Arc::new(near), Arc::new(far));
            for (from, to, capture) in [(near.clone(), far.clone(), capture.clone()), (far, near, capture.clone())] {
                let mut all = capture.lock().expect("no panic");
                let slot = all.len();
                all.push(Vec::new());
                drop(all);
                std::thread::spawn(move || {
                    let mut buffer = [0; 1 << 16];
                    while let Ok(length @ 1..) = (&*from).read(&mut buffer) {
                        capture.lock().expect("no panic")[slot].extend(&buffer[..length]);
                        let _ = (&*to).write_all(&buffer[..length]); // the other direction notices the end
                    }
                    to.shutdown(Shutdown::Both)
                });
            }
        }
    });
    address
}

#[test]
#[ignore = "slow"]
fn no_disk_and_no_connection_shows_a_pixel_a_title_or_a_name() {
    let (scene, capture) = (Scene::new("secrecy"), Capture::default());
    // The nodes have no secret, so the capture also shows what the nodes tell each other.
    let ports = [(); 4].map(|()| Port::keep());
    let taps = ports.each_ref().map(|port| tap(port.address.to_string(), &capture));
    let addresses = |at: usize| format!("--listen {} --advertise {}", ports[at].address, taps[at]);
    let nodes = [0, 1, 2].map(|at| {
        let others = format!("{},{}", taps[(at + 1) % 3], taps[(at + 2) % 3]);
        scene.start(&format!("cloud serve --insecure --dir cloud/{at} {} --peers {others}", addresses(at)))
    });
    let mut created = (1, String::new());
    eventually("a circle", || {
        created = scene.run(&format!("cloud circle --json --at {}", taps[..3].join(",")));
        created.0 == 0
    });
    let invitation = text(&json(&created.1)["invitation"]).to_string();
    let owner = scene.peer("owner", &format!("--invitation {invitation} --name SecretName {}", addresses(3)));
    let viewer = scene.peer("viewer", &format!("--invitation {invitation}"));
    let pictures = [scene.picture("SecretTitle1", 200), scene.picture("SecretTitle2", 201)];
    scene.ok("owner publish SecretTitle1 --no-copy");
    scene.ok("owner publish SecretTitle2");
    scene.ok("viewer request SecretTitle1 SecretTitle2 --views 2");
    scene.ok("owner grant SecretTitle1 viewer --save");
    scene.ok("viewer view SecretTitle1 --out pictures/direct");
    viewer.stop();
    scene.ok("owner grant SecretTitle2 viewer --save");
    owner.stop();
    let viewer = scene.peer("viewer", "");
    scene.ok("viewer view SecretTitle2 --out pictures/copy");
    drop((viewer, nodes));

    let mut secrets =
        vec![b"SecretTitle".to_vec(), b"SecretName".to_vec(), invitation.into_bytes(), b"\x89PNG\r\n".to_vec()];
    for picture in &pictures {
        let pixels = Cover::read(picture, &Default::default(), false).expect("a picture").pixels;
        secrets.extend(
            [picture, &pixels]
                .into_iter()
                .flat_map(|bytes| bytes.as_chunks::<20_000>().0)
                .map(|part| part[100..116].to_vec()),
        );
    }
    let disks = |dir: &str| scene.files(dir).iter().map(|path| scene.read(path)).collect::<Vec<_>>();
    let traffic = capture.lock().expect("no panic").clone();
    for (place, contents) in [("cloud", disks("cloud")), ("viewer", disks("viewer")), ("traffic", traffic)] {
        assert!(
            contains(&contents, &[b"NWPICT01".to_vec()]),
            "the search does not even find a sealed picture in: {place}"
        );
        assert!(!contains(&contents, &secrets), "a secret is in: {place}");
    }
    assert!(contains(&disks("pictures"), &secrets[4..]), "the search finds a saved picture");
}

fn contains(contents: &[Vec<u8>], needles: &[Vec<u8>]) -> bool {
    contents.iter().any(|content| {
        // Preallocated files end with many MiB of zeros.
        let blocks = content.chunks(4096).rposition(|block| *block != [0; 4096]).map_or(0, |last| last + 2);
        let content = &content[..content.len().min(blocks * 4096)];
        needles.iter().any(|needle| content.windows(needle.len()).any(|window| window == needle))
    })
}
