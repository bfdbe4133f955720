//! Members that come and go in a program: nodes without a vote, leaving, and voters that stay dead.

use crate::node_log::Directories;
use crate::wait::eventually;
use nodewright::map::Transaction;
use nodewright::{Delivery, MessageType, Node, Running, start_together};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);

/// Three founders, and the nodes that have joined them one by one.
struct Cluster {
    nodes: Vec<Running>,
    /// Each delivery: the receiver's number and the text.
    heard: Arc<Mutex<Vec<(usize, String)>>>,
    _dirs: Directories,
}

impl Cluster {
    fn of(count: usize, adjust: fn(&mut Node) -> &mut Node) -> Self {
        let (dirs, heard) = (Directories::new(), Arc::<Mutex<Vec<_>>>::default());
        let member = |at: usize| {
            let (mut node, heard) = (Node::new(format!("n{at}"), 0, 8), heard.clone());
            adjust(&mut node).has_replicated_log(dirs.path().join(at.to_string())).has_delivery(Delivery::Uniform);
            node.on_receive_message(MessageType::UniformReliableDelivery, move |message| {
                heard.lock().expect("no panic").push((at, message.text().unwrap_or_default().to_string()));
            });
            node
        };
        let mut nodes = start_together((0..3).map(member)).expect("they start");
        for at in 3..count {
            let seed = nodes[0].local_addr().expect("it listens").to_string();
            nodes.push(member(at).join([seed]).start().expect("it starts"));
            eventually("the new member", || {
                nodes.iter().all(|node| roles(node).matches('v').count() == (at + 1).min(5))
            });
            eventually("its entry", || nodes.iter().all(|node| roles(node).len() == at + 1));
        }
        Cluster { nodes, heard, _dirs: dirs }
    }

    /// Broadcasts from one node, and waits until these nodes have delivered the message.
    fn reaches(&self, from: usize, receivers: &[usize]) {
        let text = format!("from {from} to {receivers:?}");
        self.nodes[from].broadcast(Delivery::Uniform, text.clone()).expect("sent").wait(DEADLINE).expect("delivered");
        eventually(&text, || {
            receivers.iter().all(|at| self.heard.lock().expect("no panic").contains(&(*at, text.clone())))
        });
    }

    fn write(&self) {
        self.nodes[0].map().commit(Transaction::default().put("key", "value"), DEADLINE).expect("a majority");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter().for_each(Running::stop);
    }
}

/// Returns a letter for each member, in the order of the names: `v` votes, `l` learns.
fn roles(node: &Running) -> String {
    node.members().unwrap_or_default().iter().map(|member| if member.votes { 'v' } else { 'l' }).collect()
}

#[test]
#[ignore = "slow"]
fn the_sixth_node_sends_and_receives_and_takes_the_vote_of_a_dead_voter() {
    let cluster = Cluster::of(6, |node| node.replace_after(Duration::from_secs(3)));
    cluster.reaches(5, &[0, 1, 2, 3, 4, 5]);
    cluster.reaches(0, &[0, 1, 2, 3, 4, 5]);
    cluster.nodes[3].stop();
    cluster.nodes[4].stop();
    eventually("the vote", || {
        [0, 1, 2, 5].iter().all(|at| ["vvvlvv", "vvvvlv"].contains(&&*roles(&cluster.nodes[*at])))
    });
    cluster.reaches(5, &[0, 1, 2, 5]);
    cluster.nodes[2].stop();
    cluster.write();
    cluster.reaches(0, &[0, 1, 5]);
}

#[test]
fn nodes_that_leave_take_their_votes_along() {
    let cluster = Cluster::of(4, |node| node);
    let leader = cluster.nodes.iter().position(|node| node.log_status().expect("a log").leads).filter(|at| *at > 0);
    let mut order: Vec<usize> = (1..4).collect();
    order.sort_by_key(|at| Some(*at) != leader);
    order.into_iter().for_each(|at| cluster.nodes[at].leave(DEADLINE).expect("it leaves"));
    cluster.write();
    cluster.reaches(0, &[0]);
    let refused = cluster.nodes[0].leave(DEADLINE).expect_err("somebody must keep the data");
    assert!(refused.to_string().contains("n0 is the only voter"), "{refused}");
}
