//! Schedules requests: limits their concurrency, and runs the requests from one caller to one service in order.

use super::ServiceCaller;
use crate::id::{Incarnation, Kind};
use crate::protocol::request::Request;
use crate::time::Time;
use std::collections::{BTreeSet, VecDeque};

/// A pair of caller and service. Requests of the same pair run in order.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Pair {
    caller: Incarnation,
    pub(super) service: Kind,
}

/// A request that waits for a thread.
pub(super) struct QueuedRequest {
    pub(super) request: Request,
    pub(super) caller: ServiceCaller,
    /// The caller gives up at this time.
    deadline: Time,
}

impl QueuedRequest {
    pub(super) fn pair(&self) -> Pair {
        Pair { caller: self.request.from, service: self.request.kind }
    }
}

/// Requests in the order of their arrival.
///
/// **Bound.** Only requests whose callers still wait are kept, and the component `request` limits their number
/// ([`Config::serving_max`](crate::protocol::request::Config::serving_max)).
pub(super) struct Queue {
    threads: usize,
    running: BTreeSet<Pair>,
    waiting: VecDeque<QueuedRequest>,
}

impl Queue {
    /// A queue for this number of threads.
    pub(super) fn new(threads: usize) -> Self {
        Queue { threads, running: BTreeSet::new(), waiting: VecDeque::new() }
    }

    pub(super) fn push(&mut self, request: Request, caller: ServiceCaller, now: Time) {
        self.waiting.retain(|waiting| waiting.deadline > now);
        let deadline = now + request.timeout;
        self.waiting.push_back(QueuedRequest { request, caller, deadline });
    }

    /// Takes the first request that may run now. The request's pair counts as running until [`Queue::ended`].
    pub(super) fn next(&mut self, now: Time) -> Option<QueuedRequest> {
        if self.running.len() >= self.threads {
            return None;
        }
        self.waiting.retain(|waiting| waiting.deadline > now);
        let at = self.waiting.iter().position(|waiting| !self.running.contains(&waiting.pair()))?;
        let next = self.waiting.remove(at)?;
        self.running.insert(next.pair());
        Some(next)
    }

    pub(super) fn ended(&mut self, pair: Pair) {
        self.running.remove(&pair);
    }

    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::component::{Reply, ReplyTo, Token};
    use crate::id::NodeId;
    use bytes::Bytes;
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);

    fn push(queue: &mut Queue, caller: u64, service: &str, number: u64, now: Time) {
        let (from, kind) = (Incarnation::new(NodeId(caller), 1), Kind::of(service));
        let request = Request { from, kind, version: 1, params: Vec::new(), body: Bytes::new(), timeout: SECOND };
        let caller = Reply::new(ReplyTo { component: ReplyTo::USER, token: Token(number) }, now + SECOND);
        queue.push(request, caller, now);
    }

    /// The numbers of all requests that may run now.
    fn started(queue: &mut Queue, now: Time) -> Vec<(u64, Pair)> {
        std::iter::from_fn(|| queue.next(now))
            .map(|next| (next.pair(), next.caller.number()))
            .map(|(pair, number)| (number, pair))
            .collect()
    }

    #[test]
    fn callers_and_services_run_side_by_side_and_one_callers_requests_in_order() {
        let (mut queue, now) = (Queue::new(3), Time::ZERO);
        for (number, (caller, service)) in
            [(1, "slow"), (1, "slow"), (2, "slow"), (1, "fast"), (3, "fast")].into_iter().enumerate()
        {
            push(&mut queue, caller, service, number as u64, now);
        }
        let first = started(&mut queue, now);
        assert_eq!(first.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [0, 2, 3], "three threads");
        queue.ended(first[2].1);
        assert_eq!(started(&mut queue, now)[0].0, 4);
        queue.ended(first[0].1);
        assert_eq!(started(&mut queue, now)[0].0, 1, "after the same caller's first request");
    }

    #[test]
    fn a_request_whose_caller_gave_up_does_not_run() {
        let mut queue = Queue::new(1);
        push(&mut queue, 1, "a", 0, Time::ZERO);
        push(&mut queue, 1, "b", 1, Time::ZERO + SECOND / 2);
        assert_eq!(started(&mut queue, Time::ZERO + SECOND)[0].0, 1);
        assert_eq!((queue.running(), queue.waiting()), (1, 0));
    }
}
