//! Injects faults, either on request of the test or at random in a chaos phase.
//!
//! A world may also have one *faulty machine* ([`World::set_faulty_machine`]), whose faults go beyond a [`FaultPlan`].
//! It loses synced data and has a wrong wall clock, so a protocol can recover only with the help of the other machines.

use super::{NodeIndex, World};
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{EndReason, ErasedInput};
use crate::sim::faults::{DiskFault, FaultPlan, InjectedFault, RecurringFault, SurvivingDisk};
use crate::sim::node::{CellBody, PlannedCrash, Restart, WallClock};
use crate::sim::queue::SimEvent;
use crate::sim::randomness::Source;
use crate::sim::trace::SimTraceEvent;
use std::time::Duration;

/// Maximum time until a peer notices that the session to a crashed node is closed, in milliseconds.
const CRASH_NOTICED_MS_MAX: u64 = 500;
/// Shortest time between a crash of the chaos phase and the restart.
const DOWN_MIN: Duration = Duration::from_millis(10);
/// Longest delay of a frame after [`World::heal`].
const HEALED_DELAY_MAX: Duration = Duration::from_millis(2);
/// Time after which a restarted node counts as ready, if the test has set no ready check.
const READY_AFTER: Duration = Duration::from_secs(5);
/// For the faulty machine: the mean time until its file is damaged, and between two changes of its wall clock.
const FAULT_AFTER: Duration = Duration::from_secs(3);

