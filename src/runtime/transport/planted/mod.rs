//! Mutants of the admission checks, for the tests beside this file.
//!
//! These mutants can be switched on only in unit tests, not even with the feature `lab`.

#[cfg(test)]
mod tests;

/// A deliberate bug in the admission checks.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Mutant {
    /// A handshake without any seal is let in where a secret is asked for.
    UnsealedAdmitted,
    /// The secret does not go into the handshake.
    SecretNotMixed,
    /// The allow list is ignored.
    AllowListNotConsulted,
    /// Pinned keys are ignored.
    PinNotConsulted,
    /// Any number of connections may be half open.
    HalfOpenUnbounded,
    /// A handshake has no time limit.
    DeadlineNotKept,
    /// The reader of a session that was replaced goes on delivering.
    OldReaderDelivers,
    /// A node without a secret listens where others reach it.
    OpenToAll,
}

/// The active mutant, if any.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct PlantedMutant(#[cfg(test)] Option<Mutant>);

impl PlantedMutant {
    /// Returns whether `mutant` is active.
    pub(super) fn is(self, mutant: Mutant) -> bool {
        #[cfg(test)]
        let planted = self.0 == Some(mutant);
        #[cfg(not(test))]
        let planted = {
            let _ = mutant;
            false
        };
        planted
    }
}
