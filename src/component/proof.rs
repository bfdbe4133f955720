//! The event with which a service reports its health.

use crate::base::event::Event;
use crate::base::id::Kind;
use serde::{Deserialize, Serialize};

const SERVICE_CHARS_MAX: usize = 96;
const TEXT_CHARS_MAX: usize = 400;

/// A health report: an event that says whether a service works on this node. It expires after 5 s, so publish it about
/// once a second.
///
/// Once a service has published its first proof, `status` says "All is well" only while the service keeps proving that
/// it works. A node is not reported as safe to stop while the proof of another node is missing, or if the service works
/// only on that node. A node has up to 512 services. Their names are cut to 96 characters, and the other texts to 400.
///
/// ```
/// use nodewright::overview::Proof;
///
/// // In a component: `cx.publish(proof)`. The verdict is "The mail queue fails on alpha: the relay is down."
/// let proof = Proof::fails("mail queue", "the relay is down", "Start the relay.");
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Proof {
    pub(crate) service: String,
    pub(crate) finding: Finding,
    pub(crate) cause: String,
    pub(crate) next_step: String,
    pub(crate) needs_node: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Finding {
    Works,
    Warns,
    Fails,
    Unknown,
}

impl Proof {
    /// The service name in the proofs of the replicated log.
    pub(crate) const LOG: &str = "log";

    /// Reports that the service has just verified that it works.
    pub fn works(service: &str) -> Self {
        Proof::new(service, Finding::Works, "", "")
    }

    /// The service works, but needs an operator. `next_step` is a sentence.
    pub fn warns(service: &str, cause: &str, next_step: &str) -> Self {
        Proof::new(service, Finding::Warns, cause, next_step)
    }

    /// The service refuses its work here. `nodewright health` then fails, if another node can do that work.
    pub fn fails(service: &str, cause: &str, next_step: &str) -> Self {
        Proof::new(service, Finding::Fails, cause, next_step)
    }

    /// The service has no evidence yet. Publish this at the start, so that a service that never gets ready is noticed.
    pub fn pending(service: &str) -> Self {
        Proof::new(service, Finding::Unknown, "", "")
    }

    /// Pass `true` if only this node does the service's work, and the other nodes merely forward requests to it. This
    /// node is then not reported as safe to stop.
    #[must_use]
    pub fn needs_this_node(self, needs_node: bool) -> Self {
        Proof { needs_node, ..self }
    }

    fn new(service: &str, finding: Finding, cause: &str, next_step: &str) -> Self {
        let [cause, next_step] = [cause, next_step].map(|text| text.chars().take(TEXT_CHARS_MAX).collect());
        Proof {
            service: service.chars().take(SERVICE_CHARS_MAX).collect(),
            finding,
            cause,
            next_step,
            needs_node: false,
        }
    }

    pub(crate) fn serves(&self) -> bool {
        matches!(self.finding, Finding::Works | Finding::Warns)
    }
}

impl Event for Proof {
    const NAME: &'static str = "proof";
    const RETAINED: bool = true;

    fn retained_key(&self) -> u64 {
        Kind::of(&self.service).0.into()
    }
}

#[cfg(test)]
#[test]
fn the_bytes_of_proofs_are_pinned() {
    let proofs = [Proof::works("a"), Proof::warns("a", "b", "c"), Proof::fails("a", "", ""), Proof::pending("a")];
    assert_eq!(postcard::to_vec(&proofs).unwrap(), b"\x01a\0\0\0\0\x01a\x01\x01b\x01c\0\x01a\x02\0\0\0\x01a\x03\0\0\0");
}
