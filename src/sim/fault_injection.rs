//! Injects faults, either on request of the test or at random in a chaos phase.

use super::disk::{DiskFault, SurvivingDisk};
use super::faults::{FaultPlan, InjectedFault};
use super::node::{Doom, Restart};
use super::queue::SimEvent;
use super::randomness::Source;
use super::trace::SimTraceEvent;
use super::world::{NodeIndex, World};
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{EndReason, ErasedInput};
use std::time::Duration;

/// Maximum time until a peer notices that the session to a crashed node is closed, in milliseconds.
const FALL_NOTICED: u64 = 500;
/// Shortest time between a crash of the chaos phase and the restart.
const DOWN_MIN: Duration = Duration::from_millis(10);
/// Longest delay of a frame after [`World::heal`].
const HEALED_DELAY_MAX: Duration = Duration::from_millis(2);
/// Time after which a restarted node counts as ready, if the test has set no ready check.
const READY_AFTER: Duration = Duration::from_secs(5);

impl World {
    /// Crashes the node's machine. The node loses its memory and unsynced disk data (see [`super::DiskFaults`]), and
    /// stays down until [`World::restart`].
    pub fn crash(&mut self, node: NodeIndex) {
        self.ensure_started();
        if self.nodes[node.0].up {
            let incarnation = self.nodes[node.0].incarnation();
            let planned = self.nodes[node.0].doom.and_then(|doom| doom.restart);
            self.trace.push(self.now, incarnation, SimTraceEvent::Crashed);
            self.count("crashes");
            self.end_memory(node.0);
            self.end_process(node.0);
            self.crash_disk(node.0);
            if let Some(restart) = planned {
                self.plan_restart(node, restart);
            }
        }
    }

    /// Crashes the node after some of the effects of its next step. A node without
    /// a step in the next 50 ms crashes then. A paused node crashes when it resumes.
    pub fn crash_between_effects(&mut self, node: NodeIndex) {
        self.doom(node, None);
    }

    /// Plans a crash between two effects, and the restart that follows it.
    fn doom(&mut self, node: NodeIndex, restart: Option<Restart>) {
        self.ensure_started();
        let it = &mut self.nodes[node.0];
        it.doom = it.up.then_some(Doom { restart });
        let doom = SimEvent::Doom { node: node.0 as u16, run: it.run };
        self.queue.plan(self.now + Duration::from_millis(50), doom);
    }

    /// Plans the restart of a node that has crashed.
    pub(super) fn plan_restart(&mut self, node: NodeIndex, restart: Restart) {
        // The crash of a paused node comes late, perhaps after the planned restart.
        let at = restart.at.max(self.now + DOWN_MIN);
        let run = self.nodes[node.0].run;
        self.queue.plan(at, SimEvent::Start { node: node.0 as u16, run, at_least: 0, kept: restart.kept });
    }

    /// Restarts a crashed node, with its disk or with an empty disk; see
    /// also [`World::restart_with`].
    pub fn restart(&mut self, node: NodeIndex, keep_disk: bool) {
        self.restart_with(node, if keep_disk { SurvivingDisk::All } else { SurvivingDisk::Nothing });
    }

    /// Stops the node gracefully and notifies its peers. The machine keeps running, so the next incarnation sees all
    /// writes, including unsynced writes. Unlike on threads, the components get no
    /// [`Input::Stop`](crate::component::Input::Stop), and the messages that are still on their way are lost.
    pub fn stop(&mut self, node: NodeIndex) {
        self.ensure_started();
        if !self.nodes[node.0].up {
            return;
        }
        let incarnation = self.nodes[node.0].incarnation();
        self.trace.push(self.now, incarnation, SimTraceEvent::Stopped);
        self.end_memory(node.0);
        self.end_process(node.0);
        for peer in 0..self.nodes.len() {
            if self.nodes[peer].up
                && self.nodes[peer].sides[node.0].as_ref().is_some_and(|s| s.link.peer() == Some(incarnation))
            {
                self.forget_peer(peer, incarnation, EndReason::Left);
            }
        }
    }

