//! Errors in a node's composition. Each fault names the builder calls that caused it and suggests a fix.

use super::{Capability, ComponentName};
use crate::base::error::Effect;
use std::fmt;

/// All faults of a composition, found in one pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WiringReport {
    /// The node's name.
    pub node: String,
    /// The faults. Their order is independent of the order of the builder calls.
    pub faults: Vec<WiringFault>,
}

impl WiringReport {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// One fault of a composition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WiringFault {
    /// A builder call received an invalid value.
    BadValue {
        /// The call as it was written.
        call: String,
        /// The reason why the value is invalid.
        problem: String,
        /// The suggested fix.
        fix: String,
    },
    /// Two components have the same name.
    DuplicateName {
        /// The name.
        name: ComponentName,
        /// The builder calls that added the components.
        calls: Vec<String>,
    },
    /// Two names hash to the same wire kind.
    KindClash {
        /// The names.
        names: [ComponentName; 2],
        /// The builder calls that added the components.
        calls: [String; 2],
    },
    /// A required capability lacks both a provider and a default.
    Missing {
        /// The missing capability.
        capability: Capability,
        /// The components that require the capability, with their builder calls.
        by: Vec<(ComponentName, String)>,
    },
    /// A component depends on an assumption that the user has not declared.
    Assumption {
        /// The capability that represents the assumption.
        capability: Capability,
        /// The assumption, in words.
        assumption: &'static str,
        /// The components that require the capability, with their builder calls.
        by: Vec<(ComponentName, String)>,
        /// The builder call that declares the assumption.
        fix: String,
    },
    /// Several components provide a capability that must have a single provider.
    Ambiguous {
        /// The capability.
        capability: Capability,
        /// The providers, with their builder calls.
        providers: Vec<(ComponentName, String)>,
        /// The components that require or want the capability.
        by: Vec<ComponentName>,
    },
    /// The requirements of several components form a cycle.
    Cyclic {
        /// Each component with the capability that it requires from the next component.
        circle: Vec<(ComponentName, Capability)>,
        /// The builder calls that added the components.
        calls: Vec<String>,
    },
    /// A component conflicts with a capability of another component.
    Excluded {
        /// The component that declares the conflict, with its builder call.
        by: (ComponentName, String),
        /// The conflicting capability.
        capability: Capability,
        /// The provider of the capability, with its builder call.
        provider: (ComponentName, String),
        /// The reason for the conflict.
        why: &'static str,
        /// The builder call that fixes the conflict.
        fix: &'static str,
    },
}

/// `a, b and c`.
pub(super) fn listed<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    match texts.pop() {
        None => "nothing".into(),
        Some(last) if texts.is_empty() => last,
        Some(last) => format!("{} and {last}", texts.join(", ")),
    }
}

fn with_calls(parts: &[(ComponentName, String)]) -> String {
    listed(parts.iter().map(|(name, call)| format!("{name} ({call})")))
}

impl WiringFault {
    /// Returns the suggested fix.
    pub fn fix(&self) -> String {
        match self {
            WiringFault::BadValue { fix, .. } | WiringFault::Assumption { fix, .. } => fix.clone(),
            WiringFault::DuplicateName { calls, .. } => format!("keep one of {}", listed(calls)),
            WiringFault::KindClash { names, .. } => {
                format!("give {} or {} another name in its manifest", names[0], names[1])
            }
            WiringFault::Missing { capability, .. } if let Some(name) = capability.strip_prefix("actor.") => {
                format!(".has_actors(..) for the type '{name}', at least with .hosts(false)")
            }
            WiringFault::Missing { capability, .. } => {
                format!(".has_component(|| ...) with a component whose manifest provides \"{capability}\"")
            }
            WiringFault::Ambiguous { providers, .. } => {
                format!("keep one of {}", listed(providers.iter().map(|(_, call)| call)))
            }
            WiringFault::Cyclic { calls, .. } => {
                format!("remove one of {}, or let one of them want instead of require", listed(calls))
            }
            WiringFault::Excluded { fix, .. } => (*fix).into(),
        }
    }
}

impl fmt::Display for WiringFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WiringFault::BadValue { call, problem, .. } => write!(f, "{call}: {problem}"),
            WiringFault::DuplicateName { name, calls } => {
                write!(f, "{} components are named {name}: {}", calls.len(), listed(calls))
            }
            WiringFault::KindClash { names: [a, b], calls: [call_a, call_b] } => {
                write!(f, "{a} ({call_a}) and {b} ({call_b}) hash to one wire kind")
            }
            WiringFault::Missing { capability, by } => {
                write!(f, "nothing provides \"{capability}\", which {} requires", with_calls(by))
            }
            WiringFault::Assumption { capability, assumption, by, .. } => {
                write!(f, "{} requires \"{capability}\": you must declare that {assumption}", with_calls(by))
            }
            WiringFault::Ambiguous { capability, providers, by } => {
                write!(f, "{} all provide \"{capability}\", of which {} needs one", with_calls(providers), listed(by))
            }
            WiringFault::Cyclic { circle, .. } => {
                let steps = circle.iter().map(|(name, capability)| format!("{name} requires \"{capability}\" of"));
                write!(
                    f,
                    "{} {}",
                    steps.collect::<Vec<_>>().join(" "),
                    circle.first().map_or("itself", |(name, _)| name)
                )
            }
            WiringFault::Excluded { by, capability, provider, why, .. } => {
                write!(
                    f,
                    "{} ({}) conflicts with \"{capability}\", which {} ({}) provides: {why}",
                    by.0, by.1, provider.0, provider.1
                )
            }
        }
    }
}

impl fmt::Display for WiringReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (n, s) = (self.faults.len(), if self.faults.len() == 1 { "" } else { "s" });
        write!(f, "{n} fault{s} in the composition of node \"{}\":", self.node)?;
        for (i, fault) in self.faults.iter().enumerate() {
            write!(f, "\n{}. {fault}\n   fix: {}", i + 1, fault.fix())?;
        }
        Ok(())
    }
}

impl std::error::Error for WiringReport {}
