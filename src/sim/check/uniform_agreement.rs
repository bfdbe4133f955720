//! Uniform agreement: if any incarnation delivers a message, even just before a crash, all incarnations that stay up
//! deliver the message.
//!
//! Checks every delivery in the trace. [The module](super) defines which incarnations must deliver a message.
//! Holds for the uniform delivery guarantees while at most a minority of the voters is down or not yet joined.

use super::{DeliveryHistory, Violation};

/// Checks uniform agreement.
///
/// # Errors
/// The first message that some incarnation delivers and a checked incarnation never delivers.
pub fn uniform_agreement(history: &DeliveryHistory) -> Result<(), Violation> {
    let owed = history.deliveries.iter().filter_map(|delivery| Some((delivery.broadcast?, delivery.incarnation)));
    history.all_deliver("uniform agreement", owed)
}

#[cfg(test)]
mod tests {
    use super::super::hand::history;
    use super::*;

    #[test]
    fn what_the_dead_delivered_is_owed_to_all() {
        let script = "a starts, b starts, c starts, a sends m1, a gets m1, a crashes";
        assert!(uniform_agreement(&history(script)).is_err());
        assert_eq!(uniform_agreement(&history(&format!("{script}, b gets m1, c gets m1"))), Ok(()));
        assert!(uniform_agreement(&history(&format!("{script}, b gets m1"))).is_err());
    }
}
