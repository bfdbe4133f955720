//! Resolves builder calls into a component stack. The order of the calls does not matter. Missing components that
//! have a default are added, and the plan gives the reason. All faults are reported together.
//!
//! Components start after the components that they require (Kahn's topological sort). Among the ready components,
//! the resolver prefers those whose wanted capabilities have started, and then sorts by name. So `wants` affects the
//! order, but a cycle through `wants` is allowed.

use super::plan::{InclusionReason, Plan, Planned};
use super::wiring::{WiringFault, WiringReport};
use super::{Capability, ComponentName, ComponentStack, Factory, Manifest};
use crate::base::id::Kind;
use std::collections::{BTreeMap, BTreeSet};

/// A component and the builder call that adds it.
#[derive(Clone, Debug)]
pub struct RequestedComponent {
    /// Creates the component.
    pub factory: Factory,
    /// The call, as a user writes it: `.has_reliable_delivery()`.
    pub call: String,
}

impl RequestedComponent {
    /// Pairs a factory with the builder call that added it.
    pub fn new(factory: Factory, call: impl Into<String>) -> Self {
        RequestedComponent { factory, call: call.into() }
    }

    fn manifest(&self) -> &Manifest {
        self.factory.manifest()
    }

    fn named(&self) -> (ComponentName, String) {
        (self.manifest().name, self.call.clone())
    }

    fn provides(&self, capability: Capability) -> bool {
        self.manifest().provides.contains(&capability)
    }
}

/// The resolver's action for a required capability that has no provider.
#[derive(Clone, Debug)]
pub enum WhenMissing {
    /// This component is added.
    Add(RequestedComponent),
    /// A fault is reported: the capability is an assumption that only the user can declare.
    Assume {
        /// The assumption, in words.
        assumption: &'static str,
        /// The builder call that declares the assumption.
        fix: String,
    },
}

/// Maps each capability to the resolver's action if the capability is missing.
pub type Catalogue = BTreeMap<Capability, WhenMissing>;

/// Composes the node named `node` from the requested components. The plan calculates its memory ceilings for
/// `peers` other nodes.
///
/// # Errors
/// Returns all faults in one report.
pub fn resolve(
    node: &str,
    mut asked: Vec<RequestedComponent>,
    catalogue: &Catalogue,
    peers: usize,
) -> Result<(ComponentStack, Plan), WiringReport> {
    asked.sort_by_cached_key(RequestedComponent::named);
    let asked_for = asked.len();
    let mut composition = Composition { parts: asked, faults: BTreeSet::new() };
    composition.add_defaults(catalogue);
    let ambiguous = composition.check_ambiguity();
    composition.check_names(&ambiguous);
    composition.check_exclusions();
    let order = composition.start_order();
    if !composition.faults.is_empty() {
        return Err(WiringReport { node: node.into(), faults: composition.faults.into_iter().collect() });
    }
    let components = order.iter().map(|&at| composition.planned(at, at < asked_for, peers)).collect();
    let factories = order.iter().map(|&at| composition.parts[at].factory.clone()).collect();
    Ok((ComponentStack { factories }, Plan { about: Vec::new(), components, peers }))
}

struct Composition {
    /// The requested components, sorted by name, followed by the added defaults.
    parts: Vec<RequestedComponent>,
    faults: BTreeSet<WiringFault>,
}

