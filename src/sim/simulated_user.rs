//! The simulated user: broadcasts messages and records deliveries, if a stack has no component `app`.

use crate::base::codec::BatchBuilder;
use crate::base::id::Kind;
use crate::component::{ErasedInput, Progress, Target};
use std::collections::BTreeMap;
use std::time::Duration;

/// The name of the user's component.
pub(super) const APP: &str = "app";

/// Simulates the user of one incarnation.
#[derive(Default)]
pub(super) struct SimulatedUser {
    /// The messages broadcast since the last step, collected in batches.
    outgoing: Vec<(Kind, Target, BatchBuilder)>,
    pub(super) progress: BTreeMap<(Kind, Target), Progress>,
    /// How long the user takes to handle its inputs.
    pub(super) slowness: Duration,
}

impl SimulatedUser {
    pub(super) fn broadcast(&mut self, via: Kind, target: Target, body: &[u8]) {
        let at = self.outgoing.iter().position(|(to, whom, _)| (*to, *whom) == (via, target)).unwrap_or_else(|| {
            self.outgoing.push((via, target, BatchBuilder::default()));
            self.outgoing.len() - 1
        });
        self.outgoing[at].2.push(|out| out.extend_from_slice(body));
    }

    /// Takes the broadcasts since the last step, as requests to the delivery components.
    pub(super) fn requests(&mut self) -> Vec<(Kind, ErasedInput)> {
        let taken = self.outgoing.drain(..).filter_map(|(via, target, mut builder)| {
            let batch = builder.take()?;
            Some((via, ErasedInput::Request { from: Kind::of(APP), target, batch }))
        });
        taken.collect()
    }
}
