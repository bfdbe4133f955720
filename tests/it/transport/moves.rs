//! Members that move, and secrets that change.

use super::{Node, bind, config, incarnation, mesh, say, secret, secured, start};
use crate::cli_docs::Directory;
use crate::process::Port;
use crate::wait;
use nodewright::component::{Lane, To};
use nodewright::runtime::transport::client::ClientLink;
use nodewright::runtime::transport::keys::ClusterSecret;
use nodewright::runtime::transport::{Config, PeerAddr, known_members};
use std::net::SocketAddr;
use std::path::PathBuf;

fn started(config: Config) -> Node {
    let (bound, incarnation) = bind(config);
    start(bound, incarnation)
}

#[test]
fn a_joining_node_learns_names_and_the_new_address_of_a_member_without_one() {
    let (dir, security, ports) = (Directory::new(), secured(&secret()), [(); 3].map(|()| Port::keep()));
    let founder = |name: &str, number: u64, listen: SocketAddr, other: SocketAddr| Config {
        me: incarnation(name, number),
        listen,
        peers: vec![PeerAddr::from(other)],
        ..config(name, &security)
    };
    let [first, second, third] = [0, 1, 2].map(|at| ports[at].address);
    let named = Config { advertised_host: Some("localhost".into()), ..founder("alpha", 1, first, second) };
    let (alpha, beta) = (started(named), started(founder("beta", 1, second, first)));
    alpha.sink.wait_joined(beta.incarnation);
    let (file, join) = (PathBuf::from(dir.path("members")), vec![PeerAddr::from(first)]);
    let joiner = started(Config { join, joiner: true, members_file: Some(file.clone()), ..config("gamma", &security) });
    joiner.sink.wait_joined(beta.incarnation);
    let name = format!("localhost:{}", first.port()).parse::<PeerAddr>().unwrap();
    wait::state("the name", || known_members(&file).unwrap_or_default(), |it| it.contains(&name));

    drop(beta);
    let moved = started(founder("beta", 2, third, first));
    joiner.sink.wait_joined(moved.incarnation);
}

#[test]
fn links_follow_a_rotation_of_the_secret_and_end_the_old_one() {
    let (dir, old, new) = (Directory::new(), secret(), secret());
    let write = |name: &str, secrets: &[&ClusterSecret]| {
        std::fs::write(dir.path(name), String::from_iter(secrets.iter().map(|it| format!("{it}\r\n")))).unwrap();
    };
    let names = ["alpha", "beta", "gamma"];
    names.iter().for_each(|name| write(name, &[&old]));
    let nodes = mesh(&names, |config| {
        (config.security, config.secret_file) = (secured(&old), Some(dir.path(&config.name).into()))
    });
    let admits = |node: usize, secret: &ClusterSecret| {
        ClientLink::connect(nodes[node].links.local_addr(), &secured(secret), super::PATIENCE).is_ok()
    };
    nodes[1..].iter().for_each(|node| nodes[0].sink.wait_joined(node.incarnation));

    // Gamma is left out, as a stolen machine is.
    for (node, name) in names[..2].iter().enumerate() {
        write(name, &[&old, &new]);
        wait::eventually("both secrets", || admits(node, &new) && admits(node, &old));
    }
    for (node, name) in names[..2].iter().enumerate() {
        write(name, &[&new]);
        wait::eventually("only the new secret", || admits(node, &new) && !admits(node, &old));
    }
    let is_linked =
        |name: &str| nodes[0].links.peers().iter().any(|it| it.connected && it.name.as_deref() == Some(name));
    wait::eventually("gamma is cut off", || is_linked("beta") && !is_linked("gamma"));
    say(&nodes[0], To::Incarnation(nodes[1].incarnation), Lane::Data, "after");
    nodes[1].sink.wait("the message", |told| told.received.contains_key(&(nodes[0].incarnation, Lane::Data)));
}

/// `localhost` and `127.1` stand for two names, of which one still has the other's address.
#[test]
fn a_name_with_an_outdated_address_is_still_a_voter() {
    let (security, port) = (secured(&secret()), Port::keep());
    let named = |host: &str| format!("{host}:{}", port.address.port()).parse::<PeerAddr>().unwrap();
    let (bound, incarnation) = bind(Config {
        listen: port.address,
        advertised_host: Some("localhost".into()),
        advertise: Some(port.address),
        peers: vec![named("LocalHost"), named("127.1")],
        ..config("alpha", &security)
    });
    assert_eq!(bound.voters, 2);
    let alpha = start(bound, incarnation);
    wait::state("several dials", || alpha.links.counters(), |it| it.refused.get("myself") > Some(&4));
    assert_eq!(alpha.sink.wait("nothing", |_| true).superseded, None);
}

