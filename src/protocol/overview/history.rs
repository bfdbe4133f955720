//! The past of one node: samples in three resolutions, the timeline, and the trend of the free disk space.

use super::values::{ClusterHistory, Health, HistoryPoint, HistorySpan, TimelineEvent};
use super::{NODES_MAX, elapsed_ms};
use crate::base::time::Time;
use std::collections::{BTreeMap, VecDeque};

/// Upper limit for the memory of a [`History`].
pub(super) const HISTORY_BYTES_MAX: u64 = 2 << 20;
const EVENTS_MAX: usize = 50;
/// The step in milliseconds and the number of points, for each [`HistorySpan`].
const SPANS: [(u64, u64); 3] = [(1000, 900), (5000, 180), (60_000, 1440)];

/// Counters since the start of the node.
#[derive(Copy, Clone, Default)]
pub(super) struct Totals {
    pub at: Time,
    pub delivered: Option<u64>,
    pub applied: Option<u64>,
}

#[derive(Default)]
struct Series {
    /// Points by the number of their step. A pause of the node leaves a gap.
    points: VecDeque<(u64, HistoryPoint)>,
    /// The counters at the start of the newest step, and the write times of that step.
    start: Totals,
    write_times: BTreeMap<u64, u64>,
}

#[derive(Default)]
pub(super) struct History {
    names: Vec<String>,
    series: [Series; 3],
    latest: Totals,
    previous: Totals,
    /// Write times since the latest sample.
    write_times: BTreeMap<u64, u64>,
    /// States that callers have seen since the latest sample.
    states: Vec<Option<Health>>,
    /// Free disk space, once a minute for a quarter of an hour.
    disk: VecDeque<(Time, u64)>,
    pub events: VecDeque<TimelineEvent>,
}

impl History {
    pub fn add_event(&mut self, event: TimelineEvent) {
        self.events.truncate(EVENTS_MAX - 1);
        self.events.push_front(event);
    }

    pub fn add_writes(&mut self, times: &BTreeMap<u64, u64>) {
        merge(&mut self.write_times, times);
    }

    /// Records the state of a node for the next sample. The worst state wins.
    pub fn add_state(&mut self, name: &str, health: Health) {
        match self.names.iter().position(|known| known == name) {
            Some(index) => self.states[index] = self.states[index].max(Some(health)),
            None if self.names.len() < NODES_MAX => {
                self.names.push(name.into());
                self.states.push(Some(health));
            }
            None => {}
        }
    }

    pub fn is_sample_due(&self, now: Time) -> bool {
        now.since(Time::ZERO).as_secs() > self.latest.at.since(Time::ZERO).as_secs()
    }

    /// Returns the log index that this node had applied at the second-latest sample, so about a second ago or earlier.
    pub fn settled_index(&self) -> u64 {
        self.previous.applied.unwrap_or(0)
    }

    pub fn sample(&mut self, totals: Totals) {
        let write_times = std::mem::take(&mut self.write_times);
        let states: Vec<_> = self.states.iter_mut().map(|state| state.take().unwrap_or_default()).collect();
        for (series, (step_ms, length)) in self.series.iter_mut().zip(SPANS) {
            let step = step_before(totals.at, step_ms);
            let earlier = series.points.pop_back_if(|(newest, _)| *newest == step);
            if earlier.is_none() {
                series.start = self.latest;
                series.write_times.clear();
            }
            merge(&mut series.write_times, &write_times);
            let mut nodes = states.clone();
            for (state, earlier) in nodes.iter_mut().zip(earlier.iter().flat_map(|(_, point)| &point.nodes)) {
                *state = (*state).max(*earlier);
            }
            let seconds = totals.at.since(series.start.at).as_secs_f64();
            let rate = |from: Option<u64>, to: Option<u64>| Some(to?.checked_sub(from?)? as f64 / seconds);
            let point = HistoryPoint {
                at_ms: 0,
                delivered_per_second: rate(series.start.delivered, totals.delivered),
                applied_per_second: rate(series.start.applied, totals.applied),
                write_p50_ms: percentile_ms(&series.write_times, 50),
                write_p99_ms: percentile_ms(&series.write_times, 99),
                nodes,
            };
            if series.points.len() as u64 == length {
                series.points.pop_front();
            }
            series.points.push_back((step, point));
        }
        self.previous = std::mem::replace(&mut self.latest, totals);
    }

