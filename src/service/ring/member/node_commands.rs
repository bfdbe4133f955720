//! Commands about the nodes: their states and order, drain, forget and rebalance.
//!
//! **Drain.** The node gets no new chunks, and the leader [moves](super::moves) the old ones. The node leaves when the
//! catalog has none on it, and no push to it is open. Finally it is removed from the log's voters, because a voter that
//! is switched off counts as crashed. Each step can be repeated. A node keeps its vote if other services share the log.
//!
//! **`NODE NEXT`** with a node that was started separately joins two rings. The node with the higher address joins the other
//! one; otherwise two nodes that get each other's address at the same time would swap rings. A component cannot restart its
//! node: the program does so when it sees a [`Meeting`].

use super::env::{Env, TIMEOUT, unavailable};
use super::message::Request;
use super::signal::{ClientId, Failure, Host, NodeAnswer, ProposalResult, QueryResult, Requester, Signal};
use super::sources::HAS_TIMEOUT;
use crate::base::error::CallError;
use crate::base::error::texts::OUTCOME_UNKNOWN;
use crate::base::event::Event;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::protocol::replicated_log::{Consistency, ReadStatus, RemoveMember, ReplicaStatus};
use crate::service::ring::catalog::{Answer, Command, NodeChange, NodeState, Query};
use crate::service::ring::netmap::{Netmap, NodeStatus, place_of};
use crate::service::ring::text::reply::{self, ErrorCode, RingReply, error, error_with_code};
use crate::service::ring::text::{RebalanceRate, RingRequest};
use std::collections::BTreeMap;
use std::time::Duration;

/// After this time, the client of a drain learns how many parts are left.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// A drain answers this long before its caller's deadline. A query that the deadline cut short would look like a lost
/// majority.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// Time in which an invited node has to become a member.
const JOINED_TIMEOUT: Duration = Duration::from_secs(60);

/// A request to connect two rings. Published only by nodes that [may join](super::Config::may_join).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Meeting {
    /// Invite the node at this address to join this ring, by sending it `NODE NEXT` with the local address.
    Invite(String),
    /// Stop this node, delete its empty ring, and join the ring of this address.
    Join(String),
}

impl Event for Meeting {
    const NAME: &'static str = "ring.meeting";
}

enum Goal {
    /// Places the local node directly before the given address in the ring.
    Next(String),
    /// This node joins the ring of this address, if its own ring has no files.
    Join(String),
    Drain(NodeId),
    Forget(NodeId),
    Rebalance(RebalanceRate),
    /// The change is committed. This reply is sent once the local replica shows it.
    Reply(String),
    /// The node has left the ring, and is leaving the log.
    Vote(NodeId),
}

struct Running {
    goal: Goal,
    until: Time,
    /// Whether the command waits for the next tick to read the catalog again.
    is_paused: bool,
}

/// The running commands. Each step begins with the newest overview, so a step that another change has overtaken is just
/// repeated.
#[derive(Default)]
pub(super) struct NodeCommands(BTreeMap<ClientId, Running>);

fn read_overview(id: ClientId, env: &mut Env<'_, '_, impl Host>) {
    env.query(Query::Overview, Consistency::Linearizable, Requester::NodeCommand(id));
}

/// Answers a request from what this node knows. Returns `None` for all other requests.
pub(super) fn describe(request: &RingRequest, env: &Env<'_, '_, impl Host>) -> Option<RingReply> {
    let (topology, me) = (&env.shared.topology, env.me());
    Some(match request {
        RingRequest::Ping => "PONG\n".into(),
        RingRequest::Status => reply::status(&env.shared.address, topology.next(me)).into(),
        RingRequest::Cluster => format!("OK cluster={:016x}\n", env.shared.log).into(),
        RingRequest::Copies => format!("OK wanted={}\n", env.wanted_copies()).into(),
        RingRequest::Netmap { all } => {
            let states = topology.present().map(|it| (topology.port(it.node), env.status(it.node)));
            reply::netmap(&Netmap(states.collect()), *all).into()
        }
        RingRequest::Discover if topology.next(me).is_some() => "OK\n".into(),
        RingRequest::Walk if topology.present().count() > 1 => {
            let mut ring = topology.ring();
            let own = ring.iter().position(|node| *node == me).unwrap_or(0);
            ring.rotate_left(own);
            reply::walk(&Vec::from_iter(ring.into_iter().map(|node| topology.port(node)))).into()
        }
        RingRequest::Discover | RingRequest::Walk => error("no next hop set").into(),
        _ => return None,
    })
}