    /// Restarts one component, as the runtime may do after a panic. The component receives the current peers and the
    /// retained events.
    pub fn restart_component(&mut self, node: NodeIndex, component: Kind) {
        self.ensure_started();
        let Some(at) = self.nodes[node.0].cell(component) else { return };
        let seed = self.random.of(Source::Components(node.0)).u64(..);
        let voters = self.nodes.iter().filter(|node| node.voter).count();
        let it = &mut self.nodes[node.0];
        let Some(factory) = it.stack.factories.iter().find(|factory| factory.manifest().kind() == component) else {
            return;
        };
        let cell = &mut it.cells[at];
        cell.body = super::node::CellBody::Component(factory.make(seed));
        cell.timers.clear();
        cell.mailbox.clear();
        let start_info =
            crate::component::StartInfo { me: it.incarnation(), name: it.name.clone(), voters, voter: it.voter };
        let subscriptions = it.cells[at].subscriptions.clone();
        let retained = it.retained.iter().filter(|((kind, _), _)| subscriptions.contains(kind));
        let events: Vec<ErasedInput> = retained.map(|(_, event)| ErasedInput::Event(event.clone())).collect();
        self.hand(node.0, at, ErasedInput::Started(start_info));
        for change in self.nodes[node.0].members.clone().replay() {
            self.hand(node.0, at, ErasedInput::Peer(change));
        }
        for event in events {
            self.hand(node.0, at, event);
        }
        let it = &self.nodes[node.0];
        if let Some(load) = it.load.filter(|_| it.cells[at].wants_load) {
            self.hand(node.0, at, ErasedInput::Load(load));
        }
    }

    /// Pauses the node until [`World::resume`]. Its clock keeps running.
    pub fn pause(&mut self, node: NodeIndex) {
        self.ensure_started();
        let it = &mut self.nodes[node.0];
        if it.up && !it.paused {
            it.paused = true;
            it.pauses += 1;
            let incarnation = it.incarnation();
            self.trace.push(self.now, incarnation, SimTraceEvent::Paused);
            self.count("pauses");
        }
    }

    /// Resumes a paused node. It now handles the inputs that arrived and the timers that expired during the pause.
    pub fn resume(&mut self, node: NodeIndex) {
        let it = &mut self.nodes[node.0];
        if !it.paused {
            return;
        }
        it.paused = false;
        let incarnation = it.incarnation();
        for event in it.release() {
            self.queue.plan(self.now, event);
        }
        self.trace.push(self.now, incarnation, SimTraceEvent::Resumed);
        self.tasks.resume(node.0);
        self.connect_all(node.0);
    }

    /// Freezes the node's components, as in a deadlock, until the node crashes, stops or is excluded. Its links keep
    /// running and acknowledging. The trace records the mark [`super::check::HUNG`] for the incarnation.
    pub fn freeze_components(&mut self, node: NodeIndex) {
        self.ensure_started();
        let it = &mut self.nodes[node.0];
        if it.up && !it.hung {
            it.hung = true;
            let incarnation = it.incarnation();
            self.trace.push(self.now, incarnation, SimTraceEvent::Marked(super::check::HUNG));
            self.count("hangs");
        }
    }

    /// Drops all frames from `from` to `to` until [`World::unblock`] or
    /// [`World::heal`].
    pub fn block(&mut self, from: NodeIndex, to: NodeIndex) {
        self.ensure_started();
        self.network.block(from.0, to.0);
        let (incarnation, far) = (self.nodes[from.0].incarnation(), self.nodes[to.0].id);
        self.trace.push(self.now, incarnation, SimTraceEvent::Parted(far));
    }

    /// Undoes one call of [`World::block`].
    pub fn unblock(&mut self, from: NodeIndex, to: NodeIndex) {
        self.network.unblock(from.0, to.0);
        let (incarnation, far) = (self.nodes[from.0].incarnation(), self.nodes[to.0].id);
        self.trace.push(self.now, incarnation, SimTraceEvent::Mended(far));
        self.connect(from.0, to.0);
    }

    /// Blocks all connections between the nodes in `some` and the other nodes, in both directions.
    pub fn partition(&mut self, some: &[NodeIndex]) {
        let others: Vec<NodeIndex> = self.all().filter(|node| !some.contains(node)).collect();
        for &inside in some {
            for &outside in &others {
                self.block(inside, outside);
                self.block(outside, inside);
            }
        }
        self.count("partitions");
    }

    /// Closes the session between two nodes. They reconnect automatically.
    pub fn disconnect(&mut self, a: NodeIndex, b: NodeIndex) {
        self.count("sessions cut");
        self.drop_session(a.0, b.0);
    }

    /// The node's clock jumps forward; timers that are then due fire.
    pub fn advance_clock(&mut self, node: NodeIndex, by: Duration) {
        self.ensure_started();
        let it = &mut self.nodes[node.0];
        let nanos = by.as_nanos() as u64;
        it.skew += nanos;
        let (incarnation, run, skew) = (it.incarnation(), it.run, it.skew);
        for (cell, its) in it.cells.iter().enumerate() {
            for (id, at) in &its.timers {
                let due = Time(at.0.saturating_sub(skew)).max(self.now);
                self.queue.plan(due, SimEvent::Timer { node: node.0 as u16, run, cell: cell as u16, id: *id });
            }
        }
        self.trace.push(self.now, incarnation, SimTraceEvent::Jumped(nanos));
        self.clock_jumped(node.0);
        self.count("clock jumps");
        for peer in 0..self.nodes.len() {
            if self.nodes[node.0].up {
                self.pump(node.0, peer);
            }
        }
    }

