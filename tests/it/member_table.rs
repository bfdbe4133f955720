//! The table of members in both drivers: a peer stays known while its connection is closed.

use super::node_api::{DEADLINE, mesh};
use crate::wait::eventually;
use nodewright::component::{Answers, Call, Context, Input, NetComponent, PeerChange, Reply};
use nodewright::error::{CallError, Fault};
use nodewright::id::Kind;
use nodewright::sim::World;
use nodewright::{Node, Peer};
use std::time::Duration;

/// Records the changes. The component subscribes to no event.
#[derive(Default)]
struct Witness(Vec<&'static str>);

impl NetComponent for Witness {
    const NAME: &'static str = "witness";
    type Message = ();
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.0.push(match input {
            Input::Peer(PeerChange::Known { .. }) => "known",
            Input::Peer(PeerChange::Connected(_)) => "connected",
            Input::Peer(PeerChange::Disconnected(_)) => "disconnected",
            Input::Peer(PeerChange::Ended { .. }) => "ended",
            Input::Event(_) => "an event without a subscription",
            _ => return Ok(()),
        });
        Ok(())
    }
}

/// Returns the changes so far, and the only peer.
struct Look;

impl Call for Look {
    type To = Witness;
    type Reply = (String, Option<Peer>);
    type Error = CallError;
}

impl Answers<Look> for Witness {
    fn answer(&mut self, _: Look, reply: Reply<Look>, cx: &mut Context<'_, Self>) {
        reply.send(Ok((self.0.join(" "), cx.members().iter().next().cloned())), cx);
    }
}

#[test]
fn a_crashed_peer_stays_known_until_its_next_incarnation_connects() {
    let mut world = World::new(1);
    let [alpha, beta] = ["alpha", "beta"].map(|name| {
        let mut node = Node::new(name, 0, 1);
        node.has_failure_detector(Duration::from_secs(1), Duration::from_millis(100)).has_component(Witness::default);
        world.add_node(name, node.stack().expect("the parts fit"))
    });
    let look = |world: &mut World| {
        world.run_for(Duration::from_secs(5));
        let (changes, peer) = world.call(alpha, Look, DEADLINE).expect("an answer");
        let peer = peer.expect("beta is known");
        (changes, peer.connected, peer.suspected)
    };
    assert_eq!(look(&mut world), ("known connected".into(), true, false));

    world.disconnect(alpha, beta);
    world.crash(beta);
    assert_eq!(look(&mut world), ("known connected disconnected".into(), false, true));

    world.restart_component(alpha, Kind::of(Witness::NAME));
    assert_eq!(look(&mut world), ("known".into(), false, true), "a restarted component gets the same table");

    world.restart(beta, true);
    assert_eq!(look(&mut world), ("known ended known connected".into(), true, false));
}

#[test]
fn components_and_the_program_see_the_same_peer_on_threads() {
    let mesh = mesh(["alpha", "beta"], |node| node.has_component(Witness::default));
    let (alpha, beta) = (&mesh.0[0], &mesh.0[1]);
    let peer = || alpha.call(Look, DEADLINE).expect("an answer").1;
    eventually("beta is connected", || peer().is_some_and(|peer| peer.connected && alpha.peers() == [peer]));
    beta.stop();
    eventually("beta has left", || peer().is_none() && alpha.peers().iter().any(|peer| !peer.alive && !peer.connected));
}