impl World {
    /// Crashes the node's machine. The node loses its memory and unsynced disk data (see [`crate::sim::DiskFaults`]), and
    /// stays down until [`World::restart`].
    pub fn crash(&mut self, node: NodeIndex) {
        self.ensure_started();
        if self.nodes[node.0].up {
            let incarnation = self.nodes[node.0].incarnation();
            let planned = self.nodes[node.0].planned_crash.and_then(|crash| crash.restart);
            self.trace.push(self.now, incarnation, SimTraceEvent::Crashed);
            self.count("crashes");
            self.end_incarnation(node.0);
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
        self.plan_crash(node, None);
    }

    /// Plans a crash between two effects, and the restart that follows it.
    fn plan_crash(&mut self, node: NodeIndex, restart: Option<Restart>) {
        self.ensure_started();
        let it = &mut self.nodes[node.0];
        it.planned_crash = it.up.then_some(PlannedCrash { restart });
        let event = SimEvent::Crash { node: node.0 as u16, run: it.run };
        self.queue.plan(self.now + Duration::from_millis(50), event);
    }

    /// Plans the restart of a node that has crashed.
    pub(super) fn plan_restart(&mut self, node: NodeIndex, restart: Restart) {
        // A paused node crashes only when it resumes, so the planned time of its restart may already have passed.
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
        self.end_incarnation(node.0);
        self.end_process(node.0);
        for peer in 0..self.nodes.len() {
            if self.nodes[peer].up
                && self.nodes[peer].links[node.0].as_ref().is_some_and(|s| s.link.peer() == Some(incarnation))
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
        cell.body = CellBody::Component(factory.make(seed));
        cell.timers.clear();
        cell.mailbox.clear();
        let start_info =
            crate::component::StartInfo { me: it.incarnation(), name: it.name.clone(), voters, voter: it.voter };
        let subscriptions = it.cells[at].subscriptions.clone();
        let retained = it.retained.iter().filter(|((kind, _), _)| subscriptions.contains(kind));
        let events: Vec<ErasedInput> = retained.map(|(_, event)| ErasedInput::Event(event.clone())).collect();
        self.enqueue(node.0, at, ErasedInput::Started(start_info));
        for change in self.nodes[node.0].members.clone().replay() {
            self.enqueue(node.0, at, ErasedInput::Peer(change));
        }
        for event in events {
            self.enqueue(node.0, at, event);
        }
        let it = &self.nodes[node.0];
        if let Some(load) = it.load.filter(|_| it.cells[at].wants_load) {
            self.enqueue(node.0, at, ErasedInput::Load(load));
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
    /// running and acknowledging. The trace records the mark [`crate::sim::check::HUNG`] for the incarnation.
    pub fn freeze_components(&mut self, node: NodeIndex) {
        self.ensure_started();
        let it = &mut self.nodes[node.0];
        if it.up && !it.hung {
            it.hung = true;
            let incarnation = it.incarnation();
            self.trace.push(self.now, incarnation, SimTraceEvent::Marked(crate::sim::check::HUNG));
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
                self.schedule_link(node.0, peer);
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
            self.nodes[node].planned_crash = None;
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
    pub(super) fn supersede(&mut self, at: usize, at_least: u64) {
        if !self.nodes[at].up {
            return;
        }
        let incarnation = self.nodes[at].incarnation();
        self.trace.push(self.now, incarnation, SimTraceEvent::Superseded);
        self.count("lives outlived");
        self.end_incarnation(at);
        let delay = Duration::from_micros(self.random.of(Source::Node(at)).u64(1000..50_000));
        let run = self.nodes[at].run;
        let kept = SurvivingDisk::All;
        self.queue.plan(self.now + delay, SimEvent::Start { node: at as u16, run, at_least, kept });
    }

    /// Sends the frames that wait in a crashing node's links to some of its peers.
    pub(super) fn transmit_before_crash(&mut self, node: usize) {
        for peer in 0..self.nodes.len() {
            if self.nodes[node].links[peer].is_some() && self.random.of(Source::Node(node)).bool() {
                self.transmit(node, peer);
            }
        }
    }

    /// Drops the in-memory state of the node's incarnation, and lets its peers notice that its sessions and streams are
    /// gone.
    pub(super) fn end_incarnation(&mut self, at: usize) {
        let id = self.nodes[at].id;
        self.end_calls_of_handles(at);
        self.nodes[at].lose_memory();
        for peer in 0..self.nodes.len() {
            self.network.forget_connecting(at, peer);
            if let Some(epoch) = self.network.take_session(at, peer) {
                // The sockets of a killed process are reset at once; a dead machine is noticed later.
                let rng = self.random.of(Source::Node(at));
                let millis = if rng.u32(0..4) > 0 { rng.u64(0..5) } else { rng.u64(0..CRASH_NOTICED_MS_MAX) };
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
            self.plan_next_fault(class);
        }
    }

    fn plan_next_fault(&mut self, class: InjectedFault) {
        if let Some(every) = self.faults.every(class).or_else(|| self.faulty_every(class)) {
            let wait = every.mul_f64(2.0 * self.rng_of(class).f64()) + Duration::from_millis(1);
            self.queue.plan(self.now + wait, SimEvent::Chaos { class: class as u8, phase: self.phase });
        }
    }

    /// Injects one random fault of `class` and plans the next, unless the chaos phase `phase` has ended.
    pub(super) fn inject_fault(&mut self, class: u8, phase: u32) {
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
            InjectedFault::Partition => self.inject_partition(),
            InjectedFault::Pause => {
                self.pause(node);
                let lasting = self.lasting(class, self.faults.pauses);
                let pause = self.nodes[node.0].pauses;
                self.queue.plan(self.now + lasting, SimEvent::Resume { node: node.0 as u16, pause });
            }
            InjectedFault::Crash => self.inject_crash(node),
            InjectedFault::Jump => {
                let by = self.lasting(class, self.faults.jumps);
                self.advance_clock(node, by);
            }
            InjectedFault::DiskWrite => self.inject_disk_fault(node, DiskFault::Write),
            InjectedFault::DiskSync => self.inject_disk_fault(node, DiskFault::Sync),
            InjectedFault::DiskRead => self.inject_disk_fault(node, DiskFault::Read),
            InjectedFault::DiskFull => self.fill_disk(node),
            InjectedFault::Damage => self.inject_file_damage(),
            InjectedFault::WallClock => self.inject_wall_clock_fault(),
        }
        self.plan_next_fault(class);
    }

    pub(super) fn rng_of(&mut self, class: InjectedFault) -> &mut fastrand::Rng {
        self.random.of(Source::Fault(class))
    }

    /// Draws how long a fault lasts.
    fn lasting(&mut self, class: InjectedFault, fault: Option<RecurringFault>) -> Duration {
        fault.map_or(Duration::ZERO, |fault| fault.lasting.mul_f64(self.rng_of(class).f64()))
    }

    fn inject_partition(&mut self) {
        let mut nodes: Vec<NodeIndex> = self.all().collect();
        self.rng_of(InjectedFault::Partition).shuffle(&mut nodes);
        let size = self.rng_of(InjectedFault::Partition).usize(1..=(nodes.len() / 2).max(1));
        let (some, others) = nodes.split_at(size);
        let direction = if self.faults.one_way { self.rng_of(InjectedFault::Partition).u32(0..3) } else { 0 };
        let mut paths = Vec::new();
        for &inside in some {
            for &outside in others {
                if direction != 1 {
                    paths.push((inside, outside));
                }
                if direction != 2 {
                    paths.push((outside, inside));
                }
            }
        }
        for &(from, to) in &paths {
            self.block(from, to);
            if self.rng_of(InjectedFault::Partition).u32(0..3) == 0 {
                self.drop_session(from.0, to.0);
            }
        }
        self.count("partitions");
        let lasting = self.lasting(InjectedFault::Partition, self.faults.partitions);
        let partition = self.network.partitioned(paths);
        self.queue.plan(self.now + lasting, SimEvent::Unpartition { partition });
    }

    pub(super) fn unpartition(&mut self, partition: u32) {
        for (from, to) in self.network.partitions.remove(&partition).unwrap_or_default() {
            self.unblock(from, to);
        }
    }

    /// Returns false if the node counts towards [`FaultPlan::down_max`]: it is a voter that is down or about to crash,
    /// or it is up but not yet ready.
    fn is_healthy(&mut self, node: NodeIndex) -> bool {
        let it = &self.nodes[node.0];
        if !it.up || it.planned_crash.is_some() {
            return !it.voter;
        }
        match self.ready_when.clone() {
            Some(ready) => ready(self, node),
            None => it.incarnation_number == 1 || self.now.since(it.started_at) > READY_AFTER,
        }
    }

    /// Returns whether at most `down_max` nodes are down if this node fails too.
    pub(super) fn may_fail(&mut self, node: NodeIndex) -> bool {
        let others = self.all().filter(|other| *other != node && !self.is_healthy(*other)).count();
        others < self.faults.down_max
    }

    /// Crashes a node if no more than [`FaultPlan::down_max`] are then down. The node restarts by itself.
    fn inject_crash(&mut self, node: NodeIndex) {
        if !self.nodes[node.0].up || self.nodes[node.0].planned_crash.is_some() || !self.may_fail(node) {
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
            self.plan_crash(node, Some(restart));
        } else {
            self.plan_restart(node, restart);
        }
    }

    /// Lets the machine of `node` lose synced data and show wrong dates. Call this before [`World::set_faults`].
    ///
    /// After about three seconds of chaos, [one of its files is damaged](World::damage_file). In most worlds the node
    /// also restarts then. A service with a replicated log survives that if it has three voters, and the others keep
    /// their disks. Its [wall clock](World::set_wall_clock) steps by up to 50 days and drifts, until [`World::heal`].
    /// In some worlds its disk also becomes full, and stays so until then. A world has at most one such machine.
    pub fn set_faulty_machine(&mut self, node: NodeIndex) {
        (self.faulty_machine, self.awaits_damage) = (Some(node), Some(node));
    }

    /// Puts the node's wall clock `error_ms` milliseconds ahead, or behind if that is negative, but not before 1970.
    /// From now on, it gains `drift` seconds in each second. Two zeros correct it.
    ///
    /// Wall clocks feed the cluster's time: that of state machines, durable timers and grants. Timeouts and leases use
    /// the clock that [`World::advance_clock`] moves.
    pub fn set_wall_clock(&mut self, node: NodeIndex, error_ms: i64, drift: f64) {
        self.nodes[node.0].wall_clock = WallClock::new(error_ms, drift, self.now);
    }

    /// Returns the mean time until the faulty machine's next fault of this kind.
    pub(super) fn faulty_every(&self, class: InjectedFault) -> Option<Duration> {
        match class {
            InjectedFault::Damage => self.awaits_damage.and(Some(FAULT_AFTER)),
            InjectedFault::WallClock => self.faulty_machine.and(Some(FAULT_AFTER)),
            _ => None,
        }
    }

    pub(super) fn inject_wall_clock_fault(&mut self) {
        let Some(node) = self.faulty_machine else { return };
        let rng = self.rng_of(InjectedFault::WallClock);
        let step_ms: i64 = 1 << rng.u32(8..=32);
        let (error_ms, drift) = match rng.u32(..4) {
            0 => (0, rng.f64() - 0.5),
            1 => (-step_ms, 0.0),
            _ => (step_ms, 0.0),
        };
        self.set_wall_clock(node, error_ms, drift);
        self.count("wall clocks set");
    }

    pub(super) fn inject_file_damage(&mut self) {
        let Some(node) = self.awaits_damage else { return };
        if !self.is_up(node) || !self.damage_file(node) {
            return;
        }
        self.awaits_damage = None;
        if self.rng_of(InjectedFault::Damage).u32(..4) == 0 {
            self.nodes[node.0].storage.fill_until_healed();
            self.count("disks that stay full");
        }
        if self.rng_of(InjectedFault::Damage).u32(..4) > 0 {
            self.crash(node);
            self.plan_restart(node, Restart { at: self.now, kept: SurvivingDisk::All });
        }
    }
}
