//! How often an address may send requests: each has a bucket that is filled at a constant rate. Addresses of one IPv6
//! network (/64) share a bucket, because one client can use them all.

use crate::base::connection_limit::network;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// Maximum number of tracked addresses. At the limit, addresses with full buckets are removed. If that frees no entry,
/// the new address is refused.
const ADDRESSES_MAX: usize = 4096;

/// The rates of all clients of a server. The lock is held for one lookup at a time.
pub(crate) struct RateLimit(Mutex<Rates>);

impl RateLimit {
    /// Allows each address `per_second` requests per second, with bursts of the same size.
    pub(crate) fn new(per_second: u32) -> Self {
        RateLimit(Mutex::new(Rates::new(per_second)))
    }

    /// Counts a request, and returns whether the limit allows it.
    pub(crate) fn allows(&self, from: IpAddr) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take(from, Instant::now())
    }
}

struct Rates {
    per_second: f64,
    buckets: BTreeMap<IpAddr, Bucket>,
}

struct Bucket {
    left: f64,
    at: Instant,
}

impl Rates {
    fn new(per_second: u32) -> Self {
        Rates { per_second: f64::from(per_second), buckets: BTreeMap::new() }
    }

    /// Whether `from` may send one more request.
    fn take(&mut self, from: IpAddr, now: Instant) -> bool {
        let from = network(from);
        let per_second = self.per_second;
        let filled = |bucket: &Bucket| {
            (bucket.left + now.saturating_duration_since(bucket.at).as_secs_f64() * per_second).min(per_second)
        };
        if !self.buckets.contains_key(&from) && self.buckets.len() >= ADDRESSES_MAX {
            self.buckets.retain(|_, bucket| filled(bucket) < per_second);
            if self.buckets.len() >= ADDRESSES_MAX {
                return false;
            }
        }
        let bucket = self.buckets.entry(from).or_insert(Bucket { left: per_second, at: now });
        (bucket.left, bucket.at) = (filled(bucket), now);
        let may = bucket.left >= 1.0;
        if may {
            bucket.left -= 1.0;
        }
        may
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_bucket_empties_and_fills_and_addresses_do_not_share() {
        let (mut rates, start) = (Rates::new(10), Instant::now());
        let (one, two) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        assert_eq!((0..20).filter(|_| rates.take(one, start)).count(), 10);
        assert!(rates.take(two, start));
        let later = start + Duration::from_millis(500);
        assert_eq!((0..20).filter(|_| rates.take(one, later)).count(), 5);
    }

    #[test]
    fn addresses_of_one_ipv6_network_share_a_bucket() {
        let (mut rates, start) = (Rates::new(10), Instant::now());
        let address = |network: u16, host: u16| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        assert_eq!((0..20).filter(|host| rates.take(address(1, *host), start)).count(), 10);
        assert!(rates.take(address(2, 0), start));
    }

    #[test]
    fn addresses_are_remembered_up_to_a_bound() {
        let (mut rates, start) = (Rates::new(10), Instant::now());
        let address = |n: u32| IpAddr::from(n.to_be_bytes());
        let seen = |rates: &mut Rates, at| (0..5000).filter(|n| rates.take(address(*n), at)).count();
        assert_eq!(seen(&mut rates, start), ADDRESSES_MAX);
        assert!(rates.take(address(4999), start + Duration::from_secs(2)), "those who were silent are forgotten");
        assert!(rates.buckets.len() <= ADDRESSES_MAX);
    }
}
