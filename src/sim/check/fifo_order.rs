//! FIFO order: an incarnation delivers the messages of each origin in the order of their broadcast, without gaps.
//!
//! Checks every incarnation, including ended incarnations up to their end. A node's first incarnation must start with
//! the first message of each origin. A later incarnation may start anywhere, and may skip messages that it reports as
//! missing.

use super::{DeliveryHistory, Violation};
use std::collections::BTreeMap;

/// Checks FIFO order.
///
/// # Errors
/// The first delivery that is out of order or skips a message.
pub fn fifo_order(history: &DeliveryHistory) -> Result<(), Violation> {
    let mut next: BTreeMap<_, u64> = BTreeMap::new();
    for delivery in &history.deliveries {
        let Some(broadcast) = delivery.broadcast.map(|m| &history.broadcasts[m]) else { continue };
        let key = (delivery.incarnation, broadcast.origin);
        let expected = match next.get(&key) {
            Some(next) => *next,
            None if history.first.contains(&delivery.incarnation) => 1,
            None => broadcast.number,
        };
        let excused = |number| {
            history.numbered(broadcast.origin, number).is_some_and(|m| history.excused(delivery.incarnation, m))
        };
        if broadcast.number < expected || !(expected..broadcast.number).all(excused) {
            let (incarnation, origin) = (history.name(delivery.incarnation), history.name(broadcast.origin));
            let text = DeliveryHistory::text(&broadcast.body);
            let number = broadcast.number;
            return Err(Violation::new(
                "FIFO order",
                format!(
                    "{incarnation} delivers '{text}', number {number} of {origin}, where number {expected} is next"
                ),
            ));
        }
        next.insert(key, broadcast.number + 1);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::hand::history;
    use super::*;

    const SENT: &str = "a starts, b starts, a sends m1, a sends m2, a sends m3";

    #[test]
    fn in_the_order_of_the_origin() {
        assert_eq!(fifo_order(&history(&format!("{SENT}, b gets m1, b gets m2"))), Ok(()));
        assert!(fifo_order(&history(&format!("{SENT}, b gets m2, b gets m1"))).is_err());
        assert!(fifo_order(&history(&format!("{SENT}, b gets m1, b gets m3"))).is_err());
        assert!(fifo_order(&history(&format!("{SENT}, b gets m2, b gets m3"))).is_err());
    }

    #[test]
    fn a_late_incarnation_begins_anywhere() {
        let late = format!("{SENT}, b crashes, b starts");
        assert_eq!(fifo_order(&history(&format!("{late}, b gets m2, b gets m3"))), Ok(()));
        assert!(fifo_order(&history(&format!("{late}, b gets m3, b gets m2"))).is_err());
    }
}