    /// Ends the chaos phase: all faults stop, all connections work again, paused
    /// nodes resume. Every node that the chaos phase crashed restarts, at the latest
    /// after the longest time in [`FaultPlan::crashes`]. Nodes that the test crashed
    /// stay down until the test restarts them.
    pub fn heal(&mut self) {
        self.ensure_started();
        self.phase += self.phase % 2;
        let (shortest, longest) = self.faults.delay;
        self.faults =
            FaultPlan { delay: (shortest.min(HEALED_DELAY_MAX), longest.min(HEALED_DELAY_MAX)), ..FaultPlan::none() };
        if let Some(node) = self.faulty_machine {
            self.set_wall_clock(node, 0, 0.0);
        }
        self.network.unblock_all();
        self.network.partitions.clear();
        for node in 0..self.nodes.len() {
            self.nodes[node].doom = None;
            self.nodes[node].storage.heal();
            self.resume(NodeIndex(node));
        }
        for node in 0..self.nodes.len() {
            self.connect_all(node);
        }
        let first = self.nodes[0].incarnation();
        self.trace.push(self.now, first, SimTraceEvent::Healed);
    }

    /// Restarts every node that is down, without its disk.
    pub fn restart_all(&mut self) {
        for node in self.all() {
            self.restart(node, false);
        }
    }

    /// Ends the current incarnation because a peer or a component reported it as ended. Schedules a restart, as the
    /// runtime's supervisor does.
    pub(super) fn outlive(&mut self, at: usize, at_least: u64) {
        if !self.nodes[at].up {
            return;
        }
        let incarnation = self.nodes[at].incarnation();
        self.trace.push(self.now, incarnation, SimTraceEvent::Superseded);
        self.count("lives outlived");
        self.end_memory(at);
        let delay = Duration::from_micros(self.random.of(Source::Node(at)).u64(1000..50_000));
        let run = self.nodes[at].run;
        let kept = SurvivingDisk::All;
        self.queue.plan(self.now + delay, SimEvent::Start { node: at as u16, run, at_least, kept });
    }

    /// Sends the frames that wait in a crashing node's links to some of its peers.
    pub(super) fn last_breath(&mut self, node: usize) {
        for peer in 0..self.nodes.len() {
            if self.nodes[node].sides[peer].is_some() && self.random.of(Source::Node(node)).bool() {
                self.transmit(node, peer);
            }
        }
    }

    pub(super) fn end_memory(&mut self, at: usize) {
        let id = self.nodes[at].id;
        self.end_calls_of_handles(at);
        self.nodes[at].lose_memory();
        for peer in 0..self.nodes.len() {
            self.network.forget_connecting(at, peer);
            if let Some(epoch) = self.network.take_session(at, peer) {
                // The sockets of a killed process are reset at once; a dead machine is noticed later.
                let rng = self.random.of(Source::Node(at));
                let millis = if rng.u32(0..4) > 0 { rng.u64(0..5) } else { rng.u64(0..FALL_NOTICED) };
                let run = self.nodes[peer].run;
                let close = SimEvent::Close { at: peer as u16, run, peer: at as u16, epoch };
                self.queue.plan(self.now + Duration::from_millis(millis), close);
            }
            if self.nodes[peer].up {
                self.reset_streams(peer, id, "the peer crashed");
            }
        }
    }

    pub(super) fn begin_chaos(&mut self) {
        self.phase += 1 + self.phase % 2;
        for class in InjectedFault::ALL {
            self.plan_strike(class);
        }
    }

    fn plan_strike(&mut self, class: InjectedFault) {
        if let Some(every) = self.faults.every(class).or_else(|| self.faulty_every(class)) {
            let wait = every.mul_f64(2.0 * self.rng_of(class).f64()) + Duration::from_millis(1);
            self.queue.plan(self.now + wait, SimEvent::Chaos { class: class as u8, phase: self.phase });
        }
    }

