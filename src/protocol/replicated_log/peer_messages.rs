//! Handles input from peers: hellos, engine messages, proposals, reconfiguration requests and snapshots.

use super::component::{ReplicaPhase, ReplicatedLog, VERSION};
use super::leader_clock::LeaderClock;
use super::members::{GroupMember, InitialMembers};
use super::message::LogMessage;
use super::reconfiguration::ReconfigRequest;
use super::snapshot_transfer::{self};
use super::state::ReplicatedState;
use crate::component::{Context, PeerChange, StreamId, StreamInput, StreamOp};
use crate::error::Fault;
use crate::id::{Incarnation, NodeId};
use bytes::Bytes;

impl ReplicatedLog {
    pub(super) fn peer(&mut self, change: &PeerChange, cx: &mut Context<'_, Self>) {
        match change {
            PeerChange::Known { incarnation, role, .. } if role.may_vote() => {
                self.forget(incarnation.node);
                self.send_hello(Some(*incarnation), cx);
            }
            PeerChange::Ended { incarnation, .. } if cx.ended_peer().is_some_and(|peer| peer.role.may_vote()) => {
                self.forget(incarnation.node);
                if let ReplicaPhase::Running(replica) = &mut self.phase {
                    for to in replica.transfers.ended(*incarnation) {
                        replica.snapshot_ended(to, false);
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(hello) = self.hellos.remove(&node) {
            self.incarnations.remove(&hello.replica);
        }
    }

    pub(super) fn message(
        &mut self,
        from: Incarnation,
        body: LogMessage,
        bytes: Bytes,
        cx: &mut Context<'_, Self>,
    ) -> Result<(), Fault> {
        if !cx.members().current(from).is_some_and(|peer| peer.role.may_vote()) {
            return Ok(());
        }
        if let LogMessage::Hello(hello) = body {
            let sound = hello.version == VERSION && hello.founders.as_ref().is_none_or(InitialMembers::is_sound);
            if !sound || hello.replica == 0 {
                self.junk += 1;
                return Ok(());
            }
            self.forget(from.node);
            self.incarnations.insert(hello.replica, from);
            self.hellos.insert(from.node, hello);
            return self.form_group(cx);
        }
        if let LogMessage::HelloRequest = body {
            self.send_hello(Some(from), cx);
            return Ok(());
        }
        let ignores_deadlines = planted!(self.config.mutant, DeadlineIgnored);
        let Some(hello) = self.hellos.get(&from.node) else { return Ok(()) };
        let sender = hello.replica;
        let ReplicaPhase::Running(replica) = &mut self.phase else { return Ok(()) };
        // A joining replica has no group yet. Messages from another group are ignored.
        let own = replica.state.as_ref().map(|state| state.founders.group());
        let Some(group) = own.or(hello.group()) else { return Ok(()) };
        let ours = hello.group().is_none_or(|of| of == group);
        let taken = ours
            && match body {
                LogMessage::Engine(of, message) => of == group && message.from == sender && replica.step(&message),
                LogMessage::Propose(of, deadline) => {
                    let deadline = deadline.filter(|_| !ignores_deadlines);
                    of == group && replica.forwarded(from, &bytes, deadline, cx.now())
                }
                LogMessage::Wish(of, wish) => {
                    let own = GroupMember { replica: sender, node: from.node };
                    let sound = of == group && !matches!(wish, ReconfigRequest::Join(member) if member != own);
                    if sound {
                        replica.apply_reconfiguration(&wish);
                    }
                    sound
                }
                LogMessage::Hash { group: of, index, hash } => {
                    of == group && replica.following.record_hash(sender, index, hash)
                }
                LogMessage::Clock(of, sent) => {
                    if of == group {
                        replica.leader_clock = Some(LeaderClock { leader: from, sent, received: cx.now() });
                    }
                    of == group
                }
                LogMessage::Hello(_) | LogMessage::HelloRequest => true,
            };
        self.junk += u64::from(!taken);
        Ok(())
    }

    pub(super) fn stream(&mut self, id: StreamId, input: StreamInput, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let machines = &self.config.machines;
        let ReplicaPhase::Running(replica) = &mut self.phase else {
            if let StreamInput::Opened { .. } = input {
                cx.stream(id, StreamOp::Reset("this replica does not run".into()));
            }
            return Ok(());
        };
        match input {
            StreamInput::Opened { peer: Some(from), name } if name == snapshot_transfer::NAME && id.0 & 1 == 0 => {
                replica.transfers.opened(id, from);
                cx.stream(id, StreamOp::Grant(snapshot_transfer::WINDOW));
            }
            StreamInput::Opened { .. } => {}
            StreamInput::Chunk(bytes) => {
                let length = bytes.len() as u64;
                let op = match replica.transfers.chunk(id, bytes) {
                    true => StreamOp::Grant(length),
                    false => StreamOp::Reset("too long for a snapshot".into()),
                };
                cx.stream(id, op);
            }
            StreamInput::Writable(bytes) => {
                let (ops, sent) = replica.transfers.writable(id, bytes);
                ops.into_iter().for_each(|op| cx.stream(id, op));
                if let Some(to) = sent {
                    replica.snapshot_ended(to, true);
                }
            }
            StreamInput::Finished => {
                let Some(arrived) = replica.transfers.finished(id) else {
                    self.junk += 1;
                    return Ok(());
                };
                let known = self.incarnations.get(&arrived.message.from) == Some(&arrived.from);
                let state =
                    ReplicatedState::restored(arrived.meta.index, arrived.meta.conf.clone(), &arrived.state, machines);
                match state {
                    Ok(state) if known && state.founders.group() == arrived.group => {
                        replica.following.arrived = Some((arrived.meta, arrived.bytes, state));
                        self.junk += u64::from(!replica.step(&arrived.message));
                    }
                    _ => self.junk += 1,
                }
            }
            StreamInput::Reset(_) => {
                if let Some(to) = replica.transfers.cut(id) {
                    replica.snapshot_ended(to, false);
                }
            }
        }
        Ok(())
    }
}
