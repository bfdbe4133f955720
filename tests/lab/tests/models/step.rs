//! The state transitions of a [`World`].

use super::scope::Scope;
use super::world::{NODES, Run, World, incarnation_name};
use bytes::Bytes;
use nodewright::component::{EndReason, ErasedInput, Lane, PeerChange, PeerRole};
use nodewright::event::AnyEvent;
use nodewright::id::Incarnation;
use nodewright::protocol::failure_detector::Suspicion;

/// A node's connection state for one peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Peer {
    /// Never connected. Broadcasts are queued for the peer's first incarnation.
    Unmet(Vec<(Lane, Bytes)>),
    Met(Incarnation),
    /// Excluded. Broadcasts to this peer are dropped.
    Ended(Incarnation),
}

/// A single step of a node or its environment.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Step {
    Broadcast {
        at: usize,
    },
    /// The first message of a queue arrives, or all of it in one block.
    Arrive {
        from: Incarnation,
        to: Incarnation,
        lane: Lane,
        all: bool,
    },
    /// A node connects to the newest incarnation of another node.
    Meet {
        at: usize,
        other: usize,
    },
    /// A node learns that a majority excluded this incarnation.
    Told {
        at: usize,
        incarnation: Incarnation,
    },
    /// A node's detector changes its opinion.
    Opinion {
        at: usize,
        of: usize,
        suspected: bool,
    },
    /// A node applies the change of the voters.
    Apply {
        at: usize,
    },
    /// The active timer with index `which` fires.
    Timer {
        at: usize,
        which: usize,
    },
}

/// A transition that the model checker can choose.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Action {
    Step(Step),
    /// A crash after the given number of visible effects of a step.
    Cut(Step, usize),
    Crash {
        at: usize,
    },
    Restart {
        at: usize,
    },
    /// The messages in flight from a crashed incarnation to a peer are lost.
    Lose {
        from: Incarnation,
        to: Incarnation,
    },
    /// A majority excludes a crashed incarnation.
    Decide {
        incarnation: Incarnation,
    },
}

impl World {
    /// Returns the steps that will happen without further faults, except for timers.
    fn pending(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        for (from, to, lane) in self.queues() {
            let receiver = self.node(to.node.0 as usize);
            if receiver.is_some_and(|node| node.peers[from.node.0 as usize] == Peer::Met(from)) {
                steps.push(Step::Arrive { from, to, lane, all: false });
            }
        }
        for (at, node) in self.up() {
            if self.is_changing && !self.places[at].has_changed {
                steps.push(Step::Apply { at });
            }
            for (other, peer) in self.up().filter(|(other, _)| *other != at) {
                let new = match &node.peers[other] {
                    Peer::Unmet(_) => true,
                    Peer::Met(incarnation) | Peer::Ended(incarnation) => *incarnation < peer.incarnation,
                };
                if new {
                    steps.push(Step::Meet { at, other });
                }
            }
            for incarnation in self
                .ended
                .iter()
                .filter(|incarnation| incarnation.node != node.incarnation.node && !node.told.contains(incarnation))
            {
                steps.push(Step::Told { at, incarnation: *incarnation });
            }
        }
        steps
    }

    /// Returns whether only timers, users and faults can cause further steps.
    pub fn is_quiet(&self) -> bool {
        self.pending().is_empty()
    }

    pub fn actions(&self, scope: &Scope, actions: &mut Vec<Action>) {
        let mut steps = self.pending();
        let quiet = steps.is_empty();
        let lumps = steps.iter().filter_map(|step| match *step {
            Step::Arrive { from, to, lane, .. } if self.queued((from, to, lane)) > 1 => {
                Some(Step::Arrive { from, to, lane, all: true })
            }
            _ => None,
        });
        let lumps: Vec<Step> = lumps.collect();
        if scope.change.is_some() {
            steps.retain(
                |step| !matches!(*step, Step::Arrive { from, to, lane, .. } if self.queued((from, to, lane)) > 1),
            );
        }
        steps.extend(lumps);
        for (at, node) in self.up() {
            if self.places[at].broadcasts > 0 {
                steps.push(Step::Broadcast { at });
            }
            for (of, suspected) in node.suspects.iter().copied().enumerate().filter(|(of, _)| *of != at) {
                let Peer::Met(incarnation) = node.peers[of] else { continue };
                let allowed = if self.is_up(incarnation) {
                    suspected || self.mistakes < scope.mistakes
                } else {
                    scope.suspicions && !suspected
                };
                if allowed {
                    steps.push(Step::Opinion { at, of, suspected: !suspected });
                }
            }
        }
        if quiet || self.hurried < scope.hurried {
            steps.extend(self.timers());
        }
        for step in &steps {
            actions.push(Action::Step(*step));
        }
        if let Some(change) = scope.change {
            let may_crash = |at: &usize| self.crashes < scope.crashes && change.may_crash(self, *at);
            actions.extend(self.up().map(|(at, _)| at).filter(may_crash).map(|at| Action::Crash { at }));
        } else if self.may_crash(scope) {
            for step in &steps {
                let mut run = Run::whole();
                self.clone().perform(*step, scope, &mut run);
                actions.extend((1..run.seen).map(|after| Action::Cut(*step, after)));
            }
            actions.extend(self.up().map(|(at, _)| Action::Crash { at }));
        }
        let down = (0..NODES).filter(|at| self.node(*at).is_none());
        for at in down {
            if self.restarts < scope.restarts {
                actions.push(Action::Restart { at });
            }
            let incarnation = self.incarnation(at);
            if scope.ends && !self.ended.contains(&incarnation) {
                actions.push(Action::Decide { incarnation });
            }
        }
        let mut lost: Vec<_> = self.queues().filter(|(from, ..)| !self.is_up(*from)).collect();
        lost.dedup_by_key(|(from, to, _)| (*from, *to));
        actions.extend(lost.into_iter().map(|(from, to, _)| Action::Lose { from, to }));
    }