    pub(super) fn strike(&mut self, class: u8, phase: u32) {
        if phase != self.phase {
            return;
        }
        let class = InjectedFault::ALL[class as usize];
        let nodes = self.nodes.len();
        let node = NodeIndex(self.rng_of(class).usize(0..nodes));
        match class {
            InjectedFault::Cut => {
                let sessions = self.network.sessions();
                if !sessions.is_empty() {
                    let (a, b) = sessions[self.rng_of(class).usize(0..sessions.len())];
                    self.disconnect(NodeIndex(a), NodeIndex(b));
                }
            }
            InjectedFault::Partition => self.strike_partition(),
            InjectedFault::Pause => {
                self.pause(node);
                let lasting = self.lasting(class, self.faults.pauses);
                let pause = self.nodes[node.0].pauses;
                self.queue.plan(self.now + lasting, SimEvent::Resume { node: node.0 as u16, pause });
            }
            InjectedFault::Crash => self.strike_crash(node),
            InjectedFault::Jump => {
                let by = self.lasting(class, self.faults.jumps);
                self.advance_clock(node, by);
            }
            InjectedFault::DiskWrite => self.strike_disk(node, DiskFault::Write),
            InjectedFault::DiskSync => self.strike_disk(node, DiskFault::Sync),
            InjectedFault::DiskRead => self.strike_disk(node, DiskFault::Read),
            InjectedFault::DiskFull => self.fill_disk(node),
            InjectedFault::Damage => self.strike_file(),
            InjectedFault::WallClock => self.strike_wall_clock(),
        }
        self.plan_strike(class);
    }

    pub(super) fn rng_of(&mut self, class: InjectedFault) -> &mut fastrand::Rng {
        self.random.of(Source::Fault(class))
    }

    fn lasting(&mut self, class: InjectedFault, spell: Option<super::faults::RecurringFault>) -> Duration {
        spell.map_or(Duration::ZERO, |spell| spell.lasting.mul_f64(self.rng_of(class).f64()))
    }

    fn strike_partition(&mut self) {
        let mut nodes: Vec<NodeIndex> = self.all().collect();
        self.rng_of(InjectedFault::Partition).shuffle(&mut nodes);
        let size = self.rng_of(InjectedFault::Partition).usize(1..=(nodes.len() / 2).max(1));
        let (some, others) = nodes.split_at(size);
        let direction = if self.faults.one_way { self.rng_of(InjectedFault::Partition).u32(0..3) } else { 0 };
        let mut ways = Vec::new();
        for &inside in some {
            for &outside in others {
                if direction != 1 {
                    ways.push((inside, outside));
                }
                if direction != 2 {
                    ways.push((outside, inside));
                }
            }
        }
        for &(from, to) in &ways {
            self.block(from, to);
            if self.rng_of(InjectedFault::Partition).u32(0..3) == 0 {
                self.drop_session(from.0, to.0);
            }
        }
        self.count("partitions");
        let lasting = self.lasting(InjectedFault::Partition, self.faults.partitions);
        let partition = self.network.partitioned(ways);
        self.queue.plan(self.now + lasting, SimEvent::Unpartition { partition });
    }

    pub(super) fn unpartition(&mut self, partition: u32) {
        for (from, to) in self.network.partitions.remove(&partition).unwrap_or_default() {
            self.unblock(from, to);
        }
    }

    /// Returns false if the node counts as one of the `f` failed nodes.
    fn is_strong(&mut self, node: NodeIndex) -> bool {
        let it = &self.nodes[node.0];
        if !it.up || it.doom.is_some() {
            return !it.voter;
        }
        match self.ready_when.clone() {
            Some(ready) => ready(self, node),
            None => it.incarnation_number == 1 || self.now.since(it.started_at) > READY_AFTER,
        }
    }

    /// Returns whether at most `down_max` nodes are down if this node fails too.
    pub(super) fn may_fail(&mut self, node: NodeIndex) -> bool {
        let others = self.all().filter(|other| *other != node && !self.is_strong(*other)).count();
        others < self.faults.down_max
    }

    /// Crashes a node if no more than [`FaultPlan::down_max`] are then down. The node restarts by itself.
    fn strike_crash(&mut self, node: NodeIndex) {
        if !self.nodes[node.0].up || self.nodes[node.0].doom.is_some() || !self.may_fail(node) {
            return;
        }
        let between = self.faults.crashes_between_effects && self.rng_of(InjectedFault::Crash).bool();
        if !between {
            self.crash(node);
        }
        let at = self.now + self.lasting(InjectedFault::Crash, self.faults.crashes) + Duration::from_millis(60);
        let kept = self.rng_of(InjectedFault::Crash).f64() < self.faults.disk_kept;
        let kept = if kept { self.draw_kept(node) } else { SurvivingDisk::Nothing };
        let restart = Restart { at, kept };
        if between {
            self.doom(node, Some(restart));
        } else {
            self.plan_restart(node, restart);
        }
    }
}