impl Composition {
    fn providers(&self, capability: Capability) -> impl Iterator<Item = usize> + '_ {
        (0..self.parts.len()).filter(move |&at| self.parts[at].provides(capability))
    }

    fn requiring(&self, capability: Capability) -> Vec<(ComponentName, String)> {
        self.parts
            .iter()
            .filter(|part| part.manifest().requires.contains(&capability))
            .map(RequestedComponent::named)
            .collect()
    }

    fn unprovided(&self) -> BTreeSet<Capability> {
        let required = self.parts.iter().flat_map(|part| part.manifest().requires.iter().copied());
        required.filter(|capability| self.providers(capability).next().is_none()).collect()
    }

    /// Adds the default provider for each missing capability, and reports the capabilities without a default.
    /// The loop ends because each round settles one capability.
    fn add_defaults(&mut self, catalogue: &Catalogue) {
        let mut hopeless = BTreeSet::new();
        while let Some(capability) = self.unprovided().into_iter().find(|missing| !hopeless.contains(missing)) {
            match catalogue.get(capability) {
                Some(WhenMissing::Add(part)) if part.provides(capability) => self.parts.push(part.clone()),
                _ => {
                    hopeless.insert(capability);
                }
            }
        }
        for capability in hopeless {
            let by = self.requiring(capability);
            self.faults.insert(match catalogue.get(capability) {
                Some(WhenMissing::Assume { assumption, fix }) => {
                    WiringFault::Assumption { capability, assumption, by, fix: fix.clone() }
                }
                _ => WiringFault::Missing { capability, by },
            });
        }
    }

    /// Reports duplicate names and clashing kinds. Components already reported as ambiguous do not count as duplicates.
    fn check_names(&mut self, ambiguous: &BTreeSet<(ComponentName, String)>) {
        let mut names = BTreeMap::<ComponentName, Vec<String>>::new();
        let mut kinds = BTreeMap::<Kind, (ComponentName, String)>::new();
        for part in &self.parts {
            let (name, call) = part.named();
            if !ambiguous.contains(&(name, call.clone())) {
                names.entry(name).or_default().push(call.clone());
            }
            let (other, other_call) = kinds.entry(part.manifest().kind()).or_insert_with(|| (name, call.clone()));
            if *other != name {
                let (names, calls) = ([*other, name], [other_call.clone(), call]);
                self.faults.insert(WiringFault::KindClash { names, calls });
            }
        }
        let twice = names.into_iter().filter(|(_, calls)| calls.len() > 1);
        self.faults.extend(twice.map(|(name, calls)| WiringFault::DuplicateName { name, calls }));
    }

    fn check_exclusions(&mut self) {
        let mut found = Vec::new();
        for (at, part) in self.parts.iter().enumerate() {
            for exclusion in &part.manifest().conflicts {
                let capability = exclusion.capability;
                for provider in self.providers(capability).filter(|provider| *provider != at) {
                    let (by, provider) = (part.named(), self.parts[provider].named());
                    let (why, fix) = (exclusion.why, exclusion.fix);
                    found.push(WiringFault::Excluded { by, capability, provider, why, fix });
                }
            }
        }
        self.faults.extend(found);
    }

    /// Reports each required or wanted capability that has several providers, and returns these providers.
    fn check_ambiguity(&mut self) -> BTreeSet<(ComponentName, String)> {
        let mut users = BTreeMap::<Capability, BTreeSet<ComponentName>>::new();
        for part in &self.parts {
            for capability in part.manifest().requires.iter().chain(&part.manifest().wants) {
                users.entry(capability).or_default().insert(part.manifest().name);
            }
        }
        let mut ambiguous = BTreeSet::new();
        for (capability, by) in users {
            let providers: BTreeSet<_> = self.providers(capability).map(|at| self.parts[at].named()).collect();
            if providers.len() > 1 {
                ambiguous.extend(providers.iter().cloned());
                let (providers, by) = (providers.into_iter().collect(), by.into_iter().collect());
                self.faults.insert(WiringFault::Ambiguous { capability, providers, by });
            }
        }
        ambiguous
    }

    /// Returns the other components that provide one of `capabilities`. Skips the capabilities that the component
    /// `at` provides itself.
    fn below(&self, at: usize, capabilities: &[Capability]) -> BTreeMap<usize, Capability> {
        let of_others = capabilities.iter().copied().filter(|capability| !self.parts[at].provides(capability));
        of_others.flat_map(|capability| self.providers(capability).map(move |below| (below, capability))).collect()
    }

    fn start_order(&mut self) -> Vec<usize> {
        let hard: Vec<_> =
            (0..self.parts.len()).map(|at| self.below(at, &self.parts[at].manifest().requires)).collect();
        let soft: Vec<_> = (0..self.parts.len()).map(|at| self.below(at, &self.parts[at].manifest().wants)).collect();
        let mut left: BTreeSet<usize> = (0..self.parts.len()).collect();
        let mut order = Vec::new();
        while !left.is_empty() {
            let met = |needs: &BTreeMap<usize, Capability>| !needs.keys().any(|need| left.contains(need));
            let ready = left.iter().copied().filter(|&at| met(&hard[at]));
            match ready.min_by_key(|&at| (!met(&soft[at]), self.parts[at].manifest().name)) {
                Some(next) => {
                    left.remove(&next);
                    order.push(next);
                }
                None => self.take_circle(&hard, &mut left),
            }
        }
        order
    }

    /// Reports one dependency cycle and removes it from `left`. Each remaining component requires another remaining
    /// component, so following the requirements always leads to a cycle.
    fn take_circle(&mut self, hard: &[BTreeMap<usize, Capability>], left: &mut BTreeSet<usize>) {
        let mut path: Vec<(usize, Capability)> = Vec::new();
        let mut next = left.first().copied();
        while let Some(at) = next {
            if let Some(start) = path.iter().position(|(seen, _)| *seen == at) {
                path.drain(..start);
                break;
            }
            let need = hard[at].iter().find(|(need, _)| left.contains(need));
            path.extend(need.map(|(_, capability)| (at, *capability)));
            next = need.map(|(need, _)| *need);
        }
        for (at, _) in &path {
            left.remove(at);
        }
        let circle = path.iter().map(|(at, capability)| (self.parts[*at].manifest().name, *capability)).collect();
        let calls = path.iter().map(|(at, _)| self.parts[*at].call.clone()).collect();
        self.faults.insert(WiringFault::Cyclic { circle, calls });
    }

    fn planned(&self, at: usize, asked_for: bool, peers: usize) -> Planned {
        let part = &self.parts[at];
        let why = if asked_for {
            InclusionReason::AskedFor
        } else {
            let by = self.parts.iter().flat_map(|user| {
                let used = user.manifest().requires.iter().filter(|capability| part.provides(capability));
                used.map(|capability| (user.manifest().name, *capability))
            });
            InclusionReason::Required { by: by.collect::<BTreeSet<_>>().into_iter().collect() }
        };
        let mut planned = Planned::new(part.manifest(), &part.call, why, peers);
        for capability in part.manifest().requires.iter().chain(&part.manifest().wants) {
            let providers = self.providers(capability).filter(|provider| *provider != at);
            planned.uses.extend(providers.map(|provider| (*capability, self.parts[provider].manifest().name)));
        }
        planned
    }
}