    /// Returns the points up to the latest sample. `start_ms` is the wall clock at [`Time::ZERO`].
    pub fn read(&self, span: HistorySpan, start_ms: u64) -> ClusterHistory {
        let ((step_ms, length), points) = (SPANS[span as usize], &self.series[span as usize].points);
        let newest = step_before(self.latest.at, step_ms);
        let point = |back: u64| {
            let found = newest.checked_sub(back).and_then(|step| points.binary_search_by_key(&step, |it| it.0).ok());
            let mut point = found.map(|index| points[index].1.clone()).unwrap_or_default();
            point.at_ms = (start_ms + newest * step_ms).saturating_sub(back * step_ms);
            point.nodes.resize(self.names.len(), Health::Unknown);
            point
        };
        ClusterHistory { step_ms, nodes: self.names.clone(), points: (0..length).rev().map(point).collect() }
    }

    /// Records the free space. Returns the time until the disk is full, if the trend leads there within two days.
    pub fn disk_full_in_ms(&mut self, free: u64, now: Time) -> Option<u64> {
        if self.disk.front().is_none_or(|(at, _)| elapsed_ms(*at, now) >= 60_000) {
            self.disk.truncate(15);
            self.disk.push_front((now, free));
        }
        let (at, earlier) = self.disk.back().filter(|_| self.disk.len() > 1)?;
        let left_ms = free.saturating_mul(elapsed_ms(*at, now)).checked_div(earlier.saturating_sub(free))?;
        (left_ms < 2 * 86_400_000).then_some(left_ms)
    }
}

/// Returns the step of a sample. A sample describes the second before its time.
fn step_before(at: Time, step_ms: u64) -> u64 {
    elapsed_ms(Time::ZERO, at).saturating_sub(1000) / step_ms
}

fn merge(into: &mut BTreeMap<u64, u64>, times: &BTreeMap<u64, u64>) {
    times.iter().for_each(|(micros, count)| *into.entry(*micros).or_default() += count);
}

fn percentile_ms(times: &BTreeMap<u64, u64>, percent: u64) -> Option<f64> {
    let mut left = (times.values().sum::<u64>() * percent).div_ceil(100);
    times.iter().find_map(|(micros, count)| {
        left = left.saturating_sub(*count);
        (left == 0).then_some(*micros as f64 / 1000.0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(second: u64) -> Totals {
        Totals { at: Time(second * 1_000_000_000), delivered: Some(second * 7), applied: None }
    }

    #[test]
    fn two_days_of_the_largest_cluster_stay_below_the_limit() {
        let mut history = History::default();
        (0..2 * NODES_MAX).for_each(|node| history.add_state(&node.to_string(), Health::Well));
        (1..2 * 1440).for_each(|minute| history.sample(totals(minute * 60)));
        let bytes = |series: &Series| {
            let states: usize = series.points.iter().map(|(_, point)| point.nodes.capacity()).sum();
            states + series.points.capacity() * size_of::<(u64, HistoryPoint)>()
        };
        assert_eq!(history.series.each_ref().map(|series| series.points.len()), [900, 180, 1440]);
        assert!((history.series.iter().map(bytes).sum::<usize>() as u64) < HISTORY_BYTES_MAX);
    }

    #[test]
    fn a_minute_combines_its_seconds_and_a_pause_is_unknown() {
        let mut history = History::default();
        for second in (1..=120).filter(|second| *second != 119) {
            history.add_state("beta", if second == 70 { Health::Down } else { Health::Well });
            history.add_writes(&[(if second == 80 { 9000 } else { 1000 }, 1)].into());
            history.sample(totals(second));
        }
        let minute = &history.read(HistorySpan::Minutes, 0).points[1439];
        assert_eq!((minute.at_ms, minute.delivered_per_second, minute.nodes[0]), (60_000, Some(7.0), Health::Down));
        assert_eq!((minute.write_p50_ms, minute.write_p99_ms), (Some(1.0), Some(9.0)));
        let seconds = history.read(HistorySpan::Seconds, 0).points;
        assert_eq!([0, 898, 899].map(|at| seconds[at].nodes[0]), [Health::Unknown, Health::Unknown, Health::Well]);
    }

    #[test]
    fn only_a_shrinking_disk_has_an_estimate() {
        let mut history = History::default();
        assert_eq!(history.disk_full_in_ms(1000, totals(0).at), None);
        assert_eq!(history.disk_full_in_ms(900, totals(60).at), Some(540_000));
        assert_eq!(history.disk_full_in_ms(2000, totals(120).at), None);
    }
}
