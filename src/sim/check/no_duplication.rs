//! No duplication: an incarnation delivers each message at most once.
//!
//! Checks every incarnation, including ended incarnations. After a restart, a node may deliver a message again.

use super::{DeliveryHistory, Violation};
use std::collections::HashSet;

/// Checks that nothing is delivered twice.
///
/// # Errors
/// The first message that an incarnation delivers twice, compared by id and by body.
pub fn no_duplication(history: &DeliveryHistory) -> Result<(), Violation> {
    let mut ids: Vec<_> = history.deliveries.iter().map(|delivery| (delivery.incarnation, delivery.id)).collect();
    let mut bodies: Vec<_> = history.deliveries.iter().map(|delivery| (delivery.incarnation, &delivery.body)).collect();
    ids.sort_unstable();
    bodies.sort_unstable();
    if ids.is_sorted_by(|a, b| a < b) && bodies.is_sorted_by(|a, b| a < b) {
        return Ok(()); // fast path; the code below finds the first duplicate
    }
    let mut ids = HashSet::new();
    let mut bodies = HashSet::new();
    for delivery in &history.deliveries {
        let new =
            ids.insert((delivery.incarnation, delivery.id)) & bodies.insert((delivery.incarnation, &delivery.body));
        if !new {
            let (incarnation, text) = (history.name(delivery.incarnation), DeliveryHistory::text(&delivery.body));
            return Err(Violation::new(
                "no duplication",
                format!("{incarnation} delivers '{text}' ({}) again", delivery.id),
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::hand::history;
    use super::*;

    #[test]
    fn once_a_incarnation() {
        let script = "a starts, b starts, a sends m1, b gets m1";
        assert_eq!(no_duplication(&history(script)), Ok(()));
        assert!(no_duplication(&history(&format!("{script}, b gets m1"))).is_err());
        assert_eq!(no_duplication(&history(&format!("{script}, b crashes, b starts, b gets m1"))), Ok(()));
    }
}
