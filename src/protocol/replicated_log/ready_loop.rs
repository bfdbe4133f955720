//! Runs the consensus engine in rounds: writes, sends and applies what the engine requests,
//! and reports finished writes to the engine.
//!
//! 1. Proposals and reads go to the leader.
//! 2. A leader's messages are sent immediately, in parallel with its sync.
//!    Other messages that depend on a write wait for that write.
//! 3. Durable writes release their waiting messages.
//! 4. Committed entries are applied, delivered and answered.
//! 5. The next write begins, if none is under way.

use super::component::{ReplicaPhase, ReplicatedLog, Timer};
use super::event::LogLeader;
use super::message::{LogMessage, Message, ProposalReply};
use crate::component::{Context, Lane, Progress, Target, To};
use crate::error::Fault;
use crate::id::Kind;
use bytes::Bytes;

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedLog>;

impl ReplicatedLog {
    /// See the module.
    pub(super) fn run_until_idle(&mut self, cx: Cx<'_, '_>) -> Result<(), Fault> {
        loop {
            self.ask_leader(cx);
            let mut moved = false;
            while let ReplicaPhase::Running(replica) = &mut self.phase
                && let Some(engine) = &mut replica.engine
                && let Some(work) = engine.work()?
            {
                self.work(work, cx)?;
                moved = true;
            }
            moved |= self.release(cx);
            moved |= self.apply(cx)?;
            if !moved {
                break;
            }
        }
        self.send(cx);
        self.answer_reads(cx);
        if let ReplicaPhase::Running(replica) = &mut self.phase {
            replica.last_write.perform(cx, |disk| replica.wal.write(disk));
        }
        for (channel, broadcasts) in &mut self.broadcasts {
            if std::mem::take(&mut broadcasts.dirty) {
                let (done, released_bytes, failed) = (broadcasts.done, broadcasts.released_bytes, broadcasts.failed);
                let (via, target) = (Kind::of(super::NAME), Target::All);
                cx.progress(*channel, Progress { via, target, delivered: done, stable: done, released_bytes, failed });
            }
        }
        self.publish_leader(cx);
        if let ReplicaPhase::Running(replica) = &mut self.phase
            && let Some(state) = &replica.state
        {
            replica.following.publish_voter_set(&state.seats, cx);
        }
        self.compare(cx);
        Ok(())
    }

    /// Publishes the leader after each change.
    fn publish_leader(&mut self, cx: Cx<'_, '_>) {
        let ReplicaPhase::Running(replica) = &mut self.phase else { return };
        let Some(engine) = &replica.engine else { return };
        let led = (engine.leader(), engine.term());
        // Wait until the term is durable, because a crash could still undo it.
        if replica.following.led != Some(led) && led.1 == replica.rounds.durable.term {
            let before = replica.following.led.replace(led);
            if before.is_none_or(|(leader, _)| leader != led.0) || led.0 != 0 {
                let node = replica.leader(cx.me().node);
                cx.publish(LogLeader { node, term: led.1 });
                match node {
                    Some(node) => log::info!(target: "nodewright::replicated_log", "{node} leads in term {}", led.1),
                    None => log::info!(target: "nodewright::replicated_log", "no leader in term {}", led.1),
                }
                self.send_clock(cx);
            }
        }
    }

    /// The leader sends its time to all replicas, which need it for the deadlines of
    /// their proposals.
    pub(super) fn send_clock(&self, cx: Cx<'_, '_>) {
        let ReplicaPhase::Running(replica) = &self.phase else { return };
        let (Some(engine), Some(state)) = (&replica.engine, &replica.state) else { return };
        if engine.leads() {
            let time = Message(LogMessage::Clock(state.founders.group(), cx.now()));
            for incarnation in self.incarnations.values() {
                cx.send(To::Incarnation(*incarnation), Lane::Control, &time);
            }
        }
    }

    fn ask_leader(&mut self, cx: Cx<'_, '_>) {
        let ReplicaPhase::Running(replica) = &mut self.phase else { return };
        let (Some(engine), Some(state)) = (&mut replica.engine, &replica.state) else { return };
        let leader = engine.leader();
        if leader == 0 {
            return;
        }
        let (me, group, now) = (cx.me(), state.founders.group(), cx.now());
        if !self.proposals.is_empty() {
            let incarnation = self.incarnations.get(&leader).copied();
            let term = engine.term();
            let clock = replica.leader_clock.as_ref().filter(|clock| Some(clock.leader) == incarnation);
            self.proposals.send(me, (leader, term), now, |entry, deadline| {
                if engine.leads() {
                    return replica.gathered.add(entry, engine);
                }
                let Some(incarnation) = incarnation else { return false };
                // A proposal with a deadline waits until the leader's time is known. A new leader
                // sends its time at once.
                let in_leader_time = deadline.and_then(|deadline| Some(clock?.convert(deadline)));
                if deadline.is_some() && in_leader_time.is_none() {
                    return false;
                }
                let lane = if entry.len() < 4096 { Lane::Control } else { Lane::Data };
                cx.send_with(
                    To::Incarnation(incarnation),
                    lane,
                    &Message(LogMessage::Propose(group, in_leader_time)),
                    &entry,
                );
                true
            });
            if planted!(self.config.mutant, AckBeforeMajority) && engine.leads() {
                for reply in self.proposals.believe() {
                    reply.send(Ok(ProposalReply { term, index: engine.last(), synced: 1, reply: Bytes::new() }), cx);
                }
            }
        }
        if let Some(moment) = replica.gathered.propose(engine) {
            cx.set_timer(Timer::Gather, moment);
        }
        if planted!(self.config.mutant, LeaseRead) && engine.leads() {
            replica.reads.believe(state.applied);
        }
        if let Some(context) = replica.reads.attempt(now) {
            engine.read_index(context);
        }
    }
}
