//! Schedules that random faults produce once in many thousand worlds. An episode follows the chaos phase.
//! The seed picks its nodes and times, and frames are still lost, delayed and reordered.

use super::DeliveryRun;
use crate::scenario::exclusions::is_being_excluded;
use crate::scenario::stacks::{meet_briefly, millis};
use nodewright::protocol::delivery::Guarantee;
use nodewright::sim::{FaultClass, FaultPlan, NodeIndex, Setup, SimTraceEvent};

/// Counted if every voter voted against all others when the network began to heal.
pub(super) const ALL_AGAINST_ALL: &str = "all voted against all";
/// Counted if the voters that had a delivered message were all restarted or cut off.
pub(super) const LAST_COPY: &str = "last copies cut off";
/// Counted if an observer's new sync source delivered a batch that the observer had from the excluded one.
pub(super) const BATCH_RETURNED: &str = "batches of retired origins returned";
/// Counted if a message was answered, and all voters that had the message crashed.
pub(super) const CAUSE_LOST: &str = "causes lost";

/// Returns whether the setup allows the episode of this guarantee. Two voters cannot exclude each other.
pub(super) fn is_possible(guarantee: Guarantee, setup: &Setup) -> bool {
    let cuts_off = setup.nodes >= 3 && setup.faults.has(FaultClass::Partition);
    match guarantee {
        Guarantee::Uniform => cuts_off,
        Guarantee::Reliable => cuts_off && setup.faults.has(FaultClass::Crash),
        Guarantee::BestEffort | Guarantee::UniformAllAck => false,
    }
}

