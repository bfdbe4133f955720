//! No creation: every delivered message was broadcast before, by the incarnation that it names as its origin.
//!
//! Checks every delivery of every incarnation.

use super::{DeliveryHistory, Violation};

/// Checks that every delivered message was broadcast.
///
/// # Errors
/// The first delivery without a broadcast before it.
pub fn no_creation(history: &DeliveryHistory) -> Result<(), Violation> {
    match history.deliveries.iter().find(|delivery| delivery.broadcast.is_none()) {
        None => Ok(()),
        Some(delivery) => {
            let (incarnation, text) = (history.name(delivery.incarnation), DeliveryHistory::text(&delivery.body));
            let origin = history.name(delivery.id.origin);
            Err(Violation::new(
                "no creation",
                format!("{incarnation} delivers '{text}', which {origin} never broadcast"),
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::hand::history;
    use super::*;

    #[test]
    fn only_what_was_broadcast_before() {
        assert_eq!(no_creation(&history("a starts, b starts, a sends m1, b gets m1")), Ok(()));
        assert!(no_creation(&history("a starts, b starts, b gets m1")).is_err());
        assert!(no_creation(&history("a starts, b starts, b gets m1, a sends m1")).is_err());
    }
}
