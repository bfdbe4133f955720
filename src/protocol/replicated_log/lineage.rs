//! Lets a replica tell whether its directory holds a state that it has once reported to a peer.
//!
//! The time between two starts is a *run*, which has a random id. A [`Mark`] names a run and the synced end of the
//! write-ahead log. The [`Lineage`] lists the runs of the directory, each with the end that it has reached. A directory
//! that went back lacks the run or the end of a later mark, however often it restarts and whatever it writes afterwards.

use super::record::WalPosition;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The number of runs that a lineage lists.
pub(super) const RUNS_MAX: usize = 32;

/// How far a replica had synced its log.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Debug)]
pub(super) struct Mark {
    epoch: u64,
    run: u32,
    end: WalPosition,
}

impl Mark {
    pub(super) fn epoch(self) -> u64 {
        self.epoch
    }

    pub(super) fn is_of_same_run(self, other: Mark) -> bool {
        (self.epoch, self.run) == (other.epoch, other.run)
    }
}

/// See the module.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
pub(super) struct Lineage {
    /// See [`Lineage::begin_epoch`].
    epoch: u64,
    /// The end of the log before the oldest listed run.
    first_end: WalPosition,
    runs: VecDeque<(u32, WalPosition)>,
}

impl Lineage {
    pub(super) fn new(epoch: u64) -> Self {
        Lineage { epoch, ..Lineage::default() }
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Records the end that the newest run has reached.
    pub(super) fn reach(&mut self, end: WalPosition) {
        *self.runs.back_mut().map_or(&mut self.first_end, |(_, end)| end) = end;
    }

    pub(super) fn begin_run(&mut self, id: u32) {
        if self.runs.len() >= RUNS_MAX
            && let Some((_, end)) = self.runs.pop_front()
        {
            self.first_end = end;
        }
        self.runs.push_back((id, WalPosition::default()));
    }

    /// Returns the id of the newest run.
    pub(super) fn run(&self) -> Option<u32> {
        self.runs.back().map(|(id, _)| *id)
    }

    /// Makes all marks so far fit, because the directory goes on although it may have gone back. The new epoch is
    /// `at_least` a date, so that two copies of one directory do not take the same one.
    pub(super) fn begin_epoch(&mut self, at_least: u64) {
        self.epoch = at_least.max(self.epoch.saturating_add(1));
    }

    /// Returns the present mark, once the newest run has synced its log.
    pub(super) fn mark(&self) -> Option<Mark> {
        let (run, end) = *self.runs.back()?;
        (end != WalPosition::default()).then_some(Mark { epoch: self.epoch, run, end })
    }

    /// Returns whether the directory holds all that it held at `mark`.
    pub(super) fn holds(&self, mark: Mark) -> bool {
        let reached = self.runs.iter().find(|(id, _)| *id == mark.run).map_or(self.first_end, |(_, end)| *end);
        mark.epoch <= self.epoch && mark.end <= reached
    }

    /// Like [`Lineage::holds`], but accepts the losses of earlier epochs.
    pub(super) fn fits(&self, mark: Mark) -> bool {
        mark.epoch < self.epoch || self.holds(mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(lineage: &mut Lineage, id: u32, offset: u64) -> Mark {
        lineage.begin_run(id);
        assert_eq!(lineage.mark(), None, "nothing is synced yet");
        lineage.reach(WalPosition { segment: 1, offset });
        lineage.mark().expect("a synced end")
    }

    #[test]
    fn a_sound_directory_fits_all_its_marks_also_those_of_forgotten_runs() {
        let mut lineage = Lineage::default();
        let marks = Vec::from_iter((1..=3 * RUNS_MAX as u32).map(|id| run(&mut lineage, id, id.into())));
        assert!(marks.iter().all(|mark| lineage.fits(*mark)));
    }

    #[test]
    fn neither_later_writes_nor_a_crash_loop_hide_a_rollback() {
        let mut original = Lineage::default();
        let early = run(&mut original, 1, 10);
        let snapshot = original.clone();
        original.reach(WalPosition { segment: 1, offset: 20 });
        let lost = [original.mark().expect("a synced end"), run(&mut original, 2, 20)];

        let (mut writing, mut crashing) = (snapshot.clone(), snapshot);
        run(&mut writing, 3, 500);
        (3..3 * RUNS_MAX as u32).for_each(|id| _ = run(&mut crashing, id, 10));
        for lineage in [writing, crashing] {
            assert_eq!((lineage.fits(early), lost.map(|mark| lineage.fits(mark))), (true, [false; 2]));
        }
    }

    #[test]
    fn a_copy_that_goes_on_fits_the_marks_of_its_original_but_not_the_other_way_round() {
        let mut original = Lineage::default();
        run(&mut original, 1, 10);
        let mut copy = original.clone();
        let lost = run(&mut original, 2, 90);
        copy.begin_epoch(0);
        let later = run(&mut copy, 3, 10);
        assert_eq!((copy.fits(lost), copy.holds(lost), original.fits(later)), (true, false, false));
    }
}