impl DeliveryRun<'_> {
    /// Plays the episode of this guarantee, with the frame faults of `faults`.
    pub(super) fn episode(&mut self, faults: &FaultPlan) {
        for _ in 0..20 {
            self.world.run_for(millis(250));
            if self.all_joined() {
                break;
            }
        }
        let FaultPlan { delay, loss, duplication, reordering, .. } = *faults;
        self.world.set_faults(FaultPlan { delay, loss, duplication, reordering, ..FaultPlan::none() });
        let mut voters: Vec<NodeIndex> = (0..self.setup.nodes).map(NodeIndex).collect();
        self.world.rng().shuffle(&mut voters);
        if self.rung.guarantee() == Guarantee::Reliable {
            self.batch_returns(&voters);
            self.world.heal();
            self.pause(500..2500);
            self.lose_cause(&voters);
        } else {
            let crashes = self.setup.faults.has(FaultClass::Crash);
            match self.world.rng().u32(0..4) {
                0 if crashes => self.last_copy(&voters),
                1 if crashes && voters.len() == 5 => self.forget_acknowledged(&voters),
                _ => self.all_against_all(&voters),
            }
        }
        self.world.heal();
        if self.setup.faults.has(FaultClass::Crash) && self.world.rng().bool() {
            self.pause(500..2500);
            self.returns_to_one(&voters);
            self.world.heal();
        }
    }

    /// A voter leaves, and meets only some voters when it returns. Then it loses those, and meets the others, which have
    /// released what was sent in between.
    fn returns_to_one(&mut self, voters: &[NodeIndex]) {
        if self.has_failed_voter(voters) {
            return;
        }
        let returned = voters[voters.len() - 1];
        let (first, later) = voters[..voters.len() - 1].split_at(self.world.rng().usize(1..voters.len() - 1));
        self.world.stop(returned);
        self.pause(20..200);
        self.part(returned, later);
        self.world.restart(returned, true);
        self.pause(50..450);
        if self.world.rng().bool() {
            self.say(first[0], "before the cut");
            self.pause(20..100);
        }
        self.part(returned, first);
        self.say(first[0], "kept for a returned voter");
        self.pause(20..200);
        self.mend(returned, later);
        self.pause(200..1200);
    }

    /// A bare majority delivers a message. Then each voter is alone until it votes against all others, and the
    /// links return one by one. So voters find majorities against different peers at the same time.
    fn all_against_all(&mut self, voters: &[NodeIndex]) {
        let majority = voters.len() / 2 + 1;
        let pairs = voters.iter().enumerate().flat_map(|(at, one)| voters[..at].iter().map(|other| (*one, *other)));
        let mut pairs: Vec<(NodeIndex, NodeIndex)> = pairs.collect();
        let (within, across) = pairs.split_at(majority * (majority - 1) / 2);
        across.iter().for_each(|(one, other)| self.part(*one, &[*other]));
        self.say(voters[0], "held by a bare majority");
        self.pause(100..400);
        within.iter().for_each(|(one, other)| self.part(*one, &[*other]));

        let accused: Vec<_> =
            voters.iter().map(|voter| format!("accused {}", self.world.incarnation(*voter))).collect();
        let against_all = (0..30).any(|_| {
            self.world.run_for(millis(500));
            voters.iter().all(|voter| {
                let votes = accused.iter().filter_map(|row| self.world.inspect_row(*voter, "membership", row));
                votes.count() + 1 >= voters.len()
            })
        });
        self.counts.insert(ALL_AGAINST_ALL, against_all.into());

        self.world.rng().shuffle(&mut pairs);
        let longest = self.exclude_after.as_millis() as u64 / self.world.rng().u64(1..=8);
        for (one, other) in pairs {
            self.mend(one, &[other]);
            self.pause(0..longest);
        }
        self.world.run_for(self.exclude_after);
    }

    /// A bare majority delivers a message. As many of them restart as may fail, and the others are cut off.
    /// So a majority votes against the last copies, but the restarted voters in that majority cannot join.
    fn last_copy(&mut self, voters: &[NodeIndex]) {
        let (holders, others) = voters.split_at(voters.len() / 2 + 1);
        let (restarted, last) = holders.split_at((voters.len() - 1) / 2);
        holders.iter().for_each(|holder| self.part(*holder, others));
        let body = self.say(last[0], "last copy");
        self.pause(100..400);
        if self.has_failed_voter(voters) {
            return; // the crashes would be more failures than a minority
        }
        let delivered = self.world.delivered(last[0]).any(|(_, _, it)| *it == body);
        self.counts.insert(LAST_COPY, delivered.into());
        for node in restarted {
            self.part(*node, last);
            self.world.crash(*node);
        }
        for node in restarted {
            self.restart_towards(*node, others);
            last.iter().for_each(|holder| meet_briefly(&mut self.world, *node, *holder));
        }
        self.world.run_for(self.exclude_after * 5 / 4 + millis(2500));
    }

    /// Three of five voters acknowledge a message, but the second has restarted before the third gets it. So only two
    /// have it, and both may crash.
    fn forget_acknowledged(&mut self, voters: &[NodeIndex]) {
        let (sender, forgetter, third) = (voters[0], voters[1], voters[2]);
        // With lost frames, the sender would be excluded before the end.
        self.world.heal();
        self.part(sender, &voters[2..]);
        self.part(forgetter, &voters[2..]);
        self.say(sender, "acknowledged and forgotten");
        self.pause(20..100);
        if self.has_failed_voter(voters) {
            return;
        }
        self.part(sender, &[forgetter]);
        self.restart_towards(forgetter, &voters[2..]);
        self.part(third, &[forgetter, voters[3], voters[4]]);
        self.mend(third, &[sender]);
        self.pause(400..700);
        if !self.has_failed_voter(voters) {
            [sender, third].into_iter().for_each(|node| self.world.crash(node));
            self.world.restart_all();
        }
    }

    /// Broadcasts, and returns the body. The checks tell messages apart by their bodies, and an episode may be repeated.
    fn say(&mut self, node: NodeIndex, text: &str) -> String {
        let body = format!("{text} {}", self.episodes.len());
        self.world.broadcast(node, self.via, &body);
        body
    }

    fn has_failed_voter(&mut self, voters: &[NodeIndex]) -> bool {
        !self.all_joined() || voters.iter().any(|voter| is_being_excluded(&mut self.world, *voter))
    }

    /// A sync source is cut off with its observer, broadcasts, and is excluded. The others retire it without that
    /// batch. A restarted voter gets the batch from the source, which then restarts and learns the wrong end first.
    fn batch_returns(&mut self, voters: &[NodeIndex]) {
        let (observer, source) = self.observer.unwrap_or_else(|| self.add_observer());
        let others: Vec<NodeIndex> = voters.iter().copied().filter(|voter| *voter != source).collect();
        let (carrier, rest) = (others[0], &others[1..]);
        self.pause(100..400);
        self.part(source, &others);
        let from = self.world.trace().records().len();
        let body = self.say(source, "from an excluded source");
        self.world.run_for(self.exclude_after * 5 / 4 + millis(2500));

        self.part(carrier, rest);
        self.restart_towards(carrier, &[source]);
        self.part(source, &[carrier]);
        self.restart_towards(source, rest);
        self.mend(carrier, &[rest, &[source]].concat());
        self.pause(500..1500);

        let has = |node: NodeIndex| {
            self.world.trace().records()[from..].iter().any(|record| {
                record.incarnation == self.world.incarnation(node)
                    && matches!(&record.what, SimTraceEvent::Delivered { body: it, .. } if *it == body)
            })
        };
        self.counts.insert(BATCH_RETURNED, (has(observer) && has(source)).into());
    }

    /// A question reaches one other voter. Its answer reaches all, but their requests for the question do not arrive.
    /// Then both voters crash. Sometimes the asker lives a little longer, so the question may still turn up.
    fn lose_cause(&mut self, voters: &[NodeIndex]) {
        let (asker, answerer, rest) = (voters[0], voters[1], &voters[2..]);
        self.part(asker, rest);
        rest.iter().for_each(|node| self.world.block(*node, answerer));
        let question = self.say(asker, "a question");
        self.pause(20..200);
        self.say(answerer, "its answer");
        self.pause(20..200);
        let has_question = |node: &NodeIndex| self.world.delivered(*node).any(|(_, _, it)| *it == question);
        let is_rare = has_question(&answerer) && !rest.iter().any(has_question);
        if self.world.rng().u32(0..3) > 0 {
            self.world.crash(asker);
            self.counts.insert(CAUSE_LOST, is_rare.into());
        }
        self.restart_towards(answerer, rest);
        self.restart_towards(asker, rest);
    }

    /// Restarts a node that is cut off, and lets it reach only `peers`.
    fn restart_towards(&mut self, node: NodeIndex, peers: &[NodeIndex]) {
        self.world.crash(node);
        self.mend(node, peers);
        self.world.restart(node, false);
        self.pause(50..450);
    }

    fn part(&mut self, node: NodeIndex, peers: &[NodeIndex]) {
        for peer in peers {
            self.world.block(node, *peer);
            self.world.block(*peer, node);
        }
    }

    fn mend(&mut self, node: NodeIndex, peers: &[NodeIndex]) {
        for peer in peers {
            self.world.unblock(node, *peer);
            self.world.unblock(*peer, node);
        }
    }

    fn pause(&mut self, milliseconds: std::ops::Range<u64>) {
        let time = millis(self.world.rng().u64(milliseconds));
        self.world.run_for(time);
    }
}