impl NodeCommands {
    pub(super) fn begin(&mut self, id: ClientId, request: RingRequest, env: &mut Env<'_, '_, impl Host>) {
        let (topology, own) = (&env.shared.topology, &env.shared.address);
        let node =
            |text: &str| topology.named(text).or_else(|| topology.left(text)).ok_or_else(|| topology.unnamed(text));
        let goal = match request {
            RingRequest::Drain(address) => node(&address).map(Goal::Drain),
            RingRequest::Forget(address) => node(&address).map(Goal::Forget),
            RingRequest::Rebalance(rate) => Ok(Goal::Rebalance(rate)),
            RingRequest::Next(address) if topology.named(&address).is_some() => Ok(Goal::Next(address)),
            RingRequest::Next(address) if !env.shared.config.may_join => Err(format!(
                "no node of this ring is at {address} (nothing was changed). A node that was started separately has a ring \
                 of its own: start it with --join {own}"
            )),
            RingRequest::Next(address) if place_of(&address) > place_of(own) => {
                env.cx.publish(Meeting::Invite(address.clone()));
                Ok(Goal::Next(address))
            }
            RingRequest::Next(address) if topology.ring() == [env.me()] => Ok(Goal::Join(address)),
            RingRequest::Next(address) => {
                Err(format!("{address} is not in this ring, and {own} cannot leave it: other nodes need it"))
            }
            other => Err(format!("{other} is not supported here")),
        };
        match goal {
            Ok(goal) => {
                let mut until = env.now() + if let Goal::Next(_) = goal { JOINED_TIMEOUT } else { DRAIN_TIMEOUT };
                if let (Goal::Drain(_), Some(deadline)) = (&goal, env.shared.clients.deadline(id)) {
                    until = until.min(deadline - DEADLINE_MARGIN);
                }
                self.0.insert(id, Running { goal, until, is_paused: false });
                read_overview(id, env);
            }
            Err(why) => env.shared.clients.answer(id, error(&why)),
        }
    }

    pub(super) fn end(&mut self, id: ClientId, reply: impl Into<RingReply>, env: &mut Env<'_, '_, impl Host>) {
        self.0.remove(&id);
        env.shared.clients.answer(id, reply);
    }

    /// Takes the next step. The topology already has the overview that was `found`.
    pub(super) fn on_query_result(&mut self, id: ClientId, found: &QueryResult, env: &mut Env<'_, '_, impl Host>) {
        let Some(running) = self.0.get_mut(&id) else { return };
        let reply = match (found, &running.goal) {
            (_, Goal::Reply(text)) => Some(text.clone().into()),
            (Some((Answer::Overview(_), _)), _) => running.step(id, env),
            _ => Some(running.unknown()),
        };
        reply.into_iter().for_each(|reply| self.end(id, reply, env));
    }

    pub(super) fn on_outcome(&mut self, id: ClientId, decided: &ProposalResult, env: &mut Env<'_, '_, impl Host>) {
        let Some(running) = self.0.get_mut(&id) else { return };
        match (decided, &running.goal) {
            (Ok(_), Goal::Next(address)) => running.goal = Goal::Reply(format!("OK next={address}\n")),
            (Ok(_), Goal::Rebalance(rate)) => {
                let before = &env.shared.topology.overview().rebalance;
                running.goal = Goal::Reply(reply::rebalanced(before.apply_request(*rate).as_ref().unwrap_or(before)));
            }
            (Ok(_), _) => {}
            (Err(Failure::Refused(_)), _) if env.now() < running.until => return running.is_paused = true,
            _ => {
                let reply = running.unknown();
                return self.end(id, reply, env);
            }
        }
        read_overview(id, env);
    }

    /// Handles the answer to `Request::IsSettled` from a draining node that holds no chunks any more. The node leaves
    /// unless it reports open pushes. Silence counts as none, because a node that does not answer cannot finish a push.
    pub(super) fn on_answer(
        &mut self,
        id: ClientId,
        node: NodeId,
        heard: &NodeAnswer,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        match (self.0.get_mut(&id), heard) {
            (Some(running), Some(Err(_))) if env.now() < running.until => running.is_paused = true,
            (Some(_), Some(Err(_))) => self.end(id, reply::parts_left(1), env),
            (Some(_), _) => env.propose(&Command::SetNode(node, NodeChange::Drained), Requester::NodeCommand(id)),
            (None, _) => {}
        }
    }

