//! Schedules requests: limits their concurrency, and runs the requests from one caller to one service in order.

use super::ServiceCaller;
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::protocol::request::Request;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The share of the concurrency limits that a running request holds.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Permit {
    /// One of the shared threads. While the permit is held, no other request of this caller to this service starts.
    Ordered { caller: Incarnation, service: Kind },
    /// One slot of a concurrent or deferred handler, which has a limit of its own.
    Limited { service: Kind, version: u16 },
}

impl Permit {
    pub(super) fn service(self) -> Kind {
        let (Permit::Ordered { service, .. } | Permit::Limited { service, .. }) = self;
        service
    }
}

/// A request that waits for its permit.
pub(super) struct QueuedRequest {
    pub(super) permit: Permit,
    pub(super) request: Request,
    pub(super) caller: ServiceCaller,
    /// The caller gives up at this time.
    pub(super) deadline: Time,
}

/// Returns `request` with its timeout reduced to the time from `now` until `deadline`, to account for its wait.
///
/// A handler passes the timeout on to its own calls, which must not outlast the caller either.
pub(super) fn shortened(mut request: Request, deadline: Time, now: Time) -> Request {
    request.timeout = request.timeout.min(deadline.since(now));
    request
}

/// Returns the [`shortened`] request, or `None` after its `deadline`.
pub(super) fn started_at(request: Request, deadline: Time, now: Time) -> Option<Request> {
    (now < deadline).then(|| shortened(request, deadline, now))
}

/// The requests of a handler that has a limit of its own.
#[derive(Default)]
struct Limited {
    limit: usize,
    running: usize,
    waiting: VecDeque<QueuedRequest>,
}

/// Requests in the order of their arrival.
///
/// **Bound.** Only requests whose callers still wait are kept, and the component `request` limits their number
/// ([`Config::serving_max`](crate::protocol::request::Config::serving_max)).
pub(super) struct Queue {
    threads: usize,
    running: BTreeSet<Permit>,
    waiting: VecDeque<QueuedRequest>,
    limited: BTreeMap<Permit, Limited>,
}

impl Queue {
    /// A queue whose ordered requests share this number of threads.
    pub(super) fn new(threads: usize) -> Self {
        Queue { threads, running: BTreeSet::new(), waiting: VecDeque::new(), limited: BTreeMap::new() }
    }

    /// Adds a request. `limit` is its handler's own limit; without one, the request is ordered.
    pub(super) fn push(&mut self, request: Request, limit: Option<usize>, caller: ServiceCaller, now: Time) {
        let (permit, waiting) = match limit {
            None => (Permit::Ordered { caller: request.from, service: request.kind }, &mut self.waiting),
            Some(limit) => {
                let permit = Permit::Limited { service: request.kind, version: request.version };
                (permit, &mut self.limited.entry(permit).or_insert(Limited { limit, ..Limited::default() }).waiting)
            }
        };
        waiting.retain(|waiting| waiting.deadline > now);
        // The request has already waited in the mailbox, so `now + request.timeout` may be later than the caller's
        // deadline.
        let deadline: Time = caller.deadline().min(now + request.timeout);
        waiting.push_back(QueuedRequest { permit, request, caller, deadline });
    }

    /// Takes a request that may run now. It keeps its permit until [`Queue::ended`].
    pub(super) fn next(&mut self, now: Time) -> Option<QueuedRequest> {
        for handler in self.limited.values_mut().filter(|handler| handler.running < handler.limit) {
            if let Some(next) = std::iter::from_fn(|| handler.waiting.pop_front()).find(|next| next.deadline > now) {
                handler.running += 1;
                return Some(next);
            }
        }
        if self.running.len() >= self.threads {
            return None;
        }
        self.waiting.retain(|waiting| waiting.deadline > now);
        let at = self.waiting.iter().position(|waiting| !self.running.contains(&waiting.permit))?;
        let next = self.waiting.remove(at)?;
        self.running.insert(next.permit);
        Some(next)
    }

    pub(super) fn ended(&mut self, permit: Permit) {
        match self.limited.get_mut(&permit) {
            Some(handler) => handler.running -= 1,
            None => _ = self.running.remove(&permit),
        }
    }

    pub(super) fn running(&self) -> usize {
        self.running.len() + self.limited.values().map(|handler| handler.running).sum::<usize>()
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len() + self.limited.values().map(|handler| handler.waiting.len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;
    use crate::component::{Reply, ReplyTo, Token};
    use bytes::Bytes;
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);

    fn push(queue: &mut Queue, caller: u64, service: &str, number: u64, now: Time) {
        let (from, kind) = (Incarnation::new(NodeId(caller), 1), Kind::of(service));
        let request = Request { from, kind, version: 1, params: Vec::new(), body: Bytes::new(), timeout: SECOND };
        let caller = Reply::new(ReplyTo { component: ReplyTo::USER, token: Token(number) }, now + SECOND);
        queue.push(request, (service == "limited").then_some(2), caller, now);
    }

    /// The numbers of all requests that may run now.
    fn started(queue: &mut Queue, now: Time) -> Vec<(u64, Permit)> {
        std::iter::from_fn(|| queue.next(now)).map(|next| (next.caller.number(), next.permit)).collect()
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
    fn a_handler_with_a_limit_neither_takes_nor_waits_for_the_shared_threads() {
        let (mut queue, now) = (Queue::new(1), Time::ZERO);
        for (number, service) in ["limited", "limited", "limited", "ordered"].into_iter().enumerate() {
            push(&mut queue, 1, service, number as u64, now);
        }
        push(&mut queue, 1, "limited", 4, now + SECOND / 2);
        let first = started(&mut queue, now + SECOND / 2);
        assert_eq!(first.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [0, 1, 3]);
        queue.ended(first[0].1);
        assert_eq!(started(&mut queue, now + SECOND)[0].0, 4, "the caller of 2 has given up");
        assert_eq!((queue.running(), queue.waiting()), (3, 0));
    }

    #[test]
    fn the_waits_before_the_queue_and_behind_it_count() {
        let (from, kind, timeout) = (Incarnation::new(NodeId(1), 1), Kind::of("a"), 10 * SECOND);
        let request = Request { from, kind, version: 1, params: Vec::new(), body: Bytes::new(), timeout };
        let (mut queue, at) = (Queue::new(1), |seconds: u32| Time::ZERO + seconds * SECOND);
        let caller = Reply::new(ReplyTo { component: ReplyTo::USER, token: Token(0) }, at(10));
        queue.push(request, None, caller, at(4));
        let next = queue.next(at(4)).unwrap();
        let left = [1, 7, 10].map(|now| started_at(next.request.clone(), next.deadline, at(now)).map(|it| it.timeout));
        assert_eq!(left, [Some(9 * SECOND), Some(3 * SECOND), None]);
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
