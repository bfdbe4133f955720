//! Uniform broadcast: if any node delivers a message, even a node that later crashes, all correct nodes deliver it.
//! A new incarnation sends acknowledgements only after it has joined, and those of earlier incarnations are void.
//! Without this rule, a rolling restart loses a message, as the mutant table shows.
//!
//! Suspicions are left out, because uniform delivery ignores them.

use super::checked::hold;
use super::scope::Scope;
use nodewright::protocol::delivery::Delivery;

#[test]
fn uniform_keeps_what_it_promises() {
    let scope = Scope::new(Delivery::Uniform);
    hold(scope.clone(), [Scope { ends: true, hurried: 1, ..scope }]);
}

#[test]
fn uniform_keeps_what_it_promises_across_a_rolling_restart() {
    let scope = Scope::rolling_restart(Delivery::Uniform);
    hold(Scope { depth: Some(8), ..scope.clone() }, [scope]);
}