    /// Answers the commands that have removed this node itself. A replica that has applied its own removal answers no
    /// more calls, so only its event shows the success.
    pub(super) fn was_removed(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let me = env.me();
        for (id, _) in self.0.extract_if(.., |_, it| matches!(it.goal, Goal::Vote(node) if node == me)) {
            env.shared.clients.answer(id, "OK\n");
        }
    }

    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        self.0.retain(|id, _| env.shared.clients.is_open(*id));
        self.0
            .iter_mut()
            .filter_map(|(id, it)| std::mem::take(&mut it.is_paused).then_some(*id))
            .for_each(|id| read_overview(id, env));
    }
}

impl Running {
    /// Returns the reply, or starts the next step.
    fn step(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) -> Option<RingReply> {
        let (topology, has_time) = (&env.shared.topology, env.now() < self.until);
        let command = match &self.goal {
            Goal::Next(address) => match topology.named(address) {
                Some(next) => Command::SetNode(env.me(), NodeChange::Precede(next)),
                None => {
                    self.is_paused = true;
                    let text = format!("{address} did not join this ring within {JOINED_TIMEOUT:?}: its log says why");
                    return (!has_time).then(|| unavailable(&text).into());
                }
            },
            Goal::Join(address) if topology.overview().chunks.is_empty() => {
                env.cx.publish(Meeting::Join(address.clone()));
                return Some(format!("OK next={address}\n").into());
            }
            Goal::Join(address) => {
                let text = format!(
                    "this node has files, and cannot leave its ring for that of {address}: nothing was changed"
                );
                return Some(error_with_code(ErrorCode::Conflict, &text).into());
            }
            Goal::Rebalance(rate) => {
                let from = topology.overview().rebalance.clone();
                let Some(to) = from.apply_request(*rate) else { return Some(reply::rebalanced(&from).into()) };
                Command::SetRebalance { from, to }
            }
            &(Goal::Drain(node) | Goal::Forget(node)) => return self.remove(id, node, env),
            Goal::Reply(_) | Goal::Vote(_) => return None,
        };
        env.propose(&command, Requester::NodeCommand(id));
        None
    }

    fn remove(&mut self, id: ClientId, node: NodeId, env: &mut Env<'_, '_, impl Host>) -> Option<RingReply> {
        let (topology, copies, requester) =
            (&env.shared.topology, env.shared.config.copies, Requester::NodeCommand(id));
        let (nodes, parts) = (topology.present().count(), topology.chunks(node));
        match (topology.state(node), &self.goal) {
            (NodeState::Left, _) => {
                self.goal = Goal::Vote(node);
                remove_vote(id, node, env);
            }
            (NodeState::Member | NodeState::Away, _) if nodes <= usize::from(copies) => {
                return Some(reply::too_few_nodes(nodes, copies).into());
            }
            (_, Goal::Forget(_)) => env.propose(&Command::SetNode(node, NodeChange::Forget), requester),
            (NodeState::Member | NodeState::Away, _) => {
                env.propose(&Command::SetNode(node, NodeChange::Drain), requester)
            }
            _ if parts > 0 && env.now() >= self.until => return Some(reply::parts_left(parts)),
            _ if parts > 0 => self.is_paused = true,
            _ if env.status(node) == NodeStatus::Dead => {
                env.propose(&Command::SetNode(node, NodeChange::Drained), requester)
            }
            _ => env.ask(node, Request::IsSettled, requester, HAS_TIMEOUT),
        }
        None
    }

    fn unknown(&self) -> RingReply {
        match self.goal {
            Goal::Drain(_) => reply::drain_unknown(),
            Goal::Rebalance(_) => unavailable(&format!("no quorum: it is {OUTCOME_UNKNOWN} the request was stored")),
            Goal::Join(_) => reply::unconfirmed(),
            _ => unavailable(&format!(
                "no quorum: it is {OUTCOME_UNKNOWN} the ring's order was changed; repeat the request"
            )),
        }
        .into()
    }
}

fn remove_vote(id: ClientId, node: NodeId, env: &mut Env<'_, '_, impl Host>) {
    let deadline = env.now() + TIMEOUT;
    if !env.shared.config.shares_log {
        let reply =
            |done: Result<(), CallError>| done.map_or_else(|_| reply::vote_unknown().into(), |()| "OK\n".into());
        return env.cx.call(RemoveMember { node }, deadline, move |done| Signal::Vote(id, reply(done)));
    }
    let is_member =
        move |status: &ReplicaStatus| status.voters.iter().chain(&status.learners).any(|it| it.node == node);
    env.cx.call(ReadStatus, deadline, move |status| match status {
        Ok(status) if status.group != 0 && !is_member(&status) => Signal::Vote(id, "OK\n".into()),
        _ => Signal::Vote(id, reply::still_votes(node).into()),
    });
}
