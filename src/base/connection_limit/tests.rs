use super::*;

const STALLED_AFTER: Duration = Duration::from_secs(5);

/// A limit whose handles are the connections' numbers, in the order in which they were opened.
struct Listener {
    limit: ConnectionLimit<usize>,
    ids: Vec<ConnectionId>,
    now: Time,
}

impl Listener {
    fn new(connections_max: usize) -> Self {
        Listener { limit: ConnectionLimit::new(connections_max, STALLED_AFTER), ids: Vec::new(), now: Time::ZERO }
    }

    /// Opens a connection one millisecond later, and returns the connection that was closed to make room.
    fn connect(&mut self, from: &str) -> Option<usize> {
        self.pass(Duration::from_millis(1));
        let from = from.parse().expect("an address");
        let (id, closed) = self.limit.connected(from, self.ids.len(), self.now);
        self.ids.push(id);
        closed
    }

    fn request(&mut self, connection: usize) -> Result<Option<usize>, NoRoom> {
        self.pass(Duration::from_millis(1));
        self.limit.request_begins(self.ids[connection], self.now)
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
    }

    fn open(&self) -> Vec<usize> {
        self.limit.handles().copied().collect()
    }
}

const A: &str = "10.0.0.1";
const B: &str = "10.0.0.2";

#[test]
fn a_new_client_gets_the_place_that_was_idle_for_longest() {
    let mut listener = Listener::new(3);
    assert_eq!((0..3).filter_map(|_| listener.connect(A)).count(), 0, "there is room");
    let now = listener.now + Duration::from_millis(1);
    listener.limit.request_begins(listener.ids[0], now).expect("room");
    listener.limit.request_ends(listener.ids[0], now);
    assert_eq!(listener.connect(A), Some(1), "the first connection was used later than the second");
    assert_eq!(listener.connect(A), Some(2));
    assert_eq!(listener.open(), [0, 3, 4]);
}

#[test]
fn a_flood_from_one_address_closes_no_connection_of_another() {
    let mut listener = Listener::new(16);
    for _ in 0..3 {
        listener.connect(B);
    }
    for _ in 0..1000 {
        listener.connect(A);
    }
    assert_eq!(listener.open()[..3], [0, 1, 2]);
    assert_eq!(listener.limit.len(), 16);
}

#[test]
fn a_newcomer_that_sends_nothing_never_ends_a_request() {
    let mut listener = Listener::new(8);
    for connection in 0..6 {
        listener.connect(A);
        assert_eq!(listener.request(connection), Ok(None));
    }
    listener.pass(STALLED_AFTER * 100);
    for _ in 0..100 {
        listener.connect(B);
    }
    assert_eq!(listener.open()[..6], [0, 1, 2, 3, 4, 5]);
    assert_eq!(listener.limit.len(), 8);
}

#[test]
fn one_address_cannot_keep_the_requests_of_others_out() {
    let mut listener = Listener::new(8);
    for connection in 0..6 {
        listener.connect(A);
        listener.request(connection).expect("room");
    }
    listener.connect(A);
    assert_eq!(listener.request(6), Err(NoRoom), "its own requests go on");
    for (connection, cut) in [(7, 0), (8, 1)] {
        listener.connect(B);
        assert_eq!(listener.request(connection), Ok(Some(cut)), "the request without progress for longest");
    }
    listener.connect(B);
    assert_eq!(listener.request(9), Ok(Some(2)), "4 requests against 2");
    listener.connect(B);
    assert_eq!(listener.request(10), Err(NoRoom), "both have as many");
}

#[test]
fn a_small_request_takes_the_place_of_one_that_stalls() {
    let mut listener = Listener::new(4);
    for connection in 0..3 {
        listener.connect(A);
        listener.request(connection).expect("room");
    }
    listener.pass(STALLED_AFTER);
    listener.limit.progress(listener.ids[0], listener.now);
    listener.limit.progress(listener.ids[2], listener.now);
    listener.connect(A);
    assert_eq!(listener.request(3), Ok(Some(1)));
    listener.connect(A);
    assert_eq!(listener.request(4), Err(NoRoom), "all others move");
    listener.limit.request_ends(listener.ids[0], listener.now);
    assert_eq!(listener.request(4), Ok(None));
}

#[test]
fn a_connection_that_was_closed_to_make_room_begins_no_request() {
    let mut listener = Listener::new(2);
    for _ in 0..3 {
        listener.connect(A);
    }
    assert_eq!(listener.request(0), Err(NoRoom));
    assert_eq!(listener.limit.closed(listener.ids[0]), None);
    assert_eq!(listener.limit.closed(listener.ids[1]), Some(1));
    assert_eq!(listener.limit.len(), 1);
}

#[test]
fn addresses_of_one_ipv6_network_count_as_one_client() {
    assert_eq!(
        network("2001:db8:0:1:2::3".parse().expect("an address")),
        network("2001:db8:0:1::9".parse().expect("one"))
    );
    assert_ne!(
        network("2001:db8:0:1::9".parse().expect("an address")),
        network("2001:db8:0:2::9".parse().expect("one"))
    );
    assert_eq!(network("::ffff:10.0.0.1".parse().expect("an address")), network(A.parse().expect("one")));
    let mut listener = Listener::new(8);
    listener.connect("2001:db8:0:2::1");
    for host in 0..100 {
        listener.connect(&format!("2001:db8:0:1::{host:x}"));
    }
    assert_eq!(listener.open()[0], 0);
}

/// The limits hold for any sequence of events, and a new connection never aborts a request.
#[test]
fn the_limits_hold_for_random_events() {
    let mut rng = fastrand::Rng::with_seed(1);
    for connections_max in [0, 1, 2, 3, 5, 16] {
        let mut listener = Listener::new(connections_max);
        for _ in 0..5_000 {
            listener.pass(Duration::from_millis(rng.u64(0..1500)));
            let connection = rng.usize(0..listener.ids.len().max(1)).max(listener.ids.len().saturating_sub(20));
            match rng.u8(0..5) {
                0 | 1 => {
                    let before = listener.limit.busy.len;
                    listener.connect(&format!("10.0.0.{}", rng.u8(0..4)));
                    assert_eq!(listener.limit.busy.len, before, "a new connection ends no request");
                }
                2 if !listener.ids.is_empty() => _ = listener.request(connection),
                3 if !listener.ids.is_empty() => listener.limit.request_ends(listener.ids[connection], listener.now),
                4 if !listener.ids.is_empty() => _ = listener.limit.closed(listener.ids[connection]),
                _ => {}
            }
            assert!(listener.limit.len() <= connections_max.max(2));
            assert_eq!(listener.limit.busy.len + listener.limit.idle.len, listener.limit.len());
            assert!(listener.limit.busy.len <= listener.limit.busy_max());
        }
    }
}

#[cfg(feature = "pages")]
#[test]
fn a_request_that_waits_for_the_server_is_not_stalled() {
    let mut listener = Listener::new(2);
    assert_eq!((listener.connect(A), listener.connect(A), listener.request(0)), (None, None, Ok(None)));
    listener.limit.awaits_server(listener.ids[0]);
    listener.pass(2 * STALLED_AFTER);
    assert_eq!(listener.request(1), Err(NoRoom));
    listener.limit.progress(listener.ids[0], listener.now);
    listener.pass(STALLED_AFTER);
    assert_eq!(listener.request(1), Ok(Some(0)));
}
