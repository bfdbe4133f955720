//! Settings of the membership component.

use std::time::Duration;

/// Configuration of [`Membership`](super::Membership).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    /// How long a peer may be suspected, or stall a broadcast, before this node votes to exclude it.
    /// A majority of votes excludes the peer. A longer time tolerates longer pauses and network outages.
    /// A shorter time frees the memory kept for a crashed peer sooner.
    /// Choose many times the failure detector's timeout, and at least 100 ms.
    pub exclude_after: Duration,
    /// Whether the replicated log defines the voters, instead of the configuration.
    pub voters_from_log: bool,
}

impl Config {
    /// Creates a configuration with the given [`Config::exclude_after`].
    pub fn new(exclude_after: Duration) -> Self {
        Config { exclude_after, voters_from_log: false }
    }

    /// Describes an invalid setting and its valid range. Returns `None` if all settings are valid.
    pub fn fault(&self) -> Option<String> {
        (self.exclude_after < Duration::from_millis(100))
            .then(|| format!("exclude_after is {:?}: use at least 100 ms (default: 30 s)", self.exclude_after))
    }
}

/// Sets `exclude_after` to 30 s.
impl Default for Config {
    fn default() -> Self {
        Config::new(Duration::from_secs(30))
    }
}

/// A planted bug, for the tests that must catch it.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// One voter's vote excludes a peer.
    OneOpinionEnds,
    /// A majority of votes excludes a peer without a claim.
    VotesEndAtOnce,
    /// A voter that has not joined confirms claims.
    UnjoinedWitness,
    /// A new peer hears of a voter's end, although that voter has returned since.
    OutdatedEndsTold,
}