#[test]
fn an_outdated_address_does_not_bind_the_slot_of_its_name() {
    let (security, port) = (secured(&secret()), Port::keep());
    let named = |host: &str| format!("{host}:{}", port.address.port()).parse::<PeerAddr>().unwrap();
    let (mut alpha, alpha_incarnation) = bind(Config {
        advertised_host: Some("Localhost".into()),
        advertise: Some(([127, 0, 0, 1], 1).into()),
        ..config("alpha", &security)
    });
    alpha.set_peers(vec!["Localhost:1".parse().unwrap(), named("127.1"), named("localhost")]).unwrap();
    let peers = vec![alpha.local_addr().into()];
    let alpha = start(alpha, alpha_incarnation);
    let host = Some("localhost".into());
    // Beta finds the slot of alpha by its address, and the first slot of alpha has beta's address.
    let beta = started(Config { listen: port.address, advertised_host: host, peers, ..config("beta", &security) });
    alpha.sink.wait_joined(beta.incarnation);
    let unmet = Vec::from_iter(alpha.links.peers().into_iter().filter(|it| it.name.is_none()).map(|it| it.address));
    assert_eq!(unmet, [named("127.1").to_string()]);
}

#[test]
fn two_names_that_lead_to_one_node_are_not_counted_as_one_founder() {
    for is_founded in [false, true] {
        let (mut bound, _) = bind(Config { has_cluster: true, is_founded, ..config("alpha", &secured(&secret())) });
        for (port, voters) in [(bound.local_addr().port(), 1), (1, 2)] {
            let names = ["127.1", "127.0.1"].map(|host| format!("{host}:{port}").parse().unwrap());
            match bound.set_peers(names.into()) {
                Ok(()) => assert!(is_founded && bound.voters == voters),
                Err(error) => assert!(!is_founded && error.to_string().contains("lead to one node"), "{error}"),
            }
        }
    }
}

/// All hosts are names of the loopback address.
#[test]
fn founders_whose_lists_share_no_name_do_not_link() {
    for (host_of_alpha, is_one_list) in [("2130706433", false), ("127.1", true)] {
        let (security, ports) = (secured(&secret()), [Port::keep(), Port::keep()]);
        let founder = |name: &str, own: usize, hosts: [&str; 2]| {
            let peers = [0, 1].map(|at| format!("{}:{}", hosts[at], ports[at].address.port()).parse().unwrap());
            started(Config {
                listen: ports[own].address,
                peers: peers.into(),
                has_cluster: true,
                ..config(name, &security)
            })
        };
        let alpha = founder("alpha", 0, ["127.1", "127.0.1"]);
        let beta = founder("beta", 1, [host_of_alpha, "0x7f.1"]);
        if is_one_list {
            alpha.sink.wait_joined(beta.incarnation);
        } else {
            wait::state("several dials", || alpha.links.counters(), |it| it.refused.get("other cluster") > Some(&4));
            assert_eq!(alpha.links.counters().sessions, 0);
        }
    }
}

#[test]
fn a_node_that_has_refused_the_link_does_not_keep_the_slot_of_its_address() {
    let (security, port) = (secured(&secret()), Port::keep());
    let mut own = Config { peers: vec![port.address.into()], ..config("alpha", &security) };
    own.limits.handshake_timeout = std::time::Duration::from_secs(1);
    let alpha = started(own);
    let stranger = started(Config { listen: port.address, ..config("stranger", &security) });
    wait::state("a refusal", || stranger.links.counters(), |it| it.refused.contains_key("not a peer"));
    drop(stranger);
    let peers = vec![alpha.links.local_addr().into()];
    let beta = started(Config { listen: port.address, peers, ..config("beta", &security) });
    alpha.sink.wait_joined(beta.incarnation);
}

#[test]
fn a_founder_takes_no_other_name_than_its_own_for_itself() {
    let port = Port::keep();
    let bind_with = |host: &str, is_founded: bool| {
        let own = Config {
            listen: port.address,
            advertised_host: Some("127.0.1".into()),
            advertise: Some(port.address),
            peers: vec![format!("{host}:{}", port.address.port()).parse().unwrap()],
            has_cluster: true,
            is_founded,
            ..config("alpha", &secured(&secret()))
        };
        let bound = wait::for_port(|| nodewright::runtime::transport::Links::bind(own.clone()));
        bound.map(|bound| bound.voters).map_err(|error| error.to_string())
    };
    assert!(bind_with("127.1", false).unwrap_err().contains("list this node as 127.0.1:"));
    assert_eq!(
        [bind_with("127.1", true), bind_with("127.0.1", false), bind_with("localhost", false)],
        [Ok(1), Ok(1), Ok(1)]
    );
}