    /// Returns whether another crash is allowed. Only a minority may be down or still rejoining.
    fn may_crash(&self, scope: &Scope) -> bool {
        let counted_on = |(_, node): &(usize, &super::world::Node)| node.incarnation.number.0 == 1 || node.joined();
        self.crashes < scope.crashes && self.up().filter(counted_on).count() == NODES
    }

    /// The world after an action.
    pub fn after(&self, action: Action, scope: &Scope, run: &mut Run<'_>) -> World {
        let mut next = self.clone();
        match action {
            Action::Step(step) => next.perform(step, scope, run),
            Action::Cut(step, after) => {
                run.crash_after = Some(after);
                next.perform(step, scope, run);
            }
            Action::Crash { at } => next.crash(at, scope, run),
            Action::Restart { at } => {
                run.say(|| format!("n{at} starts again, without its memory"));
                next.restarts += 1;
                next.start(at, scope, run);
            }
            Action::Lose { from, to } => {
                run.say(|| format!("what {} had sent to {} is lost", incarnation_name(from), incarnation_name(to)));
                next.lose(from, to);
            }
            Action::Decide { incarnation } => {
                run.say(|| format!("a majority ends {}", incarnation_name(incarnation)));
                next.ended.insert(incarnation);
            }
        }
        next.forget_the_undeliverable();
        if scope.restarts > 0 {
            next.drop_known(scope);
        }
        next
    }

    pub fn perform(&mut self, step: Step, scope: &Scope, run: &mut Run<'_>) {
        match step {
            Step::Broadcast { at } => {
                run.say(|| format!("{} broadcasts", incarnation_name(self.incarnation(at))));
                self.broadcast(at, scope, run);
            }
            Step::Arrive { from, to, lane, all } => self.arrive((from, to, lane), all, scope, run),
            Step::Apply { at } => {
                run.say(|| format!("{} applies the change of the voters", incarnation_name(self.incarnation(at))));
                self.places[at].has_changed = true;
                self.publish_set(at, scope, run);
            }
            Step::Meet { at, other } => self.meet(at, other, scope, run),
            Step::Told { at, incarnation } => {
                run.say(|| {
                    format!(
                        "{} is told that {} is ended",
                        incarnation_name(self.incarnation(at)),
                        incarnation_name(incarnation)
                    )
                });
                self.change(at, |node| {
                    node.told.insert(incarnation);
                    if node.peers[incarnation.node.0 as usize] == Peer::Met(incarnation) {
                        node.peers[incarnation.node.0 as usize] = Peer::Ended(incarnation);
                    }
                });
                self.give(at, ended(incarnation, EndReason::Excluded), scope, run);
            }
            Step::Opinion { at, of, suspected } => {
                let Some(Peer::Met(incarnation)) = self.node(at).map(|node| node.peers[of].clone()) else { return };
                let how = if suspected { "suspects" } else { "trusts" };
                run.say(|| {
                    format!("{} {how} {}", incarnation_name(self.incarnation(at)), incarnation_name(incarnation))
                });
                self.mistakes += u8::from(suspected && self.is_up(incarnation));
                self.change(at, |node| node.suspects[of] = suspected);
                let event =
                    AnyEvent::new(Suspicion { incarnation, name: incarnation_name(incarnation).into(), suspected });
                self.give(at, ErasedInput::Event(event), scope, run);
            }
            Step::Timer { at, which } => {
                self.hurried += u8::from(scope.hurried > 0 && !self.is_quiet());
                let Some((timer, id)) = self.node(at).and_then(|node| node.adapter.timers().get(which).cloned()) else {
                    return;
                };
                run.say(|| format!("{}'s timer {timer:?} fires", incarnation_name(self.incarnation(at))));
                self.give(at, ErasedInput::Timer(id), scope, run);
            }
        }
    }

    fn meet(&mut self, at: usize, other: usize, scope: &Scope, run: &mut Run<'_>) {
        let (me, incarnation) = (self.incarnation(at), self.incarnation(other));
        run.say(|| format!("{} meets {}", incarnation_name(me), incarnation_name(incarnation)));
        let mut before = None;
        self.change(at, |node| {
            node.suspects[other] = false;
            before = Some(std::mem::replace(&mut node.peers[other], Peer::Met(incarnation)));
        });
        match before {
            Some(Peer::Unmet(waiting)) => self.queue(me, incarnation, waiting),
            Some(Peer::Met(old)) => self.give(at, ended(old, EndReason::Restarted), scope, run),
            Some(Peer::Ended(_)) | None => {}
        }
        let joined =
            PeerChange::Known { incarnation, role: PeerRole::Voter, name: incarnation_name(incarnation).into() };
        self.give(at, ErasedInput::Peer(joined), scope, run);
    }

    /// Continues without faults: runs the pending steps in a fixed order, then the timers, until the state repeats.
    /// Returns `None` if the world does not settle.
    pub fn settled(&self, scope: &Scope) -> Option<World> {
        let mut world = self.clone();
        let mut rests = vec![];
        for _ in 0..30 {
            while let Some(step) = world.pending().first().copied() {
                world.perform(step, scope, &mut Run::whole());
                world.forget_the_undeliverable();
            }
            if rests.contains(&world) {
                return Some(world);
            }
            rests.push(world.clone());
            for step in world.clone().timers() {
                world.perform(step, scope, &mut Run::whole());
            }
        }
        None
    }
}

fn ended(incarnation: Incarnation, why: EndReason) -> ErasedInput {
    ErasedInput::Peer(PeerChange::Ended { incarnation, why })
}
